//! Installs what a machine lacks. `install.sh` knows how.

use std::env;
use std::ffi::OsString;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail, ensure};

use crate::cargo::Profile;
use crate::child::Progress;
use crate::places::Places;
use crate::rocksdb::{self, Need};
use crate::{dist, sdk};

const LIMIT: Duration = Duration::from_mins(30);
/// With this variable, `install.sh` prints `APT_NEEDED` and the command instead of running apt.
const NO_APT: &str = "HOLDFAST_NO_APT";
const APT_NEEDED: &str = "system packages are needed: ";

/// The container images of the tests' binary and of the last release.
const IMAGE: &str = "HOLDFAST_IMAGE";
const RELEASE_IMAGE: &str = "HOLDFAST_RELEASE_IMAGE";

/// Programs that tests find by a variable.
const CLIENTS: [(&str, &str); 18] = [
    ("actionlint", "HOLDFAST_ACTIONLINT"),
    ("clippy", "HOLDFAST_CLIPPY"),
    ("moto", "HOLDFAST_MOTO"),
    ("hvac", "HOLDFAST_PYTHON"),
    ("api-clients", "HOLDFAST_GENERATED_CLIENTS"),
    ("go", "HOLDFAST_GO"),
    ("plugins", "HOLDFAST_PLUGINS"),
    ("oidc-provider", "HOLDFAST_OIDC_PROVIDER"),
    ("kubernetes", "HOLDFAST_KUBERNETES"),
    ("kubelet", "HOLDFAST_KUBELET"),
    ("seaweedfs", "HOLDFAST_SEAWEEDFS"),
    ("azurite", "HOLDFAST_AZURITE"),
    ("axe-core", "HOLDFAST_AXE"),
    ("cosign", "HOLDFAST_COSIGN"),
    ("vault", "HOLDFAST_VAULT"),
    ("terraform", "HOLDFAST_TERRAFORM"),
    ("opentofu", "HOLDFAST_OPENTOFU"),
    ("release", "HOLDFAST_RELEASE_BIN"),
];

/// What the tests of `cargo xtask ci` ask for. `servers` are Debian's packages, except the browser.
pub(crate) const PROGRAMS: &[&str] =
    &["servers", "HOLDFAST_ACTIONLINT", "HOLDFAST_CLIPPY", "HOLDFAST_MOTO", "HOLDFAST_RELEASE_BIN"];
/// What only the tests of `cargo xtask ci --interop` may ask for, because it takes long to install or to run.
pub(crate) const INTEROP_PROGRAMS: &[&str] = &[
    "HOLDFAST_AXE",
    "HOLDFAST_AZURITE",
    "/usr/bin/chromedriver",
    "HOLDFAST_COSIGN",
    "HOLDFAST_GENERATED_CLIENTS",
    "HOLDFAST_GO",
    "HOLDFAST_KUBELET",
    "HOLDFAST_KUBERNETES",
    IMAGE,
    RELEASE_IMAGE,
    "HOLDFAST_OIDC_PROVIDER",
    "HOLDFAST_OPENTOFU",
    "HOLDFAST_PLUGINS",
    "HOLDFAST_PYTHON",
    "HOLDFAST_SEAWEEDFS",
    "HOLDFAST_TERRAFORM",
    "HOLDFAST_VAULT",
    sdk::VARIABLE,
];

/// Installs something if it is missing. Returns its path.
///
/// The first attempt may not use apt, so that the user sees the command before it runs as root.
pub(crate) fn install(places: &Places, what: &str, progress: &mut Progress) -> Result<String> {
    let mut command = Command::new("sh");
    command.arg(places.root.join("xtask/install.sh")).arg(what);
    command.env("HOLDFAST_CACHE", &places.cache);
    if what == "release" {
        // Another archive would make cargo compile its dependents in the shared build directory again.
        command.env("ROCKSDB_LIB_DIR", rocksdb::ensure(places, Need::Any)?);
    }
    let log = format!("install-{}", what.rsplit('/').next().unwrap_or(what));
    let mut outcome = progress.run(&log, LIMIT, command.env(NO_APT, "1"))?;
    let may_use_apt = env::var_os(NO_APT).is_none_or(|value| value.is_empty());
    if may_use_apt && let Some(apt) = outcome.last_line().strip_prefix(APT_NEEDED) {
        eprintln!("  installing system packages (set {NO_APT}=1 to prevent it): {apt}");
        outcome = progress.run(&log, LIMIT, command.env_remove(NO_APT))?;
    }
    let last = outcome.last_line();
    ensure!(outcome.success, "{last}; {}", outcome.status);
    Ok(last.to_owned())
}

/// Installs the program that a test has asked for, by its path or by its variable. Returns that variable.
pub(crate) fn install_for_test(
    places: &Places,
    program: &str,
    progress: &mut Progress,
) -> Result<Option<(&'static str, OsString)>> {
    if program == sdk::VARIABLE {
        return Ok(Some((sdk::VARIABLE, sdk::application(places, progress)?.into())));
    }
    if program == IMAGE {
        let binary = places.built("holdfast", Profile::Dev);
        return Ok(Some((
            IMAGE,
            dist::test_image(places, progress, &binary, dist::VERSION)?.into(),
        )));
    }
    if program == RELEASE_IMAGE {
        let binary = install(places, "release", progress)?;
        let image = dist::test_image(places, progress, binary.as_ref(), "last-release")?;
        return Ok(Some((RELEASE_IMAGE, image.into())));
    }
    match CLIENTS.into_iter().find(|(_, name)| *name == program) {
        Some((client, name)) => Ok(Some((name, install(places, client, progress)?.into()))),
        None => install(places, program, progress).map(|_| None),
    }
}

/// Installs programs for tests, and returns their variables. Only CI requires success.
pub(crate) fn install_all(
    places: &Places,
    programs: &[&str],
    progress: &mut Progress,
) -> Result<Vec<(&'static str, OsString)>> {
    let mut variables = Vec::new();
    for program in programs {
        match install_for_test(places, program, progress) {
            Ok(variable) => variables.extend(variable),
            Err(error) if env::var_os("CI").is_some() => bail!("cannot install {program}: {error}"),
            // Reported when a test asks for it.
            Err(_) => {}
        }
    }
    Ok(variables)
}
