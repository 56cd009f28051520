//! Tests of `sys/migration`: who may import, the ledger, and the work that waits until the end.

use holdfast_fixture::{
    MINUTE_MS, Read, TestCluster, Write, accounts, expect_denied, expect_not_found, expect_ok,
    expect_text, hours_pass, with_system,
};
use serde_json::{Value as Json, json};

const IMPORT: &str = "sys/migration/import";

fn mount(path: &str, kind: &str, options: &Json) -> Json {
    let data = json!({
        "type": kind,
        "accessor": format!("{kind}_1"),
        "options": options,
        "settings": { "default_lease_ttl": 600 },
    });
    json!({ "mount": "sys/", "import": "mount", "key": path, "digest": "mount", "data": data })
}

/// A KV mount with another accessor than that of [`mount`].
fn another_mount(path: &str) -> Json {
    let mut item = mount(path, "kv", &json!({}));
    item["data"]["accessor"] = json!("kv_2");
    item["digest"] = json!("another");
    item
}

/// A write to a route.
fn item(mount: &str, key: &str, data: &Json) -> Json {
    let digest = data.to_string();
    json!({ "mount": mount, "key": key, "digest": digest, "mount_digest": "mount", "data": data })
}

fn secret(key: &str, value: u32) -> Json {
    item("old/", key, &json!({ "value": value }))
}

fn removal(key: &str) -> Json {
    json!({ "mount": "old/", "key": key, "remove": true })
}

fn body(items: &[Json], flag: &str) -> Json {
    let lines: Vec<String> = items.iter().map(Json::to_string).collect();
    json!({
        "source": "vault",
        "index": 7,
        "items": lines.join("\n"),
        "overwrite": flag == "overwrite",
        "dry_run": flag == "dry_run",
    })
}

