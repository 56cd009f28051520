//! The agent's templates follow revocations, with a token that has only the default policy and the templates' paths.

use crate::agent::{agent, create_role};
use holdfast_databases::DatabaseServer;
use holdfast_tests::{Cluster, Http, until};
use serde_json::{Value as Json, json};
use std::fs::read_to_string;
use std::path::Path;
use std::time::Duration;

/// The agent needs up to 10 s. The rest is for a machine under load.
const LIMIT: Duration = Duration::from_secs(20);
const RULES: &str = r#"
    path "db/creds/app" { capabilities = ["read"] }
    path "db/static-creds/billing" { capabilities = ["read"] }
    path "ssh/issue/app" { capabilities = ["update"] }
    path "pki/issue/*" { capabilities = ["update"] }"#;

async fn cluster_with_role() -> Cluster {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    create_role(&root, cluster.dir()).await;
    root.write("sys/policies/acl/app", json!({ "policy": RULES })).await;
    cluster
}

fn template(name: &str, source: &str, actions: &str) -> String {
    format!(
        "template {{ destination = \"DIR/{name}\" contents = \"{{{{ with {source} }}}}{actions}{{{{ end }}}}\" }}\n"
    )
}

/// Waits until a file has another text, and returns it.
async fn next(file: &Path, before: &str) -> String {
    until(&format!("{} to change", file.display()), LIMIT, || async {
        read_to_string(file).ok().filter(|text| text != before).ok_or("unchanged")
    })
    .await
}

async fn revoke_agents_token(root: &Http, dir: &Path) {
    let token = read_to_string(dir.join("token")).expect("a sink");
    root.write("auth/token/revoke", json!({ "token": token })).await;
    next(&dir.join("token"), &token).await;
}

#[tokio::test]
async fn templates_replace_revoked_accounts_but_keep_them_through_an_outage() {
    let Some(postgres) = DatabaseServer::postgres() else {
        return;
    };
    let mut cluster = cluster_with_role().await;
    let (root, dir) = (cluster.root(1), cluster.dir().to_owned());
    postgres.sql("admin", "canary-admin", "CREATE ROLE billing LOGIN").unwrap();
    let url = format!(
        "postgresql://{{{{username}}}}:{{{{password}}}}@localhost:{}/postgres?sslmode=verify-full",
        postgres.port
    );
    let connection = json!({
        "plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "connection_url": url,
        "username": "admin", "password": "canary-admin", "tls_ca": postgres.ca,
    });
    let create = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#;
    let role = json!({ "db_name": "pg", "default_ttl": "24h", "creation_statements": create });
    let billing = json!({ "db_name": "pg", "username": "billing", "rotation_period": "24h" });
    root.write("sys/mounts/db", json!({ "type": "database" })).await;
    root.write("db/config/pg", connection).await;
    root.write("db/roles/app", role).await;
    root.write("db/static-roles/billing", billing).await;
    let account = "{{ .Data.username }} {{ .Data.password }}";
    let config = template("dynamic", "secret `db/creds/app`", account)
        + &template("static", "secret `db/static-creds/billing`", account);
    let _agent = agent(&cluster, "agent", &config);
    let working = async |name: &str, before: &str| {
        let text = next(&dir.join(name), before).await;
        let (user, password) = text.split_once(' ').unwrap();
        postgres.sql(user, password, "SELECT 1").unwrap();
        text
    };
    let (dynamic, fixed) = (working("dynamic", "").await, working("static", "").await);
    revoke_agents_token(&root, &dir).await;
    let dynamic = working("dynamic", &dynamic).await;
    root.write("sys/leases/revoke-prefix/db", json!({})).await;
    root.write("db/rotate-role/billing", json!({})).await;
    let dynamic = working("dynamic", &dynamic).await;
    let mut fixed = working("static", &fixed).await;

    cluster.node(1).kill();
    cluster.start(1).await;
    let failed = || async {
        let log = read_to_string(dir.join("agent.log")).unwrap();
        log.contains("is sealed").then_some(()).ok_or(log)
    };
    until("the agent to notice the outage", LIMIT * 2, failed).await;
    cluster.unseal(1).await;
    // Two rotations take at least one more check of the lease.
    for _ in 0..2 {
        root.write("db/rotate-role/billing", json!({})).await;
        fixed = working("static", &fixed).await;
    }
    assert_eq!(read_to_string(dir.join("dynamic")).unwrap(), dynamic);
}

