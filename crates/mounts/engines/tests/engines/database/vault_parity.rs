//! Statements, URL options, names and errors of the database engine, with Vault's results.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_contract::Refusal;
use holdfast_databases::DatabaseServer;
use holdfast_fixture::database::{account, credentials, open, open_postgres, postgres_settings};
use holdfast_fixture::{MINUTE_MS, expect_ok, expect_refusal, expect_text, hours_pass};
use serde_json::json;

const CREATE: &str = "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'";

#[tokio::test(flavor = "multi_thread")]
async fn postgres_gets_decoded_statements_and_session_settings() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let sql = |statement: &str| server.admin_sql(statement).unwrap();
    let with = |options: &str| {
        let mut settings = postgres_settings(&server);
        let url = settings["connection_url"].as_str().unwrap().replace("localhost", "127.0.0.1");
        settings["connection_url"] = format!("{url}&{options}").into();
        settings["tls_server_name"] = "localhost".into();
        cluster.write("db/config/main", settings)
    };
    for wrong in ["target_session_attrs=standby", "no_such_setting=1"] {
        let refusal = expect_refusal(with(wrong).await);
        assert!(
            matches!(&refusal, Refusal::Invalid(why) if why.contains("error verifying connection")),
            "{refusal}"
        );
    }
    expect_ok(with("search_path=a,%20public&statement_timeout=5000&application_name=x&target_session_attrs=prefer-standby").await);
    sql("CREATE TABLE seen (settings text)");
    let note = "INSERT INTO seen SELECT string_agg(setting, '|' ORDER BY name) FROM pg_settings \
        WHERE name IN ('application_name', 'lock_timeout', 'search_path', 'statement_timeout')";
    let list = json!([CREATE, note]).to_string();
    for written in [STANDARD.encode(&list), STANDARD.encode(format!("{CREATE};{note}")), list] {
        cluster.post("db/roles/dev", json!({ "creation_statements": written })).await;
        assert_eq!(cluster.data("db/roles/dev").await["creation_statements"], json!([written]));
        expect_ok(credentials(&cluster).await);
    }
    assert_eq!(sql("SELECT *, count(*) FROM seen GROUP BY 1"), "x|10000|a, public|5000|3");
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_accounts_are_left_alone() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let role = json!({ "db_name": "main", "username": "app", "rotation_period": "900h", "skip_import_rotation": true });
    cluster.post("db/static-roles/app", role).await;
    assert_eq!(cluster.data("db/static-creds/app").await["password"], "");

    let template = r#"{{if eq .RoleName "dev"}}app{{else}}{{random 20}}{{end}}"#;
    cluster.post("db/config/main", json!({ "username_template": template })).await;
    expect_text(credentials(&cluster).await, "already has an account");
    cluster.post("db/config/main", json!({ "username_template": "x_{{.RoleName}}" })).await;
    let (name, password) = account(&expect_ok(credentials(&cluster).await).data.unwrap());
    expect_refusal(credentials(&cluster).await);
    assert!(name == "x_dev" && server.sql(&name, &password, "SELECT 1").is_ok());
    hours_pass(&cluster, 2 * MINUTE_MS).await;
    assert!(server.sql(&name, &password, "SELECT 1").is_err());
    assert!(server.sql("app", "canary-app", "SELECT 1").is_ok());
}

#[tokio::test]
async fn connection_is_read_back_as_written() {
    let details = json!({
        "connection_url": "postgresql://{{username}}:{{password}}@127.0.0.1:1/app", "username": "admin",
        "max_open_connections": 100, "max_idle_connections": 0, "disable_escaping": false, "username_template": "",
    });
    let mut settings = details.clone();
    settings["plugin_name"] = "postgresql-database-plugin".into();
    settings["verify_connection"] = false.into();
    settings["password_policy"] = "later".into();
    let cluster = open(settings, "SELECT 1").await;
    // An update keeps `verify_connection`.
    cluster.post("db/config/main", json!({ "allowed_roles": "dev" })).await;
    assert_eq!(cluster.data("db/config/main").await["connection_details"], details);
    for (path, expected) in
        [("db/creds/dev", "password_policy"), ("db/creds/no", "unknown role: no")]
    {
        expect_text(cluster.read(path).await, expected);
    }
    for (plugin, names) in [("postgresql", vec!["main"]), ("mysql", vec![])] {
        let reply = cluster.post(&format!("db/reload/{plugin}-database-plugin"), json!({})).await;
        assert_eq!(json!(reply.data), json!({ "connections": names, "count": names.len() }));
    }
}
