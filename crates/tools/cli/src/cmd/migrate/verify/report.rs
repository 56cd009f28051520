//! The result of a comparison. It has paths and the names of fields, but no values.

use super::rank::Rank;
use crate::cli::{EXIT_FOUND, EXIT_INCOMPLETE};
use crate::failure::Failure;
use crate::output::{Output, one_line};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

/// Maximum number of paths that `holdfast migrate verify` names for each rank. Further ones are counted.
const NAMED_MAX: usize = 10_000;
/// Maximum number of cosmetic differences that `holdfast migrate verify` prints as text.
const COSMETIC_LINES_MAX: usize = 20;
/// What Vault's API does not show, so that a change after the snapshot goes unnoticed.
const HIDDEN: [&str; 7] = [
    "MFA enrollments",
    "passwords",
    "private and TOTP keys",
    "credentials of mounts",
    "cubbyholes",
    "values of deleted KV versions",
    "lockout settings in Vault's configuration file",
];

pub(super) enum Finding {
    Equal,
    /// With the names of the fields.
    Different(Vec<String>, Rank),
    Missing(Rank),
    Extra(Rank),
    Unread(String),
}

#[derive(Default)]
pub(super) struct Report {
    pub(super) compared: usize,
    findings: BTreeMap<String, Finding>,
    /// The numbers of findings by rank; `None` for unread paths.
    counts: BTreeMap<Option<Rank>, usize>,
    unnamed: u64,
    /// Paths for which the source has no route.
    skipped: BTreeSet<String>,
}

impl Report {
    pub(super) fn add(&mut self, path: String, finding: Finding) {
        self.compared += usize::from(!matches!(finding, Finding::Unread(_)));
        let rank = match finding {
            Finding::Equal => return,
            Finding::Unread(_) => None,
            Finding::Different(_, rank) | Finding::Missing(rank) | Finding::Extra(rank) => {
                Some(rank)
            }
        };
        let count = self.counts.entry(rank).or_default();
        *count += 1;
        if *count <= NAMED_MAX {
            self.findings.insert(path, finding);
        } else if rank != Some(Rank::Cosmetic) {
            self.unnamed += 1;
        }
    }

    pub(super) fn skip(&mut self, path: String) {
        self.skipped.insert(path);
    }

    fn limits(&self) -> impl Iterator<Item = String> {
        let count = self.skipped.len();
        let skipped = self.skipped.first().map(|first| {
            format!("Skipped, because the source has no such route: {count}, such as {first}.")
        });
        skipped.into_iter().chain([format!(
            "Not compared, because Vault's API hides them: {}. Only a run with a new snapshot brings changes to such records.",
            HIDDEN.join(", ")
        )])
    }

    pub(super) fn print(&self, out: Output) -> Result<ExitCode, Failure> {
        let [mut differences, mut harmless, mut unread] = [const { Vec::new() }; 3];
        let mut lines = Vec::new();
        for (path, finding) in &self.findings {
            let (state, fields, text, rank) = match finding {
                Finding::Equal => continue,
                Finding::Unread(why) => {
                    unread.push(json!({ "path": path, "why": why }));
                    lines.push(format!("{path} was not compared: {why}"));
                    continue;
                }
                Finding::Different(fields, rank) => ("different", &fields[..], "differs in ", rank),
                Finding::Missing(rank) => ("missing", &[][..], "is missing in Holdfast", rank),
                Finding::Extra(rank) => ("extra", &[][..], "is only in Holdfast", rank),
            };
            let (matters, rank) = (*rank != Rank::Cosmetic, rank.name());
            if matters || harmless.len() < COSMETIC_LINES_MAX {
                lines.push(format!("{rank}: {path} {text}{}", fields.join(", ")));
            }
            let shown = json!({ "path": path, "state": state, "fields": fields, "rank": rank });
            match matters {
                true => differences.push(shown),
                false => harmless.push(shown),
            }
        }
        let count = |rank| self.counts.get(&Some(rank)).copied().unwrap_or(0);
        let [wider, narrower, cosmetic] = [Rank::Wider, Rank::Narrower, Rank::Cosmetic].map(count);
        let (differs, is_incomplete) = (!differences.is_empty(), !unread.is_empty());
        if out.is_json() {
            out.json(&json!({
                "compared": self.compared, "differences": differences, "unread": unread, "unnamed": self.unnamed,
                "cosmetic": harmless, "ranks": { "wider": wider, "narrower": narrower, "cosmetic": cosmetic },
                "skipped": self.skipped, "not_compared": HIDDEN,
            }))?;
        } else {
            lines.sort();
            if self.unnamed > 0 {
                lines.push(format!("and {} more", self.unnamed));
            }
            if wider + narrower + cosmetic > 0 {
                lines.push(format!(
                    "{wider} wider or of unknown effect, {narrower} narrower, {cosmetic} cosmetic."
                ));
            }
            lines.extend(self.limits());
            lines.push(format!(
                "Compared {} paths: {}.",
                self.compared,
                match (differs, is_incomplete) {
                    (false, false) => "the servers agree on these",
                    (true, false) => "the servers differ",
                    (false, true) if self.compared == 0 => "nothing could be read",
                    (false, true) => "these agree, but others could not be read",
                    (true, true) => "the servers differ, and other paths could not be read",
                }
            ));
            for line in lines {
                out.line(&one_line(&line))?;
            }
        }
        Ok(match (is_incomplete, differs) {
            (_, true) => ExitCode::from(EXIT_FOUND),
            (true, false) => ExitCode::from(EXIT_INCOMPLETE),
            (false, false) => ExitCode::SUCCESS,
        })
    }
}