/// Creates a root CA. All have the same subject.
async fn new_issuer(root: &Http, name: &str) -> String {
    let body = json!({ "common_name": "CA", "issuer_name": name, "key_type": "ec", "ttl": "720h" });
    let issuer = root.write("pki/issuers/generate/root/internal", body).await["data"].take();
    issuer["certificate"].as_str().expect("a CA").trim().to_owned()
}

async fn use_issuer(root: &Http, role: &str, issuer: &str) {
    let settings = json!({
        "allow_any_name": true, "key_type": "ec", "ttl": "24h", "issuer_ref": issuer, "no_store": role == "pinned",
    });
    root.write(&format!("pki/roles/{role}"), settings).await;
}

#[tokio::test]
async fn templates_replace_certificates_that_the_mount_has_given_up() {
    let cluster = cluster_with_role().await;
    let (root, dir) = (cluster.root(1), cluster.dir());
    root.write("sys/mounts/pki", json!({ "type": "pki" })).await;
    for name in ["a", "b", "c", "d"] {
        new_issuer(&root, name).await;
    }
    let default = async |name| root.write("pki/config/issuers", json!({ "default": name })).await;
    default("a").await;
    use_issuer(&root, "web", "default").await;
    use_issuer(&root, "pinned", "b").await;
    let config =
        template("web", "pkiCert `pki/issue/web` `common_name=a.test`", "{{ .Cert }}{{ .CA }}")
            + &template("pinned", "pkiCert `pki/issue/pinned` `common_name=b.test`", "{{ .Cert }}");
    let secret_id = read_to_string(dir.join("secret-id")).unwrap();
    let start = || {
        std::fs::write(dir.join("secret-id"), &secret_id).unwrap();
        agent(&cluster, "agent", &config)
    };
    let first = start();
    let (web_file, pinned_file) = (dir.join("web"), dir.join("pinned"));
    let (web, pinned) = (next(&web_file, "").await, next(&pinned_file, "").await);
    revoke_agents_token(&root, dir).await;
    root.write("pki/revoke", json!({ "certificate": pinned })).await;
    let ca = new_issuer(&root, "e").await;
    default("e").await;
    let (web, pinned) = (next(&web_file, &web).await, next(&pinned_file, &pinned).await);
    assert!(web.contains(&ca));

    // A restart replaces only the certificate whose issuer was replaced meanwhile.
    drop(first);
    default("a").await;
    let second = start();
    let web = next(&web_file, &web).await;
    default("e").await;
    let web = next(&web_file, &web).await;
    assert_eq!(read_to_string(&pinned_file).unwrap(), pinned);

    use_issuer(&root, "pinned", "c").await;
    root.write("pki/issuer/b/revoke", json!({})).await;
    let pinned = next(&pinned_file, &pinned).await;
    drop(second);
    use_issuer(&root, "pinned", "d").await;
    assert!(root.delete("pki/issuer/c").await.status.is_success());
    let _third = start();
    next(&pinned_file, &pinned).await;
    assert_eq!(read_to_string(&web_file).unwrap(), web);
}

#[tokio::test]
async fn templates_replace_ssh_certificates_of_a_replaced_ca() {
    let cluster = cluster_with_role().await;
    let (root, file) = (cluster.root(1), cluster.dir().join("ssh"));
    let ca = json!({ "key_type": "ed25519" });
    let role = json!({ "key_type": "ca", "allow_user_certificates": true, "allowed_users": "*", "default_user": "a", "ttl": "24h" });
    root.write("sys/mounts/ssh", json!({ "type": "ssh" })).await;
    root.write("ssh/config/ca", ca.clone()).await;
    root.write("ssh/roles/app", role).await;
    let config =
        template("ssh", "secret `ssh/issue/app` `key_type=ed25519`", "{{ .Data.signed_key }}");
    let _agent = agent(&cluster, "agent", &config);
    let first = next(&file, "").await;
    assert!(root.delete("ssh/config/ca").await.status.is_success());
    root.write("ssh/config/ca", ca).await;
    assert!(next(&file, &first).await.starts_with("ssh-ed25519-cert"));
}

