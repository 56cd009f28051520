//! A server that fails to start: the error explains it, and the log files are kept.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// Pretends to create certificates, and exits as soon as it is started as a server.
const SERVER: &str = "#!/bin/sh\ncase $1 in\nserver) echo 'no disk for me'; exit 7 ;;\nesac\n";

#[test]
fn start_failure_names_exit_code_and_kept_log() {
    let folder = tempfile::tempdir().unwrap();
    let binary = folder.path().join("holdfast");
    fs::write(&binary, SERVER).unwrap();
    fs::set_permissions(&binary, Permissions::from_mode(0o700)).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-chaos"));
    command.args(["run", "leader-kill", "--json", "--binary"]).arg(binary);
    let done = command.arg("--out").arg(folder.path()).output().unwrap();
    assert_eq!(done.status.code(), Some(3), "{done:?}");
    let message = String::from_utf8(done.stderr).unwrap();
    assert!(message.starts_with("error: node 1 did not start; see "), "{message}");
    assert!(message.contains("it ended with exit status: 7"), "{message}");
    let (_, kept) = message.trim().rsplit_once("are kept in ").unwrap();
    let log = Path::new(kept).join("node1.log");
    assert!(message.contains(log.to_str().unwrap()), "{message}");
    assert_eq!(fs::read_to_string(log).unwrap(), "no disk for me\n");
    assert!(!Path::new(kept).join("packets").exists());
    fs::remove_dir_all(kept).unwrap();
}
