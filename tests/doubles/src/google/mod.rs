//! A double of Google's APIs for service accounts, IAM policies, logins and Cloud KMS, and of the sources of
//! credentials. It verifies signatures, scopes and paths.

mod identity;
mod kms;
mod resources;
mod versions;

pub use identity::{SUBJECT_TOKEN, identity_claims, signed_by_app, signed_by_google};
pub use kms::Damage;
pub use resources::dataset_access;
pub use versions::Versions;

use crate::https::{Received, serve, serve_plain};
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
/// An existing account with the id `123`. Every caller may impersonate it.
pub const APP: &str = "app@proj.iam.gserviceaccount.com";
/// The caller with a token of STS.
const FEDERATED: &str = "federated";

/// Google, as far as Holdfast uses it.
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
    /// The policies of other resources, by path, and those of accounts, by email address.
    pub policies: BTreeMap<String, Json>,
    /// The access entries of the dataset `sales`.
    pub access: Json,
    /// The number of further requests for an access token for which a role has not propagated.
    pub late_tokens: u32,
    /// The instance `web-1`; null if it is deleted.
    pub instance: Json,
    /// [`APP`] is disabled.
    pub is_disabled: bool,
    /// Access tokens are not accepted.
    pub is_revoked: bool,
    pub damage: Option<Damage>,
    /// The lines of all requests.
    pub lines: Vec<String>,
    url: String,
}

pub type Shared = Arc<Mutex<Google>>;

type Answer = (u16, Json);

fn error(status: u16, message: &str) -> Answer {
    (status, json!({ "error": { "code": status, "message": message } }))
}

fn public_key(certificate: &str) -> Vec<u8> {
    let pem = Pem::iter_from_buffer(certificate.as_bytes()).next().unwrap().unwrap();
    pem.parse_x509().unwrap().public_key().subject_public_key.data.to_vec()
}

impl Google {
    /// Issues a token if the assertion is signed by a key of the account.
    fn token(&self, body: &str) -> (u16, Json) {
        let form: BTreeMap<_, _> = url::form_urlencoded::parse(body.as_bytes()).collect();
        assert_eq!(form["grant_type"], "urn:ietf:params:oauth:grant-type:jwt-bearer");
        let assertion = form["assertion"].as_ref();
        // The id of the key is optional.
        let key_id = decode_header(assertion).unwrap().kid.unwrap_or_else(|| "first".to_owned());
        let mut rules = Validation::new(Algorithm::RS256);
        rules.set_audience(&[format!("{}/token", self.url)]);
        rules.set_issuer(&[ROOT]);
        let key = self.keys.get(&(ROOT.to_owned(), key_id));
        let key = key.map(|(_, key)| DecodingKey::from_rsa_der(key));
        let Some(verified) = key.and_then(|key| decode::<Json>(assertion, &key, &rules).ok())
        else {
            return (400, json!({ "error": "invalid_grant", "error_description": "Invalid JWT" }));
        };
        let claims = verified.claims;
        assert_eq!(claims["scope"], "https://www.googleapis.com/auth/cloud-platform");
        (200, json!({ "access_token": "root-token", "expires_in": 3599 }))
    }

