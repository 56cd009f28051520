//! Tests of the SSH engine with OpenSSH's server and client.

use holdfast_contract::Refusal;
use holdfast_databases::{Process, is_installed, is_root};
use holdfast_fixture::{MINUTE_MS, TestCluster, expect_not_found, expect_ok, expect_refusal};
use serde_json::{Value as Json, json};
use std::fs::{File, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The error text of a POST.
async fn refused(cluster: &TestCluster, path: &str, body: Json) -> String {
    let refusal = expect_refusal(cluster.write(path, body).await);
    assert!(matches!(refusal, Refusal::Invalid(_)), "{refusal}");
    refusal.to_string()
}

fn write(directory: &Path, name: &str, text: &str) {
    let path = directory.join(name);
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
}

/// Runs a program in a directory. Returns its success and its output.
fn run(directory: &Path, line: &str) -> (bool, String) {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap());
    command.args(words).current_dir(directory);
    let output = command.stdin(Stdio::null()).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    (output.status.success(), text)
}

/// Generates a key file without a passphrase. Returns the public key.
fn keygen(directory: &Path, name: &str, options: &str) -> String {
    let mut command = Command::new("ssh-keygen");
    command.args(options.split(' ')).args(["-q", "-N", "", "-f", name]);
    assert!(command.current_dir(directory).status().unwrap().success());
    std::fs::read_to_string(directory.join(format!("{name}.pub"))).unwrap()
}

/// A server that trusts the certificates of an authority. It ends with this value.
struct Sshd {
    _process: Process,
    port: u16,
    files: PathBuf,
}

