//! Tests of the secrets engine `gcp` with a double of Google's APIs.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_contract::{Refusal, Reply};
use holdfast_doubles::google::{self, APP, ROOT, Shared};
use holdfast_fixture::{
    MINUTE_MS, TestCluster, Write, expect_ok, expect_refusal, expect_text, expect_upstream,
    hours_pass,
};
use rcgen::{KeyPair, PKCS_RSA_SHA256, PublicKeyData};
use serde_json::{Value as Json, json};

/// The number of uploaded keys that exist.
fn uploaded(google: &Shared) -> usize {
    let google = google.lock().unwrap();
    google.keys.keys().filter(|(_, id)| id != "first").count()
}

/// A cluster with the configured engine and the static account `keys`.
async fn open() -> (TestCluster, Shared) {
    let (google, mut config) = google::start().await;
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    cluster.enable_engine("gcp").await;
    config["ttl"] = json!("1h");
    cluster.post("gcp/config", config).await;
    let account = json!({ "service_account_email": APP, "secret_type": "service_account_key" });
    cluster.post("gcp/static-account/keys", account).await;
    (cluster, google)
}

async fn new_key(cluster: &TestCluster) -> Result<Reply, Refusal> {
    cluster.read("gcp/static-account/keys/key").await
}

#[tokio::test]
async fn service_account_key_exists_as_long_as_its_lease() {
    let (cluster, google) = open().await;
    let reply = expect_ok(new_key(&cluster).await);
    let lease = reply.lease.unwrap();
    assert!(lease.renewable && lease.duration_s == 3600);
    let file = reply.data.unwrap()["private_key_data"].clone();
    let file = STANDARD.decode(file.as_str().unwrap()).unwrap();
    let file: Json = serde_json::from_slice(&file).unwrap();
    assert_eq!((&file["client_email"], &file["client_id"]), (&json!(APP), &json!("123")));
    let key = KeyPair::from_pem(file["private_key"].as_str().unwrap()).unwrap();
    let id = file["private_key_id"].as_str().unwrap().to_owned();
    let known = google.lock().unwrap().keys[&(APP.to_owned(), id)].1.clone();
    assert_eq!(known, key.der_bytes());

    let other = expect_ok(new_key(&cluster).await).lease.unwrap();
    expect_ok(cluster.delete("gcp/static-account/keys").await);
    let revoke = |id: &str| {
        let body = json!({ "lease_id": id });
        cluster.other.write(&cluster.root, "sys/leases/revoke", body)
    };
    expect_ok(revoke(&lease.lease_id).await);
    assert_eq!(uploaded(&google), 1);
    // Google's list does not contain the new key yet.
    google.lock().unwrap().is_late = true;
    expect_upstream(revoke(&other.lease_id).await);
    google.lock().unwrap().is_late = false;
    hours_pass(&cluster, 2 * MINUTE_MS).await;
    assert_eq!(uploaded(&google), 0);
}

#[tokio::test]
async fn crash_at_any_step_leaves_no_key() {
    let (cluster, google) = open().await;
    let before = cluster.records();
    let mut from_ms = 10 * MINUTE_MS;
    for (proposal, committed) in [(0, false), (0, true), (1, false), (1, true)] {
        cluster.crash_during(proposal, committed, new_key(&cluster)).await;
        assert_eq!(uploaded(&google), proposal);
        hours_pass(&cluster, from_ms).await;
        from_ms += 300 * MINUTE_MS;
        assert_eq!(uploaded(&google), 0, "{proposal} {committed}");
        assert_eq!(cluster.records(), before, "{proposal} {committed}");
    }
}

