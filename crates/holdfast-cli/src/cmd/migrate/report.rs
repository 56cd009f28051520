//! The report of a migration: how much has moved, and the name of everything that has not.

use super::exit_code;
use super::send::Line;
use crate::failure::Failure;
use crate::output::{Output, one_line};
use holdfast_migrate::Remark;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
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
    conflicts: Vec<Remark>,
    pub(super) notes: Vec<Remark>,
    /// The numbers of items whose mounts have not moved, by mount.
    #[serde(skip)]
    blocked: BTreeMap<String, usize>,
    /// The items that a dry run could not check, by mount and label, with the first refusal.
    #[serde(skip)]
    unchecked: BTreeMap<String, (usize, Option<Remark>)>,
}

impl Report {
    pub(super) fn new(dry_run: bool) -> Self {
        Self {
            dry_run,
            ..Self::default()
        }
    }

    pub(super) fn count(&mut self, label: &str) -> &mut Count {
        self.counts.entry(label.to_owned()).or_default()
    }

    /// Adds the verdict on an item of the snapshot, which has counted as unchanged so far.
    pub(super) fn put(&mut self, line: &Line, verdict: Verdict) {
        let count = self.count(&line.label);
        count.unchanged = count.unchanged.saturating_sub(1);
        count.moved += usize::from(matches!(
            verdict,
            Verdict::Uncertain(_) | Verdict::Unchecked
        ));
        self.add(line, verdict);
    }

    pub(super) fn add(&mut self, line: &Line, verdict: Verdict) {
        let remark = |why: &str| line.id.remark(&line.label, why);
        match verdict {
            Verdict::Moved(warnings) => {
                self.count(&line.label).moved += 1;
                self.notes.extend(warnings.iter().map(|why| remark(why)));
            }
            Verdict::Unchanged => self.count(&line.label).unchanged += 1,
            Verdict::Removed => self.count(&line.label).removed += 1,
            Verdict::Conflict(why) => self.conflicts.push(remark(&why)),
            Verdict::Blocked => *self.blocked.entry(line.id.place()).or_default() += 1,
            Verdict::Invalid(why) | Verdict::Refused(why) => self.omitted.push(remark(&why)),
            Verdict::Uncertain(why) => self.add_unchecked(line, Some(remark(&why))),
            Verdict::Unchecked => self.add_unchecked(line, None),
        }
    }

    fn add_unchecked(&mut self, line: &Line, refusal: Option<Remark>) {
        let what = format!("{} ({})", line.id.place(), line.label);
        let (count, first) = self.unchecked.entry(what).or_default();
        *count += 1;
        *first = first.take().or(refusal);
    }

    /// Returns the exit code.
    pub(super) fn print(mut self, out: Output) -> Result<ExitCode, Failure> {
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
        if out.is_json() {
            out.json(&json!(self))?;
        } else {
            self.print_text(out)?;
        }
        Ok(exit_code(self.is_complete()))
    }

    fn is_complete(&self) -> bool {
        self.omitted.is_empty() && self.conflicts.is_empty()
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
        for (title, remarks) in [
            ("Notes", &self.notes),
            ("Conflicts", &self.conflicts),
            ("Left out", &self.omitted),
        ] {
            if !remarks.is_empty() {
                out.line(&format!("\n{title}:"))?;
            }
            for remark in remarks {
                out.line(&format!("  {}", line(remark)))?;
            }
        }
        if !self.conflicts.is_empty() {
            out.line("\nTo keep a mount of Holdfast beside Vault's, move it first with `holdfast auth move` or `holdfast secrets move`.\n--overwrite replaces conflicts with Vault's version, including the policies of your own token, but no auth method that has aliases.")?;
        }
        out.line(match (self.dry_run, self.is_complete()) {
            (true, _) => "\nThis was a dry run: nothing was written.",
            (false, true) => {
                "\nEverything has moved. Next: `holdfast migrate verify`, switch the clients, then `holdfast migrate finish`."
            }
            (false, false) => {
                "\nThe migration is incomplete. If an earlier run has moved one of these records, that version remains."
            }
        })
    }
}

/// A remark that cannot add lines to a terminal.
pub(super) fn line(remark: &Remark) -> String {
    one_line(&format!("{}: {}", remark.what, remark.why))
}
