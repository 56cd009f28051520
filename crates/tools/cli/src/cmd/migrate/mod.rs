//! `holdfast migrate`: moves the contents of a snapshot of Vault or OpenBao into the cluster.
//!
//! The snapshot is converted twice, so that its items never have to fit into memory. The first pass compares their
//! digests with the server's ledger, before anything is written. The second one sends those that differ.

mod differences;
mod facts;
mod fallback;
mod open;
mod plan;
mod policy_names;
pub(super) mod progress;
mod replay;
mod report;
mod send;
mod stream;
mod verify;

use crate::cli::EXIT_INCOMPLETE;
use crate::failure::Failure;
use crate::input;
use crate::output::{Output, one_line, plain_text, print_stderr};
use crate::response::data_of;
use crate::session::Session;
use clap::{Args, Subcommand};
use facts::parse_status;
use holdfast_client::Request;
use holdfast_migrate::{Options, config};
use plan::Plan;
use progress::Progress;
use report::Report;
use send::Sender;
use serde_json::json;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const STATUS: &str = "sys/migration";
const SEAL_FIRST: &str = "Stop or seal every Vault node before clients switch: Vault would revoke the leases that they renew here, and rotate their passwords.";

/// Migrate from Vault or OpenBao: secrets, keys, identities, tokens and leases.
///
/// Reads a Raft snapshot, and asks for Vault's unseal keys. If standard input is not a terminal,
/// it has one key on each line. A run with a newer snapshot brings only the changes, including
/// deletions and revocations. Requires `sudo` on sys/migration and sys/migration/*. Exits with 4
/// if something did not move.
#[derive(Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct Migrate {
    #[command(subcommand)]
    command: Option<Command>,
    /// File from `vault operator raft snapshot save`.
    #[arg(required = true)]
    file: Option<PathBuf>,
    /// Report what would move, without writing.
    #[arg(long)]
    dry_run: bool,
    /// Replace what was created, changed or deleted in Holdfast.
    #[arg(long)]
    overwrite: bool,
    /// Let migrated records have Holdfast's policy of this name, unless --overwrite replaces it. Can be repeated.
    #[arg(long, value_name = "NAME")]
    keep_policy: Vec<String>,
    /// Move auth plugins, although one could grant Holdfast's own policies by a name that it gets from another system.
    #[arg(long)]
    trust_auth_plugins: bool,
    /// Also move Vault's root tokens.
    #[arg(long)]
    root_tokens: bool,
    /// Vault's configuration file, if its `seal` block is needed to open the snapshot.
    #[arg(long, value_name = "VAULT_CONFIG")]
    seal: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Command {
    /// Show whether a migration is unfinished.
    Status,
    /// Read the same paths from Vault and from Holdfast, and compare them without showing a value.
    ///
    /// Ranks each difference as wider, narrower or cosmetic. One of unknown effect counts as wider.
    /// Exits with 3 if one is not cosmetic, and with 4 if something could not be compared.
    Verify(Box<verify::VerifyArgs>),
    /// Show which requests of Vault's audit log Holdfast would refuse, newly allow or not support.
    ///
    /// Checks them against the migrated mounts, policies and entities, and sends none of them.
    /// Exits with 3 if there are such requests, and otherwise with 4 if some could not be judged.
    Replay {
        /// Audit logs in JSON, also from Docker, journald or Google Cloud, in UTF-16 or with gzip; `-` is standard input.
        #[arg(required = true, value_name = "AUDIT_LOG")]
        logs: Vec<PathBuf>,
    },
    /// End the migration, and start rotating and revoking credentials in other systems.
    ///
    /// Stop Vault first. Afterwards, Vault's copies of rotated credentials are no longer valid.
    Finish {
        /// Skip the confirmation prompt, which only appears in a terminal.
        #[arg(long, short)]
        yes: bool,
        /// Finish although the last run was interrupted or incomplete, and admit the suspended clients.
        #[arg(long)]
        force: bool,
    },
    /// Print the holdfast.toml that is equivalent to a Vault configuration.
    ///
    /// Exits with 4 if a setting has no equivalent.
    Config {
        /// Vault's configuration in HCL or JSON, or a directory of .hcl and .json files.
        file: PathBuf,
    },
}

