//! Answers: the raw response, and the envelope that most routes use.

use crate::error::{CallError, ServerRefusal};
use crate::token::Token;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json};

/// An unparsed answer. It has no `Debug` because it may contain secrets.
pub struct Response {
    /// HTTP status.
    pub status: u16,
    /// `X-Vault-Index` of the answer. A later read can ask for at least this index.
    pub index: Option<String>,
    /// The JSON body, if any.
    pub body: Option<Json>,
    /// The body of an answer that is not JSON.
    pub text: Option<String>,
}

impl Response {
    /// Whether the answer is a wrapping token instead of the content.
    #[must_use]
    pub fn is_wrapped(&self) -> bool {
        self.body.as_ref().and_then(|body| body.get("wrap_info")).is_some_and(Json::is_object)
    }

    /// The envelope; `None` when the answer has no body.
    ///
    /// # Errors
    /// When the body is not an envelope.
    pub fn secret(self) -> Result<Option<Secret>, CallError> {
        match self.body {
            None => Ok(None),
            Some(body) => serde_json::from_value(body)
                .map(Some)
                .map_err(|_| CallError::Malformed("not an answer envelope")),
        }
    }

    /// Parses the body.
    ///
    /// # Errors
    /// When the body does not match the type.
    pub fn parse<T: DeserializeOwned>(self) -> Result<T, CallError> {
        let body = self.body.ok_or(CallError::Malformed("an answer without a body"))?;
        serde_json::from_value(body)
            .map_err(|_| CallError::Malformed("a member is missing or has the wrong type"))
    }

    /// The envelope's `data`, if any.
    #[must_use]
    pub fn data(&self) -> Option<&Map<String, Json>> {
        self.body.as_ref()?.get("data")?.as_object()
    }

    /// The names in the answer to LIST or SCAN.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        let keys = self.data().and_then(|data| data.get("keys")).and_then(Json::as_array);
        keys.into_iter().flatten().filter_map(Json::as_str).map(str::to_owned).collect()
    }
}

impl ServerRefusal {
    /// Whether the answer has no data, and says no more than that nothing is at the path.
    pub(crate) fn is_bare(&self) -> bool {
        let is_unrouted = |text: &String| {
            text.contains("no handler for route") || text.contains("unsupported path")
        };
        self.errors.iter().all(is_unrouted) && self.data().is_none()
    }
}

/// The envelope of an answer. It has no `Debug` because it may contain secrets.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Secret {
    /// Identifies the request in the server's logs.
    pub request_id: String,
    /// Empty when there is no lease.
    pub lease_id: String,
    /// Whether the lease can be renewed.
    pub renewable: bool,
    /// Duration of the lease in seconds.
    pub lease_duration: u64,
    /// The content.
    pub data: Option<Map<String, Json>>,
    /// Warnings of the server.
    pub warnings: Option<Vec<String>>,
    /// A new or renewed token.
    pub auth: Option<Auth>,
}

/// The `auth` part of an answer. It has no `Debug` because it contains a token.
#[derive(Deserialize)]
pub struct Auth {
    /// The token.
    #[serde(deserialize_with = "token")]
    pub client_token: Token,
    /// Identifies the token but cannot be used as one.
    #[serde(default)]
    pub accessor: String,
    /// Policies of the token.
    #[serde(default)]
    pub policies: Vec<String>,
    /// Seconds until it expires; 0 if it never does.
    #[serde(default)]
    pub lease_duration: u64,
    /// Whether it can be renewed.
    #[serde(default)]
    pub renewable: bool,
}

/// Deserializes a token.
pub(crate) fn token<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Token, D::Error> {
    String::deserialize(from).map(Token::new)
}
