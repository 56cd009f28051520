//! Finds the commit that is being built, for `--version` and `operator members`, and sets the stack size.

use std::path::Path;
use std::process::Command;

/// `git archive` replaces this text with the commit; see `.gitattributes`.
const ARCHIVED: &str = "$Format:%H$";
/// The root of the source tree. A tree without `.git` may lie in another repository, whose commit is not its own.
const ROOT: &str = "../..";
const DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let commit = checked_out().unwrap_or_else(|| ARCHIVED.to_owned());
    let is_hash = |text: &&str| text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let commit = commit.get(..DIGITS).filter(is_hash).unwrap_or_default();
    println!("cargo::rustc-env=HOLDFAST_COMMIT={commit}");
    // The main thread gets 8 MiB as on other systems, instead of 1 or 2 MiB.
    let target = std::env::var("TARGET").unwrap_or_default();
    if target.contains("windows-msvc") {
        println!("cargo::rustc-link-arg-bins=/STACK:8388608");
    } else if target.contains("windows") {
        println!("cargo::rustc-link-arg-bins=-Wl,--stack,8388608");
    }
}

fn checked_out() -> Option<String> {
    let git = |args: &[&str]| {
        let mut command = Command::new("git");
        let output = command
            .current_dir(ROOT)
            .args(["--git-dir=.git", "rev-parse"])
            .args(args)
            .output();
        let output = output.ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    let branch = git(&["--symbolic-full-name", "HEAD"])?;
    // The reflog also changes if the branch is packed, and has no file of its own.
    for name in ["HEAD", "logs/HEAD", &branch] {
        let file = Path::new(ROOT).join(git(&["--git-path", name])?);
        if file.exists() {
            println!("cargo::rerun-if-changed={}", file.display());
        }
    }
    git(&["HEAD"])
}