#[tokio::test]
async fn root_key_is_replaced_after_interrupted_rotation() {
    let (cluster, google) = open().await;
    let rotate = "gcp/config/rotate-root";
    cluster.crash_during(1, false, cluster.write(rotate, json!({}))).await;
    assert_eq!(google.lock().unwrap().keys.len(), 2);
    let reply = cluster.other.post(&cluster.root, rotate, json!({})).await;
    assert_eq!(reply.data.unwrap()["private_key_id"], "uploaded1");
    let left: Vec<String> = google.lock().unwrap().keys.keys().map(|(_, id)| id.clone()).collect();
    assert_eq!(left, ["uploaded1"]);
    expect_ok(new_key(&cluster).await);
    let shown = Json::from(cluster.data("gcp/config").await).to_string();
    assert!(shown.contains(ROOT) && !shown.contains("PRIVATE"), "{shown}");
}

#[tokio::test]
async fn access_tokens_have_scopes_and_no_lease() {
    let (cluster, _) = open().await;
    let account = json!({
        "service_account_email": APP, "ttl": "2h", "token_scopes": "https://www.googleapis.com/auth/pubsub",
    });
    for (path, lifetime) in [("static-account", "3600s"), ("impersonated-account", "7200s")] {
        cluster.post(&format!("gcp/{path}/app"), account.clone()).await;
        let reply = expect_ok(cluster.read(&format!("gcp/{path}/app/token")).await);
        assert!(reply.lease.is_none());
        let data = reply.data.unwrap();
        assert_eq!(
            (&data["token"], &data["expires_at_seconds"]),
            (&json!(lifetime), &json!(1_412_262_083))
        );
    }
}

#[tokio::test]
async fn invalid_accounts_are_refused() {
    let (cluster, _) = open().await;
    for (path, body, expected) in [
        ("config", json!({ "credentials": "{\"canary\": 1}" }), "JSON file"),
        ("config", json!({ "endpoint": "http://canary.example" }), "https"),
        ("static-account/a", json!({ "service_account_email": "canary" }), "email"),
        ("static-account/a", json!({ "service_account_email": APP }), "token_scopes"),
        (
            "static-account/keys",
            json!({ "secret_type": "access_token", "token_scopes": "https://x" }),
            "later",
        ),
        (
            "impersonated-account/a",
            json!({ "service_account_email": "no@proj.iam.gserviceaccount.com", "token_scopes": "https://x" }),
            "Unknown service account",
        ),
    ] {
        let text = cluster.refusal(&format!("gcp/{path}"), body).await;
        assert!(text.contains(expected) && !text.contains("canary"), "{text}");
    }
}

/// Writes a roleset for access tokens.
async fn write_roleset(cluster: &TestCluster, resource: &str) -> Result<Reply, Refusal> {
    let body = json!({
        "project": "proj", "token_scopes": "https://www.googleapis.com/auth/pubsub",
        "bindings": format!("resource \"{resource}\" {{ roles = [\"roles/viewer\"], }}"),
    });
    cluster.write("gcp/roleset/My_Team", body).await
}

/// The only account of the roleset, which must have its role.
fn only_account(google: &Shared) -> String {
    let google = google.lock().unwrap();
    let [account] = google.accounts.as_slice() else { panic!("{:?}", google.accounts) };
    assert_eq!(google.viewers, [format!("serviceAccount:{account}")]);
    account.clone()
}

#[tokio::test]
async fn roleset_account_is_replaced_and_deleted() {
    let (cluster, google) = open().await;
    expect_ok(write_roleset(&cluster, "projects/proj").await);
    let first = only_account(&google);
    assert!(first.starts_with("vaultmyteam-"), "{first}");
    expect_ok(write_roleset(&cluster, "projects/proj").await);
    assert_eq!(only_account(&google), first);
    let token = cluster.data("gcp/token/My_Team").await;
    assert_eq!(token["token"], "3600s");
    cluster.post("gcp/roleset/My_Team/rotate", json!({})).await;
    let second = only_account(&google);
    assert_ne!(first, second);
    let shown = cluster.data("gcp/roleset/My_Team").await;
    assert_eq!(shown["service_account_email"], json!(second));
    assert_eq!(shown["bindings"], json!({ "projects/proj": ["roles/viewer"] }));
    expect_ok(cluster.delete("gcp/roleset/My_Team").await);
    let google = google.lock().unwrap();
    assert!(google.accounts.is_empty() && google.viewers.is_empty());
}

