//! `gameday`: rehearses a failure on a running cluster.

use super::until_interrupted;
use crate::gameday::{
    self, Connection, Finding, Gameday as Rehearsal, Hosts, Members, Outcome, Plan,
};
use crate::terminal::{Exit, Progress, command_name, table};
use anyhow::{Context, ensure};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(clap::Subcommand)]
pub(crate) enum Gameday {
    /// Show what a game day would do and check its preconditions (dry run)
    Plan(PlanArgs),
    /// Run a game day plan. Without --confirm, the same as `plan`
    Run(RunArgs),
    /// Abort all game days on the cluster, from any machine
    Abort(ClusterArgs),
}

#[derive(clap::Args)]
pub(crate) struct PlanArgs {
    /// Name or file of a plan. Without it, the plans are listed
    plan: Option<String>,
    /// Value that the plan needs, such as address=id.example.com:443
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(clap::Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    plan: PlanArgs,
    /// Name of the cluster, as `holdfast status` shows it
    #[arg(long, value_name = "CLUSTER")]
    confirm: Option<String>,
}

/// How to reach a cluster and its hosts.
#[derive(clap::Args)]
pub(crate) struct ClusterArgs {
    /// Addresses of nodes, separated by commas [default: HOLDFAST_ADDR]. The token is taken from HOLDFAST_TOKEN or
    /// `holdfast login`
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    addr: Vec<String>,
    /// CA certificate of the nodes (PEM) [default: HOLDFAST_CACERT]
    #[arg(long, value_name = "FILE")]
    ca_cert: Option<PathBuf>,
    /// Command that runs the shell script on its standard input on a node's host. {host} and {id} are the node's
    #[arg(
        long,
        value_name = "COMMAND",
        env = "HOLDFAST_GAMEDAY_SHELL",
        default_value = "ssh {host} sh"
    )]
    shell: String,
    /// Shell command that prints the server's PID on a node's host
    #[arg(
        long,
        value_name = "COMMAND",
        env = "HOLDFAST_GAMEDAY_PID",
        default_value = "pgrep -f '^[^ ]*holdfast server'"
    )]
    pid: String,
    /// Print JSON and no progress
    #[arg(long)]
    json: bool,
}

fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl ClusterArgs {
    fn open(self, settings: BTreeMap<String, String>) -> anyhow::Result<(Connection, Hosts)> {
        let connection = Connection::open(&self.addr, self.ca_cert.as_deref())?;
        let hosts = Hosts {
            shell: self.shell,
            pid: self.pid,
            settings,
        };
        Ok((connection, hosts))
    }
}

pub(super) fn run(command: Gameday) -> anyhow::Result<Exit> {
    match command {
        Gameday::Plan(args) if args.plan.is_none() => list(args.cluster.json),
        Gameday::Plan(args) => rehearse(args, None),
        Gameday::Run(args) => rehearse(args.plan, args.confirm.as_deref()),
        Gameday::Abort(args) => abort(args),
    }
}

fn list(json: bool) -> anyhow::Result<Exit> {
    let plans = Plan::all()?;
    if json {
        println!("{:#}", json!({ "plans": plans }));
        return Ok(Exit::Pass);
    }
    let rows = plans.into_iter().map(|plan| [plan.name, plan.about]);
    print!("{}", table(0, &rows.collect::<Vec<_>>()));
    Ok(Exit::Pass)
}

/// Shows the plan and the checks. Goes on only if the cluster's name was confirmed.
fn rehearse(args: PlanArgs, confirmed: Option<&str>) -> anyhow::Result<Exit> {
    let named = args.plan.with_context(|| {
        let command = command_name();
        format!("name a plan: `{command} gameday plan` lists them")
    })?;
    let (plan, json) = (Plan::find(&named)?, args.cluster.json);
    let settings = args.set.into_iter().collect();
    plan.check_settings(&settings)?;
    let (connection, hosts) = args.cluster.open(settings)?;
    until_interrupted(|mut stop| async move {
        let members = Members::find_current(&connection).await?;
        let (cluster, given) = (&members.cluster, confirmed.unwrap_or(&members.cluster));
        ensure!(
            given == cluster,
            "--confirm {given}: the cluster is named {cluster}; nothing was done"
        );
        let gameday = Rehearsal {
            plan,
            hosts,
            connection,
            members,
        };
        let affected = gameday.affected()?;
        let findings = gameday.findings(&affected).await?;
        let is_ready = findings.iter().all(|finding| finding.ok);
        if !json {
            show_plan(&gameday, &affected, &findings);
        } else if confirmed.is_none() || !is_ready {
            let shown = json!({ "plan": gameday.plan, "nodes": affected, "checks": findings });
            println!("{shown:#}");
        }
        if !is_ready {
            return Ok(Exit::Inconclusive);
        }
        if confirmed.is_none() {
            return Ok(Exit::Pass);
        }
        let progress = Progress::new(!json, gameday.plan.name.clone());
        let outcome = gameday.run(&mut stop, &progress).await?;
        drop(progress);
        if json {
            println!("{:#}", json!(outcome));
        } else {
            show_outcome(&outcome);
        }
        Ok(if outcome.passed() {
            Exit::Pass
        } else {
            Exit::Violation
        })
    })
}

