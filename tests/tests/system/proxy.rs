//! Tests of `holdfast proxy` with real databases and their own clients.

use holdfast_databases::{DatabaseServer, free_port};
use holdfast_tests::{Cluster, Process, binary, until};
use serde_json::{Value as Json, json};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

const CREATE: &str =
    "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'";
const ACCOUNTS: &str = "SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-%'";

/// A cluster with the role `app` of a database.
async fn open(settings: Json, role: Json) -> Cluster {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    root.mount("database").await;
    root.write("database/config/main", settings).await;
    root.write("database/roles/app", role).await;
    cluster
}

async fn open_postgres(server: &DatabaseServer, mut role: Json) -> Cluster {
    let url = format!(
        "postgresql://{{{{username}}}}:{{{{password}}}}@localhost:{}/postgres?sslmode=verify-full",
        server.port
    );
    let settings = json!({
        "plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "connection_url": url,
        "username": "admin", "password": "canary-admin", "tls_ca": server.ca,
    });
    role["db_name"] = json!("main");
    role["creation_statements"] = json!(CREATE);
    let cluster = open(settings, role).await;
    std::fs::write(cluster.dir().join("db-ca.pem"), &server.ca).expect("a file");
    cluster
}

fn proxy(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = cluster.cli(1);
    command.arg("proxy").args(arguments).stdin(Stdio::null()).env("PGDATABASE", "postgres");
    command
}

/// Runs a script with the proxy. Returns its output and errors.
fn run(cluster: &Cluster, arguments: &[&str], script: &str) -> String {
    let script = format!("exec 2>&1\n{script}");
    let mut command = proxy(cluster, arguments);
    let ended = command.args(["--", "sh", "-c", &script]).output().expect("holdfast proxy");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    text(&ended.stdout) + &text(&ended.stderr)
}

/// Connects through the proxy at a port.
fn psql(port: u16, statement: &str) -> Result<String, String> {
    let address = format!("host=127.0.0.1 port={port} user=any dbname=postgres");
    let mut command = Command::new("psql");
    command.args(["-XAtq", "-d", &address, "-c", statement]);
    let ended = command.output().expect("psql");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    match ended.status.success() {
        true => Ok(text(&ended.stdout)),
        false => Err(text(&ended.stderr)),
    }
}

async fn until_psql(port: u16, statement: &str, expected: &str) {
    until(statement, Duration::from_secs(30), || async {
        match psql(port, statement) {
            Ok(shown) if shown == expected => Ok(()),
            other => Err(other),
        }
    })
    .await;
}

#[tokio::test]
async fn application_uses_postgres_without_seeing_the_account() {
    let Some(server) = DatabaseServer::postgres() else {
        return;
    };
    let cluster = open_postgres(&server, json!({})).await;
    let ca = cluster.dir().join("db-ca.pem").display().to_string();
    let to = format!("localhost:{}", server.port);
    let role = ["postgres", "--role", "database/creds/app"];
    let with_tls = [&role[..], &["--to", &to, "--to-ca", &ca]].concat();
    let script = r#"
        psql -XAtc "SELECT 'tls ' || ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
        psql -Xc "DO \$\$ BEGIN RAISE EXCEPTION 'no role \"%\"', current_user; END \$\$"
        psql -Xd missing -c "SELECT 1"
        psql -Xc "SELECT pg_sleep(60)" &
        sleeping="SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(60)'"
        until [ "$(psql -XAtc "$sleeping")" = 1 ]; do :; done
        kill -INT $!; wait $!
        echo "token [$HOLDFAST_TOKEN]""#;
    let shown = run(&cluster, &with_tls, script);
    for expected in [
        "tls true",
        "no role \"root\"",
        "database \"missing\" does not exist",
        "canceling statement due to user request",
        "token []",
    ] {
        let expected = expected.replace("\"root\"", &format!("\"{}\"", user()));
        assert!(shown.contains(&expected), "{expected}: {shown}");
    }
    assert!(!shown.contains("v-"), "{shown}");
    let left = server.sql("admin", "canary-admin", ACCOUNTS);
    assert_eq!(left.as_deref(), Ok("0"), "the lease must be revoked");

    let port = free_port().to_string();
    let listen = format!("127.0.0.1:{port}");
    let password = ["--to", &to, "--listen", &listen, "--local-password"];
    let script = "psql -XAtc 'SELECT 12345'; PGPASSWORD=other psql -XAtc 'SELECT 67890'";
    let shown = run(&cluster, &[&role[..], &password].concat(), script);
    assert!(shown.contains("12345") && !shown.contains("67890"), "{shown}");
    assert!(shown.contains("not that of the proxy"), "{shown}");
}

