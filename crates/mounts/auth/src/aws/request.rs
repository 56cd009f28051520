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
use url::form_urlencoded;

/// The only requests that are sent. Clients differ in the order, and sign the bytes.
const BODIES: [&str; 2] =
    ["Action=GetCallerIdentity&Version=2011-06-15", "Version=2011-06-15&Action=GetCallerIdentity"];
/// Maximum size of the encoded URL, body or headers of a signed AWS login request in bytes.
const PART_BYTES_MAX: usize = 16 * 1024;
/// Headers that are sent as they are.
const SENT: [&str; 11] = [
    "amz-sdk-invocation-id",
    "amz-sdk-request",
    "amz-sdk-retry",
    "authorization",
    "content-type",
    "user-agent",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-security-token",
    "x-amz-user-agent",
    "x-amzn-trace-id",
];
/// Headers that are sent only if the signature covers them. Those of `X-Amz-` complete Vault's defaults.
const SENT_IF_SIGNED: [&str; 5] = [
    "accept-encoding",
    "x-amz-algorithm",
    "x-amz-credential",
    "x-amz-signature",
    "x-amz-signedheaders",
];
/// The parameters that the URL of a `GET` request can have.
const IN_QUERY: [&str; 11] = [
    "Action",
    "Version",
    "X-Amz-Algorithm",
    "X-Amz-Content-Sha256",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-Security-Token",
    "X-Amz-Signature",
    "X-Amz-SignedHeaders",
    "X-Amz-User-Agent",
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
    parameters: Parameters,
}

/// Where a request has its action.
#[derive(Clone, PartialEq)]
enum Parameters {
    /// In the body of a `POST`.
    Body(&'static str),
    /// In the URL of a `GET`, which can have the signature too.
    Query(BTreeMap<String, String>),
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
    user_id: String,
}

impl Signer {
    /// The ID of the user or role, without the name of a session.
    pub(super) fn unique_id(&self) -> &str {
        self.user_id.split(':').next().unwrap_or_default()
    }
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
            let kind = self
                .headers
                .get("content-type")
                .map_or("application/x-www-form-urlencoded", String::as_str);
            let url = &self.endpoint.url;
            let mut request = match &self.parameters {
                Parameters::Body(body) => Request::post(url).body(kind, body.as_bytes().to_vec()),
                Parameters::Query(pairs) => {
                    let query = form_urlencoded::Serializer::new(String::new())
                        .extend_pairs(pairs)
                        .finish();
                    Request::get(format!("{url}?{}", query.replace('+', "%20"))).without_retries()
                }
            };
            if let Some(host) = &self.endpoint.host {
                request = request.header(HOST, host.as_str());
            }
            for (name, value) in &self.headers {
                let name = HeaderName::from_bytes(name.as_bytes())
                    .map_err(|_| failed("the signed request has an invalid header"))?;
                request = request.header(name, value.as_str());
            }
            let answer = request.send().await.map_err(|error| {
                tracing::warn!(%error, "cannot reach aws sts for a login");
                failed("AWS STS cannot be reached")
            })?;
            if answer.status != 200 {
                return refusal(answer.status, sts_error_code(&answer.body));
            }
            let answer = answer
                .json::<Answer>()
                .map_err(|_| failed("AWS STS answered with unexpected data"))?;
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

impl Parameters {
    /// Also returns the URL without them.
    fn parse<'a>(fields: &Fields, url: &'a str) -> Result<(Self, &'a str), &'static str> {
        let body = fields.text("iam_request_body").unwrap_or_default();
        let body = decode(Some(body)).ok_or("iam_request_body is invalid")?;
        match fields.text("iam_http_request_method") {
            Some("POST") => match BODIES.into_iter().find(|known| *known == body) {
                Some(body) => Ok((Self::Body(body), url)),
                None => Err("iam_request_body must be Action=GetCallerIdentity&Version=2011-06-15"),
            },
            Some("GET") if body.is_empty() => {
                let invalid = "for GET, iam_request_url must have Action=GetCallerIdentity, Version=2011-06-15 and otherwise only the X-Amz parameters of a signature, each once";
                let (url, query) = url.split_once('?').ok_or(invalid)?;
                let mut pairs = BTreeMap::new();
                for (name, value) in form_urlencoded::parse(query.as_bytes()).into_owned() {
                    if !IN_QUERY.contains(&name.as_str()) || pairs.insert(name, value).is_some() {
                        return Err(invalid);
                    }
                }
                let has = |name, value| pairs.get(name).is_some_and(|given| given == value);
                if !has("Action", "GetCallerIdentity") || !has("Version", "2011-06-15") {
                    return Err(invalid);
                }
                Ok((Self::Query(pairs), url))
            }
            _ => Err("iam_http_request_method must be POST, or GET without an iam_request_body"),
        }
    }

    /// The credential scope and the names of the signed headers.
    fn signature<'a>(
        &'a self,
        authorization: Option<&'a String>,
    ) -> Result<(&'a str, &'a str), &'static str> {
        if let Self::Query(pairs) = self
            && pairs.keys().any(|name| name.starts_with("X-Amz-"))
        {
            // Of two signatures, STS might verify the one that was not examined here.
            return match (
                pairs.get("X-Amz-Credential"),
                pairs.get("X-Amz-SignedHeaders"),
                authorization,
            ) {
                (Some(scope), Some(signed), None) => Ok((scope, signed)),
                _ => Err(
                    "a presigned iam_request_url needs X-Amz-Credential and X-Amz-SignedHeaders, and no Authorization header",
                ),
            };
        }
        let part = |name| parameter(authorization?, name);
        part("Credential=")
            .zip(part("SignedHeaders="))
            .ok_or("the Authorization header is not an AWS4-HMAC-SHA256 signature")
    }
}

