//! Plans that work on throwaway nodes on this machine. Like the server, they need Linux.

#![cfg_attr(
    not(target_os = "linux"),
    allow(unused, clippy::unused_async, reason = "drills only refuse there")
)]

#[cfg(target_os = "linux")]
mod quorum_loss;
#[cfg(target_os = "linux")]
mod restore;
#[cfg(target_os = "linux")]
mod share_input;
#[cfg(target_os = "linux")]
mod throwaway;

use crate::cluster::Finding;
use crate::connection::Connection;
use crate::evidence::{Evidence, LiveTimeline, Reached, millis};
use crate::plan::{Drill, Plan};
use std::collections::BTreeMap;

const NEEDS_SERVER: &str = "this machine runs Linux, and this program includes the server";

/// What a drill works with.
pub(crate) struct DrillContext<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) connection: &'a Connection,
    /// The values of `--set`.
    pub(crate) settings: &'a BTreeMap<String, String>,
}

/// Checks whether the drill may begin. Changes nothing.
pub(crate) async fn findings(drill: Drill, context: &DrillContext<'_>) -> Vec<Finding> {
    let mut program = tokio::process::Command::new(&context.connection.program);
    let help = program.args(["dev", "--help"]).output().await;
    let has_server = help.is_ok_and(|help| help.status.success());
    let mut findings = vec![Finding::new(has_server, NEEDS_SERVER)];
    #[cfg(target_os = "linux")]
    if drill == Drill::Restore {
        findings.push(match restore::Backup::find(context).await {
            Ok(backup) => Finding::new(true, format!("the backup is {}", backup.location)),
            Err(why) => Finding::new(false, format!("{why:#}")),
        });
    }
    findings
}

/// Runs the drill. The future is dropped at an interruption, and when the plan's time is over.
pub(crate) async fn run(
    drill: Drill,
    context: &DrillContext<'_>,
    timeline: &LiveTimeline,
) -> anyhow::Result<Evidence> {
    #[cfg(not(target_os = "linux"))]
    anyhow::bail!("this plan requires that {NEEDS_SERVER}");
    #[cfg(target_os = "linux")]
    match drill {
        Drill::Restore => Box::pin(restore::run(context, timeline)).await,
        Drill::QuorumLoss => Box::pin(quorum_loss::run(context, timeline)).await,
    }
}

fn reach(evidence: &mut Evidence, timeline: &LiveTimeline, what: &str) {
    timeline.event(what);
    let (what, after_ms) = (what.to_owned(), Some(millis(timeline.started.elapsed())));
    evidence.steps.push(Reached { what, after_ms });
}

/// Tells people what to do, also with `--json`. The report does not get the text.
fn instruct(text: &str) {
    crate::terminal::to_stderr(&format!("\n{text}\n\n"));
}
