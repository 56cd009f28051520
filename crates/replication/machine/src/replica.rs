//! The interface to replication: consistent views, linearizable reads and proposals.
//!
//! `holdfast-consensus` implements it. The module `testing` has an in-memory implementation.

use crate::command::{Command, Key, Outcome, Transaction};
use crate::dedupe::OutcomeIndex;
use crate::disk::DiskSpace;
use crate::disk_times::DiskTimes;
use crate::key_queues::{KeyHash, Priority, Reservation};
use crate::read_lease::{ReadLeaseStatus, ReadSet};
use crate::recovery::RecoveryPlan;
use crate::row::Row;
use holdfast_types::{Date, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A boxed future, which keeps the traits object-safe.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The disk failed or its data is corrupt. The node must stop. The text names the operation and contains no data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("storage failed: {0}")]
pub struct StorageFault(pub String);

/// The position of a view in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Position {
    /// Index of the last entry applied.
    pub index: u64,
    /// Cluster time in milliseconds, which never goes back. The [`crate::Calendar`] gives its date.
    pub time_ms: u64,
}

/// The wall clock of the majority, as one node knows it. The two differ after a step of its own
/// clock, until it has asked its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WallReading {
    /// With that step.
    pub latest: Date,
    /// Without it.
    pub trusted: Date,
}

/// A consistent snapshot of the state at one applied position.
pub trait View: Send + Sync {
    /// Its position in the log.
    fn position(&self) -> Position;

    /// Reads a row.
    fn get(&self, key: &[u8]) -> Result<Option<Row>, StorageFault>;

    /// The index at which a row was last written; 0 if there is none.
    fn written_at(&self, key: &[u8]) -> Result<u64, StorageFault> {
        Ok(self.get(key)?.map_or(0, |row| row.written_at))
    }

    /// The cluster's format: see [`crate::cluster_format`].
    fn format(&self) -> Result<u32, StorageFault> {
        crate::format::cluster_format(self)
    }

    /// That of the machine whose rows these are, for [`crate::outcome_of`]. `None` for a backup, which has no outcomes.
    fn outcomes(&self) -> Option<&OutcomeIndex>;

    /// The rows whose keys begin with `prefix`, starting at `from` (inclusive), in key order, at most `limit`.
    fn scan(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<(Key, Row)>, StorageFault>;

    /// Like [`View::scan`], but also ends after the row with which keys and values reach `bytes` bytes.
    fn scan_bytes(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
        bytes: usize,
    ) -> Result<Vec<(Key, Row)>, StorageFault> {
        let mut rows = Vec::new();
        let mut size = 0;
        for key in self.scan_keys(prefix, from, limit)? {
            let Some(row) = self.get(&key)? else {
                continue;
            };
            size += key.len() + row.value.len();
            rows.push((key, row));
            if size >= bytes {
                break;
            }
        }
        Ok(rows)
    }

    /// Like [`View::scan`], but returns only the keys, because values can be large.
    fn scan_keys(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Key>, StorageFault> {
        let rows = self.scan(prefix, from, limit)?;
        Ok(rows.into_iter().map(|(key, _)| key).collect())
    }
}

/// The request could not be served in time. It changed nothing. Answered with 503.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// No leader is known, or it does not answer.
    #[error("no leader is known")]
    NoLeader,
    /// The leader could not reach a quorum in time.
    #[error("no quorum responded in time")]
    NoQuorum,
    /// This node did not apply the index in time.
    #[error("this node has not caught up in time")]
    Behind,
    /// The node is stopping, is quarantined, or stopped after a storage fault.
    #[error("this node is not serving: {0}")]
    Stopped(String),
}

/// Why a proposal has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// It was not applied and never will be.
    #[error("not proposed: {0}")]
    NotProposed(Unavailable),
    /// It may have been applied, or may still be applied later.
    #[error("the outcome is unknown: {0}")]
    Unknown(Unavailable),
}

