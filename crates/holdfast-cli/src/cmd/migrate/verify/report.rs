//! The result of a comparison. It has paths and the names of fields, but no values.

use crate::cli::{EXIT_FOUND, EXIT_INCOMPLETE};
use crate::failure::Failure;
use crate::output::{Output, one_line};
use serde_json::json;
use std::collections::BTreeMap;
use std::process::ExitCode;

/// Maximum number of paths that `holdfast migrate verify` names. Further ones are counted.
const NAMED_MAX: usize = 10_000;

pub(super) enum Finding {
    Equal,
    /// With the names of the fields.
    Different(Vec<String>),
    Missing,
    Extra,
    Unread(String),
}

#[derive(Default)]
pub(super) struct Report {
    pub(super) compared: u64,
    findings: BTreeMap<String, Finding>,
    unnamed: u64,
    differs: bool,
    is_incomplete: bool,
}

impl Report {
    pub(super) fn add(&mut self, path: String, finding: Finding) {
        match finding {
            Finding::Equal => {
                self.compared += 1;
                return;
            }
            Finding::Unread(_) => self.is_incomplete = true,
            _ => {
                self.compared += 1;
                self.differs = true;
            }
        }
        if self.findings.len() < NAMED_MAX {
            self.findings.insert(path, finding);
        } else {
            self.unnamed += 1;
        }
    }

    pub(super) fn print(&self, out: Output) -> Result<ExitCode, Failure> {
        let (mut differences, mut unread, mut lines) = (Vec::new(), Vec::new(), Vec::new());
        for (path, finding) in &self.findings {
            let (state, fields, text) = match finding {
                Finding::Equal => continue,
                Finding::Unread(why) => {
                    unread.push(json!({ "path": path, "why": why }));
                    lines.push(format!("{path} was not compared: {why}"));
                    continue;
                }
                Finding::Different(fields) => (
                    "different",
                    fields.clone(),
                    format!("differs in {}", fields.join(", ")),
                ),
                Finding::Missing => ("missing", Vec::new(), "is missing in Holdfast".to_owned()),
                Finding::Extra => ("extra", Vec::new(), "is only in Holdfast".to_owned()),
            };
            differences.push(json!({ "path": path, "state": state, "fields": fields }));
            lines.push(format!("{path} {text}"));
        }
        if out.is_json() {
            out.json(&json!({ "compared": self.compared, "differences": differences, "unread": unread, "unnamed": self.unnamed }))?;
        } else {
            if self.unnamed > 0 {
                lines.push(format!("and {} more", self.unnamed));
            }
            lines.push(format!(
                "Compared {} paths: {}.",
                self.compared,
                match (self.differs, self.is_incomplete) {
                    (false, false) => "the servers agree",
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
        Ok(match (self.is_incomplete, self.differs) {
            (_, true) => ExitCode::from(EXIT_FOUND),
            (true, false) => ExitCode::from(EXIT_INCOMPLETE),
            (false, false) => ExitCode::SUCCESS,
        })
    }
}
