//! `sys/incident/theft`: tracks what still predates a theft of the whole state.
//!
//! ```text
//! theft               Theft   the cut-offs
//! stolen/<hash>       empty   a value that existed at the cut-off of its stage
//! ```
//! Most credentials do not record their age. So a stage marks their values, and a mark follows its value through a move,
//! an undelete or the copy of a mount. The client replaces what is listed, on the usual routes.

use super::stolen::{Sources, StolenWalk, Visited};
use holdfast_barrier::{FormatGate, Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_contract::held::{HeldSecret, HeldSince, StolenKind};
use holdfast_contract::{Call, Field, FieldKind, Refusal, Reply, SysContext};
use holdfast_types::{Class, NamespaceId, rfc3339};
use holdfast_wire::theft::{StolenItem, TheftStage, TheftStatus};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum number of stolen secrets of each kind that an overview names. Its counts include the others.
const OVERVIEW_ITEMS_MAX: usize = 100;
/// Maximum number of stolen secrets that the list of one kind names.
const KIND_ITEMS_MAX: usize = 10_000;
/// Number of marks that one transaction deletes.
const DELETED_AT_ONCE: usize = 1_000;

const NOT_EXAMINED: [&str; 5] = [
    "your own token",
    "the credentials of snapshot schedules, webhooks and plugins, and ACME's external account keys",
    "a cluster CA whose key the cluster does not have, and the files of the nodes",
    "KV secrets that were deleted, or copied to another path, after the cut-off",
    "logins, roles and policies that the thief has added or changed",
];

pub(super) const STAGE: Field = Field::new(
    "stage",
    FieldKind::Text,
    "The stage to begin: `logins`, then `tokens`, then `secrets`.",
)
.one_of(&["logins", "tokens", "secrets"])
.public();
pub(super) const KIND: Field = Field::new(
    "kind",
    FieldKind::Text,
    "List only this kind, and more of it.",
)
.public();

#[derive(Clone, Serialize, Deserialize)]
struct Theft {
    /// Keeps the marks from being tested against guesses.
    salt: [u8; 32],
    /// The cut-off of each stage that has begun, in cluster time.
    cut_offs_ms: Vec<u64>,
}

impl Stored for Theft {
    const VERSION: u8 = 1;
}

fn name(record: &str) -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with(record)
}

impl Theft {
    fn load(ctx: &mut SysContext<'_>) -> Result<Option<Arc<Self>>, Refusal> {
        ctx.require_root_namespace()?;
        Ok(ctx.txn.load(&name("theft"))?)
    }

    fn cut_off_ms(&self, stage: TheftStage) -> u64 {
        self.cut_offs_ms
            .get(stage as usize)
            .copied()
            .unwrap_or(u64::MAX)
    }

    fn mark(&self, stage: TheftStage, value: &[u8]) -> Name {
        let hash = Sha256::new()
            .chain_update(self.salt)
            .chain_update([stage as u8])
            .chain_update(value)
            .finalize();
        name("stolen").with(hex::encode(hash))
    }

