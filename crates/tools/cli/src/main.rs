//! The `holdfast-cli` program: every command of `holdfast` that does not need the server.

use std::process::ExitCode;

/// Wipes freed memory, because plaintext of requests and responses passes through many buffers.
#[global_allocator]
static ALLOCATOR: holdfast_memory::ZeroizingAllocator = holdfast_memory::ZeroizingAllocator;

fn main() -> ExitCode {
    holdfast_cli::run(holdfast_cli::server_commands::UNAVAILABLE, holdfast_commit::commit!())
}
