//! A cluster that grows from one machine by invitations, without prepared files. Certificates renew while it runs.

use crate::cert::new_ca;
use holdfast_tests::{Http, Process, binary, eventually, files_containing, free_port, until};
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{OpenOptions, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// One machine: a data directory and an address.
pub(crate) struct Machine {
    pub(crate) dir: PathBuf,
    pub(crate) address: String,
    pub(crate) variables: Vec<(&'static str, String)>,
    /// The variables that replace its clock.
    pub(crate) clock: Vec<(OsString, OsString)>,
    pub(crate) binary: PathBuf,
    process: Option<Process>,
}

impl Machine {
    pub(crate) fn new(parent: &TempDir, name: &str) -> Self {
        let port = free_port();
        Self {
            dir: parent.path().join(name),
            address: format!("127.0.0.1:{port}"),
            variables: Vec::new(),
            clock: Vec::new(),
            binary: binary(),
            process: None,
        }
    }

    pub(crate) fn command(&self, args: &[String]) -> Command {
        let mut command = Command::new(&self.binary);
        command
            .args(["server", "--die-with-parent", "--address", &self.address, "--data-dir"])
            .arg(&self.dir)
            .envs(self.variables.clone())
            .envs(self.clock.clone())
            .args(args);
        command
    }

    pub(crate) fn start(&mut self, args: &[String]) {
        let log = self.dir.with_added_extension("log");
        let log = OpenOptions::new().create(true).append(true).open(log);
        let child = self.command(args).stdin(Stdio::null()).stderr(log.unwrap()).spawn();
        self.process = Some(Process(child.unwrap()));
    }

    /// Starts it as the first node of a new cluster, which is then initialized and unsealed.
    pub(crate) async fn found_cluster(&mut self) -> Keys {
        self.start(&[]);
        initialize(self).await
    }

    /// Starts it with an invitation from the only node, and waits until both have a vote.
    pub(crate) async fn join(&mut self, first: &Self, keys: &Keys) {
        self.start(&invite(first, keys, &["cluster", "invite"]));
        await_voters(first, keys, &[self]).await;
    }

    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    pub(crate) async fn stop(&mut self) {
        self.signal("TERM");
        assert_eq!(self.process.take().unwrap().exit_code().await, Some(0));
    }

    pub(crate) fn signal(&self, name: &str) {
        self.process.as_ref().unwrap().signal(name);
    }

    /// Replaces a text in the configuration.
    pub(crate) fn configure(&self, old: &str, new: &str) {
        let file = self.dir.join("holdfast.toml");
        let config = std::fs::read_to_string(&file).unwrap();
        assert!(config.contains(old), "{config}");
        std::fs::write(&file, config.replace(old, new)).unwrap();
    }

    /// Waits until the log contains a text. Returns its line.
    pub(crate) async fn await_log(&self, text: &str) -> String {
        until(text, Duration::from_secs(20), || async {
            let log = self.log();
            let line = log.lines().find(|line| line.contains(text));
            line.map(str::to_owned).ok_or_else(|| log.clone())
        })
        .await
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.with_added_extension("log")).unwrap_or_default()
    }

    pub(crate) fn http(&self) -> Http {
        let ca = std::fs::read_to_string(self.dir.join("ca.pem")).unwrap();
        Http::trusting(&format!("https://{}", self.address), Some(&ca))
    }

    pub(crate) async fn unseal(&self, share: &str) {
        until("the node to be unsealed", Duration::from_secs(20), || async {
            if !self.dir.join("ca.pem").exists() {
                return Err(self.log());
            }
            let body = Some(json!({ "key": share }));
            match self.http().try_send("PUT", "sys/unseal", body).await {
                Ok(answer) if answer.body["sealed"] == json!(false) => Ok(()),
                _ => Err(self.log()),
            }
        })
        .await;
    }
}

/// Share and root token of a cluster.
pub(crate) struct Keys {
    pub(crate) share: String,
    pub(crate) root: String,
}

pub(crate) async fn initialize(first: &Machine) -> Keys {
    let made = until("the cluster to be initialised", Duration::from_secs(20), || async {
        if !first.dir.join("ca.pem").exists() {
            return Err(first.log());
        }
        let body = json!({ "secret_shares": 1, "secret_threshold": 1 });
        match first.http().try_send("PUT", "sys/init", Some(body)).await {
            Ok(answer) if answer.status == 200 => Ok(answer.body),
            _ => Err(first.log()),
        }
    })
    .await;
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let keys = Keys { share: text(&made["keys"][0]), root: text(&made["root_token"]) };
    first.unseal(&keys.share).await;
    let ca_key = first.dir.join("ca.key");
    eventually("the authority's key to leave the disk", async || !ca_key.exists()).await;
    keys
}

/// Runs a client command against a machine.
pub(crate) fn holdfast(machine: &Machine, keys: &Keys, args: &[&str]) -> Output {
    Command::new(binary())
        .args(args)
        .env("HOLDFAST_ADDR", format!("https://{}", machine.address))
        .env("HOLDFAST_CACERT", machine.dir.join("ca.pem"))
        .env("HOLDFAST_TOKEN", &keys.root)
        .output()
        .unwrap()
}

/// Runs a command that prints an invitation. Returns the flags for the new machine.
pub(crate) fn invite(machine: &Machine, keys: &Keys, args: &[&str]) -> Vec<String> {
    let output = holdfast(machine, keys, &[args, &["--json"]].concat());
    let errors = String::from_utf8_lossy(&output.stderr);
    let made: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{errors}"));
    let text = |name: &str| made[name].as_str().unwrap().to_owned();
    ["--join".to_owned(), text("join"), "--token".to_owned(), text("token")].into()
}

/// Waits until exactly these machines, and the first one, are members with a vote.
pub(crate) async fn await_voters(via: &Machine, keys: &Keys, machines: &[&Machine]) {
    let http = via.http().with_token(&keys.root);
    until("all members to have a vote", Duration::from_secs(40), || async {
        let answer = http.get("sys/storage/raft/configuration").await;
        let servers =
            answer.body["data"]["config"]["servers"].as_array().cloned().unwrap_or_default();
        let found = servers.iter().map(|server| {
            let id = server["node_id"].as_str().unwrap().to_owned();
            (id, server["voter"].as_bool().unwrap())
        });
        let ready = machines.iter().all(|machine| machine.dir.join("holdfast.toml").exists());
        let wanted = || machines.iter().map(|machine| (node_id(machine), true));
        let first = std::iter::once(("1".to_owned(), true));
        if ready && found.collect::<BTreeMap<_, _>>() == wanted().chain(first).collect() {
            Ok(())
        } else {
            Err(answer.text)
        }
    })
    .await;
}

pub(crate) async fn await_write(machine: &Machine, keys: &Keys) {
    let http = machine.http().with_token(&keys.root);
    eventually("a write", async || {
        let body = Some(json!({ "b": 1 }));
        let answer = http.try_send("POST", "cubbyhole/a", body).await;
        answer.is_ok_and(|answer| answer.status == 204)
    })
    .await;
}

/// The node id in a machine's configuration.
fn node_id(machine: &Machine) -> String {
    let config = std::fs::read_to_string(machine.dir.join("holdfast.toml")).unwrap();
    let line = config.lines().find(|line| line.starts_with("id = "));
    line.unwrap()["id = ".len()..].to_owned()
}

/// Starts a machine and kills it when it has begun to join. The next start with the same flags goes on.
async fn join_with_a_crash(machine: &mut Machine, flags: &[String]) {
    machine.start(flags);
    let began = machine.dir.join("joining.json");
    eventually("the machine to begin joining", async || began.exists()).await;
    machine.kill();
    machine.start(flags);
}

#[tokio::test]
async fn cluster_grows_from_one_machine() {
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two, mut three, mut four] =
        ["one", "two", "three", "four"].map(|name| Machine::new(&parent, name));
    one.start(&[]);
    let key_file = one.dir.join("ca.key");
    let key = until("the authority's key", Duration::from_secs(20), || async {
        std::fs::read_to_string(&key_file)
    })
    .await;
    let keys = initialize(&one).await;
    let secret = key.lines().nth(1).unwrap();
    let holders = files_containing(&one.dir, secret.as_bytes());
    assert!(holders.is_empty(), "the key is still on the disk");

    let used = invite(&one, &keys, &["cluster", "invite"]);
    join_with_a_crash(&mut two, &used).await;
    three.start(&invite(&one, &keys, &["operator", "members", "add"]));
    await_voters(&one, &keys, &[&two, &three]).await;
    two.unseal(&keys.share).await;

    // A used invitation and an invented one get the same answer.
    let invented = format!("{}AAAAAAAA{}", &used[3][..30], &used[3][38..]);
    let refused = [&used[3], &invented].map(|token| {
        let flags = [used[0].clone(), used[1].clone(), used[2].clone(), token.clone()];
        let output = four.command(&flags).output().unwrap();
        String::from_utf8(output.stderr).unwrap()
    });
    assert_eq!(refused[0], refused[1]);
    assert!(refused[0].contains("invitation is not valid"), "{}", refused[0]);

    // A broken node is replaced from outside, on the same address.
    let broken = node_id(&three);
    three.kill();
    four.address.clone_from(&three.address);
    four.start(&invite(&one, &keys, &["operator", "members", "replace", &broken]));
    await_voters(&two, &keys, &[&one, &two, &four]).await;
    assert_ne!(node_id(&four), broken, "ids are not reused");

    // The rest can lose the first machine.
    one.kill();
    await_write(&two, &keys).await;
}

