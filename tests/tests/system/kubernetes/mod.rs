//! The components for Kubernetes with a real API server, from the manifests in `cluster-config/kubernetes`. Each component runs
//! with the rights that its manifest gives it.

mod pods;

use crate::envoy::over_socket;
use crate::members::Machine;
use holdfast_proto::secrets_store::csi_driver_provider_client::CsiDriverProviderClient;
use holdfast_proto::secrets_store::{MountRequest, MountResponse, VersionRequest};
use holdfast_tests::{
    Cluster, Http, Kubernetes, binary, eventually, free_port, must_succeed, until,
};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tonic::Status;
use tonic::codegen::http::Uri;

const CANARY: &str = "pass-canary-1";
const WAIT: Duration = Duration::from_secs(20);
const JSON: &str = "application/json";
const MERGE: &str = "application/merge-patch+json";

/// A Kubernetes cluster with the manifests applied, and Holdfast beside it.
struct Fixture {
    kubernetes: Kubernetes,
    cluster: Cluster,
    root: Http,
    ca_file: PathBuf,
}

/// The objects of a manifest.
fn manifest(name: &str) -> Vec<Value> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cluster-config/kubernetes");
    let text = std::fs::read_to_string(dir.join(name)).expect("a manifest");
    text.split("\n---\n").map(serde_saphyr::from_str).collect::<Result<_, _>>().expect("valid YAML")
}

impl Fixture {
    async fn start() -> Option<Self> {
        let (kubernetes, cluster) = tokio::join!(Kubernetes::start(), Cluster::ready_with_tls(1));
        let kubernetes = kubernetes?;
        let secret_providers = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": { "name": "secretproviderclasses.secrets-store.csi.x-k8s.io" },
            "spec": {
                "group": "secrets-store.csi.x-k8s.io", "scope": "Namespaced",
                "names": { "kind": "SecretProviderClass", "plural": "secretproviderclasses" },
                "versions": [{
                    "name": "v1", "served": true, "storage": true,
                    "schema": { "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } },
                }],
            },
        });
        kubernetes.apply(&secret_providers).await;
        for name in ["server", "csi", "webhook", "controller"] {
            for object in manifest(&format!("{name}.yaml")) {
                kubernetes.apply(&object).await;
            }
        }
        kubernetes.add_namespace("default", &["app", "default"]).await;
        let ca_file = cluster.dir().join("api-ca.pem");
        std::fs::write(&ca_file, cluster.api_ca.as_deref().expect("TLS")).expect("a file");
        let root = cluster.root(1);
        let fixture = Self { kubernetes, cluster, root, ca_file };
        fixture.configure().await;
        Some(fixture)
    }

    /// What `docs/guides/kubernetes.md` tells operators to do.
    async fn configure(&self) {
        let (root, kubernetes) = (&self.root, &self.kubernetes);
        root.enable_auth("kubernetes").await;
        let config = json!({
            "kubernetes_host": kubernetes.url(), "kubernetes_ca_cert": kubernetes.ca_pem,
            "token_reviewer_jwt": kubernetes.token("holdfast", "holdfast").await,
        });
        root.post("auth/kubernetes/config", config).await.expect(204);
        let policy = r#"
            path "secret/data/app/*" { capabilities = ["read", "subscribe"] }
            path "sys/events/subscribe/kv*" { capabilities = ["read"] }"#;
        root.write_policy("app", policy).await;
        let role = json!({
            "bound_service_account_names": "app", "bound_service_account_namespaces": "default",
            "token_policies": "app", "token_ttl": "1h",
        });
        root.post("auth/kubernetes/role/app", role).await.expect(200);
        self.write_secret(CANARY).await;
    }

    async fn write_secret(&self, password: &str) {
        self.root.put_secret("app/db", json!({ "password": password, "port": 5432 })).await;
    }

    /// Starts a component as its pod would.
    async fn component(&self, namespace: &str, args: &[&str]) -> Child {
        let account = format!("holdfast-{}", args[0]);
        let files = self.kubernetes.account_files(namespace, &account).await;
        let log = self.cluster.dir().join(format!("{}.log", args[0]));
        let mut command = Command::new(binary());
        command
            .arg("kubernetes")
            .args(args)
            .arg("--service-account")
            .arg(files)
            .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
            .env("KUBERNETES_SERVICE_PORT", self.kubernetes.port.to_string())
            .env("HOLDFAST_ADDR", &self.cluster.nodes[0].api)
            .env("HOLDFAST_CACERT", &self.ca_file)
            .env("HOME", self.cluster.dir())
            .kill_on_drop(true);
        let log = std::fs::File::create(log).expect("a log file");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        command.spawn().expect("the component starts")
    }

    fn log(&self, component: &str) -> String {
        std::fs::read_to_string(self.cluster.dir().join(format!("{component}.log")))
            .unwrap_or_default()
    }
}

