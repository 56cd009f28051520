//! The state that all parts of a node's consensus share, and the phase that the node is in.

use crate::batcher::Batcher;
use crate::clock::{ClockCheck, WallClock};
use crate::cluster_time::RunningClock;
use crate::copied_keys::CopiedKeys;
use crate::disk::{Disks, SpaceQuery};
use crate::election::Patience;
use crate::freshness::Freshness;
use crate::host::Host;
use crate::leader_rank::HomeRegion;
use crate::link::Link;
use crate::member::{Member, MemberInfo};
use crate::peers::Peers;
use crate::propose_batch::{Attempt, Queued};
use crate::raft_types::{Metrics, Raft};
use crate::recovery_record::RecoveryRecord;
use crate::reservations::Reservations;
use crate::role_log::LastTransfer;
use crate::storage::applied_index::AppliedIndex;
use crate::timing::{Snapshots, Timing};
use crate::trace::TraceLinks;
use crate::unknown_peers::UnknownPeers;
use holdfast_machine::{DigestChecks, Formats, PeerHandler, Unavailable};
use holdfast_store::{LogStore, StateStore};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// The phase that this node is in. The texts are for operators.
#[derive(Clone)]
pub(crate) enum Phase {
    /// The data directory is empty, and the node is not allowed to take part yet. The text says what it waits for.
    Joining(String),
    /// Raft is running.
    Running(Raft),
    /// The node must not take part. The text says why.
    Quarantined(String),
    /// The node is stopping or has stopped. The text says why.
    Stopped(String),
}

/// Shared by the handle, the server for peers' messages and the background tasks.
pub(crate) struct Inner {
    pub(crate) link: Arc<Link>,
    pub(crate) own_info: MemberInfo,
    pub(crate) configured: Vec<Member>,
    /// Configured members that have no vote when the cluster is created.
    pub(crate) learners: BTreeSet<u64>,
    pub(crate) home_region: Option<HomeRegion>,
    /// The members while Raft does not run: those stored when this process started, or those when Raft stopped. Empty on a
    /// node that had no membership then. A quarantined node still sends them its durability reports.
    pub(crate) last_members: Mutex<BTreeMap<u64, MemberInfo>>,
    /// Nodes that had been removed when this process started, according to its log. The removal may not be committed.
    pub(crate) removed_before: BTreeSet<u64>,
    /// Nodes that are being added: peers, but not members yet.
    pub(crate) pending_members: Mutex<BTreeMap<u64, MemberInfo>>,
    /// Held during a membership change.
    pub(crate) membership_lock: tokio::sync::Mutex<()>,
    /// Peers accepted although they are not members as far as this node knows.
    pub(crate) unknown_peers: UnknownPeers,
    pub(crate) copied_keys: CopiedKeys,
    pub(crate) last_transfer: LastTransfer,
    pub(crate) version: String,
    pub(crate) commit: String,
    /// The formats of the state that this version supports.
    pub(crate) formats: Formats,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) traces: TraceLinks,
    pub(crate) timing: Timing,
    pub(crate) patience: Patience,
    pub(crate) snapshots: Snapshots,
    pub(crate) clock: Arc<dyn WallClock>,
    pub(crate) clock_skew_max: Duration,
    pub(crate) checkpoint_every: Duration,
    pub(crate) needs_tick: Arc<dyn Fn() -> bool + Send + Sync>,
    pub(crate) log: Arc<LogStore>,
    pub(crate) state: Arc<StateStore>,
    /// See [`holdfast_store::Stores::vote_floor`].
    pub(crate) vote_floor: Option<Vec<u8>>,
    pub(crate) applied: Arc<AppliedIndex>,
    pub(crate) phase: watch::Sender<Phase>,
    pub(crate) peers: Arc<Peers>,
    /// Since when a peer has been too far away for the heartbeat interval.
    pub(crate) far_since: Mutex<Option<Instant>>,
    pub(crate) running_clock: Mutex<RunningClock>,
    /// The applied cluster time has counted the last shutdown or outage.
    pub(crate) has_current_time: AtomicBool,
    /// Whether this node's clock is right, so that it may stamp proposals.
    pub(crate) clock_check: Mutex<ClockCheck>,
    /// Whether this node is unsealed, see [`holdfast_machine::Replica::set_unsealed`].
    pub(crate) unsealed: AtomicBool,
    pub(crate) disk_space: SpaceQuery,
    pub(crate) log_bytes_max: u64,
    pub(crate) disks: Mutex<Disks>,
    pub(crate) digest_checks: Mutex<DigestChecks>,
    /// The last recovery, as applied here.
    pub(crate) recovery: Mutex<RecoveryRecord>,
    /// Answers messages between barriers, see [`holdfast_machine::Replica::set_peer_handler`].
    pub(crate) peer_handler: Mutex<Option<Weak<dyn PeerHandler>>>,
    pub(crate) freshness: Freshness,
    /// Reads that wait for the index that they must have applied.
    pub(crate) reads: Batcher<(), Result<u64, Unavailable>>,
    pub(crate) writes: Batcher<Queued, Attempt>,
    pub(crate) reservations: Reservations,
    /// Limits the size of the proposals in flight.
    pub(crate) proposals: Semaphore,
    /// The warnings that hold now, with details.
    pub(crate) warnings: Mutex<BTreeMap<Warning, String>>,
    /// Set once, when the process should exit.
    pub(crate) fatal: watch::Sender<Option<String>>,
}

