//! Settings and roles of the AWS, Azure, Google Cloud, Kubernetes and RabbitMQ engines, with
//! Vault's results.

use holdfast_doubles::https::{Requests, serve_plain};
use holdfast_fixture::{
    Read, TestCluster, Write, expect_not_found, expect_ok, expect_refusal, expect_text, set_format,
};
use serde_json::json;
use std::sync::Arc;

async fn open() -> TestCluster {
    TestCluster::with_engines(&["aws", "azure", "gcp", "kubernetes", "rabbitmq"]).await
}

#[tokio::test]
async fn settings_are_read_back_as_in_vault() {
    let cluster = open().await;
    expect_not_found(cluster.read("aws/config/lease").await);
    expect_not_found(cluster.read("aws/static-creds/none").await);
    expect_not_found(cluster.read("rabbitmq/config/lease").await);
    assert_eq!(cluster.data("azure/config").await["root_password_ttl"], 0);
    let rules = "rules:\n- apiGroups: ['']\n  resources: [pods]\n  verbs: [list]\n";
    for (path, written, differing) in [
        (
            "aws/config/root",
            json!({ "max_retries": 10, "iam_endpoint": "localhost", "role_arn": "a" }),
            json!({ "access_key": "" }),
        ),
        (
            "aws/roles/r",
            json!({ "credential_type": "assumed_role", "policy_document": "{ \"a\": [\"b \\\" c\\\\\", 1] }", "iam_groups": ["g"] }),
            json!({ "policy_document": "{\"a\":[\"b \\\" c\\\\\",1]}", "role_arns": null }),
        ),
        ("azure/config", json!({ "tenant_id": "t" }), json!({ "root_password_ttl": 15_768_000 })),
        (
            "gcp/config",
            json!({ "ttl": 100, "max_ttl": 10, "service_account_email": "a@b" }),
            json!({}),
        ),
        (
            "kubernetes/config",
            json!({ "kubernetes_host": "https://127.0.0.1:1", "kubernetes_ca_cert": "later", "disable_local_ca_jwt": true }),
            json!({}),
        ),
        (
            "kubernetes/roles/r",
            json!({
                "allowed_kubernetes_namespaces": "B,a,a", "allowed_kubernetes_namespace_selector": "{\"matchLabels\": {\"a\":\"b\"}}",
                "generated_role_rules": rules, "kubernetes_role_type": "clusterrole", "token_default_ttl": 60,
            }),
            json!({ "allowed_kubernetes_namespaces": ["a", "b"], "kubernetes_role_type": "ClusterRole", "extra_labels": null }),
        ),
        ("rabbitmq/roles/r", json!({ "tags": "a" }), json!({ "vhost_topics": null })),
        ("rabbitmq/roles/r", json!({ "vhosts": "{}" }), json!({ "tags": "", "vhosts": {} })),
    ] {
        cluster.post(path, written.clone()).await;
        let shown = cluster.data(path).await;
        let mut expected = written.as_object().unwrap().clone();
        expected.extend(differing.as_object().unwrap().clone());
        for (field, value) in &expected {
            assert_eq!(&shown[field], value, "{path} {field}");
        }
    }
}

#[tokio::test]
async fn incomplete_settings_are_refused_when_they_are_used() {
    let cluster = open().await;
    for (path, body) in [
        (
            "aws/config/root",
            json!({ "iam_endpoint": "http://127.0.0.1:1", "sts_endpoint": "http://127.0.0.1:1" }),
        ),
        ("aws/roles/r", json!({ "credential_type": "assumed_role" })),
        ("aws/roles/user", json!({ "credential_type": "iam_user", "policy_arns": "a" })),
        ("azure/config", json!({ "tenant_id": "t", "endpoint": "https://127.0.0.1:1" })),
        ("gcp/config", json!({ "credentials": "{}", "endpoint": "https://127.0.0.1:1" })),
        (
            "kubernetes/config",
            json!({ "kubernetes_host": "https://127.0.0.1:1", "kubernetes_ca_cert": "later" }),
        ),
        (
            "kubernetes/roles/r",
            json!({ "allowed_kubernetes_namespace_selector": "{\"matchLabels\":{\"a\":\"b\"}}", "service_account_name": "a" }),
        ),
    ] {
        cluster.post(path, body).await;
    }
    for (path, body, expected) in [
        ("aws/creds/r", json!({}), "role_arns"),
        ("aws/creds/user", json!({}), "set credentials"),
        ("azure/rotate-root", json!({}), "client_id"),
        ("gcp/config/rotate-root", json!({}), "credentials"),
        ("kubernetes/creds/r", json!({ "kubernetes_namespace": "c" }), "kubernetes_ca_cert"),
    ] {
        let refusal = expect_refusal(cluster.write(path, body).await);
        assert!(refusal.to_string().contains(expected), "{path}: {refusal}");
    }
}

