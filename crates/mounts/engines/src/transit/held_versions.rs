//! The versions of transit keys that a thief could use. They are known by their material, because an imported or restored
//! version can be new here and old elsewhere.

use super::key::{KEYS, Key, Material, Version, versions};
use holdfast_contract::held_secrets::{HeldScan, HeldSecret, PAGE, StolenKind};
use holdfast_contract::{Context, Refusal, ScanGuard};

pub(super) fn list(ctx: &mut Context<'_>, scan: &mut HeldScan) -> Result<Vec<HeldSecret>, Refusal> {
    let (guard, mut next) = (ScanGuard::PointInTime, scan.cursor.clone());
    let Some((name, key)) =
        ctx.txn.read_below::<Key>(&KEYS.parent(ctx), &mut next, 1, guard)?.pop()
    else {
        scan.cursor.clear();
        return Ok(Vec::new());
    };
    let page =
        ctx.txn.read_below::<Version>(&versions(ctx, &name), &mut scan.inner, PAGE, guard)?;
    if page.len() < PAGE {
        (scan.cursor, scan.inner) = (next, Vec::new());
    }
    let mut found = Vec::new();
    for (number, version) in &page {
        let number: u32 =
            number.parse().map_err(|_| Refusal::Internal("number of a key version"))?;
        let material = match &*version.material {
            Material::Symmetric(secret) => &secret.0[..],
            Material::Pair { private, .. } => private.pkcs8_der(),
            Material::MlDsa { public, .. } => public,
            Material::Public(_) | Material::Managed { .. } => continue,
        };
        let held = |kind| {
            HeldSecret::of(kind, format!("keys/{name}"), [material])
                .note(format!("version {number}"))
        };
        if number == key.latest {
            found.push(held(StolenKind::TransitKeys).rotated_by(format!("keys/{name}/rotate")));
        } else if number >= key.min_decryption {
            found.push(held(StolenKind::TransitVersions));
        }
    }
    Ok(found)
}