    fn is_stolen(&self, txn: &mut Txn, secret: &HeldSecret) -> Result<bool, TxnError> {
        let stage = secret.kind.stage();
        let values = match &secret.since {
            HeldSince::Time(time_ms) => return Ok(*time_ms <= self.cut_off_ms(stage)),
            HeldSince::Values(values) => values,
        };
        for value in values {
            if self.cut_off_ms(stage) == u64::MAX || txn.peek(&self.mark(stage, value))?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn parsed<T: DeserializeOwned>(call: &Call, field: &str) -> Result<Option<T>, Refusal> {
    let parse = |text: &str| {
        serde_json::from_value(text.into())
            .map_err(|_| Refusal::field(field, "has an unknown value"))
    };
    call.fields.text(field).map(parse).transpose()
}

/// A stage that has begun stays as it is, so that repeating the request marks nothing that was replaced since.
pub(super) fn begin_stage(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let stage: TheftStage =
        parsed(call, "stage")?.ok_or_else(|| Refusal::field("stage", "is required"))?;
    let known = Theft::load(ctx)?;
    if !ctx.txn.supports(FormatGate::THEFT_TRACKING)? {
        return Err(TxnError::NeedsUpgrade("the tracking of a theft").into());
    }
    let begun = known.as_ref().map_or(0, |theft| theft.cut_offs_ms.len());
    if begun > stage as usize {
        return Ok(Reply::none().warn("This stage has begun already, and keeps its cut-off."));
    } else if begun < stage as usize {
        return Err(Refusal::field(
            "stage",
            "must follow the one before it: logins, tokens, secrets",
        ));
    }
    let Some(theft) = known else {
        let mut salt = [0; 32];
        ctx.txn.fill_random(&mut salt);
        ctx.txn.store(
            &name("theft"),
            &Theft {
                salt,
                cut_offs_ms: Vec::new(),
            },
        )?;
        return Ok(Reply::again());
    };
    // If the tracking was closed and opened meanwhile, the earlier marks are gone.
    let mut walk = match ctx.progress::<([u8; 32], StolenWalk)>() {
        Some((salt, walk)) if salt == theft.salt => walk,
        _ => {
            let mounts = (stage != TheftStage::Tokens).then_some(0);
            StolenWalk::new(
                ctx.txn,
                Sources {
                    mounts,
                    ..Sources::default()
                },
            )?
        }
    };
    // A part that writes nothing would move past a secret that older state lacks.
    if !ctx.txn.is_linearizable() {
        return Ok(Reply::again_with((theft.salt, walk)));
    }
    let (found, is_last) = walk.step(ctx)?;
    for Visited { secret, .. } in found.iter().filter(|one| one.secret.kind.stage() == stage) {
        if let HeldSince::Values(values) = &secret.since {
            for value in values {
                ctx.txn
                    .put(&theft.mark(stage, value), Zeroizing::default())?;
            }
        }
    }
    if !is_last {
        return Ok(Reply::again_with((theft.salt, walk)));
    }
    let mut theft = Arc::unwrap_or_clone(theft);
    theft.cut_offs_ms.push(ctx.stamp_ms());
    ctx.txn.store(&name("theft"), &theft)?;
    Ok(Reply::none())
}

/// The record goes first, so that a list never lacks marks.
pub(super) fn close(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    if Theft::load(ctx)?.is_some() {
        if ctx.lookups.progress.is_some() {
            return Err(Refusal::Invalid("somebody has opened it again".to_owned()));
        }
        ctx.txn.delete(&name("theft"))?;
    }
    let deleted = ctx.txn.delete_below(
        &name("stolen"),
        DELETED_AT_ONCE,
        ScanGuard::Row(&name("theft")),
    )?;
    Ok(if deleted == DELETED_AT_ONCE {
        Reply::again_with(())
    } else {
        Reply::none()
    })
}

/// What the earlier parts of a list have found.
#[derive(Clone)]
struct Listing {
    theft: Arc<Theft>,
    walk: StolenWalk,
    counts: BTreeMap<StolenKind, (usize, usize)>,
    /// With the mark of a connection's credential.
    items: Vec<Arc<(StolenKind, StolenItem, Option<Name>)>>,
    deleted: BTreeSet<String>,
}

pub(super) fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let only: Option<StolenKind> = parsed(call, "kind")?;
    let theft = Theft::load(ctx)?.filter(|theft| !theft.cut_offs_ms.is_empty());
    let theft = theft.ok_or_else(|| {
        Refusal::Invalid("no theft is being tracked; run `holdfast incident theft open`".to_owned())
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
                deleted: BTreeSet::new(),
            }
        }
    };
    let (found, is_last) = listing.walk.step(ctx)?;
    for one in found {
        if listing.theft.is_stolen(ctx.txn, &one.secret)? {
            listing.add(ctx, one, only);
        }
    }
    Ok(if is_last {
        Reply::json(json!(listing.status(ctx.txn)))
    } else {
        Reply::again_with(listing)
    })
}

impl Listing {
    fn add(
        &mut self,
        ctx: &SysContext<'_>,
        Visited { secret, deleted }: Visited,
        only: Option<StolenKind>,
    ) {
        let mark = match &secret.since {
            HeldSince::Values(values) if secret.kind == StolenKind::Connections => values
                .first()
                .map(|value| self.theft.mark(TheftStage::Secrets, value)),
            _ => None,
        };
        let (kind, item) = match deleted {
            None => (
                secret.kind,
                StolenItem {
                    path: secret.path,
                    note: secret.note,
                    remedy: secret.remedy,
                },
            ),
            Some((purge, _)) if !self.deleted.insert(purge.fields.to_string()) => return,
            Some((purge, path)) => (
                StolenKind::DeletedMounts,
                StolenItem {
                    path,
                    note: String::new(),
                    remedy: Some(purge),
                },
            ),
        };
        if only.is_some_and(|only| only != kind) {
            return;
        }
        let (count, manual) = self.counts.entry(kind).or_default();
        *count += 1;
        *manual += usize::from(item.remedy.is_none());
        let limit = only.map_or(OVERVIEW_ITEMS_MAX, |_| KIND_ITEMS_MAX);
        // Those without a remedy have room of their own, or they could hide all others.
        let same = if item.remedy.is_none() {
            *manual
        } else {
            *count - *manual
        };
        if same <= limit && !(ctx.denies)(&item.path) {
            self.items.push(Arc::new((
                kind,
                item,
                mark.filter(|_| kind == StolenKind::Connections),
            )));
        }
    }

    fn status(&self, txn: &Txn) -> TheftStatus {
        let stages = [TheftStage::Logins, TheftStage::Tokens, TheftStage::Secrets].into_iter();
        let unknown = self
            .walk
            .unknown_kinds()
            .iter()
            .map(|kind| format!("mounts of the type {kind}"));
        let mut status = TheftStatus {
            cut_offs: stages
                .zip(
                    self.theft
                        .cut_offs_ms
                        .iter()
                        .map(|at_ms| rfc3339(txn.date(*at_ms))),
                )
                .collect(),
            left: BTreeMap::new(),
            not_examined: NOT_EXAMINED
                .map(str::to_owned)
                .into_iter()
                .chain(unknown)
                .collect(),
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
                "another connection has the same credential".clone_into(&mut item.note);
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
