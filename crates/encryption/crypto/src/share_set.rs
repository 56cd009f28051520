//! The public description of a set of shares.
//!
//! It has a commitment to each share, so any node can identify a mistyped or foreign share at once, without the other
//! shares. A share has 256 random bits, so a commitment does not help to guess it.

use crate::share::Share;
use hmac::{Hmac, KeyInit, Mac};
use rand_core::CryptoRng;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

const DOMAIN: &[u8] = b"holdfast/share/v1";

/// The number of shares, the threshold, and a commitment to each share.
///
/// commitment = HMAC-SHA-256(salt, "holdfast/share/v1" ‖ set id (16) ‖ x (1) ‖ share (33, or 32 for a whole key))
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Parts", into = "Parts")]
pub struct ShareSet(Parts);

/// The serialized form is stored on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Parts {
    set_id: Bytes<16>,
    version: u32,
    threshold: u8,
    salt: Bytes<32>,
    commitments: Vec<(u8, Bytes<32>)>,
}

/// Serialized as hexadecimal text in JSON, and like an array in binary formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Bytes<const N: usize>([u8; N]);

impl<const N: usize> Serialize for Bytes<N>
where
    [u8; N]: Serialize,
{
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&base16ct::lower::encode_string(&self.0))
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de, const N: usize> Deserialize<'de> for Bytes<N>
where
    [u8; N]: Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return <[u8; N]>::deserialize(deserializer).map(Self);
        }
        let text = String::deserialize(deserializer)?;
        let mut bytes = [0; N];
        match base16ct::lower::decode(text, &mut bytes) {
            Ok(decoded) if decoded.len() == N => Ok(Self(bytes)),
            _ => Err(D::Error::custom("a value has the wrong length or is not hexadecimal")),
        }
    }
}

/// The result of checking a share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareCheck {
    /// The share belongs to the set.
    Member {
        /// Its index.
        index: u8,
    },
    /// The set has another share with this index. This one is mistyped or from another set.
    WrongBytes {
        /// Its index.
        index: u8,
    },
    /// The set has no share with this index.
    Foreign {
        /// Its index.
        index: u8,
    },
}

/// Why a stored share set is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum PartsError {
    #[error("a share set must have 1 to 255 shares with distinct, ascending indexes")]
    Commitments,
    #[error("the threshold of a share set must be 1 to the number of shares")]
    Threshold,
}

impl ShareSet {
    /// Creates the description of new shares, at most 255. `version` counts the share sets of the cluster.
    #[must_use]
    pub fn new<R: CryptoRng>(shares: &[Share], threshold: u8, version: u32, rng: &mut R) -> Self {
        let mut parts = Parts {
            set_id: Bytes([0; 16]),
            version,
            threshold,
            salt: Bytes([0; 32]),
            commitments: Vec::with_capacity(shares.len()),
        };
        rng.fill_bytes(&mut parts.set_id.0);
        rng.fill_bytes(&mut parts.salt.0);
        for share in shares {
            let commitment = parts.commitment(share);
            parts.commitments.push((share.index(), Bytes(commitment)));
        }
        // Sorted by index, to hide the order in which the shares are handed out.
        parts.commitments.sort_unstable();
        Self(parts)
    }

    /// Checks whether a share belongs to this set. The comparison takes constant time.
    #[must_use]
    pub fn check(&self, share: &Share) -> ShareCheck {
        let index = share.index();
        let found = self.0.commitments.iter().find(|(known, _)| *known == index);
        let Some((_, expected)) = found else {
            return ShareCheck::Foreign { index };
        };
        if bool::from(self.0.commitment(share).ct_eq(&expected.0)) {
            ShareCheck::Member { index }
        } else {
            ShareCheck::WrongBytes { index }
        }
    }

    /// Identifies the set, for people who compare it: half of a SHA-256 hash, so that it can be read out.
    #[must_use]
    pub fn fingerprint(&self) -> [u8; 16] {
        let mut hash = Sha256::new();
        hash.update(b"holdfast/share-set/v1");
        hash.update(self.0.set_id.0);
        hash.update(self.0.version.to_be_bytes());
        hash.update([self.0.threshold]);
        hash.update(self.0.salt.0);
        for (index, commitment) in &self.0.commitments {
            hash.update([*index]);
            hash.update(commitment.0);
        }
        let mut half = [0; 16];
        half.copy_from_slice(&hash.finalize()[..16]);
        half
    }

    /// Random identifier of the set.
    #[must_use]
    pub const fn set_id(&self) -> [u8; 16] {
        self.0.set_id.0
    }

