//! Reads, writes and erases a secret with all its versions, in either version of KV.

use super::Place;
use holdfast_contract::{Context, LastRead, MountName, Object, Refusal, SysContext};
use holdfast_engines::kv_v1;
use holdfast_engines::kv_v2::authors::{Action, Author};
use holdfast_engines::kv_v2::record::{
    Deletion, MAX_VERSIONS_DEFAULT, SecretRecord, VersionRecord, WrittenBy,
};
use holdfast_engines::kv_v2::{names, response, v1_secrets};
use holdfast_types::limits::{RECORD_PLAINTEXT_BYTES_MAX, TXN_BYTES_MAX, TXN_WRITES_MAX};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum number of versions, without destroyed ones, of a KV secret that is moved or copied.
const HISTORY_VERSIONS_MAX: usize = 1_500;
/// Maximum size in bytes of all versions of a KV secret that is moved or copied.
const HISTORY_BYTES_MAX: usize = 5 * 1024 * 1024;
/// What the encryption adds to a value and to its two names, at most.
const OVERHEAD_BYTES: usize = 512;

const _: () = assert!(
    2 * HISTORY_VERSIONS_MAX + 1_000 <= TXN_WRITES_MAX
        && HISTORY_BYTES_MAX + 2 * RECORD_PLAINTEXT_BYTES_MAX <= TXN_BYTES_MAX / 8 * 7,
    "moving a secret must fit into a transaction"
);

/// A secret with its values.
///
/// Has no `Debug`, because it contains them.
pub(super) struct History {
    pub(super) record: SecretRecord,
    /// The JSON text of each version that is not destroyed, oldest first.
    pub(super) values: Vec<Zeroizing<Vec<u8>>>,
}

/// The metadata of a secret. One of KV v1 gets that of a first version which the caller writes now.
pub(super) fn record(
    ctx: &mut SysContext<'_>,
    place: &Place,
) -> Result<Option<SecretRecord>, Refusal> {
    if place.is_versioned() {
        let found = names::load(&mut ctx.confined_to(&place.mount), &place.path)?;
        return Ok(found.map(Arc::unwrap_or_clone));
    }
    if !place.exists(ctx)? {
        return Ok(None);
    }
    let mut record = SecretRecord::new(ctx.stamp_ms());
    record.add(record.created_ms, Deletion::Never, MAX_VERSIONS_DEFAULT);
    record.note_creator(Author::of(&ctx.confined(), Action::Create)?);
    Ok(Some(record))
}

fn too_large() -> Refusal {
    let text = format!(
        "the history must fit into one transaction, with at most {HISTORY_VERSIONS_MAX} versions and {} MiB; destroy old versions, or copy the secret with without_history",
        HISTORY_BYTES_MAX >> 20
    );
    Refusal::field("from", &text)
}

pub(super) fn check_count(record: &SecretRecord) -> Result<(), Refusal> {
    if record.with_value().count() > HISTORY_VERSIONS_MAX {
        return Err(too_large());
    }
    Ok(())
}

/// Refuses a move without history that would erase older values and leave no readable one.
pub(super) fn check_value_remains(record: &SecretRecord, now_ms: u64) -> Result<(), Refusal> {
    let current = record.version(record.current);
    if current.is_some_and(|current| current.is_readable(now_ms))
        || record.with_value().all(|number| number == record.current)
    {
        return Ok(());
    }
    let text = "has no current value, and without_history would erase the older versions; undelete it, roll it back, or move it with its history";
    Err(Refusal::field("from", text))
}

/// The name of an existing value. The context is that of the secret's mount.
fn value_name(ctx: &mut Context<'_>, place: &Place, number: u64) -> Result<MountName, Refusal> {
    if !place.is_versioned() {
        return Ok(kv_v1::name(ctx.root(), &place.path));
    }
    let inherited = v1_secrets::find(ctx, &place.path)?;
    Ok(inherited.unwrap_or_else(|| names::value(ctx, &place.path, number)))
}

impl History {
    /// Reads the values of the versions in `record`. `path_bytes` is the length of both paths.
    pub(super) fn load(
        ctx: &mut SysContext<'_>,
        place: &Place,
        record: SecretRecord,
        path_bytes: usize,
    ) -> Result<Self, Refusal> {
        check_count(&record)?;
        let ctx = &mut ctx.confined_to(&place.mount);
        let (mut values, mut bytes) = (Vec::new(), 0);
        for number in record.with_value() {
            let name = value_name(ctx, place, number)?;
            let value =
                ctx.txn.get(&name)?.ok_or(Refusal::Internal("version of a secret has no value"))?;
            bytes += value.len() + path_bytes + OVERHEAD_BYTES;
            if bytes > HISTORY_BYTES_MAX {
                return Err(too_large());
            }
            values.push(value);
        }
        Ok(Self { record, values })
    }

