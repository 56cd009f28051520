//! Restores one secret from a snapshot, in one transaction.
//!
//! The transaction reads the live record, which gives the guarantee that `cas_required` asks for. The caller needs the
//! rights of the requests that would do the same by hand. If these cover only the current value, or the history does not
//! fit into a transaction, that value is restored with a warning.

use super::Place;
use super::history::{self, History};
use super::merge::Merged;
use super::rights::Rights;
use holdfast_access::Capability;
use holdfast_barrier::Txn;
use holdfast_contract::{MountEntry, Object, Refusal, Reply, SysContext};
use holdfast_engines::kv_v1;
use holdfast_engines::kv_v2::authors::{Action, Author};
use holdfast_engines::kv_v2::config::MountConfig;
use holdfast_engines::kv_v2::record::{SecretRecord, VERSIONS_MAX, WrittenBy};
use holdfast_engines::kv_v2::{names, response};
use holdfast_engines::support::object;
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

const READ: &str = "a restore needs \"read\" on the secret";
const WRITE: &str = "a restore needs \"update\" on the secret, or \"create\" if it does not exist";
const UNDELETE: &str = "versions that were deleted or destroyed need \"update\" on undelete/";
const SETTINGS: &str = "settings and custom metadata need \"update\" on metadata/";

/// A request to restore one secret.
pub struct KvRestore<'a> {
    /// The path of the secret, with its mount and without `data/`.
    pub path: &'a str,
    /// Whether to stop before the first write.
    pub dry_run: bool,
    /// The state in the snapshot.
    pub snapshot: &'a mut Txn,
    /// Finds the mount of a live context in the snapshot.
    pub find_mount: FindSavedMount,
}

type FindSavedMount = fn(
    &mut SysContext<'_>,
    &mut Txn,
) -> Result<(holdfast_types::NamespaceId, Arc<MountEntry>), Refusal>;

/// The live side of a restore.
struct LiveSecret {
    place: Place,
    rights: Rights,
    record: Option<SecretRecord>,
    dry_run: bool,
}

impl KvRestore<'_> {
    /// Checks the caller's rights, and restores. Returns the response and the secret's mount.
    ///
    /// # Errors
    /// When a right is missing, or the snapshot does not have the mount.
    pub fn run(self, ctx: &mut SysContext<'_>) -> Result<(Reply, Arc<MountEntry>), Refusal> {
        let rights = Rights::of_caller(ctx)?;
        let place = Place::find(ctx, &rights, "path", self.path)?;
        rights.check((&place, "data"), Capability::Read, Object::new(), READ)?;
        let mount = Arc::clone(&place.mount);
        let ctx = &mut ctx.on_mount(&mount);
        let (namespace, saved) = (self.find_mount)(ctx, self.snapshot)?;
        let source = Place { mount: saved, kind: place.kind, path: place.path.clone() };
        let then = &mut SysContext { txn: self.snapshot, namespace, ..ctx.on_mount(&source.mount) };
        let Some(record) = history::record(then, &source)? else {
            return Ok((Reply::json(json!({ "status": "absent" })), mount));
        };
        let value = current_value(then, &source, Some(&record))?;
        let value = value.as_deref().map(Vec::as_slice);
        // The size of the history is metadata too.
        let old = rights
            .check_read(&place)
            .and_then(|()| History::load(then, &source, record, self.path.len()));
        let live = LiveSecret {
            record: history::record(ctx, &place)?,
            place,
            rights,
            dry_run: self.dry_run,
        };
        if !live.place.is_versioned() {
            let value = value.ok_or(Refusal::Internal("secret of kv version 1 has no value"))?;
            return Ok((live.overwrite(ctx, value)?, mount));
        }
        let whole = match old {
            Ok(ref old) => live.merge(ctx, old),
            Err(why) => Err(why),
        };
        let merged = match whole {
            Err(why @ (Refusal::DeniedWith(_) | Refusal::Invalid(_))) => Merged {
                warnings: vec![format!("earlier versions and metadata are not restored: {why}")],
                ..Merged::unchanged(
                    live.record.clone().unwrap_or_else(|| SecretRecord::new(ctx.stamp_ms())),
                )
            },
            merged => merged?,
        };
        Ok((live.store(ctx, merged, value)?, mount))
    }
}

