//! The only path type. A path is parsed once at the edge; router, policy, audit and storage use the parsed form.
//!
//! Rules: percent-decoded once; UTF-8, normalised to NFC, so that two spellings of one text are one path; no empty
//! component, `.` or `..`, control character or invisible character; at most [`PATH_BYTES_MAX`] bytes
//! and [`PATH_COMPONENTS_MAX`] components. `%2F` is a slash like any other. A trailing slash marks a
//! directory and is kept as a flag. `Display` parses back to the same value.

use crate::limits::{PATH_BYTES_MAX, PATH_COMPONENTS_MAX};
use std::borrow::Cow;
use std::fmt;
use unicode_normalization::{UnicodeNormalization as _, is_nfc};

/// A path in canonical form, without a leading slash.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CanonPath {
    text: String,
    directory: bool,
}

/// Why a path was refused. Never carries the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// More than 4096 bytes.
    #[error("path is longer than 4096 bytes")]
    TooLong,
    /// More than 64 components.
    #[error("path has more than 64 segments")]
    TooDeep,
    /// Two slashes in a row, or a leading one.
    #[error("path has an empty segment")]
    EmptyComponent,
    /// `.` or `..`.
    #[error("path has a relative segment")]
    RelativeComponent,
    /// A character that is not allowed in a path.
    #[error(
        "path has a control character or an invisible character; unlike Vault, Holdfast also refuses those such as U+200B: remove it"
    )]
    ForbiddenCharacter,
    /// Not UTF-8, or a percent sign without two hexadecimal digits.
    #[error("path is not valid UTF-8 with percent encoding")]
    Encoding,
}

impl CanonPath {
    /// Parses the percent-encoded path of a URL, after `/v1/`.
    pub fn parse_encoded(raw: &str) -> Result<Self, PathError> {
        if raw.len() > PATH_BYTES_MAX * 3 {
            return Err(PathError::TooLong);
        }
        let mut decoded = Vec::with_capacity(raw.len());
        let mut bytes = raw.bytes();
        while let Some(byte) = bytes.next() {
            if byte != b'%' {
                decoded.push(byte);
                continue;
            }
            let mut digit =
                || bytes.next().and_then(|d| char::from(d).to_digit(16)).ok_or(PathError::Encoding);
            let value = digit()? * 16 + digit()?;
            let value = u8::try_from(value).map_err(|_| PathError::Encoding)?;
            decoded.push(value);
        }
        Self::parse(&String::from_utf8(decoded).map_err(|_| PathError::Encoding)?)
    }

    /// Parses a decoded path.
    pub fn parse(text: &str) -> Result<Self, PathError> {
        if text.len() > PATH_BYTES_MAX {
            return Err(PathError::TooLong);
        }
        // Every check below sees the normalised text, which can be longer than what was given.
        let text = &*Self::normalise(text);
        if text.len() > PATH_BYTES_MAX {
            return Err(PathError::TooLong);
        }
        let (body, directory) = match text.strip_suffix('/') {
            Some(body) => (body, true),
            None => (text, false),
        };
        if body.is_empty() {
            return if directory {
                Err(PathError::EmptyComponent)
            } else {
                Ok(Self { text: String::new(), directory })
            };
        }
        let mut count = 0;
        for component in body.split('/') {
            count += 1;
            check_component(component)?;
        }
        if count > PATH_COMPONENTS_MAX {
            return Err(PathError::TooDeep);
        }
        Ok(Self { text: body.to_owned(), directory })
    }

    /// The text as a path spells it, in NFC. For patterns and names that are compared with paths.
    #[must_use]
    pub fn normalise(text: &str) -> Cow<'_, str> {
        if text.is_ascii() || is_nfc(text) {
            Cow::Borrowed(text)
        } else {
            Cow::Owned(text.nfc().collect())
        }
    }

    /// The path without a trailing slash; empty for the root.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it was written with a trailing slash.
    #[must_use]
    pub const fn is_directory(&self) -> bool {
        self.directory
    }

    /// The components, in order; none for the empty path.
    pub fn components(&self) -> impl Iterator<Item = &str> {
        self.text.split('/').filter(|component| !component.is_empty())
    }

    /// The same path marked as a directory, as LIST needs it.
    #[must_use]
    pub fn into_directory(mut self) -> Self {
        self.directory = !self.text.is_empty();
        self
    }

    /// The path after `prefix` (whole components), with the directory flag kept.
    #[must_use]
    pub fn strip_prefix(&self, prefix: &str) -> Option<Self> {
        let rest = self.text.strip_prefix(prefix)?;
        let rest =
            if prefix.is_empty() || rest.is_empty() { rest } else { rest.strip_prefix('/')? };
        Some(Self { text: rest.to_owned(), directory: self.directory && !rest.is_empty() })
    }
}

