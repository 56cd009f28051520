//! Stored keys. The settings of a key are one record, and each version is another one, so a key can have any number of
//! versions. Using a key writes nothing.

use super::cipher::Cipher;
use hkdf::Hkdf;
use holdfast_contract::storage::Collection;
use holdfast_contract::{Appended, Context, FormatGate, MountName, Refusal, Stored};
use holdfast_keys::{Hash, KeyType, MlDsaKey, MlDsaType, PrivateKey, PublicKey};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use std::sync::Arc;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

/// Maximum size of a transit key name in bytes.
const NAME_BYTES_MAX: usize = 256;

/// Bytes that are erased when they are dropped.
#[derive(Clone, Default, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
pub(super) struct Secret(pub(super) Vec<u8>);

/// What a key is for. The order of the variants is part of the storage format.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Algorithm {
    Symmetric(Cipher),
    Hmac,
    Asymmetric(KeyType),
    MlDsa(MlDsaType),
    /// The key is in a hardware security module.
    Managed(KeyType),
}

impl Algorithm {
    /// Finds a type by its name in Vault's API. `parameters` is the parameter set of ML-DSA.
    pub(super) fn parse(name: &str, parameters: &str) -> Option<Self> {
        Some(match name {
            "" | "aes256-gcm96" => Self::Symmetric(Cipher::Aes256Gcm),
            "aes128-gcm96" => Self::Symmetric(Cipher::Aes128Gcm),
            "chacha20-poly1305" => Self::Symmetric(Cipher::ChaCha20Poly1305),
            "xchacha20-poly1305" => Self::Symmetric(Cipher::XChaCha20Poly1305),
            "hmac" => Self::Hmac,
            "ml-dsa" => Self::MlDsa(match parameters {
                "44" => MlDsaType::MlDsa44,
                "" | "65" => MlDsaType::MlDsa65,
                "87" => MlDsaType::MlDsa87,
                _ => return None,
            }),
            _ => Self::Asymmetric(KeyType::from_name(name)?),
        })
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Symmetric(Cipher::Aes256Gcm) => "aes256-gcm96",
            Self::Symmetric(Cipher::Aes128Gcm) => "aes128-gcm96",
            Self::Symmetric(Cipher::ChaCha20Poly1305) => "chacha20-poly1305",
            Self::Symmetric(Cipher::XChaCha20Poly1305) => "xchacha20-poly1305",
            Self::Hmac => "hmac",
            Self::Asymmetric(key_type) => key_type.name(),
            Self::MlDsa(_) => "ml-dsa",
            Self::Managed(_) => super::managed_key::TYPE,
        }
    }

    /// The parameter set of ML-DSA.
    pub(super) const fn parameters(self) -> Option<&'static str> {
        match self {
            Self::MlDsa(MlDsaType::MlDsa44) => Some("44"),
            Self::MlDsa(MlDsaType::MlDsa65) => Some("65"),
            Self::MlDsa(MlDsaType::MlDsa87) => Some("87"),
            _ => None,
        }
    }

    pub(super) const fn encrypts(self) -> bool {
        match self {
            Self::Symmetric(_) => true,
            Self::Asymmetric(key_type) | Self::Managed(key_type) => key_type.rsa_bits().is_some(),
            Self::Hmac | Self::MlDsa(_) => false,
        }
    }

    pub(super) const fn signs(self) -> bool {
        matches!(self, Self::Asymmetric(_) | Self::MlDsa(_) | Self::Managed(_))
    }

    pub(super) const fn derives(self) -> bool {
        matches!(self, Self::Symmetric(_) | Self::Asymmetric(KeyType::Ed25519))
    }
}

/// When something happened to a key, and its latest version then.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Event {
    /// A date, because backups carry it to other clusters.
    pub(super) at_ms: u64,
    pub(super) version: u32,
}

