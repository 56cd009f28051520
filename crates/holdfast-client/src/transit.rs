//! The transit engine. Its computations store nothing, so they are repeated like reads.

use crate::client::Client;
use crate::conversions::{SecretText, decode};
use crate::request::Request;
use crate::sdk_error::{ErrorKind, SdkError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// A transit mount.
pub struct Transit<'a> {
    client: &'a Client,
    mount: String,
    context: Option<String>,
}

/// A key for envelope encryption. It has no `Debug`.
#[non_exhaustive]
pub struct DataKey {
    /// The key. Use it and drop it.
    pub plaintext: Zeroizing<Vec<u8>>,
    /// Store this with the data; [`Transit::decrypt`] gives the key back.
    pub ciphertext: String,
}

impl Client {
    /// A transit mount.
    #[must_use]
    pub fn transit<'a>(&'a self, mount: &str) -> Transit<'a> {
        Transit { client: self, mount: mount.trim_matches('/').to_owned(), context: None }
    }
}

impl Transit<'_> {
    /// Sets the context of a derived key.
    #[must_use]
    pub fn context(mut self, context: impl AsRef<[u8]>) -> Self {
        self.context = Some(STANDARD.encode(context));
        self
    }

    async fn compute<T: DeserializeOwned>(
        &self,
        route: &str,
        key: &str,
        mut body: Json,
        part: &str,
    ) -> Result<T, SdkError> {
        if let Some(context) = &self.context {
            body["context"] = context.as_str().into();
        }
        let request = Request::post(&format!("{}/{route}/{key}", self.mount), body);
        self.client.typed(request.repeatable(), part).await
    }

    /// Encrypts with the latest version of a key.
    pub async fn encrypt(
        &self,
        key: &str,
        plaintext: impl AsRef<[u8]>,
    ) -> Result<String, SdkError> {
        let body = json!({ "plaintext": STANDARD.encode(plaintext) });
        self.compute("encrypt", key, body, "/data/ciphertext").await
    }

    /// Decrypts a ciphertext of [`Self::encrypt`].
    pub async fn decrypt(
        &self,
        key: &str,
        ciphertext: &str,
    ) -> Result<Zeroizing<Vec<u8>>, SdkError> {
        let body = json!({ "ciphertext": ciphertext });
        bytes(&self.compute("decrypt", key, body, "/data/plaintext").await?)
    }

    /// Encrypts a ciphertext again with the latest version of its key.
    pub async fn rewrap(&self, key: &str, ciphertext: &str) -> Result<String, SdkError> {
        let body = json!({ "ciphertext": ciphertext });
        self.compute("rewrap", key, body, "/data/ciphertext").await
    }

    /// Generates a 256-bit key.
    pub async fn data_key(&self, key: &str) -> Result<DataKey, SdkError> {
        let data: Json = self.compute("datakey/plaintext", key, json!({}), "/data").await?;
        Ok(DataKey {
            plaintext: bytes(&decode(&data["plaintext"])?)?,
            ciphertext: decode(&data["ciphertext"])?,
        })
    }

    /// Signs a message.
    pub async fn sign(&self, key: &str, message: impl AsRef<[u8]>) -> Result<String, SdkError> {
        let body = json!({ "input": STANDARD.encode(message) });
        self.compute("sign", key, body, "/data/signature").await
    }

    /// Whether a signature of [`Self::sign`] is valid. A wrong one is `Ok(false)`.
    pub async fn is_valid(
        &self,
        key: &str,
        message: impl AsRef<[u8]>,
        signature: &str,
    ) -> Result<bool, SdkError> {
        let body = json!({ "input": STANDARD.encode(message), "signature": signature });
        self.compute("verify", key, body, "/data/valid").await
    }

    /// The HMAC of a message.
    pub async fn hmac(&self, key: &str, message: impl AsRef<[u8]>) -> Result<String, SdkError> {
        let body = json!({ "input": STANDARD.encode(message) });
        self.compute("hmac", key, body, "/data/hmac").await
    }
}

fn bytes(base64: &SecretText) -> Result<Zeroizing<Vec<u8>>, SdkError> {
    let bytes = STANDARD.decode(base64.expose()).map(Zeroizing::new);
    bytes.map_err(|_| SdkError::new(ErrorKind::Decode, "the plaintext is not base64"))
}
