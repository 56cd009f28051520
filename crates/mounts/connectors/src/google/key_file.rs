//! The JSON file that Google creates for a key of a service account.

use super::{Key, ServiceAccount};
use crate::http::is_protected;
use holdfast_keys::PrivateKey;
use serde::Deserialize;

/// The file, as far as it is used. Has no `Debug`, because it contains a key.
pub struct KeyFile {
    /// The email address of the account.
    pub email: String,
    /// Its numeric id; empty if the file has none.
    pub client_id: String,
    /// The id of its project.
    pub project: String,
    /// The id of the key.
    pub key_id: String,
    /// The key: an RSA key.
    pub key: PrivateKey,
    /// Where tokens are issued.
    pub token_uri: String,
    /// The domain of the APIs.
    pub domain: String,
}

#[derive(Deserialize)]
struct File {
    #[serde(rename = "type")]
    kind: String,
    project_id: String,
    private_key_id: String,
    private_key: String,
    client_email: String,
    #[serde(default)]
    client_id: String,
    #[serde(default = "usual_token_uri")]
    token_uri: String,
    #[serde(default = "usual_domain")]
    universe_domain: String,
}

fn usual_token_uri() -> String {
    "https://oauth2.googleapis.com/token".to_owned()
}

fn usual_domain() -> String {
    holdfast_cloud::google::DOMAIN.to_owned()
}

impl KeyFile {
    /// Reads the file.
    ///
    /// # Errors
    /// Says what is wrong. The text contains nothing of the file.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        // The parser's error is discarded, because it may quote the key.
        let file = serde_json::from_str::<File>(text).ok();
        let file = file
            .filter(|file| file.kind == "service_account")
            .ok_or("must be the JSON file of a service account's key")?;
        let key = PrivateKey::from_pem(&file.private_key).ok();
        let key = key.filter(|key| key.key_type().rsa_bits().is_some());
        if !is_protected(&file.token_uri) {
            return Err("token_uri must use https");
        }
        let in_domain = |c: char| c.is_ascii_alphanumeric() || "-.".contains(c);
        if file.universe_domain.is_empty() || !file.universe_domain.chars().all(in_domain) {
            return Err("universe_domain is not a domain");
        }
        Ok(Self {
            email: file.client_email,
            client_id: file.client_id,
            project: file.project_id,
            key_id: file.private_key_id,
            key: key.ok_or("private_key is not an RSA key")?,
            token_uri: file.token_uri,
            domain: file.universe_domain,
        })
    }

    /// The account. `endpoint` and `ca_pem` are those of [`ServiceAccount`].
    ///
    /// # Errors
    /// When the key has no PKCS#1 form.
    pub fn account(&self, endpoint: &str, ca_pem: &str) -> Result<ServiceAccount, &'static str> {
        let der = self.key.traditional_der();
        Ok(ServiceAccount {
            key: Some(Key {
                email: self.email.clone(),
                id: self.key_id.clone(),
                der: der.map_err(|_| "private_key has no PKCS#1 form")?,
                token_uri: self.token_uri.clone(),
                domain: self.domain.clone(),
            }),
            endpoint: endpoint.to_owned(),
            ca_pem: ca_pem.to_owned(),
        })
    }
}
