//! The report of a migration: how much has moved, and the name of everything that has not.

use super::exit_code;
use super::fallback;
use super::send::Line;
use crate::failure::Failure;
use crate::output::{Output, one_line};
use holdfast_migrate::Remark;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

/// What became of an item.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", tag = "outcome", content = "why")]
pub(super) enum Verdict {
    /// With the server's warnings.
    Moved(Vec<String>),
    Unchanged,
    Removed,
    Conflict(String),
    /// Its mount has not moved.
    Blocked,
    /// It is refused, whatever the other items are.
    Invalid(String),
    Refused(String),
    /// It was refused, and something that fails closed has its place.
    Substituted(String),
    /// In a dry run: it was refused, perhaps because the items before it were not written.
    Uncertain(String),
    /// A dry run cannot evaluate it.
    Unchecked,
}

#[derive(Default, Serialize)]
pub(super) struct Count {
    moved: usize,
    pub(super) unchanged: usize,
    removed: usize,
}

#[derive(Default, Serialize)]
pub(super) struct Report {
    pub(super) dry_run: bool,
    counts: BTreeMap<String, Count>,
    pub(super) omitted: Vec<Remark>,
    pub(super) conflicts: Vec<Remark>,
    pub(super) notes: Vec<Remark>,
    /// The records that behave differently in Holdfast by design.
    pub(super) affected: Vec<Remark>,
    /// The paths whose clients the server refuses after the run.
    pub(super) suspended: BTreeSet<String>,
    /// The policies whose version in Holdfast the operator has chosen, with their namespaces unless that applies to all.
    #[serde(skip)]
    pub(super) kept: BTreeSet<String>,
    /// The run ended before its first item.
    pub(super) stopped: bool,
    /// The numbers of items whose mounts have not moved, by mount.
    #[serde(skip)]
    blocked: BTreeMap<String, usize>,
    /// The items that a dry run could not check, by mount and label, with the first refusal.
    #[serde(skip)]
    unchecked: BTreeMap<String, (usize, Option<Remark>)>,
}

impl Report {
    pub(super) fn new(dry_run: bool) -> Self {
        Self { dry_run, ..Self::default() }
    }

    pub(super) fn count(&mut self, label: &str) -> &mut Count {
        self.counts.entry(label.to_owned()).or_default()
    }

    /// Adds the verdict on an item of the snapshot, which has counted as unchanged so far.
    pub(super) fn put(&mut self, line: &Line, verdict: Verdict) {
        let count = self.count(&line.label);
        count.unchanged = count.unchanged.saturating_sub(1);
        count.moved += usize::from(matches!(verdict, Verdict::Uncertain(_) | Verdict::Unchecked));
        self.add(line, verdict);
    }

    pub(super) fn add(&mut self, line: &Line, mut verdict: Verdict) {
        let id = &line.id;
        let remark = |why: &str| id.remark(&line.label, why);
        if matches!(verdict, Verdict::Conflict(_))
            && id.import == "policy"
            && self.kept.contains(&id.key)
        {
            let why =
                "as you chose, Vault's clients get Holdfast's version of it, which may allow more";
            return self.notes.push(remark(why));
        }
        self.suspend(line, &mut verdict);
        match verdict {
            Verdict::Moved(warnings) => {
                self.count(&line.label).moved += 1;
                self.notes.extend(warnings.iter().map(|why| remark(why)));
            }
            Verdict::Unchanged => self.count(&line.label).unchanged += 1,
            Verdict::Removed => self.count(&line.label).removed += 1,
            Verdict::Conflict(why) => self.conflicts.push(remark(&why)),
            Verdict::Blocked => *self.blocked.entry(line.id.place()).or_default() += 1,
            Verdict::Invalid(why) | Verdict::Refused(why) | Verdict::Substituted(why) => {
                self.omitted.push(remark(&why))
            }
            Verdict::Uncertain(why) => self.add_unchecked(line, Some(remark(&why))),
            Verdict::Unchecked => self.add_unchecked(line, None),
        }
    }

    fn suspend(&mut self, line: &Line, verdict: &mut Verdict) {
        let (is_stale, why) = match verdict {
            Verdict::Conflict(why) if why.contains("deleted or revoked in Holdfast") => {
                (false, why)
            }
            // The operator has written it, because it cannot move.
            Verdict::Conflict(_) if self.kept.contains(&(line.id.place() + &line.id.key)) => return,
            Verdict::Conflict(why) => (true, why),
            Verdict::Invalid(why) | Verdict::Refused(why) => (line.is_known, why),
            _ => return,
        };
        if let Some(path) = fallback::suspension(line, is_stale) {
            *why = format!("{why}; {}", fallback::suspension_effect(&path));
            self.suspended.insert(path);
        }
    }

