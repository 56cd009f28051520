//! Lists what a thief still has. See `theft.rs`.

use super::theft::{Theft, parsed, place_id};
use super::theft_walk::{Sources, StolenWalk, Visited};
use holdfast_barrier::{Name, ScanGuard, Txn, TxnError};
use holdfast_contract::held_secrets::{HeldSecret, HeldSince, StolenKind};
use holdfast_contract::{Call, Refusal, Reply, SysContext};
use holdfast_types::rfc3339;
use holdfast_wire::theft::{StolenItem, TheftStage, TheftStatus};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of stolen secrets of each kind that an overview names. Its counts include the others.
const OVERVIEW_ITEMS_MAX: usize = 100;
/// Maximum number of stolen secrets that the list of one kind names.
const KIND_ITEMS_MAX: usize = 10_000;
/// Number of marked places that one transaction looks for.
const COMPARED_AT_ONCE: usize = 2_000;

const NOT_EXAMINED: [&str; 5] = [
    "your own token, and whether a new password equals the stolen one",
    "the credentials of snapshot schedules, webhooks and plugins, and ACME's external account keys",
    "a cluster CA whose key the cluster does not have, and the files of the nodes",
    "secrets that were deleted before the tracking began, copies of stolen KV secrets at new paths, and accounts whose leases were deleted by force",
    "logins, roles and policies that the thief has added or changed",
];

/// What the earlier parts of a list have found.
#[derive(Clone)]
struct Listing {
    theft: Arc<Theft>,
    walk: StolenWalk,
    counts: BTreeMap<StolenKind, (usize, usize)>,
    /// With the mark of a connection's credential.
    items: Vec<Arc<(StolenKind, StolenItem, Option<Name>)>>,
    /// By their IDs, the deleted mounts that hold something stolen.
    deleted: BTreeMap<String, StolenItem>,
    /// The [`place_id`]s of each part.
    seen: Vec<Arc<Vec<u128>>>,
    /// After the walk: all of them, and the position among the marked places.
    comparison: Option<(Arc<BTreeSet<u128>>, Vec<u8>)>,
}

pub(super) fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let only: Option<StolenKind> = parsed(call, "kind")?;
    let theft =
        Theft::load(ctx)?.filter(|theft| !theft.cut_offs_ms.is_empty()).ok_or_else(|| {
            Refusal::Invalid(
                "no theft is being tracked; run `holdfast incident theft open`".to_owned(),
            )
        })?;
    let earlier = ctx.progress::<Listing>();
    let mut listing = match earlier
        .filter(|it| (it.theft.salt, &it.theft.cut_offs_ms) == (theft.salt, &theft.cut_offs_ms))
    {
        Some(listing) => listing,
        None => {
            let wants = |kind| only.is_none_or(|only| only == kind);
            let sources = Sources {
                tokens: wants(StolenKind::Tokens).then(|| theft.cut_off_ms(TheftStage::Tokens)),
                leases: wants(StolenKind::Leases),
                mounts: only
                    .is_none_or(|only| only.stage() != TheftStage::Tokens)
                    .then(|| theft.cut_off_ms(TheftStage::Secrets)),
            };
            let walk = StolenWalk::new(ctx.txn, sources)?;
            Listing {
                theft,
                walk,
                counts: BTreeMap::new(),
                items: Vec::new(),
                deleted: BTreeMap::new(),
                seen: Vec::new(),
                comparison: None,
            }
        }
    };
    let is_last = match listing.comparison.take() {
        Some((seen, cursor)) => listing.add_vanished(ctx, seen, cursor, only)?,
        None => listing.walk_on(ctx, only).map(|()| false)?,
    };
    Ok(if is_last {
        Reply::json(json!(listing.status(ctx.txn)))
    } else {
        Reply::again_with(listing)
    })
}

impl Listing {
    fn walk_on(
        &mut self,
        ctx: &mut SysContext<'_>,
        only: Option<StolenKind>,
    ) -> Result<(), Refusal> {
        let (found, is_last) = self.walk.step(ctx)?;
        let places = found.iter().filter(|one| !one.place.is_empty());
        self.seen.push(Arc::new(places.map(|one| place_id(&one.place)).collect()));
        for one in found {
            if self.theft.is_stolen(ctx.txn, &one.secret)? {
                self.add_found(ctx, one, only);
            }
        }
        if is_last {
            for item in std::mem::take(&mut self.deleted).into_values() {
                self.add(ctx, StolenKind::DeletedMounts, item, None, only);
            }
            let seen = std::mem::take(&mut self.seen);
            let seen = seen.iter().flat_map(|part| part.iter().copied());
            self.comparison = Some((Arc::new(seen.collect()), Vec::new()));
        }
        Ok(())
    }

