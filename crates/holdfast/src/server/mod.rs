//! `holdfast server`: runs one node.

mod bootstrap;
mod check;
mod first_start;
mod join_by_login;
mod pod;

pub(crate) use bootstrap::check_folder;

use anyhow::Context;
use clap::Args;
use first_start::Prepared;
use futures::FutureExt as _;
use holdfast_cli::dialect::Dialect;
use holdfast_cli::{signals, systemd};
use holdfast_memory::{DeathSignal, Hardening, Protection};
use holdfast_node::{Config, Ended, NodeDir, RunningNode};
use pod::{NodePod, PodFolder};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, watch};

const DATA_DIR: &str = "/var/lib/holdfast";
/// Exit code after a storage failure. The supervisor should restart the node.
const EXIT_STORAGE: u8 = 74;
/// Stack size of worker threads.
const STACK_BYTES: usize = 2 * 1024 * 1024;

/// Run a server node.
///
/// At its first start, a node forms a cluster with the others of a bootstrap folder (--bootstrap).
/// Without a folder, it creates a single-node cluster (--address), or joins one with the command that
/// `holdfast cluster invite` prints (--join). The node starts sealed. Its data and its
/// configuration, holdfast.toml, are in --data-dir, so later starts need no other flags. By
/// default, clients use TCP port 8200, and peers use the next port over UDP.
///
/// Environment variables override the keys of the configuration: HOLDFAST_LOG_LEVEL sets `level`
/// in `[log]`. See docs/reference/configuration.md.
///
/// SIGHUP reopens the audit logs, and reloads the certificates, the log level, trusted proxies,
/// read leases and `gameday.allow_faults`.
#[derive(Args, Clone)]
pub(crate) struct ServerArgs {
    /// Data directory.
    #[arg(long, value_name = "DIR", default_value = DATA_DIR)]
    data_dir: PathBuf,
    /// Folder from `holdfast cluster prepare`. With the default --data-dir, it is /etc/holdfast/bootstrap
    /// if that exists. The node finds its own address in it, unless you pass --address.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["config", "token_file"])]
    bootstrap: Option<PathBuf>,
    /// Address that this node advertises to clients and peers.
    // The ids of this and --token are those of flags for clients, which these replace.
    #[arg(long = "address", id = "addr", value_name = "HOST[:PORT]")]
    address: Option<String>,
    /// Join the cluster through this member. Several comma-separated addresses are tried in turn.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    join: Vec<String>,
    /// Single-use invitation token for --join, or `-` for standard input.
    #[arg(long, id = "token", value_name = "TOKEN", requires = "join")]
    token: Option<String>,
    /// File with the invitation token, for services with fixed flags, such as pods. Without the
    /// file, the first node in --join bootstraps the cluster unless another reports that it exists,
    /// and the others wait for the file. Later starts ignore --join. While the file has anything
    /// but a valid invitation, such as `none`, every node waits, also the first.
    #[arg(
        long,
        value_name = "FILE",
        requires = "join",
        requires = "addr",
        conflicts_with = "token"
    )]
    token_file: Option<PathBuf>,
    /// Run as a pod of this StatefulSet of the Helm chart: form or join the cluster from the chart's
    /// values, follow its replicas, and publish the CA. With --token-file, HOLDFAST_STATEFULSET sets it too.
    #[arg(long, value_name = "NAME", requires = "addr", conflicts_with_all = ["bootstrap", "config", "restore_drill"])]
    statefulset: Option<String>,
    /// Region of this node. A later start can change it.
    #[arg(long, value_name = "NAME", default_value = "")]
    region: String,
    /// Further DNS name or IP address for this node's certificate, such as that of a load balancer.
    /// Can be repeated. It is added to `peer.tls_names`, also at a later start.
    #[arg(
        long = "tls-name",
        value_name = "NAME",
        value_delimiter = ',',
        conflicts_with = "config"
    )]
    tls_names: Vec<String>,
    /// Configuration file (TOML), for a node whose certificates you manage yourself.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["data_dir", "addr", "join", "token", "token_file", "region"])]
    config: Option<PathBuf>,
    /// Validate the configuration, its environment variables and the files that it names, then
    /// exit. Changes nothing, and works while the node runs. It accepts all flags of the service,
    /// and checks the bootstrap folder until the cluster has formed.
    #[arg(long)]
    pub(super) check: bool,
    /// The flag that all commands have: who issued the certificate of the API through which this node joins.
    #[arg(skip)]
    pub(super) ca_cert: Option<PathBuf>,
    /// The files of --client-cert and --client-key, with which this node joins.
    #[arg(skip)]
    pub(super) identity: Vec<PathBuf>,
    #[arg(skip)]
    pub(super) dialect: Dialect,
    /// Exit when the parent process exits. For development clusters and tests.
    #[arg(long, hide = true)]
    die_with_parent: bool,
    /// Be the throwaway node of the game day plan `restore`.
    #[arg(long, hide = true, requires = "config", conflicts_with_all = ["data_dir", "addr", "join", "token", "token_file", "region", "tls_names", "bootstrap"])]
    restore_drill: bool,
}

