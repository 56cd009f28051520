//! Commands without a server read files as users save them, or say why they cannot.

use std::path::Path;
use std::process::Command;

/// Writes files, and returns whether a command succeeds and what it prints on standard error.
fn run(files: &[(&str, &[u8])], args: &[&str]) -> (bool, String) {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, content) in files {
        std::fs::write(dir.path().join(name), content).expect("a file");
    }
    let done = Command::new(Path::new(env!("CARGO_BIN_EXE_holdfast")))
        .args(args)
        .current_dir(&dir)
        .env_clear()
        .output()
        .expect("holdfast");
    let errors = String::from_utf8_lossy(&done.stderr).into_owned();
    (done.status.success(), errors)
}

/// As `>` of Windows PowerShell writes it.
fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn agent_check_reads_templates() {
    let config = utf16("template {\n source = \"in\"\n destination = \"out\"\n}\n");
    for (template, expected) in [
        (utf16("{{ with secret \"a\" }}\n{{ end }}\n"), ""),
        (utf16("{{ with secret \"a\" }}\n"), "template out"),
        (b"a\ncaf\xe9".to_vec(), ""),
        (b"a\n{{ `\xe9` }}".to_vec(), "line 2: a string is not UTF-8"),
    ] {
        let files = [("agent.hcl", &config[..]), ("in", &template[..])];
        let (is_valid, errors) = run(&files, &["agent", "--check", "--config", "agent.hcl"]);
        assert_eq!(is_valid, expected.is_empty(), "{errors}");
        assert!(errors.contains(expected), "{errors}");
    }
}

#[test]
fn server_says_what_is_wrong_with_its_configuration() {
    for (config, expected) in [
        ("storage \"raft\" {\n  path = \"data\"\n}\n", "of Vault"),
        ("{\"listener\": {\"tcp\": {}}}", "of Vault"),
        ("# comment\n[nod]\n", "line 2"),
    ] {
        let (started, errors) = run(&[("a", &utf16(config))], &["server", "--config", "a"]);
        assert!(!started && errors.contains(expected), "{errors}");
    }
}