fn user() -> String {
    let output = Command::new("id").arg("-un").output().expect("id");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[tokio::test]
async fn next_connection_uses_changed_credentials() {
    let Some(server) = DatabaseServer::postgres() else {
        return;
    };
    let cluster = open_postgres(&server, json!({})).await;
    let root = cluster.root(1);
    let create = "CREATE ROLE app LOGIN PASSWORD 'canary-app'";
    server.sql("admin", "canary-admin", create).expect("an account");
    let role = json!({ "db_name": "main", "username": "app", "rotation_period": "24h" });
    root.write("database/static-roles/app", role).await;
    let to = format!("127.0.0.1:{}", server.port);
    for (path, change, user) in [
        ("database/static-creds/app", "database/rotate-role/app", "app"),
        ("database/creds/app", "sys/leases/revoke-prefix/database/creds/app", "v-"),
    ] {
        let port = free_port();
        let listen = format!("127.0.0.1:{port}");
        let arguments = ["postgres", "--role", path, "--to", &to, "--listen", &listen];
        let log = cluster.dir().join("proxy.log");
        let mut process = Process::start(proxy(&cluster, &arguments), &log);
        let own = format!("SELECT current_user LIKE '{user}%'");
        until_psql(port, &own, "t").await;
        root.write(change, json!({})).await;
        until_psql(port, &own, "t").await;
        process.signal("TERM");
        assert_eq!(process.exit_code().await, Some(0));
        let log = std::fs::read_to_string(&log).expect("a log");
        assert!(log.contains("listens") && !log.contains("v-"), "{log}");
    }
    let left = server.sql("admin", "canary-admin", ACCOUNTS);
    assert_eq!(left.as_deref(), Ok("0"));
}

#[tokio::test]
async fn idle_connection_ends_with_its_account() {
    let Some(server) = DatabaseServer::postgres() else {
        return;
    };
    let ttl = json!({ "default_ttl": "4s", "max_ttl": "8s" });
    let cluster = open_postgres(&server, ttl).await;
    let to = format!("127.0.0.1:{}", server.port);
    let port = free_port();
    let listen = format!("127.0.0.1:{port}");
    let arguments = ["postgres", "--role", "database/creds/app", "--to", &to, "--listen", &listen];
    let log = cluster.dir().join("proxy.log");
    let _proxy = Process::start(proxy(&cluster, &arguments), &log);
    until_psql(port, "SELECT 1", "1").await;
    let address = format!("host=127.0.0.1 port={port} user=any dbname=postgres");
    let mut client = Command::new("psql");
    client.args(["-XAtq", "-d", &address]).stdin(Stdio::piped());
    let mut client = client.stdout(Stdio::piped()).spawn().expect("psql");
    let mut statements = client.stdin.take().expect("a pipe");
    statements.write_all(b"SELECT current_user;\n").expect("psql reads");
    let mut name = [0; 20];
    let mut shown = client.stdout.take().expect("a pipe");
    shown.read_exact(&mut name).expect("a name");
    let name = String::from_utf8_lossy(&name).into_owned();
    let connected = format!("SELECT count(*) FROM pg_stat_activity WHERE usename LIKE '{name}%'");
    let count = || server.sql("admin", "canary-admin", &connected);
    assert_eq!(count().as_deref(), Ok("1"));
    until("the connection to end", Duration::from_secs(30), || async {
        if count().as_deref() == Ok("0") { Ok(()) } else { Err(count()) }
    })
    .await;
    until_psql(port, &format!("SELECT current_user LIKE '{name}%'"), "f").await;
    drop(statements);
    client.wait().expect("psql ends");
}

async fn open_mariadb(server: &DatabaseServer) -> Cluster {
    let settings = json!({
        "plugin_name": "mysql-database-plugin", "allowed_roles": "*", "username": "admin", "password": "canary-admin",
        "connection_url": format!("{{{{username}}}}:{{{{password}}}}@tcp(127.0.0.1:{})/", server.port),
    });
    let creation = "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'";
    let role = json!({ "db_name": "main", "creation_statements": creation });
    open(settings, role).await
}

#[tokio::test]
async fn application_uses_mariadb_without_seeing_the_account() {
    let Some(server) = DatabaseServer::mariadb() else {
        return;
    };
    let cluster = open_mariadb(&server).await;
    let to = format!("127.0.0.1:{}", server.port);
    let arguments = ["mysql", "--role", "database/creds/app", "--to", &to];
    let script = r#"
        client="mariadb --no-defaults -N -u any"
        $client --default-character-set=latin1 -e "SELECT @@character_set_client; SELECT REPEAT('x', 100000)" | wc -c
        $client -e "SELECT * FROM mysql.user"
        $client missing -e "SELECT 1""#;
    let shown = run(&cluster, &arguments, script);
    // Two lines: "latin1" and the long text.
    for expected in ["100008\n", "denied to user 'any'@", "'missing'"] {
        assert!(shown.contains(expected), "{expected}: {shown}");
    }
    assert!(!shown.contains("v-"), "{shown}");
    let with_password = [&arguments[..], &["--local-password"]].concat();
    let script = "mariadb --no-defaults -Ne 'SELECT 12345'; MYSQL_PWD=x mariadb --no-defaults -Ne 'SELECT 67890'";
    let shown = run(&cluster, &with_password, script);
    assert!(shown.contains("12345") && !shown.contains("67890"), "{shown}");
    let count = "SELECT count(*) FROM mysql.user WHERE User LIKE 'v-%'";
    let left = server.mysql("admin", "canary-admin", count);
    assert_eq!(left.as_deref(), Ok("0"), "the lease must be revoked");
}

#[tokio::test]
async fn silent_clients_do_not_use_up_mariadb_connections() {
    let Some(server) = DatabaseServer::mariadb() else {
        return;
    };
    let cluster = open_mariadb(&server).await;
    let to = format!("127.0.0.1:{}", server.port);
    let port = free_port();
    let listen = format!("127.0.0.1:{port}");
    let role = ["mysql", "--role", "database/creds/app"];
    let arguments = [&role[..], &["--to", &to, "--listen", &listen]].concat();
    let log = cluster.dir().join("proxy.log");
    let _proxy = Process::start(proxy(&cluster, &arguments), &log);
    let select = || {
        let mut client = Command::new("mariadb");
        client.args(["--no-defaults", "--skip-ssl", "-h127.0.0.1", "-uany"]);
        client.args(["-Ne", "SELECT 12345", &format!("-P{port}")]);
        let ended = client.output().expect("mariadb");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        text(&ended.stdout) + &text(&ended.stderr)
    };
    until("the proxy", Duration::from_secs(30), || async {
        match select() {
            shown if shown == "12345" => Ok(()),
            other => Err(other),
        }
    })
    .await;
    // More than the database accepts.
    let connect = |_| TcpStream::connect(("127.0.0.1", port)).expect("a connection");
    let _silent: Vec<TcpStream> = (0..200).map(connect).collect();
    assert_eq!(select(), "12345");
}

/// An API that answers with the request's head.
fn echo() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.expect("a connection");
            let mut head = Vec::new();
            let mut byte = [0];
            while !head.ends_with(b"\r\n\r\n") && stream.read(&mut byte).is_ok_and(|read| read == 1)
            {
                head.extend(byte);
            }
            let head = String::from_utf8_lossy(&head).into_owned();
            let seen = format!("seen-{}", head.contains("Bearer canary-token-two"));
            let answer = format!(
                "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\nX-Echo: {}\r\n\r\n{seen} {head}",
                head.len() + seen.len() + 1,
                head.lines().find(|line| line.contains("canary")).unwrap_or_default()
            );
            let _client_left = stream.write_all(answer.as_bytes());
        }
    });
    port
}

