//! Counts events for the metrics. An event of a transaction is counted when the transaction commits, so one that is evaluated
//! several times counts once.

use std::sync::atomic::{AtomicU64, Ordering};

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tally {
    /// A token was deleted because its time had passed.
    TokenExpired,
    /// The secret of a lease was removed because its time had passed.
    LeaseExpired,
    /// A credential in another system was replaced.
    Rotated,
    /// A credential could not be replaced.
    RotationFailed,
    /// An unusual access was found.
    UnusualAccess,
}

const COUNT: usize = 5;

/// The counts since the start of the process.
#[derive(Default)]
pub(crate) struct Tallies([AtomicU64; COUNT]);

impl Tallies {
    pub(crate) fn add(&self, events: &[Tally]) {
        for event in events {
            self.0[*event as usize].fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn get(&self, event: Tally) -> u64 {
        self.0[event as usize].load(Ordering::Relaxed)
    }
}
