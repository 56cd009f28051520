//! Errors of a call. Their texts never contain a token or a body.

use serde_json::{Map, Value as Json};
use std::fmt;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No server could be connected to, so nothing was sent.
    #[error("cannot connect to any server at {addresses}")]
    Unreachable {
        /// The addresses that were tried.
        addresses: String,
        /// The last failure.
        source: reqwest::Error,
    },
    /// The connection failed or timed out after the request was sent. It may or may not have been carried out.
    #[error("{address} gave no answer; the request may or may not have been carried out")]
    NoAnswer {
        /// The server's address.
        address: String,
        /// The cause.
        source: reqwest::Error,
    },
    /// The server answered with an error.
    #[error("{0}")]
    Refused(Box<ServerRefusal>),
    /// The server's answer does not match the API.
    #[error("unexpected answer from the server: {0}")]
    Malformed(&'static str),
    /// A path, token or namespace contains characters that are not allowed.
    #[error("invalid request: {0}")]
    InvalidRequest(&'static str),
}

impl CallError {
    /// The HTTP status, when the server answered with one.
    #[must_use]
    pub const fn status(&self) -> Option<u16> {
        match self {
            Self::Refused(refusal) => Some(refusal.status),
            _ => None,
        }
    }
}

/// An error answer of the server.
pub struct ServerRefusal {
    /// HTTP status, 400 or more.
    pub status: u16,
    /// The server's messages; empty for a plain 404.
    pub errors: Vec<String>,
    /// The server's warnings.
    pub warnings: Vec<String>,
    /// The whole body. A deleted version, for example, has its metadata there.
    pub body: Option<Json>,
}

impl ServerRefusal {
    /// The `data` of the body.
    #[must_use]
    pub fn data(&self) -> Option<&Map<String, Json>> {
        self.body.as_ref()?.get("data")?.as_object()
    }
}

impl fmt::Debug for ServerRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerRefusal")
            .field("status", &self.status)
            .field("errors", &self.errors)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for ServerRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.errors.is_empty() {
            let meaning = if self.status == 404 {
                "nothing there"
            } else if self.data().is_some_and(|data| data.contains_key("batch_results")) {
                "items of the batch failed; their errors are in `batch_results` of the JSON response"
            } else {
                "no reason given"
            };
            return write!(f, "the server answered {}: {meaning}", self.status);
        }
        let reasons =
            self.errors.iter().flat_map(|error| items(error)).collect::<Vec<_>>().join("; ");
        write!(f, "the server answered {}: {reasons}", self.status)
    }
}

/// The items of a message in Vault's form `2 errors occurred:`, or else the whole message.
fn items(error: &str) -> Vec<&str> {
    match error.split_once(" occurred:\n\t* ") {
        Some((_, list)) => list.trim_end().split("\n\t* ").collect(),
        None => vec![error],
    }
}

impl std::error::Error for ServerRefusal {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_shows_no_body() {
        let refusal = ServerRefusal {
            status: 404,
            errors: vec![],
            warnings: vec![],
            body: Some(serde_json::json!({ "data": { "k": "canary" } })),
        };
        assert_eq!(refusal.data().unwrap()["k"], "canary");
        let shown = format!("{refusal:?} {refusal}");
        assert!(!shown.contains("canary"), "{shown}");
        assert!(shown.contains("nothing there"), "{shown}");
    }
}