impl Sshd {
    /// Starts the server with the files `host`, `host-cert.pub` and `ca.pub`.
    fn start(files: &Path) -> Self {
        let port = holdfast_databases::free_port();
        if is_root() {
            // Compiled into sshd, which otherwise refuses to start.
            std::fs::create_dir_all("/run/sshd").unwrap();
        }
        let home = files.display();
        let config = format!(
            "ListenAddress 127.0.0.1:{port}\nHostKey {home}/host\nHostCertificate {home}/host-cert.pub\n\
             TrustedUserCAKeys {home}/ca.pub\nAuthorizedKeysFile none\nAuthenticationMethods publickey\n\
             PidFile none\nStrictModes no\nUsePAM no\n"
        );
        write(files, "config", &config);
        let log = File::create(files.join("log")).unwrap();
        let mut command = Command::new("/usr/sbin/sshd");
        command.args(["-D", "-e", "-f"]).arg(files.join("config"));
        let process = command.stdin(Stdio::null()).stderr(log).spawn().unwrap();
        let server = Self { _process: Process(process), port, files: files.to_owned() };
        let started = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(started.elapsed() < Duration::from_secs(20), "{}", server.log());
            std::thread::sleep(Duration::from_millis(20));
        }
        server
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.files.join("log")).unwrap()
    }

    /// Logs in with the key `user` and its certificate, and expects the host to have this name.
    fn log_in(&self, user: &str, host: &str) -> (bool, String) {
        let line = format!(
            "ssh -F none -i user -p {} -o UserKnownHostsFile=known_hosts -o GlobalKnownHostsFile=none \
             -o StrictHostKeyChecking=yes -o IdentitiesOnly=yes -o BatchMode=yes -o HostKeyAlias={host} {user}@localhost whoami",
            self.port
        );
        run(&self.files, &line)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn openssh_accepts_user_and_host_certificates() {
    if !is_installed(Path::new("/usr/sbin/sshd")) {
        return;
    }
    let cluster = TestCluster::with_engines(&["ssh"]).await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let now_ms = u64::try_from(now.as_millis()).unwrap();
    cluster.set_time_ms(now_ms).await;
    let files = tempfile::tempdir().unwrap();
    let home = files.path();
    let user = run(home, "id -un").1.trim().to_owned();
    let made = cluster.post_data("ssh/config/ca", json!({ "key_type": "ssh-ed25519" })).await;
    let open_text = cluster.other.data("", "ssh/public_key").await["text"].clone();
    assert_eq!(made["public_key"], open_text);
    let ca = open_text.as_str().unwrap();
    write(home, "ca.pub", ca);
    write(home, "known_hosts", &format!("@cert-authority * {ca}"));

    let role = json!({
        "key_type": "ca", "allow_host_certificates": true, "allowed_domains": "localhost,example.com",
        "allow_bare_domains": true,
    });
    cluster.post("ssh/roles/host", role).await;
    let body = json!({ "key_type": "ec", "cert_type": "host", "valid_principals": "localhost" });
    let host = cluster.post_data("ssh/issue/host", body).await;
    write(home, "host", host["private_key"].as_str().unwrap());
    write(home, "host-cert.pub", host["signed_key"].as_str().unwrap());

    let role = json!({
        "key_type": "ca", "allow_user_certificates": true, "allowed_users": [user, "somebody"], "default_user": user,
        "default_extensions": { "permit-pty": "" }, "default_critical_options": { "source-address": "127.0.0.0/8" },
    });
    cluster.post("ssh/roles/user", role).await;
    let key = keygen(home, "user", "-t rsa -b 2048");
    let sign = async |body: Json| {
        let made = cluster.post_data("ssh/sign/user", body).await;
        write(home, "user-cert.pub", made["signed_key"].as_str().unwrap());
        made["serial_number"].as_str().unwrap().to_owned()
    };
    let serial = sign(json!({ "public_key": key })).await;
    let shown = run(home, "ssh-keygen -L -f user-cert.pub").1;
    let serial = u64::from_str_radix(&serial, 16).unwrap();
    assert!(shown.contains(&format!("Serial: {serial}")), "{shown}");
    assert!(shown.contains("Key ID: \"vault-root-"), "{shown}");

    sign(json!({ "public_key": key, "critical_options": { "force-command": "id -un" } })).await;
    let shown = run(home, "ssh-keygen -L -f user-cert.pub").1;
    assert!(shown.contains("source-address 127.0.0.0/8"), "{shown}");

    let server = Sshd::start(home);
    let (success, text) = server.log_in(&user, "localhost");
    assert!(success && text.trim() == user, "{text} {}", server.log());
    let (success, text) = server.log_in(&user, "example.com");
    assert!(!success && text.contains("Host key verification failed"), "{text}");
    sign(json!({ "public_key": key, "valid_principals": "somebody" })).await;
    let (success, text) = server.log_in(&user, "localhost");
    assert!(!success && text.contains("Permission denied"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_keys_of_all_types_sign() {
    if !is_installed(Path::new("/usr/bin/ssh-keygen")) {
        return;
    }
    let cluster = TestCluster::with_engines(&["ssh"]).await;
    let files = tempfile::tempdir().unwrap();
    let home = files.path();
    let role = json!({
        "key_type": "ca", "allow_user_certificates": true, "allowed_users": "*", "algorithm_signer": "rsa-sha2-512",
    });
    cluster.post("ssh/roles/any", role).await;
    for (name, options, algorithm) in [
        ("rsa", "-t rsa -b 2048", "rsa-sha2-512"),
        ("pem", "-t rsa -b 3072 -m PEM", "rsa-sha2-512"),
        ("p384", "-t ecdsa -b 384", "ecdsa-sha2-nistp384"),
        ("p521", "-t ecdsa -b 521", "ecdsa-sha2-nistp521"),
        ("ed25519", "-t ed25519", "ssh-ed25519"),
    ] {
        let public = keygen(home, name, options);
        let private = std::fs::read_to_string(home.join(name)).unwrap();
        let body =
            json!({ "private_key": private, "public_key": public, "generate_signing_key": false });
        cluster.post("ssh/config/ca", body).await;
        let made = cluster.data("ssh/config/ca").await;
        assert_eq!(made["public_key"], public);
        let body = json!({ "key_type": "ed25519", "valid_principals": "a", "ttl": "5m" });
        let issued = cluster.post_data("ssh/issue/any", body).await;
        write(home, "issued", issued["private_key"].as_str().unwrap());
        write(home, "issued-cert.pub", issued["signed_key"].as_str().unwrap());
        // This also verifies the signature.
        let (success, shown) = run(home, "ssh-keygen -L -f issued-cert.pub");
        assert!(success && shown.contains(&format!("using {algorithm}")), "{name} {shown}");
        let (success, own) = run(home, "ssh-keygen -y -f issued");
        let own = own.split(' ').nth(1).unwrap().trim().to_owned();
        assert!(success && made["public_key"].as_str() != Some(&own));
        expect_ok(cluster.delete("ssh/config/ca").await);
    }
    expect_not_found(cluster.node.read("", "ssh/public_key").await);
}

#[tokio::test]
async fn unsafe_or_disallowed_certificates_are_refused() {
    let cluster = TestCluster::with_engines(&["ssh"]).await;
    cluster.post("ssh/config/ca", json!({ "key_type": "ed25519" })).await;
    let text = refused(&cluster, "ssh/config/ca", json!({ "key_type": "ec" })).await;
    assert!(text.contains("already configured"), "{text}");
    let role = json!({
        "key_type": "ca", "allow_user_certificates": true, "allowed_users": "*", "max_ttl": "1h",
        "allowed_critical_options": "force-command", "allowed_user_key_lengths": { "ed25519": 0, "ec": [384] },
    });
    cluster.post("ssh/roles/any", role).await;
    for (field, body) in [
        ("valid_principals", json!({})),
        ("valid_principals", json!({ "valid_principals": "" })),
        ("cert_type", json!({ "cert_type": "host", "valid_principals": "a" })),
        ("ttl", json!({ "ttl": "2h", "valid_principals": "a" })),
        ("key_id", json!({ "key_id": "canary", "valid_principals": "a" })),
        ("extensions", json!({ "extensions": { "permit-pty": "" }, "valid_principals": "a" })),
        (
            "critical_options",
            json!({ "critical_options": { "canary": "" }, "valid_principals": "a" }),
        ),
        ("public_key", json!({ "key_type": "ec", "valid_principals": "a" })),
    ] {
        let mut request = json!({ "key_type": "ed25519" });
        request.as_object_mut().unwrap().extend(body.as_object().unwrap().clone());
        let text = refused(&cluster, "ssh/issue/any", request).await;
        assert!(text.contains(&format!("\"{field}\"")) && !text.contains("canary"), "{text}");
    }
    let body = json!({ "private_key": "canary", "public_key": "canary" });
    expect_ok(cluster.delete("ssh/config/ca").await);
    let text = refused(&cluster, "ssh/config/ca", body).await;
    assert!(text.contains("private_key") && !text.contains("canary"), "{text}");
}

/// A cluster with the role `web` for one-time passwords.
async fn open_with_passwords() -> TestCluster {
    let cluster = TestCluster::with_engines(&["ssh"]).await;
    cluster.set_time_ms(MINUTE_MS).await;
    let role = json!({
        "key_type": "otp", "default_user": "deploy", "cidr_list": "10.0.0.0/8", "exclude_cidr_list": "10.9.0.0/16",
        "ttl": "5m",
    });
    cluster.post("ssh/roles/web", role).await;
    cluster
}

#[tokio::test]
async fn one_time_password_is_accepted_once() {
    let cluster = open_with_passwords().await;
    let before = cluster.records();
    let ip = json!({ "ip": "10.1.2.3" });
    let reply = cluster.post("ssh/creds/web", ip.clone()).await;
    let lease = reply.lease.unwrap();
    assert!(lease.duration_s <= 300 && !lease.renewable);
    let password = json!({ "otp": reply.data.unwrap()["key"] });
    // Another node accepts the password between this node's evaluation and its commit.
    let (other, accepted) = (Arc::clone(&cluster.other), Arc::new(AtomicBool::new(false)));
    let (seen, body) = (Arc::clone(&accepted), password.clone());
    cluster.replica.before_next_proposal(async move {
        let data = other.post_data("", "ssh/verify", body).await;
        let expected = json!({ "username": "deploy", "ip": "10.1.2.3", "role_name": "web" });
        assert_eq!(Json::from(data), expected);
        seen.store(true, Ordering::SeqCst);
    });
    let text = refused_to_all(&cluster, &password).await;
    assert!(accepted.load(Ordering::SeqCst) && text == "OTP not found", "{text}");

    let reply = cluster.post("ssh/creds/web", ip).await;
    let password = json!({ "otp": reply.data.unwrap()["key"] });
    let id = json!({ "lease_id": reply.lease.unwrap().lease_id });
    cluster.other.post(&cluster.root, "sys/leases/revoke", id).await;
    assert_eq!(refused_to_all(&cluster, &password).await, "OTP not found");
    let id = json!({ "lease_id": lease.lease_id });
    cluster.other.post(&cluster.root, "sys/leases/revoke", id).await;
    assert_eq!(cluster.records(), before);
}

/// The error text of a password check without a token.
async fn refused_to_all(cluster: &TestCluster, password: &Json) -> String {
    cluster.node.refusal("", "ssh/verify", password.clone()).await
}

#[tokio::test]
async fn one_time_passwords_need_a_listed_address() {
    let cluster = open_with_passwords().await;
    for (field, body) in [
        ("ip", json!({ "ip": "10.9.1.1" })),
        ("ip", json!({ "ip": "192.0.2.1" })),
        ("ip", json!({ "ip": "canary" })),
        ("username", json!({ "ip": "10.1.1.1", "username": "canary" })),
    ] {
        let text = refused(&cluster, "ssh/creds/web", body).await;
        assert!(text.contains(&format!("\"{field}\"")) && !text.contains("canary"), "{text}");
    }
    let roles = async |ip: &str| {
        cluster.post_data("ssh/lookup", json!({ "ip": ip })).await["roles"].clone()
    };
    assert_eq!(roles("10.1.1.1").await, json!(["web"]));
    assert_eq!(roles("192.0.2.1").await, json!(null));
    cluster.post("ssh/config/zeroaddress", json!({ "roles": "web" })).await;
    assert_eq!(roles("192.0.2.1").await, json!(["web"]));
    cluster.post("ssh/creds/web", json!({ "ip": "192.0.2.1" })).await;
    expect_ok(cluster.delete("ssh/roles/web").await);
    expect_not_found(cluster.list("ssh/roles").await);
    expect_not_found(cluster.read("ssh/config/zeroaddress").await);
}

#[tokio::test]
async fn issue_accepts_the_names_of_openssh_for_key_types() {
    let cluster = TestCluster::with_engines(&["ssh"]).await;
    cluster.post("ssh/config/ca", json!({ "key_type": "ed25519" })).await;
    let role = json!({ "key_type": "ca", "allow_user_certificates": true, "allowed_users": "*", "default_user": "ann" });
    cluster.post("ssh/roles/r", role).await;
    for kind in [
        "ssh-rsa",
        "ssh-ed25519",
        "ecdsa-sha2-nistp256",
        "ecdsa-sha2-nistp384",
        "ecdsa-sha2-nistp521",
    ] {
        let body = json!({ "key_type": kind, "key_bits": 2048 });
        let data = cluster.post_data("ssh/issue/r", body).await;
        assert!(data["signed_key"].as_str().unwrap().starts_with(&format!("{kind}-cert")));
        assert_eq!(data["private_key_type"], kind);
    }
    assert!(cluster.write("ssh/issue/r", json!({ "key_type": "ssh-dss" })).await.is_err());
}

/// The results are those of Vault 2.0.1.
#[tokio::test]
async fn ssh_settings_are_read_back_as_sent() {
    let cluster = TestCluster::with_engines(&["ssh"]).await;
    let key = holdfast_keys::PrivateKey::from_ed25519_seed(&[1; 32]).unwrap();
    let mut ca = json!({ "private_key": key.pkcs8_pem().as_str() });
    let public = cluster.post_data("ssh/config/ca", ca.clone()).await["public_key"].clone();
    let public = format!("{} ca@example", public.as_str().unwrap().trim());
    expect_ok(cluster.delete("ssh/config/ca").await);
    ca["public_key"] = format!("{public}\n{public}").into();
    expect_refusal(cluster.write("ssh/config/ca", ca.clone()).await);
    ca["public_key"] = public.clone().into();
    ca["generate_signing_key"] = false.into();
    assert!(cluster.post("ssh/config/ca", ca).await.data.is_none());
    assert_eq!(cluster.data("ssh/config/ca").await["public_key"], public);

    let role =
        json!({ "key_type": "CA", "allow_user_certificates": true, "allowed_users": "b, a" });
    cluster.post("ssh/roles/ca", role).await;
    let role = cluster.data("ssh/roles/ca").await;
    let shown = json!([role["key_type"], role["allowed_users"], role["algorithm_signer"]]);
    assert_eq!(shown, json!(["ca", "b, a", "default"]));
    let bare = json!({ "public_key": public.split(' ').nth(1), "valid_principals": "a" });
    cluster.post("ssh/sign/ca", bare).await;
    for (port, shown) in [(0, 22), (99_999, 99_999), (-1, -1)] {
        let role = json!({ "key_type": "otp", "default_user": "u", "port": port });
        cluster.post("ssh/roles/otp", role).await;
        assert_eq!(cluster.data("ssh/roles/otp").await["port"], shown);
    }
}
