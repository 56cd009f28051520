//! Tests of invitations and of the settings for members.

use holdfast_fixture::members::{cluster, new_authority, request};
use holdfast_fixture::{Node, TestCluster, expect_denied, expect_ok, expect_refusal, expect_text};
use holdfast_machine::testing::MemoryReplica;
use holdfast_membership::own_state::{SettingsReport, StartSettings};
use holdfast_membership::settings::ClusterSettings;
use holdfast_transport::{ClusterAuthority, Invitation, NodeKey};
use holdfast_types::Date;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use x509_parser::extensions::GeneralName;

async fn invite(cluster: &TestCluster) -> String {
    let made = cluster.post("sys/cluster/invite", json!({})).await;
    made.data.unwrap()["token"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn invitation_is_for_one_machine() {
    let cluster = cluster().await;
    let token = invite(&cluster).await;
    let (first, second) = (NodeKey::generate().unwrap(), NodeKey::generate().unwrap());
    let join = async |key: &NodeKey| {
        let request = request(&token, key);
        cluster.other.write("", "sys/cluster/join", request).await
    };
    let identity = expect_ok(join(&first).await).data.unwrap();
    assert_eq!(identity["node_id"], json!(2));
    assert_eq!(identity["members"][0]["id"], json!(1));
    expect_denied(join(&second).await);
    // The same machine can ask again, and gets an id that was never used.
    let again = expect_ok(join(&first).await).data.unwrap();
    assert_eq!(again["node_id"], json!(3));
    let authority = cluster.node.data("", "sys/cluster/authority").await;
    assert_eq!(authority["certificate"], identity["authority"]);
}

fn has_name(certificate: &Json, name: &GeneralName<'_>) -> bool {
    let pem = certificate.as_str().unwrap().as_bytes();
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem).unwrap();
    let certificate = pem.parse_x509().unwrap();
    let names = certificate.subject_alternative_name().unwrap().unwrap();
    names.value.general_names.iter().any(|one| one == name)
}

/// Whether a certificate is valid for 10.0.0.2.
fn names_the_address(certificate: &Json) -> bool {
    has_name(certificate, &GeneralName::IPAddress(&[10, 0, 0, 2]))
}

#[tokio::test]
async fn joining_node_gets_only_the_names_of_its_invitation() {
    let cluster = cluster().await;
    let path = "sys/cluster/invite";
    for name in ["node-1.tests", "*.example"] {
        expect_text(cluster.write(path, json!({ "tls_names": name })).await, "tls_names");
    }
    let names = json!({ "tls_names": ["vault.example"] });
    let made = cluster.post_data(path, names).await;
    // A later invitation must not change the names of the first.
    invite(&cluster).await;
    let mut body = request(made["token"].as_str().unwrap(), &NodeKey::generate().unwrap());
    body["tls_names"] = json!(["own-choice.example"]);
    let (node, path) = (&cluster.other, "sys/cluster/join");
    let issued = node.post_data("", path, body.clone()).await;
    assert_eq!(issued["tls_names"], json!(["vault.example"]));
    let granted = GeneralName::DNSName("vault.example");
    assert!(!has_name(&issued["certificate"], &granted));
    body["node_id"] = issued["node_id"].clone();
    let added = node.post_data("", path, body).await;
    assert!(has_name(&added["certificate"], &granted));
    let chosen = GeneralName::DNSName("own-choice.example");
    assert!(!has_name(&added["certificate"], &chosen));
}

#[tokio::test]
async fn joining_node_inherits_the_current_settings() {
    let cluster = cluster().await;
    cluster.other.0.set_start_settings(StartSettings {
        timing: "wan".to_owned(),
        home_region: "north".to_owned(),
        ..StartSettings::default()
    });
    let of_file = ClusterSettings {
        read_leases: Some(true),
        read_lease_holders: Some(Vec::new()),
        read_lease_regions: Some(vec!["south".to_owned()]),
        ..ClusterSettings::default()
    };
    cluster.other.0.report_settings(SettingsReport {
        of_file,
        client_ca_pem: Some("the CAs".to_owned()),
        ..SettingsReport::default()
    });
    let body = request(&invite(&cluster).await, &NodeKey::generate().unwrap());
    let identity = cluster.other.post_data("", "sys/cluster/join", body).await;
    assert_eq!(identity["timing"], "wan");
    assert_eq!(identity["require_client_cert"], true);
    assert_eq!(identity["client_ca"], "the CAs");
    assert_eq!(identity["home_region"], "north");
    assert_eq!(identity["read_leases"], true);
    assert_eq!(identity["read_lease_holders"], json!([]));
    assert_eq!(identity["read_lease_regions"], json!(["south"]));
}

#[tokio::test]
async fn invitation_works_at_once_after_the_first_unseal() {
    let node = Node::over(Arc::new(MemoryReplica::new()));
    node.0.offer_authority(new_authority()).await;
    let shares = json!({ "secret_shares": 1, "secret_threshold": 1 });
    let made = node.post_data("", "sys/init", shares).await;
    node.post("", "sys/unseal", json!({ "key": made["keys"][0] })).await;
    let root = made["root_token"].as_str().unwrap();
    let invitation = node.post(root, "sys/cluster/invite", json!({})).await;
    assert!(invitation.data.unwrap()["token"].is_string());
}

#[tokio::test]
async fn certificate_names_the_address_only_after_it_was_confirmed() {
    let cluster = cluster().await;
    let token = invite(&cluster).await;
    let key = NodeKey::generate().unwrap();
    let identity = request(&token, &key);
    // The leader reaches new nodes through `other`, and never through `node`.
    let join =
        async |node: &Node, body: &Json| node.post("", "sys/cluster/join", body.clone()).await.data;
    let issued = join(&cluster.node, &identity).await.unwrap();
    assert!(!names_the_address(&issued["certificate"]));
    let mut admission = identity.clone();
    admission["node_id"] = issued["node_id"].clone();
    let refused = join(&cluster.node, &admission).await.unwrap();
    assert_eq!((&refused["added"], &refused["certificate"]), (&json!(false), &Json::Null));
    let added = join(&cluster.other, &admission).await.unwrap();
    assert!(names_the_address(&added["certificate"]));
    // One invitation is for one member.
    expect_denied(cluster.other.write("", "sys/cluster/join", identity).await);

    admission["certificate_request"] = json!(NodeKey::generate().unwrap().request().unwrap());
    expect_denied(cluster.other.write("", "sys/cluster/join", admission).await);
}

#[tokio::test]
async fn invalid_invitations_get_the_same_answer_and_cost_nothing() {
    let cluster = cluster().await;
    let key = NodeKey::generate().unwrap();
    let mut invented = Invitation::parse(&invite(&cluster).await).unwrap();
    invented.proof[15] ^= 1;
    let before = (cluster.replica.proposals(), cluster.replica.read_rounds());
    for token in ["", "x", &invented.to_text()] {
        let joining = request(token, &key);
        let path = "sys/cluster/join";
        expect_denied(cluster.node.write("", path, joining).await);
        expect_denied(cluster.node.write("", path, json!({ "token": token })).await);
    }
    let after = (cluster.replica.proposals(), cluster.replica.read_rounds());
    assert_eq!(before, after);

    let expiring = invite(&cluster).await;
    // Nobody has used it yet, so there is nobody to admit.
    let admission = json!({ "token": expiring });
    expect_denied(cluster.node.write("", "sys/cluster/join", admission).await);
    cluster.set_time_ms(2 * 60 * 60 * 1000).await;
    let late = request(&expiring, &key);
    expect_denied(cluster.node.write("", "sys/cluster/join", late).await);
}

#[tokio::test]
async fn join_refuses_other_nodes_names_and_invalid_fields() {
    let cluster = cluster().await;
    let key = NodeKey::generate().unwrap();
    for (field, value) in [
        ("api_address", "https://node-1.tests:8200"),
        ("api_address", "http://10.0.0.2:8200"),
        ("api_address", "https://10.0.0.1:8200"),
        ("peer_address", "10.0.0.2"),
        ("certificate_request", "x"),
    ] {
        let mut request = request(&invite(&cluster).await, &key);
        request[field] = json!(value);
        let answer = cluster.node.write("", "sys/cluster/join", request).await;
        let refusal = expect_refusal(answer).to_string();
        assert!(refusal.contains(field) && !refusal.contains(value), "{refusal}");
    }
}

#[tokio::test]
async fn dead_nodes_are_removed_only_with_safe_settings() {
    let cluster = TestCluster::open().await;
    let path = "sys/storage/raft/autopilot/configuration";
    for (settings, field) in [
        (json!({ "cleanup_dead_servers": true }), "min_quorum"),
        (
            json!({ "dead_server_last_contact_threshold": "59s" }),
            "dead_server_last_contact_threshold",
        ),
    ] {
        let refusal = expect_refusal(cluster.write(path, settings).await);
        assert!(refusal.to_string().contains(field), "{refusal}");
    }
    cluster.post(path, json!({ "cleanup_dead_servers": true, "min_quorum": 3 })).await;
    let shown = expect_ok(cluster.other.read(&cluster.root, path).await);
    let shown = shown.data.unwrap();
    assert_eq!(shown["cleanup_dead_servers"], json!(true));
    assert_eq!(shown["dead_server_last_contact_threshold"], json!("24h0m0s"));
}

#[tokio::test]
async fn new_certificates_have_the_clusters_date_and_not_that_of_its_node() {
    const YEAR_MS: u64 = 365 * 24 * 3600 * 1000;
    let cluster = cluster().await;
    let date = Date::from_unix_ms(cluster.real_ms() - YEAR_MS);
    cluster.set_clocks(date.unix_ms());
    let prepare = json!({ "step": "prepare" });
    expect_text(cluster.write("sys/rotate/ca", prepare.clone()).await, "date");
    cluster.replica.correct_offset();

    let join = request(&invite(&cluster).await, &NodeKey::generate().unwrap());
    let joined = cluster.other.post_data("", "sys/cluster/join", join).await;
    assert!(ClusterAuthority::is_valid_at(joined["certificate"].as_str().unwrap(), date));
    let both = cluster.post_data("sys/rotate/ca", prepare).await;
    let both = both["ca_pem"].as_str().unwrap();
    let new = &both[both.rfind("-----BEGIN").unwrap()..];
    assert!(ClusterAuthority::is_valid_at(new, date));
    assert!(!ClusterAuthority::is_valid_at(both, date));
}

#[tokio::test]
async fn node_with_a_manual_certificate_begins_no_ca_rotation() {
    let cluster = cluster().await;
    cluster.node.0.set_start_settings(StartSettings {
        has_manual_certificate: true,
        ..StartSettings::default()
    });
    let prepared = cluster.write("sys/rotate/ca", json!({ "step": "prepare" }));
    expect_text(prepared.await, "peer.certificate_lifetime");
    assert_eq!(cluster.data("sys/rotate/ca").await["phase"], "none");
}
