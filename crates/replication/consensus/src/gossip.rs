//! Pings every peer at a fixed interval and checks this node against the answers: round trips, clocks, data directories
//! and state digests.

use crate::clock::Reading;
use crate::copied_keys;
use crate::format;
use crate::inner::{Inner, Phase, Warning, leadership, metrics};
use crate::peers::{PeerView, PingReply};
use crate::quarantine;
use crate::records;
use crate::recovery;
use crate::status::leader_freshness;
use crate::{cluster_time, codec};
use holdfast_proto::peer::v1 as pb;
use holdfast_types::StoreId;
use openraft::async_runtime::watch::WatchReceiver as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Normal interval between pings of a peer.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Interval for the leader, whose answers say how fresh this node's state is, and for peers that do not answer.
const PING_INTERVAL_SHORT: Duration = Duration::from_millis(100);
/// Round trips are reported if they are too long for this time. On a busy machine they are for moments, as after a start.
const FAR_TIME: Duration = Duration::from_secs(10);
/// Maximum age of a peer's ping response that health checks, such as for clock skew, use.
pub(crate) const ANSWER_AGE_MAX: Duration = Duration::from_secs(10);

/// Pings `peer` until aborted.
pub(crate) async fn ping_loop(inner: Arc<Inner>, peer: u64) {
    let mut thorough_at: Option<Instant> = None;
    let mut was_silent = false;
    loop {
        let joining = matches!(&*inner.phase.borrow(), Phase::Joining(_));
        let thorough = joining || thorough_at.is_none_or(|at| at.elapsed() >= PING_INTERVAL);
        let answered = ping(&inner, peer, thorough).await;
        if answered && thorough {
            thorough_at = Some(Instant::now());
            check_all(&inner);
        }
        if std::mem::replace(&mut was_silent, !answered) && answered {
            resume_replication(&inner, peer).await;
        }
        let pause = interval(&inner, peer, answered);
        // A new leader is pinged at once: until it answers, this node does not know how old its state is.
        drop(tokio::time::timeout(pause, becomes_leader(&inner, peer)).await);
    }
}

/// Ends Raft's backoff, which would leave a peer that is reachable again without entries for up to a second.
async fn resume_replication(inner: &Inner, peer: u64) {
    if let Some(raft) = inner.raft().ok().filter(|raft| leadership(raft).leads) {
        // `watch_raft` reports a Raft that has stopped.
        let _stopped = raft.trigger().reset_backoff([peer]).await;
    }
}

/// Resolves when `peer` becomes the leader. Never resolves if it is the leader already.
async fn becomes_leader(inner: &Inner, peer: u64) {
    let Ok(raft) = inner.raft() else {
        return std::future::pending().await;
    };
    let leads = || leadership(&raft).leader == Some(peer);
    if leads() {
        return std::future::pending().await;
    }
    let mut metrics = raft.server_metrics();
    while metrics.changed().await.is_ok() {
        if leads() {
            return;
        }
    }
    std::future::pending().await
}

fn interval(inner: &Inner, peer: u64, answered: bool) -> Duration {
    match &*inner.phase.borrow() {
        Phase::Joining(_) => PING_INTERVAL_SHORT / 2,
        Phase::Running(raft) if answered && leadership(raft).leader != Some(peer) => PING_INTERVAL,
        Phase::Running(_) => PING_INTERVAL_SHORT.max(inner.timing.heartbeat),
        Phase::Quarantined(_) | Phase::Stopped(_) => PING_INTERVAL,
    }
}

