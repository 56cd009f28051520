//! Compiles RocksDB once per toolchain and keeps the archive in the cache; later builds only link it.
//!
//! Most of the compile time is headers that all sources share, so the sources are compiled in groups: each group is one
//! file that includes the others.
//!
//! Invariants: an archive in the cache is complete, because it is moved there by one rename; the name of its directory
//! contains everything that affects it; of two concurrent commands, one builds and the other waits.

use std::env;
use std::fmt::Write;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::cargo;
use crate::child::Progress;
use crate::places::Places;

const SYS_CRATE: &str = "librocksdb-sys";
const ARCHIVE: &str = "librocksdb.a";
/// The crate's list of C++ files, relative to its `rocksdb` directory. Its build script compiles what is listed.
const SOURCE_LIST: &str = "rocksdb_lib_sources.txt";
/// The build script compiles this file from its own copy.
const GENERATED_SOURCE: &str = "util/build_version.cc";
/// The number of files that are compiled instead of RocksDB's 300. It decides what can be inlined, so it is the same on
/// every machine.
const GROUPS: usize = 16;
/// Without optimization, nearly all the time goes into what each group repeats. A group takes 2 GB of memory.
const UNOPTIMIZED_GROUPS: usize = 2;
/// Six minutes on two idle cores; a loaded laptop may take several times that.
const LIMIT: Duration = Duration::from_hours(2);
/// Prints target, kind and version of the C++ compiler: `x86_64-linux-gnu-gcc-12.2.0`.
const COMPILER: &str = r#"
    cxx=${CXX:-c++}
    case $($cxx --version) in *clang*) kind=clang ;; *) kind=gcc ;; esac
    echo "$($cxx -dumpmachine)-$kind-$($cxx -dumpfullversion -dumpversion)""#;
/// The archive must depend only on what its directory's name contains.
const IGNORED_VARIABLES: [&str; 3] = ["CXXFLAGS", "RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"];

/// Which archive a build accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// That of releases, benchmarks and CI.
    Optimised,
    /// The optimised one if the cache has it. Otherwise one without optimisation, which compiles much sooner.
    Any,
}

/// The directory that holds the static archive; builds it if the cache has none.
pub(crate) fn ensure(places: &Places, need: Need) -> Result<PathBuf> {
    if let Some(own) = env::var_os("ROCKSDB_LIB_DIR") {
        return Ok(own.into());
    }
    let read = |name: &str| {
        fs::read_to_string(places.root.join(name)).with_context(|| format!("cannot read {name}"))
    };
    let features = features(&read("Cargo.toml")?)?;
    let lock = read("Cargo.lock")?;
    let version = between(&lock, "name = \"librocksdb-sys\"\nversion = \"", "\"")?;
    let config = read(".cargo/config.toml")?;
    let processor = between(&config, "target-cpu=", "\"")?;
    let compiler = Command::new("sh").args(["-c", COMPILER]).output()?;
    let compiler = String::from_utf8_lossy(&compiler.stdout);
    let key = format!("{version}-{features}-{}-{processor}", compiler.trim());

    let cache = places.cache.join("rocksdb");
    let mut library = cache.join(&key).join("lib");
    if need == Need::Any && !library.join(ARCHIVE).exists() {
        library = cache.join(format!("{key}-O0")).join("lib");
    }
    let archive = library.join(ARCHIVE);
    if archive.exists() {
        return Ok(library);
    }
    fs::create_dir_all(&library).with_context(|| format!("cannot create {}", library.display()))?;
    let lock = File::create(cache.join("lock")).context("cannot create RocksDB's lock file")?;
    if lock.try_lock().is_err() {
        eprintln!("  another command is building RocksDB; waiting for it");
        lock.lock().context("cannot lock RocksDB's cache")?;
    }
    // The one that held the lock may have built it.
    if !archive.exists() {
        let work = cache.join("build");
        build(places, &features, need, &work, &archive)?;
        fs::remove_dir_all(&work).with_context(|| format!("cannot remove {}", work.display()))?;
    }
    Ok(library)
}