impl Migrate {
    /// Refuses arguments that a subcommand would ignore. Runs it if it needs no server.
    pub(crate) fn run_offline(&self, out: Output) -> Result<Option<ExitCode>, Failure> {
        let has_files = self.file.is_some() || self.seal.is_some();
        let has_flags = self.dry_run
            || self.overwrite
            || self.root_tokens
            || self.trust_auth_plugins
            || !self.keep_policy.is_empty();
        match &self.command {
            Some(_) if has_files || has_flags => {
                Err(Failure::local("a snapshot and its flags cannot be used with a subcommand"))
            }
            Some(Command::Config { file }) => translate(file, out).map(Some),
            _ => Ok(None),
        }
    }

    pub(crate) async fn run(mut self, session: &Session) -> Result<ExitCode, Failure> {
        let root = session.in_root_namespace()?.without_wrapping()?;
        match self.command.take() {
            None => Box::pin(self.migrate(&root)).await,
            Some(Command::Status) => status(&root).await,
            Some(Command::Verify(verify)) => Box::pin(verify.run(session)).await,
            Some(Command::Replay { logs }) => Box::pin(replay::run(&root, &logs)).await,
            Some(Command::Finish { yes, force }) => finish(&root, yes, force).await,
            Some(Command::Config { file }) => translate(&file, session.out),
        }
    }

    async fn migrate(self, session: &Session) -> Result<ExitCode, Failure> {
        let file = self.file.clone().unwrap_or_default();
        // Key holders should not enter their keys for a cluster that is sealed or refuses the token.
        // A sealed cluster answers "Vault is sealed", which here reads as if it were the source.
        let hint = "This concerns the target, Holdfast. The token needs `sudo` on sys/migration and sys/migration/*.";
        let checked = session.call(Request::get(STATUS)).await;
        let status = data_of(&checked.map_err(|failure| failure.with_hint(hint))?);
        let status = parse_status(&status)?;
        let (snapshot, index) = open::snapshot(&file, self.seal.as_deref()).await?;
        let plugins = status.plugins.clone().unwrap_or_default();
        let options = Options { root_tokens: self.root_tokens, plugins };
        let settings = json!({
            "source": snapshot.cluster_id(),
            "index": index,
            "overwrite": self.overwrite,
            "dry_run": self.dry_run,
        });
        let mut sender = Sender::new(session, settings, Report::new(self.dry_run));
        sender.check().await?;
        let mut plan = Plan::of(&snapshot, &options, &status, &mut sender.report)?;
        // If the token may not read Holdfast's audit devices, those of the source stay in the report.
        let devices = session.get("sys/audit").await.unwrap_or_default();
        sender.report.note_existing_devices(&devices["data"]);
        let report = &mut sender.report;
        report.kept.extend(self.keep_policy.iter().cloned());
        let was_interrupted = status.last_run.as_deref() == Some("begun");
        let removals =
            plan.compare(session, &snapshot, self.overwrite, was_interrupted, report).await?;
        let mut exclusions = Vec::new();
        for (namespace, names) in &plan.policies {
            exclusions.extend(names.check(session, namespace, &self, report).await?);
        }
        if !report.conflicts.is_empty() && !self.dry_run {
            report.stopped = true;
            // What an earlier run has moved may have these policies already.
            if status.state == "running" {
                report.suspended.insert(fallback::EVERYBODY.to_owned());
                sender.begin().await?;
            }
            return sender.report.print(session.out);
        }
        let sent = async {
            let total = plan.changed();
            if total > 0 || !removals.is_empty() {
                sender.begin().await?;
            }
            sender.remove(removals).await?;
            if !self.dry_run {
                sender.put(&exclusions).await?;
            }
            if total > 0 {
                send_items(&mut sender, snapshot, options, plan).await?;
            }
            sender.end().await
        };
        let sent: Result<(), Failure> = sent.await;
        sent.map_err(|failure| match self.dry_run {
            true => failure,
            false => failure.with_hint("The migration is incomplete. Run the command again."),
        })?;
        sender.report.print(session.out)
    }
}

