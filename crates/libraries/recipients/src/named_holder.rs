//! Named key holders as text: `NAME=KEY`, or `NAME=passkey:age1…,recovery:age1…`.

use crate::{HolderKey, Recipient, RecipientError};
use sha2::{Digest, Sha256};

/// Maximum length of a key holder's name in characters.
const NAME_CHARACTERS_MAX: usize = 64;
/// Maximum number of keys of one key holder.
const KEYS_MAX: usize = 4;

/// A key holder's name and public keys.
pub struct NamedHolder {
    /// The name.
    pub name: String,
    /// Each key with its kind: `passkey`, `recovery`, `file` or `pgp`. At least one is not a passkey.
    pub keys: Vec<(&'static str, Recipient)>,
}

/// Why a text does not describe a holder. Does not contain the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NamedHolderError {
    /// There is no `=`.
    #[error("must have the form NAME=KEY")]
    Form,
    /// The name cannot be shown safely.
    #[error("must have a name of 1 to {NAME_CHARACTERS_MAX} visible characters")]
    Name,
    /// A key is not usable.
    #[error("has a key that {0}")]
    Key(#[from] RecipientError),
    /// Too many keys.
    #[error("has more than {KEYS_MAX} keys")]
    TooManyKeys,
    /// A passkey depends on a host name and a certificate, which a disaster can take.
    #[error("has a passkey but no recovery key; copy the whole line from the enrollment")]
    NoRecoveryKey,
}

impl NamedHolder {
    /// Parses a holder with one PGP key, or with age recipients that commas separate.
    pub fn parse(text: &str) -> Result<Self, NamedHolderError> {
        let (name, keys) = text.split_once('=').ok_or(NamedHolderError::Form)?;
        let (name, keys) = (name.trim(), keys.trim());
        // These are invisible, or change the direction of the text around them.
        let hides = |one| matches!(one, '\u{200b}' | '\u{200e}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}');
        if !(1..=NAME_CHARACTERS_MAX).contains(&name.chars().count())
            || name.chars().any(|one| one.is_control() || hides(one))
            || HolderKey::looks_like(name)
        {
            return Err(NamedHolderError::Name);
        }
        let is_armored = keys.starts_with('-');
        let keys: Vec<&str> = keys.split(|one| one == ',' && !is_armored).collect();
        if keys.len() > KEYS_MAX {
            return Err(NamedHolderError::TooManyKeys);
        }
        let keys: Vec<_> = keys.into_iter().map(key).collect::<Result<_, _>>()?;
        if keys.iter().all(|(kind, _)| *kind == "passkey") {
            return Err(NamedHolderError::NoRecoveryKey);
        }
        let name = name.to_owned();
        Ok(Self { name, keys })
    }

    /// Covers the name and the keys, and reveals neither: half of the SHA-256 of `NAME=KIND:KEY,KIND:KEY`, in hexadecimal.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let shown = |(kind, key): &(&str, Recipient)| format!("{kind}:{}", key.fingerprint());
        let keys: Vec<String> = self.keys.iter().map(shown).collect();
        hex::encode(&Sha256::digest(format!("{}={}", self.name, keys.join(",")))[..16])
    }
}

fn key(text: &str) -> Result<(&'static str, Recipient), RecipientError> {
    let labelled = |kind| Some((kind, text.trim().strip_prefix(kind)?.strip_prefix(':')?));
    let mut kinds = ["passkey", "recovery", "file"].into_iter();
    let (kind, text) = kinds.find_map(labelled).unwrap_or(("file", text));
    let key = Recipient::parse(text)?;
    Ok((key.x25519().map_or("pgp", |_| kind), key))
}
