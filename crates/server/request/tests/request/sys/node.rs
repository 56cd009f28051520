//! Tests of node actions: initialisation, unsealing, health, metrics and the OpenAPI document.

use holdfast_contract::Refusal;
use holdfast_fixture::{Node, TestCluster, expect_ok, expect_refusal};
use holdfast_machine::testing::MemoryReplica;
use holdfast_machine::{MemberStatus, ReplicaStatus, Role};
use holdfast_types::NodeId;
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// Makes the node a follower of node 2.
fn follow(status: &mut ReplicaStatus) {
    status.role = Role::Follower;
    status.leader = Some(NodeId(2));
    status.members.push(MemberStatus {
        id: NodeId(2),
        clock_skew_ms: Some(-900),
        rtt_us: Some(12_400),
        ..status.members[0].clone()
    });
}

async fn health(node: &Node, query: &str) -> Option<u16> {
    expect_ok(node.read("", &format!("sys/health?{query}")).await).status
}

#[tokio::test]
async fn health_returns_configurable_status_codes() {
    let empty = Node::over(Arc::new(MemoryReplica::new()) as _);
    assert_eq!(health(&empty, "").await, Some(501));
    assert_eq!(health(&empty, "uninitcode=299").await, Some(299));

    let cluster = TestCluster::open().await;
    assert_eq!(health(&cluster.node, "").await, Some(200));
    assert_eq!(health(&cluster.node, "activecode=204").await, Some(204));
    cluster.replica.edit_status(follow);
    assert_eq!(health(&cluster.node, "").await, Some(429));
    assert_eq!(health(&cluster.node, "standbyok=true").await, Some(200));
    assert_eq!(health(&cluster.node, "perfstandbyok=1").await, Some(200));
    assert_eq!(health(&cluster.node, "standbycode=206").await, Some(206));
    cluster.replica.edit_status(|status| {
        follow(status);
        status.quorum_age_ms = Some(5_000);
    });
    assert_eq!(health(&cluster.node, "standbyok=true").await, Some(474));
    cluster.replica.edit_status(|_| {});
    cluster.replica.set_available(false);
    assert_eq!(health(&cluster.node, "").await, Some(474));
    cluster.replica.set_available(true);
    cluster.post("sys/seal", json!({})).await;
    assert_eq!(health(&cluster.node, "").await, Some(503));
    assert_eq!(health(&cluster.node, "sealedcode=200").await, Some(200));
    for bad in ["sealedcode=7", "sealedcode=70000", "sealedcode=canary"] {
        let refusal = expect_refusal(cluster.node.read("", &format!("sys/health?{bad}")).await);
        assert!(!refusal.to_string().contains("canary"), "{refusal}");
    }
}

#[tokio::test]
async fn health_reports_clock_skew_and_round_trip_to_the_leader() {
    let cluster = TestCluster::open().await;
    let measured = async || {
        let shown = cluster.node.data("", "sys/health").await;
        json!([shown["clock_skew_ms"], shown["echo_duration_ms"]])
    };
    assert_eq!(measured().await, json!([0, 0]));
    cluster.replica.edit_status(follow);
    assert_eq!(measured().await, json!([-900, 12]));
}

#[tokio::test]
async fn second_initialisation_is_rejected() {
    let cluster = TestCluster::open().await;
    for node in [&cluster.node, &*cluster.other] {
        let request = json!({ "secret_shares": 1, "secret_threshold": 1 });
        let refusal = expect_refusal(node.write("", "sys/init", request).await);
        assert!(matches!(refusal, Refusal::Invalid(_)));
        assert_eq!(refusal.to_string(), "Vault is already initialized");
    }
    let status = cluster.node.data("", "sys/init").await;
    assert_eq!(status["initialized"], json!(true));
}

#[tokio::test]
async fn invalid_share_options_are_rejected_without_side_effects() {
    let replica = Arc::new(MemoryReplica::new());
    let node = Node::over(Arc::clone(&replica) as _);
    for (request, field) in [
        (json!({}), "secret_shares"),
        (json!({ "secret_shares": 0, "secret_threshold": 0 }), "secret_shares"),
        (json!({ "secret_shares": 256, "secret_threshold": 2 }), "secret_shares"),
        (json!({ "secret_shares": 2, "secret_threshold": 3 }), "secret_threshold"),
        (json!({ "secret_shares": 2, "secret_threshold": 1 }), "secret_threshold"),
        (json!({ "secret_shares": 1, "secret_threshold": 1, "pgp_keys": ["canary"] }), "pgp_keys"),
    ] {
        let text = node.refusal("", "sys/init", request).await;
        assert!(text.contains(field) && !text.contains("canary"), "{text}");
    }
    assert_eq!(replica.proposals(), 0);
    let refusal = expect_refusal(node.write("", "sys/unseal", json!({ "key": "00" })).await);
    assert!(matches!(refusal, Refusal::Invalid(_)), "{refusal}");
}

