//! Secrets of GitHub Actions. GitHub never shows their values, only when they were changed.

use crate::http::{self, Request, Response};
use crate::secret_store::{Content, Error, Secrets, confirm_deletion};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use crypto_box::PublicKey;
use crypto_box::aead::OsRng;
use reqwest::Method;
use reqwest::header::HeaderName;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// A repository, one of its environments, or an organization. Has no `Debug`, because it contains a token.
#[derive(Clone, PartialEq, Eq)]
pub struct Repository {
    /// The address of the secrets, such as `https://api.github.com/repos/OWNER/NAME/actions/secrets`.
    pub url: String,
    /// The token.
    pub token: Zeroizing<String>,
    /// For organizations: which repositories see the secrets, `all` or `private`. Empty otherwise.
    pub visibility: String,
    /// Trusted CA certificates; empty for those of the operating system.
    pub ca_pem: String,
}

impl Repository {
    async fn call(
        &self,
        method: Method,
        name: &str,
        body: Option<&Json>,
    ) -> Result<Response, http::Error> {
        let request = Request::new(method, format!("{}/{name}", self.url))
            .trust(&self.ca_pem)
            .bearer(&self.token)
            .header(HeaderName::from_static("x-github-api-version"), "2022-11-28");
        request.optional_json(body).send().await
    }
}

impl Secrets for Repository {
    async fn read(&self, name: &str) -> Result<Content, Error> {
        let answer = self.call(Method::GET, name, None).await?;
        if answer.status == 404 {
            // GitHub also answers 404 for a repository that the token does not reach.
            let key = self.call(Method::GET, "public-key", None).await?;
            if key.status == 404 {
                return Err(Error::NoAccess);
            }
            key.successful()?;
            return Ok(Content::Absent);
        }
        let found: Json = answer.successful()?.json()?;
        // An empty time would mean that there is nothing.
        match found["updated_at"].as_str() {
            None | Some("") => Err(Error::Value("GitHub has not sent when the secret changed")),
            Some(changed) => Ok(Content::Changed(changed.to_owned())),
        }
    }

    async fn write(
        &self,
        name: &str,
        value: &Zeroizing<String>,
        _: bool,
    ) -> Result<Content, Error> {
        #[derive(Deserialize)]
        struct Key {
            key_id: String,
            key: String,
        }
        let answer = self.call(Method::GET, "public-key", None).await?;
        let Key { key_id, key } = answer.successful()?.json()?;
        let ciphertext = encrypt(&key, value.as_bytes())
            .ok_or(Error::Value("GitHub has sent a public key that is not valid"))?;
        let mut body = json!({ "encrypted_value": ciphertext, "key_id": key_id });
        if !self.visibility.is_empty() {
            body["visibility"] = json!(self.visibility);
        }
        let answer = self.call(Method::PUT, name, Some(&body)).await?;
        answer.successful()?;
        self.read(name).await
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        let answer = self.call(Method::DELETE, name, None).await?;
        confirm_deletion(self, name, answer).await
    }
}

/// Encrypts to a public key with libsodium's sealed box. Both texts are in base64.
fn encrypt(key: &str, value: &[u8]) -> Option<String> {
    let key: [u8; 32] = STANDARD.decode(key).ok()?.try_into().ok()?;
    let ciphertext = PublicKey::from(key).seal(&mut OsRng, value).ok()?;
    Some(STANDARD.encode(ciphertext))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crypto_box::SecretKey;

    #[test]
    fn owner_of_the_key_decrypts_the_value() {
        let owner = SecretKey::generate(&mut OsRng);
        let key = STANDARD.encode(owner.public_key().as_bytes());
        let ciphertext = STANDARD.decode(encrypt(&key, b"canary").unwrap()).unwrap();
        assert_eq!(owner.unseal(&ciphertext).unwrap(), b"canary");
        assert!(encrypt("AAAA", b"canary").is_none());
    }
}
