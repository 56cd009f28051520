//! `holdfast device` and what logs in with a device's key, on real connections.

use crate::auto_unseal::{run, trusted_platform_module};
use crate::cert::new_ca;
use crate::members::{Keys, Machine, await_voters, holdfast, invite};
use holdfast_tests::{Http, are_installed, binary};
use rcgen::{CertificateParams, DnType, KeyPair};
use serde_json::{Value as Json, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;
use tempfile::TempDir;

const READ: [&str; 5] = ["kv", "get", "--field", "password", "secret/app"];

/// A machine without settings for Holdfast.
struct Device {
    home: PathBuf,
    /// How tpm2-tools find its TPM.
    tpm: String,
}

impl Device {
    fn new(parent: &TempDir, name: &str) -> Self {
        let home = parent.path().join(name);
        std::fs::create_dir(&home).expect("a directory");
        Self { home, tpm: String::new() }
    }

    fn run(&self, args: &[&str]) -> Output {
        let mut command = Command::new(binary());
        command.args(args).env_clear().env("HOME", &self.home);
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("TPM2TOOLS_TCTI", &self.tpm);
        command.output().expect("the program must start")
    }

    /// Runs what `holdfast device invite` printed.
    fn enroll(&self, invitation: &Json, flags: &[&str]) -> Json {
        let command = invitation["command"].as_str().expect("a command");
        let mut words = command.split(' ');
        assert_eq!(words.next(), Some("holdfast"));
        let args: Vec<&str> = words.chain(flags.iter().copied()).collect();
        parsed(&self.run(&args))
    }

    fn read(&self, flags: &[&str]) -> Output {
        self.run(&[&READ, flags].concat())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.home.join(".holdfast-device").join(name)
    }
}

fn parsed(output: &Output) -> Json {
    let errors = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{errors}"))
}

fn invited(via: &Machine, keys: &Keys, name: &str) -> Json {
    let args = ["device", "invite", name, "--policy", "dev", "--owner", "anna", "--json"];
    parsed(&holdfast(via, keys, &args))
}

async fn create_secret(root: &Http) {
    let engine = json!({ "type": "kv", "options": { "version": "2" } });
    root.post("sys/mounts/secret", engine).await.expect(204);
    root.put_secret("app", json!({ "password": "canary" })).await;
    root.write_policy("dev", "path \"secret/data/app\" { capabilities = [\"read\"] }").await;
}

#[track_caller]
fn expect_canary(output: &Output) {
    assert_eq!(output.stdout, b"canary", "{output:?}");
}

#[track_caller]
fn expect_failure(output: &Output, text: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains(text), "{errors}");
}

/// Writes a secret to a file with the agent, whose configuration says nothing about the cluster or the login.
fn write_by_agent(device: &Device) -> String {
    let file = device.home.join("password");
    let template = "{{ with secret \\\"secret/app\\\" }}{{ .Data.data.password }}{{ end }}";
    let config =
        format!("template {{ contents = \"{template}\" destination = \"{}\" }}", file.display());
    let path = device.home.join("agent.hcl");
    std::fs::write(&path, config).expect("a file");
    let path = path.to_str().expect("a path");
    let done = device.run(&["agent", "--config", path, "--exit-after-auth"]);
    assert!(done.status.success(), "{done:?}");
    std::fs::read_to_string(file).expect("a file")
}

/// Replaces the device's certificate by one that it should renew, and lets the next command log in again.
fn make_old(device: &Device) -> String {
    let key = std::fs::read_to_string(device.file("key.pem")).expect("a key");
    let key = KeyPair::from_pem(&key).expect("a key");
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.not_after = params.not_before + Duration::from_secs(60 * 365 * 24 * 3600);
    params.distinguished_name.push(DnType::CommonName, "laptop-anna");
    let old = params.self_signed(&key).expect("a certificate").pem();
    std::fs::write(device.file("certificate.pem"), &old).expect("a file");
    std::fs::remove_file(device.file("token.json")).expect("a file");
    old
}

