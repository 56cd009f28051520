//! Holders decrypt with the real `gpg` and `age`.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_recipients::{HolderKey, OpenError, Recipient, RecipientError};
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use tempfile::TempDir;

const SHARE: &[u8] = b"0a1b2c3d";

/// Runs a program with input and returns its output.
fn run(program: &str, home: &Path, arguments: &[&str], input: &[u8]) -> Vec<u8> {
    let mut child = Command::new(program)
        .env("GNUPGHOME", home)
        .current_dir(home)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    let output = child.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments:?}: {errors}");
    output.stdout
}

/// Whether a program is there. Without it, its tests are skipped, but not in CI.
fn has(program: &str) -> bool {
    holdfast_skip::are_installed(&[Path::new("/usr/bin").join(program)])
}

/// A key ring of GnuPG. Its agent ends with it.
struct Gpg(TempDir);

impl Gpg {
    fn start() -> Option<Self> {
        has("gpg").then(|| Self(tempfile::tempdir().unwrap()))
    }

    fn run(&self, arguments: &[&str], input: &[u8]) -> Vec<u8> {
        let fixed = ["--batch", "--quiet", "--pinentry-mode", "loopback", "--passphrase", ""];
        run("gpg", self.0.path(), &[&fixed, arguments].concat(), input)
    }

    fn export(&self, user: &str) -> String {
        STANDARD.encode(self.run(&["--export", user], b""))
    }
}

impl Drop for Gpg {
    fn drop(&mut self) {
        run("gpgconf", self.0.path(), &["--kill", "all"], b"");
    }
}

#[test]
fn gpg_decrypts() {
    let Some(gpg) = Gpg::start() else { return };
    for (user, algorithm) in [("curve@example", "future-default"), ("rsa@example", "rsa2048")] {
        let usage = if algorithm == "rsa2048" { "encrypt,sign,cert" } else { "default" };
        gpg.run(&["--quick-generate-key", user, algorithm, usage, "1y"], b"");
        let armoured = gpg.run(&["--armor", "--export", user], b"");
        for text in [gpg.export(user), String::from_utf8(armoured).unwrap()] {
            let recipient = Recipient::parse(&text).unwrap_or_else(|why| panic!("{user} {why}"));
            let listed = gpg.run(&["--with-colons", "--list-keys", user], b"");
            let listed = String::from_utf8(listed).unwrap().to_lowercase();
            assert!(listed.contains(&format!("fpr:::::::::{}:", recipient.fingerprint())));
            assert_eq!(gpg.run(&["--decrypt"], &recipient.encrypt(SHARE).unwrap()), SHARE);
        }
    }
}

#[test]
fn unusable_pgp_keys_are_refused() {
    let Some(gpg) = Gpg::start() else { return };
    let refused = |text: &str| Recipient::parse(text).err();
    gpg.run(&["--quick-generate-key", "sign@example", "ed25519", "sign", "1y"], b"");
    assert_eq!(refused(&gpg.export("sign@example")), Some(RecipientError::CannotEncrypt));
    let secret = gpg.run(&["--armor", "--export-secret-keys", "sign@example"], b"");
    assert_eq!(refused(&String::from_utf8(secret).unwrap()), Some(RecipientError::Private));

    let past = ["--faked-system-time", "20200101T000000", "--quick-generate-key"];
    gpg.run(&[&past[..], &["old@example", "future-default", "default", "1y"]].concat(), b"");
    assert_eq!(refused(&gpg.export("old@example")), Some(RecipientError::Expired));
    let both = gpg.run(&["--export"], b"");
    assert_eq!(refused(&STANDARD.encode(both)), Some(RecipientError::Several));

    gpg.run(&["--quick-generate-key", "lost@example", "future-default", "default", "1y"], b"");
    let certificates = gpg.0.path().join("openpgp-revocs.d");
    let lost = Recipient::parse(&gpg.export("lost@example")).unwrap().fingerprint();
    let certificate = certificates.join(format!("{}.rev", lost.to_uppercase()));
    let text = std::fs::read_to_string(certificate).unwrap();
    gpg.run(&["--import"], text.replace(":-----BEGIN", "-----BEGIN").as_bytes());
    assert_eq!(refused(&gpg.export("lost@example")), Some(RecipientError::Revoked));
}

#[test]
fn age_decrypts_and_encrypts() {
    if !has("age") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let run =
        |program, arguments: &[&str], input: &[u8]| run(program, dir.path(), arguments, input);
    run("age-keygen", &["-o", "theirs"], b"");
    let text = run("age-keygen", &["-y", "theirs"], b"");
    let recipient = Recipient::parse(&String::from_utf8(text).unwrap()).unwrap();
    let file = recipient.encrypt(SHARE).unwrap();
    assert_eq!(run("age", &["-d", "-i", "theirs"], &file), SHARE);

    // A holder key is one of age, in both directions.
    let ours = HolderKey::generate();
    std::fs::write(dir.path().join("ours"), ours.to_text().as_bytes()).unwrap();
    let public = run("age-keygen", &["-y", "ours"], b"");
    assert_eq!(String::from_utf8(public).unwrap().trim(), ours.recipient().fingerprint());
    let to_both = ["-r", &recipient.fingerprint(), "-r", &ours.recipient().fingerprint()];
    let file = run("age", &to_both, SHARE);
    assert_eq!(ours.open(&file).unwrap().as_slice(), SHARE);
}

#[test]
fn other_texts_are_refused() {
    let refused = |text: &str| Recipient::parse(text).err();
    assert_eq!(refused(&HolderKey::generate().to_text()), Some(RecipientError::Private));
    assert_eq!(refused(&"A".repeat(70_000)), Some(RecipientError::TooLong));
    let mut mistyped = HolderKey::generate().recipient().fingerprint();
    mistyped.replace_range(10..11, if mistyped[10..].starts_with('q') { "p" } else { "q" });
    for text in ["", "keybase:alice", "AAAA", "-----BEGIN PGP PUBLIC KEY BLOCK-----", &mistyped] {
        assert_eq!(refused(text), Some(RecipientError::Unknown), "{text}");
    }
}

/// `age --passphrase --armor` needs a terminal, so its file is recorded.
#[test]
fn passphrase_of_age_opens_with_a_bounded_work_factor() {
    let open = |file: &[u8]| holdfast_recipients::decrypt_with_passphrase(file, "a b");
    let file = holdfast_recipients::dearmor(include_str!("passphrase.age")).unwrap();
    assert_eq!(open(&file).unwrap().as_slice(), b"share");
    let costly = String::from_utf8_lossy(&file).replace(" 18\n", " 21\n");
    assert_eq!(open(costly.as_bytes()), Err(OpenError::WorkFactor));
}
