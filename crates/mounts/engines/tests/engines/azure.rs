//! Tests of the secrets engine `azure` with a double of Microsoft's APIs.

use holdfast_contract::{Refusal, Reply};
use holdfast_doubles::microsoft::{self, SCOPE, Shared};
use holdfast_fixture::{
    MINUTE_MS, TestCluster, Write, expect_ok, expect_refusal, expect_text, hours_pass,
};
use serde_json::{Value as Json, json};

/// A cluster with the roles `existing` and `new`.
async fn open() -> (TestCluster, Shared) {
    let (microsoft, config) = microsoft::start().await;
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    cluster.enable_engine("azure").await;
    cluster.post("azure/config", config).await;
    let existing = json!({ "application_object_id": "app", "ttl": "1h" });
    cluster.post("azure/roles/existing", existing).await;
    let roles = json!([{ "role_name": "Reader", "scope": SCOPE }]).to_string();
    let new = json!({
        "azure_roles": roles, "azure_groups": [{ "group_name": "staff" }], "ttl": "1h", "permanently_delete": true,
        "tags": "team:a", "sign_in_audience": "AzureADMultipleOrgs",
    });
    cluster.post("azure/roles/new", new).await;
    (cluster, microsoft)
}

async fn new_secret(cluster: &TestCluster, role: &str) -> Result<Reply, Refusal> {
    cluster.read(&format!("azure/creds/{role}")).await
}

async fn revoke(cluster: &TestCluster, reply: &Reply) {
    let id = json!({ "lease_id": reply.lease.as_ref().unwrap().lease_id });
    cluster.other.post(&cluster.root, "sys/leases/revoke", id).await;
}

#[tokio::test]
async fn secret_of_existing_application_ends_with_lease() {
    let (cluster, microsoft) = open().await;
    let reply = expect_ok(new_secret(&cluster, "existing").await);
    let data = reply.data.as_ref().unwrap();
    assert_eq!(data["client_id"], "client-app");
    assert_eq!(json!(microsoft.lock().unwrap().secrets("app")), json!([data["client_secret"]]));
    revoke(&cluster, &reply).await;
    assert_eq!(microsoft.lock().unwrap().created(), 0);
}

#[tokio::test]
async fn new_application_ends_with_its_lease() {
    let (cluster, microsoft) = open().await;
    let reply = expect_ok(new_secret(&cluster, "new").await);
    let client_id = reply.data.as_ref().unwrap()["client_id"].clone();
    {
        let microsoft = microsoft.lock().unwrap();
        let mut all = microsoft.applications.values();
        let made = all.find(|known| known["appId"] == client_id).unwrap();
        assert_eq!(made["tags"], json!(["team:a"]));
        assert_eq!(made["signInAudience"], "AzureADMultipleOrgs");
        assert!(microsoft.principals.contains(client_id.as_str().unwrap()));
        assert_eq!((microsoft.created(), microsoft.members.len()), (3, 1));
    }
    revoke(&cluster, &reply).await;
    let microsoft = microsoft.lock().unwrap();
    assert_eq!((microsoft.created(), microsoft.bin.len()), (0, 0));
}

#[tokio::test]
async fn crash_at_any_step_leaves_nothing_in_azure() {
    let (cluster, microsoft) = open().await;
    let before = cluster.records();
    let mut from_ms = 10 * MINUTE_MS;
    for role in ["existing", "new"] {
        for (proposal, committed) in [(0, true), (1, false), (1, true)] {
            cluster.crash_during(proposal, committed, new_secret(&cluster, role)).await;
            assert_eq!(microsoft.lock().unwrap().created() > 0, proposal == 1);
            hours_pass(&cluster, from_ms).await;
            from_ms += 300 * MINUTE_MS;
            assert_eq!(microsoft.lock().unwrap().created(), 0, "{role} {proposal} {committed}");
            assert_eq!(cluster.records(), before, "{role} {proposal} {committed}");
        }
    }
}

