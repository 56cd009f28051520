//! `holdfast dev`: an unsealed cluster of real server processes, for development and tests.
//!
//! Invariants: the servers exit with the main thread, even if it is killed. Only the owner can read the cluster's files, which
//! include its keys and root token. The summary and the state file appear only when the cluster accepts requests.

mod files;
mod nodes;
mod relay;
mod startup;
mod vault;

use anyhow::Context;
use clap::Args;
use files::Files;
use holdfast_cli::dialect::Dialect;
use holdfast_cli::new_file::OutputFile;
use holdfast_cli::output::{Output, print_stderr};
use nodes::Nodes;
use std::io::{IsTerminal, stderr, stdin, stdout};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// How often the server processes are checked.
const WATCH_PERIOD: Duration = Duration::from_millis(200);

/// Run an unsealed development cluster in the foreground.
#[derive(Args, Default)]
pub(crate) struct DevArgs {
    /// Number of nodes [default: 1, or the number in the data directory].
    #[arg(long, value_name = "N")]
    nodes: Option<u64>,
    /// Spread the nodes over this many regions, with an audit device and read leases, ready for
    /// `holdfast gameday`. Without --nodes, the last region has one node and the others have two.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=5))]
    regions: Option<u64>,
    /// API address of the first node; the others use free ports [default: 127.0.0.1:8200].
    #[arg(long, value_name = "ADDR", env = "VAULT_DEV_LISTEN_ADDRESS")]
    #[arg(hide_env_values = true)]
    listen: Option<String>,
    /// Persist the cluster in this directory. By default, its data is deleted on exit.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Write the nodes, unseal keys and root token to this JSON file (mode 0600) once ready.
    #[arg(long, value_name = "FILE")]
    state_file: Option<PathBuf>,
    /// Serve HTTPS with a certificate from the cluster CA.
    #[arg(long)]
    tls: bool,
    /// Let all nodes answer linearizable reads locally, under read leases.
    #[arg(long)]
    read_leases: bool,
    /// Start sealed, as in production. A new cluster is left uninitialized.
    #[arg(long)]
    sealed: bool,
    /// Root token to use instead of a random one.
    #[arg(long, value_name = "TOKEN", env = "VAULT_DEV_ROOT_TOKEN_ID", hide_env_values = true)]
    root_token: Option<String>,
    /// Run for this game day plan, and stop when it closes standard input.
    #[arg(long, hide = true, value_parser = ["restore", "quorum-loss"])]
    drill: Option<String>,
    #[command(flatten)]
    vault: vault::VaultArgs,
    #[arg(skip)]
    dialect: Dialect,
}

impl DevArgs {
    /// Resolves `--listen`, preferring IPv4. As in Go, a port alone means all addresses.
    fn listen(&self) -> anyhow::Result<Option<SocketAddr>> {
        let Some(text) = &self.listen else {
            return Ok(None);
        };
        let host = if text.starts_with(':') { "0.0.0.0" } else { "" };
        let found = format!("{host}{text}")
            .to_socket_addrs()
            .with_context(|| format!("--listen {text}: expected HOST:PORT"))?;
        Ok(found.min_by_key(SocketAddr::is_ipv6))
    }
}

/// Runs until SIGINT or SIGTERM, until its terminal is closed, or until all servers have exited.
pub(crate) fn run(mut args: DevArgs, dialect: Dialect) -> anyhow::Result<ExitCode> {
    args.dialect = dialect;
    // Scripts pass variables that may be empty.
    let given =
        |flag: Option<String>, name| flag.filter(|it| !it.is_empty()).or(dialect.variable(name));
    args.listen = given(args.listen, "DEV_LISTEN_ADDRESS");
    args.root_token = given(args.root_token, "DEV_ROOT_TOKEN_ID");
    args.vault.complete(dialect)?;
    holdfast_memory::keep_new_files_private();
    // The servers exit with the thread that started them. With a single-threaded runtime that is the main thread.
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(serve(&args))
}

async fn serve(args: &DevArgs) -> anyhow::Result<ExitCode> {
    let started = Instant::now();
    let mut signals = Signals::register()?;
    if args.drill.is_some() {
        std::thread::spawn(|| {
            drop(std::io::copy(&mut stdin(), &mut std::io::sink()));
            rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TERM)
        });
    }
    anyhow::ensure!(
        !(args.sealed && args.root_token.is_some()),
        "--root-token cannot be combined with --sealed"
    );
    if let Some(file) = &args.state_file {
        files::remove(file)?;
    }
    let mut files = Files::open(args)?;
    let mut relaying = None;
    if let Some(relay @ relay::Relay { listen, .. }) = files.state.relay {
        let listener = tokio::net::TcpListener::bind(listen).await;
        relaying = Some(relay.serve(listener.with_context(|| format!("--listen {listen}"))?));
        if !listen.ip().is_loopback() && files.state.ca_cert.is_none() {
            print_stderr(&format!(
                "warning: plain HTTP on {listen}: others on the network can connect, and read tokens and secrets in transit"
            ));
        }
    }
    let mut nodes = Nodes::start(&mut files, args)?;
    let ready = tokio::select! {
        ready = prepare(args, &mut files, &mut nodes) => Some(ready),
        () = signals.stopped() => None,
    };
    let code = if let Some(ready) = ready {
        ready?;
        let _relay = relaying.map(tokio::spawn);
        print_summary(&files, args, started.elapsed())?;
        holdfast_cli::systemd::ready_until(watch(&mut nodes, &mut signals)).await
    } else {
        ExitCode::SUCCESS
    };
    if let Some(file) = &args.state_file {
        files::remove(file)?;
    }
    // Temporary data needs no orderly shutdown.
    if files.temporary.is_none() {
        nodes.stop().await;
    }
    Ok(code)
}

