//! Keys of PKI and transit in a hardware security module (`SoftHSM`), through the command line. OpenSSL checks what they sign.

use crate::auto_unseal::{hardware_module, write_secret};
use holdfast_tests::{Cluster, are_installed};
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Command, Output};

fn holdfast(cluster: &Cluster, node: usize, args: &[&str]) -> Output {
    cluster.cli(node).args(args).arg("--json").output().expect("holdfast")
}

/// Runs a command that must succeed. Returns the data of its output.
fn done(cluster: &Cluster, node: usize, args: &[&str]) -> Value {
    let output = holdfast(cluster, node, args);
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {text}");
    let body: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    body["data"].clone()
}

/// Runs a command that must fail. Returns the error.
fn failure(cluster: &Cluster, node: usize, args: &[&str]) -> String {
    let output = holdfast(cluster, node, args);
    assert!(!output.status.success(), "{args:?} must fail");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn openssl(dir: &Path, args: &str) -> String {
    let mut command = Command::new("/usr/bin/openssl");
    let output = command.args(args.split(' ')).current_dir(dir).output().expect("openssl");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    assert!(output.status.success(), "{args}: {text}");
    text
}

/// Gives nodes the module `hsm`, which does not unseal them.
pub(crate) fn add_module(cluster: &mut Cluster, ids: &[usize]) {
    let section = hardware_module(cluster.dir()).replace("key_label = \"unseal\"\n", "");
    let settings = cluster.dir().join("hsm/softhsm2.conf");
    for id in ids {
        let node = cluster.node(*id);
        node.configure(&section);
        node.variables = vec![("SOFTHSM2_CONF".into(), settings.clone().into())];
    }
}

/// Two nodes. Only the first one has a module.
async fn with_module() -> Cluster {
    let mut cluster = Cluster::configured(2);
    add_module(&mut cluster, &[1]);
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.initialize(3, 2).await;
    cluster.unseal(1).await;
    cluster.unseal(2).await;
    for (name, size) in [("root", "key_bits=2048"), ("sub", "curve=P256")] {
        let path = format!("sys/managed-keys/pkcs11/{name}");
        let label = format!("key_label={name}");
        let new = ["library=hsm", &label, size, "allow_generate_key=true"];
        done(&cluster, 1, &[&["write", &path][..], &new].concat());
    }
    cluster
}

#[tokio::test]
async fn chain_from_a_module_verifies_with_openssl() {
    if !are_installed(&["/usr/bin/softhsm2-util", "/usr/bin/openssl"]) {
        return;
    }
    let cluster = with_module().await;
    let run = |line: &str| {
        let args: Vec<&str> = line.split(' ').collect();
        done(&cluster, 1, &args)
    };
    let dir = cluster.dir().join("chain");
    std::fs::create_dir(&dir).expect("a directory");
    let save = |name: &str, text: &Value| {
        let text = text.as_str().expect("PEM");
        std::fs::write(dir.join(name), text).expect("a file");
        text.to_owned()
    };
    run("secrets enable pki --max-lease-ttl 87600h");
    run("secrets enable pki --path sub");
    run("write sys/mounts/pki/tune allowed_managed_keys=root");
    run("write sys/mounts/sub/tune allowed_managed_keys=sub");
    let root = run("write pki/root/generate/kms common_name=Root managed_key_name=root ttl=8760h");
    save("root.pem", &root["certificate"]);
    let request = run("write sub/intermediate/generate/kms common_name=Sub managed_key_name=sub");
    let csr = format!("csr={}", request["csr"].as_str().expect("a request"));
    let sign = ["write", "pki/root/sign-intermediate", "common_name=Sub", &csr];
    let signed = done(&cluster, 1, &sign);
    let sub = save("sub.pem", &signed["certificate"]);
    let certificate = format!("certificate={sub}");
    done(&cluster, 1, &["write", "sub/intermediate/set-signed", &certificate]);
    run("write sub/roles/web allowed_domains=example.com allow_subdomains=true key_type=ec ttl=1h");
    let leaf = run("write sub/issue/web common_name=a.example.com");
    save("leaf.pem", &leaf["certificate"]);
    openssl(&dir, "verify -x509_strict -CAfile root.pem -untrusted sub.pem leaf.pem");

    let list = cluster.http(2).get("sub/crl/pem").await.text;
    save("crl.pem", &json!(list));
    openssl(
        &dir,
        "verify -crl_check -CAfile root.pem -untrusted sub.pem -CRLfile crl.pem leaf.pem",
    );
    let url = format!("{}/v1/sub/ocsp", cluster.nodes[0].api);
    let ask = "ocsp -issuer sub.pem -cert leaf.pem -CAfile root.pem -no_nonce -url";
    let answer = openssl(&dir, &format!("{ask} {url}"));
    assert!(answer.contains("verify OK") && answer.contains("leaf.pem: good"), "{answer}");
}

const SIGN: [&str; 3] = ["write", "transit/sign/doc", "input=YQ=="];

/// Signs and decrypts on the node with the module, verifies and encrypts on the other one.
fn use_transit(cluster: &Cluster) {
    for padding in ["signature_algorithm=pss", "signature_algorithm=pkcs1v15"] {
        let signed = done(cluster, 1, &[&SIGN[..], &[padding]].concat());
        let signature = format!("signature={}", signed["signature"].as_str().expect("a text"));
        let verify = ["write", "transit/verify/doc", "input=YQ==", padding, &signature];
        assert_eq!(done(cluster, 2, &verify)["valid"], json!(true));
    }
    let sealed = done(cluster, 2, &["write", "transit/encrypt/doc", "plaintext=YQ=="]);
    let sealed = format!("ciphertext={}", sealed["ciphertext"].as_str().expect("a text"));
    let decrypt = ["write", "transit/decrypt/doc", &sealed];
    assert_eq!(done(cluster, 1, &decrypt)["plaintext"], json!("YQ=="));
    let wrong = ["write", "transit/decrypt/doc", "ciphertext=vault:v1:YQ=="];
    assert!(failure(cluster, 1, &wrong).contains("ciphertext"));
    assert!(failure(cluster, 2, &decrypt).contains("[[seal]]"));
}

#[tokio::test]
async fn failing_module_concerns_only_its_keys() {
    if !are_installed(&["/usr/bin/softhsm2-util", "/usr/bin/pkill"]) {
        return;
    }
    let cluster = with_module().await;
    let pin = cluster.dir().join("hsm.pin");
    // Signals the process that uses the module's library.
    let signal = |name: &str| {
        let server = cluster.nodes[0].pid().to_string();
        let sent =
            Command::new("/usr/bin/pkill").args(["--signal", name, "--parent", &server]).status();
        assert!(sent.expect("pkill").success());
    };
    done(&cluster, 1, &["secrets", "enable", "transit"]);
    let allow = ["write", "sys/mounts/transit/tune", "allowed_managed_keys=root"];
    done(&cluster, 1, &allow);
    let new = ["type=managed_key", "managed_key_name=root"];
    done(&cluster, 1, &[&["write", "transit/keys/doc"][..], &new].concat());
    use_transit(&cluster);

    // A crash is repaired at once. A wrong PIN is tried once.
    signal("KILL");
    done(&cluster, 1, &SIGN);
    write_secret(&pin, "9999\n");
    signal("KILL");
    assert!(failure(&cluster, 1, &SIGN).contains("the PIN is wrong"));
    assert!(failure(&cluster, 1, &SIGN).contains("not tried again"));
    write_secret(&pin, "1234\n");
    done(&cluster, 1, &SIGN);

    // While the module hangs, the node does everything else.
    signal("STOP");
    let hanging = std::thread::scope(|scope| {
        let hanging = scope.spawn(|| failure(&cluster, 1, &SIGN));
        done(&cluster, 1, &["secrets", "enable", "kv"]);
        done(&cluster, 1, &["write", "kv/a", "b=c"]);
        assert!(!hanging.is_finished(), "the module must hang meanwhile");
        hanging.join().expect("an error")
    });
    assert!(hanging.contains("did not answer"), "{hanging}");
    done(&cluster, 1, &SIGN);
}
