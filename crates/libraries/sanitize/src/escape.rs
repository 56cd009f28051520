//! Escapes the characters with which a text could control a terminal or reorder what is displayed.

/// C0 and C1 controls, line and paragraph separators, and bidirectional controls.
fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

fn escaped(text: &str, kept: &[char], escape: fn(char) -> String) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unsafe(c) && !kept.contains(&c) {
            shown.push_str(&escape(c));
        } else {
            shown.push(c);
        }
    }
    shown
}

/// Escapes all control characters except line feeds and tabs.
#[must_use]
pub fn printable(text: &str) -> String {
    escaped(text, &['\n', '\t'], |c| c.escape_default().to_string())
}

/// Escapes all control characters, so that the text cannot add a line or leave its cell.
#[must_use]
pub fn one_line(text: &str) -> String {
    escaped(text, &[], |c| c.escape_default().to_string())
}

/// Escapes the control characters that JSON allows in strings. The result has the same value.
#[must_use]
pub fn printable_json(json: &str) -> String {
    escaped(json, &['\n'], |c| format!("\\u{:04x}", u32::from(c)))
}

/// Quotes a name for a shell command that another user may copy.
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/_.-=".contains(c);
    if text.chars().all(is_plain) && !text.starts_with('-') {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_are_escaped_and_other_text_stays() {
        let text = "ä\u{1b}[2J\r\u{7f}\u{9b}\u{202e}\u{2066}\u{2028}שלום\t\n";
        let start = r"ä\u{1b}[2J\r\u{7f}\u{9b}\u{202e}\u{2066}\u{2028}שלום";
        assert_eq!(printable(text), format!("{start}\t\n"));
        assert_eq!(one_line(text), format!(r"{start}\t\n"));
    }

    #[test]
    fn json_gets_escapes_of_json() {
        assert_eq!(printable_json("[\n\"\u{9b}\u{202e}\"]"), "[\n\"\\u009b\\u202e\"]");
    }
}
