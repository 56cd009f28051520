//! Imports of the mount's settings, and of secrets with their version numbers, times and authors.
//!
//! A small secret is one `secret`. The values of a large one come before it, in ranges of versions, as `values`.
//! Ranges have no state of their own: they may be replaced as long as no client has changed their secret.

use super::authors::{AUTHORS_MAX, Authors, DescribedAuthor};
use super::record::{Deletion, REMOVED_AT_ONCE_MAX, SecretRecord, VERSIONS_MAX, VersionRecord};
use super::rotation::KvRotation;
use super::{config, custom_metadata, names, response, v1_secrets};
use crate::kv_v1::{addressable, put_text};
use holdfast_contract::{Calendar, Context, Import, Refusal, described, described_with_dates};
use serde::Deserialize;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Maximum number of KV v2 versions in an imported range.
const RANGE_MAX: u64 = 256;
/// Maximum number of values whose presence the import of a KV v2 secret checks, spread over its
/// versions.
const CHECKED_MAX: usize = 512;

pub(super) static IMPORTS: &[Import] = &[
    config::IMPORT,
    Import { name: "secret", state, put, remove },
    Import {
        name: "values",
        state: |ctx, key| Ok(state(ctx, range(key)?.0)?.filter(|state| *state != IMPORTED)),
        put: put_values,
        remove: remove_values,
    },
];

