//! Three nodes behind HAProxy, with the configurations in `cluster-config/haproxy`.

use crate::verdicts::deployments::pass_checklist;
use holdfast_client::{Client, Event, Token};
use holdfast_proto::v1::GetRequest;
use holdfast_tests::{Cluster, Process, are_installed, eventually, free_port, until};
use prost::Message as _;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::fs;
use std::future::ready;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::time::timeout;

pub(crate) const HAPROXY: &str = "/usr/sbin/haproxy";
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cluster-config/haproxy");
/// The address from which HAProxy connects to the nodes.
const BALANCER: &str = "127.0.0.50";
/// The only address that the role admits.
const CLIENT: &str = "127.0.0.100";
const STRANGER: &str = "127.0.0.101";
const STEP_TIME: Duration = Duration::from_secs(20);

pub(crate) struct Balancer {
    pub(crate) url: String,
    log: PathBuf,
    _process: Process,
}

impl Balancer {
    /// Runs an example, in which only addresses, paths and the user are changed.
    pub(crate) fn start(cluster: &Cluster, example: &str) -> Self {
        let (dir, port) = (cluster.dir(), free_port());
        let bundle = ["certs/node-1.pem", "certs/node-1.key"].map(|name| read(&dir.join(name)));
        fs::write(dir.join("holdfast.pem"), bundle.join("\n")).expect("a file");
        fs::copy(dir.join("certs/ca.pem"), dir.join("holdfast-ca.pem")).expect("a file");
        let mut text = read(&Path::new(EXAMPLES).join(example))
            .replace("    user haproxy\n    group haproxy\n", "")
            .replace("/etc/haproxy", &dir.to_string_lossy())
            .replace("bind :8200", &format!("bind 127.0.0.1:{port}"))
            .replace("default-server", &format!("default-server source {BALANCER}"));
        for node in &cluster.nodes {
            let name = format!("node{}.example.com", node.id);
            let address = node.api.trim_start_matches("https://");
            text = text.replace(&format!("{name}:8200"), address).replace(&name, "localhost");
        }
        let (config, log) = (dir.join("haproxy.cfg"), dir.join("haproxy.log"));
        fs::write(&config, text).expect("a file");
        let mut command = Command::new(HAPROXY);
        command.args(["-db", "-n", "100", "-f"]).arg(&config);
        Self {
            url: format!("https://127.0.0.1:{port}"),
            _process: Process::start(command, &log),
            log,
        }
    }

    pub(crate) async fn wait_for(&self, line: &str) {
        until(line, STEP_TIME, || {
            let log = read(&self.log);
            ready(log.contains(line).then_some(()).ok_or(log))
        })
        .await;
    }
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).expect("a text file")
}

/// A cluster with an audit device, and with the setting that the example names.
async fn cluster_for(example: &str) -> Cluster {
    let text = read(&Path::new(EXAMPLES).join(example));
    let flag = text.split_whitespace().find_map(|word| word.strip_prefix("--"));
    let key = flag.expect("a flag").replace('-', "_");
    let cluster = Cluster::configured_for_load(3).made_ready().await;
    let setting = json!({ &key: BALANCER });
    cluster.root(1).post("sys/cluster/settings", setting).await.expect(200);
    for id in 1..=3 {
        eventually("the setting to apply", async || {
            cluster.root(id).get("sys/ha-status").await.body["answered_by"][&key][0].is_string()
        })
        .await;
    }
    cluster.root(1).enable_audit("audit.log").await;
    cluster
}

/// Creates a role whose logins and tokens are bound to [`CLIENT`]. Returns the body of a login.
async fn bound_role(cluster: &Cluster) -> Json {
    let (root, cidr) = (cluster.root(1), format!("{CLIENT}/32"));
    root.enable_auth("approle").await;
    let role =
        json!({ "role_id": "app", "secret_id_bound_cidrs": cidr, "token_bound_cidrs": cidr });
    root.post("auth/approle/role/app", role).await.expect(204);
    let made = root.post("auth/approle/role/app/secret-id", json!({})).await;
    json!({ "role_id": "app", "secret_id": made.expect(200).body["data"]["secret_id"] })
}

