//! What nodes and named key holders encrypt and sign for each other. A browser does the same with `WebCrypto`.
//!
//! HPKE (RFC 9180): DHKEM(X25519, HKDF-SHA-256), HKDF-SHA-256, AES-128-GCM, without associated data.
//!
//! ```text
//! message     = encapsulated key (32) ‖ ciphertext with its tag
//! info        = "holdfast/holder/v1 " ‖ purpose ‖ " " ‖ cluster ID ‖ " " ‖ subject
//! custody key = Ed25519 with the seed HKDF-SHA-256(no salt, share, "holdfast/holder/v1 custody")
//! ```

use crate::share::Share;
use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};
use hkdf::Hkdf;
use holdfast_memory::SecretKey;
use hpke::aead::AesGcm128;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256 as X25519;
use hpke::{Deserializable, Kem, OpModeR, OpModeS, Serializable};
use rand_core::CryptoRng;
use sha2::Sha256;
use zeroize::Zeroizing;

/// What a message or a signature is bound to. IDs have the form in which the API shows them.
pub struct HolderContext(String);

/// A key is not usable, or the message has another key or context, or was modified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the message does not match this key")]
pub struct HolderMessageError;

/// The X25519 public key of a private one.
#[must_use]
pub fn holder_public_key(key: &SecretKey) -> [u8; 32] {
    X25519::sk_to_pk(&private(key)).to_bytes().into()
}

fn private(key: &SecretKey) -> <X25519 as Kem>::PrivateKey {
    Deserializable::from_bytes(key.expose()).expect("any 32 bytes are a private key")
}

fn point<T: Deserializable>(bytes: &[u8; 32]) -> T {
    T::from_bytes(bytes).expect("any 32 bytes are a point")
}

impl HolderContext {
    fn new(purpose: &str, cluster: &str, subject: &str) -> Self {
        Self(format!("holdfast/holder/v1 {purpose} {cluster} {subject}"))
    }

    /// A share that the cluster keeps for its holder.
    #[must_use]
    pub fn share(cluster: &str, set_id: &str) -> Self {
        Self::new("share", cluster, set_id)
    }

    /// A holder's request. It is encrypted with a sender, which proves the holder's key.
    #[must_use]
    pub fn request(cluster: &str, challenge: &str) -> Self {
        Self::new("request", cluster, challenge)
    }

    /// The node's reply to it.
    #[must_use]
    pub fn reply(cluster: &str, challenge: &str) -> Self {
        Self::new("reply", cluster, challenge)
    }

    /// The root token that a ceremony has generated for a holder.
    #[must_use]
    pub fn token(cluster: &str, ceremony_id: &str) -> Self {
        Self::new("token", cluster, ceremony_id)
    }

    /// A proof of custody.
    #[must_use]
    pub fn proof(cluster: &str, set_id: &str, challenge: &str) -> Self {
        Self::new("proof", cluster, &format!("{set_id} {challenge}"))
    }

    /// Encrypts to a public key: in auth mode with a sender's private key, otherwise in base mode.
    ///
    /// # Errors
    /// If the public key is a point of low order.
    pub fn encrypt<R: CryptoRng>(
        &self,
        to: &[u8; 32],
        sender: Option<&SecretKey>,
        plaintext: &[u8],
        rng: &mut R,
    ) -> Result<Vec<u8>, HolderMessageError> {
        let auth = |key| OpModeS::Auth((private(key), point(&holder_public_key(key))));
        let (mode, info) = (sender.map_or(OpModeS::Base, auth), self.0.as_bytes());
        let seal = hpke::single_shot_seal_with_rng::<AesGcm128, HkdfSha256, X25519>;
        let (key, ciphertext) =
            seal(&mode, &point(to), info, plaintext, b"", rng).map_err(|_| HolderMessageError)?;
        Ok([&key.to_bytes()[..], &ciphertext].concat())
    }

    /// Decrypts with a private key. With a sender's public key, only what that sender has encrypted.
    ///
    /// # Errors
    /// If a key or the context differs, or the message was modified.
    pub fn decrypt(
        &self,
        key: &SecretKey,
        sender: Option<&[u8; 32]>,
        message: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, HolderMessageError> {
        let (head, ciphertext) = message.split_first_chunk().ok_or(HolderMessageError)?;
        let mode = sender.map_or(OpModeR::Base, |sender| OpModeR::Auth(point(sender)));
        let open = hpke::single_shot_open::<AesGcm128, HkdfSha256, X25519>;
        let info = self.0.as_bytes();
        let opened = open(&mode, &private(key), &point(head), info, ciphertext, b"");
        opened.map(Zeroizing::new).map_err(|_| HolderMessageError)
    }

    /// Signs the context with a share's custody key.
    #[must_use]
    pub fn sign(&self, share: &Share) -> [u8; 64] {
        signing_key(share).sign(self.0.as_bytes()).to_bytes()
    }

    /// Whether the share with this [`custody_key`] has made the signature.
    #[must_use]
    pub fn is_signed(&self, custody_key: &[u8; 32], signature: &[u8]) -> bool {
        let verify = |key: VerifyingKey| {
            key.verify_strict(self.0.as_bytes(), &Signature::from_slice(signature)?)
        };
        VerifyingKey::from_bytes(custody_key).and_then(verify).is_ok()
    }
}

fn signing_key(share: &Share) -> SigningKey {
    let mut seed = Zeroizing::new([0; 32]);
    Hkdf::<Sha256>::new(None, &share.to_bytes())
        .expand(b"holdfast/holder/v1 custody", &mut *seed)
        .expect("32 bytes are within HKDF's limit");
    SigningKey::from_bytes(&seed)
}

/// The public key that verifies a share's proofs of custody. It reveals nothing of the share.
#[must_use]
pub fn custody_key(share: &Share) -> [u8; 32] {
    signing_key(share).verifying_key().to_bytes()
}