#[tokio::test]
async fn replacement_of_a_permanent_non_voter_gets_no_vote() {
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two, mut three] =
        ["one", "two", "three"].map(|name| Machine::new(&parent, name));
    let keys = one.found_cluster().await;
    let http = one.http().with_token(&keys.root);
    let members = || async {
        let answer = http.get("sys/storage/raft/configuration").await;
        let servers = answer.body["data"]["config"]["servers"].as_array().cloned();
        let role = |server: &Value| json!([server["node_id"], server["voter"]]);
        servers.iter().flatten().map(role).collect::<Value>()
    };
    two.start(&invite(&one, &keys, &["cluster", "invite", "--standby"]));
    two.await_log("joined; next").await;
    assert_eq!(members().await, json!([["1", true], ["2", false]]));

    two.kill();
    three.start(&invite(&one, &keys, &["operator", "members", "replace", "2"]));
    // Autopilot promotes a replacement before it removes the old node.
    until("the removal", Duration::from_secs(40), || async {
        let members = members().await;
        (members[1][0] == "3").then_some(()).ok_or(members)
    })
    .await;
    assert_eq!(members().await, json!([["1", true], ["3", false]]));
}

#[tokio::test]
async fn certificates_are_renewed_while_nodes_run() {
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    let keys = one.found_cluster().await;
    two.join(&one, &keys).await;
    for machine in [&mut one, &mut two] {
        machine.kill();
        machine.configure("\"800d\"", "\"12s\"");
        machine.start(&[]);
    }
    for machine in [&one, &two] {
        machine.unseal(&keys.share).await;
    }
    let certificate = || std::fs::read(one.dir.join("node.pem")).unwrap();
    let mut seen = vec![certificate()];
    until("three renewals", Duration::from_secs(40), || {
        let now = certificate();
        if seen.last() != Some(&now) {
            seen.push(now);
        }
        let count = seen.len();
        async move { if count > 3 { Ok(()) } else { Err(count) } }
    })
    .await;
    // The first short certificates have expired. The nodes lose each other and must connect again.
    let http = one.http().with_token(&keys.root);
    two.signal("STOP");
    until("the connection to end", Duration::from_secs(20), || async {
        let answer = http.get("sys/ha-status").await;
        let silent_ms = answer.body["nodes"][1]["last_contact_ms"].as_u64();
        if silent_ms > Some(3_500) { Ok(()) } else { Err(answer.text) }
    })
    .await;
    two.signal("CONT");
    // Writes need both nodes.
    for machine in [&one, &two] {
        await_write(machine, &keys).await;
    }
}