impl WhoSigned {
    /// Checks a login's request. The error is a text for the client.
    pub(super) fn parse(fields: &Fields, config: &Config) -> Result<Self, String> {
        let url = decode(fields.text("iam_request_url")).ok_or("iam_request_url is invalid")?;
        let (parameters, url) = Parameters::parse(fields, &url)?;
        let given = fields
            .json("iam_request_headers")
            .and_then(headers)
            .ok_or("iam_request_headers is invalid, or has a header twice")?;
        let authorization = given.get("authorization");
        let (scope, signed) = parameters.signature(authorization)?;
        // KEY/DATE/REGION/sts/aws4_request
        let region = scope.split('/').nth(2).unwrap_or_default();
        let endpoint = endpoint::choose(config, url, region)?;
        let is_signed = |name: &str| signed.split(';').any(|signed| signed == name);
        if !is_signed("host") || (authorization.is_some() && !is_signed("x-amz-date")) {
            return Err("the headers Host and X-Amz-Date must be signed".into());
        }
        let id = &config.iam_server_id_header_value;
        if !id.is_empty() && (given.get(SERVER_ID) != Some(id) || !is_signed(SERVER_ID)) {
            return Err(
                "X-Vault-AWS-IAM-Server-ID must have the configured value and be signed".into()
            );
        }
        let mut sent = BTreeMap::new();
        for (name, value) in &given {
            // Even if they are allowed: the client's `Host` could name another service.
            if SET_ANEW.contains(&name.as_str()) {
                continue;
            }
            // Every request has this one, because the response must be JSON.
            if name == "accept" && value == "application/json" {
                continue;
            }
            let mut extra =
                config.allowed_sts_header_values.iter().map(|name| name.to_ascii_lowercase());
            if SENT.contains(&name.as_str())
                || SENT_IF_SIGNED.contains(&name.as_str()) && is_signed(name)
                || name.as_str() == SERVER_ID
                || extra.any(|other| other == *name)
            {
                sent.insert(name.clone(), value.clone());
            } else if is_signed(name) {
                return Err(format!(
                    "the header {:.64} is signed but not allowed; add it to allowed_sts_header_values in config/client",
                    name.escape_default().to_string()
                ));
            }
        }
        Ok(Self { endpoint, headers: sent, parameters })
    }
}

fn decode(encoded: Option<&str>) -> Option<String> {
    let encoded = encoded.filter(|text| text.len() <= PART_BYTES_MAX)?;
    String::from_utf8(STANDARD.decode(encoded.replace(['\r', '\n'], "")).ok()?).ok()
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
