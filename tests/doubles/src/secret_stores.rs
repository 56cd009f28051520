//! A double of the APIs that store secrets: GitHub Actions, GitLab CI/CD, Google Secret Manager and Azure Key Vault.

use crate::https::{Double, Received, serve};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use crypto_box::SecretKey;
use crypto_box::aead::OsRng;
use rcgen::{KeyPair, PKCS_RSA_SHA256};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// What all of them store.
pub struct Stores {
    /// The deleted secrets of Key Vault: their values, and the code of the error for a write.
    recoverable: BTreeMap<String, (String, &'static str)>,
    /// Whether the client lacks Key Vault's permission to recover secrets.
    pub denies_recovery: bool,
    /// Values by name, with the number of the change.
    secrets: BTreeMap<String, (String, u32)>,
    changes: u32,
    /// The key pair of GitHub.
    key: SecretKey,
    /// The last accepted request for each variable of GitLab.
    pub gitlab_variables: BTreeMap<String, Json>,
    pub google_versions: crate::google::Versions,
    /// Refuses all writes.
    pub is_broken: bool,
    /// Answers 404 to requests whose line begins with this, as to a token without access or at a wrong address.
    pub hides: Option<&'static str>,
}

pub type Shared = Arc<Mutex<Stores>>;

type Answer = (u16, Json);

const DELETED: &str = "ObjectIsDeletedButRecoverable";
const BEING_RECOVERED: &str = "ObjectIsBeingRecovered";

impl Stores {
    fn new() -> Self {
        Self {
            recoverable: BTreeMap::new(),
            denies_recovery: false,
            secrets: BTreeMap::new(),
            changes: 0,
            key: SecretKey::generate(&mut OsRng),
            gitlab_variables: BTreeMap::new(),
            google_versions: crate::google::Versions::default(),
            is_broken: false,
            hides: None,
        }
    }

    /// Changes a secret, as somebody else or for a request.
    pub fn set(&mut self, name: &str, value: &str) {
        self.changes += 1;
        let new = (value.to_owned(), self.changes);
        self.secrets.insert(name.to_owned(), new);
    }

    pub fn delete(&mut self, name: &str) {
        self.secrets.remove(name);
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        Some(&self.secrets.get(name)?.0)
    }

    /// How often anything was changed.
    pub const fn changes(&self) -> u32 {
        self.changes
    }

    fn answer(&mut self, received: &Received) -> Answer {
        let (method, path) = received.line.split_once(' ').unwrap();
        let is_read = method == "GET" || path.ends_with("/token");
        if self.is_broken && !is_read {
            return (500, json!({}));
        }
        let is_hidden = self.hides.is_some_and(|start| received.line.starts_with(start));
        if is_hidden && !path.ends_with("/token") {
            return (404, json!({ "message": "Not Found" }));
        }
        let body: Json = serde_json::from_str(&received.body).unwrap_or_default();
        let has = |header: &str| received.headers.to_lowercase().contains(header);
        if let Some(rest) = path.strip_prefix("/api/v3/repos/acme/web/actions/secrets/") {
            assert!(has("authorization: bearer canary-token"));
            self.github(method, rest, &body)
        } else if let Some(rest) = path.strip_prefix("/api/v4/projects/acme%2Fweb/variables") {
            assert!(has("private-token: canary-token"));
            self.gitlab(method, rest, &body)
        } else if path == "/token" {
            (200, json!({ "access_token": "granted", "expires_in": 3599 }))
        } else if path == "/tenant/oauth2/v2.0/token" {
            assert!(received.body.contains("vault.azure.net"));
            (200, json!({ "access_token": "granted" }))
        } else {
            assert!(has("authorization: bearer granted"));
            match path.strip_prefix("/v1/projects/proj/secrets") {
                Some(rest) => self.google(method, rest, &body),
                None => self.azure(method, path, &body),
            }
        }
    }

    fn github(&mut self, method: &str, name: &str, body: &Json) -> Answer {
        match (method, name) {
            ("GET", "public-key") => {
                let key = STANDARD.encode(self.key.public_key().as_bytes());
                (200, json!({ "key_id": "1", "key": key }))
            }
            ("GET", _) => match self.secrets.get(name) {
                Some((_, change)) => {
                    let time = format!("2026-01-{:02}T00:00:00Z", change + 1);
                    (200, json!({ "name": name, "updated_at": time }))
                }
                None => (404, json!({ "message": "Not Found" })),
            },
            ("PUT", _) => {
                assert_eq!(body["key_id"], "1");
                let sealed = STANDARD.decode(body["encrypted_value"].as_str().unwrap());
                let value = self.key.unseal(&sealed.unwrap()).unwrap();
                self.set(name, std::str::from_utf8(&value).unwrap());
                (201, json!({}))
            }
            ("DELETE", _) => {
                self.delete(name);
                (204, json!({}))
            }
            other => panic!("{other:?}"),
        }
    }

