//! Finds the values of an index in a text.

use super::{Index, LENGTH, Owned, WINDOW_BYTES, place, window_offset};
use std::ops::Range;

const WINDOW_MASK: u64 = (1 << (8 * WINDOW_BYTES)) - 1;

/// The text around a position, without line breaks.
struct Around {
    bytes: Vec<u8>,
    /// Where each byte is in the text.
    places: Vec<usize>,
    /// How many of them are before the window.
    before: usize,
}

impl Index {
    /// Reports each value in the text. Line breaks are skipped, so a value can be split over lines.
    pub(crate) fn search(&self, text: &[u8], report: &mut dyn FnMut(Range<usize>, Vec<Owned>)) {
        let (mut window, mut seen) = (0_u64, 0_usize);
        for (at, byte) in text.iter().enumerate() {
            if is_break(*byte) {
                continue;
            }
            window = (window << 8 | u64::from(*byte)) & WINDOW_MASK;
            seen += 1;
            let (word, bit) = place(self.hashes.slot(window));
            let may_match = self.filter.get(word).is_some_and(|word| word & bit != 0);
            if may_match && seen >= WINDOW_BYTES {
                self.compare(&Around::new(text, at), report);
            }
        }
    }

    /// Tries all lengths, the longest first.
    fn compare(&self, around: &Around, report: &mut dyn FnMut(Range<usize>, Vec<Owned>)) {
        for length in self.lengths.iter().rev() {
            let Some(start) = around.before.checked_sub(window_offset(*length)) else {
                continue;
            };
            let Some(value) = around.bytes.get(start..start + length) else {
                continue;
            };
            if let Some(owned) = self.open(value) {
                let place = |at: usize| around.places.get(at).copied().unwrap_or_default();
                report(place(start)..place(start + length - 1) + 1, owned);
                return;
            }
        }
    }
}

impl Around {
    /// `last` is the end of the window.
    fn new(text: &[u8], last: usize) -> Self {
        let side = LENGTH.end() / 2 + WINDOW_BYTES;
        let (before, after) = text.split_at(last + 1);
        let numbered = |bytes: &[u8], first: usize| -> Vec<(usize, u8)> {
            (first..).zip(bytes.iter().copied()).filter(|(_, byte)| !is_break(*byte)).collect()
        };
        // Enough for lines that are as short as a value can be.
        let start = before.len().saturating_sub(4 * side);
        let mut found = numbered(before.get(start..).unwrap_or_default(), start);
        found.drain(..found.len().saturating_sub(side));
        let first = found.len().saturating_sub(WINDOW_BYTES);
        let after = after.get(..after.len().min(4 * side)).unwrap_or_default();
        found.extend(numbered(after, last + 1).into_iter().take(side));
        let (places, bytes) = found.into_iter().unzip();
        Self { bytes, places, before: first }
    }
}

const fn is_break(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}
