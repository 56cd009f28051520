//! Compiles RocksDB once per toolchain and keeps the archive in the cache; later builds only link it.
//!
//! Most of the compile time is headers that all sources share, so the sources are compiled in groups: each group is one
//! file that includes the others. xtask calls the compiler itself, because the crate's build script would first compile
//! bindgen and LZ4, which the workspace compiles again.
//!
//! Invariants: an archive in the cache is complete, because it is moved there by one rename; the name of its directory
//! depends on everything that affects it; of two concurrent commands, one builds and the other waits.

use std::env;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::child::{Progress, capture};
use crate::places::Places;
use crate::{cargo, checkout};

const SYS_CRATE: &str = "librocksdb-sys";
const ARCHIVE: &str = "librocksdb.a";
/// The crate's list of C++ files, relative to its `rocksdb` directory.
const SOURCE_LIST: &str = "rocksdb_lib_sources.txt";
/// The crate has this file at its top.
const GENERATED_SOURCE: &str = "util/build_version.cc";
/// How the names of files start whose code Holdfast never reaches. If it did, linking would fail.
const UNUSED_SOURCES: &str = "test_util/transaction tools/ utilities/agg_merge/ utilities/backup/ utilities/blob_db/ \
    utilities/cache_dump utilities/option_change_migration/ utilities/persistent_cache/ utilities/secondary_index/ \
    utilities/simulator_cache/ utilities/sorted_run_builder/ utilities/transactions/lock/ \
    utilities/transactions/optimistic utilities/transactions/pessimistic utilities/transactions/transaction \
    utilities/transactions/write";
/// The version of the crate and the features for which its build script uses [`FLAGS`] on Linux.
const FLAGS_ARE_FOR: &str = "0.19.0+11.8.1-bindgen-runtime+lz4";
const FLAGS: &str = "-std=c++20 -w -fPIC -ffunction-sections -fdata-sections -include cstdint \
    -Irocksdb/include -Irocksdb -Ilz4 -DLZ4=1 -DNDEBUG=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX \
    -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT \
    -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT";
/// Compiles the files in the directory with `$1` processes and the command `$2`, and archives the results.
const COMPILE: &str = r#"
    ls *.cc | xargs -P "$1" -I FILE sh -c "$2 -c FILE && echo compiled FILE" && ${AR:-ar} crsD librocksdb.a *.o"#;
/// The number of files that are compiled instead of RocksDB's 300. It decides what can be inlined, so it is the same on
/// every machine.
const GROUPS: usize = 10;
/// Without optimization, nearly all the time goes into what each group repeats. A group takes 2 GB of memory.
const UNOPTIMIZED_GROUPS: usize = 2;
/// Only against a hang.
const LIMIT: Duration = Duration::from_hours(2);
/// Prints the command of the C++ compiler, and then its version. Without `CXX`, that is clang if it finds the C++
/// library, because it needs two thirds of GCC's time and half of its memory.
const COMPILER: &str = r#"
    if [ -z "$CXX" ] && clang++ -std=c++20 -fsyntax-only -include version -x c++ /dev/null; then CXX=clang++; fi
    echo "${CXX:=c++}" && $CXX -dumpmachine && $CXX --version"#;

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
    ensure!(
        format!("{version}-{features}") == FLAGS_ARE_FOR,
        "RocksDB's version or features have changed; compare `FLAGS` in {} with the build script of {SYS_CRATE}, \
         and set `FLAGS_ARE_FOR` to \"{version}-{features}\"",
        file!()
    );
    let described = capture(Command::new("sh").args(["-c", COMPILER]))?;
    let compiler = described.lines().next().unwrap_or_default();
    let mut compile = format!("{compiler} {FLAGS}");
    if cfg!(target_arch = "x86_64") {
        compile += &format!(" -march={processor}");
    }
    let mut hasher = DefaultHasher::new();
    (&described, &compile, UNUSED_SOURCES, GROUPS).hash(&mut hasher);
    let key = format!("{version}-{:016x}", hasher.finish());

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
        checkout::remove(&work)?;
        build(places, &compile, need, &work)?;
        let moved = fs::rename(work.join(ARCHIVE), &archive);
        moved.with_context(|| format!("cannot write {}", archive.display()))?;
        checkout::remove(&work)?;
    }
    Ok(library)
}

