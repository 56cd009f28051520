//! Removes secrets from what a plugin says. A plugin's errors often quote its settings.

use percent_encoding::percent_decode_str;
use std::cmp::Reverse;

/// Maximum length in characters of a plugin's error that is stored or logged. Longer ones are truncated.
const TEXT_MAX: usize = 400;
/// Minimum size in bytes of an environment variable's value, a part of a statement or a line of a
/// secret that is removed from a plugin's error. Whole secrets are removed at any size.
const PART_BYTES_MIN: usize = 8;

const WITHHELD: &str = "its text is not shown, because it contains a secret";

/// Whether a text is unlikely to occur in an error by chance.
pub const fn is_long(text: &str) -> bool {
    text.len() >= PART_BYTES_MIN
}

/// The text as one line without the secrets.
pub fn apply(text: &str, secrets: &[&str]) -> String {
    let mut all = Vec::new();
    for secret in secrets.iter().filter(|secret| !secret.is_empty()) {
        all.push(*secret);
        // Line breaks are escaped in many ways.
        all.extend(secret.lines().map(str::trim).filter(|line| is_long(line)));
    }
    // Otherwise a secret that contains another would be removed only in part.
    all.sort_unstable_by_key(|secret| Reverse(secret.len()));
    let mut text = text.to_owned();
    for secret in &all {
        text = text.replace(*secret, "\0");
    }
    // In a URL, or in a quoted string.
    let bare = unescaped(&decoded(&text));
    let is_quoted = |secret: &&str| {
        bare.contains(&unescaped(secret)) || bare.contains(&unescaped(&decoded(secret)))
    };
    if all.iter().any(is_quoted) {
        return WITHHELD.to_owned();
    }
    let line = text.trim().replace('\0', "[redacted]").replace(char::is_control, " ");
    line.chars().take(TEXT_MAX).collect()
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Drops the characters in which the escaped forms of a text differ.
fn unescaped(text: &str) -> String {
    text.replace(['\\', '\'', '"', '+', ' '], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_removed_in_each_form() {
        let secrets = ["", "p@ss w'\"rd", "p@ss", "BEGIN\ncanary-line\nEND"];
        for (text, expected) in [
            ("no route\nto host\n", "no route to host"),
            ("bad p@ss w'\"rd, p@ss", "bad [redacted], [redacted]"),
            (r"BEGIN\ncanary-line\nEND", r"BEGIN\n[redacted]\nEND"),
            ("db://u:p%40ss+w%27%22rd@h", WITHHELD),
        ] {
            assert_eq!(apply(text, &secrets), expected);
        }
        assert_eq!(apply(r#"near "a''b\"c""#, &["a'b\"c"]), WITHHELD);
        assert_eq!(apply("bad p@ss", &["p%40ss"]), WITHHELD);
    }

    #[test]
    fn text_is_truncated_after_secrets_are_removed() {
        let text = format!("{}canary", "a".repeat(TEXT_MAX - 3));
        let shown = apply(&text, &["canary"]);
        assert!(shown.len() == TEXT_MAX && shown.ends_with("a[re"));
    }
}
