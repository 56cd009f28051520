//! `holdfast migrate` with the mounts of plugins in a real Vault.

use super::published::{
    KERBEROS, KV, LDAP, binds, kerberos_config, ldap_config, ldap_role, negotiate, start_realm,
};
use super::{assert_says, checksum, install, programs, text};
use crate::migrate::source::Move;
use holdfast_databases::Directory;
use holdfast_tests::{eventually, printed};
use serde_json::{Value as Json, json};
use std::fs;

const TRUST: &str = "--trust-auth-plugins";

/// Both servers have the files. Vault has the secrets plugins in its catalog, and `backend` as the auth plugin `door`.
async fn start(names: &[&str]) -> Option<Move> {
    let programs = programs()?;
    let files: Vec<_> = names.iter().map(|name| programs.join(name)).collect();
    let moving = Move::start_with(|cluster, config| {
        let files: Vec<_> = files.iter().map(AsRef::as_ref).zip(names.iter().copied()).collect();
        install(cluster, "system", &files);
        config["plugin_directory"] = json!(cluster.dir().join("plugins1"));
    })
    .await?;
    for (file, name) in files.iter().zip(names).filter(|(_, name)| **name != KERBEROS) {
        let mut body = json!({ "command": name, "sha256": checksum(file) });
        let mut id = format!("secret/{name}");
        if *name == "backend" {
            (id, body["args"]) = ("auth/door".to_owned(), json!(door_args(&moving)));
        }
        moving.write(&format!("sys/plugins/catalog/{id}"), body).await;
    }
    Some(moving)
}

fn door_args(m: &Move) -> [String; 2] {
    ["-auth".to_owned(), format!("-dir={}", m.cluster.dir().join("system").display())]
}

/// Runs the command that the report has for a mount, after filling in what it leaves open.
fn register_as_told(m: &Move, report: &Json, mount: &str, fill: impl Fn(&str) -> String) {
    let omitted = report["omitted"].as_array().expect("a list");
    let remark = omitted.iter().find(|remark| remark["what"] == mount);
    let why = text(&remark.unwrap_or_else(|| panic!("{report}"))["why"]);
    let line = why.split('`').nth(1).and_then(|line| line.strip_prefix("holdfast "));
    let done = m.cluster.cli(1).args(fill(line.expect(why)).split(' ')).output();
    let done = done.expect("holdfast runs");
    assert!(done.status.success(), "{why}: {}", printed(&done));
}

#[tokio::test]
async fn secrets_plugins_move_with_a_live_lease_and_wait_for_the_finish() {
    let Some(mut m) = start(&[KV, LDAP]).await else {
        return;
    };
    let directory = Directory::start().expect("slapd");
    m.write("sys/mounts/two", json!({ "type": KV })).await;
    m.write("sys/mounts/two/tune", json!({ "options": { "version": "2" } })).await;
    eventually("the upgrade", || async { m.old.get("two/config").await.status == 200 }).await;
    for (path, value) in [("a/b", "canary-1"), ("a/b", "canary-2"), ("gone", "canary")] {
        m.write(&format!("two/data/{path}"), json!({ "data": { "value": value } })).await;
    }
    m.write("sys/mounts/dir", json!({ "type": LDAP })).await;
    m.write("dir/config", ldap_config(&directory)).await;
    m.write("dir/role/web", ldap_role()).await;
    let issue = async || m.old.get("dir/creds/web").await.expect(200).body;
    let (kept, revoked) = (issue().await, issue().await);

    let report = m.migrate(&[], 4);
    for mount in ["two/", "dir/"] {
        register_as_told(&m, &report, mount, str::to_owned);
    }
    assert_eq!(m.migrate(&["--dry-run"], 0)["omitted"], json!([]));
    m.migrate(&[], 0);
    m.old.delete("two/metadata/gone").await.expect(204);
    m.write("two/data/a/b", json!({ "data": { "value": "canary-3" } })).await;
    m.write("sys/leases/revoke", json!({ "lease_id": revoked["lease_id"], "sync": true })).await;
    let role = json!({ "dn": "uid=alice,ou=people,dc=example", "username": "alice", "rotation_period": "1h" });
    m.write("dir/static-role/alice", role).await;
    m.migrate(&[], 0);
    assert_says(m.new.get("two/data/a/b").await, 400, "migrate finish");
    let paths = "two/data/a/b two/data/a/b?version=1 two/metadata/a/b two/metadata?list=true dir/role/web dir/static-role/alice";
    let mut expected = Vec::new();
    for path in paths.split(' ') {
        expected.push(m.old.data(path).await);
    }
    let alice = m.old.data("dir/static-cred/alice").await["password"].take();
    m.vault = None;
    assert_eq!(m.run(&["finish"], "").code, 0);

    for (path, expected) in paths.split(' ').zip(expected) {
        assert_eq!(m.new.data(path).await, expected, "{path}");
    }
    assert_eq!(m.new.data("dir/static-cred/alice").await["password"], alice);
    m.new.enable_auth("ldap").await;
    let lease = json!({ "lease_id": kept["lease_id"], "increment": 1200 });
    assert_eq!(m.new.write("sys/leases/renew", lease).await["lease_duration"], 1200);
    let works = async || {
        binds(&m.new, &directory, text(&kept["data"]["username"]), &kept["data"]["password"]).await
    };
    assert!(works().await);
    m.new.write("sys/leases/revoke", json!({ "lease_id": kept["lease_id"] })).await;
    assert!(!works().await);
    m.new.post("sys/leases/lookup", json!({ "lease_id": revoked["lease_id"] })).await.expect(400);
}

