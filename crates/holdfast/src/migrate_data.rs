//! `holdfast operator migrate-data`.

use clap::Args;
use holdfast_cli::failure::Failure;
use holdfast_cli::input;
use holdfast_cli::output::{Output, print_stderr, printable};
use holdfast_format0::{MigrateError, Migration, Phase};
use serde_json::json;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Shortest time between two lines of progress in one phase.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Migrate a stopped node's data from storage format 0, which the first version wrote.
///
/// Stop all nodes, run this on each as the owner of its data, and restart them. The same key shares
/// unseal the cluster afterward. The old files are kept, and twice their size must be free. If the
/// migration is interrupted, run it again.
#[derive(Args)]
pub(crate) struct MigrateData {
    /// The node's data directory (node.data_dir in its configuration).
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// `-` reads the key shares from standard input, one per line. Prompted for if omitted.
    #[arg(value_name = "-")]
    shares: Option<String>,
    /// Migrate even if a later version that ran on the directory has dropped writes from its log.
    #[arg(long)]
    allow_data_loss: bool,
    /// Abort the process at this step. For crash tests.
    #[arg(long, hide = true)]
    abort_at_step: Option<u64>,
}

impl MigrateData {
    pub(crate) fn run(self, out: Output) -> Result<(), Failure> {
        if self.shares.as_deref().is_some_and(|shares| shares != "-") {
            let text =
                "shares are not accepted as arguments: pass `-`, and the shares on standard input";
            return Err(Failure::local(text));
        }
        holdfast_memory::keep_new_files_private();
        let dir = self.data_dir.display();
        let failed =
            |error: MigrateError| Failure::caused_by(&format!("cannot migrate {dir}"), &error);
        let progress = &mut progress_printer(self.abort_at_step);
        let mut migration =
            Migration::open(&self.data_dir, self.allow_data_loss, progress).map_err(failed)?;
        self.read_shares(&mut migration)?;
        let report = migration.convert(progress).map_err(failed)?;
        let warnings = report.as_ref().map_or(&[][..], |report| &report.warnings);
        // Before the files are exchanged: a run that only completes the exchange does not know them.
        for warning in warnings {
            print_stderr(&format!("warning: {}", printable(warning)));
        }
        let old_files = migration.finish(progress).map_err(failed)?;
        let old_files = old_files.display();
        if out.is_json() {
            return out.json(&json!({
                "data_dir": dir.to_string(),
                "old_files": old_files.to_string(),
                "resumed": report.is_none(),
                "records": report.as_ref().map(|report| report.records),
                "nodes": report.as_ref().map(|report| report.nodes),
                "warnings": warnings,
            }));
        }
        out.line(&match &report {
            Some(report) => format!("Migrated {dir} and verified its {} records.", report.records),
            None => format!("Completed the interrupted migration of {dir}."),
        })?;
        out.line(match report.is_some_and(|report| report.nodes == 1) {
            true => "Start the node as before, and unseal it with the same shares.",
            false => "Migrate the other nodes too. Then start all as before, and unseal them with the same shares.",
        })?;
        out.line(&format!(
            "The old files are in {old_files}. You can delete them once the cluster serves your secrets."
        ))
    }

    fn read_shares(&self, migration: &mut Migration) -> Result<(), Failure> {
        if self.shares.is_some() && !std::io::stdin().is_terminal() {
            let text = input::stdin_text()?;
            for (number, line) in
                (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty())
            {
                let added = migration.add_share(line);
                added.map_err(|error| {
                    Failure::caused_by(&format!("standard input, line {number}"), &error)
                })?;
            }
            return Ok(());
        }
        while migration.missing_shares() > 0 {
            let prompt = format!("Share (hidden, {} more needed): ", migration.missing_shares());
            if let Err(error) = migration.add_share(&input::secret(None, &prompt)?) {
                print_stderr(&format!("error: {error}"));
            }
        }
        Ok(())
    }
}

fn progress_printer(abort_at_step: Option<u64>) -> impl FnMut(Phase, u64) {
    let mut step = 0;
    let mut shown: Option<(Phase, Instant)> = None;
    move |phase, records| {
        step += 1;
        if abort_at_step == Some(step) {
            std::process::abort();
        }
        if shown.is_some_and(|(last, at)| last == phase && at.elapsed() < PROGRESS_INTERVAL) {
            return;
        }
        shown = Some((phase, Instant::now()));
        let text = match phase {
            Phase::Reading => "Reading the old files",
            Phase::Converting => "Converting",
            Phase::Verifying => "Verifying",
            Phase::Replacing => "Replacing the files",
        };
        print_stderr(&match records {
            0 => format!("{text} ..."),
            records => format!("{text} ... {records} records"),
        });
    }
}
