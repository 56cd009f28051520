//! Writes one secret and reads it back.

use super::history::{History, Values, Version, is_default};
use super::mounts::{Mounts, max_versions};
use super::version_numbers::NUMBER_MAX;
use super::{Secret, refused};
use crate::cmd::kv::Location;
use crate::failure::Failure;
use crate::output::{one_line, print_stderr};
use crate::session::Session;
use holdfast_client::Request;
use holdfast_kubernetes::BASE64_KEYS;
use serde_json::{Value as Json, json};

pub(super) const CHANGED: &str =
    "the secret read back differs from what was written; it may have been modified concurrently";

/// What became of a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Copied,
    Equal,
    /// Deleted at the source.
    Deleted,
    /// There is another secret, which was not replaced.
    Different,
}

pub(super) struct Copier<'a> {
    pub(super) session: &'a Session,
    pub(super) mounts: Mounts,
    pub(super) overwrite: bool,
    pub(super) dry_run: bool,
}

/// What is left to do.
#[derive(Debug, PartialEq, Eq)]
struct Rest {
    /// Number of values that are there already.
    done: usize,
    /// Whether other values are there too.
    is_other: bool,
}

/// Compares the values of both sides. An interrupted copy has the first ones.
fn rest(wanted: &[&Values], held: &[&Values], version: u64) -> Rest {
    let mut lengths = (0..=wanted.len().min(held.len())).rev();
    let is_held = |length: &usize| held.ends_with(wanted.get(..*length).unwrap_or_default());
    let done = lengths.find(is_held).unwrap_or(0);
    Rest { done, is_other: done < wanted.len() && version > done as u64 }
}

impl Copier<'_> {
    /// Adds to `secret.left_out` what does not come over.
    pub(super) async fn copy(
        &self,
        target: &Location,
        secret: &mut Secret,
    ) -> Result<Outcome, Failure> {
        if target.path().is_empty() {
            return Err(refused("--to is a mount: add a path for the secret"));
        }
        self.mounts.inherit(secret);
        if !target.is_versioned() {
            secret.reduce_to_latest();
        }
        if secret.history.exists && secret.history.versions.is_empty() {
            // Only writing a setting creates a secret without a version.
            let settings = &mut secret.history.settings;
            settings.entry("max_versions").or_insert_with(|| 0.into());
        }
        let history = &secret.history;
        if !history.exists || history.is_deleted() && !secret.has_all_versions {
            let text = "it has no current value at the source; only --all-versions into KV version 2 copies older ones";
            secret.left_out.push(text.to_owned());
            return Ok(Outcome::Deleted);
        }
        if !secret.has_all_versions {
            return self.append(target, secret).await;
        }
        let deleted =
            history.versions.iter().filter(|(_, version)| matches!(version, Version::Deleted));
        secret.left_out.extend(deleted.map(|(number, _)| {
            format!("version {number} is deleted at the source, so its value cannot be read or undeleted here")
        }));
        let why = if history.current() > NUMBER_MAX {
            format!("the source has had more than {NUMBER_MAX}")
        } else if let Some(outcome) = self.copy_numbered(target, history).await? {
            return Ok(outcome);
        } else {
            "the target has other versions; remove them with `holdfast kv metadata delete`"
                .to_owned()
        };
        if history.is_deleted() {
            return Err(refused(&format!("its latest version is deleted, and {why}")));
        }
        let outcome = self.append(target, secret).await?;
        if outcome != Outcome::Different {
            secret
                .left_out
                .push(format!("its versions have other numbers than at the source, because {why}"));
        }
        Ok(outcome)
    }

    /// Writes the values as the next versions.
    async fn append(&self, target: &Location, secret: &Secret) -> Result<Outcome, Failure> {
        let mut wanted = secret.history.values();
        let present = self.present(target, wanted.len()).await?;
        // The write has this version as its check-and-set, so a key that is added meanwhile is not lost.
        let mut merged = present.values().pop().cloned().unwrap_or_default();
        let is_removed = |key: &&String| wanted.last().is_some_and(|new| !new.contains_key(*key));
        let mut removed: Vec<String> = merged.keys().filter(is_removed).cloned().collect();
        if secret.is_merged {
            merged.extend(wanted.pop().cloned().unwrap_or_default());
            (wanted, removed) = (vec![&merged], Vec::new());
        }
        let left = rest(&wanted, &present.values(), present.current());
        let is_complete = present.exists && left.done == wanted.len();
        let mut settings = Values::new();
        if target.is_versioned() {
            settings = wanted_settings(secret, &present, is_complete);
            if secret.is_merged {
                settings = merged_settings(secret, &present);
            }
            if wanted.len() as u64 > self.mounts.kept(&settings) {
                settings.insert("max_versions".to_owned(), wanted.len().into());
            }
        }
        let changed = changed_settings(&settings, &present, false);
        if is_complete && changed.is_empty() {
            return Ok(Outcome::Equal);
        }
        // Settings of a secret that was not copied from here belong to somebody else.
        let has_own_settings = is_complete && !present.settings.is_empty();
        if (left.is_other || has_own_settings) && !self.overwrite && !secret.is_merged {
            return Ok(Outcome::Different);
        }
        if !removed.is_empty() {
            let text = format!(
                "the new version of {} lacks these keys: {}",
                target.shown(),
                removed.join(", ")
            );
            print_stderr(&one_line(&text));
        }
        if self.dry_run {
            return Ok(Outcome::Copied);
        }
        // Before the values, because they limit the number of versions.
        self.write_settings(target, changed).await?;
        for (version, values) in (present.current()..).zip(&wanted[left.done..]) {
            self.write(target, values, version).await?;
        }
        let written = self.present(target, wanted.len()).await?;
        let is_same = written.exists && written.values().ends_with(&wanted);
        if !is_same || !changed_settings(&settings, &written, false).is_empty() {
            return Err(refused(CHANGED));
        }
        Ok(Outcome::Copied)
    }

    /// What the target has, with its last `count` values.
    pub(super) async fn present(
        &self,
        target: &Location,
        count: usize,
    ) -> Result<History, Failure> {
        let client = &self.session.client;
        if target.is_versioned() {
            return History::read(&client.kv2(target.mount()), target.path(), count).await;
        }
        Ok(History::of(client.kv1(target.mount()).get(target.path()).await?))
    }

    /// Writes the version after `current`. Fails if somebody has changed the secret meanwhile.
    pub(super) async fn write(
        &self,
        target: &Location,
        values: &Values,
        current: u64,
    ) -> Result<(), Failure> {
        let body = if target.is_versioned() {
            json!({ "data": values, "options": { "cas": current } })
        } else {
            json!(values)
        };
        self.post(target, "data", body).await
    }

    pub(super) async fn write_settings(
        &self,
        target: &Location,
        settings: Values,
    ) -> Result<(), Failure> {
        if settings.is_empty() {
            return Ok(());
        }
        self.post(target, "metadata", Json::Object(settings)).await
    }

    pub(super) async fn post(
        &self,
        target: &Location,
        route: &str,
        body: Json,
    ) -> Result<(), Failure> {
        let request = Request::post(&target.route(route), body);
        self.session.call(request.once()).await.map(drop)
    }
}

