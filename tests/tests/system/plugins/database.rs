//! Tests of external database plugins, with the one in `plugins/database`. Its database is a
//! directory with a file for each account.

use super::{checksum, install, programs, text, wait_for_exit};
use holdfast_tests::{Cluster, Http, eventually};
use serde_json::{Value as Json, json};
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

const ROOT_PASSWORD: &str = "canary-root-password";
const API_TOKEN: &str = "canary-api-token";

/// A cluster with the plugin's file on each node, the engine at `db/`, and an empty catalog.
struct Setup {
    cluster: Cluster,
    sha256: String,
}

impl Setup {
    async fn new(nodes: usize) -> Option<Self> {
        let mut cluster = Cluster::configured(nodes);
        let (dir, built) = (cluster.dir().to_owned(), programs()?.join("database"));
        install(&mut cluster, "accounts", &[(&built, "files")]);
        fs::copy(&built, dir.join("files")).expect("a copy");
        let setup = Self { cluster: cluster.made_ready().await, sha256: checksum(&built) };
        setup.add_account("admin", ROOT_PASSWORD);
        let mount = json!({ "type": "database" });
        setup.root().write("sys/mounts/db", mount).await;
        Some(setup)
    }

    fn root(&self) -> Http {
        self.cluster.root(1)
    }

    /// Runs `holdfast plugin`.
    fn command(&self, line: &str) -> Output {
        self.cluster.cli(1).arg("plugin").args(line.split_whitespace()).output().expect("holdfast")
    }

    fn succeed(&self, line: &str) -> String {
        let done = self.command(line);
        let errors = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.success(), "{line}: {errors}");
        String::from_utf8_lossy(&done.stdout).into_owned()
    }

    fn register(&self, name: &str, flags: &str) {
        let sha256 = &self.sha256;
        self.succeed(&format!(
            "register database {name} --command files --sha256 {sha256} {flags}"
        ));
    }

    fn settings(&self, plugin: &str) -> Json {
        json!({
            "plugin_name": plugin, "allowed_roles": "*", "username": "admin", "password": ROOT_PASSWORD,
            "directory": self.cluster.dir().join("accounts"), "api_token": API_TOKEN,
            "ca_cert": "ca.pem", "pool": { "sizes": [1, 2.5], "lazy": false },
        })
    }

    /// Registers a plugin, and writes a connection and a role with its name.
    async fn connect(&self, name: &str, flags: &str) {
        self.register(name, flags);
        let path = format!("db/config/{name}");
        self.root().write(&path, self.settings(name)).await;
        self.role(name, name, "CREATE").await;
    }

    async fn role(&self, name: &str, connection: &str, statement: &str) {
        let role = json!({
            "db_name": connection, "default_ttl": 600, "creation_statements": statement,
            "renew_statements": "RENEW",
        });
        self.root().write(&format!("db/roles/{name}"), role).await;
    }

    /// Returns the response, and the new account.
    async fn credentials(&self, role: &str) -> (Json, Json) {
        let body = self.root().get(&format!("db/creds/{role}")).await.expect(200).body;
        let account = self.account(text(&body["data"]["username"]));
        assert_eq!(account["password"], body["data"]["password"]);
        (body, account)
    }

    fn file(&self, account: &str) -> PathBuf {
        self.cluster.dir().join("accounts").join(account)
    }

    fn add_account(&self, name: &str, password: &str) {
        let account = json!({ "password": password }).to_string();
        fs::write(self.file(name), account).expect("an account");
    }

    fn account(&self, name: &str) -> Json {
        let bytes = fs::read(self.file(name)).expect("an account");
        serde_json::from_slice(&bytes).expect("JSON")
    }

    fn count_accounts(&self) -> usize {
        fs::read_dir(self.file("")).expect("a directory").count()
    }

    fn assert_not_logged(&self, secrets: &[&str]) {
        for node in &self.cluster.nodes {
            let log = fs::read_to_string(&node.log).expect("a log");
            assert!(!secrets.iter().any(|secret| log.contains(*secret)));
        }
    }
}

