//! A double of Google's APIs for service accounts. It verifies signatures, scopes and paths.

use crate::https::{Received, serve};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use rcgen::{KeyPair, PKCS_RSA_SHA256, PublicKeyData};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use x509_parser::pem::Pem;

/// The account with which the engine authenticates. Its first key has the id `first`.
pub const ROOT: &str = "vault@proj.iam.gserviceaccount.com";
/// An existing account.
pub const APP: &str = "app@proj.iam.gserviceaccount.com";

/// Google, as far as the engine uses it.
#[derive(Default)]
pub struct Google {
    /// The certificates or public keys of each account, by key id. Public keys are PKCS#1.
    pub keys: BTreeMap<(String, String), (String, Vec<u8>)>,
    pub uploads: usize,
    /// Lists lack all keys.
    pub is_late: bool,
    /// The email addresses of accounts that rolesets created.
    pub accounts: Vec<String>,
    /// Members of the role `roles/viewer` in the project.
    pub viewers: Vec<String>,
    /// Refuses changes of policies.
    pub is_strict: bool,
}

pub type Shared = Arc<Mutex<Google>>;

fn public_key(certificate: &str) -> Vec<u8> {
    let pem = Pem::iter_from_buffer(certificate.as_bytes()).next();
    let pem = pem.unwrap().unwrap();
    let certificate = pem.parse_x509().unwrap();
    certificate.public_key().subject_public_key.data.to_vec()
}

impl Google {
    /// Issues a token if the assertion is signed by a key of the account.
    fn token(&self, url: &str, body: &str) -> (u16, Json) {
        let form: BTreeMap<_, _> = url::form_urlencoded::parse(body.as_bytes()).collect();
        assert_eq!(
            form["grant_type"],
            "urn:ietf:params:oauth:grant-type:jwt-bearer"
        );
        let assertion = form["assertion"].as_ref();
        let key_id = decode_header(assertion).unwrap().kid.unwrap();
        let Some((_, key)) = self.keys.get(&(ROOT.to_owned(), key_id)) else {
            return (
                400,
                json!({ "error": "invalid_grant", "error_description": "Invalid JWT" }),
            );
        };
        let mut rules = Validation::new(Algorithm::RS256);
        rules.set_audience(&[format!("{url}/token")]);
        rules.set_issuer(&[ROOT]);
        let claims = decode::<Json>(assertion, &DecodingKey::from_rsa_der(key), &rules);
        let claims = claims.unwrap().claims;
        assert_eq!(
            claims["scope"],
            "https://www.googleapis.com/auth/cloud-platform"
        );
        (
            200,
            json!({ "access_token": "root-token", "expires_in": 3599 }),
        )
    }

    fn keys(&mut self, email: &str, method: &str, rest: &str, body: &str) -> (u16, Json) {
        let name = |id: &str| format!("projects/proj/serviceAccounts/{email}/keys/{id}");
        let at = |id: &str| (email.to_owned(), id.to_owned());
        match (method, rest) {
            ("GET", "keys?keyTypes=USER_MANAGED") => {
                let own = self
                    .keys
                    .keys()
                    .filter(|(owner, _)| owner == email && !self.is_late);
                let origin = |id: &str| {
                    if id == "first" {
                        "GOOGLE_PROVIDED"
                    } else {
                        "USER_PROVIDED"
                    }
                };
                let keys = own.map(|(_, id)| json!({ "name": name(id), "keyOrigin": origin(id) }));
                (200, json!({ "keys": keys.collect::<Vec<_>>() }))
            }
            ("POST", "keys:upload") => {
                let body: Json = serde_json::from_str(body).unwrap();
                let pem = STANDARD
                    .decode(body["publicKeyData"].as_str().unwrap())
                    .unwrap();
                let pem = String::from_utf8(pem).unwrap();
                self.uploads += 1;
                let id = format!("uploaded{}", self.uploads);
                let key = public_key(&pem);
                self.keys.insert(at(&id), (pem, key));
                (200, json!({ "name": name(&id) }))
            }
            ("GET", _) => {
                let id = rest.strip_prefix("keys/").unwrap();
                let id = id
                    .strip_suffix("?publicKeyType=TYPE_X509_PEM_FILE")
                    .unwrap();
                let (pem, _) = &self.keys[&at(id)];
                (
                    200,
                    json!({ "name": name(id), "publicKeyData": STANDARD.encode(pem) }),
                )
            }
            ("DELETE", _) => {
                let removed = self.keys.remove(&at(rest.strip_prefix("keys/").unwrap()));
                (if removed.is_some() { 200 } else { 404 }, json!({}))
            }
            _ => panic!("{method} {rest}"),
        }
    }

