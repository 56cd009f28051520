//! Clients of Vault keep working, without a change or a restart, when their address leads to Holdfast.

use super::pki::{OPENSSL, crl_has, fill, text, verify};
use super::source::Move;
use super::way_back::GUIDE;
use crate::vault::server::program;
use holdfast_databases::DatabaseServer;
use holdfast_tests::{Http, Process, are_installed, eventually, until};
use serde_json::{Value as Json, json};
use std::future::ready;
use std::process::Stdio;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

const CONTENTS: &str = r#"
sys/mounts/secret {"type":"kv-v2"}
sys/mounts/transit {"type":"transit"}
sys/mounts/pki {"type":"pki"}
sys/auth/approle {"type":"approle"}
sys/auth/userpass {"type":"userpass"}
sys/policies/acl/app {"policy":"path \"secret/data/app\" { capabilities = [\"read\"] }\npath \"transit/+/app\" { capabilities = [\"update\"] }\npath \"pki/issue/web\" { capabilities = [\"update\"] }\npath \"database/creds/app\" { capabilities = [\"read\"] }"}
transit/keys/app {}
pki/roles/web {"allowed_domains":"example.com","allow_subdomains":true,"key_type":"ec","ttl":"1h"}
auth/approle/role/app {"token_policies":"app","token_ttl":"1h"}
auth/userpass/users/alice {"password":"canary-password","token_policies":"app"}
identity/entity {"name":"alice"}
"#;

/// `canary` in base64.
const PLAINTEXT: &str = "Y2FuYXJ5";
const LIMIT: Duration = Duration::from_secs(60);

/// Stands in for a DNS name or a load balancer. A new target closes all connections.
struct Forwarder {
    url: String,
    target: watch::Sender<String>,
}

impl Forwarder {
    async fn start(url: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let (target, watched) = watch::channel(url.to_owned());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(Self::forward(client, watched.clone()));
            }
        });
        Self { url: format!("http://{address}"), target }
    }

    async fn forward(mut client: TcpStream, mut target: watch::Receiver<String>) {
        let address = target.borrow_and_update().replace("http://", "");
        if let Ok(mut server) = TcpStream::connect(address).await {
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                _ = target.changed() => {}
            }
        }
    }
}

