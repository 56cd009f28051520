//! Tests of what a tenant cannot do: reach the node, lift the operator's lock, probe token IDs, use up namespaces.

use holdfast_barrier::{Freshness, Name};
use holdfast_contract::{NodeSettings, Refusal, Reply, mounts, namespaces};
use holdfast_doubles::https::{Requests, recording};
use holdfast_fixture::{
    Delete, MINUTE_MS, Node, Read, TestCluster, Write, accounts, expect_ok, expect_refusal,
    expect_text, hours_pass, with_system,
};
use holdfast_types::Class;
use serde_json::{Value as Json, json};
use std::os::unix::net::UnixListener;
use std::time::Duration;

/// A cluster with the namespace `team` and an administrator of it.
struct Tenant {
    cluster: TestCluster,
    token: String,
}

impl Tenant {
    /// `outbound` is that section of the first node's configuration.
    async fn new(settings: NodeSettings, outbound: Json) -> Self {
        let mut cluster = TestCluster::open().await;
        let rules = serde_json::from_value(outbound).unwrap();
        cluster.node = Node(cluster.node.0.with_settings(settings, rules));
        cluster.set_time_ms(MINUTE_MS).await;
        cluster.post("sys/namespaces/team", json!({})).await;
        let policy = json!({ "policy": "path \"*\" { policy = \"sudo\" }" });
        cluster.post("team/sys/policies/acl/admin", policy).await;
        let body = json!({ "policies": ["admin"] });
        let token = cluster.post_auth("team/auth/token/create", body).await.client_token;
        Self { cluster, token }
    }

    async fn usual() -> Self {
        Self::new(NodeSettings::DEFAULT, json!({})).await
    }

    async fn write(&self, path: &str, body: Json) -> Result<Reply, Refusal> {
        let node = &self.cluster.node;
        node.call_in("team", &self.token, Write, path, body).await
    }

    async fn post(&self, path: &str, body: Json) -> Reply {
        expect_ok(self.write(path, body).await)
    }

    async fn error(&self, path: &str, body: Json) -> String {
        expect_refusal(self.write(path, body).await).to_string()
    }

    async fn read(&self, path: &str) -> Result<Reply, Refusal> {
        let node = &self.cluster.node;
        node.call_in("team", &self.token, Read, path, json!({})).await
    }

    async fn as_operator(&self, path: &str) -> Reply {
        let root = &self.cluster.root;
        self.cluster.node.post(root, path, json!({})).await
    }