/// The state of a secret that only imports have written.
const IMPORTED: &str = "imported";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Secret {
    created_ms: u64,
    updated_ms: u64,
    current_version: u64,
    oldest_version: u64,
    max_versions: u32,
    cas_required: bool,
    delete_version_after_ns: u64,
    custom_metadata: BTreeMap<String, String>,
    metadata_version: u64,
    metadata_cas_required: bool,
    /// For each of the latest versions. Flat lists keep long histories within the limits of a request.
    versions_created_ms: Vec<u64>,
    /// 0 for none.
    versions_deletion_ms: Vec<u64>,
    versions_destroyed: Vec<bool>,
    /// An entry applies from its version up to the next entry.
    created_by: Vec<(u64, Option<DescribedAuthor>)>,
    deleted_by: Vec<(u64, DescribedAuthor)>,
    last_updated_by: Option<DescribedAuthor>,
    /// Version numbers with JSON text.
    values: Vec<(u64, String)>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Values {
    /// JSON text for each version of the range.
    values: Vec<String>,
}

impl Secret {
    fn record(&self, now_ms: u64) -> Result<SecretRecord, Refusal> {
        let count = self.versions_created_ms.len();
        if count > VERSIONS_MAX
            || [self.versions_deletion_ms.len(), self.versions_destroyed.len()] != [count; 2]
        {
            let what = format!(
                "must have at most {VERSIONS_MAX} entries, and as many as the other lists of versions"
            );
            return Err(Refusal::field("versions_created_ms", &what));
        }
        let lowest = self.oldest_version.max(count as u64);
        if !(lowest..=i64::MAX.unsigned_abs()).contains(&self.current_version) {
            let what = "must not be lower than oldest_version or the number of versions";
            return Err(Refusal::field("current_version", what));
        }
        let version = |at: usize| VersionRecord {
            created_ms: self.versions_created_ms[at],
            deletion: match self.versions_deletion_ms[at] {
                0 => Deletion::Never,
                at_ms if at_ms <= now_ms => Deletion::Done(at_ms),
                at_ms => Deletion::At(at_ms),
            },
            destroyed: self.versions_destroyed[at],
        };
        let mut secret = SecretRecord::new(self.created_ms);
        secret.set_versions(self.current_version, (0..count).map(version).collect());
        secret.updated_ms = self.updated_ms;
        secret.oldest = self.oldest_version;
        secret.max_versions = self.max_versions;
        secret.cas_required = self.cas_required;
        secret.delete_after_ns = self.delete_version_after_ns;
        secret.custom_metadata = self.custom_metadata.clone().into_iter().collect();
        custom_metadata::check(&secret.custom_metadata)?;
        secret.metadata_version = self.metadata_version;
        secret.metadata_cas_required = self.metadata_cas_required;
        // Also if there are none: see `SecretRecord::is_imported`.
        secret.authors = Some(self.authors()?);
        Ok(secret)
    }

    fn authors(&self) -> Result<Authors, Refusal> {
        if self.created_by.len().max(self.deleted_by.len()) > AUTHORS_MAX
            || !self.created_by.is_sorted_by_key(|(number, _)| *number)
        {
            let what = format!("and deleted_by must be sorted, with at most {AUTHORS_MAX} entries");
            return Err(Refusal::field("created_by", &what));
        }
        let mut authors = Authors::default();
        for (number, author) in &self.created_by {
            authors.create(*number, author.as_ref().map(DescribedAuthor::author), 0);
        }
        for (number, author) in &self.deleted_by {
            authors.delete(*number, Some(author.author()));
        }
        authors.last = self.last_updated_by.as_ref().map(DescribedAuthor::author);
        Ok(authors)
    }
}

/// Splits the key of a range, `PATH?versions=FIRST-LAST`.
fn range(key: &str) -> Result<(&str, RangeInclusive<u64>), Refusal> {
    let parts = key.rsplit_once("?versions=").and_then(|(path, numbers)| {
        let (first, last) = numbers.split_once('-')?;
        let (first, last) = (first.parse::<u64>().ok()?, last.parse::<u64>().ok()?);
        (first > 0 && last.checked_sub(first)? < RANGE_MAX).then_some((path, first..=last))
    });
    let what = format!("must be PATH?versions=FIRST-LAST, with at most {RANGE_MAX} versions");
    parts.ok_or_else(|| Refusal::field("key", &what))
}

/// The secret's own record, without one that is inherited.
fn own(ctx: &mut Context<'_>, path: &str) -> Result<Option<Arc<SecretRecord>>, Refusal> {
    Ok(ctx.txn.load(&names::record(ctx, path))?)
}

fn has_value(secret: &SecretRecord, number: u64) -> bool {
    secret.version(number).is_some_and(|found| !found.destroyed)
}

fn state(ctx: &mut Context<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let path = addressable(ctx, "metadata/", key)?;
    Ok(match own(ctx, &path)? {
        Some(secret) if secret.is_imported() => Some(IMPORTED.into()),
        // A correction of the clocks is no change of the secret.
        Some(secret) => Some(response::metadata(&Calendar::default(), &secret)),
        None => v1_secrets::find(ctx, &path)?.map(|_| "inherited".into()),
    })
}

fn put(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let path = &addressable(ctx, "metadata/", key)?;
    let given: Secret = described_with_dates(ctx.txn.calendar(), data)?;
    let secret = given.record(ctx.stamp_ms())?;
    if let Some(name) = v1_secrets::find(ctx, path)? {
        ctx.txn.delete(&name)?;
    }
    let old = own(ctx, path)?.unwrap_or_else(|| Arc::new(SecretRecord::new(0)));
    for number in old.with_value().filter(|number| !has_value(&secret, *number)) {
        let name = names::value(ctx, path, number);
        ctx.txn.delete(&name)?;
    }
    for (number, text) in &given.values {
        if !has_value(&secret, *number) {
            let what = "must belong to versions that exist and are not destroyed";
            return Err(Refusal::field("values", what));
        }
        let name = names::value(ctx, path, *number);
        put_text(&mut ctx.txn, &name, text)?;
    }
    let added: Vec<u64> = secret.with_value().filter(|number| !has_value(&old, *number)).collect();
    for number in added.iter().rev().step_by(added.len() / CHECKED_MAX + 1) {
        if !ctx.txn.contains(&names::value(ctx, path, *number))? {
            let text = format!(
                "the value of version {number} has not been imported; if the secret was deleted in Holdfast, write it once and run again with --overwrite"
            );
            return Err(Refusal::Invalid(text));
        }
    }
    names::store(ctx, path, &secret)
}

/// Values beyond those that fit into the transaction go with their ranges.
fn remove(ctx: &mut Context<'_>, key: &str) -> Result<(), Refusal> {
    let path = &addressable(ctx, "metadata/", key)?;
    let Some(secret) = own(ctx, path)? else {
        return Ok(());
    };
    let numbers: Vec<u64> = secret.with_value().collect();
    for number in numbers.into_iter().rev().take(REMOVED_AT_ONCE_MAX) {
        let name = names::value(ctx, path, number);
        ctx.txn.delete(&name)?;
    }
    for name in [names::record(ctx, path), names::last_read(ctx, path)] {
        ctx.txn.delete(&name)?;
    }
    crate::rotation::delete::<KvRotation>(ctx, path)?;
    let copies = ctx.host().secret_deleted(path, false)?.len();
    if copies > 0 {
        tracing::warn!(mount = %ctx.mount.id, copies, "migration removes a secret whose synced copies stay");
    }
    Ok(())
}

fn put_values(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let (path, numbers) = range(key)?;
    let path = &addressable(ctx, "metadata/", path)?;
    let Values { values } = described(data)?;
    if values.len() != numbers.clone().count() {
        let what = "must have one value for each version of the range";
        return Err(Refusal::field("values", what));
    }
    for (number, text) in numbers.clone().zip(&values) {
        let name = names::value(ctx, path, number);
        put_text(&mut ctx.txn, &name, text)?;
    }
    mark(ctx, path, numbers, false)
}

fn remove_values(ctx: &mut Context<'_>, key: &str) -> Result<(), Refusal> {
    let (path, numbers) = range(key)?;
    let path = &addressable(ctx, "metadata/", path)?;
    for number in numbers.clone() {
        ctx.txn.delete(&names::value(ctx, path, number))?;
    }
    mark(ctx, path, numbers, true)
}

/// Keeps the secret's record in line with its values until the secret's own import follows.
fn mark(
    ctx: &mut Context<'_>,
    path: &str,
    numbers: RangeInclusive<u64>,
    destroyed: bool,
) -> Result<(), Refusal> {
    let Some(mut secret) = own(ctx, path)?.map(Arc::unwrap_or_clone) else {
        return Ok(());
    };
    for number in numbers {
        if let Some(version) = secret.version_mut(number) {
            version.destroyed = destroyed;
        }
    }
    names::store(ctx, path, &secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_of_a_range_is_checked() {
        let found = range("a?versions=b?versions=3-4").ok();
        assert_eq!(found, Some(("a?versions=b", 3..=4)));
        for key in ["a", "a?versions=0-1", "a?versions=2-1", "a?versions=1-257"] {
            assert!(range(key).is_err(), "{key}");
        }
    }
}
