//! Converts the bytes of a file to text.

use zeroize::Zeroizing;

const MARK: char = '\u{feff}';

/// What becomes of CR and CRLF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineEnds {
    /// They become LF. For texts that are parsed.
    Lf,
    /// They stay. For texts that are passed on, such as secrets and templates.
    Keep,
}

/// Why bytes are not a text. Does not contain them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct DecodeError {
    line: usize,
    cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Cause {
    #[error(
        "the encoding is not UTF-8; it may be Latin-1 or Windows-1252, or binary data. Save the text as UTF-8"
    )]
    NotUtf8,
    #[error("the UTF-16 is incomplete or mixed with another encoding. Save the text as UTF-8")]
    BrokenUtf16,
    #[error("the encoding is UTF-32. Save the text as UTF-8")]
    Utf32,
    #[error(
        "there is a NUL byte: this is binary data, or a part is in UTF-16. Save the text as UTF-8"
    )]
    Nul,
    #[error(
        "there is a carriage return (CR) inside the line, while other lines end with LF. Remove it"
    )]
    StrayCr,
}

impl Cause {
    /// The error for what follows `before`.
    fn after(self, before: &[u8]) -> DecodeError {
        let line_end = if before.contains(&b'\n') { b'\n' } else { b'\r' };
        DecodeError { line: before.split(|byte| *byte == line_end).count(), cause: self }
    }
}

/// Converts UTF-8 or UTF-16 to a text without a byte order mark.
///
/// # Errors
/// When the bytes are in another encoding, are binary data, or have ambiguous line ends.
pub fn decode(bytes: &[u8], line_ends: LineEnds) -> Result<Zeroizing<String>, DecodeError> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..]
        | [0, 0, 0xfe, 0xff, ..]
        | [1..=0x7f, 0, 0, 0, 1..=0x7f, 0, 0, 0, ..]
        | [0, 0, 0, 1..=0x7f, 0, 0, 0, 1..=0x7f, ..] => return Err(Cause::Utf32.after(b"")),
        [0xff, 0xfe, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] => utf16(bytes, u16::from_be_bytes)?,
        [_, 0, ..] if is_mostly_zero(bytes, 1) => utf16(bytes, u16::from_le_bytes)?,
        [0, _, ..] if is_mostly_zero(bytes, 0) => utf16(bytes, u16::from_be_bytes)?,
        _ => utf8(bytes)?,
    };
    if let Some((before, _)) = text.split_once('\0') {
        return Err(Cause::Nul.after(before.as_bytes()));
    }
    match line_ends {
        LineEnds::Lf => with_lf(&text),
        LineEnds::Keep => Ok(Zeroizing::new(text.trim_start_matches(MARK).to_owned())),
    }
}

/// Whether most pairs of bytes have a zero at this position, as ASCII has in UTF-16.
fn is_mostly_zero(bytes: &[u8], position: usize) -> bool {
    let (pairs, _) = bytes.as_chunks::<2>();
    let zeros = pairs.iter().filter(|pair| pair[position] == 0).count();
    zeros * 2 > pairs.len()
}

fn utf8(bytes: &[u8]) -> Result<Zeroizing<String>, DecodeError> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(Zeroizing::new(text.to_owned())),
        Err(error) => Err(Cause::NotUtf8.after(&bytes[..error.valid_up_to()])),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Zeroizing<String>, DecodeError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    // A string that grows would leave copies that are not wiped.
    let mut text = Zeroizing::new(String::with_capacity(pairs.len() * 3));
    for decoded in char::decode_utf16(pairs.iter().copied().map(unit)) {
        let c = decoded.map_err(|_| Cause::BrokenUtf16.after(text.as_bytes()))?;
        text.push(c);
    }
    if rest.is_empty() { Ok(text) } else { Err(Cause::BrokenUtf16.after(text.as_bytes())) }
}

/// Also removes byte order marks at the start of later lines, where `cat` leaves them.
fn with_lf(text: &str) -> Result<Zeroizing<String>, DecodeError> {
    let line_end = if text.contains('\n') { '\n' } else { '\r' };
    let mut converted = Zeroizing::new(String::with_capacity(text.len()));
    for line in text.split_inclusive(line_end) {
        let content = line.trim_start_matches(MARK).trim_end_matches(['\r', '\n']);
        // Editors disagree on whether it ends the line, so it could hide a rule inside a comment.
        if content.contains('\r') {
            return Err(Cause::StrayCr.after(converted.as_bytes()));
        }
        converted.push_str(content);
        if line.ends_with(['\r', '\n']) {
            converted.push('\n');
        }
    }
    Ok(converted)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "a = \"é 上 🔑\"\n\n# comment\n";

    fn encodings(text: &str) -> [Vec<u8>; 3] {
        [
            text.as_bytes().to_vec(),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ]
    }

    #[test]
    fn ordinary_files_give_the_clean_text() {
        for line_end in ["\n", "\r\n", "\r"] {
            let text = CLEAN.replace('\n', line_end);
            for mark in ["", "\u{feff}"] {
                for bytes in encodings(&format!("{mark}{text}")) {
                    assert_eq!(*decode(&bytes, LineEnds::Lf).unwrap(), CLEAN, "{bytes:?}");
                    assert_eq!(*decode(&bytes, LineEnds::Keep).unwrap(), text, "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn joined_files_and_mixed_line_ends_give_the_clean_text() {
        for (text, clean) in
            [("\u{feff}a\r\n\u{feff}b\nc\r\r\nd", "a\nb\nc\nd"), ("\u{feff}", ""), ("", "")]
        {
            assert_eq!(*decode(text.as_bytes(), LineEnds::Lf).unwrap(), clean);
        }
    }

    #[test]
    fn ambiguous_files_are_refused_with_cause_and_line() {
        for (bytes, line, cause) in [
            (&b"a\r\ncanary\xe9\r\n"[..], 2, Cause::NotUtf8),
            (b"a\rb\rcanary\xe9", 3, Cause::NotUtf8),
            (b"a\ncanary\0", 2, Cause::Nul),
            (b"a\0canary", 1, Cause::Nul),
            (b"A=1\nB\0=\0x\0y\0z\0\n\0", 2, Cause::Nul),
            (b"\xff\xfea\0\n\0b", 2, Cause::BrokenUtf16),
            (b"\xff\xfe\0\xd8a\0", 1, Cause::BrokenUtf16),
            (b"\xff\xfe\0\0a\0\0\0", 1, Cause::Utf32),
            (b"a\0\0\0b\0\0\0", 1, Cause::Utf32),
            (b"\0\0\0a\0\0\0b", 1, Cause::Utf32),
            (b"a\n# canary\rb\n", 2, Cause::StrayCr),
        ] {
            let error = decode(bytes, LineEnds::Lf).unwrap_err();
            assert_eq!(error, DecodeError { line, cause }, "{bytes:?}");
            assert!(!error.to_string().contains("canary"));
        }
    }
}
