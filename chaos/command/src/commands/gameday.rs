//! `gameday`: the command of `holdfast`, with faults through a shell as the default.

use crate::terminal::{Exit, command_name};
use anyhow::Context;
use holdfast_client::{Client, Token};
use holdfast_gameday::{Connection, GamedayCommand, Invocation};
use std::path::PathBuf;
use std::sync::Arc;

/// The token that `holdfast login` has stored, in the home directory.
const TOKEN_FILE: &str = ".holdfast-token";
const DEFAULT_ADDR: &str = "https://127.0.0.1:8200";

#[derive(clap::Args)]
pub(crate) struct Gameday {
    #[command(subcommand)]
    command: GamedayCommand,
    /// Addresses that clients use, separated by commas [default: HOLDFAST_ADDR]. The token is taken from HOLDFAST_TOKEN
    /// or `holdfast login`
    #[arg(long, global = true, value_name = "URL", value_delimiter = ',')]
    addr: Vec<String>,
    /// CA certificate of the nodes (PEM) [default: HOLDFAST_CACERT]
    #[arg(long, global = true, value_name = "FILE")]
    ca_cert: Option<PathBuf>,
    /// Print JSON and no progress
    #[arg(long, global = true)]
    json: bool,
}

fn variable(name: &str) -> Option<String> {
    let read = |prefix: &str| std::env::var(format!("{prefix}_{name}")).ok();
    ["HOLDFAST", "VAULT"].into_iter().filter_map(read).find(|value| !value.is_empty())
}

pub(super) fn run(args: Gameday) -> anyhow::Result<Exit> {
    let addresses = match &args.addr[..] {
        [] => variable("ADDR").unwrap_or_else(|| DEFAULT_ADDR.to_owned()),
        given => given.join(","),
    };
    let stored = || std::fs::read_to_string(std::env::home_dir()?.join(TOKEN_FILE)).ok();
    let ca_file = args.ca_cert.or_else(|| variable("CACERT").map(PathBuf::from));
    let read =
        |file: &PathBuf| std::fs::read(file).with_context(|| format!("reading {}", file.display()));
    let ca_pem = ca_file.as_ref().map(read).transpose()?;
    // The `holdfast` to test, or the one beside this program, comes before an installed one.
    let beside =
        std::env::current_exe().context("finding this program")?.with_file_name("holdfast");
    let tested = std::env::var_os("HOLDFAST_BIN").map(PathBuf::from);
    let program = tested.or_else(|| beside.exists().then_some(beside));
    let connection = Connection {
        addresses: addresses.split(',').map(|one| one.trim().to_owned()).collect(),
        token: variable("TOKEN").or_else(stored).map(Token::new),
        builder: Arc::new(move || match ca_pem.clone() {
            Some(pem) => Client::builder().ca_cert(pem),
            None => Client::builder(),
        }),
        headers: Vec::new(),
        environment: vec![("HOLDFAST_CACERT", ca_file.unwrap_or_default().into())],
        program: program.unwrap_or_else(|| "holdfast".into()),
    };
    let tool =
        Invocation { name: command_name(), connection, json: args.json, prefers_shell: true };
    tokio::runtime::Runtime::new().context("starting a runtime")?.block_on(args.command.run(&tool))
}
