//! `holdfast debug`: collects what a report about a problem needs into one archive.

mod archive;
mod collect;

use super::monitor::{FORMATS, LEVELS};
use crate::cli::EXIT_INCOMPLETE;
use crate::cmd::policy::now_ms;
use crate::dialect::Dialect;
use crate::failure::Failure;
use crate::output::{one_line, print_stderr};
use crate::session::Session;
use crate::signals;
use archive::Archive;
use clap::{ArgAction, Args, ValueEnum};
use collect::{Collector, Plan, Target};
use futures::future::join_all;
use holdfast_agent::OutputFile;
use holdfast_client::{Consistency, Request, Token};
use holdfast_types::{Date, parse_duration, rfc3339};
use serde_json::{Value as Json, json};
use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum number of samples that `holdfast debug` takes of a target. They are in memory until the end.
const SAMPLES_MAX: u32 = 1000;
/// Seconds between two reports of the progress, if standard error is not a terminal.
const REPORT_SECONDS: u64 = 30;

/// Collect logs, metrics and status into an archive for a bug report.
///
/// Watches the nodes in --addr for some time; Ctrl-C ends that early and still writes the archive.
/// Only its owner can read it. It contains addresses and can contain names of mounts, roles and
/// secrets, but no values, keys or tokens. Also works while the cluster has no leader.
///
/// What could not be collected is named, also in index.json, and the exit code is then 4.
/// docs/operations/monitoring.md has a policy with the required permissions.
#[derive(Args)]
pub(crate) struct DebugArgs {
    /// How long to collect.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_time)]
    duration: Duration,
    /// Time between two samples of the status.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_time)]
    interval: Duration,
    /// Time between two samples of the metrics.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_time)]
    metrics_interval: Duration,
    /// What to collect; by default everything. Can be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    target: Vec<Target>,
    /// Collect from every member of the cluster, at its own API address.
    #[arg(long)]
    all_nodes: bool,
    /// Lowest severity in the log.
    #[arg(long, value_name = "LEVEL", default_value = "debug", value_parser = LEVELS, ignore_case = true)]
    log_level: String,
    /// Format of the log.
    #[arg(long, value_name = "FORMAT", default_value = "standard", value_parser = FORMATS, ignore_case = true)]
    log_format: String,
    /// New file for the archive; `.tar.gz` is added if it is missing. Defaults to a name with the time.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// With `false`, write a directory in place of an archive.
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, default_value = "true", default_missing_value = "true")]
    compress: bool,
}

fn parse_time(text: &str) -> Result<Duration, &'static str> {
    let time = parse_duration(text).ok();
    time.filter(|time| time.as_secs() > 0)
        .ok_or("must be a duration of at least a second, such as 30s or 5m")
}

impl DebugArgs {
    pub(crate) async fn run(self, session: &Session) -> Result<ExitCode, Failure> {
        if self.duration > self.interval.min(self.metrics_interval) * SAMPLES_MAX {
            return Err(Failure::local(format!(
                "--duration would take more than {SAMPLES_MAX} samples; raise --interval and --metrics-interval"
            )));
        }
        let session = session.in_root_namespace()?.without_wrapping()?;
        // If this fails, there is nothing to collect.
        let seal = session.get("sys/seal-status").await?;
        let mut missing = Vec::new();
        let collectors = self.collectors(&session, &mut missing).await?;
        let (interrupted, started_ms) = (signals::shutdown()?, now_ms());
        let archive = Archive::create(self.path(started_ms, session.dialect()), self.compress)?;
        let (plan, began) = (self.plan(), Instant::now());
        let addresses: Vec<&str> = collectors.iter().map(Collector::address).collect();
        print_stderr(&format!(
            "Collecting from {} for {} s. Press Ctrl-C to end early.",
            addresses.join(", "),
            self.duration.as_secs()
        ));
        let is_interrupted = tokio::select! {
            _ = join_all(collectors.iter().map(|collector| collector.run(&plan))) => false,
            () = interrupted => true,
            () = show_progress(began, self.duration) => false,
        };
        overwrite_line("");

        let mut files = Vec::new();
        for collector in &collectors {
            files.extend(collector.take_files());
            missing.extend(collector.take_missing());
        }
        let names: Vec<&String> = files.iter().map(|(name, _)| name).collect();
        let mut index = json!({
            "timestamp": rfc3339(Date::from_unix_ms(started_ms)),
            "duration_seconds": began.elapsed().as_secs(),
            "interrupted": is_interrupted,
            "client_version": session.dialect().version(),
            "server_version": seal["version"],
            "nodes": addresses,
            "files": names,
            "errors": missing,
        });
        files.push(("index.json".to_owned(), format!("{index:#}\n")));
        let token = session.client.token_in_use().map(Token::expose);
        let path = archive.write(files, token, started_ms / 1000)?;
        let path = path.display().to_string();
        index["output"] = Json::from(path.as_str());
        report(&session, &index, &path, &missing)
    }

