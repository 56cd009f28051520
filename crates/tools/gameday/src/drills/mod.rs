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
use holdfast_client::CallError;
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

/// Runs the drill. The future is dropped at an interruption, and when the plan's time is over. Once the drill has listed
/// its steps, an error fails the next one, so that it is reported and recorded.
pub(crate) async fn run(
    drill: Drill,
    context: &DrillContext<'_>,
    evidence: &mut Evidence,
    timeline: &LiveTimeline,
) -> anyhow::Result<()> {
    #[cfg(not(target_os = "linux"))]
    let done: anyhow::Result<()> = Err(anyhow::anyhow!("this plan requires that {NEEDS_SERVER}"));
    #[cfg(target_os = "linux")]
    let done = match drill {
        Drill::Restore => Box::pin(restore::run(context, evidence, timeline)).await,
        Drill::QuorumLoss => Box::pin(quorum_loss::run(context, evidence, timeline)).await,
    };
    match (done, next_step(evidence)) {
        (Err(why), Some(step)) if !is_denied(&why) => {
            step.error = Some(format!("did not happen: {why:#}"));
            for later in evidence.steps.iter_mut().filter(|step| step.after_ms.is_none()).skip(1) {
                later.error = Some("not checked, because an earlier step failed".to_owned());
            }
            Ok(())
        }
        (done, _) => done,
    }
}

/// A missing permission says nothing about the backup.
fn is_denied(why: &anyhow::Error) -> bool {
    why.downcast_ref().and_then(CallError::status) == Some(403)
}

fn next_step(evidence: &mut Evidence) -> Option<&mut Reached> {
    evidence.steps.iter_mut().find(|step| step.after_ms.is_none())
}

fn reach_next(evidence: &mut Evidence, timeline: &LiveTimeline) {
    let step = next_step(evidence).expect("a drill lists all its steps");
    timeline.event(&step.what);
    step.after_ms = Some(millis(timeline.started.elapsed()));
}

/// Tells people what to do, also with `--json`. The report does not get the text.
fn instruct(text: &str) {
    crate::terminal::to_stderr(&format!("\n{text}\n\n"));
}
