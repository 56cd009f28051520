//! Tests of root tokens created by key holders, and of replacing their shares.

use crate::fixture::{Holders, texts};
use holdfast_audit::SignedTranscripts;
use holdfast_contract::Form;
use holdfast_fixture::{Delete, Node, expect_denied, expect_ok, expect_text};
use holdfast_machine::testing::Step;
use holdfast_recipients::HolderKey;
use serde_json::{Value as Json, json};
use std::sync::Arc;

#[tokio::test]
async fn quorum_creates_an_expiring_root_token() {
    let holders = Holders::open().await;
    let attempt = "sys/generate-root/attempt";
    expect_denied(holders.node.write("", attempt, json!({})).await);
    expect_denied(holders.node.write("", attempt, json!({ "key": "00".repeat(33) })).await);
    let short = json!({ "key": holders.shares[0], "otp": "short" });
    assert!(holders.refusal(attempt, short).await.contains("\"otp\""));

    let body = json!({ "key": holders.shares[0], "ttl": "90s" });
    let started = holders.put(attempt, body.clone()).await;
    assert_eq!((&started["started"], &started["progress"]), (&json!(true), &json!(1)));
    assert!(holders.refusal(attempt, body).await.contains("in progress"));
    let update = "sys/generate-root/update";
    let stale = json!({ "key": holders.shares[1], "nonce": "x" });
    assert!(holders.refusal(update, stale).await.contains("\"nonce\""));
    let last = json!({ "key": holders.shares[1], "nonce": started["nonce"] });
    let done = holders.put(update, last.clone()).await;
    assert_eq!(done["complete"], json!(true));
    assert_eq!(done["otp"], json!(""), "only the holder who started it gets the OTP");
    assert!(holders.refusal(update, last).await.contains("nothing in progress"));

    let body = json!({ "encoded_token": done["encoded_token"], "otp": started["otp"] });
    let token = holders.put("sys/decode-token", body).await;
    let token = token["token"].as_str().unwrap();
    let found = holders.node.data(token, "auth/token/lookup-self").await;
    assert_eq!((&found["policies"], &found["creation_ttl"]), (&json!(["root"]), &json!(90)));
}

#[tokio::test]
async fn clients_of_openbao_create_a_root_token() {
    let holders = Holders::open().await;
    let attempt = "sys/generate-root-token/attempt";
    let body = json!({ "otp": "", "pgp_key": "" });
    let started = holders.node.post(&holders.root, attempt, body).await;
    assert!(started.form == Form::Doubled, "they read `data`");
    let started = started.data.unwrap();
    let mut done = Json::Null;
    for share in &holders.shares[..2] {
        let body = json!({ "key": share, "nonce": started["nonce"] });
        done = holders.put("sys/generate-root-token/update", body).await;
    }
    let body = json!({ "encoded_token": done["encoded_token"], "otp": started["otp"] });
    let token = holders.put("sys/decode-token", body).await;
    let token = token["token"].as_str().unwrap();
    holders.node.data(token, "auth/token/lookup-self").await;
}

#[tokio::test]
async fn ceremony_is_cancelled_with_a_share_or_sudo() {
    let holders = Holders::open().await;
    let attempt = "sys/generate-root/attempt";
    for cancel in [("", json!({ "key": holders.shares[2] })), (holders.root.as_str(), json!({}))] {
        holders.node.post(&holders.root, attempt, json!({})).await;
        expect_denied(holders.node.delete("", attempt).await);
        let (token, body) = cancel;
        expect_ok(holders.node.call(token, Delete, attempt, body).await);
        let status = expect_ok(holders.node.read("", attempt).await);
        assert_eq!(status.data.unwrap()["started"], json!(false));
    }
}

#[tokio::test]
async fn share_that_comes_too_late_is_told_so() {
    let holders = Arc::new(Holders::open().await);
    let replica = holders.replica.node(2);
    let other = Node::over(Arc::clone(&replica) as _);
    for share in &holders.shares[..2] {
        other.post("", "sys/unseal", json!({ "key": share })).await;
    }
    let new = json!({ "secret_shares": 1, "secret_threshold": 1 });
    for (start, update, new) in [
        ("sys/generate-root/attempt", "sys/generate-root/update", json!({})),
        ("sys/rekey/init", "sys/rekey/update", new),
    ] {
        let mut first = new;
        first["key"] = json!(holders.shares[0]);
        holders.put(start, first).await;
        let faster = Arc::clone(&holders);
        replica.before_next(Step::AskPeer, async move {
            let last = json!({ "key": faster.shares[1] });
            assert_eq!(faster.put(update, last).await["complete"], json!(true));
        });
        let late = json!({ "key": holders.shares[2] });
        expect_text(other.write("", update, late).await, "another holder");
    }
}