/// A node's role in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The leader.
    Leader,
    /// Follows a leader.
    Follower,
    /// Requests votes.
    Candidate,
    /// Replicates without voting.
    Learner,
    /// Does not take part, because its data cannot be trusted.
    Quarantined,
    /// Stopped.
    Stopped,
}

/// A member of the cluster, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// Node id.
    pub id: NodeId,
    /// Address for connections between nodes.
    pub peer_addr: String,
    /// URL of its API.
    pub api_addr: String,
    /// Region label.
    pub region: String,
    /// Zone label within the region.
    pub zone: String,
    /// Whether it votes; learners do not.
    pub voter: bool,
    /// Whether it is sealed, if known.
    pub sealed: Option<bool>,
    /// It reported that its data cannot be trusted. It must be replaced.
    pub quarantined: bool,
    /// It reported that its disk does not complete operations in time.
    pub disk_stalled: bool,
    /// Version of its software; empty if it has not answered.
    pub version: String,
    /// The commit of its software; empty if it is not known.
    pub commit: String,
    /// The newest format that its software supports, if it has reported one.
    pub newest_format: Option<u32>,
    /// Last index in its log, by its last answer.
    pub last_index: Option<u64>,
    /// Milliseconds since its last message, if any (0 for this node).
    pub last_contact_ms: Option<u64>,
    /// Last index replicated to it. Only known to the leader.
    pub matched: Option<u64>,
    /// Round trip time in microseconds, if measured.
    pub rtt_us: Option<u64>,
    /// Its clock minus this node's clock in milliseconds, if measured.
    pub clock_skew_ms: Option<i64>,
    /// As of its last answer. Older versions do not report it.
    pub view: Option<OwnView>,
}

/// What only a member itself can observe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnView {
    /// Milliseconds since each peer last answered it.
    pub contact_ms: BTreeMap<u64, u64>,
    /// See [`Replica::staleness_ms`]. Also `None` while its Raft does not run.
    pub staleness_ms: Option<u64>,
    /// Its clock differs from the majority's, so it cannot lead.
    pub clock_wrong: bool,
    /// See [`Replica::set_audit_failing`].
    pub audit_failing: bool,
    /// See [`Replica::set_lacking_plugin`].
    pub lacks_plugin: bool,
}

/// The cluster as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// This node.
    pub node: NodeId,
    /// Its role.
    pub role: Role,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// Current term.
    pub term: u64,
    /// Last index in the log.
    pub last_index: u64,
    /// Last committed index this node knows of.
    pub committed: u64,
    /// Last index applied.
    pub applied: u64,
    /// Milliseconds since a quorum last acknowledged this leader, or since this follower last received a message from
    /// the leader.
    pub quorum_age_ms: Option<u64>,
    /// Members, ordered by id.
    pub members: Vec<MemberStatus>,
    /// Problems for operators to see, by kind, such as the reason for a quarantine.
    pub troubles: BTreeMap<&'static str, String>,
}

impl ReplicaStatus {
    /// All problems in one text.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        let details: Vec<&str> = self.troubles.values().map(String::as_str).collect();
        (!details.is_empty()).then(|| details.join("; "))
    }
}

/// How much a node stores, in bytes on its disk. The latest writes may be missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredBytes {
    /// The entries of the Raft log.
    pub log: u64,
    /// The replicated state.
    pub state: u64,
}

/// How often a node has compared its rows with its digest since it started, by result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DigestChecks {
    /// The rows matched.
    pub matched: u64,
    /// The rows did not match.
    pub mismatched: u64,
}

/// A node that is to be added to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMember {
    /// Its node id; never used before.
    pub id: NodeId,
    /// Address for connections between nodes, `HOST:PORT`.
    pub peer_addr: String,
    /// URL of its API.
    pub api_addr: String,
    /// Region label.
    pub region: String,
    /// Zone label within the region.
    pub zone: String,
}

/// A change of the cluster's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a node that replicates without a vote. It must be running, with an empty data directory.
    Add(NewMember),
    /// Gives a vote to a node that has caught up.
    Promote(NodeId),
    /// Takes a node's vote. It still replicates.
    Demote(NodeId),
    /// Removes a node for good.
    Remove(NodeId),
}

