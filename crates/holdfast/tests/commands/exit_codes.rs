//! Tests of the program as scripts use it.

use std::process::{Command, Output};

/// The program, with secrets in its environment and an address where nothing listens.
fn holdfast(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    command.env_clear().args(args);
    command.env("HOLDFAST_ADDR", "http://127.0.0.1:1");
    let names = "HOLDFAST_TOKEN VAULT_DEV_ROOT_TOKEN_ID VAULT_DEV_LISTEN_ADDRESS";
    command.envs(names.split(' ').map(|name| (name, "s3cret")));
    command
}

fn run(line: &str) -> Output {
    let args: Vec<_> = line.split(' ').collect();
    holdfast(&args).output().expect("the program starts")
}

#[test]
fn errors_go_to_stderr_with_exit_code_one() {
    for (line, error) in [
        ("kv gett", "unrecognized subcommand"),
        ("status", "127.0.0.1:1"),
        ("kv get secret/a", "127.0.0.1:1"),
        ("man --output-curl-string", "send one request"),
        ("operator init --status --out a", "--out has no effect with"),
        ("operator snapshot verify a --region b", "unless FILE is"),
        ("completion csh", "bash, zsh, fish"),
        ("man --dir Cargo.toml/man", "cannot create Cargo.toml/man"),
    ] {
        let output = run(line);
        assert_eq!(output.status.code(), Some(1), "{line}");
        assert!(output.stdout.is_empty(), "{line}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(error), "{line}");
    }
}

#[test]
fn documentation_needs_no_server_and_shows_no_environment_values() {
    for (line, expected) in [
        ("--help", "Operate a cluster:"),
        ("-h", "Operate a cluster:"),
        ("help", "Exit codes:"),
        ("--version", "holdfast "),
        ("dev --help", "VAULT_DEV_ROOT_TOKEN_ID"),
        ("kv get --help", "Examples:"),
        ("completion bash", "complete -F"),
        ("completion zsh", "#compdef holdfast"),
        ("completion fish", "complete -c holdfast"),
        ("man", ".SH EXIT STATUS"),
    ] {
        let output = run(line);
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && text.contains(expected), "{line}");
        assert!(!text.contains("s3cret") && !text.contains("pkcs11-worker"));
    }
}

#[test]
fn man_writes_a_page_per_command() {
    let dir = tempfile::tempdir().unwrap();
    let mut man = holdfast(&["man", "--dir", "man1"]);
    assert!(man.current_dir(&dir).output().unwrap().status.success());
    for name in ["dev", "kv-get", "operator-snapshot-schedule-set"] {
        let file = dir.path().join(format!("man1/holdfast-{name}.1"));
        let page = std::fs::read_to_string(file).unwrap();
        assert!(page.contains(".SH EXAMPLES") && !page.contains("s3cret"));
    }
}

#[test]
fn closed_pipe_causes_no_panic() {
    for args in [&["man"][..], &["completion", "bash"]] {
        let (_, writer) = std::io::pipe().unwrap();
        let output = holdfast(args).stdout(writer).output().unwrap();
        assert_eq!((output.status.code(), output.stderr), (Some(1), vec![]));
    }
}

#[test]
fn files_of_the_user_are_not_taken_for_leftovers() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("certs/key");
    std::fs::create_dir(dir.path().join("certs")).unwrap();
    std::fs::write(&key, "mine").unwrap();
    // The last flag of each would fail later, so neither keeps running.
    for (line, error) in [
        ("dev --listen 127.0.0.1:0 --data-dir . --log-level x", "would replace"),
        ("kubernetes csi --service-account x --socket certs/key --socket x/y", "not a socket"),
    ] {
        let mut command = holdfast(&Vec::from_iter(line.split(' ')));
        let output = command.current_dir(&dir).output().unwrap();
        assert_eq!(std::fs::read(&key).unwrap(), b"mine");
        assert!(String::from_utf8_lossy(&output.stderr).contains(error));
    }
}
