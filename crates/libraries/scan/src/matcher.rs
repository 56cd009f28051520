//! Finds known values in a stream in which any of their characters can be escaped or quoted.
//!
//! This simulates an NFA. The sorted values serve as a trie, and each partial match follows every
//! reading of the next bytes. It also passes over quoting and line breaks, which covers `'\''`,
//! `'"'"'`, `$'…'` and doubled quotes without knowing the shell. The work for each byte is bounded
//! by [`PARTIAL_MATCHES_MAX`], and the length of a match by [`GAP_BYTES_MAX`] for each byte of the value.

use crate::escapes::{EscapeReader, Reading, begins_escape};
use std::cmp::Reverse;
use std::ops::Range;
use zeroize::Zeroizing;

/// Maximum number of partial matches of masked values that are followed at one place, the longest
/// first. Only a value that repeats its own beginning this often has more.
const PARTIAL_MATCHES_MAX: usize = 64;
/// Maximum number of bytes of quoting and line breaks between two characters of a masked value.
const GAP_BYTES_MAX: usize = 128;

const fn is_quoting(byte: u8) -> bool {
    matches!(byte, b'\\' | b'\'' | b'"' | b'$' | b'`' | b'^' | b'\n' | b'\r')
}

/// The text from `start` to `end` can be the first `length` bytes of some values.
#[derive(Clone)]
struct PartialMatch {
    values: Range<usize>,
    length: usize,
    start: usize,
    end: usize,
    /// The bytes that were passed over since the last one of the values.
    gap: usize,
}

/// The state of the search in one stream.
#[derive(Default)]
pub(crate) struct Matcher {
    /// In order, each once.
    values: Vec<Zeroizing<Vec<u8>>>,
    /// For each [`pair_slot`], whether a value can begin with these two bytes.
    beginnings: Zeroizing<Vec<bool>>,
    partial: Vec<PartialMatch>,
    /// The place in the text at which the search continues.
    at: usize,
}

fn pair_slot(first: u8, second: u8) -> usize {
    usize::from(first & 0x7f) << 7 | usize::from(second & 0x7f)
}

impl Matcher {
    /// Adds values of at least two bytes, and starts again at the beginning of the text.
    pub(crate) fn add(&mut self, values: impl Iterator<Item = Zeroizing<Vec<u8>>>) {
        self.beginnings.resize(pair_slot(u8::MAX, u8::MAX) + 1, false);
        for value in values {
            self.beginnings[pair_slot(value[0], value[1])] = true;
            self.values.push(value);
        }
        self.values.sort_by(|one, other| one.as_slice().cmp(other.as_slice()));
        self.values.dedup();
        self.partial.clear();
        self.at = 0;
    }

    /// Continues the search up to the end of the text, or to an incomplete escape. Adds the places of values to `found`.
    pub(crate) fn search(&mut self, text: &[u8], is_end: bool, found: &mut Vec<Range<usize>>) {
        let mut reader = EscapeReader { text, needs_more: false };
        let (mut readings, mut due) = (Vec::new(), Vec::new());
        while self.at < text.len() {
            let at = self.at;
            let may_begin = self.may_begin(&text[at..]);
            if may_begin || !self.partial.is_empty() {
                reader.read(at, &mut readings);
                if reader.needs_more && !is_end {
                    return;
                }
                due.extend(self.partial.extract_if(.., |one| one.end == at));
                due.sort_unstable_by_key(|one| {
                    (Reverse(one.length), one.values.start, one.gap, one.start)
                });
                due.dedup_by_key(|one| (one.length, one.values.start));
                due.truncate(PARTIAL_MATCHES_MAX);
                if may_begin {
                    due.push(PartialMatch {
                        values: 0..self.values.len(),
                        length: 0,
                        start: at,
                        end: at,
                        gap: 0,
                    });
                }
                for one in due.drain(..) {
                    for reading in &readings {
                        self.follow(&one, *reading, found);
                    }
                }
            }
            self.at += 1;
        }
        if is_end {
            self.partial.clear();
        }
    }

    /// The most bytes of a value that the end of the text can be.
    pub(crate) fn longest_partial_match(&self) -> usize {
        self.partial.iter().map(|one| one.length).max().unwrap_or(0)
    }

    /// The number of bytes at the beginning of the text that no further match can include. The caller must remove them.
    pub(crate) fn take_settled(&mut self) -> usize {
        let settled = self.partial.iter().map(|one| one.start).min().unwrap_or(self.at);
        self.at -= settled;
        for one in &mut self.partial {
            one.start -= settled;
            one.end -= settled;
        }
        settled
    }

    /// A quick test that rules out most places.
    fn may_begin(&self, text: &[u8]) -> bool {
        let is_plain = |byte: u8| byte.is_ascii() && !begins_escape(byte) && !is_quoting(byte);
        match *text {
            _ if self.values.is_empty() => false,
            [first, second, ..] if is_plain(first) && is_plain(second) => {
                self.beginnings[pair_slot(first, second)]
            }
            _ => true,
        }
    }

    fn follow(
        &mut self,
        from: &PartialMatch,
        Reading { code, end }: Reading,
        found: &mut Vec<Range<usize>>,
    ) {
        if let Ok(byte) = u8::try_from(code) {
            self.advance(from, &[byte], end, found);
            let gap = from.gap + end - from.end;
            if is_quoting(byte) && from.length > 0 && gap <= GAP_BYTES_MAX {
                self.partial.push(PartialMatch { end, gap, ..from.clone() });
            }
        }
        if let Some(wide) = char::from_u32(code).filter(|wide| !wide.is_ascii()) {
            self.advance(from, wide.encode_utf8(&mut [0; 4]).as_bytes(), end, found);
        }
    }

    fn advance(
        &mut self,
        from: &PartialMatch,
        bytes: &[u8],
        end: usize,
        found: &mut Vec<Range<usize>>,
    ) {
        let PartialMatch { mut values, mut length, start, .. } = from.clone();
        for byte in bytes {
            let candidates = &self.values[values.clone()];
            let first = candidates.partition_point(|value| value.get(length) < Some(byte));
            let last = candidates.partition_point(|value| value.get(length) <= Some(byte));
            if first == last {
                return;
            }
            values = values.start + first..values.start + last;
            length += 1;
        }
        // A value that ends here sorts before those that continue.
        if self.values[values.start].len() == length {
            values.start += 1;
            match found.last_mut() {
                Some(last) if start <= last.end && last.start <= end => {
                    *last = start.min(last.start)..end.max(last.end)
                }
                _ => found.push(start..end),
            }
        }
        if !values.is_empty() {
            self.partial.push(PartialMatch { values, length, start, end, gap: 0 });
        }
    }
}
