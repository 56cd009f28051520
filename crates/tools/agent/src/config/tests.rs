//! Configurations from the documentation of Vault Agent and OpenBao Agent.

use super::*;
use std::os::unix::fs::PermissionsExt as _;

fn parse(text: &str) -> Result<Config, String> {
    Config::parse(text).map_err(|error| error.to_string())
}

const TYPICAL: &str = r#"
pid_file = "./pidfile"
vault {
  address = "https://vault:8200"
  retry { num_retries = 5 }
}
auto_auth {
  method "approle" {
    mount_path = "auth/approle"
    namespace = "team"
    config = {
      role_id_file_path = "roleid"
      secret_id_file_path = "secretid"
      remove_secret_id_file_after_reading = false
    }
  }
  sink "file" { config = { path = "/tmp/token" mode = 0600 } }
  sink { type = "file" wrap_ttl = "30m" config { path = "/tmp/wrapped" } }
}
cache { use_auto_auth_token = true }
listener "tcp" { address = "127.0.0.1:8100" tls_disable = true }
listener "unix" { address = "/run/agent.sock" socket_mode = "0660" tls_disable = true }
template_config { static_secret_render_interval = "10m" exit_on_retry_failure = true }
template {
  contents = <<-EOT
    {{ with secret "secret/data/app" }}{{ .Data.data.user }}{{ end }}
    EOT
  destination = "/etc/app.conf"
  perms = "0640"
  exec { command = ["systemctl", "reload", "app"] timeout = "5s" }
}
template { source = "a.ctmpl" destination = "b" command = "touch x" left_delimiter = "<<" right_delimiter = ">>" }
"#;

#[test]
fn typical_configuration_is_read() {
    let config = parse(TYPICAL).unwrap();
    assert_eq!(config.server.addresses, ["https://vault:8200"]);
    let auth = config.auto_auth.unwrap();
    assert_eq!((auth.mount.as_str(), auth.namespace.as_str()), ("auth/approle", "team"));
    assert!(matches!(auth.method, Method::AppRole { removes: false, .. }));
    assert_eq!(
        (auth.sinks[0].mode, auth.sinks[1].wrap_ttl),
        (Some(0o600), Some(Duration::from_mins(30)))
    );
    assert_eq!((config.token_use, config.retries), (TokenUse::Missing, Some(5)));
    assert_eq!(config.interval, Duration::from_mins(10));
    assert_eq!(config.listeners.len(), 2);
    let [one, two] = config.templates.as_slice() else { panic!("two templates") };
    assert!(one.source.source.text.starts_with(b"{{ with secret"));
    assert_eq!(one.command.as_ref().unwrap().len(), 3);
    assert_eq!((one.mode, one.command_time), (Some(0o640), Duration::from_secs(5)));
    assert_eq!(two.command.as_ref().unwrap()[0], "sh");
}

#[test]
fn configuration_of_vaults_injector_is_read() {
    let json = r#"{
      "auto_auth": {
        "method": { "type": "kubernetes", "mount_path": "auth/kubernetes", "namespace": "", "config": { "role": "app", "token_path": "/t" } },
        "sink": [{ "type": "file", "config": { "path": "/vault/.vault-token" } }] },
      "exit_after_auth": false, "pid_file": "/vault/.pid", "telemetry": null,
      "vault": { "address": "https://vault:8200", "ca_cert": "/ca", "tls_server_name": "vault.test", "namespace": "team" },
      "template": [{ "destination": "/vault/secrets/a", "contents": "x", "left_delimiter": "{{", "right_delimiter": "}}", "error_on_missing_key": true }],
      "template_config": { "exit_on_retry_failure": true, "max_connections_per_host": 10, "lease_renewal_threshold": 0.75 },
      "listener": [{ "type": "tcp", "address": "127.0.0.1:8200", "tls_disable": true, "agent_api": { "enable_quit": true } }],
      "cache": { "use_auto_auth_token": "true", "persist": { "type": "kubernetes", "path": "/vault/agent-cache" } },
      "disable_idle_connections": ["auto-auth"]
    }"#;
    let config = parse(json).unwrap();
    let server = &config.server;
    assert_eq!(server.name.as_deref(), Some("vault.test"));
    assert_eq!(server.namespace.as_deref(), Some("team"));
    assert_eq!((config.retries, config.threshold), (Some(12), Some(0.75)));
}

#[test]
fn sinks_and_waits_are_read() {
    let config = parse(
        r#"auto_auth {
          method "token_file" { config { token_file_path = "t" } }
          sink "file" { dh_type = "curve25519" dh_path = "k" derive_key = true aad = "a" config { path = "p" owner = 7 group = 8 } }
        }
        template { contents = "a" destination = "a" wait { min = "2s" } function_denylist = ["env", "sprig_*"] }
        template { contents = "a" destination = "b" wait = "1s:3s" }"#,
    ).unwrap();
    let waits = config.templates.iter().map(|one| (one.wait.min.as_secs(), one.wait.max.as_secs()));
    assert_eq!(waits.collect::<Vec<_>>(), [(2, 8), (1, 3)]);
    assert_eq!(config.templates[0].source.source.denied, ["env", "sprig_*"]);
    let sink = &config.auto_auth.unwrap().sinks[0];
    assert_eq!((sink.owner.user, sink.owner.group), (Some(7), Some(8)));
    assert!(sink.encryption.as_ref().unwrap().derives_key);
}

