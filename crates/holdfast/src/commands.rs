//! Declares and runs the commands that need the server.

use crate::dev::{self, DevArgs};
use crate::migrate_data::MigrateData;
use crate::server::{self, ServerArgs};
use clap::{ArgMatches, Args, Command, FromArgMatches};
use holdfast_cli::cli::Global;
use holdfast_cli::failure::Failure;
use holdfast_cli::server_commands::ServerCommands;
use holdfast_memory::{DeathSignal, Hardening};
use std::path::PathBuf;
use std::process::{ExitCode, Termination};

pub(crate) const SERVER_COMMANDS: ServerCommands = ServerCommands {
    declare,
    run,
    check_folder: Some(|folder| server::check_folder(folder, false)),
};

fn declare(command: Command) -> Command {
    match command.get_name() {
        "server" => ServerArgs::augment_args(command),
        "dev" => DevArgs::augment_args(command),
        "migrate-data" => MigrateData::augment_args(command),
        _ => command,
    }
}

fn run(
    name: &str,
    matches: &ArgMatches,
    global: Global,
    hardening: &Hardening,
) -> Result<ExitCode, Failure> {
    let out = global.output();
    match name {
        "server" => {
            let mut args: ServerArgs = parsed(matches)?;
            if args.check {
                return args.check_configuration(out);
            }
            let file = |flag: Option<PathBuf>, name| {
                // A variable can name a file that this node gets when it has joined.
                let variable = global.dialect.variable(name).map(PathBuf::from);
                flag.or_else(|| variable.filter(|file| file.exists()))
            };
            args.identity.extend(file(global.client_cert, "CLIENT_CERT"));
            args.identity.extend(file(global.client_key, "CLIENT_KEY"));
            (args.ca_cert, args.dialect) = (global.ca_cert, global.dialect);
            Ok(server::run(&args, hardening)?)
        }
        "dev" => Ok(dev::run(parsed(matches)?, global.dialect)?),
        "migrate-data" => parsed::<MigrateData>(matches)?.run(out).map(Termination::report),
        "pkcs11-worker" => pkcs11_worker().map(Termination::report),
        _ => unreachable!("{name} is a client command"),
    }
}

fn parsed<T: FromArgMatches>(matches: &ArgMatches) -> Result<T, Failure> {
    T::from_arg_matches(matches).map_err(|error| Failure::caused_by("invalid arguments", &error))
}

fn pkcs11_worker() -> Result<(), Failure> {
    // It ends with the server, even if the library hangs.
    holdfast_memory::parent_death_signal(DeathSignal::Kill)
        .and_then(|()| holdfast_connectors::seal::answer_parent())
        .map_err(|error| Failure::caused_by("cannot answer the server", &error))
}
