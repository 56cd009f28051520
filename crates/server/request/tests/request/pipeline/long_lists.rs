//! Tests of lists and counts of more records than one scan or one read set holds.

use holdfast_access::{TokenRecord, tokens};
use holdfast_audit::Checkpoint;
use holdfast_barrier::{Name, Stored};
use holdfast_contract::{LastRead, Lockout, mounts};
use holdfast_doubles::https;
use holdfast_fixture::{MINUTE_MS, TestCluster, cluster_with_accounts};
use holdfast_types::{Class, MountId, NamespaceId};
use serde_json::{Value as Json, json};
use std::time::Duration;

const ROOT: NamespaceId = NamespaceId::ROOT;

/// Stores copies of a record, which is much faster than as many requests.
async fn plant(cluster: &TestCluster, below: &Name, count: usize, record: &impl Stored) {
    let barrier = cluster.node.0.barrier();
    for first in (0..count).step_by(2_000) {
        let mut txn = barrier.begin_local().unwrap();
        for number in first..count.min(first + 2_000) {
            txn.store(&below.clone().with(number.to_string()), record).unwrap();
        }
        barrier.commit(txn, Duration::from_secs(60)).await.unwrap();
    }
}

fn mount_id(cluster: &TestCluster, path: &str) -> MountId {
    let mut txn = cluster.node.0.barrier().begin_local().unwrap();
    mounts::at(&mut txn, ROOT, path).unwrap().unwrap().id
}

async fn incident(cluster: &TestCluster, route: &str, body: Json) -> Json {
    cluster.post_data(&format!("sys/incident/{route}"), body).await.into()
}

fn length(list: &Json) -> usize {
    list.as_array().unwrap().len()
}

#[tokio::test]
async fn incident_covers_all_mounts() {
    let cluster = TestCluster::open().await;
    let paths: Vec<String> = (0..2_100).map(|number| format!("m{number}/data/a")).collect();
    for (number, path) in paths.iter().enumerate() {
        cluster.mount(&format!("m{number}"), "2").await;
        cluster.post(path, json!({ "data": { "k": 1 } })).await;
    }
    let token = cluster.token_with("path \"m*\" { policy = \"read\" }").await;
    let plan = incident(&cluster, "stored", json!({ "token": token })).await;
    assert_eq!((length(&plan["secrets"]), &plan["complete"]), (2_100, &json!(true)));

    let open = "sys/incident/open/x";
    cluster.post(open, json!({ "by_hand": paths, "secrets": ["m0/data/b"] })).await;
    cluster.post(open, json!({ "contained": true })).await;
    assert_eq!(cluster.data(open).await["complete"], false);
}

#[tokio::test]
async fn all_tokens_are_searched_and_counted() {
    const OTHERS: usize = 11_000;
    let cluster = TestCluster::with_methods(&["approle"]).await;
    let log_in = async |role: &str| {
        let body =
            json!({ "role_id": role, "bind_secret_id": false, "token_bound_cidrs": "0.0.0.0/0" });
        cluster.post(&format!("auth/approle/role/{role}"), body).await;
        cluster.node.post_auth("", "auth/approle/login", json!({ "role_id": role })).await
    };
    let other = log_in("other").await.client_token;
    let mut txn = cluster.node.0.barrier().begin_local().unwrap();
    let all = Name::new(ROOT, Class::Token);
    let name = all.clone().with(tokens::key(&txn, &other));
    plant(&cluster, &all, OTHERS, &*txn.load::<TokenRecord>(&name).unwrap().unwrap()).await;
    let mut entity = String::new();
    for _ in 0..60 {
        entity = log_in("leaked").await.entity_id;
    }

    let quota = "sys/quotas/lease-count/q";
    cluster.post(quota, json!({ "path": "auth/approle", "role": "other", "max_leases": 1 })).await;
    let plan = incident(&cluster, "reach", json!({ "entity": entity })).await;
    let found = json!([
        cluster.data(quota).await["counter"],
        length(&plan["tokens"]),
        plan["complete"],
        cluster.data("sys/access/sys/seal").await["tokens_complete"],
    ]);
    assert_eq!(found, json!([OTHERS + 1, 60, true, true]));
}

#[tokio::test]
async fn expired_children_do_not_make_a_plan_look_complete() {
    let cluster = TestCluster::open().await;
    let parent = cluster.token_with("path \"auth/token/create\" { policy = \"write\" }").await;
    for number in 0..700 {
        let ttl = if number < 100 { "10h" } else { "1m" };
        cluster.node.post(&parent, "auth/token/create", json!({ "ttl": ttl })).await;
    }
    cluster.set_time_ms(5 * MINUTE_MS).await;
    let plan = incident(&cluster, "reach", json!({ "token": parent })).await;
    assert_eq!(plan["complete"], length(&plan["tokens"]) == 101);
}

#[tokio::test]
async fn return_to_an_old_value_is_no_rotation() {
    let cluster = TestCluster::with_kv2("v").await;
    cluster.post("v/config", json!({ "max_versions": 200 })).await;
    let put = async |path: &str, value: usize| {
        cluster.post(path, json!({ "data": { "k": value } })).await
    };
    for (path, versions) in [("v/data/a", 30), ("v/data/b", 110)] {
        for value in 0..versions {
            put(path, value).await;
        }
    }
    let open = "sys/incident/open/x";
    cluster.post(open, json!({ "by_hand": ["v/data/a", "v/data/b"] })).await;
    cluster.post(open, json!({ "contained": true })).await;
    cluster.set_time_ms(MINUTE_MS).await;
    put("v/data/a", 0).await;
    put("v/data/b", 0).await;
    let left = &cluster.data(open).await["by_hand"];
    assert_eq!([&left[0]["state"], &left[1]["state"]], ["pending", "unknown"]);
}

