//! Checks of the settings that the nodes apply, and of their configuration files.

use crate::facts::{Fact, Facts};
use crate::report::{Checked, Weight};
use std::collections::BTreeMap;

const HOLDERS: &str = "each node follows its own list, and so do the nodes that join through it";
const PROXIES: &str = "some nodes refuse a load balancer, or take it for the client";
/// The keys in which nodes should agree: section, key, and the effect of a difference.
const SHARED_KEYS: [(&str, &str, &str); 12] = [
    ("cluster", "timing", "a node with shorter timeouts starts needless elections"),
    ("cluster", "home_region", "leadership moves between the regions"),
    ("cluster", "read_leases", "leases come and go with the leader"),
    ("cluster", "read_lease_holders", HOLDERS),
    ("cluster", "read_lease_regions", HOLDERS),
    ("peer", "tls_names", "clients of that name refuse some nodes"),
    ("api", "x_forwarded_for_authorized_addrs", PROXIES),
    ("api", "x_forwarded_for_hop_skips", PROXIES),
    ("api", "x_forwarded_for_reject_not_authorized", PROXIES),
    ("api", "x_forwarded_for_reject_not_present", PROXIES),
    ("api", "proxy_protocol_authorized_addrs", PROXIES),
    ("api", "proxy_protocol_behavior", PROXIES),
];

/// Security settings in which nodes can differ on purpose, for example by region.
const LOCAL_KEYS: [&str; 5] = [
    "audit.allowed_directories",
    "cluster.unseal_from_peers",
    "gameday.allow_faults",
    "outbound.proxy",
    "outbound.proxy_from_environment",
];

pub(crate) fn cluster_settings(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let known = checked.of_nodes(facts, |node| &node.settings)?;
    for (section, key, why) in SHARED_KEYS {
        let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
        // Earlier releases do not report it. The check of the versions names them.
        for (id, own) in known.iter().filter(|(_, own)| !own[key].is_null()) {
            let value = own[key].to_string();
            values.entry(value).or_default().push(id.to_string());
        }
        if values.len() < 2 {
            continue;
        }
        // Each region can have its own load balancer, but a node without any was probably forgotten.
        let weight = if section == "cluster" || values.contains_key("[]") {
            Weight::Serious
        } else {
            Weight::Advice
        };
        let fix = if matches!(key, "timing" | "home_region") {
            format!(
                "set the same {key} in [cluster] of each holdfast.toml, and restart the nodes one at a time"
            )
        } else {
            format!("holdfast cluster settings --{} VALUE", key.replace('_', "-"))
        };
        checked.add(weight, difference(&format!("{section}.{key}"), &values), why, fix);
    }
    security_settings(facts, checked)?;
    for (id, own) in checked.of_nodes(facts, |node| &node.own)? {
        let names = checked.reported(id, "all of its settings", own.missing_tls_names.as_ref());
        if let Some(names) = names.filter(|names| !names.is_empty()) {
            checked.add(
                Weight::Serious,
                format!("The certificate of node {id} lacks the names {names:?}"),
                "clients of these names refuse the node",
                "see the log of this node; without peer.certificate_lifetime, create its certificate yourself",
            );
        }
    }
    Ok(())
}

/// `values` has the nodes with each value.
fn difference(key: &str, values: &BTreeMap<String, Vec<String>>) -> String {
    let shown =
        values.iter().map(|(value, nodes)| format!("{value} (nodes: {})", nodes.join(", ")));
    format!("The nodes differ in {key}: {}", shown.collect::<Vec<_>>().join("; "))
}

fn security_settings(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    if facts.nodes.as_ref()?.len() < 2 {
        return Ok(());
    }
    let mut keys: BTreeMap<&str, BTreeMap<String, Vec<String>>> = BTreeMap::new();
    for (id, own) in checked.of_nodes(facts, |node| &node.own)? {
        let what = "its security settings, such as mutual TLS";
        let settings = checked.reported(id, what, own.security_settings.as_ref());
        for (key, value) in settings.into_iter().flatten() {
            let nodes = keys.entry(key.as_str()).or_default().entry(value.to_string());
            nodes.or_default().push(id.to_string());
        }
    }
    for (key, values) in keys.iter().filter(|(_, values)| values.len() > 1) {
        let weight = if LOCAL_KEYS.contains(key) { Weight::Advice } else { Weight::Serious };
        checked.add(
            weight,
            difference(key, values),
            "clients can choose their node, so the weakest setting applies",
            format!(
                "set the same {key} in each holdfast.toml, and restart the nodes one at a time"
            ),
        );
    }
    Ok(())
}

pub(crate) fn files(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    for (id, own) in checked.of_nodes(facts, |node| &node.own)? {
        let pending = own.pending_restart.as_ref().zip(own.pending_reload);
        let Some((sections, needs_reload)) = checked.reported(id, "the state of its file", pending)
        else {
            continue;
        };
        let why = "the changes are not in effect";
        if let Some(error) = &own.configuration_error {
            let what = format!("The configuration of node {id} is invalid: {error}");
            let fix = "sudo -u holdfast holdfast server --check, on this node; in a pod, correct the chart's values";
            checked.add(Weight::Serious, what, "the node will not start again", fix);
        } else if !sections.is_empty() {
            let what =
                format!("Node {id} needs a restart for changes in the sections {sections:?}");
            let fix = "systemctl restart holdfast on this node, or delete its pod; then unseal it";
            checked.add(Weight::Advice, what, why, fix);
        } else if needs_reload {
            let what = format!("Node {id} needs a reload for changes in its configuration");
            let fix = "systemctl reload holdfast on this node, or delete its pod";
            checked.add(Weight::Advice, what, why, fix);
        }
    }
    Ok(())
}
