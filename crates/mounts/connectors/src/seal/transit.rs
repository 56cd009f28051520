//! The transit engine of another cluster: Holdfast, `OpenBao` or Vault.

use super::{Encrypted, Error, secret};
use crate::http::{self, Request, Response};
use crate::outbound::Asker;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::HeaderName;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::path::PathBuf;
use std::time::Duration;
use zeroize::Zeroizing;

/// Time limit for one address. A check takes three requests within the barrier's 10 s, also when the first address is dead.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A token that cannot be renewed without end is reported this long before it ends.
const TOKEN_WARNING_S: u64 = 24 * 3600;

/// The transit engine of another cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Transit {
    /// Name of the seal.
    pub name: String,
    /// Address of the other cluster. Several comma-separated addresses are tried in order.
    pub address: String,
    /// Name of the transit key, which must exist.
    pub key_name: String,
    /// Mount path of the transit engine.
    #[serde(default = "default_mount")]
    pub mount_path: String,
    /// Namespace of the transit engine.
    #[serde(default)]
    pub namespace: String,
    /// File that contains the token, with mode 0600. It is read again on each use.
    pub token_file: Option<PathBuf>,
    /// Environment variable that contains the token, if `token_file` is not set.
    pub token_env: Option<String>,
    /// Disables token renewal, for a token that another program rotates.
    #[serde(default)]
    pub disable_renewal: bool,
    /// CA certificates of the other cluster, in PEM. The default is the system trust store.
    pub ca_file: Option<PathBuf>,
}

fn default_mount() -> String {
    "transit".to_owned()
}

impl Transit {
    pub(super) fn paths(&mut self) -> Vec<&mut PathBuf> {
        let files = [&mut self.token_file, &mut self.ca_file];
        files.into_iter().flatten().collect()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if !self.addresses().all(http::is_protected) {
            return Err("address must be a URL such as https://10.0.0.1:8200".to_owned());
        }
        let is_component = |text: &str| {
            let valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
            !text.is_empty() && text.bytes().all(valid) && !text.contains("..")
        };
        if !is_component(&self.key_name) || self.key_name.contains('/') {
            return Err("key_name must be the name of a key".to_owned());
        }
        if !is_component(&self.mount_path) {
            return Err("mount_path must be the path of a transit engine".to_owned());
        }
        if self.token_file.is_some() == self.token_env.is_some() {
            return Err("either token_file or token_env must be set".to_owned());
        }
        Ok(())
    }

    fn addresses(&self) -> impl Iterator<Item = &str> {
        self.address.split(',').map(str::trim)
    }

    pub(super) async fn encrypt(&self, cluster: &str, key: &[u8; 32]) -> Result<Encrypted, Error> {
        let by_cluster = self.other_cluster(cluster).await?;
        let text = Zeroizing::new(STANDARD.encode(key));
        let body = json!({ "plaintext": text.as_str() });
        let answer = self.use_key(&self.token()?, "encrypt", body).await?;
        let ciphertext = answer["data"]["ciphertext"]
            .as_str()
            .ok_or_else(|| Error::refused("it returned no ciphertext"))?;
        Ok(Encrypted { bytes: ciphertext.as_bytes().to_vec(), by_cluster })
    }

    pub(super) async fn decrypt(&self, encrypted: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
        self.decrypt_as(&self.token()?, encrypted).await
    }

    pub(super) async fn decrypt_as(
        &self,
        token: &str,
        encrypted: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let body = json!({ "ciphertext": String::from_utf8_lossy(encrypted) });
        let answer = self.use_key(token, "decrypt", body).await?;
        let text = answer["data"]["plaintext"].as_str().unwrap_or_default();
        let key = STANDARD.decode(text);
        key.map(Zeroizing::new).map_err(|_| Error::refused("it returned something that is no key"))
    }

    /// A ciphertext begins with its version, as in `vault:v2:`.
    pub(super) async fn is_outdated(&self, encrypted: &[u8]) -> Result<bool, Error> {
        // Encrypting would create a key that was deleted, if the token may do that.
        self.decrypt(encrypted).await?;
        let body = json!({ "plaintext": STANDARD.encode([0; 32]) });
        let answer = self.use_key(&self.token()?, "encrypt", body).await?;
        let ciphertext = answer["data"]["ciphertext"].as_str().unwrap_or_default();
        let (version, _) = ciphertext
            .rsplit_once(':')
            .ok_or_else(|| Error::refused("it returned no ciphertext"))?;
        Ok(!encrypted.starts_with(format!("{version}:").as_bytes()))
    }

