//! Finds the commit that is being built, for `--version` and `operator members`.
//!
//! This is a macro, so that a new commit recompiles only the programs that call it. A build script would also recompile
//! the library of its package, and all that depends on that.

use proc_macro::TokenStream;
use std::path::{Path, PathBuf};
use std::process::Command;

/// `git archive` replaces this text with the commit; see `.gitattributes`.
const ARCHIVED: &str = "$Format:%H$";
const DIGITS: usize = 8;

/// Expands to the start of the hash of the commit that was checked out or archived, or to `""` if it is not known.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let (commit, files) = checked_out().unwrap_or_else(|| (ARCHIVED.to_owned(), Vec::new()));
    let is_hash = |text: &&str| text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let commit = commit.get(..DIGITS).filter(is_hash).unwrap_or_default();
    // Cargo compiles the caller again when an included file changes. The bytes do not reach the program.
    let files = files.iter().filter_map(|file| file.to_str());
    let included: String =
        files.map(|file| format!("const _: &[u8] = include_bytes!({file:?});")).collect();
    let block = format!("{{ {included} {commit:?} }}");
    block.parse().expect("a block with string literals")
}

/// The commit, and the files of Git that change with it.
fn checked_out() -> Option<(String, Vec<PathBuf>)> {
    let caller = std::env::var_os("CARGO_MANIFEST_DIR")?;
    let mut above = Path::new(&caller).ancestors();
    let root = above.find(|directory| directory.join("Cargo.lock").exists())?;
    let git = |args: &[&str]| {
        let mut command = Command::new("git");
        // A tree without `.git` may lie in another repository, whose commit is not its own.
        command.args(["--git-dir=.git", "rev-parse"]).args(args);
        let output = command.current_dir(root).output();
        let output = output.ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    let branch = git(&["--symbolic-full-name", "HEAD"])?;
    let mut files = Vec::new();
    // The reflog also changes if the branch is packed, and has no file of its own.
    for name in ["HEAD", "logs/HEAD", &branch] {
        files.push(root.join(git(&["--git-path", name])?));
    }
    files.retain(|file| file.exists());
    Some((git(&["HEAD"])?, files))
}
