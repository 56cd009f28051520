//! Forms a new cluster of the nodes that are left, after a majority was lost for good.
//!
//! The node with the most complete log stops Raft, appends two entries, and starts Raft again: a membership in which it
//! is the only voter, and a transaction that writes the [`RecoveryRecord`]. It then leads, and the other nodes that are
//! left follow it with the data that they have. The leader gives them their votes once they have caught up.
//!
//! The lost nodes still have a majority of the old cluster. If they come back, they must not serve as such. So the new
//! cluster answers their pings, and nothing else, with the number of the recovery. A node that knows a lower number
//! retires its data directory.

use crate::inner::{Inner, Phase, metrics};
use crate::member::MemberInfo;
use crate::members::{self, MemberChange};
use crate::quarantine::{self, LEFT_BEHIND};
use crate::raft_types::{CommandBytes, LeaderId, LogId, Membership, Payload, Raft};
use crate::records;
use crate::recovery_record::{self, RecoveryRecord};
use crate::start;
use crate::storage::log_edit;
use crate::unknown_peers;
use holdfast_machine::{Command, Put, RecoveryMember, RecoveryPlan, SystemKey, View as _, Write};
use holdfast_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time since a member's last response before quorum recovery treats it as lost.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(3);
/// Longest wait for a vote to be given.
const VOTE_WAIT: Duration = Duration::from_secs(5);

/// The members as this node sees them while there is no majority.
struct Remains {
    /// This node's last entry.
    last: LogId,
    /// The highest term that a node here knows. Nodes with a forged one count as lost.
    term: u64,
    /// The nodes that are left, with this one.
    left: BTreeMap<u64, MemberInfo>,
    lost: BTreeMap<u64, MemberInfo>,
}

impl Remains {
    /// Checks that the cluster has lost its majority and that this node should form the new one.
    fn of(inner: &Inner) -> Result<Self, String> {
        let raft = inner.raft().map_err(|why| why.to_string())?;
        if !unknown_peers::has_no_leader(inner) {
            return Err(
                "there is nothing to recover: this node has a leader, or no cluster".to_owned()
            );
        }
        let metrics = metrics(&raft);
        let membership = metrics.membership_config.membership();
        if membership.get_node(&inner.node()).is_none() {
            return Err("this node is not a member".to_owned());
        }
        let last = log_edit::last(&inner.log)?.ok_or("this node has no log")?;
        let mut term = metrics.current_term.max(last.leader_id.term);
        let possible = inner.link.check_term(term);
        possible.map_err(
            |_| "somebody has forged this node's term: recover the cluster on another node",
        )?;
        let (mut left, mut lost) = (BTreeMap::new(), BTreeMap::new());
        for (id, info) in membership.nodes() {
            let view = inner.peers.get(*id).filter(|view| {
                let known_store = inner.link.known.get(*id);
                view.in_service
                    && view.answered_at.elapsed() < ANSWER_AGE_MAX
                    && known_store.is_none_or(|known| known == view.store_id)
                    && inner.link.check_term(view.term).is_ok()
            });
            if let Some(view) = &view {
                if view.last > Some(last) {
                    let at = &view.info.api_addr;
                    return Err(format!(
                        "node {id} has a more complete log; recover the cluster there, with --addr {at}"
                    ));
                }
                term = term.max(view.term);
            }
            let side = match view {
                None if *id != inner.node() => &mut lost,
                _ => &mut left,
            };
            side.insert(*id, info.clone());
        }
        let has_majority = |voters: &BTreeSet<u64>| {
            voters.iter().filter(|id| left.contains_key(id)).count() * 2 > voters.len()
        };
        if membership.get_joint_config().iter().all(has_majority) {
            return Err("there is nothing to recover: a majority of the voters answers".to_owned());
        }
        Ok(Self { last, term, left, lost })
    }

