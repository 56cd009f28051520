//! Ends the pause of a restored mount, after saying what it lacks.

use super::{is_dry_run, split};
use crate::background::{jobs, retained};
use crate::base::mount_copies::{self, RelatedMount};
use crate::sys::remount;
use holdfast_barrier::{Name, ScanGuard, Txn, TxnError};
use holdfast_contract::{Call, MountEntry, RecordTopic, Refusal, Reply, SysContext, mounts};
use holdfast_types::{NamespaceId, rfc3339};
use holdfast_wire::undo::MountResume;
use serde_json::json;
use std::collections::BTreeSet;

/// Maximum number of lost revocations that resuming a mount names. It counts all of them.
const NAMED_MAX: usize = 1_000;

pub(super) fn resume(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let is_dry_run = is_dry_run(call)?;
    let full = remount::path(call, "mount")?;
    let (namespace, path) = split(ctx.txn, &full)?;
    let entry = mounts::at(ctx.txn, namespace.id, path)?
        .ok_or_else(|| Refusal::field("mount", "is not the path of a mount"))?;
    if !entry.is_paused {
        return Ok(Reply::json(json!(MountResume::default())));
    }
    let saved_ms = mount_copies::saved_ms(ctx.txn, &entry)?;
    let saved = rfc3339(ctx.txn.date(saved_ms));
    let topics = entry.kind(ctx.kinds).map_or(&[][..], |kind| kind.topics);
    let revoked = topics
        .iter()
        .find(|(_, topic)| *topic == RecordTopic::Revocations);
    let (mut others, mut lost, mut has_original) = (Vec::new(), BTreeSet::new(), false);
    for other in mount_copies::relatives(ctx.txn, &entry)? {
        let place = (other.namespace.id, other.entry.id);
        // A mount that is being purged has only a part of its records.
        if other.is_disabled && retained::load(ctx.txn, place.0, place.1)?.is_none() {
            continue;
        }
        has_original |= entry.original.is_none_or(|original| original == place);
        if let Some((folder, _)) = revoked {
            add_missing(
                ctx.txn,
                &other,
                folder,
                &mounts::prefix(namespace.id, entry.id),
                &mut lost,
            )?;
        }
        if !other.entry.is_paused {
            let state = if other.is_disabled { " (deleted)" } else { "" };
            others.push(format!(
                "{}{}{state}",
                other.namespace.path, other.entry.path
            ));
        }
    }
    if !is_dry_run {
        if !others.is_empty() && call.fields.boolean("force") != Some(true) {
            return Err(Refusal::Invalid(format!(
                "{} has the same keys and manages the same external accounts, and may have newer ones; purge it first, or use --force",
                others.join(", ")
            )));
        }
        end_pause(ctx, namespace.id, &entry)?;
    }
    let mut reply = Reply::json(json!(MountResume {
        was_paused: true,
        others,
        lost_revocation_count: lost.len(),
        lost_revocations: lost.into_iter().take(NAMED_MAX).collect()
    }));
    if revoked.is_some() && !has_original {
        reply = reply.warn(format!("The original is gone, so its revocations after {saved} are unknown. Find them in its last CRL or in the audit log, and repeat them."));
    }
    if topics
        .iter()
        .any(|(_, topic)| *topic == RecordTopic::Connections)
    {
        reply = reply.warn(format!(
            "If the mount's own credential was rotated after {saved}, configure it again."
        ));
    }
    Ok(reply)
}

fn end_pause(
    ctx: &mut SysContext<'_>,
    namespace: NamespaceId,
    entry: &MountEntry,
) -> Result<(), Refusal> {
    // The others may have changed external systems until now.
    let entry = MountEntry {
        is_paused: false,
        history_lost_ms: ctx.now_ms().max(1),
        ..entry.clone()
    };
    mounts::replace(ctx.txn, namespace, &entry)?;
    jobs::run_now(ctx, namespace, &entry)
}

/// Adds the last segments of the records in a folder of another mount that are not below `own`.
fn add_missing(
    txn: &mut Txn,
    other: &RelatedMount,
    folder: &str,
    own: &Name,
    missing: &mut BTreeSet<String>,
) -> Result<(), TxnError> {
    let (theirs, mut cursor) = (
        mounts::prefix(other.namespace.id, other.entry.id).with(folder),
        Vec::new(),
    );
    while let page @ [_, ..] =
        &txn.next_below(&theirs, &mut cursor, NAMED_MAX, ScanGuard::PointInTime)?[..]
    {
        for path in page {
            if txn
                .peek(
                    &own.clone()
                        .with(folder)
                        .with_all(path.iter().map(String::as_str)),
                )?
                .is_none()
            {
                missing.extend(path.last().cloned());
            }
        }
    }
    Ok(())
}