    /// Sets up the rotation of `secret/db` through a webhook on loopback.
    async fn rotating(&self) -> Requests {
        let (requests, double) = recording().await;
        let engine = json!({ "type": "kv", "options": { "version": "2" } });
        self.post("sys/mounts/secret", engine).await;
        self.post("secret/data/db", json!({ "data": { "password": "old" } })).await;
        let rule = json!({ "webhook_url": double.url, "webhook_ca": double.ca_pem, "rotation_period": "1h" });
        self.post("secret/rotation/db", rule).await;
        requests
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn webhook_on_loopback_needs_the_allow_list() {
    let tenant = Tenant::usual().await;
    let requests = tenant.rotating().await;
    let error = tenant.error("secret/rotate/db", json!({})).await;
    assert!(error.contains("outbound.allow"), "{error}");
    hours_pass(&tenant.cluster, MINUTE_MS).await;
    assert!(requests.lock().unwrap().is_empty());

    let tenant = Tenant::new(NodeSettings::DEFAULT, json!({ "allow": ["127.0.0.1"] })).await;
    let requests = tenant.rotating().await;
    tenant.post("secret/rotate/db", json!({})).await;
    assert_eq!(requests.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn no_connector_takes_a_tenant_to_the_node() {
    let tenant = Tenant::usual().await;
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join(".s.PGSQL.5432");
    let unix = UnixListener::bind(&socket).unwrap();
    for kind in ["database", "rabbitmq", "ldap"] {
        tenant.post(&format!("sys/mounts/{kind}"), json!({ "type": kind })).await;
    }
    tenant.post("sys/auth/jwt", json!({ "type": "jwt" })).await;
    let database = |system: &str, url: String| {
        let plugin = format!("{system}-database-plugin");
        let body = json!({ "plugin_name": plugin, "connection_url": url, "username": "u", "password": "p" });
        ("database/config/x", body)
    };
    let (address, sockets) = ("outbound.allow", "outbound.tenant_unix_sockets");
    let redis = json!({ "plugin_name": "redis-database-plugin", "host": "localhost", "port": port, "username": "u", "password": "p" });
    let web = format!("http://localhost:{port}");
    let rabbit = json!({ "connection_uri": web, "username": "u", "password": "p" });
    let keys = json!({ "jwks_url": format!("https://localhost:{port}") });
    for ((path, body), setting) in [
        (database("postgresql", format!("host=localhost port={port}")), address),
        (
            database("postgresql", format!("host=db.invalid hostaddr=127.0.0.1 port={port}")),
            address,
        ),
        (database("postgresql", format!("host={}", dir.path().display())), sockets),
        (database("mysql", format!("tcp(localhost:{port})/")), address),
        (database("mysql", format!("unix({})/", socket.display())), sockets),
        (("database/config/x", redis), address),
        (("rabbitmq/config/connection", rabbit), address),
        (("auth/jwt/config", keys), address),
    ] {
        let error = tenant.error(path, body.clone()).await;
        assert!(error.contains(setting), "{body}: {error}");
    }
    let ldap =
        json!({ "url": format!("ldap://localhost:{port}"), "binddn": "cn=u", "bindpass": "p" });
    let error = match tenant.write("ldap/config", ldap).await {
        Err(refusal) => refusal.to_string(),
        Ok(_) => tenant.error("ldap/rotate-root", json!({})).await,
    };
    assert!(error.contains(address), "{error}");
    listener.set_nonblocking(true).unwrap();
    unix.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err() && unix.accept().is_err());
}

#[tokio::test]
async fn deny_list_applies_to_the_root_namespace() {
    let tenant = Tenant::new(NodeSettings::DEFAULT, json!({ "deny": ["127.0.0.0/8"] })).await;
    let (requests, double) = recording().await;
    let (node, root) = (&tenant.cluster.node, &tenant.cluster.root);
    node.post(root, "sys/auth/jwt", json!({ "type": "jwt" })).await;
    let keys = json!({ "jwks_url": double.url, "jwks_ca_pem": double.ca_pem });
    expect_text(node.write(root, "auth/jwt/config", keys).await, "outbound.allow");
    assert!(requests.lock().unwrap().is_empty());
}

/// Makes the mount `rabbitmq/` look as an earlier release has left it.
async fn forget_restriction(cluster: &TestCluster) {
    let (barrier, time) = (cluster.other.0.barrier(), Duration::from_secs(5));
    let mut txn = barrier.begin(Freshness::Linearizable, time).await.unwrap();
    let team = namespaces::at(&mut txn, "team").unwrap().unwrap().id;
    let mount = mounts::at(&mut txn, team, "rabbitmq/").unwrap().unwrap();
    let name = Name::new(team, Class::Engine).with(mount.id.to_string());
    txn.delete(&name.with("outbound restriction")).unwrap();
    barrier.commit(txn, time).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_leases_of_an_earlier_release_are_revoked_on_loopback() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _length = stream.read(&mut [0; 4096]).await.unwrap();
            let answer = b"HTTP/1.1 204 x\r\nConnection: close\r\n\r\n";
            stream.write_all(answer).await.unwrap();
            let _closed = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    // Only the first node allows loopback, so it stands for the earlier release.
    let tenant = Tenant::new(NodeSettings::DEFAULT, json!({ "allow": ["127.0.0.1"] })).await;
    let config = json!({ "connection_uri": url, "username": "u", "password": "p", "verify_connection": false });
    tenant.post("sys/mounts/rabbitmq", json!({ "type": "rabbitmq" })).await;
    let path = "rabbitmq/config/connection";
    tenant.post(path, config.clone()).await;
    tenant.post("rabbitmq/roles/r", json!({ "tags": "management" })).await;
    let issue = async || expect_ok(tenant.read("rabbitmq/creds/r").await).lease.unwrap();
    let revoke = async |id: &str| {
        let (node, body) = (&tenant.cluster.other, json!({ "lease_id": id }));
        let done = node.call_in("team", &tenant.token, Write, "sys/leases/revoke", body);
        done.await.map(drop).map_err(|refusal| refusal.to_string())
    };
    let (first, second) = (issue().await, issue().await);
    forget_restriction(&tenant.cluster).await;
    tenant.cluster.set_time_ms(2 * MINUTE_MS).await;
    let new = issue().await;
    assert!(revoke(&new.lease_id).await.unwrap_err().contains("outbound.allow"));
    assert_eq!(revoke(&first.lease_id).await, Ok(()));
    tenant.post(path, config).await;
    assert!(revoke(&second.lease_id).await.unwrap_err().contains("outbound.allow"));
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_namespace_only_revokes_leases_until_it_is_unlocked() {
    let tenant = Tenant::new(NodeSettings::DEFAULT, json!({ "allow": ["127.0.0.1"] })).await;
    let requests = tenant.rotating().await;
    let engine = json!({ "type": "accounts", "options": { "system": "locked" }, "config": { "max_lease_ttl": "1h" } });
    tenant.post("sys/mounts/db", engine).await;
    expect_ok(tenant.read("db/creds/dev").await);
    tenant.as_operator("sys/namespaces/api-lock/lock/team").await;
    let lead = async |minutes: std::ops::Range<u64>| {
        for minute in minutes {
            tenant.cluster.set_time_ms(minute * MINUTE_MS).await;
            tenant.cluster.node.lead().await;
        }
    };
    lead(180..185).await;
    assert!(requests.lock().unwrap().is_empty());
    assert_eq!(with_system("locked", |system| system.created.len()), 1);
    assert_eq!(accounts("locked"), 0);

    tenant.as_operator("sys/namespaces/api-lock/unlock/team").await;
    lead(185..190).await;
    assert!(!requests.lock().unwrap().is_empty());
}

#[tokio::test]
async fn sudo_lifts_no_lock_from_above() {
    let tenant = Tenant::usual().await;
    let (lock, unlock) = ("sys/namespaces/api-lock/lock", "sys/namespaces/api-lock/unlock");
    tenant.post(lock, json!({})).await;
    tenant.post(unlock, json!({})).await;

    tenant.post("sys/namespaces/dev", json!({})).await;
    tenant.as_operator(&format!("team/{lock}/dev")).await;
    assert!(tenant.write(&format!("{unlock}/dev"), json!({})).await.is_err());
    let node = &tenant.cluster.node;
    let deleted = node.call_in("team", &tenant.token, Delete, "sys/namespaces/dev", json!({}));
    expect_text(deleted.await, "locked");

    // The operator takes over a lock whose key the tenant has.
    let old_key = Json::from(tenant.post(lock, json!({})).await.data.unwrap());
    let key = tenant.as_operator(&format!("{lock}/team")).await.data.unwrap();
    for body in [json!({}), old_key] {
        let error = tenant.error(unlock, body).await;
        assert!(error.contains("compatibility.unlock_from_locked_namespace"), "{error}");
    }
    tenant.post(unlock, key.into()).await;
}

#[tokio::test]
async fn chosen_token_id_is_refused_whether_or_not_it_is_in_use() {
    let tenant = Tenant::usual().await;
    let cluster = &tenant.cluster;
    cluster.token(json!({ "id": "used" })).await;
    let used = tenant.error("auth/token/create", json!({ "id": "used" })).await;
    let free = tenant.error("auth/token/create", json!({ "id": "free" })).await;
    assert_eq!(used, free);
    assert!(used.contains("compatibility.token_ids_in_namespaces"), "{used}");
}

#[tokio::test]
async fn compatibility_settings_allow_the_old_behaviour() {
    let mut settings = NodeSettings::DEFAULT;
    settings.compatibility.token_ids_in_namespaces = true;
    settings.compatibility.unlock_from_locked_namespace = true;
    let tenant = Tenant::new(settings, json!({})).await;
    tenant.as_operator("sys/namespaces/api-lock/lock/team").await;
    tenant.post("sys/namespaces/api-lock/unlock", json!({})).await;
    let made = tenant.post("auth/token/create", json!({ "id": "mine" })).await;
    assert_eq!(made.auth.unwrap().client_token, "mine");
}

#[tokio::test]
async fn full_tree_leaves_room_for_other_tenants() {
    let mut settings = NodeSettings::DEFAULT;
    settings.namespaces.max_per_tree = 3;
    let tenant = Tenant::new(settings, json!({})).await;
    tenant.post("sys/namespaces/a", json!({})).await;
    tenant.post("a/sys/namespaces/b", json!({})).await;
    for path in ["sys/namespaces/c", "a/b/sys/namespaces/c"] {
        let error = tenant.error(path, json!({})).await;
        assert!(error.contains("namespaces.max_per_tree"), "{error}");
    }
    tenant.as_operator("sys/namespaces/other").await;
    tenant.as_operator("other/sys/namespaces/a").await;
}

#[tokio::test]
async fn unsupported_field_is_refused_unless_the_node_ignores_it() {
    let (path, body) = ("identity/entity", json!({ "scim_client_id": "a" }));
    let strict = Tenant::new(NodeSettings::DEFAULT, json!({})).await;
    let error = strict.error(path, body.clone()).await;
    assert!(error.contains("ignore_unsupported_fields"), "{error}");
    let mut settings = NodeSettings::DEFAULT;
    settings.compatibility.ignore_unsupported_fields = true;
    let lenient = Tenant::new(settings, json!({})).await;
    let warnings = lenient.post(path, body).await.warnings;
    assert!(warnings[0].contains("scim_client_id"), "{warnings:?}");
}

#[tokio::test]
async fn locked_users_are_listed_with_their_namespace_and_hidden_from_its_siblings() {
    let cluster = TestCluster::open().await;
    for (path, body) in [
        ("sys/namespaces/a", json!({})),
        ("sys/namespaces/b", json!({})),
        ("a/sys/auth/userpass", json!({ "type": "userpass" })),
        ("a/auth/userpass/users/u", json!({ "password": "right" })),
    ] {
        cluster.post(path, body).await;
    }
    for _ in 0..5 {
        assert!(
            cluster
                .node
                .write("", "a/auth/userpass/login/u", json!({ "password": "wrong" }))
                .await
                .is_err()
        );
    }
    assert_eq!(cluster.data("sys/locked-users").await["by_namespace"][0]["namespace_path"], "a/");
    assert_eq!(cluster.data("b/sys/locked-users").await["total"], 0);
}
