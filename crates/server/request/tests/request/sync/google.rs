//! Tests of what only Google Secret Manager has: states of versions, and replication.

use holdfast_doubles::secret_stores::{self, Shared};
use holdfast_fixture::{TestCluster, expect_text};
use serde_json::{Value as Json, json};

const DESTINATION: &str = "sys/sync/destinations/gcp-sm/prod";

/// A cluster with the secret `secret/db`, and a destination in which its copy is called `db`.
async fn open() -> (TestCluster, Shared) {
    let (stores, double) = secret_stores::start().await;
    let cluster = TestCluster::open_at(60_000).await;
    cluster.mount("secret", "2").await;
    put(&cluster, "first").await;
    let credentials = secret_stores::google_key_file(&double);
    let settings = json!({
        "credentials": credentials, "endpoint": double.url, "ca_cert": double.ca_pem,
        "secret_name_template": "{{ .SecretPath }}",
    });
    cluster.post(DESTINATION, settings).await;
    (cluster, stores)
}

async fn put(cluster: &TestCluster, password: &str) {
    cluster.post("secret/data/db", json!({ "data": { "password": password } })).await;
}

/// Syncs the secret now, and returns its status.
async fn set(cluster: &TestCluster, force: bool) -> Json {
    let path = format!("{DESTINATION}/associations/set");
    let body = json!({ "mount": "secret", "secret_name": "db", "force": force });
    let data = cluster.post_data(&path, body).await;
    let mut all = data["associated_secrets"].as_object().unwrap().values();
    all.next().unwrap()["sync_status"].clone()
}

async fn delete_copy(cluster: &TestCluster) {
    let path = format!("{DESTINATION}/associations/remove");
    let body =
        json!({ "mount": "secret", "secret_name": "db", "delete_copy": true, "force": true });
    cluster.post(&path, body).await;
}

fn states(stores: &Shared) -> Vec<&'static str> {
    stores.lock().unwrap().google_versions.states["db"].clone()
}

fn withdraw_latest(stores: &Shared, state: &'static str) {
    let mut stores = stores.lock().unwrap();
    let states = stores.google_versions.states.get_mut("db").unwrap();
    *states.last_mut().unwrap() = state;
}

#[tokio::test]
async fn disabled_or_destroyed_version_is_drift_that_force_repairs() {
    let (cluster, stores) = open().await;
    assert_eq!(set(&cluster, false).await, "SYNCED");
    for state in ["DISABLED", "DESTROYED"] {
        withdraw_latest(&stores, state);
        assert_ne!(set(&cluster, false).await, "SYNCED");
        assert_eq!(states(&stores).last(), Some(&state));
        assert_eq!(set(&cluster, true).await, "SYNCED");
    }
    assert_eq!(states(&stores), ["DISABLED", "DESTROYED", "ENABLED"]);
    withdraw_latest(&stores, "DISABLED");
    delete_copy(&cluster).await;
    assert_eq!(stores.lock().unwrap().get("db"), None);
}

#[tokio::test]
async fn previous_versions_are_disabled_only_on_request() {
    let (cluster, stores) = open().await;
    assert_eq!(set(&cluster, false).await, "SYNCED");
    for (password, disables, expected) in [
        ("second", false, &["ENABLED", "ENABLED"][..]),
        ("third", true, &["DISABLED", "DISABLED", "ENABLED"][..]),
    ] {
        cluster.post(DESTINATION, json!({ "disable_previous_versions": disables })).await;
        put(&cluster, password).await;
        assert_eq!(set(&cluster, false).await, "SYNCED");
        assert_eq!(states(&stores), expected);
    }
}

#[tokio::test]
async fn new_copies_get_the_replication_of_the_settings() {
    let (cluster, stores) = open().await;
    let encryption = json!({ "kmsKeyName": "k" });
    let replicas = |replicas: Json| json!({ "userManaged": { "replicas": replicas } });
    for (settings, expected) in [
        (json!({}), json!({ "automatic": {} })),
        (
            json!({ "global_kms_key": "k" }),
            json!({ "automatic": { "customerManagedEncryption": encryption } }),
        ),
        (
            json!({ "global_kms_key": "", "replication_locations": ["eu"] }),
            replicas(json!([{ "location": "eu" }])),
        ),
        (
            json!({ "locational_kms_keys": { "eu": "k" } }),
            replicas(json!([{ "location": "eu", "customerManagedEncryption": encryption }])),
        ),
    ] {
        cluster.post(DESTINATION, settings).await;
        assert_eq!(set(&cluster, false).await, "SYNCED");
        assert_eq!(stores.lock().unwrap().google_versions.replication, expected);
        delete_copy(&cluster).await;
    }
    let shown = cluster.data(DESTINATION).await;
    assert_eq!(shown["connection_details"]["replication_locations"], json!(["eu"]));
    for (settings, expected) in [
        (json!({ "global_kms_key": "k" }), "only for automatic"),
        (json!({ "replication_locations": "eu,us" }), "a key for each"),
    ] {
        expect_text(cluster.write(DESTINATION, settings).await, expected);
    }
}
