//! Recognizes a configuration file of Vault, and names the keys that replace its settings.

use holdfast_hcl::{Member, Node};

const ADVICE: &str = "this is a configuration of Vault or OpenBao, in HCL or JSON; Holdfast's is in TOML. \
    Most nodes need none: start with `holdfast server --data-dir DIR`, and see `holdfast server --help`. \
    `holdfast migrate config FILE` translates this file, and `holdfast migrate` moves the data. The settings in this file correspond to:";
const NONE: &str = "no equivalent";

/// Vault's settings and their replacements. A setting in a block has the block's name before it.
const KEYS: &[(&str, &str)] = &[
    ("api_addr", "api_addr in cluster.members, or --address"),
    ("backend", "node.data_dir; the only storage is Raft"),
    ("cluster_addr", "peer_addr in cluster.members (UDP)"),
    ("cluster_name", "cluster.name"),
    ("default_lease_ttl", "no key; tune each mount"),
    ("disable_mlock", "no key; keys are locked in memory if possible"),
    ("ha_storage", "node.data_dir; the only storage is Raft"),
    ("listener", "[api]; a node has one listener"),
    ("listener.address", "api.listen"),
    ("listener.cluster_address", "peer.listen"),
    ("listener.proxy_protocol_authorized_addrs", "api.proxy_protocol_authorized_addrs, an array"),
    (
        "listener.proxy_protocol_behavior",
        "api.proxy_protocol_behavior, without use_always; list the proxies",
    ),
    ("listener.tls_cert_file", "api.tls.cert_file"),
    ("listener.tls_client_ca_file", "api.tls.client_ca_file"),
    ("listener.tls_disable", "api.tls = \"off\", only on loopback"),
    ("listener.tls_disable_client_certs", "api.tls.disable_client_certs"),
    ("listener.tls_key_file", "api.tls.key_file"),
    ("listener.tls_require_and_verify_client_cert", "api.tls.require_and_verify_client_cert"),
    ("listener.x_forwarded_for_authorized_addrs", "api.x_forwarded_for_authorized_addrs, an array"),
    (
        "listener.x_forwarded_for_client_cert_header",
        "no key; certificate logins need TCP passthrough",
    ),
    ("listener.x_forwarded_for_hop_skips", "api.x_forwarded_for_hop_skips, an integer"),
    ("listener.x_forwarded_for_reject_not_authorized", "api.x_forwarded_for_reject_not_authorized"),
    ("listener.x_forwarded_for_reject_not_present", "api.x_forwarded_for_reject_not_present"),
    ("log_format", "log.format"),
    ("log_level", "log.level"),
    ("max_lease_ttl", "no key; tune each mount"),
    ("plugin_directory", "plugins.directory"),
    ("seal", "[[seal]]"),
    ("storage", "[node]; the only storage is Raft"),
    ("storage.node_id", "node.id, an integer"),
    ("storage.path", "node.data_dir, or --data-dir"),
    ("storage.retry_join", "cluster.members, or --join"),
    ("telemetry", "no key; scrape sys/metrics"),
    ("ui", "no key; the web UI is always served"),
    ("user_lockout", "no key; tune user_lockout_config of each auth method"),
];

/// What to do with a file of Vault; `None` for another file. It contains no value of the file,
/// because a seal's can be a credential.
pub(super) fn advice(text: &str) -> Option<String> {
    let members = holdfast_hcl::read_config(text).ok()?;
    let mut found = Vec::new();
    for member in &members {
        found.push(member.key.clone());
        if matches!(&*member.key, "listener" | "storage") {
            // The first level is the block's label, such as `tcp`.
            let settings = inside(&member.value).into_iter().flat_map(|label| inside(&label.value));
            found.extend(settings.map(|setting| format!("{}.{}", member.key, setting.key)));
        }
    }
    found.sort_unstable();
    found.dedup();
    let replacement = |name: &str| KEYS.iter().find(|(known, _)| *known == name);
    found.iter().find_map(|name| replacement(name))?;
    let lines = found.iter().map(|name| {
        let ours = replacement(name).map_or(NONE, |(_, ours)| ours);
        format!("\n  {}: {ours}", name.escape_debug())
    });
    Some(format!("{ADVICE}{}", lines.collect::<String>()))
}

/// The members of a block. In JSON, a block can be a list of objects.
fn inside(node: &Node) -> Vec<&Member> {
    match node {
        Node::Object(members) => members.iter().collect(),
        Node::List(items) => items.iter().flat_map(inside).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::advice;

    #[test]
    fn settings_of_vault_are_named_without_their_values() {
        let hcl = "ui = true\nlistener \"tcp\" {\n address = \"canary\"\n purpose = \"a\"\n}\n";
        let json = r#"{"ui": true, "listener": [{"tcp": {"address": "canary", "purpose": "a"}}]}"#;
        for text in [hcl, json] {
            let advice = advice(text).unwrap();
            assert!(advice.contains("\n  listener.address: api.listen\n"));
            assert!(advice.contains("\n  listener.purpose: no equivalent\n"));
            assert!(!advice.contains("canary"));
        }
        assert_eq!(advice("[node]\nid = 1\n"), None);
        assert_eq!(advice("id = 1\n"), None);
    }
}
