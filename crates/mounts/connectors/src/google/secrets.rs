//! Secrets in Google Secret Manager.

use super::{Client, escape, id_of};
use crate::http::{Error, Request, Response};
use crate::not_found;
use crate::secret_store::{self, Content, Secrets};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// Maximum number of pages of 250 secrets per listing of Google Secret Manager.
const PAGES_MAX: usize = 4000;
/// Maximum number of previous versions in Google Secret Manager that one sync write disables, newest
/// first. The next write continues with older ones.
const DISABLED_MAX: usize = 25;

/// How secrets are written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecretOptions {
    /// The locations of a new secret, each with its Cloud KMS key or an empty text; none for automatic replication.
    pub locations: BTreeMap<String, String>,
    /// The Cloud KMS key for automatic replication; empty for Google's own.
    pub kms_key: String,
    /// Whether a write disables the previous versions.
    pub disables_previous: bool,
}

impl SecretOptions {
    fn replication(&self) -> Json {
        let encrypted = |mut place: Json, key: &str| {
            if !key.is_empty() {
                place["customerManagedEncryption"] = json!({ "kmsKeyName": key });
            }
            place
        };
        if self.locations.is_empty() {
            return json!({ "automatic": encrypted(json!({}), &self.kms_key) });
        }
        let replicas: Vec<Json> = self
            .locations
            .iter()
            .map(|(location, key)| encrypted(json!({ "location": location }), key))
            .collect();
        json!({ "userManaged": { "replicas": replicas } })
    }
}

/// The secrets of a project. Has no `Debug`.
pub struct Project<'a> {
    client: Client<'a>,
    /// `projects/ID/secrets`.
    path: String,
    options: SecretOptions,
}

impl<'a> Project<'a> {
    /// The secrets of the project with this id.
    #[must_use]
    pub fn new(client: Client<'a>, id: &str) -> Self {
        let path = format!("projects/{}/secrets", escape(id));
        Self { client, path, options: SecretOptions::default() }
    }

    /// Sets how secrets are written.
    #[must_use]
    pub fn with_options(mut self, options: &SecretOptions) -> Self {
        self.options.clone_from(options);
        self
    }

    fn url(&self, rest: &str) -> String {
        self.client.url("secretmanager", &format!("{}{rest}", self.path))
    }

    /// The names of all secrets.
    pub async fn names(&self) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        let mut next = String::new();
        for _ in 0..PAGES_MAX {
            let url = self.url(&format!("?pageSize=250&pageToken={}", escape(&next)));
            let answer = self.client.call(Method::GET, url, None).await?;
            let page: Json = answer.accepted()?.json()?;
            let secrets = page["secrets"].as_array().into_iter().flatten();
            let full = secrets.filter_map(|secret| secret["name"].as_str());
            names.extend(full.filter_map(|name| Some(name.rsplit_once('/')?.1.to_owned())));
            match page["nextPageToken"].as_str().filter(|token| !token.is_empty()) {
                Some(token) => token.clone_into(&mut next),
                None => return Ok(names),
            }
        }
        Err(Error::Malformed { host: "secretmanager".to_owned() })
    }

    /// The latest version, decoded; `None` if there is none.
    pub async fn latest(&self, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
        payload(self.access(name).await?)
    }

    async fn access(&self, name: &str) -> Result<Response, Error> {
        let url = self.url(&format!("/{}/versions/latest:access", escape(name)));
        self.client.call(Method::GET, url, None).await
    }

    /// The numbers of the newest enabled versions.
    async fn enabled_versions(&self, name: &str) -> Result<Vec<String>, Error> {
        let query = format!("pageSize={DISABLED_MAX}&filter=state%3AENABLED");
        let url = self.url(&format!("/{}/versions?{query}", escape(name)));
        let answer = self.client.call(Method::GET, url, None).await?;
        let page: Json = answer.accepted()?.json()?;
        let versions = page["versions"].as_array().into_iter().flatten();
        let names = versions.filter_map(|version| version["name"].as_str());
        Ok(names.take(DISABLED_MAX).map(id_of).collect())
    }
}

fn payload(answer: Response) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
    if not_found::in_google(&answer) {
        return Ok(None);
    }
    let found: Json = answer.accepted()?.json()?;
    let data = found["payload"]["data"].as_str().unwrap_or_default();
    let data = STANDARD.decode(data).map(Zeroizing::new);
    data.map(Some).map_err(|_| Error::Malformed { host: "secretmanager".to_owned() })
}

/// Whether a version was disabled or destroyed. An unusable KMS key gives the same status.
fn is_withdrawn(answer: &Response) -> bool {
    if answer.status != 400 {
        return false;
    }
    let body: Json = answer.json().unwrap_or_default();
    let message = body["error"]["message"].as_str().unwrap_or_default();
    body["error"]["status"] == "FAILED_PRECONDITION"
        && (message.contains("DISABLED state") || message.contains("DESTROYED state"))
}

impl Secrets for Project<'_> {
    async fn read(&self, name: &str) -> Result<Content, secret_store::Error> {
        let answer = self.access(name).await?;
        // Somebody else's change. The secret is not absent: older versions can still be read.
        if is_withdrawn(&answer) {
            return Ok(Content::Value(Zeroizing::new("\0".to_owned())));
        }
        let Some(data) = payload(answer)? else {
            return Ok(Content::Absent);
        };
        // Another one than a text was not written by us. It only has to differ from all texts.
        let text = match std::str::from_utf8(&data) {
            Ok(text) => text.to_owned(),
            Err(_) => format!("\0{}", STANDARD.encode(&*data)),
        };
        Ok(Content::Value(Zeroizing::new(text)))
    }

    async fn write(
        &self,
        name: &str,
        value: &Zeroizing<String>,
        is_new: bool,
    ) -> Result<Content, secret_store::Error> {
        if is_new {
            let url = self.url(&format!("?secretId={}", escape(name)));
            let body = json!({
                "replication": self.options.replication(), "labels": { "managed-by": "holdfast" },
            });
            let answer = self.client.call(Method::POST, url, Some(&body)).await?;
            // A secret without a version exists if this was interrupted before.
            if answer.status != 409 {
                answer.accepted()?;
            } else if self.read(name).await? != Content::Absent {
                let text = "somebody else has just created a secret with this name";
                return Err(secret_store::Error::Value(text));
            }
        }
        // Listed first, so that neither the new version nor a later one is among them.
        let previous = if self.options.disables_previous {
            self.enabled_versions(name).await?
        } else {
            Vec::new()
        };
        let url = self.url(&format!("/{}:addVersion", escape(name)));
        let data = Zeroizing::new(STANDARD.encode(value.as_bytes()));
        let body = json!({ "payload": { "data": data.as_str() } });
        let answer = self.client.call(Method::POST, url, Some(&body)).await?;
        answer.accepted()?;
        for version in previous {
            let url = self.url(&format!("/{}/versions/{}:disable", escape(name), escape(&version)));
            let request = Request::post(url).json(&json!({})).idempotent();
            self.client.send(request).await?.accepted()?;
        }
        Ok(Content::Value(value.clone()))
    }

    async fn delete(&self, name: &str) -> Result<(), secret_store::Error> {
        let url = self.url(&format!("/{}", escape(name)));
        let answer = self.client.call(Method::DELETE, url, None).await?;
        if !not_found::in_google(&answer) {
            answer.accepted()?;
        }
        Ok(())
    }
}
