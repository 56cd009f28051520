//! Who has read a credential since its last change. Times are recorded some minutes after the reads.

use super::{Rotating, Rotation};
use holdfast_contract::{Context, LastRead, MountName, Refusal, ScanGuard, SecretRead};

/// Stands for tokens without an identity.
const NOBODY: &str = "tokens without identity";
/// Maximum number of consumers that one rotation or deletion forgets.
const FORGOTTEN_AT_ONCE: usize = 100;

fn reads<R: Rotating>(ctx: &Context<'_>, name: &str) -> MountName {
    let kind = format!("{}-read", R::RECORDS.folder);
    ctx.root().with(kind).with(name)
}

/// The caller's read of a credential, for the reply.
pub(crate) fn read_by<R: Rotating>(ctx: &Context<'_>, name: &str) -> SecretRead {
    let identity = ctx.caller.and_then(|caller| caller.identity.as_ref());
    let consumer = identity.map_or(NOBODY, |identity| &identity.name);
    SecretRead {
        secret: R::RECORDS.parent(ctx).with(name),
        time: reads::<R>(ctx, name).with(consumer),
        at_ms: ctx.txn.rough_stamp_ms(),
        place: None,
    }
}

/// The consumers that have not read the current credential.
pub(super) fn behind<R: Rotating>(
    ctx: &mut Context<'_>,
    name: &str,
    rotation: &Rotation,
) -> Result<Vec<String>, Refusal> {
    let reads = reads::<R>(ctx, name);
    let read = ctx.txn.read_all_below::<LastRead>(&reads, ScanGuard::PointInTime)?;
    let is_behind = |(name, read): &(String, LastRead)| {
        read.at_ms < rotation.changed_ms && !rotation.safeguards.is_canary_name(name)
    };
    let mut behind: Vec<String> =
        read.into_iter().filter(is_behind).map(|(name, _)| name).collect();
    behind.sort_unstable();
    Ok(behind)
}

/// Forgets the consumers that have not read a credential since this time.
pub(super) fn forget_old<R: Rotating>(
    ctx: &mut Context<'_>,
    name: &str,
    since_ms: u64,
) -> Result<(), Refusal> {
    let reads = reads::<R>(ctx, name);
    let all = ctx.txn.read_all_below::<LastRead>(&reads, ScanGuard::Repeated)?;
    let old = all.into_iter().filter(|(_, read)| read.at_ms < since_ms);
    for (consumer, _) in old.take(FORGOTTEN_AT_ONCE) {
        ctx.txn.delete(&reads.clone().with(consumer))?;
    }
    Ok(())
}

/// Forgets all consumers of a deleted record.
pub(crate) fn forget_all<R: Rotating>(ctx: &mut Context<'_>, name: &str) -> Result<(), Refusal> {
    let reads = reads::<R>(ctx, name);
    Ok(ctx
        .txn
        .delete_below(
            &reads,
            FORGOTTEN_AT_ONCE,
            ScanGuard::Tolerated("a time of a read stays until the mount is removed"),
        )
        .map(drop)?)
}
