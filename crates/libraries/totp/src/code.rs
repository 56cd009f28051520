//! Computes codes (RFC 4226, RFC 6238).

use hmac::{EagerHash, Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha1::Sha1;
use sha2::{Sha256, Sha512};

/// The hash function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    /// SHA-1, which all authenticator apps support.
    Sha1,
    /// SHA-256.
    Sha256,
    /// SHA-512.
    Sha512,
}

impl Algorithm {
    /// The function with this name. Ignores case.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        match name.to_ascii_uppercase().as_str() {
            "SHA1" => Some(Self::Sha1),
            "SHA256" => Some(Self::Sha256),
            "SHA512" => Some(Self::Sha512),
            _ => None,
        }
    }

    /// Its name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
            Self::Sha512 => "SHA512",
        }
    }
}

/// The code of a key at a time step.
pub(super) fn code(secret: &[u8], algorithm: Algorithm, step: u64, digits: u32) -> String {
    let digest = match algorithm {
        Algorithm::Sha1 => digest::<Sha1>(secret, step),
        Algorithm::Sha256 => digest::<Sha256>(secret, step),
        Algorithm::Sha512 => digest::<Sha512>(secret, step),
    };
    let offset = usize::from(digest.last().copied().unwrap_or_default() & 0x0f);
    let four = digest.get(offset..offset + 4).unwrap_or_default();
    let number = four.iter().fold(0u32, |sum, byte| (sum << 8) | u32::from(*byte));
    let number = (number & 0x7fff_ffff) % 10u32.pow(digits);
    format!("{number:0width$}", width = digits as usize)
}

fn digest<D: EagerHash>(secret: &[u8], step: u64) -> Vec<u8> {
    let mut mac = Hmac::<D>::new_from_slice(secret).expect("HMAC takes keys of any length");
    mac.update(&step.to_be_bytes());
    mac.finalize().into_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 6238, appendix B.
    #[test]
    fn codes_match_the_rfc() {
        let key = |length: usize| "1234567890".repeat(7).into_bytes()[..length].to_vec();
        for (seconds, sha1, sha256, sha512) in [
            (59, "94287082", "46119246", "90693936"),
            (1_111_111_109, "07081804", "68084774", "25091201"),
            (1_234_567_890, "89005924", "91819424", "93441116"),
            (20_000_000_000, "65353130", "77737706", "47863826"),
        ] {
            let step = seconds / 30;
            assert_eq!(code(&key(20), Algorithm::Sha1, step, 8), sha1);
            assert_eq!(code(&key(32), Algorithm::Sha256, step, 8), sha256);
            assert_eq!(code(&key(64), Algorithm::Sha512, step, 8), sha512);
        }
        assert_eq!(code(&key(20), Algorithm::Sha1, 59 / 30, 6), "287082");
    }
}
