//! The symmetric ciphers. A ciphertext consists of nonce, encrypted text and tag, as in Vault.

use aws_lc_rs::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use chacha20::{R20, hchacha};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// A cipher. The order of the variants is part of the storage format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Cipher {
    Aes256Gcm,
    Aes128Gcm,
    ChaCha20Poly1305,
    XChaCha20Poly1305,
}

const TAG_BYTES: usize = 16;

impl Cipher {
    /// The length of a key in bytes.
    pub(super) const fn key_bytes(self) -> usize {
        match self {
            Self::Aes128Gcm => 16,
            Self::Aes256Gcm | Self::ChaCha20Poly1305 | Self::XChaCha20Poly1305 => 32,
        }
    }

    /// The length of a nonce in bytes.
    pub(super) const fn nonce_bytes(self) -> usize {
        match self {
            Self::Aes128Gcm | Self::Aes256Gcm | Self::ChaCha20Poly1305 => 12,
            Self::XChaCha20Poly1305 => 24,
        }
    }

    /// Encrypts. The nonce must be unique for the key. `None` if the length of the key or nonce is wrong.
    pub(super) fn encrypt(
        self,
        key: &[u8],
        nonce: &[u8],
        associated_data: &[u8],
        plaintext: &[u8],
    ) -> Option<Vec<u8>> {
        let (key, iv) = self.prepare(key, nonce)?;
        // Large enough from the start, so that no copy of the plaintext stays behind.
        let mut ciphertext = Vec::with_capacity(nonce.len() + plaintext.len() + TAG_BYTES);
        ciphertext.extend_from_slice(nonce);
        ciphertext.extend_from_slice(plaintext);
        let text = &mut ciphertext[nonce.len()..];
        let tag = key.seal_in_place_separate_tag(iv, Aad::from(associated_data), text);
        ciphertext.extend_from_slice(tag.ok()?.as_ref());
        Some(ciphertext)
    }

    /// Decrypts. `None` if anything does not match.
    pub(super) fn decrypt(
        self,
        key: &[u8],
        associated_data: &[u8],
        ciphertext: &[u8],
    ) -> Option<Zeroizing<Vec<u8>>> {
        let (nonce, text) = ciphertext.split_at_checked(self.nonce_bytes())?;
        let (key, iv) = self.prepare(key, nonce)?;
        let mut text = Zeroizing::new(text.to_vec());
        let length = key.open_in_place(iv, Aad::from(associated_data), &mut text).ok()?.len();
        text.truncate(length);
        Some(text)
    }

    fn prepare(self, key: &[u8], nonce: &[u8]) -> Option<(LessSafeKey, Nonce)> {
        if key.len() != self.key_bytes() || nonce.len() != self.nonce_bytes() {
            return None;
        }
        let (algorithm, key, iv) = match self {
            Self::Aes128Gcm => (&aead::AES_128_GCM, Zeroizing::new(key.to_vec()), nonce),
            Self::Aes256Gcm => (&aead::AES_256_GCM, Zeroizing::new(key.to_vec()), nonce),
            Self::ChaCha20Poly1305 => {
                let key = Zeroizing::new(key.to_vec());
                (&aead::CHACHA20_POLY1305, key, nonce)
            }
            Self::XChaCha20Poly1305 => {
                // The first 16 bytes of the nonce select a key, and the rest is the nonce for it.
                let (first, rest) = nonce.split_at(16);
                let key = hchacha::<R20>(key.try_into().ok()?, first.try_into().ok()?);
                (&aead::CHACHA20_POLY1305, Zeroizing::new(key.to_vec()), rest)
            }
        };
        let mut full = [0; 12];
        full[12 - iv.len()..].copy_from_slice(iv);
        let key = UnboundKey::new(algorithm, &key).ok()?;
        Some((LessSafeKey::new(key), Nonce::assume_unique_for_key(full)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use data_encoding::HEXLOWER_PERMISSIVE;

    fn hex(text: &str) -> Vec<u8> {
        HEXLOWER_PERMISSIVE.decode(text.as_bytes()).unwrap()
    }

    const TEXT: &[u8] = b"Ladies and Gentlemen of the class of '99: If I could offer you only one tip for the future, sunscreen would be it.";

    #[test]
    fn aes_gcm_matches_the_known_answer() {
        // McGrew and Viega, test case 16.
        let key = hex("feffe9928665731c6d6a8f9467308308feffe9928665731c6d6a8f9467308308");
        let nonce = hex("cafebabefacedbaddecaf888");
        let associated = hex("feedfacedeadbeeffeedfacedeadbeefabaddad2");
        let text = hex(
            "d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a721c3c0c95956809532fcf0e2449a6b525b16aedf5aa0de657ba637b39",
        );
        let ciphertext = Cipher::Aes256Gcm.encrypt(&key, &nonce, &associated, &text).unwrap();
        assert_eq!(ciphertext[..12], nonce);
        assert_eq!(ciphertext[ciphertext.len() - 16..], hex("76fc6ece0f4e1768cddf8853bb2d551b"));
        let decrypted = Cipher::Aes256Gcm.decrypt(&key, &associated, &ciphertext).unwrap();
        assert_eq!(*decrypted, text);
        assert!(Cipher::Aes256Gcm.decrypt(&key, &[], &ciphertext).is_none());
        assert!(Cipher::Aes128Gcm.decrypt(&key, &associated, &ciphertext).is_none());
    }

    #[test]
    fn xchacha_matches_the_known_answer() {
        // draft-irtf-cfrg-xchacha-03, A.3.1.
        let key: Vec<u8> = (0x80..0xa0).collect();
        let nonce: Vec<u8> = (0x40..0x58).collect();
        let associated = hex("50515253c0c1c2c3c4c5c6c7");
        let ciphertext =
            Cipher::XChaCha20Poly1305.encrypt(&key, &nonce, &associated, TEXT).unwrap();
        assert_eq!(ciphertext[24..32], hex("bd6d179d3e83d43b"));
        assert_eq!(ciphertext[ciphertext.len() - 16..], hex("c0875924c1c7987947deafd8780acf49"));
        let decrypted = Cipher::XChaCha20Poly1305.decrypt(&key, &associated, &ciphertext);
        assert_eq!(**decrypted.unwrap(), *TEXT);
    }

    #[test]
    fn short_ciphertexts_are_refused() {
        for cipher in [Cipher::Aes256Gcm, Cipher::XChaCha20Poly1305] {
            for length in [0, 11, 12, 24, 27] {
                assert!(cipher.decrypt(&[0; 32], &[], &vec![0; length]).is_none());
            }
        }
    }
}
