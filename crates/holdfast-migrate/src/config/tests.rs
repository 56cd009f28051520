//! Translations of Vault's configuration files.

use super::translate;

#[test]
fn hcl_and_json_give_the_same_file_without_credentials() {
    let hcl = r#"
        log_level = "Warning"
        max_lease_ttl = "10h"
        storage "consul" { token = "canary" }
        listener "tcp" {
          address = ":8200"
          tls_disable = 1
          x_forwarded_for_authorized_addrs = "10.0.0.1, 10.1.0.0/16"
          proxy_protocol_behavior = "use_always"
        }
        seal "transit" {
          address = "https://user:canary@vault.example.com"
          key_name = "unseal"
          token = "canary"
        }
        telemetry { circonus_api_token = "canary" }"#;
    let json = r#"{
        "log_level": "Warning", "max_lease_ttl": "10h", "storage": {"consul": {"token": "canary"}},
        "listener": [{"tcp": {
          "address": ":8200", "tls_disable": true, "proxy_protocol_behavior": "use_always",
          "x_forwarded_for_authorized_addrs": ["10.0.0.1", "10.1.0.0/16"]
        }}],
        "seal": [{"transit": [{"address": "https://user:canary@vault.example.com", "key_name": "unseal", "token": "canary"}]}],
        "telemetry": {"circonus_api_token": "canary"}
    }"#;
    let translated = translate(hcl).unwrap();
    assert_eq!(
        format!("{translated:?}"),
        format!("{:?}", translate(json).unwrap())
    );
    assert!(!format!("{translated:?}").contains("canary"));
    for line in [
        r#"listen = "0.0.0.0:8200""#,
        r#"x_forwarded_for_authorized_addrs = ["10.0.0.1","10.1.0.0/16"]"#,
        r#"level = "warn""#,
        r#"key_name = "unseal""#,
    ] {
        assert!(translated.toml.lines().any(|found| found == line), "{line}");
    }
    let omitted: Vec<&str> = translated
        .omitted
        .iter()
        .map(|remark| remark.what.as_str())
        .collect();
    assert_eq!(
        omitted,
        [
            "listener.tls_disable",
            "listener.proxy_protocol_behavior",
            "seal.address",
            "storage \"consul\"",
            "telemetry.circonus_api_token",
            "max_lease_ttl",
        ]
    );
}

#[test]
fn lease_ttls_of_768_hours_need_no_translation() {
    let hcl = "storage \"raft\" {}\ndefault_lease_ttl = \"768h\"\nmax_lease_ttl = \"768h\"";
    assert!(translate(hcl).unwrap().omitted.is_empty());
}

#[test]
fn other_files_are_refused() {
    for (text, error) in [
        ("listener \"tcp\" {", "line 1"),
        ("pid_file = \"a\"", "no listener"),
    ] {
        assert!(
            translate(text).unwrap_err().to_string().contains(error),
            "{text}"
        );
    }
}
