//! The steps of `docs/operations/invitations.md` that use the API, in a browser and in the guide's order.

use crate::members::{Keys, Machine, await_voters};
use holdfast_tests::{Browser, CHROMEDRIVER, Http, are_installed, eventually, until};
use serde_json::{Value as Json, json};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) const ADMIN: &str = r#"path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "subscribe", "sudo"] }"#;
const METRICS: &str = r#"path "sys/metrics" { capabilities = ["read"] }"#;
const WAIT: Duration = Duration::from_secs(30);

/// Clicks on the page's download button, and waits for the file.
pub(crate) async fn download(browser: &Browser, directory: &Path) -> PathBuf {
    save(browser, "[data-do=download] [data-submit]", directory).await
}

/// The same for any button or link. The directory must be empty.
pub(crate) async fn save(browser: &Browser, button: &str, directory: &Path) -> PathBuf {
    std::fs::create_dir_all(directory).expect("a directory");
    browser.download_to(directory).await;
    browser.tap(button).await;
    until("the download", WAIT, || async {
        let entries = std::fs::read_dir(directory).expect("the directory");
        let mut files = entries.flatten().map(|entry| entry.path());
        // Chromium renames the file when it is complete.
        let is_complete = |file: &PathBuf| {
            file.extension().is_some_and(|end| {
                matches!(end.to_str(), Some("pem" | "snap" | "txt" | "asc" | "age"))
            })
        };
        files.find(is_complete).ok_or("no file yet")
    })
    .await
}

/// Key holders enter their shares, once this many nodes are known to be sealed.
pub(crate) async fn unseal(
    browser: &Browser,
    api: &str,
    http: &Http,
    sealed: usize,
    shares: &[String],
) {
    until("the sealed nodes", WAIT, || async {
        let state = http.get("sys/ceremonies").await;
        let nodes = state.body["pending"][0]["sealed_nodes"].as_array().map(Vec::len);
        (nodes == Some(sealed)).then_some(()).ok_or(state.text)
    })
    .await;
    for share in shares {
        browser.open(&format!("{api}/ui/key-holders")).await;
        browser.fill(".ceremony [name=key]", share).await;
        browser.follow("button[value=unseal]").await;
    }
    eventually("all nodes to be unsealed", || async {
        let state = http.get("sys/ceremonies").await.body;
        state["sealed"] == false && state["pending"] == json!([])
    })
    .await;
}

struct Guide {
    browser: Browser,
    api: String,
    /// Only checks what the browser did.
    http: Http,
}

impl Guide {
    async fn open(&self, page: &str) {
        self.browser.open(&format!("{}/ui/{page}", self.api)).await;
    }

    async fn data(&self, path: &str) -> Json {
        self.http.data(path).await
    }

    /// Returns two shares and the root token.
    async fn initialize(&self) -> (Vec<String>, String) {
        let browser = &self.browser;
        self.open("").await;
        browser.wait_for("h2", "This cluster is new").await;
        browser.screenshot("key-holders-new").await;
        browser.submit("init", &[("shares", "2"), ("threshold", "3")]).await;
        browser.wait_for(".notice", "secret_threshold").await;
        assert_eq!(browser.text("[name=shares]").await, "2");
        browser.submit("init", &[("shares", "3"), ("threshold", "2")]).await;
        browser.screenshot("key-holders-initialized").await;
        let shares = vec![browser.text("#made-1").await, browser.text("#made-3").await];
        let root = browser.text("#made-4").await;
        unseal(browser, &self.api, &self.http, 1, &shares).await;
        eventually("the cluster CA", || async {
            self.http.get("sys/cluster/authority").await.status == 200
        })
        .await;
        (shares, root)
    }

    async fn join(&self, machine: &mut Machine) {
        self.open("admin/members").await;
        self.browser.submit("invite", &[]).await;
        self.browser.screenshot("members-invitation").await;
        let command = self.browser.text("[data-fact='Command'] code").await;
        let flags = command.split(' ').skip_while(|word| *word != "--join");
        machine.start(&flags.map(str::to_owned).collect::<Vec<_>>());
        machine.await_log("joined").await;
    }