/// Calls the provider as the driver does.
async fn mount(socket: &Path, volume: &str, attributes: Value) -> Result<MountResponse, Status> {
    let origin = Uri::from_static("http://localhost");
    let mut provider = CsiDriverProviderClient::with_origin(over_socket(socket), origin);
    let version = VersionRequest { version: "v1alpha1".to_owned() };
    let version = provider.version(version).await?.into_inner();
    assert_eq!(version.version, "v1alpha1");
    let request = MountRequest {
        attributes: attributes.to_string(),
        target_path: format!("/var/lib/kubelet/pods/1/volumes/{volume}"),
        permission: "420".to_owned(),
        ..MountRequest::default()
    };
    provider.mount(request).await.map(tonic::Response::into_inner)
}

async fn csi_provider_delivers_files(fixture: &Fixture) {
    let socket = fixture.cluster.dir().join("vault.sock");
    let args = ["csi", "--socket", socket.to_str().expect("text")];
    let _provider = fixture.component("holdfast-csi", &args).await;
    eventually("the socket", || async { UnixStream::connect(&socket).await.is_ok() }).await;
    let kubernetes = &fixture.kubernetes;
    for object in manifest("example-csi.yaml") {
        kubernetes.apply(&object).await;
    }
    let pod = kubernetes.get("/api/v1/namespaces/default/pods/app-csi").await;
    let attributes = |role: &str| {
        json!({
            "roleName": role,
            "objects": "- {objectName: password, secretPath: secret/data/app/db, secretKey: password, filePermission: 0400}\n\
                        - {objectName: port, secretPath: secret/data/app/db, secretKey: port}",
            "csi.storage.k8s.io/pod.name": "app-csi", "csi.storage.k8s.io/pod.namespace": "default",
            "csi.storage.k8s.io/pod.uid": pod["metadata"]["uid"],
            "csi.storage.k8s.io/serviceAccount.name": "app",
        })
    };
    // With the rights of its manifest, the provider depends on the driver's token.
    let refused = mount(&socket, "a", attributes("app")).await.err().expect("a refusal");
    assert!(refused.message().contains("tokenRequests"), "{refused}");
    let request = json!({ "spec": { "audiences": ["vault"] } });
    let tokens = "/api/v1/namespaces/default/serviceaccounts/app/token";
    let issued = kubernetes.send("POST", tokens, JSON, &request).await;
    let token = issued["status"]["token"].as_str().expect("a token");
    let mut given = attributes("app");
    given["csi.storage.k8s.io/serviceAccount.tokens"] =
        json!(json!({ "vault": { "token": token } }).to_string());
    let passed = mount(&socket, "b", given).await.expect("files");

    let role = "/apis/rbac.authorization.k8s.io/v1/clusterroles/holdfast-csi";
    let rule =
        json!({ "apiGroups": [""], "resources": ["serviceaccounts/token"], "verbs": ["create"] });
    let rules = json!({ "rules": [rule] });
    kubernetes.send("PATCH", role, MERGE, &rules).await;
    let made =
        until("the right to create tokens", WAIT, || mount(&socket, "a", attributes("app"))).await;
    for answer in [&made, &passed] {
        let files: Vec<_> =
            answer.files.iter().map(|file| (&*file.path, file.mode, &*file.contents)).collect();
        assert_eq!(files, [("password", 0o400, CANARY.as_bytes()), ("port", 0o644, b"5432")]);
    }
    assert!(made.object_version == passed.object_version && !made.object_version.is_empty());
    let refused = mount(&socket, "a", attributes("other")).await.err().expect("a refusal");
    assert!(refused.message().contains("role other"), "{refused}");
    let log = fixture.log("csi");
    assert!(!log.contains(CANARY) && !log.contains(token), "{log}");
}

