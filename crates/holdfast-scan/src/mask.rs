//! Hides known values in a stream of bytes, also when a value is encoded, arrives in several parts, or is split over lines.
//!
//! Only bytes that may be the beginning of a value are held back, so prompts and log lines appear at once. Of a value that
//! a line break splits, up to three characters can be shown.

use crate::encodings::forms;
use aho_corasick::AhoCorasick;
use std::ops::Range;
use zeroize::Zeroizing;

/// Minimum length in bytes of a value that is masked in output. Shorter ones occur by chance.
const BYTES_MIN: usize = 4;
/// Minimum number of digits of a numeric value that is masked in output, which exempts ports.
const DIGITS_MIN: usize = 6;
/// Settings that are often stored beside secrets. Without them, many logs cannot be understood.
const SETTINGS: [&str; 17] = [
    "0.0.0.0",
    "127.0.0.1",
    "debug",
    "development",
    "disabled",
    "enabled",
    "error",
    "false",
    "http",
    "https",
    "info",
    "localhost",
    "none",
    "null",
    "production",
    "staging",
    "true",
];
/// What is shown in place of a value.
pub(crate) const SHOWN: &[u8] = b"*****";

/// Hides values in one stream.
#[derive(Default)]
pub struct Masker {
    /// In order, each once.
    values: Vec<Zeroizing<Vec<u8>>>,
    search: Option<AhoCorasick>,
    /// The end of the stream, from where a value may begin.
    text: Zeroizing<Vec<u8>>,
    /// How many bytes of `text` were released, and how many belong to a value that was found.
    released: usize,
    hidden: usize,
    /// Whether the last byte that was released is hidden.
    after_hidden: bool,
}

/// Whether a value can be a secret.
fn is_worth_hiding(value: &str) -> bool {
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
    let length = if is_number { DIGITS_MIN } else { BYTES_MIN };
    let is_setting = SETTINGS
        .iter()
        .any(|setting| value.eq_ignore_ascii_case(setting));
    value.len() >= length && !is_setting
}

