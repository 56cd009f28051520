//! With an automatic seal and a login, machines are replaced unattended.

use super::three_voters;
use crate::cert::{authority_and_client, new_ca};
use futures::future::join_all;
use holdfast_tests::{Cluster, FormingSite, Http, eventually, printed, until};
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

fn policy(site: &FormingSite, further: &str) -> String {
    let rule = |address: &String| {
        format!(
            "path \"sys/cluster/invite/{address}\" {{\n capabilities = [\"update\", \"sudo\"]\n {further} }}\n"
        )
    };
    site.machines.iter().map(|machine| rule(&machine.address)).collect()
}

async fn site_with_login() -> (FormingSite, Http) {
    let mut site = FormingSite::prepare("").await;
    let (authority, client) = authority_and_client("node");
    site.append("setup/machines.pem", &authority);
    site.append("machine.pem", &client);
    site.append("seal.key", &"ab".repeat(32));
    fs::set_permissions(site.home().join("prod/seal.key"), fs::Permissions::from_mode(0o600))
        .unwrap();
    site.append("setup/policies/node.hcl", &policy(&site, ""));
    site.append(
        "setup/nodes.hcl",
        r#"auth "cert" {}
        path "auth/cert/certs/node" { certificate = { file = "machines.pem" } token_policies = ["node"] }"#,
    );
    site.append(
        "bootstrap.toml",
        "[bootstrap.join]\nmethod = 'cert'\nconfig = { name = 'node', client_cert = 'machine.pem' }\n\
         [[seal]]\ntype = 'key-file'\nname = 'file'\npath = 'seal.key'",
    );
    site.start_all();
    site.await_service().await;
    site.run("cluster fetch-ca prod").await;
    fs::remove_file(site.home().join("prod/bootstrap.key")).unwrap();
    let admin = site.accept_link().await;
    (site, admin)
}

async fn rekey(site: &FormingSite, admin: &Http) {
    admin.post("sys/rotate", json!({})).await.expect(204);
    site.run("operator rekey --init --threshold 2 --holder a --holder b --holder c --key a --yes")
        .await;
    site.run("operator rekey --key b --yes").await;
    for holder in ["a", "b", "c"] {
        site.run(&format!("operator rekey --verify --key {holder} --yes")).await;
    }
}

#[tokio::test]
async fn emptied_machines_join_and_vote_without_a_person() {
    let (mut site, admin) = site_with_login().await;
    let roster = admin.data("sys/ceremonies/holders").await;
    assert!(
        roster["holders"].as_array().unwrap().iter().all(|it| it["recent"] == false),
        "{roster}"
    );
    admin.put_secret("app", json!({ "a": "kept" })).await;
    let ca_file = site.home().join("prod/ca.pem");
    let ca = fs::read(&ca_file).unwrap();
    // The first node leads, so this is a change of the leader too.
    site.machines[0].lose_disk();
    fs::write(&ca_file, new_ca().pem()).unwrap();
    site.machines[0].start();
    site.machines[0].waits_for("its login to succeed").await;
    let audit = |at: usize| {
        fs::read_to_string(site.machines[at].dir.join("audit/audit.log")).unwrap_or_default()
    };
    assert!(!(audit(1) + &audit(2)).contains("auth/cert/login"));
    fs::write(&ca_file, ca).unwrap();
    for (at, through, id) in [(0, 1, 4), (2, 0, 5)] {
        if at != 0 {
            rekey(&site, &site.log_in(through).await).await;
            site.machines[at].lose_disk();
            site.machines[at].start();
        }
        let writer = site.log_in(through).await;
        let write = async |client: usize| {
            let path = format!("secret/data/{id}/{client}");
            let body = || json!({ "data": { "a": "b" } });
            eventually("a write", async || writer.post(&path, body()).await.status == 200).await;
            path
        };
        let (paths, ()) = tokio::join!(join_all((0..32).map(write)), site.await_service());
        let reader = site.log_in(at).await;
        for path in paths {
            reader.get(&path).await.expect(200);
        }
        let members = three_voters(&site, &site.log_in(through).await).await;
        assert!(members.iter().any(|it| it["node_id"] == id), "{members:?}");
        assert_eq!(site.log_in(at).await.data("secret/data/app").await["data"]["a"], "kept");
    }
    let found = site.run("audit search sys/cluster/invite/ --json").await;
    assert!(found.contains(&site.machines[2].address), "{found}");
}

