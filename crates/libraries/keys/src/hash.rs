//! Hash functions.

use hmac::digest::common::BlockSizeUser;
use hmac::{KeyInit, Mac, SimpleHmac};
use serde::{Deserialize, Serialize};
use sha1::Sha1;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use sha3::{Sha3_224, Sha3_256, Sha3_384, Sha3_512};

/// A hash function. The order of the variants is part of the storage format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hash {
    /// SHA-1, for old systems only.
    Sha1,
    /// SHA-224.
    Sha224,
    /// SHA-256.
    Sha256,
    /// SHA-384.
    Sha384,
    /// SHA-512.
    Sha512,
    /// SHA3-224.
    Sha3_224,
    /// SHA3-256.
    Sha3_256,
    /// SHA3-384.
    Sha3_384,
    /// SHA3-512.
    Sha3_512,
}

/// Names in Vault's API.
const NAMES: [(Hash, &str); 9] = [
    (Hash::Sha1, "sha1"),
    (Hash::Sha224, "sha2-224"),
    (Hash::Sha256, "sha2-256"),
    (Hash::Sha384, "sha2-384"),
    (Hash::Sha512, "sha2-512"),
    (Hash::Sha3_224, "sha3-224"),
    (Hash::Sha3_256, "sha3-256"),
    (Hash::Sha3_384, "sha3-384"),
    (Hash::Sha3_512, "sha3-512"),
];

impl Hash {
    /// Finds a hash function by its name, such as `sha2-256`.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        NAMES.iter().find(|(_, known)| *known == name).map(|(hash, _)| *hash)
    }

    /// The first hash function whose hashes have this length in bytes.
    #[must_use]
    pub fn with_length(length: usize) -> Option<Self> {
        NAMES.iter().map(|(hash, _)| *hash).find(|hash| hash.length() == length)
    }

    /// The length of a hash in bytes.
    #[must_use]
    pub const fn length(self) -> usize {
        match self {
            Self::Sha1 => 20,
            Self::Sha224 | Self::Sha3_224 => 28,
            Self::Sha256 | Self::Sha3_256 => 32,
            Self::Sha384 | Self::Sha3_384 => 48,
            Self::Sha512 | Self::Sha3_512 => 64,
        }
    }

    /// Hashes a message.
    #[must_use]
    pub fn digest(self, message: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha1 => Sha1::digest(message).to_vec(),
            Self::Sha224 => Sha224::digest(message).to_vec(),
            Self::Sha256 => Sha256::digest(message).to_vec(),
            Self::Sha384 => Sha384::digest(message).to_vec(),
            Self::Sha512 => Sha512::digest(message).to_vec(),
            Self::Sha3_224 => Sha3_224::digest(message).to_vec(),
            Self::Sha3_256 => Sha3_256::digest(message).to_vec(),
            Self::Sha3_384 => Sha3_384::digest(message).to_vec(),
            Self::Sha3_512 => Sha3_512::digest(message).to_vec(),
        }
    }

    /// The HMAC of a message.
    #[must_use]
    pub fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha1 => hmac::<Sha1>(key, message),
            Self::Sha224 => hmac::<Sha224>(key, message),
            Self::Sha256 => hmac::<Sha256>(key, message),
            Self::Sha384 => hmac::<Sha384>(key, message),
            Self::Sha512 => hmac::<Sha512>(key, message),
            Self::Sha3_224 => hmac::<Sha3_224>(key, message),
            Self::Sha3_256 => hmac::<Sha3_256>(key, message),
            Self::Sha3_384 => hmac::<Sha3_384>(key, message),
            Self::Sha3_512 => hmac::<Sha3_512>(key, message),
        }
    }
}

fn hmac<D: Digest + BlockSizeUser>(key: &[u8], message: &[u8]) -> Vec<u8> {
    let mut mac = SimpleHmac::<D>::new_from_slice(key).expect("HMAC keys have any length");
    mac.update(message);
    mac.finalize().into_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_hashes_of_abc() {
        for (hash, start) in [
            (Hash::Sha1, "a9993e36"),
            (Hash::Sha224, "23097d22"),
            (Hash::Sha256, "ba7816bf"),
            (Hash::Sha384, "cb00753f"),
            (Hash::Sha512, "ddaf35a1"),
            (Hash::Sha3_224, "e642824c"),
            (Hash::Sha3_256, "3a985da7"),
            (Hash::Sha3_384, "ec01498288"),
            (Hash::Sha3_512, "b751850b"),
        ] {
            let digest = hash.digest(b"abc");
            assert!(hex::encode(&digest).starts_with(start), "{hash:?}");
            assert_eq!(digest.len(), hash.length());
        }
        // RFC 4231, test case 2.
        let mac = Hash::Sha256.hmac(b"Jefe", b"what do ya want for nothing?");
        assert!(hex::encode(mac).starts_with("5bdcc146bf60754e"));
    }
}