/// What a thief copies: certificate, key and configuration. The copy runs at another address.
fn copy_of(machine: &Machine, parent: &TempDir) -> Machine {
    let copy = Machine::new(parent, "copy");
    std::fs::create_dir(&copy.dir).unwrap();
    let ports = |machine: &Machine| {
        let port: u16 = machine.address.rsplit_once(':').unwrap().1.parse().unwrap();
        [port, port + 1].map(|port| format!("127.0.0.1:{port}"))
    };
    for name in ["holdfast.toml", "members.toml", "ca.pem", "node.pem"] {
        let mut text = std::fs::read_to_string(machine.dir.join(name)).unwrap();
        for (own, other) in ports(machine).iter().zip(ports(&copy)) {
            text = text.replace(own, &other);
        }
        let file = copy.dir.join(name);
        std::fs::write(&file, text).unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    }
    copy
}

#[tokio::test]
async fn copied_certificate_is_refused_while_the_node_runs() {
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two, mut three] =
        ["one", "two", "three"].map(|name| Machine::new(&parent, name));
    let keys = one.found_cluster().await;
    two.join(&one, &keys).await;
    let mut copy = copy_of(&two, &parent);
    copy.start(&[]);
    let http = one.http().with_token(&keys.root);
    until("the copy to be reported", Duration::from_secs(20), || async {
        let health = http.get("sys/health").await.text;
        let is_reported = health.contains("second process uses the certificate of node 2");
        if is_reported { Ok(()) } else { Err(health) }
    })
    .await;
    let members = http.get("sys/ha-status").await;
    let address = members.body["nodes"][1]["api_address"].as_str().unwrap();
    assert_eq!(address, format!("https://{}", two.address));
    await_write(&one, &keys).await;

    // A machine that the leader cannot reach stops when its invitation has ended.
    let port = three.address.rsplit_once(':').unwrap().1.to_owned();
    three.address = format!("nowhere.invalid:{port}");
    three.start(&invite(&one, &keys, &["cluster", "invite"]));
    let (config, joining) = (three.dir.join("holdfast.toml"), three.dir.join("joining.json"));
    eventually("the machine to have an identity", async || config.exists()).await;
    three.kill();
    let mut text: Value = serde_json::from_slice(&std::fs::read(&joining).unwrap()).unwrap();
    let token = text["token"].as_str().unwrap().to_owned();
    text["token"] = json!(format!("{}AAAAAAAA{}", &token[..30], &token[38..]));
    std::fs::write(&joining, text.to_string()).unwrap();
    three.start(&[]);
    until("the machine to stop", Duration::from_secs(20), || {
        let ended = three.process.as_mut().unwrap().ended();
        let log = three.log();
        async move { ended.ok_or(log) }
    })
    .await;
    assert!(three.log().contains("Run `holdfast cluster invite`"));
}

