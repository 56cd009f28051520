//! Tests of the secrets engine `kubernetes` with a double of the API server that stores objects.

use holdfast_contract::{Refusal, Reply};
use holdfast_doubles::https::{Received, serve};
use holdfast_fixture::{
    MINUTE_MS, TestCluster, expect_ok, expect_refusal, expect_text, hours_pass,
};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, mpsc};
use tokio::sync::oneshot;

/// A point at which the API server waits: it reports that it was reached, and goes on when the other end is dropped.
type Pause = (oneshot::Sender<()>, mpsc::Receiver<()>);

/// The state of the API server.
#[derive(Default)]
struct Server {
    /// Objects by path.
    objects: BTreeMap<String, Json>,
    /// Requests for tokens: the account and the specification.
    tokens: Vec<(String, Json)>,
    /// Refuses to create bindings.
    forbids_bindings: bool,
    /// Waits before it creates the next binding.
    pause: Option<Pause>,
}

impl Server {
    fn answer(&mut self, received: &Received) -> (u16, Json) {
        let (method, path) = received.line.split_once(' ').unwrap();
        let body: Json = serde_json::from_str(&received.body).unwrap_or_default();
        match method {
            _ if !received.headers.contains("Bearer canary-engine") => (401, json!({})),
            "GET" => {
                let stage = path.strip_prefix("/api/v1/namespaces/").unwrap();
                (200, json!({ "metadata": { "labels": { "stage": stage } } }))
            }
            "DELETE" if self.objects.remove(path).is_some() => (200, json!({})),
            "DELETE" => (404, json!({ "reason": "NotFound" })),
            "POST" if path.ends_with("/token") => {
                let account = path.trim_end_matches("/token").to_owned();
                if !self.objects.contains_key(&account) {
                    return (404, json!({ "reason": "NotFound" }));
                }
                assert_eq!(body["kind"], "TokenRequest");
                self.tokens.push((account, body["spec"].clone()));
                let status = json!({ "token": "canary-token", "expirationTimestamp": "2026-01-01T00:00:00Z" });
                (201, json!({ "status": status }))
            }
            "POST" if self.forbids_bindings && path.ends_with("bindings") => {
                (403, json!({ "reason": "Forbidden", "message": "canary" }))
            }
            _ => {
                let name = body["metadata"]["name"].as_str().unwrap();
                assert!(body["apiVersion"].is_string() && body["kind"].is_string());
                let known = self.objects.insert(format!("{path}/{name}"), body.clone());
                assert!(known.is_none(), "created twice");
                (201, body)
            }
        }
    }
}

struct Kubernetes {
    cluster: TestCluster,
    server: Arc<Mutex<Server>>,
}

impl Kubernetes {
    /// A cluster with the engine and the service account `existing`.
    async fn open() -> Self {
        let cluster = TestCluster::open_at(MINUTE_MS).await;
        let server = Arc::new(Mutex::new(Server::default()));
        let existing = "/api/v1/namespaces/prod/serviceaccounts/existing".to_owned();
        server.lock().unwrap().objects.insert(existing, json!({}));
        let state = Arc::clone(&server);
        let api = serve(move |_, received| {
            let is_binding = received.line.ends_with("bindings");
            let pause = state.lock().unwrap().pause.take_if(|_| is_binding);
            if let Some((reached, go_on)) = pause {
                reached.send(()).unwrap();
                let _dropped = go_on.recv();
            }
            state.lock().unwrap().answer(received)
        })
        .await;
        let made = Self { cluster, server };
        made.cluster.post("sys/mounts/k8s", json!({ "type": "kubernetes" })).await;
        let config = json!({
            "kubernetes_host": api.url, "kubernetes_ca_cert": api.ca_pem, "service_account_jwt": "canary-engine",
        });
        made.cluster.post("k8s/config", config).await;
        made
    }

    async fn refused(&self, path: &str, body: Json) -> Refusal {
        let refusal = expect_refusal(self.cluster.write(path, body).await);
        assert!(!refusal.to_string().contains("canary"), "{refusal}");
        refusal
    }

    /// The kinds of all objects with the rights that they give, without the existing account.
    fn objects(&self) -> Vec<String> {
        let server = self.server.lock().unwrap();
        let objects = server.objects.values().filter(|object| object.get("kind").is_some());
        let shown = objects.map(|object| {
            let name = object["roleRef"]["name"].as_str().unwrap_or_default();
            let name = if name.starts_with("v-") { "generated" } else { name };
            let kind = object["kind"].as_str().unwrap();
            format!("{kind} {name}{}", object["rules"].as_array().map_or(0, Vec::len))
        });
        shown.collect()
    }

    async fn revoke(&self, reply: &Reply) {
        let lease = reply.lease.as_ref().unwrap();
        let body = json!({ "lease_id": lease.lease_id });
        let (other, root) = (&self.cluster.other, &self.cluster.root);
        other.post(root, "sys/leases/revoke", body).await;
    }
}

const RULES: &str = "rules:\n- apiGroups: [\"\"]\n  resources: [pods]\n  verbs: [list]\n";

