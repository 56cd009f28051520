//! A real Kubernetes API server with its database, without nodes. Nothing runs in this cluster, but its API is complete.

use crate::client_program;
use crate::process::Process;
use crate::wait::until;
use holdfast_ports::free_port;
use rcgen::{KeyPair, generate_simple_self_signed};
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// Token of the administrator.
const ADMIN: &str = "administrator";

/// A cluster. Its processes are killed when it is dropped.
pub struct Kubernetes {
    _processes: Vec<Process>,
    http: reqwest::Client,
    /// Port of the API server on 127.0.0.1.
    pub port: u16,
    /// Its certificate (PEM).
    pub ca_pem: String,
    programs: PathBuf,
    dir: TempDir,
}

impl Kubernetes {
    /// Starts a cluster. `None` if the programs are not there.
    ///
    /// # Panics
    /// If it does not become ready.
    pub async fn start() -> Option<Self> {
        let programs = client_program("HOLDFAST_KUBERNETES")?;
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| dir.path().join(name);
        let names = ["127.0.0.1", "localhost"].map(str::to_owned);
        let made = generate_simple_self_signed(names).expect("a certificate");
        let ca_pem = made.cert.pem();
        let write = |name: &str, text: &str| std::fs::write(path(name), text).expect("a file");
        write("api.pem", &ca_pem);
        write("api.key", &made.signing_key.serialize_pem());
        let accounts = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        write("accounts.key", &accounts.serialize_pem());
        write("accounts.pub", &accounts.public_key_pem());
        write("tokens.csv", &format!("{ADMIN},admin,1,\"system:masters\""));
        let _first_wins = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let ca = reqwest::Certificate::from_pem(ca_pem.as_bytes()).expect("a certificate");
        let http = reqwest::Client::builder().tls_certs_only([ca]).no_proxy();
        let port = free_port();
        let cluster = Self {
            _processes: start_processes(&programs, dir.path(), port),
            http: http.build().expect("an HTTP client"),
            port,
            ca_pem,
            programs,
            dir,
        };
        until("the API server", Duration::from_secs(60), || async {
            match cluster.try_send("GET", "/readyz", None).await {
                Ok((200, _)) => Ok(()),
                _ => Err(std::fs::read_to_string(cluster.dir.path().join("api.log"))),
            }
        })
        .await;
        Some(cluster)
    }

    /// URL of the API server.
    #[must_use]
    pub fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    async fn try_send(
        &self,
        method: &str,
        path: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<(u16, Value), reqwest::Error> {
        let method = method.parse().expect("a method");
        let url = format!("{}{path}", self.url());
        let mut request = self.http.request(method, url).bearer_auth(ADMIN);
        if let Some((kind, body)) = body {
            request = request.header(CONTENT_TYPE, kind).body(body.to_string());
        }
        let answer = request.send().await?;
        let status = answer.status().as_u16();
        let body = serde_json::from_str(&answer.text().await?);
        Ok((status, body.unwrap_or_default()))
    }

    /// Reads an object as the administrator; null if it does not exist.
    ///
    /// # Panics
    /// If there is no answer.
    pub async fn get(&self, path: &str) -> Value {
        match self.try_send("GET", path, None).await.expect("an answer") {
            (200, object) => object,
            _ => Value::Null,
        }
    }

    /// Sends a request as the administrator that must succeed.
    ///
    /// # Panics
    /// If it fails.
    pub async fn send(&self, method: &str, path: &str, kind: &str, body: &Value) -> Value {
        let sent = self.try_send(method, path, Some((kind, body))).await;
        let (status, answer) = sent.expect("an answer");
        assert!(status < 300, "{method} {path}: {status} {answer}");
        answer
    }

    /// Asks the API server to admit a pod without storing it. Returns the admitted pod, or the refusal.
    ///
    /// # Panics
    /// If there is no answer.
    pub async fn admit(&self, namespace: &str, pod: &Value) -> Result<Value, String> {
        let path = format!("/api/v1/namespaces/{namespace}/pods?dryRun=All");
        let sent = self.try_send("POST", &path, Some(("application/json", pod)));
        match sent.await.expect("an answer") {
            (201, admitted) => Ok(admitted),
            (_, refusal) => Err(refusal["message"].to_string()),
        }
    }

    /// Creates a namespace with these service accounts.
    pub async fn add_namespace(&self, name: &str, accounts: &[&str]) {
        let metadata = json!({ "name": name });
        let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata });
        self.apply(&namespace).await;
        for account in accounts {
            let metadata = json!({ "name": account, "namespace": name });
            let kind = "ServiceAccount";
            let account = json!({ "apiVersion": "v1", "kind": kind, "metadata": metadata });
            self.apply(&account).await;
        }
    }

    /// Helm, as the administrator of this cluster.
    ///
    /// # Panics
    /// If its configuration cannot be written.
    #[must_use]
    pub fn helm(&self) -> tokio::process::Command {
        let server = json!({ "server": self.url(), "certificate-authority": "api.pem" });
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{ "name": "test", "cluster": server }],
            "users": [{ "name": "test", "user": { "token": ADMIN } }],
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "test" } }],
        });
        let file = self.dir.path().join("kubeconfig");
        std::fs::write(&file, config.to_string()).expect("a file");
        let mut command = tokio::process::Command::new(self.programs.join("helm"));
        command.env_clear().env("KUBECONFIG", file);
        command.env("HOME", self.dir.path());
        command
    }

    /// Creates an object or changes it, as `kubectl apply` does. Waits until its kind is known.
    ///
    /// # Panics
    /// If the API server refuses it.
    pub async fn apply(&self, object: &Value) -> Value {
        let path = format!("{}?fieldManager=test&force=true", path_of(object));
        let kind = "application/apply-patch+yaml";
        until("the API server to know the kind", Duration::from_secs(15), || async {
            match self.try_send("PATCH", &path, Some((kind, object))).await {
                Ok((200 | 201, applied)) => Ok(applied),
                Ok((404, answer)) => Err(answer),
                other => panic!("{path}: {other:?}"),
            }
        })
        .await
    }

    /// Creates a token of a service account.
    pub async fn token(&self, namespace: &str, account: &str) -> String {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
        let body = json!({ "spec": { "expirationSeconds": 3600 } });
        let made = self.send("POST", &path, "application/json", &body).await;
        made["status"]["token"].as_str().unwrap_or_default().to_owned()
    }

    /// A directory with the files that a pod with this service account has.
    ///
    /// # Panics
    /// If they cannot be written.
    pub async fn account_files(&self, namespace: &str, account: &str) -> PathBuf {
        let dir = self.dir.path().join(format!("{namespace}-{account}"));
        std::fs::create_dir_all(&dir).expect("a directory");
        let token = self.token(namespace, account).await;
        for (name, text) in [("token", &*token), ("namespace", namespace), ("ca.crt", &self.ca_pem)]
        {
            std::fs::write(dir.join(name), text).expect("a file");
        }
        dir
    }
}

