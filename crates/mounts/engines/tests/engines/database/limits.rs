//! A database's response cannot use up a node's memory.

use holdfast_databases::DatabaseServer;
use holdfast_fixture::database::{credentials, open, postgres_settings};
use holdfast_fixture::{expect_refusal, expect_text};
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

const LARGE: &str = "SELECT repeat('x', 8000000)";

#[tokio::test]
async fn large_row_of_postgresql_fails_the_statement() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open(postgres_settings(&server), LARGE).await;
    expect_text(credentials(&cluster).await, "4 MiB");
}

#[tokio::test]
async fn postgresql_host_must_fit_target_session_attrs() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let settings = |attributes: &str| {
        let mut settings = postgres_settings(&server);
        let url = settings["connection_url"].as_str().unwrap();
        settings["connection_url"] = format!("{url}&target_session_attrs={attributes}").into();
        settings
    };
    let cluster = open(settings("read-write"), LARGE).await;
    let written = cluster.write("db/config/other", settings("read-only"));
    expect_text(written.await, "target_session_attrs");
}

#[tokio::test]
async fn large_row_of_mariadb_fails_the_statement() {
    let Some(server) = DatabaseServer::mariadb() else { return };
    let settings = json!({
        "plugin_name": "mysql-database-plugin", "allowed_roles": "*", "username": "admin", "password": "canary-admin",
        "connection_url": format!("{{{{username}}}}:{{{{password}}}}@tcp(127.0.0.1:{})/", server.port),
    });
    let cluster = open(settings, LARGE).await;
    expect_text(credentials(&cluster).await, "max_allowed_packet");
}

#[tokio::test]
async fn large_response_of_redis_closes_the_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = json!({
        "plugin_name": "redis-database-plugin", "allowed_roles": "*", "username": "default", "password": "canary-admin",
        "host": "127.0.0.1", "port": listener.local_addr().unwrap().port(), "verify_connection": false,
    });
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let response = [&b"$64000000\r\n"[..], &vec![b'x'; 64_000_000]].concat();
        stream.write_all(&response).await
    });
    let cluster = open(settings, "+ping").await;
    let error = expect_refusal(credentials(&cluster).await).to_string();
    assert!(server.await.unwrap().is_err(), "all was read: {error}");
}
