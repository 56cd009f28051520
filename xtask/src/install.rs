//! Installs what a machine lacks. `install.sh` knows how.

use std::env;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail, ensure};

use crate::child::Progress;
use crate::places::Places;

const LIMIT: Duration = Duration::from_mins(30);
/// With this variable, `install.sh` prints `APT_NEEDED` and the command instead of running apt.
const NO_APT: &str = "HOLDFAST_NO_APT";
const APT_NEEDED: &str = "system packages are needed: ";

/// Programs of others that tests use, with the variables by which tests find them. If one cannot be installed, CI
/// fails; elsewhere its tests are skipped. Unit tests use only moto.
const CLIENTS: [(&str, &str); 9] = [
    ("moto", "HOLDFAST_MOTO"),
    ("hvac", "HOLDFAST_PYTHON"),
    ("go", "HOLDFAST_GO"),
    ("oidc-provider", "HOLDFAST_OIDC_PROVIDER"),
    ("kubernetes", "HOLDFAST_KUBERNETES"),
    ("cosign", "HOLDFAST_COSIGN"),
    ("vault", "HOLDFAST_VAULT"),
    ("terraform", "HOLDFAST_TERRAFORM"),
    ("release", "HOLDFAST_RELEASE_BIN"),
];

/// Installs something if it is missing. Returns its path.
///
/// The first attempt may not use apt, so that the user sees the command before it runs as root.
pub(crate) fn install(places: &Places, what: &str, progress: &mut Progress) -> Result<String> {
    let mut command = Command::new("sh");
    command.arg(places.root.join("xtask/install.sh")).arg(what);
    command.env("HOLDFAST_CACHE", &places.cache);
    let log = format!("install-{what}");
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

/// Installs what tests use. Returns the variables that tests read.
pub(crate) fn install_clients(
    places: &Places,
    system_tests: bool,
    progress: &mut Progress,
) -> Result<Vec<(&'static str, String)>> {
    let ci = env::var_os("CI").is_some();
    if ci {
        install(places, "servers", progress)?;
    }
    let mut variables = Vec::new();
    let is_used = |(client, _): &(&str, &str)| system_tests || *client == "moto";
    for (client, variable) in CLIENTS.into_iter().filter(is_used) {
        match install(places, client, progress) {
            Ok(path) => variables.push((variable, path)),
            Err(error) if ci => bail!("cannot install {client}: {error}"),
            Err(error) => eprintln!("  – skipping the tests of {client}: {error}"),
        }
    }
    Ok(variables)
}