#[tokio::test]
async fn root_secret_is_replaced_after_interrupted_rotation() {
    let (cluster, microsoft) = open().await;
    let rotate = "azure/rotate-root";
    cluster.crash_during(1, false, cluster.write(rotate, json!({}))).await;
    assert_eq!(microsoft.lock().unwrap().secrets("root").len(), 3);
    cluster.other.post(&cluster.root, rotate, json!({})).await;
    let left = microsoft.lock().unwrap().secrets("root");
    assert!(
        left.len() == 2 && left[0] == "other" && left[1].starts_with("canary-secret"),
        "{left:?}"
    );
    expect_ok(new_secret(&cluster, "existing").await);
    let shown = Json::from(cluster.data("azure/config").await).to_string();
    assert!(shown.contains("client-root") && !shown.contains("canary"), "{shown}");
}

#[tokio::test]
async fn invalid_roles_and_secrets_are_refused() {
    let (cluster, _) = open().await;
    for (path, body, expected) in [
        ("config", json!({ "environment": "canary" }), "environment"),
        ("config", json!({ "tenant_id": "canary/x" }), "tenant_id"),
        ("roles/a", json!({}), "one of these"),
        ("roles/a", json!({ "azure_roles": "canary" }), "azure_roles"),
        ("roles/a", json!({ "azure_roles": [{ "scope": "/../canary" }] }), "scope"),
        ("roles/a", json!({ "application_object_id": "canary" }), "does not exist"),
    ] {
        let text = cluster.refusal(&format!("azure/{path}"), body).await;
        assert!(text.contains(expected) && !text.contains("canary"), "{text}");
    }
    cluster.post("azure/config", json!({ "client_secret": "canary-wrong" })).await;
    let text = expect_refusal(new_secret(&cluster, "existing").await).to_string();
    assert!(text.ends_with("AADSTS7000215: Invalid client secret provided."), "{text}");
}

#[tokio::test]
async fn explicit_max_ttl_limits_the_lease() {
    let (cluster, _) = open().await;
    let role = json!({ "ttl": 0, "explicit_max_ttl": "20m", "persist_app": false });
    cluster.post("azure/roles/existing", role).await;
    let reply = expect_ok(new_secret(&cluster, "existing").await);
    assert_eq!(reply.lease.unwrap().duration_s, 1200);
}

#[tokio::test]
async fn principal_is_created_once_graph_knows_its_application() {
    let (cluster, microsoft) = open().await;
    microsoft.lock().unwrap().unreplicated = 2;
    expect_ok(new_secret(&cluster, "new").await);
    let microsoft = microsoft.lock().unwrap();
    assert_eq!((microsoft.unreplicated, microsoft.created()), (0, 3));
}

#[tokio::test]
async fn concurrent_changes_of_one_application_are_repeated() {
    let (cluster, microsoft) = open().await;
    microsoft.lock().unwrap().conflicts = 2;
    let create = || new_secret(&cluster, "existing");
    let (first, second, third) = tokio::join!(create(), create(), create());
    let replies = [first, second, third].map(expect_ok);
    assert_eq!(microsoft.lock().unwrap().secrets("app").len(), 3);
    microsoft.lock().unwrap().conflicts = 1;
    revoke(&cluster, &replies[0]).await;
    assert_eq!(microsoft.lock().unwrap().secrets("app").len(), 2);
}

#[tokio::test]
async fn each_api_needs_one_token_until_it_refuses_that() {
    let (cluster, microsoft) = open().await;
    let reply = expect_ok(new_secret(&cluster, "new").await);
    revoke(&cluster, &reply).await;
    assert_eq!(microsoft.lock().unwrap().tokens, 2);
    // Gives status 403, as a missing permission does.
    microsoft.lock().unwrap().unreplicated = 1;
    expect_ok(new_secret(&cluster, "new").await);
    assert_eq!(microsoft.lock().unwrap().tokens, 3);
}

#[tokio::test]
async fn only_the_root_namespace_gets_as_far_as_the_identity_of_the_node() {
    let (microsoft, mut config) = microsoft::start().await;
    config["client_secret"] = json!("");
    let cluster = TestCluster::with_namespace("team").await;
    for (namespace, expected) in [("", "outbound.cloud_identity_hosts"), ("team", "root namespace")]
    {
        let write = |path: &'static str, body: Json| {
            cluster.node.call_in(namespace, &cluster.root, Write, path, body)
        };
        expect_ok(write("sys/mounts/azure", json!({ "type": "azure" })).await);
        expect_ok(write("azure/config", config.clone()).await);
        let role = json!({ "application_object_id": "app" });
        expect_text(write("azure/roles/a", role).await, expected);
    }
    assert_eq!(microsoft.lock().unwrap().tokens, 0);
}
