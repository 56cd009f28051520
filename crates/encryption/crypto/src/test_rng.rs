//! A deterministic random number generator for tests.

use holdfast_types::SplitMix64;
use rand_core::{Infallible, TryCryptoRng, TryRng};

/// Passes for a secure generator, which it is not.
pub(crate) struct TestRng(SplitMix64);

impl TestRng {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(SplitMix64(seed))
    }
}

impl TryRng for TestRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        rand_core::utils::next_word_via_fill(self)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.0.next_u64())
    }

    fn try_fill_bytes(&mut self, buffer: &mut [u8]) -> Result<(), Infallible> {
        for chunk in buffer.chunks_mut(8) {
            let bytes = self.0.next_u64().to_le_bytes();
            chunk.copy_from_slice(&bytes[..chunk.len()]);
        }
        Ok(())
    }
}

impl TryCryptoRng for TestRng {}
