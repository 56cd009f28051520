//! A restore rolls back secrets, but not what other systems have seen.

use super::mount::restore_mount;
use super::preview::preview;
use holdfast_fixture::snapshots::{Saved, send};
use holdfast_fixture::{
    MINUTE_MS, TestCluster, accounts, cluster_with_accounts, expect_ok, expect_text, mount_accounts,
};
use serde_json::{Value as Json, json};

async fn lead_at(cluster: &TestCluster, saved: &Saved, token: &str, minute: u64) {
    cluster.replica.set_time_ms(minute * MINUTE_MS);
    saved.node.post(token, "kv/clock", json!({ "minute": minute })).await;
    saved.node.lead_after_restore().await;
}

#[tokio::test(start_paused = true)]
async fn renewals_of_a_lease_and_of_its_token_outlive_a_restore() {
    let cluster = cluster_with_accounts("renewed").await;
    cluster.post("sys/namespaces/t", json!({})).await;
    let mount = json!({ "type": "accounts", "options": { "system": "renewed" } });
    cluster.post("t/sys/mounts/db", mount).await;
    mount_accounts(&cluster, "other", "not renewed").await;
    cluster.policy("all", r#"path "*" { policy = "write" }"#).await;
    let short = cluster.token(json!({ "policies": ["all"], "ttl": "5m" })).await;
    let renew = async |namespace: &str, id: &str, increment: &str| {
        let body = json!({ "lease_id": id, "increment": increment });
        cluster.post(&format!("{namespace}sys/leases/renew"), body).await;
    };
    let mut leases = Vec::new();
    // The record of the third does not change, but its token's does.
    for (token, namespace, mount, first) in [
        (&cluster.root, "t/", "db", "5m"),
        (&short, "", "db", "5m"),
        (&short, "", "db", "1h"),
        (&cluster.root, "", "other", "5m"),
    ] {
        let reply = cluster.node.read(token, &format!("{namespace}{mount}/creds/a")).await;
        let id = expect_ok(reply).lease.unwrap().lease_id;
        renew(namespace, &id, first).await;
        leases.push((namespace, id));
    }
    let saved = Saved::of(&cluster).await;
    cluster.node.post(&short, "auth/token/renew-self", json!({ "increment": "2h" })).await;
    for (namespace, id) in &leases[..2] {
        renew(namespace, id, "1h").await;
    }
    cluster.set_time_ms(10 * MINUTE_MS).await;
    let preview = preview(&cluster, &saved).await;
    assert_eq!(preview.renewed_leases, Some(3));
    assert!(preview.differences.iter().all(|one| one.follow_up().is_none()), "{preview:?}");

    let token = saved.restore_without_upkeep(&cluster, &saved.state).await;
    lead_at(&cluster, &saved, &token, 11).await;
    assert_eq!([accounts("renewed"), accounts("not renewed")], [3, 1]);
    saved.node.0.restore_members("").await.unwrap();
    lead_at(&cluster, &saved, &token, 55).await;
    assert_eq!([accounts("renewed"), accounts("not renewed")], [3, 0]);
    lead_at(&cluster, &saved, &token, 65).await;
    assert_eq!(accounts("renewed"), 0);
}

#[tokio::test(start_paused = true)]
async fn number_of_a_lost_key_version_is_never_given_again() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    cluster
        .post("transit/keys/old", json!({ "exportable": true, "allow_plaintext_backup": true }))
        .await;
    let saved = Saved::of(&cluster).await;
    let (node, plain) = (&saved.node, json!({ "plaintext": "aGk=" }));
    let encrypt = async |token: &str, key: &str| {
        let reply = node.post(token, &format!("transit/encrypt/{key}"), plain.clone()).await;
        json!({ "ciphertext": reply.data.unwrap()["ciphertext"] })
    };
    let first = encrypt(&cluster.root, "old").await;
    for _ in 0..2 {
        cluster.post("transit/keys/old/rotate", json!({})).await;
    }
    let lost = encrypt(&cluster.root, "old").await;
    encrypt(&cluster.root, "new").await;

    let root = saved.restore_without_upkeep(&cluster, &saved.state).await;
    expect_text(node.write(&root, "transit/keys/old/rotate", json!({})).await, "try again");
    node.0.restore_members("").await.unwrap();
    // The second restore finds no version to discard, only what the first has noted.
    let token = &saved.restore(&TestCluster { root, ..cluster }).await;
    let rotated = node.post_data(token, "transit/keys/old/rotate", json!({})).await;
    let numbers = |keys: &Json| keys.as_object().unwrap().keys().cloned().collect::<String>();
    assert_eq!(
        (&rotated["latest_version"], numbers(&rotated["keys"])),
        (&json!(4), "14".to_owned())
    );
    assert!(encrypt(token, "new").await["ciphertext"].as_str().unwrap().starts_with("vault:v2:"));
    assert_eq!(numbers(&node.data(token, "transit/export/encryption-key/old").await["keys"]), "14");

    let backup = node.data(token, "transit/backup/old").await;
    node.post(token, "transit/restore/copy", backup.into()).await;
    for key in ["old", "copy"] {
        let path = format!("transit/decrypt/{key}");
        node.post(token, &path, first.clone()).await;
        node.post(token, &path, encrypt(token, "old").await).await;
        expect_text(node.write(token, &path, lost.clone()).await, "a restore has discarded it");
    }
}

