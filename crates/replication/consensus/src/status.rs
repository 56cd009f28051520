//! This node's status, for operators and for routing.

use crate::disk_stall;
use crate::inner::{Inner, Phase, Warning, metrics};
use crate::peers::PeerView;
use crate::raft_types::{Membership, Metrics};
use crate::timing::millis;
use crate::unknown_peers::has_no_leader_for;
use holdfast_machine::{MemberStatus, OwnView, ReplicaStatus, Role};
use holdfast_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The committed index, and the time since a quorum last acknowledged this leader. `None` if this node is not the
/// leader, or has no committed entry in its own term yet: before that, acknowledged entries may be missing from the
/// committed index.
pub(crate) fn leader_freshness(metrics: &Metrics) -> Option<(u64, Duration)> {
    if metrics.state != ServerState::Leader {
        return None;
    }
    let committed = metrics.local_committed?;
    if committed.leader_id != metrics.vote.leader_id {
        return None;
    }
    let mut voters = metrics.membership_config.membership().voter_ids();
    let sole_voter = voters.next() == Some(metrics.id) && voters.next().is_none();
    let age =
        if sole_voter { Duration::ZERO } else { metrics.last_quorum_acked.as_ref()?.elapsed() };
    Some((committed.index, age))
}

/// See [`holdfast_machine::Replica::status`].
pub(crate) fn status(inner: &Inner) -> ReplicaStatus {
    let phase = inner.phase.borrow().clone();
    let mut status = ReplicaStatus {
        node: NodeId(inner.node()),
        role: Role::Learner,
        leader: None,
        term: 0,
        last_index: inner.log.bounds().last.unwrap_or(0),
        committed: 0,
        applied: inner.applied.now(),
        quorum_age_ms: staleness(inner).map(millis),
        members: Vec::new(),
        troubles: inner.troubles(),
    };
    match phase {
        Phase::Running(raft) => running(inner, &metrics(&raft), &mut status),
        Phase::Joining(why) => {
            status.troubles = [("joining", why)].into();
            status.members = members_without_raft(inner);
        }
        Phase::Quarantined(why) => {
            status.role = Role::Quarantined;
            status.troubles = [("quarantined", why)].into();
            status.members = members_without_raft(inner);
        }
        Phase::Stopped(why) => {
            status.role = Role::Stopped;
            status.troubles = [("stopped", why)].into();
        }
    }
    status
}

fn running(inner: &Inner, metrics: &Metrics, status: &mut ReplicaStatus) {
    status.role = match metrics.state {
        ServerState::Leader => Role::Leader,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::Stopped,
    };
    status.leader = metrics.current_leader.map(NodeId);
    // Raft keeps a leader until there is another one, also if it has lost its majority.
    if has_no_leader_for(inner, metrics, inner.timing.failover()) {
        status.leader = None;
        if status.role == Role::Leader {
            status.role = Role::Candidate;
        }
    }
    status.term = metrics.current_term;
    status.last_index = metrics.last_log_index.unwrap_or(0);
    status.committed = metrics.local_committed.map_or(0, |id| id.index);
    status.members = members(inner, metrics.membership_config.membership(), metrics);
}

fn members(inner: &Inner, membership: &Membership, metrics: &Metrics) -> Vec<MemberStatus> {
    let voters: Vec<u64> = membership.voter_ids().collect();
    let matched =
        |id: u64| metrics.replication.as_ref()?.get(&id).copied().flatten().map(|id| id.index);
    let mut members: Vec<MemberStatus> = membership
        .nodes()
        .map(|(id, info)| MemberStatus {
            peer_addr: info.peer_addr.clone(),
            api_addr: info.api_addr.clone(),
            region: info.region.clone(),
            zone: info.zone.clone(),
            voter: voters.contains(id),
            matched: matched(*id),
            ..measured(inner, *id)
        })
        .collect();
    for member in &mut members {
        let info = match inner.peers.get(member.id.0) {
            Some(view) if !view.info.peer_addr.is_empty() => view.info,
            None if member.id.0 == inner.node() => inner.own_info.clone(),
            _ => continue,
        };
        // What a node reports about itself is newer than what the membership says.
        member.peer_addr = info.peer_addr;
        member.api_addr = info.api_addr;
        member.region = info.region;
        member.zone = info.zone;
    }
    members
}

