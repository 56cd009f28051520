//! Tests of the auth method `github` with a double of GitHub's API.

use holdfast_contract::{Refusal, Reply};
use holdfast_doubles::https::{Received, serve_plain};
use holdfast_fixture::{TestCluster, expect_ok, expect_text};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const CONFIG: &str = "auth/github/config";
const NEXT: &str = "Link: </elsewhere?page=2>; rel=\"next\"\r\n";

/// Ann is in another organization and, on the second page of each list, in `acme`.
fn api(received: &Received, is_member: bool) -> (u16, &'static str, Json) {
    let team = |name: &str, slug: &str, id: u8| json!([{ "name": name, "slug": slug, "organization": { "id": id } }]);
    let acme = json!({ "id": 7, "login": "acme" });
    match received.line.strip_prefix("GET /api/v3/").unwrap() {
        "orgs/acme" => (200, "", acme),
        "orgs/absent" => (404, "", json!({})),
        _ if !received.headers.contains("Bearer canary-pat") => (401, "", json!({})),
        "user" => (200, "", json!({ "id": 1, "login": "Ann" })),
        "user/orgs?per_page=100" => (200, NEXT, json!([{ "id": 8, "login": "other" }])),
        "user/orgs?per_page=100&page=2" if is_member => (200, "", json!([acme])),
        "user/orgs?per_page=100&page=2" => (200, "", json!([])),
        "user/teams?per_page=100" => (200, NEXT, team("Admins", "admins", 8)),
        "user/teams?per_page=100&page=2" => (200, "", team("Dev Ops", "dev-ops", 7)),
        line => panic!("{line}"),
    }
}

/// Also returns the switch for Ann's membership.
async fn cluster_with_github() -> (TestCluster, Arc<AtomicBool>) {
    let is_member = Arc::new(AtomicBool::new(true));
    let seen = Arc::clone(&is_member);
    let url = serve_plain(move |received| {
        let (status, headers, body) = api(received, seen.load(Ordering::SeqCst));
        (status, headers, body.to_string())
    })
    .await;
    let cluster = TestCluster::open().await;
    let config = json!({ "organization": "acme", "base_url": format!("{url}/api/v3"), "token_policies": "all" });
    for (path, body) in [
        ("sys/auth/github", json!({ "type": "github" })),
        (CONFIG, config),
        ("auth/github/map/teams/Dev-Ops", json!({ "value": "ops, Dev" })),
        ("auth/github/map/teams/admins", json!({ "value": "admin" })),
        ("auth/github/map/teams/default", json!({ "value": "member" })),
        ("auth/github/map/users/ann", json!({ "value": "own" })),
    ] {
        cluster.post(path, body).await;
    }
    (cluster, is_member)
}

async fn login(cluster: &TestCluster, token: &str) -> Result<Reply, Refusal> {
    cluster.other.write("", "auth/github/login", json!({ "token": token })).await
}

#[tokio::test]
async fn member_gets_the_policies_and_groups_of_teams_in_the_organization() {
    let (cluster, _) = cluster_with_github().await;
    let accessor = cluster.data("sys/auth/github").await["accessor"].clone();
    for name in ["Dev Ops", "admins"] {
        let group = json!({ "type": "external", "policies": name.replace(' ', "") });
        let group = cluster.post_data("identity/group", group).await;
        let alias =
            json!({ "name": name, "canonical_id": group["id"], "mount_accessor": accessor });
        cluster.post("identity/group-alias", alias).await;
    }
    let auth = expect_ok(login(&cluster, "canary-pat\n").await).auth.unwrap();
    assert_eq!(auth.token_policies, ["all", "default", "dev", "member", "ops", "own"]);
    assert_eq!(auth.identity_policies, ["devops"]);
    let own = cluster.node.data(&auth.client_token, "auth/token/lookup-self").await;
    assert_eq!(own["meta"], json!({ "org": "acme", "username": "Ann" }));
    assert_eq!(own["display_name"], "github-Ann");
    assert!(!Json::from(own).to_string().contains("canary"));
    expect_text(login(&cluster, "wrong").await, "Bad credentials");
}

#[tokio::test]
async fn renewal_requires_membership_and_the_same_policies() {
    let (cluster, is_member) = cluster_with_github().await;
    let token = expect_ok(login(&cluster, "canary-pat").await).auth.unwrap().client_token;
    let renew = || cluster.node.write(&token, "auth/token/renew-self", json!({}));
    expect_ok(renew().await);
    is_member.store(false, Ordering::SeqCst);
    for result in [renew().await, login(&cluster, "canary-pat").await] {
        expect_text(result, "user is not part of required org");
    }
    is_member.store(true, Ordering::SeqCst);
    expect_ok(cluster.delete("auth/github/map/users/ANN").await);
    expect_text(renew().await, "policies do not match");
    let other = serve_plain(|_| (500, "", String::new())).await;
    cluster.post(CONFIG, json!({ "base_url": other })).await;
    expect_text(renew().await, "base_url has changed");
}

#[tokio::test]
async fn settings_are_read_back_as_in_vault_and_checked() {
    let (cluster, _) = cluster_with_github().await;
    let config = cluster.data(CONFIG).await;
    assert_eq!(config["organization_id"], 7);
    assert!(config["base_url"].as_str().unwrap().ends_with("/api/v3/"));
    for (path, expected) in [
        ("teams/dev-ops", json!({ "key": "Dev-Ops", "value": "ops, Dev" })),
        ("teams", json!({ "keys": ["admins", "default", "dev-ops"] })),
    ] {
        let shown = cluster.data(&format!("auth/github/map/{path}")).await;
        assert_eq!(Json::from(shown), expected);
    }
    let absent = expect_ok(cluster.read("auth/github/map/teams/absent").await);
    assert_eq!((absent.status, absent.data), (Some(200), None));
    for (path, body, text) in [
        (CONFIG, json!({ "organization": "" }), "required parameter"),
        (CONFIG, json!({ "organization": "absent", "organization_id": 0 }), "unable to fetch"),
        (CONFIG, json!({ "base_url": "http://github.invalid/" }), "base_url"),
        ("auth/github/map/users/ann", json!({ "value": "a, ROOT" }), "root"),
    ] {
        let refusal = cluster.refusal(path, body).await;
        assert!(refusal.contains(text), "{refusal}");
    }
    let renamed = cluster.post(CONFIG, json!({ "organization": "new" })).await;
    assert!(renamed.warnings[0].contains("organization_id is unchanged"));
    let warnings = expect_ok(login(&cluster, "canary-pat").await).warnings;
    assert!(warnings[0].contains("organization name has changed"));
}
