//! Searches for byte patterns that must not appear in plaintext, in raw form, hexadecimal, base64 or as lists of
//! numbers.
//!
//! Input can be streamed in chunks of any size; patterns across two chunks are found. Findings name the place, the
//! encoding and the length, never the content.

use crate::Verdict;
use crate::verdict::{VerdictBuilder, by_nodes, count};
use aho_corasick::{AhoCorasick, BuildError, MatchKind};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use std::collections::{BTreeMap, BTreeSet};

/// Minimum pattern length. Shorter patterns occur by chance.
pub const PATTERN_BYTES_MIN: usize = 8;
/// Number of pattern bytes searched for in lists of numbers. That many do not match by chance.
const NUMBERS: usize = 12;
/// Maximum number of reported places.
const PLACES_MAX: usize = 1_000;

/// Why a search cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum CanariesError {
    /// The pattern is too short and would occur by chance.
    #[error("pattern {at} has {bytes} bytes; at least {PATTERN_BYTES_MIN} are required")]
    Short {
        /// Position of the pattern, from 0.
        at: usize,
        /// Its length.
        bytes: usize,
    },
    /// The patterns are too many or too long.
    #[error("the patterns are too many or too long to search for at once")]
    Build(#[source] Box<BuildError>),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Encoding {
    Raw,
    HexLower,
    HexUpper,
    Base64,
    Base64Url,
    Numbers,
}

impl Encoding {
    const fn name(self) -> &'static str {
        match self {
            Self::Raw => "as raw bytes",
            Self::HexLower | Self::HexUpper => "in hexadecimal",
            Self::Base64 | Self::Base64Url => "in base64",
            Self::Numbers => "as a list of numbers",
        }
    }
}

/// A search for several patterns in many places.
pub struct Canaries {
    automaton: AhoCorasick,
    /// For each pattern of the automaton: the canary and its encoding.
    forms: Vec<(usize, Encoding)>,
    canaries: usize,
    longest: usize,
    /// The end of the previous chunk, in which a pattern may have started.
    place: String,
    tail: Vec<u8>,
    found: BTreeMap<String, BTreeSet<(usize, Encoding)>>,
    lengths: Vec<usize>,
    bytes: u64,
}

impl Canaries {
    /// Creates a search for these patterns.
    ///
    /// # Errors
    /// If a pattern is too short, or all together are too large.
    pub fn new<P: AsRef<[u8]>>(patterns: &[P]) -> Result<Self, CanariesError> {
        let mut needles: Vec<Vec<u8>> = Vec::new();
        let mut forms = Vec::new();
        for (at, pattern) in patterns.iter().map(AsRef::as_ref).enumerate() {
            if pattern.len() < PATTERN_BYTES_MIN {
                let bytes = pattern.len();
                return Err(CanariesError::Short { at, bytes });
            }
            for (encoding, needle) in encodings(pattern) {
                forms.push((at, encoding));
                needles.push(needle);
            }
        }
        let automaton = AhoCorasick::builder()
            .match_kind(MatchKind::Standard)
            .build(&needles)
            .map_err(|why| CanariesError::Build(Box::new(why)))?;
        Ok(Self {
            automaton,
            forms,
            canaries: patterns.len(),
            longest: needles.iter().map(Vec::len).max().unwrap_or(1),
            place: String::new(),
            tail: Vec::new(),
            found: BTreeMap::new(),
            lengths: patterns.iter().map(|p| p.as_ref().len()).collect(),
            bytes: 0,
        })
    }

    /// Searches the next chunk of a place. Consecutive chunks with the same place name are treated as one stream.
    pub fn scan(&mut self, place: &str, chunk: &[u8]) {
        self.bytes += count(chunk.len());
        if place != self.place {
            place.clone_into(&mut self.place);
            self.tail.clear();
        }
        let keep = self.longest - 1;
        // Only the start of this chunk can complete a pattern from the previous one.
        let head = &chunk[..chunk.len().min(keep)];
        if !self.tail.is_empty() {
            let mut border = std::mem::take(&mut self.tail);
            border.extend_from_slice(head);
            self.search(&border);
            self.tail = border;
            if chunk.len() > head.len() {
                self.tail.clear();
            }
        }
        self.search(chunk);
        if self.tail.is_empty() {
            self.tail.extend_from_slice(&chunk[chunk.len().saturating_sub(keep)..]);
        } else {
            let over = self.tail.len().saturating_sub(keep);
            self.tail.drain(..over);
        }
    }

    /// Ends the current stream. The next chunk starts a new one even if the place name is the same.
    pub fn end_place(&mut self) {
        self.place.clear();
        self.tail.clear();
    }

    fn search(&mut self, bytes: &[u8]) {
        for found in self.automaton.find_overlapping_iter(bytes) {
            let form = self.forms[found.pattern().as_usize()];
            if self.found.len() < PLACES_MAX || self.found.contains_key(&self.place) {
                self.found.entry(self.place.clone()).or_default().insert(form);
            }
        }
    }

    /// The verdict so far. Inconclusive if there were no patterns or no bytes.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let mut verdict = VerdictBuilder::new("canaries");
        verdict.add_checked(self.canaries);
        for (place, forms) in &self.found {
            for (canary, encoding) in forms {
                let what = format!(
                    "canary {canary} ({} bytes) was found {} in {place}",
                    self.lengths[*canary],
                    encoding.name()
                );
                verdict.add_violation(by_nodes(what, None, &[]));
            }
        }
        if self.canaries == 0 || self.bytes == 0 {
            verdict.set_inconclusive("there were no canaries or no bytes to search");
        }
        verdict.finish(format!(
            "none of {} canaries was found in {} bytes (searched as raw bytes, hexadecimal, base64 and lists of numbers)",
            self.canaries, self.bytes
        ))
    }
}

fn encodings(pattern: &[u8]) -> Vec<(Encoding, Vec<u8>)> {
    let mut all = vec![
        (Encoding::Raw, pattern.to_vec()),
        (Encoding::HexLower, hex::encode(pattern).into_bytes()),
        (Encoding::HexUpper, hex::encode_upper(pattern).into_bytes()),
    ];
    for alignment in 0..3 {
        all.push((Encoding::Base64, base64(pattern, alignment, &STANDARD_NO_PAD)));
        all.push((Encoding::Base64Url, base64(pattern, alignment, &URL_SAFE_NO_PAD)));
    }
    // The formats of Rust's debug output and of JSON.
    for between in [", ", ","] {
        let numbers = pattern.iter().take(NUMBERS).map(u8::to_string);
        let list = numbers.collect::<Vec<_>>().join(between);
        all.push((Encoding::Numbers, list.into_bytes()));
    }
    all.sort();
    // Encodings of a pattern may be identical.
    all.dedup_by(|a, b| a.1 == b.1);
    all
}

/// The base64 characters that depend only on the pattern, if it starts at this offset in a group of three bytes.
fn base64(pattern: &[u8], alignment: usize, engine: &impl Engine) -> Vec<u8> {
    let text = engine.encode([&vec![0; alignment][..], pattern].concat());
    let bits = 8 * (alignment + pattern.len());
    text.as_bytes()[(8 * alignment).div_ceil(6)..bits / 6].to_vec()
}

#[cfg(test)]
mod tests;
