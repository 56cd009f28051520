//! The configuration file of a node. Unknown keys are errors, and every error names the key.
//!
//! The doc comments of the sections and keys become `docs/reference/configuration.md`.

mod api;
mod check;
mod descriptors;
mod environment;
mod limits;
mod vault;

pub(crate) use environment::{data_dir_from_environment, from_environment};
pub use environment::{key_of_variable, variables_in_use};

pub use api::{ApiSection, ProxyProtocolBehavior};
pub(crate) use descriptors::{DescriptorBudget, OPEN_FILES_MIN};
pub use limits::LimitSection;

use crate::join::JOINING_FILE;
use environment::Environment;
use holdfast_bootstrap::NodeAddress;
use holdfast_ceremonies::holders::webhook::HolderSettings;
use holdfast_connectors::outbound::{ProxyError, Rules};
use holdfast_connectors::plugin::PluginSettings;
use holdfast_connectors::seal::Seal;
use holdfast_request::{Compatibility, NamespaceLimits};
use holdfast_types::{NodeId, parse_duration};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The configuration of a node. Relative paths are relative to the configuration file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The identity and storage of this node.
    pub node: NodeSection,
    /// The name, members and Raft timing of the cluster. Must be the same on all nodes.
    pub cluster: ClusterSection,
    /// Connections between nodes.
    pub peer: PeerSection,
    /// The API listener. `holdfast cluster settings` adds to its trusted proxies, and overrides their rules.
    pub api: ApiSection,
    /// Logging.
    #[serde(default)]
    pub log: LogSection,
    /// Where audit devices write.
    #[serde(default)]
    pub audit: AuditSection,
    /// File of a node that is joining a cluster and not a member yet.
    #[serde(skip)]
    pub joining: Option<PathBuf>,
    /// Files with the client certificate and key with which this node joins.
    #[serde(skip)]
    pub join_identity: Vec<PathBuf>,
    /// Advice on variables that look like keys but set none. They do not stop a node, because they can be meant for a
    /// script around it.
    #[serde(skip)]
    pub ignored_variables: Vec<String>,
    /// The file that this configuration was loaded from.
    #[serde(skip)]
    pub file: Option<PathBuf>,
    /// The commit of the program that runs the node; empty if it is not known.
    #[serde(skip)]
    pub commit: &'static str,
    /// Where snapshots are stored.
    #[serde(default)]
    pub snapshots: SnapshotSection,
    /// Tracing and the synthetic probe.
    #[serde(default)]
    pub telemetry: TelemetrySection,
    /// The addresses that mounts may connect to, and the proxy. Use the same settings on all nodes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub outbound: Rules,
    /// How key holders are called. Use the same settings on all nodes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub holders: HolderSettings,
    /// External plugins.
    #[serde(default, skip_serializing_if = "is_default")]
    pub plugins: PluginSettings,
    /// Game days.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gameday: GameDaySection,
    /// How much work this node accepts at once.
    #[serde(default, skip_serializing_if = "is_default")]
    pub limits: LimitSection,
    /// Limits of namespaces. Use the same settings on all nodes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub namespaces: NamespaceLimits,
    /// Opt-ins to unsafe behavior of earlier versions. Use the same settings on all nodes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compatibility: Compatibility,
    /// Auto-unseal providers and HSMs. Each has a unique `name`, and a `type` that selects its
    /// keys.
    #[serde(default, rename = "seal", skip_serializing_if = "Vec::is_empty")]
    pub seals: Vec<Seal>,
}

impl Config {
    /// A new configuration, with the keys that this process's environment sets.
    pub(crate) fn with_variables(&self) -> Result<Self, ConfigError> {
        Environment::of_process().parse(&self.to_toml(), |message| ConfigError::Value {
            key: "the new configuration",
            message,
        })
    }
}

impl From<ProxyError> for ConfigError {
    fn from(ProxyError { key, message }: ProxyError) -> Self {
        Self::Value { key, message }
    }
}

/// Earlier releases refuse sections that they do not know, so these are written only when they are set.
fn is_default<T: Default + PartialEq>(section: &T) -> bool {
    *section == T::default()
}

/// The identity and storage of this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSection {
    /// ID of this node in `cluster.members`. Never reuse the ID of a removed node.
    pub id: u64,
    /// Directory for the Raft log and the state, with mode 0700.
    pub data_dir: PathBuf,
    /// ID of the invitation with which the node joined. The node sets this key itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invitation: Option<String>,
}

