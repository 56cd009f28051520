//! Copies a log without its secrets: known values, those of an index, and everything that has the format of a secret.

use crate::Error;
use crate::format::Format;
use crate::mask::{Masker, SHOWN};
use crate::scanner::{SECRET_BYTES_MAX, Scanner};
use crate::utf16::{Order, find_run};

/// Maximum length in bytes of a line that is redacted at once. Longer lines are split.
const LINE_BYTES_MAX: usize = 1 << 20;
/// The end of the last lines is looked at again, for values that continue on the next one.
const CONTEXT_BYTES: usize = 256;
/// Maximum number of lines redacted per private key. Output resumes then if its end is missing.
const KEY_LINES_MAX: usize = 400;

/// The encoding is known after this many bytes, or the first line.
const START_BYTES: usize = 32;

/// The encoding of a stream.
#[derive(Clone, Copy)]
enum Encoding {
    Unknown,
    /// ASCII, UTF-8 and the like.
    Bytes,
    Utf16(Order),
}

/// Hides secrets in one stream. A stream in UTF-16 is returned as UTF-8.
pub struct Redactor {
    masker: Masker,
    scanner: Scanner,
    encoding: Encoding,
    /// What cannot be decoded without more bytes.
    undecoded: Vec<u8>,
    unread_lines: u64,
    /// An incomplete line.
    line: Vec<u8>,
    /// The end of what was shown.
    context: Vec<u8>,
    /// Lines that may follow in a private key.
    key_lines: usize,
}

impl Redactor {
    /// Hides the values of the masker and what the scanner finds.
    #[must_use]
    pub const fn new(masker: Masker, scanner: Scanner) -> Self {
        Self {
            masker,
            scanner,
            encoding: Encoding::Unknown,
            undecoded: Vec::new(),
            unread_lines: 0,
            line: Vec::new(),
            context: Vec::new(),
            key_lines: 0,
        }
    }