fn failed(error: holdfast_migrate::Error) -> Failure {
    Failure::local(one_line(&error.to_string()))
}

fn exit_code(is_complete: bool) -> ExitCode {
    ExitCode::from(if is_complete { 0 } else { EXIT_INCOMPLETE })
}

async fn status(session: &Session) -> Result<ExitCode, Failure> {
    let status = data_of(&session.call(Request::get(STATUS)).await?);
    if session.out.is_json() {
        return session.out.json(&status).map(|()| ExitCode::SUCCESS);
    }
    let [source, since, index] =
        ["source", "start_time", "index"].map(|name| one_line(&plain_text(&status[name])));
    session.out.line(&match status["state"].as_str() {
        Some("running") => format!(
            "A migration from the cluster {source} began at {since}. Its last snapshot has the index {index}.\n\
             Until `holdfast migrate finish`, its mounts rotate and revoke nothing in other systems.\n\
             {SEAL_FIRST}"
        ),
        Some("finishing") => "The migration has ended. If `holdfast migrate finish` was interrupted, run it again.".to_owned(),
        _ => "No migration is in progress.".to_owned(),
    })?;
    if let Some(run) = status["last_run"].as_str() {
        session.out.line(match run {
            "complete" => "The last run was complete.",
            "begun" => "The last run is incomplete: it was interrupted, or is still going on.",
            _ => "The last run is incomplete: it left records behind.",
        })?;
    }
    for path in status["suspended"].as_array().into_iter().flatten() {
        let effect = fallback::suspension_effect(&one_line(&plain_text(path)));
        session.out.line(&format!("Until a run resolves this, {effect}."))?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn finish(session: &Session, yes: bool, force: bool) -> Result<ExitCode, Failure> {
    input::confirm(
        "Finish the migration? Holdfast then rotates and revokes credentials in other systems, so Vault must be stopped.",
        yes || !std::io::stdin().is_terminal(),
    )?;
    let request = Request::post("sys/migration/finish", json!({ "force": force }));
    let result = data_of(&session.call(request).await?);
    if session.out.is_json() {
        session.out.json(&result)?;
    }
    session.out.done(if result["finished"] == true {
        "The migration is finished. Holdfast now rotates credentials and revokes expired leases."
    } else {
        "No migration is in progress."
    })?;
    Ok(ExitCode::SUCCESS)
}

fn translate(file: &Path, out: Output) -> Result<ExitCode, Failure> {
    let mut files = Vec::new();
    for path in config::files(file).map_err(crate::failure::cannot("read", file))? {
        let name = path.file_name().unwrap_or_default().display().to_string();
        files.push((name, input::file_text(&path)?));
    }
    let files: Vec<_> = files.iter().map(|it| (&*it.0, it.1.as_str())).collect();
    let translated = config::translate(&files)
        .map_err(|error| Failure::local(one_line(&format!("{}: {error}", file.display()))))?;
    if out.is_json() {
        out.json(&json!({ "toml": translated.toml, "omitted": translated.omitted }))?;
    } else {
        out.document(translated.toml.trim_end())?;
        for remark in &translated.omitted {
            print_stderr(&format!("not translated: {}", report::line(remark)));
        }
    }
    Ok(exit_code(translated.omitted.is_empty()))
}

/// The second pass.
async fn send_items(
    sender: &mut Sender<'_>,
    snapshot: holdfast_migrate::Snapshot,
    options: Options,
    plan: Plan,
) -> Result<(), Failure> {
    let mut progress = Progress::new("items sent", Some(plan.changed()));
    let (mut batches, converting) = stream::start(snapshot, options, plan);
    while let Some(batch) = batches.recv().await {
        sender.put(&batch).await?;
        progress.add(batch.len());
    }
    let crashed = |error| Failure::caused_by("the conversion failed", &error);
    converting.await.map_err(crashed)?.map_err(failed)
}
