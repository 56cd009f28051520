//! `sys/incident/theft`: tracks what still predates a theft of the whole state.
//!
//! ```text
//! theft                 Theft   the cut-offs
//! stolen/<hash>         empty   a value that existed at the cut-off of its stage
//! stolen/<hash>/<hash>  text   the kind and the path of a secret that would outlive its deletion
//! ```
//! Most credentials do not record their age. So a stage marks their values, and a mark follows its value through a move,
//! an undelete or the copy of a mount. The client replaces what is listed, on the usual routes.

use super::theft_walk::{Sources, StolenWalk, Visited};
use holdfast_barrier::{FormatGate, Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_contract::held_secrets::{HeldSecret, HeldSince};
use holdfast_contract::{Call, Field, FieldKind, Refusal, Reply, SysContext};
use holdfast_types::{Class, NamespaceId};
use holdfast_wire::theft::TheftStage;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Number of marks that one transaction deletes.
const DELETED_AT_ONCE: usize = 1_000;

pub(super) const STAGE: Field = Field::new(
    "stage",
    FieldKind::Text,
    "The stage to begin: `logins`, then `tokens`, then `secrets`.",
)
.one_of(&["logins", "tokens", "secrets"])
.public();
pub(super) const KIND: Field =
    Field::new("kind", FieldKind::Text, "List only this kind, and more of it.").public();

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Theft {
    /// Keeps the marks from being tested against guesses.
    pub(super) salt: [u8; 32],
    /// The cut-off of each stage that has begun, in cluster time.
    pub(super) cut_offs_ms: Vec<u64>,
}

impl Stored for Theft {
    const VERSION: u8 = 1;
}

fn name(record: &str) -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with(record)
}

impl Theft {
    pub(super) fn load(ctx: &mut SysContext<'_>) -> Result<Option<Arc<Self>>, Refusal> {
        ctx.require_root_namespace()?;
        Ok(ctx.txn.load(&name("theft"))?)
    }

    pub(super) fn cut_off_ms(&self, stage: TheftStage) -> u64 {
        self.cut_offs_ms.get(stage as usize).copied().unwrap_or(u64::MAX)
    }

    pub(super) fn mark(&self, stage: TheftStage, value: &[u8]) -> Name {
        let hash = Sha256::new()
            .chain_update(self.salt)
            .chain_update([stage as u8])
            .chain_update(value)
            .finalize();
        name("stolen").with(hex::encode(hash))
    }

    /// The folder of the secrets that would outlive their deletion.
    pub(super) fn places(&self) -> Name {
        self.mark(TheftStage::Tokens, b"places")
    }

    pub(super) fn is_stolen(&self, txn: &mut Txn, secret: &HeldSecret) -> Result<bool, TxnError> {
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

/// The name of a secret's record in [`Theft::places`].
pub(super) fn place_id(place: &str) -> u128 {
    Sha256::digest(place).iter().take(16).fold(0, |id, byte| id << 8 | u128::from(*byte))
}

/// Skips what is there already, so that a request that has run out of time gets further when it is repeated.
fn mark_all(
    txn: &mut Txn,
    theft: &Theft,
    stage: TheftStage,
    found: &[Visited],
) -> Result<(), TxnError> {
    let mut put = |name: Name, text: String| match txn.peek(&name)? {
        Some(_) => Ok(()),
        None => txn.put(&name, Zeroizing::new(text.into_bytes())),
    };
    for Visited { secret, place, .. } in found {
        if let HeldSince::Values(values) = &secret.since
            && secret.kind.stage() == stage
        {
            for value in values {
                put(theft.mark(stage, value), String::new())?;
            }
        }
        if !place.is_empty() && secret.weight() > 0 {
            put(
                theft.places().with(place_id(place).to_string()),
                json!([secret.kind, secret.path]).to_string(),
            )?;
        }
    }
    Ok(())
}

pub(super) fn parsed<T: DeserializeOwned>(call: &Call, field: &str) -> Result<Option<T>, Refusal> {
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
        ctx.txn.store(&name("theft"), &Theft { salt, cut_offs_ms: Vec::new() })?;
        return Ok(Reply::again());
    };
    // If the tracking was closed and opened meanwhile, the earlier marks are gone.
    let mut walk = match ctx.progress::<([u8; 32], StolenWalk)>() {
        Some((salt, walk)) if salt == theft.salt => walk,
        _ => {
            let mounts = (stage != TheftStage::Tokens).then_some(u64::MAX);
            StolenWalk::new(ctx.txn, Sources { mounts, ..Sources::default() })?
        }
    };
    // A part that writes nothing would move past a secret that older state lacks.
    if !ctx.txn.is_linearizable() {
        return Ok(Reply::again_with((theft.salt, walk)));
    }
    let (found, is_last) = walk.step(ctx)?;
    mark_all(ctx.txn, &theft, stage, &found)?;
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
    let deleted =
        ctx.txn.delete_below(&name("stolen"), DELETED_AT_ONCE, ScanGuard::Row(&name("theft")))?;
    Ok(if deleted == DELETED_AT_ONCE { Reply::again_with(()) } else { Reply::none() })
}