fn check_component(component: &str) -> Result<(), PathError> {
    match component {
        "" => return Err(PathError::EmptyComponent),
        "." | ".." => return Err(PathError::RelativeComponent),
        _ => {}
    }
    if component.chars().any(|c| c.is_control() || is_invisible(c)) {
        return Err(PathError::ForbiddenCharacter);
    }
    Ok(())
}

/// Characters that are invisible or reorder text. They would make two different paths look the same.
const fn is_invisible(c: char) -> bool {
    matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}' | '\u{fff0}'..='\u{ffff}')
}

impl fmt::Display for CanonPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        if self.directory { f.write_str("/") } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn trailing_slash_is_kept_as_a_flag() {
        let path = CanonPath::parse("secret/data/a/").unwrap();
        assert!(path.is_directory());
        assert_eq!(path.as_str(), "secret/data/a");
        assert_eq!(path.to_string(), "secret/data/a/");
        assert_eq!(path.strip_prefix("secret").unwrap().to_string(), "data/a/");
        assert_eq!(path.strip_prefix("sec"), None);
    }

    #[test]
    fn percent_encoding_is_decoded_once() {
        for (encoded, decoded) in [
            ("a%20b/c", "a b/c"),
            ("a%252e", "a%2e"),
            ("team%2Fdb%2f", "team/db/"),
            ("team%252Fdb", "team%2Fdb"),
            ("CORP%5Cann", "CORP\\ann"),
            ("Acme%20Inc./draft%20", "Acme Inc./draft "),
        ] {
            let path = CanonPath::parse_encoded(encoded).unwrap();
            assert_eq!(path.to_string(), decoded);
        }
        for (bad, why) in [
            ("a//b", PathError::EmptyComponent),
            ("/a", PathError::EmptyComponent),
            ("a/../b", PathError::RelativeComponent),
            ("a/%2e%2e/b", PathError::RelativeComponent),
            ("a%2f..%2fb", PathError::RelativeComponent),
            ("a%2f/b", PathError::EmptyComponent),
            ("a%00b", PathError::ForbiddenCharacter),
            ("a%zz", PathError::Encoding),
            ("a%ff", PathError::Encoding),
        ] {
            assert_eq!(CanonPath::parse_encoded(bad), Err(why), "{bad}");
        }
        assert_eq!(CanonPath::parse(&"a".repeat(5000)), Err(PathError::TooLong));
        assert_eq!(CanonPath::parse(&vec!["a"; 65].join("/")), Err(PathError::TooDeep));
    }

    #[test]
    fn unicode_spellings_of_one_text_are_one_path() {
        let composed = CanonPath::parse("caf\u{e9}/\u{212b}").unwrap();
        assert_eq!(composed.as_str(), "caf\u{e9}/\u{c5}");
        assert_eq!(CanonPath::parse("cafe\u{301}/A\u{30a}").unwrap(), composed);
        let encoded = CanonPath::parse_encoded("cafe%CC%81/A%CC%8A").unwrap();
        assert_eq!(encoded, composed);
        // U+1D15E takes 4 bytes, its normal form 8.
        let grows = "\u{1d15e}".repeat(PATH_BYTES_MAX / 8 + 1);
        assert_eq!(CanonPath::parse(&grows), Err(PathError::TooLong));
    }

    proptest! {
        #[test]
        fn display_parses_back(text in "\\PC{0,40}") {
            if let Ok(path) = CanonPath::parse(&text) {
                prop_assert_eq!(CanonPath::parse(&path.to_string()), Ok(path));
            }
        }
    }
}