    fn gitlab(&mut self, method: &str, rest: &str, body: &Json) -> Answer {
        let name = rest.trim_start_matches('/').split('?').next().unwrap();
        assert!(name.is_empty() || rest.ends_with("?filter[environment_scope]=*"));
        match (method, name) {
            ("POST", "") if self.get(body["key"].as_str().unwrap()).is_some() => {
                (400, json!({ "message": { "key": ["has already been taken"] } }))
            }
            ("POST" | "PUT", _) => {
                assert!(body["raw"] == true && body["protected"] == true);
                let [key, value] = ["key", "value"].map(|field| body[field].as_str().unwrap());
                // `Ci::Maskable::MASK_AND_RAW_REGEX` in GitLab's source.
                let is_maskable = value.chars().count() >= 8
                    && !value.contains(|c: char| " \t\n\x0b\x0c\r".contains(c));
                if body["masked"] == true && !is_maskable {
                    return (400, json!({ "message": { "value": ["is invalid"] } }));
                }
                self.gitlab_variables.insert(key.to_owned(), body.clone());
                self.set(key, value);
                (201, body.clone())
            }
            ("GET", _) => match self.get(name) {
                Some(value) => (200, json!({ "key": name, "value": value })),
                None => (404, json!({ "message": "404 Variable Not Found" })),
            },
            ("DELETE", _) => {
                self.delete(name);
                (204, json!({}))
            }
            other => panic!("{other:?}"),
        }
    }

    fn google(&mut self, method: &str, rest: &str, body: &Json) -> Answer {
        if let Some(answer) = self.google_versions.answer(method, rest, body) {
            return answer;
        }
        let missing = (404, json!({ "error": { "message": "Secret not found" } }));
        if let Some(name) = rest.strip_prefix("?secretId=") {
            let exists = self.get(name).is_some();
            return (if exists { 409 } else { 200 }, json!({}));
        }
        let rest = rest.trim_start_matches('/');
        if let Some(name) = rest.strip_suffix(":addVersion") {
            let data = STANDARD.decode(body["payload"]["data"].as_str().unwrap());
            self.set(name, std::str::from_utf8(&data.unwrap()).unwrap());
            return (200, json!({}));
        }
        if let Some(name) = rest.strip_suffix("/versions/latest:access") {
            return match self.get(name) {
                Some(value) => (200, json!({ "payload": { "data": STANDARD.encode(value) } })),
                None => missing,
            };
        }
        assert_eq!(method, "DELETE");
        self.delete(rest);
        (200, json!({}))
    }

    /// Key Vault keeps a deleted secret and its name. Deleting and recovering take some time, here
    /// until the next write.
    fn write_over_deleted(&mut self, name: &str) -> Option<Answer> {
        let (value, code) = self.recoverable.remove(name)?;
        if code == BEING_RECOVERED {
            self.set(name, &value);
        } else {
            self.recoverable.insert(name.to_owned(), (value, DELETED));
        }
        let error = json!({ "code": "Conflict", "message": "x", "innererror": { "code": code } });
        Some((409, json!({ "error": error })))
    }

    fn recover(&mut self, name: &str) -> Answer {
        if self.denies_recovery {
            return (403, json!({ "error": { "code": "Forbidden", "message": "x" } }));
        }
        let (_, code) = self.recoverable.get_mut(name).unwrap();
        assert_eq!(std::mem::replace(code, BEING_RECOVERED), DELETED);
        (200, json!({}))
    }

    fn azure(&mut self, method: &str, path: &str, body: &Json) -> Answer {
        let path = path.strip_suffix("?api-version=7.4").unwrap();
        if let Some(rest) = path.strip_prefix("/deletedsecrets/") {
            assert_eq!(method, "POST");
            return self.recover(rest.strip_suffix("/recover").unwrap());
        }
        let name = path.strip_prefix("/secrets/").unwrap();
        if method == "PUT" {
            if let Some(conflict) = self.write_over_deleted(name) {
                return conflict;
            }
            self.set(name, body["value"].as_str().unwrap());
        } else if method == "DELETE"
            && let Some((value, _)) = self.secrets.remove(name)
        {
            let deleted = (value, "ObjectIsBeingDeleted");
            self.recoverable.insert(name.to_owned(), deleted);
            return (200, json!({}));
        }
        match self.get(name) {
            Some(value) => (200, json!({ "value": value })),
            None => (404, json!({ "error": { "code": "SecretNotFound", "message": "x" } })),
        }
    }
}

/// Starts the double, without any secrets.
pub async fn start() -> (Shared, Double) {
    let stores = Arc::new(Mutex::new(Stores::new()));
    let shared = Arc::clone(&stores);
    let double = serve(move |_, received| shared.lock().unwrap().answer(received)).await;
    (stores, double)
}

/// The JSON key of a Google service account whose tokens come from the double.
#[must_use]
pub fn google_key_file(double: &Double) -> String {
    let key = KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap();
    let file = json!({
        "type": "service_account", "project_id": "proj", "private_key_id": "first", "private_key": key.serialize_pem(),
        "client_email": "sync@proj.iam.gserviceaccount.com", "token_uri": format!("{}/token", double.url),
    });
    file.to_string()
}
