//! What revocation leaves behind in real PostgreSQL, MariaDB and Redis servers.

use holdfast_databases::DatabaseServer;
use holdfast_fixture::database::{
    account, credentials, open, open_postgres, postgres_settings, static_account,
};
use holdfast_fixture::{
    MINUTE_MS, TestCluster, expect_denied, expect_ok, expect_refusal, expect_text, hours_pass,
};
use serde_json::{Value as Json, json};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// The method of a server that runs a statement as a user.
type Client = fn(&DatabaseServer, &str, &str, &str) -> Result<String, String>;

struct User {
    name: String,
    password: String,
    lease: Json,
}

impl User {
    async fn new(cluster: &TestCluster) -> Self {
        let reply = expect_ok(credentials(cluster).await);
        let (name, password) = account(&reply.data.unwrap());
        let lease = json!({ "lease_id": reply.lease.unwrap().lease_id });
        Self { name, password, lease }
    }

    async fn revoke(&self, cluster: &TestCluster) -> Result<(), String> {
        let body = self.lease.clone();
        cluster.write("sys/leases/revoke", body).await.map(drop).map_err(|why| why.to_string())
    }

    fn sql(&self, server: &DatabaseServer, statement: &str) -> Result<String, String> {
        server.sql(&self.name, &self.password, statement)
    }

    fn mysql(&self, server: &DatabaseServer, statement: &str) -> Result<String, String> {
        server.mysql(&self.name, &self.password, statement)
    }

