//! Fetches the content of a volume's files.
//!
//! - A login is used again for the same volume, so that rotation does not create a token every few minutes.
//! - A response with a lease, such as a database account, is used again until two thirds of the lease have passed.

use super::attributes::{AUDIENCE, Attributes, Encoding, Object, Pod};
use crate::api::{ApiServer, Pod as TokenPod};
use crate::chain;
use crate::connection::{Connection, log_in, refresh_after};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit, Mac};
use holdfast_client::{CallError, Client, Request};
use serde_json::Value as Json;
use sha2::Sha256;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use zeroize::Zeroizing;

/// Maximum number of volumes whose logins the CSI provider caches. Others log in at every fetch.
const LOGINS_MAX: usize = 1000;
/// Longest time that a login is kept, for tokens without an end.
const LOGIN_TIME: Duration = Duration::from_hours(1);

/// A file with its content.
pub(super) struct Found {
    pub(super) name: String,
    pub(super) mode: i32,
    /// Differs when the content does, and says nothing else about it.
    pub(super) version: String,
    pub(super) content: Vec<u8>,
}

/// What decides about a login.
#[derive(Clone, PartialEq, Eq)]
struct Identity {
    connection: Connection,
    auth_mount: String,
    role: String,
    pod: Pod,
}

struct Login {
    identity: Identity,
    client: Client,
    until: Instant,
    /// Responses with a lease, and when to fetch them again.
    leased: BTreeMap<String, (Json, Instant)>,
}

pub(super) struct Fetcher {
    /// Makes tokens of service accounts, if the driver does not pass them.
    api: Option<ApiServer>,
    /// By the path of the volume.
    logins: Mutex<HashMap<String, Login>>,
    key: Zeroizing<[u8; 32]>,
}

impl Fetcher {
    pub(super) fn new(api: Option<ApiServer>) -> io::Result<Self> {
        let mut key = Zeroizing::new([0; 32]);
        getrandom::fill(&mut *key).map_err(io::Error::other)?;
        Ok(Self { api, logins: Mutex::default(), key })
    }

    /// The content of all files. The error contains no secret.
    pub(super) async fn fetch(&self, attributes: &Attributes) -> Result<Vec<Found>, String> {
        let identity = Identity {
            connection: attributes.connection.clone(),
            auth_mount: attributes.auth_mount.clone(),
            role: attributes.role.clone(),
            pod: attributes.pod.clone(),
        };
        if let Some(mut login) = self.take(&attributes.target, &identity) {
            let read = self.read_all(&mut login, attributes).await;
            // A 403 can mean that the token was revoked.
            if !matches!(read, Err((Some(403), _))) {
                self.keep(&attributes.target, login);
                return read.map_err(|(_, text)| text);
            }
        }
        let mut login = self.log_in(attributes, identity).await?;
        let read = self.read_all(&mut login, attributes).await;
        // Also after a failure: the driver tries again, and would create another token and other accounts each time.
        self.keep(&attributes.target, login);
        read.map_err(|(_, text)| text)
    }

    fn take(&self, target: &str, identity: &Identity) -> Option<Login> {
        let mut logins = self.logins.lock().ok()?;
        let login = logins.remove(target)?;
        (login.identity == *identity && login.until > Instant::now()).then_some(login)
    }

    fn keep(&self, target: &str, login: Login) {
        let Ok(mut logins) = self.logins.lock() else {
            return;
        };
        if logins.len() >= LOGINS_MAX {
            let now = Instant::now();
            logins.retain(|_, login| login.until > now);
        }
        if logins.len() < LOGINS_MAX {
            logins.insert(target.to_owned(), login);
        }
    }

    async fn log_in(&self, given: &Attributes, identity: Identity) -> Result<Login, String> {
        let client = given
            .connection
            .client()
            .map_err(|error| format!("vaultAddress: {}", chain(&error)))?;
        let token = match (&given.token, &self.api) {
            (Some(token), _) => token.clone(),
            (None, Some(api)) => {
                let pod = TokenPod { name: &given.pod.name, uid: &given.pod.uid };
                let (namespace, account) = (&given.pod.namespace, &given.pod.account);
                let made = api.token(namespace, account, &given.audience, Some(pod)).await;
                made.map_err(|error| match error.status() {
                    Some(403) => no_token(&given.audience),
                    _ => format!("no token for {namespace}/{account}: {}", error.text()),
                })?
            }
            (None, None) => return Err(no_token(&given.audience)),
        };
        let role = &given.role;
        let (client, valid) =
            log_in(&client, &given.auth_mount, role, &token).await.map_err(|error| {
                format!("login to auth/{} with role {role}: {}", given.auth_mount, chain(&error))
            })?;
        let valid = valid.map_or(LOGIN_TIME, refresh_after).min(LOGIN_TIME);
        Ok(Login { identity, client, until: Instant::now() + valid, leased: BTreeMap::new() })
    }

