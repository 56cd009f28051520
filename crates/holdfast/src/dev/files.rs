//! Files of a development cluster: certificates, configurations, logs and data of the nodes, and `dev.json` with its [`State`].
//!
//! The first run creates them. Later runs reuse them, because the cluster stores the addresses of its members.

use super::DevArgs;
use super::relay::{self, Relay};
use anyhow::{Context, bail, ensure};
use holdfast_cli::new_file::{OutputFile, WriteMode, replace};
use holdfast_transport::ClusterAuthority;
use holdfast_types::NodeId;
use holdfast_types::limits::NODES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const CLUSTER_NAME: &str = "dev";
/// Exists from before the first file of a new cluster until its state is saved.
const UNFINISHED: &str = "holdfast-dev.unfinished";

/// The files of a cluster, and its state.
pub(super) struct Files {
    pub(super) dir: PathBuf,
    /// Deletes the directory when dropped. Absent if the user has chosen the directory.
    pub(super) temporary: Option<TempDir>,
    pub(super) state: State,
}

/// State of a cluster: written as JSON to `--state-file`, and to `dev.json` for later runs.
///
/// It holds the unseal keys and the root token, so it has no `Debug`. The allocator wipes its strings.
#[derive(Serialize, Deserialize)]
pub(super) struct State {
    pub(super) nodes: Vec<NodeState>,
    /// Hexadecimal. Empty before the cluster is initialized.
    pub(super) unseal_keys: Vec<String>,
    pub(super) root_token: Option<String>,
    /// Certificate of the authority in PEM; absent without TLS.
    pub(super) ca_cert: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) relay: Option<Relay>,
}

/// State of a node.
#[derive(Serialize, Deserialize)]
pub(super) struct NodeState {
    pub(super) id: u64,
    /// URL of its API.
    pub(super) api_addr: String,
    peer_addr: SocketAddr,
    /// Absent without `--regions`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) region: Option<String>,
    /// Process ID; absent before the server runs.
    pub(super) pid: Option<u32>,
    data_dir: PathBuf,
}

impl Files {
    /// Creates the files of a new cluster, or finds those of an existing one.
    pub(super) fn open(args: &DevArgs) -> anyhow::Result<Self> {
        let (dir, temporary) = if let Some(dir) = &args.data_dir {
            let attempted = || format!("--data-dir {}", dir.display());
            fs::create_dir_all(dir).with_context(attempted)?;
            (dir.canonicalize().with_context(attempted)?, None)
        } else {
            let made = tempfile::Builder::new()
                .prefix("holdfast-dev-")
                .tempdir()
                .context("cannot create a temporary directory")?;
            (made.path().to_owned(), Some(made))
        };
        let state = if let Some(state) = State::read(&dir.join("dev.json"))? {
            state.check(args, &dir)?;
            state
        } else {
            let state = create(&dir, args)?;
            state.write(&dir.join("dev.json"))?;
            fs::remove_file(dir.join(UNFINISHED))?;
            state
        };
        Ok(Self { dir, temporary, state })
    }

    /// Writes the state for later runs.
    pub(super) fn save(&self) -> anyhow::Result<()> {
        self.state.write(&self.dir.join("dev.json"))
    }
}

impl State {
    /// The value of `--regions` with which the cluster was created, or 0.
    pub(super) fn regions(&self) -> usize {
        BTreeSet::from_iter(self.nodes.iter().filter_map(|node| node.region.as_ref())).len()
    }

    /// Whether a quorum is left without the largest region.
    pub(super) fn survives_region_loss(&self) -> bool {
        2 * self.nodes.len().div_ceil(self.regions().max(1)) < self.nodes.len()
    }

