//! Encryption to a key pair that one process of a node makes at its start and never stores.
//!
//! HPKE (RFC 9180), base mode: DHKEM(X25519, HKDF-SHA-256), HKDF-SHA-256, ChaCha20-Poly1305. The sender is not
//! authenticated: the connection does that.
//!
//! ```text
//! encapsulated key (32) ‖ ciphertext with its tag
//! info = "holdfast/node/v1" ‖ cluster (16) ‖ sender (8) ‖ receiver (8) ‖ purpose
//! ```

use holdfast_memory::SecretBox;
use holdfast_types::{ClusterId, NodeId};
use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256;
use hpke::{Deserializable, Kem, OpModeR, OpModeS, Serializable};
use rand_core::CryptoRng;
use zeroize::Zeroizing;

const DOMAIN: &[u8] = b"holdfast/node/v1";
const PUBLIC_LEN: usize = 32;

/// What a message is bound to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeMessage {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node that encrypts.
    pub from: NodeId,
    /// The node that decrypts.
    pub to: NodeId,
    /// What the content is used for. A message for one purpose cannot be opened for another.
    pub purpose: &'static str,
}

impl NodeMessage {
    fn info(&self) -> Vec<u8> {
        let (from, to) = (self.from.0.to_be_bytes(), self.to.0.to_be_bytes());
        let purpose = self.purpose.as_bytes();
        [DOMAIN, &self.cluster.0, &from, &to, purpose].concat()
    }
}

/// A node's key pair. It ends with the process.
pub struct NodeKey {
    private: SecretBox<<X25519HkdfSha256 as Kem>::PrivateKey>,
    public: [u8; PUBLIC_LEN],
}

/// The message was not encrypted to this key and for this use, or was modified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the message cannot be decrypted with this node's key")]
pub struct NodeKeyError;

impl NodeKey {
    /// Makes a key pair.
    #[must_use]
    pub fn generate<R: CryptoRng>(rng: &mut R) -> Self {
        let mut seed = Zeroizing::new([0; 32]);
        rng.fill_bytes(&mut *seed);
        let (private, public) = X25519HkdfSha256::derive_keypair(&*seed);
        Self { private: SecretBox::new(private), public: public.to_bytes().into() }
    }

    /// The key that others encrypt to.
    #[must_use]
    pub const fn public(&self) -> [u8; PUBLIC_LEN] {
        self.public
    }

    /// Decrypts what [`encrypt_to_node`] made.
    ///
    /// # Errors
    /// If it was encrypted to another key or for another use, or was modified.
    pub fn decrypt(
        &self,
        message: &NodeMessage,
        ciphertext: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, NodeKeyError> {
        let (key, ciphertext) = ciphertext.split_first_chunk::<PUBLIC_LEN>().ok_or(NodeKeyError)?;
        let key =
            <X25519HkdfSha256 as Kem>::EncappedKey::from_bytes(key).map_err(|_| NodeKeyError)?;
        let decrypted = hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519HkdfSha256>(
            &OpModeR::Base,
            self.private.expose(),
            &key,
            &message.info(),
            ciphertext,
            b"",
        );
        decrypted.map(Zeroizing::new).map_err(|_| NodeKeyError)
    }
}

/// Encrypts to another node's key.
pub fn encrypt_to_node<R: CryptoRng>(
    public: &[u8; PUBLIC_LEN],
    message: &NodeMessage,
    payload: &[u8],
    rng: &mut R,
) -> Result<Vec<u8>, NodeKeyError> {
    let public =
        <X25519HkdfSha256 as Kem>::PublicKey::from_bytes(public).map_err(|_| NodeKeyError)?;
    let result = hpke::single_shot_seal_with_rng::<ChaCha20Poly1305, HkdfSha256, X25519HkdfSha256>(
        &OpModeS::Base,
        &public,
        &message.info(),
        payload,
        b"",
        rng,
    );
    let (key, ciphertext) = result.map_err(|_| NodeKeyError)?;
    Ok([&key.to_bytes()[..], &ciphertext].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_rng::TestRng;

    const MESSAGE: NodeMessage = NodeMessage {
        cluster: ClusterId([7; 16]),
        from: NodeId(1),
        to: NodeId(2),
        purpose: "shares",
    };

    #[test]
    fn message_opens_only_for_its_key_and_use() {
        let rng = &mut TestRng::new(1);
        let (key, other) = (NodeKey::generate(rng), NodeKey::generate(rng));
        let ciphertext =
            encrypt_to_node(&key.public(), &MESSAGE, b"secret", rng).expect("a valid key");
        let decrypted = key.decrypt(&MESSAGE, &ciphertext).expect("the right key");
        assert_eq!(&decrypted[..], b"secret");
        assert!(other.decrypt(&MESSAGE, &ciphertext).is_err());
        let changes: [fn(&mut NodeMessage); 4] = [
            |message| message.cluster.0[0] ^= 1,
            |message| message.from = NodeId(3),
            |message| message.to = NodeId(3),
            |message| message.purpose = "root key",
        ];
        for change in changes {
            let mut changed = MESSAGE;
            change(&mut changed);
            assert!(key.decrypt(&changed, &ciphertext).is_err());
        }
        for at in 0..ciphertext.len() {
            let mut damaged = ciphertext.clone();
            damaged[at] ^= 1;
            assert!(key.decrypt(&MESSAGE, &damaged).is_err(), "byte {at}");
        }
        assert!(key.decrypt(&MESSAGE, &ciphertext[..20]).is_err());
    }

    #[test]
    fn key_that_is_no_point_is_refused() {
        let rng = &mut TestRng::new(2);
        assert!(encrypt_to_node(&[0; 32], &MESSAGE, b"secret", rng).is_err());
    }
}
