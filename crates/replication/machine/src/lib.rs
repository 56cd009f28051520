//! The replicated state machine. Records are encrypted; the machine has no keys.
//!
//! # Caller contract
//! 1. Pass each command from the log to [`Machine::apply`] once, in log order, with its index.
//! 2. `apply` only fills a [`Batch`]. Call [`Machine::save`], then write the batch and the applied position
//!    atomically before starting the next batch.
//! 3. Stop the node after a [`StorageFault`]. All other refusals are [`Outcome`]s.
//! 4. Answer clients only with the outcome of a committed entry.

mod attempt;
mod batch;
mod calendar;
mod command;
mod dedupe;
mod digest;
mod disk;
mod disk_times;
mod format;
mod format_gate;
mod key_queues;
mod machine;
mod read_lease;
mod recovery;
mod replica;
mod revision;
mod row;
mod scalars;
#[cfg(feature = "testing")]
pub mod testing;
mod validate;

pub use attempt::{AttemptMark, ResponseShape};
pub use batch::{Batch, Table};
pub use calendar::{Calendar, TimeJump};
pub use command::{
    ANY_INDEX, Command, Delete, Found, Key, Malformed, Outcome, Put, Transaction, Write,
};
pub use dedupe::{AppliedIndexes, OutcomeIndex, outcome_of};
pub use digest::{Digest, recompute};
pub use disk::{DiskRoom, DiskSpace, VoterDisk, full_disks};
pub use disk_times::{DiskTimes, SyncTimes};
pub use format::{Formats, UnsupportedFormat, cluster_format};
pub use format_gate::FormatGate;
pub use key_queues::{KeyHash, KeyQueues, KeyTicket, Priority, Reservation, TICKET_KEYS_MAX};
pub use machine::Machine;
pub use read_lease::{ReadLeaseStatus, ReadSet};
pub use recovery::{RecoveryMember, RecoveryPlan};
pub use replica::{
    AppliedLog, BoxFuture, DigestChecks, MemberChange, MemberChangeError, MemberStatus, NewMember,
    OwnView, PeerCallError, PeerHandler, Position, ProposeError, Replica, ReplicaStatus, Role,
    StorageFault, StoredBytes, Unavailable, View, WallReading,
};
pub use revision::{REVISION, is_revised};
pub use row::{Row, Space, SystemKey};
pub use scalars::{CHECKPOINTS_KEPT, CheckpointMark};
pub use validate::VALUE_BYTES_MAX;
