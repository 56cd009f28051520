//! The fields of the database engine are enforced, read back or refused.

use holdfast_databases::DatabaseServer;
use holdfast_fixture::database::{account, credentials, open, open_postgres, static_account};
use holdfast_fixture::{
    MINUTE_MS, TestCluster, expect_ok, expect_refusal, expect_text, hours_pass,
};
use serde_json::{Value as Json, json};

async fn rotations(cluster: &TestCluster) -> Json {
    cluster.other.data(&cluster.root, "sys/rotations").await["rotations"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn root_password_is_rotated_on_schedule_unless_disabled() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    cluster.set_clocks(cluster.real_ms().next_multiple_of(24 * 60 * MINUTE_MS) + MINUTE_MS);
    cluster.replica.correct_offset();
    let changes = || server.log().matches("ALTER ROLE \"admin\"").count();
    let settings = json!({ "rotation_period": "3h", "disable_automated_rotation": true });
    cluster.post("db/config/main", settings).await;
    hours_pass(&cluster, 0).await;
    assert_eq!((changes(), rotations(&cluster).await), (0, json!([])));

    let enabled = json!({ "disable_automated_rotation": false });
    cluster.post("db/config/main", enabled).await;
    // It is due together with the root password.
    let role = json!({ "db_name": "main", "username": "app", "rotation_period": "3h" });
    cluster.post("db/static-roles/app", role).await;
    hours_pass(&cluster, 240 * MINUTE_MS).await;
    assert_eq!(changes(), 1);
    assert!(server.admin_sql("SELECT 1").is_err());
    expect_ok(credentials(&cluster).await);
    let shown = rotations(&cluster).await;
    assert_eq!(shown[1]["rotate_path"], "db/rotate-root/main");
    assert!(shown[0]["state"] == "ok" && shown[1]["state"] == "ok", "{shown}");

    let daily = json!({ "rotation_schedule": "0 9 * * *", "rotation_window": "2h" });
    cluster.post("db/config/main", daily).await;
    hours_pass(&cluster, 480 * MINUTE_MS).await;
    assert_eq!(changes(), 2);
    cluster.post("db/rotate-root/main", json!({})).await;
    expect_ok(credentials(&cluster).await);

    expect_ok(cluster.delete("db/config/main").await);
    assert_eq!(rotations(&cluster).await.as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn role_uses_the_password_policy_of_its_credential_config() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let policy = json!({ "policy": "length = 41\nrule \"charset\" { charset = \"abcdefgh\" }" });
    cluster.post("sys/policies/password/long", policy).await;
    let config = json!({ "password_policy": "long" });
    cluster.post("db/roles/dev", json!({ "credential_config": config })).await;
    let role = json!({
        "db_name": "main", "username": "app", "rotation_period": "1h", "credential_config": "password_policy=long",
    });
    cluster.post("db/static-roles/app", role).await;
    let (_, password) = account(&expect_ok(credentials(&cluster).await).data.unwrap());
    assert_eq!([password.len(), static_account(&cluster).await.1.len()], [41, 41]);
    for path in ["db/roles/dev", "db/static-roles/app"] {
        assert_eq!(cluster.data(path).await["credential_config"], config);
    }
}

/// A cluster whose connection is never opened.
async fn unconnected() -> TestCluster {
    let settings = json!({
        "plugin_name": "postgresql-database-plugin", "username": "admin", "password": "canary-admin",
        "connection_url": "postgresql://{{username}}:{{password}}@db.example/app", "verify_connection": false,
    });
    open(settings, "SELECT 1").await
}

#[tokio::test]
async fn connection_settings_are_read_back() {
    let cluster = unconnected().await;
    let settings = json!({
        "verify_connection": false, "max_idle_connections": 2, "max_connection_lifetime": "30s",
        "rotation_schedule": "0 3 * * SAT", "rotation_window": "2h", "rotation_period": 0,
        "self_managed": false, "rotation_policy": "", "use_private_ip": false,
    });
    assert!(cluster.post("db/config/main", settings).await.warnings.is_empty());
    let shown = cluster.data("db/config/main").await;
    let details = json!({
        "connection_url": "postgresql://{{username}}:{{password}}@db.example/app", "username": "admin",
        "max_idle_connections": 2, "max_connection_lifetime": "30s",
    });
    assert_eq!(shown["connection_details"], details);
    let names = ["rotation_period", "rotation_schedule", "rotation_window", "verify_connection"];
    assert_eq!(json!(names.map(|name| &shown[name])), json!([0, "0 3 * * SAT", 7200, false]));

    let none = json!({ "verify_connection": false, "rotation_schedule": "", "rotation_window": 0 });
    cluster.post("db/config/main", none).await;
    assert_eq!(rotations(&cluster).await, json!([]));
}

#[tokio::test]
async fn settings_that_cannot_be_enforced_are_refused_by_name() {
    let cluster = unconnected().await;
    for (path, field, value) in [
        ("config/main", "rotation_policy", json!("retry")),
        ("config/main", "rotation_period", json!(1)),
        ("config/main", "self_managed", json!(true)),
        ("config/main", "auth_type", json!("gcp_iam")),
        ("config/main", "persistence_mode", json!("always")),
        ("roles/dev", "credential_type", json!("rsa_private_key")),
        ("static-roles/app", "self_managed_password", json!("canary")),
        ("static-roles/app", "password", json!("canary")),
    ] {
        let body = json!({ field: value, "verify_connection": false });
        let text = expect_refusal(cluster.write(&format!("db/{path}"), body).await).to_string();
        assert!(text.contains(field) && !text.contains("canary"), "{text}");
    }
    let in_url = json!({
        "connection_url": "postgresql://admin:canary@db.example/app", "password": "canary",
        "rotation_period": "1h", "verify_connection": false,
    });
    expect_text(cluster.write("db/config/main", in_url).await, "{{password}}");
}

#[tokio::test]
async fn ca_of_redis_is_checked_once_tls_is_on() {
    let cluster = unconnected().await;
    let mut settings = json!({
        "plugin_name": "redis-database-plugin", "host": "127.0.0.1", "port": 1, "username": "a",
        "password": "p", "ca_cert": "0", "verify_connection": false,
    });
    cluster.post("db/config/redis", settings.clone()).await;
    settings["tls"] = json!(true);
    expect_text(cluster.write("db/config/redis", settings).await, "tls_ca");
}
