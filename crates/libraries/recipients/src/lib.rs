//! Encrypts shares and tokens to people, so that only their holders ever see them.
//!
//! A [`Recipient`] is a PGP public key, or an age recipient (`age1…`). A [`HolderKey`] is the private half of an age
//! recipient, so holders can also decrypt with `age` itself. The crate is separate because the PGP library brings the former
//! generation of the RustCrypto crates. With them, the server only verifies signatures and encrypts.
//!
//! # Caller contract
//! 1. Parsing a PGP key verifies signatures, which takes milliseconds. Authenticate the caller first and limit the number of
//!    keys (see [`RECIPIENTS_MAX`]).
//! 2. Encrypt before committing what is encrypted: a key without a recipient must not come into use.

#![warn(missing_docs)]

mod age;
mod bech32;
mod named_holder;
mod openpgp;
mod passphrase;
mod recipient;

pub use age::{HolderKey, HolderKeyError, OpenError};
pub use named_holder::{NamedHolder, NamedHolderError};
pub use passphrase::{dearmor, decrypt_with_passphrase, encrypt_with_passphrase};
pub use recipient::{EncryptError, Recipient, RecipientError};

/// Maximum number of PGP keys or age recipients per request.
pub const RECIPIENTS_MAX: usize = 32;
/// Maximum size of a PGP key or age recipient in bytes.
pub const RECIPIENT_BYTES_MAX: usize = 64 * 1024;
/// Maximum size in bytes of a share or token that is encrypted to a PGP key or age recipient.
pub const PLAINTEXT_BYTES_MAX: usize = 4 * 1024;
