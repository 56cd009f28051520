//! Tests of configuration keys from the environment.

use super::Environment;
use crate::config::{Config, ConfigError, Level, LogFormat, TlsChoice};
use std::path::{Path, PathBuf};

const FILE: &str = r#"
    [node]
    id = 1
    data_dir = "data"
    [cluster]
    name = "c1"
    members = [{ id = 1, peer_addr = "127.0.0.1:8301", api_addr = "http://127.0.0.1:8200" }]
    [peer]
    ca_file = "ca.pem"
    cert_file = "node.pem"
    key_file = "node.key"
    [api]
    listen = "127.0.0.1:8200"
    tls = "off"
"#;

fn load(file: &str, variables: &[(&str, &str)]) -> Result<Config, String> {
    let owned = |(name, text): &(&str, &str)| ((*name).to_owned(), (*text).to_owned());
    let environment = Environment::new(variables.iter().map(owned));
    let in_file = |message| ConfigError::Syntax { path: PathBuf::from("file"), message };
    let config = environment.parse(file, in_file).map_err(|error| error.to_string())?;
    let checked = config.check().map_err(|error| environment.attribute(error));
    checked.map_err(|error| error.to_string())?;
    match config.ignored_variables.first() {
        Some(advice) => Err(advice.clone()),
        None => Ok(config),
    }
}

#[test]
fn variable_that_sets_no_key_does_not_stop_a_node() {
    let variable = ("HOLDFAST_API_ADDR".to_owned(), "canary".to_owned());
    let environment = Environment::new([variable].into_iter());
    let config = environment.parse(FILE, |why| panic!("{why}")).unwrap();
    assert!(config.ignored_variables[0].contains("HOLDFAST_API_ADDR"));
}

