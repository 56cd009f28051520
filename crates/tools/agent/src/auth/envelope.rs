//! Encrypts a token for the application that reads a sink, in the format of Vault Agent: X25519,
//! optionally HKDF-SHA256, and AES-256-GCM.

use crate::config::Encryption;
use crate::error::Error;
use aws_lc_rs::aead::{AES_256_GCM, Aad, RandomizedNonceKey};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hkdf::Hkdf;
use serde_json::{Value as Json, json};
use sha2::Sha256;
use zeroize::Zeroizing;

const PUBLIC_KEY: &str = "curve25519_public_key";

/// The key that the agent shares with an application.
pub(super) struct Recipient {
    key: Zeroizing<[u8; 32]>,
    own_public_key: Vec<u8>,
}

impl Recipient {
    /// Reads the application's public key.
    pub(super) fn read(encryption: &Encryption) -> Result<Self, Error> {
        let text = super::read(&encryption.key_file)?;
        let agreed = || {
            let file: Json = serde_json::from_str(&text).ok()?;
            let theirs = STANDARD.decode(file[PUBLIC_KEY].as_str()?).ok()?;
            let own = PrivateKey::generate(&X25519).ok()?;
            Self::agree(&own, &theirs, encryption.derives_key)
        };
        agreed().ok_or_else(|| {
            let path = encryption.key_file.display();
            Error::invalid(format!("{path} is not JSON with a valid {PUBLIC_KEY} in base64"))
        })
    }

    fn agree(own: &PrivateKey, theirs: &[u8], derives_key: bool) -> Option<Self> {
        let own_public_key = own.compute_public_key().ok()?.as_ref().to_vec();
        let copy = |secret: &[u8]| <[u8; 32]>::try_from(secret).map(Zeroizing::new).map_err(drop);
        let mut key = agree(own, UnparsedPublicKey::new(&X25519, theirs), (), copy).ok()?;
        if derives_key {
            // Both sides sort the public keys, so that they derive the same key.
            let ours = own_public_key.as_slice();
            let derivation = Hkdf::<Sha256>::new(Some(ours.min(theirs)), key.as_slice());
            derivation.expand(ours.max(theirs), key.as_mut_slice()).ok()?;
        }
        Some(Self { key, own_public_key })
    }

    pub(super) fn encrypt(&self, plain: &[u8], aad: &[u8]) -> Result<String, Error> {
        let mut payload = Zeroizing::new(plain.to_vec());
        let nonce = RandomizedNonceKey::new(&AES_256_GCM, self.key.as_slice())
            .and_then(|key| key.seal_in_place_append_tag(Aad::from(aad), &mut *payload))
            .map_err(|_| Error::invalid("cannot encrypt the token"))?;
        let envelope = json!({
            PUBLIC_KEY: STANDARD.encode(&self.own_public_key),
            "nonce": STANDARD.encode(nonce.as_ref()),
            "encrypted_payload": STANDARD.encode(payload.as_slice()),
        });
        Ok(format!("{envelope}\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_lc_rs::aead::Nonce;

    /// Decrypts as the application whose private key is 32 bytes of 7.
    fn decrypt(envelope: &str, derives_key: bool, aad: &str) -> Option<Vec<u8>> {
        let envelope: Json = serde_json::from_str(envelope).unwrap();
        let field = |name: &str| STANDARD.decode(envelope[name].as_str().unwrap()).unwrap();
        let own = PrivateKey::from_private_key(&X25519, &[7; 32]).unwrap();
        let shared = Recipient::agree(&own, &field(PUBLIC_KEY), derives_key).unwrap();
        let key = RandomizedNonceKey::new(&AES_256_GCM, shared.key.as_slice()).unwrap();
        let nonce = Nonce::try_assume_unique_for_key(&field("nonce")).unwrap();
        let mut payload = field("encrypted_payload");
        let plain = key.open_in_place(nonce, Aad::from(aad), &mut payload);
        plain.ok().map(|plain| plain.to_vec())
    }

    #[test]
    fn application_decrypts_our_envelopes_as_those_of_vault_agent() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(
            &file,
            r#"{"curve25519_public_key":"E75P6uryBMf9M1j8nAByGIHRdCeBKCJ+xnTzf3/pe20="}"#,
        )
        .unwrap();
        let recorded = [
            r#"{"curve25519_public_key":"y1xyX03lZSqU3h03iJhnN1YnI4QikpgKocZ+XSfLLAY=","nonce":"xqKCg6A//NaZdJRA","encrypted_payload":"Gr/SGq5a3mnP3jKrbBJ+A6HUNI4="}"#,
            r#"{"curve25519_public_key":"WIB3bd+el1DBHXH2AbT4/W24QjFz2P5eDN+4RKJAvW0=","nonce":"b+JRk1EpzST5OwXz","encrypted_payload":"22jrmcIGiMY7B0n9UYORnYg4t8c="}"#,
        ];
        for (recorded, derives_key) in recorded.into_iter().zip([false, true]) {
            let encryption =
                Encryption { key_file: file.path().to_owned(), derives_key, aad: String::new() };
            let ours = Recipient::read(&encryption).unwrap().encrypt(b"root", b"app").unwrap();
            for envelope in [recorded, &ours] {
                assert_eq!(decrypt(envelope, derives_key, "app").unwrap(), b"root");
                assert_eq!(decrypt(envelope, derives_key, "other"), None);
            }
        }
    }
}
