//! The client's signed request, which proves to AWS who the client is.
//!
//! Nothing of it decides what it asks, and it can choose at most among the regions of STS: the request is built again from its
//! signature, and anything that would differ is refused. AWS answers with the name of the signer.

use super::config::Config;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_connectors::http::{Request, is_protected};
use holdfast_contract::{BoxFuture, Fields, Lookup, LookupError, Work};
use http::HeaderName;
use serde::Deserialize;
use serde_json::{Map, Value as Json};
use std::collections::BTreeMap;
use url::Url;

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
    endpoint: String,
    headers: BTreeMap<String, String>,
    body: &'static str,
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
    /// `None` if AWS does not accept the signature.
    type Answer = Option<Signer>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Option<Signer>, LookupError>> {
        Box::pin(async {
            let kind = self.headers.get("content-type");
            let kind = kind.map_or("application/x-www-form-urlencoded", String::as_str);
            let mut request =
                Request::post(&self.endpoint).body(kind, self.body.as_bytes().to_vec());
            for (name, value) in &self.headers {
                let name = HeaderName::from_bytes(name.as_bytes());
                let name = name.map_err(|_| failed("the signed request has an invalid header"))?;
                request = request.header(name, value.as_str());
            }
            let answer = request.send().await;
            let answer = answer.map_err(|_| failed("AWS STS cannot be reached"))?;
            match answer.status {
                200 => {}
                400..500 => return Ok(None),
                _ => return Err(failed("AWS STS failed")),
            }
            let answer = answer.json::<Answer>();
            let answer = answer.map_err(|_| failed("AWS STS answered with unexpected data"))?;
            let response = answer.get_caller_identity_response;
            Ok(Some(response.get_caller_identity_result))
        })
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
        let endpoint = if config.use_sts_region_from_client && is_sts_of_aws(&url) {
            url.clone()
        } else {
            config.endpoint()
        };
        if !is_protected(&endpoint) {
            return Err("the sts_endpoint of this auth method must use HTTPS");
        }
        if !same_address(&url, &endpoint) {
            return Err("iam_request_url must be the address of the configured STS endpoint");
        }
        let body = decode(fields.text("iam_request_body")).ok_or("iam_request_body is invalid")?;
        let body = BODIES.into_iter().find(|known| *known == body);
        let body =
            body.ok_or("iam_request_body must be Action=GetCallerIdentity&Version=2011-06-15")?;
        let given = fields.json("iam_request_headers").and_then(headers);
        let given = given.ok_or("iam_request_headers is invalid, or has a header twice")?;
        let signed = given
            .get("authorization")
            .and_then(|value| signed_headers(value));
        let signed =
            signed.ok_or("the Authorization header is not an AWS4-HMAC-SHA256 signature")?;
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
            let extra = config.allowed_sts_header_values.iter();
            let mut extra = extra.map(|name| name.to_ascii_lowercase());
            if SENT.contains(&name.as_str())
                || name.as_str() == SERVER_ID
                || extra.any(|other| other == *name)
            {
                sent.insert(name.clone(), value.clone());
            } else if is_signed(name) && !SET_ANEW.contains(&name.as_str()) {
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

/// Whether a URL is the endpoint, in any notation.
fn same_address(url: &str, endpoint: &str) -> bool {
    let (Ok(url), Ok(endpoint)) = (Url::parse(url), Url::parse(endpoint)) else {
        return false;
    };
    url == endpoint
}

/// Whether a URL is the global endpoint of STS or that of a region. Other names below
/// `amazonaws.com` can belong to customers: `sts.s3.amazonaws.com` is a bucket.
fn is_sts_of_aws(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("https://sts.") else {
        return false;
    };
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let Some((region, domain)) = rest.split_once('.') else {
        return false;
    };
    let is_word = |part: &&str| !part.is_empty() && part.bytes().all(|c| c.is_ascii_lowercase());
    let parts: Vec<&str> = region.split('-').collect();
    match parts.split_last() {
        Some((number, words @ [area, _, ..])) => {
            let expected = if *area == "cn" {
                "amazonaws.com.cn"
            } else {
                "amazonaws.com"
            };
            area.len() == 2
                && words.iter().all(is_word)
                && matches!(number.as_bytes(), [b'1'..=b'9'])
                && domain == expected
        }
        _ => rest == "amazonaws.com",
    }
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

/// The names of the signed headers.
fn signed_headers(authorization: &str) -> Option<Vec<&str>> {
    let parts = authorization.strip_prefix("AWS4-HMAC-SHA256 ")?.split(',');
    let mut lists = parts.filter_map(|part| part.trim().strip_prefix("SignedHeaders="));
    match (lists.next(), lists.next()) {
        (Some(list), None) => Some(list.split(';').collect()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::is_sts_of_aws;

    #[test]
    fn clients_choose_only_among_the_endpoints_of_sts() {
        for (url, expected) in [
            ("https://sts.amazonaws.com/", true),
            ("https://sts.eu-west-1.amazonaws.com", true),
            ("https://sts.us-gov-east-1.amazonaws.com/", true),
            ("https://sts.cn-north-1.amazonaws.com.cn/", true),
            ("http://sts.eu-west-1.amazonaws.com/", false),
            ("https://sts.s3.amazonaws.com/", false),
            ("https://sts.s3-eu-west-1.amazonaws.com/", false),
            ("https://sts.eu-west-1.amazonaws.com.example/", false),
            ("https://sts.eu-west-1.amazonaws.com@example/", false),
            ("https://sts.eu-west-1.amazonaws.com/?Action=x", false),
        ] {
            assert_eq!(is_sts_of_aws(url), expected, "{url}");
        }
    }
}