#[tokio::test]
async fn joined_and_removed_node_says_what_is_next() {
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    let keys = one.found_cluster().await;
    two.join(&one, &keys).await;
    eventually("the next step", || {
        let is_named = two.log().contains("joined; next: `holdfast operator unseal`");
        async move { is_named }
    })
    .await;
    // A healthy join leaves no warnings.
    for log in [one.log(), two.log()] {
        assert!(!log.contains("refused"), "{log}");
    }
    let id = node_id(&two);
    let removed = holdfast(&one, &keys, &["operator", "members", "remove", &id]);
    assert!(removed.status.success(), "{removed:?}");
    two.kill();
    two.start(&[]);
    let remedy = format!("empty {} and join", two.dir.display());
    let expected = [remedy.as_str(), "\"removed_from_cluster\":true"];
    until("the node to say so", Duration::from_secs(40), || async {
        match two.http().try_send("GET", "sys/health", None).await {
            Ok(health) if expected.iter().all(|text| health.text.contains(text)) => Ok(()),
            health => Err(health.map(|health| health.text)),
        }
    })
    .await;
    let status = holdfast(&two, &keys, &["status"]);
    let shown = String::from_utf8_lossy(&status.stdout);
    assert!(shown.contains(&remedy), "{status:?}");
    let unseal = holdfast(&two, &keys, &["operator", "unseal", "share"]);
    let refused = String::from_utf8_lossy(&unseal.stderr);
    assert!(refused.contains(&remedy), "{unseal:?}");
    let read = holdfast(&two, &keys, &["read", "cubbyhole/a"]);
    let refused = String::from_utf8_lossy(&read.stderr);
    assert!(refused.contains(&remedy) && !refused.contains("seal"), "{read:?}");
    two.await_log("this node was removed from the cluster").await;

    // It remembers, although no member is left to refuse it.
    one.kill();
    two.kill();
    two.start(&[]);
    let health = until("the node to answer", Duration::from_secs(20), || async {
        two.http().try_send("GET", "sys/health", None).await
    })
    .await;
    assert_eq!(health.body["removed_from_cluster"], true);
    assert_eq!(health.body["role"], "removed");
}

