//! People to whom shares and tokens are encrypted.

use crate::age::{self, HolderKey};
use crate::openpgp;
use crate::{PLAINTEXT_BYTES_MAX, RECIPIENT_BYTES_MAX};

/// Somebody who can decrypt what is encrypted to them.
pub struct Recipient(pub(crate) Kind);

pub(crate) enum Kind {
    Pgp(Box<openpgp::PgpKey>),
    Age(age::PublicKey),
}

/// Why a text is not a recipient. Does not contain the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecipientError {
    /// Longer than [`RECIPIENT_BYTES_MAX`].
    #[error("is longer than 64 KiB")]
    TooLong,
    /// A private key.
    #[error("is a private key; give the public one")]
    Private,
    /// Neither form.
    #[error("is neither a PGP public key (in base64 or armoured) nor an age recipient (age1…)")]
    Unknown,
    /// Only one key is expected.
    #[error("contains several PGP keys; give one for each share")]
    Several,
    /// The PGP key was revoked.
    #[error("is a PGP key that was revoked")]
    Revoked,
    /// The PGP key has expired.
    #[error("is a PGP key that has expired")]
    Expired,
    /// Only for signatures, or of an unsupported algorithm.
    #[error("is a PGP key without a valid subkey for encryption by RSA or ECDH")]
    CannotEncrypt,
}

/// Why nothing was encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the data cannot be encrypted to this recipient")]
pub struct EncryptError;

impl Recipient {
    /// Parses an age recipient, or a PGP public key in base64 or armoured. Ignores surrounding whitespace.
    ///
    /// # Errors
    /// If the text is no recipient, or nothing can be encrypted to it now.
    pub fn parse(text: &str) -> Result<Self, RecipientError> {
        let text = text.trim();
        if text.len() > RECIPIENT_BYTES_MAX {
            return Err(RecipientError::TooLong);
        }
        if HolderKey::looks_like(text) {
            return Err(RecipientError::Private);
        }
        let kind = match age::PublicKey::parse(text) {
            Some(key) => Kind::Age(key),
            None => Kind::Pgp(Box::new(openpgp::PgpKey::parse(text)?)),
        };
        let recipient = Self(kind);
        // Some algorithms and curves fail only when they are used.
        match recipient.encrypt(b"test") {
            Ok(_) => Ok(recipient),
            Err(EncryptError) => Err(RecipientError::CannotEncrypt),
        }
    }

    /// Identifies the recipient: the PGP fingerprint in hexadecimal, or the age recipient itself. Public.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        match &self.0 {
            Kind::Pgp(key) => key.fingerprint().to_owned(),
            Kind::Age(key) => key.to_text(),
        }
    }

    /// The X25519 public key of an age recipient.
    #[must_use]
    pub const fn x25519(&self) -> Option<[u8; 32]> {
        match &self.0 {
            Kind::Pgp(_) => None,
            Kind::Age(key) => Some(key.0),
        }
    }

    /// Encrypts up to [`PLAINTEXT_BYTES_MAX`] bytes. The result is a binary OpenPGP message or a binary age file.
    pub fn encrypt(&self, plaintext: &[u8]) -> Result<Vec<u8>, EncryptError> {
        if plaintext.len() > PLAINTEXT_BYTES_MAX {
            return Err(EncryptError);
        }
        match &self.0 {
            Kind::Pgp(key) => key.encrypt(plaintext),
            Kind::Age(key) => key.encrypt(plaintext),
        }
    }
}