async fn audit_log(cluster: &Cluster) -> std::path::PathBuf {
    let device = json!({ "type": "file", "options": { "file_path": "audit.log" } });
    cluster.root(1).write("sys/audit/file", device).await;
    cluster.nodes[0].data.join("audit/audit.log")
}

/// Waits until the agent has made this many requests to paths with this end, and returns those of all paths.
async fn audited_requests(log: &Path, end: &str, count: usize) -> Vec<String> {
    until(&format!("{count} requests to {end}"), LIMIT * 2, || async {
        let text = read_to_string(log).unwrap_or_default();
        let records = text.lines().filter_map(|line| serde_json::from_str::<Json>(line).ok());
        let paths: Vec<String> = records
            .filter(|record| record["type"] == "request")
            .filter_map(|record| Some(record["request"]["path"].as_str()?.to_owned()))
            .collect();
        let found = paths.iter().filter(|path| path.ends_with(end)).count();
        (found >= count).then_some(paths).ok_or(found)
    })
    .await
}

#[tokio::test]
async fn template_keeps_a_lease_of_a_namespace_in_its_path_and_of_a_revoked_issuers_twin() {
    let cluster = cluster_with_role().await;
    let (root, dir) = (cluster.root(1), cluster.dir());
    let rules = r#"path "team/pki/issue/*" { capabilities = ["update"] }"#;
    root.write("sys/policies/acl/app", json!({ "policy": rules })).await;
    root.write("sys/namespaces/team", json!({})).await;
    root.write("team/sys/mounts/pki", json!({ "type": "pki" })).await;
    let first = json!({ "common_name": "CA", "issuer_name": "a", "key_name": "k", "key_type": "ec", "ttl": "720h" });
    root.write("team/pki/root/generate/internal", first).await;
    let twin = json!({ "common_name": "CA", "issuer_name": "b", "key_ref": "k", "ttl": "720h" });
    root.write("team/pki/issuers/generate/root/existing", twin).await;
    root.write("team/pki/issuer/a/revoke", json!({})).await;
    let role = json!({ "allow_any_name": true, "key_type": "ec", "ttl": "24h", "issuer_ref": "b", "generate_lease": true });
    root.write("team/pki/roles/web", role).await;
    let log = audit_log(&cluster).await;

    let source = "secret `team/pki/issue/web` `common_name=a.test`";
    let _agent = agent(&cluster, "agent", &template("web", source, "{{ .Data.certificate }}"));
    let web = next(&dir.join("web"), "").await;
    let paths = audited_requests(&log, "sys/leases/lookup", 2).await;
    assert_eq!(paths.iter().filter(|path| *path == "pki/issue/web").count(), 1);
    root.write("team/sys/leases/revoke-prefix/pki", json!({})).await;
    next(&dir.join("web"), &web).await;
}

#[tokio::test]
async fn checks_of_certificates_spend_no_uses_of_the_token() {
    let cluster = cluster_with_role().await;
    let (root, dir) = (cluster.root(1), cluster.dir());
    let rules = r#"path "team/pki/issue/*" { capabilities = ["update"] }"#;
    root.write("sys/policies/acl/app", json!({ "policy": rules })).await;
    root.write("auth/approle/role/app", json!({ "token_num_uses": 50 })).await;
    root.write("sys/namespaces/team", json!({})).await;
    root.write("team/sys/mounts/pki", json!({ "type": "pki" })).await;
    let ca = json!({ "common_name": "CA", "key_type": "ec", "ttl": "720h" });
    root.write("team/pki/root/generate/internal", ca).await;
    let role = json!({ "allow_any_name": true, "key_type": "ec", "ttl": "24h", "no_store": true });
    root.write("team/pki/roles/web", role).await;
    let log = audit_log(&cluster).await;

    let source = "pkiCert `team/pki/issue/web` `common_name=a.test`";
    let _agent = agent(&cluster, "agent", &template("web", source, "{{ .Cert }}"));
    next(&dir.join("web"), "").await;
    let token = json!({ "token": next(&dir.join("token"), "").await });
    let uses =
        async || root.write("auth/token/lookup", token.clone()).await["data"]["num_uses"].clone();
    let before = uses().await;
    audited_requests(&log, "issuer/default/json", 3).await;
    assert_eq!(uses().await, before);
}
