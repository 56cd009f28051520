//! The start of a node that has a bootstrap folder.

use super::first_start::{Prepared, api_authorities, created, parse_address};
use super::join_by_login::{self, JoinByLogin};
use super::pod::{NodePod, PodFolder, ReleaseGate};
use super::{DATA_DIR, ServerArgs};
use anyhow::{Context as _, anyhow, bail, ensure};
use holdfast_bootstrap::{FILE, Folder, SETUP};
use holdfast_cli::failure::Failure;
use holdfast_cli::output::print_stderr;
use holdfast_cli::{setup, signals, systemd};
use holdfast_node::{Config, Founder, FounderOptions, NodeAddress, NodeDir, Preflight};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Where the packaged service finds its folder.
const PACKAGED_FOLDER: &str = "/etc/holdfast/bootstrap";

impl ServerArgs {
    pub(super) fn bootstrap_folder(&self) -> Option<PathBuf> {
        let is_packaged = self.config.is_none() && self.data_dir == Path::new(DATA_DIR);
        // Whatever is there counts: a mistake in it must not start a node that anyone can initialize.
        let exists = || !matches!(Path::new(PACKAGED_FOLDER).try_exists(), Ok(false));
        self.bootstrap.clone().or_else(|| (is_packaged && exists()).then(|| PACKAGED_FOLDER.into()))
    }
}

/// A node of a cluster that has formed starts without its folder.
pub(super) fn read_folder(
    args: &ServerArgs,
    dir: &NodeDir,
    has_node: bool,
) -> anyhow::Result<Option<Arc<Folder>>> {
    match args.bootstrap_folder().map(|path| Folder::read(&path)).transpose() {
        Err(error) if has_node && !dir.is_forming()? => {
            print_stderr(&format!("warning: the bootstrap folder is not used: {error}"));
            Ok(None)
        }
        read => Ok(read?.map(Arc::new)),
    }
}

/// Checks a folder. `is_node` if this machine must have the variables and files of the setup.
pub(crate) fn check_folder(folder: &Folder, is_node: bool) -> Result<(), Failure> {
    holdfast_node::check_bootstrap_file(folder)?;
    join_by_login::method(folder)?;
    if is_node {
        join_by_login::check_files(folder)?;
    }
    setup::check(folder, Some(&holdfast_node::openapi_document()), is_node)
}

/// What keeps this machine from taking its part in the folder.
pub(super) async fn preflight(args: &ServerArgs, path: &Path) -> Preflight {
    let checked = async {
        let folder = Folder::read(path)?;
        check_folder(&folder, true).map_err(|failure| anyhow!(failure.text))?;
        let address =
            own_address(&folder, args.address.as_deref().map(parse_address).transpose()?)?;
        let mut found = Preflight::of_folder(&folder, &address).await;
        found.check_bootstrap_key(&folder, &address);
        for file in [FILE, SETUP].map(|name| path.join(name)) {
            if file.metadata().is_ok_and(|it| it.permissions().mode() & 0o002 != 0) {
                let text = "any local user can change it, and become an administrator that way";
                found.warnings.push(format!("{0}: {text}; run: chmod -R o-w {0}", file.display()));
            }
        }
        anyhow::Ok(found)
    };
    let failed = |error| Preflight { errors: vec![format!("{error:#}")], warnings: Vec::new() };
    checked.await.unwrap_or_else(failed)
}

/// The address of the flag, or the only listed one that is this machine's.
fn own_address(folder: &Folder, given: Option<NodeAddress>) -> anyhow::Result<NodeAddress> {
    if let Some(address) = given {
        return Ok(address);
    }
    let listed = folder.file.nodes.iter().map(|node| &node.address);
    let file = folder.path.join(FILE);
    match listed.filter(|address| address.is_local()).collect::<Vec<_>>()[..] {
        [own] => Ok(own.clone()),
        [] => bail!(
            "no node in {} resolves to an address of this machine; pass --address, for the service in SERVER_FLAGS of /etc/holdfast/holdfast.env",
            file.display()
        ),
        _ => bail!("several nodes in {} are on this machine; pass --address", file.display()),
    }
}

fn founder(
    args: &ServerArgs,
    dir: &NodeDir,
    folder: &Arc<Folder>,
    address: NodeAddress,
) -> anyhow::Result<Arc<Founder>> {
    let mut api_authorities = api_authorities(args)?;
    // A saved `ca.pem` can be that of a lost cluster.
    if folder.file.ca_file.is_some() && folder.ca_file().exists() {
        let file = folder.ca_file();
        let pem = holdfast_text::read(&file);
        api_authorities +=
            &format!("\n{}", *pem.with_context(|| format!("cannot read {}", file.display()))?);
    }
    let is_pod = args.statefulset.is_some();
    let pod = if is_pod { NodePod::of(args)? } else { None };
    let options = FounderOptions {
        address,
        region: args.region.clone(),
        tls_names: args.tls_names.clone(),
        identity: args.identity.clone(),
        api_authorities,
        apply: setup::apply,
        gate: pod.map(|pod| Box::new(ReleaseGate::new(pod, Arc::clone(folder))) as _),
        reword: if is_pod { PodFolder::reword } else { std::convert::identity },
    };
    Ok(Founder::open(dir, Arc::clone(folder), options)?)
}

/// Waits until the empty directory has a node. `None` if the process was asked to stop.
pub(super) async fn wait(
    args: &ServerArgs,
    dir: &NodeDir,
    folder: &Arc<Folder>,
    address: Option<NodeAddress>,
) -> anyhow::Result<Option<Prepared>> {
    ensure!(
        args.token_file.is_none(),
        "--token-file cannot be used with the bootstrap folder {}; remove it and --join, or the folder",
        folder.path.display()
    );
    // The setup is not checked here, because a replacement does not need it.
    holdfast_node::check_bootstrap_file(folder)?;
    join_by_login::method(folder).map_err(|failure| anyhow!(failure.text))?;
    let address = own_address(folder, address)?;
    let mut login = JoinByLogin::new(folder, &address, &args.identity);
    let founder = founder(args, dir, folder, address.clone())?;
    let stopped = signals::shutdown()?;
    // The wait has no limit, and must not block `systemctl start`.
    systemd::notify("READY=1");
    let log_in = async |members: &[NodeAddress]| login.invitation(members).await;
    tokio::select! {
        () = stopped => return Ok(None),
        waited = Box::pin(holdfast_node::wait_for_cluster(&founder, log_in)) => waited?,
    }
    Ok(Some((created(dir)?, Some(founder))))
}

/// For a node that exists.
pub(super) fn resume(
    args: &ServerArgs,
    dir: &NodeDir,
    folder: &Arc<Folder>,
    config: &Config,
) -> anyhow::Result<Prepared> {
    let own = config.member().context("the configuration does not list this node")?;
    let founder = founder(args, dir, folder, parse_address(&own.api_addr)?)?;
    if dir.is_forming()? {
        holdfast_node::check_bootstrap_file(folder)?;
    }
    if !founder.follow_settings()? {
        print_stderr(&format!(
            "warning: the node settings in {} have changed since this node was created, and do not apply to it; edit {}",
            folder.path.join(FILE).display(),
            dir.file("holdfast.toml").display()
        ));
    }
    Ok((created(dir)?, Some(founder)))
}