/// Pings a peer once and processes its answer. Returns false if it does not answer.
pub(crate) async fn ping(inner: &Arc<Inner>, peer: u64, thorough: bool) -> bool {
    let request = pb::PingRequest {
        thorough,
        member: Some(codec::member(inner.node(), &inner.own_info)),
        promise: Some(inner.link.durability.own(&inner.log)),
    };
    let sent_at = Instant::now();
    let wait = (inner.timing.election_max * 2).max(PING_INTERVAL);
    let Ok((pong, store_id)) = inner.link.ping(peer, request, wait).await else {
        return false;
    };
    let round_trip = sent_at.elapsed();
    if pong.left_behind > 0 && inner.is_known(peer) {
        recovery::on_left_behind(inner, pong.left_behind);
        return true;
    }
    // A leader with another data directory than recorded leads another cluster.
    let known_store = inner.link.known.get(peer);
    if pong.leads && known_store.is_none_or(|known| known == store_id) {
        let age = Duration::from_millis(pong.quorum_age_ms);
        // `None` would be an instant before this process started: it would prove nothing.
        if let Some(as_of) = sent_at.checked_sub(age) {
            inner.freshness.record(pong.committed, as_of);
        }
    }
    // The first answer after a partition has waited for its end, which says nothing about the leader's load.
    let was_reachable = |view: PeerView| sent_at < view.answered_at + wait;
    if pong.leads && inner.peers.get(peer).is_none_or(was_reachable) {
        let late = round_trip.saturating_sub(inner.timing.round_trip_max());
        inner.patience.observe(late, Instant::now());
    }
    if inner.is_known(peer) {
        format::check_joining(inner, pong.cluster_format);
        if known_store.is_none_or(|known| known == store_id) {
            cluster_time::adopt(inner, pong.cluster_ms, pong.leads, round_trip);
        }
        if let Some(report) = &pong.promise {
            inner.link.durability.record(peer, store_id, report);
        }
        let lacks_batch = inner.link.durability.lacks_remembered(pong.you_had_promised);
        if lacks_batch || pong.you_lost_entries {
            quarantine::enter(inner, quarantine::LOST_ENTRIES);
        }
        if names_other_store(inner, &pong) && is_credible(inner, (peer, store_id), &pong) {
            quarantine::enter(inner, quarantine::OTHER_STORE);
        }
    }
    let reply = PingReply { pong, store_id, round_trip };
    inner.peers.update(peer, &reply);
    true
}

/// Whether the peer knows another data directory for this node's id.
fn names_other_store(inner: &Inner, pong: &pb::PingResponse) -> bool {
    let own_id = inner.node();
    let own_store = &inner.link.store_id.0[..];
    let other = |known: &pb::KnownStore| known.node == own_id && known.store_id != own_store;
    pong.known_stores.iter().any(other)
}

/// Whether to believe a peer that this node's id belongs to another data directory.
///
/// This node's own applied record decides, if there is one. Otherwise a node without data believes every peer. A member
/// believes only members that answer from their recorded data directory and are not quarantined: a disk of a former
/// cluster of the same name, started under the id of a member, has other records for every id.
fn is_credible(inner: &Inner, (peer, store): (u64, StoreId), pong: &pb::PingResponse) -> bool {
    let own_record = records::get(inner, inner.node()).ok().flatten();
    if let Some(recorded) = own_record.and_then(|record| record.bound_store()) {
        return recorded != inner.link.store_id;
    }
    if inner.is_pristine() {
        return true;
    }
    let Phase::Running(raft) = &*inner.phase.borrow() else {
        return false;
    };
    let metrics = metrics(raft);
    let membership = metrics.membership_config.membership();
    if membership.nodes().next().is_none() {
        return true;
    }
    membership.get_node(&peer).is_some()
        && inner.link.known.get(peer) == Some(store)
        && pong.phase() == pb::ping_response::Phase::Member
}

/// Runs all checks on the latest answers.
fn check_all(inner: &Arc<Inner>) {
    record_own_leadership(inner);
    let mut views = inner.peers.all();
    views.retain(|id, view| view.answered_at.elapsed() < ANSWER_AGE_MAX && inner.is_known(*id));
    check_round_trips(inner, &views);
    check_clock(inner, &views);
    check_stores(inner, &views);
    check_digest(inner, &views);
    copied_keys::check(inner);
}

/// While this node leads, it gets no answers from a leader. After it has handed over, it must still know when there was one.
fn record_own_leadership(inner: &Inner) {
    let Ok(raft) = inner.raft() else { return };
    if let Some((committed, age)) = leader_freshness(&metrics(&raft))
        && let Some(as_of) = Instant::now().checked_sub(age)
    {
        inner.freshness.record(committed, as_of);
    }
}

