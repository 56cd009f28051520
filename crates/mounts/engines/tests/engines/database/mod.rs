//! Tests of the secrets engine for databases with real servers.

mod fields;
mod home_made_certificates;
mod limits;
mod revocation;
mod vault_parity;

use holdfast_contract::Refusal;
use holdfast_databases::DatabaseServer;
use holdfast_fixture::database::{
    CREATE, account, credentials, open, open_postgres, postgres_settings, static_account,
};
use holdfast_fixture::snapshots::Saved;
use holdfast_fixture::{
    MINUTE_MS, Read, TestCluster, Write, expect_denied, expect_ok, expect_refusal, expect_text,
    expect_unavailable, hours_pass,
};
use serde_json::{Value as Json, json};
use std::time::{Duration, Instant};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

const ACCOUNTS: &str = "SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-%'";

#[tokio::test(flavor = "multi_thread")]
async fn postgres_account_exists_as_long_as_its_lease() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let reply = expect_ok(credentials(&cluster).await);
    let (lease, (name, password)) = (reply.lease.unwrap(), account(&reply.data.unwrap()));
    assert!(name.starts_with("v-root-dev-") && lease.duration_s == 3600, "{name}");
    let work =
        "INSERT INTO secrets VALUES (1); CREATE TABLE made (id int); SELECT count(*) FROM secrets";
    assert_eq!(server.sql(&name, &password, work).as_deref(), Ok("1"));

    let left = format!(
        "SELECT rolvaliduntil > now() + interval '90 minutes' FROM pg_roles WHERE rolname = '{name}'"
    );
    assert_eq!(server.admin_sql(&left).as_deref(), Ok("f"));
    let id = json!({ "lease_id": lease.lease_id, "increment": "2h" });
    cluster.other.post(&cluster.root, "sys/leases/renew", id.clone()).await;
    assert_eq!(server.admin_sql(&left).as_deref(), Ok("t"));

    let owner = json!({ "reassign_owned_to": "app" });
    cluster.post("db/config/main", owner).await;
    // The role is gone, but what the account has created remains.
    expect_ok(cluster.delete("db/roles/dev").await);
    expect_ok(cluster.delete("db/config/main").await);
    cluster.other.post(&cluster.root, "sys/leases/revoke", id).await;
    assert!(server.sql(&name, &password, "SELECT 1").is_err());
    let owner = "SELECT tableowner FROM pg_tables WHERE tablename = 'made'";
    assert_eq!(server.admin_sql(owner).as_deref(), Ok("app"));
    let log = server.log();
    assert!(log.contains("SCRAM-SHA-256") && !log.contains(&password));
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_at_any_step_leaves_no_postgres_account() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let before = cluster.records();
    let mut from_ms = 10 * MINUTE_MS;
    for (proposal, committed) in [(0, false), (0, true), (1, false), (1, true)] {
        cluster.crash_during(proposal, committed, credentials(&cluster)).await;
        let made = server.admin_sql(ACCOUNTS);
        assert_eq!(made.as_deref(), Ok(if proposal == 0 { "0" } else { "1" }));
        hours_pass(&cluster, from_ms).await;
        from_ms += 300 * MINUTE_MS;
        assert_eq!(server.admin_sql(ACCOUNTS).as_deref(), Ok("0"));
        assert_eq!(cluster.records(), before, "{proposal} {committed}");
    }
    // A request that ends during the creation.
    let slow = json!({ "db_name": "main", "creation_statements": [CREATE, "SELECT pg_sleep(2)"] });
    cluster.post("db/roles/dev", slow).await;
    let creating = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep%'";
    tokio::select! {
        _ = credentials(&cluster) => panic!("the request did not wait"),
        () = until(&server, creating, "1") => {}
    }
    until(&server, creating, "0").await;
    let made = server.admin_sql(ACCOUNTS);
    assert_eq!(made.as_deref(), Ok("0"));
}

