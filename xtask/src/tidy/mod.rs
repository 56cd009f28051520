//! Checks the repository's own rules in seconds: those that no compiler, linter or `cargo deny` checks.

mod crates;
mod failing_tests;
mod graph;
mod imports;
mod locked_crates;
mod output_files;
mod system_clock;
mod test_targets;
pub(crate) mod version;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::places::Places;
use crate::{sim, sources};

/// What the root of the repository can contain.
const ROOT: &str = "\
    .cargo .ci .git-blame-ignore-revs .gitattributes .github .gitignore ARCHITECTURE.md CHANGELOG.md CONTRIBUTING.md Cargo.lock Cargo.toml \
    LICENSE README.md RELEASING.md SECURITY.md benches changelog chaos clippy.toml cluster-config crates deny.toml docs \
    fuzz packaging proto rustfmt.toml tests xtask";
/// Most lines of a file, without inline tests.
const LINES_MAX: usize = 736;
const LIB_LINES_MAX: usize = 92;
const MAIN_LINES_MAX: usize = 73;
/// Scans that return one page.
const CURSOR_SCANS: [&str; 5] =
    ["read_below", "read_paths_below", "next_below", "read_next", "scan_ordered_after"];
/// The file that implements them.
const CURSOR_HOME: &str = "crates/encryption/barrier/src/listing.rs";
/// The types on which verdicts rest.
const WIRE: &str = "crates/libraries/wire/";
/// Names of files and directories that do not describe the contents.
const EMPTY_NAMES: [&str; 7] = ["util", "utils", "common", "helper", "helpers", "misc", "shared"];
const UNFINISHED: [&str; 6] = ["// TODO", "// FIXME", "// XXX", "// HACK", "# TODO", "# FIXME"];
/// The only places for `unsafe`: the Windows API, locked memory, and the shim that replaces libc functions to inject faults.
const UNSAFE_HOMES: [&str; 3] =
    ["crates/libraries/os/src/windows.rs", "crates/libraries/memory/", "chaos/shim/"];
/// The only places that can call `Txn::key_admin`, besides tests.
const KEY_ADMINS: [&str; 2] = ["crates/encryption/barrier/src/", "crates/server/ceremonies/src/"];
const CONFINED: [&str; 2] = ["crates/mounts/engines/src/", "crates/mounts/auth/src/"];
/// What their dependencies export for privileged code only.
const PRIVILEGED: &str =
    "SysContext SysMethod Asker set_blocked install_proxy enable_identity( seal::";
/// The crates whose timers the simulator controls.
const SIMULATED: &str = "access backup barrier ceremonies consensus contract core engines host identity lease machine \
    membership request workload";
/// Tests must wait for a condition. A sleep is allowed only in a polling loop, which checks a deadline within this
/// many lines.
const DEADLINE_LINES_NEAR: usize = 10;
/// Directories of one machine, and hosts that one machine may not reach.
const MACHINE_FOLDERS: [&str; 4] = ["/work/", "/root/", "/home/", "/Users/"];
const REGISTRY_HOSTS: [&str; 8] = [
    "index.crates.io",
    "static.crates.io",
    "pypi.org",
    "files.pythonhosted.org",
    "registry.npmjs.org",
    "proxy.golang.org",
    "deb.debian.org",
    "repo1.maven.org",
];

/// Checks all files and prints what violates a rule. Returns a note for the summary.
pub(crate) fn run(places: &Places) -> Result<String> {
    // Fails if the patch with the seeded bugs no longer fits.
    sim::add_mutants(places)?;
    let mut files = BTreeMap::new();
    for path in sources::list(&places.root)? {
        // An image is no text.
        if let Ok(text) = fs::read_to_string(places.root.join(&path)) {
            files.insert(path.to_string_lossy().into_owned(), text);
        }
    }
    let mut errors = graph::check(places)?;
    errors.extend(crates::check(&files));
    errors.extend(check_named_places(&files));
    errors.extend(test_targets::check(&files));
    errors.extend(locked_crates::check(&files));
    errors.extend(failing_tests::check(&files));
    errors.extend(files.iter().flat_map(|(path, text)| check(path, text)));
    // A source archive has no history.
    if places.root.join(".git").exists()
        && let Err(error) = version::check(&places.root, env!("CARGO_PKG_VERSION"))
    {
        errors.push(format!("{error:#}"));
    }
    errors.iter().for_each(|error| eprintln!("  {error}"));
    ensure!(errors.is_empty(), "{} errors", errors.len());
    Ok(format!("{} files", files.len()))
}

