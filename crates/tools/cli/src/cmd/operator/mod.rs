//! `holdfast operator`: commands for key holders and operators.

mod auto_unseal;
mod check;
pub(crate) mod generate_root;
mod init;
mod members;
mod members_wait;
mod raft;
pub(crate) mod recover;
pub(crate) mod rekey;
mod resume;
mod rotate;
mod rotate_ca;
mod shamir;
pub(crate) mod snapshot;
pub(crate) mod unseal;

use crate::failure::Failure;
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use holdfast_crypto::Share;
use serde_json::json;
use std::io::IsTerminal;

#[derive(Subcommand)]
pub(crate) enum Operator {
    Init(init::Init),
    Unseal(unseal::Unseal),
    GenerateRoot(generate_root::GenerateRoot),
    Rekey(rekey::Rekey),
    /// Seal the whole cluster. It stays sealed across restarts until key holders unseal it.
    Seal {
        /// Skip the confirmation prompt, which only appears in a terminal.
        #[arg(long, short)]
        yes: bool,
    },
    #[command(subcommand)]
    AutoUnseal(auto_unseal::AutoUnseal),
    Rotate(rotate::Rotate),
    RotateCa(rotate_ca::RotateCa),
    Members(members::Members),
    Check(check::Check),
    StepDown(StepDown),
    Recover(recover::Recover),
    Resume(resume::Resume),
    MigrateData,
    /// Save, verify, schedule and restore encrypted Raft snapshots.
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Show the term and age of the encryption key.
    KeyStatus,
    /// Manage members, autopilot and snapshots with Vault's commands.
    #[command(subcommand)]
    Raft(raft::Raft),
}

/// Transfer leadership to another node.
#[derive(Args)]
pub(crate) struct StepDown {
    /// ID of the new leader. Defaults to the node with the most up-to-date log.
    #[arg(long, value_name = "NODE")]
    to: Option<u64>,
}

impl Operator {
    /// Whether it sends no request to a cluster.
    pub(crate) const fn is_offline(&self) -> bool {
        match self {
            Self::Snapshot(command) | Self::Raft(raft::Raft::Snapshot(command)) => {
                command.is_offline()
            }
            Self::GenerateRoot(generate) => generate.is_offline(),
            _ => false,
        }
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Init(init) => init.run(session).await,
            Self::Unseal(unseal) => unseal.run(session).await,
            Self::Rotate(rotate) => rotate.run(session).await,
            Self::RotateCa(rotate) => rotate.run(session).await,
            Self::GenerateRoot(generate) => generate.run(session).await,
            Self::Rekey(rekey) => rekey.run(session).await,
            Self::Seal { yes } => {
                // Scripts that were written for Vault pass no `--yes`.
                let skip = yes || !std::io::stdin().is_terminal();
                session.confirm_unless_vault(
                    "Seal the whole cluster? Key holders must then unseal it.",
                    skip,
                )?;
                session.call(Request::post("sys/seal", json!({}))).await?;
                session.out
                    .success("Sealed. Each node discards its keys when it receives this; unreachable nodes do so when they reconnect.", "Vault is sealed.")
            }
            Self::AutoUnseal(command) => command.run(session).await,
            Self::Recover(recover) => recover.run(session).await,
            Self::Resume(resume) => resume.run(session).await,
            Self::MigrateData => unreachable!("it runs without a session"),
            Self::Members(members) => members.run(session).await,
            Self::Check(check) => check.run(session).await,
            Self::Snapshot(command) => command.run(session).await,
            Self::Raft(command) => command.run(session).await,
            Self::KeyStatus => rotate::show_key(session).await,
            Self::StepDown(step_down) => {
                let body = step_down.to.map_or_else(|| json!({}), |to| json!({ "node_id": to }));
                session.call(Request::post("sys/step-down", body)).await?;
                let text = match step_down.to {
                    Some(to) => format!("Node {to} is the leader."),
                    None => "The leader stepped down.".to_owned(),
                };
                let addresses = session.connection().addresses.join(",");
                session.out.success(&text, &format!("Stepped down: {addresses}"))
            }
        }
    }
}

/// The number of a new share, after a space, by which ceremonies and transcripts call it. An encrypted share does not tell.
fn share_number(share: &str) -> String {
    let number = Share::parse(share).map_or(0, |share| share.index());
    match number {
        0 => String::new(),
        number => format!(" {number}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_have_the_number_that_ceremonies_show() {
        assert_eq!(share_number(&"a9".repeat(33)), " 169");
        assert_eq!(share_number("encrypted"), "");
    }
}
