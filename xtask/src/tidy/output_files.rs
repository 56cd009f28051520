//! Finds commands that write a file without `OutputFile`, which handles pipes, devices and links.

use super::crates::in_crate;

/// The crates that get paths from users' commands.
const CRATES: [&str; 6] = ["holdfast", "agent", "cli", "kubernetes", "migrate", "scan"];
/// Files in a private directory, Unix sockets, and the test that generates the CLI reference.
pub(super) const EXEMPT: [&str; 3] =
    ["agent/src/memory_files.rs", "agent/src/socket.rs", "holdfast/src/help/reference.rs"];
const WRITES: [&str; 8] = [
    "fs::write(",
    "fs::copy(",
    "fs::rename(",
    "File::create",
    "File::options",
    "OpenOptions::",
    ".persist",
    "_secret_file(",
];

pub(super) fn check(path: &str, text: &str) -> Vec<String> {
    let Some((name, file)) = in_crate(path).and_then(|path| path.split_once("/src/")) else {
        return Vec::new();
    };
    let is_exempt = EXEMPT.iter().any(|own| path.contains(own));
    if !CRATES.contains(&name) || is_exempt || file.contains("tests") {
        return Vec::new();
    }
    let code = text
        .split("\n#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default()
        .replace("NewFile::", "");
    WRITES
        .iter()
        .filter(|call| code.contains(**call))
        .map(|call| format!("writes a file with `{call}`; use `holdfast_agent::OutputFile`"))
        .collect()
}