#[tokio::test]
async fn role_of_a_node_only_replaces_a_silent_member_at_its_address() {
    let (mut site, admin) = site_with_login().await;
    let made = admin.write("auth/token/create-orphan", json!({ "policies": ["node"] })).await;
    let node = admin.with_token(made["auth"]["client_token"].as_str().unwrap());
    let path = format!("sys/cluster/invite/{}", site.machines[2].address);
    assert!(node.post(&path, json!({})).await.expect(400).text.contains("is not silent"));
    for other in ["sys/cluster/invite", "sys/cluster/invite/other.example:8200"] {
        node.post(other, json!({})).await.expect(403);
    }
    admin.post("sys/cluster/invite/other.example", json!({})).await.expect(400);
    admin.write("sys/namespaces/team", json!({})).await;
    let in_child = admin.post("team/sys/cluster/invite/other.example:8200", json!({})).await;
    assert!(in_child.status.is_client_error(), "{}", in_child.text);

    site.machines[2].lose_disk();
    let made = until("the member to be silent", Duration::from_secs(30), || async {
        let answer =
            node.post(&path, json!({ "tls_names": ["bank.example"], "replaces": 1 })).await;
        (answer.status == 200).then_some(answer.body).ok_or(answer.text)
    })
    .await;
    let third = admin.data("sys/ha-status").await["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["api_address"] == format!("https://{}", site.machines[2].address))
        .unwrap()["node_id"]
        .clone();
    assert_eq!(made["data"]["replaces"], third);
    let key = rcgen::KeyPair::generate().unwrap();
    let request =
        rcgen::CertificateParams::default().serialize_request(&key).unwrap().pem().unwrap();
    let (host, port) = site.machines[2].address.split_once(':').unwrap();
    let port: u16 = port.parse().unwrap();
    let join = async |host: &str, peer_port: u16| {
        let body = json!({
            "token": made["data"]["token"], "certificate_request": request,
            "api_address": format!("https://{host}:{port}"), "peer_address": format!("{host}:{peer_port}"),
        });
        site.machines[0].http().post("sys/cluster/join", body).await
    };
    join("127.0.0.2", port + 1).await.expect(403);
    join(host, 9).await.expect(403);
    assert_eq!(join(host, port + 1).await.expect(200).body["data"]["tls_names"], json!([]));

    let group =
        r#"control_group = { factor "ops" { identity { group_names = ["ops"] approvals = 1 } } }"#;
    let anna = admin.data("auth/token/lookup-self").await["entity_id"].clone();
    admin.write("identity/group/name/ops", json!({ "member_entity_ids": [anna] })).await;
    admin.write_policy("node", &policy(&site, group)).await;
    site.machines[2].start();
    site.machines[2].waits_for("the approval of its request to join").await;
    let waiting: serde_json::Value = site.run("approvals --json").await.parse().unwrap();
    site.run(&format!("approve {}", waiting["data"]["keys"][0].as_str().unwrap())).await;
    three_voters(&site, &admin).await;
}

#[tokio::test]
async fn share_that_reaches_no_sealed_node_is_an_error() {
    let mut cluster = Cluster::ready(3).await;
    let share = cluster.keys.shares[0].clone();
    assert!(cluster.run(&["operator", "unseal", &share]).status.success());
    cluster.node(3).kill();
    let refused = cluster.run(&["operator", "unseal", &share]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(printed(&refused).contains("--allow-undelivered"));
    assert!(cluster.run(&["operator", "unseal", "--allow-undelivered", &share]).status.success());
    cluster.node(2).kill();
    cluster.start(2).await;
    eventually("the share to count for node 2", async || {
        cluster.run(&["operator", "unseal", &share]).status.success()
    })
    .await;
    assert_eq!(cluster.http(2).get("sys/seal-status").await.body["progress"], 1);
}
