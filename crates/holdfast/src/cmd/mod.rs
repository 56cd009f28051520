//! The commands, one module each.

mod access;
mod agent;
mod apply;
mod approvals;
mod audit;
mod ceremony;
mod cluster;
mod dashboard;
mod dev;
mod device;
mod import;
mod incident;
mod inventory;
mod kubernetes;
mod kv;
mod lease;
mod login;
mod login_browser;
mod mfa;
mod mounts;
mod namespace;
mod operator;
mod paths;
mod policy;
mod proxy;
mod redact;
mod rotation;
mod run;
mod scan;
mod server;
mod ssh_agent;
mod status;
mod sync;
mod token;
mod unusual;
mod unwrap;
mod watch;
mod whoami;

pub(crate) use kv::suggestion;

use crate::cli::{Cli, EXIT_LOCAL};
use crate::explain;
use crate::failure::Failure;
use crate::output::{Output, print_stderr};
use crate::session::Session;
use clap::Subcommand;
use holdfast_connectors::outbound::Asker;
use holdfast_memory::{DeathSignal, Hardening};
use std::process::ExitCode;

#[derive(Subcommand)]
pub(crate) enum Command {
    Server(server::ServerArgs),
    Dev(dev::DevArgs),
    /// Show the seal status and the leader, as one node sees them. Exits with 2 if the node is sealed.
    Status,
    Dashboard(dashboard::Dashboard),
    Login(login::Login),
    Device(device::Device),
    /// Initialize, unseal and manage a cluster.
    #[command(subcommand)]
    Operator(operator::Operator),
    Ceremony(ceremony::Ceremony),
    /// Read and write secrets in a KV engine, version 1 or 2.
    #[command(subcommand)]
    Kv(kv::Kv),
    Read(paths::Read),
    Write(paths::Write),
    List(paths::List),
    Watch(watch::Watch),
    Delete(paths::Delete),
    /// Manage secrets engines.
    #[command(subcommand)]
    Secrets(mounts::Mounts),
    /// Manage auth methods.
    #[command(subcommand)]
    Auth(mounts::Mounts),
    /// Look up, renew and revoke leases.
    #[command(subcommand)]
    Lease(lease::Lease),
    /// Show and start changes of secrets that are changed regularly.
    #[command(subcommand)]
    Rotation(rotation::Rotation),
    Sync(sync::Sync),
    /// Create, look up, renew and revoke tokens.
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Set up authenticator apps for multi-factor login.
    #[command(subcommand)]
    Mfa(mfa::Mfa),
    /// Manage namespaces.
    #[command(subcommand)]
    Namespace(namespace::Namespace),
    Unwrap(unwrap::Unwrap),
    Run(run::Run),
    Agent(agent::Agent),
    SshAgent(ssh_agent::SshAgentArgs),
    Proxy(proxy::Proxy),
    Scan(scan::Scan),
    Redact(redact::Redact),
    /// Manage access policies.
    #[command(subcommand)]
    Policy(policy::Policy),
    Access(access::Access),
    Approvals(approvals::Approvals),
    Approve(approvals::Approve),
    Reject(approvals::Reject),
    Elevate(approvals::Elevate),
    Apply(apply::Apply),
    Diff(apply::Diff),
    Import(import::Import),
    Inventory(inventory::Inventory),
    Unusual(unusual::Unusual),
    /// Revoke a leaked credential with everything that it could reach, and report what it did.
    #[command(subcommand)]
    Incident(incident::Incident),
    Whoami(whoami::Whoami),
    /// Manage audit devices, read and verify their files.
    #[command(subcommand)]
    Audit(audit::Audit),
    /// Invite new machines to a cluster, or create certificates yourself.
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Run the components that bring secrets into Kubernetes.
    #[command(subcommand)]
    Kubernetes(kubernetes::Kubernetes),
    /// The same as --version, for people who know Vault.
    #[command(hide = true)]
    Version,
    /// Use a PKCS#11 library for the server, which starts this.
    #[command(name = "pkcs11-worker", hide = true)]
    Pkcs11Worker,
}

impl Command {
    /// Whether it is a service, which SIGHUP must not end.
    pub(crate) const fn is_service(&self) -> bool {
        matches!(
            self,
            Self::Server(_)
                | Self::Dev(_)
                | Self::Agent(_)
                | Self::Kubernetes(_)
                | Self::Pkcs11Worker
        )
    }

    /// Whether it starts programs of the user.
    pub(crate) const fn starts_programs(&self) -> bool {
        matches!(
            self,
            Self::Run(_) | Self::Agent(_) | Self::Proxy(_) | Self::SshAgent(_)
        )
    }
}

