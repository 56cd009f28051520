//! Encryption of records.
//!
//! ```text
//! header (46) ‖ XChaCha20-Poly1305(length (4, big endian) ‖ plaintext ‖ zeros)
//! associated data = "holdfast/rec/v1" ‖ header[0..22] ‖ cluster (16) ‖ namespace (16) ‖ class (2) ‖ length of key (4) ‖ key
//! ```
//! The associated data contains the stored key and the header, so a record cannot be decrypted under another name,
//! namespace, class or cluster, or with another term or transaction in its header.

use crate::padding::padded_len;
use chacha20poly1305::aead::AeadInOut;
use chacha20poly1305::{KeyInit, Tag, XChaCha20Poly1305};
use holdfast_memory::SecretKey;
use holdfast_types::limits::{KEY_BYTES_MAX, RECORD_PLAINTEXT_BYTES_MAX};
use holdfast_types::{
    Class, ClusterId, NamespaceId, RECORD_HEADER_LEN, RecordHeader, RecordHeaderError, Suite,
    TxnHash,
};
use rand_core::CryptoRng;
use zeroize::{Zeroize, Zeroizing};

const DOMAIN: &[u8] = b"holdfast/rec/v1";
/// The header without the nonce, which the cipher authenticates itself.
const BOUND_HEADER_LEN: usize = 22;
const LENGTH_LEN: usize = 4;
const TAG_LEN: usize = 16;

/// The location of a record. It can be decrypted only there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordContext<'a> {
    /// The cluster.
    pub cluster: ClusterId,
    /// The namespace.
    pub namespace: NamespaceId,
    /// The record's class.
    pub class: Class,
    /// The complete stored key.
    pub key: &'a [u8],
}

/// Why a record cannot be encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptError {
    /// The plaintext is longer than [`RECORD_PLAINTEXT_BYTES_MAX`].
    #[error("the plaintext is too long for a record")]
    PlaintextTooLong,
    /// The stored key is longer than [`KEY_BYTES_MAX`].
    #[error("the record's key is too long")]
    KeyTooLong,
}

/// Why a record cannot be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    /// The header is invalid.
    #[error(transparent)]
    Header(#[from] RecordHeaderError),
    /// The record was encrypted with another key or for another location, or was modified.
    #[error("the record cannot be decrypted at this location")]
    NotAuthentic,
    /// Authentic, but its content is not correctly padded.
    #[error("the record's content is malformed")]
    Malformed,
}

/// Encrypts a plaintext of at most [`RECORD_PLAINTEXT_BYTES_MAX`] bytes.
///
/// `term` is the term that `key` was derived from. `txn` is the hash of the transaction that writes the record.
///
/// # Errors
/// If the plaintext or the stored key is too long.
pub fn encrypt_record<R: CryptoRng>(
    key: &SecretKey,
    context: &RecordContext<'_>,
    term: u32,
    txn: TxnHash,
    plaintext: &[u8],
    rng: &mut R,
) -> Result<Vec<u8>, EncryptError> {
    if plaintext.len() > RECORD_PLAINTEXT_BYTES_MAX {
        return Err(EncryptError::PlaintextTooLong);
    }
    if context.key.len() > KEY_BYTES_MAX {
        return Err(EncryptError::KeyTooLong);
    }
    let mut nonce = [0; 24];
    rng.fill_bytes(&mut nonce);
    let suite = Suite::XChaCha20Poly1305;
    let header = RecordHeader { suite, term, txn, nonce }.to_bytes();
    let length = u32::try_from(plaintext.len()).map_err(|_| EncryptError::PlaintextTooLong)?;

    // Allocated at full size: the plaintext is encrypted in place, and no reallocation leaves a copy.
    let inner = padded_len(LENGTH_LEN + plaintext.len());
    let mut record = Vec::with_capacity(RECORD_HEADER_LEN + inner + TAG_LEN);
    record.extend_from_slice(&header);
    record.extend_from_slice(&length.to_be_bytes());
    record.extend_from_slice(plaintext);
    record.resize(RECORD_HEADER_LEN + inner, 0);
    let aad = associated_data(&header, context);
    let cipher = XChaCha20Poly1305::new(key.expose().into());
    let tag = cipher.encrypt_inout_detached(
        &nonce.into(),
        &aad,
        (&mut record[RECORD_HEADER_LEN..]).into(),
    );
    let Ok(tag) = tag else {
        record.zeroize();
        return Err(EncryptError::PlaintextTooLong);
    };
    record.extend_from_slice(&tag);
    Ok(record)
}

/// Decrypts a record. `key` must belong to its namespace and to the term in its header.
///
/// # Errors
/// If it is not a record, or was not encrypted with this key for this location.
pub fn decrypt_record(
    key: &SecretKey,
    context: &RecordContext<'_>,
    record: &[u8],
) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
    let header = RecordHeader::parse(record)?;
    let body = record.get(RECORD_HEADER_LEN..).ok_or(DecryptError::Malformed)?;
    let (ciphertext, tag) = body.split_last_chunk::<TAG_LEN>().ok_or(DecryptError::Malformed)?;
    let mut plaintext = Zeroizing::new(ciphertext.to_vec());
    let aad = associated_data(&header.to_bytes(), context);
    XChaCha20Poly1305::new(key.expose().into())
        .decrypt_inout_detached(
            &header.nonce.into(),
            &aad,
            plaintext.as_mut_slice().into(),
            &Tag::from(*tag),
        )
        .map_err(|_| DecryptError::NotAuthentic)?;
    strip_padding(&mut plaintext)?;
    Ok(plaintext)
}

/// Removes the length prefix and the padding.
fn strip_padding(plaintext: &mut Zeroizing<Vec<u8>>) -> Result<(), DecryptError> {
    let (length, _) = plaintext.split_first_chunk::<LENGTH_LEN>().ok_or(DecryptError::Malformed)?;
    let length =
        usize::try_from(u32::from_be_bytes(*length)).map_err(|_| DecryptError::Malformed)?;
    if length > RECORD_PLAINTEXT_BYTES_MAX || padded_len(LENGTH_LEN + length) != plaintext.len() {
        return Err(DecryptError::Malformed);
    }
    plaintext.copy_within(LENGTH_LEN..LENGTH_LEN + length, 0);
    plaintext.truncate(length);
    Ok(())
}

/// Unambiguous: all parts have a fixed length except the last, which is preceded by its length.
fn associated_data(header: &[u8; RECORD_HEADER_LEN], context: &RecordContext<'_>) -> Vec<u8> {
    let mut aad = Vec::with_capacity(DOMAIN.len() + 64 + context.key.len());
    aad.extend_from_slice(DOMAIN);
    aad.extend_from_slice(&header[..BOUND_HEADER_LEN]);
    aad.extend_from_slice(&context.cluster.0);
    aad.extend_from_slice(&context.namespace.0);
    aad.extend_from_slice(&(context.class as u16).to_be_bytes());
    // Keys are much shorter than 4 GiB. For a longer one decryption fails, because no record was encrypted with this
    // length.
    let length = u32::try_from(context.key.len()).unwrap_or(u32::MAX);
    aad.extend_from_slice(&length.to_be_bytes());
    aad.extend_from_slice(context.key);
    aad
}

#[cfg(test)]
mod tests;
