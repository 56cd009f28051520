//! Tests of real databases and directories whose certificates `openssl` has made.

use holdfast_databases::{DatabaseServer, Directory, HomeMade};
use holdfast_fixture::TestCluster;
use serde_json::{Value as Json, json};

async fn open() -> Option<TestCluster> {
    if !HomeMade::is_available() {
        return None;
    }
    let cluster = TestCluster::open().await;
    cluster.post("sys/mounts/db", json!({ "type": "database" })).await;
    Some(cluster)
}

/// Writes a new connection, which makes the engine log in.
async fn connect(cluster: &TestCluster, settings: Json) -> Result<(), String> {
    drop(cluster.delete("db/config/main").await);
    cluster.write("db/config/main", settings).await.map(drop).map_err(|refusal| refusal.to_string())
}

fn postgres(server: &DatabaseServer, host: &str, sslmode: &str, ca: &str) -> Json {
    let address = format!("{host}:{}/postgres?sslmode={sslmode}", server.port);
    json!({
        "plugin_name": "postgresql-database-plugin", "username": "admin", "password": "canary-admin",
        "connection_url": format!("postgresql://{{{{username}}}}:{{{{password}}}}@{address}"), "tls_ca": ca,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_connects_exactly_where_psql_does() {
    let Some(cluster) = open().await else { return };
    for (kind, version, is_trusted, has_name) in [
        (HomeMade::Version1, "1.3", true, true),
        (HomeMade::Version1Chain, "1.2", true, true),
        (HomeMade::Version1ForgedChain, "1.3", false, false),
        (HomeMade::Version1OtherCa, "1.2", false, false),
        (HomeMade::Version1SelfSigned, "1.3", true, true),
        (HomeMade::SelfSigned, "1.2", true, true),
        (HomeMade::SelfSignedOtherName, "1.3", true, false),
        (HomeMade::CommonNameOnly, "1.3", true, true),
    ] {
        let version = format!("ssl_max_protocol_version=TLSv{version}");
        let started = DatabaseServer::postgres_with(|dir| kind.write(dir), &[version.as_str()]);
        let Some(server) = started else { return };
        // Waits until the server accepts logins.
        let started = std::time::Instant::now();
        while let Err(why) = server.admin_sql("SELECT 1") {
            assert!(started.elapsed().as_secs() < 60, "{why}");
        }
        let unverified = connect(&cluster, postgres(&server, "localhost", "require", "")).await;
        assert_eq!(unverified, Ok(()), "{kind:?}");
        for (host, sslmode, expected) in [
            ("127.0.0.1", "require", is_trusted),
            ("127.0.0.1", "verify-ca", is_trusted),
            ("localhost", "verify-full", has_name),
            ("127.0.0.1", "verify-full", false),
        ] {
            let case = format!("{kind:?} {host} {sslmode}");
            assert_eq!(server.psql_connects(host, sslmode), expected, "{case}");
            let own = connect(&cluster, postgres(&server, host, sslmode, &server.ca)).await;
            assert_eq!(own.is_ok(), expected, "{case}: {own:?}");
        }
        let by_system = postgres(&server, "localhost", "verify-full", "");
        let error = connect(&cluster, by_system).await.unwrap_err();
        assert!(error.contains("certificate"), "{kind:?}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_accepts_a_client_certificate_of_version_1() {
    let Some(cluster) = open().await else { return };
    let files = tempfile::tempdir().unwrap();
    let ca = HomeMade::Version1.write(files.path());
    let certify = |dir: &std::path::Path| {
        std::fs::write(dir.join("clients.pem"), &ca).unwrap();
        HomeMade::SelfSigned.write(dir)
    };
    let more = ["ssl_ca_file=../clients.pem"];
    let Some(server) = DatabaseServer::postgres_with(certify, &more) else { return };
    let read = |name: &str| std::fs::read_to_string(files.path().join(name)).unwrap();
    let mut settings = postgres(&server, "localhost", "verify-full", &server.ca);
    settings["tls_certificate"] = json!(read("server.pem"));
    settings["private_key"] = json!(read("server.key"));
    assert_eq!(connect(&cluster, settings).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_verifies_home_made_certificates() {
    let Some(cluster) = open().await else { return };
    for kind in [HomeMade::Version1, HomeMade::SelfSigned] {
        let Some(server) = DatabaseServer::mariadb_with(Some(kind)) else { return };
        let ca = server.ca.as_str();
        for (host, tls, ca, password, expected) in [
            ("localhost", "true", ca, "canary-admin", ""),
            ("127.0.0.1", "skip-verify", "", "canary-admin", ""),
            ("127.0.0.1", "true", ca, "canary-admin", "certificate"),
            ("localhost", "true", "", "canary-admin", "certificate"),
            ("localhost", "true", ca, "canary-wrong", "Access denied"),
        ] {
            let address = format!("tcp({host}:{})/?tls={tls}", server.port);
            let settings = json!({
                "plugin_name": "mysql-database-plugin", "username": "admin", "password": password, "tls_ca": ca,
                "connection_url": format!("{{{{username}}}}:{{{{password}}}}@{address}"),
            });
            let error = connect(&cluster, settings).await.err().unwrap_or_default();
            let is_expected = error.is_empty() == expected.is_empty() && error.contains(expected);
            assert!(is_expected, "{kind:?} {host} {tls}: {error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_and_ldap_verify_home_made_certificates() {
    let Some(cluster) = open().await else { return };
    cluster.enable_method("ldap").await;
    for (kind, expected) in [
        (HomeMade::Version1, true),
        (HomeMade::SelfSigned, true),
        (HomeMade::SelfSignedOtherName, false),
    ] {
        let directory = Directory::start_with(|dir| kind.write(dir));
        let (Some(directory), Some(redis)) = (directory, DatabaseServer::redis_with(kind)) else {
            return;
        };
        let settings = json!({
            "plugin_name": "redis-database-plugin", "username": "default", "password": "canary-admin",
            "host": "localhost", "port": redis.port, "tls": true, "tls_ca": redis.ca,
        });
        let connected = connect(&cluster, settings).await;
        assert_eq!(connected.is_ok(), expected, "{kind:?}: {connected:?}");
        let settings = json!({
            "url": directory.url, "starttls": true, "certificate": directory.ca,
            "binddn": "cn=search,dc=example", "bindpass": "canary-search",
            "userdn": "ou=people,dc=example", "userattr": "uid",
        });
        cluster.post("auth/ldap/config", settings).await;
        let password = json!({ "password": "correct" });
        let login = cluster.other.write("", "auth/ldap/login/alice", password);
        assert_eq!(login.await.is_ok(), expected, "{kind:?}");
    }
}
