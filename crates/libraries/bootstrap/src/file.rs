//! The bootstrap file, `bootstrap.toml`.

use crate::address::NodeAddress;
use crate::key::{BootstrapKey, PublicBootstrapKey};
use crate::source::{FolderError, TomlSource};
use crate::{CA_FILE, FILE, KEY_FILE};
use holdfast_recipients::{NamedHolder, RECIPIENTS_MAX};
use holdfast_types::Date;
use holdfast_types::limits::NODES_MAX;
use serde::{Deserialize, Deserializer};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use toml::{Table, Value};

const SECTION: &str = "bootstrap";
/// Maximum length in bytes of a region and of a zone in a bootstrap file.
const LABEL_BYTES_MAX: usize = 64;

/// The section `[bootstrap]`. `docs/reference/bootstrap.md` describes the keys.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootstrapFile {
    pub name: String,
    pub public_key: PublicBootstrapKey,
    #[serde(deserialize_with = "date")]
    pub expires: Date,
    #[serde(default)]
    pub restore: bool,
    #[serde(default)]
    pub threshold: u8,
    #[serde(default)]
    pub holders: Vec<String>,
    #[serde(rename = "node")]
    pub nodes: Vec<ListedNode>,
    pub backup: Option<BackupLocation>,
    #[serde(default)]
    pub setup_variables: Vec<String>,
    #[serde(default)]
    pub setup_files: Vec<PathBuf>,
    pub ca_file: Option<PathBuf>,
    pub join: Option<JoinLogin>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListedNode {
    pub address: NodeAddress,
    #[serde(default)]
    pub region: String,
    #[serde(default)]
    pub zone: String,
    #[serde(default)]
    pub standby: bool,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupLocation {
    pub url: String,
    #[serde(default)]
    pub endpoint: String,
    #[serde(default)]
    pub region: String,
    #[serde(default)]
    pub virtual_hosted: bool,
}

/// How an empty node logs in to a cluster that exists. The keys are those of the agent's `auto_auth.method`.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JoinLogin {
    pub method: String,
    pub mount_path: Option<String>,
    #[serde(default)]
    pub config: Table,
}

fn date<'de, D: Deserializer<'de>>(from: D) -> Result<Date, D::Error> {
    let text = match Value::deserialize(from)? {
        Value::String(text) => text,
        other => other.to_string(),
    };
    let time = OffsetDateTime::parse(&text, &Rfc3339).ok();
    let seconds = time.and_then(|time| u64::try_from(time.unix_timestamp()).ok());
    let invalid = || serde::de::Error::custom("must be a time such as \"2030-01-31T12:00:00Z\"");
    seconds.map(Date::from_unix_s).ok_or_else(invalid)
}

/// A bootstrap folder, with its file as it was read. No `Debug`: a seal can have credentials.
#[derive(Clone)]
pub struct Folder {
    /// Absolute.
    pub path: PathBuf,
    pub file: BootstrapFile,
    /// The other sections of the file, which are for each node's `holdfast.toml`.
    pub node_settings: Table,
    /// Of the file's keys and values. Comments and line ends do not count.
    pub hash: String,
    pub source: TomlSource,
}

impl Folder {
    pub fn read(path: &Path) -> Result<Self, FolderError> {
        Self::parse(path, TomlSource::read(&path.join(FILE))?)
    }

    pub fn parse(path: &Path, source: TomlSource) -> Result<Self, FolderError> {
        #[derive(Deserialize)]
        struct Sections {
            bootstrap: BootstrapFile,
        }
        let mut node_settings = source.table()?;
        let hash = data_encoding::HEXLOWER.encode(&Sha256::digest(node_settings.to_string()));
        let file = source.typed::<Sections>(node_settings.clone())?.bootstrap;
        node_settings.remove(SECTION);
        let checked = file.check();
        checked.map_err(|(key, message)| source.error(&format!("{SECTION}.{key}"), &message))?;
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        Ok(Self { path, file, node_settings, hash, source })
    }

    /// The node that creates the cluster.
    #[must_use]
    pub fn first(&self) -> &ListedNode {
        &self.file.nodes[0]
    }

