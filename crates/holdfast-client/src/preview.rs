//! Dry runs: a request is described instead of being sent.

use crate::client::Client;
use crate::error::CallError;
use crate::request::Request;
use crate::send::url;
use reqwest::header::HeaderMap;
use serde_json::Value as Json;

/// A request that was not sent. It has no `Debug` because its body may be secret.
#[non_exhaustive]
pub struct Preview {
    /// HTTP method.
    pub method: String,
    /// URL at the first address, with the query.
    pub url: String,
    /// Headers, with names in lower case. Those with credentials, such as the token, have no value.
    pub headers: Vec<(String, Option<String>)>,
    /// The body; `null` for an upload.
    pub body: Option<Json>,
}

pub(crate) type Observer = Box<dyn Fn(Preview) + Send + Sync>;

/// In a dry run, passes the request to the observer and fails.
pub(crate) fn intercept(
    client: &Client,
    request: &Request,
    headers: &HeaderMap,
) -> Result<(), CallError> {
    let Some(observer) = &client.shared.dry_run else {
        return Ok(());
    };
    // The path of a KV secret depends on the version of its mount.
    if request.method == reqwest::Method::GET && request.path.starts_with("sys/internal/ui/mounts/")
    {
        return Ok(());
    }
    let mut url = url(&client.shared.nodes().addresses[0], &request.encoded_path()?);
    if !request.query.is_empty() {
        url.query_pairs_mut().extend_pairs(&request.query);
    }
    let mut headers: Vec<_> = headers
        .iter()
        .map(|(name, value)| {
            let text = String::from_utf8_lossy(value.as_bytes()).into_owned();
            (name.to_string(), (!value.is_sensitive()).then_some(text))
        })
        .collect();
    if request.merge_patch {
        let kind = "application/merge-patch+json".to_owned();
        headers.push(("content-type".to_owned(), Some(kind)));
    }
    observer(Preview {
        method: request.method.to_string(),
        url: url.into(),
        headers,
        body: request.body.clone(),
    });
    Err(CallError::InvalidRequest("a dry run sends nothing"))
}