/// Settings that all nodes share.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterSection {
    /// Name of the cluster: 1 to 63 characters from `a-z`, `0-9` and `-`. It is part of every
    /// node's certificate, so it cannot change. People see the cluster's display name instead.
    pub name: String,
    /// Raft heartbeat and election timeouts. Use `lan` for round trips below 10 ms. Nodes that join
    /// through this one inherit it, `home_region`, and the keys of read leases.
    #[serde(default)]
    pub timing: TimingPreset,
    /// Preferred region of the leader, usually where most writes originate. After a failover,
    /// leadership returns once a voter in that region has been ready for 30 seconds.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub home_region: String,
    /// Whether nodes answer linearizable reads from their own state, under a read lease. Every
    /// write then waits for the farthest holder, and the rates of the nodes' monotonic clocks must
    /// differ by at most 5%, which a frozen virtual machine violates. No lease is granted before
    /// the cluster has data format 8. `holdfast cluster settings` overrides this key and the next two.
    #[serde(default, skip_serializing_if = "is_default")]
    pub read_leases: bool,
    /// IDs of the nodes that hold read leases, such as `[1, 3]`, also in the variable. Non-voters
    /// can hold one, and the leader always does. If this and `read_lease_regions` are empty, all
    /// members do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_lease_holders: Vec<u64>,
    /// Regions whose nodes hold read leases, in addition to `read_lease_holders`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_lease_regions: Vec<String>,
    /// Whether a sealed node gets the root key from an unsealed peer, without key holders. Both
    /// nodes need this setting. An attacker who steals a disk with the node's private key and can
    /// reach the other nodes then gets the root key, until the node is removed from the cluster.
    /// After a manual seal, or after all nodes were down, key holders must unseal one node first.
    #[serde(default)]
    pub unseal_from_peers: bool,
    /// All nodes of the cluster. Required unless `members_file` is set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<Member>,
    /// TOML file whose `[[members]]` replace `members`. The node keeps it up to date.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members_file: Option<PathBuf>,
}

/// The content of `cluster.members_file`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MembersFile {
    pub(crate) members: Vec<Member>,
}

/// Preset for heartbeat and election timeouts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TimingPreset {
    /// All nodes are in one region.
    #[default]
    Lan,
    /// The nodes are in several regions.
    Wan,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// ID of the node: unique, and at least 1.
    pub id: u64,
    /// Address that other nodes connect to, as `HOST:PORT` (UDP).
    pub peer_addr: String,
    /// URL of the node's API, as advertised to clients.
    pub api_addr: String,
    /// Region of the node.
    #[serde(default)]
    pub region: String,
    /// Availability zone of the node within its region.
    #[serde(default)]
    pub zone: String,
    /// Whether the node is a voter when the cluster is created. A non-voter replicates all data,
    /// serves reads and forwards writes, but does not count toward the quorum. Autopilot does not promote it.
    #[serde(default = "votes")]
    pub voter: bool,
}

impl Member {
    pub(crate) fn at(address: &NodeAddress, id: u64, region: &str, zone: &str) -> Self {
        Self {
            id,
            peer_addr: address.peer(),
            api_addr: address.url(),
            region: region.to_owned(),
            zone: zone.to_owned(),
            voter: true,
        }
    }
}

const fn votes() -> bool {
    true
}

/// Connections between nodes. They always use QUIC with mutual TLS.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PeerSection {
    /// UDP address to listen on. Defaults to this node's `peer_addr`, unless that is a host name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// Certificate of the cluster CA, in PEM.
    pub ca_file: PathBuf,
    /// Private key of the cluster CA, in PEM. Once unsealed, the node moves the key into the
    /// encrypted state and erases the file. From then on, unsealed nodes can issue certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_key_file: Option<PathBuf>,
    /// Certificate of this node, in PEM. `holdfast cluster certs` creates it.
    pub cert_file: PathBuf,
    /// Private key of this node, in PEM, with mode 0600.
    pub key_file: PathBuf,
    /// Enables automatic renewal of this node's certificates with this lifetime, such as `800d`.
    /// The node renews after a third of it, and writes certificate and key to `cert_file`, which
    /// must equal `key_file`. With or without renewal, changed peer and API certificate files are
    /// reloaded without a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_lifetime: Option<String>,
    /// Further DNS names and IP addresses in this node's certificate, such as a load balancer's.
    /// Requires `certificate_lifetime`. An unsealed node applies a change of the file within seconds.
    /// The names of `holdfast cluster settings` apply in addition.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tls_names: Vec<String>,
    /// Whether to discard the CA in another cluster's snapshot when it is restored. By default, it
    /// cross-signs this cluster's CA, so that the other cluster's clients can verify this one. Set
    /// it on all nodes before the restore for a rehearsal, which those clients should not trust.
    #[serde(default, skip_serializing_if = "is_default")]
    pub discard_restored_ca: bool,
}