    /// Version of the set, starting at 1.
    #[must_use]
    pub const fn version(&self) -> u32 {
        self.0.version
    }

    /// Number of shares needed.
    #[must_use]
    pub const fn threshold(&self) -> u8 {
        self.0.threshold
    }

    /// Number of shares.
    #[must_use]
    pub fn count(&self) -> u8 {
        u8::try_from(self.0.commitments.len()).unwrap_or(u8::MAX)
    }

    /// Indexes of the shares, ascending.
    pub fn indexes(&self) -> impl Iterator<Item = u8> {
        self.0.commitments.iter().map(|(index, _)| *index)
    }
}

impl Parts {
    fn commitment(&self, share: &Share) -> [u8; 32] {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.salt.0).expect("HMAC takes any key");
        mac.update(DOMAIN);
        mac.update(&self.set_id.0);
        mac.update(&[share.index()]);
        mac.update(&share.to_bytes());
        mac.finalize().into_bytes().into()
    }
}

impl TryFrom<Parts> for ShareSet {
    type Error = PartsError;

    fn try_from(parts: Parts) -> Result<Self, PartsError> {
        let ascending = parts.commitments.windows(2).all(|pair| pair[0].0 < pair[1].0);
        if parts.commitments.is_empty() || parts.commitments.len() > 255 || !ascending {
            return Err(PartsError::Commitments);
        }
        let set = Self(parts);
        if set.0.threshold == 0 || set.0.threshold > set.count() {
            return Err(PartsError::Threshold);
        }
        Ok(set)
    }
}

impl From<ShareSet> for Parts {
    fn from(set: ShareSet) -> Self {
        set.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_rng::TestRng;
    use crate::{combine, split};
    use holdfast_memory::SecretKey;

    fn made(count: u8, threshold: u8, seed: u64) -> (Vec<Share>, ShareSet) {
        let rng = &mut TestRng::new(seed);
        let key = SecretKey::from_bytes(&mut [0x42; 32]);
        let shares = split(&key, count, threshold, rng).expect("valid numbers");
        let set = ShareSet::new(&shares, threshold, 3, rng);
        (shares, set)
    }

    #[test]
    fn wrong_shares_are_identified() {
        let (shares, set) = made(5, 3, 1);
        assert_eq!((set.count(), set.threshold(), set.version()), (5, 3, 3));
        for share in &shares {
            assert_eq!(set.check(share), ShareCheck::Member { index: share.index() });
        }
        assert!(combine(&shares[1..4]).is_ok());

        let mut bytes = shares[0].to_bytes();
        bytes[31] ^= 1;
        let altered = Share::from_bytes(&bytes).expect("a point");
        assert_eq!(set.check(&altered), ShareCheck::WrongBytes { index: altered.index() });

        let unused = (1..=255).find(|x| !set.indexes().any(|known| known == *x));
        bytes[32] = unused.expect("five of 255 are used");
        let foreign = Share::from_bytes(&bytes).expect("a point");
        assert_eq!(set.check(&foreign), ShareCheck::Foreign { index: bytes[32] });
    }

    #[test]
    fn share_of_another_set_is_refused() {
        let (shares, _) = made(5, 3, 2);
        let (_, other) = made(255, 3, 3);
        for share in &shares {
            assert_eq!(other.check(share), ShareCheck::WrongBytes { index: share.index() });
        }
    }

    #[test]
    fn set_of_one_share_accepts_whole_key() {
        let (shares, set) = made(1, 1, 4);
        assert_eq!(set.check(&shares[0]), ShareCheck::Member { index: 0 });
        let other = Share::from_bytes(&[9; 32]).expect("a key");
        assert_eq!(set.check(&other), ShareCheck::WrongBytes { index: 0 });
    }

    #[test]
    fn invalid_set_is_refused() {
        let (_, set) = made(3, 2, 5);
        let bytes = postcard::to_vec(&set).unwrap();
        assert_eq!(postcard::from_bytes::<ShareSet>(&bytes).unwrap(), set);
        for damage in [
            |parts: &mut Parts| parts.threshold = 4,
            |parts: &mut Parts| parts.threshold = 0,
            |parts: &mut Parts| parts.commitments.clear(),
            |parts: &mut Parts| parts.commitments[1].0 = parts.commitments[0].0,
        ] {
            let mut parts = set.0.clone();
            damage(&mut parts);
            let bytes = postcard::to_vec(&parts).unwrap();
            assert!(postcard::from_bytes::<ShareSet>(&bytes).is_err());
        }
    }
}