    fn keys(&mut self, email: &str, method: &str, rest: &str, body: &str) -> (u16, Json) {
        let name = |id: &str| format!("projects/proj/serviceAccounts/{email}/keys/{id}");
        let at = |id: &str| (email.to_owned(), id.to_owned());
        match (method, rest) {
            ("GET", "keys?keyTypes=USER_MANAGED") => {
                let own = self.keys.keys().filter(|(owner, _)| owner == email && !self.is_late);
                let origin = |id: &str| {
                    if id == "first" { "GOOGLE_PROVIDED" } else { "USER_PROVIDED" }
                };
                let keys = own.map(|(_, id)| json!({ "name": name(id), "keyOrigin": origin(id) }));
                (200, json!({ "keys": keys.collect::<Vec<_>>() }))
            }
            ("POST", "keys:upload") => {
                let body: Json = serde_json::from_str(body).unwrap();
                let pem = STANDARD.decode(body["publicKeyData"].as_str().unwrap()).unwrap();
                let pem = String::from_utf8(pem).unwrap();
                self.uploads += 1;
                let id = format!("uploaded{}", self.uploads);
                let key = public_key(&pem);
                self.keys.insert(at(&id), (pem, key));
                (200, json!({ "name": name(&id) }))
            }
            ("GET", _) => {
                let id = rest.strip_prefix("keys/").unwrap();
                let id = id.strip_suffix("?publicKeyType=TYPE_X509_PEM_FILE").unwrap();
                let (pem, _) = &self.keys[&at(id)];
                (200, json!({ "name": name(id), "publicKeyData": STANDARD.encode(pem) }))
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
            return (403, json!({ "error": { "message": "no right to set policies" } }));
        }
        assert_eq!((action, &body["policy"]["etag"]), ("setIamPolicy", &json!("e")));
        // Empty bindings are omitted.
        let members = body["policy"]["bindings"][0]["members"].as_array();
        let text = |member: &Json| member.as_str().unwrap().to_owned();
        self.viewers = members.into_iter().flatten().map(text).collect();
        (200, json!({}))
    }

    fn create_account(&mut self, body: &Json) -> (u16, Json) {
        let id = body["accountId"].as_str().unwrap();
        assert!(id.len() <= 30);
        self.accounts.push(format!("{id}@proj.iam.gserviceaccount.com"));
        (200, json!({ "projectId": "proj", "uniqueId": "456" }))
    }

    /// The number of requests whose line contains this.
    pub fn count(&self, part: &str) -> usize {
        self.lines.iter().filter(|line| line.contains(part)).count()
    }

    fn access_token(&mut self, caller: &str, email: &str, body: &Json) -> Answer {
        let role = json!({ "role": "roles/iam.serviceAccountTokenCreator", "members": [format!("serviceAccount:{caller}")] });
        let policy = self.policies.get(email);
        let is_allowed = email == APP || policy.is_some_and(|policy| policy["bindings"][0] == role);
        if !is_allowed || self.late_tokens > 0 {
            self.late_tokens = self.late_tokens.saturating_sub(1);
            let text = "Permission 'iam.serviceAccounts.getAccessToken' denied on resource (or it may not exist).";
            return error(403, text);
        }
        let scope = if caller == FEDERATED { "cloud-platform" } else { "pubsub" };
        let scope = format!("https://www.googleapis.com/auth/{scope}");
        assert_eq!(body["scope"], json!([scope]));
        let token =
            json!({ "accessToken": body["lifetime"], "expireTime": "2014-10-02T15:01:23Z" });
        (200, token)
    }

    /// A request about one account. `path` begins with its email address or id.
    fn account(&mut self, caller: &str, project: &str, path: &str, received: &Received) -> Answer {
        let (method, _) = received.line.split_once(' ').unwrap();
        let body: Json = serde_json::from_str(&received.body).unwrap_or_default();
        let (name, rest) = path.split_once(['/', ':']).unwrap_or((path, ""));
        let email = if name == "123" { APP } else { name };
        assert!(project == "-" || project == "proj", "{project}");
        if ![APP, ROOT].contains(&email) && !self.accounts.iter().any(|own| own == email) {
            // The REST reference of IAM says so, at the parameter `name` of `keys.list`.
            return match project {
                "-" => error(403, "Permission denied on resource (or it may not exist)."),
                _ => error(404, "Unknown service account"),
            };
        }
        match (method, rest, project) {
            ("POST", "generateAccessToken", "-") => self.access_token(caller, email, &body),
            ("POST", "signJwt", "-") if email == APP => {
                let claims: Json = serde_json::from_str(body["payload"].as_str().unwrap()).unwrap();
                (200, json!({ "keyId": "key", "signedJwt": signed_by_app(&claims) }))
            }
            ("POST", "getIamPolicy", _) => self.policy_of(email, None),
            ("POST", "setIamPolicy", _) => self.policy_of(email, Some(&body["policy"])),
            ("DELETE", "", _) => {
                self.accounts.retain(|own| own != email);
                self.keys.retain(|(owner, _), _| owner != email);
                (200, json!({}))
            }
            ("GET", "", _) => {
                let id = if email == APP { "123" } else { "456" };
                let disabled = self.is_disabled;
                (
                    200,
                    json!({ "projectId": "proj", "uniqueId": id, "email": email, "disabled": disabled }),
                )
            }
            _ => self.keys(email, method, rest, &received.body),
        }
    }

    fn api(&mut self, method: &str, path: &str, received: &Received) -> Answer {
        if path == "/token" {
            return self.token(&received.body);
        }
        if let Some(answer) = identity::public(path, &received.body) {
            return answer;
        }
        let callers = [("root", ROOT), ("machine", APP), ("federated", FEDERATED)];
        let has = |token: &str| received.headers.contains(&format!("Bearer {token}-token"));
        let Some((_, caller)) =
            callers.into_iter().find(|(token, _)| has(token)).filter(|_| !self.is_revoked)
        else {
            return error(401, "Request had invalid authentication credentials.");
        };
        let body: Json = serde_json::from_str(&received.body).unwrap_or_default();
        let in_project = path.strip_prefix("/v1/projects/").unwrap_or_default();
        if in_project == "proj/serviceAccounts" {
            self.create_account(&body)
        } else if in_project == "proj:getAncestry" {
            identity::ancestry()
        } else if let Some((project, rest)) = in_project.split_once("/serviceAccounts/") {
            self.account(caller, project, rest, received)
        } else if let Some(action) = path.strip_prefix("/v3/projects/proj:") {
            self.policy(action, &body)
        } else if let Some(action) = path.strip_prefix(&format!("/v1/{}:", kms::KEY)) {
            kms::answer(action, &body, self.damage)
        } else if path.starts_with("/compute/") {
            self.compute(path)
        } else {
            self.resource(method, path, received)
        }
    }

    fn answer(&mut self, received: &Received) -> Answer {
        self.lines.push(received.line.clone());
        let line = received.line.replace("%40", "@");
        let (method, path) = line.split_once(' ').unwrap();
        self.api(method, path, received)
    }

    /// Without TLS, this is also the metadata server.
    fn answer_plain(&mut self, received: &Received) -> (u16, String) {
        let Some(path) = received.line.strip_prefix("GET /computeMetadata/v1/") else {
            let (status, body) = self.answer(received);
            return (status, body.to_string());
        };
        self.lines.push(received.line.clone());
        identity::metadata(path, received)
    }

    /// Creates the first objects, and returns the key file of [`ROOT`].
    fn open(&mut self, url: &str) -> String {
        let key = KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap();
        let first = (ROOT.to_owned(), "first".to_owned());
        self.keys.insert(first, (String::new(), key.der_bytes().to_vec()));
        self.access = dataset_access();
        self.instance = identity::instance();
        url.clone_into(&mut self.url);
        let file = json!({
            "type": "service_account", "project_id": "proj", "private_key_id": "first",
            "private_key": key.serialize_pem(), "client_email": ROOT, "client_id": "456",
            "token_uri": format!("{url}/token"),
        });
        file.to_string()
    }
}

/// Starts the double. Also returns the body of `gcp/config` that makes an engine use it.
pub async fn start() -> (Shared, Json) {
    let google = Shared::default();
    let shared = Arc::clone(&google);
    let double = serve(move |_, received| shared.lock().unwrap().answer(received)).await;
    let file = google.lock().unwrap().open(&double.url);
    let config = json!({ "credentials": file, "endpoint": double.url, "ca_cert": double.ca_pem });
    (google, config)
}

/// The double without TLS, for clients that cannot be given a CA.
pub struct Plain {
    pub google: Shared,
    pub url: String,
    /// The key file of [`ROOT`].
    pub key_file: String,
}

impl Plain {
    /// The value of `GCE_METADATA_HOST`.
    pub fn host(&self) -> &str {
        self.url.trim_start_matches("http://")
    }

    /// See [`Google::count`].
    pub fn count(&self, part: &str) -> usize {
        self.google.lock().unwrap().count(part)
    }

    /// A configuration of workload identity federation, whose subject token is in a file.
    pub fn federation(&self, token_file: &str) -> Json {
        json!({
            "type": "external_account", "token_url": format!("{}/v1/token", self.url),
            "audience": "//iam.googleapis.com/projects/42/locations/global/workloadIdentityPools/p/providers/k",
            "subject_token_type": "urn:ietf:params:oauth:token-type:jwt", "credential_source": { "file": token_file },
        })
    }
}

pub async fn start_plain() -> Plain {
    let google = Shared::default();
    let shared = Arc::clone(&google);
    let url = serve_plain(move |received| {
        let (status, body) = shared.lock().unwrap().answer_plain(received);
        (status, "", body)
    })
    .await;
    let key_file = google.lock().unwrap().open(&url);
    Plain { google, url, key_file }
}
