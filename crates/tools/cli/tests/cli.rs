//! Tests of what distinguishes the `holdfast-cli` program from `holdfast`.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Calls the program by the line's first word, as a link does. Returns the exit code, standard output and standard error.
fn run(line: &str) -> (Option<i32>, String, String) {
    let mut words = line.split(' ');
    let output = Command::new(env!("CARGO_BIN_EXE_holdfast-cli"))
        .arg0(words.next().unwrap_or_default())
        .args(words)
        .env_clear()
        .env("VAULT_ADDR", "http://127.0.0.1:1")
        .env("VAULT_TOKEN", "s3cret")
        .output()
        .expect("the program starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let code = output.status.code();
    (code, text(&output.stdout), text(&output.stderr))
}

#[test]
fn help_lists_only_client_commands() {
    for (line, listed, omitted) in [
        ("holdfast-cli --help", "\n  kv ", "\n  server "),
        ("holdfast-cli --help", "\n  kubernetes ", "\n  dev "),
        ("holdfast-cli --help", "Exit codes:", "`server`"),
        ("holdfast-cli operator --help", "unseal", "migrate-data"),
        ("holdfast-cli man", "holdfast\\-cli\\-kv", "cli\\-server"),
        ("holdfast-cli completion fish", "-c holdfast-cli", "\"dev\""),
    ] {
        let (code, text, _) = run(line);
        assert_eq!(code, Some(0), "{line}");
        assert!(text.contains(listed), "{line}: {listed}");
        assert!(!text.contains(omitted), "{line}: {omitted}");
    }
}

#[test]
fn server_commands_name_the_other_binary() {
    for line in [
        "holdfast-cli server",
        "holdfast-cli server --help",
        "holdfast-cli server --address a --join b --token s3cret",
        "holdfast-cli dev --nodes 3",
        "holdfast-cli operator migrate-data --data-dir data -",
        "holdfast-cli pkcs11-worker",
        "vault server -config=vault.hcl",
        "vault server -dev -dev-root-token-id=s3cret",
    ] {
        let (code, text, errors) = run(line);
        assert_eq!((code, text.as_str()), (Some(1), ""), "{line}");
        assert!(errors.contains("the `holdfast` binary"), "{line}: {errors}");
        assert!(!errors.contains("s3cret"), "{line}");
    }
}

#[test]
fn name_of_the_link_selects_the_dialect() {
    for (line, expected, start) in [
        ("holdfast-cli version", 0, "holdfast-cli "),
        ("holdfast version", 0, "holdfast "),
        ("vault -version", 0, "Vault v"),
        ("bin/bao version", 0, "OpenBao v"),
        ("holdfast-cli unknown", 1, "error: "),
        ("vault unknown", 127, "error: "),
        ("holdfast-cli read a", 1, "error: cannot "),
        ("vault read a", 2, "cannot "),
        ("vault status", 1, "cannot "),
    ] {
        let (code, text, errors) = run(line);
        assert_eq!(code, Some(expected), "{line}");
        let printed = text + &errors;
        assert!(printed.starts_with(start), "{line}: {printed}");
    }
}

#[test]
fn curl_command_gets_the_token_from_the_same_program() {
    for name in ["holdfast-cli", "holdfast", "vault"] {
        let (_, text, _) = run(&format!("{name} read --output-curl-string a"));
        assert!(text.contains(&format!("$({name} print token)")), "{text}");
    }
}

#[test]
fn token_is_printed_although_the_ca_file_is_lost() {
    let output = Command::new(env!("CARGO_BIN_EXE_holdfast-cli"))
        .args(["print", "token"])
        .env_clear()
        .envs([("HOLDFAST_TOKEN", "s3cret"), ("HOLDFAST_CACERT", "lost.pem")])
        .output()
        .unwrap();
    assert_eq!(output.stdout, b"s3cret\n");
}
