//! What was found, what was skipped, and how much was read.

use crate::allowlist::Allowed;
use crate::index::Owned;
use crate::scanner::{Found, Scanner};
use crate::unpack::scan_file;
use serde::Serialize;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// Maximum number of findings listed per scan. Further findings are only counted.
const FINDINGS_MAX: usize = 10_000;
/// Maximum number of skipped inputs listed per scan.
const SKIPPED_MAX: usize = 1_000;
/// Maximum number of characters of a secret that a finding shows, and at most one in six.
const SHOWN_CHARS_MAX: usize = 4;
/// Shorter values are often passwords that people chose, for which each character and each bit would help to guess them.
const SHORT_BYTES: usize = 16;

/// Where something was found.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Place {
    /// Path of the file, relative to what was scanned; `archive!/name` for an entry of an archive.
    pub file: String,
    /// The commit that added it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The layer of the image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub layer: Option<String>,
}

/// A secret that was found. It contains only the beginning of its value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// Where.
    #[serde(flatten)]
    pub place: Place,
    /// Number of the line, from 1.
    pub line: u64,
    /// Name of the rule.
    pub rule: &'static str,
    /// What it is.
    pub description: &'static str,
    /// The first characters.
    pub value: String,
    /// Identifies it in the file of allowed findings.
    pub fingerprint: String,
    /// The secrets that have this value, if an index knows it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<Owned>,
}

/// Identifies a rule and a value, in memory only.
pub(crate) type Key = [u8; 32];

/// The result of a scan. Several threads can add to it.
#[derive(Default)]
pub struct Report {
    allowed: Allowed,
    findings: Mutex<Vec<Finding>>,
    skipped: Mutex<BTreeSet<String>>,
    found: AtomicU64,
    files: AtomicU64,
    bytes: AtomicU64,
}

impl Report {
    /// An empty report that leaves out what is allowed.
    #[must_use]
    pub fn new(allowed: Allowed) -> Self {
        Self { allowed, ..Self::default() }
    }

    /// Numbers of files and bytes that were read until now.
    pub fn progress(&self) -> (u64, u64) {
        (self.files.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed))
    }

    /// How many secrets were found.
    pub fn count(&self) -> u64 {
        self.found.load(Ordering::Relaxed)
    }

    /// The findings in order. There can be fewer than [`Self::count`].
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = lock(&self.findings).clone();
        findings.sort();
        findings
    }

    /// What was not read, or not completely, and why.
    #[must_use]
    pub fn skipped(&self) -> Vec<String> {
        lock(&self.skipped).iter().cloned().collect()
    }

    pub(crate) fn skip(&self, what: &str, why: &str) {
        let mut skipped = lock(&self.skipped);
        if skipped.len() < SKIPPED_MAX {
            skipped.insert(format!("{what}: {why}"));
        }
    }

    pub(crate) fn add_bytes(&self, count: u64) {
        self.bytes.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, finding: Finding) {
        self.found.fetch_add(1, Ordering::Relaxed);
        let mut findings = lock(&self.findings);
        if findings.len() < FINDINGS_MAX {
            findings.push(finding);
        }
    }

    /// Whether all findings in this file are allowed.
    pub(crate) fn allows_file(&self, file: &str) -> bool {
        self.allowed.contains_file(file)
    }

    /// Scans one file and adds what it contains.
    pub(crate) fn scan(&self, scanner: &Scanner, place: &Place, from: impl Read) -> io::Result<()> {
        for (_, finding) in self.findings_in(scanner, place, from)? {
            self.add(finding);
        }
        Ok(())
    }

    /// The findings in one file that are not allowed.
    pub(crate) fn findings_in(
        &self,
        scanner: &Scanner,
        place: &Place,
        mut from: impl Read,
    ) -> io::Result<Vec<(Key, Finding)>> {
        if self.allows_file(&place.file) {
            return Ok(Vec::new());
        }
        let mut findings = Vec::new();
        scan_file(scanner, self, place, &mut from, &mut |place, found| {
            let (key, finding) = finding(place, &found);
            if findings.len() < FINDINGS_MAX && !self.allowed.contains(&finding.fingerprint) {
                findings.push((key, finding));
            }
        })?;
        if findings.len() == FINDINGS_MAX {
            self.skip(&place.file, "it has too many secrets to compare them all");
        }
        self.files.fetch_add(1, Ordering::Relaxed);
        Ok(findings)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn finding(place: &Place, found: &Found<'_>) -> (Key, Finding) {
    let rule = found.kind.rule();
    let (name, about) =
        rule.map_or(("known-secret", "Value of a secret"), |rule| (rule.name, rule.about));
    let key = |parts: &[&[u8]]| {
        let mut hasher = blake3::Hasher::new();
        for part in parts {
            hasher.update(part).update(&[0]);
        }
        *hasher.finalize().as_bytes()
    };
    let whole = key(&[name.as_bytes(), found.value]);
    // Fingerprints are published. Twelve bits tell values in a file apart, and do not help to guess long ones.
    let [first, second, ..] = whole;
    let part = match found.value.len() {
        0..SHORT_BYTES => [first & 0xf0, 0],
        _ => [first, second & 0xf0],
    };
    let short = key(&[name.as_bytes(), place.file.as_bytes(), &part]);
    let finding = Finding {
        place: place.clone(),
        line: found.line,
        rule: name,
        description: about,
        value: beginning(found.value),
        fingerprint: short.iter().take(8).map(|byte| format!("{byte:02x}")).collect(),
        secrets: found.kind.owned().to_vec(),
    };
    (whole, finding)
}

/// The first characters of a value, unless it is short.
fn beginning(value: &[u8]) -> String {
    let count = match value.len() {
        0..SHORT_BYTES => 0,
        length => SHOWN_CHARS_MAX.min(length / 6),
    };
    let shown = value.iter().take(count);
    let printable = shown.map(|byte| if byte.is_ascii_graphic() { char::from(*byte) } else { '.' });
    printable.chain("***".chars()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scanner::Kind;

    fn found(value: &str, file: &str) -> Finding {
        let place = Place { file: file.to_owned(), ..Place::default() };
        let found = Found { kind: Kind::Rule(0), line: 1, value: value.as_bytes() };
        finding(&place, &found).1
    }

    #[test]
    fn findings_show_only_the_beginning() {
        assert_eq!(found("ghp_0123456789012345678901234567890", "a").value, "ghp_***");
        assert_eq!(found("hunter2", "a").value, "***");
    }

    #[test]
    fn fingerprint_depends_on_file_and_value() {
        let one = found("Zk3vQ9xTLm2wRt8yPq", "a").fingerprint;
        assert_eq!(one, found("Zk3vQ9xTLm2wRt8yPq", "a").fingerprint);
        assert_ne!(one, found("Zk3vQ9xTLm2wRt8yPq", "b").fingerprint);
        assert_ne!(one, found("other-value", "a").fingerprint);
    }

    #[test]
    fn fingerprints_do_not_identify_values() {
        for (name, max) in [("value", 16), ("value-of-a-secret", 4096)] {
            let all = (0..20_000).map(|number| found(&format!("{name}-{number}"), "a").fingerprint);
            let different: BTreeSet<String> = all.collect();
            assert!(different.len() <= max, "{}", different.len());
        }
    }
}