#[tokio::test]
async fn built_in_kerberos_method_of_vault_moves_to_its_plugin() {
    let Some(m) = start(&[KERBEROS]).await else {
        return;
    };
    let (directory, dir) = (Directory::start().expect("slapd"), m.cluster.dir());
    let (_kdc, keytab) = start_realm(dir).await;
    let headers = json!({ "passthrough_request_headers": ["Authorization"], "allowed_response_headers": ["www-authenticate"] });
    m.write("sys/auth/krb", json!({ "type": "kerberos", "config": headers })).await;
    for (path, body) in ["config", "config/ldap"].iter().zip(kerberos_config(&keytab, &directory)) {
        m.write(&format!("auth/krb/{path}"), body).await;
    }
    m.write("auth/krb/groups/Ops", json!({ "policies": "operators" })).await;
    let before = negotiate(dir, &m.address)["auth"].take();

    let report = m.migrate(&[], 4);
    assert!(report["omitted"].to_string().contains(KERBEROS), "{report}");
    let sha256 = checksum(&dir.join("plugins1").join(KERBEROS));
    register_as_told(&m, &report, "auth/krb/", |line| {
        line.replace("CHECKSUM", &sha256).replace("FILE", KERBEROS)
    });
    m.migrate(&[], 0);
    let after = negotiate(dir, &m.cluster.nodes[0].api);
    assert_eq!(after["auth"]["policies"], json!(["default", "operators"]), "{after}");
    assert_eq!(after["auth"]["entity_id"], before["entity_id"]);
}

