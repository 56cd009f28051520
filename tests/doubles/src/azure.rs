//! The sources of Azure tokens at one address: Entra ID's token endpoint, the instance metadata
//! service and that of App Service. It is also a key vault with the key `unseal`.
//!
//! A token is `API-canary-SOURCE`, followed by the client ID or object ID if the request has one.
//! The doubles of Graph, Resource Manager and Key Vault accept it.

use crate::https::{Received, serve_plain};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The assertion that Entra ID accepts.
pub const FEDERATED_TOKEN: &str = "canary-federated";
/// The client secret that Entra ID accepts.
pub const CLIENT_SECRET: &str = "canary-client-secret";
/// The header value that `/msi/token` accepts.
pub const IDENTITY_HEADER: &str = "canary-header";

type Answer = (u16, Json);
type Fields = BTreeMap<String, String>;

/// The double.
pub struct Azure {
    pub url: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The method and path of each request, and its bearer token.
    requests: Vec<String>,
    failures: usize,
    /// Replaces all tokens.
    token: Option<String>,
    /// The current version of the key.
    version: usize,
    /// The plaintexts, with the key's version. A ciphertext is a position in this list.
    wrapped: Vec<(String, Json)>,
}

impl Azure {
    /// The number of requests that contain a text, such as `/metadata/` or `/unwrapkey`.
    pub fn count(&self, text: &str) -> usize {
        let state = self.state.lock().unwrap();
        state.requests.iter().filter(|line| line.contains(text)).count()
    }

    /// Answers this many requests with 410.
    pub fn fail_next(&self, count: usize) {
        self.state.lock().unwrap().failures = count;
    }

    /// Makes all sources return this token.
    pub fn set_token(&self, token: &str) {
        self.state.lock().unwrap().token = Some(token.to_owned());
    }

    /// Gives the key a new version. They are named `v0`, `v1` and so on.
    pub fn rotate_key(&self) {
        self.state.lock().unwrap().version += 1;
    }
}

/// Answers requests until the test ends.
pub async fn start() -> Azure {
    let state = Arc::<Mutex<State>>::default();
    let shared = Arc::clone(&state);
    let url = serve_plain(move |received| {
        let (status, body) = shared.lock().unwrap().answer(received);
        (status, "", body.to_string())
    })
    .await;
    Azure { url, state }
}

fn header<'a>(received: &'a Received, name: &str) -> &'a str {
    let found = received.headers.lines().find_map(|line| {
        let (found, value) = line.split_once(": ")?;
        found.eq_ignore_ascii_case(name).then_some(value)
    });
    found.unwrap_or_default()
}

fn fields(text: &str) -> Fields {
    url::form_urlencoded::parse(text.as_bytes()).into_owned().collect()
}

fn refused(status: u16, why: &str) -> Answer {
    let body = json!({ "error": "invalid_request", "error_description": why });
    (status, body)
}

impl State {
    fn answer(&mut self, received: &Received) -> Answer {
        let line = received.line.as_str();
        let (line, query) = line.split_once('?').unwrap_or((line, ""));
        let bearer = header(received, "authorization");
        self.requests.push(format!("{line} {bearer}"));
        if self.failures > 0 {
            self.failures -= 1;
            return (410, json!({}));
        }
        let query = fields(query);
        assert!(line.ends_with("/v2.0/token") || query.contains_key("api-version"));
        match line {
            "POST /tenant/oauth2/v2.0/token" => self.grant(&fields(&received.body)),
            _ if line.contains("/metadata/") && header(received, "metadata") != "true" => {
                refused(400, "Required metadata header not specified")
            }
            "GET /metadata/instance" => {
                let compute = json!({
                    "subscriptionId": "sub", "resourceGroupName": "web", "name": "web-1", "vmScaleSetName": "",
                });
                (200, json!({ "compute": compute }))
            }
            "GET /metadata/identity/oauth2/token" => self.managed("machine", &query),
            "GET /msi/token" if header(received, "x-identity-header") == IDENTITY_HEADER => {
                self.managed("app", &query)
            }
            _ if bearer.starts_with("Bearer granted") => self.key(line, &received.body),
            _ => (401, json!({})),
        }
    }

    fn token(&self, resource: &str, source: &str, fields: &Fields) -> String {
        let api = match resource.trim_end_matches('/') {
            "https://graph.microsoft.com" => "graph",
            "https://management.azure.com" => "management",
            "https://vault.azure.net" => "granted",
            other => panic!("{other}"),
        };
        let id = fields.get("client_id").or_else(|| fields.get("object_id"));
        let id = id.map(|id| format!("-{id}")).unwrap_or_default();
        self.token.clone().unwrap_or_else(|| format!("{api}-canary-{source}{id}"))
    }

    fn grant(&self, form: &Fields) -> Answer {
        assert_eq!(form["grant_type"], "client_credentials");
        let source = match form.get("client_secret") {
            Some(secret) if secret == CLIENT_SECRET => "secret",
            Some(_) => return refused(401, "AADSTS7000215: Invalid client secret.\r\nTrace ID"),
            None if form["client_assertion"] == FEDERATED_TOKEN => {
                let kind = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
                assert_eq!(form["client_assertion_type"], kind);
                "workload"
            }
            None => return refused(401, "AADSTS700024: The assertion has expired.\r\nTrace ID"),
        };
        let resource = form["scope"].strip_suffix("/.default").unwrap();
        let token = self.token(resource, source, form);
        (200, json!({ "access_token": token, "expires_in": 3599 }))
    }

    fn managed(&self, source: &str, query: &Fields) -> Answer {
        let token = self.token(&query["resource"], source, query);
        let body = json!({ "access_token": token, "expires_on": "32503680000" });
        (200, body)
    }

    fn key(&mut self, line: &str, body: &str) -> Answer {
        let id = |version: &str| format!("https://acme.vault.azure.net/keys/unseal/{version}");
        if line == "GET /keys/unseal" {
            let key = json!({ "kid": id(&format!("v{}", self.version)), "kty": "RSA" });
            return (200, json!({ "key": key }));
        }
        let Some(rest) = line.strip_prefix("POST /keys/unseal/") else {
            let error = json!({ "code": "KeyNotFound", "message": "The key was not found." });
            return (404, json!({ "error": error }));
        };
        let (version, action) = rest.split_once('/').unwrap();
        let body: Json = serde_json::from_str(body).unwrap();
        assert_eq!(body["alg"], "RSA-OAEP-256");
        if action == "wrapkey" {
            // Four digits are valid base64.
            let value = format!("{:04}", self.wrapped.len());
            self.wrapped.push((version.to_owned(), body["value"].clone()));
            return (200, json!({ "kid": id(version), "value": value }));
        }
        assert_eq!(action, "unwrapkey");
        let at: usize = body["value"].as_str().unwrap().parse().unwrap();
        let (used, value) = &self.wrapped[at];
        if used != version {
            let error = json!({ "code": "BadParameter", "message": "The parameter is incorrect." });
            return (400, json!({ "error": error }));
        }
        (200, json!({ "kid": id(version), "value": value }))
    }
}
