//! Random numbers (SplitMix64). Written here so that no update changes the sequence of a seed.

use holdfast_check::split_mix::{STEP, mix};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

/// A random number generator for one purpose.
#[derive(Debug)]
pub struct Rng(AtomicU64);

impl Rng {
    /// The generator for a purpose, independent of those for others. So a change in one place does not affect the
    /// others.
    #[must_use]
    pub fn new(seed: u64, purpose: &str) -> Self {
        let add = |state: u64, byte| mix(state.wrapping_add(STEP) ^ u64::from(byte));
        Self(AtomicU64::new(purpose.bytes().fold(mix(seed), add)))
    }

    /// The generator whose state is a number that is random already.
    #[must_use]
    pub const fn with_state(state: u64) -> Self {
        Self(AtomicU64::new(state))
    }

    /// Any number.
    pub fn any(&self) -> u64 {
        mix(self.0.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP))
    }

    /// A number in the range, which must not be empty.
    pub fn number(&self, range: Range<u64>) -> u64 {
        range.start + self.any() % (range.end - range.start)
    }

    /// Returns true with this probability, in percent.
    pub fn percent(&self, chance: u64) -> bool {
        self.number(0..100) < chance
    }

    /// A random element; `None` if the slice is empty.
    pub fn pick<T: Clone>(&self, from: &[T]) -> Option<T> {
        pick(from, self.any()).cloned()
    }

    /// An element drawn by weight; `None` if all weights are 0.
    pub(crate) fn weighted<T: Copy>(&self, from: &[(T, u32)]) -> Option<T> {
        let total: u64 = from.iter().map(|(_, weight)| u64::from(*weight)).sum();
        let mut drawn = self.any().checked_rem(total)?;
        let chosen = from.iter().find(|(_, weight)| {
            let rest = drawn.checked_sub(u64::from(*weight));
            drawn = rest.unwrap_or(drawn);
            rest.is_none()
        });
        chosen.map(|(one, _)| *one)
    }

    /// Shuffles the slice.
    pub fn shuffle<T>(&self, items: &mut [T]) {
        for at in (1..items.len()).rev() {
            let with = self.number(0..at as u64 + 1);
            items.swap(at, usize::try_from(with).unwrap_or(at));
        }
    }

    /// Fills the buffer with random bytes.
    pub fn fill(&self, buffer: &mut [u8]) {
        for part in buffer.chunks_mut(8) {
            part.copy_from_slice(&self.any().to_le_bytes()[..part.len()]);
        }
    }
}

/// The element that a random number selects; `None` if the slice is empty.
pub(crate) fn pick<T>(from: &[T], number: u64) -> Option<&T> {
    let length = u64::try_from(from.len()).ok()?;
    from.get(usize::try_from(number.checked_rem(length)?).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purposes_are_independent_and_repeatable() {
        let draw = |seed, purpose| {
            let rng = Rng::new(seed, purpose);
            [rng.any(), rng.any()]
        };
        assert_eq!(draw(7, "network"), draw(7, "network"));
        assert_ne!(draw(7, "network"), draw(7, "disk"));
        assert_ne!(draw(7, "network"), draw(8, "network"));
    }

    #[test]
    fn weighted_draws_follow_the_weights() {
        let rng = Rng::new(1, "");
        let draws = (0..10_000).filter_map(|_| rng.weighted(&[('a', 1), ('b', 0), ('c', 3)]));
        let (first, others): (Vec<char>, Vec<char>) = draws.partition(|drawn| *drawn == 'a');
        assert!((2_000..3_000).contains(&first.len()), "{}", first.len());
        assert!(others.len() + first.len() == 10_000 && !others.contains(&'b'));
        assert_eq!(rng.weighted(&[('a', 0)]), None);
    }
}
