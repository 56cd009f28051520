//! Why a template cannot be parsed or evaluated.

use crate::value::Value;
use std::borrow::Cow;
use std::fmt;

/// What is wrong, without a position. It must not contain a value, which may be secret.
pub type Fault = Cow<'static, str>;
/// The result of a function.
pub type Outcome = Result<Value, Fault>;

/// A fault and its position in the template.
#[derive(Debug, PartialEq, Eq)]
pub struct Error {
    line: usize,
    /// The function, field or variable as the template spells it; empty if there is none.
    subject: String,
    fault: Fault,
}

impl Error {
    pub(crate) fn new(line: usize, subject: &str, fault: impl Into<Fault>) -> Self {
        Self { line, subject: subject.to_owned(), fault: fault.into() }
    }

    /// What is wrong, as far as a constant text says it.
    #[must_use]
    pub const fn summary(&self) -> &'static str {
        match self.fault {
            Cow::Borrowed(text) => text,
            Cow::Owned(_) => "a function got an argument of the wrong type",
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: ", self.line)?;
        if !self.subject.is_empty() {
            write!(f, "{:.80}: ", self.subject)?;
        }
        f.write_str(&self.fault)
    }
}

impl std::error::Error for Error {}
