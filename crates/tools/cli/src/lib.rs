//! The command line of `holdfast` and all commands that do not need the server. The commands are in `cmd`.

pub mod cli;
mod cmd;
mod curl;
pub mod dialect;
mod document;
mod explain;
pub mod failure;
mod folder;
pub mod help;
pub mod input;
pub mod new_file;
pub mod output;
mod recipient;
mod remembered_login;
mod response;
pub mod server_commands;
mod session;
mod settings;
pub mod signals;
mod team_api;
pub mod token_file;
mod token_helper;
pub mod unused_flags;
mod vault;
pub mod version;

pub use cmd::apply::setup;
pub use holdfast_agent::{Connection, MachineLogin, systemd};

use server_commands::ServerCommands;
use std::process::ExitCode;

/// Runs the process's command line, and returns the exit code. The program must install
/// [`holdfast_memory::ZeroizingAllocator`], and pass the result of [`holdfast_commit::commit!`].
pub fn run(server: ServerCommands, commit: &'static str) -> ExitCode {
    version::COMMIT.get_or_init(|| commit);
    // A node has no moment in which SIGHUP ends it, and parsing takes milliseconds.
    if std::env::args_os().nth(1).is_some_and(|arg| arg == "server") {
        signals::survive();
    }
    let cli = match cli::parse(std::env::args_os(), server) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    if cli.command.is_service() {
        signals::survive();
    }
    let hardening = if cli.command.starts_programs() {
        holdfast_memory::harden_launcher()
    } else {
        holdfast_memory::harden_process()
    };
    holdfast_connectors::aws::enable_identity();
    holdfast_connectors::azure::enable_identity();
    holdfast_connectors::google::enable_identity();
    cmd::run(cli, server, &hardening)
}
