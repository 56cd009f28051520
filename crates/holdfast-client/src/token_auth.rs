//! Tokens: create, look up, renew, revoke.

use crate::client::Client;
use crate::envelope::Auth;
use crate::error::CallError;
use crate::request::Request;
use serde_json::{Map, Value as Json, json};

/// The routes below `auth/token/`.
pub struct TokenAuth<'a> {
    pub(crate) client: &'a Client,
}

impl TokenAuth<'_> {
    async fn auth(&self, request: Request) -> Result<Auth, CallError> {
        let secret = self.client.call(request).await?.secret()?;
        secret
            .and_then(|secret| secret.auth)
            .ok_or(CallError::Malformed("an answer without a token"))
    }

    /// Creates a child token. `settings` holds `policies`, `ttl`, `display_name` and so on.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn create(&self, settings: Json) -> Result<Auth, CallError> {
        self.auth(Request::post("auth/token/create", settings)).await
    }

    /// Looks up the client's own token.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn lookup_self(&self) -> Result<Map<String, Json>, CallError> {
        let response = self.client.call(Request::get("auth/token/lookup-self")).await?;
        response.data().cloned().ok_or(CallError::Malformed("an answer without data"))
    }

    /// Renews the client's own token.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn renew_self(&self) -> Result<Auth, CallError> {
        let request = Request::post("auth/token/renew-self", json!({}));
        self.auth(request.repeatable()).await
    }

    /// Revokes the client's own token with all its children.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn revoke_self(&self) -> Result<(), CallError> {
        self.client.call(Request::post("auth/token/revoke-self", json!({}))).await.map(drop)
    }
}
