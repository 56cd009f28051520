//! Moves this program into a network namespace that has only a loopback interface.
//!
//! The nodes, the relay and the clients of its runs can then reach nothing but each other, and no other program takes
//! their ports. The relay adds the delays between regions, because not every kernel has netem. The namespace has no name
//! and ends with its last process.

use anyhow::Context;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Set for the program in the namespace.
const INSIDE: &str = "HOLDFAST_CHAOS_IN_NAMESPACE";

pub(crate) fn is_entered() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Replaces this process with the same command in a new namespace. Returns if it is in one already, or if this machine
/// cannot create one; the report of each run says so.
pub(crate) fn enter() -> anyhow::Result<()> {
    if is_entered() || !is_supported() {
        return Ok(());
    }
    let program = std::env::current_exe().context("finding this program")?;
    let error = unshare().arg(program).args(std::env::args_os().skip(1)).env(INSIDE, "1").exec();
    Err(error).context("entering a network namespace")
}

fn is_supported() -> bool {
    unshare().arg("true").output().is_ok_and(|done| done.status.success())
}

/// A command that runs its arguments in a new namespace, under the same process id.
fn unshare() -> Command {
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.args(["--map-current-user", "--keep-caps"]);
    }
    let script = r#"PATH=$PATH:/usr/sbin ip link set lo up && exec "$@""#;
    command.args(["--net", "sh", "-c", script, "sh"]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_runs_in_another_namespace() {
        if !is_supported() {
            return holdfast_tests::unsupported("it needs `unshare`, `ip` and network namespaces");
        }
        let link = "/proc/self/ns/net";
        let outside = std::fs::read_link(link).unwrap();
        let done = unshare().args(["readlink", link]).output().unwrap();
        let inside = String::from_utf8(done.stdout).unwrap();
        assert!(inside.starts_with("net:"), "{inside}");
        assert_ne!(inside.trim(), outside.to_str().unwrap());
    }
}