impl Masker {
    /// Hides these values from now on, except common settings. Each line of a longer text counts as a value.
    ///
    /// # Panics
    /// When the values need more than 4 GB.
    pub fn add<'a>(&mut self, values: impl IntoIterator<Item = &'a str>) {
        let lines = values.into_iter().flat_map(str::lines).map(str::trim);
        let lines = lines.filter(|line| is_worth_hiding(line));
        for form in lines.flat_map(forms) {
            if form.len() >= BYTES_MIN {
                self.values.push(Zeroizing::new(form.as_bytes().to_vec()));
            }
        }
        self.values
            .sort_by(|one, other| one.as_slice().cmp(other.as_slice()));
        self.values.dedup();
        let search = AhoCorasick::new(self.values.iter().map(|value| value.as_slice()));
        self.search = Some(search.expect("the values fit into memory"));
    }

    /// Takes the next bytes of the stream and returns what can be shown.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.text.extend_from_slice(bytes);
        self.release(false)
    }

    /// Returns the rest at the end of the stream.
    pub fn finish(&mut self) -> Vec<u8> {
        self.release(true)
    }

    fn release(&mut self, is_end: bool) -> Vec<u8> {
        let is_break = |byte: u8| matches!(byte, b'\n' | b'\r');
        let numbered = self.text.iter().copied().enumerate();
        let (places, joined): (Vec<usize>, Vec<u8>) =
            numbered.filter(|(_, byte)| !is_break(*byte)).unzip();
        let joined = Zeroizing::new(joined);
        let place = |at: usize| places.get(at).copied().unwrap_or(self.text.len());
        let found = self
            .search
            .iter()
            .flat_map(|search| search.find_overlapping_iter(&*joined));
        let mut hidden: Vec<Range<usize>> = found
            .map(|value| place(value.start())..place(value.end() - 1) + 1)
            .collect();
        hidden.push(0..self.hidden);
        let (kept, end) = match is_end {
            true => (self.text.len(), self.text.len()),
            false => {
                let kept = self.possible_beginning(&joined);
                (place(kept), self.releasable(place(kept)))
            }
        };
        let shown = self.show(self.released..end, hidden.clone());
        let last_hidden = hidden.iter().filter(|range| range.start < kept);
        let last_hidden = last_hidden.map(|range| range.end).max().unwrap_or(0);
        self.hidden = last_hidden.saturating_sub(kept);
        self.released = end - kept;
        self.text.drain(..kept);
        shown
    }

    /// Where the end of the text begins that may become a value. Line breaks do not count.
    fn possible_beginning(&self, joined: &[u8]) -> usize {
        let longest = self.values.iter().map(|value| value.len()).max();
        let longest = longest.unwrap_or(1) - 1;
        let first = joined.len().saturating_sub(longest);
        let begins_value = |start: &usize| {
            let end = joined.get(*start..).unwrap_or_default();
            let at = self.values.partition_point(|value| value.as_slice() <= end);
            self.values
                .get(at)
                .is_some_and(|value| value.starts_with(end))
        };
        (first..joined.len())
            .find(begins_value)
            .unwrap_or(joined.len())
    }

    /// Lines before the last one are held back only if their end has more than a few characters of a value.
    fn releasable(&self, kept: usize) -> usize {
        let rest = self.text.get(kept..).unwrap_or_default();
        let last_break = rest.iter().rposition(|byte| *byte == b'\n');
        let before = last_break.and_then(|at| rest.get(..at)).unwrap_or_default();
        let count = before
            .iter()
            .filter(|byte| !matches!(byte, b'\n' | b'\r'))
            .count();
        match last_break {
            Some(at) if count < BYTES_MIN => kept + at + 1,
            _ => kept.max(self.released),
        }
    }

    /// The text in a range with one sign for each hidden part of a line.
    fn show(&mut self, part: Range<usize>, mut hidden: Vec<Range<usize>>) -> Vec<u8> {
        hidden.sort_by_key(|range| range.start);
        let mut shown = Vec::with_capacity(part.len());
        let mut at = part.start;
        for range in hidden {
            let range = range.start.clamp(at, part.end)..range.end.clamp(at, part.end);
            if range.is_empty() {
                continue;
            }
            self.show_plain(at..range.start, &mut shown);
            at = range.end;
            for byte in self.text.get(range).unwrap_or_default() {
                if *byte == b'\n' {
                    shown.push(b'\n');
                } else if !self.after_hidden {
                    shown.extend_from_slice(SHOWN);
                }
                self.after_hidden = *byte != b'\n';
            }
        }
        self.show_plain(at..part.end, &mut shown);
        shown
    }

    fn show_plain(&mut self, part: Range<usize>, shown: &mut Vec<u8>) {
        if !part.is_empty() {
            shown.extend_from_slice(self.text.get(part).unwrap_or_default());
            self.after_hidden = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masked(values: &[&str], parts: &[&str]) -> String {
        let mut masker = Masker::default();
        masker.add(values.iter().copied());
        let mut shown = Vec::new();
        for part in parts {
            shown.extend(masker.push(part.as_bytes()));
        }
        shown.extend(masker.finish());
        String::from_utf8(shown).unwrap()
    }

    #[test]
    fn values_are_hidden_however_they_are_split() {
        let text = "a hunter2 b hunter2hunter2 hunt hunter";
        let expected = "a ***** b ***** hunt hunter";
        assert_eq!(masked(&["hunter2"], &[text]), expected);
        for at in 0..text.len() {
            let (one, two) = text.split_at(at);
            assert_eq!(masked(&["hunter2"], &[one, two]), expected, "{at}");
        }
        let single: Vec<&str> = text.split("").collect();
        assert_eq!(masked(&["hunter2"], &single), expected);
    }

    #[test]
    fn overlapping_values_leave_nothing() {
        assert_eq!(masked(&["abcd", "cdefg"], &["xabcdefgx"]), "x*****x");
        assert_eq!(masked(&["aaaa"], &["aaaaaaab"]), "*****b");
        assert_eq!(masked(&["abcabd"], &["abcabcabd"]), "abc*****");
    }

    #[test]
    fn lines_and_encodings_are_hidden() {
        assert_eq!(masked(&["first\n  second\n"], &["> second <"]), "> ***** <");
        assert_eq!(
            masked(&["pa\"ss"], &[r#"{"p": "pa\"ss"}"#]),
            r#"{"p": "*****"}"#
        );
        assert_eq!(masked(&["a b/c d"], &["?p=a%20b%2Fc%20d&q"]), "?p=*****&q");
        // "user:hunter2-hunter" as in a header for basic authentication.
        let header = "Basic dXNlcjpodW50ZXIyLWh1bnRlcg==";
        assert!(!masked(&["hunter2-hunter"], &[header]).contains("odW50ZXIyLWh1bnRlc"));
        assert_eq!(masked(&["abc"], &["abc"]), "abc");
    }

    #[test]
    fn short_values_and_common_settings_are_shown() {
        let text = "TLS is true on localhost:5432, user app, code 271828";
        let values = ["true", "localhost", "5432", "app", "271828", ""];
        let expected = "TLS is true on localhost:5432, user app, code *****";
        assert_eq!(masked(&values, &[text]), expected);
    }

    #[test]
    fn values_split_over_lines_are_hidden() {
        assert_eq!(
            masked(&["hunter2"], &["a hunt\ner2 b\n"]),
            "a *****\n***** b\n"
        );
        assert_eq!(
            masked(&["hunter2"], &["a hunt\r\n", "er2 b\n"]),
            "a *****\n***** b\n"
        );
        assert_eq!(
            masked(&["hunter2"], &["a hu\n", "nter2 b\n"]),
            "a hu\n***** b\n"
        );
        let lines = "hunt\nhunt\nhunter\n2";
        for at in 0..lines.len() {
            let (one, two) = lines.split_at(at);
            assert_eq!(
                masked(&["hunter2"], &[one, two]),
                "hunt\nhunt\n*****\n*****",
                "{at}"
            );
        }
    }

    #[test]
    fn only_possible_beginnings_are_held_back() {
        let mut masker = Masker::default();
        masker.add(["secret"]);
        assert_eq!(masker.push(b"Password: "), b"Password: ");
        assert_eq!(masker.push(b"yes"), b"ye");
        assert_eq!(masker.push(b"\n"), b"s\n");
    }
}
