//! Keys of the type `managed_key`: the private keys are in hardware security modules. Each version is a managed key.
//!
//! Encrypting and verifying needs only the public key.

use super::key::{Algorithm, Key, Material};
use super::work::{Results, item};
use crate::support::managed_keys::{self, MANAGED_KEY_NAME, ManagedKeyHandle};
use holdfast_contract::{Context, Fields, Refusal};
use holdfast_keys::ModuleTask;
use std::sync::Arc;
use zeroize::Zeroizing;

pub(super) const TYPE: &str = "managed_key";

/// Refuses what such a key cannot do, because nobody can copy it.
pub(super) fn check_settings(fields: &Fields) -> Result<(), Refusal> {
    let flags = ["derived", "convergent_encryption", "exportable", "allow_plaintext_backup"];
    for name in flags {
        if fields.boolean(name) == Some(true) {
            let what = "is not possible, because the key stays in a hardware security module";
            return Err(Refusal::field(name, what));
        }
    }
    if fields.duration("auto_rotate_period").is_some_and(|period| !period.is_zero()) {
        let what = "is not possible, because each version needs another managed key";
        return Err(Refusal::field("auto_rotate_period", what));
    }
    Ok(())
}

/// The key that a request describes, without versions, and its first version; `None` if it has another type.
pub(super) fn requested(
    ctx: &mut Context<'_>,
    fields: &Fields,
) -> Result<Option<(Key, Material)>, Refusal> {
    let is_managed = |kind: &str| kind.eq_ignore_ascii_case(TYPE);
    if !fields.text("type").is_some_and(is_managed) {
        return Ok(None);
    }
    check_settings(fields)?;
    let material = version(ctx, fields)?;
    let public = material.public().ok_or(Refusal::Internal("no public key"))?;
    let key = Key::new(Algorithm::Managed(public.key_type()));
    Ok(Some((key, material)))
}

/// The version that a request names.
pub(super) fn version(ctx: &mut Context<'_>, fields: &Fields) -> Result<Material, Refusal> {
    let field = MANAGED_KEY_NAME.name;
    let name = fields
        .text(field)
        .filter(|name| !name.is_empty())
        .ok_or_else(|| Refusal::field(field, "is required"))?;
    let found = managed_keys::find(ctx, name)?;
    Ok(Material::Managed { name: name.to_owned(), public: found.public, oaep: found.oaep })
}

/// The managed key of a version, if the mount may use it.
pub(super) fn of(ctx: &mut Context<'_>, material: &Material) -> Result<ManagedKeyHandle, Refusal> {
    match material {
        Material::Managed { name, public, .. } => managed_keys::find_same(ctx, name, public),
        _ => Err(Refusal::Internal("not a managed key")),
    }
}

/// Lets modules do the tasks of a request. Items with errors keep them.
pub(super) fn run<T>(
    ctx: &mut Context<'_>,
    items: &Results<T>,
    mut task: impl FnMut(&mut Context<'_>, &T) -> Result<(String, ModuleTask), Refusal>,
) -> Result<Arc<Results<Zeroizing<Vec<u8>>>>, Refusal> {
    let mut tasks = Vec::with_capacity(items.len());
    for one in items {
        tasks.push(match one {
            Ok(one) => item(task(ctx, one))?,
            Err(why) => Err(why.clone()),
        });
    }
    ctx.host().use_managed_keys(tasks)
}
