//! People to whom shares and tokens are encrypted, from arguments.

use crate::failure::{Failure, cannot};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_recipients::{RECIPIENT_BYTES_MAX, Recipient};
use holdfast_text::LineEnds;
use std::io::Read;
use std::path::Path;

/// Somebody who gets a share or token.
pub(crate) struct Holder {
    /// The public key, as the server accepts it.
    pub(crate) key: String,
    pub(crate) fingerprint: String,
}

impl Holder {
    /// Reads a PGP public key or an age recipient, or a file with one. A private key is refused here, so that it is never
    /// sent.
    pub(crate) fn read(given: &str) -> Result<Self, Failure> {
        let path = Path::new(given);
        let (name, key) = if path.is_file() {
            (given, read_file(path)?)
        } else {
            ("the recipient", given.to_owned())
        };
        let recipient =
            Recipient::parse(&key).map_err(|why| Failure::local(format!("{name} {why}")))?;
        let fingerprint = recipient.fingerprint();
        Ok(Self { key, fingerprint })
    }
}

fn read_file(path: &Path) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| {
            let limit = RECIPIENT_BYTES_MAX as u64 + 1;
            file.take(limit).read_to_end(&mut bytes)
        })
        .map_err(cannot("read", path))?;
    // Exported PGP keys are binary. Recipients of age can have comments.
    Ok(match holdfast_text::decode(&bytes, LineEnds::Lf) {
        Ok(text) => {
            let lines = text.lines().filter(|line| !line.starts_with('#'));
            lines.collect::<Vec<_>>().join("\n")
        }
        Err(_) => STANDARD.encode(&bytes),
    })
}
