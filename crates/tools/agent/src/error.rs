//! Errors that end a command. They never contain a value of a secret.

use crate::sources::FetchError;
use holdfast_client::{BuildError, CallError, SdkError};
use std::io;

/// Why a command ended.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The user has to change something.
    #[error("{0}")]
    Invalid(String),
    /// A control group holds a read.
    #[error("{0}")]
    Held(String),
    /// The cluster refused, or could not be reached.
    #[error("cannot {attempted}")]
    Call {
        /// What failed.
        attempted: String,
        /// The cause.
        source: CallError,
    },
    /// A file or a process could not be used.
    #[error("cannot {attempted}")]
    Io {
        /// What failed.
        attempted: String,
        /// The cause.
        source: io::Error,
    },
    /// A program cannot be started.
    #[error("cannot start {program}")]
    Start {
        /// Its name.
        program: String,
        /// The cause.
        source: io::Error,
    },
    /// The client cannot be built.
    #[error(transparent)]
    Client(#[from] BuildError),
}

impl Error {
    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        Self::Invalid(text.into())
    }

    /// For `map_err`. `attempted` follows "cannot".
    pub(crate) fn io(attempted: impl Into<String>) -> impl Fn(io::Error) -> Self {
        let attempted = attempted.into();
        move |source| Self::Io { attempted: attempted.clone(), source }
    }

    /// For `map_err`. `attempted` follows "cannot".
    pub(crate) fn call(attempted: impl Into<String>) -> impl FnOnce(CallError) -> Self {
        let attempted = attempted.into();
        move |source| Self::Call { attempted, source }
    }

    /// Like [`Self::call`]. The server's status decides the exit code, so it is kept.
    pub(crate) fn sdk(attempted: &str) -> impl FnOnce(SdkError) -> Self {
        move |error| match error.into_call_error() {
            Ok(source) => Self::call(attempted)(source),
            Err(error) => Self::invalid(format!("cannot {attempted}: {error}")),
        }
    }
}

impl From<FetchError> for Error {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::Missing(_) => Self::Invalid(error.to_string()),
            FetchError::Held { .. } => Self::Held(error.to_string()),
            FetchError::Call { path, source } => {
                Self::Call { attempted: format!("read {path}"), source }
            }
        }
    }
}

/// An error and its causes, for a log.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text = format!("{text}: {next}");
        if let (Some(CallError::Unreachable { .. }), Some(hint)) =
            (next.downcast_ref(), crate::proxy_hint())
        {
            text = format!("{text} ({hint})");
        }
        cause = next.source();
    }
    text
}
