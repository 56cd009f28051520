//! The commands, one module each.

mod access;
mod agent;
mod app;
pub(crate) mod apply;
mod approvals;
mod audit;
mod bootstrap;
mod catalog;
mod ceremony;
mod cluster;
mod cluster_settings;
mod dashboard;
mod debug;
mod deleted_mounts;
mod device;
mod elevate;
mod external_plugin;
mod gameday;
mod import;
mod incident;
mod inventory;
mod kubernetes;
mod kv;
mod lease;
mod login;
mod login_browser;
mod manual;
mod mfa;
mod migrate;
mod monitor;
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
mod ssh_agent;
mod status;
mod stored_token;
mod sync;
mod token;
mod unusual;
mod unwrap;
mod user;
mod watch;
mod whoami;

pub(crate) use kv::suggestion;

use crate::cli::{Cli, EXIT_LOCAL, Global};
use crate::explain;
use crate::failure::Failure;
use crate::output::{Output, print_stderr};
use crate::server_commands::ServerCommands;
use crate::session::Session;
use clap::Subcommand;
use holdfast_client::Request;
use holdfast_connectors::outbound::{Asker, Rules};
use holdfast_memory::Hardening;
use std::process::{ExitCode, Termination};

/// The scope of a command that calls clouds. It follows `HTTPS_PROXY`, as their own commands do.
fn behind_proxy() -> Asker {
    let rules = Rules { proxy_from_environment: true, ..Rules::default() };
    if let Err(why) = rules.install_proxy() {
        print_stderr(&format!("Warning: no proxy is used. {why}"));
    }
    Asker::process()
}

#[derive(Subcommand)]
pub(crate) enum Command {
    Server,
    Dev,
    /// Show a node's seal status and leader. Exits with 2 if it is sealed or still forming.
    Status,
    Dashboard(dashboard::Dashboard),
    Monitor(monitor::Monitor),
    Debug(debug::DebugArgs),
    Login(login::Login),
    Logout(stored_token::Logout),
    /// Print the token that commands use.
    #[command(subcommand)]
    Print(stored_token::Print),
    Device(device::Device),
    /// Initialize, unseal, back up and maintain a cluster.
    #[command(subcommand)]
    Operator(operator::Operator),
    Ceremony(ceremony::Ceremony),
    /// Rehearse a failure on a running cluster, and write a report.
    #[command(subcommand)]
    Gameday(holdfast_gameday::GamedayCommand),
    /// Read and write secrets in a KV engine, version 1 or 2.
    #[command(subcommand)]
    Kv(kv::Kv),
    /// Set up an application: its environments, groups and roles.
    #[command(subcommand)]
    App(app::App),
    /// Invite people, change their groups, and offboard them.
    #[command(subcommand)]
    User(user::User),
    Read(paths::Read),
    /// Write data to an API path.
    Write(paths::Write),
    /// Change some fields at an API path, with a JSON merge patch.
    Patch(paths::Write),
    PathHelp(paths::PathHelp),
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
    /// Manage secret rotation.
    #[command(subcommand)]
    Rotation(rotation::Rotation),
    Sync(sync::Sync),
    /// Create, look up, renew and revoke tokens.
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Manage TOTP enrollment for multi-factor authentication (MFA).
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
    /// Manage, test and lint ACL policies.
    #[command(subcommand)]
    Policy(policy::Policy),
    Access(access::Access),
    Approvals(approvals::Approvals),
    Approve(approvals::Approve),
    Reject(approvals::Reject),
    Elevate(elevate::Elevate),
    Apply(apply::Apply),
    Diff(apply::Diff),
    Import(import::Import),
    Migrate(migrate::Migrate),
    Inventory(inventory::Inventory),
    Unusual(unusual::Unusual),
    /// Respond to a leaked credential: revoke, rotate and report.
    #[command(subcommand)]
    Incident(incident::Incident),
    Whoami(whoami::Whoami),
    /// Manage audit devices, and search and verify their logs.
    #[command(subcommand)]
    Audit(audit::Audit),
    /// Prepare a new cluster, invite nodes, change cluster settings, or create certificates.
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Run the Kubernetes CSI provider, agent injector or controller.
    #[command(subcommand)]
    Kubernetes(kubernetes::Kubernetes),
    Completion(manual::Completion),
    Man(manual::Man),
    /// List what is built in, and manage external plugins.
    #[command(subcommand)]
    Plugin(catalog::Plugin),
    /// List the versions that the cluster has run.
    VersionHistory,
    /// Print the version of this program.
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
            Self::Server | Self::Dev | Self::Agent(_) | Self::Kubernetes(_) | Self::Pkcs11Worker
        )
    }

    /// Whether it starts programs of the user.
    pub(crate) const fn starts_programs(&self) -> bool {
        matches!(
            self,
            Self::Run(_) | Self::Agent(_) | Self::Proxy(_) | Self::SshAgent(_) | Self::Gameday(_)
        )
    }
}

