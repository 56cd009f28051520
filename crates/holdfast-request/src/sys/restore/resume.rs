//! Ends the pause of a restored mount, after saying what it lacks.

use super::{check_denial, check_unlocked, is_dry_run, split};
use crate::background::{jobs, retained};
use crate::base::{migration, mount_copies};
use crate::sys::remount;
use holdfast_barrier::{Name, ScanGuard, Txn, TxnError};
use holdfast_contract::{Call, MountEntry, RecordTopic, Refusal, Reply, SysContext, mounts};
use holdfast_types::{NamespaceId, rfc3339};
use holdfast_wire::undo::MountResume;
use serde_json::json;
use std::collections::BTreeSet;

/// Maximum number of lost revocations, and of lost keys, that resuming a mount names. It counts all of them.
const NAMED_MAX: usize = 1_000;

pub(super) fn resume(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let is_dry_run = is_dry_run(call)?;
    let full = remount::path(call, "mount")?;
    let (namespace, path) = split(ctx.txn, &full)?;
    check_denial(ctx, &namespace, path)?;
    check_unlocked(ctx.txn, &namespace)?;
    let entry = mounts::at(ctx.txn, namespace.id, path)?
        .ok_or_else(|| Refusal::field("mount", "is not the path of a mount"))?;
    if !entry.is_paused {
        return Ok(Reply::json(json!(MountResume::default())));
    }
    let saved_ms = mount_copies::saved_ms(ctx.txn, &entry)?;
    let saved = rfc3339(ctx.txn.date(saved_ms));
    let topics = entry.kind(ctx.kinds).map_or(&[][..], |kind| kind.topics);
    let (plan, has_original) = compare(ctx.txn, namespace.id, &entry, topics)?;
    if !is_dry_run {
        migration::check(ctx.txn, entry.original.map_or(entry.id, |(_, id)| id))?;
        if !plan.others.is_empty() && call.fields.boolean("force") != Some(true) {
            return Err(Refusal::Invalid(format!(
                "{} has the same keys and external accounts, and later changes; use that mount, or resume this one with --force",
                plan.others.join(", ")
            )));
        }
        // The others may have changed external systems until now.
        let entry = MountEntry {
            is_paused: false,
            history_lost_ms: ctx.now_ms().max(1),
            ..(*entry).clone()
        };
        mounts::replace(ctx.txn, namespace.id, &entry)?;
        jobs::run_now(ctx, namespace.id, &entry)?;
    }
    let mut reply = Reply::json(json!(plan));
    if !has_original
        && topics
            .iter()
            .any(|(_, topic)| *topic == RecordTopic::Revocations)
    {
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

/// What a mount lacks of its relatives, and whether the original is among them.
fn compare(
    txn: &mut Txn,
    namespace: NamespaceId,
    entry: &MountEntry,
    topics: &[(&str, RecordTopic)],
) -> Result<(MountResume, bool), TxnError> {
    let (mut others, mut has_original) = (Vec::new(), false);
    let (mut revocations, mut keys) = (BTreeSet::new(), BTreeSet::new());
    for other in mount_copies::relatives(txn, entry)? {
        let place = (other.namespace.id, other.entry.id);
        // A mount that is being purged has only a part of its records.
        if other.is_disabled && retained::load(txn, place.0, place.1)?.is_none() {
            continue;
        }
        has_original |= entry.original.is_none_or(|original| original == place);
        for (folder, topic) in topics {
            let folders = [place, (namespace, entry.id)]
                .map(|(namespace, id)| mounts::prefix(namespace, id).with(*folder));
            match topic {
                RecordTopic::Revocations => visit_missing(txn, &folders, |path| {
                    revocations.extend(path.last().cloned())
                })?,
                RecordTopic::KeyVersions | RecordTopic::Keys => {
                    visit_missing(txn, &folders, |path| keys.extend([path.join(" v")]))?
                }
                _ => {}
            }
        }
        if !other.entry.is_paused {
            let state = if other.is_disabled { " (deleted)" } else { "" };
            others.push(format!(
                "{}{}{state}",
                other.namespace.path, other.entry.path
            ));
        }
    }
    let plan = MountResume {
        was_paused: true,
        others,
        lost_revocation_count: revocations.len(),
        lost_revocations: revocations.into_iter().take(NAMED_MAX).collect(),
        lost_key_count: keys.len(),
        lost_keys: keys.into_iter().take(NAMED_MAX).collect(),
    };
    Ok((plan, has_original))
}

/// Visits the records that only the first of two folders has.
fn visit_missing(
    txn: &mut Txn,
    [theirs, own]: &[Name; 2],
    mut visit: impl FnMut(&[String]),
) -> Result<(), TxnError> {
    let mut cursor = Vec::new();
    while let page @ [_, ..] =
        &txn.next_below(theirs, &mut cursor, NAMED_MAX, ScanGuard::PointInTime)?[..]
    {
        for path in page {
            if txn
                .peek(&own.clone().with_all(path.iter().map(String::as_str)))?
                .is_none()
            {
                visit(path);
            }
        }
    }
    Ok(())
}
