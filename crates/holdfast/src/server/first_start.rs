//! The first start of a node without prepared files: creates a cluster or joins one.

use super::{ServerArgs, bootstrap};
use anyhow::{Context, bail, ensure};
use holdfast_cli::failure::client_cert_hint;
use holdfast_cli::output::print_stderr;
use holdfast_cli::{input, signals, systemd};
use holdfast_client::{CallError, Client};
use holdfast_node::{Config, Founder, JoinOptions, NodeAddress, NodeDir, SetupError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

/// How often a node looks for its invitation.
const FILE_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for a question to another node.
const ASK_TIME: Duration = Duration::from_secs(2);

/// The configuration of a node, and its part in a bootstrap folder.
pub(super) type Prepared = (Config, Option<Arc<Founder>>);

/// Returns the node in the data directory. Creates it if there is none. `None` if the process was asked to stop while it waited.
pub(super) async fn prepare(args: &ServerArgs) -> anyhow::Result<Option<Prepared>> {
    if let Some(file) = &args.config {
        return Ok(Some((Config::load(file)?, None)));
    }
    let mut dir = NodeDir::new(&args.data_dir);
    dir.check_owner()?;
    let shown = args.data_dir.display();
    let restricted = holdfast_node::remove_group_access(&args.data_dir);
    if restricted.with_context(|| format!("cannot make {shown} private"))? {
        print_stderr(&format!(
            "warning: the files in {shown} were writable by their group, and are private again."
        ));
    }
    let address = args.address.as_deref().map(parse_address).transpose()?;
    let known = dir.config()?;
    let folder = bootstrap::read_folder(args, &dir, known.is_some())?;
    if let Some(folder) = &folder {
        dir = dir.with_folder(Arc::clone(folder));
        if known.is_none() && (args.join.is_empty() || args.token_file.is_some()) {
            return bootstrap::wait(args, &dir, folder, address).await;
        }
    }
    let config = match (&args.token_file, &address, known) {
        (Some(_), Some(own), Some(config)) => existing(&dir, config, Some(own), args)?,
        (Some(file), Some(own), None) => tokio::select! {
            () = signals::shutdown()? => return Ok(None),
            config = first_start_of_service(&dir, file, own, args) => config?,
        },
        (.., known) => prepare_now(&dir, known, address, args).await?,
    };
    match folder {
        Some(folder) => bootstrap::resume(args, &dir, &folder, &config).map(Some),
        None => Ok(Some((config, None))),
    }
}

/// Gives a node that the cluster did not add another identity and an empty store.
pub(super) async fn prepare_again(args: &ServerArgs) -> anyhow::Result<Option<Prepared>> {
    let dir = NodeDir::new(&args.data_dir);
    if args.config.is_none() && dir.config()?.is_none() {
        return prepare(args).await;
    }
    if let Some(folder) = bootstrap::read_folder(args, &dir, true)? {
        let address = created(&dir)?.member().map(|own| parse_address(&own.api_addr));
        return bootstrap::wait(args, &dir, &folder, address.transpose()?).await;
    }
    tokio::select! {
        () = signals::shutdown()? => Ok(None),
        config = start_over(args) => Ok(Some((config?, None))),
    }
}

async fn prepare_now(
    dir: &NodeDir,
    known: Option<Config>,
    address: Option<NodeAddress>,
    args: &ServerArgs,
) -> anyhow::Result<Config> {
    if !args.join.is_empty() {
        let token = input::secret(args.token.as_deref(), "Invitation (hidden): ")
            .map_err(|failure| anyhow::anyhow!(failure.text))?;
        if let Some(config) = known {
            // Until it is a member, the machine can join again with another address.
            let moves = dir.is_joining()? && !has_address(&config, address.as_ref());
            if dir.joined_with(&token)? && !moves {
                return existing(dir, config, address.as_ref(), args);
            }
            ensure!(
                dir.is_joining()?,
                "--join: {} has node {} of a cluster. To replace it, save its audit logs and backups, empty the directory and run this command again",
                args.data_dir.display(),
                config.node.id
            );
        }
        if dir.is_joining()? {
            // Also completes a reset that was interrupted.
            dir.reset()?;
        }
        return join(dir, token, address, args).await;
    }
    match (known, address) {
        (Some(config), address) => existing(dir, config, address.as_ref(), args),
        (None, _) if dir.is_joining()? => start_over(args).await,
        (None, Some(address)) => create(dir, &address, args),
        (None, None) => bail!(
            "there is no node in {}. To form a cluster, copy the folder of `holdfast cluster prepare` to /etc/holdfast/bootstrap. To create a cluster, add --address with the address of this machine. To join one, run the command that `holdfast cluster invite` prints",
            args.data_dir.display()
        ),
    }
}

/// Whether the node has this address, if one is given.
fn has_address(config: &Config, given: Option<&NodeAddress>) -> bool {
    let own = config.member().map(|member| member.api_addr.as_str());
    given.is_none_or(|given| own == Some(given.url().as_str()))
}

/// The configuration of a node that exists, with the flags of this start.
fn existing(
    dir: &NodeDir,
    config: Config,
    address: Option<&NodeAddress>,
    args: &ServerArgs,
) -> anyhow::Result<Config> {
    let (id, region) = (config.node.id, args.region.as_str());
    let own = config.member();
    // Its certificate contains the address.
    ensure!(
        has_address(&config, address),
        "--address: node {id} in {} has the address {}, which cannot change: omit the flag, or replace the node with `holdfast operator members replace {id}`",
        args.data_dir.display(),
        own.map_or("", |own| own.api_addr.as_str())
    );
    dir.add_tls_names(&args.tls_names)?;
    let config = created(dir)?;
    let is_in_region = |config: &Config| config.member().is_some_and(|own| own.region == region);
    if region.is_empty() || is_in_region(&config) {
        return Ok(config);
    }
    dir.set_region(region)?;
    let config = created(dir)?;
    ensure!(
        is_in_region(&config),
        "--region: {} lists the members itself; change the region there",
        dir.file("holdfast.toml").display()
    );
    Ok(config)
}

/// Creates the cluster if this is its first node, and otherwise joins it as soon as there is a valid invitation. The file
/// outlives the node's disk, so it can contain a used invitation, or a placeholder that keeps the first node from creating a
/// second cluster.
async fn first_start_of_service(
    dir: &NodeDir,
    file: &Path,
    address: &NodeAddress,
    args: &ServerArgs,
) -> anyhow::Result<Config> {
    let mut was_interrupted = dir.is_joining()?;
    if was_interrupted {
        // Also completes a reset that was interrupted.
        dir.reset()?;
    }
    let nodes = addresses(&args.join)?;
    let mut may_create = nodes.first() == Some(address);
    let mut is_waiting = false;
    let mut refused = Zeroizing::new(String::new());
    loop {
        // Meanwhile, somebody can run `holdfast server --join` by hand in the same directory.
        if dir.is_joining()? && !was_interrupted {
            tokio::time::sleep(FILE_INTERVAL).await;
            continue;
        }
        if let Some(config) = dir.config()? {
            return existing(dir, config, Some(address), args);
        }
        let token = match holdfast_text::read(file) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(error).with_context(|| format!("cannot read {}", file.display()));
            }
            read => read.unwrap_or_default(),
        };
        let token = Zeroizing::new(token.trim().to_owned());
        if !token.is_empty() && token != refused {
            let joined = join(dir, token.clone(), Some(address.clone()), args).await;
            let error = joined.as_ref().err();
            let why = match error.and_then(|error| error.downcast_ref::<SetupError>()) {
                Some(SetupError::Token) => "contains no invitation",
                Some(SetupError::Invitation) => "contains a used or expired invitation",
                _ => return joined,
            };
            print_stderr(&format!("{} {why}.", file.display()));
            (refused, may_create, is_waiting) = (token, false, false);
        }
        if std::mem::take(&mut was_interrupted) && dir.is_joining()? {
            return start_over(args).await;
        }
        // A first node that has lost its disk must not create a second cluster, also if the others stop later.
        if may_create && !exists(&nodes[1..]).await {
            return create(dir, address, args);
        }
        may_create = false;
        if !is_waiting {
            is_waiting = true;
            // The wait has no limit, and must not block `systemctl start`.
            systemd::notify("READY=1");
            print_stderr(&format!(
                "Waiting for an invitation in {}. `holdfast cluster invite` on a member creates one.",
                file.display()
            ));
        }
        tokio::time::sleep(FILE_INTERVAL).await;
    }
}

