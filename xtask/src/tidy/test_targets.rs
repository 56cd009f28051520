//! Finds tests that no command would run, and crates with more test binaries than they need.

use std::collections::BTreeMap;

/// The languages of code blocks that rustdoc runs or compiles. A block without one is Rust.
const RUST_BLOCKS: [&str; 5] = ["", "rust", "no_run", "should_panic", "compile_fail"];

/// Checks all files, which are given by their paths.
pub(super) fn check(files: &BTreeMap<String, String>) -> Vec<String> {
    let mut errors = Vec::new();
    for (path, text) in files {
        if let Some(package) = path.strip_suffix("/Cargo.toml") {
            errors.extend(check_package(files, package, text));
        } else if has_tests(text) && !is_compiled(files, path) {
            errors.push(format!("{path}: has tests, but no `mod` leads to it"));
        }
    }
    errors
}

fn check_package(files: &BTreeMap<String, String>, package: &str, manifest: &str) -> Vec<String> {
    let mut errors = Vec::new();
    let has_library = files.contains_key(&format!("{package}/src/lib.rs"));
    let is_off = |name: &str, setting: &str| {
        let target = if has_library && name != "main.rs" { "lib]" } else { "[bin]]" };
        let mut sections = manifest.split("\n[").filter(|it| it.starts_with(target));
        sections.any(|section| section.contains(&format!("\n{setting} = false")))
    };
    let below = |directory: &str| {
        let prefix = format!("{package}/{directory}/");
        let rust = files.iter().filter(|(path, _)| path.ends_with(".rs"));
        rust.filter_map(move |(path, text)| Some((path.strip_prefix(&prefix)?, text)))
    };
    for (name, text) in below("src") {
        if is_off(name, "test") && has_tests(text) {
            errors.push(format!(
                "{package}/src/{name}: has tests; remove `test = false` from the manifest"
            ));
        }
        if is_off(name, "doctest") && has_example(text) {
            errors.push(format!(
                "{package}/src/{name}: has an example; remove `doctest = false` from the manifest"
            ));
        }
    }
    let is_binary = |name: &str| !name.trim_end_matches("/main.rs").contains('/');
    // The instruction counts are apart from the system tests, because they need an optimized RocksDB.
    if package != "tests" && below("tests").filter(|(name, _)| is_binary(name)).count() > 1 {
        errors.push(format!("{package}/tests: each file is linked separately; make them modules of one `NAME/main.rs`"));
    }
    errors
}

fn has_tests(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim_start);
    lines.any(|line| line.starts_with("#[test]") || line.starts_with("#[tokio::test"))
}

fn has_example(text: &str) -> bool {
    let lines = text.lines().map(str::trim_start);
    let comments =
        lines.filter_map(|line| line.strip_prefix("///").or_else(|| line.strip_prefix("//!")));
    let fences = comments.filter_map(|line| line.trim().strip_prefix("```"));
    let mut languages = fences.step_by(2).filter_map(|fence| fence.split(',').next());
    languages.any(|language| RUST_BLOCKS.contains(&language))
}

/// Whether a file is the root of a target, or is declared by a parent that is compiled. Other files than Rust's are.
fn is_compiled(files: &BTreeMap<String, String>, path: &str) -> bool {
    let module = path.strip_suffix("/mod.rs").or_else(|| path.strip_suffix(".rs"));
    let Some((directory, name)) = module.and_then(|module| module.rsplit_once('/')) else {
        return true;
    };
    let package = directory.strip_suffix("/tests");
    let is_in_tests = package.is_some_and(|it| files.contains_key(&format!("{it}/Cargo.toml")));
    if ["lib", "main"].contains(&name) || is_in_tests && !path.ends_with("/mod.rs") {
        return true;
    }
    ["lib", "main", "mod"].iter().any(|parent| {
        let parent = format!("{directory}/{parent}.rs");
        let declares = |text: &String| {
            let mut lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
            lines.any(|line| line.ends_with(&format!("mod {name};")))
        };
        files.get(&parent).is_some_and(declares) && is_compiled(files, &parent)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEST: &str = "#[test]\nfn t() {}\n";

    fn errors(manifest: &str, files: &[(&str, &str)]) -> usize {
        let manifest = [("Cargo.toml", manifest)];
        let files = files.iter().chain(&manifest);
        check(&files.map(|(path, text)| (format!("a/{path}"), (*text).to_owned())).collect()).len()
    }

    #[test]
    fn tests_in_undeclared_modules_are_found() {
        for (root, found) in [("mod b;\n", 0), ("// mod b;\n", 1), ("", 1)] {
            let files = [
                ("tests/a/main.rs", root),
                ("tests/a/b/mod.rs", "pub mod c;\n"),
                ("tests/a/b/c.rs", TEST),
            ];
            assert_eq!(errors("", &files), found, "{root}");
        }
    }

    #[test]
    fn tests_that_the_manifest_turns_off_are_found() {
        let (example, diagram) = ("/// ```\n/// f();\n/// ```\n", "//! ```text\n//! a\n//! ```\n");
        for (manifest, text, found) in [
            ("\n[lib]\ntest = false\n", TEST, 1),
            ("\n[lib]\ndoctest = false\n", TEST, 0),
            ("\n[lib]\ndoctest = false\n", example, 1),
            ("\n[lib]\ndoctest = false\n", diagram, 0),
            ("\n[[bin]]\ntest = false\n", TEST, 0),
            ("", example, 0),
        ] {
            assert_eq!(errors(manifest, &[("src/lib.rs", text)]), found, "{manifest}{text}");
        }
    }

    #[test]
    fn second_test_binary_is_found() {
        assert_eq!(errors("", &[("tests/a.rs", TEST)]), 0);
        assert_eq!(errors("", &[("tests/a.rs", TEST), ("tests/b/main.rs", TEST)]), 1);
    }
}
