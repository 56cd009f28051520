//! `docs/operations/compromise.md`, steps 2, 8 and 9, on a cluster with applications.

use super::terminal::Terminal;
use crate::agent::{agent, create_role};
use holdfast_databases::DatabaseServer;
use holdfast_tests::{Cluster, eventually};
use serde_json::{Value as Json, json};
use std::fs;

const TEMPLATES: &str = r#"
    template { destination = "DIR/dynamic"
      contents = "{{ with secret \"db/creds/app\" }}{{ .Data.username }} {{ .Data.password }}{{ end }}" }
    template { destination = "DIR/static"
      contents = "{{ with secret \"db/static-creds/billing\" }}{{ .Data.username }} {{ .Data.password }}{{ end }}" }
    template { destination = "DIR/certificate"
      contents = "{{ with pkiCert \"pki/issue/app\" \"common_name=app\" }}{{ .Cert }}{{ .Key }}{{ .CA }}{{ end }}" }"#;

async fn set_up(cluster: &Cluster, postgres: &DatabaseServer) {
    let root = cluster.root(1);
    create_role(&root, cluster.dir()).await;
    postgres.sql("admin", "canary-admin", "CREATE ROLE billing LOGIN").unwrap();
    let url = format!(
        "postgresql://{{{{username}}}}:{{{{password}}}}@localhost:{}/postgres?sslmode=verify-full",
        postgres.port
    );
    let policy = r#"path "db/*" { capabilities = ["read"] } path "pki/issue/app" { capabilities = ["update"] }"#;
    let create =
        "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'";
    for (path, body) in [
        ("sys/policies/acl/app", json!({ "policy": policy })),
        ("sys/namespaces/team", json!({})),
        ("sys/mounts/pki", json!({ "type": "pki" })),
        (
            "pki/root/generate/internal",
            json!({ "common_name": "old", "key_type": "ec", "issuer_name": "old", "key_name": "old" }),
        ),
        ("pki/roles/app", json!({ "allow_any_name": true, "key_type": "ec", "ttl": "24h" })),
        ("sys/mounts/db", json!({ "type": "database" })),
        (
            "db/config/pg",
            json!({
                "plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "connection_url": url,
                "username": "admin", "password": "canary-admin", "tls_ca": postgres.ca,
            }),
        ),
        (
            "db/roles/app",
            json!({ "db_name": "pg", "default_ttl": "24h", "creation_statements": create }),
        ),
        (
            "db/static-roles/billing",
            json!({ "db_name": "pg", "username": "billing", "rotation_period": "24h" }),
        ),
        ("team/sys/auth/userpass", json!({ "type": "userpass" })),
        ("team/auth/userpass/users/ann", json!({ "password": "stolen" })),
        ("team/sys/auth/old", json!({ "type": "userpass" })),
        ("team/auth/old/users/admin", json!({ "password": "stolen" })),
        ("team/sys/mounts/transit", json!({ "type": "transit" })),
        ("team/transit/keys/k", json!({})),
        ("team/identity/oidc/key/k", json!({ "algorithm": "ES256" })),
    ] {
        root.write(path, body).await;
    }
}

fn kinds(listed: &str) -> Vec<String> {
    let status: Json = serde_json::Deserializer::from_str(&listed[listed.find('{').unwrap()..])
        .into_iter()
        .next()
        .unwrap()
        .unwrap();
    status["left"].as_object().unwrap().keys().cloned().collect()
}

/// Returns the certificate of the new CA.
async fn replace_everything(operator: &Terminal) -> String {
    operator.run("incident theft open").await;
    operator.fails("incident theft replace tokens --yes", "still has passwords (1)").await;
    let new = operator.run("write -f --field secret_id auth/approle/role/app/secret-id").await;
    fs::write(operator.home.join("secret-id"), new).unwrap();
    let replace = "incident theft replace passwords secret-ids tokens leases connections static-roles transit-keys oidc-keys deleted-mounts";
    operator.fails(replace, "pass --yes").await;
    assert!(operator.run(&format!("{replace} --dry-run")).await.contains("team/auth/old/"));
    operator.run("write team/auth/userpass/login/ann password=stolen").await;
    operator.run(&format!("{replace} --yes")).await;
    let left = operator.attempt("incident theft list --json").await.unwrap_err();
    assert_eq!(kinds(&left), ["cluster-keys", "transit-versions", "ca-keys"]);
    operator.fails("incident theft close", "still count as stolen").await;

    let ca = operator.run("write --field certificate pki/root/rotate/internal common_name=new key_type=ec issuer_name=new").await;
    for line in
        ["write pki/root/replace default=new", "delete pki/issuer/old", "delete pki/key/old"]
    {
        operator.run(line).await;
    }
    operator.run("incident theft list --kind ca-keys").await;
    ca
}

#[tokio::test]
async fn agents_end_with_working_credentials_and_the_thief_with_none() {
    let Some(postgres) = DatabaseServer::postgres() else {
        return;
    };
    let cluster = Cluster::ready(3).await;
    set_up(&cluster, &postgres).await;
    let operator = Terminal::new(cluster.dir(), &cluster.nodes[1].api, &cluster.keys.root_token);
    operator.run("auth disable old --namespace team --yes").await;
    let _agent = agent(&cluster, "agent", TEMPLATES);
    let read = |name: &str| fs::read_to_string(cluster.dir().join(name)).unwrap_or_default();
    let works = |account: &str| {
        let account = account.split_once(' ');
        account.is_some_and(|(name, password)| postgres.sql(name, password, "SELECT 1").is_ok())
    };
    let all_work =
        || works(&read("dynamic")) && works(&read("static")) && !read("certificate").is_empty();
    eventually("the templates", async || all_work()).await;
    let stolen = ["dynamic", "static", "token", "secret-id"].map(read);

    let ca = replace_everything(&operator).await;
    eventually("new credentials", async || all_work() && read("certificate").contains(ca.trim()))
        .await;
    assert!(!works(&stolen[0]) && !works(&stolen[1]) && !works("admin canary-admin"));
    let thief = Terminal { token: stolen[2].clone(), ..operator.clone() };
    thief.fails("token lookup", "403").await;
    let login =
        format!("write auth/approle/login role_id={} secret_id={}", read("role-id"), stolen[3]);
    thief.fails(&login, "invalid").await;
    thief.fails("write team/auth/userpass/login/ann password=stolen", "invalid").await;
    operator.fails("auth undelete old --namespace team", "no deleted mount").await;
    operator.run("incident theft close --force").await;
}

#[tokio::test]
async fn cli_says_revoked_only_if_something_was() {
    let cluster = Cluster::ready(1).await;
    let operator = Terminal::new(cluster.dir(), &cluster.nodes[0].api, &cluster.keys.root_token);
    operator.run("namespace create team").await;
    let accessor = operator.run("token create --namespace team --policy a --field accessor").await;
    let revoke = format!("token revoke --accessor {accessor}");
    operator.fails(&revoke, "namespace team/").await;
    for (line, expected) in [
        (format!("{revoke} --namespace team"), "Revoked the token"),
        (format!("{revoke} --namespace team"), "Nothing was revoked"),
        ("lease revoke db/creds/app/unknown".to_owned(), "Nothing was revoked"),
        ("token revoke --mode path auth/userpass".to_owned(), "Nothing was revoked"),
    ] {
        let said = operator.run(&line).await;
        assert!(said.starts_with(expected), "{line}: {said}");
    }
}