#[tokio::test]
async fn cluster_can_be_unsealed_throughout_a_rekey() {
    let holders = Holders::open().await;
    let old = &holders.shares[..2];
    let made = holders.rekey(old, true).await;
    let new = texts(&made["keys"]);
    assert_eq!(holders.opens(old).await, Ok(()));
    assert_eq!(holders.opens(&new).await, Ok(()));
    let mixed = [old[0].clone(), new[0].clone()];
    assert_eq!(holders.opens(&mixed).await, Err("too few".to_owned()));
    let again = json!({ "key": old[0], "secret_shares": 1, "secret_threshold": 1 });
    assert!(holders.refusal("sys/rekey/init", again).await.contains("not verified"));

    let verify = "sys/rekey/verify";
    let former = json!({ "key": old[0] });
    assert!(holders.refusal(verify, former).await.contains("former"));
    for _ in 0..2 {
        let shown = holders.put(verify, json!({ "key": new[0] })).await;
        assert_eq!((&shown["progress"], &shown["t"]), (&json!(1), &json!(2)));
        assert_eq!(holders.opens(old).await, Ok(()));
    }
    let nonce = &made["verification_nonce"];
    let shown = holders.put(verify, json!({ "key": new[1], "nonce": nonce }));
    assert_eq!(shown.await["complete"], json!(true));
    assert_eq!(holders.opens(&new).await, Ok(()));
    let refused = holders.opens(old).await.unwrap_err();
    assert!(refused.contains("set 1, which is no longer valid"), "{refused}");
}

#[tokio::test]
async fn lost_or_cancelled_shares_lock_nobody_out() {
    let holders = Holders::open().await;
    let old = &holders.shares[..2];
    let new = json!({
        "secret_shares": 3, "secret_threshold": 2, "require_verification": true, "key": old[0],
    });
    holders.put("sys/rekey/init", new).await;
    holders.replica.lose_next_answer();
    holders.refusal("sys/rekey/update", json!({ "key": old[1] })).await;
    assert_eq!(holders.opens(old).await, Ok(()));
    let cancel = json!({ "key": old[0] });
    expect_ok(holders.node.call("", Delete, "sys/rekey/init", cancel).await);

    let cancelled = texts(&holders.rekey(old, true).await["keys"]);
    let cancel = json!({ "key": cancelled[0] });
    expect_ok(holders.node.call("", Delete, "sys/rekey/init", cancel).await);
    assert_eq!(holders.opens(old).await, Ok(()));
    let refused = holders.opens(&cancelled).await.unwrap_err();
    assert!(refused.contains("no longer valid"), "{refused}");
}

#[tokio::test]
async fn unverified_shares_replace_the_former_when_they_are_used() {
    let holders = Holders::open().await;
    let old = &holders.shares[..2];
    let second = texts(&holders.rekey(old, false).await["keys"]);
    assert_eq!(holders.opens(old).await, Ok(()));
    // They authorise newer ones, which retires the first set.
    let third = texts(&holders.rekey(&second, false).await["keys"]);
    assert!(holders.opens(old).await.unwrap_err().contains("no longer valid"));
    assert_eq!(holders.opens(&second).await, Ok(()));
    // They unseal a node, which retires the second set.
    assert_eq!(holders.opens(&third).await, Ok(()));
    assert!(holders.opens(&second).await.unwrap_err().contains("no longer valid"));
}

#[tokio::test]
async fn new_shares_are_encrypted_to_their_holders() {
    let holders = Holders::open().await;
    let keys = [HolderKey::generate(), HolderKey::generate()];
    let recipients: Vec<String> = keys.iter().map(|key| key.recipient().fingerprint()).collect();
    let old = &holders.shares;
    let new = json!({
        "secret_shares": 2, "secret_threshold": 2, "pgp_keys": recipients, "backup": true, "key": old[0],
    });
    holders.put("sys/rekey/init", new).await;
    let done = holders.put("sys/rekey/update", json!({ "key": old[1] })).await;
    assert_eq!(done["pgp_fingerprints"], json!(recipients));
    let mut shares = Vec::new();
    for (key, sealed) in keys.iter().zip(texts(&done["keys"])) {
        let share = key.open(&hex::decode(sealed).unwrap()).unwrap();
        shares.push(String::from_utf8(share.to_vec()).unwrap());
    }
    assert_eq!(holders.opens(&shares).await, Ok(()));
    let backup = holders.node.data(&holders.root, "sys/rekey/backup").await;
    assert_eq!(backup["keys"][&recipients[0]][0], done["keys"][0]);
    let root = holders.root.as_str();
    expect_ok(holders.node.delete(root, "sys/rekey/backup").await);
    expect_text(holders.node.read(root, "sys/rekey/backup").await, "no backed-up keys");
}

