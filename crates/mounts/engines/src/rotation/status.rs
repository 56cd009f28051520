//! The state of all rotated credentials of a mount, for `sys/rotations`.

use super::{Rotating, Rotation, Stage, consumers};
use holdfast_contract::held_secrets::{HeldScan, HeldSecret, StolenKind};
use holdfast_contract::{Context, Refusal, RotationStatus, ScanGuard};

/// The state of each credential of one kind of record, by name.
pub(crate) fn list<R: Rotating>(ctx: &mut Context<'_>) -> Result<Vec<RotationStatus>, Refusal> {
    let all = R::RECORDS.parent(ctx);
    let mut found = Vec::new();
    // A transaction cannot verify the reads of so many records, and a list does not need it.
    let mut records = ctx.txn.read_all_below::<R>(&all, ScanGuard::PointInTime)?;
    records.sort_by(|one, other| one.0.cmp(&other.0));
    for (name, record) in &records {
        let rotation = record.rotation();
        let state = match rotation.stage {
            _ if rotation.failures > 0 => "failing",
            Stage::Idle if !rotation.is_outdated(ctx) => "ok",
            Stage::Trial if rotation.has_trial(ctx) => "canary",
            Stage::Idle | Stage::Chosen | Stage::Trial | Stage::Undone => "changing",
        };
        found.push(RotationStatus {
            read_path: format!("{}{name}", R::READ),
            rotate_path: format!("{}{name}", R::ROTATE),
            state,
            changed_ms: rotation.changed_ms,
            valid_since_ms: valid_since_ms(rotation),
            next_ms: rotation.next_ms(ctx),
            error: rotation.error.clone(),
            schedule_warning: rotation.schedule.warning(),
            behind: consumers::behind::<R>(ctx, name, rotation)?,
        });
    }
    Ok(found)
}

/// See [`holdfast_contract::held_secrets::ListHeld`].
pub(crate) fn held<R: Rotating>(
    ctx: &mut Context<'_>,
    scan: &mut HeldScan,
) -> Result<Vec<HeldSecret>, Refusal> {
    scan.describe(ctx, R::RECORDS.folder, |name, record: &R| {
        let since_ms = valid_since_ms(record.rotation());
        HeldSecret::since(StolenKind::StaticRoles, format!("{}{name}", R::READ), since_ms)
            .rotated_by(format!("{}{name}", R::ROTATE))
    })
}

/// Since when clients could read the oldest credential that is still valid.
const fn valid_since_ms(rotation: &Rotation) -> u64 {
    let (before_ms, offered_ms) = (rotation.changed_before_ms, rotation.offered_ms);
    if rotation.ends_ms > 0 {
        before_ms
    } else if before_ms < offered_ms && offered_ms < rotation.changed_ms {
        // The canary got it before the others.
        offered_ms
    } else {
        rotation.changed_ms
    }
}