#[tokio::test]
async fn number_that_is_given_during_a_restore_is_not_given_again() {
    let cluster = TestCluster::with_namespace("t").await;
    cluster.post("t/sys/mounts/transit", json!({ "type": "transit" })).await;
    cluster.post("t/transit/keys/a", json!({})).await;
    cluster.set_time_ms(MINUTE_MS).await;
    let saved = Saved::of(&cluster).await;
    let rotate = async |token: &str| {
        let rotated = saved.node.write(token, "t/transit/keys/a/rotate", json!({}));
        rotated.await.ok()?.data?["latest_version"].as_u64()
    };
    // A restore that is refused holds nothing back.
    let foreign = Saved::of(&TestCluster::open().await).await.state;
    let path = "sys/storage/raft/snapshot";
    expect_text(send(&saved.node, &cluster.root, path, &foreign).await, "another cluster");
    let mut highest = rotate(&cluster.root).await.unwrap();

    let is_restored = std::cell::Cell::new(false);
    let restoring = async {
        let token = saved.restore(&cluster).await;
        is_restored.set(true);
        token
    };
    let rotating = async {
        while !is_restored.get() {
            highest = rotate(&cluster.root).await.unwrap_or(highest);
            tokio::task::yield_now().await;
        }
    };
    let (token, ()) = tokio::join!(restoring, rotating);
    assert_eq!(rotate(&token).await, Some(highest + 1));

    // The replaced state contains the announcement of its own replacement.
    let mut files = std::fs::read_dir(saved.dir.path().join("snapshots"))
        .unwrap()
        .flatten()
        .filter(|it| it.file_name().to_string_lossy().starts_with("before-"));
    let old = std::fs::read(files.next().unwrap().path()).unwrap();
    let cluster = TestCluster { root: token, ..cluster };
    let token = saved.restore_file(&cluster, &old).await;
    assert_eq!(rotate(&token).await, Some(highest + 2));
}

#[tokio::test]
async fn numbers_are_skipped_for_more_keys_than_a_restore_can_name() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    let saved = Saved::of(&cluster).await;
    let path = |number: u32| format!("transit/keys/{number:0120}");
    for number in 0..850 {
        cluster.post(&path(number), json!({})).await;
    }
    let rotate = format!("{}/rotate", path(840));
    cluster.post(&rotate, json!({})).await;
    // The second restore has only what the first has noted.
    let root = saved.restore(&cluster).await;
    let token = saved.restore(&TestCluster { root, ..cluster }).await;
    for (number, lost) in [(0, 1), (840, 2), (849, 1)] {
        let key = saved.node.post(&token, &path(number), json!({})).await;
        let first = key.data.unwrap()["latest_version"].as_u64().unwrap();
        assert!(first > lost, "key {number} begins at {first}");
    }
}

