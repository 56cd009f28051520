//! The sections of a bootstrap file that are copied into each node's configuration.

use super::backups;
use crate::config::{Config, ConfigError, Member, TlsChoice};
use crate::node_dir::{NewNode, SetupError, configuration, merged};
use holdfast_bootstrap::{Folder, FolderError, NodeAddress};
use holdfast_membership::settings::check_display_name;
use std::path::PathBuf;
use toml::{Table, Value};

/// The keys that each node sets itself.
const OWN_KEYS: [&str; 8] = [
    "node",
    "cluster.name",
    "cluster.members",
    "cluster.members_file",
    "peer.ca_file",
    "peer.ca_key_file",
    "peer.cert_file",
    "peer.key_file",
];
/// The sections in which a node has keys without a default.
const OWN_SECTIONS: [&str; 5] = ["cluster", "peer", "api", "audit", "snapshots"];

/// Checks what only the server knows about a bootstrap file. It reads no other file.
pub fn check_bootstrap_file(folder: &Folder) -> Result<(), FolderError> {
    let source = &folder.source;
    check_display_name(&folder.file.name).map_err(|why| source.error("bootstrap.name", &why))?;
    if let Some(location) = &folder.file.backup {
        backups::bucket(location).map_err(|why| source.error("bootstrap.backup", &why))?;
    }
    let address = &folder.first().address;
    let mut config = with_settings(base(address), folder)?;
    if matches!(config.api.tls, TlsChoice::Word(_)) {
        return Err(source.error("api.tls", "must be a table, because nodes join over TLS"));
    }
    let listed = folder.file.nodes.iter().zip(1..);
    let member = |(node, id): (&holdfast_bootstrap::ListedNode, u64)| {
        Member::at(&node.address, id, &node.region, &node.zone)
    };
    config.cluster.members = listed.map(member).collect();
    config.check().map_err(|error| match error {
        ConfigError::Value { key, message } => source.error(key, &message),
        other => source.error("bootstrap", &other.to_string()),
    })
}

fn base(address: &NodeAddress) -> Config {
    configuration(&NewNode::first(address, Member::at(address, 1, "", "")))
}

/// The configuration that a node at this address will have, without its members.
pub(crate) fn future_config(folder: &Folder, address: &NodeAddress) -> Result<Config, SetupError> {
    Ok(with_settings(base(address), folder)?.with_variables()?)
}

/// Adds the settings of a folder. Their relative paths are relative to the folder.
pub(crate) fn with_settings(mut own: Config, folder: &Folder) -> Result<Config, FolderError> {
    let settings = Value::Table(folder.node_settings.clone());
    let is_set = |key: &&str| key.split('.').try_fold(&settings, Value::get).is_some();
    if let Some(key) = OWN_KEYS.into_iter().find(is_set) {
        return Err(folder.source.error(key, "is set by each node itself; remove it"));
    }
    let mut table = Table::try_from(&own).expect("every value can be represented in TOML");
    merge(&mut table, folder.node_settings.clone());
    let mut config: Config = folder.source.typed(table)?;
    config.peer.tls_names = merged(&own.peer.tls_names, &config.peer.tls_names);
    let own_paths: Vec<PathBuf> = own.paths().into_iter().map(|path| path.clone()).collect();
    for path in config.paths().into_iter().filter(|path| !own_paths.contains(path)) {
        *path = folder.path.join(&*path);
    }
    Ok(config)
}

/// Removes the optional sections that earlier settings have added.
pub(super) fn without_settings(config: &Config, earlier: &str) -> Result<Config, String> {
    let earlier: Table = earlier.parse().unwrap_or_default();
    let mut table = Table::try_from(config).expect("every value can be represented in TOML");
    table.retain(|section, _| OWN_SECTIONS.contains(&section) || !earlier.contains_key(section));
    Config::parse(&table.to_string())
}

fn merge(table: &mut Table, more: Table) {
    for (key, value) in more {
        match (table.get_mut(&key), value) {
            (Some(Value::Table(known)), Value::Table(more)) => merge(known, more),
            (_, value) => drop(table.insert(key, value)),
        }
    }
}