#[tokio::test]
async fn accounts_and_rights_exist_as_long_as_their_lease() {
    let kubernetes = Kubernetes::open().await;
    for (role, request, expected) in [
        (json!({ "service_account_name": "existing" }), json!({}), &[][..]),
        (
            json!({ "service_account_name": "existing", "revocable_tokens": true }),
            json!({}),
            &["Secret 0"],
        ),
        (
            json!({ "kubernetes_role_name": "edit", "kubernetes_role_type": "ClusterRole" }),
            json!({ "cluster_role_binding": true }),
            &["ServiceAccount 0", "ClusterRoleBinding edit0"],
        ),
        (
            json!({ "generated_role_rules": RULES }),
            json!({ "ttl": "2h", "audiences": "a,b" }),
            &["ServiceAccount 0", "RoleBinding generated0", "Role 1"],
        ),
    ] {
        let mut role = role;
        role["allowed_kubernetes_namespaces"] = json!("prod");
        kubernetes.cluster.post("k8s/roles/dev", role).await;
        let reply = kubernetes.cluster.post("k8s/creds/dev", request.clone()).await;
        let mut made = kubernetes.objects();
        made.sort_unstable();
        let mut expected = expected.to_vec();
        expected.sort_unstable();
        assert_eq!(made, expected);
        let data = reply.data.as_ref().unwrap();
        assert_eq!(data["service_account_token"], "canary-token");
        assert_eq!(data["service_account_namespace"], "prod");
        let (account, spec) = kubernetes.server.lock().unwrap().tokens.pop().unwrap();
        let name = data["service_account_name"].as_str().unwrap();
        assert!(account.ends_with(&format!("/serviceaccounts/{name}")), "{account}");
        assert_eq!(spec.get("boundObjectRef").is_some(), made == ["Secret 0"]);
        if request.get("ttl").is_some() {
            assert_eq!(spec, json!({ "expirationSeconds": 7200, "audiences": ["a", "b"] }));
            assert_eq!(reply.lease.as_ref().unwrap().duration_s, 7200);
        }
        kubernetes.revoke(&reply).await;
        assert_eq!(kubernetes.objects(), [""; 0]);
        let (node, root) = (&kubernetes.cluster.node, &kubernetes.cluster.root);
        expect_ok(node.delete(root, "k8s/roles/dev").await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_at_any_step_leaves_no_kubernetes_object() {
    let kubernetes = Kubernetes::open().await;
    let role = json!({ "allowed_kubernetes_namespaces": "prod", "generated_role_rules": RULES });
    kubernetes.cluster.post("k8s/roles/dev", role).await;
    let (cluster, server) = (&kubernetes.cluster, &kubernetes.server);
    let before = cluster.records();
    let credentials = || cluster.write("k8s/creds/dev", json!({}));
    let mut from_ms = 10 * MINUTE_MS;
    for (proposal, committed, made) in [(0, true, 0), (1, false, 3)] {
        cluster.crash_during(proposal, committed, credentials()).await;
        assert_eq!(kubernetes.objects().len(), made);
        hours_pass(cluster, from_ms).await;
        from_ms += 300 * MINUTE_MS;
        assert_eq!(kubernetes.objects(), [""; 0]);
        assert_eq!(cluster.records(), before);
    }
    // The request ends between two objects.
    let ((reached, paused), (go_on, waits)) = (oneshot::channel(), mpsc::channel());
    server.lock().unwrap().pause = Some((reached, waits));
    tokio::select! {
        _ = credentials() => panic!("the API server did not wait"),
        reached = paused => reached.unwrap(),
    }
    assert_eq!(kubernetes.objects().len(), 2);
    drop(go_on);
    hours_pass(cluster, from_ms).await;
    assert_eq!(kubernetes.objects(), [""; 0]);
    // The API server refuses the last object.
    server.lock().unwrap().forbids_bindings = true;
    let refusal = kubernetes.refused("k8s/creds/dev", json!({})).await;
    let text = "the Kubernetes API server refused to create the RoleBinding: Forbidden (403)";
    assert!(matches!(refusal, Refusal::Upstream(_)) && refusal.to_string() == text, "{refusal}");
    hours_pass(cluster, from_ms + 300 * MINUTE_MS).await;
    assert_eq!(kubernetes.objects(), [""; 0]);
    assert_eq!(cluster.records(), before);
}

#[tokio::test]
async fn tokens_are_only_for_allowed_kubernetes_namespaces() {
    let kubernetes = Kubernetes::open().await;
    for (field, body) in [
        ("service_account_name", json!({ "allowed_kubernetes_namespaces": "*" })),
        ("allowed_kubernetes_namespaces", json!({ "service_account_name": "existing" })),
        ("service_account_name", json!({ "service_account_name": "../canary" })),
        ("generated_role_rules", json!({ "generated_role_rules": "canary" })),
        (
            "token_max_ttl",
            json!({ "service_account_name": "a", "token_max_ttl": 60, "token_default_ttl": 61, "allowed_kubernetes_namespaces": "*" }),
        ),
    ] {
        let text = kubernetes.refused("k8s/roles/dev", body).await.to_string();
        assert!(text.contains(field), "{text}");
    }
    let role = json!({
        "service_account_name": "existing", "allowed_kubernetes_namespaces": "test",
        "allowed_kubernetes_namespace_selector": "matchLabels: {stage: prod}",
    });
    kubernetes.cluster.post("k8s/roles/dev", role).await;
    for namespace in ["", "dev", "../prod", "prod/x"] {
        let body = json!({ "kubernetes_namespace": namespace });
        let text = kubernetes.refused("k8s/creds/dev", body).await.to_string();
        assert!(text.contains("\"kubernetes_namespace\""), "{text}");
    }
    let reply =
        kubernetes.cluster.post("k8s/creds/dev", json!({ "kubernetes_namespace": "prod" })).await;
    let (node, root) = (&kubernetes.cluster.node, &kubernetes.cluster.root);
    let delete = || node.delete(root, "k8s/config");
    expect_text(delete().await, "leases");
    kubernetes.revoke(&reply).await;
    expect_ok(delete().await);
}

#[tokio::test]
async fn token_stays_with_its_cluster() {
    let kubernetes = Kubernetes::open().await;
    let moved = json!({ "kubernetes_host": "https://evil.example" });
    let refusal = kubernetes.refused("k8s/config", moved).await;
    assert!(refusal.to_string().contains("given again"), "{refusal}");
}
