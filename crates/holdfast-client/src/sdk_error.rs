//! The error of logins, typed calls and live values, and the kinds of all errors.

use crate::builder::BuildError;
use crate::error::{CallError, ServerRefusal};
use crate::send::{is_mismatch, refusal};
use crate::wrapping::WrapInfo;
use std::error::Error;
use std::fmt;
use std::sync::Arc;

/// What a program can do about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Nothing is at the path, or the version was deleted.
    NotFound,
    /// No policy allows the request. OpenBao reports an invalid token in this way too.
    PermissionDenied,
    /// The token has expired or was revoked, and no new login succeeded.
    InvalidToken,
    /// The server refused the credentials of a login.
    LoginFailed,
    /// Check-and-set found another version.
    Conflict,
    /// The request is invalid.
    InvalidRequest,
    /// A quota is exceeded.
    RateLimited,
    /// The cluster is sealed or not initialized.
    Sealed,
    /// No node could be reached, or none was up to date. Nothing was done.
    Unavailable,
    /// The cluster gave no answer, or could not finish. The request may or may not have been carried out.
    UnknownOutcome,
    /// The server, or a system that it called, failed.
    Server,
    /// The response is wrapped, as that of a request that needs approval is. See [`SdkError::wrap_info`].
    Wrapped,
    /// The data does not fit the type, or the response does not fit the API.
    Decode,
    /// A setting, variable or file of the client is invalid.
    Config,
    /// The write took effect, but its response was lost. Do not repeat it.
    Applied,
}

impl ErrorKind {
    /// The kind of an error response of [`crate::Client::forward`].
    #[must_use]
    pub fn of_response(status: u16, body: &[u8]) -> Self {
        kind_of(&refusal(status, serde_json::from_slice(body).ok()))
    }

    /// Whether the cause is an outage, which can end without a change to the request.
    #[must_use]
    pub const fn is_transient(self) -> bool {
        matches!(
            self,
            Self::RateLimited
                | Self::Sealed
                | Self::Unavailable
                | Self::UnknownOutcome
                | Self::Server
        )
    }
}

impl CallError {
    /// The kind of this error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Unreachable { source, .. } if is_mismatch(source) => ErrorKind::Config,
            Self::Unreachable { .. } => ErrorKind::Unavailable,
            Self::NoAnswer { .. } => ErrorKind::UnknownOutcome,
            Self::Refused(refusal) => kind_of(refusal),
            Self::Malformed(_) => ErrorKind::Decode,
            Self::InvalidRequest(_) => ErrorKind::InvalidRequest,
        }
    }
}

fn kind_of(refusal: &ServerRefusal) -> ErrorKind {
    let says = |words| refusal.errors.iter().any(|text| text.contains(words));
    match refusal.status {
        400 if says("check-and-set parameter did not match") => ErrorKind::Conflict,
        400 if says("attempt of this request was applied") => ErrorKind::Applied,
        403 if says("invalid token") => ErrorKind::InvalidToken,
        401 | 403 => ErrorKind::PermissionDenied,
        404 => ErrorKind::NotFound,
        407 => ErrorKind::Config,
        412 => ErrorKind::Unavailable,
        429 => ErrorKind::RateLimited,
        503 if says("is sealed") || says("not initialized") => ErrorKind::Sealed,
        503 if says("is unknown") => ErrorKind::UnknownOutcome,
        503 if says("is used up")
            || says("no leader is known")
            || says("no quorum responded")
            || says("too many requests") =>
        {
            ErrorKind::Unavailable
        }
        502 if says("may or may not have been") => ErrorKind::UnknownOutcome,
        502 if refusal.body.is_some() => ErrorKind::Server,
        502..=504 => ErrorKind::UnknownOutcome,
        500.. => ErrorKind::Server,
        _ => ErrorKind::InvalidRequest,
    }
}

/// Why a login, a typed call or a live value failed. Its text has all causes, and never a secret.
#[derive(Clone)]
pub struct SdkError {
    pub(crate) kind: ErrorKind,
    text: String,
    cause: Arc<Box<dyn Error + Send + Sync>>,
    pub(crate) wrap_info: Option<Arc<WrapInfo>>,
}

impl SdkError {
    /// An error with a text or another error as its cause, for a [`crate::LoginMethod`].
    pub fn new(kind: ErrorKind, cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        let cause = Arc::new(cause.into());
        let deeper = std::iter::successors(cause.source(), |cause| (*cause).source());
        let text = deeper.fold(cause.to_string(), |text, cause| format!("{text}: {cause}"));
        Self { kind, text, cause, wrap_info: None }
    }

    /// Names the path, file or variable that the error is about.
    pub(crate) fn about(mut self, subject: impl fmt::Display) -> Self {
        self.text = format!("{subject}: {}", self.text);
        self
    }

    /// The kind of this error.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// The cause, if it has this type. A [`CallError`] has the server's status and messages.
    #[must_use]
    pub fn downcast_ref<E: Error + 'static>(&self) -> Option<&E> {
        self.cause.downcast_ref()
    }

    /// Takes the cause out, if it is a [`CallError`] that no clone shares.
    pub fn into_call_error(self) -> Result<CallError, Self> {
        let taken =
            Arc::try_unwrap(self.cause).and_then(|cause| cause.downcast().map_err(Arc::new));
        taken.map(|error| *error).map_err(|cause| Self { cause, ..self })
    }

    /// For [`ErrorKind::Wrapped`], the token that gives the response.
    #[must_use]
    pub fn wrap_info(&self) -> Option<&WrapInfo> {
        self.wrap_info.as_deref()
    }
}

impl From<CallError> for SdkError {
    fn from(error: CallError) -> Self {
        Self::new(error.kind(), error)
    }
}

impl From<BuildError> for SdkError {
    fn from(error: BuildError) -> Self {
        Self::new(ErrorKind::Config, error)
    }
}

impl fmt::Display for SdkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for SdkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.kind, self.text)
    }
}

impl Error for SdkError {}