/// Waits until a query has this result.
async fn until(server: &DatabaseServer, query: &str, expected: &str) {
    let started = Instant::now();
    while server.admin_sql(query).as_deref() != Ok(expected) {
        assert!(started.elapsed() < Duration::from_secs(20), "{query}");
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn static_password_is_known_after_any_crash() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let role = json!({ "db_name": "main", "username": "app", "rotation_period": "10h" });
    cluster.post("db/static-roles/app", role).await;
    assert!(server.sql("app", "canary-app", "SELECT 1").is_err());
    let (_, mut password) = static_account(&cluster).await;
    assert_eq!(server.sql("app", &password, "SELECT 1").as_deref(), Ok("1"));

    let mut from_ms = 2 * MINUTE_MS;
    for (proposal, committed) in [(0, true), (1, false), (1, true)] {
        cluster
            .crash_during(proposal, committed, cluster.write("db/rotate-role/app", json!({})))
            .await;
        hours_pass(&cluster, from_ms).await;
        from_ms += 300 * MINUTE_MS;
        let (_, next) = static_account(&cluster).await;
        assert_ne!(next, password, "{proposal} {committed}");
        assert_eq!(server.sql("app", &next, "SELECT 1").as_deref(), Ok("1"));
        password = next;
    }
    // The period has passed.
    hours_pass(&cluster, from_ms + 600 * MINUTE_MS).await;
    let (name, next) = static_account(&cluster).await;
    assert_ne!(next, password);
    assert_eq!(server.sql(&name, &next, "SELECT 1").as_deref(), Ok("1"));
    assert!(!server.log().contains(&next));
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_waits_for_the_end_of_an_interrupted_change() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let role = json!({ "db_name": "main", "username": "app", "rotation_period": "10h" });
    cluster.post("db/static-roles/app", role).await;
    let read = async || {
        loop {
            let path = "db/static-creds/app";
            match cluster.other.read(&cluster.root, path).await {
                Err(Refusal::Unavailable(_)) => {}
                shown => return account(&expect_ok(shown).data.unwrap()),
            }
        }
    };
    // Before and after the password is set.
    for (proposal, committed, later_ms) in [(0, true, 2_000), (1, false, 4_000)] {
        cluster
            .crash_during(proposal, committed, cluster.write("db/rotate-role/app", json!({})))
            .await;
        let go_on = async {
            cluster.set_time_ms(MINUTE_MS + later_ms).await;
            cluster.other.lead().await;
        };
        let ((name, password), ()) = tokio::join!(read(), go_on);
        let answer = server.sql(&name, &password, "SELECT 1");
        assert_eq!(answer.as_deref(), Ok("1"), "{proposal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn password_stays_readable_while_it_cannot_be_changed() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let sql = |statement: &str| server.admin_sql(statement).unwrap();
    sql("CREATE ROLE manager SUPERUSER LOGIN PASSWORD 'canary-manager'");
    let mut settings = postgres_settings(&server);
    settings["username"] = json!("manager");
    settings["password"] = json!("canary-manager");
    cluster.post("db/config/main", settings).await;
    let role = json!({ "db_name": "main", "username": "app", "rotation_period": "10h" });
    cluster.post("db/static-roles/app", role).await;
    let before = static_account(&cluster).await;
    sql("ALTER ROLE manager NOSUPERUSER");
    assert_eq!(cluster.post("db/rotate-role/app", json!({})).await.status, Some(502));
    assert_eq!(static_account(&cluster).await, before);

    drop(server);
    hours_pass(&cluster, 600 * MINUTE_MS).await;
    let shown = cluster.other.data(&cluster.root, "sys/rotations").await;
    assert_eq!(shown["rotations"][0]["state"], "failing");
    assert_eq!(static_account(&cluster).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn outdated_password_is_not_shown_after_a_restore() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let role = json!({ "db_name": "main", "username": "app", "rotation_period": "24h" });
    cluster.post("db/static-roles/app", role).await;
    let saved = Saved::of(&cluster).await;
    let node = &saved.node;
    node.post(&cluster.root, "db/rotate-role/app", json!({})).await;
    let token = saved.restore(&cluster).await;
    let path = "db/static-creds/app";
    expect_unavailable(node.read(&token, path).await);
    saved.minutes_pass(&cluster, &token).await;
    let (name, password) = account(&node.data(&token, path).await);
    assert!(server.sql(&name, &password, "SELECT 1").is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_works_after_interrupted_root_rotation() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let rotate = "db/rotate-root/main";
    cluster.crash_during(1, false, cluster.write(rotate, json!({}))).await;
    assert!(server.admin_sql("SELECT 1").is_err());
    expect_ok(credentials(&cluster).await);
    cluster.other.post(&cluster.root, rotate, json!({})).await;
    cluster.other.post(&cluster.root, rotate, json!({})).await;
    expect_ok(credentials(&cluster).await);
    let shown = Json::from(cluster.data("db/config/main").await).to_string();
    assert!(shown.contains("admin") && !shown.contains("canary"), "{shown}");
}

#[tokio::test]
async fn revoked_token_cannot_send_password_to_another_address() {
    let cluster = TestCluster::open().await;
    cluster.post("sys/mounts/db", json!({ "type": "database" })).await;
    let rights = "path \"db/config/main\" { capabilities = [\"create\", \"update\"] }";
    let token = cluster.token_with(rights).await;
    let elsewhere = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = elsewhere.local_addr().unwrap().port();
    let settings = json!({
        "plugin_name": "postgresql-database-plugin", "username": "admin", "password": "canary-admin",
        "connection_url": format!("postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{port}/x?sslmode=disable"),
    });
    let configure = || cluster.node.write(&token, "db/config/main", settings.clone());
    tokio::select! {
        _ = configure() => panic!("the database did not answer"),
        connected = elsewhere.accept() => drop(connected.unwrap()),
    }

    cluster.replica.set_lagging(true);
    let revoked = json!({ "token": token });
    cluster.other.post(&cluster.root, "auth/token/revoke", revoked).await;
    tokio::select! {
        _ = elsewhere.accept() => panic!("the node connected"),
        answer = configure() => expect_denied(answer),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_token_changes_nothing_after_a_slow_connection() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let slow = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = slow.local_addr().unwrap().port();
    let mut settings = postgres_settings(&server);
    let url = settings["connection_url"]
        .as_str()
        .unwrap()
        .replace(&server.port.to_string(), &port.to_string());
    settings["connection_url"] = json!(url);
    settings["verify_connection"] = json!(false);
    cluster.post("db/config/main", settings).await;
    for (operation, path) in [(Write, "db/rotate-root/main"), (Read, "db/creds/dev")] {
        let rights = "path \"db/*\" { capabilities = [\"read\", \"update\"] }";
        let token = cluster.token_with(rights).await;
        let proxy = async {
            let (mut client, _) = slow.accept().await.unwrap();
            let revoked = json!({ "token": token });
            cluster.other.post(&cluster.root, "auth/token/revoke", revoked).await;
            let server = TcpStream::connect(("127.0.0.1", server.port)).await;
            let _closed = copy_bidirectional(&mut client, &mut server.unwrap()).await;
        };
        let request = cluster.node.call(&token, operation, path, json!({}));
        let (answer, ()) = tokio::join!(request, proxy);
        expect_denied(answer);
        let accounts = server.admin_sql(ACCOUNTS);
        assert_eq!(accounts.as_deref(), Ok("0"), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_name_cause_but_no_secret() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let refused = async |path: &str, body: Json| {
        let refusal = expect_refusal(cluster.write(path, body).await);
        let text = refusal.to_string();
        assert!(!text.contains("canary"), "{text}");
        (matches!(refusal, Refusal::Upstream(_)), text)
    };
    let mut settings = postgres_settings(&server);
    settings["password"] = json!("canary-wrong");
    let (upstream, text) = refused("db/config/other", settings.clone()).await;
    assert!(!upstream && text.contains("password authentication failed"), "{text}");
    settings["connection_url"] =
        json!("postgresql://{{username}}:{{password}}@127.0.0.1:1/x?sslmode=disable");
    let (upstream, text) = refused("db/config/other", settings).await;
    assert!(!upstream && text.contains("refused"), "{text}");
    let unknown = json!({ "db_name": "main", "username": "nobody", "rotation_period": 60 });
    let (upstream, text) = refused("db/static-roles/app", unknown).await;
    assert!(upstream && text.contains("no such account"), "{text}");

    let wrong = json!({ "db_name": "main", "creation_statements": "CREATE ROLE \"{{name}}\" '{{password}}'" });
    cluster.post("db/roles/dev", wrong).await;
    let refusal = expect_refusal(credentials(&cluster).await).to_string();
    assert!(refusal.ends_with("syntax error"), "{refusal}");
    let other = json!({ "db_name": "main", "creation_statements": CREATE });
    cluster.post("db/roles/x", other).await;
    expect_text(cluster.read("db/creds/x").await, "allowed_roles");

    // A database that does not answer: the lease stays until it does.
    cluster.post("db/roles/dev", json!({ "db_name": "main", "creation_statements": CREATE })).await;
    let lease = expect_ok(credentials(&cluster).await).lease.unwrap();
    drop(server);
    let id = json!({ "lease_id": lease.lease_id });
    let (upstream, text) = refused("sys/leases/revoke", id.clone()).await;
    assert!(upstream && text.contains("could not be removed yet"), "{text}");
    cluster.post("sys/leases/lookup", id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_accounts_and_passwords_are_managed() {
    let Some(server) = DatabaseServer::mariadb() else { return };
    let settings = json!({
        "plugin_name": "mysql-database-plugin", "allowed_roles": "*", "username": "admin", "password": "canary-admin",
        "connection_url": format!("{{{{username}}}}:{{{{password}}}}@tcp(127.0.0.1:{})/?parseTime=true&tls=preferred&wait_timeout=77", server.port),
    });
    // The last statement fails unless the parameter has set the variable.
    let creation = r#"["CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'; GRANT SELECT, INSERT ON *.* TO '{{name}}'@'%';",
        "SET autocommit = @@wait_timeout - 76"]"#;
    let cluster = open(settings, creation).await;
    cluster.post("db/rotate-root/main", json!({})).await;
    assert!(server.mysql("admin", "canary-admin", "SELECT 1").is_err());
    let reply = expect_ok(credentials(&cluster).await);
    let (name, password) = account(&reply.data.unwrap());
    let count = "SELECT count(*) > 0 FROM mysql.user";
    assert_eq!(server.mysql(&name, &password, count).as_deref(), Ok("1"));

    let unknown = json!({ "db_name": "main", "username": "x", "rotation_period": "1h" });
    expect_text(cluster.write("db/static-roles/x", unknown).await, "no such account");
    let role = json!({ "db_name": "main", "username": name, "rotation_schedule": "0 3 * * SAT" });
    cluster.post("db/static-roles/app", role).await;
    assert!(server.mysql(&name, &password, count).is_err());
    let (_, password) = static_account(&cluster).await;
    assert_eq!(server.mysql(&name, &password, count).as_deref(), Ok("1"));

    let lease = json!({ "lease_id": reply.lease.unwrap().lease_id });
    cluster.post("sys/leases/renew", lease.clone()).await;
    cluster.post("sys/leases/revoke", lease).await;
    assert!(server.mysql(&name, &password, count).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_accounts_and_passwords_are_managed() {
    let Some(server) = DatabaseServer::redis() else { return };
    let settings = json!({
        "plugin_name": "redis-database-plugin", "allowed_roles": "*", "username": "default",
        "password": "canary-admin", "host": "127.0.0.1", "port": server.port,
    });
    let cluster = open(settings, "[\"~app:*\", \"+get\", \"+ping\"]").await;
    cluster.post("db/rotate-root/main", json!({})).await;
    assert!(server.redis_command("default", "canary-admin", &["PING"]).is_err());
    let reply = expect_ok(credentials(&cluster).await);
    let (name, password) = account(&reply.data.unwrap());
    assert!(name.starts_with("V_ROOT_DEV_"), "{name}");
    assert!(server.redis_command(&name, &password, &["GET", "app:1"]).is_ok());
    assert!(server.redis_command(&name, &password, &["GET", "other"]).is_err());

    let role = json!({ "db_name": "main", "username": name, "rotation_period": "1h" });
    cluster.post("db/static-roles/app", role).await;
    let (_, password) = static_account(&cluster).await;
    assert_eq!(server.redis_command(&name, &password, &["PING"]).as_deref(), Ok("PONG"));
    cluster.post("sys/leases/revoke", json!({ "lease_id": reply.lease.unwrap().lease_id })).await;
    assert!(server.redis_command(&name, &password, &["PING"]).is_err());
}
