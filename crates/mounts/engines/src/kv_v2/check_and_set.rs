//! Check-and-set: a write succeeds only if the current version is the expected one.
//!
//! Clients match on the error texts, so they must not change.

use super::config::MountConfig;
use super::record::SecretRecord;
use holdfast_contract::{Call, Refusal};
use serde_json::Value as Json;

fn refuse(text: &str) -> Refusal {
    Refusal::Invalid(text.to_owned())
}

/// Checks `options.cas` of a write against the secret's current version.
pub(super) fn check(
    call: &Call,
    config: &MountConfig,
    secret: &SecretRecord,
) -> Result<(), Refusal> {
    let requested = call.fields.json("options").and_then(|options| options.get("cas"));
    match requested {
        Some(requested) => {
            // Null is an error and does not count as missing: it is probably a client's mistake that must not overwrite
            // data.
            let requested =
                whole(requested).ok_or_else(|| refuse("error parsing check-and-set parameter"))?;
            if u64::try_from(requested) == Ok(secret.current) {
                return Ok(());
            }
            Err(refuse("check-and-set parameter did not match the current version"))
        }
        None if config.cas_required() || secret.cas_required => {
            Err(refuse("check-and-set parameter required for this call"))
        }
        None => Ok(()),
    }
}

/// Checks `metadata_cas` of a metadata change. `secret` is `None` for a new secret.
pub(super) fn check_metadata(
    call: &Call,
    config: &MountConfig,
    secret: Option<&SecretRecord>,
) -> Result<(), Refusal> {
    let required =
        config.metadata_cas_required() || secret.is_some_and(|secret| secret.metadata_cas_required);
    match (call.fields.integer("metadata_cas"), secret) {
        (None, _) if required => {
            Err(refuse("metadata check-and-set parameter required for this call"))
        }
        (Some(requested), None) if requested != 0 => {
            Err(refuse("metadata_cas must be 0 when creating new metadata"))
        }
        (Some(requested), Some(secret))
            if u64::try_from(requested) != Ok(secret.metadata_version) =>
        {
            Err(refuse("metadata check-and-set parameter does not match the current version"))
        }
        _ => Ok(()),
    }
}

fn whole(value: &Json) -> Option<i64> {
    match value {
        Json::Number(number) => number.as_i64(),
        Json::String(text) => text.trim().parse().ok(),
        _ => None,
    }
}