    fn plan_id(&self, inner: &Inner) -> String {
        let (node, LogId { leader_id, index }) = (inner.node(), self.last);
        let mut id = format!("{node}-{}-{index}-without", leader_id.term);
        for lost in self.lost.keys() {
            let _infallible = write!(id, "-{lost}");
        }
        id
    }
}

/// See [`holdfast_machine::Replica::plan_recovery`].
pub(crate) fn plan(inner: &Inner) -> Result<RecoveryPlan, String> {
    let remains = Remains::of(inner)?;
    let raft = inner.raft().map_err(|why| why.to_string())?;
    let voters: BTreeSet<u64> = metrics(&raft).membership_config.voter_ids().collect();
    let mut members: Vec<RecoveryMember> = remains
        .left
        .iter()
        .chain(&remains.lost)
        .map(|(id, info)| {
            let last = match inner.peers.get(*id) {
                _ if *id == inner.node() => Some(remains.last),
                view => view.and_then(|view| view.last),
            };
            RecoveryMember {
                id: NodeId(*id),
                region: info.region.clone(),
                voter: voters.contains(id),
                stays: remains.left.contains_key(id),
                last_index: last.map(|last| last.index),
            }
        })
        .collect();
    members.sort_unstable_by_key(|member| member.id);
    Ok(RecoveryPlan {
        id: remains.plan_id(inner),
        node: NodeId(inner.node()),
        last_index: remains.last.index,
        time_ms: inner.state.applied().position.time_ms,
        members,
    })
}

/// See [`holdfast_machine::Replica::recover`]. Must run to its end: it stops Raft and starts it again.
pub(crate) async fn recover(inner: &Arc<Inner>, approved: &str) -> Result<(), String> {
    let _guard = inner.membership_lock.lock().await;
    let record = change_log(inner, approved).await?;
    if start::start_raft(inner).await.is_none() {
        return Err("Raft did not start again; see the log of this node".to_owned());
    }
    start::elect_sole_voter(inner).await;
    confirm(inner, record).await
}

/// Stops Raft and makes this node the only voter. If the process ends after this, the next one leads.
pub(crate) async fn change_log(
    inner: &Arc<Inner>,
    approved: &str,
) -> Result<RecoveryRecord, String> {
    let remains = Remains::of(inner)?;
    if remains.plan_id(inner) != approved {
        return Err(
            "the nodes that answer, or their logs, have changed: approve the new plan".to_owned()
        );
    }
    let raft = inner.raft().map_err(|why| why.to_string())?;
    tracing::warn!(lost = ?remains.lost.keys(), last = %remains.last, "forming a new cluster");
    // The peers stay the same while Raft is stopped.
    *inner.last_members.lock() = inner.members();
    if !inner.set_phase(Phase::Joining("this node is forming a new cluster".to_owned())) {
        return Err("this node is stopping".to_owned());
    }
    if raft.shutdown().await.is_err() {
        tracing::warn!("raft did not stop cleanly");
    }
    write(inner, &remains).await.inspect_err(|why| inner.fail(why))
}

/// Appends the new membership and the recovery record to the log.
async fn write(inner: &Inner, remains: &Remains) -> Result<RecoveryRecord, String> {
    if log_edit::last(&inner.log)? != Some(remains.last) {
        return Err("a leader has come back; the cluster was not recovered".to_owned());
    }
    let own = inner.node();
    let (replaces, before) = recovery_record::read(inner).map_err(|why| why.to_string())?;
    let mut left_behind = before.left_behind;
    let lost = remains.lost.iter();
    left_behind.extend(lost.map(|(id, info)| (*id, info.peer_addr.clone())));
    let others = remains.left.keys().copied().filter(|id| *id != own);
    let record = RecoveryRecord {
        number: before.number + 1,
        from: (own, remains.last.index),
        left_behind,
        get_vote: others.collect(),
    };
    let membership = Membership::new(vec![BTreeSet::from([own])], remains.left.clone())
        .map_err(|error| error.to_string())?;
    let mut command =
        records::row_command(remains.last.index, SystemKey::Recovery, replaces, record.to_bytes());
    if let Command::Transaction(txn) = &mut command {
        txn.writes.push(Write::Put(recovered_at(inner)?));
    }
    let payloads = vec![
        Payload::Membership(membership),
        Payload::Normal(CommandBytes(command.to_bytes().into())),
    ];
    let leader = LeaderId { term: remains.term + 1, node_id: own };
    log_edit::append(&inner.log, leader, payloads).await?;
    Ok(record)
}