#[test]
fn variables_override_keys_of_every_type() {
    let variables = [
        ("HOLDFAST_NODE_DATA_DIR", "/srv/data\n"),
        ("HOLDFAST_CLUSTER_NAME", "123"),
        ("HOLDFAST_LOG_LEVEL", "DEBUG"),
        ("HOLDFAST_CLUSTER_UNSEAL_FROM_PEERS", "true"),
        ("HOLDFAST_CLUSTER_MEMBERS_FILE", "members.toml"),
        ("HOLDFAST_API_LISTEN", "[::]:9200"),
        ("HOLDFAST_API_TLS_CERT_FILE", "api.pem"),
        ("HOLDFAST_API_TLS_KEY_FILE", "api.key"),
        ("HOLDFAST_TELEMETRY_TRACE_SHARE", "0.5"),
        ("HOLDFAST_NAMESPACES_MAX_PER_TREE", "7"),
        ("HOLDFAST_OUTBOUND_DENY", "10.0.0.0/8, fd00::/8"),
        ("HOLDFAST_AUDIT_ALLOWED_DIRECTORIES", r#"["/a,b"]"#),
    ];
    let config = load(FILE, &variables).unwrap();
    assert_eq!(config.node.data_dir, Path::new("/srv/data"));
    assert_eq!(config.cluster.name, "123");
    assert_eq!(config.log.level, Level::Debug);
    assert!(config.cluster.unseal_from_peers && config.cluster.members_file.is_some());
    assert!(config.api.listen.is_ipv6());
    assert!(
        matches!(&config.api.tls, TlsChoice::Files(files) if files.key_file.ends_with("api.key"))
    );
    assert!(config.telemetry.trace_share < 0.6 && config.telemetry.probe);
    assert_eq!(config.namespaces.max_per_tree, 7);
    assert_eq!(config.outbound.deny.len(), 2);
    assert_eq!(config.audit.allowed_directories, [PathBuf::from("/a,b")]);
}

#[test]
fn required_keys_and_tables_can_come_from_variables() {
    let members =
        r#"[{"id": 2, "peer_addr": "127.0.0.1:1", "api_addr": "http://a", "zone": null}]"#;
    let file = FILE.replace("data_dir = \"data\"", "");
    for seal in [
        r#"[{"type": "key-file", "name": "a", "path": "k"}]"#,
        r#"[{ type = "key-file", name = "a", path = "k" }]"#,
    ] {
        let variables = [
            ("HOLDFAST_NODE_ID", "2"),
            ("HOLDFAST_NODE_DATA_DIR", "d"),
            ("HOLDFAST_CLUSTER_MEMBERS", members),
            ("HOLDFAST_SEAL", seal),
        ];
        let config = load(&file, &variables).unwrap();
        assert_eq!((config.node.id, config.seals[0].name()), (2, "a"));
    }
}

#[test]
fn variables_of_vault_apply_unless_ours_are_set() {
    let of_vault = [("VAULT_LOG_LEVEL", "Warning"), ("VAULT_LOG_FORMAT", "json")];
    let log = load(FILE, &of_vault).unwrap().log;
    assert_eq!((log.level, log.format), (Level::Warn, LogFormat::Json));
    let own = [("HOLDFAST_LOG_LEVEL", ""), ("HOLDFAST_LOG_FORMAT", "standard")];
    let log = load(FILE, &[of_vault, own].concat()).unwrap().log;
    assert_eq!((log.level, log.format), (Level::Warn, LogFormat::Text));
}

#[test]
fn variables_of_commands_kubernetes_and_seals_are_not_keys() {
    let seal = "[[seal]]\ntype = \"transit\"\nname = \"a\"\naddress = \"https://hub\"\n\
        key_name = \"k\"\ntoken_env = \"HOLDFAST_SEAL_TOKEN\"";
    let file = format!("{FILE}\n{seal}");
    let mut variables = Vec::new();
    for name in ["ADDR", "NAMESPACE", "TOKEN", "LOG_FILE", "NODE", "SEAL_TOKEN"] {
        variables.push((format!("HOLDFAST_{name}"), "a"));
    }
    for service in ["", "_API", "_API_TLS", "_PEER", "_WEBHOOK", "_NODE_0", "_SEAL"] {
        for (name, text) in [
            ("SERVICE_HOST", "10.0.0.1"),
            ("SERVICE_PORT", "8200"),
            ("SERVICE_PORT_HTTPS_INTERNAL", "8200"),
            ("PORT", "tcp://10.0.0.1:8200"),
            ("PORT_8200_TCP", "tcp://10.0.0.1:8200"),
            ("PORT_8200_TCP_PORT", "8200"),
            ("PORT_8201_UDP_ADDR", "10.0.0.1"),
            ("PORT_8201_UDP_PROTO", "udp"),
        ] {
            variables.push((format!("HOLDFAST{service}_{name}"), text));
        }
    }
    let variables: Vec<(&str, &str)> =
        variables.iter().map(|(name, text)| (name.as_str(), *text)).collect();
    let expected = Config::parse(&file).unwrap().to_toml();
    assert_eq!(load(&file, &variables).unwrap().to_toml(), expected);
}

#[test]
fn errors_name_the_variable_and_not_its_value() {
    for (name, text, expected) in [
        ("HOLDFAST_LOG_LEVLE", "canary", "one of LEVEL, FORMAT"),
        ("HOLDFAST_API_PORT", "canary", "LISTEN"),
        ("HOLDFAST_SEAL_TOKEN", "canary", "HOLDFAST_SEAL takes"),
        ("VAULT_LOG_LEVEL", "canary", "one of error, warn"),
        ("HOLDFAST_NODE_ID", "canary", "an integer"),
        ("HOLDFAST_TELEMETRY_PROBE", "canary", "true or false"),
        ("HOLDFAST_API_LISTEN", "canary", "api.listen"),
        ("HOLDFAST_API_TLS", "canary", "api.tls"),
        ("HOLDFAST_API_TLS_CRET_FILE", "canary", "api.tls"),
        ("HOLDFAST_PEER_KEY_FILE", "-----BEGIN\ncanary", "one line"),
        ("HOLDFAST_OUTBOUND_DENY", r#"["a, expected canary"]"#, "outbound.deny"),
        ("HOLDFAST_CLUSTER_NAME", "canary!", "1 to 63 characters"),
        ("HOLDFAST_SEAL", "[{canary", "JSON or TOML"),
        ("HOLDFAST_SEAL", "canary", "for seal"),
        ("HOLDFAST_SEAL", r#"[{"type": "canary"}]"#, "`key-file`"),
        ("HOLDFAST_SEAL", r#"[{"type": "key-file", "canary": 1}]"#, "unknown key"),
        ("HOLDFAST_SEAL", r#"[{"type": "key-file", "path": "canary"}]"#, "`name`"),
    ] {
        let error = load(FILE, &[(name, text)]).unwrap_err();
        assert!(error.starts_with(&format!("{name}: ")), "{error}");
        assert!(error.contains(expected) && !error.contains("canary"), "{error}");
    }
}

#[test]
fn name_in_place_of_a_node_id_is_only_a_warning() {
    let name = ("HOLDFAST_NODE_ID".to_owned(), "node2".to_owned());
    let config = Environment::new([name].into_iter()).parse(FILE, |why| panic!("{why}")).unwrap();
    assert_eq!(config.node.id, 1);
    assert_eq!(config.ignored_variables.len(), 1);
}

#[test]
fn fault_of_the_file_keeps_its_line_beside_variables() {
    let file = FILE.replace("data_dir", "dta_dir");
    let error = load(&file, &[("HOLDFAST_NODE_ID", "1")]).unwrap_err();
    assert!(error.starts_with("file: ") && error.contains("line 4"), "{error}");
}
