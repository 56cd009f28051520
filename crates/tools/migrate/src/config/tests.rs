//! Translations of Vault's configuration files.

/// `---` separates files.
fn translate(text: &str) -> Result<super::Translated, crate::Error> {
    let files: Vec<_> = text.split("---").map(|text| ("file", text)).collect();
    super::translate(&files)
}

#[test]
fn merged_files_keep_schemes_host_names_and_the_public_listener() {
    let local = r#"api_addr = "https://v" listener "tcp" { tls_disable = 1 }"#;
    let named = r#"listener "tcp" { address = "v2:8300" }"#;
    for (later, expected, omitted) in [
        (r#"api_addr = """#, r#"api_addr = "https://v:443""#, 0),
        (r#"api_addr = "http://w""#, r#"api_addr = "http://w:80""#, 0),
        (named, r#"peer_addr = "v2:8301""#, 3),
        (named, "listen = \"0.0.0.0:8300\"\ntls.cert_file", 3),
        ("", "vault_metrics = true", 0),
    ] {
        let out = translate(&format!("{local}---{later}")).unwrap();
        assert!(out.toml.contains(expected), "{out:?}");
        assert_eq!(out.omitted.len(), omitted, "{out:?}");
    }
}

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
    assert_eq!(format!("{translated:?}"), format!("{:?}", translate(json).unwrap()));
    assert!(!format!("{translated:?}").contains("canary"));
    for line in [
        r#"listen = "0.0.0.0:8200""#,
        r#"x_forwarded_for_authorized_addrs = ["10.0.0.1","10.1.0.0/16"]"#,
        r#"level = "warn""#,
        r#"key_name = "unseal""#,
    ] {
        assert!(translated.toml.lines().any(|found| found == line), "{line}");
    }
    let omitted: Vec<&str> = translated.omitted.iter().map(|remark| remark.what.as_str()).collect();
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
    for (text, error) in [("listener \"tcp\" {", "line 1"), ("pid_file = \"a\"", "no listener")] {
        assert!(translate(text).unwrap_err().to_string().contains(error), "{text}");
    }
}

#[test]
fn directory_has_the_files_that_vault_reads() {
    let dir = tempfile::tempdir().unwrap();
    let all = ["a.json", "b.hcl", ".#b.hcl", "vault.env"].map(|name| dir.path().join(name));
    for file in &all {
        std::fs::write(file, "").unwrap();
    }
    assert_eq!(super::files(dir.path()).unwrap(), all[..2]);
}

#[test]
fn client_certificates_stay_required_with_or_without_a_ca_file() {
    for (ca, omitted) in [("tls_client_ca_file = \"a\"", 0), ("", 1)] {
        let hcl = format!("listener \"tcp\" {{ tls_require_and_verify_client_cert = 1 {ca} }}");
        let out = translate(&hcl).unwrap();
        assert!(out.toml.contains("require_and_verify_client_cert = true"));
        assert!(out.toml.contains(&ca.replace("tls_", "tls.")));
        assert_eq!(out.omitted.len(), omitted, "{out:?}");
    }
}