fn curl(url: &str, flags: &[&str]) -> String {
    let mut command = Command::new("curl");
    command.args(["-si", "--noproxy", "*", "--path-as-is", url]);
    let ended = command.args(flags).output().expect("curl");
    String::from_utf8_lossy(&ended.stdout).into_owned()
}

#[tokio::test]
async fn api_gets_the_credential_and_the_application_does_not() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let put = async |token: &str| {
        root.put_secret("api", json!({ "token": token })).await;
    };
    put("canary-token-one").await;
    let to = format!("http://127.0.0.1:{}/v1", echo());
    let port = free_port();
    let listen = format!("127.0.0.1:{port}");
    let bearer = ["http", "--bearer", "secret/api#token", "--no-tls", "--to"];
    let arguments = [&bearer[..], &[&to, "--listen", &listen]].concat();
    let log = cluster.dir().join("proxy.log");
    let mut process = Process::start(proxy(&cluster, &arguments), &log);
    let get = |path: &str, flags: &[&str]| curl(&format!("http://{listen}{path}"), flags);
    let answer = until("the proxy", Duration::from_secs(20), || async {
        let own = ["-H", "Authorization: Bearer own", "-H", "Range: bytes=0-9"];
        let answer = get("/things?a=b", &own);
        if answer.contains("200 OK") { Ok(answer) } else { Err(answer) }
    })
    .await;
    assert!(answer.contains("GET /v1/things?a=b") && answer.contains("*****"), "{answer}");
    assert!(
        !["canary", "Bearer own", "bytes=0-9"].iter().any(|text| answer.contains(text)),
        "{answer}"
    );
    for (path, flags) in [
        ("/../admin", &[][..]),
        ("/%2e%2e/admin", &[]),
        ("/..%2fadmin", &[]),
        ("/", &["-H", "Origin: https://page.example"]),
        ("/", &["-X", "TRACE"]),
        ("/", &["--request-target", "http://other.example/"]),
    ] {
        let answer = get(path, flags);
        assert!(answer.contains("403 Forbidden"), "{path} {flags:?}: {answer}");
    }
    put("canary-token-two").await;
    until("the new token", Duration::from_secs(40), || async {
        let answer = get("/", &[]);
        if answer.contains("seen-true") { Ok(()) } else { Err(answer) }
    })
    .await;
    process.signal("TERM");
    assert_eq!(process.exit_code().await, Some(0));
}