    async fn use_key(&self, token: &str, action: &str, body: Json) -> Result<Json, Error> {
        let mount = self.mount_path.trim_matches('/');
        let path = format!("{mount}/{action}/{}", self.key_name);
        Ok(self.call_as(token, &path, Some(&body)).await?.json()?)
    }

    /// The id of the other cluster. Refuses one that needs this cluster to unseal itself: after a power failure, neither
    /// could open the other.
    async fn other_cluster(&self, own: &str) -> Result<String, Error> {
        let status: Json = self.call("sys/seal-status", None).await?.json()?;
        let other = status["cluster_id"].as_str().unwrap_or_default();
        if other == own {
            return Err(Error::refused("this is the same cluster, which cannot unseal itself"));
        }
        let needs = status["unseal_depends_on"].as_array();
        if needs.is_some_and(|clusters| clusters.iter().any(|cluster| cluster == own)) {
            return Err(Error::refused(
                "that cluster unseals itself through this one; if both are sealed, neither could unseal the other",
            ));
        }
        Ok(other.to_owned())
    }

    pub(super) async fn renew(&self) -> Result<(), Error> {
        if self.disable_renewal {
            return Ok(());
        }
        let token: Json = self.call("auth/token/lookup-self", None).await?.json()?;
        let token = &token["data"];
        // It never ends.
        if token["ttl"].as_u64() == Some(0) {
            return Ok(());
        }
        let mut left = token["ttl"].as_u64().unwrap_or_default();
        if token["renewable"] == true {
            let renewed = self.call("auth/token/renew-self", Some(&json!({}))).await?;
            let renewed: Json = renewed.json()?;
            left = renewed["auth"]["lease_duration"].as_u64().unwrap_or(left);
            if token["period"].as_u64().is_some_and(|period| period > 0) {
                return Ok(());
            }
        }
        if left < TOKEN_WARNING_S {
            let text = format!("its token ends in {left} s; replace it with a periodic one");
            return Err(Error::Refused(text));
        }
        Ok(())
    }

    fn token(&self) -> Result<Zeroizing<String>, Error> {
        secret(self.token_file.as_ref(), self.token_env.as_ref())
    }

    async fn call(&self, path: &str, body: Option<&Json>) -> Result<Response, Error> {
        self.call_as(&self.token()?, path, body).await
    }

    /// Sends a request to the first address that answers: POST if there is a body, otherwise GET.
    async fn call_as(
        &self,
        token: &str,
        path: &str,
        body: Option<&Json>,
    ) -> Result<Response, Error> {
        let read = |path: &PathBuf| {
            holdfast_text::read(path).map_err(|why| Error::File(path.clone(), why.to_string()))
        };
        let authority = self.ca_file.as_ref().map(read).transpose()?;
        let mut last = Error::refused("it has no address");
        for address in self.addresses() {
            let url = format!("{}/v1/{path}", address.trim_end_matches('/'));
            let mut request = match body {
                Some(body) => Request::post(url).json(body),
                None => Request::get(url),
            };
            // `sys/seal-status` needs neither, and exists only in the root namespace.
            if !path.starts_with("sys/") {
                request = request.header(HeaderName::from_static("x-vault-token"), token);
                if !self.namespace.is_empty() {
                    let name = HeaderName::from_static("x-vault-namespace");
                    request = request.header(name, self.namespace.as_str());
                }
            }
            request = if self.addresses().count() > 1 {
                request.without_retries()
            } else {
                request.idempotent()
            };
            request = request.timeout(TIMEOUT);
            request = request.trust(authority.as_deref().map_or("", String::as_str));
            match Asker::process().scope(request.send()).await.and_then(Response::successful) {
                Ok(answer) => return Ok(answer),
                Err(http::Error::Status { host, status }) => {
                    last = refused(host, status).into();
                    // Another node would answer the same.
                    if (400..500).contains(&status) {
                        break;
                    }
                }
                Err(error) => last = error.into(),
            }
        }
        Err(last)
    }
}

/// Adds what the status usually means. The answer itself could contain anything.
fn refused(host: String, status: u16) -> http::Error {
    let why = match status {
        400 => "the key does not exist, or did not encrypt this",
        403 => "the token is invalid, or may not use the key",
        404 => "there is no such transit engine or key",
        500.. => "it is sealed or not available",
        _ => return http::Error::Status { host, status },
    };
    let why = why.to_owned();
    http::Error::Refused { host, status, why }
}
