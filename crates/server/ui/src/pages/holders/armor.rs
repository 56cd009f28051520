//! ASCII armor: PGP keys in forms, and encrypted shares as files for `age` and `gpg`.

use crc::{CRC_24_OPENPGP, Crc};
use data_encoding::BASE64;

/// The lines of a field, where an armored block counts as one, together with a `NAME=` before it.
pub(super) fn entries(text: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    let mut in_block = false;
    for line in text.lines().map(str::trim) {
        match entries.last_mut() {
            Some(entry) if in_block => entry.extend(["\n", line]),
            _ if line.is_empty() => {}
            _ => entries.push(line.to_owned()),
        }
        in_block = (in_block || line.contains("-----BEGIN ")) && !line.contains("-----END ");
    }
    entries
}

/// The extension and the text of a file with an age or PGP message.
pub(super) fn armored(base64: &str) -> Option<(&'static str, String)> {
    let bytes = BASE64.decode(base64.as_bytes()).ok()?;
    let lines: Vec<String> = bytes.chunks(48).map(|line| BASE64.encode(line)).collect();
    let lines = lines.join("\n");
    let block = |label, body| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
    if bytes.starts_with(b"age-encryption.org/") {
        return Some(("age", block("AGE ENCRYPTED FILE", lines)));
    }
    let sum = Crc::<u32>::new(&CRC_24_OPENPGP).checksum(&bytes);
    let sum = BASE64.encode(&sum.to_be_bytes()[1..]);
    Some(("asc", block("PGP MESSAGE", format!("\n{lines}\n={sum}"))))
}
