//! A homomorphic digest of the state: LtHash16-1024 over all records and system rows.
//!
//! Each row is hashed to 1024 lanes of 16 bits with BLAKE3. The digest is the sum of all rows, lane by lane, modulo
//! 2¹⁶. So changing a row costs one subtraction and one addition, and a full scan in any order gives the same sum
//! ([`recompute`]). LtHash is weak if the same element is added 2¹⁶ times; that cannot happen, because keys are
//! unique.
//!
//! The hash took a fifth of the processor time of a write. Since format 2 of the state, BLAKE3 gives 32 bytes, and ChaCha8
//! makes the lanes from them. The index at which a row was written decides how it is hashed, so rows that are older than the
//! format need not be read again.

use crate::command::Key;
use crate::replica::StorageFault;
use crate::row::{Row, Space};
use chacha20::ChaCha8;
use chacha20::cipher::{KeyIvInit as _, StreamCipher as _};
use std::fmt;

const LANES: usize = 1024;
/// Size of an encoded digest.
pub(crate) const DIGEST_BYTES: usize = LANES * 2;
const CONTEXT: &str = "holdfast state digest element v1";

/// The sum over all rows. States with equal digests have equal rows.
#[derive(Clone, PartialEq, Eq)]
pub struct Digest {
    lanes: Box<[u16; LANES]>,
    /// Index of the log entry after which rows are hashed as format 2 says; 0 before there is one.
    fast_after: u64,
}

impl Digest {
    /// The digest of an empty state.
    #[must_use]
    pub fn empty() -> Self {
        Self { lanes: Box::new([0; LANES]), fast_after: 0 }
    }

    /// The digest of an empty state that hashes each row as this one does.
    #[must_use]
    pub fn without_rows(&self) -> Self {
        Self { fast_after: self.fast_after, ..Self::empty() }
    }

    pub(crate) const fn fast_after(&self) -> u64 {
        self.fast_after
    }

    pub(crate) const fn set_fast_after(&mut self, index: u64) {
        self.fast_after = index;
    }

    /// Adds a stored row.
    pub fn add(&mut self, key: &[u8], row: &[u8]) {
        self.combine(&self.element(key, row), u16::wrapping_add);
    }

    /// Subtracts a stored row.
    pub fn subtract(&mut self, key: &[u8], row: &[u8]) {
        self.combine(&self.element(key, row), u16::wrapping_sub);
    }

    /// Hashes `length of key ‖ key ‖ row` to lanes, each little endian.
    fn element(&self, key: &[u8], row: &[u8]) -> [u8; DIGEST_BYTES] {
        let written_at = Row::written_at(row).unwrap_or(0);
        let is_fast = self.fast_after > 0 && written_at > self.fast_after;
        let mut hasher = match is_fast {
            true => blake3::Hasher::new(),
            false => blake3::Hasher::new_derive_key(CONTEXT),
        };
        hasher.update(&(key.len() as u64).to_be_bytes());
        hasher.update(key);
        hasher.update(row);
        let mut lanes = [0; DIGEST_BYTES];
        if is_fast {
            let seed = *hasher.finalize().as_bytes();
            ChaCha8::new(&seed.into(), &[0; 12].into()).apply_keystream(&mut lanes);
        } else {
            hasher.finalize_xof().fill(&mut lanes);
        }
        lanes
    }

    fn combine(&mut self, element: &[u8; DIGEST_BYTES], with: impl Fn(u16, u16) -> u16) {
        // In this form, the compiler handles many lanes at once.
        for (lane, value) in self.lanes.iter_mut().zip(element.as_chunks().0) {
            *lane = with(*lane, u16::from_le_bytes(*value));
        }
    }

    /// Adds a stored row if the digest covers its space.
    pub fn absorb(&mut self, key: &[u8], row: &[u8]) {
        if is_covered(key) {
            self.add(key, row);
        }
    }

    /// A hash of the digest, for comparison and display.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        *blake3::hash(&self.to_bytes()).as_bytes()
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        self.lanes.map(u16::to_le_bytes).as_flattened().to_vec()
    }

    pub(crate) fn from_bytes(bytes: &[u8; DIGEST_BYTES]) -> Self {
        let mut digest = Self::empty();
        for (lane, pair) in digest.lanes.iter_mut().zip(bytes.as_chunks().0) {
            *lane = u16::from_le_bytes(*pair);
        }
        digest
    }
}

/// Whether the digest covers this key.
fn is_covered(key: &[u8]) -> bool {
    matches!(key.first(), Some(&space) if space == Space::Record as u8 || space == Space::System as u8)
}

/// Computes the digest of all stored rows, hashed as `digest` does. Rows in other spaces are skipped.
pub fn recompute(
    digest: &Digest,
    rows: impl Iterator<Item = Result<(Key, Vec<u8>), StorageFault>>,
) -> Result<Digest, StorageFault> {
    let mut digest = digest.without_rows();
    for row in rows {
        let (key, bytes) = row?;
        digest.absorb(&key, &bytes);
    }
    Ok(digest)
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hash()[..8].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Digest({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_depends_on_content_not_order() {
        let (mut one, mut two) = (Digest::empty(), Digest::empty());
        one.add(b"a", b"1");
        one.add(b"b", b"2");
        two.add(b"b", b"2");
        two.add(b"a", b"1");
        assert_eq!(one, two);
        two.subtract(b"b", b"2");
        assert_ne!(one, two);
        two.add(b"b2", b"");
        assert_ne!(one, two, "the length of the key is hashed");
        one.subtract(b"a", b"1");
        one.subtract(b"b", b"2");
        assert_eq!(one, Digest::empty());
    }

    #[test]
    fn index_of_a_row_decides_how_it_is_hashed() {
        let row = |written_at| Row { written_at, value: b"v".to_vec() }.encode();
        let mut old = Digest::empty();
        old.add(b"k", &row(7));
        let mut switched = old.clone();
        switched.set_fast_after(7);
        switched.add(b"l", &row(8));
        assert_ne!(switched.lanes, {
            old.add(b"l", &row(8));
            old.lanes
        });
        switched.subtract(b"k", &row(7));
        switched.subtract(b"l", &row(8));
        assert_eq!(switched, switched.without_rows());
    }

    #[test]
    fn digest_survives_encoding() {
        let mut digest = Digest::empty();
        digest.add(b"k", b"v");
        let bytes: [u8; DIGEST_BYTES] = digest.to_bytes().try_into().unwrap();
        assert_eq!(Digest::from_bytes(&bytes), digest);
        assert_eq!(digest.to_string().len(), 16);
    }
}