fn check_round_trips(inner: &Inner, views: &BTreeMap<u64, PeerView>) {
    let too_slow = views
        .iter()
        // The last measurement of a node that has stopped must not last.
        .filter(|(_, view)| view.answered_at.elapsed() < FAR_TIME / 3)
        .find_map(|(id, view)| inner.timing.check_round_trip(*id, view.rtt).err())
        .map(|error| error.to_string());
    let mut far_since = inner.far_since.lock();
    let since = too_slow.as_ref().map(|_| far_since.unwrap_or_else(Instant::now));
    *far_since = since;
    drop(far_since);
    let lasts = since.is_some_and(|since| since.elapsed() >= FAR_TIME);
    inner.set_warning(Warning::RoundTrip, too_slow.filter(|_| lasts));
}

fn check_clock(inner: &Inner, views: &BTreeMap<u64, PeerView>) {
    let (now, wall_ms) = (Instant::now(), inner.clock.now_ms());
    // Nodes that are being added do not count yet.
    let mut members: BTreeSet<u64> = inner.members().into_keys().collect();
    let readings: Vec<Reading> = views
        .iter()
        .filter(|(id, _)| members.contains(id))
        .map(|(_, view)| (view.answered_at, view.skew_ms(wall_ms, now)))
        .collect();
    // A quorum must be able to agree on the time without the non-voters that are down.
    let first_at = inner.clock_check.lock().first_at;
    let membership = inner.raft().ok().map(|raft| metrics(&raft).membership_config);
    let is_voter = |id: u64| {
        membership.as_ref().is_none_or(|known| known.voter_ids().any(|voter| voter == id))
    };
    if first_at.is_some_and(|at| at.elapsed() >= ANSWER_AGE_MAX) {
        members.retain(|id| views.contains_key(id) || is_voter(*id));
    }
    members.insert(inner.node());
    let tolerance = inner.clock_skew_max;
    let mut check = inner.clock_check.lock();
    let error = check.update((now, wall_ms), &readings, members.len(), tolerance);
    let right_ms = wall_ms.saturating_sub_signed(check.error_ms);
    let is_right = |view: &PeerView| {
        Duration::from_millis(view.skew_ms(right_ms, now).unsigned_abs()) <= tolerance
    };
    check.has_no_better_voter =
        check.is_wrong && !views.iter().any(|(id, view)| is_voter(*id) && is_right(view));
    drop(check);
    inner.set_warning(Warning::Clock, error.map(|error| error.to_string()));
}

fn check_stores(inner: &Inner, views: &BTreeMap<u64, PeerView>) {
    let changed = views.iter().find_map(|(id, view)| {
        let known = inner.link.known.get(*id)?;
        (known != view.store_id)
            .then(|| format!("node {id} answers from another data directory than recorded"))
    });
    inner.set_warning(Warning::Store, changed);
}

/// Compares this node's state with its peers' at the same checkpoints. If a majority of the voters agrees on another
/// digest, this node's state is wrong.
fn check_digest(inner: &Arc<Inner>, views: &BTreeMap<u64, PeerView>) {
    let Phase::Running(raft) = inner.phase.borrow().clone() else {
        return;
    };
    let voters: BTreeSet<u64> = metrics(&raft).membership_config.membership().voter_ids().collect();
    let peers: BTreeMap<u64, &PeerView> =
        views.iter().filter(|(id, _)| voters.contains(id)).map(|(id, view)| (*id, view)).collect();
    let mut undecided = None;
    for own in inner.state.checkpoints() {
        let summaries = peers.values().filter_map(|view| {
            view.checkpoints.iter().find(|mark| mark.index == own.index).map(|mark| &mark.summary)
        });
        let mut count: BTreeMap<&[u8], usize> = BTreeMap::new();
        for summary in summaries {
            *count.entry(summary).or_default() += 1;
        }
        let agree = count.remove(&own.summary[..]).unwrap_or(0)
            + usize::from(voters.contains(&inner.node()));
        let differ = count.into_values().max().unwrap_or(0);
        let text = || {
            let index = own.index;
            format!("the digest of this node's state differs from its peers' at entry {index}")
        };
        if differ * 2 > voters.len() {
            quarantine::enter(inner, &text());
            return;
        }
        // If a majority agrees with this node, the other one is wrong and finds that out itself.
        if differ > 0 && agree * 2 <= voters.len() {
            undecided = Some(text());
        }
    }
    inner.set_warning(Warning::Digest, undecided);
}
