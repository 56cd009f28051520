//! Secrets in Google Secret Manager.

use super::{Client, escape};
use crate::http::Error;
use crate::not_found;
use crate::secret_store::{self, Content, Secrets};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// Maximum number of pages of 250 secrets per listing of Google Secret Manager.
const PAGES_MAX: usize = 4000;

/// The secrets of a project. Has no `Debug`.
pub struct Project<'a> {
    client: Client<'a>,
    /// `projects/ID/secrets`.
    path: String,
}

impl<'a> Project<'a> {
    /// The secrets of the project with this id.
    #[must_use]
    pub fn new(client: Client<'a>, id: &str) -> Self {
        let path = format!("projects/{}/secrets", escape(id));
        Self { client, path }
    }

    fn url(&self, rest: &str) -> String {
        self.client
            .url("secretmanager", &format!("{}{rest}", self.path))
    }

    /// The names of all secrets.
    ///
    /// # Errors
    /// When Google does not answer, or refuses.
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
            match page["nextPageToken"]
                .as_str()
                .filter(|token| !token.is_empty())
            {
                Some(token) => token.clone_into(&mut next),
                None => return Ok(names),
            }
        }
        Err(Error::Malformed {
            host: "secretmanager".to_owned(),
        })
    }

    /// The latest version, decoded; `None` if there is none.
    ///
    /// # Errors
    /// When Google does not answer, or refuses.
    pub async fn latest(&self, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
        let url = self.url(&format!("/{}/versions/latest:access", escape(name)));
        let answer = self.client.call(Method::GET, url, None).await?;
        if not_found::in_google(&answer) {
            return Ok(None);
        }
        let answer = answer.accepted()?;
        let found: Json = answer.json()?;
        let data = found["payload"]["data"].as_str().unwrap_or_default();
        let data = STANDARD.decode(data).map(Zeroizing::new);
        data.map(Some).map_err(|_| Error::Malformed {
            host: "secretmanager".to_owned(),
        })
    }
}

impl Secrets for Project<'_> {
    async fn read(&self, name: &str) -> Result<Content, secret_store::Error> {
        let Some(data) = self.latest(name).await? else {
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
                "replication": { "automatic": {} }, "labels": { "managed-by": "holdfast" },
            });
            let answer = self.client.call(Method::POST, url, Some(&body)).await?;
            // A secret without a version exists if this was interrupted before.
            if answer.status != 409 {
                answer.accepted()?;
            } else if self.latest(name).await?.is_some() {
                let text = "somebody else has just created a secret with this name";
                return Err(secret_store::Error::Value(text));
            }
        }
        let url = self.url(&format!("/{}:addVersion", escape(name)));
        let data = Zeroizing::new(STANDARD.encode(value.as_bytes()));
        let body = json!({ "payload": { "data": data.as_str() } });
        let answer = self.client.call(Method::POST, url, Some(&body)).await?;
        answer.accepted()?;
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
