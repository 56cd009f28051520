//! Database statements as a role stores them. The CLI reads them too, on systems without the database drivers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// The statements in a role's list. As in Vault, an entry can be a JSON array of statements, and it
/// can be in base64.
pub(crate) fn decode(written: &[String]) -> Vec<String> {
    let decoded = written.iter().flat_map(|entry| {
        let bytes = STANDARD.decode(entry.trim().replace(['\r', '\n'], "")).ok();
        let text =
            bytes.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_else(|| entry.clone());
        serde_json::from_str::<Vec<String>>(&text).unwrap_or_else(|_| vec![text])
    });
    decoded.filter(|text| !text.trim().is_empty()).collect()
}

/// The word in `{{word}}` at the start of a text, and what follows. Other braces, as in the array `{{1,2},{3,4}}`, are text.
/// An unknown word is not: `{{pasword}}` must never become a password.
pub(crate) fn placeholder(text: &str) -> Option<(&str, &str)> {
    let inner = text.strip_prefix("{{")?;
    let (name, after) = inner.split_at(inner.find(['{', '}', ',', '"', '\''])?);
    let is_word = name.contains(char::is_alphabetic);
    Some((name.trim(), after.strip_prefix("}}").filter(|_| is_word)?))
}

/// Whether one of a role's statements has a placeholder for which there is no value.
#[must_use]
pub fn has_unknown_placeholder(written: &[String]) -> bool {
    decode(written).iter().any(|text| {
        (text.match_indices('{'))
            .filter_map(|(at, _)| placeholder(&text[at..]))
            .any(|(name, _)| !["name", "username", "password", "expiration"].contains(&name))
    })
}