/// Saves a snapshot, and then changes keys of each kind. Also returns the serial number of the CA that it revokes.
async fn change_keys_after_snapshot(cluster: &TestCluster) -> (Saved, String) {
    for kind in ["pki", "transit", "ssh", "totp"] {
        cluster.post(&format!("sys/mounts/{kind}"), json!({ "type": kind })).await;
    }
    let mut serials = Vec::new();
    for name in ["revoked", "deleted", "disabled", "renamed"] {
        let body = json!({ "common_name": name, "issuer_name": name, "key_type": "ec" });
        let root = cluster.post_data("pki/root/generate/internal", body).await;
        serials.push(root["serial_number"].as_str().unwrap().to_owned());
    }
    let replace = async || {
        cluster.post("ssh/config/ca", json!({ "key_type": "ssh-ed25519" })).await;
        cluster
            .post("totp/keys/a", json!({ "generate": true, "issuer": "i", "account_name": "a" }))
            .await;
        cluster.post("transit/keys/replaced", json!({})).await;
        cluster.post("transit/keys/replaced/config", json!({ "deletion_allowed": true })).await;
    };
    replace().await;
    for path in ["transit/keys/old", "transit/keys/old/rotate"] {
        cluster.post(path, json!({})).await;
    }
    let saved = Saved::of(cluster).await;
    for path in ["pki/issuer/deleted", "ssh/config/ca", "totp/keys/a", "transit/keys/replaced"] {
        expect_ok(cluster.delete(path).await);
    }
    replace().await;
    cluster.post("pki/issuer/revoked/revoke", json!({})).await;
    cluster.post("pki/issuer/disabled", json!({ "usage": "read-only" })).await;
    cluster.post("pki/issuer/renamed", json!({ "issuer_name": "other" })).await;
    cluster.post("transit/keys/old/config", json!({ "min_decryption_version": 2 })).await;

    (saved, serials.remove(0))
}

#[tokio::test]
async fn revoked_replaced_and_disabled_keys_are_named() {
    let cluster = TestCluster::open().await;
    let (saved, serial) = change_keys_after_snapshot(&cluster).await;
    let revoked = format!("{serial} (the CA revoked)");
    let revived = ["the CA deleted", "the CA disabled"];
    let differences = preview(&cluster, &saved).await.differences;
    let serious = differences.iter().filter(|one| one.follow_up().is_some());
    assert_eq!(
        Vec::from_iter(serious.map(ToString::to_string)),
        [
            "Reverted in transit/: transit key versions: 1 (replaced v1)".to_owned(),
            "Revived in transit/: transit key versions: 1 (old v1)".to_owned(),
            "Reverted in ssh/: CA keys: 1".to_owned(),
            format!("Revived in pki/: CA keys: 2 ({})", revived.join(", ")),
            format!("Discarded in pki/: certificate revocations: 1 ({revoked})"),
            "Reverted in totp/: TOTP keys: 1 (a)".to_owned(),
        ]
    );
    for (mount, expected) in [
        ("pki", json!([[revoked], [], revived])),
        ("transit", json!([[], ["replaced v1"], ["old v1"]])),
        ("ssh", json!([[], ["ca"], []])),
        ("totp", json!([[], ["a"], []])),
    ] {
        let copy = format!("{mount}-copy");
        restore_mount(&cluster, &saved, json!({ "mount": mount, "to": copy })).await.unwrap();
        let plan = cluster
            .post_data("sys/restore/resume", json!({ "mount": copy, "dry_run": true }))
            .await;
        assert_eq!(
            json!([plan["lost_revocations"], plan["lost_keys"], plan["revived_keys"]]),
            expected
        );
    }
}
