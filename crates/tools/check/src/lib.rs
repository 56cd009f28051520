//! Checks what a cluster did. Input: client histories, node samples and merged logs. Output: verdicts. No IO, no
//! clock.
//!
//! The simulator and the chaos harness use the same checkers. Each has a test with an anomaly that it must find.
//!
//! Rules for every checker:
//! 1. Report a violation only if it is certain. Anything that an unknown outcome, equal times or a late sample can
//!    explain is not a violation.
//! 2. A write with unknown outcome may take effect at any time after it was sent, or never. Never drop such a write.
//! 3. Too little data makes the verdict inconclusive. [`coverage()`] reports operations that a run never exercised.
//! 4. Equal histories give byte-identical verdicts.

mod canaries;
mod cas;
mod checkers;
mod coverage;
mod durability;
#[cfg(test)]
mod fixtures;
mod keys;
mod linearizability;
mod liveness;
mod local_reads;
mod model;
mod mutants;
mod ndjson;
mod nonces;
mod raft;
mod restore;
mod revocation;
mod sealed_nodes;
pub mod split_mix;
mod stale_reads;
#[cfg(test)]
mod tests;
mod verdict;
mod versions;
mod wgl;

pub use canaries::{Canaries, CanariesError, PATTERN_BYTES_MIN};
pub use cas::{cas, duplicates};
pub use checkers::{CHECKERS, first_visible_ns, judge_all, judge_restored, overall};
pub use coverage::{Claims, coverage};
pub use durability::durability;
pub use linearizability::linearizability;
pub use liveness::{LivenessBounds, liveness, throughput_recovered};
pub use model::{
    Action, Consistency, Fault, History, LogRecord, NodeLog, NodeSample, NodeState, Operation,
    Outcome, Payload, Ruling, Seen, SingleUse, Verdict, Violation,
};
pub use mutants::{MUTANTS, Mutant, active_mutant};
pub use ndjson::NdjsonError;
pub use nonces::Nonces;
pub use raft::{committed_immutable, digests, election_safety, log_matching, monotonic};
pub use restore::{Restore, eras};
pub use revocation::{revocation, single_use};
pub use sealed_nodes::sealed;
pub use stale_reads::{phantoms, stale_reads};
pub use verdict::VerdictBuilder;
pub use wgl::{wgl, wgl_key};