    fn policy(&mut self, action: &str, body: &Json) -> (u16, Json) {
        if action == "getIamPolicy" {
            assert_eq!(body["options"]["requestedPolicyVersion"], 3);
            let binding = json!({ "role": "roles/viewer", "members": self.viewers });
            return (200, json!({ "etag": "e", "bindings": [binding] }));
        }
        if self.is_strict {
            return (
                403,
                json!({ "error": { "message": "no right to set policies" } }),
            );
        }
        assert_eq!(
            (action, &body["policy"]["etag"]),
            ("setIamPolicy", &json!("e"))
        );
        // Empty bindings are omitted.
        let members = body["policy"]["bindings"][0]["members"].as_array();
        let text = |member: &Json| member.as_str().unwrap().to_owned();
        self.viewers = members.into_iter().flatten().map(text).collect();
        (200, json!({}))
    }

    fn create_account(&mut self, body: &Json) -> (u16, Json) {
        let id = body["accountId"].as_str().unwrap();
        assert!(id.len() <= 30);
        self.accounts
            .push(format!("{id}@proj.iam.gserviceaccount.com"));
        (200, json!({ "projectId": "proj", "uniqueId": "456" }))
    }

    /// Answers a request. `url` is the address of this double.
    fn answer(&mut self, url: &str, received: &Received) -> (u16, Json) {
        let (method, path) = received.line.split_once(' ').unwrap();
        if path == "/token" {
            return self.token(url, &received.body);
        }
        assert!(received.headers.contains("Bearer root-token"));
        let body: Json = serde_json::from_str(&received.body).unwrap_or_default();
        if path == "/v1/projects/proj/serviceAccounts" {
            return self.create_account(&body);
        }
        if let Some(action) = path.strip_prefix("/v3/projects/proj:") {
            return self.policy(action, &body);
        }
        let path = path
            .strip_prefix("/v1/projects/-/serviceAccounts/")
            .unwrap();
        let path = path.replace("%40", "@");
        if let Some(email) = path.strip_suffix(":generateAccessToken") {
            assert!(email == APP || self.accounts.iter().any(|own| own == email));
            assert_eq!(
                body["scope"],
                json!(["https://www.googleapis.com/auth/pubsub"])
            );
            let lifetime = body["lifetime"].as_str().unwrap();
            let token = json!({ "accessToken": lifetime, "expireTime": "2014-10-02T15:01:23Z" });
            return (200, token);
        }
        if method == "DELETE" && !path.contains('/') {
            self.accounts.retain(|own| *own != path);
            return (200, json!({}));
        }
        match path.split_once('/') {
            Some((email, rest)) => self.keys(email, method, rest, &received.body),
            None if path == APP => (200, json!({ "projectId": "proj", "uniqueId": "123" })),
            None => (
                404,
                json!({ "error": { "message": "Unknown service account" } }),
            ),
        }
    }
}

/// Starts the double. Also returns the body of `gcp/config` that makes an engine use it.
pub async fn start() -> (Shared, Json) {
    let google = Shared::default();
    let key = KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap();
    let first = (ROOT.to_owned(), "first".to_owned());
    let public = (String::new(), key.der_bytes().to_vec());
    google.lock().unwrap().keys.insert(first, public);
    let shared = Arc::clone(&google);
    let double = serve(move |url, received| shared.lock().unwrap().answer(url, received)).await;
    let file = json!({
        "type": "service_account", "project_id": "proj", "private_key_id": "first",
        "private_key": key.serialize_pem(), "client_email": ROOT,
        "token_uri": format!("{}/token", double.url),
    });
    let config = json!({
        "credentials": file.to_string(), "endpoint": double.url, "ca_cert": double.ca_pem,
    });
    (google, config)
}