    async fn enable_kv_and_audit(&self) {
        let browser = &self.browser;
        self.open("admin/engines?new&type=kv-v2").await;
        browser.submit("enable", &[("path", "secret")]).await;
        assert_eq!(self.data("sys/mounts").await["secret/"]["options"]["version"], "2");
        self.open("admin/audit").await;
        browser.screenshot("audit-devices-empty").await;
        browser.submit("enable", &[("options", "/nowhere/audit.log")]).await;
        assert!(browser.has("[data-field=options] .problem").await);
        browser.submit("enable", &[("options", "audit.log")]).await;
        browser.screenshot("audit-devices").await;
        let devices = self.data("sys/audit").await;
        assert_eq!(devices["file/"]["options"]["file_path"], "audit.log");
    }

    async fn write_policy(&self, name: &str, text: &str) {
        self.open("admin/policies/new").await;
        self.browser.submit("policy", &[("name", name), ("policy", text)]).await;
        self.browser.follow("button[value=save]").await;
        assert_eq!(self.data(&format!("sys/policies/acl/{name}")).await["policy"], text);
    }

    async fn replace_root_token(&mut self, root: &str) {
        let browser = &self.browser;
        self.write_policy("admin", ADMIN).await;
        self.open("admin/auth?new&type=userpass").await;
        browser.submit("enable", &[]).await;
        self.open("admin/people").await;
        let anna = [("name", "anna"), ("password", "canary-anna"), ("token_policies", "admin")];
        browser.submit("create", &anna).await;
        browser.follow("[action='/ui/sign-out'] button").await;
        self.open("sign-in?method=userpass").await;
        browser.fill("[name=username]", "anna").await;
        browser.fill("[name=password]", "canary-anna").await;
        browser.follow("button.primary").await;
        browser.wait_for(".who", "anna").await;
        self.open("admin/checklist").await;
        browser.wait_for("main", "A root token is left over").await;
        browser.screenshot("checklist-findings").await;
        self.open("admin/tokens").await;
        browser.submit("find", &[("token", root)]).await;
        let name = browser.text("h1").await;
        browser.submit("revoke", &[("confirm", name.as_str())]).await;
        self.http.get("auth/token/lookup-self").await.expect(403);
        let login = json!({ "password": "canary-anna" });
        let login = self.http.post("auth/userpass/login/anna", login).await.expect(200).body;
        let token = login["auth"]["client_token"].as_str().expect("a token");
        self.http = self.http.with_token(token);
    }

    async fn work_through_checklist(&self) {
        let browser = &self.browser;
        self.open("admin/snapshots").await;
        browser.screenshot("snapshots-empty").await;
        browser.submit("schedule", &[("name", "hourly"), ("storage_type", "local")]).await;
        eventually("the first snapshot", || async {
            let status = self.data("sys/storage/raft/snapshot-auto/status/hourly").await;
            status["last_snapshot_time"].is_string()
        })
        .await;
        self.open("admin/snapshots").await;
        browser.wait_for("[data-row=hourly] .tag", "saved").await;
        browser.screenshot("snapshots").await;

        self.write_policy("metrics", METRICS).await;
        self.open("admin/tokens/new").await;
        let token = [
            ("policies", "metrics"),
            ("no_default_policy", "true"),
            ("no_parent", "true"),
            ("period", "768h"),
        ];
        browser.submit("create", &token).await;
        let prometheus = self.http.with_token(&browser.text("[data-fact='Token'] code").await);
        prometheus.get("sys/metrics?format=prometheus").await.expect(200);

        self.open("admin/seal").await;
        browser.submit("rotate", &[]).await;
        browser.screenshot("seal").await;
        assert_eq!(self.data("sys/key-status").await["term"], 2);

        self.open("admin/checklist").await;
        browser.screenshot("checklist").await;
        let passed = browser.text("[data-fact='Passed'] dd").await;
        for check in ["voters", "key shares", "root tokens"] {
            assert!(passed.contains(check), "{check}: {passed}");
        }
        // Only the other nodes know this about themselves.
        for check in ["certificates", "audit"] {
            assert!(!passed.contains(check), "{check}: {passed}");
        }
        let page = browser.text("main").await;
        assert!(!page.contains("audit device"), "{page}");
        browser.wait_for("main", "only on the nodes' own disks").await;
    }