/// The row that tells all nodes after which time acknowledged writes may be missing.
fn recovered_at(inner: &Inner) -> Result<Put, String> {
    let (key, view) = (SystemKey::RecoveredAt.to_bytes(), inner.state.view());
    Ok(Put {
        replaces: view.written_at(&key).map_err(|fault| fault.to_string())?,
        value: log_edit::last_time_ms(&inner.log, view.position())?.to_be_bytes().to_vec(),
        key,
    })
}

/// Waits until this node leads and has applied the record.
async fn confirm(inner: &Inner, mut record: RecoveryRecord) -> Result<(), String> {
    let wait = inner.timing.failover();
    let written_at = record.from.1 + 2;
    let applied = inner.applied.reach(written_at, wait).await;
    applied.map_err(|why| format!("the new cluster has no leader yet: {why}"))?;
    let (replaces, found) = recovery_record::read(inner).map_err(|why| why.to_string())?;
    if found.from != record.from {
        // An entry of an earlier recovery had not been applied when this one began, so this record conflicted with it.
        record.number = found.number + 1;
        record.left_behind.extend(found.left_behind);
        let put = recovered_at(inner)?;
        records::put_row(inner, SystemKey::RecoveredAt, put.replaces, put.value).await;
        recovery_record::put(inner, replaces, &record).await;
    }
    Ok(())
}

/// Gives votes to the members that have caught up after a recovery.
pub(crate) async fn give_votes(inner: &Inner, raft: &Raft) {
    let Ok((replaces, record)) = recovery_record::read(inner) else {
        return;
    };
    if record.get_vote.is_empty() {
        return;
    }
    let metrics = metrics(raft);
    let membership = metrics.membership_config.membership();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let is_learner = |id: &u64| membership.get_node(id).is_some() && !voters.contains(id);
    let get_vote: BTreeSet<u64> = record.get_vote.iter().copied().filter(is_learner).collect();
    if get_vote != record.get_vote {
        let record = RecoveryRecord { get_vote, ..record };
        recovery_record::put(inner, replaces, &record).await;
        return;
    }
    let answers = |id: &u64| {
        let view = inner.peers.get(*id);
        view.is_some_and(|view| view.answered_at.elapsed() < ANSWER_AGE_MAX)
    };
    if let Some(id) = get_vote.into_iter().find(answers) {
        let promote = MemberChange::Promote(NodeId(id));
        match members::on_leader(inner, raft, promote, VOTE_WAIT).await {
            Ok(()) => tracing::info!(node = id, "member promoted to voter after recovery"),
            Err(error) => tracing::debug!(node = id, %error, "cannot promote member to voter yet"),
        }
    }
}

/// Reads the applied record, for answers to the nodes that were left behind.
pub(crate) fn refresh(inner: &Inner) {
    if let Ok((_, record)) = recovery_record::read(inner) {
        *inner.recovery.lock() = record;
    }
}

/// The number of the recovery that left a node behind; 0 if none did.
pub(crate) fn number_for(inner: &Inner, node: u64) -> u64 {
    let record = inner.recovery.lock();
    if record.left_behind.contains_key(&node) { record.number } else { 0 }
}

/// Handles a member's answer that recovery `number` left this node behind. 0: none did.
pub(crate) fn on_left_behind(inner: &Arc<Inner>, number: u64) {
    // A node with an empty directory cannot serve the old cluster.
    if !inner.is_in_service() || inner.is_pristine() || number <= inner.recovery.lock().number {
        return;
    }
    quarantine::enter(inner, LEFT_BEHIND);
}
