//! A real Vault with Raft storage, and the cluster that it moves to.

use crate::vault::server::{is_isolated, program};
use holdfast_tests::{
    Cluster, Http, Process, client_program, eventually, free_port, start_with_input,
};
use serde_json::{Value as Json, json};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use tempfile::TempDir;

pub(crate) struct Move {
    /// Vault, with its root token.
    pub(crate) old: Http,
    /// Holdfast, with its root token.
    pub(crate) new: Http,
    pub(crate) cluster: Cluster,
    /// Vault's URL.
    pub(crate) address: String,
    pub(crate) root_token: String,
    /// Three unseal keys in base64. Two are needed.
    pub(crate) shares: Vec<String>,
    /// The program `vault`.
    pub(crate) program: PathBuf,
    /// `None` stops Vault.
    pub(crate) vault: Option<Process>,
    pub(crate) home: TempDir,
}

/// The result of a command.
pub(crate) struct Ran {
    pub(crate) code: i32,
    /// Standard output as JSON; null if it is none.
    pub(crate) json: Json,
    /// Standard output and error.
    pub(crate) text: String,
}

impl Move {
    /// `None` if the test is skipped, or has run in a network of its own. Call it before starting any other server.
    pub(crate) async fn start() -> Option<Self> {
        Self::start_with(|_, _| {}).await
    }

    /// `prepare` can change the cluster and Vault's configuration before they start.
    pub(crate) async fn start_with(prepare: impl FnOnce(&mut Cluster, &mut Json)) -> Option<Self> {
        let vault = client_program("HOLDFAST_VAULT")?.join("vault");
        if !is_isolated() {
            return None;
        }
        let home = TempDir::new().expect("a directory");
        let (port, peers) = (free_port(), free_port());
        let address = format!("http://127.0.0.1:{port}");
        let mut config = json!({
            "disable_mlock": true,
            "raw_storage_endpoint": true,
            "api_addr": address,
            "cluster_addr": format!("https://127.0.0.1:{peers}"),
            "storage": { "raft": { "path": home.path(), "node_id": "a", "performance_multiplier": "1" } },
            "listener": { "tcp": {
                "address": format!("127.0.0.1:{port}"),
                "cluster_address": format!("127.0.0.1:{peers}"),
                "tls_disable": true,
            } },
        });
        let mut cluster = Cluster::configured(1);
        prepare(&mut cluster, &mut config);
        std::fs::write(home.path().join("vault.json"), config.to_string()).expect("a file");
        let mut command = program(&vault, home.path());
        command.args(["server", "-config=vault.json"]).stdout(Stdio::null());
        let process = Process::start(command, &home.path().join("log"));
        let (cluster, (root_token, shares)) =
            tokio::join!(cluster.made_ready(), initialize(&address));
        Some(Self {
            old: Http::new(&address).with_token(&root_token),
            new: cluster.root(1),
            cluster,
            address,
            root_token,
            shares,
            program: vault,
            vault: Some(process),
            home,
        })
    }

    /// Writes to Vault, which must succeed, and returns the body of the response.
    pub(crate) async fn write(&self, path: &str, body: Json) -> Json {
        self.old.write(path, body).await
    }

    /// Saves a snapshot of Vault, and returns its path.
    pub(crate) fn snapshot(&self) -> String {
        let file = self.home.path().join("vault.snap");
        let mut save = program(&self.program, self.home.path());
        save.args(["operator", "raft", "snapshot", "save"]).arg(&file);
        save.env("VAULT_ADDR", &self.address).env("VAULT_TOKEN", &self.root_token);
        assert!(save.status().expect("vault").success());
        file.display().to_string()
    }

    /// Starts `holdfast migrate ARGS --json`.
    pub(crate) fn spawn(&self, args: &[&str], stdin: &str) -> Child {
        let mut command = self.cluster.cli(1);
        command.arg("migrate").args(args).arg("--json").env("VAULT_TOKEN", &self.root_token);
        // A command that refuses the file does not read the shares.
        start_with_input(&mut command, stdin)
    }

    /// Runs that command, which must print neither a share nor the word `canary`.
    pub(crate) fn run(&self, args: &[&str], stdin: &str) -> Ran {
        let child = self.spawn(args, stdin);
        let done = child.wait_with_output().expect("holdfast");
        let text =
            String::from_utf8_lossy(&[done.stdout.as_slice(), &done.stderr].concat()).into_owned();
        let has_share = self.shares.iter().any(|share| text.contains(share));
        assert!(!has_share && !text.contains("canary"), "{text}");
        Ran {
            code: done.status.code().expect("an exit code"),
            json: serde_json::from_slice(&done.stdout).unwrap_or_default(),
            text,
        }
    }

    /// Migrates a new snapshot, checks the exit code, and returns the report.
    pub(crate) fn migrate(&self, flags: &[&str], code: i32) -> Json {
        let file = self.snapshot();
        let ran = self.run(&[&[file.as_str()], flags].concat(), &self.shares[..2].join("\n"));
        assert_eq!(ran.code, code, "{}", ran.text);
        ran.json
    }

    /// Checks that both servers return the same data for a path, apart from some fields.
    pub(crate) async fn same(&self, path: &str, except: &[&str]) {
        let mut old = self.old.data(path).await;
        let new = self.new.data(path).await;
        let fields = old.as_object_mut().expect("data");
        fields.retain(|name, _| !except.contains(&name.as_str()));
        for (name, value) in fields {
            let found = &new[name.as_str()];
            let is_same_number = value.is_number() && found.as_f64() == value.as_f64();
            assert!(is_same_number || found == value, "{path}: {name}: {found}, not {value}");
        }
    }
}

async fn initialize(address: &str) -> (String, Vec<String>) {
    let http = Http::new(address);
    eventually("Vault to listen", || async {
        http.try_send("GET", "sys/init", None).await.is_ok()
    })
    .await;
    let body = json!({ "secret_shares": 3, "secret_threshold": 2 });
    let mut keys = http.post("sys/init", body).await.expect(200).body;
    let shares: Vec<String> = serde_json::from_value(keys["keys_base64"].take()).expect("shares");
    for share in &shares[..2] {
        http.post("sys/unseal", json!({ "key": share })).await.expect(200);
    }
    eventually("Vault to lead", || async { http.get("sys/health").await.status == 200 }).await;
    (keys["root_token"].as_str().expect("a token").to_owned(), shares)
}
