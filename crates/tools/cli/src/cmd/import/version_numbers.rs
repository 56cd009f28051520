//! Copies all versions of a secret with their numbers, because applications can pin a version.
//!
//! The API cannot skip a number. So a version without a readable value is written as a placeholder
//! and then destroyed. A placeholder that was only deleted could be undeleted as a wrong value.

use super::copy::{CHANGED, Copier, Outcome, changed_settings};
use super::history::{History, VERSIONS_MAX, Values, Version};
use super::refused;
use crate::cmd::kv::Location;
use crate::failure::Failure;
use crate::output::{print_stderr, printable};
use serde_json::json;
use time::OffsetDateTime;

/// Maximum version number that an import preserves. Each number below it needs a write.
pub(super) const NUMBER_MAX: u64 = 10_000;
const DELETE_AFTER: &str = "delete_version_after";

fn placeholder() -> Values {
    let text = "this version has no value at the source; repeat the import to destroy it";
    Values::from_iter([("holdfast_import".to_owned(), text.into())])
}

/// The value of a version, unless it is a placeholder.
fn real(version: &Version) -> Option<&Values> {
    version.values().filter(|values| **values != placeholder())
}

/// How the versions at the target relate to those of the source.
#[derive(Debug, PartialEq, Eq)]
enum Fit {
    /// They are its first ones, or all of them.
    Prefix,
    /// They have values that the source has not, or has no longer.
    Stale,
    /// A number is taken by something else.
    Conflict,
}

fn fit(source: &History, present: &History) -> Fit {
    if present.current() > source.current() {
        return Fit::Conflict;
    }
    let (mut has_match, mut is_stale) = (false, false);
    for (number, wanted) in source.versions.range(..=present.current()) {
        let held = present.versions.get(number);
        match wanted.values() {
            Some(values) if held.and_then(Version::values) == Some(values) => has_match = true,
            Some(_) => return Fit::Conflict,
            None => is_stale |= held.and_then(real).is_some(),
        }
    }
    let has_values = present.versions.values().any(|held| real(held).is_some());
    if is_stale || has_values && !has_match { Fit::Stale } else { Fit::Prefix }
}

/// The numbers of the versions that are written but not yet in the state that they have at the source.
#[derive(Debug, Default, PartialEq, Eq)]
struct Unsettled {
    undelete: Vec<u64>,
    delete: Vec<u64>,
    destroy: Vec<u64>,
}