impl ServerArgs {
    fn config_file(&self) -> PathBuf {
        let own = || NodeDir::new(&self.data_dir).file("holdfast.toml");
        self.config.clone().unwrap_or_else(own)
    }
}

/// Maximum number of threads for blocking work. Each request that reads from a hung disk occupies one, and health checks
/// need one to remain.
const BLOCKING_THREADS_MAX: usize = 4096;

/// Runs until SIGTERM, SIGINT or a storage failure.
pub(crate) fn run(args: &ServerArgs, hardening: &Hardening) -> anyhow::Result<ExitCode> {
    if args.die_with_parent {
        holdfast_memory::parent_death_signal(DeathSignal::Kill)
            .context("cannot request a signal for the parent's exit")?;
    }
    holdfast_memory::keep_new_files_private();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_stack_size(STACK_BYTES)
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .build()?;
    // Before the configuration is read, so that no later change of it is missed.
    let hangups = runtime.block_on(async {
        signals::log_ignored(Some(rustix::process::Signal::HUP))?;
        signal(SignalKind::hangup())
    })?;
    let pod = NodePod::of(args)?;
    let prepared = runtime.block_on(Box::pin(prepare(args, pod.as_ref(), first_start::prepare)))?;
    let Some(((mut config, mut founder), mut folder)) = prepared else {
        return Ok(ExitCode::SUCCESS);
    };
    runtime.block_on(async { holdfast_node::start_telemetry(&config) });
    log_panics_without_message();
    log_hardening(hardening);
    if let Err(error) = holdfast_memory::raise_nofile_limit() {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
    if args.restore_drill {
        let ended = runtime.block_on(Box::pin(holdfast_node::run_restore_drill(config)));
        ended.map_err(anyhow::Error::from_boxed)?;
        return Ok(ExitCode::SUCCESS);
    }
    let reload = Arc::new(Notify::new());
    let (started, running) = watch::channel(config.clone());
    runtime.spawn(reload_on_hangup(hangups, args.config_file(), running, Arc::clone(&reload)));
    loop {
        config.commit = holdfast_cli::version::commit();
        config.join_identity.clone_from(&args.identity);
        let ended = runtime.block_on(async {
            let shutdown = systemd::ready_until(signals::shutdown()?);
            let asked = async |node: &RunningNode| match &pod {
                Some(pod) => pod.accompany(node, folder.as_ref(), shutdown).await,
                None => shutdown.map(|()| Ended::Asked).await,
            };
            let node = holdfast_node::run(config, founder.clone(), asked, Arc::clone(&reload));
            anyhow::Ok(Box::pin(node).await?)
        })?;
        if let Some(code) = exit_code(&ended, args, founder.is_some())? {
            return Ok(code);
        }
        let again = prepare(args, pod.as_ref(), first_start::prepare_again);
        let Some(again) = runtime.block_on(Box::pin(again))? else {
            return Ok(ExitCode::SUCCESS);
        };
        ((config, founder), folder) = again;
        started.send_replace(config.clone());
    }
}

/// `None` if the process goes on, to join again.
fn exit_code(
    ended: &Ended,
    args: &ServerArgs,
    has_folder: bool,
) -> anyhow::Result<Option<ExitCode>> {
    if matches!(ended, Ended::Left | Ended::Removed) {
        let kept = NodeDir::new(&args.data_dir).set_aside()?;
        tracing::warn!(directory = %kept.display(), "keeping the files of the removed node; delete them when you no longer need its audit logs");
    }
    Ok(match ended {
        Ended::Asked | Ended::Left => Some(ExitCode::SUCCESS),
        Ended::Fatal(_) => Some(ExitCode::from(EXIT_STORAGE)),
        Ended::NotInvited if !has_folder => anyhow::bail!(
            "this node has not joined the cluster, and its invitation is no longer valid. Run `holdfast cluster invite` \
             on a member, and here the command that it prints"
        ),
        Ended::NotAdded(_) | Ended::NotInvited | Ended::Removed => None,
    })
}

/// Runs a step of `first_start`, in a pod with the folder that it needs. `None` if the process is to end.
async fn prepare(
    args: &ServerArgs,
    pod: Option<&NodePod>,
    step: impl AsyncFnOnce(&ServerArgs) -> anyhow::Result<Option<Prepared>>,
) -> anyhow::Result<Option<(Prepared, Option<PodFolder>)>> {
    let Some(pod) = pod else {
        return Ok(step(args).await?.map(|prepared| (prepared, None)));
    };
    let folder = tokio::select! {
        () = signals::shutdown()? => return Ok(None),
        written = pod.write_folder() => written?,
    };
    let mut args = ServerArgs { statefulset: Some(pod.statefulset.clone()), ..args.clone() };
    if folder.is_some() {
        (args.bootstrap, args.join, args.token_file) =
            (Some(PodFolder::PATH.into()), Vec::new(), None);
    }
    let prepared = tokio::select! {
        prepared = step(&args) => prepared?,
        () = pod.follow_values(folder.as_ref(), || false) => None,
    };
    Ok(prepared.map(|prepared| (prepared, folder)))
}

/// Applies the configuration file at each SIGHUP, and tells the node to reload its other files.
async fn reload_on_hangup(
    mut hangups: Signal,
    file: PathBuf,
    running: watch::Receiver<Config>,
    reload: Arc<Notify>,
) {
    while hangups.recv().await.is_some() {
        tracing::info!("SIGHUP received, reloading");
        reload.notify_one();
        holdfast_node::reload_config(&file, &running.borrow());
    }
}

/// Logs which memory protections are active, and warns about missing ones.
fn log_hardening(hardening: &Hardening) {
    let keys = match hardening.key_pages {
        Protection::MemfdSecret => "memfd_secret",
        Protection::Locked => "mlock",
        Protection::Unlocked => "none",
    };
    tracing::info!(
        keys,
        no_debuggers = hardening.dumpable_off,
        no_core_files = hardening.core_limit_zero,
        no_new_privileges = hardening.no_new_privs,
        "memory protection"
    );
    if hardening.key_pages == Protection::Unlocked {
        tracing::warn!(
            "keys may be swapped to disk; raise RLIMIT_MEMLOCK (LimitMEMLOCK= in the systemd unit)"
        );
    }
    if hardening.swap_on {
        tracing::warn!(
            "swap is enabled, so secrets may be written to disk; disable or encrypt swap"
        );
    }
}

/// A panic message may contain secrets from a request, so only its location is logged.
fn log_panics_without_message() {
    std::panic::set_hook(Box::new(|panic| match panic.location() {
        Some(location) => {
            tracing::error!(file = location.file(), line = location.line(), "panicked");
        }
        None => tracing::error!("panicked"),
    }));
}