/// A client at an address. It opens a connection for each request, and always claims to be `claimed`.
fn client_at(cluster: &Cluster, address: &str, claimed: &str) -> reqwest::Client {
    builder_at(cluster, address, claimed).build().expect("a client")
}

fn builder_at(cluster: &Cluster, address: &str, claimed: &str) -> reqwest::ClientBuilder {
    let ca = cluster.api_ca.as_deref().expect("a CA");
    let mut headers = reqwest::header::HeaderMap::new();
    headers.insert("x-forwarded-for", claimed.parse().expect("a value"));
    reqwest::Client::builder()
        .no_proxy()
        .timeout(STEP_TIME)
        .pool_max_idle_per_host(0)
        .local_address(address.parse::<IpAddr>().expect("an address"))
        .default_headers(headers)
        .tls_certs_only([reqwest::Certificate::from_pem(ca.as_bytes()).expect("a certificate")])
}

/// The token, or the status of the refusal.
async fn log_in(client: &reqwest::Client, url: &str, login: &Json) -> Result<String, u16> {
    let request = client.post(format!("{url}/v1/auth/approle/login"));
    let response = request.json(login).send().await.expect("a response");
    let status = response.status().as_u16();
    let body: Json = response.json().await.unwrap_or_default();
    body["auth"]["client_token"].as_str().map(str::to_owned).ok_or(status)
}

/// Each node and client address with a request below this path in the audit logs.
fn audited(cluster: &Cluster, prefix: &str) -> BTreeSet<(usize, String)> {
    let mut found = BTreeSet::new();
    for node in &cluster.nodes {
        let log = fs::read_to_string(node.data.join("audit/audit.log")).unwrap_or_default();
        // The last line can be incomplete.
        for record in log.lines().filter_map(|line| serde_json::from_str::<Json>(line).ok()) {
            let text = |name: &str| record["request"][name].as_str().unwrap_or("").to_owned();
            if text("path").starts_with(prefix) {
                found.insert((node.id, text("remote_address")));
            }
        }
    }
    found
}

fn audited_addresses(cluster: &Cluster, prefix: &str) -> Vec<String> {
    let found = audited(cluster, prefix).into_iter();
    let addresses: BTreeSet<String> = found.map(|(_, address)| address).collect();
    addresses.into_iter().collect()
}

async fn check_bound_logins(cluster: &Cluster, url: &str, login: &Json) {
    let client = client_at(cluster, CLIENT, "10.9.9.9");
    let stranger = client_at(cluster, STRANGER, CLIENT);
    let mut token = String::new();
    // HAProxy takes the nodes in turn.
    for _ in &cluster.nodes {
        token = log_in(&client, url, login).await.expect("a token");
    }
    let expected: BTreeSet<_> = (1..=3).map(|id| (id, CLIENT.to_owned())).collect();
    assert_eq!(audited(cluster, "auth/approle/login"), expected);
    for target in [url, cluster.nodes[0].api.as_str()] {
        assert_eq!(log_in(&stranger, target, login).await, Err(400));
        for (client, status) in [(&client, 200), (&stranger, 403)] {
            let request = client.get(format!("{target}/v1/auth/token/lookup-self"));
            let response = request.header("x-vault-token", &token).send().await;
            assert_eq!(response.expect("a response").status().as_u16(), status);
        }
    }
    let addresses = audited_addresses(cluster, "auth/approle/login");
    assert_eq!(addresses, [CLIENT, STRANGER]);
}

