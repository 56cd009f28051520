//! A client of OpenID Connect providers: discovery, code exchange with PKCE, device flow, user information.

use crate::documents::Document;
use crate::http::{Error, Request, Response};
use crate::jwt::{self, Claims, Keys};
use serde::Deserialize;
use serde_json::Value as Json;
use url::form_urlencoded::byte_serialize;
use zeroize::Zeroizing;

/// A provider, and this server's registration there.
#[derive(Clone, PartialEq, Eq)]
pub struct Provider {
    /// The issuer. Its metadata is at `/.well-known/openid-configuration` below this URL.
    pub issuer: String,
    /// Trusted CA certificates; empty for those of the operating system.
    pub ca_pem: String,
    /// The client id.
    pub client_id: String,
    /// The client secret; empty for a public client.
    pub client_secret: Zeroizing<String>,
    /// Allowed signature algorithms; empty for all.
    pub algorithms: Vec<String>,
}

/// The provider's metadata, as far as it is used.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Metadata {
    issuer: String,
    /// Where users log in. Empty for issuers that only sign tokens, such as Kubernetes.
    #[serde(default)]
    pub authorization_endpoint: String,
    #[serde(default)]
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    device_authorization_endpoint: Option<String>,
    /// Vault sends `null`.
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// What the provider exchanges for tokens.
#[derive(Clone, PartialEq, Eq)]
pub enum Grant {
    /// The code that a user's browser brought.
    Code {
        /// The code.
        code: Zeroizing<String>,
        /// The address to which the provider sent the browser.
        redirect_uri: String,
        /// The PKCE verifier.
        verifier: String,
    },
    /// The code of a device flow.
    Device(String),
}

/// The provider's answer to a [`Grant`]. Has no `Debug`, because it contains a token.
#[derive(Clone, PartialEq, Eq)]
pub enum Granted {
    /// The user has logged in.
    User {
        /// The claims of the ID token. Its signature is verified.
        claims: Claims,
        /// More claims about the same user, from the provider's user information.
        more: Claims,
        /// The access token; empty if there is none.
        access_token: Zeroizing<String>,
    },
    /// The user has not finished yet; the text is `authorization_pending` or `slow_down`.
    Pending(&'static str),
    /// The code is invalid, or the user refused.
    Refused,
}

/// The start of a device flow.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Device {
    /// Identifies the flow to the provider.
    pub device_code: String,
    /// What the user enters.
    pub user_code: String,
    /// Where the user enters it.
    pub verification_uri: String,
    /// The same with the code included.
    pub verification_uri_complete: Option<String>,
    /// Seconds between two polls.
    pub interval: Option<u64>,
}

impl Provider {
    /// The provider's metadata.
    ///
    /// # Errors
    /// When the provider does not answer, or its metadata is that of another issuer.
    pub async fn metadata(&self) -> Result<Metadata, Error> {
        let base = self.issuer.trim_end_matches('/');
        let document = Document {
            url: format!("{base}/.well-known/openid-configuration"),
            ca_pem: self.ca_pem.clone(),
        };
        let parse = |json: &Json| serde_json::from_value::<Metadata>(json.clone()).ok();
        let found = document.find(parse).await?;
        let found = found.filter(|found| found.issuer == self.issuer);
        found.ok_or_else(|| Error::Malformed {
            host: base.to_owned(),
        })
    }

    /// The provider's keys.
    ///
    /// # Errors
    /// As [`Provider::metadata`].
    pub async fn keys(&self) -> Result<Keys, Error> {
        Ok(self.key_set(&self.metadata().await?))
    }

    fn key_set(&self, metadata: &Metadata) -> Keys {
        Keys::Set(Document {
            url: metadata.jwks_uri.clone(),
            ca_pem: self.ca_pem.clone(),
        })
    }