    /// Adds the next secrets that were marked and are gone. Returns whether these were the last.
    fn add_vanished(
        &mut self,
        ctx: &mut SysContext<'_>,
        seen: Arc<BTreeSet<u128>>,
        mut cursor: Vec<u8>,
        only: Option<StolenKind>,
    ) -> Result<bool, Refusal> {
        if only.is_some_and(|only| !only.outlives_deletion()) {
            return Ok(true);
        }
        let (places, corrupt) = (self.theft.places(), || TxnError::Corrupt("stolen secret"));
        let page =
            ctx.txn.next_below(&places, &mut cursor, COMPARED_AT_ONCE, ScanGuard::PointInTime)?;
        for id in page.iter().flatten() {
            if !seen.contains(&id.parse().ok().ok_or_else(corrupt)?) {
                let text = ctx.txn.peek(&places.clone().with(id))?;
                let (kind, path) =
                    text.and_then(|text| serde_json::from_slice(&text).ok()).ok_or_else(corrupt)?;
                let note =
                    "was deleted or moved, which does not end it in its own system".to_owned();
                self.add(ctx, kind, StolenItem { path, note, remedy: None }, None, only);
            }
        }
        self.comparison = Some((seen, cursor));
        Ok(page.len() < COMPARED_AT_ONCE)
    }

    fn add_found(
        &mut self,
        ctx: &SysContext<'_>,
        Visited { secret, deleted, .. }: Visited,
        only: Option<StolenKind>,
    ) {
        let mark = match &secret.since {
            HeldSince::Values(values) if secret.kind == StolenKind::Connections => {
                values.first().map(|value| self.theft.mark(TheftStage::Secrets, value))
            }
            _ => None,
        };
        let HeldSecret { kind, path, note, remedy, .. } = secret;
        let mut item = StolenItem { path, note, remedy };
        if let Some((purge, path)) = deleted {
            let mount = self.deleted.entry(purge.fields.to_string()).or_insert(StolenItem {
                path,
                note: String::new(),
                remedy: Some(purge),
            });
            // A purge would end neither, and would destroy the means to replace them.
            if !kind.outlives_deletion() && kind != StolenKind::CaKeys {
                return;
            }
            (mount.remedy, mount.note) = (
                None,
                "holds secrets that other systems accept; undelete it, and replace them".to_owned(),
            );
            (item.remedy, item.note) = (None, "is in a deleted mount".to_owned());
        }
        self.add(ctx, kind, item, mark, only);
    }

    fn add(
        &mut self,
        ctx: &SysContext<'_>,
        kind: StolenKind,
        item: StolenItem,
        mark: Option<Name>,
        only: Option<StolenKind>,
    ) {
        if only.is_some_and(|only| only != kind) {
            return;
        }
        let (count, manual) = self.counts.entry(kind).or_default();
        *count += 1;
        *manual += usize::from(item.remedy.is_none());
        let limit = only.map_or(OVERVIEW_ITEMS_MAX, |_| KIND_ITEMS_MAX);
        // Those without a remedy have room of their own, or they could hide all others.
        let same = if item.remedy.is_none() { *manual } else { *count - *manual };
        if same <= limit && !(ctx.denies)(&item.path) {
            self.items.push(Arc::new((kind, item, mark)));
        }
    }

    fn status(&self, txn: &Txn) -> TheftStatus {
        let stages = [TheftStage::Logins, TheftStage::Tokens, TheftStage::Secrets].into_iter();
        let unknown =
            self.walk.unknown_kinds().iter().map(|kind| format!("mounts of the type {kind}"));
        let mut status = TheftStatus {
            cut_offs: stages
                .zip(self.theft.cut_offs_ms.iter().map(|at_ms| rfc3339(txn.date(*at_ms))))
                .collect(),
            left: BTreeMap::new(),
            not_examined: NOT_EXAMINED.map(str::to_owned).into_iter().chain(unknown).collect(),
        };
        for (kind, counts) in &self.counts {
            let left = status.left.entry(*kind).or_default();
            (left.count, left.manual) = *counts;
        }
        for (kind, item, mark) in self.items.iter().map(|one| &**one) {
            let (left, mut item) = (status.left.entry(*kind).or_default(), item.clone());
            // Its rotation would lock the other one out.
            if mark.is_some()
                && self.items.iter().filter(|other| other.2 == *mark).count() > 1
                && item.remedy.take().is_some()
            {
                "another connection has the same password or key".clone_into(&mut item.note);
                left.manual += 1;
            }
            left.items.push(item);
        }
        status
            .left
            .values_mut()
            .for_each(|left| left.items.sort_by(|one, other| one.path.cmp(&other.path)));
        status
    }
}