/// Finds the places that rules name, but that have no file. After a move, such a rule would check nothing.
fn check_named_places(files: &BTreeMap<String, String>) -> Vec<String> {
    let lists = [&UNSAFE_HOMES[..], &KEY_ADMINS, &CONFINED, &output_files::EXEMPT];
    let places =
        lists.concat().into_iter().chain([CURSOR_HOME, WIRE]).chain(system_clock::readers());
    let exists = |place: &str| {
        let mut paths = files.keys().flat_map(|path| [Some(&**path), crates::in_crate(path)]);
        paths.any(|path| path.is_some_and(|path| path.starts_with(place)))
    };
    places
        .filter(|place| !exists(place))
        .map(|place| format!("xtask/src/tidy: a rule names {place}, which does not exist"))
        .collect()
}

/// What is wrong with a file, each with its place.
fn check(path: &str, text: &str) -> Vec<String> {
    let mut errors = Vec::new();
    let top = path.split('/').next().unwrap_or_default();
    if !ROOT.split(' ').any(|allowed| allowed == top) {
        errors
            .push("is not allowed at the root; move it, or add it to xtask/src/tidy/mod.rs".into());
    }
    if path.ends_with("Cargo.toml") && text.contains("[package]") && !text.contains("\n[lints") {
        errors.push("has no lints; add `lints.workspace = true`".to_owned());
    }
    if path.ends_with(".rs") && !text.starts_with("// This file is @generated") {
        errors.extend(check_rust_file(path, text));
    }
    let mut errors: Vec<String> =
        errors.into_iter().map(|what| format!("{path}: {what}")).collect();
    // This file contains what it looks for.
    if path != file!() {
        let lines: Vec<&str> = text.lines().collect();
        for (at, line) in lines.iter().enumerate() {
            let near = lines.get(at.saturating_sub(DEADLINE_LINES_NEAR)..at);
            let found = check_line(path, line, near.unwrap_or_default());
            errors.extend(found.map(|what| format!("{path}:{}: {what}", at + 1)));
        }
    }
    errors
}

fn check_rust_file(path: &str, text: &str) -> Vec<String> {
    let mut errors = imports::check(path, text);
    errors.extend(output_files::check(path, text));
    errors.extend(system_clock::check(path, text));
    let drops_cursor = |statement: &str| {
        statement.contains("&mut Vec::new()")
            && CURSOR_SCANS.iter().any(|scan| statement.contains(scan))
    };
    if ![file!(), CURSOR_HOME].contains(&path) && text.split(';').any(drops_cursor) {
        errors.push(
            "drops the cursor of a scan; read to the end, or use a scan that returns `Bounded`"
                .to_owned(),
        );
    }
    if !text.starts_with("//!") {
        errors.push("has no module comment (`//!`) at the start".to_owned());
    }
    let mut names = path.trim_end_matches(".rs").split('/');
    if let Some(name) = names.find(|name| EMPTY_NAMES.contains(name)) {
        errors.push(format!("the name `{name}` does not describe the contents"));
    }
    let max = match Path::new(path).file_name() {
        Some(name) if name == "lib.rs" => LIB_LINES_MAX,
        Some(name) if name == "main.rs" => MAIN_LINES_MAX,
        _ => LINES_MAX,
    };
    // Clippy ensures that inline tests are at the end.
    let code = text.split("\n#[cfg(test)]\nmod tests {").next();
    let lines = code.unwrap_or_default().lines().count();
    if lines > max {
        errors.push(format!("{lines} lines outside tests; the limit is {max}"));
    }
    errors
}

/// What is wrong with a line. `near` are the lines before it.
fn check_line(path: &str, line: &str, near: &[&str]) -> Option<&'static str> {
    let has = |texts: &[&str]| texts.iter().any(|text| line.contains(text));
    if has(&UNFINISHED) {
        return Some("marks unfinished work");
    }
    if MACHINE_FOLDERS.iter().any(|folder| names_folder(line, folder)) {
        return Some("is a path on one machine; use a relative path");
    }
    if has(&REGISTRY_HOSTS) {
        return Some("is the host of a package registry; use the default one");
    }
    let is_exact = line.contains("\"=");
    if path.ends_with("Cargo.toml") && has(&["-alpha", "-beta", "-rc."]) && !is_exact {
        return Some("is a pre-release; require its exact version: `=`");
    }
    if !path.ends_with(".rs") {
        return None;
    }
    let may_be_unsafe = UNSAFE_HOMES.iter().any(|home| path.starts_with(home));
    if has(&["unsafe_code"]) && !may_be_unsafe {
        return Some("`unsafe` is allowed only in holdfast-memory, the shim and for Windows");
    }
    if path.starts_with(WIRE) && has(&["#[serde("]) && has(&["default"]) {
        return Some("a missing fact must be an error; use `Option` if an older release lacks it");
    }
    if line.starts_with("#[path") {
        return Some("includes a file from elsewhere; move the module, or make it a crate");
    }
    let is_test = path.starts_with("tests/") || path.contains("/tests/");
    let is_confined = CONFINED.iter().any(|home| path.starts_with(home));
    if is_confined && PRIVILEGED.split(' ').any(|name| line.contains(name)) {
        return Some("engines and auth methods are confined; see \"Mounts\" in ARCHITECTURE.md");
    }
    let is_key_admin = is_test || KEY_ADMINS.iter().any(|home| path.starts_with(home));
    if has(&["key_admin"]) && !is_key_admin && !line.starts_with("///") {
        return Some(
            "only ceremonies and key rotation manage keys; move this to holdfast-ceremonies",
        );
    }
    let is_simulated = crates::in_crate(path)
        .and_then(|rest| rest.split_once("/src/"))
        .is_some_and(|(name, _)| SIMULATED.split_whitespace().any(|known| known == name));
    if is_simulated && !is_test && has(&["std::time::"]) && has(&["Instant"]) {
        return Some("real time makes simulations unrepeatable; use `tokio::time::Instant`");
    }
    let is_limited =
        |line: &&str| line.contains(".elapsed()") || line.to_ascii_lowercase().contains("deadline");
    if is_test && has(&[" sleep(", "::sleep("]) && !near.iter().any(is_limited) {
        return Some("tests must not sleep; poll a condition and check a `deadline` in the loop");
    }
    None
}