    /// Waits until the API shows a field of a node with this value. All fields of a removed node are null.
    async fn await_member(&self, id: u64, field: &str, value: Json) {
        until(field, WAIT, || async {
            let status = self.http.get("sys/ha-status").await;
            let nodes = status.body["data"]["nodes"].as_array().cloned().unwrap_or_default();
            let node = nodes.into_iter().find(|node| node["node_id"] == id);
            let is_so = status.status == 200 && node.unwrap_or_default()[field] == value;
            is_so.then_some(()).ok_or(status.text)
        })
        .await;
    }

    async fn change_members(&self) {
        let browser = &self.browser;
        self.open("admin/members").await;
        browser.screenshot("members").await;
        let is_leader = browser.text("[data-row='Node 2']").await.contains("leader");
        let next = if is_leader { 1 } else { 2 };
        self.open(&format!("admin/members?node={next}")).await;
        browser.screenshot("members-node").await;
        browser.submit("lead", &[]).await;
        self.await_member(next, "active_node", json!(true)).await;
        for (form, is_voter) in [("demote", false), ("promote", true)] {
            self.open("admin/members?node=3").await;
            browser.submit(form, &[]).await;
            self.await_member(3, "voter", json!(is_voter)).await;
        }
        self.open("admin/members?node=3").await;
        browser.submit("remove", &[("confirm", "node-2")]).await;
        assert!(browser.has("[data-do=remove] [data-field=confirm] .problem").await);
        self.await_member(3, "voter", json!(true)).await;
        browser.submit("replace", &[("confirm", "node-3")]).await;
        browser.wait_for("main", "Autopilot removes node 3").await;
        self.open("admin/members?node=3").await;
        browser.submit("remove", &[("confirm", "node-3")]).await;
        self.await_member(3, "voter", Json::Null).await;
    }
}

#[tokio::test]
async fn production_guide_needs_no_terminal() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let parent = tempfile::tempdir().expect("a directory");
    let [mut one, mut two, mut three] =
        ["one", "two", "three"].map(|name| Machine::new(&parent, name));
    one.start(&[]);
    one.await_log("started").await;
    let mut guide = Guide {
        browser: Browser::start().await,
        api: format!("https://{}", one.address),
        http: one.http(),
    };
    eventually("a leader", || async {
        let leader = guide.http.try_send("GET", "sys/leader", None).await;
        leader.is_ok_and(|leader| leader.body["leader_id"] == 1)
    })
    .await;
    let (shares, root) = Box::pin(guide.initialize()).await;
    guide.http = guide.http.with_token(&root);
    guide.browser.sign_in(&guide.api, &root, "").await;

    guide.join(&mut two).await;
    guide.join(&mut three).await;
    let keys = Keys { share: String::new(), root: root.clone() };
    await_voters(&one, &keys, &[&two, &three]).await;
    unseal(&guide.browser, &guide.api, &one.http(), 2, &shares).await;
    Box::pin(guide.enable_kv_and_audit()).await;
    Box::pin(guide.replace_root_token(&root)).await;

    guide.open("admin/members").await;
    let ca = download(&guide.browser, &parent.path().join("downloads")).await;
    let ca = std::fs::read_to_string(ca).expect("the CA");
    let client = Http::trusting(&format!("https://{}", three.address), Some(&ca));
    client.get("sys/seal-status").await.expect(200);

    Box::pin(guide.work_through_checklist()).await;
    Box::pin(guide.change_members()).await;
}
