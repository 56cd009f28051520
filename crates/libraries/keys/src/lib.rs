//! Asymmetric keys for secrets engines: generate, parse, sign and verify. Also the messages of OCSP.
//!
//! RSA, ECDSA and ML-DSA signatures use randomness of the cryptographic library, so they differ each time. Ed25519 keys
//! and ECDSA keys are generated from the caller's randomness.

pub mod der;
mod hash;
mod key_type;
mod ml_dsa;
mod module;
pub mod ocsp;
mod pem;
mod private;
mod public;
mod raw_rsa;

pub use hash::Hash;
pub use key_type::{KeyType, RsaPadding, Scheme};
pub use ml_dsa::{MlDsaKey, MlDsaType};
pub use module::{KeyModules, ModuleAnswer, ModuleError, ModuleRequest, ModuleTask, NoModules};
pub use pem::{
    PemBlock, PemError, PemKind, check_ca_pem, check_client_pem, pem, pem_block, pem_blocks,
    pem_normalized,
};
pub use private::PrivateKey;
pub use public::PublicKey;

/// Why an operation with a key failed. Contains nothing of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The key cannot be parsed, or it is of an unsupported type or size.
    #[error("not a valid key of a supported type")]
    InvalidKey,
    /// The key's type does not support the operation.
    #[error("the key's type does not support this operation")]
    Unsupported,
    /// The key cannot be used with the hash, padding or salt length.
    #[error("the key's type does not support this hash, padding or salt length")]
    UnsupportedScheme,
    /// A hashed message does not have the length of the hash.
    #[error("the length of the hashed input is not that of the hash algorithm")]
    HashLength,
    /// The ciphertext is wrong, or the plaintext is too long for the key.
    #[error("the input cannot be encrypted or decrypted with this key")]
    Cipher,
    /// The cryptographic library failed.
    #[error("the cryptographic library failed")]
    Library,
}