/// The settings of a key. Versions start at 1.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Key {
    pub(super) algorithm: Algorithm,
    /// Each context has its own key, which is derived from the stored one.
    pub(super) derived: bool,
    /// Equal plaintexts with equal contexts have equal ciphertexts.
    pub(super) convergent: bool,
    pub(super) exportable: bool,
    pub(super) allow_backup: bool,
    pub(super) deletion_allowed: bool,
    pub(super) soft_deleted: bool,
    pub(super) imported: bool,
    /// Whether a key that was imported may be rotated.
    pub(super) allow_rotation: bool,
    /// The length of an HMAC key in bytes.
    pub(super) key_size: u32,
    pub(super) latest: u32,
    /// The lowest version that `trim` left, 0 if it never ran.
    pub(super) min_available: u32,
    pub(super) min_decryption: u32,
    /// 0 for the latest version.
    pub(super) min_encryption: u32,
    /// There are no records of versions below this one.
    pub(super) oldest: u32,
    /// The time between automatic rotations, 0 for none.
    pub(super) auto_rotate_s: u64,
    /// The time of the next automatic rotation, 0 for none.
    pub(super) rotate_at_ms: u64,
    pub(super) backup: Option<Event>,
    pub(super) restore: Option<Event>,
    /// Keys are derived in counter mode (NIST SP 800-108), as by Vault's first releases.
    pub(super) counter_kdf: bool,
    /// The versions up to this one use version 2 of Vault's convergent encryption, whose nonce does not depend on the
    /// key. Only keys from Vault have such versions.
    pub(super) convergent_2_until: u32,
}

impl Stored for Key {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::VAULT_MIGRATION,
        members: &["counter_kdf", "convergent_2_until"],
    }];
}

impl Key {
    pub(super) const fn new(algorithm: Algorithm) -> Self {
        Self {
            algorithm,
            derived: false,
            convergent: false,
            exportable: false,
            allow_backup: false,
            deletion_allowed: false,
            soft_deleted: false,
            imported: false,
            allow_rotation: false,
            key_size: 0,
            latest: 0,
            min_available: 0,
            min_decryption: 1,
            min_encryption: 0,
            oldest: 1,
            auto_rotate_s: 0,
            rotate_at_ms: 0,
            backup: None,
            restore: None,
            counter_kdf: false,
            convergent_2_until: 0,
        }
    }

    /// Vault's `convergent_version` of the key: -1 if each version records its own.
    pub(super) const fn convergent_version(&self) -> i8 {
        match (self.convergent, self.convergent_2_until) {
            (false, _) => 0,
            (true, 0) => -1,
            (true, _) => 2,
        }
    }

    /// Refuses settings that the algorithm does not support.
    pub(super) fn check(&self) -> Result<(), Refusal> {
        if self.derived && !self.algorithm.derives() {
            return Err(Refusal::field("derived", "is not supported for this type of key"));
        }
        let symmetric = matches!(self.algorithm, Algorithm::Symmetric(_));
        if self.convergent && !(self.derived && symmetric) {
            let what = "requires derived=true and a symmetric type (convergent encryption requires derivation to be enabled)";
            return Err(Refusal::field("convergent_encryption", what));
        }
        Ok(())
    }

    /// The version to encrypt or sign with. 0 selects the latest.
    pub(super) fn version_to_use(&self, requested: u32) -> Result<u32, Refusal> {
        let version = if requested == 0 { self.latest } else { requested };
        if version > self.latest {
            return Err(Refusal::field(
                "key_version",
                "is higher than the latest version (requested version is higher than the latest key version)",
            ));
        }
        if version < self.min_encryption.max(self.min_decryption) {
            let what = "is lower than min_encryption_version or min_decryption_version of the key (requested version is less than the minimum encryption key version)";
            return Err(Refusal::field("key_version", what));
        }
        Ok(version)
    }

