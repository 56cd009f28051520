//! Dates, revocations and tidy around a correction of the clocks.

use holdfast_barrier::TxnError;
use holdfast_contract::Refusal;
use holdfast_fixture::snapshots::{restore, save};
use holdfast_fixture::{Node, TestCluster, expect_denied, expect_ok, expect_refusal};
use holdfast_machine::testing::MemoryReplica;
use serde_json::{Value as Json, json};
use std::sync::Arc;

const DAY_MS: i64 = 86_400_000;
/// 2096-10-02, which is ahead of the real clock, so that timestamps are exact.
const START_MS: u64 = 4_000_000_000_000;

async fn cluster() -> TestCluster {
    let cluster = TestCluster::open_at(START_MS).await;
    cluster.mount("v2", "2").await;
    for (path, body) in [
        ("sys/namespaces/t", json!({})),
        ("t/sys/mounts/pki", json!({ "type": "pki", "config": { "max_lease_ttl": "8760h" } })),
        (
            "t/pki/root/generate/internal",
            json!({ "common_name": "ca", "key_type": "ec", "ttl": "8760h" }),
        ),
        ("t/pki/roles/r", json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" })),
        ("sys/mounts/totp", json!({ "type": "totp" })),
        ("totp/keys/k", json!({ "key": "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP" })),
        ("v2/data/old", json!({ "data": { "a": 1 } })),
    ] {
        cluster.post(path, body).await;
    }
    cluster.set_time_ms(START_MS + 1000).await;
    cluster
}

async fn issue(cluster: &TestCluster) -> Json {
    cluster.post_data("t/pki/issue/r", json!({ "common_name": "a" })).await.into()
}

async fn crl(cluster: &TestCluster) -> Vec<u8> {
    let pem = cluster.data("t/pki/cert/crl").await;
    let lines = pem["certificate"].as_str().unwrap().lines();
    let text: String = lines.filter(|line| !line.starts_with('-')).collect();
    base64::Engine::decode(&base64::prelude::BASE64_STANDARD, text).unwrap()
}

#[tokio::test]
async fn no_date_is_issued_until_dates_follow_the_clocks() {
    for (days, day) in [(-30, "2096-09-02"), (30, "2096-11-01")] {
        let cluster = cluster().await;
        let token = cluster.token(json!({ "ttl": "1h" })).await;
        let serial = json!({ "serial_number": issue(&cluster).await["serial_number"] });
        cluster.replica.step_clocks(days * DAY_MS);
        for refused in [
            cluster.write("t/pki/issue/r", json!({ "common_name": "a" })).await,
            cluster.read("t/pki/crl/rotate").await,
            cluster.read("t/pki/crl/rotate-delta").await,
            cluster.read("totp/code/k").await,
            cluster.write("sys/clock/confirm", json!({})).await,
        ] {
            assert!(matches!(expect_refusal(refused), Refusal::Txn(TxnError::UnknownDate(_))));
        }
        assert!(cluster.post("t/pki/revoke", serial).await.warnings[0].contains("not updated"));
        cluster.replica.correct_offset();
        cluster.node.lead_after_restore().await;

        let end_ms = (START_MS + 3_601_000).saturating_add_signed(days * DAY_MS);
        assert_eq!(issue(&cluster).await["expiration"], end_ms / 1000);
        let list = String::from_utf8_lossy(&crl(&cluster).await).into_owned();
        assert!(list.contains(&day.replace('-', "")));
        assert_eq!(list.contains("20961002"), days > 0, "no revocation is in the future");
        let new = cluster.post_data("v2/data/new", json!({ "data": { "a": 1 } })).await;
        for (shown, day) in [
            (&new["created_time"], day),
            (&cluster.node.data(&token, "auth/token/lookup-self").await["expire_time"], day),
            (&cluster.data("v2/metadata/old").await["created_time"], "2096-10-02"),
        ] {
            assert!(shown.as_str().unwrap().starts_with(day), "{shown}");
        }
        let end = format!("{day}T08:00:00Z");
        let reader = cluster
            .token_with(&format!(
                "path \"kv/*\" {{ capabilities = [\"read\"]\nexpiration = \"{end}\" }}"
            ))
            .await;
        expect_ok(cluster.node.read(&reader, "kv/clock").await);
        cluster.set_time_ms(START_MS + 3_601_000).await;
        for token in [token, reader] {
            expect_denied(cluster.node.read(&token, "kv/clock").await);
        }
    }
}

#[tokio::test]
async fn nothing_is_dropped_for_its_age_until_a_jump_is_confirmed() {
    let cluster = cluster().await;
    let serials = [issue(&cluster).await, issue(&cluster).await]
        .map(|issued| issued["serial_number"].clone());
    cluster.post("t/pki/revoke", json!({ "serial_number": serials[0] })).await;
    cluster.replica.step_clocks(30 * DAY_MS);
    cluster.replica.correct_offset();
    cluster.post("t/pki/revoke", json!({ "serial_number": serials[1] })).await;
    let restricted = cluster.token_with(r#"path "*" { capabilities = ["update"] }"#).await;
    expect_denied(cluster.node.write(&restricted, "sys/clock/confirm", json!({})).await);
    expect_refusal(cluster.write("t/sys/clock/confirm", json!({})).await);
    for is_kept in [true, false] {
        let tidy = cluster.post("t/pki/tidy", json!({ "tidy_cert_store": true })).await;
        assert_eq!(tidy.warnings[0].contains("sys/clock/confirm"), is_kept);
        cluster.node.lead_after_restore().await;
        cluster.post("t/pki/crl/rotate", json!({})).await;
        for serial in serials.iter().map(|serial| serial.as_str().unwrap()) {
            assert_eq!(
                hex::encode(crl(&cluster).await).contains(&serial.replace(':', "")),
                is_kept
            );
            assert_eq!(cluster.read(&format!("t/pki/cert/{serial}")).await.is_ok(), is_kept);
        }
        cluster.post("sys/clock/confirm", json!({})).await;
    }
}

#[tokio::test]
async fn restore_into_a_new_cluster_keeps_the_dates_of_its_records() {
    let cluster = cluster().await;
    cluster.replica.step_clocks(-30 * DAY_MS);
    cluster.replica.correct_offset();
    let (replica, dir) = (Arc::new(MemoryReplica::new()), tempfile::tempdir().unwrap());
    let today_ms = START_MS.saturating_add_signed(-29 * DAY_MS);
    replica.set_time_ms(today_ms);
    let new = Node::auditing(replica, Some(dir.path().to_owned()));
    let restored = expect_ok(restore(&new, "", "10.0.0.1", &save(&cluster.node), true).await);
    assert_eq!(restored.data.unwrap()["time"], "2096-09-02T07:06:41Z");
    new.unseal(&cluster.share).await;
    let txn = new.0.barrier().begin_local().unwrap();
    assert_eq!([START_MS, txn.now_ms()].map(|ms| txn.date(ms).unix_ms()), [START_MS, today_ms]);
    assert!(txn.was_restored_since(START_MS + 1000) && txn.unconfirmed_jump().is_some());
}