/// Runs a command and returns its exit code.
pub(crate) fn run(cli: Cli, server: ServerCommands, hardening: &Hardening) -> ExitCode {
    let out = cli.global.output();
    dispatch(cli, server, hardening).unwrap_or_else(|failure| report(failure, out))
}

#[expect(clippy::too_many_lines, reason = "one line for each command")]
fn dispatch(cli: Cli, server: ServerCommands, hardening: &Hardening) -> Result<ExitCode, Failure> {
    let global = cli.global;
    let out = global.output();
    let local = |done: Result<(), Failure>| done.map(Termination::report);
    match cli.command {
        Command::Server
        | Command::Dev
        | Command::Operator(operator::Operator::MigrateData)
        | Command::Pkcs11Worker => server.dispatch(&cli.matches, global, hardening),
        Command::Agent(_) | Command::Kubernetes(_) if cfg!(not(target_os = "linux")) => {
            Err(Failure::local("this command needs Linux"))
        }
        Command::Agent(c) => c.run(global),
        Command::Gameday(c) => gameday::run(c, global),
        Command::Completion(c) => local(c.run(server, out)),
        Command::Man(c) => local(c.run(server, out)),
        Command::Version => local(out.line(&out.dialect().version())),
        Command::Cluster(cluster::Cluster::Certs(c)) => local(c.run(out)),
        Command::Cluster(cluster::Cluster::Prepare(c)) => local(c.run(server, out)),
        Command::Cluster(cluster::Cluster::FetchCa(c)) => {
            run_in(Session::open_unverified(global)?, false, async |s| c.run(s).await)
        }
        Command::Scan(c) if c.is_offline() => c.run_offline(out),
        Command::Redact(c) if c.is_offline() => local(c.run_offline()),
        Command::Ceremony(c) => match c.run_offline(out)? {
            Some(c) => client(global, async |s| c.run(s).await),
            None => Ok(ExitCode::SUCCESS),
        },
        Command::Policy(c) => match c.run_offline(out)? {
            Some(c) => client(global, async |s| c.run(s).await),
            None => Ok(ExitCode::SUCCESS),
        },
        Command::Migrate(c) => match c.run_offline(out)? {
            Some(code) => Ok(code),
            // Vault's variables describe the source.
            None => run_in(Session::open_without_vault(global)?, true, async |s| {
                Box::pin(c.run(s)).await
            }),
        },
        Command::Operator(c) if c.is_offline() => {
            run_in(Session::open_offline(global)?, false, async |s| c.run(s).await)
        }
        Command::Status => run_in(Session::open(global)?, false, status::run),
        Command::Login(c) if c.brings_token() => {
            run_in(Session::open_without_login(global)?, false, async |s| c.run(s).await)
        }
        Command::Login(c) => run_in(Session::open(global)?, false, async |s| c.run(s).await),
        Command::Logout(c) => run_in(c.session(global)?, false, async |s| c.run(s).await),
        Command::Device(c) => {
            run_in(Session::open(global)?, !c.enrolls(), async |s| c.run(s).await)
        }
        Command::App(c) => {
            run_in(Session::open(global)?, !c.is_offline(), async |s| c.run(s).await)
        }
        Command::User(c) => run_in(c.session(global)?, c.needs_token(), async |s| c.run(s).await),
        Command::Import(c) => run_in(c.session(global)?, true, async |s| {
            behind_proxy().scope(Box::pin(c.run(s))).await
        }),
        Command::Auth(c) => client(global, async |s| c.run(s, mounts::AUTH).await),
        Command::Secrets(c) => client(global, async |s| c.run(s, mounts::SECRETS).await),
        Command::Cluster(cluster::Cluster::Invite(c)) => client(global, async |s| c.run(s).await),
        Command::Cluster(cluster::Cluster::Settings(c)) => client(global, async |s| c.run(s).await),
        Command::VersionHistory => client(global, catalog::version_history),
        Command::Print(c) => match Session::open(global.clone()) {
            Ok(session) => run_in(session, true, async |s| c.run(s)),
            Err(_) => run_in(Session::open_without_tls_files(global)?, false, async |s| c.run(s)),
        },
        Command::Write(c) => client(global, async |s| c.run(s, Request::post).await),
        Command::Patch(c) => client(global, async |s| c.run(s, Request::patch).await),
        Command::Access(c) => client(global, async |s| c.run(s).await),
        Command::Apply(c) => client(global, async |s| c.run(s).await),
        Command::Approvals(c) => client(global, async |s| c.run(s).await),
        Command::Approve(c) => client(global, async |s| c.run(s).await),
        Command::Audit(c) => client(global, async |s| c.run(s).await),
        Command::Dashboard(c) => client(global, async |s| c.run(s).await),
        Command::Debug(c) => client(global, async |s| Box::pin(c.run(s)).await),
        Command::Delete(c) => client(global, async |s| c.run(s).await),
        Command::Diff(c) => client(global, async |s| c.run(s).await),
        Command::Elevate(c) => client(global, async |s| c.run(s).await),
        Command::Incident(c) => client(global, async |s| c.run(s).await),
        Command::Inventory(c) => client(global, async |s| c.run(s).await),
        Command::Kubernetes(c) => client(global, async |s| c.run(s).await),
        Command::Kv(c) => client(global, async |s| c.run(s).await),
        Command::Lease(c) => client(global, async |s| c.run(s).await),
        Command::List(c) => client(global, async |s| c.run(s).await),
        Command::Mfa(c) => client(global, async |s| c.run(s).await),
        Command::Monitor(c) => client(global, async |s| c.run(s).await),
        Command::Namespace(c) => client(global, async |s| c.run(s).await),
        Command::Operator(c) => client(global, async |s| c.run(s).await),
        Command::PathHelp(c) => client(global, async |s| c.run(s).await),
        Command::Plugin(c) => client(global, async |s| c.run(s).await),
        Command::Proxy(c) => client(global, async |s| c.run(s).await),
        Command::Read(c) => client(global, async |s| c.run(s).await),
        Command::Redact(c) => client(global, async |s| c.run(s).await),
        Command::Reject(c) => client(global, async |s| c.run(s).await),
        Command::Rotation(c) => client(global, async |s| c.run(s).await),
        Command::Run(c) => client(global, async |s| c.run(s).await),
        Command::Scan(c) => client(global, async |s| c.run(s).await),
        Command::SshAgent(c) => client(global, async |s| c.run(s).await),
        Command::Sync(c) => client(global, async |s| c.run(s).await),
        Command::Token(c) => client(global, async |s| c.run(s).await),
        Command::Unusual(c) => client(global, async |s| c.run(s).await),
        Command::Unwrap(c) => run_in(c.session(global)?, true, async |s| c.run(s).await),
        Command::Watch(c) => client(global, async |s| c.run(s).await),
        Command::Whoami(c) => client(global, async |s| c.run(s).await),
    }
}

