//! Membership changes.

use crate::codec;
use crate::inner::{Inner, leadership, metrics};
use crate::lease;
use crate::member::{Member, MemberInfo};
use crate::propose_batch::{Attempt, propose_here};
use crate::raft_types::{Metrics, Payload, Raft, TypeConfig};
use crate::read_index;
use crate::records;
use crate::timing::millis;
use holdfast_machine::{Command, Unavailable};
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::Channel;
use holdfast_types::NodeId;
use holdfast_types::limits::NODES_MAX;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::membership::{RaftMembership as _, RaftMembershipEdit as _};
use openraft::{ChangeMembers, Instant as _, Precondition};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// A membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a node that replicates without a vote. Its data directory must be empty, and its node id never used before.
    Add(Member),
    /// Gives a vote to a learner that has caught up.
    Promote(NodeId),
    /// Turns a voter into a learner, which still replicates.
    Demote(NodeId),
    /// Removes a node for good.
    Remove(NodeId),
}

/// Why the membership was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// The change was not completed in time. It may still happen: check the members before trying again.
    #[error("cannot change the members now: {0}")]
    Unavailable(#[from] Unavailable),
    /// The change is not allowed.
    #[error("the members were not changed: {0}")]
    Refused(String),
}

/// Maximum number of log entries that a non-voter may lag when it is promoted.
const LAG_MAX: u64 = 1_000;
/// Time for which a membership change waits for the remaining voters to acknowledge a new log entry.
const ACK_WAIT: Duration = Duration::from_secs(3);
/// Maximum timeout in milliseconds of a forwarded membership change, which blocks other changes.
const DEADLINE_MS_MAX: u64 = 60_000;
/// Interval at which preconditions are checked again.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Changes the membership, through the leader.
pub(crate) async fn change(
    inner: &Inner,
    change: MemberChange,
    deadline: Duration,
) -> Result<(), MembersError> {
    let raft = inner.raft()?;
    let now = leadership(&raft);
    if now.leads {
        return on_leader(inner, &raft, change, deadline).await;
    }
    let leader = now.leader.ok_or(Unavailable::NoLeader)?;
    let body = pb::request::Body::Members(encode(&change, deadline));
    match inner.link.call(leader, Channel::Forward, body, deadline).await {
        Ok(_) => Ok(()),
        Err(crate::link::LinkError::Forbidden(text)) => Err(MembersError::Refused(text)),
        Err(_) => Err(Unavailable::NoQuorum.into()),
    }
}

fn encode(change: &MemberChange, deadline: Duration) -> pb::MembersRequest {
    use pb::members_request::Change;
    let change = match change {
        MemberChange::Add(member) => Change::Add(codec::member(member.id.0, &member.info)),
        MemberChange::Promote(id) => Change::Promote(id.0),
        MemberChange::Demote(id) => Change::Demote(id.0),
        MemberChange::Remove(id) => Change::Remove(id.0),
    };
    pb::MembersRequest { change: Some(change), deadline_ms: millis(deadline) }
}

/// Decodes a peer's request. `None` if it is malformed.
pub(crate) fn decode(request: &pb::MembersRequest) -> Option<(MemberChange, Duration)> {
    use pb::members_request::Change;
    let change = match request.change.as_ref()? {
        Change::Add(member) => {
            let (id, info) = codec::to_member(member);
            MemberChange::Add(Member { id: NodeId(id), info })
        }
        Change::Promote(id) => MemberChange::Promote(NodeId(*id)),
        Change::Demote(id) => MemberChange::Demote(NodeId(*id)),
        Change::Remove(id) => MemberChange::Remove(NodeId(*id)),
    };
    let deadline_ms = request.deadline_ms.min(DEADLINE_MS_MAX);
    Some((change, Duration::from_millis(deadline_ms)))
}

/// Changes the membership on this node, which must be the leader.
pub(crate) async fn on_leader(
    inner: &Inner,
    raft: &Raft,
    change: MemberChange,
    deadline: Duration,
) -> Result<(), MembersError> {
    let until = Instant::now() + deadline;
    let work = async {
        let _guard = inner.membership_lock.lock().await;
        finish(raft).await?;
        // The checks below must see everything that has been acknowledged so far.
        let index = read_index::round(inner, deadline).await?;
        inner.applied.reach(index, deadline).await?;
        // A removal can wait twice, and each wait should outlast a lost append request.
        let timeout = (deadline * 2 / 5).min(ACK_WAIT.max(inner.timing.election_max * 2));
        match change {
            MemberChange::Add(member) => add(inner, raft, member).await,
            MemberChange::Promote(id) => promote(inner, raft, id.0, timeout).await,
            MemberChange::Demote(id) => demote(inner, raft, id.0, timeout).await,
            MemberChange::Remove(id) => remove(inner, raft, id.0, timeout).await,
        }
    };
    match tokio::time::timeout_at(until, work).await {
        Ok(result) => result,
        Err(_) => Err(Unavailable::NoQuorum.into()),
    }
}