async fn check_grpc_and_events(cluster: &Cluster, url: &str) {
    let token = cluster.keys.root_token.as_str();
    let ca = cluster.api_ca.clone().expect("a CA");
    let sdk =
        Client::builder().addr(url).ca_cert(ca).token(Token::new(token)).build().expect("a client");
    let mut watch = sdk.watch("secret/");
    watch.connect().await.expect("a subscription");
    cluster.root(1).put_secret("a", json!({ "a": "b" })).await;
    let event = timeout(STEP_TIME, watch.next()).await;
    assert!(matches!(event, Ok(Ok(Event::Changed(_)))), "{event:?}");
    let addresses = audited_addresses(cluster, "sys/events/subscribe");
    assert_eq!(addresses, ["127.0.0.1"]);

    let get = GetRequest {
        mount: "secret".to_owned(),
        path: "by-grpc".to_owned(),
        ..GetRequest::default()
    };
    let mut frame = vec![0, 0, 0, 0, u8::try_from(get.encoded_len()).expect("a short message")];
    frame.extend(get.encode_to_vec());
    let call = builder_at(cluster, CLIENT, "10.9.9.9")
        .http2_prior_knowledge()
        .build()
        .expect("a client")
        .post(format!("{url}/holdfast.v1.KvV2/Get"))
        .header("content-type", "application/grpc")
        .header("x-vault-token", token)
        .body(frame);
    let response = call.send().await.expect("a response");
    assert_eq!(response.headers()["grpc-status"], "5", "not found");
    assert_eq!(audited_addresses(cluster, "secret/data/by-grpc"), [CLIENT]);
}

/// The token may write all secrets but the second.
async fn check_partial_restore(cluster: &Cluster, url: &str) {
    let root = cluster.root(1);
    let policy = r#"path "sys/storage/*" { policy = "sudo" }
        path "secret/*" { capabilities = ["read", "update", "list", "scan"] }
        path "secret/data/app/b" { policy = "read" }"#;
    let token = &root.token_with_policy("p", policy).await;
    let ca = cluster.dir().join("cli-ca.pem");
    fs::write(&ca, cluster.api_ca.as_ref().expect("a CA")).expect("a file");
    let write_and_run = async |value: &str, args: &[&str]| {
        for name in ["a", "b", "c"] {
            root.post(&format!("secret/data/app/{name}"), json!({ "data": { "v": value } }))
                .await
                .expect(200);
        }
        let mut command = crate::snapshots::command(url, token, args);
        command.env("HOLDFAST_CACERT", &ca).current_dir(cluster.dir()).output().expect("a process")
    };
    write_and_run("good", &["save", "backup"]).await;
    let output = write_and_run("bad", &["restore", "backup", "--path", "secret/app"]).await;
    let report: Json = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert_eq!(
        [0, 1, 2].map(|at| &report[at]["result"]),
        ["restored", "failed", "restored"],
        "{output:?}"
    );
    assert!(!output.status.success());
    for id in 1..=3 {
        let loaded = cluster.root(id).get("sys/storage/raft/snapshot-load").await;
        assert_eq!(loaded.body["data"]["snapshots"], json!([]));
    }
}

async fn check_example(example: &str) {
    let mut cluster = cluster_for(example).await;
    let login = bound_role(&cluster).await;
    let balancer = Balancer::start(&cluster, example);
    for id in 1..=3 {
        let passed = format!("nodes/node{id} succeeded, reason: Layer7 check passed, code: 200");
        balancer.wait_for(&passed).await;
    }
    let ca = cluster.dir().join("certs/ca.pem");
    cluster.keys.root_token = pass_checklist(&balancer.url, &ca, &cluster.keys.root_token).await;
    check_bound_logins(&cluster, &balancer.url, &login).await;
    check_grpc_and_events(&cluster, &balancer.url).await;
    check_partial_restore(&cluster, &balancer.url).await;

    // A restarted node is sealed, and gets no requests.
    let follower = cluster.followers().await[0];
    cluster.node(follower).stop();
    balancer.wait_for(&format!("nodes/node{follower} is DOWN")).await;
    cluster.start(follower).await;
    let sealed = format!("nodes/node{follower} failed, reason: Layer7 wrong status, code: 503");
    balancer.wait_for(&sealed).await;
    let client = client_at(&cluster, CLIENT, "10.9.9.9");
    for _ in &cluster.nodes {
        log_in(&client, &balancer.url, &login).await.expect("a token");
    }

    // It is the last node, and key holders reach it.
    for id in (1..=3).filter(|id| *id != follower) {
        cluster.node(id).kill();
    }
    for path in [
        "v1/sys/seal-status",
        "ui/key-holders",
        "ui/assets/holdfast.js",
        "v1/sys/ceremonies/challenge",
    ] {
        // One success can be a retry, before the balancer knows that both other nodes are down.
        eventually(path, async || {
            let answer = client.get(format!("{}/{path}", balancer.url)).send().await;
            answer.is_ok_and(|answer| answer.status() == 200)
        })
        .await;
    }
}

