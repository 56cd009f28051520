//! What a simulated crash loses.

use holdfast_types::SplitMix64;

/// The kind of crash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CrashKind {
    /// Power loss: unsynced data is lost.
    Power,
    /// Killed process: data not yet given to the operating system is lost.
    Process,
}

/// Decides how much unsynced data survives: nothing for seed 0, otherwise a pseudorandom prefix.
pub(super) struct CrashSeed(u64);

impl CrashSeed {
    pub(super) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// A number from 0 to `most`.
    pub(super) fn up_to(&mut self, most: usize) -> usize {
        if self.0 == 0 {
            return 0;
        }
        let mut random = SplitMix64(self.0);
        let drawn = random.below(most as u64 + 1);
        // The state must not become 0, which means "nothing survives".
        self.0 = random.0.max(1);
        usize::try_from(drawn).expect("the result is at most `most`")
    }
}

#[cfg(test)]
mod tests {
    use super::CrashSeed;
    use std::collections::BTreeSet;

    #[test]
    fn seed_zero_keeps_nothing_others_vary() {
        assert_eq!(CrashSeed::new(0).up_to(9), 0);
        let reached: BTreeSet<usize> = (1..200).map(|n| CrashSeed::new(n).up_to(4)).collect();
        assert_eq!(reached.len(), 5);
    }
}
