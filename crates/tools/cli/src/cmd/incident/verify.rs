//! `holdfast incident verify`.

use crate::failure::{Failure, cannot};
use crate::session::Session;
use clap::Args;
use holdfast_audit::ReportSignature;
use serde::Deserialize;
use serde_json::json;
use std::path::PathBuf;

/// Verify the signature of an incident report, offline.
#[derive(Args)]
pub(crate) struct Verify {
    /// File written by `holdfast incident report`.
    file: PathBuf,
    /// The cluster's public key, from `holdfast incident key`. Without it, any signer is accepted.
    #[arg(long)]
    key: Option<String>,
}

impl Verify {
    pub(super) fn run(self, session: &Session) -> Result<(), Failure> {
        let name = self.file.display();
        let report = std::fs::read(&self.file).map_err(cannot("read", &self.file))?;
        let signature = signature(&report).ok_or_else(|| {
            Failure::local(format!("{name} was changed after it was signed, or is not a report"))
        })?;
        if self.key.as_ref().is_some_and(|key| *key != signature.key) {
            return Err(Failure::local("the report was signed with another key"));
        }
        let compared = self.key.is_some();
        if session.out.is_json() {
            return session.out.json(&json!({
                "time": signature.time, "signer": signature.signer, "key": signature.key, "compared": compared,
            }));
        }
        let signer = signature.signer.escape_debug();
        let time = signature.time.escape_debug();
        session.out.line(&format!("Unchanged since {time}, when {signer} had it signed."))?;
        if compared {
            return Ok(());
        }
        let key = signature.key.escape_debug();
        session.out.line(&format!(
            "Compare the key with `holdfast incident key`, or pass it with --key: {key}"
        ))
    }
}

/// The last line of a report.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SignatureLine {
    signature: ReportSignature,
}

/// The signature in the last line of a report, if it is valid.
fn signature(report: &[u8]) -> Option<ReportSignature> {
    let lines = report.strip_suffix(b"\n").unwrap_or(report);
    let start = lines.iter().rposition(|byte| *byte == b'\n')? + 1;
    let (text, last) = lines.split_at(start);
    // Any other member would not be covered by the signature.
    let last: SignatureLine = serde_json::from_slice(last).ok()?;
    let signature = last.signature;
    signature.is_valid(text).then_some(signature)
}
