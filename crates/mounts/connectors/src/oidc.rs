//! A client of OpenID Connect providers: discovery, code exchange with PKCE, device flow, user information.

use crate::documents::Document;
use crate::http::{Error, Request, Response};
use crate::jwt::{self, Claims, Keys};
use crate::outbound;
use serde::Deserialize;
use serde_json::Value as Json;
use url::form_urlencoded::byte_serialize;
use zeroize::Zeroizing;

/// Maximum length of an unexpected OIDC issuer in an error message, in characters.
const ISSUER_CHARS_MAX: usize = 200;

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
    /// The provider does not accept the client ID or secret, or the client may not use this flow.
    InvalidClient,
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
        let issuer_url = self.issuer.trim_end_matches('/');
        let document = Document {
            url: format!("{issuer_url}/.well-known/openid-configuration"),
            ca_pem: self.ca_pem.clone(),
        };
        let parse = |json: &Json| serde_json::from_value::<Metadata>(json.clone()).ok();
        let found = document.find(parse).await?;
        let host = issuer_url.to_owned();
        match found {
            Some(found) if found.issuer == self.issuer => Ok(found),
            Some(found) => {
                let why = self.other_issuer(&found.issuer);
                Err(Error::Failed { host, why })
            }
            None => Err(Error::Malformed { host }),
        }
    }

    /// Issuers are compared exactly (OpenID Connect Discovery 1.0, section 4.3), and tokens name the provider's.
    fn other_issuer(&self, named: &str) -> String {
        let start = "the issuer in its metadata does not match oidc_discovery_url";
        if named.trim_end_matches('/') == self.issuer.trim_end_matches('/') {
            let with = if named.ends_with('/') { "with" } else { "without" };
            return format!("{start}; write the URL {with} a slash at the end");
        }
        let named: String = named.chars().take(ISSUER_CHARS_MAX).collect();
        format!("{start}: {}", outbound::quote(format!("it is {named:?}")))
    }

    /// The provider's keys.
    pub async fn keys(&self) -> Result<Keys, Error> {
        Ok(self.key_set(&self.metadata().await?))
    }

    fn key_set(&self, metadata: &Metadata) -> Keys {
        Keys::Set(Document { url: metadata.jwks_uri.clone(), ca_pem: self.ca_pem.clone() })
    }

    /// Exchanges a grant for the user's claims.
    pub async fn exchange(&self, grant: &Grant) -> Result<Granted, Error> {
        #[derive(Deserialize)]
        struct Tokens {
            id_token: Option<String>,
            access_token: Option<String>,
        }
        let metadata = self.metadata().await?;
        let fields: &[(&str, &str)] = match grant {
            Grant::Code { code, redirect_uri, verifier } => &[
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
        let in_body = metadata.needs_secret_in_body();
        let mut request = self.post(&metadata.token_endpoint, fields, in_body);
        if matches!(grant, Grant::Device(_)) {
            // The client polls again by itself, and some providers send `slow_down` with status 429.
            request = request.without_retries();
        }
        let answer = request.send().await?;
        if let Some(granted) = not_granted(&answer) {
            return Ok(granted);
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
    pub async fn device(&self, scope: &str) -> Result<Option<Device>, Error> {
        let metadata = self.metadata().await?;
        let Some(url) = &metadata.device_authorization_endpoint else {
            return Ok(None);
        };
        let (fields, in_body) = ([("scope", scope)], metadata.needs_secret_in_body());
        let mut answer = self.post(url, &fields, in_body).send().await?;
        // Google documents the client ID only in the body of this request.
        if matches!(answer.status, 400 | 401) && !in_body && !self.client_secret.is_empty() {
            answer = self.post(url, &fields, true).send().await?;
        }
        let mut found: Json = answer.successful()?.json()?;
        // Google's name for it predates RFC 8628. Some providers send both.
        if let Some(fields) = found.as_object_mut()
            && let Some(page) = fields.remove("verification_url")
        {
            fields.entry("verification_uri").or_insert(page);
        }
        let device = serde_json::from_value(found)
            .map_err(|_| Error::Malformed { host: self.issuer.clone() });
        device.map(Some)
    }

    /// A form from this client.
    fn post(&self, url: &str, fields: &[(&str, &str)], in_body: bool) -> Request {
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
        request.form(&fields)
    }
}

impl Metadata {
    fn needs_secret_in_body(&self) -> bool {
        let methods = &self.token_endpoint_auth_methods_supported;
        let supports = |method: &str| methods.iter().flatten().any(|other| other == method);
        supports("client_secret_post") && !supports("client_secret_basic")
    }
}

/// What an error of the token endpoint means (RFC 6749, section 5.2). `None` for success, and for a failure of the provider.
fn not_granted(answer: &Response) -> Option<Granted> {
    if !(400..500).contains(&answer.status) {
        return None;
    }
    let why = answer.json::<Json>().unwrap_or_default();
    match (why["error"].as_str(), answer.status) {
        (Some("authorization_pending"), _) => Some(Granted::Pending("authorization_pending")),
        (Some("slow_down"), _) => Some(Granted::Pending("slow_down")),
        (Some("invalid_client" | "unauthorized_client"), _) | (None, 401) => {
            Some(Granted::InvalidClient)
        }
        (_, 429) => None,
        _ => Some(Granted::Refused),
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
