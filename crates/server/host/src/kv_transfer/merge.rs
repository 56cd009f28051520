//! Combines the history of a secret in a snapshot with that of the live secret.
//!
//! A live version never loses its number or its value, so check-and-set and pinned versions stay correct.

use super::history::History;
use holdfast_contract::Refusal;
use holdfast_engines::kv_v2::authors::Author;
use holdfast_engines::kv_v2::record::{Deletion, SecretRecord, VERSIONS_MAX, VersionRecord};
use std::collections::BTreeMap;

/// A secret after a restore.
pub(super) struct Merged<'a> {
    pub(super) record: SecretRecord,
    /// The values to write, by version.
    pub(super) values: BTreeMap<u64, &'a [u8]>,
    /// The live versions that are no longer deleted or destroyed.
    pub(super) revived: Vec<u64>,
    pub(super) warnings: Vec<String>,
}

impl History {
    pub(super) fn by_number(&self) -> BTreeMap<u64, &[u8]> {
        self.record.with_value().zip(self.values.iter().map(|value| value.as_slice())).collect()
    }
}

/// The live number of the snapshot's oldest version. If the secret was erased and created again, the snapshot's versions
/// follow the live ones, where an earlier restore may have put them already.
fn first_number(old: &History, live: &History) -> Option<u64> {
    let (first, oldest) = old.record.versions().next()?;
    let (old_values, live_values) = (old.by_number(), live.by_number());
    let fits = |start: &u64| {
        (*start..).zip(old.record.versions()).all(|(number, (then, version))| {
            let values = live_values.get(&number).zip(old_values.get(&then));
            live.record.version(number).is_none_or(|now| {
                now.created_ms == version.created_ms || now.created_ms == UNKNOWN.created_ms
            }) && values.is_none_or(|(now, then)| now == then)
        })
    };
    let keeps_numbers = old.record.created_ms == live.record.created_ms || live.record.current == 0;
    let copies = live
        .record
        .versions()
        .filter(|(_, now)| now.created_ms == oldest.created_ms)
        .map(|(number, _)| number);
    let found = keeps_numbers.then_some(first).into_iter().chain(copies).find(fits);
    Some(found.unwrap_or(live.record.current + 1))
}

/// Stands for a version that was written after the snapshot, and removed by `max_versions` since.
const UNKNOWN: VersionRecord =
    VersionRecord { created_ms: 0, deletion: Deletion::Never, destroyed: true };

impl<'a> Merged<'a> {
    pub(super) const fn unchanged(record: SecretRecord) -> Self {
        Self { record, values: BTreeMap::new(), revived: Vec::new(), warnings: Vec::new() }
    }

    /// The live secret with the snapshot's settings, and with the versions that it has lost.
    pub(super) fn of(
        old: &'a History,
        live: &History,
        author: Option<Author>,
        now_ms: u64,
    ) -> Result<Self, Refusal> {
        let mut merged = Self::unchanged(live.record.clone());
        let record = &mut merged.record;
        record.max_versions = old.record.max_versions;
        record.cas_required = old.record.cas_required;
        record.metadata_cas_required = old.record.metadata_cas_required;
        record.delete_after_ns = old.record.delete_after_ns;
        record.custom_metadata.clone_from(&old.record.custom_metadata);
        let Some(start) = first_number(old, live) else {
            return Ok(merged);
        };
        let old_values = old.by_number();
        let mut versions: BTreeMap<u64, &VersionRecord> = live.record.versions().collect();
        for (number, (then, version)) in (start..).zip(old.record.versions()) {
            if let Some(now) = versions.get(&number) {
                let is_lost = (now.destroyed && !version.destroyed)
                    || (now.is_deleted(now_ms) && version.is_readable(now_ms));
                if !is_lost {
                    continue;
                }
                merged.revived.push(number);
            } else if number == start && number != then {
                merged.warnings.push(format!(
                    "the live secret has another history, so the snapshot's versions follow it: version {then} becomes {number}"
                ));
            }
            versions.insert(number, version);
            merged.values.extend(old_values.get(&then).map(|value| (number, *value)));
        }
        let first = versions.keys().next().copied().unwrap_or(start);
        let last = versions.keys().next_back().copied().unwrap_or(start);
        if last - first + 1 >= VERSIONS_MAX as u64 {
            return Err(Refusal::Invalid(format!(
                "a secret can keep at most {VERSIONS_MAX} versions"
            )));
        }
        if last > record.current {
            // An author applies to all following versions.
            record.add(now_ms, Deletion::Never, u32::MAX);
            record.note_creator(author);
        }
        let all = (first..=last)
            .map(|number| versions.get(&number).map_or(UNKNOWN, |known| (*known).clone()));
        record.set_versions(last, all.collect());
        if first > 1 || record.oldest > 0 {
            record.oldest = first;
        }
        Ok(merged)
    }
}
