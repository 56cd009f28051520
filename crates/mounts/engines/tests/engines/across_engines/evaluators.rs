//! Tests of templates, filters and YAML that would grow without bound: each gets an error that names its field.

use holdfast_contract::Refusal;
use holdfast_fixture::{TestCluster, expect_refusal, growing};
use serde_json::{Value as Json, json};

async fn expect_invalid(cluster: &TestCluster, path: &str, body: Json, words: [&str; 2]) {
    let refusal = expect_refusal(cluster.write(path, body).await);
    let is_named =
        matches!(&refusal, Refusal::Invalid(text) if words.iter().all(|word| text.contains(word)));
    assert!(is_named, "{path}: {refusal}");
}

#[tokio::test]
async fn growing_templates_are_refused_when_written() {
    let cluster = TestCluster::with_engines(&["aws", "ldap", "rabbitmq", "kubernetes"]).await;
    let ldap = json!({
        "creation_ldif": "dn: cn={{.Username}}\ncn: a",
        "deletion_ldif": "dn: cn={{.Username}}\nchangetype: delete",
    });
    let gitlab = json!({ "url": "https://gitlab.invalid", "project": "p", "access_token": "t" });
    let broker = json!({
        "connection_uri": "https://broker.invalid", "username": "u", "password": "p",
        "verify_connection": false,
    });
    let role = json!({ "allowed_kubernetes_namespaces": "*", "kubernetes_role_name": "r" });
    let aws = json!({ "access_key": "a", "secret_key": "b" });
    let name = growing("\"a\"", "a");
    for (path, mut body, field, value) in [
        ("aws/config/root", aws, "username_template", name.clone()),
        ("ldap/role/r", ldap.clone(), "username_template", name.clone()),
        ("ldap/role/r", ldap, "creation_ldif", format!("dn: cn={name}\ncn: a")),
        ("rabbitmq/config/connection", broker, "username_template", name.clone()),
        ("kubernetes/roles/r", role, "name_template", name),
        (
            "sys/sync/destinations/gitlab/g",
            gitlab,
            "secret_name_template",
            growing(".SecretPath", "e"),
        ),
    ] {
        body[field] = value.into();
        expect_invalid(&cluster, path, body, [field, "256 KiB"]).await;
    }
}

#[tokio::test]
async fn wrong_sync_templates_are_refused_when_written() {
    let cluster = TestCluster::with_engines(&[]).await;
    for (template, granularity, expected) in [
        ("{{ .SecretPath", "secret-key", "}}"),
        ("{{ .Unknown }}", "secret-key", "unknown field"),
        ("{{ .SecretKey }}", "secret-path", "granularity"),
        (&"x".repeat(1000), "secret-key", "too long"),
    ] {
        let body = json!({
            "url": "https://gitlab.invalid", "project": "p", "access_token": "t",
            "secret_name_template": template, "granularity": granularity,
        });
        let path = "sys/sync/destinations/gitlab/g";
        expect_invalid(&cluster, path, body, ["secret_name_template", expected]).await;
    }
}

#[tokio::test]
async fn growing_filters_and_documents_are_refused_when_written() {
    let cluster = TestCluster::with_engines(&["kubernetes"]).await;
    let field = "list_scan_response_keys_filter_path";
    let filter = growing(".key", "a");
    let policy = format!("path \"a/*\" {{ capabilities = [\"list\"]\n{field} = {filter:?} }}");
    let body = json!({ "policy": policy });
    expect_invalid(&cluster, "sys/policies/acl/p", body, [field, "32 KiB"]).await;

    let rule = format!("- &r {{verbs: [{}]}}\n", "a,".repeat(200));
    let rules = rule + &"- *r\n".repeat(60);
    let body = json!({ "allowed_kubernetes_namespaces": "*", "generated_role_rules": rules });
    expect_invalid(&cluster, "kubernetes/roles/r", body, ["generated_role_rules", "aliases"]).await;

    cluster.enable_method("ldap").await;
    for field in ["userfilter", "groupfilter"] {
        let body = json!({ "url": "ldaps://directory.invalid", field: "(!".repeat(20_000) });
        expect_invalid(&cluster, "auth/ldap/config", body, [field, "64 levels"]).await;
    }
}

#[tokio::test]
async fn growing_certificate_urls_are_refused() {
    let cluster = TestCluster::with_engines(&["pki"]).await;
    let address = format!("https://pki.invalid/{}", "a".repeat(2000));
    cluster.post("pki/config/cluster", json!({ "path": address })).await;
    let urls =
        json!({ "enable_templating": true, "ocsp_servers": ["{{cluster_path}}".repeat(100)] });
    cluster.post("pki/config/urls", urls).await;
    let body = json!({ "common_name": "root", "key_type": "ec" });
    cluster.post("pki/root/generate/internal", body).await;
    let role = json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" });
    cluster.post("pki/roles/r", role).await;
    let body = json!({ "common_name": "a" });
    expect_invalid(&cluster, "pki/issue/r", body, ["config/urls", "64 KiB"]).await;
}
