//! Ends the pause of a restored mount, after saying what it lacks.

use super::{check_denial, check_unlocked, is_dry_run, split};
use crate::background::{jobs, retained_mounts};
use crate::sys::remount;
use holdfast_barrier::{FormatGate, Name, ScanGuard, Txn, TxnError};
use holdfast_contract::{
    Call, MountEntry, RecordMeaning, RecordTopic, Refusal, Reply, RestoreEffect, SysContext, mounts,
};
use holdfast_core::{migration, mount_copies};
use holdfast_types::{NamespaceId, rfc3339};
use holdfast_wire::undo::MountResume;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use zeroize::Zeroizing;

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
    let (topics, meanings) =
        entry.kind(ctx.kinds).map_or((&[][..], &[][..]), |kind| (kind.topics, kind.meanings));
    let (plan, has_original) = compare(ctx.txn, namespace.id, &entry, topics, meanings)?;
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
        if let Some(numbered) = entry.kind(ctx.kinds).and_then(|kind| kind.numbered) {
            skip_numbers(ctx.txn, namespace.id, &entry, numbered)?;
        }
        jobs::run_now(ctx, namespace.id, &entry)?;
    }
    let mut reply = Reply::json(json!(plan));
    if !has_original && topics.iter().any(|(_, topic)| *topic == RecordTopic::Revocations) {
        reply = reply.warn(format!("The original is gone, so its revocations after {saved} are unknown. Find them in its last CRL or in the audit log, and repeat them."));
    }
    if topics.iter().any(|(_, topic)| *topic == RecordTopic::Connections) {
        reply = reply.warn(format!(
            "If the mount's own credential was rotated after {saved}, configure it again."
        ));
    }
    Ok(reply)
}

/// Notes the numbers that only relatives have given, so that the mount does not give them again. See
/// [`holdfast_contract::Kind::numbered`].
fn skip_numbers(
    txn: &mut Txn,
    namespace: NamespaceId,
    entry: &MountEntry,
    (folder, lost): (&str, &str),
) -> Result<(), TxnError> {
    // Nodes of an earlier version cannot read a key with gaps.
    if !txn.supports(FormatGate::CARRIED_PROMISES)? {
        return Ok(());
    }
    let (own, mut highest) = (mounts::prefix(namespace, entry.id), BTreeMap::<String, u32>::new());
    for other in mount_copies::relatives(txn, entry)? {
        for folder in [folder, lost] {
            let roots = [mounts::prefix(other.namespace.id, other.entry.id), own.clone()];
            visit_different(txn, &roots.map(|root| root.with(folder)), |path, own, _| {
                if let ([name, number], None) = (path, own) {
                    let known = highest.entry(name.clone()).or_default();
                    *known = number.parse().unwrap_or(0).max(*known);
                }
                Ok(())
            })?;
        }
    }
    highest.into_iter().try_for_each(|(name, number)| {
        txn.put(&own.clone().with(lost).with(name).with(number.to_string()), Vec::new().into())
    })
}

/// What a mount lacks of its relatives, and whether the original is among them.
fn compare(
    txn: &mut Txn,
    namespace: NamespaceId,
    entry: &MountEntry,
    topics: &[(&str, RecordTopic)],
    meanings: &[(&str, RecordMeaning)],
) -> Result<(MountResume, bool), TxnError> {
    let (mut others, mut has_original) = (Vec::new(), false);
    let [mut revocations, mut keys, mut revived] = [(); 3].map(|()| BTreeSet::new());
    for other in mount_copies::relatives(txn, entry)? {
        let place = (other.namespace.id, other.entry.id);
        // A mount that is being purged has only a part of its records.
        if other.is_disabled && retained_mounts::load(txn, place.0, place.1)?.is_none() {
            continue;
        }
        has_original |= entry.original.is_none_or(|original| original == place);
        let folders = |folder: &str| {
            [place, (namespace, entry.id)]
                .map(|(namespace, id)| mounts::prefix(namespace, id).with(folder))
        };
        for (folder, topic) in topics {
            let has_meaning = meanings.iter().any(|(known, _)| known == folder);
            match topic {
                RecordTopic::Revocations => {
                    visit_different(txn, &folders(folder), |path, own, _| {
                        revocations.extend(path.last().filter(|_| own.is_none()).cloned());
                        Ok(())
                    })?
                }
                RecordTopic::KeyVersions | RecordTopic::Keys | RecordTopic::TotpKeys => {
                    visit_different(txn, &folders(folder), |path, own, _| {
                        let name =
                            if path.is_empty() { (*folder).to_owned() } else { path.join(" v") };
                        keys.extend((own.is_none() || !has_meaning).then_some(name));
                        Ok(())
                    })?
                }
                _ => {}
            }
        }
        for (folder, meaning) in meanings {
            visit_different(txn, &folders(folder), |path, own, theirs| {
                let undone = mount_copies::undone(*meaning, path, own, Some(theirs))?;
                for (topic, effect, name) in undone {
                    match (topic, effect) {
                        (RecordTopic::Revocations, _) => {
                            // An intermediate CA is also listed by its serial number alone.
                            revocations.remove(name.split(' ').next().unwrap_or_default());
                            revocations.insert(name)
                        }
                        (_, RestoreEffect::Revived) => revived.insert(name),
                        _ => keys.insert(name),
                    };
                }
                Ok(())
            })?;
        }
        if !other.entry.is_paused {
            let state = if other.is_disabled { " (deleted)" } else { "" };
            others.push([&other.namespace.path, &other.entry.path, state].concat());
        }
    }
    let plan = MountResume {
        was_paused: true,
        others,
        lost_revocation_count: revocations.len(),
        lost_revocations: revocations.into_iter().take(NAMED_MAX).collect(),
        lost_key_count: keys.len(),
        lost_keys: keys.into_iter().take(NAMED_MAX).collect(),
        revived_key_count: Some(revived.len()),
        revived_keys: Some(revived.into_iter().take(NAMED_MAX).collect()),
    };
    Ok((plan, has_original))
}

/// Visits the records at and below the first name that the second lacks or has with another content: their paths, then the
/// second's content, then the first's.
fn visit_different(
    txn: &mut Txn,
    [theirs, own]: &[Name; 2],
    mut visit: impl FnMut(
        &[String],
        Option<Zeroizing<Vec<u8>>>,
        Zeroizing<Vec<u8>>,
    ) -> Result<(), TxnError>,
) -> Result<(), TxnError> {
    let (mut cursor, mut page) = (Vec::new(), vec![Vec::new()]);
    while !page.is_empty() {
        for path in &page {
            let mut read =
                |folder: &Name| txn.peek(&folder.clone().with_all(path.iter().map(String::as_str)));
            let own = read(own)?;
            if let Some(theirs) = read(theirs)?.filter(|theirs| own.as_ref() != Some(theirs)) {
                visit(path, own, theirs)?;
            }
        }
        page = txn.next_below(theirs, &mut cursor, NAMED_MAX, ScanGuard::PointInTime)?;
    }
    Ok(())
}
