//! Leases, and an index of everything that expires or is scheduled.
//!
//! The index is stored on disk, ordered by time. Finding due entries does not read others, so a new leader loads
//! nothing into memory. An entry is written and removed in the same transaction as its record.
//!
//! # Caller contract
//! 1. A record with an entry also stores the entry's time. Pass this time to [`unschedule`] or [`reschedule`] when it
//!    changes.
//! 2. Check the record of a due entry. If the record does not exist or contains another time, the entry is stale:
//!    remove it.
//! 3. [`due`] and [`next_ms`] see only committed entries, not those of the current transaction.

mod index;
pub mod jobs;
pub mod leases;
pub mod limits;

pub use index::{DueItem, Expiring, due, due_after, next_ms, reschedule, schedule, unschedule};
pub use leases::LeaseId;
