//! How a value looks when a program has encoded it: in JSON, in a URL, in base64.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use zeroize::Zeroizing;

const URL: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// What JavaScript's `encodeURIComponent` encodes.
const COMPONENT: &AsciiSet = &URL.remove(b'!').remove(b'*').remove(b'\'').remove(b'(').remove(b')');

/// The value itself and its encodings, each once.
pub(crate) fn forms(value: &str) -> Vec<Zeroizing<String>> {
    let mut forms = vec![Zeroizing::new(value.to_owned())];
    let mut add = |form: String| {
        let form = Zeroizing::new(form);
        if !form.is_empty() && !forms.contains(&form) {
            forms.push(form);
        }
    };
    let quoted = Zeroizing::new(serde_json::Value::from(value).to_string());
    let quoted = quoted.get(1..quoted.len() - 1).unwrap_or_default();
    // Go also escapes what has a meaning in HTML.
    add(quoted.replace('&', "\\u0026").replace('<', "\\u003c").replace('>', "\\u003e"));
    add(quoted.to_owned());
    add(percent_encode(value.as_bytes(), URL).to_string());
    add(percent_encode(value.as_bytes(), COMPONENT).to_string());
    for before in 0..3 {
        let encoded = inner_base64(value.as_bytes(), before);
        add(encoded.replace('+', "-").replace('/', "_"));
        add(encoded);
    }
    forms
}

/// The characters of a base64 text that depend only on the value, if it begins `before` bytes after a group of three.
fn inner_base64(value: &[u8], before: usize) -> String {
    let mut bytes = Zeroizing::new(vec![0; before]);
    bytes.extend_from_slice(value);
    let encoded = Zeroizing::new(STANDARD_NO_PAD.encode(&*bytes));
    let (first, end) = ((before * 8).div_ceil(6), bytes.len() * 8 / 6);
    encoded.get(first..end).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::engine::general_purpose::{STANDARD, URL_SAFE};

    #[test]
    fn base64_contains_a_form_at_each_position() {
        let value = "p?ss>word~1/2";
        let forms = forms(value);
        for before in ["", "a", "ab", "abc", "abcd"] {
            for after in ["", "x", "xy"] {
                let text = format!("{before}{value}{after}");
                for encoded in [STANDARD.encode(&text), URL_SAFE.encode(&text)] {
                    let contains = |form: &Zeroizing<String>| encoded.contains(form.as_str());
                    assert!(forms.iter().any(contains), "{text}");
                }
            }
        }
    }

    #[test]
    fn forms_of_json_and_urls_are_included() {
        let forms = forms("a\"b&c!");
        for form in ["a\"b&c!", "a\\\"b&c!", "a\\\"b\\u0026c!", "a%22b%26c%21", "a%22b%26c!"] {
            assert!(forms.iter().any(|known| known.as_str() == form), "{form}");
        }
    }
}