#[tokio::test]
async fn nodes_see_the_client_behind_an_http_balancer() {
    if are_installed(&[HAPROXY]) {
        Box::pin(check_example("http.cfg")).await;
    }
}

#[tokio::test]
async fn nodes_see_the_client_behind_a_tcp_balancer() {
    if are_installed(&[HAPROXY]) {
        Box::pin(check_example("passthrough.cfg")).await;
    }
}

#[tokio::test]
async fn unexpected_proxy_header_is_logged_once_with_the_setting() {
    if !are_installed(&[HAPROXY]) {
        return;
    }
    let cluster = Cluster::configured_for_load(3).made_ready().await;
    let balancer = Balancer::start(&cluster, "passthrough.cfg");
    balancer.wait_for("nodes/node1 is DOWN").await;
    let warnings = || {
        let log = read(&cluster.nodes[0].log);
        let lines = log.lines().filter(|line| line.contains(BALANCER));
        lines.filter(|line| line.contains("api.proxy_protocol_authorized_addrs")).count()
    };
    eventually("the warning", || ready(warnings() > 0)).await;
    // Another balancer sends one more header from the same address.
    drop(balancer);
    let balancer = Balancer::start(&cluster, "passthrough.cfg");
    balancer.wait_for("nodes/node1 is DOWN").await;
    assert_eq!(warnings(), 1);
}

#[tokio::test]
async fn sdk_does_not_repeat_a_write_whose_node_failed() {
    use std::io::{Read as _, Write as _};
    if !are_installed(&[HAPROXY]) {
        return;
    }
    let (cluster, port) = (Cluster::configured_for_load(1), free_port());
    let (dir, node) = (cluster.dir(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    fs::copy(dir.join("certs/node-1.key"), dir.join("certs/node-1.pem.key")).unwrap();
    let config = format!(
        "listen a\nmode http\nbind 127.0.0.1:{port} ssl crt certs/node-1.pem alpn h2\nserver a {}\n",
        node.local_addr().unwrap()
    );
    fs::write(dir.join("h2.cfg"), config).unwrap();
    let mut command = Command::new(HAPROXY);
    command.args(["-db", "-n", "100", "-f", "h2.cfg"]).current_dir(dir);
    let _balancer = Process::start(command, &dir.join("haproxy.log"));
    let (received, writes) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in node.incoming().flatten() {
            let mut request = [0; 4096];
            if stream.read(&mut request).is_ok() && request.starts_with(b"P") {
                received.send(()).unwrap();
            } else {
                drop(stream.write_all(b"HTTP/1.1 204 \r\nconnection: close\r\n\r\n"));
            }
        }
    });
    let sdk = Client::builder()
        .addr(format!("https://127.0.0.1:{port}"))
        .ca_cert(cluster.api_ca.clone().unwrap())
        .build()
        .unwrap();
    eventually("the balancer", async || sdk.read("sys/health").await.is_ok()).await;
    assert!(sdk.write("auth/token/create", json!({})).await.is_err());
    assert_eq!(writes.try_iter().count(), 1);
}
