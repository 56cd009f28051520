//! Reads and changes a secret's metadata, and deletes a secret with all versions.

use super::config::{MountConfig, nanos, requested_max_versions};
use super::record::{REMOVED_AT_ONCE_MAX, SecretRecord, WrittenBy};
use super::{check_and_set, custom_metadata, data, names, response, rotation, v1_secrets};
use crate::support::secret_path::{readable, writable};
use holdfast_contract::{Call, Context, LastRead, Operation, Refusal, Reply};
use holdfast_types::parse_duration;
use holdfast_types::rfc3339_sortable;
use serde_json::Value as Json;

/// A key of custom metadata, with a duration such as `90d`.
const MAX_AGE: &str = "max_age";

/// The fields that change metadata. A call without any of them has no effect.
const SETTINGS: [&str; 5] = [
    "max_versions",
    "cas_required",
    "delete_version_after",
    "custom_metadata",
    "metadata_cas_required",
];

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let path = readable(call)?;
    let shown = show(ctx, path)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(shown))
}

/// All metadata of a secret, if it exists.
pub(super) fn show(ctx: &mut Context<'_>, path: &str) -> Result<Option<Json>, Refusal> {
    let Some(secret) = names::load(ctx, path)? else {
        return Ok(None);
    };
    let last_read = ctx.txn.load::<LastRead>(&names::last_read(ctx, path))?;
    let mut shown = response::metadata(ctx.txn.calendar(), &secret);
    // Up to five minutes old: the pipeline writes the times of many reads together.
    if let Some(last_read) = last_read {
        shown["last_read_time"] = rfc3339_sortable(ctx.txn.date(last_read.at_ms)).into();
    }
    if let Some(time_ms) = change_by_ms(&secret) {
        shown["change_by"] = rfc3339_sortable(ctx.txn.date(time_ms)).into();
    }
    Ok(Some(shown))
}

/// When the value reaches its maximum age, which people set as custom metadata.
pub(super) fn change_by_ms(secret: &SecretRecord) -> Option<u64> {
    let (_, max_age) = secret.custom_metadata.iter().find(|(key, _)| key == MAX_AGE)?;
    let max_age = parse_duration(max_age).ok().filter(|max| !max.is_zero())?;
    let (_, current) = secret.versions().find(|(number, _)| *number == secret.current)?;
    let max_ms = u64::try_from(max_age.as_millis()).ok()?;
    (!current.destroyed).then(|| current.created_ms.saturating_add(max_ms))
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let path = writable(call)?;
    if !SETTINGS.iter().any(|name| call.fields.has(name)) {
        return Ok(Reply::none());
    }
    let config = MountConfig::load(ctx)?;
    let known = names::load(ctx, path)?;
    check_and_set::check_metadata(call, &config, known.as_deref())?;
    let mut secret =
        known.map_or_else(|| SecretRecord::new(ctx.stamp_ms()), |known| (*known).clone());
    custom_metadata::replace(&mut secret, call)?;
    finish(ctx, call, path, &config, secret)
}

pub(super) fn patch(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let path = writable(call)?;
    let known = names::load(ctx, path)?.ok_or(Refusal::NotFound)?;
    if !SETTINGS.iter().any(|name| call.fields.has(name)) {
        return Ok(Reply::none());
    }
    let config = MountConfig::load(ctx)?;
    check_and_set::check_metadata(call, &config, Some(&known))?;
    let mut secret = (*known).clone();
    custom_metadata::merge(&mut secret, call)?;
    finish(ctx, call, path, &config, secret)
}

/// Applies the settings that POST and PATCH treat in the same way, and writes the record.
fn finish(
    ctx: &mut Context<'_>,
    call: &Call,
    path: &str,
    config: &MountConfig,
    mut secret: SecretRecord,
) -> Result<Reply, Refusal> {
    let mut reply = Reply::none();
    let overridden = |name| {
        format!(
            "\"{name}\" set to false, but is mandated by backend config. This value will be ignored."
        )
    };
    if let Some(requested) = requested_max_versions(call)? {
        secret.max_versions = requested;
    }
    if let Some(requested) = call.fields.boolean("cas_required") {
        secret.cas_required = requested;
        if !requested && config.cas_required() {
            reply = reply.warn(overridden("cas_required"));
        }
    }
    if let Some(requested) = call.fields.boolean("metadata_cas_required") {
        secret.metadata_cas_required = requested;
        if !requested && config.metadata_cas_required() {
            reply = reply.warn(overridden("metadata_cas_required"));
        }
    }
    if let Some(requested) = call.fields.duration("delete_version_after") {
        secret.delete_after_ns = nanos(requested);
        if config.deletes_before(secret.delete_after_ns) {
            reply = reply.warn(
                "\"delete_version_after\" is longer than the mount's setting, which applies.",
            );
        }
    }
    let is_unclear =
        |(key, value): &(String, String)| key == MAX_AGE && parse_duration(value).is_err();
    if secret.custom_metadata.iter().any(is_unclear) {
        reply = reply.warn("the custom metadata \"max_age\" is not a duration such as 90d, so this secret will never be overdue");
    }
    secret.metadata_version += 1;
    secret.written_by = match call.operation {
        Operation::Patch => WrittenBy::MetadataPatch,
        _ => WrittenBy::MetadataWrite,
    };
    names::store(ctx, path, &secret)?;
    Ok(reply)
}

/// Permanently deletes a secret with all versions. If they do not fit into one transaction, the
/// oldest ones are destroyed first.
pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let path = writable(call)?;
    let Some(secret) = names::load(ctx, path)? else {
        return Ok(Reply::none());
    };
    let mut numbers: Vec<u64> = secret.with_value().collect();
    let has_more = numbers.len() > REMOVED_AT_ONCE_MAX;
    numbers.truncate(REMOVED_AT_ONCE_MAX);
    for number in &numbers {
        let name = names::value(ctx, path, *number);
        ctx.txn.delete(&name)?;
    }
    if has_more {
        let mut secret = (*secret).clone();
        for number in numbers {
            if let Some(version) = secret.version_mut(number) {
                version.destroyed = true;
            }
        }
        secret.written_by = WrittenBy::Destroy;
        names::store(ctx, path, &secret)?;
        return Ok(Reply::again());
    }
    if let Some(name) = v1_secrets::find(ctx, path)? {
        ctx.txn.delete(&name)?;
    }
    for name in [names::record(ctx, path), names::last_read(ctx, path)] {
        ctx.txn.delete(&name)?;
    }
    rotation::forget(ctx, call)?;
    data::deleted(ctx, call, path)
}
