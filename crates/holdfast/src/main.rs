//! The `holdfast` program: the client commands of `holdfast-cli`, and those that need the server.

mod commands;
mod dev;
#[cfg(test)]
mod help;
mod migrate_data;
mod server;

use std::process::ExitCode;

/// Wipes freed memory, because plaintext of requests and responses passes through many buffers.
#[global_allocator]
static ALLOCATOR: holdfast_memory::ZeroizingAllocator = holdfast_memory::ZeroizingAllocator;

fn main() -> ExitCode {
    holdfast_cli::run(commands::SERVER_COMMANDS, holdfast_commit::commit!())
}