#[tokio::test]
async fn new_node_inherits_changed_settings_and_check_reports_a_difference() {
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    let (lan, wan) =
        ("timing = \"lan\"", "timing = \"wan\"\nhome_region = \"north\"\nread_leases = true");
    let keys = one.found_cluster().await;
    one.kill();
    one.configure(lan, wan);
    one.start(&[]);
    one.unseal(&keys.share).await;
    two.join(&one, &keys).await;
    two.unseal(&keys.share).await;
    let report = || {
        let output = holdfast(&one, &keys, &["operator", "check", "--json"]);
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    let passed = report()["passed"].to_string();
    assert!(passed.contains("cluster settings"), "{passed}");

    two.kill();
    two.configure(wan, lan);
    two.start(&[]);
    two.unseal(&keys.share).await;
    await_write(&two, &keys).await;
    let findings = report()["findings"].to_string();
    for key in ["cluster.timing", "cluster.home_region", "cluster.read_leases"] {
        assert!(findings.contains(key), "{findings}");
    }
}

/// Gives a directory with all its files to a user.
fn give(dir: &Path, user: &str) {
    let done = Command::new("chown").args(["-R", user]).arg(dir).status();
    assert!(done.unwrap().success());
}

#[tokio::test]
async fn root_does_not_touch_node_of_another_user() {
    if std::fs::metadata("/proc/self").unwrap().uid() != 0 {
        return holdfast_tests::unsupported("only root can give files to another user");
    }
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    let keys = one.found_cluster().await;
    let refused = |machine: &Machine, flags: &[String]| {
        let output = machine.command(flags).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(text.contains("with `sudo -u nobody`"), "{text}");
    };
    let invitation = invite(&one, &keys, &["cluster", "invite"]);
    std::fs::create_dir(&two.dir).unwrap();
    give(&two.dir, "nobody");
    refused(&two, &invitation);
    // The invitation was not used.
    give(&two.dir, "root");
    two.start(&invitation);
    await_voters(&one, &keys, &[&two]).await;

    two.kill();
    give(&two.dir, "nobody");
    let owner = || std::fs::metadata(two.dir.join("members.toml")).unwrap().uid();
    let before = owner();
    refused(&two, &["--region".to_owned(), "north".to_owned()]);
    assert_eq!(owner(), before);
}

#[tokio::test]
async fn later_start_changes_region_and_refuses_other_address() {
    let parent = tempfile::tempdir().unwrap();
    let mut node = Machine::new(&parent, "node");
    let keys = node.found_cluster().await;
    node.kill();
    let own = std::mem::replace(&mut node.address, "127.0.0.1:9".to_owned());
    let refused = node.command(&[]).output().unwrap();
    let refused = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.contains("members replace 1"), "{refused}");
    node.address = own;
    node.start(&["--region".to_owned(), "north".to_owned()]);
    node.unseal(&keys.share).await;
    let members = node.http().with_token(&keys.root).get("sys/ha-status").await;
    assert_eq!(members.body["nodes"][0]["region"], json!("north"));
}

