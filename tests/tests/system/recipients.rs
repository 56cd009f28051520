//! Shares that only their holders can read: with GnuPG, age, and `holdfast ceremony`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_tests::{Cluster, are_installed, binary, run_with_input};
use serde_json::{Value as Json, json};
use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// Runs a program with input in a directory, and returns its output.
pub(crate) fn run(program: impl AsRef<OsStr>, dir: &Path, args: &[&str], input: &[u8]) -> Vec<u8> {
    let mut command = Command::new(program);
    let output = run_with_input(command.args(args).current_dir(dir).env("GNUPGHOME", dir), input);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {errors}");
    output.stdout
}

#[tokio::test]
async fn holders_decrypt_their_shares_and_unseal() {
    if !are_installed(&["/usr/bin/gpg", "/usr/bin/age"]) {
        return;
    }
    let cluster = Cluster::uninitialized(1).await;
    let home = tempfile::tempdir().expect("a directory");
    let home = home.path();
    let gpg = |args: &[&str], input: &[u8]| {
        let fixed = ["--batch", "--pinentry-mode", "loopback", "--passphrase", ""];
        run("gpg", home, &[&fixed, args].concat(), input)
    };
    let key = ["--quick-generate-key", "holder@example", "future-default"];
    gpg(&key, b"");
    gpg(&["--output", "holder.gpg", "--export", "holder@example"], b"");
    run("age-keygen", home, &["-o", "holder.age"], b"");
    let age = run("age-keygen", home, &["-y", "holder.age"], b"");
    let age = String::from_utf8(age).expect("a text");

    let address = format!("--addr={}", cluster.nodes[0].api);
    let holdfast = |args: &[&str], input: &[u8]| {
        let made = run(binary(), home, &[&[address.as_str(), "--json"], args].concat(), input);
        serde_json::from_slice::<Json>(&made).expect("a JSON object")
    };
    let init = ["operator", "init", "--recipient", "holder.gpg", "--recipient", age.trim()];
    let made = holdfast(&[&init[..], &["--root-token-recipient", age.trim()]].concat(), b"");
    let decoded = |value: &Json| {
        let text = value.as_str().expect("a text");
        STANDARD.decode(text).expect("base64")
    };
    let with_age = |file: &[u8]| run("age", home, &["--decrypt", "-i", "holder.age"], file);
    let shares = [
        gpg(&["--decrypt"], &decoded(&made["keys_base64"][0])),
        with_age(&decoded(&made["keys_base64"][1])),
    ];
    let mut status = Json::Null;
    for share in shares {
        status = holdfast(&["operator", "unseal", "-"], &share);
    }
    assert_eq!(status["sealed"], json!(false), "{status}");
    let token = String::from_utf8(with_age(&decoded(&made["root_token"]))).expect("a text");
    let root = cluster.http(1).with_token(&token);
    root.get("auth/token/lookup-self").await.expect(200);
    run("gpgconf", home, &["--kill", "all"], b"");
}

#[tokio::test]
async fn holder_keys_decrypt_and_check_shares() {
    let cluster = Cluster::uninitialized(1).await;
    let dir = tempfile::tempdir().expect("a directory");
    let address = format!("--addr={}", cluster.nodes[0].api);
    let holdfast = |args: &[&str], input: &[u8]| {
        let output = run(binary(), dir.path(), &[&[address.as_str()], args].concat(), input);
        String::from_utf8(output).expect("a text")
    };
    let ceremony = |args: &[&str], input: &[u8]| holdfast(&[&["ceremony"], args].concat(), input);
    let alice = ceremony(&["enroll", "--out", "alice"], b"");
    let bob = ceremony(&["enroll", "--out", "bob"], b"");
    let mode = std::fs::metadata(dir.path().join("alice")).expect("a file");
    assert_eq!(mode.permissions().mode() & 0o777, 0o600);

    let init =
        ["operator", "init", "--json", "--recipient", alice.trim(), "--recipient", bob.trim()];
    let made: Json = serde_json::from_str(&holdfast(&init, b"")).expect("a JSON object");
    let mut shares = Vec::new();
    for (at, holder) in ["alice", "bob"].into_iter().enumerate() {
        let encrypted = made["keys_base64"][at].as_str().expect("a text");
        let mut unseal = Command::new(binary());
        unseal.args([address.as_str(), "operator", "unseal", encrypted]);
        let refused = unseal.output().expect("an output");
        let refused = String::from_utf8_lossy(&refused.stderr);
        assert!(refused.contains("holdfast ceremony open"), "{refused}");
        let printed = format!("Share for {holder}: {encrypted}");
        let share = ceremony(&["open", "--key", holder], printed.as_bytes());
        let checked = ceremony(&["check", "-"], share.as_bytes());
        assert!(checked.contains("valid") && !checked.contains(&share), "{checked}");
        shares.push(share);
    }
    let set = cluster.http(1).get("sys/share-set").await.expect(200).text;
    std::fs::write(dir.path().join("set"), set).expect("a file");
    ceremony(&["check", "--share-set", "set", "-"], shares[0].as_bytes());
    let mistyped = shares[0].replacen(['0', '1', '2', '3'], "4", 1);
    let mut check = Command::new(binary());
    check.args(["ceremony", "check", "--share-set"]).arg(dir.path().join("set"));
    let refused = check.arg(mistyped).output().expect("an output");
    assert!(!refused.status.success());

    for share in &shares {
        let printed = format!("Share 11: {share}");
        holdfast(&["operator", "unseal", "-"], printed.as_bytes());
    }
    let root = cluster.http(1).with_token(made["root_token"].as_str().expect("a text"));
    root.get("auth/token/lookup-self").await.expect(200);
}