#[tokio::test]
async fn wrong_share_is_rejected_without_echoing_it() {
    let cluster = TestCluster::open().await;
    cluster.post("sys/seal", json!({})).await;
    let (first, rest) = cluster.share.split_at(2);
    let flipped = format!("{}{rest}", if first == "00" { "01" } else { "00" });
    for (key, part) in [(flipped.as_str(), "share"), ("canary", "not a share"), ("", "not a share")]
    {
        let answer = cluster.node.write("", "sys/unseal", json!({ "key": key })).await;
        let text = expect_refusal(answer).to_string();
        assert!(text.contains("\"key\"") && text.contains(part), "{text}");
        assert!(key.is_empty() || !text.contains(key), "{text}");
    }
    assert_eq!(cluster.node.data("", "sys/seal-status").await["progress"], json!(0));
    let opened = cluster.node.unseal(&cluster.share).await;
    assert_eq!(opened.data.unwrap()["sealed"], json!(false));
}

#[tokio::test]
async fn metrics_contain_no_request_data() {
    let cluster = TestCluster::open().await;
    cluster.post("kv/canary-path", json!({ "canary-key": "canary-value" })).await;
    let _denied = cluster.node.read("hfs.canary-token", "canary-mount/a").await;
    let _refused = cluster.write("sys/mounts/a", json!({ "type": "canary" })).await;
    let text = cluster.node.metrics(&cluster.root).await;
    assert!(text.contains("holdfast_requests_total{"), "{text}");
    assert!(text.contains("outcome=\"denied\""), "{text}");
    for secret in ["canary", &cluster.root, &cluster.share] {
        assert!(!text.contains(secret), "{text}");
    }
}

#[tokio::test]
async fn openapi_document_contains_every_route() {
    let cluster = TestCluster::open().await;
    let document = cluster.data("sys/internal/specs/openapi").await;
    let paths = document["paths"].as_object().unwrap();
    let mut expected: Vec<String> = [
        "init",
        "seal-status",
        "unseal",
        "seal",
        "health",
        "leader",
        "ha-status",
        "step-down",
        "key-status",
        "metrics",
        "internal/specs/openapi",
        "internal/ui/mounts",
        "internal/ui/mounts/{path}",
        "mounts",
        "mounts/{path}",
        "auth",
        "auth/{path}",
        "leases/revoke-prefix/{prefix}",
    ]
    .iter()
    .map(|pattern| format!("/sys/{pattern}"))
    .collect();
    let openapi_pattern = |pattern: &str| pattern.replace("*}", "}");
    for route in holdfast_access::POLICY_ROUTES {
        expected.push(format!("/sys/{}", openapi_pattern(route.pattern)));
    }
    for route in holdfast_access::TOKENS.routes.iter().copied().flatten() {
        expected.push(format!("/auth/token/{}", openapi_pattern(route.pattern)));
    }
    for kind in holdfast_engines::KINDS {
        for route in kind.routes.iter().copied().flatten() {
            let mount = match kind.version {
                "" => kind.name.to_owned(),
                version => format!("{{{}_v{version}_mount_path}}", kind.name),
            };
            expected.push(format!("/{mount}/{}", openapi_pattern(route.pattern)));
        }
    }
    for path in &expected {
        let item = paths.get(path).unwrap_or_else(|| panic!("{path} is missing"));
        let verbs = ["get", "post", "patch", "delete"];
        assert!(verbs.iter().any(|verb| item.get(verb).is_some()), "{path}");
        assert!(item["description"].as_str().is_some_and(|text| !text.is_empty()));
    }
    let none: &[Json] = &[];
    for (path, item) in paths {
        for named in item["parameters"].as_array().map_or(none, Vec::as_slice) {
            let name = named["name"].as_str().unwrap();
            assert!(path.contains(&format!("{{{name}}}")), "{path} {name}");
        }
    }
}
