//! `sys/ceremonies`: the ceremonies that wait for key holders.

use super::transcripts::{describe, describe_verification, shown_participants};
use crate::base::Base;
use holdfast_barrier::{Barrier, Ceremony, CeremonyKind, Txn, UNSEAL, Verification};
use holdfast_contract::{Refusal, Reply};
use holdfast_types::rfc3339;
use serde_json::{Value as Json, json};

/// Maximum number of completed ceremonies that `sys/ceremonies` lists, newest first.
const ENDED_MAX: usize = 10;
/// Maximum time in milliseconds without contact to the leader before `sys/ceremonies` reports that
/// there is none.
const LEADER_AGE_MS_MAX: u64 = 2_000;

/// Anyone may see it, so it has numbers of shares but no names of their holders.
pub(super) fn pending(base: &Base) -> Result<Reply, Refusal> {
    let status = base.barrier.seal_status();
    let status = status.map_err(|why| base.fault(&why))?;
    let mut pending = Vec::new();
    let sealed = sealed_nodes(&base.barrier, status.sealed);
    if status.initialized && !sealed.is_empty() {
        let participants = base.barrier.unseal_participants();
        let participants = participants.map_err(|why| base.fault(&why))?;
        pending.push(json!({
            "ceremony": serde_json::from_str::<Json>(UNSEAL).unwrap_or_default(),
            "sealed_nodes": sealed,
            "required": status.threshold,
            "participants": shown_participants(&participants),
        }));
    }
    let mut ended = Vec::new();
    if !status.sealed {
        let mut txn = base.begin_local()?;
        add_open(&base.barrier, &mut txn, &mut pending)?;
        let transcripts = txn.transcripts()?;
        let newest = transcripts.iter().rev().take(ENDED_MAX);
        let ids = newest.filter_map(|transcript| {
            let ceremony = serde_json::from_str::<Json>(&transcript.ceremony).ok()?;
            ceremony.get("id").cloned()
        });
        ended = ids.collect();
    }
    let age_ms = base.barrier.replica().status().quorum_age_ms;
    let (cluster, name) = status.cluster.unzip();
    let cluster = cluster.map(|cluster| cluster.to_string());
    Ok(Reply::bare(json!({
        "initialized": status.initialized,
        "sealed": status.sealed,
        "cluster_id": cluster,
        "cluster_name": name,
        "has_leader": age_ms.is_some_and(|age_ms| age_ms < LEADER_AGE_MS_MAX),
        "pending": pending,
        "completed": ended,
    })))
}

/// The ids of the nodes that are sealed, as far as this node knows.
fn sealed_nodes(barrier: &Barrier, own: bool) -> Vec<u64> {
    let replica = barrier.replica().status();
    let members = replica.members.iter().filter(|member| {
        if member.id == replica.node {
            own
        } else {
            member.sealed == Some(true) && !member.quarantined
        }
    });
    members.map(|member| member.id.0).collect()
}

/// Adds the open ceremonies and the verification of new shares.
fn add_open(barrier: &Barrier, txn: &mut Txn, pending: &mut Vec<Json>) -> Result<(), Refusal> {
    for kind in [CeremonyKind::Rekey, CeremonyKind::GenerateRoot] {
        let Some(open) = Ceremony::find(txn, kind)? else {
            continue;
        };
        let participants = barrier.ceremony_participants(&open);
        let (participants, required) = participants.unwrap_or_default();
        pending.push(json!({
            "ceremony": describe(&open),
            "required": required,
            "participants": shown_participants(&participants),
            "expires": rfc3339(open.expires_ms),
        }));
    }
    let verification = Verification::find(txn)?;
    if let Some(verification) = verification.filter(|verification| verification.required) {
        let shown = verification.shown().iter();
        let participants: Vec<Json> = shown.map(|share| json!({ "share": share })).collect();
        pending.push(json!({
            "ceremony": describe_verification(&verification),
            "required": verification.count,
            "new_threshold": verification.threshold,
            "participants": participants,
        }));
    }
    Ok(())
}