#[tokio::test]
async fn tenant_does_not_see_the_environment_of_the_pod() {
    let cluster = TestCluster::with_namespace("team").await;
    let in_team =
        |operation, path, body| cluster.node.call_in("team", &cluster.root, operation, path, body);
    expect_ok(in_team(Write, "sys/mounts/k", json!({ "type": "kubernetes" })).await);
    let refusal = expect_refusal(in_team(Read, "k/check", json!({})).await);
    assert!(
        refusal.to_string().starts_with("Missing environment variables: KUBERNETES_SERVICE_HOST"),
        "{refusal}"
    );
}

/// A double of IAM and STS that gives one response to all requests. Returns its URL and the
/// requests.
async fn serve(status: u16, body: &'static str) -> (String, Requests) {
    let requests = Requests::default();
    let seen = Arc::clone(&requests);
    let url = serve_plain(move |received| {
        seen.lock().unwrap().push(received.body.clone());
        (status, "", body.to_owned())
    });
    (url.await, requests)
}

#[tokio::test]
async fn sts_gets_group_policies_and_mfa_codes_at_a_fallback_endpoint() {
    let body = "<R><PolicyArn>attached</PolicyArn><member>inline</member><AccessKeyId>a</AccessKeyId>\
        <PolicyDocument>%7B%22Statement%22%3A%7B%22Sid%22%3A%22OfGroup%22%7D%7D</PolicyDocument>\
        <SecretAccessKey>s</SecretAccessKey></R>";
    let ((working, requests), (failing, _)) = (serve(200, body).await, serve(500, "").await);
    let cluster = open().await;
    let root = json!({
        "access_key": "a", "secret_key": "s", "iam_endpoint": working, "sts_endpoint": failing, "max_retries": 0,
        "sts_fallback_endpoints": [working], "sts_fallback_regions": ["eu-west-1"],
    });
    cluster.post("aws/config/root", root).await;
    let federated = json!({ "credential_type": "federation_token", "iam_groups": "g", "policy_document": "{\"Statement\":[{\"Sid\":\"Own\"}]}" });
    let session = json!({ "credential_type": "session_token", "mfa_serial_number": "device" });
    for (name, role, expected) in [
        ("federated", federated, ["arn=attached", "OfGroup", "Own"]),
        ("session", session, ["GetSessionToken", "SerialNumber=device", "TokenCode=123456"]),
    ] {
        cluster.post(&format!("aws/roles/{name}"), role).await;
        cluster.post(&format!("aws/sts/{name}"), json!({ "mfa_code": "123456" })).await;
        let last = requests.lock().unwrap().pop().unwrap();
        assert!(expected.iter().all(|part| last.contains(part)), "{last}");
    }
    let (empty, _) = serve(200, "<R/>").await;
    cluster.post("aws/config/root", json!({ "iam_endpoint": empty })).await;
    cluster.post("aws/roles/federated", json!({ "policy_document": "" })).await;
    expect_text(cluster.read("aws/sts/federated").await, "no policies");
}

/// This process has no identity, and the endpoint is not listed for it.
#[tokio::test]
async fn mount_of_an_earlier_format_uses_the_identity_of_the_node_only_when_asked() {
    let cluster = open().await;
    let role = json!({ "credential_type": "iam_user", "policy_arns": "a" });
    cluster.post("aws/roles/user", role).await;
    let url = "https://127.0.0.1:1";
    let account = json!({ "service_account_email": "a@b", "secret_type": "service_account_key" });
    let mounts = [
        (
            "aws/config/root",
            json!({ "iam_endpoint": url, "sts_endpoint": url }),
            "access_key",
            "aws/creds/user",
            json!({}),
        ),
        (
            "azure/config",
            json!({ "endpoint": url }),
            "client_secret",
            "azure/roles/a",
            json!({ "application_object_id": "app" }),
        ),
        ("gcp/config", json!({ "endpoint": url }), "credentials", "gcp/static-account/a", account),
    ];
    set_format(&cluster, 5).await;
    for (config, settings, _, path, body) in mounts.clone() {
        expect_text(cluster.write(path, body).await, "to use the node");
        cluster.post(config, settings).await;
    }
    set_format(&cluster, 6).await;
    for (config, settings, field, path, body) in mounts {
        for (change, expected) in
            [(settings, "to use the node"), (json!({ field: "" }), "cloud_identity_hosts")]
        {
            cluster.post(config, change).await;
            let refusal = cluster.refusal(path, body.clone()).await;
            assert!(refusal.contains(expected), "{path}: {refusal}");
        }
    }
}
