//! The client's signed request, which proves to AWS who the client is.
//!
//! Nothing of it decides what it asks, and it can choose at most among the regions of STS: the request is built again from its
//! signature, and anything that would differ is refused. AWS answers with the name of the signer.

use super::config::Config;
use super::endpoint::{self, Endpoint};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_connectors::aws::sts_error_code;
use holdfast_connectors::http::Request;
use holdfast_contract::{BoxFuture, Fields, Lookup, LookupError, Work};
use http::header::{HOST, HeaderName};
use serde::Deserialize;
use serde_json::{Map, Value as Json};
use std::collections::BTreeMap;

/// The only requests that are sent. Clients differ in the order, and sign the bytes.
const BODIES: [&str; 2] = [
    "Action=GetCallerIdentity&Version=2011-06-15",
    "Version=2011-06-15&Action=GetCallerIdentity",
];
/// Maximum size of the encoded URL, body or headers of a signed AWS login request in bytes.
const PART_BYTES_MAX: usize = 16 * 1024;
/// Headers that are sent as they are.
const SENT: [&str; 7] = [
    "authorization",
    "content-type",
    "user-agent",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-security-token",
    "x-amz-user-agent",
];
/// Headers that are set anew, with the only value that they can have.
const SET_ANEW: [&str; 2] = ["content-length", "host"];
/// The header that binds a request to this server.
const SERVER_ID: &str = "x-vault-aws-iam-server-id";

/// A request to AWS that asks who signed it.
#[derive(Clone, PartialEq)]
pub(super) struct WhoSigned {
    endpoint: Endpoint,
    headers: BTreeMap<String, String>,
    body: &'static str,
}

/// What STS says about a request.
pub(super) enum Verdict {
    Signed(Signer),
    /// With the error code of AWS, if there is one.
    Refused(Option<String>),
    /// STS has not looked at the signature.
    Throttled,
}

/// The signer, as AWS names it.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Signer {
    pub(super) account: String,
    pub(super) arn: String,
    pub(super) user_id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    get_caller_identity_response: Response,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    get_caller_identity_result: Signer,
}

impl Lookup for WhoSigned {
    type Answer = Verdict;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Verdict, LookupError>> {
        Box::pin(async {
            let kind = self.headers.get("content-type");
            let kind = kind.map_or("application/x-www-form-urlencoded", String::as_str);
            let mut request =
                Request::post(&self.endpoint.url).body(kind, self.body.as_bytes().to_vec());
            if let Some(host) = &self.endpoint.host {
                request = request.header(HOST, host.as_str());
            }
            for (name, value) in &self.headers {
                let name = HeaderName::from_bytes(name.as_bytes());
                let name = name.map_err(|_| failed("the signed request has an invalid header"))?;
                request = request.header(name, value.as_str());
            }
            let answer = request.send().await.map_err(|error| {
                tracing::warn!(%error, "cannot reach aws sts for a login");
                failed("AWS STS cannot be reached")
            })?;
            if answer.status != 200 {
                return refusal(answer.status, sts_error_code(&answer.body));
            }
            let answer = answer.json::<Answer>();
            let answer = answer.map_err(|_| failed("AWS STS answered with unexpected data"))?;
            let response = answer.get_caller_identity_response;
            Ok(Verdict::Signed(response.get_caller_identity_result))
        })
    }
}

/// STS reports throttling with status 400. Its messages can repeat the client's session token, so
/// only the code is logged.
fn refusal(status: u16, code: Option<String>) -> Result<Verdict, LookupError> {
    let name = code.as_deref().unwrap_or_default();
    if status == 429 || name.starts_with("Throttl") || name == "RequestLimitExceeded" {
        tracing::warn!(status, code = name, "aws sts throttled a login");
        Ok(Verdict::Throttled)
    } else if (400..500).contains(&status) {
        tracing::info!(status, code = name, "aws sts refused a login");
        Ok(Verdict::Refused(code))
    } else {
        tracing::warn!(status, code = name, "aws sts failed during a login");
        Err(failed("AWS STS failed"))
    }
}

fn failed(text: &str) -> LookupError {
    LookupError::Failed(text.to_owned())
}

