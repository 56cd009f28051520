//! PGP public keys.
//!
//! The library checks signatures. Which of a key's parts is in force is decided here: the newest valid signature of the owner
//! counts, as in GnuPG.

use crate::{EncryptError, RecipientError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pgp::composed::{Deserializable, MessageBuilder, SignedPublicKey, SignedPublicSubKey};
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use pgp::packet::{PublicKey, PublicSubkey, Signature, SignatureType};
use pgp::types::{KeyDetails, Tag, Timestamp};
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;

/// A PGP key with the part of it that encrypts.
pub(crate) struct PgpKey {
    fingerprint: String,
    part: Part,
}

enum Part {
    Primary(PublicKey),
    Subkey(PublicSubkey),
}

impl PgpKey {
    pub(crate) fn parse(text: &str) -> Result<Self, RecipientError> {
        let key = read(text)?;
        Ok(Self {
            fingerprint: format!("{:x}", key.primary_key.fingerprint()),
            part: part_to_encrypt_to(key, Timestamp::now())?,
        })
    }

    pub(crate) fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    pub(crate) fn encrypt(&self, plaintext: &[u8]) -> Result<Vec<u8>, EncryptError> {
        // Version 1 of the encrypted container, because GnuPG 2.2 cannot read version 2.
        let mut message = MessageBuilder::from_reader("", plaintext)
            .seipd_v1(&mut UnwrapErr(SysRng), SymmetricKeyAlgorithm::AES256);
        let added = match &self.part {
            Part::Primary(key) => message.encrypt_to_key(&mut UnwrapErr(SysRng), key).map(|_| ()),
            Part::Subkey(key) => message.encrypt_to_key(&mut UnwrapErr(SysRng), key).map(|_| ()),
        };
        added.and_then(|()| message.to_vec(&mut UnwrapErr(SysRng))).map_err(|_| EncryptError)
    }
}

fn read(text: &str) -> Result<SignedPublicKey, RecipientError> {
    if text.starts_with("-----BEGIN PGP PRIVATE KEY") {
        return Err(RecipientError::Private);
    }
    let bytes = if text.starts_with("-----BEGIN") {
        text.as_bytes().to_vec()
    } else {
        let text: String = text.split_ascii_whitespace().collect();
        STANDARD.decode(text).map_err(|_| RecipientError::Unknown)?
    };
    let (mut keys, _) =
        SignedPublicKey::from_reader_many(bytes.as_slice()).map_err(|_| RecipientError::Unknown)?;
    let key = keys.next().and_then(Result::ok).ok_or(RecipientError::Unknown)?;
    match keys.next() {
        Some(_) => Err(RecipientError::Several),
        None => Ok(key),
    }
}

fn part_to_encrypt_to(key: SignedPublicKey, now: Timestamp) -> Result<Part, RecipientError> {
    let primary = &key.primary_key;
    let mut revocations = key.details.revocation_signatures.iter();
    if revocations.any(|signature| signature.verify_key(primary).is_ok()) {
        return Err(RecipientError::Revoked);
    }
    let own = own_signature(&key).ok_or(RecipientError::CannotEncrypt)?;
    if has_expired(primary.created_at(), own, now) {
        return Err(RecipientError::Expired);
    }
    let primary_encrypts = primary.algorithm().can_encrypt() && may_encrypt(own);
    let subkeys = key.public_subkeys.iter();
    let newest = subkeys
        .filter(|subkey| subkey_encrypts(primary, subkey, now))
        .max_by_key(|subkey| subkey.key.created_at().as_secs());
    match newest {
        Some(subkey) => Ok(Part::Subkey(subkey.key.clone())),
        None if primary_encrypts => Ok(Part::Primary(key.primary_key)),
        None => Err(RecipientError::CannotEncrypt),
    }
}

/// The newest signature by which the owner states the key's properties.
fn own_signature(key: &SignedPublicKey) -> Option<&Signature> {
    let primary = &key.primary_key;
    let direct = key
        .details
        .direct_signatures
        .iter()
        .filter(|signature| signature.verify_key(primary).is_ok());
    let users = key.details.users.iter().flat_map(|user| {
        user.signatures.iter().filter(|signature| {
            signature.typ() != Some(SignatureType::CertRevocation)
                && signature.verify_certification(primary, Tag::UserId, &user.id).is_ok()
        })
    });
    direct.chain(users).max_by_key(|signature| time_of(signature))
}

fn subkey_encrypts(primary: &PublicKey, subkey: &SignedPublicSubKey, now: Timestamp) -> bool {
    let signatures = subkey.signatures.iter();
    let valid: Vec<&Signature> = signatures
        .filter(|signature| signature.verify_subkey_binding(primary, &subkey.key).is_ok())
        .collect();
    let of_type = |typ| valid.iter().filter(move |signature| signature.typ() == Some(typ));
    let binding = of_type(SignatureType::SubkeyBinding).max_by_key(|signature| time_of(signature));
    subkey.key.algorithm().can_encrypt()
        && of_type(SignatureType::SubkeyRevocation).next().is_none()
        && binding.is_some_and(|binding| {
            may_encrypt(binding) && !has_expired(subkey.key.created_at(), binding, now)
        })
}

fn time_of(signature: &Signature) -> u32 {
    signature.created().map_or(0, Timestamp::as_secs)
}

fn may_encrypt(signature: &Signature) -> bool {
    let flags = signature.key_flags();
    flags.encrypt_comms() || flags.encrypt_storage()
}

fn has_expired(created: Timestamp, signature: &Signature, now: Timestamp) -> bool {
    let lifetime = signature.key_expiration_time().and_then(|lifetime| lifetime.as_secs());
    lifetime.is_some_and(|lifetime| created.as_secs().saturating_add(lifetime) <= now.as_secs())
}
