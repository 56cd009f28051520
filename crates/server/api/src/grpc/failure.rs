//! Reports a refusal as a gRPC status with a `google.rpc.ErrorInfo`.

use crate::status::{self, Codes};
use holdfast_barrier::{CommitError, TxnError};
use holdfast_contract::Refusal;
use std::collections::HashMap;
use tonic::Status;
use tonic_types::{ErrorDetails, StatusExt as _};

/// Vault's texts for a check-and-set conflict, which its clients compare too.
const CAS_MISMATCHES: [&str; 2] = [
    "check-and-set parameter did not match the current version",
    "metadata check-and-set parameter does not match the current version",
];

/// What a gRPC client learns about a refusal. HTTP responses carry it as an extension, for the generic call.
#[derive(Clone)]
pub(crate) struct CallFailure {
    codes: Codes,
    reason: &'static str,
    message: Option<String>,
    index: Option<u64>,
}

impl CallFailure {
    pub(crate) fn new(refusal: &Refusal, index: Option<u64>) -> Self {
        Self {
            codes: status::of(refusal),
            reason: reason(refusal),
            message: status::message(refusal),
            // With it, a client can wait for a secret that does not exist yet.
            index: index.filter(|_| matches!(refusal, Refusal::NotFound | Refusal::Gone(_))),
        }
    }
}

impl From<CallFailure> for Status {
    fn from(failure: CallFailure) -> Self {
        let mut metadata = HashMap::from([
            ("http_status".to_owned(), failure.codes.http.to_string()),
            ("retryable".to_owned(), failure.codes.retry.to_string()),
        ]);
        if let Some(index) = failure.index {
            metadata.insert("index".to_owned(), index.to_string());
        }
        Self::with_error_details(
            failure.codes.grpc,
            failure.message.as_deref().unwrap_or("not found"),
            ErrorDetails::with_error_info(failure.reason, "holdfast.dev", metadata),
        )
    }
}

pub(super) fn status_of(refusal: &Refusal) -> Status {
    CallFailure::new(refusal, None).into()
}

/// A reason must reveal no more than the HTTP response. So a failed login has none of its own: it would tell wrong
/// credentials from other refusals with the same text.
fn reason(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::Invalid(text) if CAS_MISMATCHES.contains(&text.as_str()) => "CAS_MISMATCH",
        Refusal::Invalid(_) | Refusal::LoginFailed { .. } | Refusal::MediaType(_) => {
            "INVALID_REQUEST"
        }
        Refusal::Precondition { reason, .. } => reason,
        Refusal::Denied | Refusal::DeniedWith(_) => "PERMISSION_DENIED",
        Refusal::InvalidToken => "INVALID_TOKEN",
        Refusal::WrongCode { .. } => "WRONG_MFA_CODE",
        Refusal::NotFound => "NOT_FOUND",
        Refusal::Gone(_) => "VERSION_DELETED",
        Refusal::NoRoute(_) | Refusal::Misdirected(_) => "NO_ROUTE",
        Refusal::Unsupported => "UNSUPPORTED_OPERATION",
        Refusal::Behind => "INDEX_NOT_REACHED",
        Refusal::TooLarge(_) => "TOO_LARGE",
        Refusal::RateLimited(_) => "RATE_LIMITED",
        Refusal::Sealed => "SEALED",
        Refusal::Unavailable(_)
        | Refusal::Commit(CommitError::Conflict | CommitError::Unavailable(_)) => "UNAVAILABLE",
        Refusal::Plugin(_) => "PLUGIN_ERROR",
        Refusal::Upstream(_) => "UPSTREAM_FAILED",
        Refusal::Commit(CommitError::Unknown(_)) => "OUTCOME_UNKNOWN",
        Refusal::Internal(_) | Refusal::Waiting => "INTERNAL",
        Refusal::Txn(why) | Refusal::Commit(CommitError::Txn(why)) => match why {
            TxnError::Sealed => "SEALED",
            TxnError::UnknownDate(_) => "UNAVAILABLE",
            TxnError::NoNamespace => "NO_ROUTE",
            TxnError::NeedsUpgrade(_) => "UPGRADE_REQUIRED",
            TxnError::TooLarge(_) => "TOO_LARGE",
            TxnError::Storage(_) | TxnError::Corrupt(_) | TxnError::Invariant(_) => "INTERNAL",
        },
    }
}
