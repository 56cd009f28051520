//! How PKI and transit use managed keys, whose private halves are in HSMs.

use crate::support::fields::{public, refused};
use holdfast_contract::{Context, Field, FieldKind, Refusal};
use holdfast_keys::{Hash, ModuleTask, PublicKey, Scheme};

/// The name of a managed key in requests to engines.
pub(crate) const MANAGED_KEY_NAME: Field = public(
    "managed_key_name",
    FieldKind::Name,
    "Name of a managed key in an HSM. See `sys/managed-keys`.",
);
pub(crate) const MANAGED_KEY_ID: Field =
    refused("managed_key_id", FieldKind::Text, "Use `managed_key_name`.");

/// A managed key that the mount may use.
pub(crate) struct ManagedKeyHandle {
    name: String,
    pub(crate) public: PublicKey,
    /// The hash with which the module decrypts RSA-OAEP; `None` if it does not decrypt with this key.
    pub(crate) oaep: Option<Hash>,
}

pub(crate) fn find(ctx: &mut Context<'_>, name: &str) -> Result<ManagedKeyHandle, Refusal> {
    let (public, oaep) = ctx.host().managed_key(name)?;
    let name = name.to_owned();
    Ok(ManagedKeyHandle { name, public, oaep })
}

/// Like [`find`], for a key that the mount already uses.
pub(crate) fn find_same(
    ctx: &mut Context<'_>,
    name: &str,
    public: &PublicKey,
) -> Result<ManagedKeyHandle, Refusal> {
    let found = find(ctx, name)?;
    if found.public == *public {
        return Ok(found);
    }
    let text = "the managed key was deleted, and another one has its name now";
    Err(Refusal::Invalid(text.to_owned()))
}

impl ManagedKeyHandle {
    /// The task to sign a message.
    pub(crate) fn to_sign(
        &self,
        scheme: Scheme,
        message: &[u8],
    ) -> Result<(String, ModuleTask), Refusal> {
        let task = self
            .public
            .sign_task(scheme, message)
            .map_err(|why| Refusal::Invalid(why.to_string()))?;
        Ok((self.name.clone(), task))
    }

    /// The task to decrypt what was encrypted with the public key and [`Self::oaep`].
    pub(crate) fn to_decrypt(&self, ciphertext: &[u8]) -> Result<(String, ModuleTask), Refusal> {
        let text = "the hardware security module does not decrypt with this key";
        let hash = self.oaep.ok_or_else(|| Refusal::Invalid(text.to_owned()))?;
        // The module would be busy with a longer one, and keep others waiting.
        let bits = self.public.key_type().rsa_bits();
        if bits != Some(ciphertext.len() * 8) {
            let text = "the ciphertext does not have the length of the key";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        let ciphertext = ciphertext.to_vec();
        Ok((self.name.clone(), ModuleTask::Decrypt { hash, ciphertext }))
    }
}
