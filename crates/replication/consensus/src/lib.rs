//! Raft consensus over the store and the transport. The only crate that imports `openraft`, whose types are not public
//! here.
//!
//! [`Consensus::start`] takes [`Options`] and returns a [`holdfast_machine::Replica`]:
//!
//! - **Proposals** are sent to the leader in one message and get their time there. If a proposal may still be applied,
//!   the answer is `Unknown`, never `NotProposed`.
//! - **Linearizable reads** share read-index rounds. A read joins the next round, never one in flight.
//!   With [`ReadLeases`], a holder confirms most reads without any message.
//! - **Joining**: a node with an empty data directory takes part only when its node id is known to be free; see
//!   [`NodeRecord`].
//! - **Pings** between nodes compare clocks and state digests, measure round trips, and report how far each log is
//!   durable. A leader with a wrong clock hands over. A node with a wrong digest, or without entries that it had
//!   acknowledged, is quarantined.
//! - **Failures**: [`Consensus::fatal`] resolves when the process should exit (code 74).
//!
//! # Caller contract
//! 1. When a cluster is created, start all its nodes with the same cluster name and member list.
//! 2. Pass a transport that nobody has called `serve` or `set_peers` on.
//! 3. Await [`Consensus::shutdown`] before the process ends. The stores close when the last clone is dropped.

mod acknowledgments;
mod append_window;
mod appender;
mod batcher;
mod clock;
mod cluster_time;
mod codec;
mod copied_keys;
mod disk;
mod disk_stall;
mod durability_reports;
mod duties;
mod election;
mod format;
mod freshness;
mod gossip;
mod heartbeat;
mod host;
mod inner;
mod inspect;
mod join;
mod leader_rank;
mod lease;
mod link;
mod member;
mod members;
mod network;
mod panic_alarm;
mod peer_sync;
mod peers;
mod propose;
mod propose_batch;
mod quarantine;
mod quorum_gate;
mod raft_types;
mod read_index;
mod records;
mod recovery;
mod recovery_record;
mod replica;
mod reservations;
mod resolver;
mod role_log;
mod server;
mod snapshot_in;
mod snapshot_out;
mod start;
mod status;
mod step_down;
mod storage;
mod timing;
mod trace;
mod unknown_peers;
mod vote_guard;

#[cfg(test)]
mod tests;

pub use clock::{SystemClock, WallClock};
pub use disk::SpaceQuery;
pub use host::{Host, SystemHost, hosted, spawn};
pub use inspect::{
    EntryPayload, LogEntry, Members, RaftStatus, Unreadable, read_entry, read_log_id, read_vote,
};
pub use leader_rank::HomeRegion;
pub use lease::{CLOCK_DRIFT_PERCENT_MAX, ReadLeases};
pub use member::{Member, MemberInfo, NodeRecord, NodeRecordError};
pub use members::{MemberChange, MembersError};
pub use start::{Consensus, Options, StartError};
pub use timing::{Preset, Snapshots, Timing, TimingError, UnknownPreset};
pub use trace::TraceLinks;
