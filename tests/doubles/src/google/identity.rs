//! The sources of credentials, and what logins ask about: public keys, an instance and its groups.

use super::{APP, Answer, Google, error};
use crate::https::Received;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{CertificateParams, KeyPair, PKCS_RSA_SHA256, SigningKey};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The only token of another identity provider that STS exchanges.
pub const SUBJECT_TOKEN: &str = "of-the-pod";
const INSTANCE: &str = "/compute/v1/projects/proj/zones/europe-west1-b/instances/web-1";

static OF_GOOGLE: LazyLock<KeyPair> = LazyLock::new(new_key);
static OF_APP: LazyLock<KeyPair> = LazyLock::new(new_key);

fn new_key() -> KeyPair {
    KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap()
}

/// Both keys have the same id, so only the signature tells them apart.
fn signed(key: &KeyPair, claims: &Json) -> String {
    let header = json!({ "alg": "RS256", "kid": "key", "typ": "JWT" });
    let text = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = URL_SAFE_NO_PAD.encode(key.sign(text.as_bytes()).unwrap());
    format!("{text}.{signature}")
}

fn certificates(key: &KeyPair) -> Json {
    let certificate = CertificateParams::default().self_signed(key).unwrap();
    json!({ "key": certificate.pem() })
}

pub fn signed_by_google(claims: &Json) -> String {
    signed(&OF_GOOGLE, claims)
}

pub fn signed_by_app(claims: &Json) -> String {
    signed(&OF_APP, claims)
}

/// The claims of the instance's identity token in the format `full`.
pub fn identity_claims(audience: &str, now_s: u64) -> Json {
    json!({
        "iss": "https://accounts.google.com", "aud": audience, "sub": "123", "iat": now_s, "exp": now_s + 3600,
        "google": { "compute_engine": {
            "project_id": "proj", "project_number": 42, "zone": "europe-west1-b", "instance_id": "777",
            "instance_name": "web-1", "instance_creation_timestamp": 1000,
        } },
    })
}

pub(super) fn instance() -> Json {
    json!({
        "id": "777", "status": "RUNNING", "labels": { "env": "prod" },
        "selfLink": format!("https://www.googleapis.com{INSTANCE}"),
    })
}

/// The metadata server of the instance, which runs as [`APP`]. Most of its answers are not JSON.
pub(super) fn metadata(path: &str, received: &Received) -> (u16, String) {
    if !received.headers.contains("metadata-flavor: Google") {
        return (403, "Missing Metadata-Flavor:Google header.".to_owned());
    }
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let query: BTreeMap<_, _> = url::form_urlencoded::parse(query.as_bytes()).collect();
    let text = match path.trim_start_matches("instance/service-accounts/default/") {
        "project/project-id" => "proj".to_owned(),
        "email" => APP.to_owned(),
        "token" => json!({ "access_token": "machine-token", "expires_in": 3599 }).to_string(),
        "identity" => {
            assert_eq!(query["format"], "full");
            let now_s = jsonwebtoken::get_current_timestamp();
            signed_by_google(&identity_claims(&query["audience"], now_s))
        }
        _ => return (404, String::new()),
    };
    (200, text)
}

/// The requests that need no access token.
pub(super) fn public(path: &str, body: &str) -> Option<Answer> {
    if let Some(account) = path.strip_prefix("/service_accounts/v1/metadata/x509/") {
        return Some(match account {
            APP | "123" => (200, certificates(&OF_APP)),
            _ => error(404, "Requested entity was not found."),
        });
    }
    match path {
        "/oauth2/v1/certs" => Some((200, certificates(&OF_GOOGLE))),
        "/v1/token" => Some(exchange(body)),
        _ => None,
    }
}

fn exchange(body: &str) -> Answer {
    let form: BTreeMap<_, _> = url::form_urlencoded::parse(body.as_bytes()).collect();
    assert_eq!(form["grant_type"], "urn:ietf:params:oauth:grant-type:token-exchange");
    if form["subject_token"] != SUBJECT_TOKEN {
        return (
            400,
            json!({ "error": "invalid_grant", "error_description": "The token is stale" }),
        );
    }
    (200, json!({ "access_token": "federated-token", "expires_in": 3599 }))
}

impl Google {
    /// Compute Engine. The instance is in the zonal group `zonal`, and on the second page of the regional group `regional`.
    pub(super) fn compute(&self, path: &str) -> Answer {
        let missing = error(404, "The resource was not found");
        if path == INSTANCE && self.instance.is_object() {
            return (200, self.instance.clone());
        }
        let Some((group, query)) = path.split_once("/listInstances?") else {
            return missing;
        };
        let link = self.instance["selfLink"].as_str().unwrap();
        let member = |link: &str| (200, json!({ "items": [{ "instance": link }] }));
        match group.strip_prefix("/compute/v1/projects/proj/").unwrap() {
            "zones/europe-west1-b/instanceGroups/zonal" => member(link),
            "zones/europe-west1-b/instanceGroups/other" => member(&format!("{link}0")),
            "regions/europe-west1/instanceGroups/regional" if query.ends_with("&pageToken=2") => {
                member(link)
            }
            "regions/europe-west1/instanceGroups/regional" => {
                (200, json!({ "nextPageToken": "2" }))
            }
            _ => missing,
        }
    }
}

pub(super) fn ancestry() -> Answer {
    let ancestors = [("project", "proj"), ("folder", "5"), ("organization", "6")];
    let ancestors = ancestors.map(|(kind, id)| json!({ "resourceId": { "type": kind, "id": id } }));
    (200, json!({ "ancestor": ancestors }))
}
