//! Reads the command line. There is no parser crate, because compiling one would double the time until the first output
//! in a new clone.

use std::str::FromStr;

use anyhow::{Result, anyhow, bail, ensure};

pub(crate) const USAGE: &str = "\
Developer commands of Holdfast

Usage: cargo xtask <COMMAND>

  up [ARGS]            Run an unsealed three-node dev cluster until Ctrl-C; ARGS are passed to
                       `holdfast dev`
  build [--release]    Build the `holdfast` binary
  dist                 Make a tarball, a Debian package, a container image, an SBOM and checksums
                       from a release build, and print their directory
      --binary PATH      package this binary instead
      --fast             compress less
      --verify           install each artifact in a chroot and run a cluster from it; needs root
  test                 Same as `ci`
  ci                   Run all checks and tests
      --only STEP        run only this step (can be repeated)
      --from STEP        run this step and all later ones
      --list             list the steps
      -- ARGS            select tests by name, as with `cargo test`
  STEP                 Same as `ci --only STEP`, for example `tidy` or `deny`
  reference            Regenerate the pages in docs/reference
  rocksdb              Build RocksDB into the cache if needed, and print its path
  sim [ARGS]           Run deterministic simulations: --seeds A..B --jobs N, --replay SEED, --mutant all,
                       --read-leases, --measure failover|scale
      --release          optimized build: takes longer to build, runs twice as fast
  chaos [ARGS]         Run fault-injection tests on real processes: `list` shows the scenarios; the
                       default is what CI runs
      --release          test an optimized build
      --nightly          run everything: 20,000 seeds, all mutants, all scenarios; takes hours;
                         --seeds A..B and --minutes N (for scenarios) change the length
  bench [-- ARGS]      Build in release mode and run the benchmarks, beside etcd and Vault
  help                 Print this text

Environment:
  HOLDFAST_CACHE       directory for downloads and build results (default: ~/.cache/holdfast)
  HOLDFAST_NO_APT      print the command for missing system packages instead of running it
  CARGO_TARGET_DIR     cargo's target directory (default: in the cache, shared by all clones)";

/// The arguments of a command that have not been read yet.
pub(crate) struct Args {
    words: Vec<String>,
    /// Those after `--`.
    pub(crate) after: Vec<String>,
}

impl Args {
    pub(crate) fn new(words: impl Iterator<Item = String>) -> Self {
        let mut words: Vec<String> = words.collect();
        let end = words.iter().position(|word| word == "--");
        let after = end.map_or_else(Vec::new, |end| words.split_off(end).split_off(1));
        Self { words, after }
    }

    /// Adds `--only STEP`.
    pub(crate) fn only(mut self, step: &str) -> Self {
        self.words.extend(["--only".to_owned(), step.to_owned()]);
        self
    }

    /// Whether the flag is there.
    pub(crate) fn flag(&mut self, name: &str) -> bool {
        let before = self.words.len();
        self.words.retain(|word| word != name);
        self.words.len() != before
    }

    /// The value of the first option with this name.
    pub(crate) fn value<T: FromStr>(&mut self, name: &str) -> Result<Option<T>> {
        let Some(at) = self.words.iter().position(|word| word == name) else {
            return Ok(None);
        };
        self.words.remove(at);
        ensure!(at < self.words.len(), "`{name}` requires a value");
        let value = self.words.remove(at);
        let parsed = value.parse().map(Some);
        parsed.map_err(|_| anyhow!("`{value}` is not a valid value of `{name}`"))
    }

    /// All arguments that are left, for another program.
    pub(crate) fn rest(self) -> Vec<String> {
        [self.words, self.after].concat()
    }

    /// Returns an error if an argument is left.
    pub(crate) fn finish(self) -> Result<()> {
        match self.rest().first() {
            Some(extra) => bail!("unexpected argument `{extra}`"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(line: &str) -> Args {
        Args::new(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn options_are_removed_when_they_are_read() {
        let mut args = args("run --minutes 7 --release x -- --release");
        assert!(args.flag("--release") && !args.flag("--release"));
        assert_eq!(args.value::<u8>("--minutes").unwrap(), Some(7));
        assert_eq!(args.value::<u8>("--minutes").unwrap(), None);
        assert_eq!(args.rest(), ["run", "x", "--release"]);
    }

    #[test]
    fn errors_name_the_argument() {
        let missing = args("--minutes").value::<u8>("--minutes").unwrap_err();
        let invalid = args("--minutes 1h").value::<u8>("--minutes").unwrap_err();
        let extra = args("now").finish().unwrap_err();
        assert!(missing.to_string().contains("--minutes"));
        assert!(invalid.to_string().contains("1h"));
        assert!(extra.to_string().contains("now"));
    }
}