#[test]
fn files_are_joined_and_errors_name_their_file() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    write(
        "a.hcl",
        "exit_after_auth = true\npid_file = \"a\"\ntemplate { contents = \"a\" destination = \"a\" }",
    );
    write(
        "b.json",
        r#"{ "exit_after_auth": false, "pid_file": "b", "template": { "contents": "b", "destination": "b" } }"#,
    );
    write("notes.txt", "not a configuration");
    let paths = [dir.path().to_owned(), dir.path().join("more")];
    let config = Config::load(&paths[..1]).unwrap();
    assert!(config.exits_after_auth && config.templates.len() == 2);
    assert_eq!(config.pid_file, Some("b".into()));
    assert!(config.warnings[0].contains("a.hcl: line 2: pid_file is replaced by"));
    write("more", "vault {\n adress = 1\n}");
    let error = Config::load(&paths).err().unwrap().to_string();
    assert!(error.contains("more: line 2: vault.adress"), "{error}");
}

#[test]
fn credential_that_all_users_can_read_is_reported() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().display();
    let text = format!(
        r#"auto_auth {{ method "approle" {{ config {{ role_id_file_path = "r" secret_id_file_path = "{path}" }} }} }}"#
    );
    let config = parse(&text).unwrap();
    for (mode, is_reported) in [(0o644, true), (0o640, false), (0o600, false)] {
        let mode = std::fs::Permissions::from_mode(mode);
        std::fs::set_permissions(file.path(), mode).unwrap();
        assert_eq!(config.exposed_credential().is_some(), is_reported);
    }
}

#[test]
fn listener_restrictions_are_enforced_or_refused() {
    let files = r#"tls_cert_file = "c" tls_key_file = "k""#;
    let with = |keys: &str| parse(&format!(r#"listener "tcp" {{ {files} {keys} }}"#));
    let keys = r#"tls_max_version = "tls12" redact_version = true cluster_address = "a"
      tls_cipher_suites = "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_RSA_WITH_RC4_128_SHA""#;
    let config = with(keys).unwrap();
    assert_eq!(config.warnings.len(), 3);
    let address = &config.listeners[0].address;
    assert!(matches!(address, Address::Tcp { tls: Some(tls), .. } if tls.cipher_suites.len() == 1));
    for keys in [
        r#"tls_max_version = "tls11""#,
        r#"tls_require_and_verify_client_cert = true tls_client_ca_file = "a" tls_disable = true"#,
        r#"custom_response_headers { "ok" = { "A" = ["b"] } }"#,
    ] {
        let error = with(keys).err().unwrap();
        assert!(error.contains(keys.split(' ').next().unwrap()), "{error}");
    }
}

#[test]
fn example_has_no_errors() {
    let config = parse(include_str!("../../../../../cluster-config/agent/agent.hcl")).unwrap();
    assert!(config.warnings.is_empty(), "{:?}", config.warnings);
    assert_eq!(config.server.addresses.len(), 2);
    let login = config.auto_auth.unwrap().method;
    let survives_restart = matches!(login, Method::AppRole { removes: false, .. });
    assert!(survives_restart);
    let certificate = &config.envoy.unwrap().certificates[0];
    assert_eq!(certificate.trust_domain, "spiffe://example.com");
}

#[test]
fn json_and_variables_are_read() {
    let json = r#"{
      "auto_auth": { "method": [{ "type": "kubernetes", "config": { "role": "app" } }],
        "sinks": [{ "sink": { "type": "file", "config": { "path": "a" } } }, { "sink": { "type": "file", "config": { "path": "b" } } }] },
      "env_template": [{ "USER_NAME": { "contents": "x" } }, { "PASSWORD": { "source": "y" } }],
      "exec": { "command": ["./app"], "restart_stop_signal": "SIGINT" }
    }"#;
    let config = parse(json).unwrap();
    assert_eq!(config.auto_auth.unwrap().sinks.len(), 2);
    let names: Vec<&str> =
        config.env_templates.iter().map(|template| template.variable.as_str()).collect();
    assert_eq!(names, ["USER_NAME", "PASSWORD"]);
    assert!(config.exec.unwrap().restarts);
}

#[test]
fn unknown_and_unsupported_settings_are_reported() {
    let auth = r#"auto_auth { method "token_file" { config { token_file_path = "t" } } "#;
    for (text, expected) in [
        (
            "listener \"tcp\" { addres = \"x\" tls_disable = true }".to_owned(),
            "listener.addres: is not a known setting",
        ),
        ("nonsense = 1\nlistener \"unix\" { address = \"x\" }".to_owned(), "line 1: nonsense"),
        (
            format!(
                "{auth} sink \"file\" {{ dh_type = \"curve25519\" config {{ path = \"a\" }} }} }}"
            ),
            "and dh_path",
        ),
        (
            "auto_auth { method \"oci\" { config { role = \"a\" } } }".to_owned(),
            "the method must be",
        ),
        (
            "auto_auth { method \"approle\" { config { } } }".to_owned(),
            "role_id_file_path is missing",
        ),
        (
            "template { contents = \"a\" source = \"b\" destination = \"c\" }".to_owned(),
            "either source or contents",
        ),
        ("template { contents = \"a\" destination = \"c\" perms = \"999\" }".to_owned(), "octal"),
        ("env_template \"A\" { contents = \"a\" }".to_owned(), "needs an exec block"),
        (
            "api_proxy { use_auto_auth_token = true } listener \"unix\" { address = \"x\" }"
                .to_owned(),
            "needs auto_auth",
        ),
        (
            "envoy { address = \"/a\" certificate \"app\" { role = \"a\" } }".to_owned(),
            "needs a SPIFFE ID",
        ),
        (
            "envoy { address = \"10.0.0.1:1\" certificate \"spiffe://a/b\" { role = \"a\" } }"
                .to_owned(),
            "a local one",
        ),
        (String::new(), "nothing to do"),
        ("vault {".to_owned(), "line 1, column 8"),
    ] {
        let error = parse(&text).err().unwrap_or_default();
        assert!(error.contains(expected), "{text}: {error}");
    }
}