    /// Reads a state file, if it exists.
    fn read(file: &Path) -> anyhow::Result<Option<Self>> {
        let text = match fs::read(file) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read {}", file.display()));
            }
        };
        // The parser's error may quote secrets from the file.
        let parsed = serde_json::from_slice(&text);
        parsed.map(Some).map_err(|_| anyhow::anyhow!("{} is corrupt", file.display()))
    }

    /// Writes a state file atomically. Only its owner can read it.
    pub(super) fn write(&self, file: &Path) -> anyhow::Result<()> {
        let text = serde_json::to_string_pretty(self)? + "\n";
        replace(file, &text).with_context(|| format!("cannot write {}", file.display()))
    }

    /// Checks that the flags match this existing cluster, and that its ports are free.
    fn check(&self, args: &DevArgs, dir: &Path) -> anyhow::Result<()> {
        let (dir, count) = (dir.display(), self.nodes.len() as u64);
        ensure!(
            args.nodes.is_none_or(|nodes| nodes == count),
            "--nodes: the cluster in {dir} has {count} nodes; omit the flag"
        );
        ensure!(
            args.regions.is_none_or(|it| it == self.regions() as u64),
            "--regions: the cluster in {dir} was created with other regions; omit the flag"
        );
        ensure!(
            !args.tls || self.ca_cert.is_some(),
            "--tls: the cluster in {dir} was created without TLS; omit the flag"
        );
        for node in &self.nodes {
            let (id, peer) = (node.id, node.peer_addr);
            let api: SocketAddr = node
                .api_addr
                .split_once("://")
                .map(|(_, address)| address)
                .context("no URL")?
                .parse()?;
            let wanted = args.listen()?.filter(|wanted| id == 1 && wanted.port() != 0);
            ensure!(
                wanted.is_none_or(|wanted| client_address(wanted) == api),
                "--listen: the cluster in {dir} uses {api}; omit the flag"
            );
            let free = TcpListener::bind(api).and_then(|_| UdpSocket::bind(peer));
            free.with_context(|| {
                format!(
                    "node {id} needs TCP address {api} and UDP address {peer}: the cluster in {dir} may be running already; stop the process that uses them"
                )
            })?;
        }
        Ok(())
    }
}

/// Removes a state file, so that nobody who waits for it finds the file of an earlier run.
pub(super) fn remove(file: &Path) -> anyhow::Result<()> {
    match OutputFile::remove(file) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("--state-file {}", file.display()))
        }
        _ => Ok(()),
    }
}

/// Creates certificates and configurations. The first node's API uses the requested address, everything else a free port.
fn create(dir: &Path, args: &DevArgs) -> anyhow::Result<State> {
    let count = node_count(args)?;
    let listen = args.listen()?.unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 8200)));
    let is_exposed = !args.tls && !listen.ip().is_loopback();
    let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
    let scheme = if args.tls { "https" } else { "http" };
    // All sockets stay open until every port is chosen, so that no port is chosen twice.
    let mut sockets = Vec::new();
    let mut nodes = Vec::new();
    for id in 1..=count {
        let api = bind_api(match id {
            1 => listen,
            _ if is_exposed => loopback,
            _ => SocketAddr::new(listen.ip(), 0),
        })?;
        let peer = UdpSocket::bind("127.0.0.1:0").context("cannot find a free port")?;
        nodes.push(NodeState {
            id,
            api_addr: format!("{scheme}://{}", client_address(api.local_addr()?)),
            peer_addr: peer.local_addr()?,
            region: (args.regions).map(|all| format!("region-{}", (id - 1) * all / count + 1)),
            pid: None,
            data_dir: dir.join(format!("data-{id}")),
        });
        sockets.push((api, peer));
    }
    claim(dir, count)?;
    let mut members = String::new();
    for node in &nodes {
        let (id, peer, api) = (node.id, node.peer_addr, &node.api_addr);
        let region = node.region.as_deref().unwrap_or("local");
        write!(
            members,
            "\n[[cluster.members]]\nid = {id}\npeer_addr = \"{peer}\"\napi_addr = \"{api}\"\nregion = \"{region}\"\n"
        )?;
    }
    let mut relay = None;
    for (id, (api, _)) in (1..).zip(&sockets) {
        let listen = api.local_addr()?;
        let text = if id == 1 && (is_exposed || args.dialect.is_vault()) {
            let node = bind_api(loopback)?.local_addr()?;
            relay = Some(Relay { listen, node });
            let proxy = format!("proxy_protocol_authorized_addrs = [\"{}\"]\n", relay::SOURCE);
            configuration(id, node, args.tls, &members) + &proxy
        } else {
            configuration(id, listen, args.tls, &members)
        };
        OutputFile::save(&dir.join(format!("node{id}.toml")), WriteMode::Public, text)?;
    }
    let ca_cert = create_certificates(dir, count, listen, args)?;
    Ok(State {
        nodes,
        unseal_keys: Vec::new(),
        root_token: None,
        ca_cert: args.tls.then_some(ca_cert),
        relay,
    })
}