/// Finishes a change that a former leader left in its joint configuration. Until then every entry needs the majorities
/// of both configurations, and the next change would start from the new one, which operators do not see yet.
pub(crate) async fn finish(raft: &Raft) -> Result<(), MembersError> {
    if !is_joint(&metrics(raft)) {
        return Ok(());
    }
    tracing::info!("finishing an interrupted membership change");
    let no_change = ChangeMembers::AddVoterIds(BTreeSet::new());
    written(raft.change_membership(no_change, true).await).map(drop)
}

/// Whether the configuration is joint.
fn is_joint(metrics: &Metrics) -> bool {
    metrics.membership_config.membership().get_joint_config().len() > 1
}

/// Whether the current membership is known to be committed and no change is in progress.
pub(crate) fn is_settled(metrics: &Metrics) -> bool {
    metrics.membership_config == metrics.committed_membership_config && !is_joint(metrics)
}

async fn add(inner: &Inner, raft: &Raft, member: Member) -> Result<(), MembersError> {
    let id = member.id.0;
    let members = metrics(raft).membership_config.membership().nodes().count();
    if members >= NODES_MAX {
        return Err(refused("the cluster has the maximum number of nodes"));
    }
    if metrics(raft).membership_config.membership().get_node(&id).is_some() {
        return Err(refused("there is a member with this id"));
    }
    if records::get(inner, id)?.is_some() {
        return Err(refused("this id was used before; choose a new one"));
    }
    inner.pending_members.lock().insert(id, member.info.clone());
    let _pending = PendingMember { inner, id };
    add_pending(inner, raft, member).await
}

/// Removes the node from the pending members when dropped, also after a timeout.
struct PendingMember<'a> {
    inner: &'a Inner,
    id: u64,
}

impl Drop for PendingMember<'_> {
    fn drop(&mut self) {
        self.inner.pending_members.lock().remove(&self.id);
    }
}

/// The directory holds data of another cluster, or of an earlier attempt to add the node.
const NOT_EMPTY: &str = "the node's data directory is not empty: stop it, save its audit logs and backups, empty the directory, start it, and add it again";

/// Adds the node as a learner once it answers with an empty data directory.
async fn add_pending(inner: &Inner, raft: &Raft, member: Member) -> Result<(), MembersError> {
    let id = member.id.0;
    loop {
        match inner.peers.get(id) {
            Some(view) if view.pristine => break,
            Some(_) => return Err(refused(NOT_EMPTY)),
            None => tokio::time::sleep(CHECK_INTERVAL).await,
        }
    }
    written(raft.add_learner(id, member.info, false).await).map(drop)
}

