//! The `holdfast` program: server, development cluster, operator and client commands. The commands are in `cmd`.

mod cli;
mod cmd;
mod commands;
mod curl;
mod dev;
mod dialect;
mod document;
mod explain;
mod failure;
mod folder;
mod help;
mod input;
mod migrate_data;
mod new_file;
mod output;
mod recipient;
mod response;
mod server;
mod server_commands;
mod session;
mod signals;
mod token_file;
mod token_helper;
mod vault;

use std::process::ExitCode;

/// Wipes freed memory, because plaintext of requests and responses passes through many buffers.
#[global_allocator]
static ALLOCATOR: holdfast_memory::ZeroizingAllocator = holdfast_memory::ZeroizingAllocator;

fn main() -> ExitCode {
    let server = commands::SERVER_COMMANDS;
    // A node has no moment in which SIGHUP ends it, and parsing takes milliseconds.
    if std::env::args_os()
        .nth(1)
        .is_some_and(|arg| arg == "server")
    {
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
