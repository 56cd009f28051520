//! The sources of AWS credentials at one address: IMDSv2, the agent of EKS Pod Identity, and STS
//! for web identities. Of signed requests, it notes who signed them.

use crate::https::{Received, serve_plain};
use serde_json::json;
use std::sync::{Arc, Mutex};

/// The token that STS accepts in `AssumeRoleWithWebIdentity`.
pub const WEB_TOKEN: &str = "web-token";
/// The token that `/v1/credentials` accepts.
pub const CONTAINER_TOKEN: &str = "container-token";
/// The session token of all credentials.
pub const SESSION_TOKEN: &str = "canary-session";

const SECRET: &str = "canary-secret";
const METADATA_TOKEN: &str = "metadata-token";
const EXPIRATION: &str = "2999-01-01T00:00:00Z";

/// The double.
pub struct Aws {
    pub url: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The method and path of each request. Signed ones have `SERVICE by KEY with TOKEN` instead.
    requests: Vec<String>,
}

impl Aws {
    /// The number of requests that contain a text, such as `/latest/` or `s3 by ASIAWEB`.
    pub fn count(&self, text: &str) -> usize {
        let state = self.state.lock().unwrap();
        state.requests.iter().filter(|line| line.contains(text)).count()
    }
}

/// Answers requests until the test ends.
pub async fn start() -> Aws {
    let state = Arc::<Mutex<State>>::default();
    let shared = Arc::clone(&state);
    let url = serve_plain(move |received| {
        let mut state = shared.lock().unwrap();
        let signer = signer(received);
        let (status, body) = match signer {
            Some(_) => signed(received),
            None => unsigned(received),
        };
        let line = signer.unwrap_or_else(|| received.line.clone());
        state.requests.push(line);
        (status, "", body)
    })
    .await;
    Aws { url, state }
}

fn header<'a>(received: &'a Received, name: &str) -> Option<&'a str> {
    received.headers.lines().find_map(|line| {
        let (found, value) = line.split_once(": ")?;
        found.eq_ignore_ascii_case(name).then_some(value)
    })
}

fn signer(received: &Received) -> Option<String> {
    let scope = header(received, "authorization")?.strip_prefix("AWS4-HMAC-SHA256 Credential=")?;
    let mut parts = scope.split('/');
    let (id, service) = (parts.next()?, parts.nth(2)?);
    let token = header(received, "x-amz-security-token").unwrap_or_default();
    Some(format!("{service} by {id} with {token}"))
}

/// Only `AssumeRole` is allowed.
fn signed(received: &Received) -> (u16, String) {
    if received.body.starts_with("Action=AssumeRole&") {
        return (200, session("AssumeRole", "ASIAASSUMED"));
    }
    (403, error("AccessDenied"))
}

fn unsigned(received: &Received) -> (u16, String) {
    let has = |name: &str, value: &str| header(received, name) == Some(value);
    let mut credentials =
        json!({ "SecretAccessKey": SECRET, "Token": SESSION_TOKEN, "Expiration": EXPIRATION });
    match received.line.as_str() {
        "PUT /latest/api/token" => match header(received, "x-aws-ec2-metadata-token-ttl-seconds") {
            Some(_) => (200, METADATA_TOKEN.to_owned()),
            None => (400, String::new()),
        },
        line if line.starts_with("GET /latest/")
            && !has("x-aws-ec2-metadata-token", METADATA_TOKEN) =>
        {
            (401, String::new())
        }
        "GET /latest/meta-data/iam/security-credentials/" => (200, "machine".to_owned()),
        "GET /latest/meta-data/iam/security-credentials/machine" => {
            credentials["Code"] = json!("Success");
            credentials["AccessKeyId"] = json!("ASIAINSTANCE");
            (200, credentials.to_string())
        }
        "GET /v1/credentials" if has("authorization", CONTAINER_TOKEN) => {
            credentials["AccessKeyId"] = json!("ASIACONTAINER");
            (200, credentials.to_string())
        }
        "GET /v1/credentials" => (400, "the token is invalid".to_owned()),
        "POST /" => {
            let token = format!("WebIdentityToken={WEB_TOKEN}");
            if received.body.split('&').any(|pair| pair == token) {
                (200, session("AssumeRoleWithWebIdentity", "ASIAWEB"))
            } else {
                (400, error("InvalidIdentityToken"))
            }
        }
        _ => (404, String::new()),
    }
}

fn session(action: &str, id: &str) -> String {
    format!(
        "<{action}Response xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><{action}Result><Credentials>\
         <AccessKeyId>{id}</AccessKeyId><SecretAccessKey>{SECRET}</SecretAccessKey>\
         <SessionToken>{SESSION_TOKEN}</SessionToken><Expiration>{EXPIRATION}</Expiration>\
         </Credentials></{action}Result></{action}Response>"
    )
}

fn error(code: &str) -> String {
    format!(
        "<ErrorResponse><Error><Type>Sender</Type><Code>{code}</Code><Message>refused</Message></Error></ErrorResponse>"
    )
}