async fn start_webhook(fixture: &Fixture) -> Child {
    let kubernetes = &fixture.kubernetes;
    let port = free_port();
    // The API server finds the webhook through its Service, which leads to this machine.
    let service = "/api/v1/namespaces/holdfast/services/holdfast-webhook";
    let here = json!({ "spec": { "type": "ExternalName", "externalName": "localhost", "clusterIP": null, "clusterIPs": null } });
    kubernetes.send("PATCH", service, MERGE, &here).await;
    let hook =
        "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/holdfast-webhook";
    let operations =
        json!([{ "op": "add", "path": "/webhooks/0/clientConfig/service/port", "value": port }]);
    let patch = "application/json-patch+json";
    kubernetes.send("PATCH", hook, patch, &operations).await;
    let listen = format!("127.0.0.1:{port}");
    let args = ["webhook", "--listen", &listen, "--image", "holdfast:1"];
    fixture.component("holdfast", &args).await
}

/// A pod that was written for Vault's injector, with further annotations.
fn annotated_pod(more: &[(&str, &str)]) -> Value {
    let mut annotations = json!({});
    for (name, value) in [("agent-inject", "true"), ("role", "app")].iter().chain(more) {
        annotations[format!("vault.hashicorp.com/{name}")] = json!(value);
    }
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "injected", "annotations": annotations },
        "spec": { "serviceAccountName": "app", "containers": [{ "name": "app", "image": "app" }] },
    })
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().filter_map(|item| item["name"].as_str()).collect()
}

async fn webhook_adds_the_agent(fixture: &Fixture) {
    let kubernetes = &fixture.kubernetes;
    let _webhook = start_webhook(fixture).await;
    let opt_in = json!({ "metadata": { "labels": { "holdfast.dev/inject": "enabled" } } });
    for namespace in ["kube-system", "other"] {
        kubernetes.add_namespace(namespace, &["app"]).await;
    }
    for namespace in ["kube-system", "default"] {
        let path = format!("/api/v1/namespaces/{namespace}");
        kubernetes.send("PATCH", &path, MERGE, &opt_in).await;
    }
    let template = r#"{{ x }}[[ with secret "secret/data/app/db" ]][[ .Data.data.port ]][[ end ]]"#;
    let rename = r#"[{"op": "replace", "path": "/name", "value": "renamed"}]"#;
    let pod = annotated_pod(&[
        ("agent-inject-template-db", template),
        ("agent-template-left-delim-db", "[["),
        ("agent-template-right-delim-db", "]]"),
        ("agent-inject-token", "true"),
        ("agent-json-patch", rename),
        ("agent-share-process-namespace", "true"),
    ]);
    let made = until("the webhook to be used", WAIT, || async {
        match kubernetes.admit("default", &pod).await {
            Ok(made) if made["spec"]["initContainers"].is_array() => Ok(made),
            other => Err((other, fixture.log("webhook"))),
        }
    })
    .await;
    let spec = &made["spec"];
    assert_eq!(names(&spec["initContainers"]), ["holdfast-agent-init"]);
    assert_eq!(names(&spec["containers"]), ["app", "renamed"]);
    assert!(names(&spec["containers"][0]["volumeMounts"]).contains(&"holdfast-secrets"));
    let status = &made["metadata"]["annotations"]["vault.hashicorp.com/agent-inject-status"];
    assert_eq!(status, "injected");
    init_container_writes_the_files(fixture, &made).await;

    for namespace in ["kube-system", "other"] {
        let left = kubernetes.admit(namespace, &pod).await.expect("a pod");
        assert_eq!(names(&left["spec"]["containers"]), ["app"], "{namespace}");
    }
    let own = annotated_pod(&[("role", ""), ("agent-configmap", "own"), ("tls-secret", "own")]);
    kubernetes.admit("default", &own).await.expect("a pod");
    let proxied = annotated_pod(&[("agent-inject-token", "true"), ("proxy-address", "http://a")]);
    let refusal = kubernetes.admit("default", &proxied).await.expect_err("a refusal");
    let log = fixture.log("webhook");
    for text in [refusal, log] {
        assert!(text.contains("annotation proxy-address"), "{text}");
    }
}

