//! Describes changes to subscribers, from the records that a transaction wrote.

use super::record::{SecretRecord, WrittenBy};
use super::response;
use crate::kv_v1;
use holdfast_contract::{Calendar, Events, MountChange, MountEvent, Object, RecordChange};

pub(super) static EVENTS: Events = Events {
    prefix: "kv-v2",
    operations: &[
        "config-write",
        "data-write",
        "data-patch",
        "data-delete",
        "delete",
        "undelete",
        "destroy",
        "metadata-write",
        "metadata-patch",
        "metadata-delete",
    ],
    describe,
    response: response_to,
};

/// Writes of data return the metadata of the new version.
fn response_to(calendar: &Calendar, changed: &[MountChange<'_>]) -> Option<Object> {
    let record = changed.iter().find(|record| is_secret(record))?;
    let secret = record.value::<SecretRecord>()?;
    let adds_version = matches!(secret.written_by, WrittenBy::DataWrite | WrittenBy::DataPatch);
    let added = secret.version(secret.current).filter(|_| adds_version)?;
    Some(response::version(calendar, &secret, secret.current, added))
}

fn describe(changed: &[MountChange<'_>]) -> Vec<MountEvent> {
    let described = |record: &MountChange<'_>| match record.path().split_first()? {
        (first, []) if first == "config" => Some(MountEvent {
            operation: "config-write",
            path: "config".to_owned(),
            data_path: "config".to_owned(),
            secret: String::new(),
            metadata: Vec::new(),
        }),
        (first, path) if first == "meta" && !path.is_empty() => {
            Some(of_secret(changed, record, &path.join("/")))
        }
        // An inherited secret that is deleted has no record of its own.
        (first, path) if first == kv_v1::OBJECTS && !has_record(changed, path) => {
            let is_deleted = record.change() == RecordChange::Deleted;
            is_deleted.then(|| of_secret(changed, record, &path.join("/")))
        }
        _ => None,
    };
    changed.iter().filter_map(described).collect()
}

fn is_secret(record: &MountChange<'_>) -> bool {
    let first = record.path().first();
    first.is_some_and(|first| first == "meta")
}

fn has_record(changed: &[MountChange<'_>], path: &[String]) -> bool {
    let mut secrets = changed.iter().filter(|record| is_secret(record));
    secrets.any(|record| record.path().get(1..) == Some(path))
}

fn of_secret(changed: &[MountChange<'_>], record: &MountChange<'_>, path: &str) -> MountEvent {
    let secret = record.value::<SecretRecord>();
    let written_by = secret.as_ref().map(|secret| secret.written_by);
    let (operation, route) = match written_by.unwrap_or_default() {
        _ if record.change() == RecordChange::Deleted => ("metadata-delete", "metadata"),
        WrittenBy::DataWrite => ("data-write", "data"),
        WrittenBy::DataPatch => ("data-patch", "data"),
        WrittenBy::DataDelete => ("data-delete", "data"),
        WrittenBy::Delete => ("delete", "delete"),
        WrittenBy::Undelete => ("undelete", "undelete"),
        WrittenBy::Destroy => ("destroy", "destroy"),
        WrittenBy::MetadataWrite => ("metadata-write", "metadata"),
        WrittenBy::MetadataPatch => ("metadata-patch", "metadata"),
        // Imported, written by an earlier release, or encrypted with a key that was erased since.
        WrittenBy::Unknown if has_new_version(changed, path) => ("data-write", "data"),
        WrittenBy::Unknown => ("metadata-write", "metadata"),
    };
    let version = |secret: &SecretRecord| {
        vec![
            ("current_version", secret.current.to_string()),
            ("oldest_version", secret.oldest.to_string()),
        ]
    };
    MountEvent {
        operation,
        path: format!("{route}/{path}"),
        data_path: format!("data/{path}"),
        secret: path.to_owned(),
        metadata: secret.as_ref().map(version).unwrap_or_default(),
    }
}

fn has_new_version(changed: &[MountChange<'_>], path: &str) -> bool {
    changed.iter().any(|record| {
        let is_value = matches!(record.path(), [data, of, _] if data == "data" && of == path);
        is_value && record.change() == RecordChange::Created
    })
}
