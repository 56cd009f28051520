//! The command `gameday`, of `holdfast` and of `holdfast-chaos`.

use crate::cluster::{self, Finding, Members, Namespace, Operator};
use crate::connection::Connection;
use crate::drills::{self, DrillContext};
use crate::evidence::{Evidence, LiveTimeline, verdict};
use crate::hosts::Hosts;
use crate::links::Links;
use crate::plan::{Drill, Plan, SHIPPED};
use crate::rehearsal::{self, INTERRUPTED, Rehearsal};
use crate::report::GamedayReport;
use crate::terminal::{Exit, Progress, say, table, until_interrupted, warn};
use anyhow::{Context, ensure};
use holdfast_os::{OutputFile, WriteMode};
use holdfast_sanitize::printable_json;
use serde_json::{Value as Json, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;

/// The subcommands.
#[derive(clap::Subcommand)]
pub enum GamedayCommand {
    /// List the plans, or show what one would do and check its preconditions.
    Plan(PlanArgs),
    /// Run a plan and judge the result. Without --confirm, the same as `plan`.
    ///
    /// Exits with 0 if it passed, 1 if it failed or ended early, 2 if the cluster was not ready, and 3 on other errors.
    Run(RunArgs),
    /// End all game days on the cluster and remove their test data, from any machine.
    Abort(HostArgs),
}

#[derive(clap::Args)]
pub struct PlanArgs {
    #[command(flatten)]
    choice: PlanChoice,
    /// Print the plan's file, as a start for your own.
    #[arg(long, requires = "plan")]
    toml: bool,
}

#[derive(clap::Args)]
struct PlanChoice {
    /// Name or file of a plan.
    plan: Option<String>,
    /// Value that the plan needs, such as address=id.example.com:443.
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    #[command(flatten)]
    hosts: HostArgs,
}

#[derive(clap::Args)]
pub struct RunArgs {
    #[command(flatten)]
    choice: PlanChoice,
    /// Name of the cluster, as `holdfast status` shows it.
    #[arg(long, value_name = "CLUSTER")]
    confirm: Option<String>,
    /// Write the report to this file: JSON if its name ends in .json, otherwise HTML.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

#[derive(clap::Args)]
pub struct HostArgs {
    /// Inject the fault on the hosts, with a command that runs the script on its standard input there, such as
    /// 'ssh {host} sh'. {host} and {id} are the node's.
    #[arg(long, value_name = "COMMAND", env = "HOLDFAST_GAMEDAY_SHELL")]
    shell: Option<String>,
    /// Shell command that prints the server's PID on a node's host.
    #[arg(
        long,
        value_name = "COMMAND",
        env = "HOLDFAST_GAMEDAY_PID",
        default_value = "pgrep -f '^[^ ]*holdfast server'"
    )]
    pid: String,
}

fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl HostArgs {
    fn open(&self, settings: BTreeMap<String, String>) -> Hosts {
        Hosts {
            shell: self.shell.as_deref().unwrap_or("ssh {host} sh").to_owned(),
            pid: self.pid.clone(),
            settings,
        }
    }
}

/// What the program around the command provides.
pub struct Invocation {
    /// The program, as messages name it.
    pub name: String,
    /// How to reach the cluster.
    pub connection: Connection,
    /// Print JSON and no progress.
    pub json: bool,
    /// Inject faults on the hosts even without `--shell`.
    pub prefers_shell: bool,
}

/// How a plan is carried out.
enum Course<'a> {
    Live(Rehearsal<'a>),
    Drill(Drill, DrillContext<'a>),
}

impl GamedayCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// If it could not be carried out, which says nothing about the cluster.
    pub async fn run(self, tool: &Invocation) -> anyhow::Result<Exit> {
        let args = match self {
            Self::Abort(args) => return until_interrupted(|_| abort(&args, tool)).await,
            Self::Plan(args) if args.choice.plan.is_none() => return list(tool.json),
            Self::Plan(args) if args.toml => {
                say(Plan::source(&args.choice.plan.unwrap_or_default())?.trim_end());
                return Ok(Exit::Pass);
            }
            Self::Plan(PlanArgs { choice, .. }) => RunArgs { choice, confirm: None, report: None },
            Self::Run(args) => args,
        };
        until_interrupted(|stop| Box::pin(rehearse(&args, tool, stop))).await
    }
}

fn json_text(json: &Json) -> String {
    printable_json(&format!("{json:#}"))
}

fn list(json: bool) -> anyhow::Result<Exit> {
    let plans = Plan::all()?;
    if json {
        say(&json_text(&json!({ "plans": plans })));
        return Ok(Exit::Pass);
    }
    let rows = plans.into_iter().map(|plan| [plan.name, plan.about]);
    say(table(0, &rows.collect::<Vec<_>>()).trim_end());
    Ok(Exit::Pass)
}

