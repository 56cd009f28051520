//! Installs what a machine lacks. `install.sh` knows how.

use std::env;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail};

use crate::child::Progress;
use crate::places::Places;

const LIMIT: Duration = Duration::from_mins(30);

/// Programs of others that tests use, with the variables by which tests find them. If one cannot be installed, CI
/// fails; elsewhere its tests are skipped.
const CLIENTS: [(&str, &str); 7] = [
    ("moto", "HOLDFAST_MOTO"),
    ("hvac", "HOLDFAST_PYTHON"),
    ("go", "HOLDFAST_GO"),
    ("oidc-provider", "HOLDFAST_OIDC_PROVIDER"),
    ("kubernetes", "HOLDFAST_KUBERNETES"),
    ("cosign", "HOLDFAST_COSIGN"),
    ("release", "HOLDFAST_RELEASE_BIN"),
];
/// Those that unit tests use.
const FOR_UNIT_TESTS: [&str; 1] = ["moto"];

/// Installs something if it is missing. Returns its path.
pub(crate) fn install(places: &Places, what: &str, progress: &mut Progress) -> Result<String> {
    let mut command = Command::new("sh");
    command.arg(places.root.join("xtask/install.sh")).arg(what);
    command.env("HOLDFAST_CACHE", &places.cache);
    let outcome = progress.run(&format!("install-{what}"), LIMIT, &mut command)?;
    let last = outcome.output.lines().next_back().unwrap_or_default();
    if !outcome.success {
        bail!("{last}; {}", outcome.status);
    }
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
    for (client, variable) in CLIENTS {
        if !system_tests && !FOR_UNIT_TESTS.contains(&client) {
            continue;
        }
        match install(places, client, progress) {
            Ok(path) => variables.push((variable, path)),
            Err(error) if ci => bail!("cannot install {client}: {error}"),
            Err(error) => eprintln!("  – skipping the tests of {client}: {error}"),
        }
    }
    Ok(variables)
}