/// Whether a path starts with the folder. `secret/root/` and `https://host/home/` only contain it.
fn names_folder(line: &str, folder: &str) -> bool {
    // A directory in the containers of Vault's injector, not on a developer's machine.
    let line = line.replace("\"/home/vault\"", "");
    line.match_indices(folder).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        !before.is_some_and(|char| char.is_alphanumeric() || "_-.+*}/~>".contains(char))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violations_are_found() {
        for (path, text) in [
            ("notes.txt", ""),
            ("crates/a/src/a.rs", "//! A.\ntxn.read_below(a,\n&mut Vec::new(), 9)"),
            ("crates/libraries/wire/a.rs", "//! A.\n#[serde(default)]\n"),
            ("crates/tools/cli/src/a.rs", "//! A.\nfs::write(a, b)\n"),
            ("crates/a/src/a.rs", "use std::fs;\n"),
            ("crates/a/src/a.rs", "//! A.\ntxn.key_admin()\n"),
            ("crates/mounts/auth/src/a.rs", "//! A.\nAsker::process()"),
            ("crates/mounts/connectors/src/database/mod.rs", "//! A.\nSystemTime::now()"),
            ("crates/server/host/src/a.rs", "//! A.\nClusterAuthority::generate(a)"),
            ("crates/a/src/util.rs", "//! A.\n"),
            ("crates/a/src/a.rs", "//! A.\n#![expect(unsafe_code)]\n"),
            ("crates/a/src/a.rs", "//! A.\nfn a() {} // TODO: later\n"),
            ("crates/a/src/a.rs", "//! A.\nconst A: &str = \"/home/a\";\n"),
            ("crates/a/tests/a.rs", "//! A.\nfn a() { thread::sleep(SECOND) }\n"),
            ("crates/server/lease/src/a.rs", "//! A.\nuse std::time::{Duration, Instant};\n"),
            ("README.md", "curl https://pypi.org/simple\n"),
            ("deny.toml", "# FIXME\n"),
            ("Cargo.toml", "a = { version = \"0.10.0-alpha.37\" }\n"),
        ] {
            assert_eq!(check(path, text).len(), 1, "{path}: {text}");
        }
    }

    #[test]
    fn rule_that_names_a_moved_file_is_found() {
        let mut files = BTreeMap::new();
        let missing = check_named_places(&files).len();
        files.insert("crates/replication/consensus/src/clock.rs".to_owned(), String::new());
        files.insert(format!("{WIRE}Cargo.toml"), String::new());
        assert_eq!(check_named_places(&files).len() + 2, missing);
    }

    #[test]
    fn similar_text_passes() {
        for (path, text) in [
            ("README.md", "curl https://example.com/root/x secret/home/y\n"),
            ("Cargo.toml", "a = \"=0.10.0-alpha.37\"\n"),
            ("crates/libraries/memory/src/a.rs", "//! A.\n#![expect(unsafe_code)]\n"),
            (
                "tests/src/a.rs",
                "//! A.\nwhile !a() {\nassert!(now() < deadline);\n sleep(TICK);\n}\n",
            ),
        ] {
            assert_eq!(check(path, text), Vec::<String>::new());
        }
    }

    #[test]
    fn files_above_the_limits_are_found() {
        for (name, max) in
            [("lib.rs", LIB_LINES_MAX), ("main.rs", MAIN_LINES_MAX), ("a.rs", LINES_MAX)]
        {
            let path = format!("crates/a/src/{name}");
            let text = format!("//! A.\n{}", "fn a() {}\n".repeat(max - 1));
            let tests = "\n#[cfg(test)]\nmod tests {\n}\n";
            assert!(check(&path, &format!("{text}{tests}")).is_empty());
            assert_eq!(check(&path, &format!("{text}fn b() {{}}\n{tests}")).len(), 1);
        }
    }
}