/// Runs the agent as the admitted pod describes it, with one directory for all its volumes.
async fn init_container_writes_the_files(fixture: &Fixture, pod: &Value) {
    let dir = fixture.kubernetes.account_files("default", "app").await;
    let secrets = dir.join("secrets");
    std::fs::create_dir(&secrets).expect("a directory");
    let here = |text: &Value| {
        let text = text.as_str().expect("text");
        let root = dir.to_str().expect("text");
        let text = text
            .replace("/vault/secrets", &format!("{root}/secrets"))
            .replace("/holdfast/token", root);
        text.replace("/holdfast/config", root)
    };
    let annotations = &pod["metadata"]["annotations"];
    for (file, annotation) in [("init.json", "agent-init-config"), ("ca.pem", "agent-ca")] {
        let text = here(&annotations[format!("holdfast.dev/{annotation}")]);
        std::fs::write(dir.join(file), text).expect("a file");
    }
    let container = &pod["spec"]["initContainers"][0];
    let mut agent = Command::new(binary());
    agent.env_clear().env("HOME", &dir);
    agent.args(container["args"].as_array().expect("arguments").iter().map(here));
    for variable in container["env"].as_array().expect("variables") {
        if variable["value"].is_string() {
            agent.env(here(&variable["name"]), here(&variable["value"]));
        }
    }
    must_succeed(agent).await;
    let read = |name: &str| std::fs::read_to_string(secrets.join(name)).expect("a file");
    assert_eq!(read("db"), "{{ x }}5432");
    let application = fixture.root.with_token(&read("token"));
    application.get("secret/data/app/db").await.expect(200);
}

/// `name` is the Secret of the example's resource.
async fn controller_follows_the_spec(fixture: &Fixture, name: &str) {
    let kubernetes = &fixture.kubernetes;
    let resource = "/apis/holdfast.dev/v1/namespaces/default/holdfastsecrets/app-db";
    let secret = format!("/api/v1/namespaces/default/secrets/{name}");
    let data = kubernetes.get(&secret).await["data"].clone();
    for (spec, message, kind) in [
        // This type needs other keys, so the Secret must stay.
        (json!({ "type": "kubernetes.io/tls" }), "invalid data", "Opaque"),
        (json!({ "type": "example.com/db" }), "", "example.com/db"),
        (json!({ "serviceAccount": "default" }), "controller.serviceAccounts", "example.com/db"),
    ] {
        let patch = json!({ "spec": spec });
        let changed = kubernetes.send("PATCH", resource, MERGE, &patch).await;
        let condition = until("the new spec to be handled", WAIT, || async {
            let condition = kubernetes.get(resource).await["status"]["conditions"][0].clone();
            if condition["observedGeneration"] == changed["metadata"]["generation"] {
                Ok(condition)
            } else {
                Err(condition)
            }
        })
        .await;
        let text = condition["message"].as_str().unwrap_or_default();
        assert!(text.contains(message), "{condition}");
        assert_eq!(condition["status"] == "True", message.is_empty());
        let found = kubernetes.get(&secret).await;
        assert!(found["type"] == kind && found["data"] == data, "{patch}");
    }
}