/// TLS settings of the API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "api.tls must be \"off\" or a table with cert_file and key_file, and optionally client_ca_file and the booleans require_and_verify_client_cert and disable_client_certs"
)]
pub enum TlsChoice {
    /// `"off"`: plain HTTP, only allowed on loopback addresses.
    Word(TlsWord),
    /// Certificate and private key.
    Files(TlsFiles),
}

/// The string values of `api.tls`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsWord {
    /// Plain HTTP.
    Off,
}

/// The TLS certificate of the API listener, and what it requires of clients.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// Certificate chain, in PEM.
    pub cert_file: PathBuf,
    /// Private key, in PEM.
    pub key_file: PathBuf,
    /// Whether every client needs a certificate from a CA in `client_ca_file` (mutual TLS).
    #[serde(default, skip_serializing_if = "is_default")]
    pub require_and_verify_client_cert: bool,
    /// CA certificates for `require_and_verify_client_cert`, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_ca_file: Option<PathBuf>,
    /// Whether clients are never asked for a certificate. They then cannot log in with one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disable_client_certs: bool,
}

/// Logging to standard error.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogSection {
    /// Lowest severity that is logged. SIGHUP applies a change of the file without a restart.
    #[serde(default)]
    pub level: Level,
    /// Plain text, or one JSON object per line.
    #[serde(default)]
    pub format: LogFormat,
}

/// Audit devices are enabled through the API, but only the operator chooses their directory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditSection {
    /// Directory for the files of all audit devices. Defaults to `audit` in `node.data_dir`.
    pub directory: Option<PathBuf>,
    /// More directories, such as `/var/log/vault`, in which an audit device can have an absolute
    /// `file_path`. Subdirectories are not included. Keep only logs in them, and use the same
    /// setting on all nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allowed_directories: Vec<PathBuf>,
}

/// Faults are started through the API, but only the operator allows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GameDaySection {
    /// Lets tokens with `sudo` on `sys/gameday/faults` isolate this node, or block one of its outgoing addresses, for a
    /// limited time. A reload applies it, and turning it off ends the node's faults.
    pub allow_faults: bool,
}

/// Snapshots are scheduled through the API, but only the operator chooses their directory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotSection {
    /// Directory for scheduled snapshots, and for the previous state after a restore. Put it on a
    /// separate disk. Defaults to `backups` in `node.data_dir`.
    pub directory: Option<PathBuf>,
}

/// Tracing and the synthetic probe. Metrics need no configuration.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TelemetrySection {
    /// Enables tracing: the URL of an OpenTelemetry collector (OTLP over HTTP).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otlp_endpoint: Option<String>,
    /// Sampling ratio of traces, from 0 to 1. A client's `traceparent` header can lower it for that
    /// client's requests, but not raise it.
    pub trace_share: f64,
    /// Whether the leader checks every minute that a write reaches all nodes. The metrics
    /// `holdfast_probe_*` report the result.
    pub probe: bool,
    /// Whether `sys/metrics` also has the `vault_*` metrics that common alerts and dashboards use.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub vault_metrics: bool,
}

impl Default for TelemetrySection {
    fn default() -> Self {
        Self { otlp_endpoint: None, trace_share: 1.0, probe: true, vault_metrics: false }
    }
}

/// Log level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Failures.
    Error,
    /// Problems that an operator should look at.
    Warn,
    /// Important events.
    #[default]
    Info,
    /// Details for troubleshooting.
    Debug,
    /// All messages.
    Trace,
}

/// Log format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Plain text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Why a configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file is not valid TOML, or has an unknown key, a missing key or a value of the wrong type.
    #[error("{path}: {message}")]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The error, with line and key.
        message: String,
    },
    /// A value is invalid.
    #[error("{key}: {message}")]
    Value {
        /// The key, with dots.
        key: &'static str,
        /// What the value must be.
        message: String,
    },
    /// An environment variable has an invalid value.
    #[error("{name}: {message}")]
    Variable {
        /// The name of the variable.
        name: String,
        /// What it must be, without its value.
        message: String,
    },
}

