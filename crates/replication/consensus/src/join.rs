//! How a node with an empty data directory joins.
//!
//! The node may have voted before it lost its disk. So it takes part only once it is known that its id is free: either
//! all configured members answer, have applied all node records in their logs, and know no other data directory for its
//! id; or a leader confirms it from linearizable state. If all configured members are empty, the voter with the lowest
//! id creates the cluster.

use crate::format;
use crate::inner::{Inner, Phase, leadership, metrics};
use crate::member::NodeRecord;
use crate::peers::PeerView;
use crate::quarantine;
use crate::raft_types::{LeaderId, Membership, Payload, Raft};
use crate::read_index;
use crate::records;
use crate::start;
use crate::storage::log_edit;
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::Channel;
use holdfast_types::NodeId;
use pb::join_response::Result as Verdict;
use pb::response::Body as Answer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Interval at which the peers' answers are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum age of a peer's response that a joining node takes into account.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(2);
/// Longest wait for a leader's answer.
const LEADER_WAIT: Duration = Duration::from_secs(2);

/// Runs until this node takes part or is quarantined.
pub(crate) async fn join(inner: Arc<Inner>) {
    let own_id = inner.node();
    loop {
        if !matches!(&*inner.phase.borrow(), Phase::Joining(_)) {
            return;
        }
        let views = inner.peers.all();
        let others: Vec<u64> =
            inner.configured.iter().map(|member| member.id.0).filter(|id| *id != own_id).collect();
        let answers: BTreeMap<u64, &PeerView> = others
            .iter()
            .filter_map(|id| Some((*id, views.get(id)?)))
            .filter(|(_, view)| {
                view.answered_at.elapsed() < ANSWER_AGE_MAX && !view.does_not_know_us
            })
            .collect();
        let missing: Vec<u64> = others
            .iter()
            .copied()
            .filter(|id| answers.get(id).is_none_or(|view| !view.has_all_records))
            .collect();
        if missing.is_empty() {
            let all_pristine = answers.values().all(|view| view.pristine);
            let creates = all_pristine && voters(&inner).first() == Some(&own_id);
            if creates && let Err(why) = create_cluster(&inner).await {
                inner.fail(&why);
                return;
            }
            if let Some(raft) = start::start_raft(&inner).await
                && creates
            {
                // There is no other leader to wait for. If this fails, the election timeout starts an election.
                let _ = raft.trigger().elect(false).await;
            }
            return;
        }
        match ask_leader(&inner, answers.into_values()).await {
            Some(Verdict::Free(_)) => {
                start::start_raft(&inner).await;
                return;
            }
            Some(Verdict::Taken(_)) => {
                quarantine::enter(&inner, quarantine::OTHER_STORE);
                return;
            }
            Some(Verdict::NotLeader(_)) | None => {}
        }
        let waiting = format!(
            "waiting to join: nodes {missing:?}, or a leader, must confirm that this node's id is free"
        );
        inner.set_phase(Phase::Joining(waiting));
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// The configured members that vote in a new cluster.
fn voters(inner: &Inner) -> BTreeSet<u64> {
    let ids = inner.configured.iter().map(|member| member.id.0);
    ids.filter(|id| !inner.learners.contains(id)).collect()
}

/// Creates a cluster of the configured members: writes the first log entry. `Raft::initialize` would give all of them a
/// vote.
async fn create_cluster(inner: &Inner) -> Result<(), String> {
    let members: BTreeMap<u64, _> =
        inner.configured.iter().map(|member| (member.id.0, member.info.clone())).collect();
    let membership =
        Membership::new(vec![voters(inner)], members).map_err(|error| error.to_string())?;
    let leader = LeaderId { term: 0, node_id: inner.node() };
    let mut payloads = vec![Payload::Membership(membership)];
    payloads.extend(format::of_new_cluster(inner));
    log_edit::append(&inner.log, leader, payloads).await?;
    tracing::info!(cluster = %inner.link.cluster, "created a new cluster");
    Ok(())
}

/// Asks the leaders that the peers name whether this node's id is free.
async fn ask_leader(inner: &Inner, answers: impl Iterator<Item = &PeerView>) -> Option<Verdict> {
    for leader in named_leaders(answers) {
        if leader == inner.node() {
            // The peers mean the node that had this id before.
            continue;
        }
        let store_id = inner.link.store_id.0.to_vec().into();
        let body = pb::request::Body::Join(pb::JoinRequest { store_id });
        let asked = inner.link.call(leader, Channel::Forward, body, LEADER_WAIT);
        if let Ok(Answer::Join(answer)) = asked.await
            && let Some(verdict @ (Verdict::Free(_) | Verdict::Taken(_))) = answer.result
        {
            return Some(verdict);
        }
    }
    None
}

/// The leaders that these peers follow, the most frequent first. A peer may still name a leader that is gone or was
/// removed.
fn named_leaders<'a>(answers: impl Iterator<Item = &'a PeerView>) -> Vec<u64> {
    let mut named: BTreeMap<u64, usize> = BTreeMap::new();
    for leader in answers.filter_map(|view| view.leader) {
        *named.entry(leader).or_default() += 1;
    }
    let mut named: Vec<_> = named.into_iter().collect();
    named.sort_by_key(|(_, times)| std::cmp::Reverse(*times));
    named.into_iter().map(|(leader, _)| leader).collect()
}

/// Answers another node that asks whether its id is free.
pub(crate) async fn serve(
    inner: &Inner,
    raft: &Raft,
    from: u64,
    request: &pb::JoinRequest,
) -> Result<Answer, pb::Refusal> {
    let now = leadership(raft);
    let result = if now.leads {
        let unavailable = |why: holdfast_machine::Unavailable| {
            crate::link::refusal(pb::refusal::Reason::Unavailable, why.to_string())
        };
        let index = read_index::round(inner, LEADER_WAIT).await.map_err(unavailable)?;
        inner.applied.reach(index, LEADER_WAIT).await.map_err(unavailable)?;
        let record = records::get(inner, from).map_err(unavailable)?;
        let members = metrics(raft).membership_config;
        let is_member = members.membership().get_node(&from).is_some();
        let taken = |record: NodeRecord| match record.bound_store() {
            Some(store) => record.removed || store.0[..] != request.store_id[..],
            // A placeholder for a member that is about to be removed, or has been.
            None => !is_member,
        };
        if record.is_some_and(taken) {
            tracing::warn!(node = %NodeId(from), "refused a node with another data directory");
            Verdict::Taken(pb::Done {})
        } else {
            Verdict::Free(pb::Done {})
        }
    } else {
        Verdict::NotLeader(pb::NotLeader { leader: now.leader.unwrap_or(0) })
    };
    let result = Some(result);
    Ok(Answer::Join(pb::JoinResponse { result }))
}
