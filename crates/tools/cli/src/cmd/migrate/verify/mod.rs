//! `holdfast migrate verify`: reads the same paths from the source and from Holdfast, and compares them.

mod compare;
mod own_records;
mod rank;
mod report;
mod servers;
mod table;
mod walk;

use super::progress::Progress;
use crate::cmd::import::SourceAccess;
use crate::failure::Failure;
use crate::session::Session;
use clap::Args;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use report::{Finding, Report};
use servers::{Fault, Servers};
use std::process::ExitCode;
use walk::{Step, Walk};

pub(super) use walk::kind_of;

/// Paths that are read at the same time.
const AT_ONCE: usize = 16;

#[derive(Args)]
pub(crate) struct VerifyArgs {
    /// URL of Vault or OpenBao, including the port. Its token comes from VAULT_TOKEN.
    #[arg(long, value_name = "URL")]
    against: String,
    /// Path that only Holdfast should have, such as another administrator; `*` is any text. Can be repeated.
    #[arg(long, value_name = "PATH")]
    expect: Vec<String>,
    #[command(flatten)]
    access: SourceAccess,
}

impl VerifyArgs {
    /// The session must come from [`Session::open_without_vault`], because Vault's variables belong to the source.
    pub(crate) async fn run(self, session: &Session) -> Result<ExitCode, Failure> {
        let rows = table::rows().map_err(|word| {
            Failure::local(format!("the table of paths has the unknown word {word}"))
        })?;
        let servers =
            Servers([self.access.client(&self.against)?, session.client.with_wrap_ttl("")]);
        Box::pin(servers.check_roles()).await?;
        let walk = Walk {
            servers: &servers,
            rows: &rows,
            own: Box::pin(own_records::Own::read(&servers, self.expect)).await,
        };
        compare_all(&walk).await?.print(session.out)
    }
}

async fn compare_all(walk: &Walk<'_>) -> Result<Report, Failure> {
    let mut report = Report::default();
    // Depth first, so that only the lists on one way down are in memory.
    let mut waiting = Vec::from(Step::of_namespace(""));
    waiting.extend([Step::Status, Step::Ledger(String::new())]);
    let mut running = FuturesUnordered::new();
    let mut progress = Progress::new("paths compared", None);
    loop {
        while running.len() < AT_ONCE
            && let Some(step) = waiting.pop()
        {
            running.push(async move {
                let done = walk.take(&step).await;
                (step, done)
            });
        }
        let Some((step, done)) = running.next().await else {
            return Ok(report);
        };
        match done {
            Ok(done) => {
                waiting.extend(done.steps);
                for (path, finding) in done.findings {
                    report.add(path, finding);
                }
            }
            Err(Fault::NoRoute) => report.skip(step.path()),
            Err(Fault::Unread(why)) => report.add(step.path(), Finding::Unread(why)),
            Err(Fault::Fatal(failure)) => return Err(failure),
        }
        progress.set(report.compared);
    }
}