/// Refuses a directory in which a new cluster would replace files, unless an interrupted first run has left them.
fn claim(dir: &Path, count: u64) -> anyhow::Result<()> {
    let mark = dir.join(UNFINISHED);
    if mark.try_exists()? {
        return Ok(());
    }
    let of_nodes = (1..=count).flat_map(|id| [format!("node{id}.toml"), format!("data-{id}")]);
    for path in of_nodes.chain(["certs".into()]).map(|name| dir.join(name)) {
        ensure!(
            !path.try_exists()?,
            "--data-dir: a new cluster would replace {}; move it, or choose another directory",
            path.display()
        );
    }
    Ok(OutputFile::save(&mark, WriteMode::Public, "")?)
}

fn node_count(args: &DevArgs) -> anyhow::Result<u64> {
    let regions = args.regions.unwrap_or(1);
    let count = args.nodes.unwrap_or(2 * regions - 1);
    ensure!((1..=NODES_MAX as u64).contains(&count), "--nodes must be 1 to {NODES_MAX}");
    ensure!(count >= regions, "--nodes must be at least --regions");
    Ok(count)
}

fn bind_api(wanted: SocketAddr) -> anyhow::Result<TcpListener> {
    match TcpListener::bind(wanted) {
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            let free = TcpListener::bind(SocketAddr::new(wanted.ip(), 0))?.local_addr()?;
            bail!("{wanted} is in use: choose another address, such as --listen {free}")
        }
        bound => bound.with_context(|| format!("--listen {wanted}")),
    }
}

/// The address for clients on this machine: loopback if the listener is on all addresses.
fn client_address(listen: SocketAddr) -> SocketAddr {
    if listen.ip().is_unspecified() {
        SocketAddr::from(([127, 0, 0, 1], listen.port()))
    } else {
        listen
    }
}

/// The configuration of a node. Paths are relative to it.
fn configuration(id: u64, listen: SocketAddr, tls: bool, members: &str) -> String {
    let tls = if tls {
        r#"{ cert_file = "certs/api.pem", key_file = "certs/api.key" }"#
    } else {
        r#""off""#
    };
    format!(
        r#"[node]
id = {id}
data_dir = "data-{id}"

[cluster]
name = "{CLUSTER_NAME}"
timing = "lan"
{members}
[peer]
ca_file = "certs/ca.pem"
cert_file = "certs/node-{id}.pem"
key_file = "certs/node-{id}.key"

[gameday]
allow_faults = true

[api]
listen = "{listen}"
tls = {tls}
"#
    )
}

/// Creates the authority and the certificates. Returns the authority's certificate; its key is not stored.
fn create_certificates(
    dir: &Path,
    count: u64,
    listen: SocketAddr,
    args: &DevArgs,
) -> anyhow::Result<String> {
    let certs = dir.join("certs");
    // Certificates of an interrupted first run belong to no cluster.
    if certs.exists() {
        fs::remove_dir_all(&certs)?;
    }
    fs::create_dir(&certs)?;
    let authority = ClusterAuthority::generate(CLUSTER_NAME)?;
    OutputFile::save(&certs.join("ca.pem"), WriteMode::Public, authority.cert_pem())?;
    let mut issued = Vec::new();
    for id in 1..=count {
        issued.push((format!("node-{id}"), authority.issue_node(NodeId(id), &[])?));
    }
    if args.tls {
        let mut names = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
        if !listen.ip().is_loopback() && !listen.ip().is_unspecified() {
            names.push(listen.ip().to_string());
        }
        names.extend_from_slice(&args.vault.dev_tls_san);
        issued.push(("api".to_owned(), authority.issue_api(&names)?));
    }
    for (name, pair) in issued {
        OutputFile::save(&certs.join(format!("{name}.pem")), WriteMode::Public, &pair.cert_pem)?;
        OutputFile::save(
            &certs.join(format!("{name}.key")),
            WriteMode::New,
            pair.key_pem.as_bytes(),
        )?;
    }
    Ok(authority.cert_pem().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_state_file_is_not_quoted() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("state.json");
        assert!(State::read(&file).unwrap().is_none());
        fs::write(&file, "{\"root_token\": canary").unwrap();
        let error = State::read(&file).err().unwrap().to_string();
        assert!(error.contains("state.json") && !error.contains("canary"), "{error}");
    }
}
