//! Encryption for the owner of a key, by somebody who does not have the key.
//!
//! A [`Recipient`] is made from a key. Whoever has it can encrypt for the owner of the key, but neither decrypt nor find the
//! key. Half of it is secret, so that nobody else can encrypt for the owner.
//!
//! ```text
//! wrap = 2 ‖ encapsulated key (32) ‖ ciphertext with its tag
//! secret half (32) ‖ seed of the key pair (32) = HKDF-SHA-256-Expand(key, "holdfast/wrap/v2/keys")
//! ```
//! HPKE (RFC 9180) with a pre-shared key: DHKEM(X25519, HKDF-SHA-256), HKDF-SHA-256, ChaCha20-Poly1305. The secret half is the
//! pre-shared key. Without it, breaking X25519 does not decrypt anything.

use crate::wrap::{UnwrapError, WrapContext, associated_data};
use hkdf::Hkdf;
use holdfast_memory::SecretKey;
use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256;
use hpke::{Deserializable, Kem, OpModeR, OpModeS, PskBundle, Serializable};
use rand_core::CryptoRng;
use sha2::Sha256;
use zeroize::Zeroizing;

pub(crate) const FORMAT: u8 = 2;
const KEYS_LABEL: &[u8] = b"holdfast/wrap/v2/keys";
const KEY_LEN: usize = 32;

/// What is needed to encrypt for the owner of a key.
pub struct Recipient {
    secret: SecretKey,
    public: [u8; KEY_LEN],
}

type PrivateKey = <X25519HkdfSha256 as Kem>::PrivateKey;
type PublicKey = <X25519HkdfSha256 as Kem>::PublicKey;

/// The secret half and the key pair of a key.
fn derive(key: &SecretKey) -> (SecretKey, PrivateKey, PublicKey) {
    let mut output = Zeroizing::new([0; 2 * KEY_LEN]);
    Hkdf::<Sha256>::from_prk(key.expose())
        .expect("a key of 32 bytes is long enough to expand")
        .expand(KEYS_LABEL, &mut *output)
        .expect("64 bytes are within HKDF's limit");
    let secret = SecretKey::fill_with(|bytes| bytes.copy_from_slice(&output[..KEY_LEN]));
    let (private, public) = X25519HkdfSha256::derive_keypair(&output[KEY_LEN..]);
    (secret, private, public)
}

fn pre_shared(secret: &SecretKey) -> PskBundle<'_> {
    PskBundle::new(secret.expose(), b"recipient").expect("neither is empty")
}

impl Recipient {
    /// The recipient for the owner of this key.
    #[must_use]
    pub fn of(key: &SecretKey) -> Self {
        let (secret, _, public) = derive(key);
        Self { secret, public: public.to_bytes().into() }
    }

    /// The stored form.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new([&self.secret.expose()[..], &self.public[..]].concat())
    }

    /// Decodes the stored form. Earlier versions stored the key itself.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (first, public) = bytes.split_first_chunk::<KEY_LEN>()?;
        let first = SecretKey::fill_with(|key| key.copy_from_slice(first));
        if public.is_empty() {
            return Some(Self::of(&first));
        }
        Some(Self { secret: first, public: public.try_into().ok()? })
    }

    /// Encrypts bytes. [`crate::unwrap_bytes`] decrypts them with the key.
    ///
    /// # Errors
    /// If the recipient was not made from a key.
    pub fn wrap<R: CryptoRng>(
        &self,
        context: &WrapContext,
        payload: &[u8],
        rng: &mut R,
    ) -> Result<Vec<u8>, UnwrapError> {
        let public = PublicKey::from_bytes(&self.public).map_err(|_| UnwrapError::Corrupt)?;
        let result =
            hpke::single_shot_seal_with_rng::<ChaCha20Poly1305, HkdfSha256, X25519HkdfSha256>(
                &OpModeS::Psk(pre_shared(&self.secret)),
                &public,
                &associated_data(context),
                payload,
                b"",
                rng,
            );
        let (key, ciphertext) = result.map_err(|_| UnwrapError::Corrupt)?;
        Ok([&[FORMAT][..], &key.to_bytes()[..], &ciphertext[..]].concat())
    }
}

/// Decrypts what [`Recipient::wrap`] made, without its first byte.
pub(crate) fn decrypt(
    key: &SecretKey,
    context: &WrapContext,
    wrapped: &[u8],
) -> Result<Zeroizing<Vec<u8>>, UnwrapError> {
    let (encapsulated, ciphertext) =
        wrapped.split_first_chunk::<KEY_LEN>().ok_or(UnwrapError::Corrupt)?;
    let encapsulated = <X25519HkdfSha256 as Kem>::EncappedKey::from_bytes(encapsulated)
        .map_err(|_| UnwrapError::Corrupt)?;
    let (secret, private, _) = derive(key);
    let decrypted = hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519HkdfSha256>(
        &OpModeR::Psk(pre_shared(&secret)),
        &private,
        &encapsulated,
        &associated_data(context),
        ciphertext,
        b"",
    );
    // A wrong key and modified data cannot be told apart.
    decrypted.map(Zeroizing::new).map_err(|_| UnwrapError::WrongKey)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_rng::TestRng;
    use crate::unwrap_bytes;
    use holdfast_types::ClusterId;

    const CONTEXT: WrapContext =
        WrapContext { cluster: ClusterId([5; 16]), epoch: 1, purpose: "root key" };

    fn key(byte: u8) -> SecretKey {
        SecretKey::from_bytes(&mut [byte; 32])
    }

    #[test]
    fn only_the_owner_of_the_key_decrypts() {
        let stored = Recipient::of(&key(1)).to_bytes();
        let rng = &mut TestRng::new(1);
        for stored in [&stored[..], &[1; 32]] {
            let recipient = Recipient::from_bytes(stored).unwrap();
            let wrapped = recipient.wrap(&CONTEXT, b"secret", rng).unwrap();
            let decrypted = unwrap_bytes(&key(1), &CONTEXT, &wrapped).unwrap();
            assert_eq!(&decrypted[..], b"secret");
            assert!(unwrap_bytes(&key(2), &CONTEXT, &wrapped).is_err());
            let other = WrapContext { epoch: 2, ..CONTEXT };
            assert!(unwrap_bytes(&key(1), &other, &wrapped).is_err());
            assert!(unwrap_bytes(&key(1), &CONTEXT, &wrapped[..40]).is_err());
            // What a recipient contains does not decrypt.
            let secret =
                SecretKey::fill_with(|key| key.copy_from_slice(&recipient.to_bytes()[..32]));
            assert!(unwrap_bytes(&secret, &CONTEXT, &wrapped).is_err());
        }
    }

    #[test]
    fn public_half_alone_does_not_encrypt() {
        let mut forged = Recipient::of(&key(1));
        forged.secret = key(0);
        let wrapped = forged.wrap(&CONTEXT, b"secret", &mut TestRng::new(1));
        assert!(unwrap_bytes(&key(1), &CONTEXT, &wrapped.unwrap()).is_err());
        assert!(Recipient::from_bytes(&[1; 40]).is_none());
        let invalid = Recipient::from_bytes(&[0; 64]).unwrap();
        assert!(invalid.wrap(&CONTEXT, b"secret", &mut TestRng::new(1)).is_err());
    }
}
