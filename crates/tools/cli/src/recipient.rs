//! People to whom shares and tokens are encrypted, from arguments.

use crate::failure::{Failure, cannot};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_recipients::{HolderKey, NamedHolder, RECIPIENT_BYTES_MAX, Recipient};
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

    /// Reads the values of `--holder`. A name without a key has no fingerprint.
    pub(crate) fn read_named(given: &[String]) -> Result<Vec<Self>, Failure> {
        let mut holders: Vec<Self> = Vec::new();
        for given in given {
            let (mut key, fingerprint) = (given.trim().to_owned(), String::new());
            if let Some((name, keys)) = given.split_once('=') {
                let (path, start) = (Path::new(keys), format!("{}=", name.trim()));
                let file = path.is_file().then(|| read_file(path)).transpose()?;
                let keys = file.as_deref().unwrap_or(keys).trim_start_matches(&start);
                let earlier = holders.iter().position(|one| one.key.starts_with(&start));
                key = earlier.map_or(start, |at| holders.remove(at).key + ",") + keys.trim();
            }
            holders.push(Self { key, fingerprint });
        }
        for (number, Self { key, fingerprint }) in (1..).zip(&mut holders) {
            if key.contains('=') || HolderKey::looks_like(key) {
                let invalid = |why| {
                    Failure::local(format!("--holder number {number} {why}"))
                        .with_hint("KEY is a public key, or a file that exists and contains one.")
                };
                *fingerprint = NamedHolder::parse(key).map_err(invalid)?.fingerprint();
            }
        }
        Ok(holders)
    }

    /// The name of a named holder.
    pub(crate) fn name(&self) -> &str {
        self.key.split('=').next().unwrap_or_default()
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
            text.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n")
        }
        Err(_) => STANDARD.encode(&bytes),
    })
}
