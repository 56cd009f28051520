//! A key in a file.
//!
//! ```text
//! nonce (12) ‖ AES-256-GCM(key) with its tag; associated data: the cluster's id
//! ```

use super::{Error, read_secret};
use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use zeroize::Zeroizing;

/// A static key in a file. An attacker with this file and a copy of the cluster's data can read
/// every secret, so the seal protects only data stolen without the file, such as backups.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyFile {
    /// Name of the seal.
    pub name: String,
    /// File that contains the key as 32 bytes in hexadecimal, with mode 0600.
    pub path: PathBuf,
}

impl KeyFile {
    fn cipher(&self) -> Result<RandomizedNonceKey, Error> {
        let text = read_secret(&self.path)?;
        let key = HEXLOWER_PERMISSIVE.decode(text.as_bytes());
        let key = Zeroizing::new(key.unwrap_or_default());
        RandomizedNonceKey::new(&AES_256_GCM, &key).map_err(|_| {
            let text = "must contain 32 bytes in hexadecimal; create it with: openssl rand -hex 32";
            Error::File(self.path.clone(), text.to_owned())
        })
    }

    pub(super) fn encrypt(&self, cluster: &str, key: &[u8; 32]) -> Result<Vec<u8>, Error> {
        let mut ciphertext = key.to_vec();
        let nonce = self
            .cipher()?
            .seal_in_place_append_tag(Aad::from(cluster.as_bytes()), &mut ciphertext)
            .map_err(|_| Error::refused("encryption failed"))?;
        Ok([nonce.as_ref().as_slice(), &ciphertext].concat())
    }

    pub(super) fn decrypt(
        &self,
        cluster: &str,
        encrypted: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let wrong = || Error::File(self.path.clone(), "it is not the key of this seal".to_owned());
        let (nonce, ciphertext) = encrypted.split_first_chunk::<NONCE_LEN>().ok_or_else(wrong)?;
        let mut text = Zeroizing::new(ciphertext.to_vec());
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let opened = self.cipher()?.open_in_place(nonce, Aad::from(cluster.as_bytes()), &mut text);
        let length = opened.map_err(|_| wrong())?.len();
        text.truncate(length);
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn key_opens_only_with_the_same_file_and_cluster() {
        let dir = std::env::temp_dir().join(format!("holdfast-key-file-{}", std::process::id()));
        let write = |text: String, mode| {
            std::fs::write(&dir, text).unwrap();
            std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(mode)).unwrap();
        };
        let seal = KeyFile { name: "disk".to_owned(), path: dir.clone() };
        write(format!("{}\n", "aB".repeat(32)), 0o600);
        let ciphertext = seal.encrypt("one", &[7; 32]).unwrap();
        assert_eq!(*seal.decrypt("one", &ciphertext).unwrap(), [7; 32]);
        assert!(seal.decrypt("two", &ciphertext).is_err());
        assert!(seal.decrypt("one", &ciphertext[..11]).is_err());
        write("ac".repeat(32), 0o600);
        assert!(seal.decrypt("one", &ciphertext).is_err());
        for (text, mode, expected) in [
            ("ab".repeat(31), 0o600, "32 bytes"),
            ("canary".to_owned(), 0o600, "32 bytes"),
            ("ab".repeat(32), 0o640, "chmod 600"),
        ] {
            write(text, mode);
            let error = seal.encrypt("one", &[7; 32]).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("canary"), "{error}");
        }
        std::fs::remove_file(&dir).unwrap();
    }
}