impl Unsettled {
    /// `has_expiry` says whether the source deletes versions after a time.
    fn find(source: &History, present: &History, has_expiry: bool) -> Self {
        let mut found = Self::default();
        for (&number, held) in &present.versions {
            let Version::Live { expires_at, .. } = held else {
                continue;
            };
            match source.versions.get(&number) {
                // It is older than the setting. Undeleting it removes its deletion time.
                Some(Version::Live { expires_at: None, .. })
                    if has_expiry && expires_at.is_some() =>
                {
                    found.undelete.push(number);
                }
                Some(Version::Live { .. }) => {}
                // A real value is never destroyed: it may not be from the source.
                Some(_) if real(held).is_some() => found.delete.push(number),
                None if real(held).is_some() => {}
                Some(Version::Deleted) => {
                    found.delete.push(number);
                    found.destroy.push(number);
                }
                Some(Version::Destroyed) | None => found.destroy.push(number),
            }
        }
        found
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn expiry(version: &Version) -> Option<OffsetDateTime> {
    match version {
        Version::Live { expires_at, .. } => *expires_at,
        Version::Deleted | Version::Destroyed => None,
    }
}

impl Copier<'_> {
    /// `None` if the target has other versions with these numbers. Then nothing was changed.
    pub(super) async fn copy_numbered(
        &self,
        target: &Location,
        source: &History,
    ) -> Result<Option<Outcome>, Failure> {
        let present = self.present(target, VERSIONS_MAX).await?;
        let fit = fit(source, &present);
        if fit == Fit::Conflict {
            return Ok(None);
        }
        let has_expiry = self.mounts.source_deletes_versions()
            || source.settings.contains_key(DELETE_AFTER)
            || source.versions.values().any(|version| expiry(version).is_some());
        // The source can have more versions than its settings keep, if they were lowered.
        let count = source.versions.len() as u64;
        let needs_room = count > self.mounts.kept(&source.settings);
        // Settings that differ while versions are written get their final value afterwards.
        let mut wanted = source.settings.clone();
        if has_expiry {
            wanted.entry(DELETE_AFTER).or_insert_with(|| "0s".into());
        }
        if needs_room {
            wanted.entry("max_versions").or_insert_with(|| 0.into());
        }
        let changed = |present: &History| changed_settings(&wanted, present, needs_room);
        let unsettled = |present: &History| Unsettled::find(source, present, has_expiry);
        let is_complete = |present: &History| {
            present.exists && present.current() == source.current() && unsettled(present).is_empty()
        };
        let mut settings = changed(&present);
        if is_complete(&present) && settings.is_empty() {
            return Ok(Some(Outcome::Equal));
        }
        let has_own_settings = is_complete(&present) && !present.settings.is_empty();
        if (fit == Fit::Stale || has_own_settings) && !self.overwrite {
            return Ok(Some(Outcome::Different));
        }
        if self.dry_run {
            return Ok(Some(Outcome::Copied));
        }
        if needs_room {
            settings.insert("max_versions".to_owned(), count.into());
        }
        self.write_settings(target, settings).await?;
        self.write_versions(target, source, present.current(), has_expiry).await?;
        let mut written = self.present(target, VERSIONS_MAX).await?;
        let (settings, rest) = (changed(&written), unsettled(&written));
        if !settings.is_empty() || !rest.is_empty() {
            self.write_settings(target, settings).await?;
            self.settle(target, rest).await?;
            written = self.present(target, VERSIONS_MAX).await?;
        }
        let is_same = self::fit(source, &written) != Fit::Conflict && changed(&written).is_empty();
        if is_same && is_complete(&written) {
            Ok(Some(Outcome::Copied))
        } else {
            Err(refused(CHANGED))
        }
    }

    /// Writes the versions after the number `done`.
    async fn write_versions(
        &self,
        target: &Location,
        source: &History,
        done: u64,
        has_expiry: bool,
    ) -> Result<(), Failure> {
        let (placeholder, last) = (placeholder(), source.current());
        let mut delete_after = None;
        for number in done + 1..=last {
            let version = source.versions.get(&number);
            // Each version lives as long as it has left at the source.
            let left =
                |time: OffsetDateTime| (time - OffsetDateTime::now_utc()).whole_seconds().max(1);
            let seconds = version.and_then(expiry).map_or(0, left);
            if has_expiry && delete_after.replace(seconds) != Some(seconds) {
                let setting = (DELETE_AFTER.to_owned(), format!("{seconds}s").into());
                self.write_settings(target, Values::from_iter([setting])).await?;
            }
            let values = version.and_then(Version::values).unwrap_or(&placeholder);
            self.write(target, values, number - 1).await?;
            if number.is_multiple_of(200) {
                print_stderr(&printable(&format!(
                    "{}: {number} of {last} versions",
                    target.shown()
                )));
            }
        }
        Ok(())
    }

    async fn settle(&self, target: &Location, rest: Unsettled) -> Result<(), Failure> {
        let steps =
            [("undelete", rest.undelete), ("delete", rest.delete), ("destroy", rest.destroy)];
        for (route, numbers) in steps {
            if !numbers.is_empty() {
                self.post(target, route, json!({ "versions": numbers })).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A character for each number: `.` is not kept, `-` deleted, `!` destroyed, `?` a placeholder.
    fn history(versions: &str) -> History {
        let live = |values| Version::Live { values, expires_at: None };
        let version = |(number, c): (u64, char)| match c {
            '.' => None,
            '-' => Some((number, Version::Deleted)),
            '!' => Some((number, Version::Destroyed)),
            '?' => Some((number, live(placeholder()))),
            c => Some((number, live(Values::from_iter([(c.to_string(), json!(1))])))),
        };
        History {
            versions: (1..).zip(versions.chars()).filter_map(version).collect(),
            ..History::default()
        }
    }

    #[test]
    fn copy_continues_only_after_versions_of_the_source() {
        for (present, expected) in [
            ("", Fit::Prefix),
            ("?", Fit::Prefix),
            ("?a??", Fit::Prefix),
            ("xa!!b", Fit::Prefix),
            ("x", Fit::Stale),
            ("!ax", Fit::Stale),
            ("!x", Fit::Conflict),
            ("!-", Fit::Conflict),
            ("!a!!bc", Fit::Conflict),
        ] {
            assert_eq!(fit(&history(".a-!b"), &history(present)), expected, "{present}");
        }
    }

    #[test]
    fn only_placeholders_are_destroyed() {
        let found = Unsettled::find(&history("..a-!!"), &history("x?a??x"), false);
        assert_eq!((found.delete, found.destroy), (vec![4, 6], vec![2, 4, 5]));
    }
}