    /// Exchanges a grant for the user's claims.
    ///
    /// # Errors
    /// When the provider does not answer as specified.
    pub async fn exchange(&self, grant: &Grant) -> Result<Granted, Error> {
        #[derive(Deserialize)]
        struct Tokens {
            id_token: Option<String>,
            access_token: Option<String>,
        }
        let metadata = self.metadata().await?;
        let fields: &[(&str, &str)] = match grant {
            Grant::Code {
                code,
                redirect_uri,
                verifier,
            } => &[
                ("grant_type", "authorization_code"),
                ("code", code.as_str()),
                ("redirect_uri", redirect_uri),
                ("code_verifier", verifier),
            ],
            Grant::Device(code) => &[
                ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
                ("device_code", code),
            ],
        };
        let answer = self
            .post(&metadata, &metadata.token_endpoint, fields)
            .await?;
        if (400..500).contains(&answer.status) {
            let why = answer.json::<Json>().unwrap_or_default();
            return Ok(match why["error"].as_str() {
                Some("authorization_pending") => Granted::Pending("authorization_pending"),
                Some("slow_down") => Granted::Pending("slow_down"),
                _ => Granted::Refused,
            });
        }
        let tokens: Tokens = answer.successful()?.json()?;
        let Some(id_token) = tokens.id_token else {
            return Ok(Granted::Refused);
        };
        let keys = self.key_set(&metadata);
        let Some(claims) = jwt::verify(&id_token, &keys, &self.algorithms).await? else {
            return Ok(Granted::Refused);
        };
        let more = match (&metadata.userinfo_endpoint, &tokens.access_token) {
            (Some(url), Some(token)) => self.user_info(url, token, &claims).await,
            _ => Claims::new(),
        };
        Ok(Granted::User {
            claims,
            more,
            access_token: Zeroizing::new(tokens.access_token.unwrap_or_default()),
        })
    }

    /// Optional: the ID token alone identifies the user, so failures are ignored.
    async fn user_info(&self, url: &str, token: &str, claims: &Claims) -> Claims {
        let request = Request::get(url).trust(&self.ca_pem).bearer(token);
        let answer = request.send().await.and_then(Response::successful);
        let found = answer.and_then(|answer| answer.json::<Claims>());
        let same = |found: &Claims| found.get("sub") == claims.get("sub");
        found.ok().filter(same).unwrap_or_default()
    }

    /// Starts a device flow; `None` if the provider does not support it.
    ///
    /// # Errors
    /// As [`Provider::exchange`].
    pub async fn device(&self, scope: &str) -> Result<Option<Device>, Error> {
        let metadata = self.metadata().await?;
        let Some(url) = &metadata.device_authorization_endpoint else {
            return Ok(None);
        };
        let answer = self.post(&metadata, url, &[("scope", scope)]).await?;
        answer.successful()?.json().map(Some)
    }

    /// Sends a form as this client.
    async fn post(
        &self,
        metadata: &Metadata,
        url: &str,
        fields: &[(&str, &str)],
    ) -> Result<Response, Error> {
        let methods = &metadata.token_endpoint_auth_methods_supported;
        let supports = |method: &str| methods.iter().flatten().any(|other| other == method);
        let in_body = supports("client_secret_post") && !supports("client_secret_basic");
        let mut fields = fields.to_vec();
        let mut request = Request::post(url).trust(&self.ca_pem);
        if self.client_secret.is_empty() || in_body {
            fields.push(("client_id", &self.client_id));
            if in_body && !self.client_secret.is_empty() {
                fields.push(("client_secret", &self.client_secret));
            }
        } else {
            let encode = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
            request = request.basic(&encode(&self.client_id), &encode(&self.client_secret));
        }
        request.form(&fields).send().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn issuer_without_endpoints_for_logins_is_accepted() {
        let of_vault = json!({
            "issuer": "https://vault/v1/identity/oidc",
            "authorization_endpoint": "",
            "token_endpoint": "",
            "jwks_uri": "https://vault/v1/identity/oidc/.well-known/keys",
            "scopes_supported": null,
            "token_endpoint_auth_methods_supported": null,
        });
        assert!(serde_json::from_value::<Metadata>(of_vault).is_ok());
    }
}
