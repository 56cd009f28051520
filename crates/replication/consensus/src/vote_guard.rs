//! Keeps a node that lost acknowledged data out of elections: it neither gives votes nor gets any.
//!
//! Pings detect such a node too (`durability_reports.rs`), but a node whose disk was restored from an older image may
//! be asked for its vote, or ask for votes, before its first ping is answered. So a vote request carries the last
//! durable batch that the candidate found when it started, and the reports that the candidate has of the receiver. Each
//! side checks the other.

use crate::codec;
use crate::inner::Inner;
use crate::link::{Link, refusal};
use crate::quarantine;
use crate::raft_types::TypeConfig;
use holdfast_proto::peer::v1 as pb;
use holdfast_types::StoreId;
use openraft::raft::VoteRequest;
use pb::refusal::Reason;
use std::sync::Arc;

/// The message for a vote request to `receiver`.
pub(crate) fn request(
    link: &Link,
    receiver: u64,
    rpc: &VoteRequest<TypeConfig>,
) -> pb::VoteRequest {
    pb::VoteRequest {
        vote: Some(codec::vote(&rpc.vote)),
        last: rpc.last_log_id.as_ref().map(codec::log_id),
        leadership_transfer: rpc.leadership_transfer_from.is_some(),
        told: link.durability.of_peer(receiver),
        began_with: Some(link.durability.own_start()),
    }
}

/// Checks a vote request before it is passed to Raft. If this node has lost data, it quarantines itself, unless the
/// report comes from an unknown peer: then it only withholds its vote.
pub(crate) fn check(
    inner: &Arc<Inner>,
    (from, store): (u64, Option<StoreId>),
    request: &pb::VoteRequest,
) -> Result<(), pb::Refusal> {
    let reports = &inner.link.durability;
    let reported = reports.of_earlier_processes(inner.link.store_id, &request.told);
    if !inner.is_known(from) {
        if reports.lacks(reported) {
            return Err(refusal(Reason::NotServing, quarantine::LOST_ENTRIES));
        }
    } else if reports.lacks_remembered(reported) {
        quarantine::enter(inner, quarantine::LOST_ENTRIES);
        return Err(refusal(Reason::NotServing, quarantine::LOST_ENTRIES));
    }
    if let (Some(store), Some(start)) = (store, &request.began_with)
        && reports.has_peer_lost_data(from, store, start)
    {
        let text = "the candidate's data directory has lost entries that it had acknowledged";
        return Err(refusal(Reason::NotServing, text));
    }
    if !reaches_floor(inner.vote_floor.as_deref(), request.last.as_ref()) {
        let text = "the candidate lacks data that this node has migrated";
        return Err(refusal(Reason::NotServing, text));
    }
    Ok(())
}

/// After a migration, the first leader replaces the logs of the others with its own. Until it has finished, their logs
/// do not show which writes they had acknowledged. The floor does.
fn reaches_floor(floor: Option<&[u8]>, last: Option<&pb::LogId>) -> bool {
    floor.is_none_or(|floor| match (codec::to_log_id_bytes(floor), codec::to_log_id_opt(last)) {
        (Ok(floor), Ok(last)) => last >= Some(floor),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;

    fn id(term: u64, node: u64, index: u64) -> pb::LogId {
        let leader = Some(pb::LeaderId { term, node });
        pb::LogId { leader, index }
    }

    #[test]
    fn candidate_below_the_floor_gets_no_vote() {
        let floor = id(256, 70, 5).encode_to_vec();
        for (last, reaches) in [
            (None, false),
            (Some(id(1, 99, 900)), false),
            (Some(id(256, 69, 6)), false),
            (Some(id(256, 71, 4)), true),
            (Some(id(513, 1, 4)), true),
        ] {
            assert_eq!(reaches_floor(Some(&floor), last.as_ref()), reaches, "{last:?}");
            assert!(reaches_floor(None, last.as_ref()));
        }
    }
}
