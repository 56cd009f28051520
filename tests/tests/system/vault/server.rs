//! What tests with Vault and Terraform run in: Vault's server, a network of their own, and a key.

use holdfast_tests::{Http, Process, eventually, free_port, unsupported};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, KeyUsagePurpose};
use std::collections::BTreeMap;
use std::env;
use std::path::Path;
use std::process::{Command, Stdio};
use tempfile::TempDir;

pub(crate) const ROOT_TOKEN: &str = "root-of-the-comparison";
const ISOLATED: &str = "HOLDFAST_TEST_IS_ISOLATED";

/// A Vault development server.
pub(crate) struct Vault {
    pub(crate) address: String,
    pub(crate) root: Http,
    _process: Process,
    pub(super) home: TempDir,
}

impl Vault {
    pub(crate) async fn start(programs: &Path) -> Self {
        Self::start_with(programs, &[]).await
    }

    pub(crate) async fn start_with(programs: &Path, arguments: &[String]) -> Self {
        let home = TempDir::new().expect("a directory");
        let listen = format!("127.0.0.1:{}", free_port());
        let mut command = program(&programs.join("vault"), home.path());
        command
            .args(["server", "-dev", "-dev-no-store-token", "-log-level=error"])
            .args(arguments)
            .arg(format!("-dev-listen-address={listen}"))
            .arg(format!("-dev-root-token-id={ROOT_TOKEN}"))
            .stdout(Stdio::null());
        let process = Process::start(command, &home.path().join("log"));
        let address = format!("http://{listen}");
        let root = Http::new(&address).with_token(ROOT_TOKEN);
        eventually("Vault to start", || async {
            let answer = root.try_send("GET", "secret/config", None).await;
            answer.is_ok_and(|answer| answer.status == 200)
        })
        .await;
        Self { address, root, _process: process, home }
    }
}

/// A program of HashiCorp that has none of the user's settings or credentials.
pub(crate) fn program(path: &Path, home: &Path) -> Command {
    let mut command = Command::new(path);
    command.env_clear().current_dir(home).env("HOME", home);
    command.env("PATH", env::var_os("PATH").unwrap_or_default());
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command.env("CHECKPOINT_DISABLE", "1");
    command
}

/// Whether this process has only a loopback interface. If not, runs the current test again in such
/// a network namespace, and the caller returns.
///
/// Cloud engines fall back to public endpoints and metadata addresses, in Vault and in Holdfast.
pub(crate) fn is_isolated() -> bool {
    if env::var_os(ISOLATED).is_some() {
        return true;
    }
    let isolated = || {
        let mut command = Command::new("unshare");
        let script = r#"PATH=$PATH:/usr/sbin ip link set lo up && exec "$@""#;
        if !holdfast_databases::is_root() {
            command.args(["--map-current-user", "--keep-caps"]);
        }
        command.args(["--net", "sh", "-c", script, "sh"]);
        command
    };
    let probe = isolated().arg("true").status();
    if !probe.is_ok_and(|status| status.success()) {
        unsupported("it needs `unshare`, `ip` and unprivileged network namespaces");
        return false;
    }
    let test = std::thread::current();
    let ended = isolated()
        .arg(env::current_exe().expect("the test program"))
        .args(["--exact", test.name().expect("a test"), "--nocapture"])
        .env(ISOLATED, "1")
        .output()
        .expect("the test must start");
    let output = String::from_utf8_lossy(&ended.stdout) + String::from_utf8_lossy(&ended.stderr);
    assert!(output.contains("test result: ok. 1 passed"), "{output}");
    false
}

/// A CA, a request for a certificate, and their key.
pub(crate) fn pem_variables() -> BTreeMap<String, String> {
    let key = KeyPair::generate().expect("a key");
    let mut subject = CertificateParams::new(["example.com".to_owned()]).expect("a name");
    subject.distinguished_name.push(rcgen::DnType::CommonName, "example.com");
    let request = subject.serialize_request(&key).and_then(|request| request.pem());
    subject.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    subject.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let variables = [
        ("certificate", subject.self_signed(&key).expect("a CA").pem()),
        ("csr", request.expect("a request")),
        ("private_key", key.serialize_pem()),
        ("public_key", key.public_key_pem()),
    ];
    variables.map(|(name, value)| (name.to_owned(), value)).into()
}