/// What clients got from Vault.
struct Held {
    /// Has a token, and reaches the server through the forwarder.
    client: Http,
    ca: Json,
    revoked: Json,
    ciphertext: Json,
    /// The paths and bodies of logins, with the IDs of their entities.
    logins: Vec<(&'static str, Json, Json)>,
    lease: Json,
}

async fn mount_database(server: &Http, mount: &str, postgres: &DatabaseServer, ttl: &str) {
    let url = format!(
        "postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{}/postgres?sslmode=disable",
        postgres.port
    );
    let config = json!({
        "plugin_name": "postgresql-database-plugin", "connection_url": url, "allowed_roles": "app",
        "username": "admin", "password": "canary-admin",
    });
    let create =
        r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"#;
    let role = json!({ "db_name": "main", "creation_statements": [create], "default_ttl": ttl });
    for (path, body) in [
        (format!("sys/mounts/{mount}"), json!({ "type": "database" })),
        (format!("{mount}/config/main"), config),
        (format!("{mount}/roles/app"), role),
    ] {
        server.write(&path, body).await;
    }
}

fn has_user(postgres: &DatabaseServer, lease: &Json) -> bool {
    let user = text(&lease["data"]["username"]);
    let query = format!("SELECT count(*) FROM pg_roles WHERE rolname = '{user}'");
    postgres.sql("admin", "canary-admin", &query).expect("a count") == "1"
}

async fn set_secret(server: &Http, value: &str) {
    // A new KV mount of Vault refuses requests for a moment.
    eventually("the secret to be written", || async {
        let body = json!({ "data": { "value": value } });
        server.post("secret/data/app", body).await.status == 200
    })
    .await;
}

async fn use_vault(both: &Move, url: &str, postgres: &DatabaseServer) -> Held {
    fill(both, CONTENTS).await;
    mount_database(&both.old, "database", postgres, "1h").await;
    set_secret(&both.old, "canary-1").await;
    let root =
        json!({ "common_name": "Root", "key_type": "ec", "issuer_name": "root", "ttl": "700h" });
    let ca = both.write("pki/root/generate/internal", root).await;
    let entity = both.old.get("identity/entity/name/alice").await.expect(200).body;
    let mount = both.old.get("sys/auth/userpass").await.expect(200).body;
    let alias = json!({ "name": "alice", "canonical_id": entity["data"]["id"], "mount_accessor": mount["data"]["accessor"] });
    both.write("identity/entity-alias", alias).await;
    let role = both.old.get("auth/approle/role/app/role-id").await.expect(200).body;
    let secret = both.write("auth/approle/role/app/secret-id", json!({})).await;
    let approle =
        json!({ "role_id": role["data"]["role_id"], "secret_id": secret["data"]["secret_id"] });
    let (mut logins, mut client) = (Vec::new(), Http::new(url));
    for (path, body) in [
        ("auth/approle/login", approle),
        ("auth/userpass/login/alice", json!({ "password": "canary-password" })),
    ] {
        let login = Http::new(url).post(path, body.clone()).await.expect(200).body;
        client = client.with_token(text(&login["auth"]["client_token"]));
        assert_ne!(text(&login["auth"]["entity_id"]), "");
        logins.push((path, body, login["auth"]["entity_id"].clone()));
    }
    let encrypted =
        client.post("transit/encrypt/app", json!({ "plaintext": PLAINTEXT })).await.expect(200);
    both.write("transit/keys/app/rotate", json!({})).await;
    let revoked = client
        .post("pki/issue/web", json!({ "common_name": "old.example.com" }))
        .await
        .expect(200)
        .body;
    both.write("pki/revoke", json!({ "serial_number": revoked["data"]["serial_number"] })).await;
    Held {
        lease: client.get("database/creds/app").await.expect(200).body,
        client,
        ca: ca["data"]["certificate"].clone(),
        revoked,
        ciphertext: encrypted.body["data"]["ciphertext"].clone(),
        logins,
    }
}

fn start_agent(both: &Move, url: &str, approle: &Json) -> Process {
    let home = both.home.path();
    for name in ["role_id", "secret_id"] {
        std::fs::write(home.join(name), text(&approle[name])).expect("a file");
    }
    let config = format!(
        r#"
vault {{ address = "{url}" }}
auto_auth {{
  method "approle" {{
    config = {{ role_id_file_path = "role_id", secret_id_file_path = "secret_id" }}
  }}
  sink "file" {{
    config = {{ path = "agent-token" }}
  }}
}}
template_config {{ static_secret_render_interval = "1s" }}
template {{
  contents = "{{{{ with secret \"secret/data/app\" }}}}{{{{ .Data.data.value }}}}{{{{ end }}}}"
  destination = "rendered"
}}
"#
    );
    std::fs::write(home.join("agent.hcl"), config).expect("a file");
    let mut command = program(&both.program, home);
    command.args(["agent", "-config=agent.hcl"]).stdout(Stdio::null());
    Process::start(command, &home.join("agent.log"))
}

fn file(both: &Move, name: &str) -> String {
    std::fs::read_to_string(both.home.path().join(name)).unwrap_or_default()
}

/// Waits until the agent has rendered a value, and returns its token.
async fn rendered(both: &Move, value: &str) -> String {
    until("the agent to render the secret", LIMIT, || {
        let token = file(both, "agent-token");
        let is_done = file(both, "rendered") == value && !token.is_empty();
        ready(if is_done { Ok(token) } else { Err(file(both, "agent.log")) })
    })
    .await
}

async fn use_holdfast(both: &Move, held: &Held) {
    let client = &held.client;
    let secret = client.get("secret/data/app").await.expect(200);
    assert_eq!(secret.body["data"]["data"]["value"], "canary-2");
    assert_eq!(secret.body["data"]["metadata"]["version"], 2);
    let decrypted = client
        .post("transit/decrypt/app", json!({ "ciphertext": held.ciphertext }))
        .await
        .expect(200);
    assert_eq!(decrypted.body["data"]["plaintext"], PLAINTEXT);
    let issued =
        client.post("pki/issue/web", json!({ "common_name": "new.example.com" })).await.expect(200);
    verify(both, &held.ca, &issued.body["data"]["certificate"]);
    crl_has(both, &held.revoked).await;
    for (path, body, entity) in &held.logins {
        let login = client.post(path, body.clone()).await.expect(200);
        assert_eq!(&login.body["auth"]["entity_id"], entity, "{path}");
    }
}

/// Lets a lease fall due in Vault just after the switch. Seals Vault only if the guide says so by then.
async fn follow_guide_to_the_switch(both: &Move, lease: &Json) {
    let soon = json!({ "lease_id": lease["lease_id"], "increment": 3 });
    both.write("sys/leases/renew", soon).await;
    let (before, _) = GUIDE.split_once("**Point the DNS name").expect("the step");
    if before.contains("vault operator seal") {
        both.write("sys/seal", json!({})).await;
    }
}

// The forwarder must run while a command blocks the test's thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_and_client_do_not_notice_the_switch_from_vault() {
    if !are_installed(&[OPENSSL]) {
        return;
    }
    let Some(mut both) = Move::start().await else {
        return;
    };
    let Some(postgres) = DatabaseServer::postgres() else {
        return;
    };
    let forwarder = Forwarder::start(&both.address).await;
    let held = use_vault(&both, &forwarder.url, &postgres).await;
    let mut agent = start_agent(&both, &forwarder.url, &held.logins[0].1);
    let token = rendered(&both, "canary-1").await;

    both.migrate(&[], 0);
    let verified = both.run(&["verify", "--against", &both.address], "");
    assert_eq!(verified.code, 0, "{}", verified.text);
    follow_guide_to_the_switch(&both, &held.lease).await;
    forwarder.target.send_replace(both.cluster.nodes[0].api.clone());

    // Only Holdfast has this version.
    set_secret(&both.new, "canary-2").await;
    assert_eq!(rendered(&both, "canary-2").await, token);
    assert!(agent.ended().is_none());
    use_holdfast(&both, &held).await;

    let renewal = json!({ "lease_id": held.lease["lease_id"], "increment": 2 });
    let renewed = held.client.post("sys/leases/renew", renewal).await.expect(200);
    assert!(renewed.body["lease_duration"].as_u64().expect("a TTL") <= 2);
    // Leases expire in order. Once a later one on a mount that was not migrated is revoked, the first has been held back.
    mount_database(&both.new, "later", &postgres, "4s").await;
    let later = both.new.get("later/creds/app").await.expect(200).body;
    eventually("the later user to be dropped", || ready(!has_user(&postgres, &later))).await;
    // Its expiry in Vault has passed too.
    assert!(has_user(&postgres, &held.lease));

    drop(both.vault.take());

    let finished = both.run(&["finish", "--yes"], "");
    assert_eq!(finished.code, 0, "{}", finished.text);
    until("the user to be dropped", LIMIT, || {
        ready(if has_user(&postgres, &held.lease) { Err("it exists") } else { Ok(()) })
    })
    .await;
}
