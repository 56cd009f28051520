//! The table of errors: HTTP status, gRPC code, and whether the client may retry.

use holdfast_barrier::{CommitError, TxnError};
use holdfast_contract::Refusal;
use tonic::Code;

/// How a refusal is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Codes {
    pub(crate) http: u16,
    pub(crate) grpc: Code,
    /// Nothing was done and a retry may help. The answer then has `Retry-After`; clients repeat a write only in that
    /// case.
    pub(crate) retry: bool,
}

const fn codes(http: u16, grpc: Code) -> Codes {
    Codes { http, grpc, retry: false }
}

const BUSY: Codes = Codes { http: 503, grpc: Code::Unavailable, retry: true };
const INTERNAL: Codes = codes(500, Code::Internal);

/// The table.
pub(crate) const fn of(refusal: &Refusal) -> Codes {
    match refusal {
        Refusal::Invalid(_) | Refusal::LoginFailed { .. } => codes(400, Code::InvalidArgument),
        Refusal::Denied
        | Refusal::InvalidToken
        | Refusal::DeniedWith(_)
        | Refusal::WrongCode { .. } => codes(403, Code::PermissionDenied),
        Refusal::NotFound | Refusal::NoRoute(_) | Refusal::Gone(_) => codes(404, Code::NotFound),
        Refusal::Misdirected(_) => codes(404, Code::NotFound),
        Refusal::Precondition { .. } => codes(400, Code::FailedPrecondition),
        Refusal::Unsupported => codes(405, Code::Unimplemented),
        Refusal::Behind => Codes { http: 412, grpc: Code::Unavailable, retry: true },
        Refusal::TooLarge(_) => codes(413, Code::ResourceExhausted),
        Refusal::MediaType(_) => codes(415, Code::InvalidArgument),
        Refusal::RateLimited(_) => Codes { http: 429, grpc: Code::ResourceExhausted, retry: true },
        Refusal::Sealed | Refusal::Unavailable(_) => BUSY,
        Refusal::Upstream(_) => codes(502, Code::Unavailable),
        Refusal::Plugin(refused) => codes(refused.status, of_plugin(refused.status)),
        Refusal::Internal(_) | Refusal::Waiting => INTERNAL,
        Refusal::Txn(why) => of_txn(why),
        Refusal::Commit(CommitError::Txn(why)) => of_txn(why),
        Refusal::Commit(CommitError::Conflict | CommitError::Unavailable(_)) => BUSY,
        // It may have been done, so the client must check before it retries.
        Refusal::Commit(CommitError::Unknown(_)) => codes(503, Code::Unknown),
    }
}

const fn of_plugin(status: u16) -> Code {
    match status {
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::NotFound,
        405 => Code::Unimplemented,
        ..500 => Code::InvalidArgument,
        _ => Code::Unknown,
    }
}

const fn of_txn(why: &TxnError) -> Codes {
    match why {
        TxnError::Sealed | TxnError::UnknownDate(_) => BUSY,
        // It was deleted while the request ran.
        TxnError::NoNamespace => codes(404, Code::NotFound),
        TxnError::NeedsUpgrade(_) => codes(400, Code::FailedPrecondition),
        TxnError::TooLarge(_) => codes(413, Code::ResourceExhausted),
        TxnError::Storage(_) | TxnError::Corrupt(_) | TxnError::Invariant(_) => INTERNAL,
    }
}

/// Text of a refusal; `None` for a plain 404. Internal errors have one fixed text.
pub(crate) fn message(refusal: &Refusal) -> Option<String> {
    match refusal {
        Refusal::NotFound | Refusal::Gone(_) | Refusal::Misdirected(_) => None,
        Refusal::Plugin(refused) => Some(refused.text.clone()),
        _ if of(refusal).http == 500 => Some("internal error".to_owned()),
        other => Some(other.to_string()),
    }
}

/// Logs internal errors, whose details are not in the answer.
pub(crate) fn log(refusal: &Refusal, request_id: &str) {
    if of(refusal).http != 500 || matches!(refusal, Refusal::Plugin(_)) {
        return;
    }
    match refusal {
        Refusal::Internal(what) => tracing::error!(request_id, what, "request failed"),
        other => tracing::error!(request_id, error = %other, "request failed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_machine::StorageFault;

    #[test]
    fn refusals_have_the_expected_codes() {
        let text = || "t".to_owned();
        for (refusal, http, grpc, retry) in [
            (Refusal::Invalid(text()), 400, Code::InvalidArgument, false),
            (Refusal::Denied, 403, Code::PermissionDenied, false),
            (Refusal::NotFound, 404, Code::NotFound, false),
            (Refusal::Unsupported, 405, Code::Unimplemented, false),
            (Refusal::Behind, 412, Code::Unavailable, true),
            (Refusal::TooLarge(text()), 413, Code::ResourceExhausted, false),
            (Refusal::MediaType(text()), 415, Code::InvalidArgument, false),
            (Refusal::RateLimited(text()), 429, Code::ResourceExhausted, true),
            (Refusal::Sealed, 503, Code::Unavailable, true),
            (Refusal::Unavailable(text()), 503, Code::Unavailable, true),
            (Refusal::Internal("x"), 500, Code::Internal, false),
            (TxnError::Sealed.into(), 503, Code::Unavailable, true),
            (TxnError::TooLarge("x").into(), 413, Code::ResourceExhausted, false),
            (TxnError::Corrupt("x").into(), 500, Code::Internal, false),
            (CommitError::Conflict.into(), 503, Code::Unavailable, true),
            (CommitError::Unknown(text()).into(), 503, Code::Unknown, false),
        ] {
            assert_eq!(of(&refusal), Codes { http, grpc, retry }, "{refusal}");
        }
    }

    #[test]
    fn internal_errors_have_one_text() {
        let fault: Refusal = TxnError::Storage(StorageFault("canary".to_owned())).into();
        assert_eq!(message(&fault).as_deref(), Some("internal error"));
        assert_eq!(message(&Refusal::Internal("canary")).as_deref(), Some("internal error"));
        assert_eq!(message(&Refusal::Denied).as_deref(), Some("permission denied"));
        assert_eq!(message(&Refusal::Sealed).as_deref(), Some("Vault is sealed"));
        assert_eq!(message(&Refusal::NotFound), None);
    }
}
