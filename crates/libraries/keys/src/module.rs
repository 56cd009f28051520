//! Private keys that stay in hardware security modules.
//!
//! A module only signs hashes and decrypts. The rest needs no module: hashing, encrypting, and checking signatures with the
//! public key.

use crate::{Hash, KeyError, KeyType, PublicKey, RsaPadding, Scheme};
use serde::{Deserialize, Serialize};
use std::pin::Pin;
use zeroize::Zeroizing;

/// A task for a module.
#[derive(Clone, PartialEq, Eq)]
pub struct ModuleRequest {
    /// Name of the module in the node's configuration.
    pub module: String,
    /// Label of the key pair.
    pub label: String,
    /// What to do.
    pub task: ModuleTask,
    /// Whether anyone can cause it, without a token. Modules accept only few of these at once, so that others get their turn.
    pub open: bool,
}

/// What a module does with a key pair.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ModuleTask {
    /// Returns the public key as `SubjectPublicKeyInfo`.
    PublicKey,
    /// The same, but first generates the key pair if there is none with this label.
    Generate(KeyType),
    /// Signs a hash. ECDSA signatures are encoded as ASN.1.
    Sign {
        /// The type of the key.
        key_type: KeyType,
        /// How to sign.
        scheme: Scheme,
        /// The hash.
        digest: Vec<u8>,
    },
    /// Decrypts with RSA-OAEP, with the same hash for the mask and an empty label.
    Decrypt {
        /// The hash function.
        hash: Hash,
        /// What to decrypt.
        ciphertext: Vec<u8>,
    },
}

/// Why a module did not do a task. The text is for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ModuleError {
    /// The module works, but cannot do this.
    #[error("{0}")]
    Refused(String),
    /// The module has no such key pair, or several.
    #[error("{0}")]
    Missing(String),
    /// It cannot be used on this node.
    #[error("{0}")]
    Unavailable(String),
    /// It has too many tasks.
    #[error("the hardware security module is busy; try again")]
    Busy,
}

/// The answer of a module.
pub type ModuleAnswer<'a> =
    Pin<Box<dyn Future<Output = Result<Zeroizing<Vec<u8>>, ModuleError>> + Send + 'a>>;

/// The hardware security modules that a node can use.
pub trait KeyModules: Send + Sync {
    /// Lets a module do a task. Answers within a limited time.
    fn ask<'a>(&'a self, request: &'a ModuleRequest) -> ModuleAnswer<'a>;
}

/// The modules of a node that has none.
#[derive(Clone, Copy, Debug)]
pub struct NoModules;

impl KeyModules for NoModules {
    fn ask<'a>(&'a self, _: &'a ModuleRequest) -> ModuleAnswer<'a> {
        Box::pin(async { Err(ModuleError::not_configured()) })
    }
}

impl ModuleError {
    /// The node has no module with the name in the request.
    #[must_use]
    pub fn not_configured() -> Self {
        let text = "this node does not have the hardware security module of the key: its configuration needs a [[seal]] section with type = \"pkcs11\" whose name is the `library` of the managed key";
        Self::Unavailable(text.to_owned())
    }
}

impl PublicKey {
    /// The task to sign a message with the private key that belongs to this one.
    ///
    /// # Errors
    /// When the key does not support the scheme, or the length of a hashed message is wrong.
    pub fn sign_task(&self, scheme: Scheme, message: &[u8]) -> Result<ModuleTask, KeyError> {
        let key_type = self.key_type();
        if key_type == KeyType::Ed25519 {
            return Err(KeyError::Unsupported);
        }
        let digest = if scheme.prehashed { message.to_vec() } else { scheme.hash.digest(message) };
        if digest.len() != scheme.hash.length() {
            return Err(KeyError::HashLength);
        }
        if key_type.rsa_bits().is_some() {
            crate::private::rsa_padding(key_type, scheme)?;
            // Neither modules nor the check of their signatures support the others.
            let sha2 = [Hash::Sha224, Hash::Sha256, Hash::Sha384, Hash::Sha512];
            let old = scheme.hash == Hash::Sha1 && scheme.padding == RsaPadding::Pkcs1v15;
            if !old && !sha2.contains(&scheme.hash) {
                return Err(KeyError::UnsupportedScheme);
            }
        }
        let scheme = Scheme { prehashed: true, ..scheme };
        Ok(ModuleTask::Sign { key_type, scheme, digest })
    }
}
