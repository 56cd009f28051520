//! Keeps the build results of one checkout apart from those of the others that share cargo's build directory.
//!
//! Cargo identifies a workspace crate by its relative path and trusts modification times, so one checkout would run
//! the code of another. But it also hashes the path of `RUSTC_WORKSPACE_WRAPPER` into the directories of workspace
//! crates, and of no others. Each checkout therefore has wrappers of its own, and dependencies stay shared.
//!
//! Invariant: a build result is used only for the files that it was compiled from. The tests check it with real builds.

use std::fs::{self, File, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use anyhow::{Context, Result};

use crate::sources;

/// Records the output directory of each crate, so that it can be deleted later. A crate is compiled
/// incrementally only from its second time: that costs a fifth more, and most crates of a clone are compiled once.
/// Other shells than bash drop variables such as `CARGO_BIN_EXE_holdfast-cli` from the environment.
const WRAPPER: &str = r#"#!/usr/bin/env bash
home=${0%/*} arguments=() is_known= previous=
for argument; do
  if [ "$previous" = --out-dir ]; then
    if grep -qsxF "$argument" "$home/units"; then is_known=1; else echo "$argument" >>"$home/units"; fi
  elif [[ $argument = incremental=* ]]; then
    if [ -n "$is_known" ]; then argument=incremental=$home/incremental; else unset 'arguments[-1]' && continue; fi
  fi
  arguments+=("$argument") previous=$argument
done
set -- "${arguments[@]}"
"#;
/// The name of each wrapper and its last line. `cargo clippy` would use one wrapper for all checkouts.
const COMPILERS: [(&str, &str); 3] = [
    ("rustc", r#"exec "$@""#),
    ("clippy", r#"exec clippy-driver "$@" -D warnings"#),
    // Set for cargo itself, the variable would make it compile most dependencies again.
    ("rustdoc", r#"RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -D warnings -Z unstable-options --check"#),
];
/// A file whose modification time is this many seconds before its last change has been backdated.
const BACKDATED_SECONDS_MIN: i64 = 2;

/// One checkout's part of the build directory.
#[derive(Clone)]
pub(crate) struct Checkout {
    /// Cargo's build directory.
    pub(crate) build: PathBuf,
    /// The wrappers, a link to the source tree, and other files that are deleted with it.
    pub(crate) home: PathBuf,
}

impl Checkout {
    /// Registers a source tree. Deletes the results of trees that are gone. Gives backdated files the current time,
    /// because cargo would not notice that they have changed.
    pub(crate) fn open(root: &Path, build: &Path) -> Result<Self> {
        let all = build.join("checkouts");
        fs::create_dir_all(&all).with_context(|| format!("cannot create {}", all.display()))?;
        let lock = File::create(build.join("checkouts.lock")).and_then(|it| it.lock().map(|()| it));
        let _lock = lock.with_context(|| format!("cannot lock {}", all.display()))?;
        let at = |home: PathBuf| Self { build: build.to_owned(), home };
        for entry in fs::read_dir(&all)? {
            let other = at(entry?.path());
            if matches!(other.home.join("root").try_exists(), Ok(false)) {
                other.delete()?;
            }
        }
        let mut hasher = DefaultHasher::new();
        root.hash(&mut hasher);
        let this = at(all.join(format!("{:016x}", hasher.finish())));
        let touch = |file: &PathBuf| File::open(file)?.set_modified(SystemTime::now());
        if this.backdated_files(root)?.iter().try_for_each(touch).is_err() {
            this.delete()?;
        }
        this.register(root).with_context(|| format!("cannot write to {}", this.home.display()))?;
        Ok(this)
    }

    /// Makes a cargo command use the build directory.
    pub(crate) fn configure(&self, cargo: &mut Command) {
        cargo
            .env("CARGO_BUILD_BUILD_DIR", &self.build)
            .env("RUSTC_WORKSPACE_WRAPPER", self.home.join("rustc"))
            // Without it, a `cdylib` has no hash in its name, and the checkouts overwrite each other's.
            .env("__CARGO_DEFAULT_LIB_METADATA", "holdfast");
    }

    /// Makes a configured `cargo check` run clippy, with warnings as errors.
    pub(crate) fn use_clippy(&self, cargo: &mut Command) {
        cargo.env("RUSTC_WORKSPACE_WRAPPER", self.home.join("clippy"));
    }

    /// Makes a configured `cargo doc` run rustdoc's lints, with warnings as errors. It writes no pages, which take most of
    /// the time.
    pub(crate) fn lint_docs(&self, cargo: &mut Command) {
        // rustdoc needs the metadata of all crates, which clippy has already made.
        self.use_clippy(cargo);
        cargo.env("RUSTDOC", self.home.join("rustdoc"));
    }

    /// Has a directory outside the build directory deleted with this checkout's results. There can be one.
    pub(crate) fn own(&self, directory: &Path) -> Result<()> {
        let note = self.home.join("owned");
        fs::write(&note, directory.as_os_str().as_encoded_bytes())
            .with_context(|| format!("cannot write {}", note.display()))
    }

    fn register(&self, root: &Path) -> std::io::Result<()> {
        if !self.home.exists() {
            fs::create_dir(&self.home)?;
            symlink(root, self.home.join("root"))?;
        }
        for (name, last_line) in COMPILERS {
            let (file, script) = (self.home.join(name), format!("{WRAPPER}{last_line}\n"));
            if !fs::read_to_string(&file).is_ok_and(|old| old == script) {
                fs::write(&file, script)?;
                fs::set_permissions(&file, Permissions::from_mode(0o755))?;
            }
        }
        fs::write(self.home.join("opened"), "Its time is that of the last command.\n")
    }

    /// The files that have changed since the last command but claim to be older, as after `tar -x`, `cp -p` or `mv`.
    fn backdated_files(&self, root: &Path) -> Result<Vec<PathBuf>> {
        let Ok(opened) = fs::metadata(self.home.join("opened")) else {
            return Ok(Vec::new());
        };
        let changed = |file: &fs::Metadata| (file.ctime(), file.ctime_nsec());
        let is_backdated = |file: fs::Metadata| {
            changed(&file) > changed(&opened)
                && file.ctime() - file.mtime() >= BACKDATED_SECONDS_MIN
        };
        let files = sources::list(root)?.into_iter().map(|path| root.join(path));
        Ok(files.filter(|path| fs::metadata(path).is_ok_and(is_backdated)).collect())
    }

    /// Deletes everything that was compiled from this checkout.
    fn delete(&self) -> Result<()> {
        if let Ok(owned) = fs::read_to_string(self.home.join("owned")) {
            remove(Path::new(&owned))?;
        }
        let units = fs::read_to_string(self.home.join("units")).unwrap_or_default();
        // Cargo keeps all files of a unit in `PROFILE/build/PACKAGE/HASH`, and its output in `out` below that.
        let outputs = units.lines().map(Path::new);
        let own = outputs.filter(|out| out.starts_with(&self.build) && out.ends_with("out"));
        for unit in own.filter_map(Path::parent) {
            remove(unit)?;
        }
        remove(&self.home)
    }
}

/// Removes a file or a directory, if it exists.
pub(crate) fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other.with_context(|| format!("cannot remove {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::{Duration, UNIX_EPOCH};

    use tempfile::TempDir;

    use super::*;
    use crate::cargo::{self, Profile};
    use crate::places::Places;

    /// A machine with a cache, and a dependency that is outside of all clones.
    struct Machine(TempDir);

    impl Machine {
        fn new() -> Self {
            let machine = Self(TempDir::new().unwrap());
            let manifest = "[package]\nname = \"outside\"\nedition = \"2024\"\n";
            machine.write("outside/Cargo.toml", manifest);
            machine.write("outside/src/lib.rs", "");
            machine
        }

        /// All files have the same old date, as in a source archive.
        fn write(&self, name: &str, text: &str) {
            let path = self.0.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            let old = UNIX_EPOCH + Duration::from_secs(1_000_000_000);
            File::open(path).unwrap().set_modified(old).unwrap();
        }

        fn clone_with(&self, name: &str, text: &str, test: &str) {
            let manifest = "[package]\nname = \"one\"\nedition = \"2024\"\n[workspace]\n\
                [lib]\ncrate-type = [\"cdylib\"]\n[dependencies]\noutside.path = \"../outside\"\n";
            let main = format!("fn main() {{ print!({text:?}) }}\n#[test]\nfn t() {{ {test} }}\n");
            let lib = format!("#[unsafe(no_mangle)]\npub static TEXT: &str = {text:?};\n");
            self.write(&format!("{name}/Cargo.toml"), manifest);
            self.write(&format!("{name}/src/main.rs"), &main);
            self.write(&format!("{name}/src/lib.rs"), &lib);
        }

        fn open(&self, name: &str) -> Places {
            let at = |name: &str| self.0.path().join(name);
            Places::open(&at(name), &at("cache"), &at("cache/build")).unwrap()
        }

        /// The directories of the compiled units.
        fn results(&self) -> BTreeSet<PathBuf> {
            let entries = |path| fs::read_dir(path).unwrap().map(|it| it.unwrap().path());
            entries(self.0.path().join("cache/build/debug/build")).flat_map(entries).collect()
        }
    }

    /// Whether the command succeeded, and its messages.
    fn run(mut cargo: Command, args: &str) -> (bool, String) {
        let output = cargo.args(args.split(' ')).arg("--offline").output().unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    }

    fn build(places: &Places) -> String {
        let (success, messages) = run(cargo::plain(places), "build");
        assert!(success, "{messages}");
        messages
    }

    fn assert_built_from(places: &Places, text: &str) {
        let output = Command::new(places.built("one", Profile::Dev)).output();
        assert_eq!(output.unwrap().stdout, text.as_bytes());
        let library = fs::read(places.built("libone.so", Profile::Dev)).unwrap();
        assert!(library.windows(text.len()).any(|it| it == text.as_bytes()));
    }

    #[test]
    fn two_clones_run_their_own_code_and_share_dependencies() {
        let machine = Machine::new();
        machine.clone_with("a", "clone a", "");
        machine.clone_with("b", "clone b", "assert!(false)");
        let (a, b) = (machine.open("a"), machine.open("b"));
        assert!(build(&a).contains("Compiling outside"));
        assert!(!build(&b).contains("Compiling outside"));
        assert_built_from(&a, "clone a");
        assert_built_from(&b, "clone b");
        assert!(!build(&machine.open("a")).contains("Compiling"));
        assert_built_from(&a, "clone a");

        assert!(run(cargo::plain(&a), "test --bins").0);
        let (success, messages) = run(cargo::plain(&b), "test --bins");
        assert!(!success && messages.contains("test failed"), "{messages}");
    }

    #[test]
    fn two_clones_are_linted_separately() {
        // Not every installation of Rust has clippy.
        if holdfast_skip::client_program("HOLDFAST_CLIPPY").is_none() {
            return;
        }
        let machine = Machine::new();
        machine.clone_with("a", "clone a", "");
        machine.clone_with("b", "clone b", "let _ = Vec::<u8>::new().len() == 0;");
        let lint = |name: &str| {
            let places = machine.open(name);
            let mut cargo = cargo::plain(&places);
            places.checkout.use_clippy(&mut cargo);
            run(cargo, "check --all-targets")
        };
        assert!(lint("a").0);
        let (success, messages) = lint("b");
        assert!(!success && messages.contains("len_zero"), "{messages}");
    }

    #[test]
    fn other_source_at_the_same_path_is_compiled_although_it_is_not_newer() {
        let machine = Machine::new();
        machine.clone_with("a", "first archive", "");
        build(&machine.open("a"));
        machine.clone_with("a", "second archive", "");
        let places = machine.open("a");
        build(&places);
        assert_built_from(&places, "second archive");
    }

    #[test]
    fn crate_is_compiled_incrementally_from_its_second_time() {
        let machine = Machine::new();
        for (text, is_incremental) in [("first text", false), ("second text", true)] {
            machine.clone_with("a", text, "");
            let places = machine.open("a");
            let mut cargo = cargo::plain(&places);
            cargo.env("CARGO_INCREMENTAL", "1");
            assert!(run(cargo, "build").0);
            assert_built_from(&places, text);
            let results = places.checkout.home.join("incremental");
            assert_eq!(results.exists(), is_incremental, "{text}");
        }
    }

    #[test]
    fn results_of_a_deleted_clone_are_deleted() {
        let machine = Machine::new();
        machine.clone_with("a", "clone a", "");
        machine.clone_with("b", "clone b", "");
        build(&machine.open("a"));
        let before = machine.results();
        build(&machine.open("b"));
        assert!(machine.results().len() > before.len());
        fs::remove_dir_all(machine.0.path().join("b")).unwrap();
        machine.open("a");
        assert_eq!(machine.results(), before);
    }
}
