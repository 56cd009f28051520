//! What a simulated crash loses.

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
        // SplitMix64. The state must not become 0, which means "nothing survives".
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15).max(1);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^= z >> 31;
        usize::try_from(z % (most as u64 + 1)).expect("the result is at most `most`")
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