impl WhoSigned {
    /// Checks a login's request. The error is a text for the client.
    pub(super) fn parse(fields: &Fields, config: &Config) -> Result<Self, &'static str> {
        let method = fields.text("iam_http_request_method").unwrap_or_default();
        if method != "POST" {
            return Err("iam_http_request_method must be POST");
        }
        let url = decode(fields.text("iam_request_url")).ok_or("iam_request_url is invalid")?;
        let body = decode(fields.text("iam_request_body")).ok_or("iam_request_body is invalid")?;
        let body = BODIES.into_iter().find(|known| *known == body);
        let body =
            body.ok_or("iam_request_body must be Action=GetCallerIdentity&Version=2011-06-15")?;
        let given = fields.json("iam_request_headers").and_then(headers);
        let given = given.ok_or("iam_request_headers is invalid, or has a header twice")?;
        let invalid = "the Authorization header is not an AWS4-HMAC-SHA256 signature";
        let authorization = given.get("authorization").ok_or(invalid)?;
        let signed = parameter(authorization, "SignedHeaders=").ok_or(invalid)?;
        let signed: Vec<&str> = signed.split(';').collect();
        // KEY/DATE/REGION/sts/aws4_request
        let scope = parameter(authorization, "Credential=").ok_or(invalid)?;
        let region = scope.split('/').nth(2).unwrap_or_default();
        let endpoint = endpoint::choose(config, &url, region)?;
        let is_signed = |name: &str| signed.contains(&name);
        if !is_signed("host") || !is_signed("x-amz-date") {
            return Err("the headers Host and X-Amz-Date must be signed");
        }
        let id = &config.iam_server_id_header_value;
        if !id.is_empty() && (given.get(SERVER_ID) != Some(id) || !is_signed(SERVER_ID)) {
            return Err("X-Vault-AWS-IAM-Server-ID must have the configured value and be signed");
        }
        let mut sent = BTreeMap::new();
        for (name, value) in &given {
            // Even if they are allowed: the client's `Host` could name another service.
            if SET_ANEW.contains(&name.as_str()) {
                continue;
            }
            let extra = config.allowed_sts_header_values.iter();
            let mut extra = extra.map(|name| name.to_ascii_lowercase());
            if SENT.contains(&name.as_str())
                || name.as_str() == SERVER_ID
                || extra.any(|other| other == *name)
            {
                sent.insert(name.clone(), value.clone());
            } else if is_signed(name) {
                return Err("a header is signed that is not allowed");
            }
        }
        Ok(Self {
            endpoint,
            headers: sent,
            body,
        })
    }
}

fn decode(encoded: Option<&str>) -> Option<String> {
    let encoded = encoded.filter(|text| text.len() <= PART_BYTES_MAX)?;
    String::from_utf8(STANDARD.decode(encoded).ok()?).ok()
}

/// The headers with lower-case names: an object, or its JSON text, possibly in base64. Each has one value.
fn headers(given: &Json) -> Option<BTreeMap<String, String>> {
    let parsed: Map<String, Json> = match given {
        Json::Object(headers) => headers.clone(),
        Json::String(text) if text.starts_with('{') && text.len() <= PART_BYTES_MAX => {
            serde_json::from_str(text).ok()?
        }
        Json::String(text) => serde_json::from_str(&decode(Some(text))?).ok()?,
        _ => return None,
    };
    let mut headers = BTreeMap::new();
    for (name, value) in parsed {
        let value = match value {
            Json::Array(mut values) if values.len() == 1 => values.remove(0),
            other => other,
        };
        let value = match value {
            Json::String(text) => text,
            Json::Number(number) => number.to_string(),
            _ => return None,
        };
        if headers.insert(name.to_ascii_lowercase(), value).is_some() {
            return None;
        }
    }
    Some(headers)
}

/// The value of a parameter of the signature, such as `Credential=`, if it occurs once.
fn parameter<'a>(authorization: &'a str, name: &str) -> Option<&'a str> {
    let parts = authorization.strip_prefix("AWS4-HMAC-SHA256 ")?.split(',');
    let mut values = parts.filter_map(|part| part.trim().strip_prefix(name));
    match (values.next(), values.next()) {
        (Some(value), None) => Some(value),
        _ => None,
    }
}