/// The value that a read of the secret returns.
fn current_value(
    ctx: &mut SysContext<'_>,
    place: &Place,
    record: Option<&SecretRecord>,
) -> Result<Option<Zeroizing<Vec<u8>>>, Refusal> {
    let Some(mut record) = record.filter(|record| is_readable(record, ctx.now_ms())).cloned()
    else {
        return Ok(None);
    };
    record.keep_current();
    Ok(History::load(ctx, place, record, 0)?.values.pop())
}

fn is_readable(record: &SecretRecord, now_ms: u64) -> bool {
    record.version(record.current).is_some_and(|current| current.is_readable(now_ms))
}

/// The settings of `record` that `other` does not have, as the body of a write.
fn differing_settings(record: &SecretRecord, other: &SecretRecord) -> Object {
    let settings = |record: &SecretRecord| {
        object::of([
            ("max_versions", record.max_versions.into()),
            ("cas_required", record.cas_required.into()),
            ("metadata_cas_required", record.metadata_cas_required.into()),
            ("delete_version_after", response::duration(record.delete_after_ns).into()),
            ("custom_metadata", record.custom_metadata.iter().cloned().collect()),
        ])
    };
    let (mut own, other) = (settings(record), settings(other));
    own.retain(|name, value| other.get(name) != Some(value));
    own
}

fn parse(value: &[u8]) -> Result<Object, Refusal> {
    // The parser's error is discarded, because it may quote the secret.
    serde_json::from_slice(value).map_err(|_| Refusal::Internal("stored object is not valid JSON"))
}

fn outcome(is_changed: bool, warnings: Vec<String>) -> Reply {
    let status = if is_changed { "restored" } else { "unchanged" };
    Reply { warnings, ..Reply::json(json!({ "status": status })) }
}

impl LiveSecret {
    fn check_write(&self, value: &[u8]) -> Result<(), Refusal> {
        let mut body = parse(value)?;
        if self.place.is_versioned() {
            body = object::of([("data", body.into())]);
        }
        let capability = match self.record {
            Some(_) => Capability::Update,
            None => Capability::Create,
        };
        self.rights.check((&self.place, "data"), capability, body, WRITE)
    }

    fn has_value(&self, ctx: &mut SysContext<'_>, value: &[u8]) -> Result<bool, Refusal> {
        match current_value(ctx, &self.place, self.record.as_ref())? {
            Some(current) => Ok(parse(&current)? == parse(value)?),
            None => Ok(false),
        }
    }

    /// Restores a secret of KV version 1.
    fn overwrite(&self, ctx: &mut SysContext<'_>, value: &[u8]) -> Result<Reply, Refusal> {
        if self.has_value(ctx, value)? {
            return Ok(outcome(false, Vec::new()));
        }
        self.check_write(value)?;
        if !self.dry_run {
            let name = kv_v1::name(ctx.confined().root(), &self.place.path);
            ctx.txn.put(&name, Zeroizing::new(value.to_vec()))?;
        }
        let lost = "KV version 1 keeps no versions, so the live value is overwritten";
        Ok(outcome(true, self.record.iter().map(|_| lost.to_owned()).collect()))
    }

