//! The barrier's source of time, randomness and threads. It is passed in, so that simulations can control them.

use rand_core::{Infallible, TryCryptoRng, TryRng};
use std::time::{SystemTime, UNIX_EPOCH};

/// A wall clock and a random number generator.
pub trait Environment: Send + Sync {
    /// Milliseconds since the Unix epoch.
    fn wall_ms(&self) -> u64;

    /// Fills the buffer with cryptographically secure random bytes. Must not fail.
    fn fill(&self, buffer: &mut [u8]);

    /// Runs work that waits for a disk on a thread that may block.
    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        drop(tokio::task::spawn_blocking(work));
    }
}

/// The operating system's clock and random number generator.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemEnvironment;

impl Environment for SystemEnvironment {
    fn wall_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    fn fill(&self, buffer: &mut [u8]) {
        // Nothing may be encrypted without secure random bytes, so there is no fallback.
        getrandom::fill(buffer).expect("the operating system provides random bytes");
    }
}

/// Adapts an environment to the random number generator interface of the ciphers.
pub(crate) struct Entropy<'a>(pub(crate) &'a dyn Environment);

impl TryRng for Entropy<'_> {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        rand_core::utils::next_word_via_fill(self)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        rand_core::utils::next_word_via_fill(self)
    }

    fn try_fill_bytes(&mut self, buffer: &mut [u8]) -> Result<(), Infallible> {
        self.0.fill(buffer);
        Ok(())
    }
}

impl TryCryptoRng for Entropy<'_> {}