/// Shows the plan and the checks. Goes on only if the cluster's name was confirmed.
async fn rehearse(
    args: &RunArgs,
    tool: &Invocation,
    mut stop: watch::Receiver<bool>,
) -> anyhow::Result<Exit> {
    let (choice, connection) = (&args.choice, &tool.connection);
    let named = choice
        .plan
        .as_ref()
        .with_context(|| format!("name a plan: `{} gameday plan` lists them", tool.name))?;
    let plan = &Plan::find(named)?;
    let hosts = &choice.hosts.open(choice.set.iter().cloned().collect());
    plan.check_settings(&hosts.settings)?;
    let (mut members, operator, mut findings) = cluster::survey(plan, connection).await?;
    let (cluster, given) = (&members.cluster, args.confirm.as_ref().unwrap_or(&members.cluster));
    ensure!(
        given == cluster,
        "--confirm {given}: the cluster is named {cluster}; nothing was done"
    );
    let prefers_shell = tool.prefers_shell || choice.hosts.shell.is_some();
    let course =
        Course::of(plan, connection, hosts, &mut members, &operator, prefers_shell).await?;
    // A dry run executes no script of a file on this machine.
    let runs_scripts = args.confirm.is_some() || SHIPPED.iter().any(|(name, _)| name == named);
    let (affected, more) = match &course {
        Course::Live(live) => (&live.affected[..], live.findings(runs_scripts).await?),
        Course::Drill(drill, context) => (&[][..], drills::findings(*drill, context).await),
    };
    findings.splice(..0, more);
    let is_ready = findings.iter().all(|finding| finding.ok);
    if !tool.json {
        show_plan(plan, &course, &findings);
        say(&advice(args, tool, &members.cluster, is_ready));
    } else if args.confirm.is_none() || !is_ready {
        say(&json_text(&json!({ "plan": plan, "nodes": affected, "checks": findings })));
    }
    if !is_ready || args.confirm.is_none() {
        return Ok(if is_ready { Exit::Pass } else { Exit::Inconclusive });
    }
    let file = args
        .report
        .as_ref()
        .map(|path| {
            let file = OutputFile::open(path, WriteMode::Replace);
            file.with_context(|| format!("nothing was done: cannot write {}", path.display()))
        })
        .transpose()?;
    let timeline = LiveTimeline::new(Progress::new(!tool.json, plan.name.clone()));
    let (mut evidence, namespace) = course.run(&mut stop, &timeline).await?;
    evidence.facts.extend_from_slice(&operator.facts);
    let report = GamedayReport::new(plan, &members, &operator.name, evidence, timeline)?;
    let (sha256, saved) = publish(&report, args.report.as_ref().zip(file), tool.json);
    record(&report, &sha256, connection, namespace).await?;
    saved?;
    Ok(if report.verdict() == "passed" { Exit::Pass } else { Exit::Violation })
}

/// Tells the cluster the verdict, and deletes the test data.
async fn record(
    report: &GamedayReport<'_>,
    sha256: &str,
    connection: &Connection,
    namespace: Option<Namespace>,
) -> anyhow::Result<()> {
    let plan = report.plan;
    let result = report.result(sha256);
    if plan.needs_cluster()
        && let Err(why) = cluster::keep_result(connection, &result).await
    {
        warn(&format!("the cluster has not kept the result: {why:#}"));
    }
    if let Some(namespace) = namespace {
        namespace.end(&plan.name, report.evidence.aborted.as_deref(), Some(&result)).await?;
    }
    Ok(())
}

impl<'a> Course<'a> {
    async fn of(
        plan: &'a Plan,
        connection: &'a Connection,
        hosts: &'a Hosts,
        members: &mut Members,
        operator: &'a Operator,
        prefers_shell: bool,
    ) -> anyhow::Result<Self> {
        if let Some(drill) = plan.drill {
            let settings = &hosts.settings;
            return Ok(Self::Drill(drill, DrillContext { plan, connection, settings }));
        }
        let fault = plan.fault.as_ref();
        ensure!(
            prefers_shell || fault.is_none_or(|fault| fault.inject.is_some()),
            "the fault has no `inject`, so it needs a shell on the hosts, such as --shell 'ssh {{host}} sh'"
        );
        let by_nodes = fault.filter(|fault| !prefers_shell || fault.begin.is_empty());
        Ok(Self::Live(Rehearsal {
            plan,
            connection,
            hosts,
            injection: by_nodes.and_then(|fault| fault.inject),
            affected: fault.map_or(Ok(Vec::new()), |fault| members.chosen(fault))?,
            links: Arc::new(Links::find(connection, members).await?),
            members: members.clone(),
            operator,
        }))
    }

