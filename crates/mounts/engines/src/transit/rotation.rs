//! New versions of keys: at creation, by request, and automatically when they are due.
//!
//! Keys with automatic rotation have an entry in the directory `rotation`, whose name begins with the time of the next
//! rotation. So the job reads nothing of the other keys.

use super::key::{self, Algorithm, Event, KEYS, Key, Material, Secret, Version, failed};
use super::managed_key;
use crate::support::new_key;
use holdfast_contract::{
    Call, Context, Job, JobFn, MountName, Refusal, Reply, RotationStatus, ScanGuard, Stored,
};
use holdfast_keys::{MlDsaKey, PrivateKey, PublicKey};
use holdfast_types::Date;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The time between runs if no key is due earlier.
const EVERY: Duration = Duration::from_secs(60 * 60);
/// Maximum number of transit keys rotated per run of the job. The rest follow a second later.
const ROTATED_AT_ONCE_MAX: usize = 50;

/// Rotates keys that are due.
pub(super) static JOBS: &[Job] =
    &[Job { name: "rotate", every: EVERY, run: JobFn::Confined(rotate_due) }];

/// An entry in the directory `rotation`.
#[derive(Serialize, Deserialize)]
struct Due;

impl Stored for Due {
    const VERSION: u8 = 1;
}

fn due_name(ctx: &Context<'_>, at_ms: u64, name: &str) -> MountName {
    ctx.root().with("rotation").with(format!("{at_ms:016x}-{name}"))
}

fn generate(ctx: &mut Context<'_>, name: &str, key: &Key) -> Result<Material, Refusal> {
    let mut random = |buffer: &mut [u8]| ctx.txn.fill_random(buffer);
    let length = match key.algorithm {
        Algorithm::Symmetric(cipher) => cipher.key_bytes(),
        Algorithm::Hmac => usize::try_from(key.key_size).unwrap_or_default(),
        Algorithm::Asymmetric(key_type) if key_type.rsa_bits().is_some() => {
            // Without the version, or each concurrent rotation would make this one generate another key.
            return Material::pair(new_key::rsa(ctx, key_type, name.to_owned())?);
        }
        Algorithm::Asymmetric(key_type) => {
            return Material::pair(PrivateKey::generate(key_type, &mut random).map_err(failed)?);
        }
        Algorithm::MlDsa(key_type) => {
            let key = MlDsaKey::generate(key_type, &mut random);
            let public = key.public_key().map_err(failed)?;
            return Ok(Material::MlDsa { key, public });
        }
        Algorithm::Managed(_) => return Err(Refusal::Internal("a managed key is not generated")),
    };
    let mut secret = Secret(vec![0; length]);
    random(&mut secret.0);
    Ok(Material::Symmetric(secret))
}

/// Adds a generated version to a key, and stores both.
pub(super) fn rotate_key(ctx: &mut Context<'_>, name: &str, key: &mut Key) -> Result<(), Refusal> {
    let material = generate(ctx, name, key)?;
    add_version(ctx, name, key, material)
}

/// Adds a version to a key, and stores both.
pub(super) fn add_version(
    ctx: &mut Context<'_>,
    name: &str,
    key: &mut Key,
    material: Material,
) -> Result<(), Refusal> {
    let mut hmac = Secret::default();
    if !matches!(key.algorithm, Algorithm::Hmac | Algorithm::Managed(_)) {
        hmac.0 = vec![0; 32];
        ctx.txn.fill_random(&mut hmac.0);
    }
    let version = Version {
        created_ms: ctx.txn.date(ctx.stamp_ms()).unix_ms(),
        material: Arc::new(material),
        hmac,
        certificate_chain: Vec::new(),
    };
    key.latest = super::lost_versions::next_number(ctx, name, key)?;
    let place = key::versions(ctx, name).with(key.latest.to_string());
    ctx.txn.store(&place, &version)?;
    schedule(ctx, name, key, version.created_ms)?;
    KEYS.store(ctx, name, key)
}

/// Schedules the next automatic rotation. The caller stores the key.
pub(super) fn schedule(
    ctx: &mut Context<'_>,
    name: &str,
    key: &mut Key,
    created_ms: u64,
) -> Result<(), Refusal> {
    unschedule(ctx, name, key)?;
    if key.auto_rotate_s > 0 {
        let from_ms =
            ctx.txn.calendar().time_ms(Date::from_unix_ms(created_ms)).min(ctx.stamp_ms());
        key.rotate_at_ms = from_ms.saturating_add(key.auto_rotate_s.saturating_mul(1000));
        let entry = due_name(ctx, key.rotate_at_ms, name);
        ctx.txn.store(&entry, &Due)?;
    }
    Ok(())
}

