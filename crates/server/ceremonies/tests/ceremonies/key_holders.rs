//! Named key holders and proofs of custody, mostly with bad input.

use crate::fixture::Holders;
use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use getrandom::{SysRng, rand_core::UnwrapErr};
use holdfast_crypto::{HolderContext, Share};
use holdfast_fixture::{Node, expect_denied};
use holdfast_machine::{Command, Put, Replica, SystemKey, Transaction, Write};
use holdfast_recipients::HolderKey;
use serde_json::{Value as Json, json};
use std::time::Duration;

const HOLDER: &str = "sys/ceremonies/holder";
const PROVE: &str = "sys/ceremonies/prove";

fn text(value: &Json) -> &str {
    value.as_str().unwrap()
}

fn bytes(value: &Json) -> Vec<u8> {
    BASE64.decode(text(value)).unwrap()
}

async fn refused(node: &Node, token: &str, path: &str, body: Json, expected: &str) {
    let why = node.refusal(token, path, body).await;
    assert!(why.contains(expected), "{why}");
}

struct Person(HolderKey);

impl Person {
    fn public(&self) -> String {
        self.0.recipient().fingerprint()
    }

    async fn request(&self, node: &Node, asked: &Json) -> Json {
        let got = node.data("", "sys/ceremonies/challenge").await;
        let context = HolderContext::request(text(&got["cluster_id"]), text(&got["challenge"]));
        let (to, asked) = (bytes(&got["node_key"]).try_into().unwrap(), asked.to_string());
        let rng = &mut UnwrapErr(SysRng);
        let message = context.encrypt(&to, Some(self.0.x25519()), asked.as_bytes(), rng);
        json!({ "challenge": got["challenge"], "recipient": self.public(), "message": BASE64.encode(message.unwrap()) })
    }

    fn open(&self, context: &HolderContext, message: &Json) -> Vec<u8> {
        context.decrypt(self.0.x25519(), None, &bytes(message)).unwrap().to_vec()
    }

    async fn ask(&self, node: &Node, asked: Json) -> Json {
        let body = self.request(node, &asked).await;
        let cluster = &node.data("", "sys/share-set").await["cluster_id"];
        let context = HolderContext::reply(text(cluster), text(&body["challenge"]));
        let reply = &node.post_data("", HOLDER, body).await["reply"];
        serde_json::from_slice::<Json>(&self.open(&context, reply)).unwrap()["status"].take()
    }

    /// Approves the pending ceremony with the newest share.
    async fn approval(&self, node: &Node) -> Json {
        let status = self.ask(node, json!({ "action": "status" })).await;
        let own = status["shares"].as_array().unwrap().last().unwrap();
        let context = HolderContext::share(text(&status["cluster_id"]), text(&own["set_id"]));
        let share = hex::encode(self.open(&context, &own["encrypted"]));
        let seen = &status["pending"][0]["ceremony"];
        let digest = holdfast_audit::report_digest(seen.to_string().as_bytes());
        json!({ "action": "approve", "kind": seen["kind"], "fingerprint": digest[..32], "share": share })
    }

    async fn approve(&self, node: &Node) -> Json {
        self.ask(node, self.approval(node).await).await
    }
}

/// A cluster whose rekey has named the first two people.
async fn named() -> (Holders, [Person; 3]) {
    let cluster = Holders::open().await;
    let people = [(); 3].map(|()| Person(HolderKey::generate()));
    let holders =
        [("<b>Ann", 0), ("Bo Li", 1)].map(|(name, at)| format!("{name}={}", people[at].public()));
    let start = json!({ "holders": holders, "key": cluster.shares[0] });
    cluster.put("sys/rekey/init", start).await;
    let public = json!(cluster.node.data("", "sys/ceremonies").await).to_string();
    assert!(!public.contains("Ann") && !public.contains("age1"));
    (cluster.put("sys/rekey/update", json!({ "key": cluster.shares[1] }))).await;
    let status = people[0].approve(&cluster.node).await;
    assert_eq!(status["pending"][0]["participants"][0]["name"], "<b>Ann");
    assert_eq!(status["pending"][0]["waiting_for"], json!(["Bo Li"]));
    people[1].approve(&cluster.node).await;
    (cluster, people)
}

