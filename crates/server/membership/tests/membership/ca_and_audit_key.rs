//! Rotations of the CA and the audit key, and restores across them.

use holdfast_barrier::snapshot::{Keep, Restorer, Snapshot};
use holdfast_fixture::snapshots::{restore, save, send};
use holdfast_fixture::{
    Node, Read, Write, expect_denied, expect_ok, expect_refusal, expect_text, members,
};
use holdfast_membership::ca::follower::NodeTrust;
use serde_json::{Value as Json, json};

const CA: &str = "sys/rotate/ca";
const AUDIT_KEY: &str = "sys/rotate/audit-key";

struct AnyFiles;

impl NodeTrust for AnyFiles {
    fn trusts(&self, _: &str) -> bool {
        true
    }
    fn is_issued_by(&self, _: &str) -> bool {
        true
    }
    fn set_trusted(&mut self, _: &str, _: bool) -> Result<(), String> {
        Ok(())
    }
    fn renew(&mut self) -> Result<(), String> {
        Ok(())
    }
}

async fn rotate_both(node: &Node, token: &str) {
    for step in ["prepare", "switch", "finish"] {
        node.post(token, CA, json!({ "step": step })).await;
        node.0.follow_ca(&mut AnyFiles).await.unwrap();
    }
    node.post(token, AUDIT_KEY, json!({})).await;
}

/// Returns a new root token.
async fn restore_by_force(node: &Node, token: &str, file: &[u8], share: &str) -> String {
    let (ca, chain) = (node.0.issuing_ca().unwrap(), node.0.cross_certificates().unwrap());
    expect_ok(restore(node, token, "10.0.0.1", file, true).await);
    node.post("", "sys/unseal", json!({ "key": share })).await;
    node.0.restore_members(&ca).await.unwrap();
    assert_eq!(node.0.issuing_ca().unwrap(), ca);
    assert_eq!(node.0.cross_certificates().unwrap(), chain);
    generate_root(node, share).await
}

async fn generate_root(node: &Node, share: &str) -> String {
    let made = node.post_data("", "sys/generate-root/attempt", json!({ "key": share })).await;
    let encoded = json!({ "encoded_token": made["encoded_token"], "otp": made["otp"] });
    node.post_data("", "sys/decode-token", encoded).await["token"].as_str().unwrap().to_owned()
}

async fn exposure(node: &Node, token: &str) -> Json {
    let status = node.data(token, "sys/restore/status").await;
    let schedule = node
        .write(token, "sys/storage/raft/snapshot-auto/config/daily", json!({ "interval": "24h" }))
        .await;
    assert_eq!(schedule.is_err(), status["exposed_ca"] == true);
    json!([status["revived_holders"].is_array(), status["exposed_ca"], status["exposed_audit_key"]])
}

#[tokio::test(start_paused = true)]
async fn restore_from_before_a_rotation_stays_exposed_until_a_rekey_and_then_both_rotations() {
    let (cluster, dir) = (members::cluster().await, tempfile::tempdir().unwrap());
    let (node, share) = (&cluster.node_in(&dir).await, &cluster.share);
    let old = save(node);
    rotate_both(node, &cluster.root).await;
    for path in ["sys/storage/raft/snapshot", "sys/storage/raft/snapshot-load"] {
        expect_text(send(node, &cluster.root, path, &old).await, "--force");
    }
    expect_ok(send(node, &cluster.root, "sys/storage/raft/snapshot-load-force", &old).await);
    let root = &restore_by_force(node, &cluster.root, &save(node), share).await;
    assert_eq!(exposure(node, root).await, json!([false, false, false]));
    let root = &restore_by_force(node, root, &old, share).await;
    rotate_both(node, root).await;
    assert_eq!(exposure(node, root).await, json!([true, true, true]));
    let new = json!({ "secret_shares": 1, "secret_threshold": 1, "key": share });
    let made = node.post_data("", "sys/rekey/init", new).await;
    node.post("", "sys/rekey/verify", json!({ "key": made["keys"][0] })).await;
    assert_eq!(exposure(node, root).await, json!([false, true, true]));
    rotate_both(node, root).await;
    assert_eq!(exposure(node, root).await, json!([false, false, false]));
    let root = &restore_by_force(node, root, &old, share).await;
    assert_eq!(exposure(node, root).await, json!([true, true, true]));
    expect_ok(node.delete(root, "sys/restore/revived-keys").await);
    assert_eq!(exposure(node, root).await, json!([false, false, false]));
}