/// Cancels the next automatic rotation. The caller stores or deletes the key.
pub(super) fn unschedule(ctx: &mut Context<'_>, name: &str, key: &mut Key) -> Result<(), Refusal> {
    if key.rotate_at_ms > 0 {
        let entry = due_name(ctx, key.rotate_at_ms, name);
        ctx.txn.delete(&entry)?;
        key.rotate_at_ms = 0;
    }
    Ok(())
}

pub(super) fn rotate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let mut key = (*key::usable(ctx, name)?).clone();
    if key.imported && !key.allow_rotation {
        let text = "the key was imported without allow_rotation; import a new version instead";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    key.imported = false;
    if let Algorithm::Managed(kind) = key.algorithm {
        let next = managed_key::version(ctx, &call.fields)?;
        if next.public().map(PublicKey::key_type) != Some(kind) {
            let what = "must have the same type as the other versions";
            return Err(Refusal::field("managed_key_name", what));
        }
        add_version(ctx, name, &mut key, next)?;
    } else {
        rotate_key(ctx, name, &mut key)?;
    }
    super::manage::describe(ctx, name, &key, &[])
}

/// The job: rotates keys that are due, and returns the time until the next one.
fn rotate_due(ctx: &mut Context<'_>) -> Result<Option<Duration>, Refusal> {
    let directory = ctx.root().with("rotation");
    let now_ms = ctx.now_ms();
    // Sorted by time.
    for (count, entry) in ctx.txn.list(&directory, ScanGuard::Repeated)?.into_iter().enumerate() {
        let parts = entry
            .component
            .split_once('-')
            .and_then(|(at, name)| Some((u64::from_str_radix(at, 16).ok()?, name)));
        let (at_ms, name) = parts.ok_or(Refusal::Internal("invalid entry for a rotation"))?;
        if at_ms > now_ms {
            return Ok(Some(Duration::from_millis(at_ms - now_ms).min(EVERY)));
        }
        if count == ROTATED_AT_ONCE_MAX {
            return Ok(Some(Duration::from_secs(1)));
        }
        let found = KEYS.load(ctx, name)?.filter(|key| key.rotate_at_ms == at_ms);
        let Some(found) = found else {
            ctx.txn.delete(&directory.clone().with(&entry.component))?;
            continue;
        };
        let mut key = (*found).clone();
        if key.soft_deleted || key.imported && !key.allow_rotation {
            schedule(ctx, name, &mut key, ctx.txn.date(now_ms).unix_ms())?;
            KEYS.store(ctx, name, &key)?;
            continue;
        }
        let slow =
            matches!(key.algorithm, Algorithm::Asymmetric(kind) if kind.rsa_bits().is_some());
        if slow && count > 0 {
            // It takes up to seconds, during which the others could change. So it gets a transaction of its own.
            return Ok(Some(Duration::from_secs(1)));
        }
        key.imported = false;
        rotate_key(ctx, name, &mut key)?;
        if slow {
            return Ok(Some(Duration::from_secs(1)));
        }
    }
    Ok(None)
}

/// The keys with automatic rotation.
pub(super) fn list(ctx: &mut Context<'_>) -> Result<Vec<RotationStatus>, Refusal> {
    let directory = ctx.root().with("rotation");
    let mut shown = Vec::new();
    for entry in ctx.txn.list(&directory, ScanGuard::PointInTime)? {
        let Some((_, name)) = entry.component.split_once('-') else {
            continue;
        };
        let Some(key) = ctx.unverified(|ctx| KEYS.load(ctx, name))? else {
            continue;
        };
        let changed_ms = key.rotate_at_ms.saturating_sub(key.auto_rotate_s * 1000);
        shown.push(RotationStatus {
            read_path: format!("keys/{name}"),
            rotate_path: format!("keys/{name}/rotate"),
            state: "ok",
            changed_ms,
            valid_since_ms: changed_ms,
            next_ms: key.rotate_at_ms,
            error: String::new(),
            schedule_warning: None,
            behind: Vec::new(),
        });
    }
    Ok(shown)
}

/// What happened now to the latest version of a key.
pub(super) fn event(ctx: &Context<'_>, key: &Key) -> Event {
    Event { at_ms: ctx.txn.date(ctx.stamp_ms()).unix_ms(), version: key.latest }
}