impl Config {
    /// Reads a file, overrides its keys with those in the environment, and validates the result.
    /// Resolves relative paths. The result must not be written back to the file.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = holdfast_text::read(path)
            .map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        let environment = Environment::of_process();
        let mut config = environment.parse(&text, |message| ConfigError::Syntax {
            path: path.to_owned(),
            message: vault::advice(&text).unwrap_or(message),
        })?;
        // The parent of a plain file name is empty and stands for the current directory.
        let folder = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty())
            .unwrap_or_else(|| Path::new("."));
        config.resolve(folder);
        if let Some(file) = &config.cluster.members_file {
            let text = holdfast_text::read(file)
                .map_err(|source| ConfigError::Read { path: file.clone(), source })?;
            let read: MembersFile = toml::from_str(&text).map_err(|error| ConfigError::Syntax {
                path: file.clone(),
                message: error.to_string().trim_end().to_owned(),
            })?;
            config.cluster.members = read.members;
        }
        config.file = Some(path.to_owned());
        let joining = folder.join(JOINING_FILE);
        let is_joining = joining
            .try_exists()
            .map_err(|source| ConfigError::Read { path: joining.clone(), source })?;
        config.joining = is_joining.then_some(joining);
        config.check().map_err(|error| environment.attribute(error))?;
        Ok(config)
    }

    /// Parses a configuration without the environment, and without validating its values.
    pub fn parse(text: &str) -> Result<Self, String> {
        toml::from_str(text).map_err(|error| error.to_string().trim_end().to_owned())
    }

    fn resolve(&mut self, folder: &Path) {
        for path in self.paths().into_iter().filter(|path| path.is_relative()) {
            *path = folder.join(&*path);
        }
    }

    pub(crate) fn paths(&mut self) -> Vec<&mut PathBuf> {
        let mut paths = vec![
            &mut self.node.data_dir,
            &mut self.peer.ca_file,
            &mut self.peer.cert_file,
            &mut self.peer.key_file,
        ];
        if let TlsChoice::Files(files) = &mut self.api.tls {
            paths.extend([&mut files.cert_file, &mut files.key_file]);
            paths.extend(&mut files.client_ca_file);
        }
        paths.extend(&mut self.audit.directory);
        paths.extend(&mut self.audit.allowed_directories);
        paths.extend(&mut self.cluster.members_file);
        paths.extend(&mut self.peer.ca_key_file);
        paths.extend(&mut self.outbound.proxy_credentials_file);
        paths.extend(&mut self.plugins.directory);
        paths.extend(&mut self.plugins.readable_paths);
        paths.extend(&mut self.plugins.writable_paths);
        paths.extend(&mut self.holders.webhook_url_file);
        paths.extend(&mut self.holders.webhook_ca_file);
        paths.extend(&mut self.snapshots.directory);
        paths.extend(self.seals.iter_mut().flat_map(Seal::paths));
        paths
    }

    /// The address on which this node listens for others. The configuration must have been checked.
    #[must_use]
    pub(crate) fn peer_listen(&self) -> SocketAddr {
        let own = || self.member().and_then(|own| own.peer_addr.parse().ok());
        let address = self.peer.listen.or_else(own);
        address.expect("the configuration was checked: peer_addr is an IP address")
    }

    /// This node's entry in `cluster.members`.
    #[must_use]
    pub fn member(&self) -> Option<&Member> {
        self.cluster.members.iter().find(|member| member.id == self.node.id)
    }

    /// Lifetime of the certificates that this node renews; `None` if it renews none.
    #[must_use]
    pub fn certificate_lifetime(&self) -> Option<Duration> {
        let text = self.peer.certificate_lifetime.as_ref()?;
        let lifetime = parse_duration(text).ok()?;
        (!lifetime.is_zero()).then_some(lifetime)
    }

    /// Directory for the files of audit devices.
    #[must_use]
    pub fn audit_directory(&self) -> PathBuf {
        self.audit.directory.clone().unwrap_or_else(|| self.node.data_dir.join("audit"))
    }

    /// Directory for snapshots of the whole state.
    #[must_use]
    pub fn snapshot_directory(&self) -> PathBuf {
        let own = self.snapshots.directory.clone();
        let directory = own.unwrap_or_else(|| self.node.data_dir.join("backups"));
        // The URLs of its files contain it.
        std::path::absolute(&directory).unwrap_or(directory)
    }

    /// This node's id.
    #[must_use]
    pub const fn node_id(&self) -> NodeId {
        NodeId(self.node.id)
    }

    /// Formats the configuration as TOML.
    ///
    /// # Panics
    /// Never: every value can be represented in TOML.
    #[must_use]
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("every value can be represented in TOML")
    }
}
