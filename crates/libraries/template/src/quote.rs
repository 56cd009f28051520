//! The characters of Go strings, and their quoted form.

use std::fmt::Write as _;
use unicode_properties::{GeneralCategoryGroup as Group, UnicodeGeneralCategory as _};

/// The characters of a string with their bytes. As in Go, each invalid byte counts as one, `None`.
pub fn runes(bytes: &[u8]) -> impl Iterator<Item = (Option<char>, &[u8])> {
    bytes.utf8_chunks().flat_map(|chunk| {
        let valid = chunk.valid();
        let chars = valid
            .char_indices()
            .map(move |(at, one)| (Some(one), &valid.as_bytes()[at..][..one.len_utf8()]));
        chars.chain(chunk.invalid().chunks(1).map(|byte| (None, byte)))
    })
}

pub(crate) fn is_printable(char: char) -> bool {
    char == ' ' || !matches!(char.general_category_group(), Group::Separator | Group::Other)
}

/// A Go literal between these marks, as `%q` prints it.
#[must_use]
pub fn quote(bytes: &[u8], mark: char, is_ascii: bool) -> String {
    let mut out = String::from(mark);
    for (rune, bytes) in runes(bytes) {
        let _infallible = match rune {
            Some(char) if char == mark || char == '\\' => write!(out, "\\{char}"),
            Some(char) if is_printable(char) && (char.is_ascii() || !is_ascii) => {
                out.write_char(char)
            }
            Some('\x07'..='\r') => {
                write!(out, "\\{}", char::from(b"abtnvfr"[usize::from(bytes[0] - 7)]))
            }
            None | Some('\0'..='\x7f') => write!(out, "\\x{:02x}", bytes[0]),
            Some(char @ ..='\u{ffff}') => write!(out, "\\u{:04x}", u32::from(char)),
            Some(char) => write!(out, "\\U{:08x}", u32::from(char)),
        };
    }
    out.push(mark);
    out
}