#[tokio::test]
async fn device_revoked_on_one_node_is_refused_by_another() {
    let parent = tempfile::tempdir().expect("a directory");
    let mut first = Machine::new(&parent, "first");
    let mut second = Machine::new(&parent, "second");
    let keys = first.found_cluster().await;
    second.start(&invite(&first, &keys, &["cluster", "invite"]));
    second.unseal(&keys.share).await;
    await_voters(&first, &keys, &[&second]).await;
    create_secret(&first.http().with_token(&keys.root)).await;

    let device = Device::new(&parent, "laptop");
    let invitation = invited(&first, &keys, "laptop-anna");
    let made = device.enroll(&invitation, &["--json"]);
    assert_eq!((&made["name"], &made["hardware_bound"]), (&json!("laptop-anna"), &json!(false)));
    let mode = |name| {
        let found = std::fs::metadata(device.file(name)).expect("a file");
        found.permissions().mode() & 0o777
    };
    expect_canary(&device.read(&[]));
    assert_eq!((mode("key.pem"), mode("token.json")), (0o600, 0o600));
    let old = make_old(&device);
    // With the same validity, the cluster would not renew a certificate that it has just issued.
    let config = json!({ "certificate_ttl": "480h" });
    let root = first.http().with_token(&keys.root);
    root.post("auth/device/config", config).await.expect(204);
    assert_eq!(write_by_agent(&device), "canary");
    expect_canary(&device.read(&[]));
    let renewed = std::fs::read_to_string(device.file("certificate.pem")).expect("a file");
    assert_ne!(renewed, old);
    let thief = Device::new(&parent, "thief");
    let command = invitation["command"].as_str().expect("a command");
    let args: Vec<&str> = command.split(' ').skip(1).collect();
    expect_failure(&thief.run(&args), "was used");

    let listed = holdfast(&first, &keys, &["device", "list"]);
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    let line = listed.lines().last().unwrap_or_default().to_owned();
    assert!(line.starts_with("laptop-anna    anna     enrolled"), "{listed}");
    assert!(!line.contains("never"), "{listed}");

    let address = format!("https://{}", second.address);
    let elsewhere = ["--addr", &address];
    expect_canary(&device.read(&elsewhere));
    let revoked = holdfast(&first, &keys, &["device", "revoke", "laptop-anna"]);
    assert!(revoked.status.success(), "{revoked:?}");
    // The first command still has a token, the second one has none.
    for _ in 0..2 {
        let refused = device.read(&elsewhere);
        expect_failure(&refused, "permission denied");
        expect_failure(&refused, "it was revoked");
    }
    let again = holdfast(&first, &keys, &["device", "revoke", "laptop-anna"]);
    expect_failure(&again, "there is no device");
}

/// Gives the TPM a certificate, as its maker does. Returns the maker's authority.
fn certify(tcti: &str, dir: &Path) -> String {
    let environment = [("TPM2TOOLS_TCTI", tcti)];
    let path = |name: &str| dir.join(name).display().to_string();
    let (context, public) = (path("endorsement"), path("endorsement.pem"));
    let tool = |name: &str, args: &[&str]| run(&format!("/usr/bin/{name}"), args, &environment);
    let key = ["-c", &context, "-G", "rsa", "-u", &public, "-f", "pem"];
    tool("tpm2_createek", &key);
    let key = std::fs::read_to_string(&public).expect("a key");
    let key = rcgen::SubjectPublicKeyInfo::from_pem(&key).expect("a key");
    let maker = new_ca();
    let certificate = CertificateParams::new(Vec::new()).expect("no names");
    let certificate = certificate.signed_by(&key, &maker).expect("a certificate");
    let file = path("endorsement.der");
    std::fs::write(&file, certificate.der()).expect("a file");
    // The TPM's memory is larger than the certificate.
    let size = (certificate.der().len() + 100).to_string();
    let index = "0x01c00002";
    let attributes = "ownerread|ownerwrite|authread|ppread";
    tool("tpm2_nvdefine", &[index, "-C", "o", "-s", &size, "-a", attributes]);
    tool("tpm2_nvwrite", &[index, "-C", "o", "-i", &file]);
    maker.pem()
}

#[tokio::test]
async fn certificate_names_tpm_only_if_verified() {
    if !are_installed(&["/usr/bin/swtpm", "/usr/bin/tpm2_activatecredential"]) {
        return;
    }
    let parent = tempfile::tempdir().expect("a directory");
    let mut node = Machine::new(&parent, "node");
    let keys = node.found_cluster().await;
    let root = node.http().with_token(&keys.root);
    create_secret(&root).await;
    let (_tpm, tcti) = trusted_platform_module(parent.path()).await;
    let maker = certify(&tcti, parent.path());

    for (name, trusted) in [("unverified", ""), ("verified", maker.as_str())] {
        let mut device = Device::new(&parent, name);
        device.tpm.clone_from(&tcti);
        let invitation = invited(&node, &keys, name);
        let config = json!({ "tpm_authorities": trusted });
        root.post("auth/device/config", config).await.expect(204);
        let made = device.enroll(&invitation, &["--tpm", "--json"]);
        assert_eq!(made["hardware_bound"], json!(!trusted.is_empty()), "{made}");
        let key = std::fs::read_to_string(device.file("key.pem")).expect("a key");
        assert!(key.starts_with("-----BEGIN TSS2 PRIVATE KEY-----"));
        expect_canary(&device.read(&[]));
        // The key is useless without the TPM.
        std::fs::remove_file(device.file("token.json")).expect("a file");
        device.tpm = "swtpm:host=127.0.0.1,port=1".to_owned();
        assert!(!device.read(&[]).status.success());
    }
}