    async fn read_all(
        &self,
        login: &mut Login,
        attributes: &Attributes,
    ) -> Result<Vec<Found>, (Option<u16>, String)> {
        // Files from one response belong together, such as the name and the password of an account.
        let mut read: BTreeMap<String, Json> = BTreeMap::new();
        let mut files = Vec::new();
        for object in &attributes.objects {
            let source = source(object);
            let failed = |text: String| format!("{}: {}: {text}", object.name, object.path);
            if !read.contains_key(&source) {
                let response = login
                    .read(object, &source)
                    .await
                    .map_err(|error| (error.status(), failed(chain(&error))))?;
                read.insert(source.clone(), response);
            }
            let content = content(&read[&source], object)
                .map_err(|problem| (None, failed(problem.to_owned())))?;
            files.push(Found {
                name: object.name.clone(),
                mode: object.mode,
                version: self.version(&object.name, &content),
                content,
            });
        }
        Ok(files)
    }

    fn version(&self, name: &str, content: &[u8]) -> String {
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&*self.key).expect("HMAC accepts keys of any length");
        mac.update(&(name.len() as u64).to_be_bytes());
        mac.update(name.as_bytes());
        mac.update(content);
        URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes())
    }
}

fn no_token(audience: &str) -> String {
    let audience = Some(audience).filter(|named| !named.is_empty());
    format!(
        "the driver passes no service account token for the audience {:?}: add it to `tokenRequests` of the driver's CSIDriver \
         object, or let the provider create tokens with the chart's csi.allServiceAccounts",
        audience.unwrap_or(AUDIENCE)
    )
}

/// Identifies the request for an object.
fn source(object: &Object) -> String {
    let arguments = Json::Object(object.arguments.clone());
    format!("{} {} {:?} {arguments}", object.writes, object.path, object.query)
}

impl Login {
    async fn read(&mut self, object: &Object, source: &str) -> Result<Json, CallError> {
        let now = Instant::now();
        if let Some((response, until)) = self.leased.get(source)
            && *until > now
        {
            return Ok(response.clone());
        }
        let mut request = if object.writes {
            Request::post(&object.path, Json::Object(object.arguments.clone()))
        } else {
            Request::get(&object.path)
        };
        for (name, value) in &object.query {
            request = request.query(name, value);
        }
        let response = self.client.call(request).await?;
        let response = response.body.ok_or(CallError::Malformed("an answer without a body"))?;
        let seconds = response["lease_duration"].as_u64().unwrap_or(0);
        if seconds > 0 && response["lease_id"].as_str().is_some_and(|id| !id.is_empty()) {
            let valid = refresh_after(Duration::from_secs(seconds)).min(LOGIN_TIME);
            // The lease ends with the token.
            let until = (now + valid).min(self.until);
            self.leased.insert(source.to_owned(), (response.clone(), until));
        }
        Ok(response)
    }
}

/// The content of a file from the response: a field, or all of it as JSON.
fn content(response: &Json, object: &Object) -> Result<Vec<u8>, &'static str> {
    if object.key.is_empty() {
        let mut whole = response.clone();
        // It differs each time, and the file must not.
        if let Some(id) = whole.get_mut("request_id") {
            *id = Json::Null;
        }
        return Ok(whole.to_string().into_bytes());
    }
    let data = &response["data"];
    // KV version 2 has the secret one level deeper.
    let data = if data["data"].is_object() { &data["data"] } else { data };
    let text = match data.get(&object.key) {
        None => return Err("the secret has no field with the name in secretKey"),
        Some(Json::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    };
    match object.encoding {
        Encoding::Plain => Ok(text.into_bytes()),
        Encoding::Base64 => {
            STANDARD.decode(text.trim()).map_err(|_| "the value is not valid base64")
        }
        Encoding::Hex => hex::decode(text.trim()).map_err(|_| "the value is not valid hexadecimal"),
    }
}
