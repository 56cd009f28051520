//! Reads stored log entries, for subscribers to changes, and a node's Raft state, for tests and checkers.

use crate::codec;
use crate::inner::{Phase, metrics};
use crate::members;
use crate::raft_types::Payload;
use crate::start::Consensus;
use bytes::Bytes;
use holdfast_machine::{Command, Role, StorageFault};
use openraft::ServerState;
use std::collections::{BTreeMap, BTreeSet};

/// A decoded log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Its index.
    pub index: u64,
    /// Term of the leader that created it.
    pub term: u64,
    /// Node id of that leader.
    pub leader: u64,
    /// Its payload.
    pub payload: EntryPayload,
}

/// The payload of a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryPayload {
    /// The first entry of a new leader.
    Blank,
    /// A membership change.
    Membership,
    /// A command for the state machine.
    Command(Command),
}

/// The bytes cannot be decoded by this version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decode the {0}")]
pub struct Unreadable(&'static str);

/// Decodes a stored log entry. Equal entries have equal bytes.
pub fn read_entry(stored: Bytes) -> Result<LogEntry, Unreadable> {
    let entry = codec::to_entry_bytes(stored).map_err(|_| Unreadable("log entry"))?;
    let payload = match entry.payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Membership(_) => EntryPayload::Membership,
        Payload::Normal(command) => {
            let command = Command::from_bytes(&command.0);
            EntryPayload::Command(command.ok_or(Unreadable("logged command"))?)
        }
    };
    Ok(LogEntry {
        index: entry.log_id.index,
        term: entry.log_id.leader_id.term,
        leader: entry.log_id.leader_id.node_id,
        payload,
    })
}

/// Decodes a stored log id, such as the committed one. Returns index, term and leader.
pub fn read_log_id(stored: &[u8]) -> Result<(u64, u64, u64), Unreadable> {
    let id = codec::to_log_id_bytes(stored).map_err(|_| Unreadable("log id"))?;
    Ok((id.index, id.leader_id.term, id.leader_id.node_id))
}

/// Decodes a stored vote. Returns term, node, and whether a quorum granted it.
pub fn read_vote(stored: &[u8]) -> Result<(u64, u64, bool), Unreadable> {
    let vote = codec::to_vote_bytes(stored).map_err(|_| Unreadable("vote"))?;
    Ok((vote.leader_id.term, vote.leader_id.node_id, vote.committed))
}

/// The Raft state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    /// Its role.
    pub role: Role,
    /// Current term.
    pub term: u64,
    /// The leader that it knows.
    pub leader: Option<u64>,
    /// Last index that it knows to be committed.
    pub committed: u64,
    /// Last applied index.
    pub applied: u64,
}

/// The membership, by a node's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// All members by node id, and whether each is a voter.
    pub all: BTreeMap<u64, bool>,
    /// It is known to be committed, and no change is in progress.
    pub settled: bool,
}

impl Consensus {
    /// The current membership, committed or not; `None` if Raft is not running.
    #[must_use]
    pub fn members(&self) -> Option<Members> {
        let raft = self.inner.raft().ok()?;
        let metrics = metrics(&raft);
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let all = membership.nodes();
        Some(Members {
            all: all.map(|(id, _)| (*id, voters.contains(id))).collect(),
            settled: members::is_settled(&metrics),
        })
    }

    /// The current Raft state. Cheap enough to be called after every event of a simulation.
    #[must_use]
    pub fn raft_status(&self) -> RaftStatus {
        let inner = &self.inner;
        let mut status = RaftStatus {
            role: Role::Learner,
            term: 0,
            leader: None,
            committed: 0,
            applied: inner.applied.now(),
        };
        match &*inner.phase.borrow() {
            Phase::Joining(_) => {}
            Phase::Quarantined(_) => status.role = Role::Quarantined,
            Phase::Stopped(_) => status.role = Role::Stopped,
            Phase::Running(raft) => {
                let metrics = metrics(raft);
                status.role = match metrics.state {
                    ServerState::Leader => Role::Leader,
                    ServerState::Follower => Role::Follower,
                    ServerState::Candidate => Role::Candidate,
                    ServerState::Learner => Role::Learner,
                    ServerState::Shutdown => Role::Stopped,
                };
                status.term = metrics.current_term;
                status.leader = metrics.current_leader;
                status.committed = metrics.local_committed.map_or(0, |id| id.index);
            }
        }
        status
    }

    /// The stored entries in `from..to` that this node's log has.
    pub fn stored_entries(&self, from: u64, to: u64) -> Result<Vec<(u64, Bytes)>, StorageFault> {
        let bounds = self.inner.log.bounds();
        let from = from.max(bounds.purged.map_or(0, |purged| purged.index + 1));
        let to = to.min(bounds.last.map_or(0, |last| last + 1));
        if from >= to {
            return Ok(Vec::new());
        }
        self.inner.log.read(from, to, usize::MAX)
    }

    /// The hash of the state's digest and the index that it belongs to. `None` while a batch is being applied, and
    /// after a storage fault.
    #[must_use]
    pub fn digest(&self) -> Option<(u64, [u8; 32])> {
        let state = &self.inner.state;
        self.inner.log.health().ok()?;
        let before = state.applied().position.index;
        let hash = state.digest().hash();
        (state.applied().position.index == before).then_some((before, hash))
    }

    /// Whether this node gives out read indexes under its lease, without asking a quorum.
    #[must_use]
    pub fn leads_by_lease(&self) -> bool {
        self.inner.link.leases.own_leadership().is_some()
    }
}