/// A condition that operators should know about although the node serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Warning {
    /// A peer is too far away for the heartbeat interval.
    RoundTrip,
    /// Clocks differ too much.
    Clock,
    /// State digests differ and no majority shows which one is wrong.
    Digest,
    /// The data of the only voter is damaged or unreadable.
    Damage,
    /// A peer answers from another data directory than recorded.
    Store,
    /// This node's disk is filling up.
    Disk,
    /// This node's disk does not complete its operations in time.
    DiskStall,
    /// The cluster must not store more, because disks are full.
    FullDisks,
    /// Two processes use the certificate of one node.
    CopiedKey,
    /// The other nodes refuse this one.
    Removed,
    /// This node refuses requests, because it cannot audit them.
    Audit,
    /// This node could not run the plugin of a mount.
    Plugin,
}

impl Warning {
    /// Its name in `sys/health`.
    const fn kind(self) -> &'static str {
        match self {
            Self::RoundTrip => "round_trip",
            Self::Clock => "clock",
            Self::Digest => "digest",
            Self::Damage => "damage",
            Self::Store => "store",
            Self::Disk => "disk",
            Self::DiskStall => "disk_stall",
            Self::FullDisks => "full_disks",
            Self::CopiedKey => "copied_key",
            Self::Removed => "removed",
            Self::Audit => "audit",
            Self::Plugin => "plugin",
        }
    }

    const fn raised_message(self) -> &'static str {
        match self {
            Self::RoundTrip => "round trip too long for heartbeat interval",
            Self::Clock => "clock skew detected",
            Self::Digest => "state digest differs from peers",
            Self::Damage => "stored data failed its verification",
            Self::Store => "peer changed its data directory",
            Self::Disk => "disk is filling up",
            Self::DiskStall => "disk is stalled",
            Self::FullDisks => "disks are full, new secrets are refused",
            Self::CopiedKey => "node certificate is used by two nodes",
            Self::Removed => "this node was removed from the cluster",
            Self::Audit => "requests are refused until an audit device works",
            Self::Plugin => "this node cannot run the plugin of a mount",
        }
    }

    const fn resolved_message(self) -> &'static str {
        match self {
            Self::RoundTrip => "round-trip time is back within the limit",
            Self::Clock => "clock skew resolved",
            Self::Digest => "state digest difference resolved",
            Self::Damage => "stored data is intact again",
            Self::Store => "peer is back on its data directory",
            Self::Disk => "disk space recovered",
            Self::DiskStall => "disk responds again",
            Self::FullDisks => "disk space recovered, new secrets are accepted again",
            Self::CopiedKey => "node with a copied certificate was removed",
            Self::Removed => "peers accept this node again",
            Self::Audit => "requests are no longer refused for lack of an audit device",
            Self::Plugin => "this node can run the plugins of all mounts",
        }
    }
}

/// The leader as this node's Raft last reported it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) leader: Option<u64>,
    pub(crate) leads: bool,
    pub(crate) term: u64,
    /// This node is the only voter.
    pub(crate) sole_voter: bool,
}

impl Inner {
    pub(crate) fn node(&self) -> u64 {
        self.link.node
    }

    /// See [`crate::Consensus::clock_agrees`].
    pub(crate) fn clock_agrees(&self) -> Option<bool> {
        if self.members().len() == 1 {
            return Some(true);
        }
        if self.warnings.lock().contains_key(&Warning::Clock) {
            return Some(false);
        }
        let (check, wall_ms) = (*self.clock_check.lock(), self.clock.now_ms());
        let trusted_ms = check.trusted.time_ms(Instant::now(), wall_ms, self.clock_skew_max);
        (check.may_stamp(false) && trusted_ms == wall_ms).then_some(true)
    }

    /// The running Raft, or why there is none.
    pub(crate) fn raft(&self) -> Result<Raft, Unavailable> {
        match &*self.phase.borrow() {
            Phase::Running(raft) => Ok(raft.clone()),
            Phase::Joining(why) | Phase::Quarantined(why) | Phase::Stopped(why) => {
                Err(Unavailable::Stopped(why.clone()))
            }
        }
    }

    /// The members by the current membership. While Raft does not run, a node uses the last membership it had. Only a node
    /// without any uses its configuration, which may list nodes that were removed.
    pub(crate) fn members(&self) -> BTreeMap<u64, MemberInfo> {
        if let Phase::Running(raft) = &*self.phase.borrow() {
            let membership = metrics(raft).membership_config;
            let nodes = membership.membership().nodes();
            let members: BTreeMap<u64, MemberInfo> =
                nodes.map(|(id, info)| (*id, info.clone())).collect();
            if !members.is_empty() {
                return members;
            }
        }
        let last = self.last_members.lock();
        if !last.is_empty() {
            return last.clone();
        }
        self.configured.iter().map(|member| (member.id.0, member.info.clone())).collect()
    }