fn build(places: &Places, features: &str, need: Need, work: &Path, archive: &Path) -> Result<()> {
    if work.exists() {
        fs::remove_dir_all(work).with_context(|| format!("cannot remove {}", work.display()))?;
    }
    fs::create_dir_all(work)?;
    let source = work.join("source");
    let mut copy = Command::new("cp");
    copy.arg("-r").arg(crate_source(places)?).arg(&source);
    ensure!(copy.status()?.success(), "cannot copy {SYS_CRATE}");
    fs::copy(places.root.join("Cargo.lock"), source.join("Cargo.lock"))
        .context("cannot copy Cargo.lock")?;

    let (level, groups, time) = match need {
        // RocksDB's own level; the third would take longer and gain nothing measurable.
        Need::Optimised => ("2", GROUPS, "6 minutes"),
        Need::Any => ("0", UNOPTIMIZED_GROUPS, "a minute"),
    };
    group_sources(&source, groups)?;
    let target = work.join("target");
    let mut command = cargo::foreign(places);
    if need == Need::Any && env::var_os("CXX").is_none() && has_clang() {
        command.env("CXX", "clang++");
    }
    for name in IGNORED_VARIABLES {
        command.env_remove(name);
    }
    command
        .args(["build", "--release", "--no-default-features", "--features"])
        .arg(features.replace('+', ","))
        .arg("--manifest-path")
        .arg(source.join("Cargo.toml"))
        .arg("--target-dir")
        .arg(&target)
        .env("CARGO_BUILD_BUILD_DIR", &target)
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", level)
        // Debug information would make the archive ten times larger.
        .env("CARGO_PROFILE_RELEASE_DEBUG", "false");
    let title = format!("compiling RocksDB, once (about {time} on 2 cores)");
    Progress::start(places, title).finish("rocksdb", LIMIT, &mut command)?;

    let scripts = fs::read_dir(target.join("release/build"))?.flatten();
    let built = scripts
        .map(|script| script.path().join("out").join(ARCHIVE))
        .find(|built| built.exists())
        .context("RocksDB was built, but its archive is not found")?;
    fs::rename(&built, archive).with_context(|| format!("cannot write {}", archive.display()))
}

/// Whether clang is installed and finds the C++ library. Without optimization, it needs 60 % of GCC's time.
fn has_clang() -> bool {
    let mut probe = Command::new("clang++");
    probe.args("-std=c++20 -fsyntax-only -include chrono -x c++ /dev/null".split(' '));
    probe.output().is_ok_and(|it| it.status.success())
}

/// Where cargo keeps the crate's source; downloads it if needed.
fn crate_source(places: &Places) -> Result<PathBuf> {
    let metadata = cargo::metadata(places)?;
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    packages
        .find(|package| package["name"] == SYS_CRATE)
        .and_then(|package| Path::new(package["manifest_path"].as_str()?).parent())
        .map(Path::to_path_buf)
        .with_context(|| format!("cargo metadata does not list {SYS_CRATE}"))
}

/// Replaces the crate's source list by group files that include the listed sources.
///
/// Sources are dealt out in turn, so that the groups take about the same time.
fn group_sources(source: &Path, groups: usize) -> Result<()> {
    let list = source.join(SOURCE_LIST);
    let sources = fs::read_to_string(&list).context("cannot read RocksDB's source list")?;
    let sources = sources.lines().map(str::trim);
    let sources: Vec<&str> = sources
        .filter(|name| !name.is_empty() && *name != GENERATED_SOURCE)
        .collect();
    let mut names = String::new();
    for group in 0..groups {
        let name = format!("group_{group:02}.cc");
        let mut includes = String::new();
        for file in sources.iter().skip(group).step_by(groups) {
            writeln!(includes, "#include \"{file}\"")?;
        }
        fs::write(source.join("rocksdb").join(&name), includes)
            .with_context(|| format!("cannot write {name}"))?;
        writeln!(names, "{name}")?;
    }
    fs::write(&list, names).context("cannot write RocksDB's source list")
}

/// RocksDB's features in the workspace's manifest: `bindgen-runtime+lz4`.
fn features(manifest: &str) -> Result<String> {
    let dependency = between(manifest, "\nrocksdb = ", "\n")?;
    let features = between(dependency, "features = [", "]")?;
    Ok(features.replace('"', "").replace(", ", "+"))
}

/// The text after the first `before`, up to `after`.
fn between<'a>(text: &'a str, before: &str, after: &str) -> Result<&'a str> {
    let found = text.split_once(before);
    let found = found.and_then(|(_, rest)| rest.split_once(after));
    Ok(found.with_context(|| format!("no {before:?} found"))?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_source_is_in_one_group() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("rocksdb")).unwrap();
        let names: Vec<String> = (0..40).map(|index| format!("db/{index}.cc")).collect();
        let list = format!("{}\n{GENERATED_SOURCE}\n", names.join("\n"));
        fs::write(folder.path().join(SOURCE_LIST), list).unwrap();
        group_sources(folder.path(), GROUPS).unwrap();
        let groups = fs::read_to_string(folder.path().join(SOURCE_LIST)).unwrap();
        assert_eq!(groups.lines().count(), GROUPS);
        let included: String = groups
            .lines()
            .map(|group| fs::read_to_string(folder.path().join("rocksdb").join(group)).unwrap())
            .collect();
        assert_eq!(included.lines().count(), names.len());
        for name in names {
            assert!(included.contains(&format!("\"{name}\"")), "{name}");
        }
    }
}