/// Why the members were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberChangeError {
    /// The change was not completed in time. It may still happen: look at the members before trying again.
    #[error("cannot change the members now: {0}")]
    Unavailable(#[from] Unavailable),
    /// The change is not allowed.
    #[error("{0}")]
    Refused(String),
}

/// A part of the log that this node has applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedLog {
    /// Its transactions with their indexes, oldest first. [`crate::outcome_of`] tells which of them took effect.
    pub transactions: Vec<(u64, Transaction)>,
    /// Index of its last entry.
    pub upto: u64,
    /// The latest timestamp of its entries; 0 if they have none.
    pub time_ms: u64,
}

/// Why a call to another member has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerCallError {
    /// The member did not act on it, and never will.
    #[error("{0}")]
    NotDone(String),
    /// The member may have acted on it.
    #[error("{0}")]
    Unknown(String),
}

/// Answers messages that other members send with [`Replica::ask_peer`].
pub trait PeerHandler: Send + Sync {
    /// Answers one message of a member.
    fn handle(&self, from: NodeId, message: Vec<u8>) -> BoxFuture<'_, Vec<u8>>;
}

/// Access to the replicated state.
pub trait Replica: Send + Sync {
    /// A consistent view of the local state. It may be stale; call [`Replica::read_index`] first for a linearizable
    /// one.
    fn view(&self) -> Result<Box<dyn View>, StorageFault>;

    /// Joins the next read-index round and waits until this node has applied that index. A [`Replica::view`] taken
    /// afterwards is linearizable. Returns the applied index.
    fn read_index(&self, deadline: Duration) -> BoxFuture<'_, Result<u64, Unavailable>>;

    /// Whether this node holds a read lease, so that [`Replica::confirm_read`] is likely to succeed.
    fn has_read_lease(&self) -> bool {
        false
    }

    /// Whether these reads of a view at `index` are linearizable: this node holds a read lease, and no later entry that
    /// may be committed changes what was read. Does not contact other nodes.
    fn confirm_read(&self, _index: u64, _reads: &ReadSet) -> bool {
        false
    }

    /// Who holds a read lease, and how this node's was used.
    fn read_lease_status(&self) -> ReadLeaseStatus {
        ReadLeaseStatus::default()
    }