#[tokio::test]
async fn auth_plugin_renews_the_tokens_of_vault_and_sees_each_run() {
    let Some(m) = start(&["backend"]).await else {
        return;
    };
    m.write("sys/auth/door", json!({ "type": "door" })).await;
    // Vault's own records would be decompressed.
    let value = "4\u{4}\"M\u{18}canary";
    for key in ["a/b", "a//é/"] {
        m.write("auth/door/kv/x", json!({ "key": key, "value": value })).await;
    }
    let auth = json!({
        "policies": ["readers"], "Renewable": true, "lease": 600_000_000_000_u64,
        "internal_data": { "renewals": "in Vault" }, "Alias": { "name": "ann" },
    });
    let login = m
        .old
        .with_token("")
        .write("auth/door/login", json!({ "response": { "Auth": auth } }))
        .await;
    let report = m.migrate(&[], 4);
    let args = door_args(&m).map(|arg| format!("--args={arg}")).join(" ");
    register_as_told(&m, &report, "auth/door/", |line| line.replace("--args=ARGUMENT", &args));

    // A mount of the same plugin has another ID for its keys.
    m.new.write("sys/auth/door", json!({ "type": "door" })).await;
    assert!(
        m.migrate(&["--overwrite"], 4)["omitted"]
            .to_string()
            .contains("another mount of the plugin")
    );
    m.new.delete("sys/auth/door").await.expect(204);
    m.new.write_policy("own", r#"path "a" { capabilities = ["read"] }"#).await;
    let refused = m.run(&[&m.snapshot()], &m.shares[..2].join("\n"));
    assert!(refused.code == 1 && refused.text.contains("own policies (own)"), "{}", refused.text);
    m.new.get("auth/door/echo").await.expect(404);
    for value in [r#"{"a":[{"Policies":["Own"]}],"b":"canary"}"#, "canary OWN"] {
        m.write("auth/door/kv/group", json!({ "value": value })).await;
        assert_eq!(m.migrate(&[TRUST], 4)["conflicts"][0]["what"], "sys/own (policies)");
    }
    m.write("auth/door/kv/group", json!({ "value": r#"{"user":"own"}"# })).await;
    assert_eq!(
        m.migrate(&[TRUST], 0)["notes"].to_string().matches("records of plugins").count(),
        0
    );
    assert_eq!(m.new.data("auth/door/kv/a/b").await["value"], value);
    assert_eq!(m.new.data("auth/door/kv/x?key=a//é/").await["value"], value);
    let first = m.new.data("auth/door/echo").await;
    assert_eq!(first["uuid"], m.old.data("auth/door/echo").await["uuid"]);
    let ann = m.new.with_token(text(&login["auth"]["client_token"]));
    ann.write("auth/token/renew-self", json!({})).await;
    let renewed = fs::read_to_string(m.cluster.dir().join("system/renewed")).unwrap();
    assert_eq!(renewed, "in Vault+[readers]");

    m.write("auth/door/kv/a/b", json!({ "value": "2" })).await;
    m.migrate(&[TRUST], 0);
    assert_ne!(m.new.data("auth/door/echo").await["pid"], first["pid"]);
    assert_eq!(m.new.data("auth/door/kv/a/b").await["value"], "2");

    // The record may restrict any of the mount's users.
    m.write("auth/door/kv/a/b", json!({ "value": "3" })).await;
    m.new.write("auth/door/kv/a/b", json!({ "value": "4" })).await;
    assert_eq!(m.migrate(&[TRUST], 4)["suspended"], json!(["auth/door/"]));
    m.new
        .with_token("")
        .post("auth/door/login", json!({ "response": { "Auth": auth } }))
        .await
        .expect(403);

    m.new.delete("sys/plugins/catalog/auth/door").await;
    m.migrate(&[TRUST, "--overwrite"], 0);
    m.new.get("sys/auth/door").await.expect(200);
}

#[tokio::test]
async fn run_names_what_clients_can_no_longer_reach() {
    let Some(m) = start(&["backend"]).await else {
        return;
    };
    let body = json!({ "command": "backend", "sha256": checksum(&programs().unwrap().join("backend")), "args": door_args(&m) });
    m.new.write("sys/plugins/catalog/auth/door", body).await;
    let methods = [("door", "kv/own", "value"), ("userpass", "users/own", "password")];
    for (kind, ..) in methods {
        m.write(&format!("sys/auth/{kind}"), json!({ "type": kind })).await;
    }
    m.migrate(&[], 0);
    for (kind, path, field) in methods {
        m.new.write(&format!("auth/{kind}/{path}"), json!({ field: "canary" })).await;
        m.old.delete(&format!("sys/auth/{kind}")).await.expect(204);
    }
    m.write("sys/auth/door", json!({ "type": "door" })).await;
    m.write("auth/door/kv/o%CC%88", json!({ "value": "a" })).await;
    let report = m.migrate(&[], 4);
    assert!(text(&report["omitted"][0]["why"]).contains("NFC"), "{report}");
    assert_eq!(report["notes"].to_string().matches("in a deleted mount").count(), 2, "{report}");
    m.run(&["finish", "--force"], "");
    for (kind, path, _) in methods {
        m.new.get(&format!("auth/{kind}/{path}")).await.expect(404);
        let undelete = m
            .cluster
            .cli(1)
            .args(["auth", "undelete", kind, "--to", &format!("old-{kind}")])
            .output()
            .unwrap();
        assert!(undelete.status.success(), "{}", printed(&undelete));
        m.new.get(&format!("auth/old-{kind}/{path}")).await.expect(200);
    }
}
