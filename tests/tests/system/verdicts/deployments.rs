//! The documented deployments pass `operator check` with the documented policy. `load_balancer.rs` has those behind
//! HAProxy.

use super::*;
use crate::members::{Keys, Machine, await_voters, invite};
use holdfast_tests::{Http, eventually, free_address};
use serde_json::json;
use std::fs;

const MANUAL: &str = concat!(
    include_str!("../../../../docs/operations/deploy.md"),
    include_str!("../../../../docs/operations/invitations.md")
);

fn in_manual(start: &str, end: &str) -> &'static str {
    MANUAL.split_once(start).unwrap().1.split_once(end).unwrap().0
}

pub(super) fn documented_policy() -> &'static str {
    in_manual("and this policy:\n\n```hcl\n", "```")
}

pub(super) async fn token_with(root: &Http, name: &str, policy: &str) -> String {
    root.post(&format!("sys/policies/acl/{name}"), json!({ "policy": policy })).await.expect(204);
    let made = root.post("auth/token/create-orphan", json!({ "policies": [name] })).await;
    made.expect(200).body["auth"]["client_token"].as_str().unwrap().to_owned()
}

/// Works through the production checklist until the check passes. Returns the token that replaces the root token.
pub(crate) async fn pass_checklist(address: &str, ca: &Path, root_token: &str) -> String {
    let pem = fs::read_to_string(ca).unwrap();
    let root = Http::trusting(address, Some(&pem)).with_token(root_token);
    if root.get("sys/audit").await.body["data"]["file/"].is_null() {
        root.enable_audit("audit.log").await;
    }
    let schedule = json!({ "interval": "1h", "storage_type": "local" });
    root.write("sys/storage/raft/snapshot-auto/config/hourly", schedule).await;
    let admin = token_with(&root, "admin", in_manual("write admin - <<'EOF'", "EOF")).await;
    let token = token_with(&root, "check", documented_policy()).await;
    root.post("auth/token/revoke-self", json!({})).await.expect(204);
    let members = root.with_token(&admin).get("sys/ha-status").await.body;
    until("the check to pass", PATIENCE, || async {
        for node in members["nodes"].as_array().unwrap() {
            let scraper = Http::trusting(node["api_address"].as_str().unwrap(), Some(&pem))
                .with_token(&admin);
            scraper.with_header("accept", "text/plain").get("sys/metrics").await;
        }
        let (code, text) = holdfast(address, ca, &token, "operator check --json");
        let report: Value = serde_json::from_str(&text).expect(&text);
        (code == 0 && report["not_checked"] == json!([])).then_some(()).ok_or(text)
    })
    .await;
    admin
}

/// The flags of the deployment guide and of the Helm chart.
#[tokio::test]
async fn cluster_from_invitations_passes() {
    let parent = tempfile::tempdir().unwrap();
    let mut all = ["one", "two", "three"].map(|name| Machine::new(&parent, name));
    let join = all.each_ref().map(|one| &*one.address).join(",");
    let file = |machine: &Machine| machine.dir.with_added_extension("token");
    for one in &mut all {
        one.start(
            &["--join", &join, "--token-file", file(one).to_str().unwrap()].map(str::to_owned),
        );
    }
    let [first, second, third] = &all;
    first.await_log("started").await;
    let (address, ca) = (format!("https://{}", first.address), first.dir.join("ca.pem"));
    let made = until("the initialization", PATIENCE, || async {
        let answer = first
            .http()
            .post("sys/init", json!({ "secret_shares": 5, "secret_threshold": 3 }))
            .await;
        (answer.status == 200).then_some(answer.body).ok_or(answer.text)
    })
    .await;
    let unseal = async |machine: &Machine| {
        eventually("an unsealed node", || async {
            for share in 0..3 {
                machine.http().post("sys/unseal", json!({ "key": made["keys"][share] })).await;
            }
            machine.http().get("sys/seal-status").await.body["sealed"] == false
        })
        .await;
    };
    unseal(first).await;
    let keys = Keys { share: String::new(), root: made["root_token"].as_str().unwrap().to_owned() };
    for one in [second, third] {
        fs::write(file(one), &invite(first, &keys, &["cluster", "invite"])[3]).unwrap();
    }
    await_voters(first, &keys, &[second, third]).await;
    unseal(second).await;
    unseal(third).await;
    pass_checklist(&address, &ca, &keys.root).await;
}

/// As their comments say, the examples get other addresses and a certificate for the API.
#[tokio::test]
async fn example_configurations_pass() {
    for (example, count) in [("three-node", 3), ("three-regions", 6)] {
        let cluster = Cluster::configured_for_load(count);
        let peers: Vec<_> = (0..count).map(|_| free_address()).collect();
        for (id, node) in (1..).zip(&cluster.nodes) {
            let path =
                format!("{}/../cluster-config/{example}/node{id}.toml", env!("CARGO_MANIFEST_DIR"));
            let tls = format!(
                "tls = {{ cert_file = 'certs/node-{id}.pem', key_file = 'certs/node-{id}.key' }}"
            );
            let mut text = (fs::read_to_string(path).unwrap())
                .replace(example, "test")
                .replace("http://", "https://")
                .replace("tls = \"off\"", &tls);
            for (at, (other, peer)) in cluster.nodes.iter().zip(&peers).enumerate() {
                text = text
                    .replace(
                        &format!("127.0.0.1:82{at}0"),
                        other.api.trim_start_matches("https://"),
                    )
                    .replace(&format!("127.0.0.1:830{}", other.id), &peer.to_string());
            }
            fs::write(&node.config, text).unwrap();
        }
        let cluster = cluster.made_ready().await;
        let ca = cluster.dir().join("certs/ca.pem");
        pass_checklist(&cluster.nodes[count - 1].api, &ca, &cluster.keys.root_token).await;
    }
}
