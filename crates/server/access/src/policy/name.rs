//! Policy names.

use holdfast_contract::normal_name;
use holdfast_types::CanonPath;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum length of a policy name in bytes.
const NAME_BYTES_MAX: usize = 1024;
/// A built-in policy of Vault, which is stored only once it is changed.
pub(super) const CEILING: &str = "default-ceiling";

/// A policy name: any text that can end the path of a request. Parsing trims names and converts
/// them to lower case, so `root` and other reserved names have only one form.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PolicyName(String);

/// A policy name is invalid. Does not contain the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a policy name must have 1 to {NAME_BYTES_MAX} bytes, without control characters, and without a segment that is empty, \".\" or \"..\""
)]
pub struct PolicyNameError;

impl PolicyName {
    /// Normalises and validates a name.
    ///
    /// # Errors
    /// When the name is empty or too long, or contains a character that is not allowed.
    pub fn parse(text: &str) -> Result<Self, PolicyNameError> {
        if is_plain(text) {
            return Ok(Self(text.to_owned()));
        }
        let text = normal_name(text);
        let is_path = CanonPath::parse(&text).is_ok_and(|path| !path.is_directory());
        if !is_path || text.is_empty() || text.len() > NAME_BYTES_MAX {
            return Err(PolicyNameError);
        }
        Ok(Self(text))
    }

    /// Whether nodes of data format 3 accept the name. They ignore other policies.
    pub(crate) fn is_plain(&self) -> bool {
        is_plain(&self.0)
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

    /// Whether the policy exists in every namespace. It cannot be deleted, and does not expire.
    #[must_use]
    pub fn is_built_in(&self) -> bool {
        self.is_root() || self.is_default() || self.0 == CEILING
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

/// Whether a name matches `[a-z0-9][a-z0-9._-]{0,127}`.
fn is_plain(text: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    text.len() <= 128
        && text.bytes().next().is_some_and(plain)
        && text.bytes().all(|byte| plain(byte) || matches!(byte, b'.' | b'_' | b'-'))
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
        for good in ["Team-a_1.b", "Team/Web", "team:web", "ann@example.com", "a b", "_a", "É"] {
            assert_eq!(PolicyName::parse(good).unwrap().as_str(), good.to_lowercase());
        }
        for bad in ["", " ", ".", "..", "../root", "root/", "/root", "a//b", "a\0"] {
            assert_eq!(PolicyName::parse(bad), Err(PolicyNameError), "{bad:?}");
        }
        assert!(PolicyName::parse(&"a".repeat(1024)).is_ok());
        assert!(PolicyName::parse(&"a".repeat(1025)).is_err());
    }
}