#[tokio::test]
async fn machine_joins_through_node_with_own_certificate() {
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    let keys = one.found_cluster().await;
    let invitation = invite(&one, &keys, &["cluster", "invite"]);
    one.kill();

    let company = new_ca();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    let certificate = params.signed_by(&key, &company).unwrap();
    std::fs::write(one.dir.join("api.pem"), certificate.pem() + &key.serialize_pem()).unwrap();
    let authority = parent.path().join("company.pem");
    std::fs::write(&authority, company.pem()).unwrap();
    let file = one.dir.join("holdfast.toml");
    let config = std::fs::read_to_string(&file).unwrap();
    let (before, api) = config.split_once("[api.tls]").unwrap();
    let api = api.replace("node.pem", "api.pem");
    std::fs::write(&file, format!("{before}[api.tls]{api}")).unwrap();
    one.start(&[]);
    let http = Http::trusting(&format!("https://{}", one.address), Some(&company.pem()));
    eventually("the node to be unsealed", || async {
        let body = Some(json!({ "key": keys.share }));
        let answer = http.try_send("PUT", "sys/unseal", body).await;
        answer.is_ok_and(|answer| answer.body["sealed"] == json!(false))
    })
    .await;

    let refused = two.command(&invitation).output().unwrap();
    let refused = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.contains("--ca-cert"), "{refused}");
    let trusting = ["--ca-cert", authority.to_str().unwrap()].map(str::to_owned);
    two.start(&[&invitation[..], &trusting].concat());
    let root = http.with_token(&keys.root);
    until("the machine to vote", Duration::from_secs(40), || async {
        let servers = root.get("sys/storage/raft/configuration").await.text;
        if servers.matches(r#""voter":true"#).count() == 2 {
            Ok(())
        } else {
            Err((servers, two.log()))
        }
    })
    .await;
    // Other nodes still need a certificate of the cluster's own authority.
    let own = std::fs::read(two.dir.join("ca.pem")).unwrap();
    assert_ne!(own, company.pem().into_bytes());
}

/// Pods of a StatefulSet all start with the same flags, and get their invitations later.
#[tokio::test]
async fn nodes_with_the_same_flags_form_a_cluster() {
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    let file = |machine: &Machine| machine.dir.with_added_extension("token");
    let flags = |machine: &Machine| {
        let join = format!("{},{}", one.address, two.address);
        let file = file(machine).to_str().unwrap().to_owned();
        ["--join".to_owned(), join, "--token-file".to_owned(), file]
    };
    let (flags_one, flags_two) = (flags(&one), flags(&two));
    two.start(&flags_two);
    one.start(&flags_one);
    let keys = initialize(&one).await;
    assert!(two.log().contains("Waiting for an invitation"), "{}", two.log());
    let invitation = invite(&one, &keys, &["cluster", "invite"]);
    std::fs::write(file(&two), &invitation[3]).unwrap();
    await_voters(&one, &keys, &[&two]).await;

    // Restarts change nothing, although the invitation was used.
    for (machine, flags) in [(&mut one, &flags_one), (&mut two, &flags_two)] {
        machine.kill();
        machine.start(flags);
    }
    for machine in [&one, &two] {
        machine.unseal(&keys.share).await;
    }
    await_write(&two, &keys).await;

    // A first node without its disk creates no second cluster.
    one.kill();
    std::fs::remove_dir_all(&one.dir).unwrap();
    one.start(&flags_one);
    eventually("the first node to wait", async || one.log().contains("Waiting for an invitation"))
        .await;
    assert!(!one.dir.join("holdfast.toml").exists());
}

#[tokio::test]
async fn node_waits_until_its_file_has_a_valid_invitation() {
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    let keys = one.found_cluster().await;
    let token = invite(&one, &keys, &["cluster", "invite"]).remove(3);
    let file = two.dir.with_added_extension("token");
    std::fs::write(&file, "none").unwrap();
    let join = format!("{},{}", two.address, one.address);
    let flags = ["--join", &join, "--token-file", file.to_str().unwrap()];
    two.start(&flags.map(str::to_owned));
    two.await_log("contains no invitation").await;
    let invented = format!("{}AAAAAAAA{}", &token[..30], &token[38..]);
    std::fs::write(&file, invented).unwrap();
    two.await_log("contains a used or expired invitation").await;
    std::fs::write(&file, token).unwrap();
    await_voters(&one, &keys, &[&two]).await;
}

#[tokio::test]
async fn waiting_service_leaves_a_join_by_hand_alone() {
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut service, mut by_hand] =
        ["one", "two", "two"].map(|name| Machine::new(&parent, name));
    by_hand.address.clone_from(&service.address);
    let keys = one.found_cluster().await;
    let file = service.dir.with_added_extension("token");
    let flags = ["--join", &one.address, "--token-file", file.to_str().unwrap()];
    service.start(&flags.map(str::to_owned));
    service.await_log("Waiting for an invitation").await;
    by_hand.join(&one, &keys).await;
    let id = node_id(&by_hand);
    service.await_log("waiting for another process").await;
    by_hand.kill();
    service.unseal(&keys.share).await;
    assert_eq!(node_id(&service), id);
}