    /// The members by the last membership that is known to be committed; empty if there is none. After a crash that may be an
    /// old one, so nodes that had been removed before are left out.
    pub(crate) fn members_committed(&self) -> BTreeMap<u64, MemberInfo> {
        let Phase::Running(raft) = &*self.phase.borrow() else {
            return BTreeMap::new();
        };
        let membership = metrics(raft).committed_membership_config;
        let nodes =
            membership.membership().nodes().filter(|(id, _)| !self.removed_before.contains(id));
        nodes.map(|(id, info)| (*id, info.clone())).collect()
    }

    /// Whether a node is in [`Self::members`] or [`Self::members_committed`], without copying them.
    pub(crate) fn is_member(&self, id: u64) -> bool {
        if let Phase::Running(raft) = &*self.phase.borrow() {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            if membership.nodes().next().is_some() {
                let committed = metrics.committed_membership_config.membership();
                let is_leaving =
                    committed.get_node(&id).is_some() && !self.removed_before.contains(&id);
                return membership.get_node(&id).is_some() || is_leaving;
            }
        }
        self.members().contains_key(&id)
    }

    /// Whether a node is a member or is being added.
    pub(crate) fn is_known(&self, id: u64) -> bool {
        self.is_member(id) || self.pending_members.lock().contains_key(&id)
    }

    /// See [`holdfast_machine::Replica::has_read_lease`].
    pub(crate) fn has_read_lease(&self) -> bool {
        self.link.leases.is_usable(|| self.applied.now())
    }

    /// Whether the node is neither quarantined nor stopped.
    pub(crate) fn is_in_service(&self) -> bool {
        matches!(&*self.phase.borrow(), Phase::Joining(_) | Phase::Running(_))
    }

    /// Whether nothing was ever logged, voted or applied here.
    pub(crate) fn is_pristine(&self) -> bool {
        let bounds = self.log.bounds();
        bounds.last.is_none()
            && bounds.purged.is_none()
            && self.log.vote().is_none()
            && self.state.applied().log_id.is_none()
    }

    /// Enters a phase and returns true, if that is allowed: a stopped node stays stopped, and a quarantined node can
    /// only stop.
    pub(crate) fn set_phase(&self, phase: Phase) -> bool {
        self.phase.send_if_modified(|now| {
            let stays = match (&*now, &phase) {
                (Phase::Stopped(_), _) => true,
                (Phase::Quarantined(_), next) => !matches!(next, Phase::Stopped(_)),
                (Phase::Joining(_) | Phase::Running(_), _) => false,
            };
            if !stays {
                *now = phase;
            }
            !stays
        })
    }

    /// Raises a warning with its details, or clears it with `None`. Logs both changes.
    pub(crate) fn set_warning(&self, warning: Warning, details: Option<String>) {
        let mut warnings = self.warnings.lock();
        if let Some(details) = details {
            if !warnings.contains_key(&warning) {
                tracing::error!(%details, "{}", warning.raised_message());
            }
            warnings.insert(warning, details);
        } else if warnings.remove(&warning).is_some() {
            tracing::info!("{}", warning.resolved_message());
        }
    }

    /// The details of all warnings that hold now.
    pub(crate) fn troubles(&self) -> BTreeMap<&'static str, String> {
        let warnings = self.warnings.lock();
        warnings.iter().map(|(warning, details)| (warning.kind(), details.clone())).collect()
    }

    /// Stops this node and asks the process to exit. The first reason is kept.
    pub(crate) fn fail(&self, reason: &str) {
        self.set_phase(Phase::Stopped(reason.to_owned()));
        self.fatal.send_if_modified(|fatal| {
            let first = fatal.is_none();
            if first {
                tracing::error!(reason, "consensus failed");
                *fatal = Some(reason.to_owned());
            }
            first
        });
    }
}

/// The current leader, without copying the metrics.
pub(crate) fn leadership(raft: &Raft) -> Leadership {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    Leadership {
        leader: metrics.current_leader,
        leads: metrics.state == ServerState::Leader,
        term: metrics.vote.leader_id.term,
        sole_voter: metrics.membership_config.voter_ids().all(|voter| voter == metrics.id),
    }
}

/// Waits for a new leader and returns it. It is neither `leader` nor the leader that this node knows now. (`leader` may
/// be newer than that, if another node named it.)
pub(crate) async fn leader_after(raft: &Raft, leader: u64) -> u64 {
    let mut metrics = raft.server_metrics();
    let known = metrics.borrow_watched().current_leader;
    loop {
        let now = metrics.borrow_watched().current_leader;
        if let Some(other) = now.filter(|other| *other != leader && now != known) {
            return other;
        }
        if metrics.changed().await.is_err() {
            // Raft has stopped: there will be no other leader.
            return std::future::pending().await;
        }
    }
}

/// A copy of the metrics, so that no borrow is held across an await.
pub(crate) fn metrics(raft: &Raft) -> Metrics {
    raft.metrics().borrow_watched().clone()
}
