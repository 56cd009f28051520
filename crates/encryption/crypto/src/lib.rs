//! Encryption of records and names, the key ring, and Shamir shares.
//!
//! All functions depend only on their arguments: there is no clock, no IO, and callers pass the random number
//! generator. Keys are [`SecretKey`](holdfast_memory::SecretKey)s in locked memory. Plaintext is returned in buffers
//! that are wiped when dropped.
//!
//! # Caller contract
//! 1. Pass the operating system's generator, and end the process if it fails.
//! 2. To decrypt a record, use the term in its header: `record_key(header.term, namespace, seed)`.
//! 3. Retire a term only after a full scan found no record that uses it: [`Keyring::retire`] erases its key.
//! 4. [`combine`] returns a key for any shares, even wrong ones. Check each share with [`ShareSet::check`] before,
//!    and the key with [`unwrap_key`] after.

#![warn(missing_docs)]

mod audit_key;
mod codec;
mod gf256;
mod holder;
mod keyring;
mod name;
mod node_key;
mod padding;
mod recipient;
mod record;
mod ring_key;
mod shamir;
mod share;
mod share_set;
#[cfg(test)]
mod test_rng;
mod wrap;

pub use audit_key::AuditKey;
pub use holder::{HolderContext, HolderMessageError, custody_key, holder_public_key};
pub use keyring::{Keyring, RecordKeyError, RetireError, RotateError};
pub use name::{NameCipher, NameError, ParentIv};
pub use node_key::{NodeKey, NodeKeyError, NodeMessage, encrypt_to_node};
pub use recipient::Recipient;
pub use record::{DecryptError, EncryptError, RecordContext, decrypt_record, encrypt_record};
pub use ring_key::{KEYRING_BYTES_MAX, KeyringDecodeError, TermInfo, TermState};
pub use shamir::{CombineError, SplitError, combine, split};
pub use share::{Share, ShareTextError, without_label};
pub use share_set::{ShareCheck, ShareSet};
pub use wrap::{UnwrapError, WrapContext, unwrap_bytes, unwrap_key, wrap_bytes, wrap_key};