#[tokio::test]
async fn interrupted_rolesets_leave_no_unknown_account() {
    let (cluster, google) = open().await;
    let before = cluster.records();
    let mut from_ms = 10 * MINUTE_MS;
    for (proposal, committed) in [(0, true), (1, false), (1, true)] {
        cluster.crash_during(proposal, committed, write_roleset(&cluster, "projects/proj")).await;
        assert_eq!(google.lock().unwrap().accounts.len(), proposal);
        hours_pass(&cluster, from_ms).await;
        from_ms += 300 * MINUTE_MS;
        if proposal == 1 && committed {
            let first = only_account(&google);
            // The account is replaced, but the old one is not deleted yet.
            let rotate = "gcp/roleset/My_Team/rotate";
            cluster.crash_during(1, true, cluster.write(rotate, json!({}))).await;
            assert_eq!(google.lock().unwrap().accounts.len(), 2);
            hours_pass(&cluster, from_ms).await;
            from_ms += 300 * MINUTE_MS;
            assert_ne!(only_account(&google), first);
            expect_ok(cluster.other.delete(&cluster.root, "gcp/roleset/My_Team").await);
        }
        assert_eq!(google.lock().unwrap().accounts.len(), 0, "{proposal} {committed}");
        assert_eq!(cluster.records(), before, "{proposal} {committed}");
    }
    // Google refuses the roles of the new account.
    google.lock().unwrap().is_strict = true;
    let reply = expect_ok(write_roleset(&cluster, "projects/proj").await);
    let text = Json::from(reply.data.unwrap()).to_string();
    assert!(reply.status == Some(502) && text.contains("no right"), "{text}");
    hours_pass(&cluster, from_ms).await;
    assert_eq!(google.lock().unwrap().accounts.len(), 0);
    expect_text(write_roleset(&cluster, "//other.example/x").await, "not supported");
}

#[tokio::test]
async fn static_account_has_its_bindings_until_it_is_deleted() {
    let (cluster, google) = open().await;
    let path = "gcp/static-account/bound";
    let account = json!({
        "service_account_email": APP, "secret_type": "service_account_key",
        "bindings": "resource \"projects/proj\" { roles = [\"roles/viewer\"] }",
    });
    let token =
        cluster.token_with(&format!("path \"{path}\" {{ capabilities = [\"create\"] }}")).await;
    cluster.node.post(&token, path, account).await;
    assert_eq!(google.lock().unwrap().viewers, [format!("serviceAccount:{APP}")]);
    let expected = json!({ "projects/proj": ["roles/viewer"] });
    assert_eq!(cluster.data(path).await["bindings"], expected);
    expect_ok(cluster.delete(path).await);
    assert!(google.lock().unwrap().viewers.is_empty());
}

#[tokio::test]
async fn key_of_a_replaced_account_is_revoked() {
    let (cluster, google) = open().await;
    let roleset = json!({
        "project": "proj", "secret_type": "service_account_key",
        "bindings": "resource \"projects/proj\" { roles = [\"roles/viewer\"] }",
    });
    cluster.post("gcp/roleset/ci", roleset).await;
    let lease = expect_ok(cluster.read("gcp/roleset/ci/key").await).lease.unwrap();
    cluster.post("gcp/roleset/ci/rotate", json!({})).await;
    cluster.post("sys/leases/revoke", json!({ "lease_id": lease.lease_id })).await;
    assert_eq!(uploaded(&google), 0);
    assert!(google.lock().unwrap().policies.is_empty(), "keys need no impersonation");
}