    /// Checks the version of a ciphertext or signature.
    pub(super) fn version_to_decrypt_or_verify(&self, version: u32) -> Result<u32, Refusal> {
        // Vault's first release counted from 0.
        let version = version.max(1);
        let invalid = |text: &str| Err(Refusal::Invalid(text.to_owned()));
        if version > self.latest {
            return invalid(
                "the version of the ciphertext or signature does not exist: version is too new",
            );
        }
        if version < self.min_decryption {
            return invalid(
                "ciphertext or signature version is disallowed by policy (too old): see min_decryption_version",
            );
        }
        Ok(version)
    }
}

/// The secret and public parts of a version.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Material {
    /// A symmetric or HMAC key.
    Symmetric(Secret),
    Pair {
        private: PrivateKey,
        public: PublicKey,
    },
    /// An imported public key.
    Public(PublicKey),
    MlDsa {
        key: MlDsaKey,
        /// `SubjectPublicKeyInfo`.
        public: Vec<u8>,
    },
    /// The private key is in a hardware security module.
    Managed {
        /// Name of the managed key.
        name: String,
        public: PublicKey,
        /// See [`crate::support::managed_keys::ManagedKeyHandle::oaep`].
        oaep: Option<Hash>,
    },
}

impl Material {
    pub(super) fn pair(private: PrivateKey) -> Result<Self, Refusal> {
        let public = private.public_key().map_err(failed)?;
        Ok(Self::Pair { private, public })
    }

    pub(super) const fn public(&self) -> Option<&PublicKey> {
        match self {
            Self::Pair { public, .. } | Self::Public(public) | Self::Managed { public, .. } => {
                Some(public)
            }
            Self::Symmetric(_) | Self::MlDsa { .. } => None,
        }
    }

    /// The hash function for encryption with RSA-OAEP.
    pub(super) const fn oaep(&self) -> Option<Hash> {
        match self {
            Self::Managed { oaep, .. } => *oaep,
            _ => Some(Hash::Sha256),
        }
    }

    pub(super) const fn private(&self) -> Option<&PrivateKey> {
        match self {
            Self::Pair { private, .. } => Some(private),
            _ => None,
        }
    }
}

/// Equal if they are the same asymmetric key. Symmetric keys are never part of a lookup.
impl PartialEq for Material {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::MlDsa { public: one, .. }, Self::MlDsa { public: two, .. }) => one == two,
            _ => self.public().is_some() && self.public() == other.public(),
        }
    }
}

/// A version of a key.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Version {
    /// A date, because backups carry it to other clusters.
    pub(super) created_ms: u64,
    pub(super) material: Arc<Material>,
    /// The key for HMACs. Empty for HMAC keys, which use their own, and for managed keys, which have none.
    pub(super) hmac: Secret,
    /// The certificate of the public key and its issuers, in DER.
    pub(super) certificate_chain: Vec<Vec<u8>>,
}

impl Stored for Version {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::TRANSIT_CERTIFICATE_CHAINS,
        members: &["certificate_chain"],
    }];
}

impl Version {
    pub(super) fn hmac_key(&self) -> &[u8] {
        match &*self.material {
            Material::Symmetric(own) if self.hmac.0.is_empty() => &own.0,
            _ => &self.hmac.0,
        }
    }

    /// The key for a context: HKDF-SHA-256 of the stored key, with the context as info, unless
    /// [`Key::counter_kdf`] is set.
    pub(super) fn derive(
        &self,
        settings: &Key,
        context: &[u8],
        length: usize,
    ) -> Result<Zeroizing<Vec<u8>>, Refusal> {
        if context.is_empty() {
            return Err(Refusal::field(
                "context",
                "is required, because the key is derived (missing 'context' for key derivation)",
            ));
        }
        let stored = match &*self.material {
            Material::Symmetric(secret) => Zeroizing::new(secret.0.clone()),
            other => go_ed25519_key(other).ok_or(Refusal::Internal("key cannot be derived"))?,
        };
        if settings.counter_kdf {
            // One round: the counter 0, the context, and the length in bits.
            let input = [&[0_u8; 4][..], context, &256_u32.to_be_bytes()[..]].concat();
            return Ok(Zeroizing::new(Hash::Sha256.hmac(&stored, &input)));
        }
        let mut key = Zeroizing::new(vec![0; length]);
        let expanded = Hkdf::<Sha256>::new(None, &stored).expand(context, &mut key);
        expanded.map_err(|_| Refusal::Internal("derived key is too long"))?;
        Ok(key)
    }
}

