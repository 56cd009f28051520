//! Counts leases, and lists the irrevocable ones. All leases are examined, however many there are.

use holdfast_contract::mount_walk::{MountVisit, MountWalk};
use holdfast_contract::{Call, Lease, Refusal, Reply, SysContext};
use holdfast_lease::leases;
use holdfast_wire::{FailingLeases, UnrevokedLeases};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Number of a mount's leases that one transaction examines.
const PAGE: usize = 2_000;
/// Maximum number of irrevocable leases in a list. Its count includes the others, and a warning says so.
const LISTED_MAX: usize = 10_000;

/// Numbers of leases by the path or the accessor of their mount.
type LeaseCounts = BTreeMap<String, usize>;

fn add(counts: &mut LeaseCounts, name: String, count: usize) {
    if count > 0 {
        *counts.entry(name).or_default() += count;
    }
}

fn next_page(at: &mut MountVisit<'_>) -> Result<Vec<Lease>, Refusal> {
    let page = leases::read_next(at.txn, at.namespace, at.mount.id, at.cursor, PAGE)?;
    if page.len() < PAGE {
        at.cursor.clear();
    }
    Ok(page)
}

/// The revocations of a disabled mount are never given up.
fn next_irrevocable(at: &mut MountVisit<'_>) -> Result<Vec<Lease>, Refusal> {
    let mut page = next_page(at)?;
    page.retain(|lease| lease.due_ms.is_none() && !at.is_removed);
    Ok(page)
}

pub(crate) fn count_irrevocable(
    mut at: MountVisit<'_>,
    counts: &mut LeaseCounts,
) -> Result<(), Refusal> {
    add(counts, at.mount.accessor.clone(), next_irrevocable(&mut at)?.len());
    Ok(())
}

fn count_all(at: MountVisit<'_>, [enabled, removed]: &mut [LeaseCounts; 2]) -> Result<(), Refusal> {
    let count = leases::next_below(at.txn, at.namespace, at.mount.id, "", at.cursor, PAGE)?.len();
    if count < PAGE {
        at.cursor.clear();
    }
    let path = format!("{}{}", at.namespace_path, at.mount.path);
    add(if at.is_removed { removed } else { enabled }, path, count);
    Ok(())
}

fn count_failing(
    mut at: MountVisit<'_>,
    found: &mut BTreeMap<String, UnrevokedLeases>,
) -> Result<(), Refusal> {
    for lease in next_page(&mut at)? {
        if at.is_removed || lease.due_ms.is_none() || !lease.error.is_empty() {
            let key = format!("{}{} {}", at.namespace_path, at.mount.path, at.is_removed);
            let own = found.entry(key).or_insert_with(|| UnrevokedLeases {
                namespace: at.namespace_path.to_owned(),
                mount: at.mount.path.clone(),
                disabled: at.is_removed,
                retried: 0,
                irrevocable: 0,
            });
            match lease.due_ms {
                Some(_) => own.retried += 1,
                None => own.irrevocable += 1,
            }
        }
    }
    Ok(())
}

pub(super) fn count(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let total = |counts: &LeaseCounts| counts.values().sum::<usize>();
    match call.fields.text("type") {
        Some("irrevocable") => MountWalk::answer(ctx, call, count_irrevocable, |counts| {
            Reply::json(json!({ "lease_count": total(&counts), "counts": counts }))
        }),
        Some("failing") => MountWalk::answer(ctx, call, count_failing, |found| {
            Reply::json(json!(FailingLeases {
                mounts: Some(found.into_values().collect()),
                removed_mounts: None,
            }))
        }),
        _ => MountWalk::answer(ctx, call, count_all, |[counts, removed]| {
            Reply::json(
                json!({ "lease_count": total(&counts), "counts": counts, "removed_mounts": removed }),
            )
        }),
    }
}

pub(super) fn irrevocable(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    if call.fields.text("type") != Some("irrevocable") {
        let text = "field \"type\": must be irrevocable";
        return Err(Refusal::NoRoute(text.to_owned()));
    }
    let visit = |mut at: MountVisit<'_>, (count, shown): &mut (usize, Vec<Arc<Json>>)| {
        for lease in next_irrevocable(&mut at)? {
            *count += 1;
            if shown.len() < LISTED_MAX {
                let id = format!("{}{}", at.mount.path, lease.path);
                let mut one =
                    json!({ "lease_id": id, "mount_id": at.mount.accessor, "error": lease.error });
                if !at.namespace_path.is_empty() {
                    one["namespace"] = at.namespace_path.into();
                }
                shown.push(Arc::new(one));
            }
        }
        Ok(())
    };
    MountWalk::answer(ctx, call, visit, |(count, shown)| {
        let shown: Json = shown.into_iter().map(Arc::unwrap_or_clone).collect();
        let reply = Reply::json(json!({ "lease_count": count, "leases": shown }));
        match count > LISTED_MAX {
            true => reply.warn(format!(
                "The list has only {LISTED_MAX} of {count} leases. Revoke these to see more."
            )),
            false => reply,
        }
    })
}
