//! Response wrapping.

use crate::client::Client;
use crate::conversions::{decode, encode, ttl_text};
use crate::envelope::Secret;
use crate::request::Request;
use crate::sdk_error::SdkError;
use crate::token::Token;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// A single-use token that gives a response. It has no `Debug`.
#[derive(Deserialize)]
pub struct WrapInfo {
    /// The wrapping token.
    #[serde(deserialize_with = "crate::envelope::token")]
    pub token: Token,
    /// Identifies the token, also to approvers.
    #[serde(default)]
    pub accessor: String,
    /// Seconds until the token expires.
    pub ttl: u64,
    #[serde(skip)]
    json: Json,
}

impl WrapInfo {
    pub(crate) fn new(json: Json) -> Result<Self, SdkError> {
        let info: Self = decode(&json)?;
        Ok(Self { json, ..info })
    }

    /// The whole `wrap_info` of the response, with the token.
    #[must_use]
    pub const fn expose_json(&self) -> &Json {
        &self.json
    }
}

impl Secret {
    /// Decodes `data`.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, SdkError> {
        decode(&self.data.clone().map_or(Json::Null, Json::Object))
    }

    /// The wrapping token, if the client has a [`crate::ClientBuilder::wrap_ttl`].
    #[must_use]
    pub fn wrap_info(&self) -> Option<WrapInfo> {
        WrapInfo::new(self.data.as_ref()?.get("wrap_info")?.clone()).ok()
    }
}

/// The routes below `sys/wrapping/`.
pub struct Wrapping<'a>(&'a Client);

impl Client {
    /// Response wrapping.
    #[must_use]
    pub const fn wrapping(&self) -> Wrapping<'_> {
        Wrapping(self)
    }
}

impl Wrapping<'_> {
    /// Wraps a struct or map.
    pub async fn wrap(&self, value: &impl Serialize, ttl: Duration) -> Result<WrapInfo, SdkError> {
        self.call(Request::post("sys/wrapping/wrap", encode(value)?).repeatable(), ttl).await
    }

    /// Sends any request, and has its response wrapped.
    pub async fn call(&self, request: Request, ttl: Duration) -> Result<WrapInfo, SdkError> {
        let client = self.0.with_wrap_ttl(ttl_text(ttl));
        WrapInfo::new(client.typed(request, "/wrap_info").await?)
    }

    /// The path whose response a token wraps. Check it before you trust the content.
    pub async fn creation_path(&self, token: &Token) -> Result<String, SdkError> {
        let request =
            Request::post("sys/wrapping/lookup", json!({ "token": token.expose() })).repeatable();
        self.0.with_wrap_ttl("").typed(request, "/data/creation_path").await
    }

    /// Uses up a token, and returns the response. [`Secret::decode`] gives its data a type.
    pub async fn unwrap(&self, token: &Token) -> Result<Secret, SdkError> {
        let client = self.0.with_wrap_ttl("").with_token(token.clone());
        let secret: Option<Secret> =
            client.typed(Request::post("sys/wrapping/unwrap", json!({})), "").await?;
        Ok(secret.unwrap_or_default())
    }
}
