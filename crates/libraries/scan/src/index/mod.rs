//! Recognises the values of your own secrets, with a file that does not contain them.
//!
//! For each value, the file has a tag of 40 bits, and the names of its secrets, encrypted with a key that is derived from
//! the value. Tags and keys depend on a salt of the index. So whoever already has a value learns what it belongs to.
//!
//! **What somebody with only the file learns:** how many values there are, which lengths occur (not which value has which),
//! a tag that helps only to check a guess, and a few characters of each value. The filter that makes searching fast is a
//! quick hash of six characters in the middle, in each encoding, so these can be computed from it.
//!
//! **Guesses.** A guess can be checked at the speed of BLAKE3, for all values at once. A slow hash would not change
//! that: searching must reject billions of positions quickly, and an attacker can reject guesses in the same way. So
//! values that could be guessed are refused: those shorter than 20 characters, and those that need fewer than 2^70 guesses
//! when their middle is known, by an estimate that knows words, names, dates and patterns. Passwords that people chose are usually among them, and are
//! not recognised. The estimate cannot know everything: a value that is published elsewhere, or that follows from
//! something public, can be confirmed with the file.
//!
//! **What is recognised:** the value, also split over lines, and in base64, URLs and JSON. Of longer values, only the 64
//! characters that are hardest to guess are compared.

mod build;
mod search;

pub use build::Builder;

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const VERSION: u32 = 1;
/// Shortest and longest text that is compared. Encodings of 64 characters are longer.
const LENGTH: std::ops::RangeInclusive<usize> = 20..=128;
/// Characters of a value that are compared.
pub(crate) const PART_CHARS: usize = 64;
const TAG_BYTES: usize = 5;
const SALT_BYTES: usize = 32;
/// Each value and text is found by this many bytes in its middle. The filter reveals them.
const WINDOW_BYTES: usize = 6;
const FILTER_BITS: u32 = 24;

type Tag = [u8; TAG_BYTES];

/// A secret that has a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owned {
    /// Path of the secret.
    pub path: String,
    /// Key in the secret.
    pub key: String,
    /// Who is responsible for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The command that changes it.
    pub rotate: String,
}

/// Why an index cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// It is damaged, or something else.
    #[error("it is not an index of `holdfast scan learn`")]
    Malformed,
    /// It has another version.
    #[error(
        "it has version {0}, which this program does not know; create a new one with `holdfast scan learn`"
    )]
    Version(u32),
    /// The system gives no random numbers, or a value cannot be encrypted.
    #[error("cannot encrypt the names of secrets")]
    Crypto,
}

/// An index, ready for searching.
pub struct Index {
    hashes: Hashes,
    /// The lengths of all texts.
    lengths: BTreeSet<usize>,
    /// One bit for each possible hash of a window.
    filter: Vec<u64>,
    entries: BTreeMap<Tag, Vec<u8>>,
}

/// The file.
#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    salt: String,
    lengths: BTreeSet<usize>,
    /// Hashes of windows, of three bytes each.
    filter: String,
    /// Encrypted names by tag.
    entries: BTreeMap<String, String>,
}

/// The hashes of one index.
struct Hashes {
    salt: [u8; SALT_BYTES],
    factors: [u64; 2],
}

impl Hashes {
    fn new(salt: [u8; SALT_BYTES]) -> Self {
        let factor = |domain: &[u8]| {
            let hash = blake3::keyed_hash(&salt, domain);
            let (first, _) = hash.as_bytes().split_first_chunk().expect("32 bytes");
            u64::from_le_bytes(*first) | 1
        };
        let factors = [factor(b"first"), factor(b"second")];
        Self { salt, factors }
    }

    fn hash(&self, domain: &[u8; 3], value: &[u8]) -> blake3::Hash {
        blake3::Hasher::new_keyed(&self.salt).update(domain).update(value).finalize()
    }

    fn tag(&self, value: &[u8]) -> Tag {
        let hash = self.hash(b"tag", value);
        let (tag, _) = hash.as_bytes().split_first_chunk().expect("32 bytes");
        *tag
    }

    /// The key for the names of the secrets with this value. It encrypts one text, so the nonce can be constant.
    fn key(&self, value: &[u8]) -> Result<LessSafeKey, IndexError> {
        let key = UnboundKey::new(&CHACHA20_POLY1305, self.hash(b"key", value).as_bytes());
        key.map(LessSafeKey::new).map_err(|_| IndexError::Crypto)
    }

    /// The place of a window in the filter. The last bytes of `window` are the text.
    fn slot(&self, window: u64) -> u32 {
        let [first, second] = self.factors;
        let mixed = window.wrapping_mul(first);
        let mixed = (mixed ^ (mixed >> 32)).wrapping_mul(second);
        u32::try_from(mixed >> (u64::BITS - FILTER_BITS)).unwrap_or_default()
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

/// Where the window begins in a text of this length.
const fn window_offset(length: usize) -> usize {
    (length - WINDOW_BYTES) / 2
}

impl Index {
    /// Reads an index.
    ///
    /// # Errors
    /// When it is malformed or has another version.
    pub fn parse(text: &str) -> Result<Self, IndexError> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let malformed = |_| IndexError::Malformed;
        let Versioned { version } = serde_json::from_str(text).map_err(malformed)?;
        if version != VERSION {
            return Err(IndexError::Version(version));
        }
        let stored: Stored = serde_json::from_str(text).map_err(malformed)?;
        let decode = |text: &str| STANDARD.decode(text).map_err(|_| IndexError::Malformed);
        let salt: [u8; SALT_BYTES] =
            decode(&stored.salt)?.try_into().map_err(|_| IndexError::Malformed)?;
        let mut filter = vec![0; 1 << (FILTER_BITS - u64::BITS.ilog2())];
        for slot in decode(&stored.filter)?.as_chunks::<3>().0 {
            let slot = slot.iter().fold(0, |slot, byte| slot << 8 | u32::from(*byte));
            let (word, bit) = place(slot);
            if let Some(word) = filter.get_mut(word) {
                *word |= bit;
            }
        }
        let entries = stored.entries.into_iter().map(|(tag, ciphertext)| {
            let mut bytes = Tag::default();
            hex::decode_to_slice(tag, &mut bytes).map_err(|_| IndexError::Malformed)?;
            Ok((bytes, decode(&ciphertext)?))
        });
        Ok(Self {
            hashes: Hashes::new(salt),
            lengths: stored.lengths.into_iter().filter(|length| LENGTH.contains(length)).collect(),
            filter,
            entries: entries.collect::<Result<_, IndexError>>()?,
        })
    }

    /// The secrets with this value. A tag can match by chance; then the key is wrong.
    fn open(&self, value: &[u8]) -> Option<Vec<Owned>> {
        let mut ciphertext = self.entries.get(&self.hashes.tag(value))?.clone();
        let key = self.hashes.key(value).ok()?;
        let plain = key.open_in_place(nonce(), Aad::empty(), &mut ciphertext).ok()?;
        serde_json::from_slice(plain).ok()
    }
}

/// The word and the bit of a slot.
fn place(slot: u32) -> (usize, u64) {
    let word = usize::try_from(slot / u64::BITS).unwrap_or_default();
    (word, 1 << (slot % u64::BITS))
}

#[cfg(test)]
mod tests;