    /// The secret with the snapshot's history and settings, if the caller may restore them.
    fn merge<'a>(&self, ctx: &mut SysContext<'_>, old: &'a History) -> Result<Merged<'a>, Refusal> {
        let Self { place, rights, .. } = self;
        rights.check_versions(place, &old.record, ctx.now_ms())?;
        let Some(record) = &self.record else {
            rights.check_create(place, old)?;
            return Ok(Merged { values: old.by_number(), ..Merged::unchanged(old.record.clone()) });
        };
        let live = History::load(ctx, place, record.clone(), 0)?;
        let mut merged =
            Merged::of(old, &live, Author::of(&ctx.confined(), Action::Update)?, ctx.now_ms())?;
        if merged.values.is_empty() && merged.record.count() != record.count() {
            self.check_write(b"{}")?;
        }
        for value in merged.values.values() {
            self.check_write(value)?;
        }
        if !merged.revived.is_empty() {
            let body = object::of([("versions", merged.revived.clone().into())]);
            rights.check((place, "undelete"), Capability::Update, body, UNDELETE)?;
            let author = Author::of(&ctx.confined(), Action::Undelete)?;
            for number in &merged.revived {
                merged.record.note_deleter(*number, author.clone());
            }
            merged.warnings.push(format!(
                "versions {:?} come back, which were deleted or destroyed after the snapshot",
                merged.revived
            ));
        }
        let settings = differing_settings(&merged.record, record);
        if !settings.is_empty() {
            rights.check((place, "metadata"), Capability::Update, settings, SETTINGS)?;
            merged.record.metadata_version += 1;
        }
        Ok(merged)
    }

    /// Adds a version with the snapshot's current value, unless that is the current one already.
    fn make_current<'a>(
        &self,
        ctx: &mut SysContext<'_>,
        merged: &mut Merged<'a>,
        value: &'a [u8],
    ) -> Result<(), Refusal> {
        let record = &mut merged.record;
        let is_same = match merged.values.get(&record.current) {
            Some(restored) => *restored == value,
            None => self.has_value(ctx, value)?,
        };
        if is_same && is_readable(record, ctx.now_ms()) {
            return Ok(());
        }
        self.check_write(value)?;
        if record.count() >= VERSIONS_MAX {
            return Err(Refusal::Invalid(format!(
                "a secret can keep at most {VERSIONS_MAX} versions; lower max_versions"
            )));
        }
        let ctx = &mut ctx.confined();
        let deletion = MountConfig::load(ctx)?.deletion(record, ctx.stamp_ms());
        let removed = record.add(ctx.stamp_ms(), deletion, u32::MAX);
        debug_assert!(removed.is_empty(), "a restore removes no version");
        record.note_creator(Author::of(ctx, Action::Update)?);
        merged.values.insert(record.current, value);
        Ok(())
    }

    fn store<'a>(
        &self,
        ctx: &mut SysContext<'_>,
        mut merged: Merged<'a>,
        value: Option<&'a [u8]>,
    ) -> Result<Reply, Refusal> {
        match value {
            Some(value) => self.make_current(ctx, &mut merged, value)?,
            None if is_readable(&merged.record, ctx.now_ms()) => {
                merged
                    .warnings
                    .push("the snapshot has no current value, so the live one stays".to_owned());
            }
            None => {}
        }
        let Merged { mut record, values, mut warnings, .. } = merged;
        let empty = SecretRecord::new(0);
        let before = self.record.as_ref().unwrap_or(&empty);
        let replaced = differing_settings(before, &record);
        record.written_by = if record.current != before.current {
            WrittenBy::DataWrite
        } else if record.count() != before.count() || !values.is_empty() {
            WrittenBy::Undelete
        } else if record.metadata_version != before.metadata_version || !replaced.is_empty() {
            WrittenBy::MetadataWrite
        } else {
            return Ok(outcome(false, warnings));
        };
        let ctx = &mut ctx.confined();
        let keep = MountConfig::load(ctx)?.keep(&record);
        if usize::try_from(keep).is_ok_and(|keep| keep < record.count()) {
            warnings.push(
                "there are more versions than max_versions, so the next write removes the oldest"
                    .to_owned(),
            );
        }
        if !self.dry_run {
            for (number, value) in values {
                let name = names::value(ctx, &self.place.path, number);
                ctx.txn.put(&name, Zeroizing::new(value.to_vec()))?;
            }
            names::store(ctx, &self.place.path, &record)?;
        }
        if self.record.is_none() || replaced.is_empty() {
            return Ok(outcome(true, warnings));
        }
        Ok(outcome(true, warnings).with("replaced_metadata", replaced))
    }
}
