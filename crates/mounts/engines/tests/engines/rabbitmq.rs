//! Test of the secrets engine for RabbitMQ with a real server. It takes seconds to start, so there is one test.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_databases::{Process, free_port, is_installed};
use holdfast_fixture::{MINUTE_MS, TestCluster, expect_ok, expect_text, hours_pass};
use serde_json::{Value as Json, json};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// A server with the administrator `admin`, whose password is `canary-admin`. It ends with this value.
struct RabbitMq {
    /// The server, and the service with which Erlang registers it.
    _processes: [Process; 2],
    port: u16,
    files: TempDir,
}

impl RabbitMq {
    fn start() -> Option<Self> {
        let program = Path::new("/usr/lib/rabbitmq/bin/rabbitmq-server");
        if !is_installed(program) {
            return None;
        }
        let files = tempfile::tempdir().unwrap();
        let home = files.path();
        let (port, registry_port) = (free_port(), free_port().to_string());
        let settings = format!(
            "listeners.tcp = none\nmanagement.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {port}\n\
             default_user = admin\ndefault_pass = canary-admin\n"
        );
        std::fs::write(home.join("rabbitmq.conf"), settings).unwrap();
        std::fs::write(home.join("plugins"), "[rabbitmq_management].").unwrap();
        let log = File::create(home.join("log")).unwrap();
        let start = |program: &Path| {
            let mut command = Command::new(program);
            command
                .current_dir(home)
                .stdin(Stdio::null())
                .stdout(log.try_clone().unwrap())
                .stderr(log.try_clone().unwrap())
                .env("HOME", home)
                .env("ERL_EPMD_ADDRESS", "127.0.0.1")
                .env("ERL_EPMD_PORT", &registry_port)
                .env("RABBITMQ_DIST_PORT", free_port().to_string())
                .env("RABBITMQ_NODENAME", format!("test{port}@localhost"))
                .env("RABBITMQ_CONFIG_FILE", home.join("rabbitmq"))
                .env("RABBITMQ_ENABLED_PLUGINS_FILE", home.join("plugins"))
                .env("RABBITMQ_MNESIA_BASE", home.join("data"))
                .env("RABBITMQ_LOG_BASE", home.join("logs"))
                // The script then becomes the server, which can be ended.
                .env("RUNNING_UNDER_SYSTEMD", "true");
            command.spawn().unwrap()
        };
        let registry = start(Path::new("/usr/bin/epmd"));
        let server = Self { _processes: [start(program), registry].map(Process), port, files };
        let started = Instant::now();
        while server.get("admin", "canary-admin", "whoami").is_none() {
            let log = std::fs::read_to_string(server.files.path().join("log"));
            assert!(started.elapsed() < Duration::from_secs(90), "{log:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
        Some(server)
    }

    /// The answer of the management plugin, if its status is 200.
    fn get(&self, name: &str, password: &str, path: &str) -> Option<Json> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        let account = STANDARD.encode(format!("{name}:{password}"));
        let request = format!("GET /api/{path} HTTP/1.0\r\nAuthorization: Basic {account}\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n")?;
        let succeeded = head.split(' ').nth(1) == Some("200");
        succeeded.then(|| serde_json::from_str(body).unwrap())
    }

    fn accounts(&self) -> usize {
        let users = self.get("admin", "canary-admin", "users").unwrap();
        users.as_array().unwrap().len() - 1
    }
}

/// The account has the rights of the role.
fn assert_rights(server: &RabbitMq, name: &str) {
    for (kind, expected) in [
        ("permissions", json!({ "configure": "", "write": "a.*", "read": ".*" })),
        ("topic-permissions", json!({ "exchange": "amq.topic", "write": "x", "read": "y" })),
    ] {
        let found = server.get("admin", "canary-admin", &format!("users/{name}/{kind}"));
        let mut found = found.unwrap()[0].take();
        let members = found.as_object_mut().unwrap();
        assert_eq!(members.remove("vhost"), Some(json!("/")));
        members.remove("user");
        assert_eq!(found, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rabbitmq_account_exists_as_long_as_its_lease() {
    let Some(server) = RabbitMq::start() else { return };
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    cluster.post("sys/mounts/mq", json!({ "type": "rabbitmq" })).await;
    let refused = async |path: &str, body: Json| cluster.refusal(path, body).await;
    let mut settings = json!({
        "connection_uri": format!("http://localhost:{}", server.port), "username": "admin", "password": "canary-wrong",
    });
    let text = refused("mq/config/connection", settings.clone()).await;
    assert!(text.contains("does not accept the username and password"));
    settings["password"] = json!("canary-admin");
    settings["username_template"] = json!("{{.RoleName}}");
    let reply = cluster.post("mq/config/connection", settings.clone()).await;
    assert!(reply.warnings[0].contains("random characters"));
    cluster.post("mq/roles/dev", json!({ "tags": "a" })).await;
    expect_text(cluster.read("mq/creds/dev").await, "random characters");
    settings["username_template"] = json!("");
    let reply = cluster.post("mq/config/connection", settings).await;
    assert!(reply.warnings[0].contains("without encryption"));
    cluster.post("mq/config/lease", json!({ "ttl": "1h", "max_ttl": "2h" })).await;
    let role = json!({
        "tags": "management",
        "vhosts": "{\"/\": {\"configure\": \"\", \"write\": \"a.*\", \"read\": \".*\"}}",
        "vhost_topics": { "/": { "amq.topic": { "write": "x", "read": "y" } } },
    });
    cluster.post("mq/roles/dev", role).await;
    let text = refused("mq/roles/x", json!({ "vhosts": "{\"/\": 1}" })).await;
    assert!(text.contains("\"vhosts\": must be an object"), "{text}");

    let creds = async || cluster.read("mq/creds/dev").await;
    let reply = expect_ok(creds().await);
    let (lease, data) = (reply.lease.unwrap(), reply.data.unwrap());
    let (name, password) = (data["username"].as_str(), data["password"].as_str());
    let (name, password) = (name.unwrap(), password.unwrap());
    assert!(name.starts_with("root-") && lease.duration_s == 3600);
    assert!(server.get(name, password, "whoami").is_some());
    assert_rights(&server, name);
    let id = json!({ "lease_id": lease.lease_id });
    cluster.other.post(&cluster.root, "sys/leases/revoke", id).await;
    assert!(server.get(name, password, "whoami").is_none());

    cluster.crash_during(1, false, creds()).await;
    assert_eq!(server.accounts(), 1);
    hours_pass(&cluster, 10 * MINUTE_MS).await;
    assert_eq!(server.accounts(), 0);

    cluster.post("mq/roles/dev", json!({ "vhosts": { "none": {} } })).await;
    expect_text(creds().await, "does the virtual host exist?");
    hours_pass(&cluster, 500 * MINUTE_MS).await;
    assert_eq!(server.accounts(), 0);
}
