//! Services of AWS with JSON requests: KMS, whose keys encrypt, and Secrets Manager.

use super::{Error, Key, identity, region, signature};
use crate::http::{self, Request};
use reqwest::header::HeaderName;
use serde_json::Value as Json;
use std::time::SystemTime;
use time::OffsetDateTime;
use url::Url;

/// A service.
pub(crate) struct Service {
    /// The first part of its address.
    name: &'static str,
    /// The first part of the header `X-Amz-Target`.
    target: &'static str,
}

pub(crate) const KMS: Service = Service { name: "kms", target: "TrentService" };
pub(crate) const SECRETS_MANAGER: Service =
    Service { name: "secretsmanager", target: "secretsmanager" };

/// Where requests go.
pub(crate) struct Api<'a> {
    pub(crate) service: Service,
    /// Empty for the identity of the process.
    pub(crate) key: &'a Key,
    pub(crate) region: &'a str,
    /// The address; empty for that of the region.
    pub(crate) endpoint: &'a str,
}

/// The address of a service.
pub(crate) fn endpoint(service: &Service, region: &str, given: &str) -> Result<Url, Error> {
    let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if region.is_empty() || region.len() > 32 || !region.bytes().all(is_letter) {
        return Err(Error::Settings("region must be one such as eu-west-1"));
    }
    let usual = format!("https://{}", region::host(service.name, region));
    let url = Url::parse(if given.is_empty() { &usual } else { given });
    url.ok().filter(|url| http::is_protected(url.as_str()) && url.path() == "/").ok_or(
        Error::Settings("endpoint must be a URL such as https://kms.eu-west-1.amazonaws.com"),
    )
}

impl Api<'_> {
    /// Sends a request, such as `Encrypt`.
    pub(crate) async fn call(&self, action: &'static str, body: &Json) -> Result<Json, Error> {
        let url = endpoint(&self.service, self.region, self.endpoint)?;
        let key = identity::signing_key(self.key, self.service.name, &url).await?;
        let host = match (url.host_str().unwrap_or_default(), url.port()) {
            (host, None) => host.to_owned(),
            (host, Some(port)) => format!("{host}:{port}"),
        };
        let target = format!("{}.{action}", self.service.target);
        let scope = signature::Scope {
            region: self.region,
            service: self.service.name,
            host: &host,
            target: &target,
            time: OffsetDateTime::from(SystemTime::now()),
        };
        let body = zeroize::Zeroizing::new(body.to_string());
        // Each action either changes nothing, has a `ClientRequestToken`, or sets a state.
        let mut request = Request::post(url).idempotent();
        for (name, value) in signature::headers(&key, &scope, &body) {
            request = request.header(HeaderName::from_static(name), value);
        }
        let body = body.as_bytes().to_vec();
        let answer = request.body("application/x-amz-json-1.1", body).send().await?;
        let status = answer.status;
        let json: Json = answer.json().unwrap_or_default();
        match status {
            200..300 => Ok(json),
            status => Err(refused(action, status, &json)),
        }
    }
}

fn refused(action: &'static str, status: u16, answer: &Json) -> Error {
    let code = answer["__type"].as_str().unwrap_or_default();
    // Some services put a namespace before it.
    let code = code.rsplit('#').next().unwrap_or_default();
    let message = answer["message"].as_str().or(answer["Message"].as_str());
    let message = match message.unwrap_or_default().lines().next() {
        // These explanations repeat the signed headers, which may contain a token.
        _ if code.contains("Signature") => "the secret key is wrong, or the clock of this node",
        line => line.unwrap_or_default(),
    };
    Error::refused(action, status, code, message)
}
