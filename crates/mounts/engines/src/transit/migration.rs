//! Imports for `holdfast migrate`: keys, whether exportable or not, the wrapping key and the mount's settings.
//!
//! Settings and versions are described as in a backup. Each version is imported by itself, before its key, so a key can
//! have any number of them.

use super::key::{self, Algorithm, KEYS, Version, check_name};
use super::{backup, certificates, key_import, manage, rotation};
use data_encoding::BASE64;
use holdfast_contract::{Context, Import, MountName, Refusal, described};
use holdfast_keys::{KeyType, PublicKey};
use serde::Deserialize;
use serde_json::{Value as Json, json};

/// Maximum number of versions whose presence the import of a transit key checks, from the latest.
const CHECKED_MAX: usize = 100;

pub(super) static IMPORTS: &[Import] = &[
    manage::IMPORT,
    Import { name: "key", state: key_state, put: put_key, remove: remove_key },
    Import {
        name: "version",
        state: |ctx, key| {
            let (_, _, place) = version_name(ctx, key)?;
            version_state(ctx, &place)
        },
        put: put_version,
        remove: remove_version,
    },
    Import {
        name: "wrapping",
        state: |ctx, _| {
            let place = key_import::wrapping_name(ctx);
            version_state(ctx, &place)
        },
        put: put_wrapping,
        remove: |ctx, _| {
            let place = key_import::wrapping_name(ctx);
            Ok(ctx.txn.delete(&place)?)
        },
    },
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DescribedKey {
    /// The `policy` of a backup, without `keys`.
    policy: Json,
    /// See [`key::Key::convergent_2_until`].
    convergent_2_until: u32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DescribedVersion {
    /// The type of the key, as the API names it.
    r#type: String,
    /// A member of `keys` in a backup. As text, because audit records hash text but not numbers, and the parts of RSA
    /// and ECDSA keys are numbers.
    entry: String,
}

/// Without the time of the last backup, which changes nothing that a client would miss.
fn key_state(ctx: &mut Context<'_>, name: &str) -> Result<Option<Json>, Refusal> {
    Ok(KEYS.load(ctx, name)?.map(|key| {
        json!([
            key.algorithm.name(),
            [key.derived, key.convergent, key.exportable, key.allow_backup],
            [key.deletion_allowed, key.soft_deleted, key.imported, key.allow_rotation],
            [key.latest, key.min_available, key.min_decryption, key.min_encryption],
            key.auto_rotate_s,
            key.rotate_at_ms,
            key.restore.map(|event| event.at_ms),
        ])
    }))
}

fn put_key(ctx: &mut Context<'_>, name: &str, data: &Json) -> Result<(), Refusal> {
    check_name(name)?;
    let given: DescribedKey = described(data)?;
    let mut key = backup::settings(&given.policy)?;
    key.restore = backup::read_event(&given.policy["restore_info"]);
    key.convergent_2_until = given.convergent_2_until;
    let highest = if key.convergent { key.latest } else { 0 };
    if key.convergent_2_until > highest {
        let what = "must be 0, or a version of a convergent key";
        return Err(Refusal::field("convergent_2_until", what));
    }
    for number in (key.oldest..=key.latest).rev().take(CHECKED_MAX) {
        if !ctx.txn.contains(&place(ctx, name, number))? {
            let text = format!("version {number} has not been imported");
            return Err(Refusal::Invalid(text));
        }
    }
    if let Some(old) = KEYS.load(ctx, name)? {
        let mut old = (*old).clone();
        rotation::unschedule(ctx, name, &mut old)?;
        for number in (key.latest..=old.latest).skip(1) {
            ctx.txn.delete(&place(ctx, name, number))?;
        }
        // What does not fit into the transaction is left to the next trim.
        if !manage::delete_versions(ctx, name, &mut old, key.oldest)? {
            key.oldest = old.oldest;
        }
    }
    let latest = key::version(ctx, name, key.latest)?;
    rotation::schedule(ctx, name, &mut key, latest.created_ms)?;
    KEYS.store(ctx, name, &key)
}

/// Older versions than those that fit into the transaction are removed by their own import.
fn remove_key(ctx: &mut Context<'_>, name: &str) -> Result<(), Refusal> {
    let Some(key) = KEYS.load(ctx, name)? else {
        return Ok(());
    };
    let mut key = (*key).clone();
    let end = key.latest.saturating_add(1);
    key.oldest = key.oldest.max(end.saturating_sub(manage::DELETED_AT_ONCE_MAX));
    manage::delete_versions(ctx, name, &mut key, end)?;
    rotation::unschedule(ctx, name, &mut key)?;
    KEYS.delete(ctx, name)
}

fn place(ctx: &Context<'_>, name: &str, number: u32) -> MountName {
    key::versions(ctx, name).with(number.to_string())
}

/// Splits `NAME/NUMBER`, and returns the name of the record too.
fn version_name<'a>(ctx: &Context<'_>, key: &'a str) -> Result<(&'a str, u32, MountName), Refusal> {
    let wrong = || Refusal::field("key", "must be NAME/VERSION");
    let (name, number) = key.rsplit_once('/').ok_or_else(wrong)?;
    check_name(name)?;
    let number = number.parse::<u32>().ok().filter(|number| *number > 0).ok_or_else(wrong)?;
    Ok((name, number, place(ctx, name, number)))
}

fn version_state(ctx: &mut Context<'_>, place: &MountName) -> Result<Option<Json>, Refusal> {
    Ok(ctx.txn.load::<Version>(place)?.map(|version| {
        json!([
            version.created_ms,
            version.material.public().map(PublicKey::spki_pem),
            version.material.private().is_some(),
            certificates::chain(&version),
        ])
    }))
}

fn read_version(ctx: &Context<'_>, data: &Json) -> Result<Version, Refusal> {
    let given: DescribedVersion = described(data)?;
    let algorithm = Algorithm::parse(&given.r#type, "")
        .ok_or_else(|| Refusal::field("type", "is not a type of key"))?;
    let wrong = || {
        let what = format!("is not a valid key of type {}", algorithm.name());
        Refusal::field("entry", &what)
    };
    let mut entry = Json::Object(serde_json::from_str(&given.entry).map_err(|_| wrong())?);
    // The oldest versions have no HMAC key, and their encryption key must not take its place.
    if entry["hmac_key"].is_null() {
        let mut hmac = [0; 32];
        ctx.txn.fill_random(&mut hmac);
        entry["hmac_key"] = BASE64.encode(&hmac).into();
    }
    backup::read_version(algorithm, &entry).map_err(|_| wrong())
}

fn put_version(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let (name, _, place) = version_name(ctx, key)?;
    let version = read_version(ctx, data)?;
    ctx.txn.store(&place, &version)?;
    match KEYS.load(ctx, name)? {
        Some(key) => KEYS.store(ctx, name, &key),
        None => Ok(()),
    }
}

/// A version that its key still has stays: either a client has changed the key, or the key's import deletes it.
fn remove_version(ctx: &mut Context<'_>, key: &str) -> Result<(), Refusal> {
    let (name, number, place) = version_name(ctx, key)?;
    let key = KEYS.load(ctx, name)?;
    if key.is_none_or(|key| !(key.oldest..=key.latest).contains(&number)) {
        ctx.txn.delete(&place)?;
    }
    Ok(())
}

fn put_wrapping(ctx: &mut Context<'_>, _: &str, data: &Json) -> Result<(), Refusal> {
    let version = read_version(ctx, data)?;
    let private = version.material.private();
    if private.is_none_or(|private| private.key_type() != KeyType::Rsa4096) {
        return Err(Refusal::field("entry", "must be a private RSA-4096 key"));
    }
    let place = key_import::wrapping_name(ctx);
    Ok(ctx.txn.store(&place, &version)?)
}
