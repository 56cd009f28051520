//! Errors of requests.

use holdfast_barrier::{CommitError, TxnError};
use holdfast_types::NamespaceId;
use serde_json::{Map, Value as Json};
use std::borrow::Cow;

/// The reason why a request failed. The text never contains a value from the request.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// 400: invalid input.
    #[error("{0}")]
    Invalid(String),
    /// 403: the token is invalid, or no policy allows the request.
    #[error("permission denied")]
    Denied,
    /// 403: the request's token does not exist, has expired or was revoked. Clients log in again
    /// when they see this text. Only the pipeline makes it, from [`Refusal::Denied`].
    #[error("permission denied: invalid token")]
    InvalidToken,
    /// 404.
    #[error("not found")]
    NotFound,
    /// Wrong credentials. The pipeline counts the failure for lockouts and responds with 400. The text must not reveal
    /// whether the user exists.
    #[error("{text}")]
    LoginFailed {
        /// See [`crate::Login::alias`].
        alias: String,
        /// The error text for the client.
        text: &'static str,
    },
    /// 403: an MFA code is wrong, expired or already used, or belongs to no login. The pipeline counts the failure for
    /// lockouts.
    #[error("the MFA code is wrong, expired or already used; try the next one")]
    WrongCode {
        /// The namespace and id of the entity; `None` if the code belongs to no login.
        entity: Option<(NamespaceId, String)>,
    },
    /// 404 with data, for deleted versions of KV v2.
    #[error("not found")]
    Gone(Map<String, Json>),
    /// 404: no mount or route has the path.
    #[error("{0}")]
    NoRoute(String),
    /// 404 with a warning that tells where to look instead. See [`crate::Kind::path_hint`].
    #[error("not found")]
    Misdirected(&'static str),
    /// Like [`Refusal::Denied`], with advice that is the same for all callers.
    #[error("permission denied: {0}")]
    DeniedWith(&'static str),
    /// 400: a gRPC method does not fit what it was called on.
    #[error("{text}")]
    Precondition {
        /// The cause for programs, in upper snake case.
        reason: &'static str,
        /// The error text for the client.
        text: &'static str,
    },
    /// 405: the path does not support the operation.
    #[error("unsupported operation")]
    Unsupported,
    /// 413.
    #[error("{0}")]
    TooLarge(String),
    /// 415.
    #[error("{0}")]
    MediaType(String),
    /// 412: this node has not reached the required index. The client should retry.
    #[error("the required index has not been reached")]
    Behind,
    /// 429.
    #[error("{0}")]
    RateLimited(String),
    /// 502: another system failed.
    #[error("{0}")]
    Upstream(String),
    /// An external plugin has returned an error. Only the client gets its text.
    #[error("the plugin returned an error with status {}", .0.status)]
    Plugin(Box<PluginRefusal>),
    /// The evaluation waits for a lookup. Never reaches a client.
    #[error("waiting for a lookup")]
    Waiting,
    /// 503: sealed.
    #[error("Vault is sealed")]
    Sealed,
    /// 503: temporarily unavailable. The client should retry.
    #[error("{0}")]
    Unavailable(String),
    /// 500. Details are in the node's log, not in the response.
    #[error("internal error")]
    Internal(&'static str),
    /// The transaction failed.
    #[error(transparent)]
    Txn(#[from] TxnError),
    /// The commit failed.
    #[error(transparent)]
    Commit(#[from] CommitError),
}

/// The error of an external plugin.
pub struct PluginRefusal {
    /// The HTTP status.
    pub status: u16,
    /// It can quote the request, so neither logs nor audit records contain it.
    pub text: String,
    /// See [`crate::Reply::headers`].
    pub headers: Vec<(Cow<'static, str>, String)>,
}

impl std::fmt::Debug for PluginRefusal {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("PluginRefusal").field("status", &self.status).finish_non_exhaustive()
    }
}

impl Refusal {
    /// 400 about one field.
    #[must_use]
    pub fn field(name: &str, what: &str) -> Self {
        Self::Invalid(format!("field \"{name}\": {what}"))
    }

    /// Whether the error depends on stored state. It may then only be sent after a linearizable read.
    #[must_use]
    pub const fn depends_on_state(&self) -> bool {
        matches!(
            self,
            Self::Invalid(_)
                | Self::Denied
                | Self::InvalidToken
                | Self::DeniedWith(_)
                | Self::NoRoute(_)
                | Self::LoginFailed { .. }
                | Self::WrongCode { .. }
                | Self::NotFound
                | Self::Gone(_)
                | Self::Misdirected(_)
                | Self::Precondition { .. }
                | Self::Unsupported
                | Self::RateLimited(_)
        )
    }
}

/// Refuses a text that is longer than `bytes_max`.
pub fn check_length(field: &str, text: &str, bytes_max: usize) -> Result<(), Refusal> {
    if text.len() > bytes_max {
        return Err(Refusal::field(field, &format!("is longer than {bytes_max} bytes")));
    }
    Ok(())
}

/// Refuses a list that has more than `entries_max` entries.
pub fn check_entries<T>(field: &str, list: &[T], entries_max: usize) -> Result<(), Refusal> {
    if list.len() > entries_max {
        return Err(Refusal::field(field, &format!("has more than {entries_max} entries")));
    }
    Ok(())
}
