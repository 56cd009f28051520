//! Auto-unseal: actions on the external systems that can unseal the cluster.
//!
//! Only the configuration file of a node says how to reach a system, so callers of the API can
//! neither choose addresses nor learn credentials.

pub mod routes;

use holdfast_barrier::{
    AutomaticSealError, Barrier, Calendar, CommitError, SealReport, SealState, SealStatus,
};
use holdfast_contract::{Fields, Refusal, Reply};
use holdfast_core::Core;
use holdfast_types::rfc3339;
use holdfast_wire::{AutoSeal, AutoSealState, AutoSeals};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// Time limit for a change of the cluster's configuration.
const CHANGE_TIME: Duration = Duration::from_secs(10);

/// Names of the shares in requests and responses. There is one kind of share; Vault calls it recovery keys if the cluster
/// has automatic seals.
pub(crate) struct ShareNames {
    pub(crate) shares: &'static str,
    pub(crate) threshold: &'static str,
    pub(crate) pgp_keys: &'static str,
    pub(crate) hex: &'static str,
    pub(crate) base64: &'static str,
}

static SECRET: ShareNames = ShareNames {
    shares: "secret_shares",
    threshold: "secret_threshold",
    pgp_keys: "pgp_keys",
    hex: "keys",
    base64: "keys_base64",
};
static RECOVERY: ShareNames = ShareNames {
    shares: "recovery_shares",
    threshold: "recovery_threshold",
    pgp_keys: "recovery_pgp_keys",
    hex: "recovery_keys",
    base64: "recovery_keys_base64",
};

/// Adds to a seal status what concerns automatic seals.
pub(crate) fn show(status: &SealStatus, shown: &mut Json) {
    if status.automatic.is_none() {
        return;
    }
    shown["recovery_seal_type"] = Json::from("shamir");
    if !status.depends_on.is_empty() {
        shown["unseal_depends_on"] = json!(status.depends_on);
    }
    if status.sealed && status.sealed_by_hand {
        let text = "an operator has sealed the cluster; nodes unseal themselves again after key holders have unsealed one of them";
        shown["warnings"] = json!([text]);
    }
}

/// The names that the client uses for the shares of a new cluster.
pub(crate) fn share_names(
    barrier: &Barrier,
    fields: &Fields,
) -> Result<&'static ShareNames, Refusal> {
    let is_used = |name: &&str| {
        fields.integer(name).is_some_and(|count| count != 0)
            || fields.texts(name).is_some_and(|keys| !keys.is_empty())
    };
    let names = [RECOVERY.shares, RECOVERY.threshold, RECOVERY.pgp_keys];
    match names.into_iter().find(is_used) {
        None => Ok(&SECRET),
        Some(name) if !barrier.has_seals() => {
            let text = "is only for nodes with a [[seal]] in their configuration; use secret_shares, secret_threshold and pgp_keys";
            Err(Refusal::field(name, text))
        }
        // Ignoring them would return the shares in clear.
        Some(_) if is_used(&SECRET.pgp_keys) => {
            let text = "cannot be used with recovery_shares; use recovery_pgp_keys";
            Err(Refusal::field(SECRET.pgp_keys, text))
        }
        Some(_) => Ok(&RECOVERY),
    }
}

pub async fn automatic_seals(core: &Core) -> Result<Reply, Refusal> {
    let reports = core.barrier.seal_reports().await.map_err(|why| core.fault(&why))?;
    let node_id = core.barrier.replica().status().node.0;
    let calendar = core.clock_status()?.calendar;
    let seals = reports.iter().map(|report| shown_report(&calendar, report)).collect();
    Ok(Reply::json(json!(AutoSeals { node_id, seals })))
}

pub async fn add_automatic_seal(core: &Core, fields: &Fields) -> Result<Reply, Refusal> {
    let added = core.barrier.add_seal(name(fields)?, CHANGE_TIME).await;
    changed(core, added)
}

pub async fn remove_automatic_seal(core: &Core, fields: &Fields) -> Result<Reply, Refusal> {
    let removed = core.barrier.remove_seal(name(fields)?, CHANGE_TIME).await;
    changed(core, removed)
}

fn changed(core: &Core, result: Result<(), AutomaticSealError>) -> Result<Reply, Refusal> {
    let Err(why) = result else {
        return Ok(Reply::none());
    };
    Err(match why {
        AutomaticSealError::Sealed => Refusal::Sealed,
        AutomaticSealError::NotConfigured
        | AutomaticSealError::Missing
        | AutomaticSealError::TooMany => Refusal::Invalid(why.to_string()),
        AutomaticSealError::Provider(..) => Refusal::Upstream(why.to_string()),
        AutomaticSealError::NotProposed(_) => Refusal::Unavailable(why.to_string()),
        AutomaticSealError::Unknown(_) => CommitError::Unknown(why.to_string()).into(),
        AutomaticSealError::Storage(fault) => core.fault(&fault),
    })
}

fn name(fields: &Fields) -> Result<&str, Refusal> {
    let name = fields.text("name").filter(|name| !name.is_empty());
    name.ok_or_else(|| Refusal::field("name", "is required"))
}

fn shown_report(calendar: &Calendar, report: &SealReport) -> AutoSeal {
    let (state, error) = match &report.state {
        SealState::Works => (AutoSealState::Works, None),
        SealState::Fails(error) => (AutoSealState::Fails, Some(error.to_string())),
        SealState::NotConfigured => (AutoSealState::NotConfigured, None),
        SealState::NotAdded => (AutoSealState::NotAdded, None),
    };
    AutoSeal {
        name: report.name.clone(),
        kind: report.kind.clone(),
        created_time: report.created_ms.map(|ms| rfc3339(calendar.date(ms))),
        state,
        error,
    }
}
