//! `holdfast migrate verify`: reads the same paths from the source and from Holdfast, and compares them.

mod compare;
mod report;
mod servers;
mod table;
mod walk;

use crate::cmd::import::SourceAccess;
use crate::failure::Failure;
use crate::output::print_stderr;
use crate::session::Session;
use clap::Args;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use holdfast_client::Request;
use report::{Finding, Report};
use servers::{Fault, Servers};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use walk::{Step, Walk};

/// Paths that are read at the same time.
const AT_ONCE: usize = 16;
const PROGRESS: Duration = Duration::from_secs(1);

#[derive(Args)]
pub(crate) struct VerifyArgs {
    /// URL of Vault or OpenBao, including the port. Its token comes from VAULT_TOKEN.
    #[arg(long, value_name = "URL")]
    against: String,
    #[command(flatten)]
    access: SourceAccess,
}

impl VerifyArgs {
    /// The session must come from [`Session::open_without_vault`], because Vault's variables belong to the source.
    pub(crate) async fn run(self, session: &Session) -> Result<ExitCode, Failure> {
        let rows = table::rows().map_err(|word| {
            Failure::local(format!("the table of paths has the unknown word {word}"))
        })?;
        let servers = Servers([
            self.access.client(&self.against)?,
            session.client.with_wrap_ttl(""),
        ]);
        Box::pin(servers.check_roles()).await?;
        let own = servers
            .read([true; 2], || Request::get("auth/token/lookup-self"))
            .await;
        // A token that may not look itself up is compared like any other.
        let own = own.into_iter().flatten().flatten();
        let walk = Walk {
            servers: &servers,
            rows: &rows,
            accessors: own.filter_map(|mut data| data.remove("accessor")).collect(),
        };
        compare_all(&walk).await?.print(session.out)
    }
}

async fn compare_all(walk: &Walk<'_>) -> Result<Report, Failure> {
    let mut report = Report::default();
    // Depth first, so that only the lists on one way down are in memory.
    let mut waiting = Vec::from(Step::of_namespace(""));
    let mut running = FuturesUnordered::new();
    let mut reported = Instant::now();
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
            Err(Fault::NoRoute) => {}
            Err(Fault::Unread(why)) => report.add(step.path(), Finding::Unread(why)),
            Err(Fault::Fatal(failure)) => return Err(failure),
        }
        if reported.elapsed() >= PROGRESS {
            reported = Instant::now();
            print_stderr(&format!(
                "{} paths compared, at least {} to go",
                report.compared,
                waiting.len() + running.len()
            ));
        }
    }
}