    fn plan(&self) -> Plan {
        let all = Target::value_variants().iter().copied();
        let is_wanted = |target: &Target| {
            self.target.contains(target) || (self.target.is_empty() && *target != Target::Pprof)
        };
        Plan {
            targets: all.filter(is_wanted).collect(),
            end: Instant::now() + self.duration,
            interval: self.interval,
            metrics_interval: self.metrics_interval,
            log_level: self.log_level.clone(),
            log_format: self.log_format.clone(),
        }
    }

    fn path(&self, started_ms: u64, dialect: Dialect) -> PathBuf {
        let time = rfc3339(Date::from_unix_ms(started_ms - started_ms % 1000)).replace(':', "-");
        let default = || PathBuf::from(format!("{}-debug-{time}", dialect.program()));
        let mut path = self.output.clone().unwrap_or_else(default).into_os_string();
        let name = path.to_string_lossy().into_owned();
        if self.compress && archive::stem(&name) == name && !OutputFile::is_stream(path.as_ref()) {
            path.push(".tar.gz");
        }
        PathBuf::from(path)
    }

    /// One for each node. Each keeps to its address, so that its samples are of one node.
    async fn collectors(
        &self,
        session: &Session,
        missing: &mut Vec<Json>,
    ) -> Result<Vec<Collector>, Failure> {
        let mut clients = session.node_clients()?;
        if self.all_nodes {
            match member_addresses(session).await {
                Ok(addresses) => {
                    clients.clear();
                    for address in addresses {
                        let client = session.client_of(&address)?;
                        clients.push((address, client));
                    }
                }
                Err(failure) => missing.push(json!({
                    "node": "other members",
                    "path": "sys/cluster/nodes",
                    "error": session.failure(failure).first_line(),
                    "count": 1,
                })),
            }
        }
        clients.sort_by(|one, other| one.0.cmp(&other.0));
        clients.dedup_by(|one, other| one.0 == other.0);
        let collectors = clients.into_iter();
        Ok(collectors
            .map(|(address, client)| Collector::new(address, client, session.dialect()))
            .collect())
    }
}

async fn member_addresses(session: &Session) -> Result<Vec<String>, Failure> {
    let request = Request::get("sys/cluster/nodes").consistency(Consistency::Stale);
    let body = session.call(request).await?.body.unwrap_or_default();
    let nodes = body["data"]["nodes"].as_array().into_iter().flatten();
    let addresses: Vec<String> =
        nodes.filter_map(|node| node["api_address"].as_str()).map(str::to_owned).collect();
    if addresses.is_empty() {
        return Err(Failure::local("the node knows no members"));
    }
    Ok(addresses)
}

/// Never returns.
async fn show_progress(began: Instant, duration: Duration) {
    for round in 1..u64::MAX {
        sleep(Duration::from_secs(1)).await;
        let text = match began.elapsed() {
            done if done > duration => "Waiting for the last responses".to_owned(),
            done => format!("Collected for {} of {} s", done.as_secs(), duration.as_secs()),
        };
        if !overwrite_line(&text) && round.is_multiple_of(REPORT_SECONDS) {
            print_stderr(&text);
        }
    }
}

/// Replaces the last line of a terminal. Returns false if standard error is none.
fn overwrite_line(text: &str) -> bool {
    let mut stderr = std::io::stderr();
    stderr.is_terminal() && write!(stderr, "\r{text:40}\r").is_ok()
}

fn report(
    session: &Session,
    index: &Json,
    path: &str,
    missing: &[Json],
) -> Result<ExitCode, Failure> {
    for entry in missing {
        let [node, what, why] =
            ["node", "path", "error"].map(|name| entry[name].as_str().unwrap_or_default());
        print_stderr(&one_line(&format!("warning: not collected: {what} of {node}: {why}")));
    }
    if session.out.is_json() && !session.is_vault() {
        session.out.json(index)?;
    } else {
        let of_vault = format!("Bundle written to: {path}");
        session.out.success(&format!("Wrote {path}"), &of_vault)?;
    }
    // Vault's CLI exits with 0 whatever is missing.
    let is_complete = missing.is_empty() || session.is_vault();
    Ok(ExitCode::from(if is_complete { 0 } else { EXIT_INCOMPLETE }))
}
