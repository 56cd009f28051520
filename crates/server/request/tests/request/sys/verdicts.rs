//! Sees rules of `operator check` and alerts fail in states that take hours to arise.

use holdfast_contract::Incoming;
use holdfast_doubles::https;
use holdfast_doubles::prometheus::{PROMTOOL, assert_fires};
use holdfast_fixture::{
    HOUR_MS, MINUTE_MS, Read, TestCluster, cluster_with_accounts, expect_denied, expect_refusal,
    hours_pass, with_system,
};
use holdfast_readiness::{FactSource, Facts, Report, Weight};
use holdfast_skip::are_installed;
use serde_json::{Value as Json, json};

/// The API, with a field of all responses left out.
struct ApiWithout<'a>(&'a TestCluster, &'a str);

impl FactSource for ApiWithout<'_> {
    async fn get(
        &self,
        _: Option<&str>,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Option<Json>, String> {
        let query = query.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let adjust = |incoming: &mut Incoming| incoming.query = query.collect();
        let answer = self.0.node.adjusted(&self.0.root, Read, path, json!({}), adjust).await;
        let mut data = answer.result.map_err(|why| why.to_string())?.data.unwrap();
        data.remove(self.1);
        Ok(Some(data.into()))
    }
}

async fn check(cluster: &TestCluster, without: &str) -> Report {
    Report::of(&Facts::collect(&ApiWithout(cluster, without)).await)
}

async fn assert_rule_fails(rule: &str, weight: Weight, text: &str, cluster: &TestCluster) {
    let findings = check(cluster, "").await.findings;
    let mut own = findings.iter().filter(|(name, _)| *name == rule);
    assert!(
        own.any(|(_, found)| found.weight == weight && found.what.contains(text)),
        "{findings:?}"
    );
}

/// The metrics of the node that does the leader's work.
async fn scrape(cluster: &TestCluster) -> String {
    cluster.other.0.count_secrets().await.unwrap();
    cluster.other.metrics(&cluster.root).await
}

/// Lets the revocation of a new lease of the mount fail.
async fn fail_revocation(cluster: &TestCluster, namespace: &str, system: &str) {
    let lease = cluster.read(&format!("{namespace}db/creds/dev")).await.unwrap().lease.unwrap();
    with_system(system, |system| system.down = true);
    let id = json!({ "lease_id": lease.lease_id });
    expect_refusal(cluster.write(&format!("{namespace}sys/leases/revoke"), id).await);
}

async fn days_pass(cluster: &TestCluster) {
    for step in 0..12 {
        hours_pass(cluster, (1 + 4 * step) * HOUR_MS).await;
    }
}

#[tokio::test]
async fn missing_field_is_not_fine() {
    let cluster = TestCluster::open().await;
    for (field, rule) in [
        ("parked", "jobs"),
        ("rotations", "jobs"),
        ("includes_child_namespaces", "jobs"),
        ("mounts", "leases"),
        ("state", "leases"),
        ("seals", "automatic seals"),
    ] {
        assert!(check(&cluster, "").await.passed.contains(&rule), "{rule}");
        assert!(
            check(&cluster, field).await.unchecked.iter().any(|(name, _)| *name == rule),
            "{field}"
        );
    }
}