async fn controller_syncs_secrets(fixture: &Fixture) {
    let kubernetes = &fixture.kubernetes;
    for object in manifest("example.yaml") {
        kubernetes.apply(&object).await;
    }
    let foreign = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "foreign" }, "data": { "a": "YQ==" },
    });
    kubernetes.apply(&foreign).await;
    let _controller = fixture.component("holdfast", &["controller"]).await;
    let secrets = "/api/v1/namespaces/default/secrets";
    let resource = "/apis/holdfast.dev/v1/namespaces/default/holdfastsecrets/app-db";
    let synced = async |name: &str, password: &str| {
        let encoded = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, password);
        until("the Secret", WAIT, || async {
            let secret = kubernetes.get(&format!("{secrets}/{name}")).await;
            if secret["data"] == json!({ "DB_PASSWORD": encoded }) {
                return Ok(secret);
            }
            Err((kubernetes.get(resource).await["status"].clone(), fixture.log("controller")))
        })
        .await
    };
    let created = synced("app-db", CANARY).await;
    let uid = &kubernetes.get(resource).await["metadata"]["uid"];
    assert_eq!(&created["metadata"]["ownerReferences"][0]["uid"], uid);

    // A change restarts the application.
    fixture.write_secret("pass-canary-2").await;
    let refresh = |seconds: u64| json!({ "spec": { "refreshSeconds": seconds } });
    kubernetes.send("PATCH", resource, MERGE, &refresh(600)).await;
    synced("app-db", "pass-canary-2").await;
    let deployment = "/apis/apps/v1/namespaces/default/deployments/app";
    eventually("a restart", || async {
        let found = kubernetes.get(deployment).await;
        found["spec"]["template"]["metadata"]["annotations"]["app-db.holdfast.dev/changed"]
            .is_string()
    })
    .await;

    // The next read is due in ten minutes, but the change is reported.
    fixture.write_secret("pass-canary-3").await;
    synced("app-db", "pass-canary-3").await;

    // Another target replaces the first one, but never a Secret of somebody else.
    let target = |name: &str| json!({ "spec": { "target": name } });
    kubernetes.send("PATCH", resource, MERGE, &target("foreign")).await;
    eventually("the conflict", || async {
        kubernetes.get(resource).await["status"]["conditions"][0]["reason"] == "Conflict"
    })
    .await;
    assert_eq!(kubernetes.get(&format!("{secrets}/foreign")).await["data"], foreign["data"]);
    kubernetes.send("PATCH", resource, MERGE, &target("renamed")).await;
    synced("renamed", "pass-canary-3").await;
    eventually("the former Secret to be deleted", || async {
        kubernetes.get(&format!("{secrets}/app-db")).await.is_null()
    })
    .await;
    controller_follows_the_spec(fixture, "renamed").await;
    let log = fixture.log("controller");
    assert!(!log.contains("canary"), "{log}");
}

#[tokio::test]
async fn secrets_reach_kubernetes() {
    let Some(fixture) = Fixture::start().await else {
        return;
    };
    // The controller's test changes the secret.
    csi_provider_delivers_files(&fixture).await;
    tokio::join!(webhook_adds_the_agent(&fixture), controller_syncs_secrets(&fixture),);
}

/// With `fsGroup`, kubelet gives the group access to every file of the volume.
#[tokio::test]
async fn node_starts_after_kubelet_made_its_files_group_writable() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let mut first = Machine::new(&parent, "node");
    let keys = first.found_cluster().await;
    let mut restarted = Machine::new(&parent, "node");
    restarted.address.clone_from(&first.address);
    drop(first);
    let mut kubelet = Command::new("chmod");
    kubelet.args(["-R", "g+rwX"]).arg(&restarted.dir);
    must_succeed(kubelet).await;
    restarted.start(&[]);
    restarted.unseal(&keys.share).await;
    for (name, mode) in [("data", 0o700), ("node.pem", 0o600)] {
        let about = std::fs::metadata(restarted.dir.join(name)).expect("a file");
        assert_eq!(about.permissions().mode() & 0o777, mode, "{name}");
    }
}
