//! `holdfast sync`: copies of secrets in AWS and Kubernetes.

use crate::import::Moto;
use holdfast_tests::{Cluster, Kubernetes, printed, until};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// Runs a command, checks its exit code and that it prints no secret, and returns what it prints.
fn run(cluster: &Cluster, line: &str, code: i32) -> String {
    let done = cluster.cli(1).args(line.split(' ')).output().expect("holdfast");
    let text = printed(&done);
    assert_eq!(done.status.code(), Some(code), "{line}: {text}");
    assert!(!text.contains("canary"), "{line}: {text}");
    text
}

async fn put(cluster: &Cluster, password: &str) {
    cluster.root(1).put_secret("app/db", json!({ "password": password })).await;
}

/// AWS, and a cluster that copies `secret/app/db` there.
struct Aws {
    moto: Moto,
    cluster: Cluster,
}

impl Aws {
    async fn open() -> Option<Self> {
        let moto = Moto::start()?;
        let cluster = Cluster::ready(1).await;
        put(&cluster, "canary-1").await;
        // Waits until moto answers.
        moto.call("ListSecrets", json!({})).await;
        let line = format!(
            "write sys/sync/destinations/aws-sm/prod region=eu-west-1 access_key_id=AKIA secret_access_key=canary-key \
             secret_name_template={{{{.SecretPath}}}} endpoint={}",
            moto.endpoint
        );
        run(&cluster, &line, 0);
        run(&cluster, "sync add aws-sm/prod secret/app/db", 0);
        let aws = Self { moto, cluster };
        assert_eq!(aws.value().await, r#"{"password":"canary-1"}"#);
        Some(aws)
    }

    async fn value(&self) -> Json {
        let name = json!({ "SecretId": "app/db" });
        self.moto.call("GetSecretValue", name).await["SecretString"].take()
    }
}

#[tokio::test]
async fn secrets_are_copied_to_aws() {
    let Some(aws) = Aws::open().await else {
        return;
    };
    let cluster = &aws.cluster;
    put(cluster, "canary-2").await;
    until("the new value", Duration::from_secs(30), || async {
        match aws.value().await {
            Json::String(text) if text.contains("canary-2") => Ok(()),
            other => Err(other),
        }
    })
    .await;
    let token = "0".repeat(32);
    let other = json!({ "SecretId": "app/db", "SecretString": "x", "ClientRequestToken": token });
    aws.moto.call("PutSecretValue", other).await;
    run(cluster, "sync add aws-sm/prod secret/app/db", 3);
    let shown = run(cluster, "sync", 3);
    let command = "sync add aws-sm/prod secret/app/db --force";
    assert!(shown.contains("drifted") && shown.contains(command), "{shown}");
    assert_eq!(aws.value().await, "x");
    run(cluster, command, 0);
    assert_eq!(aws.value().await, r#"{"password":"canary-2"}"#);

    let deleted = run(cluster, "kv delete secret/app/db", 0);
    assert!(deleted.contains("stays in aws-sm/prod"), "{deleted}");
    let remove = "sync remove aws-sm/prod secret/app/db --delete-copy";
    run(cluster, remove, 0);
    let left = aws.moto.call("ListSecrets", json!({})).await;
    assert_eq!(left["SecretList"], json!([]));
    // AWS keeps a deleted secret, which has to be restored before it can be written again.
    put(cluster, "canary-3").await;
    run(cluster, "sync add aws-sm/prod secret/app/db", 0);
    assert_eq!(aws.value().await, r#"{"password":"canary-3"}"#);

    // Terraform creates a secret without a value.
    aws.moto.call("CreateSecret", json!({ "Name": "empty" })).await;
    run(cluster, "kv put secret/empty k=v", 0);
    run(cluster, "sync add aws-sm/prod secret/empty", 0);
    let filled = aws.moto.call("GetSecretValue", json!({ "SecretId": "empty" })).await;
    assert_eq!(filled["SecretString"], r#"{"k":"v"}"#);
}

#[tokio::test]
async fn destination_is_declared_in_a_file() {
    let Some(aws) = Aws::open().await else {
        return;
    };
    let dir = aws.cluster.dir().join("config");
    std::fs::create_dir(&dir).expect("a directory");
    let endpoint = &aws.moto.endpoint;
    let file = |secrets: &str| {
        let text = format!(
            r#"path "sys/sync/destinations/aws-sm/prod" {{
              region = "eu-west-1"
              access_key_id = "AKIA"
              secret_access_key = {{ file = "../key" }}
              secret_name_template = "{{{{.SecretPath}}}}"
              endpoint = "{endpoint}"
              secrets = [{secrets}]
            }}"#
        );
        std::fs::write(dir.join("sync.hcl"), text).expect("a file");
    };
    std::fs::write(dir.join("../key"), "canary-key").expect("a file");
    file(r#""secret/app/db""#);
    let dir = dir.display();
    run(&aws.cluster, &format!("diff {dir}"), 0);
    file("");
    run(&aws.cluster, &format!("diff {dir}"), 2);
    let applied = run(&aws.cluster, &format!("apply {dir}"), 0);
    assert!(applied.contains("stays in aws-sm/prod"), "{applied}");
    assert!(run(&aws.cluster, "sync", 0).contains("aws-sm/prod"));
}

#[tokio::test]
async fn secrets_are_copied_to_kubernetes() {
    let Some(kubernetes) = Kubernetes::start().await else {
        return;
    };
    let cluster = Cluster::ready(1).await;
    put(&cluster, "canary-1").await;
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": { "name": "sync", "namespace": "default" },
        "rules": [{ "apiGroups": [""], "resources": ["secrets"], "verbs": ["get", "create", "update", "delete"] }],
    });
    let account = json!({
        "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": "sync", "namespace": "default" },
    });
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": { "name": "sync", "namespace": "default" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "sync" },
        "subjects": [{ "kind": "ServiceAccount", "name": "sync", "namespace": "default" }],
    });
    for object in [role, account, binding] {
        kubernetes.apply(&object).await;
    }
    let root = cluster.root(1);
    let settings = json!({
        "kubernetes_host": kubernetes.url(), "kubernetes_namespace": "default", "ca_cert": kubernetes.ca_pem,
        "service_account_jwt": kubernetes.token("default", "sync").await, "secrets": "secret/app/db",
    });
    let path = "sys/sync/destinations/k8s/prod";
    root.post(path, settings).await.expect(200);
    let secret = "/api/v1/namespaces/default/secrets/app-db";
    let data = async |encoded: &str| {
        until("the copy", Duration::from_secs(30), || async {
            let found = kubernetes.get(secret).await;
            if found["data"] == json!({ "password": encoded }) { Ok(()) } else { Err(found) }
        })
        .await;
    };
    data("Y2FuYXJ5LTE=").await;
    put(&cluster, "canary-2").await;
    data("Y2FuYXJ5LTI=").await;
    run(&cluster, "sync", 0);

    let patch = json!({ "data": { "password": "eA==" } });
    let kind = "application/merge-patch+json";
    kubernetes.send("PATCH", secret, kind, &patch).await;
    run(&cluster, "sync add k8s/prod secret/app/db", 3);
    data("eA==").await;
    run(&cluster, "sync add k8s/prod secret/app/db --force", 0);
    data("Y2FuYXJ5LTI=").await;
    run(&cluster, "delete sys/sync/destinations/k8s/prod", 2);
    run(&cluster, "sync remove k8s/prod secret/app/db --delete-copy", 0);
    assert_eq!(kubernetes.get(secret).await, Json::Null);
    run(&cluster, "delete sys/sync/destinations/k8s/prod", 0);
}
