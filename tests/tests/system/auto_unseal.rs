//! Tests of automatic seals: nodes that unseal themselves with the help of other systems.

use holdfast_tests::{
    Cluster, Http, Process, are_installed, binary, client_program, eventually, free_port, until,
};
use serde_json::{Value, json};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Writes a file that only its owner can read.
pub(crate) fn write_secret(path: &Path, text: &str) {
    let mut file = std::fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .expect("a file");
    file.write_all(text.as_bytes()).expect("a file");
}

/// Adds sections to the configuration of all nodes.
pub(crate) fn configure(cluster: &Cluster, sections: &str) {
    for node in &cluster.nodes {
        node.configure(sections);
    }
}

/// Creates a transit key, and a token that can only use it.
pub(crate) async fn token_for_key(root: &Http) -> String {
    root.mount("transit").await;
    root.write("transit/keys/unseal", json!({})).await;
    let rules = r#"path "transit/+/unseal" { capabilities = ["update"] }"#;
    root.write_policy("unseal", rules).await;
    let token = json!({ "policies": ["unseal"], "period": "24h", "no_parent": true });
    root.create_token(token).await
}

pub(crate) fn transit(name: &str, hub: &Cluster) -> String {
    format!(
        "[[seal]]\nname = \"{name}\"\ntype = \"transit\"\naddress = \"{}\"\nkey_name = \"unseal\"\ntoken_file = \"{name}.token\"\n",
        hub.nodes[0].api
    )
}

#[tokio::test]
async fn cluster_unseals_itself_through_another_cluster() {
    let mut hub = Cluster::ready(1).await;
    let mut cluster = Cluster::configured(2);
    configure(&cluster, &transit("hub", &hub));
    let token = token_for_key(&hub.root(1)).await;
    write_secret(&cluster.dir().join("hub.token"), &token);
    cluster.start(1).await;
    cluster.start(2).await;
    let status = cluster.http(1).get("sys/seal-status").await.body;
    assert_eq!((&status["type"], &status["recovery_seal"]), (&json!("transit"), &json!(true)));

    let shares = json!({ "recovery_shares": 3, "recovery_threshold": 2 });
    cluster.leader().await;
    // Shares must not be returned in clear because a field belongs to the other names.
    let mut mixed = shares.clone();
    mixed["pgp_keys"] = json!(["a", "b", "c"]);
    let refused = cluster.http(1).post("sys/init", mixed).await.expect(400);
    assert!(refused.text.contains("recovery_pgp_keys"));
    let made = cluster.http(1).post("sys/init", shares).await.expect(200).body;
    assert_eq!(made["keys"], json!([]));
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let keys = made["recovery_keys"].as_array().expect("recovery keys");
    cluster.keys.shares = keys.iter().map(text).collect();
    cluster.keys.threshold = 2;
    cluster.keys.root_token = text(&made["root_token"]);
    for id in [1, 2] {
        cluster.wait_until_sealed_is(id, false).await;
        let status = cluster.http(id).get("sys/seal-status").await.body;
        assert_eq!((&status["type"], &status["n"]), (&json!("transit"), &json!(3)));
    }

    // It does not unseal itself after a manual seal, not even when restarted.
    cluster.root(1).post("sys/seal", json!({})).await.expect(204);
    cluster.wait_until_sealed_is(2, true).await;
    cluster.node(2).kill();
    cluster.start(2).await;
    let restarted = cluster.http(2);
    eventually("the restarted node to report the manual seal", || async {
        let status = restarted.get("sys/seal-status").await.body;
        status["sealed"] == json!(true) && status["warnings"][0].is_string()
    })
    .await;
    cluster.unseal(1).await;
    cluster.wait_until_sealed_is(2, false).await;

    // Without the other cluster, shares still work.
    hub.node(1).kill();
    cluster.node(2).kill();
    cluster.start(2).await;
    let log = cluster.nodes[1].log.clone();
    eventually("the failure in the log", || {
        let log = std::fs::read_to_string(&log).unwrap_or_default();
        assert!(!log.contains(&token), "the log must not contain the token");
        async move { log.contains("automatic seal failed") }
    })
    .await;
    cluster.unseal(2).await;
}

pub(crate) async fn wait_for_renewal(cluster: &Cluster) {
    eventually("the renewal of the seal", || async {
        let log = std::fs::read_to_string(&cluster.nodes[0].log);
        log.is_ok_and(|log| log.contains("automatic seal renewed"))
    })
    .await;
}

