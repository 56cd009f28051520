//! The configuration file of a node. Unknown keys are errors, and every error names the key.

mod check;

use crate::join::JOINING_FILE;
use holdfast_connectors::outbound::Rules;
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
    /// This node.
    pub node: NodeSection,
    /// The cluster. Must be the same on all nodes.
    pub cluster: ClusterSection,
    /// Connections to the other nodes.
    pub peer: PeerSection,
    /// The API for clients.
    pub api: ApiSection,
    /// Logging.
    #[serde(default)]
    pub log: LogSection,
    /// Audit devices.
    #[serde(default)]
    pub audit: AuditSection,
    /// File of a node that is joining a cluster and not a member yet.
    #[serde(skip)]
    pub joining: Option<PathBuf>,
    /// Snapshots of the whole state.
    #[serde(default)]
    pub snapshots: SnapshotSection,
    /// Traces and the built-in probe.
    #[serde(default)]
    pub telemetry: TelemetrySection,
    /// Where mounts may connect. Should be the same on all nodes, like the next two sections.
    #[serde(default, skip_serializing_if = "is_default")]
    pub outbound: Rules,
    /// Limits of namespaces.
    #[serde(default, skip_serializing_if = "is_default")]
    pub namespaces: NamespaceLimits,
    /// Unsafe behaviour of earlier releases.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compatibility: Compatibility,
    /// Other systems that can unseal this node.
    #[serde(default, rename = "seal", skip_serializing_if = "Vec::is_empty")]
    pub seals: Vec<Seal>,
}

/// Earlier releases refuse sections that they do not know, so these are written only when they are set.
fn is_default<T: Default + PartialEq>(section: &T) -> bool {
    *section == T::default()
}

/// This node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSection {
    /// The node's id in `cluster.members`. Ids must never be reused.
    pub id: u64,
    /// Directory for the node's data, with mode 0700.
    pub data_dir: PathBuf,
    /// Id of the invitation with which the node joined. The node writes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invitation: Option<String>,
}

/// The cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterSection {
    /// Name of the cluster. It is part of every node's certificate.
    pub name: String,
    /// Heartbeat and election timeouts: `lan` (round trips below 10 ms) or `wan`.
    #[serde(default)]
    pub timing: TimingPreset,
    /// Region in which the leader should be: the one that most writes come from. After a failure, leadership returns
    /// there once a voter has been ready for 30 seconds.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub home_region: String,
    /// Whether a sealed node gets the root key from unsealed members, so that it needs no key holders. Both nodes
    /// must have this setting. Without it, stealing a node's disk gives an attacker only encrypted data. With it, whoever
    /// has the disk (with the node's private key) and reaches the other nodes can get the root key until the node is
    /// removed from the cluster. After a manual seal, or when all nodes were down, key holders must unseal one node first.
    #[serde(default)]
    pub unseal_from_peers: bool,
    /// All nodes of the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<Member>,
    /// File with the members, instead of `members`. The node keeps it up to date.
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
    /// The node's id.
    pub id: u64,
    /// Address for connections from other nodes: `HOST:PORT`.
    pub peer_addr: String,
    /// URL for clients.
    pub api_addr: String,
    /// Region of the node.
    #[serde(default)]
    pub region: String,
    /// Zone of the node within the region.
    #[serde(default)]
    pub zone: String,
    /// Whether it votes when the cluster is created. A node without a vote has all data, serves reads and forwards
    /// writes; no write waits for it.
    #[serde(default = "votes")]
    pub voter: bool,
}

const fn votes() -> bool {
    true
}

/// Connections to the other nodes. They always use mutual TLS.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PeerSection {
    /// Address to listen on (UDP). Default: the member's `peer_addr`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// Certificate of the cluster's certificate authority, PEM.
    pub ca_file: PathBuf,
    /// Private key of the authority, PEM. When this node is unsealed, the key is moved to the cluster's encrypted state and
    /// the file is erased. From then on, unsealed nodes can issue certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_key_file: Option<PathBuf>,
    /// Certificate of this node, PEM. See `holdfast cluster certs`.
    pub cert_file: PathBuf,
    /// Private key of this node, PEM, with mode 0600.
    pub key_file: PathBuf,
    /// Lifetime of this node's certificates, such as `800d`. The node renews them after a third of it, and writes
    /// certificate and key to `cert_file`, which must be `key_file` too. By default it renews nothing. In any case it uses
    /// new contents of these files, and of those for the API, without a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_lifetime: Option<String>,
}

/// The API for clients.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApiSection {
    /// Address to listen on (TCP).
    pub listen: SocketAddr,
    /// Certificate and private key, or `"off"` for plain HTTP on a loopback address.
    pub tls: TlsChoice,
}

/// TLS settings of the API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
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

/// Certificate and private key, PEM.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// Certificate chain.
    pub cert_file: PathBuf,
    /// Private key.
    pub key_file: PathBuf,
}

