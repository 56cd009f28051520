//! `holdfast operator rotate-ca`.

use crate::cli::EXIT_REFUSED;
use crate::failure::Failure;
use crate::output::{one_line, print_stderr};
use crate::response::typed;
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use holdfast_types::parse_duration;
use holdfast_wire::{CaPhase, CaRotationStatus};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

const ROUTE: &str = "sys/rotate/ca";
const INTERVAL: Duration = Duration::from_millis(300);

/// Replace the cluster CA without an outage: prepare, switch, finish.
///
/// Each step waits until every member has done its part, which a sealed one cannot, and can be
/// repeated. No node can join between prepare and finish. Requires a token with `sudo`.
#[derive(Args)]
pub(crate) struct RotateCa {
    #[command(subcommand)]
    step: RotationStep,
    /// How long to wait for the members. They go on afterwards, but the exit code is 2.
    #[arg(long, global = true, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    wait: Duration,
}

#[derive(Subcommand)]
enum RotationStep {
    /// Create the new CA, and make all nodes trust both.
    Prepare,
    /// Give every node a new key, with a certificate of the new CA.
    Switch {
        /// Confirm that all clients trust the new CA. Needed only if the old one cannot cross-sign it.
        #[arg(long)]
        clients_updated: bool,
    },
    /// Make all nodes distrust the old CA, and void all invitations. This cannot be undone.
    Finish {
        /// Also discard the cross-certificates, so that clients with only an old CA fail.
        #[arg(long)]
        clients_updated: bool,
    },
    /// Return to the old CA, at any time before finish.
    Rollback,
    /// Show the phase, the members that it waits for, and what clients must do.
    Status,
}

impl RotateCa {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (step, clients_updated) = match self.step {
            RotationStep::Status => {
                return show(session, &call(session, Request::get(ROUTE)).await?);
            }
            RotationStep::Prepare => ("prepare", false),
            RotationStep::Switch { clients_updated } => ("switch", clients_updated),
            RotationStep::Finish { clients_updated } => ("finish", clients_updated),
            RotationStep::Rollback => ("rollback", false),
        };
        let take =
            || Request::post(ROUTE, json!({ "step": step, "clients_updated": clients_updated }));
        let (started, mut shown) = (Instant::now(), String::new());
        let mut status = call(session, take()).await?;
        let phase = status.phase;
        while !status.waiting_for.is_empty() && started.elapsed() < self.wait {
            if !session.out.is_json() && std::mem::replace(&mut shown, waiting(&status)) != shown {
                print_stderr(&shown);
            }
            tokio::time::sleep(INTERVAL).await;
            status = call(session, Request::get(ROUTE)).await?;
            if step == "rollback"
                && status.phase == CaPhase::RollingBack
                && status.waiting_for.is_empty()
            {
                status = call(session, take()).await?;
            }
        }
        show(session, &status)?;
        if status.phase != phase && (step, status.phase) != ("rollback", CaPhase::RolledBack) {
            return Err(Failure::new(
                EXIT_REFUSED,
                "somebody else has taken another step meanwhile",
            ));
        }
        if !status.waiting_for.is_empty() {
            return Err(Failure::new(
                EXIT_REFUSED,
                format!(
                    "not every member has done its part; when they can, repeat: holdfast operator rotate-ca {step}"
                ),
            ));
        }
        Ok(())
    }
}

async fn call(session: &Session, request: Request) -> Result<CaRotationStatus, Failure> {
    typed(ROUTE, &session.call(request).await?.body.unwrap_or_default())
}

fn waiting(status: &CaRotationStatus) -> String {
    let nodes: Vec<_> =
        status.waiting_for.iter().map(|(id, why)| format!("node {id} ({why})")).collect();
    one_line(&format!("Waiting for {}.", nodes.join(", ")))
}

fn show(session: &Session, status: &CaRotationStatus) -> Result<(), Failure> {
    if session.out.is_json() {
        return session.out.json(&json!(status));
    }
    let both = "Give them a node's ca.pem, which has both CAs.";
    let (phase, result, clients, next) = match status.phase {
        CaPhase::None => {
            return session.out.line(
                "No rotation is in progress. To begin one: holdfast operator rotate-ca prepare",
            );
        }
        CaPhase::Prepared => ("prepared", "trust both CAs", both, Some("switch")),
        CaPhase::Switched => ("switched", "have certificates of the new CA", both, Some("finish")),
        CaPhase::Finished => (
            "finished",
            "distrust the old CA",
            "Give them a node's ca.pem again. Until then, they accept stolen certificates of the old CA.",
            None,
        ),
        CaPhase::RollingBack => (
            "rolling back",
            "have certificates of the old CA",
            "They must trust the old CA.",
            Some("rollback"),
        ),
        CaPhase::RolledBack => (
            "rolled back",
            "distrust the discarded CA",
            "If they have the discarded CA, give them a node's ca.pem again.",
            None,
        ),
    };
    if !status.waiting_for.is_empty() {
        return session.out.line(&format!("Phase: {phase}, but not on all members.\n{}\nClients, from a node that is done: {clients}", waiting(status)));
    }
    let others = match (status.phase, status.cross_signed) {
        (CaPhase::RollingBack | CaPhase::RolledBack, _) => "",
        (CaPhase::Finished, true) => {
            " To make those that you have missed fail: holdfast operator rotate-ca finish --clients-updated"
        }
        (_, true) => " Those with only the old CA keep working, through a cross-certificate.",
        (_, false) => {
            " There is no cross-certificate, so those with only the old CA refuse the new certificates."
        }
    };
    let next =
        next.map_or_else(String::new, |step| format!("\nNext: holdfast operator rotate-ca {step}"));
    session
        .out
        .line(&format!("Phase: {phase}. All members {result}.\nClients: {clients}{others}{next}"))
}
