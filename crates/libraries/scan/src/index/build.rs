//! Makes an index from values.

use super::{
    Hashes, IndexError, LENGTH, Owned, PART_CHARS, SALT_BYTES, Stored, VERSION, WINDOW_BYTES,
    nonce, window_offset,
};
use crate::checks::is_random;
use crate::encodings::forms;
use crate::strength::bits;
use aws_lc_rs::aead::Aad;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::collections::{BTreeMap, BTreeSet};
use zeroize::Zeroize as _;

/// Minimum estimated entropy in bits of a value that `holdfast scan learn` indexes.
const BITS_MIN: f64 = 70.0;
/// Maximum number of parts of a long value that `holdfast scan learn` considers for its index.
const PARTS_MAX: usize = 8;
/// Encrypted names have a multiple of this size, so that their length reveals little.
const PADDING_BYTES: usize = 128;

/// Collects values for an index.
#[derive(Default)]
pub struct Builder {
    values: BTreeMap<String, BTreeSet<Owned>>,
    refused: usize,
}

impl Builder {
    /// Adds a value. Short and guessable ones are only counted.
    pub fn add(&mut self, value: &str, owned: &Owned) {
        match hardest_part(value) {
            Some(part) => {
                self.values.entry(part.to_owned()).or_default().insert(owned.clone());
            }
            None => self.refused += 1,
        }
    }

    /// The number of different values.
    #[must_use]
    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// Whether there is no value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The number of values that could be guessed, and are not in the index.
    #[must_use]
    pub const fn refused(&self) -> usize {
        self.refused
    }

    /// The index as text.
    pub fn finish(&self) -> Result<String, IndexError> {
        let mut salt = [0; SALT_BYTES];
        getrandom::fill(&mut salt).map_err(|_| IndexError::Crypto)?;
        let hashes = Hashes::new(salt);
        let (mut lengths, mut slots) = (BTreeSet::new(), BTreeSet::new());
        // One value can be an encoding of another. Then the text belongs to the secrets of both.
        let mut texts = BTreeMap::new();
        for (value, owners) in &self.values {
            for form in forms(value) {
                let id = *hashes.hash(b"tag", form.as_bytes()).as_bytes();
                let (_, all) = texts.entry(id).or_insert_with(|| (form, BTreeSet::<&Owned>::new()));
                all.extend(owners);
            }
        }
        let mut entries = BTreeMap::new();
        for (form, owners) in texts.values() {
            let Some(window) = window(form.as_bytes()) else {
                continue;
            };
            lengths.insert(form.len());
            slots.insert(hashes.slot(window));
            let tag = hex::encode(hashes.tag(form.as_bytes()));
            entries.insert(tag, encrypt(&hashes, form.as_bytes(), owners)?);
        }
        let slots: Vec<u8> = slots
            .into_iter()
            .flat_map(|slot| {
                let [_, bytes @ ..] = slot.to_be_bytes();
                bytes
            })
            .collect();
        let stored = Stored {
            version: VERSION,
            salt: STANDARD.encode(salt),
            lengths,
            filter: STANDARD.encode(slots),
            entries,
        };
        serde_json::to_string(&stored).map_err(|_| IndexError::Crypto)
    }
}

impl Drop for Builder {
    fn drop(&mut self) {
        while let Some((mut value, _)) = self.values.pop_first() {
            value.zeroize();
        }
    }
}

fn encrypt(hashes: &Hashes, value: &[u8], owners: &BTreeSet<&Owned>) -> Result<String, IndexError> {
    let mut plain = serde_json::to_vec(owners).map_err(|_| IndexError::Crypto)?;
    // JSON may end with spaces.
    plain.resize(plain.len().next_multiple_of(PADDING_BYTES), b' ');
    let encrypted = hashes.key(value)?.seal_in_place_append_tag(nonce(), Aad::empty(), &mut plain);
    encrypted.map_err(|_| IndexError::Crypto)?;
    Ok(STANDARD.encode(plain))
}

/// The middle of a text, if its length allows to find it.
fn window(text: &[u8]) -> Option<u64> {
    let start = LENGTH.contains(&text.len()).then(|| window_offset(text.len()))?;
    let window = text.get(start..start + WINDOW_BYTES)?;
    Some(window.iter().fold(0, |window, byte| window << 8 | u64::from(*byte)))
}

/// The part of a value that needs the most guesses, if it needs enough. Certificates and public keys are no secrets.
fn hardest_part(value: &str) -> Option<&str> {
    let mut public = false;
    let lines = value.lines().map(str::trim).filter(|line| {
        if line.starts_with("-----BEGIN ") {
            public = !line.contains("PRIVATE KEY");
        }
        let is_secret = !public && !line.starts_with("-----");
        public &= !line.starts_with("-----END ");
        is_secret
    });
    let parts = lines.flat_map(parts).take(PARTS_MAX).filter(|part| is_random(part.as_bytes()));
    let rated = parts.filter_map(|part| Some((bits(part, revealed(part))?, part)));
    let best = rated.max_by(|(one, _), (other, _)| one.total_cmp(other));
    best.filter(|(bits, part)| *bits >= BITS_MIN && LENGTH.contains(&part.len()))
        .map(|(_, part)| part)
}

/// How many characters the windows of all forms contain together, at most. What URLs and JSON encode moves the middle.
fn revealed(part: &str) -> usize {
    let moved = part.chars().map(|c| match c {
        '0'..='9' | 'A'..='Z' | 'a'..='z' | '-' | '_' | '.' | '~' => 0_usize,
        '&' | '<' | '>' => 3,
        _ => 1,
    });
    WINDOW_BYTES + 2 + moved.sum::<usize>()
}

/// Parts of a line, from its end: what tokens begin with is often the same.
fn parts(line: &str) -> impl Iterator<Item = &str> {
    let mut rest = line;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let start = rest.char_indices().rev().nth(PART_CHARS - 1);
        let (before, part) = rest.split_at(start.map_or(0, |(at, _)| at));
        rest = before;
        Some(part)
    })
}