#[tokio::test]
async fn command_gets_an_address_with_a_password() {
    let cluster = Cluster::ready(1).await;
    cluster.root(1).put_secret("api", json!({ "token": "canary" })).await;
    let to = format!("http://127.0.0.1:{}/v1", echo());
    let bearer = ["http", "--bearer", "secret/api#token", "--no-tls", "--to"];
    let arguments = [&bearer[..], &[&to]].concat();
    let script = r#"curl -s --noproxy '*' $HOLDFAST_PROXY_URL/x; curl -s --noproxy '*' "http://${HOLDFAST_PROXY_URL#*@}/y""#;
    let shown = run(&cluster, &arguments, script);
    assert!(shown.contains("GET /v1/x") && !shown.contains("GET /v1/y"), "{shown}");
}

#[test]
fn credential_is_not_given_to_the_network() {
    for (arguments, expected) in [
        (&["postgres", "--role=a", "--to=db", "--listen=0.0.0.0:5433"][..], "port of this machine"),
        (&["http", "--basic=a", "--to=http://api.example", "--listen=127.0.0.1:0"], "without TLS"),
        (&["mysql", "--role=a", "--to=db"], "--listen is needed"),
    ] {
        let mut command = Command::new(binary());
        let ended = command.arg("proxy").args(arguments).output().expect("holdfast");
        let errors = String::from_utf8_lossy(&ended.stderr).into_owned();
        assert!(errors.contains(expected), "{errors}");
        assert_eq!(ended.status.code(), Some(1));
    }
}
