//! How this program, and the scripts of a plan, reach the cluster.

use crate::cluster::{Member, NAMESPACE};
use anyhow::Context;
use holdfast_client::{Client, ClientBuilder, Token};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

/// Time limit for a request. Some nodes do not answer during a rehearsal.
pub(crate) const REQUEST_TIME: Duration = Duration::from_secs(2);
/// Time limit for a script.
const SCRIPT_TIME: Duration = Duration::from_secs(60);
/// With this exit code, a script says that it cannot tell: `EX_TEMPFAIL`.
const CANNOT_TELL: i32 = 75;

/// Why a condition is not known to hold.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unmet {
    /// Contains no secret.
    pub(crate) reason: String,
    /// What a script wrote to standard error. It can contain secrets, so only the terminal gets it.
    pub(crate) stderr: String,
    /// The condition could not be checked.
    pub(crate) is_unknown: bool,
}

impl Unmet {
    pub(crate) fn because(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), ..Self::default() }
    }

    pub(crate) fn unknown(reason: impl Into<String>) -> Self {
        Self { is_unknown: true, ..Self::because(reason) }
    }

    pub(crate) fn for_terminal(&self) -> String {
        let colon = if self.stderr.is_empty() { "" } else { ": " };
        format!("{}{colon}{}", self.reason, self.stderr)
    }
}

/// How to reach the cluster.
#[derive(Clone)]
pub struct Connection {
    /// The addresses that the user gave.
    pub addresses: Vec<String>,
    /// The user's token.
    pub token: Option<Token>,
    /// Makes a builder with the user's TLS and proxy settings, and no address.
    pub builder: Arc<dyn Fn() -> ClientBuilder + Send + Sync>,
    /// The headers that the builder adds to each request.
    pub headers: Vec<(String, String)>,
    /// The variables that give `holdfast` commands the same TLS settings.
    pub environment: Vec<(&'static str, OsString)>,
    /// The `holdfast` program.
    pub program: PathBuf,
}

impl Connection {
    pub(crate) fn token(&self) -> anyhow::Result<&Token> {
        self.token.as_ref().context("no token: set HOLDFAST_TOKEN or run `holdfast login`")
    }

    /// The addresses of these members if this machine reaches them all, and otherwise those that the user gave.
    fn addresses_of(&self, members: &[&Member]) -> Vec<String> {
        if members.is_empty() || members.iter().any(|member| !member.is_direct) {
            return self.addresses.clone();
        }
        members.iter().map(|member| member.api.clone()).collect()
    }

    /// A client for some nodes, which it tries in turn, or for the addresses that the user gave.
    pub(crate) fn client(&self, members: &[&Member], namespace: &str) -> anyhow::Result<Client> {
        self.client_within(members, namespace, REQUEST_TIME)
    }

    /// The same for requests that take several round trips between regions, or wait for every node.
    pub(crate) fn patient_client(
        &self,
        members: &[&Member],
        namespace: &str,
    ) -> anyhow::Result<Client> {
        self.client_within(members, namespace, 4 * REQUEST_TIME)
    }

    fn client_within(
        &self,
        members: &[&Member],
        namespace: &str,
        time: Duration,
    ) -> anyhow::Result<Client> {
        let builder = (self.builder)()
            .addrs(self.addresses_of(members))
            .token(self.token()?.clone())
            .namespace(namespace)
            .timeout(time)
            .attempts(1);
        Ok(builder.build()?)
    }
}

/// Runs scripts. They use `holdfast` in the namespace `gameday`.
pub(crate) struct Scripts(BTreeMap<String, OsString>);

impl Scripts {
    pub(crate) fn new(
        connection: &Connection,
        members: &[&Member],
        settings: &BTreeMap<String, String>,
    ) -> anyhow::Result<Self> {
        let addresses = connection.addresses_of(members);
        let programs = connection.program.parent().filter(|one| *one != Path::new("")).into_iter();
        let path = std::env::var_os("PATH").unwrap_or_default();
        let others = std::env::split_paths(&path);
        let path = std::env::join_paths(programs.map(Path::to_owned).chain(others))?;
        let fixed: [(&str, OsString); 4] = [
            ("HOLDFAST_ADDR", addresses.join(",").into()),
            ("HOLDFAST_TOKEN", connection.token()?.expose().into()),
            ("HOLDFAST_NAMESPACE", NAMESPACE.into()),
            ("PATH", path),
        ];
        let given = settings.iter().map(|(name, value)| (name.clone(), value.into()));
        let fixed = fixed
            .into_iter()
            .chain(connection.environment.clone())
            .map(|(name, value)| (name.to_owned(), value));
        Ok(Self(given.chain(fixed).collect()))
    }

    /// Runs a script with some more variables.
    pub(crate) async fn run(
        &self,
        script: &str,
        variables: &[(&str, String)],
    ) -> Result<(), Unmet> {
        if script.is_empty() {
            return Ok(());
        }
        let running = Command::new("sh")
            .args(["-ec", script])
            .envs(&self.0)
            .envs(variables.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let done = timeout(SCRIPT_TIME, running)
            .await
            .map_err(|_| Unmet::unknown("its script takes too long"))?
            .map_err(|why| Unmet::unknown(format!("the plan needs `sh`: {why}")))?;
        let hint = match done.status.code() {
            Some(0) => return Ok(()),
            Some(127) => ", command not found",
            _ => "",
        };
        Err(Unmet {
            reason: format!("its script ended with {}{hint}", done.status),
            stderr: String::from_utf8_lossy(&done.stderr).trim().to_owned(),
            is_unknown: done.status.code() == Some(CANNOT_TELL),
        })
    }
}