#[tokio::test]
async fn bindings_reach_the_service_of_each_resource() {
    let (cluster, google) = open().await;
    let bindings = [
        "buckets/files",
        "projects/proj/topics/events",
        "projects/proj/datasets/sales",
        "//run.googleapis.com/projects/proj/locations/europe-west1/services/web",
    ]
    .map(|name| format!("resource \"{name}\" {{ roles = [\"roles/bigquery.dataViewer\"] }}"));
    let account = json!({
        "service_account_email": APP, "secret_type": "service_account_key", "bindings": bindings.join("\n"),
    });
    let holders = || {
        let google = google.lock().unwrap();
        let policies = google.policies.values();
        let count = policies.filter(|policy| policy.to_string().contains(APP)).count();
        (count, google.access.clone())
    };
    let mut access = google::dataset_access();
    let entry = json!({ "role": "READER", "userByEmail": APP });
    access.as_array_mut().unwrap().push(entry);
    // The second write must recognize the role under its legacy name.
    for _ in 0..2 {
        cluster.post("gcp/static-account/bound", account.clone()).await;
        assert_eq!(holders(), (3, access.clone()));
    }
    expect_ok(cluster.delete("gcp/static-account/bound").await);
    assert_eq!(holders(), (0, google::dataset_access()));
}

#[tokio::test]
async fn only_the_tokens_of_a_new_roleset_wait_for_its_role() {
    let (cluster, google) = open().await;
    expect_ok(write_roleset(&cluster, "projects/proj").await);
    google.lock().unwrap().late_tokens = 1;
    assert_eq!(cluster.data("gcp/token/My_Team").await["token"], "3600s");
    cluster.set_time_ms(60 * MINUTE_MS).await;
    google.lock().unwrap().late_tokens = 1;
    expect_text(cluster.read("gcp/token/My_Team").await, "serviceAccountTokenCreator");
}

#[tokio::test]
async fn access_token_is_reused_only_with_its_private_key_and_until_it_is_rejected() {
    let (google, mut config) = google::start().await;
    let cluster = TestCluster::with_engines(&["gcp"]).await;
    cluster.post("gcp/config", config.clone()).await;
    let account = json!({ "service_account_email": APP, "secret_type": "service_account_key" });
    for (is_revoked, grants) in [(false, 1), (false, 1), (true, 1), (false, 2)] {
        google.lock().unwrap().is_revoked = is_revoked;
        let written = cluster.write("gcp/static-account/a", account.clone()).await;
        assert_eq!(written.is_err(), is_revoked);
        assert_eq!(google.lock().unwrap().count("POST /token"), grants);
    }
    let mut file: Json = serde_json::from_str(config["credentials"].as_str().unwrap()).unwrap();
    file["private_key"] = json!(KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap().serialize_pem());
    config["credentials"] = json!(file.to_string());
    cluster.post("gcp/config", config).await;
    expect_text(cluster.write("gcp/static-account/a", account).await, "Invalid JWT");
}

/// This process has no identity. The system tests have nodes with one.
#[tokio::test]
async fn only_empty_credentials_in_the_root_namespace_get_as_far_as_the_identity_of_the_node() {
    let (google, config) = google::start().await;
    let cluster = TestCluster::with_namespace("team").await;
    let federation = r#"{"type": "external_account"}"#;
    for (namespace, mount, credentials, expected) in [
        ("", "none", "", "outbound.cloud_identity_hosts"),
        ("", "unusable", federation, "must be a service account key"),
        ("team", "tenant", "", "must be a service account key"),
    ] {
        let write = async |path: String, body: Json| {
            cluster.node.call_in(namespace, &cluster.root, Write, &path, body).await
        };
        expect_ok(write(format!("sys/mounts/{mount}"), json!({ "type": "gcp" })).await);
        let settings = json!({ "credentials": credentials, "endpoint": config["endpoint"] });
        expect_ok(write(format!("{mount}/config"), settings).await);
        let account = json!({ "service_account_email": APP, "secret_type": "service_account_key" });
        let refusal = expect_refusal(write(format!("{mount}/static-account/a"), account).await);
        assert!(refusal.to_string().contains(expected), "{mount}: {refusal}");
    }
    assert!(google.lock().unwrap().lines.is_empty());
}
