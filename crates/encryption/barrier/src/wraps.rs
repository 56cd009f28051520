//! How the root key is stored for each seal: for the shares, and for every automatic seal.
//!
//! The seal key unwraps the root key. The root key does not unwrap the seal key, only a [`Recipient`] for it: enough to encrypt
//! the next root key for this seal, and not to decrypt it. So a former root key does not open the present one.

use crate::environment::Entropy;
use crate::seal::SealConfig;
use holdfast_crypto::{Recipient, UnwrapError, unwrap_bytes, wrap_bytes, wrap_key};
use holdfast_memory::SecretKey;

/// What is stored for one seal.
pub(crate) struct Wraps {
    /// The root key, for the seal key.
    pub(crate) root: Vec<u8>,
    /// The recipient, under the root key.
    pub(crate) recipient: Vec<u8>,
}

impl Wraps {
    /// For a seal key that is known. `config` is the configuration that will be stored.
    pub(crate) fn new(
        config: &SealConfig,
        root_key: &SecretKey,
        seal_key: &SecretKey,
        entropy: &mut Entropy<'_>,
    ) -> Self {
        let recipient = Recipient::of(seal_key).to_bytes();
        let context = config.seal_key_context();
        Self {
            root: wrap_key(seal_key, &config.root_context(), root_key, entropy),
            recipient: wrap_bytes(root_key, &context, &recipient, entropy),
        }
    }

    /// For a new root key, without the seal key. `old` is the configuration before, with its root key, and `recipient` what it
    /// has for this seal.
    pub(crate) fn renewed(
        (old, old_root): (&SealConfig, &SecretKey),
        recipient: &[u8],
        (new, new_root): (&SealConfig, &SecretKey),
        entropy: &mut Entropy<'_>,
    ) -> Result<Self, UnwrapError> {
        let stored = unwrap_bytes(old_root, &old.seal_key_context(), recipient)?;
        let recipient = Recipient::from_bytes(&stored).ok_or(UnwrapError::Corrupt)?;
        let context = new.seal_key_context();
        Ok(Self {
            root: recipient.wrap(&new.root_context(), new_root.expose(), entropy)?,
            recipient: wrap_bytes(new_root, &context, &recipient.to_bytes(), entropy),
        })
    }
}
