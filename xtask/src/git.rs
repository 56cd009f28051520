//! Runs Git commands that take only moments.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::child::capture;

/// Runs Git in a repository, also if a hook's environment names another one. Returns its output.
pub(crate) fn git(repository: &Path, args: &[&str]) -> Result<String> {
    let mut command = Command::new("git");
    for name in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
        command.env_remove(name);
    }
    command.args(["-c", "log.showSignature=false", "-c", "color.ui=never"]);
    let output = capture(command.arg("-C").arg(repository).args(args))?;
    Ok(output.trim_end().to_owned())
}