/// The settings of the source, with the mark for binary values. The mark of a former value goes
/// when that is replaced; the target's other custom metadata stays.
fn wanted_settings(secret: &Secret, present: &History, is_complete: bool) -> Values {
    let mut settings = secret.history.settings.clone();
    let held = present.settings.get("custom_metadata").and_then(Json::as_object);
    let mut custom = held.cloned().unwrap_or_default();
    let is_changed = if secret.base64_keys.is_empty() {
        !is_complete && custom.shift_remove(BASE64_KEYS).is_some()
    } else {
        custom.insert(BASE64_KEYS.to_owned(), secret.base64_keys.join(",").into());
        true
    };
    if is_changed {
        settings.entry("custom_metadata").or_insert(Json::Object(custom));
    }
    settings
}

/// The mark for binary values after a merge: it stays for the keys that keep their values.
fn merged_settings(secret: &Secret, present: &History) -> Values {
    let mut custom = present.settings.get("custom_metadata").cloned().unwrap_or_default();
    let Some(marked) = custom[BASE64_KEYS].as_str() else {
        return Values::new();
    };
    let new = secret.history.values();
    let kept: Vec<&str> =
        marked.split(',').filter(|key| new.iter().all(|new| !new.contains_key(*key))).collect();
    let kept = kept.join(",");
    match custom.as_object_mut() {
        Some(custom) if kept.is_empty() => drop(custom.shift_remove(BASE64_KEYS)),
        _ => custom[BASE64_KEYS] = kept.into(),
    }
    Values::from_iter([("custom_metadata".to_owned(), custom)])
}

/// The wanted settings that the target does not have. Unless `can_lower`, `max_versions` is not
/// lowered, because a secret that exists would lose older versions.
pub(super) fn changed_settings(wanted: &Values, present: &History, can_lower: bool) -> Values {
    let mut changed = wanted.clone();
    changed.retain(|name, value| match present.settings.get(name) {
        Some(held) => held != value,
        None => !is_default(value) || !present.exists,
    });
    let is_lower = max_versions(wanted) < Mounts::default().kept(&present.settings);
    if is_lower && present.current() > 0 && !can_lower {
        changed.shift_remove("max_versions");
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(numbers: &[u32]) -> Vec<Values> {
        let value = |number: &u32| Values::from_iter([("n".to_owned(), json!(number))]);
        numbers.iter().map(value).collect()
    }

    #[test]
    fn interrupted_copy_continues_after_its_last_version() {
        let wanted = values(&[1, 2, 3]);
        for (held, version, done, is_other) in [
            (&[][..], 0, 0, false),
            (&[1, 2], 2, 2, false),
            (&[1, 2, 3], 3, 3, false),
            (&[9, 1, 2], 3, 2, true),
            (&[9], 1, 0, true),
            (&[], 1, 0, true),
        ] {
            let found = rest(&Vec::from_iter(&wanted), &Vec::from_iter(&values(held)), version);
            assert_eq!(found, Rest { done, is_other }, "{held:?}");
        }
    }
}