    /// Takes the next bytes of the stream and returns the lines that are complete.
    ///
    /// # Errors
    /// When the stream is compressed or an archive.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<u8>, Error> {
        let text = self.decode(bytes, false)?;
        let masked = self.masker.push(&text);
        let last_break = masked.iter().rposition(|byte| *byte == b'\n');
        let former = self.line.len();
        self.line.extend(masked);
        let end = match last_break {
            Some(last) => former + last + 1,
            None if self.line.len() > LINE_BYTES_MAX => between_values(&self.line),
            None => return Ok(Vec::new()),
        };
        let rest = self.line.split_off(end);
        let lines = std::mem::replace(&mut self.line, rest);
        Ok(self.redact(&lines))
    }

    /// Returns the rest at the end of the stream.
    pub fn finish(&mut self) -> Result<Vec<u8>, Error> {
        let text = self.decode(&[], true)?;
        self.line.extend(self.masker.push(&text));
        let masked = self.masker.finish();
        self.line.extend(masked);
        let lines = std::mem::take(&mut self.line);
        Ok(self.redact(&lines))
    }

    /// Lines that were hidden whole, because they contain UTF-16 although the stream has another
    /// encoding.
    #[must_use]
    pub const fn unread_lines(&self) -> u64 {
        self.unread_lines
    }

    fn decode(&mut self, bytes: &[u8], is_end: bool) -> Result<Vec<u8>, Error> {
        let undecoded = &mut self.undecoded;
        undecoded.extend_from_slice(bytes);
        let is_enough = is_end || undecoded.len() >= START_BYTES || undecoded.contains(&b'\n');
        if matches!(self.encoding, Encoding::Unknown) && is_enough {
            self.encoding = match Format::of(undecoded) {
                Format::Other => {
                    Order::of_start(undecoded).map_or(Encoding::Bytes, Encoding::Utf16)
                }
                Format::Gzip | Format::Zlib => return Err(Error::NotText("compressed")),
                Format::Tar | Format::Zip => return Err(Error::NotText("an archive")),
                Format::Unsupported(name) => return Err(Error::NotText(name)),
            };
        }
        Ok(match self.encoding {
            Encoding::Unknown => Vec::new(),
            Encoding::Bytes => std::mem::take(undecoded),
            Encoding::Utf16(order) => {
                let mut text = Vec::new();
                let used = order.decode(undecoded, &mut text);
                undecoded.drain(..used);
                text
            }
        })
    }

    fn redact(&mut self, lines: &[u8]) -> Vec<u8> {
        let mut text = std::mem::take(&mut self.context);
        let mut at = text.len();
        self.copy_without_keys(lines, &mut text);
        let mut redacted = Vec::with_capacity(lines.len());
        for part in self.scanner.find_parts(&text) {
            let hidden = part.start.max(at)..part.end;
            if hidden.is_empty() {
                continue;
            }
            redacted.extend_from_slice(text.get(at..hidden.start).unwrap_or_default());
            at = hidden.end;
            // The number of lines stays the same.
            let hidden = text.get(hidden).unwrap_or_default();
            for line in hidden.split_inclusive(|byte| *byte == b'\n') {
                redacted.extend_from_slice(SHOWN);
                redacted.extend(line.last().filter(|byte| **byte == b'\n'));
            }
        }
        redacted.extend_from_slice(text.get(at..).unwrap_or_default());
        self.context = text.split_off(text.len().saturating_sub(CONTEXT_BYTES));
        redacted
    }

    /// Hides the lines of private keys, which often arrive one by one, and lines with UTF-16.
    fn copy_without_keys(&mut self, lines: &[u8], to: &mut Vec<u8>) {
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            let contains = |part: &[u8]| line.windows(part.len()).any(|window| window == part);
            let ends = contains(b"-----END ");
            let is_unread = find_run(line).is_some();
            self.unread_lines += u64::from(is_unread);
            if is_unread || self.key_lines > 0 && !ends {
                self.key_lines = self.key_lines.saturating_sub(1);
                to.extend_from_slice(SHOWN);
                to.extend(line.last().filter(|byte| **byte == b'\n'));
                continue;
            }
            let begins = !ends && contains(b"-----BEGIN ") && contains(b"PRIVATE KEY");
            self.key_lines = if begins { KEY_LINES_MAX } else { 0 };
            to.extend_from_slice(line);
        }
    }
}

