//! Keys of the transit engine sign for cosign, OpenSSH and Git.

use holdfast_tests::{Cluster, Process, are_installed, binary, client_program, free_port, until};
use serde_json::json;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// A cluster with a transit engine.
async fn with_transit() -> Cluster {
    let cluster = Cluster::ready(1).await;
    cluster.root(1).mount("transit").await;
    cluster
}

async fn create_key(cluster: &Cluster, name: &str, kind: &str) {
    let path = format!("transit/keys/{name}");
    cluster.root(1).post(&path, json!({ "type": kind })).await.expect(200);
}

/// A shell that finds `holdfast` and the cluster, but no configuration of the user.
fn shell(cluster: &Cluster, script: &str) -> Command {
    let mut path = binary().parent().expect("a directory").as_os_str().to_owned();
    if let Some(cosign) = std::env::var_os("HOLDFAST_COSIGN") {
        path.push(":");
        path.push(cosign);
    }
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    let mut command = Command::new("bash");
    command.args(["-e", "-c", script]).current_dir(cluster.dir());
    command.env("PATH", path).env("HOME", cluster.dir());
    command.env("VAULT_ADDR", &cluster.nodes[0].api);
    command.env("VAULT_TOKEN", &cluster.keys.root_token);
    for name in ["HOLDFAST_ADDR", "HOLDFAST_TOKEN", "SSH_AUTH_SOCK"] {
        command.env_remove(name);
    }
    command
}