    #[must_use]
    pub fn listed(&self, address: &NodeAddress) -> Option<&ListedNode> {
        self.file.nodes.iter().find(|node| node.address == *address)
    }

    /// The CA certificates with which a node verifies the API of a cluster that exists.
    #[must_use]
    pub fn ca_file(&self) -> PathBuf {
        self.path.join(self.file.ca_file.as_deref().unwrap_or_else(|| Path::new(CA_FILE)))
    }

    /// Reads the key, which must be that of the file.
    pub fn key(&self) -> Result<BootstrapKey, FolderError> {
        let path = self.path.join(KEY_FILE);
        let wrong = |what: &str| FolderError(format!("{}: {what}", path.display()));
        let text = holdfast_text::read(&path).map_err(|error| {
            wrong(&format!("cannot read it: {error}; copy it from where the folder was prepared, or, if the cluster is lost, run `holdfast cluster prepare --for-restore`"))
        })?;
        let key = BootstrapKey::parse(&text).ok_or_else(|| wrong("is not a bootstrap key"))?;
        if key.public() != self.file.public_key {
            return Err(wrong(&format!("is the key of another {FILE}; copy both files together")));
        }
        Ok(key)
    }
}

type Fault = (String, String);

impl BootstrapFile {
    fn check(&self) -> Result<(), Fault> {
        if !(1..=NODES_MAX).contains(&self.nodes.len()) {
            return fault("node", &format!("must list 1 to {NODES_MAX} nodes"));
        }
        let mut ports = BTreeSet::new();
        for (at, node) in self.nodes.iter().enumerate() {
            check_label(&format!("node[{at}].region"), &node.region)?;
            check_label(&format!("node[{at}].zone"), &node.zone)?;
            if !ports.insert(node.address.url().to_lowercase()) {
                return fault(&format!("node[{at}].address"), "is listed twice");
            }
            if node.address.is_unspecified() {
                return fault(&format!("node[{at}].address"), "must be one that others can reach");
            }
        }
        if self.nodes[0].standby {
            return fault("node[0].standby", "the first node creates the cluster, so it must vote");
        }
        // A restored cluster has the holders of its snapshot.
        if self.restore { Ok(()) } else { self.check_holders() }
    }

    fn check_holders(&self) -> Result<(), Fault> {
        let count = self.holders.len();
        if !(1..=RECIPIENTS_MAX).contains(&count) {
            return fault("holders", &format!("must list 1 to {RECIPIENTS_MAX} key holders"));
        }
        let (mut names, mut keys) = (BTreeSet::new(), BTreeSet::new());
        for (at, line) in self.holders.iter().enumerate() {
            let key = format!("holders[{at}]");
            // A longer text before the sign could be a key.
            let name = line.split_once('=').map(|(name, _)| name).filter(|name| name.len() <= 32);
            let whose = name.map(|name| format!(" (holder {name:?})")).unwrap_or_default();
            let holder =
                NamedHolder::parse(line).map_err(|why| (key.clone(), format!("{why}{whose}")))?;
            if !names.insert(holder.name.to_lowercase()) {
                return fault(&key, "has the name of another holder");
            }
            if !holder.keys.iter().all(|(_, key)| keys.insert(key.fingerprint())) {
                return fault(&key, "has a key that is there twice");
            }
            // Nobody could pass that holder the encrypted share before the first unseal.
            if holder.keys.iter().all(|(kind, _)| *kind == "pgp") {
                return fault(
                    &key,
                    "needs a passkey or an age key; `holdfast ceremony enroll` makes one",
                );
            }
        }
        let least = count.min(2);
        if !(least..=count).contains(&self.threshold.into()) {
            return fault("threshold", &format!("must be from {least} to the number of holders"));
        }
        Ok(())
    }
}

fn fault(key: &str, message: &str) -> Result<(), Fault> {
    Err((key.to_owned(), message.to_owned()))
}

fn check_label(key: &str, text: &str) -> Result<(), Fault> {
    if text.len() > LABEL_BYTES_MAX || text.contains(char::is_control) {
        let text = format!("must have at most {LABEL_BYTES_MAX} bytes, and no control character");
        return fault(key, &text);
    }
    Ok(())
}
