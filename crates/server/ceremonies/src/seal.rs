//! `sys/seal` and `sys/seal-status`.

use crate::auto_unseal;
use holdfast_barrier::{CommitError, Completed, SealStatus};
use holdfast_contract::{Fields, Refusal, Reply};
use holdfast_core::Core;
use holdfast_core::request::{Request, authenticate};
use holdfast_membership::status::{CLUSTER_ACTION_TIME, api_version};
use holdfast_wire::{SealSummary, response};
use serde_json::{Value as Json, json};

/// `sys/seal`.
pub async fn seal_cluster(core: &Core, request: &Request) -> Result<Reply, Refusal> {
    let caller = (core.begin_local()).and_then(|mut txn| authenticate(&mut txn, request));
    let done = Completed {
        ceremony: json!({ "kind": "seal" }).to_string(),
        result: json!({ "by": caller.ok().map(|caller| caller.display_name) }).to_string(),
        required: 0,
        participants: Vec::new(),
    };
    let sealed = core.barrier.seal_with_transcript(done, CLUSTER_ACTION_TIME).await;
    // This node is sealed, and the others may be: the client must check before it retries.
    sealed.map_err(|why| CommitError::Unknown(why.to_string()))?;
    Ok(Reply::none())
}

/// `sys/seal-status`.
pub fn seal_status(core: &Core) -> Result<Reply, Refusal> {
    let status = core.barrier.seal_status().map_err(|why| core.fault(&why))?;
    Ok(Reply::bare(shown_seal(core, &status)?))
}

pub(crate) fn shown_seal(core: &Core, status: &SealStatus) -> Result<Json, Refusal> {
    let mut shown = json!({
        "type": status.automatic.as_deref().unwrap_or("shamir"),
        "progress": status.progress,
        "nonce": status.nonce,
        "version": api_version(&core.info.version),
        "build_date": "",
        "migration": false,
        "recovery_seal": status.automatic.is_some(),
        "storage_type": "raft",
    });
    if let Some((cluster, name)) = &status.cluster {
        shown["cluster_name"] = Json::from(name.as_str());
        shown["cluster_id"] = Json::from(cluster.to_string());
    }
    if core.barrier.replica().is_removed() {
        shown["removed_from_cluster"] = Json::from(true);
    }
    if let Some(trouble) = core.barrier.replica().status().trouble() {
        shown["trouble"] = trouble.into();
    }
    if core.is_setup_pending() {
        shown["setup_pending"] = true.into();
    }
    if let Some(waits_for) = core.forming.waits_for() {
        shown["waits_for"] = waits_for.into();
    }
    auto_unseal::show(status, &mut shown);
    if status.initialized && status.sealed {
        holdfast_membership::clock::show_gap(core, &mut shown)?;
    }
    let is_paused = core.barrier.is_outbound_paused().map_err(|why| core.fault(&why))?;
    let config = core.barrier.config().map_err(|why| core.fault(&why))?;
    let facts = SealSummary {
        initialized: status.initialized,
        sealed: status.sealed,
        threshold: status.threshold,
        shares: status.shares,
        outbound_paused: is_paused.then_some(true),
        two_share_sets: config.is_some_and(|config| config.next.is_some()).then_some(true),
    };
    Ok(response(&facts, shown))
}

pub(crate) fn count(fields: &Fields, name: &str) -> Result<u8, Refusal> {
    let given = fields.integer(name).ok_or_else(|| Refusal::field(name, "is required"))?;
    u8::try_from(given).map_err(|_| Refusal::field(name, "must be 1 to 255"))
}