#[tokio::test]
async fn failures_in_a_nested_namespace_are_found_among_many_mounts() {
    let cluster = cluster_with_accounts("other-tenant").await;
    for number in 0..220 {
        cluster.mount(&format!("kv{number}"), "1").await;
    }
    for (path, body) in [
        ("sys/namespaces/a", json!({})),
        ("a/sys/namespaces/b", json!({})),
        ("a/b/sys/mounts/db", json!({ "type": "accounts", "options": { "system": "tenant" } })),
        ("a/b/sys/mounts/bad", json!({ "type": "faulty", "options": { "fault": "size" } })),
    ] {
        cluster.post(path, body).await;
    }
    fail_revocation(&cluster, "a/b/", "tenant").await;
    assert_rule_fails("leases", Weight::Advice, "a/b/db/ has leases whose revocation", &cluster)
        .await;
    days_pass(&cluster).await;
    assert_rule_fails("leases", Weight::Serious, "a/b/db/ has irrevocable leases (1)", &cluster)
        .await;
    assert_rule_fails("jobs", Weight::Serious, "work of a/b/bad/ is parked", &cluster).await;
    assert_eq!(cluster.data("sys/jobs").await["parked"], json!([]));
    let reader = cluster.token_with(r#"path "sys/jobs" { capabilities = ["read"] }"#).await;
    expect_denied(cluster.node.read(&reader, "sys/jobs?include_child_namespaces=true").await);
    let _warns = cluster.delete("a/b/sys/mounts/db").await;
    assert_rule_fails("leases", Weight::Serious, "a/b/db/ is disabled", &cluster).await;
}

#[tokio::test]
async fn all_leases_of_a_mount_are_counted() {
    let cluster = cluster_with_accounts("many").await;
    let template = cluster.read("db/creds/dev").await.unwrap().lease.unwrap().lease_id;
    let (mut txn, root) =
        (cluster.node.0.barrier().begin_local().unwrap(), holdfast_types::NamespaceId::ROOT);
    let mount = holdfast_contract::mounts::at(&mut txn, root, "db").unwrap().unwrap().id;
    let id = holdfast_lease::LeaseId { mount, path: template["db/".len()..].to_owned() };
    let mut lease = (*holdfast_lease::leases::load(&mut txn, root, &id).unwrap().unwrap()).clone();
    (lease.due_ms, lease.token_key) = (None, String::new());
    for number in 0..2_100 {
        lease.path = format!("creds/dev/{number}");
        holdfast_lease::leases::store(&mut txn, root, &mut lease, None).unwrap();
    }
    cluster.node.0.barrier().commit(txn, std::time::Duration::from_secs(60)).await.unwrap();
    for (path, count) in
        [("/count", 2_101), ("/count?type=irrevocable", 2_100), ("?type=irrevocable", 2_100)]
    {
        assert_eq!(cluster.data(&format!("sys/leases{path}")).await["lease_count"], count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_fire_for_neglected_secrets() {
    if !are_installed(&[PROMTOOL]) {
        return;
    }
    let cluster = cluster_with_accounts("neglected").await;
    let service = https::serve(|_, _| (500, json!({}))).await;
    cluster.mount("secret", "2").await;
    for (path, body) in [
        ("sys/auth/approle", json!({ "type": "approle" })),
        ("sys/unusual-access/config", json!({ "learning_time": 0 })),
        ("secret/data/a", json!({ "data": { "password": "old" } })),
        ("secret/metadata/a", json!({ "custom_metadata": { "max_age": "1d" } })),
        (
            "secret/rotation/a",
            json!({ "webhook_url": service.url, "webhook_ca": service.ca_pem, "rotation_period": "47h" }),
        ),
    ] {
        cluster.post(path, body).await;
    }
    let before = scrape(&cluster).await;
    for name in ["usual", "new"] {
        cluster.policy(name, r#"path "secret/*" { capabilities = ["read"] }"#).await;
        let token = cluster.token(json!({ "policies": [name] })).await;
        cluster.other.data(&token, "secret/data/a").await;
        cluster.other.0.compare_accesses().await.unwrap();
    }
    for number in 0..70 {
        let guess = json!({ "role_id": number.to_string(), "secret_id": "a" });
        expect_refusal(cluster.other.write("", "auth/approle/login", guess).await);
    }
    fail_revocation(&cluster, "", "neglected").await;
    cluster.set_time_ms(HOUR_MS).await;
    assert_fires("HoldfastExpiryOverdue", &before, &scrape(&cluster).await);
    days_pass(&cluster).await;
    let after = scrape(&cluster).await;
    assert_fires("HoldfastUnusualAccess", &before, &after);
    assert_fires("HoldfastLoginsRefused", &before, &after);
    assert_fires("HoldfastRotationFailing", &before, &after);
    assert_fires("HoldfastSecretsOverdue", &before, &after);
    // It lasts after a restart has reset the counter.
    assert_fires("HoldfastLeaseNotRevoked", &before, &after.replace("given_up", "forgotten"));
}

#[tokio::test]
async fn rules_that_vaults_capabilities_would_widen_are_listed() {
    let cluster = TestCluster::with_engines(&["pki"]).await;
    cluster.token_with(r#"path "pki/roles/*" { capabilities = ["update"] }"#).await;
    assert!(check(&cluster, "").await.passed.contains(&"policies"));
    cluster.post("sys/cluster/settings", json!({ "vault_create_update": false })).await;
    assert_rule_fails("policies", Weight::Advice, "pki/roles/*", &cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_rotation_in_a_child_namespace_is_found() {
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    // A child namespace may not connect to loopback addresses.
    let rule =
        json!({ "webhook_url": "https://127.0.0.1:1/apply", "rotation_schedule": "0 0/6 * * *" });
    for (path, body) in [
        ("sys/namespaces/a", json!({})),
        ("a/sys/mounts/secret", json!({ "type": "kv-v2" })),
        ("a/secret/data/b", json!({ "data": { "password": "old" } })),
        ("a/secret/rotation/b", rule),
    ] {
        cluster.post(path, body).await;
    }
    assert_eq!(cluster.data("a/secret/rotation/b").await["rotation_schedule"], "0 0/6 * * *");
    assert!(check(&cluster, "").await.passed.contains(&"jobs"));
    hours_pass(&cluster, 7 * HOUR_MS).await;
    assert_rule_fails("jobs", Weight::Serious, "The rotation at a/secret/rotate/b fails", &cluster)
        .await;
    assert_eq!(cluster.data("sys/jobs").await["rotations"], Json::Null);
}
