//! Kubernetes Secrets. The value of one is a JSON object with a text for each key, sorted.

use super::Cluster;
use super::objects::checked;
use crate::http::{Request, Response};
use crate::not_found;
use crate::secret_store::{Content, Error, Secrets};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

const SECRET: &str = "Secret";

/// A namespace of a cluster. Has no `Debug`, because it contains a token.
#[derive(Clone, PartialEq, Eq)]
pub struct Namespace {
    /// The cluster.
    pub cluster: Cluster,
    /// The name. It is a part of URLs: the caller has checked that it is valid.
    pub name: String,
}

impl Namespace {
    fn url(&self, secret: &str) -> String {
        let path = format!("/api/v1/namespaces/{}/secrets/{secret}", self.name);
        self.cluster.url(path.trim_end_matches('/'))
    }

    async fn find(&self, secret: &str) -> Result<Option<Json>, Error> {
        let answer = self.cluster.send(Request::get(self.url(secret))).await?;
        if not_found::in_kubernetes(&answer) {
            return Ok(None);
        }
        Ok(Some(checked(answer, "read", SECRET)?.json()?))
    }
}

fn value_of(secret: &Json) -> Zeroizing<String> {
    let data = secret["data"].as_object().into_iter().flatten();
    let decoded: BTreeMap<&str, String> = data
        .map(|(key, value)| {
            let encoded = value.as_str().unwrap_or_default();
            let text =
                STANDARD.decode(encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            // Another one than a text was not written by us. It only has to differ from all texts.
            (key.as_str(), text.unwrap_or_else(|| format!("\0{encoded}")))
        })
        .collect();
    Zeroizing::new(json!(decoded).to_string())
}

impl Secrets for Namespace {
    async fn read(&self, name: &str) -> Result<Content, Error> {
        let found = self.find(name).await?;
        Ok(found.map_or(Content::Absent, |secret| Content::Value(value_of(&secret))))
    }

    async fn write(
        &self,
        name: &str,
        value: &Zeroizing<String>,
        is_new: bool,
    ) -> Result<Content, Error> {
        let members: BTreeMap<String, String> = serde_json::from_str(value)
            .map_err(|_| Error::Value("a Kubernetes Secret needs a text for each key"))?;
        let encode = |(key, value): (String, String)| (key, STANDARD.encode(value));
        let data: BTreeMap<String, String> = members.into_iter().map(encode).collect();
        let (method, path, mut secret) = if is_new {
            let labels = json!({ "app.kubernetes.io/managed-by": "holdfast" });
            let secret = json!({
                "apiVersion": "v1", "kind": SECRET, "type": "Opaque",
                "metadata": { "name": name, "labels": labels },
            });
            (Method::POST, "", secret)
        } else {
            // It contains the version, so a concurrent change is refused.
            let found = self.find(name).await?;
            let gone = Error::Value("the Kubernetes Secret was deleted meanwhile");
            (Method::PUT, name, found.ok_or(gone)?)
        };
        secret["data"] = json!(data);
        let request = Request::new(method, self.url(path)).json(&secret);
        let written: Json = checked(self.cluster.send(request).await?, "write", SECRET)?.json()?;
        Ok(Content::Value(value_of(&written)))
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        let request = Request::new(Method::DELETE, self.url(name));
        let answer: Response = self.cluster.send(request).await?;
        if !not_found::in_kubernetes(&answer) {
            checked(answer, "delete", SECRET)?;
        }
        Ok(())
    }
}
