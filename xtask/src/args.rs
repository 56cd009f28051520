//! Reads the command line. There is no parser crate, because compiling one would double the time until the first output
//! in a new clone.

use std::str::FromStr;

use anyhow::{Result, anyhow, bail, ensure};

pub(crate) const USAGE: &str = "\
Developer commands of Holdfast

Usage: cargo xtask <COMMAND>

  up [ARGS]            Run an unsealed three-node dev cluster until Ctrl-C; ARGS are passed to
                       `holdfast dev`. Its data stays in ~/.local/state/holdfast/dev, or in --data-dir
  test                 Run the fast, self-contained tests, and the smoke tests on real clusters
  test TARGET [NAME]…  Build one crate's tests and run them, or those with NAME in their names.
                       TARGET is a crate such as `engines`, or `smoke`, `system` or `instructions`.
      --lib, --bin       only the tests in `src/`: those of the library, or of the program
      --integration      only the tests in `tests/`
      --nocapture        print the output of a test that passes too, when it ends
      --exact, --ignored, --list    as with `cargo test`
  test -- NAME…        Build all tests, and run those with NAME in their names
  build                Build the `holdfast` binary, and print its path
      --optimized        fast code in a fraction of a release's build time; also for `sim`, `chaos`
      --release          what users get; also for `sim`, `chaos`
  dist                 Make a tarball, a Debian package, a container image, an SBOM and checksums
                       from a release build, and print their directory
      --binary PATH      package this binary instead
      --fast             compress less
      --verify           install each artifact in a chroot and run a cluster from it; needs root
      --windows          make the archive of holdfast-cli for Windows instead
      --macos            the same for macOS, from a `--binary` that was built on a Mac
  release --key FILE   Check and package this commit, sign its checksums with an SSH key, and tag it;
                       takes the options of `advisories`; see RELEASING.md
  windows              Build holdfast-cli for Windows, and test it under Wine
  ci                   Run the linters, every test that has not passed in `test`, chaos scenarios
                       and simulations
      --interop          instead, the tests with Vault, Terraform, Kubernetes, Chromium, other
                         languages' clients and the like, which `ci` leaves out
      --full             both, and the packages, the builds for other systems and the seeded bugs
      --only STEP        run only this step (can be repeated)
      --from STEP        run this step and all later ones
      --list             list the steps
  STEP                 Same as `ci --only STEP`, for example `tidy` or `deny`
  advisories           Check the dependencies against today's security advisories
      --advisory-db DIR  use this Git clone of the RustSec database instead of fetching it
      --max-age DAYS     accept a database whose last commit is this old (default: 14)
  semver               Check that the SDK still has the API of the last release
  reference            Regenerate the pages in docs/reference, and the code for proto/
  rocksdb              Build RocksDB into the cache if needed, and print its path
  sim [ARGS]           Run deterministic simulations: --seeds A..B --jobs N, --replay SEED, --mutant all,
                       --read-leases, --measure failover|scale|hot-secret
  chaos [ARGS]         Run fault-injection tests on real processes: `list` shows the scenarios; the
                       default is what CI runs
      --nightly          run everything: 20,000 seeds, all mutants, all scenarios; takes hours;
                         --seeds A..B and --minutes N (for scenarios) change the length
  bench [-- ARGS]      Build in release mode and run the benchmarks, beside etcd and Vault
      --optimized        use the build that is quicker to make, and slower
  help                 Print this text

Environment:
  HOLDFAST_CACHE       directory for downloads and build results (default: ~/.cache/holdfast)
  HOLDFAST_NO_APT      print the command for missing system packages instead of running it
  CARGO_TARGET_DIR     directory for compiled crates, shared by all checkouts (default: in the cache);
                       programs are in `target` of each checkout";

/// The arguments of a command that have not been read yet.
pub(crate) struct Args {
    words: Vec<String>,
    /// Those after `--`.
    after: Vec<String>,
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
        value.parse().map(Some).map_err(|_| anyhow!("`{value}` is not a valid value of `{name}`"))
    }

    /// The first argument before `--`, unless it is a flag.
    pub(crate) fn first_word(&mut self) -> Option<String> {
        self.words.first().is_some_and(|word| !word.starts_with('-')).then(|| self.words.remove(0))
    }

    /// Puts an argument before all others.
    pub(crate) fn after_word(mut self, word: &str) -> Self {
        self.words.insert(0, word.to_owned());
        self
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
