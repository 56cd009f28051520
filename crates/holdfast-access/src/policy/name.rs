//! Policy names.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum length of a policy name in bytes.
const NAME_BYTES_MAX: usize = 128;

/// A policy name: `[a-z0-9][a-z0-9._-]{0,127}`. Parsing converts names to lower case, so `root` and other reserved
/// names have only one form.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PolicyName(String);

/// A policy name is invalid. Does not contain the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a policy name must have 1 to 128 letters, digits, dots, dashes and underscores, and begin with a letter or digit"
)]
pub struct PolicyNameError;

impl PolicyName {
    /// Normalises and validates a name.
    ///
    /// # Errors
    /// When the name is empty or too long, or contains a character that is not allowed.
    pub fn parse(text: &str) -> Result<Self, PolicyNameError> {
        let text = text.trim().to_ascii_lowercase();
        let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        let first_is_valid = text.bytes().next().is_some_and(plain);
        let rest_is_valid = text
            .bytes()
            .all(|byte| plain(byte) || matches!(byte, b'.' | b'_' | b'-'));
        if !first_is_valid || !rest_is_valid || text.len() > NAME_BYTES_MAX {
            return Err(PolicyNameError);
        }
        Ok(Self(text))
    }

    /// `root`, the policy that grants everything. It has no text and cannot be changed.
    #[must_use]
    pub fn root() -> Self {
        Self("root".to_owned())
    }

    /// `default`, the policy that tokens get unless they are created without it.
    #[must_use]
    pub fn default_policy() -> Self {
        Self("default".to_owned())
    }

    /// Whether this is the `root` policy.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.0 == "root"
    }

    /// Whether this is the `default` policy.
    #[must_use]
    pub fn is_default(&self) -> bool {
        self.0 == "default"
    }

    /// Whether the policy is reserved for internal use: clients cannot write or assign it.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        matches!(self.as_str(), "response-wrapping" | "control-group")
    }

    /// The name as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<PolicyName> for String {
    fn from(name: PolicyName) -> Self {
        name.0
    }
}

impl fmt::Display for PolicyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalised_and_validated() {
        assert_eq!(PolicyName::parse("  RoOt ").unwrap(), PolicyName::root());
        assert_eq!(
            PolicyName::parse("Team-a_1.b").unwrap().as_str(),
            "team-a_1.b"
        );
        for bad in [
            "",
            " ",
            ".",
            "..",
            "../root",
            "-a",
            "_a",
            "a/b",
            "a b",
            "é",
            "ROOT\u{131}",
            "a\0",
        ] {
            assert_eq!(PolicyName::parse(bad), Err(PolicyNameError), "{bad:?}");
        }
        assert!(PolicyName::parse(&"a".repeat(128)).is_ok());
        assert!(PolicyName::parse(&"a".repeat(129)).is_err());
    }
}