fn lines(text: &Json) -> Vec<Json> {
    text.as_str().unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The outcomes, separated by spaces.
async fn import(cluster: &TestCluster, items: &[Json], flag: &str) -> String {
    let data = cluster.post_data(IMPORT, body(items, flag)).await;
    let verdicts = lines(&data["verdicts"]);
    verdicts.iter().map(|one| one["outcome"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn routes_need_sudo_in_the_root_namespace() {
    let cluster = TestCluster::open().await;
    let policy = r#"path "*" { capabilities = ["create", "read", "update"] }"#;
    let token = cluster.token_with(policy).await;
    cluster.post("sys/namespaces/team", json!({})).await;
    for (operation, path, body) in [
        (Read, "sys/migration", json!({})),
        (Read, "sys/migration/ledger", json!({})),
        (Write, IMPORT, body(&[], "")),
        (Write, "sys/migration/finish", json!({})),
    ] {
        expect_denied(cluster.node.call(&token, operation, path, body.clone()).await);
        let in_team = cluster.node.call_in("team", &cluster.root, operation, path, body).await;
        expect_text(in_team, "namespaces");
    }
    assert_eq!(cluster.data("sys/migration").await["state"], "none");
}

#[tokio::test]
async fn changes_in_this_cluster_are_conflicts() {
    let cluster = TestCluster::open().await;
    let mut first = vec![mount("old/", "kv", &json!({}))];
    first.extend(["a", "b", "c", "d"].map(|key| secret(key, 1)));
    let moved = "moved moved moved moved moved";
    let records = cluster.records();
    assert_eq!(import(&cluster, &first, "dry_run").await, moved);
    assert_eq!(cluster.records(), records);
    assert_eq!(import(&cluster, &first, "").await, moved);
    let unchanged = moved.replace("moved", "unchanged");
    assert_eq!(import(&cluster, &first, "").await, unchanged);

    for path in ["old/a", "old/c", "old/new"] {
        cluster.post(path, json!({ "value": 9 })).await;
    }
    expect_ok(cluster.delete("old/b").await);
    let next = [secret("a", 2), secret("b", 2), secret("new", 2), removal("c"), removal("d")];
    let outcomes = import(&cluster, &next, "").await;
    assert_eq!(outcomes, "conflict conflict conflict conflict removed");
    assert_eq!(cluster.data("old/a").await["value"], 9);
    expect_not_found(cluster.read("old/b").await);
    expect_not_found(cluster.read("old/d").await);
    let outcomes = import(&cluster, &next, "overwrite").await;
    assert_eq!(outcomes, "moved moved moved removed removed");
    assert_eq!(cluster.data("old/a").await["value"], 2);
    expect_not_found(cluster.read("old/c").await);
}

#[tokio::test]
async fn items_go_only_into_their_own_mount() {
    let cluster = TestCluster::open().await;
    cluster.post("kv/own", json!({ "value": 9 })).await;
    let kv = [mount("kv/", "kv", &json!({})), item("kv/", "a", &json!({ "value": 1 }))];
    assert_eq!(import(&cluster, &kv, "").await, "conflict blocked");
    expect_not_found(cluster.read("kv/a").await);

    let old = [mount("old/", "kv", &json!({})), secret("a", 1)];
    assert_eq!(import(&cluster, &old, "").await, "moved moved");
    expect_ok(cluster.delete("sys/mounts/old").await);
    assert_eq!(import(&cluster, &old[..1], "overwrite").await, "moved");
    let entries = lines(&cluster.data("sys/migration/ledger").await["entries"]);
    let entry = entries.iter().find(|entry| entry["key"] == "a").unwrap();
    assert_eq!(entry["digest"], "");
    assert_eq!(import(&cluster, &old, "").await, "unchanged moved");
}

#[tokio::test]
async fn refused_items_do_not_stop_the_others() {
    let cluster = TestCluster::open().await;
    let role = |name: &str, data: Json| item("auth/token/", &format!("roles/{name}"), &data);
    let mut items = Vec::new();
    for number in 0..3 {
        items.push(role(&format!("good-{number}"), json!({ "orphan": true })));
        items.push(role("unknown", json!({ "only_on_mondays": true })));
        items.push(role("wrong", json!({ "token_type": "odd" })));
    }
    let expected = ["moved invalid refused"; 3].join(" ");
    assert_eq!(import(&cluster, &items, "dry_run").await, expected);
    assert_eq!(import(&cluster, &items, "").await, expected);
    let listed = cluster.list("auth/token/roles").await;
    let keys = json!(["good-0", "good-1", "good-2"]);
    assert_eq!(expect_ok(listed).data.unwrap()["keys"], keys);
}

#[tokio::test]
async fn ledger_has_pages_and_belongs_to_one_source_until_the_end() {
    let cluster = TestCluster::open().await;
    import(&cluster, &[mount("old/", "kv", &json!({}))], "").await;
    let many: Vec<Json> = (0..1_000).map(|key| secret(&key.to_string(), 1)).collect();
    assert_eq!(import(&cluster, &many, "").await, ["moved"; 1_000].join(" "));
    let page = cluster.data("sys/migration/ledger").await;
    let after = json!({ "after": page["next"] });
    let last = cluster.node.call(&cluster.root, Read, "sys/migration/ledger", after);
    let last = expect_ok(last.await).data.unwrap();
    assert_eq!(lines(&page["entries"]).len() + lines(&last["entries"]).len(), 1_001);
    assert_eq!(last["next"], Json::Null);

    let other = json!({ "source": "other", "index": 9 });
    expect_text(cluster.write(IMPORT, other.clone()).await, "another cluster");
    let older = json!({ "source": "vault", "index": 6 });
    expect_text(cluster.write(IMPORT, older).await, "older");

    cluster.post("sys/migration/finish", json!({})).await;
    assert_eq!(cluster.data("sys/migration/ledger").await["entries"], "");
    expect_text(cluster.write(IMPORT, body(&[], "")).await, "--overwrite");
    cluster.post(IMPORT, other).await;
}

#[tokio::test]
async fn revocations_and_rotations_wait_until_the_end() {
    let system = "migrated";
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    let mounts = [
        mount("db/", "accounts", &json!({ "system": system })),
        mount("transit/", "transit", &json!({})),
    ];
    assert_eq!(import(&cluster, &mounts, "").await, "moved moved");
    let hourly = json!({ "auto_rotate_period": "1h" });
    cluster.post("transit/keys/key", hourly).await;
    expect_ok(cluster.read("db/creds/dev").await);
    let lease = expect_ok(cluster.read("db/creds/dev").await).lease.unwrap();
    let id = json!({ "lease_id": lease.lease_id });
    cluster.post("sys/leases/renew", id.clone()).await;
    assert_eq!(with_system(system, |system| system.extended), 1);

    let finish = "holdfast migrate finish";
    expect_text(cluster.write("sys/leases/revoke", id.clone()).await, finish);
    hours_pass(&cluster, MINUTE_MS).await;
    let waiting = cluster.post_data("sys/leases/lookup", id).await;
    assert_eq!(waiting["revoke_error"], "");
    expect_text(cluster.delete("sys/mounts/db").await, finish);
    hours_pass(&cluster, 300 * MINUTE_MS).await;
    assert_eq!(accounts(system), 2);
    assert_eq!(cluster.data("transit/keys/key").await["latest_version"], 1);

    cluster.post("sys/migration/finish", json!({})).await;
    cluster.other.lead().await;
    assert_eq!(accounts(system), 0);
    assert_eq!(cluster.data("transit/keys/key").await["latest_version"], 2);
}

#[tokio::test]
async fn overwriting_keeps_the_secrets_of_an_earlier_migration() {
    let cluster = TestCluster::open().await;
    let first = [mount("old/", "kv", &json!({})), secret("a", 1)];
    assert_eq!(import(&cluster, &first, "").await, "moved moved");
    cluster.post("sys/migration/finish", json!({})).await;
    let mut second = body(&[another_mount("old/")], "overwrite");
    second["source"] = json!("another");
    cluster.post(IMPORT, second).await;
    assert_eq!(cluster.data("sys/mounts/old").await["accessor"], "kv_2");
    assert_eq!(cluster.data("old/a").await["value"], 1);
}

#[tokio::test]
async fn mount_with_secrets_of_this_cluster_goes_only_with_overwrite() {
    let cluster = TestCluster::open().await;
    let gone =
        |path: &str| json!({ "mount": "sys/", "import": "mount", "key": path, "remove": true });
    let first = [mount("old/", "kv", &json!({})), secret("a", 1)];
    assert_eq!(import(&cluster, &first, "").await, "moved moved");
    cluster.post("old/own", json!({ "value": 9 })).await;
    let next = [another_mount("old/"), gone("old/")];
    assert_eq!(import(&cluster, &next, "").await, "conflict conflict");
    assert_eq!(cluster.data("old/own").await["value"], 9);
    assert_eq!(import(&cluster, &next[1..], "overwrite").await, "removed");

    // This one existed before the migration.
    cluster.post("kv/own", json!({ "value": 9 })).await;
    let taken = [another_mount("kv/")];
    assert_eq!(import(&cluster, &taken, "overwrite").await, "moved");
    assert_eq!(import(&cluster, &[gone("kv/")], "").await, "conflict");
    assert_eq!(cluster.data("kv/own").await["value"], 9);
}

#[tokio::test]
async fn namespace_with_a_mount_of_this_cluster_stays() {
    let cluster = TestCluster::open().await;
    let team = [item("sys/", "namespaces/team", &json!({}))];
    assert_eq!(import(&cluster, &team, "").await, "moved");
    cluster.post_in("team", "sys/mounts/own", json!({ "type": "kv" })).await;
    let gone = json!({ "mount": "sys/", "key": "namespaces/team", "remove": true });
    assert_eq!(import(&cluster, &[gone], "").await, "conflict");
}

#[tokio::test]
async fn auth_method_with_aliases_keeps_its_accessor() {
    let cluster = TestCluster::open().await;
    let accessor = cluster.data("sys/auth/token").await["accessor"].clone();
    let id = cluster.post_data("identity/entity", json!({})).await["id"].clone();
    let alias = json!({ "name": "ann", "canonical_id": id, "mount_accessor": accessor });
    cluster.post("identity/entity-alias", alias).await;
    let mut token = [mount("auth/token/", "token", &json!({}))];
    token[0]["data"]["accessor"] = json!("auth_token_1");
    for flag in ["", "overwrite"] {
        assert_eq!(import(&cluster, &token, flag).await, "refused");
    }
    assert_eq!(cluster.data("sys/auth/token").await["accessor"], accessor);
}

#[tokio::test]
async fn token_becomes_renewable_when_its_auth_method_moves_later() {
    let cluster = TestCluster::open().await;
    let (accessor, end_ms) = ("A".repeat(40), 4_000_000_000_000_u64);
    let login = json!({ "mount_path": "auth/people/", "mount_accessor": "auth_userpass_1", "issuer": { "alias": "bob" } });
    let data = json!({
        "token": "hvs.of-bob", "policies": ["default"], "meta": {}, "display_name": "bob",
        "path": "auth/people/login/bob", "role": "", "entity_id": "", "bound_cidrs": [],
        "created_ms": 1, "renewed_ms": 0, "expires_ms": end_ms, "valid_until_ms": end_ms,
        "ttl_s": 600, "explicit_max_ttl_s": 0, "period_s": 0, "num_uses": 0, "renewable": true, "login": login,
    });
    let mut token = [item("auth/token/", &accessor, &data)];
    token[0]["import"] = json!("token");
    let renewable = || async {
        let found = cluster.post("auth/token/lookup", json!({ "token": "hvs.of-bob" }));
        found.await.data.unwrap()["renewable"].clone()
    };
    assert_eq!(import(&cluster, &token, "").await, "moved");
    assert_eq!(import(&cluster, &token, "").await, "unchanged");
    assert_eq!(renewable().await, false);

    let mut method = [mount("auth/people/", "userpass", &json!({}))];
    method[0]["data"]["accessor"] = json!("auth_userpass_1");
    assert_eq!(import(&cluster, &method, "").await, "moved");
    assert_eq!(import(&cluster, &token, "").await, "moved");
    assert_eq!(import(&cluster, &token, "").await, "unchanged");
    assert_eq!(renewable().await, true);
}

#[tokio::test]
async fn moved_secrets_are_changes_of_this_cluster() {
    let cluster = TestCluster::open().await;
    let first = [mount("old/", "kv", &json!({})), secret("a", 1)];
    assert_eq!(import(&cluster, &first, "").await, "moved moved");
    let paths = json!({ "from": "old/a", "to": "old/b" });
    cluster.post("sys/kv/move", paths).await;
    for next in [secret("a", 2), secret("b", 2), another_mount("old/")] {
        assert_eq!(import(&cluster, &[next], "").await, "conflict");
    }
    assert_eq!(cluster.data("old/b").await["value"], 1);
}
