//! A token. It is wiped from memory when dropped and cannot be printed.

use std::fmt;
use zeroize::Zeroizing;

/// A client token. `Debug` hides it, and it has no `Display` and no `Serialize`.
#[derive(Clone)]
pub struct Token(Zeroizing<String>);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[secret]")
    }
}

impl Token {
    /// Creates a token, without the white space around it: token files often end in a line break.
    #[must_use]
    pub fn new(token: impl Into<String>) -> Self {
        let given = Zeroizing::new(token.into());
        Self(Zeroizing::new(given.trim().to_owned()))
    }

    /// The token's text.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    pub(crate) fn is(&self, other: &Self) -> bool {
        self.0 == other.0
    }

    /// Whether the text is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
