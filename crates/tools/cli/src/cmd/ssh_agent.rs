//! `holdfast ssh-agent`: logins with SSH and signed Git commits with keys that stay in the cluster.

use crate::failure::Failure;
use crate::output::{print_stderr, quoted};
use crate::session::Session;
use clap::Args;
use holdfast_agent::{SshAgent, SshKeys, ssh_public_keys};
use serde_json::json;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;

/// Run an SSH agent whose keys stay in the transit engine.
///
/// The cluster makes each signature for ssh and git, so the private key never reaches this machine.
/// Requires `read` on transit/keys/NAME and `update` on transit/sign/NAME.
///
/// Given a command, the agent exits with it, and the command does not inherit HOLDFAST_TOKEN or
/// VAULT_TOKEN. Otherwise it prints SSH_AUTH_SOCK and stays in the foreground, so `eval "$(holdfast
/// ssh-agent …)"` does not return: use --socket and `&` instead.
#[derive(Args)]
pub(crate) struct SshAgentArgs {
    /// Transit key of type ed25519, ecdsa-* or rsa-*. Can be repeated.
    #[arg(long, value_name = "PATH", required = true)]
    key: Vec<String>,
    /// Print the public keys in authorized_keys format, then exit.
    #[arg(long, conflicts_with_all = ["certificate", "socket", "command"])]
    public: bool,
    /// Get an SSH certificate for each connection from this path, such as ssh/sign/dev.
    #[arg(long, value_name = "PATH")]
    certificate: Option<String>,
    /// Socket path. Defaults to a socket in a new directory.
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Command to run with SSH_AUTH_SOCK set, and its arguments.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl SshAgentArgs {
    pub(crate) async fn run(self, session: &Session) -> Result<ExitCode, Failure> {
        let out = session.out;
        if self.public {
            let lines = ssh_public_keys(&session.client, &self.key).await?;
            if out.is_json() {
                out.json(&json!({ "public_keys": lines }))?;
            } else {
                out.line(&lines.join("\n"))?;
            }
            return Ok(ExitCode::SUCCESS);
        }
        holdfast_agent::start_logging("warn", out.is_json());
        let keys = SshKeys { paths: self.key, certificate: self.certificate };
        let agent = SshAgent::open(session.client.clone(), keys, self.socket).await?;
        if self.command.is_empty() {
            let path = agent.path().display().to_string();
            if out.is_json() {
                out.json(&json!({ "SSH_AUTH_SOCK": path }))?;
            } else {
                out.line(&format!("export SSH_AUTH_SOCK={}", quoted(&path)))?;
            }
            // The shell waits in `eval "$(holdfast ssh-agent …)"`.
            if !std::io::stdout().is_terminal() {
                print_stderr(
                    "the agent runs until Ctrl+C; `holdfast ssh-agent --help` shows how to use it in the background",
                );
            }
        }
        Ok(ExitCode::from(agent.serve(&self.command).await?))
    }
}