#[tokio::test]
async fn retired_audit_key_still_finds_its_records() {
    let (cluster, dir) = (members::cluster().await, tempfile::tempdir().unwrap());
    let (node, root) = (cluster.node_in(&dir).await, &cluster.root);
    node.post(
        root,
        "sys/audit/file",
        json!({ "type": "file", "options": { "file_path": "audit.log" } }),
    )
    .await;
    let hashes =
        async || node.post_data(root, "sys/audit-hash/file", json!({ "input": "a" })).await;
    let before = hashes().await;
    node.post(root, AUDIT_KEY, json!({})).await;
    let after = hashes().await;
    assert!(after["hash"] != before["hash"] && after["retired_hashes"][0] == before["hash"]);
    let accessor = &node.data(root, "auth/token/lookup-self").await["accessor"];
    let query = json!({ "accessor": accessor, "path": "sys/audit-hash" });
    let found = expect_ok(node.call(root, Read, "sys/audit-search", query).await).data.unwrap();
    assert_eq!(json!(found).to_string().matches("sys/audit-hash/file").count(), 2, "{found:?}");
}

#[tokio::test]
async fn rotations_need_sudo_in_the_root_namespace() {
    let cluster = members::cluster().await;
    let token =
        cluster.token_with(r#"path "*" { capabilities = ["create", "update", "read"] }"#).await;
    cluster.post("sys/namespaces/team", json!({})).await;
    for (path, body) in [(CA, json!({ "step": "prepare" })), (AUDIT_KEY, json!({}))] {
        expect_denied(cluster.node.write(&token, path, body.clone()).await);
        expect_refusal(
            cluster.node.call_in("team/", &cluster.root, Write, path, body.clone()).await,
        );
        cluster.post(path, body).await;
    }
}

#[tokio::test]
async fn finished_rotation_names_the_node_that_has_not_confirmed() {
    let cluster = members::cluster().await;
    let unconfirmed = async || {
        let status = cluster.data("sys/restore/status").await;
        status["ca_unconfirmed_nodes"].as_array().map_or(0, Vec::len)
    };
    for step in ["prepare", "switch", "finish"] {
        cluster.post(CA, json!({ "step": step })).await;
        assert_eq!(unconfirmed().await, 1, "{step}");
        cluster.node.0.follow_ca(&mut AnyFiles).await.unwrap();
        assert_eq!(unconfirmed().await, 0, "{step}");
    }
}

#[tokio::test(start_paused = true)]
async fn rotation_goes_on_when_the_old_state_completes_an_interrupted_restore() {
    for (trusts_both, phase) in [(true, "prepared"), (false, "none")] {
        let (cluster, dir) = (members::cluster().await, tempfile::tempdir().unwrap());
        let (node, share) = (&cluster.node_in(&dir).await, &cluster.share);
        let prepared = node.post_data(&cluster.root, CA, json!({ "step": "prepare" })).await;
        let trusted = match trusts_both {
            true => prepared["ca_pem"].as_str().unwrap().to_owned(),
            false => node.0.issuing_ca().unwrap(),
        };
        let (sender, kept) = std::sync::mpsc::channel();
        let keep: Keep = Box::new(move |old| {
            let file: Vec<u8> = old.flat_map(Result::unwrap).collect();
            sender.send(file.clone()).unwrap();
            Ok(Snapshot::check(&*file).unwrap())
        });
        let foreign = Snapshot::check(&*save(&members::cluster().await.node)).unwrap();
        let interrupted = node.0.barrier().restore(
            &foreign,
            std::io::empty(),
            Restorer::Operator { force: true },
            keep,
        );
        assert!(interrupted.await.is_err());
        expect_ok(restore(node, "", "10.0.0.1", &kept.try_recv().unwrap(), true).await);
        node.post("", "sys/unseal", json!({ "key": share })).await;
        node.0.restore_members(&trusted).await.unwrap();
        assert_eq!(node.data(&generate_root(node, share).await, CA).await["phase"], phase);
    }
}
