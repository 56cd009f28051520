//! `holdfast apply` and `holdfast diff`: the configuration of a cluster as files.

use holdfast_tests::{Cluster, printed};
use serde_json::{Value as Json, json};
use std::path::Path;
use std::process::Output;

const MAIN: &str = r#"
    auth "approle" { max_lease_ttl = "24h" }
    auth "directory" { type = "ldap" }
    secrets "team/kv" { type = "kv-v2" }
    audit "file" { options = { file_path = "audit.log" } }
    complete = ["auth/approle/role", "sys/policies/acl"]

    path "auth/approle/role/web" {
      token_policies = ["web", "another"]
      token_ttl      = "20m"
    }
    path "auth/directory/config" {
      url      = "ldaps://ldap.example.com"
      userdn   = "dc=example"
      binddn   = "cn=admin"
      bindpass = { env = "LDAP_PASSWORD" }
    }
    path "sys/policies/password/long" {
      policy = <<EOF
length = 30
rule "charset" {
  charset = "abcdefghij"
}
EOF
    }"#;
const IDENTITY: &str = r"
path:
  identity/group/name/operators:
    policies: [web]
    member_entity_ids: [{ path: 'identity/entity/name/alice#id' }]
  identity/entity/name/alice:
    metadata: { env: prod }
    aliases: { approle: alice-role }
  sys/quotas/rate-limit/all: { rate: 10000, interval: 1s }
";

fn run(cluster: &Cluster, args: &[&str], dir: &Path) -> Output {
    cluster.cli(1).args(args).arg(dir).env("LDAP_PASSWORD", "canary").output().expect("holdfast")
}

/// Runs a command, checks its exit code and that it prints no secret, and returns what it prints.
fn text(cluster: &Cluster, args: &[&str], dir: &Path, code: i32) -> String {
    let done = run(cluster, args, dir);
    let text = printed(&done);
    assert_eq!(done.status.code(), Some(code), "{args:?}: {text}");
    assert!(!text.contains("canary"), "{text}");
    text
}

fn directory() -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    let write =
        |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("a file");
    std::fs::create_dir(dir.path().join("policies")).expect("a directory");
    write("main.hcl", MAIN);
    write("identity.yaml", IDENTITY);
    write("policies/web.hcl", "path \"secret/data/web\" { capabilities = [\"read\"] }\n");
    dir
}

#[tokio::test]
async fn configuration_is_applied_once_and_drift_reported() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let dir = directory();
    let at = dir.path();
    let shown = text(&cluster, &["diff"], at, 2);
    assert!(shown.contains("+ token_ttl      = \"20m\""), "{shown}");
    text(&cluster, &["apply"], at, 0);
    let shown = text(&cluster, &["diff"], at, 0);
    assert!(
        shown.contains("auth/directory/config bindpass") && shown.contains("No differences."),
        "{shown}"
    );
    let entity = root.get("identity/entity/name/alice").await.expect(200);
    let group = root.get("identity/group/name/operators").await.expect(200);
    assert_eq!(group.body["data"]["member_entity_ids"], json!([entity.body["data"]["id"]]));
    assert_eq!(entity.body["data"]["aliases"][0]["name"], json!("alice-role"));

    let role = json!({ "token_ttl": "1h" });
    root.post("auth/approle/role/web", role.clone()).await.expect(204);
    root.post("auth/approle/role/extra", role).await.expect(204);
    let shown = text(&cluster, &["diff"], at, 2);
    assert!(shown.contains("- token_ttl      = 3600") && !shown.contains("extra"), "{shown}");
    let done = run(&cluster, &["apply", "--prune", "--yes", "--json"], at);
    let done: Json = serde_json::from_slice(&done.stdout).expect("JSON");
    let expected =
        json!({ "auth/approle/role/web": "update", "auth/approle/role/extra": "delete" });
    assert_eq!(done["changes"], expected);
    root.get("auth/approle/role/extra").await.expect(404);
    text(&cluster, &["diff", "--prune"], at, 0);
    let shown = text(&cluster, &["apply", "--force"], at, 0);
    assert!(shown.contains("1/1 update auth/directory/config"), "{shown}");
}

#[tokio::test]
async fn exported_configuration_has_no_differences() {
    let cluster = Cluster::ready(1).await;
    let dir = directory();
    text(&cluster, &["apply"], dir.path(), 0);
    let exported = tempfile::tempdir().expect("a directory");
    let exported = exported.path();
    text(&cluster, &["apply", "--export"], exported, 0);
    text(&cluster, &["diff"], exported, 0);
    let other = Cluster::ready(1).await;
    text(&other, &["apply"], exported, 0);
    text(&other, &["diff"], exported, 0);
    let role = other.root(1).get("auth/approle/role/web").await.expect(200);
    assert_eq!(role.body["data"]["token_ttl"], json!(1200));
}

