//! What became of the secrets of an import, and its exit code.

use super::Secret;
use super::copy::Outcome;
use crate::cli::{EXIT_INCOMPLETE, EXIT_REFUSED};
use crate::failure::Failure;
use crate::output::{Output, print_stderr, printable};
use holdfast_kubernetes::BASE64_KEYS;
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Summary {
    /// Whether the command has `--merge`.
    pub(super) can_merge: bool,
    copied: usize,
    equal: usize,
    deleted: usize,
    different: Vec<String>,
    failed: Vec<String>,
    /// What did not come over, by the path of its secret.
    left_out: BTreeMap<String, Vec<String>>,
    /// The keys with binary values, by the path of their secret.
    base64: BTreeMap<String, Vec<String>>,
    /// Secrets of which only the latest version was asked for, and that have older ones.
    with_older_versions: usize,
}

impl Summary {
    pub(super) fn leave_out(&mut self, path: &str, why: String) {
        print_stderr(&printable(&format!("left out: {path}: {why}")));
        self.left_out.entry(path.to_owned()).or_default().push(why);
    }

    pub(super) fn add(
        &mut self,
        path: String,
        copied: Result<(Outcome, Secret), Failure>,
    ) -> Result<(), Failure> {
        let (outcome, secret) = match copied {
            Ok(copied) => copied,
            Err(failure) => return self.add_failure(path, failure),
        };
        match outcome {
            Outcome::Copied => self.copied += 1,
            Outcome::Equal => self.equal += 1,
            Outcome::Deleted => self.deleted += 1,
            Outcome::Different => {
                print_stderr(&printable(&format!(
                    "there is a different secret, not replaced: {path}"
                )));
                self.different.push(path);
                return Ok(());
            }
        }
        let has_older = !secret.has_all_versions && secret.history.current() > 1;
        self.with_older_versions += usize::from(has_older);
        for why in secret.left_out {
            self.leave_out(&path, why);
        }
        if !secret.base64_keys.is_empty() {
            let keys = secret.base64_keys.join(", ");
            print_stderr(&printable(&format!(
                "binary, stored in base64 ({BASE64_KEYS}): {path}: {keys}"
            )));
            self.base64.insert(path, secret.base64_keys);
        }
        Ok(())
    }

    /// A server that is gone ends the import. One that refuses a single secret does not.
    fn add_failure(&mut self, path: String, failure: Failure) -> Result<(), Failure> {
        if failure.code == EXIT_REFUSED {
            print_stderr(&printable(&format!("not copied: {path}: {}", failure.text)));
            self.failed.push(path);
            return Ok(());
        }
        let hint = match self.count() {
            0 => "",
            _ => "Run the command again to continue: what was copied is skipped.",
        };
        Err(failure.map_text(|text| printable(&format!("{path}: {text}"))).with_hint(hint))
    }

    pub(super) const fn count(&self) -> usize {
        self.copied + self.equal + self.deleted + self.different.len() + self.failed.len()
    }

    pub(super) fn print(&self, out: Output, is_dry_run: bool) -> Result<(), Failure> {
        if self.with_older_versions > 0 {
            print_stderr(&format!(
                "note: secrets with older versions at the source: {}. Without --all-versions, only the latest is \
                 copied, and its number changes",
                self.with_older_versions
            ));
        }
        if out.is_json() {
            return out.json(&json!({
                "copied": self.copied, "equal": self.equal, "deleted": self.deleted,
                "different": self.different, "failed": self.failed, "dry_run": is_dry_run,
                "left_out": self.left_out, "base64": self.base64,
            }));
        }
        let copied = if is_dry_run { "To copy" } else { "Copied and compared" };
        let rows = [
            (copied, self.copied),
            ("Already there", self.equal),
            ("Deleted at the source", self.deleted),
            ("Different, not replaced", self.different.len()),
            ("Not copied after an error", self.failed.len()),
            ("Left out, whole or in part", self.left_out.len()),
        ];
        let rows = rows.map(|(name, count)| vec![name.to_owned(), count.to_string()]);
        out.table(&["Result", "Secrets"], &rows)
    }

    pub(super) fn check(&self) -> Result<(), Failure> {
        if !self.failed.is_empty() {
            let text = "some secrets were not copied; fix the cause and run the command again";
            return Err(Failure::local(text));
        }
        if !self.different.is_empty() {
            return Err(Failure::local(match self.can_merge {
                true => {
                    "the secret differs; --merge sets the file's keys in it, and --overwrite replaces all its keys"
                }
                false => "some secrets differ; --overwrite replaces them",
            }));
        }
        if !self.left_out.is_empty() {
            return Err(Failure::new(
                EXIT_INCOMPLETE,
                "the import is incomplete: keep the source until you have checked the lines above",
            ));
        }
        Ok(())
    }
}