    /// KV v1 cannot mark a value as deleted.
    pub(super) fn check_current(&self, now_ms: u64) -> Result<(), Refusal> {
        let current = self.record.version(self.record.current);
        if current.is_some_and(|current| current.is_readable(now_ms)) {
            return Ok(());
        }
        let text = "has no current value, which KV version 1 needs; undelete it or write one";
        Err(Refusal::field("from", text))
    }

    /// The body of a write of the metadata, without the settings that have their defaults.
    pub(super) fn settings(&self) -> Object {
        let record = &self.record;
        let mut body = Object::new();
        if record.max_versions != 0 {
            body.insert("max_versions".to_owned(), record.max_versions.into());
        }
        if record.cas_required {
            body.insert("cas_required".to_owned(), true.into());
        }
        if record.metadata_cas_required {
            body.insert("metadata_cas_required".to_owned(), true.into());
        }
        if record.delete_after_ns != 0 {
            let after = response::duration(record.delete_after_ns);
            body.insert("delete_version_after".to_owned(), after.into());
        }
        if !record.custom_metadata.is_empty() {
            let pairs = response::custom_metadata(record);
            body.insert("custom_metadata".to_owned(), pairs);
        }
        body
    }

    /// Whether `copy` has the same content. Times do not count: KV v1 has none, and a mount can set
    /// its own times of deletion.
    pub(super) fn is_same(&self, copy: &Self, is_versioned: bool) -> bool {
        let states = |record: &SecretRecord| -> Vec<(u64, bool, bool)> {
            let state = |(number, version): (u64, &VersionRecord)| {
                let is_deleted = matches!(version.deletion, Deletion::Done(_));
                (number, version.destroyed, is_deleted)
            };
            record.versions().map(state).collect()
        };
        self.values == copy.values
            && (!is_versioned
                || (states(&self.record) == states(&copy.record)
                    && self.settings() == copy.settings()))
    }

    /// Writes the secret to a path that has none.
    pub(super) fn store(self, ctx: &mut SysContext<'_>, to: &Place) -> Result<(), Refusal> {
        let Self { mut record, values } = self;
        let ctx = &mut ctx.confined_to(&to.mount);
        for (number, value) in record.with_value().zip(values) {
            let name = if to.is_versioned() {
                names::value(ctx, &to.path, number)
            } else {
                kv_v1::name(ctx.root(), &to.path)
            };
            ctx.txn.put(&name, value)?;
        }
        if !to.is_versioned() {
            return Ok(());
        }
        // Subscribers get this as the event, and a migration must not take the secret for its own.
        record.written_by = match record.count() {
            0 => WrittenBy::MetadataWrite,
            _ => WrittenBy::DataWrite,
        };
        names::store(ctx, &to.path, &record)
    }
}

/// Copies the time of the last read to the new path. Otherwise a secret that is in use would be
/// listed as unused after a move.
pub(super) fn carry_last_read(
    ctx: &mut SysContext<'_>,
    from: &Place,
    to: &Place,
) -> Result<(), Refusal> {
    let old = names::last_read(&ctx.confined_to(&from.mount), &from.path);
    let new = names::last_read(&ctx.confined_to(&to.mount), &to.path);
    match ctx.txn.load::<LastRead>(&old)? {
        Some(read) if to.is_versioned() => Ok(ctx.txn.store(&new, &*read)?),
        _ => Ok(()),
    }
}

/// Deletes a secret with all its versions.
pub(super) fn erase(ctx: &mut SysContext<'_>, place: &Place) -> Result<(), Refusal> {
    let record = record(ctx, place)?.ok_or(Refusal::NotFound)?;
    let (ctx, path) = (&mut ctx.confined_to(&place.mount), &place.path);
    for number in record.with_value() {
        let name = value_name(ctx, place, number)?;
        ctx.txn.delete(&name)?;
    }
    if place.is_versioned() {
        for name in [names::record(ctx, path), names::last_read(ctx, path)] {
            ctx.txn.delete(&name)?;
        }
    }
    Ok(())
}