#[tokio::test]
async fn secrets_in_files_are_refused() {
    let cluster = Cluster::ready(1).await;
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("a.hcl");
    for (config, expected) in [
        ("bindpass = \"canary\"", "bindpass is secret"),
        ("bindpas = \"canary\"", "has no field bindpas"),
        ("bindpass = { env = \"NOT_SET\" }", "NOT_SET is not set"),
        ("bindpass = { path = \"secret/none#x\" }", "there is no secret/none#x"),
    ] {
        let config = format!("auth \"ldap\" {{}}\npath \"auth/ldap/config\" {{ {config} }}");
        std::fs::write(&file, config).expect("a file");
        let shown = text(&cluster, &["apply"], dir.path(), 1);
        assert!(shown.contains(expected) && shown.contains("a.hcl, line 2"), "{shown}");
    }
    let mounts = cluster.root(1).get("sys/auth").await.expect(200);
    assert!(mounts.body["data"]["ldap/"].is_null());
}

fn write(dir: &Path, name: &str, content: impl AsRef<[u8]>) {
    let file = dir.join(name);
    std::fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
    std::fs::write(file, content).expect("a file");
}

#[tokio::test]
async fn nothing_is_pruned_while_a_file_is_left_out() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let dir = tempfile::tempdir().expect("a directory");
    let at = dir.path();
    let role = "path \"auth/approle/role/web\" {\r\n  token_ttl = \"1h\"\r\n}\r\n";
    let utf16: Vec<u8> = role.encode_utf16().flat_map(u16::to_le_bytes).collect();
    write(at, "main.hcl", "auth \"approle\" {}\ncomplete = [\"auth/approle/role\"]");
    write(at, "team/WEB.HCL", utf16);
    write(at, "policies/team/web.HCL", "path \"a\" { policy = \"read\" }");
    write(at, "README.md", "# Roles");
    write(at, ".git/config", "[core]");
    let prune = ["apply", "--prune", "--yes"];
    text(&cluster, &prune, at, 0);
    root.get("auth/approle/role/web").await.expect(200);

    for name in ["team/WEB.HCL", "policies/team/web.HCL"] {
        std::fs::rename(at.join(name), at.join(format!("{name}.txt"))).expect("a file");
    }
    for (args, dir) in
        [(&prune[..], at), (&["diff"], at), (&["policy", "apply", "--prune"], &at.join("policies"))]
    {
        let shown = text(&cluster, args, dir, 4);
        assert!(shown.contains("web.HCL.txt") && !shown.contains("No differences"), "{shown}");
    }
    let excluding = [&prune[..], &["--exclude", "*.txt"]].concat();
    write(at, "team/web.hcl", "");
    assert!(text(&cluster, &excluding, at, 4).contains("web.hcl is empty"));
    root.get("auth/approle/role/web").await.expect(200);
    root.get("sys/policies/acl/web").await.expect(200);

    write(at, "team/web.hcl", "# No roles.");
    text(&cluster, &excluding, at, 0);
    root.get("auth/approle/role/web").await.expect(404);
}

#[tokio::test]
async fn yaml_values_get_the_types_of_their_fields() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let dir = tempfile::tempdir().expect("a directory");
    let config = "secrets:
  pki: { description: 1.10 }
---
path:
  pki/roles/shop:
    postal_code: 01067
    country: NO
    ou: [1e3, 1.10, 0x10, null, 2026-01-02, True]
    allow_any_name: yes
    server_flag: NO
    key_bits: 0x1000
    ttl: 3600
  identity/entity/name/007:
    metadata: { zip: 01067, version: 1.10, country: no }
";
    write(dir.path(), "a.YML", config);
    text(&cluster, &["apply"], dir.path(), 0);
    text(&cluster, &["diff"], dir.path(), 0);
    let role = root.get("pki/roles/shop").await.expect(200);
    let expected = json!({
        "postal_code": ["01067"], "country": ["NO"], "ou": ["1e3", "1.10", "0x10", "null", "2026-01-02", "True"],
        "allow_any_name": true, "server_flag": false, "key_bits": 4096, "ttl": 3600,
    });
    for (name, value) in expected.as_object().expect("an object") {
        assert_eq!(&role.body["data"][name], value, "{name}");
    }
    let entity = root.get("identity/entity/name/007").await.expect(200);
    assert_eq!(
        entity.body["data"]["metadata"],
        json!({ "zip": "01067", "version": "1.10", "country": "no" })
    );

    for (wrong, expected) in [
        ("country: null", "a.YML, line 7: country takes text"),
        ("contry: NO", "a.YML, line 7: pki/roles/shop has no field contry"),
        ("postal_code: 1", "a.YML: line 7: postal_code is given twice"),
    ] {
        write(dir.path(), "a.YML", config.replace("country: NO", wrong));
        let shown = text(&cluster, &["apply"], dir.path(), 1);
        assert!(shown.contains(expected), "{shown}");
    }
}