#[tokio::test(start_paused = true)]
async fn bad_requests_neither_count_nor_disturb_nor_undo_a_seal() {
    let (Holders { node, root, shares, .. }, [ann, bo, stranger]) = &named().await;
    node.post(root, "sys/seal", json!({})).await;
    let approval = ann.approval(node).await;
    let used = ann.request(node, &approval).await;
    node.post("", HOLDER, used.clone()).await;
    refused(node, "", HOLDER, used, "was used before").await;
    let mut foreign = stranger.request(node, &approval).await;
    refused(node, "", HOLDER, foreign.clone(), "no key holder").await;
    foreign["recipient"] = ann.public().into();
    refused(node, "", HOLDER, foreign, "does not match this key").await;
    let mut retired = approval.clone();
    retired["share"] = json!(shares[0]);
    let retired = ann.request(node, &retired).await;
    refused(node, "", HOLDER, retired, "no longer valid").await;
    let late = ann.request(node, &approval).await;
    tokio::time::advance(Duration::from_mins(2)).await;
    refused(node, "", HOLDER, late, "has expired").await;

    let captured = ann.request(node, &approval).await;
    assert_eq!(bo.approve(node).await["sealed"], false);
    let file = node.post(root, "sys/ceremonies/transcripts", json!({})).await;
    let file = &file.data.unwrap()["file"];
    for part in [r#"{"kind":"seal"},"result":{"by":"root"}"#, r#"Z","name":"Bo Li""#] {
        assert!(text(file).contains(part), "{file}");
    }
    node.post(root, "sys/seal", json!({})).await;
    refused(node, "", HOLDER, captured, "or a seal").await;
    let outdated = ann.request(node, &approval).await;
    refused(node, "", HOLDER, outdated, "has changed").await;
    for _ in 0..200 {
        drop(node.read("", "sys/ceremonies/challenge").await);
    }
    refused(node, "", HOLDER, json!({}), "too many requests").await;
}

#[tokio::test]
async fn rekey_ignores_a_key_that_a_host_has_written() {
    let (Holders { node, root, replica, .. }, [ann, bo, stranger]) = &named().await;
    let (key, view) = (SystemKey::SealConfig.to_bytes(), replica.view().unwrap());
    let row = view.get(&key).unwrap().unwrap();
    let (mut value, replaces, own) = (row.value, row.written_at, ann.public());
    let at = value.windows(62).position(|part| part == own.as_bytes());
    value[at.unwrap()..][..62].copy_from_slice(stranger.public().as_bytes());
    let forged = Command::Transaction(Transaction {
        txn_id: holdfast_types::TxnId::new(view.position().index, [1; 8]),
        proposed_at_ms: 0,
        asserts: Vec::new(),
        writes: vec![Write::Put(Put { key, replaces, value })],
    });
    replica.propose(forged, Duration::from_secs(5)).await.unwrap();
    let public = node.0.barrier().config().unwrap().unwrap();
    assert_eq!(public.held_with(&stranger.public()).count(), 1);

    let new = Person(HolderKey::generate());
    for (holder, why) in [
        (format!("Cy={own}"), "there twice"),
        (format!("<B>ann={}", new.public()), "name of another"),
        (format!("Cy=passkey:{}", new.public()), "no recovery key"),
        (format!("Cy\u{202e}={}", new.public()), "visible characters"),
        (format!("Cy={}", *new.0.to_text()), "is a private key"),
        ("Cy".to_owned(), "not the name of a current holder"),
    ] {
        let start = json!({ "replace": "Bo Li", "holders": [holder] });
        refused(node, root, "sys/rekey/init", start, why).await;
    }
    let start = json!({ "replace": "Bo Li", "holders": [format!("Cy={}", new.public())] });
    node.post(root, "sys/rekey/init", start).await;
    for person in [ann, bo, &new, ann] {
        person.approve(node).await;
    }
    for person in [bo, stranger] {
        let status = person.request(node, &json!({ "action": "status" })).await;
        refused(node, "", HOLDER, status, "no key holder").await;
    }
}

#[tokio::test]
async fn proof_counts_once_and_for_ninety_days() {
    let Holders { node, root, shares, replica } = &Holders::open().await;
    let recent = async || node.data(root, "sys/ceremonies/holders").await["recent"].take();
    expect_denied(node.read("", "sys/ceremonies/holders").await);
    assert_eq!(recent().await, 2, "unsealing proves custody");
    let set_id = &node.data("", "sys/share-set").await["active"]["set_id"];
    let got = node.data("", "sys/ceremonies/challenge").await;
    let context =
        HolderContext::proof(text(&got["cluster_id"]), text(set_id), text(&got["challenge"]));
    let share = |at: usize| Share::parse(&shares[at]).unwrap();
    let signed_by = |at| json!({ "challenge": got["challenge"], "set_id": set_id, "share": share(2).index(), "signature": BASE64.encode(context.sign(&share(at))) });
    refused(node, "", PROVE, signed_by(1), "not made with this share").await;
    node.post("", PROVE, signed_by(2)).await;
    refused(node, "", PROVE, signed_by(2), "was used before").await;
    let now_ms = node.0.barrier().environment().wall_ms();
    for (days, expected) in [(89, 3), (91, 0)] {
        replica.set_time_ms(now_ms + days * 86_400_000);
        node.post(root, "cubbyhole/clock", json!({ "days": days })).await;
        assert_eq!(recent().await, expected);
    }
}