async fn prepare(args: &DevArgs, files: &mut Files, nodes: &mut Nodes) -> anyhow::Result<()> {
    startup::await_responses(&files.state, nodes).await?;
    if !args.sealed {
        startup::unseal(files, nodes, args).await?;
    }
    files.save()?;
    args.vault.publish(files, args.dialect)?;
    match &args.state_file {
        Some(file) => files.state.write(file).context("--state-file"),
        None => Ok(()),
    }
}

/// Reports servers that exit, until a signal arrives or none is left.
async fn watch(nodes: &mut Nodes, signals: &mut Signals) -> ExitCode {
    let mut ticks = tokio::time::interval(WATCH_PERIOD);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            received = signals.next() => match received {
                Received::Stop => return ExitCode::SUCCESS,
                Received::Reload => {
                    report("SIGHUP: the nodes reload their files.");
                    nodes.signal(rustix::process::Signal::HUP);
                }
            },
        }
        for exit in nodes.newly_exited() {
            report(&exit);
        }
        if nodes.all_exited() {
            return ExitCode::FAILURE;
        }
    }
}

fn report(text: &str) {
    // A closed pipe is no reason to stop the cluster.
    drop(Output::new(false, Dialect::Holdfast).line(text));
}

/// These take precedence over the exported variables, and would send the suggested commands to a real cluster.
const OVERRIDING_VARIABLES: &str =
    "HOLDFAST_ADDR HOLDFAST_TOKEN HOLDFAST_CACERT HOLDFAST_AGENT_ADDR VAULT_AGENT_ADDR";

/// Prints addresses, keys and next steps. The keys can be shown: a development cluster protects nothing.
fn print_summary(files: &Files, args: &DevArgs, took: Duration) -> anyhow::Result<()> {
    let (sealed, is_vault) = (args.sealed, args.dialect.is_vault());
    let mut out = OutputFile::messages();
    let state = &files.state;
    let count = state.nodes.len();
    let plural = if count == 1 { "" } else { "s" };
    let seal = if sealed { "sealed" } else { "unsealed" };
    writeln!(
        out,
        "\nHoldfast development cluster: {count} node{plural}, {seal}, ready in {:.1} s\n",
        took.as_secs_f64()
    )?;
    for node in &state.nodes {
        let pid = node.pid.unwrap_or_default();
        let region = node.region.as_ref().map_or_else(String::new, |name| format!("   {name}"));
        writeln!(out, "  node {}       {}   pid {pid}{region}", node.id, node.api_addr)?;
    }
    for key in state.unseal_keys.iter().filter(|_| !is_vault) {
        writeln!(out, "  unseal key   {key}")?;
    }
    let lifetime = if files.temporary.is_some() {
        "deleted on exit"
    } else {
        "kept: the same command starts this cluster again"
    };
    writeln!(out, "  files        {} ({lifetime})", files.dir.display())?;
    let Some(first) = state.nodes.first() else {
        return Ok(());
    };
    writeln!(out, "  in a browser {}/ui/", first.api_addr)?;
    writeln!(out, "\nIn another terminal:\n")?;
    writeln!(out, "  unset {OVERRIDING_VARIABLES}")?;
    writeln!(out, "  export VAULT_ADDR='{}'", first.api_addr)?;
    if let Some(token) = &state.root_token {
        writeln!(out, "  export VAULT_TOKEN='{}'", token.replace('\'', r"'\''"))?;
    }
    if state.ca_cert.is_some() {
        let ca = files.dir.join("certs/ca.pem");
        writeln!(out, "  export VAULT_CACERT='{}'", ca.display())?;
    }
    if is_vault {
        vault::print_lines(state, args.dialect)?;
    } else if !sealed && !args.vault.dev_no_kv {
        // As the user has called it, because it may not be in PATH.
        let program = std::env::args().next().unwrap_or_default();
        writeln!(out, "\n  {program} kv get secret/hello")?;
        writeln!(out, "  {program} kv put secret/db user=app password=s3cret")?;
        writeln!(out, "  {program} operator members")?;
        if state.survives_region_loss() {
            let plan = "region-loss --confirm dev --report region-loss.html";
            writeln!(out, "  {program} gameday run {plan}")?;
        } else if state.regions() > 0 {
            writeln!(
                out,
                "\nThe loss of region-1 would cost the quorum. For a game day, use --regions 3 alone."
            )?;
        }
    }
    writeln!(out, "\nNot for production: the keys are printed above. Press Ctrl-C to stop.")?;
    Ok(())
}

/// What a signal asks for.
enum Received {
    Stop,
    Reload,
}

/// SIGINT, SIGTERM and SIGHUP.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
    had_terminal: bool,
}

impl Signals {
    fn register() -> anyhow::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
            had_terminal: has_terminal(),
        })
    }

    async fn next(&mut self) -> Received {
        tokio::select! {
            _ = self.interrupt.recv() => Received::Stop,
            _ = self.terminate.recv() => Received::Stop,
            // A cluster must not outlive the window in which it was started.
            _ = self.hangup.recv() => if self.had_terminal && !has_terminal() {
                Received::Stop
            } else {
                Received::Reload
            },
        }
    }

    async fn stopped(&mut self) {
        while matches!(self.next().await, Received::Reload) {}
    }
}

/// False after the terminal was closed.
fn has_terminal() -> bool {
    stdin().is_terminal() || stdout().is_terminal() || stderr().is_terminal()
}
