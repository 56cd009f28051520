//! Hides known values in a stream of bytes, also when a value is encoded or escaped, arrives in several parts, or is split over lines.
//!
//! Only bytes that may be the beginning of a value are held back, so prompts and log lines appear at once. Of a value that
//! a line break splits, up to three characters can be shown.

use crate::encodings::forms;
use crate::matcher::Matcher;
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
    matcher: Matcher,
    /// The end of the stream, from where a value may begin.
    text: Zeroizing<Vec<u8>>,
    /// How many bytes of `text` were released.
    released: usize,
    /// The values that were found in `text`.
    hidden: Vec<Range<usize>>,
    /// Whether the last byte that was released is hidden.
    after_hidden: bool,
}

/// Whether a value can be a secret.
fn is_worth_hiding(value: &str) -> bool {
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
    let length = if is_number { DIGITS_MIN } else { BYTES_MIN };
    let is_setting = SETTINGS.iter().any(|setting| value.eq_ignore_ascii_case(setting));
    value.len() >= length && !is_setting
}

impl Masker {
    /// Hides these values from now on, except common settings. Each line of a longer text counts as a value.
    pub fn add<'a>(&mut self, values: impl IntoIterator<Item = &'a str>) {
        let lines = values
            .into_iter()
            .flat_map(str::lines)
            .map(str::trim)
            .filter(|line| is_worth_hiding(line));
        let forms = lines.flat_map(forms).filter(|form| form.len() >= BYTES_MIN);
        self.matcher.add(forms.map(|form| Zeroizing::new(form.as_bytes().to_vec())));
    }

    /// Takes the next bytes of the stream and returns what can be shown.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut lines_end = 0;
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.text.extend_from_slice(line);
            self.matcher.search(&self.text, false, &mut self.hidden);
            // A complete line is held back only if its end has more than a few characters of a value.
            if line.ends_with(b"\n") && self.matcher.longest_partial_match() < BYTES_MIN {
                lines_end = self.text.len();
            }
        }
        self.release(lines_end)
    }

    /// Returns the rest at the end of the stream.
    pub fn finish(&mut self) -> Vec<u8> {
        self.matcher.search(&self.text, true, &mut self.hidden);
        self.release(0)
    }

    /// Shows what cannot become a value, and at least the text before `lines_end`.
    fn release(&mut self, lines_end: usize) -> Vec<u8> {
        let settled = self.matcher.take_settled();
        let end = settled.max(lines_end).max(self.released);
        let shown = self.show(self.released..end, self.hidden.clone());
        self.hidden.retain_mut(|range| {
            *range = range.start.saturating_sub(settled)..range.end.saturating_sub(settled);
            range.end > 0
        });
        self.released = end - settled;
        self.text.drain(..settled);
        shown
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
        assert_eq!(masked(&["pa\"ss"], &[r#"{"p": "pa\"ss"}"#]), r#"{"p": "*****"}"#);
        assert_eq!(masked(&["a b/c d"], &["?p=a%20b%2Fc%20d&q"]), "?p=*****&q");
        // "user:hunter2-hunter" as in a header for basic authentication.
        let header = "Basic dXNlcjpodW50ZXIyLWh1bnRlcg==";
        assert!(!masked(&["hunter2-hunter"], &[header]).contains("odW50ZXIyLWh1bnRlc"));
        assert_eq!(masked(&["abc"], &["abc"]), "abc");
    }

    #[test]
    fn escapes_are_hidden_however_they_are_split() {
        for (value, escaped) in [
            ("Tr0ub'4dor", r"Tr0ub'\''4dor"),
            ("Tr0ub'4dor", r#"Tr0ub'"'"'4dor"#),
            ("Tr0ub'4dor", "Tr0ub''4dor"),
            ("$a`b\\c d", r"\$a\`b\\c\ d"),
            ("pä\tss\x1b", r"p\303\244'$'\t''ss\E"),
            ("päss-ä-ä", r"p\xe4ss-\xC3\xA4-\u{e4}"),
            ("/a+b🔑🔑", r"\/a\u002Bb\ud83d\uDD11\U0001f511"),
            ("a b/c%41", "a+b%2fc%41"),
            ("<ä'b'&amp;", "&lt;&auml;&#039;b&#x27;&amp;amp;"),
            ("a\\n\"b", r"a\n&quot;b"),
        ] {
            let text = format!("x={escaped} y");
            for at in 0..text.len() {
                let (one, two) = text.split_at(at);
                assert_eq!(masked(&[value], &[one, two]), "x=***** y", "{escaped} {at}");
            }
        }
        let other = r"pa\x74s pa%2 &amp \ud83d\u0041 \UFFFFFFFF &#99999999999; 100%";
        assert_eq!(masked(&["pass"], &[other]), other);
    }

    #[test]
    fn escapes_of_any_three_encoders_in_a_row_are_hidden() {
        fn each<T>(units: impl IntoIterator<Item = T>, escape: fn(T) -> String) -> String {
            units.into_iter().map(escape).collect()
        }
        let encoders: [fn(char) -> String; 7] = [
            |sign| sign.to_string().replace('\'', r"'\''"),
            |sign| format!("\\{sign}"),
            |sign| sign.escape_default().to_string(),
            |sign| format!("&#{};", u32::from(sign)),
            |sign| each(sign.to_string().bytes(), |byte| format!("%{byte:02x}")),
            |sign| each(sign.to_string().bytes(), |byte| format!("\\{byte:03o}")),
            |sign| each(sign.to_string().encode_utf16(), |unit| format!("\\u{unit:04X}")),
        ];
        let value = "a'b\"c\\d%e&f ä/🔑$+z";
        for choice in 0..7 * 7 * 7 {
            let mut text = value.to_owned();
            for encoder in [choice % 7, choice / 7 % 7, choice / 49] {
                let encode = |one: char| match one.is_ascii_alphanumeric() {
                    true => one.to_string(),
                    false => encoders[encoder](one),
                };
                text = text.chars().map(encode).collect();
            }
            let single: Vec<&str> = text.split("").collect();
            assert_eq!(masked(&[value], &single), "*****", "{text}");
        }
    }

    #[test]
    fn endless_quoting_is_not_held_back() {
        for filler in ["'", "\\", "\n", "%25", "&", "a"] {
            let mut masker = Masker::default();
            masker.add(["secret", "''\\\\x", "aaaaaaab"]);
            masker.push(b"secr");
            for _ in 0..50 {
                masker.push(filler.repeat(100).as_bytes());
                assert!(masker.text.len() < 1000, "{filler}");
            }
        }
        let long = "a".repeat(1000);
        assert_eq!(masked(&[&long], &[&long, " end"]), "***** end");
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
        assert_eq!(masked(&["hunter2"], &["a hunt\ner2 b\n"]), "a *****\n***** b\n");
        assert_eq!(masked(&["hunter2"], &["a hunt\r\n", "er2 b\n"]), "a *****\n***** b\n");
        assert_eq!(masked(&["hunter2"], &["a hu\n", "nter2 b\n"]), "a hu\n***** b\n");
        let lines = "hunt\nhunt\nhunter\n2";
        for at in 0..lines.len() {
            let (one, two) = lines.split_at(at);
            assert_eq!(masked(&["hunter2"], &[one, two]), "hunt\nhunt\n*****\n*****", "{at}");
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