/// Runs a script. Returns whether it succeeded, and its output.
fn run(cluster: &Cluster, script: &str) -> (bool, String) {
    let ended = shell(cluster, script).output().expect("bash");
    let text = [ended.stdout, ended.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    (ended.status.success(), text)
}

/// Runs a script that must succeed. Returns its output.
fn done(cluster: &Cluster, script: &str) -> String {
    let (succeeded, text) = run(cluster, script);
    assert!(succeeded, "{script}: {text}");
    text
}

#[tokio::test]
async fn cosign_signs_with_transit_keys() {
    if client_program("HOLDFAST_COSIGN").is_none() {
        return;
    }
    let cluster = with_transit().await;
    done(&cluster, "echo content > app.tar; echo other > other.tar");
    done(&cluster, "cosign generate-key-pair --kms hashivault://release");
    let offline = "--use-signing-config=false --tlog-upload=false";
    let sign = format!(
        "cosign sign-blob --key hashivault://release {offline} --bundle app.bundle app.tar"
    );
    done(&cluster, &sign);
    for key in ["cosign.pub", "hashivault://release"] {
        let verify =
            format!("cosign verify-blob --key {key} --private-infrastructure --bundle app.bundle");
        done(&cluster, &format!("{verify} app.tar"));
        let (accepted, text) = run(&cluster, &format!("{verify} other.tar"));
        assert!(!accepted, "{text}");
    }
    // An engine at another path.
    let engine = json!({ "type": "transit" });
    cluster.root(1).post("sys/mounts/team/keys", engine).await.expect(204);
    let script = "export TRANSIT_SECRET_ENGINE_PATH=team/keys; rm cosign.pub; ";
    let made = format!("{script} cosign generate-key-pair --kms hashivault://release; {sign}");
    done(&cluster, &made);
    let verify = "cosign verify-blob --key cosign.pub --private-infrastructure --bundle app.bundle";
    done(&cluster, &format!("{verify} app.tar"));
}

/// Starts an SSH server that accepts the keys in `authorized_keys` and the certificates of `ca.pub`. Returns the command
/// that logs in.
async fn sshd(cluster: &Cluster) -> (Process, String) {
    let (home, port) = (cluster.dir().display(), free_port());
    let user = done(cluster, "id -un; ssh-keygen -q -t ed25519 -N '' -f host");
    let user = user.trim();
    if user == "root" {
        // Compiled into sshd, which otherwise refuses to start.
        std::fs::create_dir_all("/run/sshd").expect("a directory");
    }
    let config = format!(
        "ListenAddress 127.0.0.1:{port}\nHostKey {home}/host\nAuthorizedKeysFile {home}/authorized_keys\n\
         TrustedUserCAKeys {home}/ca.pub\nAuthenticationMethods publickey\nPidFile none\nStrictModes no\nUsePAM no\n"
    );
    std::fs::write(cluster.dir().join("sshd.conf"), config).expect("a configuration");
    let mut command = Command::new("/usr/sbin/sshd");
    command.args(["-D", "-e", "-f"]);
    command.arg(cluster.dir().join("sshd.conf"));
    let log = cluster.dir().join("sshd.log");
    let server = Process::start(command, &log);
    until("sshd to listen", Duration::from_secs(20), || async {
        TcpStream::connect(("127.0.0.1", port)).map_err(|_| std::fs::read_to_string(&log))
    })
    .await;
    let options = "-F none -o IdentityFile=none -o BatchMode=yes -o UserKnownHostsFile=/dev/null -o StrictHostKeyChecking=no";
    let login = format!("ssh {options} -p {port} {user}@127.0.0.1 echo welcome");
    (server, login)
}

fn is_welcome(cluster: &Cluster, script: &str) -> bool {
    run(cluster, script).1.contains("welcome")
}

#[tokio::test]
async fn openssh_logs_in_with_transit_keys() {
    if !are_installed(&["/usr/sbin/sshd", "/usr/bin/ssh"]) {
        return;
    }
    let cluster = with_transit().await;
    std::fs::write(cluster.dir().join("ca.pub"), "").expect("a file");
    let kinds = ["ed25519", "ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "rsa-2048"];
    for kind in kinds {
        create_key(&cluster, kind, kind).await;
        let public = format!("holdfast ssh-agent --key transit/keys/{kind} --public");
        done(&cluster, &format!("{public} >> authorized_keys"));
    }
    create_key(&cluster, "other", "ed25519").await;
    let (_server, login) = sshd(&cluster).await;
    let with = |key: &str| format!("holdfast ssh-agent --key transit/keys/{key} -- {login}");
    for kind in kinds {
        assert!(is_welcome(&cluster, &with(kind)), "{:?}", run(&cluster, &with(kind)));
    }
    assert!(!is_welcome(&cluster, &with("other")));
    // The server knows only the first version.
    let root = cluster.root(1);
    root.post("transit/keys/ed25519/rotate", json!({})).await.expect(200);
    assert!(is_welcome(&cluster, &with("ed25519")));

    let script = "echo \"[$VAULT_TOKEN]\"; stat -c %a $SSH_AUTH_SOCK; echo $SSH_AUTH_SOCK; exit 7";
    let script =
        format!("holdfast ssh-agent --key transit/keys/other -- sh -c '{script}' || echo $?");
    let text = done(&cluster, &script);
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!((lines[0], lines[1], lines[3]), ("[]", "600", "7"), "{text}");
    assert!(!Path::new(lines[2]).exists(), "{text}");
}

#[tokio::test]
async fn agent_offers_certificates_of_the_ssh_engine() {
    if !are_installed(&["/usr/sbin/sshd", "/usr/bin/ssh"]) {
        return;
    }
    let cluster = with_transit().await;
    create_key(&cluster, "anna", "ed25519").await;
    done(
        &cluster,
        "holdfast secrets enable ssh
        holdfast write ssh/config/ca key_type=ssh-ed25519
        holdfast read --field public_key ssh/config/ca > ca.pub
        holdfast write ssh/roles/dev key_type=ca allow_user_certificates=true allowed_users=$(id -un) default_user=$(id -un) ttl=5m",
    );
    let (_server, login) = sshd(&cluster).await;
    let agent = "holdfast ssh-agent --key transit/keys/anna";
    assert!(!is_welcome(&cluster, &format!("{agent} -- {login}")));
    let certified = format!("{agent} --certificate ssh/sign/dev -- {login}");
    assert!(is_welcome(&cluster, &certified), "{:?}", run(&cluster, &certified));
}

#[tokio::test]
async fn git_verifies_commits_signed_with_transit_keys() {
    if !are_installed(&["/usr/bin/git", "/usr/bin/ssh-keygen"]) {
        return;
    }
    let cluster = with_transit().await;
    for kind in ["ed25519", "ecdsa-p256", "rsa-2048"] {
        create_key(&cluster, kind, kind).await;
        let script = format!(
            "git init -q {kind}; cd {kind}
            git config user.name Anna; git config user.email anna@example.com; git config gpg.format ssh
            public=$(holdfast ssh-agent --key transit/keys/{kind} --public)
            git config user.signingkey \"key::$public\"
            echo \"anna@example.com $public\" > signers; git config gpg.ssh.allowedSignersFile signers
            holdfast ssh-agent --key transit/keys/{kind} -- git commit -q -S --allow-empty -m Signed
            git verify-commit HEAD"
        );
        let text = done(&cluster, &script);
        assert!(text.contains("Good \"git\" signature for anna@example.com"), "{text}");
    }
}

#[tokio::test]
async fn agent_without_command_ends_with_a_signal() {
    if !are_installed(&["/usr/bin/ssh-add"]) {
        return;
    }
    let cluster = with_transit().await;
    create_key(&cluster, "anna", "ed25519").await;
    let socket = cluster.dir().join("ssh.sock");
    let start = "exec holdfast ssh-agent --key transit/keys/anna --socket ssh.sock > started";
    let mut agent = Process::start(shell(&cluster, start), &cluster.dir().join("agent.log"));
    let list = || run(&cluster, ". ./started; ssh-add -L");
    let listed = until("the agent", Duration::from_secs(20), || async {
        match list() {
            (true, text) => Ok(text),
            (false, text) => Err(text),
        }
    })
    .await;
    let public = done(&cluster, "holdfast ssh-agent --key transit/keys/anna --public");
    assert_eq!(listed, public);
    agent.signal("TERM");
    assert_eq!(agent.exit_code().await, Some(0));
    assert!(!socket.exists());

    let (started, text) = run(&cluster, "holdfast ssh-agent --key transit/keys/nobody");
    assert!(!started && text.contains("holdfast write transit/keys/nobody type=ed25519"), "{text}");
}