fn report(failure: Failure, out: Output) -> ExitCode {
    let failure = failure.in_dialect(out.dialect());
    if out.is_json()
        && !out.dialect().is_vault()
        && let Some(body) = &failure.body
        && out.json(body).is_err()
    {
        return ExitCode::from(EXIT_LOCAL);
    }
    if !failure.text.is_empty() {
        let prefix = if out.dialect().is_vault() { "" } else { "error: " };
        print_stderr(&format!("{prefix}{}", failure.text));
    }
    ExitCode::from(failure.code)
}

/// Runs a command that is a client of a server and may need a token.
fn client<T: Termination>(
    global: Global,
    command: impl AsyncFnOnce(&Session) -> Result<T, Failure>,
) -> Result<ExitCode, Failure> {
    run_in(Session::open(global)?, true, command)
}

fn run_in<T: Termination>(
    mut session: Session,
    may_need_token: bool,
    command: impl AsyncFnOnce(&Session) -> Result<T, Failure>,
) -> Result<ExitCode, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::caused_by("cannot start the async runtime", &error))?;
    if may_need_token {
        runtime.block_on(session.log_in_as_device());
    }
    let done = runtime.block_on(command(&session)).map(T::report);
    if let Some(command) = session.curl_command() {
        return session.out.document(command).map(Termination::report);
    }
    done.map_err(|failure| runtime.block_on(explain::refusal(&session, session.failure(failure))))
}