    /// Also returns the namespace that is to be ended.
    async fn run(
        &self,
        stop: &mut watch::Receiver<bool>,
        timeline: &LiveTimeline,
    ) -> anyhow::Result<(Evidence, Option<Namespace>)> {
        match self {
            Self::Live(live) => {
                let namespace = live.namespace()?;
                namespace.create(&live.plan.name, &live.affected).await?;
                let done = live.run(stop, timeline).await;
                if done.is_err()
                    && let Err(why) = namespace.end(&live.plan.name, Some("an error"), None).await
                {
                    warn(&format!("{why:#}"));
                }
                Ok((done?, Some(namespace)))
            }
            Self::Drill(drill, context) => {
                let (lasts, mut evidence) = (context.plan.lasts, Evidence::default());
                tokio::select! {
                    biased;
                    _stopped = stop.wait_for(|stop| *stop) => evidence.aborted = Some(INTERRUPTED.to_owned()),
                    done = drills::run(*drill, context, &mut evidence, timeline) => done?,
                    () = tokio::time::sleep(lasts.0) => {
                        evidence.verdicts.push(verdict("time", Some(false), format!("not done after {lasts}")));
                    }
                }
                Ok((evidence, None))
            }
        }
    }
}

/// Prints and saves the report. Returns the SHA-256 of the file, or without one that of the JSON.
fn publish(
    report: &GamedayReport<'_>,
    file: Option<(&PathBuf, OutputFile)>,
    wants_json: bool,
) -> (String, anyhow::Result<()>) {
    let (mut json, mut text, mut saved) = (report.json(), report.text(), Ok(()));
    let content = match &file {
        Some((path, _))
            if !path.extension().is_some_and(|end| end.eq_ignore_ascii_case("json")) =>
        {
            report.html()
        }
        _ => json_text(&json) + "\n",
    };
    let sha256 = hex::encode(Sha256::digest(&content));
    if let Some((path, file)) = file {
        let written = file.as_file().write_all(content.as_bytes());
        saved = written
            .and_then(|()| file.finish())
            .with_context(|| format!("cannot write {}", path.display()));
        if saved.is_ok() {
            json["report_sha256"] = json!(sha256);
            text = format!("{text}\nReport: {} (SHA-256 {sha256})", path.display());
        }
    }
    say(&if wants_json { json_text(&json) } else { text });
    (sha256, saved)
}

async fn abort(args: &HostArgs, tool: &Invocation) -> anyhow::Result<Exit> {
    let hosts = (tool.prefers_shell || args.shell.is_some()).then(|| args.open(BTreeMap::new()));
    let (nodes, plan) = rehearsal::abort(&tool.connection, hosts.as_ref()).await?;
    say(&match (&plan, nodes.is_empty()) {
        _ if tool.json => json_text(&json!({ "plan": plan, "nodes": nodes })),
        (None, true) => "No rehearsal is active.".to_owned(),
        (_, true) => "Aborted.".to_owned(),
        (_, false) => format!("Aborted. Affected until now: node {}.", nodes.join(", ")),
    });
    Ok(Exit::Pass)
}

fn show_plan(plan: &Plan, course: &Course<'_>, findings: &[Finding]) {
    say(&format!("{}: {}\n\n{}\n", plan.name, plan.about, plan.runbook.trim_end()));
    let mut rows = Vec::new();
    if let Course::Live(live) = course {
        let fault = live.fault_text();
        rows.extend(
            fault.map(|(_, what)| ["Fault".to_owned(), format!("{what} for {}", plan.lasts)]),
        );
        rows.push(["Load".to_owned(), live.links.front_text()]);
        let (percent, window) = (plan.limit.failed * 100.0, plan.limit.window);
        let limit =
            format!("ends early if more than {percent:.0} % of the test writes of {window} fail");
        rows.push(["Limit".to_owned(), limit]);
    }
    for (number, step) in (1..).zip(&plan.steps) {
        rows.push([format!("Step {number}"), step.what.clone()]);
    }
    for (name, objective) in [("RTO", plan.objectives.rto), ("RPO", plan.objectives.rpo)] {
        rows.extend(objective.map(|time| [name.to_owned(), format!("at most {time}")]));
    }
    say(&table(0, &rows));
    let findings = findings.iter().map(|finding| {
        let mark = if finding.ok { "ok" } else { "NOT READY" };
        [mark.to_owned(), finding.what.clone()]
    });
    say(&table(0, &findings.collect::<Vec<_>>()));
}

/// What the user can do after the checks.
fn advice(args: &RunArgs, tool: &Invocation, cluster: &str, is_ready: bool) -> String {
    let command = &tool.name;
    if !is_ready {
        return "The rehearsal cannot begin. Nothing was done.".to_owned();
    }
    if args.confirm.is_some() {
        return format!(
            "Ctrl-C ends the rehearsal. `{command} gameday abort` ends a fault from any machine.\n"
        );
    }
    let word = |text: &str| match text.chars().all(|c| c.is_alphanumeric() || "-_./:=".contains(c))
    {
        true => text.to_owned(),
        false => crate::hosts::quoted(text),
    };
    let mut words = vec![word(args.choice.plan.as_deref().unwrap_or_default())];
    words.extend(
        args.choice.set.iter().map(|(name, value)| format!("--set {name}={}", word(value))),
    );
    words.extend(args.choice.hosts.shell.iter().map(|shell| format!("--shell {}", word(shell))));
    format!(
        "To begin: {command} gameday run {} --confirm {} --report report.html",
        words.join(" "),
        word(cluster)
    )
}