#[tokio::test]
async fn plugin_creates_renews_and_revokes_accounts() {
    let Some(setup) = Setup::new(1).await else {
        return;
    };
    for (name, flags, start, multiplexes) in [
        ("shared", "--env OWN=1", "v_root_shared_", true),
        ("single", "--env OWN=1 --args -single", "v_root_single_", false),
        ("naming", "--env OWN=1 --args -prefix=X", "Xv_root_naming_", true),
    ] {
        setup.connect(name, flags).await;
        let (_, other) = setup.credentials(name).await;
        let (issued, account) = setup.credentials(name).await;
        let username = text(&issued["data"]["username"]);
        assert!(username.starts_with(start), "{username}");
        assert_eq!(account["statements"], json!(["CREATE"]));
        assert_eq!(account["pid"] == other["pid"], multiplexes, "{name}");
        for setting in ["api_token", "ca_cert", "pool"] {
            assert_eq!(account["settings"][setting], setup.settings(name)[setting]);
        }
        let variables = account["env"].to_string();
        assert!(variables.contains("OWN=1") && !variables.contains("OF_THE_NODE"));

        let lease = json!({ "lease_id": issued["lease_id"], "increment": 7200 });
        setup.root().write("sys/leases/renew", lease.clone()).await;
        let renewed = setup.account(username);
        assert_eq!(renewed["statements"], json!(["RENEW"]));
        assert!(renewed["expires"].as_u64() > account["expires"].as_u64().map(|at| at + 6000));
        setup.root().write("sys/leases/revoke", lease).await;
        assert!(!setup.file(username).exists(), "{name}");
        setup.assert_not_logged(&["canary", text(&account["password"])]);
    }
    let shown = setup.root().get("db/config/shared").await.expect(200);
    let details = &shown.body["data"]["connection_details"];
    assert_eq!(details["pool"], setup.settings("shared")["pool"]);
    assert!(!shown.text.contains("canary"), "{}", shown.text);

    setup.role("failing", "shared", "FAIL").await;
    let failed = setup.root().get("db/creds/failing").await.expect(502).text;
    assert!(failed.contains("cannot set [redacted] with"), "{failed}");
    assert!(!failed.contains("canary"), "{failed}");

    // The name is known although the plugin never returns it.
    let before = setup.count_accounts();
    setup.role("crashing", "shared", "CRASH").await;
    let failed = setup.root().get("db/creds/crashing").await.expect(502).text;
    assert!(failed.contains("exited before it answered"), "{failed}");
    eventually("the account to be removed", || async { setup.count_accounts() == before }).await;
    setup.assert_not_logged(&["canary"]);
}

#[tokio::test]
async fn account_that_the_plugin_named_is_removed_if_its_lease_fails() {
    let Some(setup) = Setup::new(1).await else {
        return;
    };
    setup.connect("naming", "--args -prefix=X").await;
    setup.role("slow", "naming", "WAIT").await;
    setup.add_account("hold", "");
    let root = setup.root();
    let withdraw = async {
        eventually("the new account", || async { setup.count_accounts() == 3 }).await;
        root.delete("db/roles/slow").await.expect(204);
        fs::remove_file(setup.file("hold")).unwrap();
    };
    let (refused, ()) = tokio::join!(root.get("db/creds/slow"), withdraw);
    assert!(refused.expect(503).text.contains("role or mount changed"));
    eventually("its removal", || async { setup.count_accounts() == 1 }).await;
}

#[tokio::test]
async fn plugin_rotates_static_and_root_passwords() {
    let Some(setup) = Setup::new(1).await else {
        return;
    };
    setup.connect("files", "").await;
    setup.add_account("app", "first");
    let role = json!({ "db_name": "files", "username": "app", "rotation_period": "1h" });
    setup.root().write("db/static-roles/app", role).await;
    let first = setup.account("app")["password"].clone();
    assert_ne!(first, "first");

    // After a failed rotation the connection has two passwords, of which the second is valid.
    let crash = json!({ "root_rotation_statements": "CRASH" });
    setup.root().write("db/config/files", crash).await;
    let root = setup.root();
    root.post("db/rotate-root/files", json!({})).await.expect(502);
    assert_ne!(setup.account("admin")["password"], ROOT_PASSWORD);
    setup.credentials("files").await;
    let usual = json!({ "root_rotation_statements": [] });
    setup.root().write("db/config/files", usual).await;
    setup.root().write("db/rotate-root/files", json!({})).await;

    setup.root().write("db/rotate-role/app", json!({})).await;
    let current = root.get("db/static-creds/app").await.expect(200).body;
    let password = &current["data"]["password"];
    assert_eq!(*password, setup.account("app")["password"]);
    assert_ne!(*password, first);
    let admin = setup.account("admin");
    setup.assert_not_logged(&["canary", text(password), text(&admin["password"])]);

    // Stored secrets do not follow a setting that may be an address.
    for (body, missing) in [
        (json!({ "directory": "other" }), "api_token"),
        (json!({ "username": "a;server=other" }), "api_token"),
        (json!({ "directory": "other", "api_token": "" }), "password"),
    ] {
        let refused = root.post("db/config/files", body).await.expect(400).text;
        assert!(refused.contains(missing) && refused.contains("given again"));
    }
}