/// Runs a command and returns its exit code.
pub(crate) fn run(cli: Cli, hardening: &Hardening) -> ExitCode {
    let out = Output::new(cli.global.wants_json());
    let done = match cli.command {
        Command::Server(mut args) => {
            args.ca_cert = cli.global.ca_cert;
            server::run(&args, hardening).map_err(|error| Failure::local(format!("{error:#}")))
        }
        Command::Dev(args) => dev::run(&args).map_err(|error| Failure::local(format!("{error:#}"))),
        Command::Agent(command) => command.run(cli.global),
        Command::Cluster(cluster::Cluster::Certs(certs)) => {
            certs.run(out).map(|()| ExitCode::SUCCESS)
        }
        Command::Operator(operator::Operator::MigrateData(command)) => {
            command.run(out).map(|()| ExitCode::SUCCESS)
        }
        Command::Ceremony(command) => match command.run_offline(out) {
            Ok(Some(command)) => run_client(Command::Ceremony(command), cli.global),
            Ok(None) => Ok(ExitCode::SUCCESS),
            Err(failure) => Err(failure),
        },
        Command::Version => out
            .line(concat!("holdfast ", env!("CARGO_PKG_VERSION")))
            .map(|()| ExitCode::SUCCESS),
        // It ends with the server, even if the library hangs.
        Command::Pkcs11Worker => holdfast_memory::parent_death_signal(DeathSignal::Kill)
            .and_then(|()| holdfast_connectors::seal::answer_parent())
            .map(|()| ExitCode::SUCCESS)
            .map_err(|error| Failure::caused_by("cannot answer the server", &error)),
        Command::Policy(command) => match command.run_offline(out) {
            Ok(Some(command)) => run_client(Command::Policy(command), cli.global),
            Ok(None) => Ok(ExitCode::SUCCESS),
            Err(failure) => Err(failure),
        },
        Command::Scan(command) if command.is_offline() => command.run_offline(out),
        Command::Redact(command) if command.is_offline() => {
            command.run_offline().map(|()| ExitCode::SUCCESS)
        }
        command => run_client(command, cli.global),
    };
    done.unwrap_or_else(|failure| report(&failure, out))
}

fn report(failure: &Failure, out: Output) -> ExitCode {
    if out.is_json()
        && let Some(body) = &failure.body
        && out.json(body).is_err()
    {
        return ExitCode::from(EXIT_LOCAL);
    }
    if !failure.text.is_empty() {
        print_stderr(&format!("error: {}", failure.text));
    }
    ExitCode::from(failure.code)
}

/// Runs a command that is a client of a server.
fn run_client(command: Command, global: crate::cli::Global) -> Result<ExitCode, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::caused_by("cannot start the async runtime", &error))?;
    let mut session = match &command {
        Command::Import(import) if import.is_from_vault() => Session::open_without_vault(global)?,
        _ => Session::open(global)?,
    };
    let may_need_token = match &command {
        Command::Status | Command::Login(_) => false,
        Command::Device(command) => !command.enrolls(),
        _ => true,
    };
    if may_need_token {
        runtime.block_on(session.log_in_as_device());
    }
    match runtime.block_on(run_with(command, &session)) {
        Err(failure) => Err(runtime.block_on(explain::refusal(&session, failure))),
        done => done,
    }
}

async fn run_with(command: Command, session: &Session) -> Result<ExitCode, Failure> {
    match command {
        Command::Status => return status::run(session).await,
        Command::Dashboard(command) => command.run(session).await,
        Command::Run(command) => return command.run(session).await,
        Command::SshAgent(command) => return command.run(session).await,
        Command::Proxy(command) => return command.run(session).await,
        Command::Scan(command) => command.run(session).await,
        Command::Redact(command) => command.run(session).await,
        Command::Login(command) => command.run(session).await,
        Command::Device(command) => command.run(session).await,
        Command::Operator(command) => command.run(session).await,
        Command::Ceremony(command) => command.run(session).await,
        Command::Kv(command) => command.run(session).await,
        Command::Read(command) => command.run(session).await,
        Command::Write(command) => command.run(session).await,
        Command::List(command) => command.run(session).await,
        Command::Watch(command) => command.run(session).await,
        Command::Delete(command) => command.run(session).await,
        Command::Secrets(command) => command.run(session, mounts::SECRETS).await,
        Command::Auth(command) => command.run(session, mounts::AUTH).await,
        Command::Lease(command) => command.run(session).await,
        Command::Rotation(command) => command.run(session).await,
        Command::Sync(command) => command.run(session).await,
        Command::Token(command) => command.run(session).await,
        Command::Mfa(command) => command.run(session).await,
        Command::Namespace(command) => command.run(session).await,
        Command::Unwrap(command) => command.run(session).await,
        Command::Policy(command) => command.run(session).await,
        Command::Access(command) => command.run(session).await,
        Command::Approvals(command) => command.run(session).await,
        Command::Approve(command) => command.run(session).await,
        Command::Reject(command) => command.run(session).await,
        Command::Elevate(command) => command.run(session).await,
        Command::Apply(command) => command.run(session).await,
        Command::Diff(command) => command.run(session).await,
        Command::Import(command) => Asker::process().scope(Box::pin(command.run(session))).await,
        Command::Inventory(command) => command.run(session).await,
        Command::Unusual(command) => command.run(session).await,
        Command::Incident(command) => command.run(session).await,
        Command::Whoami(command) => command.run(session).await,
        Command::Audit(command) => command.run(session).await,
        Command::Cluster(cluster::Cluster::Invite(invite)) => invite.run(session).await,
        Command::Kubernetes(command) => command.run(session).await,
        Command::Server(_)
        | Command::Dev(_)
        | Command::Agent(_)
        | Command::Cluster(_)
        | Command::Version
        | Command::Pkcs11Worker => Ok(()),
    }?;
    Ok(ExitCode::SUCCESS)
}