/// Logging to standard error.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogSection {
    /// `error`, `warn`, `info`, `debug` or `trace`. Default: `info`.
    #[serde(default)]
    pub level: Level,
    /// `text` or `json`. Default: `text`.
    #[serde(default)]
    pub format: LogFormat,
}

/// Audit devices. They are enabled through the API; this is what callers of the API cannot choose.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditSection {
    /// Directory for the files of all audit devices. Default: `audit` in the data directory.
    pub directory: Option<PathBuf>,
}

/// Snapshots of the whole state. They are scheduled through the API; this is what callers of the API cannot choose.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotSection {
    /// Directory for scheduled snapshots, and for the old state when a snapshot is restored. Use another disk than that of
    /// the data directory. Default: `backups` in the data directory.
    pub directory: Option<PathBuf>,
}

/// What a node finds out about itself, apart from its log and its metrics.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TelemetrySection {
    /// Address of an OpenTelemetry collector that receives traces of requests (OTLP over HTTP), such as
    /// `http://127.0.0.1:4318`. By default there are no traces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otlp_endpoint: Option<String>,
    /// Share of the requests that are traced, 0 to 1. With the header `traceparent`, clients can choose fewer of theirs, but not
    /// more. Default: 1.
    pub trace_share: f64,
    /// Whether this node tests every minute, while it leads, that a change reaches all nodes. Its metrics show the result.
    /// Default: true.
    pub probe: bool,
}

impl Default for TelemetrySection {
    fn default() -> Self {
        Self {
            otlp_endpoint: None,
            trace_share: 1.0,
            probe: true,
        }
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
}

const FOR_VAULT: &str = "this is a configuration of Vault or OpenBao, in HCL or JSON; Holdfast's is in TOML. \
    Most nodes need none: start with `holdfast server --data-dir DIR`, and see `holdfast server --help`";

fn is_for_vault(text: &str) -> bool {
    let blocks = ["storage", "backend", "ha_storage", "listener", "seal"];
    let members = holdfast_hcl::read_config(text).unwrap_or_default();
    members.iter().any(|member| blocks.contains(&&*member.key))
}

impl Config {
    /// Reads and validates a file. Resolves relative paths.
    ///
    /// # Errors
    /// When the file cannot be read, or a key or value is invalid.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = holdfast_text::read(path).map_err(|source| ConfigError::Read {
            path: path.to_owned(),
            source,
        })?;
        let mut config = Self::parse(&text).map_err(|message| ConfigError::Syntax {
            path: path.to_owned(),
            message: if is_for_vault(&text) {
                FOR_VAULT.to_owned()
            } else {
                message
            },
        })?;
        // The parent of a plain file name is empty and stands for the current directory.
        let folder = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty());
        let folder = folder.unwrap_or_else(|| Path::new("."));
        config.resolve(folder);
        if let Some(file) = &config.cluster.members_file {
            let text = holdfast_text::read(file).map_err(|source| ConfigError::Read {
                path: file.clone(),
                source,
            })?;
            let read: MembersFile = toml::from_str(&text).map_err(|error| ConfigError::Syntax {
                path: file.clone(),
                message: error.to_string().trim_end().to_owned(),
            })?;
            config.cluster.members = read.members;
        }
        let joining = folder.join(JOINING_FILE);
        config.joining = joining.exists().then_some(joining);
        config.check()?;
        Ok(config)
    }

    /// Parses a configuration without validating its values.
    ///
    /// # Errors
    /// A description of the error with its line.
    pub fn parse(text: &str) -> Result<Self, String> {
        toml::from_str(text).map_err(|error| error.to_string().trim_end().to_owned())
    }

    fn resolve(&mut self, folder: &Path) {
        let mut paths = vec![
            &mut self.node.data_dir,
            &mut self.peer.ca_file,
            &mut self.peer.cert_file,
            &mut self.peer.key_file,
        ];
        if let TlsChoice::Files(files) = &mut self.api.tls {
            paths.extend([&mut files.cert_file, &mut files.key_file]);
        }
        paths.extend(&mut self.audit.directory);
        paths.extend(&mut self.cluster.members_file);
        paths.extend(&mut self.peer.ca_key_file);
        paths.extend(&mut self.snapshots.directory);
        paths.extend(self.seals.iter_mut().flat_map(Seal::paths));
        for path in paths {
            if path.is_relative() {
                *path = folder.join(&*path);
            }
        }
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
        self.cluster
            .members
            .iter()
            .find(|member| member.id == self.node.id)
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
        let own = self.audit.directory.clone();
        own.unwrap_or_else(|| self.node.data_dir.join("audit"))
    }

    /// Directory for snapshots of the whole state.
    #[must_use]
    pub fn snapshot_directory(&self) -> PathBuf {
        let own = self.snapshots.directory.clone();
        own.unwrap_or_else(|| self.node.data_dir.join("backups"))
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