#[tokio::test]
async fn plugin_is_restarted_and_ends_with_a_seal_and_with_the_node() {
    let Some(mut setup) = Setup::new(1).await else {
        return;
    };
    setup.connect("files", "").await;
    let (_, killed) = setup.credentials("files").await;
    let kill = format!("kill -KILL {}", killed["pid"]);
    let sent = Command::new("sh").args(["-c", &kill]).status();
    assert!(sent.is_ok_and(|status| status.success()));
    wait_for_exit(&killed).await;

    let (_, reloaded) = setup.credentials("files").await;
    setup.succeed("reload --plugin files");
    let (_, sealed) = setup.credentials("files").await;
    assert_ne!(reloaded["pid"], sealed["pid"]);
    wait_for_exit(&reloaded).await;

    setup.root().write("sys/seal", json!({})).await;
    wait_for_exit(&sealed).await;
    setup.cluster.unseal(1).await;

    let (_, orphaned) = setup.credentials("files").await;
    setup.cluster.node(1).kill();
    wait_for_exit(&orphaned).await;
}

#[tokio::test]
async fn plugin_runs_only_with_its_checksum_and_in_the_root_namespace() {
    let Some(setup) = Setup::new(3).await else {
        return;
    };
    let dir = setup.cluster.dir();
    fs::remove_file(dir.join("plugins2/files")).unwrap();
    let mut changed = fs::read(dir.join("files")).unwrap();
    changed.push(0);
    fs::write(dir.join("plugins3/files"), changed).unwrap();
    setup.register("files", "--version 1.10.0");
    setup.connect("files", "--args -version=v1.9.0").await;
    setup.credentials("files").await;
    let verify = |id: usize| {
        let root = setup.cluster.root(id);
        async move { root.post("db/config/files", json!({})).await }
    };
    for (id, why) in [(2, "every node needs"), (3, "checksums did not match")] {
        let error = verify(id).await.expect(400).text;
        let node = format!("node {id} cannot start the plugin files");
        assert!(error.contains(&node) && error.contains(why), "{error}");
    }
    fs::copy(dir.join("files"), dir.join("plugins3/files")).unwrap();
    verify(3).await.expect(204);

    let shown = setup.root().get("db/config/files").await.expect(200).body;
    assert_eq!(shown["data"]["plugin_version"], "v1.10.0");
    let listed = setup.succeed("list database");
    assert!(listed.contains("v1.9.0") && listed.contains("v1.10.0"));
    let info = setup.succeed("info database files --version v1.9.0 --field sha256");
    assert_eq!(info.trim(), setup.sha256);

    setup.root().write("sys/namespaces/team", json!({})).await;
    let tenant = setup.root().with_header("X-Vault-Namespace", "team");
    let mount = json!({ "type": "database" });
    tenant.post("sys/mounts/db", mount).await.expect(204);
    let refused = tenant.post("db/config/a", setup.settings("files")).await;
    assert!(refused.expect(400).text.contains("root namespace"));
    let catalog = tenant.get("sys/plugins/catalog").await.expect(200);
    assert!(!catalog.text.contains(&setup.sha256));

    assert!(!setup.command("deregister database files").status.success());
    setup.succeed("deregister database files --version v1.10.0");
    let gone = setup.root().get("db/creds/files").await.expect(502).text;
    assert!(gone.contains("plugin not found in the catalog"), "{gone}");
}

#[tokio::test]
async fn plugin_reads_other_files_only_while_the_sandbox_is_off() {
    let Some(setup) = Setup::new(1).await else {
        return;
    };
    setup.register("files", "");
    let (root, outside) = (setup.root(), setup.cluster.dir().join("outside"));
    fs::create_dir(&outside).unwrap();
    fs::copy(setup.file("admin"), outside.join("admin")).unwrap();
    let mut settings = setup.settings("files");
    settings["directory"] = json!(outside);
    for (is_on, status) in [(None, 400), (Some(false), 204), (Some(true), 400)] {
        root.write("sys/cluster/settings", json!({ "sandbox_database_plugins": is_on })).await;
        let answer = root.post("db/config/files", settings.clone()).await.expect(status);
        assert_eq!(answer.text.contains("permission denied"), status == 400, "{}", answer.text);
    }
}