/// Whether one of the nodes belongs to an initialized cluster. What they say is not verified: it can only prevent that a
/// cluster is created. A node that requires a client certificate counts as initialized.
async fn exists(nodes: &[NodeAddress]) -> bool {
    for node in nodes {
        let client = Client::builder().addr(node.url()).skip_verify(true);
        let Ok(client) = client.attempts(1).timeout(ASK_TIME).build() else {
            continue;
        };
        match client.sys().seal_status().await {
            Ok(status) if status.initialized => return true,
            // With TLS 1.3, a refusal can look like a connection that closes after the handshake.
            Err(CallError::NoAnswer { source, .. }) if !source.is_timeout() => return true,
            Err(error) if format!("{error:?}").contains("CertificateRequired") => return true,
            _ => {}
        }
    }
    false
}

fn create(dir: &NodeDir, address: &NodeAddress, args: &ServerArgs) -> anyhow::Result<Config> {
    dir.create_cluster(address, &args.region, &args.tls_names)?;
    show_next_steps(&args.data_dir, address);
    created(dir)
}

async fn start_over(args: &ServerArgs) -> anyhow::Result<Config> {
    // Otherwise --data-dir has its default, which can be the directory of another node.
    ensure!(
        args.config.is_none(),
        "the cluster did not add this node; start it with --data-dir instead of --config, so that it can join again"
    );
    let dir = NodeDir::new(&args.data_dir);
    dir.reset()?;
    dir.join(None, &args.identity).await?;
    created(&dir)
}