/// An Ed25519 key as Go and Vault represent it: the seed, followed by the public key.
pub(super) fn go_ed25519_key(material: &Material) -> Option<Zeroizing<Vec<u8>>> {
    let der = material.private()?.pkcs8_der();
    let public = material.public()?.ed25519_bytes()?;
    let mut key = Zeroizing::new(Vec::with_capacity(64));
    // In PKCS#8 the seed is the last member.
    key.extend_from_slice(&der[der.len().checked_sub(32)?..]);
    key.extend_from_slice(public);
    Some(key)
}

/// The library failed for a reason that is not in the request.
pub(super) fn failed(_: holdfast_keys::KeyError) -> Refusal {
    Refusal::Internal("cryptographic library failed")
}

/// The settings of the keys.
pub(super) const KEYS: Collection<Key> = Collection::new("key");

/// The directory of a key's versions.
pub(super) fn versions(ctx: &Context<'_>, name: &str) -> MountName {
    ctx.root().with("version").with(name)
}

/// Letters, digits, `_`, `-` and `.`, as in Vault.
pub(super) fn check_name(name: &str) -> Result<(), Refusal> {
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let valid = name.chars().all(|c| word(c) || c == '-' || c == '.')
        && name.starts_with(word)
        && name.ends_with(word)
        && name.len() <= NAME_BYTES_MAX;
    if valid {
        return Ok(());
    }
    let what = "must be at most 256 letters, digits, `_`, `-` and `.`, and begin and end with a letter, digit or `_`";
    Err(Refusal::field("name", what))
}

/// The settings of a key that is to be used.
pub(super) fn usable(ctx: &mut Context<'_>, name: &str) -> Result<Arc<Key>, Refusal> {
    let key = KEYS.require(ctx, name, "encryption key not found")?;
    check_deleted(&key)?;
    Ok(key)
}

/// Like [`usable`], with the words of Vault for this use in the error, such as `signing`.
pub(super) fn usable_for(
    ctx: &mut Context<'_>,
    name: &str,
    purpose: &str,
) -> Result<Arc<Key>, Refusal> {
    if !KEYS.contains(ctx, name)? {
        let text = format!("{purpose} key not found (encryption key not found)");
        return Err(Refusal::Invalid(text));
    }
    usable(ctx, name)
}

pub(super) fn check_deleted(key: &Key) -> Result<(), Refusal> {
    if !key.soft_deleted {
        return Ok(());
    }
    let text = "the key is marked as deleted; restore it with soft-delete-restore";
    Err(Refusal::Invalid(text.to_owned()))
}

/// A version of a key.
pub(super) fn version(
    ctx: &mut Context<'_>,
    name: &str,
    version: u32,
) -> Result<Arc<Version>, Refusal> {
    let record = versions(ctx, name).with(version.to_string());
    let text = match ctx.txn.load(&record)? {
        Some(found) => return Ok(found),
        None if super::lost_versions::is_gap(ctx, name, version)? => {
            "no such key version: a restore has discarded it"
        }
        None => "no such key version",
    };
    Err(Refusal::Invalid(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_that_vault_accepts() {
        for name in ["a", "my-key", "a.b_c", "_a"] {
            assert!(check_name(name).is_ok(), "{name}");
        }
        for name in ["", "-a", "a-", "a b", "a/b", "ä", &"a".repeat(257)] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}
