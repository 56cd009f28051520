//! Tests of the keys that a rekey replaces, and of those that it keeps for a time.

use crate::fixture::{Holders, texts};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_barrier::snapshot::OpenSnapshot;
use holdfast_barrier::testing::opens_newer_snapshot;
use holdfast_fixture::snapshots::save;
use holdfast_fixture::{DAY_MS, expect_denied, expect_ok, expect_text};
use holdfast_machine::Command;
use serde_json::json;
use std::io::{Seek as _, Write as _};

const LOOKUP: &str = "auth/token/lookup-self";

/// Replaces the shares, and verifies the new ones.
async fn rekey(holders: &mut Holders) {
    holders.shares = texts(&holders.rekey(&holders.shares, true).await["keys"]);
    for share in &holders.shares {
        holders.put("sys/rekey/verify", json!({ "key": share })).await;
    }
}

/// Whether the cluster reads its root token in a snapshot.
fn reads(holders: &Holders, snapshot: &[u8]) -> bool {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(snapshot).unwrap();
    file.rewind().unwrap();
    let begun = holders.node.0.barrier().begin_in(&OpenSnapshot::new(file).unwrap());
    begun.is_ok_and(|mut txn| holdfast_access::tokens::exists(&mut txn, &holders.root).unwrap())
}

async fn batch_token(holders: &Holders) -> String {
    let body = json!({ "type": "batch", "policies": ["default", "toor"] });
    let created = holders.node.post(&holders.root, "auth/token/create", body).await;
    created.auth.unwrap().client_token.to_string()
}

#[tokio::test]
async fn no_retired_set_opens_the_next_snapshot() {
    for way in ["verify", "unseal", "authorize", "cancel", "supersede"] {
        let holders = Holders::open().await;
        holders.node.post(&holders.root, "sys/namespaces/a", json!({})).await;
        let old = holders.shares.clone();
        let new = texts(&holders.rekey(&old, matches!(way, "verify" | "cancel")).await["keys"]);
        assert_eq!(holders.node.data("", "sys/seal-status").await["two_share_sets"], true);
        let older = save(&holders.node);
        let mut third = None;
        match way {
            "verify" => {
                for share in &new {
                    holders.put("sys/rekey/verify", json!({ "key": share })).await;
                }
            }
            "unseal" => holders.opens(&new).await.unwrap(),
            "authorize" => third = Some(holders.rekey(&new, true).await),
            "supersede" => third = Some(holders.rekey(&old, true).await),
            _ => drop(expect_ok(holders.node.delete(&holders.root, "sys/rekey/init").await)),
        }
        let (retired, valid) = match way {
            "cancel" | "supersede" => (new, old),
            _ => (old, new),
        };
        // No record has been re-encrypted yet.
        let newer = save(&holders.node);
        assert_eq!(opens_newer_snapshot(&retired, &older, &newer), Some(false), "{way}");
        assert_eq!(opens_newer_snapshot(&valid, &older, &newer), Some(true), "{way}");
        assert!(reads(&holders, &older) && reads(&holders, &newer), "{way}");
        holders.opens(&valid).await.unwrap();
        if let Some(third) = third {
            holders.opens(&texts(&third["keys"])).await.unwrap();
        }
    }
}

#[tokio::test]
async fn retired_keys_work_until_an_operator_erases_them() {
    let mut holders = Holders::open().await;
    let (snapshot, older) = (save(&holders.node), batch_token(&holders).await);
    rekey(&mut holders).await;
    rekey(&mut holders).await;
    holders.node.0.keyring_round().await.unwrap();
    let (node, root, newer) = (&holders.node, &holders.root, batch_token(&holders).await);
    assert_eq!(node.data(root, "sys/rotate/keyring/status").await["retired_root_keys"], 2);
    expect_ok(node.read(&older, LOOKUP).await);
    expect_ok(node.delete(root, "sys/rotate/retired/batch-keys").await);
    expect_denied(node.read(&older, LOOKUP).await);
    expect_ok(node.read(&newer, LOOKUP).await);
    assert!(reads(&holders, &snapshot));
    expect_ok(node.delete(root, "sys/rotate/retired/root-keys").await);
    assert!(!reads(&holders, &snapshot));
    holders.opens(&holders.shares).await.unwrap();
}

#[tokio::test]
async fn retired_key_of_batch_tokens_lasts_one_maximum_ttl() {
    let mut holders = Holders::open().await;
    let begin = |holders: &Holders| holders.node.0.barrier().begin_local().unwrap();
    let ciphertext = begin(&holders).encrypt_for_client(b"token").unwrap();
    rekey(&mut holders).await;
    let now_ms = begin(&holders).stamp_ms();
    for (days, is_kept) in [(31, true), (32, false)] {
        holders.replica.set_time_ms(now_ms + days * DAY_MS);
        holders.replica.commit_elsewhere(Command::Tick { proposed_at_ms: 0 });
        holders.node.0.keyring_round().await.unwrap();
        assert_eq!(begin(&holders).decrypt_from_client(&ciphertext).is_some(), is_kept);
    }
}

#[tokio::test]
async fn batch_token_with_the_root_policy_is_refused() {
    let holders = Holders::open().await;
    let ciphertext = URL_SAFE_NO_PAD.decode(&batch_token(&holders).await[4..]).unwrap();
    let txn = holders.node.0.barrier().begin_local().unwrap();
    let mut record = txn.decrypt_from_client(&ciphertext).unwrap();
    let at = record.windows(4).position(|name| name == b"toor").unwrap();
    for (policy, is_accepted) in [(b"user", true), (b"root", false)] {
        record[at..at + 4].copy_from_slice(policy);
        let token = URL_SAFE_NO_PAD.encode(txn.encrypt_for_client(&record).unwrap());
        assert_eq!(holders.node.read(&format!("hfb.{token}"), LOOKUP).await.is_ok(), is_accepted);
    }
}

#[tokio::test]
async fn batch_keys_are_not_reported_erased_before_the_verification() {
    let holders = Holders::open().await;
    holders.rekey(&holders.shares, true).await;
    let erased = holders.node.delete(&holders.root, "sys/rotate/retired/batch-keys").await;
    expect_text(erased, "the last rekey is unfinished");
}