fn abort(args: ClusterArgs) -> anyhow::Result<Exit> {
    let json = args.json;
    let (connection, hosts) = args.open(BTreeMap::new())?;
    let (nodes, plan) = until_interrupted(|_| gameday::abort(&connection, &hosts))?;
    if json {
        println!("{:#}", json!({ "plan": plan, "nodes": nodes }));
        return Ok(Exit::Pass);
    }
    match (&plan, nodes.is_empty()) {
        (None, true) => println!("No rehearsal was active."),
        (_, true) => println!("Aborted. No node was affected."),
        (_, false) => println!("Aborted. Affected until now: node {}.", nodes.join(", ")),
    }
    Ok(Exit::Pass)
}

fn show_plan(gameday: &Rehearsal, affected: &[u64], findings: &[Finding]) {
    let plan = &gameday.plan;
    println!(
        "{}: {}\n\n{}\n",
        plan.name,
        plan.about,
        plan.runbook.trim_end()
    );
    let mut rows = Vec::new();
    if let Some(fault) = &plan.fault {
        let nodes: Vec<String> = affected.iter().map(u64::to_string).collect();
        let (begin, nodes) = (&fault.begin, nodes.join(", "));
        let what = format!("`{begin}` on node {nodes} for {}", plan.lasts);
        rows.push(["Fault".to_owned(), what]);
    }
    for (number, step) in (1..).zip(&plan.steps) {
        rows.push([format!("Step {number}"), step.what.clone()]);
    }
    let (percent, window) = (plan.limit.failed * 100.0, plan.limit.window);
    let limit =
        format!("ends early if more than {percent:.0} % of the test writes of {window} fail");
    rows.push(["Limit".to_owned(), limit]);
    println!("{}", table(0, &rows));
    let findings = findings.iter().map(|finding| {
        let mark = if finding.ok { "ok" } else { "NOT READY" };
        [mark.to_owned(), finding.what.clone()]
    });
    let findings: Vec<_> = findings.collect();
    print!("{}", table(0, &findings));
    if findings.iter().any(|[mark, _]| mark != "ok") {
        println!("\nThe rehearsal cannot begin. Nothing was done.");
        return;
    }
    let (command, cluster) = (command_name(), &gameday.members.cluster);
    let name = &plan.name;
    let quote = if cluster.contains(' ') { "'" } else { "" };
    println!("\nTo begin: {command} gameday run {name} --confirm {quote}{cluster}{quote}");
    println!("To end it at any time: Ctrl-C, or from any machine: {command} gameday abort\n");
}

fn show_outcome(outcome: &Outcome) {
    let seconds = |ms: u64| format!("{}.{} s", ms / 1000, ms % 1000 / 100);
    let after =
        |ms: Option<u64>| ms.map_or_else(|| "NO".to_owned(), |ms| format!("after {}", seconds(ms)));
    let mut rows = Vec::new();
    if let Some(why) = &outcome.aborted {
        rows.push(["Ended early".to_owned(), why.clone()]);
    }
    let steps = outcome.steps.iter();
    rows.extend(steps.map(|step| [step.what.clone(), after(step.after_ms)]));
    let leader = outcome
        .leader
        .map_or_else(|| "none".to_owned(), |id| format!("node {id}"));
    let writes = format!("{}, of which {} failed", outcome.writes, outcome.failed);
    let others = [
        ("Test writes", writes),
        (
            "Longest time without a write",
            seconds(outcome.longest_outage_ms),
        ),
        ("Leader now", leader),
        ("All nodes served again", after(outcome.recovered_after_ms)),
    ];
    rows.extend(others.map(|(name, value)| [name.to_owned(), value]));
    print!("{}", table(0, &rows));
}
