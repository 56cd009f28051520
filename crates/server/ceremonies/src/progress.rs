//! `sys/ceremonies`: the ceremonies that wait for key holders.

use crate::holders::relay::CeremonyHost;
use crate::outcomes::CeremonyOutcome;
use crate::proposals::has_proposals;
use crate::quorum_recovery::recovery_plan;
use crate::transcripts::{describe, describe_verification, shown_participants, with_progress};
use holdfast_barrier::{Barrier, Ceremony, CeremonyKind, SealCause, Txn, UNSEAL, Verification};
use holdfast_contract::Refusal;
use holdfast_core::Core;
use holdfast_readiness::health::SILENT_MS;
use holdfast_types::rfc3339;
use holdfast_wire::{CeremonyOverview, response};
use serde_json::{Value as Json, json};

/// Maximum number of completed ceremonies that `sys/ceremonies` lists, newest first.
const ENDED_MAX: usize = 10;
/// Maximum time in milliseconds without contact to the leader before `sys/ceremonies` reports that
/// there is none.
const LEADER_AGE_MS_MAX: u64 = 2_000;

pub(crate) fn has_leader(barrier: &Barrier) -> bool {
    let age_ms = barrier.replica().status().quorum_age_ms;
    age_ms.is_some_and(|age_ms| age_ms < LEADER_AGE_MS_MAX)
}

/// What only this node may know: the shares that it has for unsealing, and its plan for a recovery.
pub(crate) fn own_progress(core: &Core) -> Result<Json, Refusal> {
    let plan = recovery_plan(core).ok().and_then(|plan| plan.data);
    let mut shown = json!({ "recovery": plan });
    if let Some(config) = core.barrier.config().map_err(|why| core.fault(&why))? {
        shown = with_progress(shown, &config, &core.barrier.unseal_participants());
        // The name under which nodes of all releases read it.
        shown["unseal"] = shown["participants"].take();
    }
    Ok(shown)
}

/// The state of an unseal. `progress` has [`own_progress`] of each node that has answered.
fn pending_unseal(
    core: &Core,
    sealed: &[u64],
    progress: &[Json],
    threshold: u8,
) -> Result<Json, Refusal> {
    let count = |list: &Json| list.as_array().map_or(0, Vec::len);
    let furthest = progress
        .iter()
        .max_by_key(|one| (count(&one["unseal"]), count(&one["all_participants"])))
        .unwrap_or(&Json::Null);
    let (cause, date) = match core.barrier.seal_cause().map_err(|why| core.fault(&why))? {
        SealCause::Start => ("start", None),
        SealCause::Operator(date) => ("seal", date),
        SealCause::Restore(date) => ("restore", Some(date)),
    };
    // An approval also covers the members that are still starting, or whose seal this node has not heard of yet.
    let (replica, unavailable) =
        (core.barrier.replica().status(), unavailable_nodes(&core.barrier));
    let covered = replica.members.iter().filter(|one| {
        sealed.contains(&one.id.0)
            || one.id != replica.node
                && !one.quarantined
                && (cause != "start" || one.sealed.is_none() || unavailable.contains(&one.id.0))
    });
    Ok(json!({
            "ceremony": serde_json::from_str::<Json>(UNSEAL).unwrap_or_default(),
            "sealed_nodes": sealed,
            "nodes": covered.map(|one| one.id.0).collect::<Json>(),
            "cause": cause,
            "sealed_at": date.map(rfc3339),
            "required": furthest["required"].as_u64().unwrap_or(threshold.into()),
            "participants": furthest["unseal"],
            "all_participants": furthest["all_participants"],
    }))
}

/// The response of `sys/ceremonies`. Anyone may see it, so it counts shares but does not name their holders.
pub(crate) async fn pending(host: &dyn CeremonyHost) -> Result<Json, Refusal> {
    let core = host.core();
    let has_leader = has_leader(&core.barrier);
    let config = core.barrier.config().map_err(|why| core.fault(&why))?;
    let is_usual = has_leader && sealed_nodes(&core.barrier, core.barrier.is_sealed()).is_empty();
    let mut progress = Vec::new();
    if config.is_some() && !is_usual {
        progress = host.peer_progress().get(core).await;
    }
    progress.push(own_progress(core)?);
    let plans =
        progress.iter().map(|one| &one["recovery"]).filter(|plan| !has_leader && plan.is_object());
    let status = core.barrier.seal_status().map_err(|why| core.fault(&why))?;
    let mut pending = Vec::new();
    let sealed = sealed_nodes(&core.barrier, status.sealed);
    if status.initialized && !sealed.is_empty() {
        pending.push(pending_unseal(core, &sealed, &progress, status.threshold)?);
    }
    let (mut ended, mut outcomes, mut proposals) = (Vec::new(), Vec::new(), false);
    if !status.sealed {
        let mut txn = core.begin_local()?;
        add_open(&core.barrier, &mut txn, &mut pending)?;
        (outcomes, proposals) = (CeremonyOutcome::latest(&mut txn)?, has_proposals(&mut txn)?);
        let transcripts = txn.transcripts()?;
        let newest = transcripts.iter().rev();
        let ids = newest.filter_map(|transcript| {
            serde_json::from_str::<Json>(&transcript.ceremony).ok()?.get("id").cloned()
        });
        ended = ids.take(ENDED_MAX).collect();
    }
    let (cluster, name) = status.cluster.unzip();
    let cluster = cluster.map(|cluster| cluster.to_string());
    let facts = CeremonyOverview {
        initialized: status.initialized,
        sealed: status.sealed,
        has_leader,
        pending,
        completed: ended,
        unavailable_nodes: Some(unavailable_nodes(&core.barrier)),
    };
    let mut displayed = json!({
        "cluster_id": cluster,
        "cluster_name": name,
        "named": config.is_some_and(|config| config.is_named()),
        "proposals": proposals,
        "holder_address": host.holder_address(),
        "outcomes": outcomes.iter().map(|one| one.shown(false)).collect::<Json>(),
        "recovery": plans.max_by_key(|plan| (plan["approvals"].as_u64(), plan["node_id"].as_u64())),
    });
    if status.initialized && status.sealed {
        holdfast_membership::clock::show_gap(core, &mut displayed)?;
    }
    Ok(response(&facts, displayed))
}

fn unavailable_nodes(barrier: &Barrier) -> Vec<u64> {
    let replica = barrier.replica().status();
    let others = replica.members.iter().filter(|one| one.id != replica.node);
    others
        .filter(|one| one.quarantined || one.last_contact_ms.is_none_or(|ms| ms >= SILENT_MS))
        .map(|one| one.id.0)
        .collect()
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
    let config = txn.trusted_seal_config()?;
    for kind in CeremonyKind::ALL {
        for open in Ceremony::open(txn, kind)? {
            let shown = json!({
                "ceremony": describe(&open),
                "expires": rfc3339(txn.date(open.expires_ms)),
                "by_holder": open.proposer.is_some(),
            });
            pending.push(with_progress(shown, &config, &barrier.ceremony_participants(&open)));
        }
    }
    let verification = Verification::find(txn)?;
    if let Some(verification) = verification.filter(|verification| verification.required) {
        pending.push(json!({
            "ceremony": describe_verification(&verification),
            "required": verification.count,
            "new_threshold": verification.threshold,
            "participants": shown_participants(&verification.participants()),
        }));
    }
    Ok(())
}