#[tokio::test]
async fn all_locked_users_are_listed() {
    let cluster = TestCluster::with_methods(&["userpass"]).await;
    let locked = Lockout::names(ROOT, mount_id(&cluster, "auth/userpass"));
    plant(&cluster, &locked, 4_500, &Lockout { until_ms: u64::MAX }).await;
    plant(&cluster, &locked, 100, &Lockout { until_ms: 0 }).await;
    assert_eq!(cluster.data("sys/locked-users").await["total"], 4_400);
}

#[tokio::test]
async fn all_audit_checkpoints_are_listed() {
    let cluster = TestCluster::open().await;
    let one = json!({ "device": "a", "node": 1, "seq": 1, "hash": "", "key": "", "time_ms": 0 });
    let one: Checkpoint = serde_json::from_value(one).unwrap();
    let device = Name::new(ROOT, Class::Config).with_all(["audit-checkpoint", "a"]);
    plant(&cluster, &device, 1_100, &one).await;
    assert_eq!(length(&cluster.data("sys/audit-checkpoints").await["checkpoints"]), 1_100);
}

#[tokio::test]
async fn all_rotations_and_their_consumers_are_listed() {
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    cluster.mount("app", "2").await;
    cluster.post("app/data/a", json!({ "data": { "password": "a" } })).await;
    let hook = https::serve(|_, _| (200, json!({}))).await;
    let rule =
        json!({ "webhook_url": hook.url, "webhook_ca": hook.ca_pem, "rotation_period": "10h" });
    cluster.post("app/rotation/a", rule).await;
    cluster.post("app/rotate/a", json!({})).await;
    let engine = Name::new(ROOT, Class::Engine).with(mount_id(&cluster, "app").to_string());
    let reads = engine.with_all(["rotation-read", "a"]);
    plant(&cluster, &reads, 500, &LastRead { at_ms: 1 }).await;
    plant(&cluster, &reads, 20, &LastRead { at_ms: u64::MAX }).await;
    cluster.enable_engine("transit").await;
    for number in 0..1_050 {
        cluster
            .post(&format!("transit/keys/{number}"), json!({ "auto_rotate_period": "24h" }))
            .await;
    }
    let all = &cluster.data("sys/rotations").await["rotations"];
    assert_eq!((length(all), length(&all[0]["not_fetched_by"])), (1_051, 480));
}

#[tokio::test]
async fn new_quota_counts_all_leases() {
    const LEASES: usize = 9_000;
    let cluster = cluster_with_accounts("long-lists").await;
    let leases = Name::new(ROOT, Class::Lease).with(mount_id(&cluster, "db").to_string());
    // Counting reads only names.
    plant(&cluster, &leases.with_all(["creds", "dev"]), LEASES, &LastRead { at_ms: 0 }).await;
    for (name, path) in ["", "db", "db/creds/dev"].into_iter().enumerate() {
        let quota = format!("sys/quotas/lease-count/{name}");
        cluster.post(&quota, json!({ "path": path, "max_leases": 1 })).await;
        assert_eq!(cluster.data(&quota).await["counter"], LEASES, "{path}");
    }
}

#[tokio::test]
async fn anomalies_and_incidents_cover_all_namespaces() {
    let cluster = TestCluster::open().await;
    cluster.post("sys/unusual-access/config", json!({ "learning_time": 0 })).await;
    for number in 0..1_500 {
        cluster.post(&format!("sys/namespaces/n{number}"), json!({})).await;
    }
    let policy = r#"path "n*" { capabilities = ["read", "delete", "sudo"] }
path "sys/unusual-access*" { capabilities = ["read", "delete", "sudo"] }
path "n7*" { capabilities = ["deny"] }"#;
    let token = cluster.token_with(policy).await;
    for number in 100..130 {
        cluster.post(&format!("n{number}/sys/mounts/kv"), json!({ "type": "kv" })).await;
        let path = format!("n{number}/kv/a");
        cluster.post(&path, json!({ "k": 1 })).await;
        for reader in [&cluster.root, &token] {
            cluster.node.data(reader, &path).await;
            cluster.node.0.compare_accesses().await.unwrap();
        }
    }
    let found = cluster.node.data(&token, "sys/unusual-access").await;
    let plan = incident(&cluster, "stored", json!({ "token": token })).await;
    assert_eq!((length(&found["findings"]), length(&plan["secrets"])), (30, 30));
    assert!(found["complete"] == true && plan["complete"] == true);
    let last = found["findings"][29]["id"].as_str().unwrap();
    cluster.node.delete(&token, &format!("sys/unusual-access/{last}")).await.unwrap();
}

#[tokio::test]
async fn omitted_key_versions_and_details_cause_a_warning() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    cluster.post("transit/keys/a", json!({ "exportable": true })).await;
    // A rotation reads the versions that it shows.
    for version in 2..=1_001 {
        cluster.post("transit/keys/a/rotate", json!({})).await;
        cluster.post("transit/keys/a/config", json!({ "min_decryption_version": version })).await;
    }
    for first in [2, 1] {
        cluster.post("transit/keys/a/config", json!({ "min_decryption_version": first })).await;
        for path in ["transit/keys/a", "transit/export/encryption-key/a"] {
            assert_eq!(cluster.read(path).await.unwrap().warnings.len(), 2 - first, "{path}");
        }
    }
    for _ in 0..501 {
        cluster.post("identity/entity", json!({})).await;
    }
    let list = cluster.list("identity/entity/id").await.unwrap();
    assert!(list.warnings.concat().contains("key_info"));
}