    /// Waits until this node has applied `index`. Does not contact other nodes.
    fn wait_applied(
        &self,
        index: u64,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<u64, Unavailable>>;

    /// Proposes a command to the leader, forwarding it if necessary, and waits for the outcome. After `Ok`, this node
    /// has applied the entry too.
    fn propose(
        &self,
        command: Command,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Outcome, ProposeError>>;

    /// Like [`Replica::propose`], but `None` if the command was not proposed, because it writes a key that is reserved for
    /// another node.
    fn propose_in_turn(
        &self,
        command: Command,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Option<Outcome>, ProposeError>> {
        Box::pin(async move { self.propose(command, deadline).await.map(Some) })
    }

    /// Waits until the leader has reserved these keys for this node, and this node has applied their last changes. `None`
    /// if the leader cannot do that now.
    fn reserve<'a>(
        &'a self,
        _keys: &'a BTreeSet<KeyHash>,
        _priority: Priority,
        _deadline: Duration,
    ) -> BoxFuture<'a, Option<Arc<dyn Reservation>>> {
        Box::pin(async { None })
    }

    /// The current status.
    fn status(&self) -> ReplicaStatus;

    /// Milliseconds since this node's state was last known to be current; `None` if it never was.
    fn staleness_ms(&self) -> Option<u64>;

    /// `None` if there is no clock besides cluster time.
    fn wall_clock(&self) -> Option<WallReading> {
        None
    }

    /// Milliseconds of a shutdown or an outage that the applied cluster time does not count yet.
    fn time_lag_ms(&self) -> u64 {
        0
    }

    /// Waits until the applied index is greater than `seen`, and returns it.
    fn applied_past(&self, seen: u64) -> BoxFuture<'_, u64>;

    /// About `bytes` bytes of the log after the entry at `after`, at least one entry, as far as this node has applied it.
    /// `None` if the log does not go back that far.
    fn read_log(&self, _after: u64, _bytes: usize) -> Result<Option<AppliedLog>, StorageFault> {
        Ok(None)
    }

    /// Disk space of this node and of the members that reported theirs.
    fn disks(&self) -> Vec<(NodeId, DiskSpace)> {
        Vec::new()
    }

    /// How long this node waits for its disk.
    fn disk_times(&self) -> DiskTimes {
        DiskTimes::default()
    }

    /// How much this node stores, as measured within the last seconds.
    fn stored_bytes(&self) -> StoredBytes {
        StoredBytes::default()
    }

    /// The results of this node's periodic checks of its rows.
    fn digest_checks(&self) -> DigestChecks {
        DigestChecks::default()
    }

    /// The nodes whose disks are so full that the cluster must not store more; empty if it may.
    fn full_disks(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// Whether the cluster has removed this node.
    fn is_removed(&self) -> bool {
        false
    }

    /// Reports whether this node is unsealed. A replica with peers prefers unsealed nodes as leader; others ignore it.
    fn set_unsealed(&self, _unsealed: bool) {}

    /// Reports whether this node refuses requests because it cannot audit them.
    fn set_audit_failing(&self, _is_failing: bool) {}

    /// Reports why this node could not run the plugin of a mount, if it could not.
    fn set_lacking_plugin(&self, _why: Option<String>) {}

    /// Makes the leader, on whichever node, transfer leadership to `to` or to the most caught-up voter. Succeeds at
    /// once if `to` already leads.
    fn step_down(
        &self,
        to: Option<NodeId>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), Unavailable>>;

    /// Changes the members, through the leader.
    fn change_members(
        &self,
        _change: MemberChange,
        _deadline: Duration,
    ) -> BoxFuture<'_, Result<(), MemberChangeError>> {
        let alone = MemberChangeError::Refused("this cluster has one fixed node".to_owned());
        Box::pin(std::future::ready(Err(alone)))
    }

    /// Sends a message to another member's [`PeerHandler`] and returns its answer. Whatever is secret in it must be
    /// encrypted. If it fails, the peer may have acted all the same.
    fn ask_peer(
        &self,
        _to: NodeId,
        _message: Vec<u8>,
        _deadline: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, Unavailable>> {
        let alone = Unavailable::Stopped("it has no peers".to_owned());
        Box::pin(std::future::ready(Err(alone)))
    }

    /// Like [`Replica::ask_peer`], for calls of plugins. They can hang, so they share no limit with other messages.
    fn ask_plugin_host(
        &self,
        to: NodeId,
        message: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, PeerCallError>> {
        let asked = self.ask_peer(to, message, deadline);
        Box::pin(async { asked.await.map_err(|why| PeerCallError::Unknown(why.to_string())) })
    }

    /// The ID of this node, and that of the leader that it knows. Cheaper than [`Replica::status`].
    fn node_and_leader(&self) -> (NodeId, Option<NodeId>) {
        let status = self.status();
        (status.node, status.leader)
    }

    /// How this node would form a new cluster of the nodes that are left.
    ///
    /// # Errors
    /// When there is nothing to recover, or another node should do it. The text is for operators.
    fn plan_recovery(&self) -> Result<RecoveryPlan, String> {
        Err("this node has no peers".to_owned())
    }

    /// Carries out the plan with this id. Afterwards this node leads a cluster of the nodes that are left, and the
    /// others never serve again. The caller must have the key holders' approval.
    ///
    /// # Errors
    /// When the plan no longer holds, or the disk fails. The text is for operators.
    fn recover(&self, _plan: String) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(std::future::ready(Err("this node has no peers".to_owned())))
    }

    /// Sets what answers other members' messages.
    fn set_peer_handler(&self, _handler: Weak<dyn PeerHandler>) {}
}