    fn add_unchecked(&mut self, line: &Line, refusal: Option<Remark>) {
        let what = format!("{} ({})", line.id.place(), line.label);
        let (count, first) = self.unchecked.entry(what).or_default();
        *count += 1;
        *first = first.take().or(refusal);
    }

    /// An audit device is not missing if Holdfast has one at its path, but that one may write elsewhere.
    pub(super) fn note_existing_devices(&mut self, devices: &serde_json::Value) {
        let exists = |remark: &mut Remark| {
            let path = remark.what.strip_prefix("sys/audit/");
            path.is_some_and(|path| !devices[path].is_null())
        };
        for Remark { what, why } in self.omitted.extract_if(.., exists) {
            let why = why.replacen("--path=", "--path=vault-", 1);
            let why = format!(
                "Holdfast's device at this path stays as it is; check it with `holdfast audit list --detailed`. If it differs, add Vault's at another path: {why}"
            );
            self.notes.push(Remark { what, why });
        }
    }

    /// Returns the exit code.
    pub(super) fn print(mut self, out: Output) -> Result<ExitCode, Failure> {
        self.counts.retain(|label, _| !label.is_empty() && !self.stopped);
        for (what, count) in std::mem::take(&mut self.blocked) {
            let why = format!("the mount has not moved, so its records stay behind ({count})");
            self.omitted.push(Remark { what, why });
        }
        for (what, (count, first)) in std::mem::take(&mut self.unchecked) {
            let first = first.map(|first| format!(" (without them, {})", line(&first)));
            let why = format!(
                "a dry run cannot check {count} of these, which may need records that it has not written{}",
                first.unwrap_or_default()
            );
            self.notes.push(Remark { what, why });
        }
        self.affected.sort_by(|a, b| a.why.cmp(&b.why));
        if out.is_json() {
            out.json(&json!(self))?;
        } else {
            self.print_text(out)?;
        }
        Ok(exit_code(self.is_complete()))
    }

    pub(super) fn is_complete(&self) -> bool {
        self.omitted.is_empty() && self.conflicts.is_empty() && self.blocked.is_empty()
    }

    fn print_text(&self, out: Output) -> Result<(), Failure> {
        let rows = self.counts.iter().map(|(label, count)| {
            let numbers = [count.moved, count.unchanged, count.removed];
            let numbers = numbers.into_iter().map(|number| number.to_string());
            std::iter::once(label.clone()).chain(numbers).collect()
        });
        let headings = match self.dry_run {
            true => ["Kind", "To move", "Unchanged", "To remove"],
            false => ["Kind", "Moved", "Unchanged", "Removed"],
        };
        out.table(&headings, &rows.collect::<Vec<Vec<String>>>())?;
        for same in self.affected.chunk_by(|a, b| a.why == b.why) {
            out.line(&format!("\nDeliberate difference. {}", same[0].why))?;
            for remark in same {
                out.line(&format!("  {}", one_line(&remark.what)))?;
            }
        }
        for (title, remarks) in
            [("Notes", &self.notes), ("Conflicts", &self.conflicts), ("Left out", &self.omitted)]
        {
            if !remarks.is_empty() {
                out.line(&format!("\n{title}:"))?;
            }
            for remark in remarks {
                out.line(&format!("  {}", line(remark)))?;
            }
        }
        if !self.conflicts.is_empty() {
            out.line("\nTo keep a mount of Holdfast beside Vault's, move it first with `holdfast auth move` or `holdfast secrets move`.\n--overwrite replaces conflicts with Vault's version, except the policies of your own token and auth methods that have aliases.")?;
        }
        for path in &self.suspended {
            out.line(&one_line(&format!(
                "{}, {}.",
                if self.dry_run { "After a real run" } else { "Until a run resolves this" },
                fallback::suspension_effect(path)
            )))?;
        }
        out.line(match (self.dry_run, self.is_complete()) {
            (true, _) => "\nThis was a dry run: nothing was written.",
            _ if self.stopped => "\nNothing has moved. Resolve the conflicts, and run the command again.",
            (false, true) => {
                "\nEverything has moved. Next: `holdfast migrate verify`, stop or seal every Vault node, switch the clients, then `holdfast migrate finish`."
            }
            (false, false) => {
                "\nThe migration is incomplete. Correct these records and run the command again, or `holdfast migrate finish` needs --force."
            }
        })
    }
}

/// A remark that cannot add lines to a terminal.
pub(super) fn line(remark: &Remark) -> String {
    one_line(&format!("{}: {}", remark.what, remark.why))
}