#[tokio::test]
async fn transit_seal_follows_the_version_of_its_key() {
    let hub = Cluster::ready(1).await;
    let (mut cluster, root) = (Cluster::configured(1), hub.root(1));
    configure(&cluster, &transit("hub", &hub));
    let token = token_for_key(&root).await;
    write_secret(&cluster.dir().join("hub.token"), &token);
    cluster.start(1).await;
    cluster.initialize(3, 2).await;
    cluster.node(1).kill();
    let path = "transit/keys/unseal/rotate";
    root.post(path, json!({})).await.expect(200);
    cluster.start(1).await;
    wait_for_renewal(&cluster).await;
    let metrics = cluster.root(1).get("sys/metrics").await.text;
    assert!(metrics.contains(r#"holdfast_auto_unseal_healthy{seal="hub"} 1"#));
    let (path, body) = ("transit/keys/unseal/config", json!({ "min_decryption_version": 2 }));
    root.post(path, body).await.expect(200);
    cluster.node(1).kill();
    cluster.start(1).await;
    cluster.wait_until_sealed_is(1, false).await;
}

#[tokio::test]
async fn automatic_seal_is_replaced_while_the_cluster_runs() {
    let mut cluster = Cluster::ready(1).await;
    configure(&cluster, "[[seal]]\nname = \"disk\"\ntype = \"key-file\"\npath = \"seal.key\"\n");
    configure(&cluster, &transit("own", &cluster));
    write_secret(&cluster.dir().join("seal.key"), &"5a".repeat(32));
    let token = token_for_key(&cluster.root(1)).await;
    write_secret(&cluster.dir().join("own.token"), &token);
    cluster.node(1).kill();
    cluster.start_unsealed(1).await;

    let refused = cluster.run(&["operator", "auto-unseal", "add", "own"]);
    let text = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(text.contains("cannot unseal itself"), "{text}");
    let added = cluster.run(&["operator", "auto-unseal", "add", "disk"]);
    assert!(added.status.success(), "{}", String::from_utf8_lossy(&added.stderr));
    let list = cluster.run(&["operator", "auto-unseal", "list"]);
    let list = String::from_utf8_lossy(&list.stdout).into_owned();
    assert!(list.contains("works") && list.contains("not added"), "{list}");

    cluster.node(1).kill();
    cluster.start(1).await;
    cluster.wait_until_sealed_is(1, false).await;
    let path = "sys/auto-unseal?name=disk";
    cluster.http(1).delete(path).await.expect(403);
    assert!(cluster.run(&["operator", "auto-unseal", "remove", "disk"]).status.success());
    cluster.node(1).kill();
    cluster.start(1).await;
    let status = cluster.http(1).get("sys/seal-status").await.body;
    assert_eq!((&status["sealed"], &status["type"]), (&json!(true), &json!("shamir")));
    cluster.unseal(1).await;
}

pub(crate) fn run(program: &str, args: &[&str], variables: &[(&str, &str)]) {
    let mut command = Command::new(program);
    command.args(args).envs(variables.iter().copied());
    let ended = command.output().expect("the program must start");
    let text = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{program}: {text}");
}

/// Starts a server without output.
fn start(program: &Path, args: &[&str]) -> Process {
    let mut command = Command::new(program);
    command.args(args).stdout(std::process::Stdio::null());
    Process::start(command, Path::new("/dev/null"))
}

/// Creates a token of SoftHSM with an AES key. Returns the section of the configuration.
pub(crate) fn hardware_module(dir: &Path) -> String {
    let home = dir.join("hsm");
    std::fs::create_dir_all(home.join("tokens")).expect("a directory");
    let settings = home.join("softhsm2.conf");
    let text = format!("directories.tokendir = {}\n", home.join("tokens").display());
    std::fs::write(&settings, text).expect("a file");
    let key = home.join("aes.key");
    std::fs::write(&key, [7_u8; 32]).expect("a file");
    write_secret(&dir.join("hsm.pin"), "1234\n");
    let variables = [("SOFTHSM2_CONF", settings.to_str().expect("a path"))];
    let token = ["--label", "holdfast", "--pin", "1234", "--so-pin", "5678"];
    let program = "/usr/bin/softhsm2-util";
    run(program, &[&["--init-token", "--free"], &token[..]].concat(), &variables);
    let import = ["--import", key.to_str().expect("a path"), "--aes", "--token", "holdfast"];
    let names = ["--pin", "1234", "--label", "unseal", "--id", "01"];
    run(program, &[&import[..], &names].concat(), &variables);
    "[[seal]]\nname = \"hsm\"\ntype = \"pkcs11\"\nlibrary = \"/usr/lib/softhsm/libsofthsm2.so\"\ntoken_label = \"holdfast\"\nkey_label = \"unseal\"\npin_file = \"hsm.pin\"\n".to_owned()
}

/// Starts a TPM. Returns how tpm2-tools find it.
pub(crate) async fn trusted_platform_module(dir: &Path) -> (Process, String) {
    let home = dir.join("tpm");
    std::fs::create_dir(&home).expect("a directory");
    // Clients expect the second port after the first.
    let port = free_port();
    let state = format!("dir={}", home.display());
    let server = format!("type=tcp,port={port}");
    let control = format!("type=tcp,port={}", port + 1);
    let started = start(
        Path::new("/usr/bin/swtpm"),
        &[
            &["socket", "--tpm2", "--flags", "not-need-init,startup-clear"][..],
            &["--tpmstate", &state, "--server", &server, "--ctrl", &control],
        ]
        .concat(),
    );
    // Binding the port here could take it from the TPM.
    let accepts = || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok();
    eventually("the TPM", || async { accepts() }).await;
    (started, format!("swtpm:host=127.0.0.1,port={port}"))
}

/// Starts a double of AWS and creates a key. Returns the section of the configuration.
async fn cloud(moto: &Path) -> (Process, String) {
    let port = free_port();
    let address = format!("http://127.0.0.1:{port}");
    let args = ["-H", "127.0.0.1", "-p", &port.to_string()];
    let started = start(moto, &args);
    let _first_wins = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let client = reqwest::Client::builder().no_proxy().build().expect("a client");
    let scope = "Credential=A/20260101/eu-west-1/kms/aws4_request, SignedHeaders=host, Signature=0";
    let created = until("a key of KMS", Duration::from_secs(30), || async {
        let request = client
            .post(&address)
            .body("{}")
            .header("x-amz-target", "TrentService.CreateKey")
            .header("content-type", "application/x-amz-json-1.1")
            .header("authorization", format!("AWS4-HMAC-SHA256 {scope}"));
        let answer = request.send().await.map_err(|error| error.to_string())?;
        let text = answer.text().await.map_err(|error| error.to_string())?;
        let body: Value = serde_json::from_str(&text).map_err(|_| text)?;
        body["KeyMetadata"]["KeyId"].as_str().map(str::to_owned).ok_or_else(|| body.to_string())
    })
    .await;
    let section = format!(
        "[[seal]]\nname = \"aws\"\ntype = \"awskms\"\nkms_key_id = \"{created}\"\nregion = \"eu-west-1\"\nendpoint = \"{address}\"\n"
    );
    (started, section)
}

#[tokio::test]
async fn modules_and_clouds_unseal_a_node() {
    let programs = ["/usr/bin/softhsm2-util", "/usr/bin/swtpm", "/usr/bin/tpm2_create"];
    let Some(moto) = client_program("HOLDFAST_MOTO") else {
        return;
    };
    if !are_installed(&programs) {
        return;
    }
    let mut cluster = Cluster::configured(1);
    let dir = cluster.dir().to_owned();
    let (tpm, tcti) = trusted_platform_module(&dir).await;
    let tpm_section = format!(
        "[[seal]]\nname = \"tpm-1\"\ntype = \"tpm\"\npcrs = \"sha256:7\"\ntcti = \"{tcti}\"\n"
    );
    let (aws, aws_section) = cloud(&moto).await;
    let metadata = holdfast_doubles::aws::start().await.url;
    let hsm_section = hardware_module(&dir);
    configure(&cluster, &[hsm_section, tpm_section, aws_section].concat());
    let settings = dir.join("hsm/softhsm2.conf").display().to_string();
    // The node gets its credentials for AWS as a virtual machine does.
    cluster.node(1).variables = vec![
        ("SOFTHSM2_CONF".into(), settings.into()),
        ("AWS_EC2_METADATA_DISABLED".into(), "false".into()),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT".into(), metadata.into()),
    ];
    cluster.start(1).await;
    cluster.initialize(3, 2).await;
    cluster.wait_until_sealed_is(1, false).await;
    let works = || {
        let list = cluster.run(&["operator", "auto-unseal", "list", "--json"]);
        let list: Value = serde_json::from_slice(&list.stdout).unwrap_or_default();
        let seals = list["data"]["seals"].as_array().cloned().unwrap_or_default();
        let works = seals.iter().filter(|seal| seal["state"] == json!("works"));
        let names = works.map(|seal| seal["name"].as_str().unwrap_or_default().to_owned());
        (names.collect::<Vec<_>>(), list)
    };
    let (names, list) = works();
    assert_eq!(names, ["hsm", "tpm-1", "aws"], "{list:#}");

    // One of them is enough.
    drop((tpm, aws));
    let (names, list) = works();
    assert_eq!(names, ["hsm"], "{list:#}");
    cluster.node(1).kill();
    cluster.start(1).await;
    cluster.wait_until_sealed_is(1, false).await;
}

#[tokio::test]
async fn init_does_not_ask_to_unseal_a_node_that_unseals_itself() {
    let mut cluster = Cluster::configured(1);
    configure(&cluster, "[[seal]]\nname = \"disk\"\ntype = \"key-file\"\npath = \"seal.key\"\n");
    write_secret(&cluster.dir().join("seal.key"), &"5a".repeat(32));
    cluster.start(1).await;
    let shown = until("the initialization", Duration::from_secs(30), || {
        let mut init = Command::new(binary());
        init.args(["operator", "init"]).env_clear();
        init.env("HOLDFAST_ADDR", &cluster.nodes[0].api);
        let done = init.output().expect("holdfast operator init");
        std::future::ready(if done.status.success() {
            Ok(String::from_utf8_lossy(&done.stdout).into_owned())
        } else {
            Err(String::from_utf8_lossy(&done.stderr).into_owned())
        })
    })
    .await;
    assert!(shown.ends_with("Next: holdfast login\n"));
    assert!(!shown.contains("operator unseal"));
    cluster.wait_until_sealed_is(1, false).await;
}
