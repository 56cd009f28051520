//! The commands that need the server: `server`, `dev`, `operator migrate-data` and `pkcs11-worker`.
//!
//! `cmd::Command` has only their names, which keep their places in the help. A program that links the server adds their flags
//! and runs them.

use crate::cli::Global;
use crate::failure::Failure;
use clap::{Arg, ArgMatches, Command};
use holdfast_bootstrap::Folder;
use holdfast_memory::Hardening;
use std::process::ExitCode;

const NAMES: [&str; 4] = ["server", "dev", "migrate-data", "pkcs11-worker"];

type CheckFolder = fn(&Folder) -> Result<(), Failure>;

/// A program's implementation of the commands that need the server.
#[derive(Clone, Copy)]
pub struct ServerCommands {
    /// Adds the description and the flags to one of them.
    pub declare: fn(Command) -> Command,
    /// Runs the one with this name.
    pub run: fn(&str, &ArgMatches, Global, &Hardening) -> Result<ExitCode, Failure>,
    /// Checks a bootstrap folder with what the server knows about its configuration and its API.
    pub check_folder: Option<CheckFolder>,
}

/// For a program without the server: hides these commands, and rejects them whatever their arguments are.
pub const UNAVAILABLE: ServerCommands = ServerCommands {
    declare: |command| {
        let any = Arg::new("arguments").num_args(0..).allow_hyphen_values(true);
        command
            .about(NEEDS_SERVER)
            .hide(true)
            .disable_help_flag(true)
            .arg(any.trailing_var_arg(true).hide(true))
    },
    run: |_, _, _, _| Err(Failure::local(NEEDS_SERVER)),
    check_folder: None,
};
const NEEDS_SERVER: &str = if cfg!(target_os = "linux") {
    "holdfast-cli does not contain the server: run this command with the `holdfast` binary"
} else {
    "this command needs Linux, and the `holdfast` binary"
};

impl ServerCommands {
    /// Completes these commands in the definition of the command line.
    pub(crate) fn declare_in(self, parent: Command) -> Command {
        parent.mut_subcommands(|command| match command.get_name() {
            "operator" => self.declare_in(command),
            name if NAMES.contains(&name) => (self.declare)(command),
            _ => command,
        })
    }

    /// Runs the one that a command line names.
    pub(crate) fn dispatch(
        self,
        root: &ArgMatches,
        global: Global,
        hardening: &Hardening,
    ) -> Result<ExitCode, Failure> {
        let levels = std::iter::successors(root.subcommand(), |(_, level)| level.subcommand());
        let (name, matches) = levels.last().unwrap_or(("", root));
        (self.run)(name, matches, global, hardening)
    }
}