/// Where a long line can be cut without splitting a secret: near its end, behind a space, a quote or a comma.
fn between_values(line: &[u8]) -> usize {
    let is_end = |byte: &u8| byte.is_ascii_whitespace() || b"\"',".contains(byte);
    let first = line.len().saturating_sub(SECRET_BYTES_MAX);
    let end = line.get(first..).unwrap_or_default();
    end.iter().rposition(is_end).map_or(line.len(), |at| first + at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::{Builder, Index, Owned};

    const VALUE: &str = "Zk3vQ9xTLm2wRt8yPqH7nB4c";

    fn redacted(masker: Masker, index: Option<Index>, parts: &[&str]) -> Vec<String> {
        let mut redactor = Redactor::new(masker, Scanner::new(index));
        let mut shown: Vec<Vec<u8>> =
            parts.iter().map(|part| redactor.push(part.as_bytes()).unwrap()).collect();
        shown.push(redactor.finish().unwrap());
        shown.into_iter().map(|part| String::from_utf8(part).unwrap()).collect()
    }

    #[test]
    fn each_line_is_copied_at_once() {
        let mut masker = Masker::default();
        masker.add(["hunter2"]);
        let shown = redacted(masker, None, &["one hunter2\ntw", "o\n", "three"]);
        assert_eq!(shown, ["one *****\n", "two\n", "", "three"]);
    }

    #[test]
    fn utf16_is_decoded_or_hidden() {
        let line = format!("ok \u{1f511} api_key={VALUE} done\n");
        let wide: Vec<u8> =
            format!("a long line\n{line}").encode_utf16().flat_map(u16::to_be_bytes).collect();
        let mut redactor = Redactor::new(Masker::default(), Scanner::new(None));
        let shown: Vec<u8> = wide.chunks(3).flat_map(|part| redactor.push(part).unwrap()).collect();
        assert_eq!(shown, "a long line\nok \u{1f511} api_key=***** done\n".as_bytes());

        let mut redactor = Redactor::new(Masker::default(), Scanner::new(None));
        let shown = redactor.push(&[&b"first\n"[..], &wide].concat()).unwrap();
        assert_eq!(shown, b"first\n*****\n*****\n");
        assert_eq!(redactor.unread_lines(), 2);
    }

    #[test]
    fn compressed_stream_is_refused() {
        let mut redactor = Redactor::new(Masker::default(), Scanner::new(None));
        assert!(redactor.push(b"\x1f\x8b\x08").unwrap().is_empty());
        assert!(redactor.finish().is_err());
    }

    #[test]
    fn formats_of_secrets_are_hidden() {
        let line = format!("login with api_key={VALUE} done\n");
        let shown = redacted(Masker::default(), None, &[&line]).concat();
        assert_eq!(shown, "login with api_key=***** done\n");
    }

    #[test]
    fn private_key_is_hidden_line_by_line() {
        let (begin, end) = ("-----BEGIN PRIVATE KEY-----\n", "-----END PRIVATE KEY-----\n");
        let line = "MIIEvQIBADANBgkqhkiG9w0BAQEFAASCBKcwggSjAgEAAoIBAQ\n";
        let shown = redacted(Masker::default(), None, &[begin, line, line, end, "next\n"]);
        assert_eq!(shown.concat(), format!("{begin}*****\n*****\n{end}next\n"));
        let at_once = [begin, line, line, end, "next\n"].concat();
        assert_eq!(redacted(Masker::default(), None, &[&at_once]).concat(), shown.concat());
    }

    fn index(value: &str) -> Option<Index> {
        let mut builder = Builder::default();
        let owned = Owned {
            path: "secret/app".to_owned(),
            key: "key".to_owned(),
            owner: None,
            rotate: String::new(),
        };
        builder.add(value, &owned);
        Index::parse(&builder.finish().unwrap()).ok()
    }

    #[test]
    fn long_value_of_an_index_is_hidden_whole() {
        let value = "Zk3vQ9xTLm2wRt8yPqH7nB4cJd6FgA5sUe1XoKi0VbYrMzWpNhCaGlSfDtEuIjO9q2T8w7G5x";
        for line in [format!("a {value} b\n"), format!("api_key={value} b\n")] {
            let shown = redacted(Masker::default(), index(value), &[&line]).concat();
            assert!(shown.ends_with("***** b\n"), "{shown}");
            assert!(!shown.contains("Zk3v") && !shown.contains("7G5x"), "{shown}");
        }
    }

    #[test]
    fn long_line_is_not_cut_within_a_secret() {
        let before = ".".repeat(LINE_BYTES_MAX - 20);
        let (one, two) = (format!("{before} api_key={VALUE}"), " b\n");
        let (first, second) = one.split_at(LINE_BYTES_MAX + 1);
        let shown = redacted(Masker::default(), None, &[first, second, two]).concat();
        assert!(shown.ends_with(" api_key=***** b\n"));
    }

    #[test]
    fn values_of_an_index_are_hidden() {
        let index = || index(VALUE);
        let (one, two) = VALUE.split_at(8);
        let whole = format!("a {VALUE} b\n");
        assert_eq!(redacted(Masker::default(), index(), &[&whole]).concat(), "a ***** b\n");
        let split = format!("a {one}\n{two} b\n");
        assert_eq!(redacted(Masker::default(), index(), &[&split]).concat(), "a *****\n***** b\n");
        // What was already copied cannot be hidden any more.
        let parts = [&*format!("a {one}\n"), &*format!("{two} b\n")];
        let shown = redacted(Masker::default(), index(), &parts).concat();
        assert_eq!(shown, format!("a {one}\n***** b\n"));
    }
}
