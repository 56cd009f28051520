//! Converts records to JSON for responses.

use super::authors::Author;
use super::record::{Deletion, SecretRecord, VersionRecord};
use crate::support::object;
use holdfast_contract::{Calendar, Object};
use holdfast_types::{format_go_duration, rfc3339_sortable};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// The metadata of a version, as in responses to reads and writes of data.
pub(super) fn version(
    calendar: &Calendar,
    secret: &SecretRecord,
    number: u64,
    version: &VersionRecord,
) -> Object {
    object::of([
        ("created_time", rfc3339_sortable(calendar.date(version.created_ms)).into()),
        ("custom_metadata", custom_metadata(secret)),
        ("deletion_time", deletion_time(calendar, version.deletion).into()),
        ("destroyed", version.destroyed.into()),
        ("version", number.into()),
    ])
}

/// The metadata of a secret with all versions.
pub(super) fn metadata(calendar: &Calendar, secret: &SecretRecord) -> Json {
    let authors = secret.authors.as_ref();
    let versions: Object = secret
        .versions()
        .map(|(number, version)| {
            let shown = json!({
                "created_time": rfc3339_sortable(calendar.date(version.created_ms)),
                "deletion_time": deletion_time(calendar, version.deletion),
                "destroyed": version.destroyed,
                "created_by": authors.and_then(|all| all.creator(number)).map(Author::shown),
                "deleted_by": authors.and_then(|all| all.deleter(number)).map(Author::shown),
            });
            (number.to_string(), shown)
        })
        .collect();
    json!({
        "cas_required": secret.cas_required,
        "created_time": rfc3339_sortable(calendar.date(secret.created_ms)),
        "current_metadata_version": secret.metadata_version,
        "current_version": secret.current,
        "custom_metadata": custom_metadata(secret),
        "delete_version_after": duration(secret.delete_after_ns),
        "last_updated_by": authors.and_then(|all| all.last.as_ref()).map(Author::shown),
        "max_versions": secret.max_versions,
        "metadata_cas_required": secret.metadata_cas_required,
        "oldest_version": secret.oldest,
        "updated_time": rfc3339_sortable(calendar.date(secret.updated_ms)),
        "versions": versions,
    })
}

/// Formats nanoseconds as a Go duration.
pub fn duration(nanos: u64) -> String {
    format_go_duration(Duration::from_nanos(nanos))
}

fn deletion_time(calendar: &Calendar, deletion: Deletion) -> String {
    deletion.shown_ms().map(|ms| rfc3339_sortable(calendar.date(ms))).unwrap_or_default()
}

pub fn custom_metadata(secret: &SecretRecord) -> Json {
    if secret.custom_metadata.is_empty() {
        return Json::Null;
    }
    let pairs = secret.custom_metadata.iter();
    Json::Object(pairs.map(|(key, value)| (key.clone(), Json::from(value.as_str()))).collect())
}