/// Compiles the archive with this command, in the new directory `work`.
fn build(places: &Places, compile: &str, need: Need, work: &Path) -> Result<()> {
    let (level, groups) = match need {
        // RocksDB's own level; the third would take longer and gain nothing measurable.
        Need::Optimised => ("2", GROUPS),
        Need::Any => ("0", UNOPTIMIZED_GROUPS),
    };
    let metadata = cargo::metadata(places)?;
    let source = crate_source(&metadata, SYS_CRATE)?;
    fs::create_dir_all(work)?;
    // With links, the paths in RocksDB's messages name no directory of this machine.
    symlink(source.join("rocksdb"), work.join("rocksdb"))?;
    let lz4 = crate_source(&metadata, "lz4-sys")?.join("liblz4/lib");
    symlink(lz4, work.join("lz4"))?;
    symlink(source.join("build_version.cc"), work.join("version.cc"))?;
    let list = fs::read_to_string(source.join(SOURCE_LIST))
        .context("cannot read RocksDB's source list")?;
    for (number, text) in group_sources(&list, groups).iter().enumerate() {
        fs::write(work.join(format!("group_{number:02}.cc")), text)?;
    }

    let compile = format!("{compile} -O{level}");
    let jobs = match env::var("CARGO_BUILD_JOBS").map(|it| it.parse()) {
        Ok(Ok(jobs)) => jobs,
        _ => thread::available_parallelism()?,
    };
    let mut command = Command::new("sh");
    command.current_dir(work);
    command.args(["-c", COMPILE, "sh", &jobs.to_string(), &compile]);
    Progress::start(places, "compiling RocksDB, once").finish("rocksdb", LIMIT, &mut command)
}

/// Where cargo keeps the source of a crate.
fn crate_source<'a>(metadata: &'a Value, name: &str) -> Result<&'a Path> {
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    packages
        .find(|package| package["name"] == name)
        .and_then(|package| Path::new(package["manifest_path"].as_str()?).parent())
        .with_context(|| format!("cargo metadata does not list {name}"))
}

/// The text of each group, which includes its share of the listed sources.
///
/// Sources are dealt out in turn, so that the groups take about the same time.
fn group_sources(list: &str, groups: usize) -> Vec<String> {
    let is_needed = |name: &&str| {
        *name != GENERATED_SOURCE && !UNUSED_SOURCES.split(' ').any(|start| name.starts_with(start))
    };
    let sources = list.split_whitespace().filter(is_needed);
    let mut texts = vec![String::new(); groups];
    for (number, name) in sources.enumerate() {
        texts[number % groups] += &format!("#include \"{name}\"\n");
    }
    texts
}

/// RocksDB's features in the workspace's manifest: `bindgen-runtime+lz4`.
fn features(manifest: &str) -> Result<String> {
    let dependency = between(manifest, "\nrocksdb = ", "\n")?;
    let features = between(dependency, "features = [", "]")?;
    Ok(features.replace('"', "").replace(", ", "+"))
}

/// The text after the first `before`, up to `after`.
fn between<'a>(text: &'a str, before: &str, after: &str) -> Result<&'a str> {
    let found = text.split_once(before).and_then(|(_, rest)| rest.split_once(after));
    Ok(found.with_context(|| format!("no {before:?} found"))?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_source_is_in_one_group() {
        let names: Vec<String> = (0..40).map(|index| format!("db/{index}.cc")).collect();
        let list = format!("{}\n{GENERATED_SOURCE}\ntools/a.cc\n", names.join("\n"));
        let groups = group_sources(&list, GROUPS);
        assert_eq!(groups.len(), GROUPS);
        let included = groups.concat();
        assert_eq!(included.lines().count(), names.len());
        for name in names {
            assert!(included.contains(&format!("\"{name}\"")), "{name}");
        }
    }
}
