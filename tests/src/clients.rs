//! Runs third-party clients as programs.

use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

/// Time limit for the tests of one client.
const DEADLINE: Duration = Duration::from_secs(180);

/// Runs the tests of a client to the end.
///
/// # Panics
/// If they fail or take too long. The message contains their output.
pub async fn must_succeed(mut command: Command) {
    command.stdin(Stdio::null()).kill_on_drop(true);
    let run = tokio::time::timeout(DEADLINE, command.output()).await;
    let ended = run.expect("the client's tests must end in time");
    let ended = ended.expect("the client's tests must start");
    assert!(
        ended.status.success(),
        "{}\n{}",
        String::from_utf8_lossy(&ended.stdout),
        String::from_utf8_lossy(&ended.stderr)
    );
}