    /// Starts a statement that sleeps, and waits until the administrator's query counts it.
    fn open_session(
        &self,
        server: &Arc<DatabaseServer>,
        client: Client,
        [statement, count]: [&'static str; 2],
    ) -> JoinHandle<Result<String, String>> {
        let (own, name, password) = (Arc::clone(server), self.name.clone(), self.password.clone());
        let session =
            tokio::task::spawn_blocking(move || client(&own, &name, &password, statement));
        let started = Instant::now();
        while client(server, "admin", "canary-admin", count).as_deref() != Ok("1") {
            assert!(started.elapsed() < Duration::from_secs(20), "{statement}");
        }
        session
    }
}

/// The uncommitted change locks the role's row, which `ALTER ROLE` needs.
const POSTGRES_SESSION: [&str; 2] = [
    "BEGIN; ALTER ROLE CURRENT_USER PASSWORD 'own'; SELECT pg_sleep(60)",
    "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'",
];
const MYSQL_SESSION: [&str; 2] = [
    "SELECT SLEEP(60)",
    "SELECT count(*) FROM information_schema.PROCESSLIST WHERE INFO LIKE 'SELECT SLEEP%'",
];

fn admin_sql(server: &DatabaseServer, statement: &str) -> String {
    server.admin_sql(statement).unwrap()
}

fn admin_mysql(server: &DatabaseServer, statement: &str) -> String {
    server.mysql("admin", "canary-admin", statement).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_objects_keep_their_locked_owner_until_another_is_named() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let user = User::new(&cluster).await;
    let objects = "CREATE TABLE made AS SELECT 7 AS id;
        CREATE FUNCTION who() RETURNS text SECURITY DEFINER LANGUAGE sql AS 'SELECT current_user::text';
        CREATE FUNCTION peek() RETURNS bigint SECURITY DEFINER LANGUAGE sql AS 'SELECT count(*) FROM secrets';
        CREATE FUNCTION format(text, regrole, regrole) RETURNS text LANGUAGE sql AS $$ SELECT 'CREATE ROLE planted' $$";
    user.sql(&server, objects).unwrap();
    admin_sql(&server, &format!("GRANT pg_read_all_data TO \"{}\"", user.name));
    let error = user.revoke(&cluster).await.unwrap_err();
    assert!(error.contains("reassign_owned_to") && error.contains("is locked"), "{error}");
    assert!(user.sql(&server, "SELECT 1").is_err());
    assert_eq!(admin_sql(&server, "SELECT who()"), user.name);
    let peeked = server.sql("app", "canary-app", "SELECT peek()");
    assert!(peeked.unwrap_err().contains("permission denied"));
    let planted = "SELECT count(*) FROM pg_roles WHERE rolname = 'planted'";
    assert_eq!(admin_sql(&server, planted), "0");

    let owner = json!({ "reassign_owned_to": "app" });
    cluster.post("db/config/main", owner).await;
    user.revoke(&cluster).await.unwrap();
    assert_eq!(admin_sql(&server, "SELECT who(), id FROM made"), "app|7");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_postgres_revocation_ends_login_sessions_and_privileges() {
    let Some(server) = DatabaseServer::postgres().map(Arc::new) else { return };
    let cluster = open_postgres(&server).await;
    let role = json!({ "revocation_statements": "DROP ROLE \"{{name}}\"" });
    cluster.post("db/roles/dev", role).await;
    let user = User::new(&cluster).await;
    let session = user.open_session(&server, DatabaseServer::sql, POSTGRES_SESSION);
    let error = user.revoke(&cluster).await.unwrap_err();
    assert!(error.contains("cannot be dropped"), "{error}");
    assert!(session.await.unwrap().unwrap_err().contains("terminating"));
    let login = user.sql(&server, "SELECT 1").unwrap_err();
    assert!(login.contains("not permitted to log in"), "{login}");
    let reads = format!("SELECT has_table_privilege('{}', 'secrets', 'SELECT')", user.name);
    assert_eq!(admin_sql(&server, &reads), "f");
    user.revoke(&cluster).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_revocation_needs_no_superuser() {
    let Some(server) = DatabaseServer::postgres().map(Arc::new) else { return };
    admin_sql(
        &server,
        "CREATE ROLE manager LOGIN CREATEROLE PASSWORD 'canary-manager'; CREATE ROLE team IN ROLE manager;
         CREATE TABLE secrets (id int); ALTER TABLE secrets OWNER TO manager",
    );
    let mut settings = postgres_settings(&server);
    settings["username"] = json!("manager");
    settings["password"] = json!("canary-manager");
    let cluster = open(settings, "SELECT 1").await;
    for (attribute, membership) in [
        ("INHERIT", ""),
        ("INHERIT", "IN ROLE manager"),
        ("INHERIT", "IN ROLE team"),
        ("NOINHERIT", ""),
    ] {
        admin_sql(&server, &format!("ALTER ROLE manager {attribute}"));
        let creation = [
            "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' ".to_owned() + membership,
            "GRANT SELECT ON secrets TO \"{{name}}\"".to_owned(),
        ];
        cluster.post("db/roles/dev", json!({ "creation_statements": creation })).await;
        let user = User::new(&cluster).await;
        let session = user.open_session(&server, DatabaseServer::sql, POSTGRES_SESSION);
        assert_eq!(user.revoke(&cluster).await, Ok(()), "{membership}");
        assert!(session.await.unwrap().unwrap_err().contains("terminating"));
        let left = "SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-%'";
        assert_eq!(admin_sql(&server, left), "0", "{membership}");
    }
}

fn mariadb_settings(server: &DatabaseServer, username: &str) -> Json {
    json!({
        "plugin_name": "mysql-database-plugin", "allowed_roles": "*", "username": username, "password": "canary-admin",
        "connection_url": format!("{{{{username}}}}:{{{{password}}}}@tcp(127.0.0.1:{})/", server.port),
    })
}

const ON_TWO_HOSTS: &str =
    "CREATE USER '{{name}}'@'localhost' IDENTIFIED BY '{{password}}', '{{name}}'@'10.%'";
const MYSQL_ACCOUNTS: &str = "SELECT count(*) FROM mysql.user WHERE User LIKE 'v-%'";

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_revocation_covers_all_hosts_sessions_and_failures() {
    let Some(server) = DatabaseServer::mariadb().map(Arc::new) else { return };
    admin_mysql(&server, "CREATE DATABASE app");
    let creation = ON_TWO_HOSTS.to_owned() + "; GRANT ALL ON app.* TO '{{name}}'@'localhost'";
    let cluster = open(mariadb_settings(&server, "admin"), &creation).await;
    let user = User::new(&cluster).await;
    let objects =
        "CREATE TABLE app.made AS SELECT 7 AS id; CREATE VIEW app.seen AS SELECT id FROM app.made;
        CREATE FUNCTION app.who() RETURNS text DETERMINISTIC RETURN CURRENT_USER()";
    user.mysql(&server, objects).unwrap();
    let session = user.open_session(&server, DatabaseServer::mysql, MYSQL_SESSION);
    user.revoke(&cluster).await.unwrap();
    assert!(session.await.unwrap().is_err());
    assert_eq!(admin_mysql(&server, MYSQL_ACCOUNTS), "0");
    assert_eq!(admin_mysql(&server, "SELECT id FROM app.made"), "7");
    for runs_as_definer in ["SELECT app.who()", "SELECT * FROM app.seen"] {
        let refused = server.mysql("admin", "canary-admin", runs_as_definer);
        assert!(refused.unwrap_err().contains("definer"));
    }

    for wrong in ["DROP USER '{{name}}'@'%'", "CALL app.missing()"] {
        cluster.post("db/roles/dev", json!({ "revocation_statements": wrong })).await;
        let user = User::new(&cluster).await;
        let error = user.revoke(&cluster).await.unwrap_err();
        assert!(error.contains("is locked"), "{error}");
        assert!(user.mysql(&server, "SELECT 1").unwrap_err().contains("locked"));
        let grants = format!("SELECT count(*) FROM mysql.db WHERE User = '{}'", user.name);
        assert_eq!(admin_mysql(&server, &grants), "0");
        cluster.post("db/roles/dev", json!({ "revocation_statements": [] })).await;
        user.revoke(&cluster).await.unwrap();
    }

    // This account can neither list accounts nor see sessions.
    admin_mysql(
        &server,
        "GRANT CREATE USER ON *.* TO 'least'@'localhost' IDENTIFIED BY 'canary-admin'",
    );
    let written = cluster.post("db/config/main", mariadb_settings(&server, "least")).await;
    assert!(written.warnings[0].contains("PROCESS"));
    cluster.post("db/roles/dev", json!({ "creation_statements": ON_TWO_HOSTS })).await;
    let user = User::new(&cluster).await;
    set_role(&cluster, "creation", "CREATE USER '{{name}}'@'other'").await;
    user.revoke(&cluster).await.unwrap();
    assert_eq!(admin_mysql(&server, MYSQL_ACCOUNTS), "0");
}

async fn set_role(cluster: &TestCluster, kind: &str, statements: &str) {
    cluster.post("db/roles/dev", json!({ format!("{kind}_statements"): statements })).await;
}

/// Checks what the SQL drivers have in common. `sql` runs as the administrator, and `block` drops the user in a compound
/// statement. The account `weak` can read the list of users, but change none.
async fn statements_always_run(mut settings: Json, sql: impl Fn(&str) -> String, block: &str) {
    sql("CREATE TABLE app.logins (name text, state text)");
    let states = || sql("SELECT state FROM app.logins");
    let insert = "-- for {{name}}\nINSERT INTO app.logins VALUES ('{{name}}', 'new');;";
    let update =
        |state| format!("UPDATE app.logins SET state = '{state}' WHERE name = '{{{{name}}}}'");
    settings["username_template"] = json!("V_{{random 20}}");
    let cluster = open(settings.clone(), insert).await;
    let user = User::new(&cluster).await;
    assert_eq!(states(), "new");
    set_role(&cluster, "renew", &update("renewed")).await;
    cluster.post("sys/leases/renew", user.lease.clone()).await;
    assert_eq!(states(), "renewed");
    let role = json!({
        "db_name": "main", "username": user.name, "rotation_period": "9000h", "rotation_statements": update("rotated"),
    });
    cluster.post("db/static-roles/app", role).await;
    assert_eq!(states(), "rotated");
    for incomplete in [block, "DELETE FROM app.missing"] {
        set_role(&cluster, "revocation", incomplete).await;
        user.revoke(&cluster).await.unwrap_err();
    }
    set_role(&cluster, "revocation", &format!("DROP USER {{{{name}}}}; {}", update("revoked")))
        .await;
    user.revoke(&cluster).await.unwrap();
    assert_eq!(states(), "revoked");

    set_role(&cluster, "creation", "SELECT missing").await;
    set_role(&cluster, "rollback", "DELETE FROM app.logins").await;
    expect_refusal(credentials(&cluster).await);
    hours_pass(&cluster, 10 * MINUTE_MS).await;
    assert_eq!(states(), "");

    // PostgreSQL folds this name to lower case.
    set_role(&cluster, "creation", "CREATE USER {{name}}").await;
    set_role(&cluster, "revocation", "SELECT 1").await;
    let user = User::new(&cluster).await;
    let mut weak = settings.clone();
    weak["connection_url"] =
        settings["connection_url"].as_str().unwrap().replace("{{username}}", "weak").into();
    cluster.post("db/config/main", weak).await;
    let error = user.revoke(&cluster).await.unwrap_err();
    assert!(error.contains("neither drop nor lock"), "{error}");
    cluster.post("db/config/main", settings).await;
    set_role(&cluster, "revocation", "").await;
    user.revoke(&cluster).await.unwrap();
    // This fails if the user exists.
    sql(&format!("CREATE USER {}", user.name));
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_always_runs_the_operators_statements() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let sql = |statement: &str| admin_sql(&server, statement);
    sql("CREATE SCHEMA app; CREATE USER weak PASSWORD 'canary-admin'");
    let block = "DO $$ BEGIN DROP USER {{name}}; DELETE FROM app.logins; END $$";
    Box::pin(statements_always_run(postgres_settings(&server), sql, block)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_always_runs_and_commits_the_operators_statements() {
    let Some(server) = DatabaseServer::mariadb() else { return };
    let sql = |statement: &str| admin_mysql(&server, statement);
    sql(
        "CREATE DATABASE app; GRANT SELECT ON mysql.* TO weak@localhost IDENTIFIED BY 'canary-admin'",
    );
    sql("SET GLOBAL autocommit = 0");
    let block = "BEGIN NOT ATOMIC DROP USER {{name}}; DELETE FROM app.logins; END";
    Box::pin(statements_always_run(mariadb_settings(&server, "admin"), sql, block)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn systems_whose_accounts_cannot_be_revoked_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let bus = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let configuration = format!(
        "cluster-enabled yes\ncluster-port {bus}\nuser default on >canary-admin +acl +ping\n"
    );
    std::fs::write(dir.path().join("redis.conf"), configuration).unwrap();
    let Some(server) = DatabaseServer::redis_in(dir.path()) else { return };
    let mut unverified = redis_settings(&server);
    unverified["verify_connection"] = json!(false);
    let cluster = open(unverified, "+ping").await;
    let redshift = json!({ "plugin_name": "redshift-database-plugin" });
    for refused in [
        cluster.write("db/config/other", redis_settings(&server)).await,
        cluster.write("db/rotate-root/main", json!({})).await,
        credentials(&cluster).await,
        cluster.write("db/config/other", redshift).await,
    ] {
        expect_text(refused, "not supported");
    }
    let written = cluster.post("db/roles/dev", json!({ "revocation_statements": "off" })).await;
    assert!(written.warnings[0].contains("no effect"));
}

fn redis_settings(server: &DatabaseServer) -> Json {
    json!({
        "plugin_name": "redis-database-plugin", "allowed_roles": "*", "username": "default",
        "password": "canary-admin", "host": "127.0.0.1", "port": server.port,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_keeps_rotations_and_revocations_across_a_restart() {
    let users = "user default on >canary-admin ~* &* +@all\nuser app on >canary-app +ping\n";
    for configuration in ["aclfile users.acl\n", users] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("redis.conf"), configuration).unwrap();
        std::fs::write(dir.path().join("users.acl"), users).unwrap();
        let Some(server) = DatabaseServer::redis_in(dir.path()) else { return };
        let cluster = open(redis_settings(&server), "+ping").await;
        let rotated = cluster.post("db/rotate-root/main", json!({})).await;
        let role = json!({ "db_name": "main", "username": "app", "rotation_period": "1h" });
        let created = cluster.post("db/static-roles/app", role).await;
        assert_eq!([rotated.warnings, created.warnings].concat(), Vec::<String>::new());
        let (revoked, kept) = (User::new(&cluster).await, User::new(&cluster).await);
        revoked.revoke(&cluster).await.unwrap();

        drop(server);
        let server = DatabaseServer::redis_in(dir.path()).unwrap();
        let works =
            |name: &str, password: &str| server.redis_command(name, password, &["PING"]).is_ok();
        assert!(works("app", &static_account(&cluster).await.1));
        assert!(works(&kept.name, &kept.password));
        assert!(!works(&revoked.name, &revoked.password));
        assert!(!works("app", "canary-app") && !works("default", "canary-admin"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_without_a_file_gives_warnings_and_closes_revoked_connections() {
    let Some(server) = DatabaseServer::redis() else { return };
    let cluster = open(redis_settings(&server), "+ping").await;
    for path in ["db/config/main", "db/rotate-root/main"] {
        let warnings = cluster.post(path, json!({})).await.warnings;
        assert!(warnings[0].contains("aclfile"), "{path}");
    }
    let accepted = json!({ "persistence_mode": "none" });
    assert!(cluster.post("db/config/main", accepted).await.warnings.is_empty());

    let user = User::new(&cluster).await;
    let mut connection = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
    connection.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    write!(connection, "AUTH {} {}\r\n", user.name, user.password).unwrap();
    let mut answer = [0; 5];
    connection.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"+OK\r\n");
    user.revoke(&cluster).await.unwrap();
    assert_eq!(connection.read(&mut answer).unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_of_a_disabled_mount_can_be_corrected() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    cluster.retain_no_mounts().await;
    let user = User::new(&cluster).await;
    server.admin_sql("ALTER ROLE admin PASSWORD 'changed'").unwrap();
    for _ in 0..2 {
        expect_text(cluster.delete("sys/mounts/db").await, "(1 left)");
    }
    assert!(user.sql(&server, "SELECT 1").is_ok());
    let (correction, other) =
        (json!({ "password": "changed" }), cluster.token_with("# No rights.").await);
    expect_denied(cluster.node.write(&other, "db/config/main", correction.clone()).await);
    for refused in [credentials(&cluster).await, cluster.delete("db/config/main").await] {
        expect_text(refused, "no handler for route");
    }
    cluster.post("db/config/main", correction.clone()).await;
    expect_ok(cluster.delete("sys/mounts/db").await);
    assert!(user.sql(&server, "SELECT 1").is_err());
    expect_text(cluster.write("db/config/main", correction).await, "no handler for route");
}

#[tokio::test(flavor = "multi_thread")]
async fn account_has_the_clusters_date_and_not_that_of_its_node() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let earlier = User::new(&cluster).await;
    cluster.replica.step_clocks(10 * 24 * 60 * 60 * 1000);
    expect_text(cluster.write("sys/leases/renew", earlier.lease.clone()).await, "date");
    earlier.revoke(&cluster).await.unwrap();
    cluster.replica.correct_offset();
    let user = User::new(&cluster).await;
    let days = format!(
        "SELECT extract(day FROM rolvaliduntil - now()) FROM pg_roles WHERE rolname = '{}'",
        user.name
    );
    assert_eq!(server.admin_sql(&days).as_deref(), Ok("10"));
}