fn start_processes(programs: &Path, dir: &Path, port: u16) -> Vec<Process> {
    let [store, peer] = [free_port(), free_port()].map(|port| format!("http://127.0.0.1:{port}"));
    let start = |name: &str, log: &str, args: &[String]| {
        let log = File::create(dir.join(log)).expect("a log file");
        let mut command = Command::new(programs.join(name));
        command.args(args).current_dir(dir).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("a file")).stderr(log);
        let started = command.spawn();
        Process(started.unwrap_or_else(|error| panic!("{name}: {error}")))
    };
    let etcd = [
        "--data-dir=etcd".to_owned(),
        "--unsafe-no-fsync".to_owned(),
        format!("--listen-client-urls={store}"),
        format!("--advertise-client-urls={store}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster=default={peer}"),
    ];
    let api = [
        format!("--etcd-servers={store}"),
        format!("--secure-port={port}"),
        "--bind-address=127.0.0.1".to_owned(),
        // Must not be a loopback address. Nothing connects to it.
        "--advertise-address=192.0.2.1".to_owned(),
        "--service-cluster-ip-range=10.0.0.0/24".to_owned(),
        "--tls-cert-file=api.pem".to_owned(),
        "--tls-private-key-file=api.key".to_owned(),
        "--token-auth-file=tokens.csv".to_owned(),
        "--authorization-mode=RBAC".to_owned(),
        "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
        "--service-account-key-file=accounts.pub".to_owned(),
        "--service-account-signing-key-file=accounts.key".to_owned(),
    ];
    vec![start("etcd", "etcd.log", &etcd), start("kube-apiserver", "api.log", &api)]
}

/// Path of an object in the API.
fn path_of(object: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (version, kind) = (text(&object["apiVersion"]), text(&object["kind"]));
    let root = if version.contains('/') { "apis" } else { "api" };
    let mut plural = kind.to_lowercase();
    plural += if plural.ends_with('s') { "es" } else { "s" };
    let is_global = ["Namespace", "ClusterRole", "ClusterRoleBinding", "CustomResourceDefinition"]
        .contains(&&*kind)
        || kind.ends_with("WebhookConfiguration");
    let namespace = match object["metadata"]["namespace"].as_str() {
        _ if is_global => String::new(),
        namespace => format!("namespaces/{}/", namespace.unwrap_or("default")),
    };
    let name = text(&object["metadata"]["name"]);
    format!("/{root}/{version}/{namespace}{plural}/{name}")
}
