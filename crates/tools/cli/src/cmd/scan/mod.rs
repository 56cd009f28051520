//! `holdfast scan`: finds secrets where they do not belong.

mod learn;
mod progress;

use crate::cli::{EXIT_FOUND, EXIT_INCOMPLETE};
use crate::failure::{Failure, cannot};
use crate::output::{Output, one_line, print_stderr};
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_agent::{OutputFile, WriteMode};
use holdfast_scan::{Allowed, Finding, Index, Report, Scanner};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Variable with the path of an index.
const INDEX: &str = "HOLDFAST_SCAN_INDEX";
/// Maximum number of warnings about skipped input that are printed.
const SKIPPED_MAX: usize = 20;

/// Scan files, Git history, container images and logs for leaked secrets.
///
/// Exits with 3 if it finds secrets, and with 4 if it finds none but could not read everything. It
/// reads UTF-16 and nested gzip, tar and zip (jar, war) archives, and reports what it cannot read,
/// such as xz or an encrypted zip. Files that .gitignore excludes are skipped.
///
/// To allow a finding, add a `holdfast-scan:allow` comment on its line, or add its fingerprint or a
/// file pattern to .holdfast-scan. A pattern also allows unreadable files.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Scan {
    #[command(subcommand)]
    command: Option<Command>,
    /// File or directory; `-` reads standard input.
    #[arg(default_value = ".")]
    path: PathBuf,
    /// Scan the Git history: all commits, or a range such as main..HEAD.
    #[arg(long, value_name = "RANGE", num_args = 0..=1, group = "source")]
    history: Option<Option<String>>,
    /// Scan the staged changes in a Git repository, for a pre-commit hook.
    #[arg(long, group = "source")]
    staged: bool,
    /// Scan a container image archive from `docker save`.
    #[arg(long, value_name = "FILE", group = "source")]
    image: Option<PathBuf>,
    /// Also detect the secrets in this `holdfast scan learn` index. Defaults to
    /// HOLDFAST_SCAN_INDEX.
    #[arg(long, value_name = "FILE")]
    index: Option<PathBuf>,
    /// Write the findings to this file as SARIF, for CI systems.
    #[arg(long, value_name = "FILE")]
    sarif: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Command {
    Learn(learn::Learn),
}

/// A scanner for all rules and the index that the user has chosen.
pub(crate) fn scanner(index: Option<&Path>) -> Result<Scanner, Failure> {
    let from_env = std::env::var_os(INDEX).filter(|path| !path.is_empty());
    let path = index.map(Path::to_owned).or(from_env.map(PathBuf::from));
    let read = |path: PathBuf| {
        let text = holdfast_text::read(&path).map_err(cannot("read", &path))?;
        let attempted = format!("cannot use {}", path.display());
        Index::parse(&text).map_err(|error| Failure::caused_by(&attempted, &error))
    };
    Ok(Scanner::new(path.map(read).transpose()?))
}

impl Scan {
    /// Whether it runs without a server.
    pub(crate) const fn is_offline(&self) -> bool {
        self.command.is_none()
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self.command {
            Some(Command::Learn(learn)) => learn.run(session).await,
            None => Ok(()),
        }
    }

    pub(crate) fn run_offline(&self, out: Output) -> Result<ExitCode, Failure> {
        let scanner = scanner(self.index.as_deref())?;
        let report = Report::new(Allowed::read(&self.path)?);
        let shown = || {
            let (files, bytes) = report.progress();
            format!("{files} files, {} MB, {} secrets", bytes >> 20, report.count())
        };
        progress::with_progress(shown, || self.scan(&scanner, &report))?;
        let findings = report.findings();
        if let Some(path) = &self.sarif {
            let text = holdfast_scan::sarif(&findings, env!("CARGO_PKG_VERSION")).to_string();
            OutputFile::save(path, WriteMode::Public, text).map_err(cannot("write", path))?;
        }
        let skipped = report.skipped();
        for one in skipped.iter().take(SKIPPED_MAX) {
            print_stderr(&format!("warning: not scanned: {}", one_line(one)));
        }
        if skipped.len() > SKIPPED_MAX {
            print_stderr(&format!(
                "warning: at least {} files were not scanned; --json lists them",
                skipped.len()
            ));
        }
        if out.is_json() {
            let count = report.count();
            out.json(&json!({ "count": count, "findings": findings, "skipped": skipped }))?;
        } else {
            self.show(&report, &findings, out)?;
        }
        Ok(match report.count() {
            0 if skipped.is_empty() => ExitCode::SUCCESS,
            0 => ExitCode::from(EXIT_INCOMPLETE),
            _ => ExitCode::from(EXIT_FOUND),
        })
    }

    fn scan(&self, scanner: &Scanner, report: &Report) -> Result<(), Failure> {
        let path = &self.path;
        if let Some(range) = &self.history {
            let range = range.as_deref();
            if let Some(directory) = range.filter(|range| Path::new(range).is_dir()) {
                let text = format!(
                    "to scan another repository, write `holdfast scan {directory} --history`"
                );
                return Err(Failure::local(text));
            }
            holdfast_scan::scan_history(scanner, path, range, report)?;
        } else if self.staged {
            holdfast_scan::scan_staged(scanner, path, report)?;
        } else if let Some(image) = &self.image {
            holdfast_scan::scan_image(scanner, image, report)?;
        } else if path.as_os_str() == "-" {
            holdfast_scan::scan_stream(scanner, std::io::stdin().lock(), "-", report)?;
        } else {
            holdfast_scan::scan_tree(scanner, path, report)?;
        }
        Ok(())
    }

    fn show(&self, report: &Report, findings: &[Finding], out: Output) -> Result<(), Failure> {
        let (files, _) = report.progress();
        if findings.is_empty() {
            let rest = match report.skipped().len() {
                0 => "",
                _ => " Not everything was read.",
            };
            return out.line(&format!("No secrets found in {files} files.{rest}"));
        }
        let origin = match (&self.history, &self.image) {
            (Some(_), _) => Some("Commit"),
            (_, Some(_)) => Some("Layer"),
            _ => None,
        };
        let mut headings = vec!["Rule", "File", "Line", "Value", "Fingerprint"];
        headings.extend(origin);
        let rows: Vec<Vec<String>> =
            findings.iter().map(|finding| row(finding, origin.is_some())).collect();
        out.table(&headings, &rows)?;
        for finding in findings {
            for secret in &finding.secrets {
                let owner = secret.owner.as_deref();
                let owner = owner.map_or(String::new(), |owner| format!(", owned by {owner}"));
                let text = format!(
                    "{}:{} contains {} of {}{owner}. Rotate it: {}",
                    finding.place.file, finding.line, secret.key, secret.path, secret.rotate
                );
                // A name with a line break could pretend to be another command.
                out.line(&format!("\n{}", one_line(&text)))?;
            }
        }
        out.line(&format!("\nSecrets: {}, in {files} files.", report.count()))
    }
}

fn row(finding: &Finding, has_origin: bool) -> Vec<String> {
    let place = &finding.place;
    let mut row = vec![
        finding.rule.to_owned(),
        place.file.clone(),
        finding.line.to_string(),
        finding.value.clone(),
        finding.fingerprint.clone(),
    ];
    if has_origin {
        let origin = place.commit.as_ref().or(place.layer.as_ref());
        row.push(origin.map_or(String::new(), |id| id.chars().take(12).collect()));
    }
    row
}

impl From<holdfast_scan::Error> for Failure {
    fn from(error: holdfast_scan::Error) -> Self {
        Self::local(error.to_string())
    }
}
