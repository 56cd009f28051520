//! Tests of secrets that are changed regularly: webhooks, checks, canaries and the grace period.

use holdfast_databases::DatabaseServer;
use holdfast_doubles::https::{self, Double};
use holdfast_fixture::{MINUTE_MS, TestCluster, expect_text, hours_pass};
use serde_json::{Value as Json, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// What a double of a service has received, and whether its check succeeds.
#[derive(Default)]
struct Service {
    values: Mutex<Vec<Json>>,
    notices: Mutex<Vec<Json>>,
    is_broken: AtomicBool,
}

async fn service() -> (Arc<Service>, Double) {
    let service = Arc::new(Service::default());
    let own = Arc::clone(&service);
    let double = https::serve(move |_, received| {
        let body = || serde_json::from_str::<Json>(&received.body).unwrap();
        match received.line.as_str() {
            "GET /check" if own.is_broken.load(Ordering::SeqCst) => return (500, json!({})),
            "GET /check" => {}
            "POST /apply" if received.headers.contains("Bearer canary-hook") => {
                own.values.lock().unwrap().push(body());
            }
            "POST /notify" => own.notices.lock().unwrap().push(body()),
            _ => return (404, json!({})),
        }
        (200, json!({}))
    })
    .await;
    (service, double)
}

fn with_webhooks(double: &Double, mut settings: Json) -> Json {
    settings["check_url"] = json!(format!("{}/check", double.url));
    settings["notify_url"] = json!(format!("{}/notify", double.url));
    settings["webhook_ca"] = json!(double.ca_pem);
    settings
}

async fn status(cluster: &TestCluster) -> Json {
    let shown = cluster.other.data(&cluster.root, "sys/rotations").await;
    assert!(!Json::from(shown.clone()).to_string().contains("canary-"));
    shown["rotations"][0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn kv_value_is_changed_through_webhook() {
    let (service, double) = service().await;
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    let node = &cluster.node;
    cluster.mount("secret", "2").await;
    let rule = json!({
        "webhook_url": format!("{}/apply", double.url), "webhook_token": "canary-hook", "rotation_period": "10h",
    });
    let rule = with_webhooks(&double, rule);
    expect_text(cluster.write("secret/rotation/a/b", rule.clone()).await, "\"password\"");
    let first = json!({ "data": { "user": "app", "password": "canary-old" } });
    cluster.post("secret/data/a/b", first).await;
    cluster.post("secret/rotation/a/b", rule).await;
    assert!(service.values.lock().unwrap().is_empty());
    assert_eq!(status(&cluster).await["path"], "secret/data/a/b");
    cluster.data("secret/data/a/b").await;
    node.0.write_read_times().await.unwrap();

    hours_pass(&cluster, 9 * 60 * MINUTE_MS).await;
    let received = std::mem::take(&mut *service.values.lock().unwrap());
    assert_eq!(received.len(), 1);
    assert_eq!(received[0]["path"], "secret/a/b");
    let shown = cluster.data("secret/data/a/b").await;
    assert_eq!(shown["data"], json!({ "user": "app", "password": received[0]["value"] }));
    assert_eq!(shown["metadata"]["version"], 2);
    let notices = std::mem::take(&mut *service.notices.lock().unwrap());
    assert_eq!(notices[0]["event"], "secret.rotated");
    let behind = &status(&cluster).await["not_fetched_by"];
    assert_eq!(*behind, json!(["tokens without identity"]));

    // The webhook gets values of the secret, so rights on the rotation alone are not enough.
    let rights = "path \"secret/rotat*\" { capabilities = [\"create\", \"update\"] }";
    let weak = cluster.token_with(rights).await;
    let elsewhere = json!({ "webhook_url": "https://evil.example", "webhook_token": "x" });
    expect_text(node.write(&weak, "secret/rotation/a/b", elsewhere).await, "the secret itself");
    let moved = json!({ "webhook_url": "https://evil.example" });
    expect_text(cluster.write("secret/rotation/a/b", moved).await, "given again");

    // The check fails: the service gets the old value again, and clients never see the new one.
    service.is_broken.store(true, Ordering::SeqCst);
    let failed = cluster.post("secret/rotate/a/b", json!({})).await;
    assert_eq!(failed.status, Some(502));
    let values = service.values.lock().unwrap().clone();
    assert_eq!((values.len(), &values[1]["value"]), (2, &received[0]["value"]));
    assert_eq!(cluster.data("secret/data/a/b").await, shown);
    let status = status(&cluster).await;
    assert!(status["state"] == "failing" && status["error"].as_str().unwrap().contains("500"));
}

#[tokio::test(flavor = "multi_thread")]
async fn webhook_can_be_corrected_during_change() {
    let (service, double) = service().await;
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    cluster.mount("secret", "2").await;
    let first = json!({ "data": { "password": "canary-old" } });
    cluster.post("secret/data/a/b", first).await;
    let rule = json!({
        "webhook_url": format!("{}/apply", double.url), "webhook_token": "wrong", "rotation_period": "10h",
    });
    let rule = with_webhooks(&double, rule);
    cluster.post("secret/rotation/a/b", rule).await;
    hours_pass(&cluster, 20 * 60 * MINUTE_MS).await;
    assert_eq!(status(&cluster).await["state"], "failing");
    let token = json!({ "webhook_token": "canary-hook" });
    cluster.post("secret/rotation/a/b", token).await;
    hours_pass(&cluster, 25 * 60 * MINUTE_MS).await;
    let received = service.values.lock().unwrap()[0].clone();
    assert_eq!(cluster.data("secret/data/a/b").await["data"]["password"], received["value"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn kv_rotation_requires_plain_rights_on_the_secret() {
    let cluster = TestCluster::with_kv2("secret").await;
    let first = json!({ "data": { "password": "canary-old" } });
    cluster.post("secret/data/app", first).await;
    let rule = json!({ "webhook_url": "https://hook.example", "rotation_period": "10h" });
    for (place, condition, is_enough) in [
        ("app/*", "", false),
        ("app", "min_wrapping_ttl = \"1m\"", false),
        ("app", "mfa_methods = [\"phone\"]", false),
        ("app", "denied_parameters = { data = [] }", false),
        ("app", "allowed_parameters = { options = [] }", false),
        ("app", "allowed_parameters = { data = [] }", true),
        ("app", "", true),
    ] {
        let rights = format!(
            "path \"secret/rotation/*\" {{ capabilities = [\"create\", \"update\"] }}
            path \"secret/data/{place}\" {{ capabilities = [\"read\", \"update\"] {condition} }}"
        );
        let token = cluster.token_with(&rights).await;
        let answer = cluster.node.write(&token, "secret/rotation/app", rule.clone());
        assert_eq!(answer.await.is_ok(), is_enough, "{place} {condition}");
    }
}

/// The token of an entity named `probe` that may read the credential.
async fn probe(cluster: &TestCluster) -> String {
    let rule = "path \"db/static-creds/app\" { capabilities = [\"read\"] }";
    cluster.policy("app", rule).await;
    cluster.enable_method("userpass").await;
    let user = json!({ "password": "canary-user", "token_policies": "app" });
    cluster.post("auth/userpass/users/probe", user).await;
    let password = json!({ "password": "canary-user" });
    let auth = cluster.node.post_auth("", "auth/userpass/login/probe", password).await;
    let entity = format!("identity/entity/id/{}", auth.entity_id);
    cluster.post(&entity, json!({ "name": "probe" })).await;
    auth.client_token
}

#[tokio::test(flavor = "multi_thread")]
async fn canary_gets_new_password_first() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let (service, double) = service().await;
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    let accounts = "CREATE ROLE blue LOGIN PASSWORD 'x'; CREATE ROLE green LOGIN PASSWORD 'x'";
    server.admin_sql(accounts).unwrap();
    let url = format!(
        "postgresql://{{{{username}}}}:{{{{password}}}}@localhost:{}/postgres",
        server.port
    );
    let settings = json!({
        "plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "connection_url": url,
        "username": "admin", "password": "canary-admin", "tls_ca": server.ca,
    });
    cluster.post("sys/mounts/db", json!({ "type": "database" })).await;
    cluster.post("db/config/main", settings).await;
    let probe = probe(&cluster).await;
    let role = json!({
        "db_name": "main", "username": "blue", "alternate_username": "green", "rotation_period": "100h",
        "grace_period": "1h", "canary": "probe", "canary_period": "30m",
    });
    // After the first change there is no old password to return to, so it is not checked.
    service.is_broken.store(true, Ordering::SeqCst);
    cluster.post("db/static-roles/app", with_webhooks(&double, role)).await;
    service.is_broken.store(false, Ordering::SeqCst);
    let read = async |token: &str| {
        let data = cluster.node.data(token, "db/static-creds/app").await;
        ["username", "password"].map(|field| data[field].as_str().unwrap().to_owned())
    };
    let same = json!({ "db_name": "main", "username": "green", "rotation_period": "1h" });
    expect_text(cluster.write("db/static-roles/other", same).await, "another static role");
    let works = |[name, password]: &[String; 2]| server.sql(name, password, "SELECT 1").is_ok();
    let old = read(&cluster.root).await;
    assert!(old[0] == "blue" && works(&old));

    // A failed check ends the trial, and nobody else has noticed it.
    cluster.post("db/rotate-role/app", json!({})).await;
    let tried = read(&probe).await;
    assert!(tried[0] == "green" && works(&tried) && read(&cluster.root).await == old);
    service.is_broken.store(true, Ordering::SeqCst);
    let ended = cluster.post("db/rotate-role/app", json!({})).await;
    assert!(ended.status == Some(502) && read(&probe).await == old);

    service.is_broken.store(false, Ordering::SeqCst);
    cluster.post("db/rotate-role/app", json!({})).await;
    assert_eq!(status(&cluster).await["state"], "failing");
    cluster.post("db/rotate-role/app", json!({})).await;
    let new = read(&cluster.root).await;
    assert!(new[0] == "green" && works(&new) && works(&old));
    assert_eq!(status(&cluster).await["state"], "ok");
    hours_pass(&cluster, 2 * MINUTE_MS).await;
    assert!(works(&new) && !works(&old));
    let events = service.notices.lock().unwrap().clone();
    assert_eq!(events.last().unwrap()["event"], "secret.rotated");
}