/// Joins through the first node that can admit this one.
async fn join(
    dir: &NodeDir,
    token: Zeroizing<String>,
    address: Option<NodeAddress>,
    args: &ServerArgs,
) -> anyhow::Result<Config> {
    let nodes = addresses(&args.join)?;
    let mut others = nodes.into_iter().filter(|node| Some(node) != address.as_ref());
    let mut via = others.next().context("--join: names only this node")?;
    let api_authorities = api_authorities(args)?;
    loop {
        let options = JoinOptions {
            via,
            token: token.clone(),
            address: address.clone(),
            region: args.region.clone(),
            zone: String::new(),
            key_pem: None,
            tls_names: args.tls_names.clone(),
            api_authorities: api_authorities.clone(),
        };
        match (dir.join(Some(options), &args.identity).await, others.next()) {
            (Ok(()), _) => break,
            // Another node may be reachable, unsealed and in the right cluster.
            (Err(SetupError::Call(_) | SetupError::OtherCluster(_)), Some(next)) => via = next,
            (Err(error), _) => return Err(explained(error)),
        }
    }
    let config = created(dir)?;
    if address.is_none() {
        let own = config.member().map_or("", |own| own.api_addr.as_str());
        print_stderr(&format!(
            "This node's address is {own}: it was chosen automatically, and is fixed once the node has joined."
        ));
    }
    print_stderr(&format!("Joining cluster {} as node {}.", config.cluster.name, config.node.id));
    Ok(config)
}

/// Who may have issued the certificate of a member's API, beside the cluster itself (PEM).
pub(super) fn api_authorities(args: &ServerArgs) -> anyhow::Result<String> {
    let variable = args.dialect.variable("CACERT").map(PathBuf::from);
    // The variable can name the file that this node gets when it has joined.
    let file = variable.filter(|file| file.exists());
    let Some(file) = args.ca_cert.as_ref().or(file.as_ref()) else {
        return Ok(String::new());
    };
    let pem =
        holdfast_text::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(pem.to_string())
}

fn explained(error: SetupError) -> anyhow::Error {
    let error = anyhow::Error::from(error);
    if let Some(hint) = client_cert_hint(&format!("{error:#}")) {
        return anyhow::anyhow!("{error:#}\n{hint}");
    }
    if format!("{error:#}").contains("UnknownIssuer") {
        return anyhow::anyhow!(
            "{error:#}\nThat node's API certificate is not from the cluster CA: pass its CA certificate with --ca-cert FILE or HOLDFAST_CACERT."
        );
    }
    error
}

fn addresses(texts: &[String]) -> anyhow::Result<Vec<NodeAddress>> {
    texts.iter().map(|text| text.parse().context("--join")).collect()
}

pub(super) fn parse_address(text: &str) -> anyhow::Result<NodeAddress> {
    text.parse().context("--address")
}

pub(super) fn created(dir: &NodeDir) -> anyhow::Result<Config> {
    dir.config()?.ok_or_else(|| SetupError::NoConfiguration(dir.file("")).into())
}

fn show_next_steps(dir: &Path, address: &NodeAddress) {
    let ca_file = dir.join("ca.pem");
    let ca_file = std::path::absolute(&ca_file).unwrap_or(ca_file);
    print_stderr(&format!(
        "Created a cluster with one node. Next, in another terminal:\n\n  export HOLDFAST_ADDR={} HOLDFAST_CACERT={}\n  holdfast operator init\n",
        address.url(),
        ca_file.display()
    ));
}
