//! Lists the namespaces, mounts and policies of a snapshot.

use crate::background::retained_mounts;
use holdfast_access::policies;
use holdfast_backup::restore::loaded_snapshots::not_opened;
use holdfast_backup::snapshots::{Snapshots, blocking};
use holdfast_barrier::Txn;
use holdfast_barrier::snapshot::OpenSnapshot;
use holdfast_contract::{Client, Namespace, Refusal, Reply, mounts, namespaces};
use holdfast_core::Core;
use serde_json::{Value as Json, json};

pub(crate) async fn list(
    snapshots: &Snapshots,
    core: &Core,
    client: &Client,
) -> Result<Reply, Refusal> {
    let file = snapshots.receive_open(&core.barrier, client).await?;
    let mut saved = core.barrier.begin_in_whole(&file).map_err(not_opened)?;
    let is_retired = core.begin_local()?.has_other_audit_key(&saved);
    blocking(move || {
        let mut all = namespaces::with_root(&mut saved)?;
        all.sort_by(|a, b| a.path.cmp(&b.path));
        let shown = all
            .iter()
            .map(|namespace| Txn::unverified(&mut saved, |txn| show(&file, txn, namespace)));
        Ok(Reply::json(
            json!({ "namespaces": shown.collect::<Result<Vec<_>, _>>()?, "retired_audit_key": is_retired }),
        ))
    })
    .await?
}

fn show(file: &OpenSnapshot, txn: &mut Txn, namespace: &Namespace) -> Result<Json, Refusal> {
    let enabled = mounts::all(txn, namespace.id)?.into_iter().map(|mount| (mount, false));
    let deleted =
        retained_mounts::deleted(txn, namespace.id)?.into_iter().map(|(mount, _)| (mount, true));
    let mut shown = Vec::new();
    for (mount, is_deleted) in enabled.chain(deleted).filter(|(mount, _)| !mount.is_builtin()) {
        shown.push(json!({
            "path": mount.path,
            "id": mount.id.to_string(),
            "type": mount.kind,
            "version": mount.version,
            "description": mount.description,
            "deleted": is_deleted,
            "records": file.count_below(txn, &mounts::prefix(namespace.id, mount.id))?,
        }));
    }
    let mut policies = policies::list(txn, namespace.id)?;
    policies.retain(|name| name != "root");
    Ok(json!({ "path": namespace.path, "mounts": shown, "policies": policies }))
}