async fn promote(
    inner: &Inner,
    raft: &Raft,
    id: u64,
    timeout: Duration,
) -> Result<(), MembersError> {
    let seen = loop {
        let seen = metrics(raft);
        if seen.membership_config.membership().get_node(&id).is_none() {
            return Err(refused("there is no member with this id"));
        }
        let matched = seen.replication.as_ref().and_then(|all| all.get(&id).copied().flatten());
        let last = seen.last_log_index.unwrap_or(0);
        if matched.is_some_and(|matched| matched.index + LAG_MAX >= last) {
            break seen;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    };
    let mut after: BTreeSet<u64> = seen.membership_config.voter_ids().collect();
    after.insert(id);
    records::ensure_bound(inner, raft, id).await?;
    require_quorum(inner, raft, &after, timeout).await?;
    let change = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
    write(raft, &seen, change, true).await
}

async fn demote(
    inner: &Inner,
    raft: &Raft,
    id: u64,
    timeout: Duration,
) -> Result<(), MembersError> {
    let seen = metrics(raft);
    let rest = voters_without(&seen, id)?;
    require_quorum(inner, raft, &rest, timeout).await?;
    let change = ChangeMembers::RemoveVoters(BTreeSet::from([id]));
    write(raft, &seen, change, true).await
}

async fn remove(
    inner: &Inner,
    raft: &Raft,
    id: u64,
    timeout: Duration,
) -> Result<(), MembersError> {
    let seen = metrics(raft);
    let membership = seen.membership_config.membership();
    if membership.get_node(&id).is_none() {
        return Err(refused("there is no member with this id"));
    }
    records::ensure_exists(inner, raft, id, timeout).await?;
    let change = if membership.voter_ids().any(|voter| voter == id) {
        let rest = voters_without(&seen, id)?;
        require_quorum(inner, raft, &rest, timeout).await?;
        ChangeMembers::RemoveVoters(BTreeSet::from([id]))
    } else {
        ChangeMembers::RemoveNodes(BTreeSet::from([id]))
    };
    // A removed holder gets no more entries, so writes would wait for its lease. And openraft transfers the leadership of
    // a removed leader.
    let _no_leases = lease::recall(inner).await;
    write(raft, &seen, change, false).await
}

/// The voters that are left without this one.
fn voters_without(seen: &Metrics, id: u64) -> Result<BTreeSet<u64>, MembersError> {
    let mut voters: BTreeSet<u64> = seen.membership_config.voter_ids().collect();
    if !voters.remove(&id) {
        return Err(refused("the node is not a voter"));
    }
    if voters.is_empty() {
        return Err(refused("the node is the last voter"));
    }
    Ok(voters)
}

/// Checks that a majority of the next configuration's voters is available. Otherwise the change could never complete,
/// and nothing could be written until it did. Earlier acknowledgments prove nothing, because a voter may just have
/// crashed or lost its disk. So call this right before the change.
async fn require_quorum(
    inner: &Inner,
    raft: &Raft,
    voters: &BTreeSet<u64>,
    timeout: Duration,
) -> Result<(), MembersError> {
    let since = Instant::now();
    let until = since + timeout;
    let index = match propose_here(inner, &Command::Tick { proposed_at_ms: 0 }, timeout).await {
        Attempt::Applied(answer) => Some(answer.index),
        // A leader that cannot trust its clock proposes nothing, but must be able to change the members.
        _ => metrics(raft).last_log_index,
    };
    while !has_quorum(&metrics(raft), voters, index, since) {
        if !leadership(raft).leads {
            return Err(Unavailable::NoLeader.into());
        }
        if Instant::now() >= until {
            return Err(refused(
                "too few of the remaining voters answer: restart them, or remove those that are lost",
            ));
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

/// Whether a majority of these voters has synced the log up to `index`, and has acknowledged a request sent after
/// `since`.
fn has_quorum(seen: &Metrics, voters: &BTreeSet<u64>, index: Option<u64>, since: Instant) -> bool {
    let is_available = |voter: &&u64| {
        let acked_at = seen.heartbeat.as_ref().and_then(|all| *all.get(*voter)?);
        let matched = seen.replication.as_ref().and_then(|all| *all.get(*voter)?);
        let answers =
            **voter == seen.id || acked_at.is_some_and(|at| at.elapsed() < since.elapsed());
        answers && matched.map(|id| id.index) >= index
    };
    voters.iter().filter(is_available).count() > voters.len() / 2
}

fn refused(text: &str) -> MembersError {
    MembersError::Refused(text.to_owned())
}

/// Writes a change that was checked against the membership in `seen`. Does nothing if another leader has changed the
/// membership since.
///
/// openraft would add or remove one voter without a joint configuration. A removed voter could then be elected and
/// undo its removal, but a node that restarted with the removal in its log would refuse that leader.
pub(crate) async fn write(
    raft: &Raft,
    seen: &Metrics,
    change: ChangeMembers<u64, MemberInfo>,
    retain: bool,
) -> Result<(), MembersError> {
    let after =
        |last_membership_log_id| [Precondition::LastMembershipLogId { last_membership_log_id }];
    let current = seen.membership_config.membership();
    let mut last = *seen.membership_config.log_id();
    let goal =
        change.clone().apply(current, retain).map_err(|error| refused(&error.to_string()))?;
    if goal.get_joint_config() != current.get_joint_config() {
        let joint = raft.append_membership(current.joint_with(&goal), Payload::Blank, after(last));
        last = Some(written(joint.await)?.log_id);
    }
    written(raft.change_membership_if(change, retain, after(last)).await).map(drop)
}

fn written<T>(
    result: Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>,
) -> Result<T, MembersError> {
    use openraft::errors::ChangeMembershipError;
    match result {
        Ok(response) => Ok(response),
        // Another leader took over or changed the membership. Whether this change happened is not known.
        Err(RaftError::APIError(
            ClientWriteError::ForwardToLeader(_)
            | ClientWriteError::LogEntryDiscarded(_)
            | ClientWriteError::PreconditionFailed(_)
            | ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_),
            ),
        )) => Err(Unavailable::NoLeader.into()),
        Err(RaftError::Fatal(fatal)) => Err(Unavailable::Stopped(fatal.to_string()).into()),
        Err(RaftError::APIError(error)) => Err(MembersError::Refused(error.to_string())),
    }
}