/// The transcripts that the cluster signed.
async fn transcripts(holders: &Holders) -> Vec<Json> {
    let path = "sys/ceremonies/transcripts";
    let answer = holders.node.post_data("", path, json!({ "key": holders.shares[0] })).await;
    let file = answer["file"].as_str().unwrap();
    for share in &holders.shares {
        assert!(!file.contains(&share[..16]), "it contains a share");
    }
    let (lines, _) = SignedTranscripts::verify(file).unwrap();
    let parse = |line: &&str| serde_json::from_str(line).unwrap();
    lines.iter().map(parse).collect()
}

#[tokio::test]
async fn completed_ceremonies_leave_signed_transcripts() {
    let mut holders = Holders::open().await;
    let path = "sys/ceremonies/transcripts";
    expect_denied(holders.node.write("", path, json!({})).await);
    expect_denied(holders.node.write("", path, json!({ "key": "00".repeat(33) })).await);

    let cancelled = json!({ "key": holders.shares[2] });
    holders.put("sys/generate-root/attempt", cancelled.clone()).await;
    let attempt = "sys/generate-root/attempt";
    expect_ok(holders.node.call("", Delete, attempt, cancelled).await);
    let old = holders.shares.clone();
    let new = texts(&holders.rekey(&old[..2], true).await["keys"]);
    for share in &new {
        holders.put("sys/rekey/verify", json!({ "key": share })).await;
    }
    holders.shares = new;
    let key = |at: usize| json!({ "key": holders.shares[at] });
    holders.put(attempt, key(0)).await;
    holders.put("sys/generate-root/update", key(1)).await;

    let mut found = transcripts(&holders).await;
    assert_eq!(found.remove(2)["ceremony"]["cancelled"]["kind"], "generate-root");
    let kinds: Vec<&str> =
        found.iter().map(|one| one["ceremony"]["kind"].as_str().unwrap()).collect();
    let expected = ["init", "unseal", "rekey", "verify-shares", "generate-root"];
    assert_eq!(kinds, expected);
    let number = |share: &String| json!(u8::from_str_radix(&share[64..], 16).unwrap());
    for (at, shares) in [(1, &old[..2]), (2, &old[..2]), (4, &holders.shares[..])] {
        let given = found[at]["participants"].as_array().unwrap();
        let given: Vec<&Json> = given.iter().map(|one| &one["share"]).collect();
        let expected: Vec<Json> = shares.iter().map(number).collect();
        assert_eq!(given, expected.iter().collect::<Vec<_>>(), "{at}");
        assert_eq!(found[at]["participants"][0]["node_id"], json!(1));
    }
    for pair in found.windows(2) {
        assert_eq!(pair[0]["share_sets_after"], pair[1]["share_sets_before"]);
    }
    let sets = |at: usize| found[at]["share_sets_after"].as_array().unwrap().len();
    assert_eq!([sets(1), sets(2), sets(3)], [1, 2, 1]);
}

async fn pending(node: &Node) -> Json {
    let seen = node.read("", "sys/ceremonies").await;
    Json::Object(expect_ok(seen).data.unwrap())
}

#[tokio::test]
async fn anyone_sees_what_waits_for_key_holders() {
    let holders = Holders::open().await;
    let restarted = Node::over(Arc::clone(&holders.replica) as _);
    restarted.post("", "sys/unseal", json!({ "key": holders.shares[1] })).await;
    let seen = pending(&restarted).await;
    assert_eq!(seen["pending"][0]["sealed_nodes"], json!([1]));
    let given = seen["pending"][0]["participants"].as_array().unwrap();
    assert_eq!(given.len(), 1);

    assert_eq!(pending(&holders.node).await["pending"], json!([]));
    let new = json!({ "secret_shares": 3, "secret_threshold": 2, "key": holders.shares[0] });
    holders.put("sys/rekey/init", new).await;
    let seen = pending(&holders.node).await;
    let rekey = &seen["pending"][0];
    assert_eq!((&rekey["required"], &seen["completed"]), (&json!(2), &json!([])));
    assert_eq!(rekey["ceremony"]["shares"], json!(3));
    let last = json!({ "key": holders.shares[1] });
    holders.put("sys/rekey/update", last).await;
    let ended = pending(&holders.node).await;
    assert_eq!(ended["completed"], json!([rekey["ceremony"]["id"]]));
}