fn members_without_raft(inner: &Inner) -> Vec<MemberStatus> {
    let members = inner.members().into_iter().map(|(id, info)| MemberStatus {
        peer_addr: info.peer_addr,
        api_addr: info.api_addr,
        region: info.region,
        zone: info.zone,
        ..measured(inner, id)
    });
    members.collect()
}

/// The measured values of a member, without addresses and labels.
fn measured(inner: &Inner, id: u64) -> MemberStatus {
    let view = inner.peers.get(id);
    let is_self = id == inner.node();
    let view = view.as_ref();
    MemberStatus {
        id: NodeId(id),
        peer_addr: String::new(),
        api_addr: String::new(),
        region: String::new(),
        zone: String::new(),
        voter: false,
        sealed: if is_self {
            Some(!inner.unsealed.load(Ordering::Relaxed))
        } else {
            view.map(|view| !view.unsealed)
        },
        quarantined: if is_self {
            matches!(&*inner.phase.borrow(), Phase::Quarantined(_))
        } else {
            view.is_some_and(|view| view.quarantined)
        },
        disk_stalled: if is_self {
            disk_stall::is_stall(disk_stall::own_delay(inner))
        } else {
            view.is_some_and(PeerView::is_disk_stalled)
        },
        version: if is_self {
            inner.version.clone()
        } else {
            view.map(|view| view.version.clone()).unwrap_or_default()
        },
        commit: if is_self {
            inner.commit.clone()
        } else {
            view.map(|view| view.commit.clone()).unwrap_or_default()
        },
        newest_format: if is_self {
            Some(inner.formats.newest)
        } else {
            view.map(|view| view.newest_format).filter(|format| *format > 0)
        },
        last_index: if is_self {
            inner.log.bounds().last
        } else {
            view.map(|view| view.last_index)
        },
        last_contact_ms: if is_self {
            Some(0)
        } else {
            view.map(|view| millis(view.answered_at.elapsed()))
        },
        matched: None,
        rtt_us: view.map(|view| u64::try_from(view.rtt.as_micros()).unwrap_or(u64::MAX)),
        clock_skew_ms: view.map(|view| view.skew_ms(inner.clock.now_ms(), Instant::now())),
        view: if is_self {
            Some(own_view(inner))
        } else {
            view.and_then(|view| view.own_view.clone())
        },
    }
}

pub(crate) fn own_view(inner: &Inner) -> OwnView {
    let clock_wrong = inner.clock_check.lock().is_wrong;
    let audit_failing = inner.warnings.lock().contains_key(&Warning::Audit);
    let lacks_plugin = inner.warnings.lock().contains_key(&Warning::Plugin);
    // A follower can apply entries that its own disk has not stored.
    let stored = staleness(inner).map(|age| age.max(disk_stall::own_delay(inner)));
    OwnView {
        contact_ms: inner.peers.contact_ms(),
        staleness_ms: inner.raft().ok().and(stored).map(millis),
        clock_wrong,
        audit_failing,
        lacks_plugin,
    }
}

/// Age of the local state; `None` if it was never known to be current.
pub(crate) fn staleness(inner: &Inner) -> Option<Duration> {
    let applied = inner.applied.now();
    let known = inner.freshness.age(applied, Instant::now());
    let leading = inner.raft().ok().and_then(|raft| {
        let (committed, age) = leader_freshness(&raft.metrics().borrow_watched())?;
        (applied >= committed).then_some(age)
    });
    match (known, leading) {
        (Some(known), Some(leading)) => Some(known.min(leading)),
        (known, leading) => known.or(leading),
    }
}
