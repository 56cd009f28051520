//! Lists as Vault's CLI prints them: keys, mounts, audit devices and members.

use super::secret;
use super::text::{self, cell, cells, in_order, sorted};
use crate::cli::EXIT_REFUSED;
use crate::failure::Failure;
use crate::output::Output;
use crate::response::{data_of, elements};
use holdfast_client::Response;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// Prints the result of a LIST, which is `None` after status 404. `detailed` adds its `key_info`.
pub(crate) fn keys(
    out: Output,
    path: &str,
    response: Option<&Response>,
    detailed: bool,
) -> Result<(), Failure> {
    let data = response.map(data_of).unwrap_or_default();
    match response {
        Some(response) if response.is_wrapped() => secret::print(out, response, None),
        Some(response) if detailed && out.is_json() => secret::print(out, response, None),
        _ if !data["keys"].is_array() && out.is_json() => {
            out.json(&json!({}))?;
            Err(Failure::new(EXIT_REFUSED, ""))
        }
        _ if !data["keys"].is_array() => Err(super::no_value(path)),
        _ if out.is_json() => out.json(&data["keys"]),
        _ => key_table(out, &data, detailed),
    }
}

/// Prints the keys in order, and with `detailed` a column for each field in their `key_info`.
pub(crate) fn key_table(out: Output, data: &Json, detailed: bool) -> Result<(), Failure> {
    let keys: BTreeSet<String> = elements(&data["keys"]).iter().map(cell).collect();
    let info = |key: &String| data["key_info"][key].as_object().filter(|_| detailed);
    let fields: BTreeSet<&str> =
        keys.iter().filter_map(info).flatten().map(|(name, _)| name.as_str()).collect();
    let row = |key: &String| {
        let value = |name: &&str| Some(text::field(name, info(key)?.get(*name)?));
        let values = fields.iter().map(|name| value(name).unwrap_or_default());
        [key.clone()].into_iter().chain(values).collect()
    };
    let rows: Vec<Vec<String>> = keys.iter().map(row).collect();
    if rows.is_empty() {
        return Ok(());
    }
    let headings: Vec<&str> = ["Keys"].into_iter().chain(fields).collect();
    out.table(&headings, &rows)
}

/// Prints an object of entries by path, with the given columns after the path.
fn by_path(out: Output, entries: &Json, columns: &[&str]) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(&sorted(entries));
    }
    let row = |(path, entry): (&String, &Json)| {
        let values = columns.iter().map(|heading| column(entry, heading));
        [path.clone()].into_iter().chain(values).collect()
    };
    let rows: Vec<_> = entries.as_object().into_iter().flat_map(in_order).map(row).collect();
    out.table(&[&["Path"], columns].concat(), &rows)
}

/// The cell of a mount or an audit device below a heading.
fn column(entry: &Json, heading: &str) -> String {
    let name = heading.to_lowercase().replace(' ', "_");
    let ttl = |name: &str| match cell(&entry["config"][name]) {
        _ if entry["type"] == "system" || entry["type"] == "cubbyhole" => String::new(),
        seconds if seconds == "0" => "system".to_owned(),
        seconds => seconds,
    };
    match heading {
        "Plugin" => cell(&entry["type"]),
        "Version" => cell(&entry["plugin_version"]),
        "Running Version" => cell(&entry["running_plugin_version"]),
        "Default TTL" => ttl("default_lease_ttl"),
        "Max TTL" => ttl("max_lease_ttl"),
        "Force No Cache" | "Token Type" => cell(&entry["config"][name]),
        "Replication" if entry["local"] == true => "local".to_owned(),
        "Replication" => "replicated".to_owned(),
        "Options" if entry["options"].is_null() => "map[]".to_owned(),
        // Only mounts have a `config`.
        "Options" if entry["config"].is_null() => {
            let options = entry["options"]
                .as_object()
                .into_iter()
                .flat_map(in_order)
                .map(|(name, value)| format!("{name}={}", cell(value)));
            options.collect::<Vec<_>>().join(" ")
        }
        _ => cell(&entry[name]),
    }
}

/// Prints the secrets engines or the auth methods.
pub(crate) fn mounts(
    out: Output,
    mounts: &Json,
    is_auth: bool,
    detailed: bool,
) -> Result<(), Failure> {
    let special = if is_auth { "Token Type" } else { "Force No Cache" };
    let all = format!(
        "Plugin,Accessor,Default TTL,Max TTL,{special},Replication,Seal Wrap,External Entropy Access,\
         Options,Description,UUID,Version,Running Version,Running SHA256,Deprecation Status"
    );
    let columns = match (detailed, is_auth) {
        (true, _) => &all,
        (false, true) => "Type,Accessor,Description,Version",
        (false, false) => "Type,Accessor,Description",
    };
    by_path(out, mounts, &columns.split(',').collect::<Vec<_>>())
}

/// Prints the audit devices.
pub(crate) fn audit_devices(out: Output, devices: &Json, detailed: bool) -> Result<(), Failure> {
    if !out.is_json() && *devices == json!({}) {
        out.line("No audit devices are enabled.")?;
        return Err(Failure::new(EXIT_REFUSED, ""));
    }
    let columns = ["Type", "Description", "Replication", "Options"];
    by_path(out, devices, &columns[..if detailed { 4 } else { 2 }])
}

/// Prints the nodes of `sys/ha-status`.
pub(crate) fn members(out: Output, nodes: &Json) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(&json!({ "Nodes": nodes }));
    }
    let headings = "Host Name,API Address,Cluster Address,Active Node,Version,Upgrade Version,\
                    Redundancy Zone,Last Echo";
    let names = "hostname api_address cluster_address active_node version upgrade_version \
                 redundancy_zone last_echo";
    let rows: Vec<_> = elements(nodes).iter().map(|node| cells(node, names)).collect();
    out.table(&headings.split(',').collect::<Vec<_>>(), &rows)
}

/// Prints the Raft configuration.
pub(crate) fn peers(out: Output, response: &Response) -> Result<(), Failure> {
    if out.is_json() {
        return secret::print(out, response, None);
    }
    let row = |server: &Json| {
        let mut row = cells(server, "node_id address voter");
        let state = if server["leader"] == true { "leader" } else { "follower" };
        row.insert(2, state.to_owned());
        row
    };
    let data = data_of(response);
    let rows: Vec<_> = elements(&data["config"]["servers"]).iter().map(row).collect();
    out.table(&["Node", "Address", "State", "Voter"], &rows)
}
