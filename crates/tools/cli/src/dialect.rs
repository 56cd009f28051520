//! Whose flags, output and exit codes the program has: its own, or those of Vault's CLI.

use crate::failure::Failure;
use crate::version::DESCRIPTION;
use holdfast_client::HttpProxy;
use std::ffi::OsStr;
use std::path::PathBuf;

/// The version of Vault that `sys/health` reports.
const API_VERSION: &str = "2.0.1";

/// The name by which the program was called decides its dialect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    #[default]
    Holdfast,
    /// Holdfast's dialect under the name of the client-only binary.
    HoldfastCli,
    Vault,
    /// Vault's dialect, with OpenBao's variables and configuration file.
    Bao,
}

impl Dialect {
    /// `called` is the first word of the command line.
    pub(crate) fn of(called: &OsStr) -> Self {
        let mut called = PathBuf::from(called);
        if cfg!(windows) {
            called.as_mut_os_str().make_ascii_lowercase();
            called.set_extension("");
        }
        [Self::HoldfastCli, Self::Vault, Self::Bao]
            .into_iter()
            .find(|dialect| called.ends_with(dialect.program()))
            .unwrap_or_default()
    }

    pub(crate) const fn program(self) -> &'static str {
        match self {
            Self::Holdfast => "holdfast",
            Self::HoldfastCli => "holdfast-cli",
            Self::Vault => "vault",
            Self::Bao => "bao",
        }
    }

    /// The name in the help, the man pages and the completions, which a link does not change.
    pub(crate) const fn own_name(self) -> &'static str {
        if self.is_vault() { "holdfast" } else { self.program() }
    }

    /// Whether the program was called as `vault` or `bao`.
    pub const fn is_vault(self) -> bool {
        matches!(self, Self::Vault | Self::Bao)
    }

    /// The output of `version`.
    pub(crate) fn version(self) -> String {
        let own = env!("CARGO_PKG_VERSION");
        match self {
            Self::Vault => format!("Vault v{API_VERSION}+holdfast.{own}"),
            Self::Bao => format!("OpenBao v{API_VERSION}+holdfast.{own}"),
            Self::Holdfast | Self::HoldfastCli => format!("{} {}", self.program(), *DESCRIPTION),
        }
    }

    /// An API path from an argument. Vault's CLI removes empty components and `.` from it.
    pub(crate) fn path(self, given: &str) -> String {
        if !self.is_vault() {
            return given.to_owned();
        }
        let components =
            given.trim().split('/').filter(|component| !matches!(*component, "" | "."));
        components.collect::<Vec<_>>().join("/")
    }

    /// A variable that begins with `HOLDFAST_`, or else with `VAULT_`, unless it is empty. As `bao`,
    /// one that begins with `BAO_` comes between them.
    pub fn variable(self, name: &str) -> Option<String> {
        self.variable_in(&|name| std::env::var(name).ok(), name)
    }

    /// The proxy to the cluster. Only Vault's dialects follow `HTTPS_PROXY`, which users of `holdfast` set for other programs.
    pub(crate) fn proxy(self, env: &dyn Fn(&str) -> Option<String>) -> Result<HttpProxy, Failure> {
        let prefixes: &[&str] = match self {
            Self::Bao => &["HOLDFAST_", "BAO_", "VAULT_"],
            _ => &["HOLDFAST_", "VAULT_"],
        };
        let own = HttpProxy::from_variables(env, prefixes)
            .map_err(|error| Failure::local(error.to_string()))?;
        Ok(own.or_else(|| self.is_vault().then(|| HttpProxy::ambient(env))).unwrap_or_default())
    }

    /// Like [`Self::variable`], in another environment than that of the process.
    pub(crate) fn variable_in(
        self,
        env: &dyn Fn(&str) -> Option<String>,
        name: &str,
    ) -> Option<String> {
        env(&format!("HOLDFAST_{name}"))
            .or_else(|| env(&format!("BAO_{name}")).filter(|_| self == Self::Bao))
            .or_else(|| env(&format!("VAULT_{name}")))
            .filter(|value| !value.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_file_name_decides_the_dialect() {
        for (called, expected) in [
            ("vault", Dialect::Vault),
            ("/usr/bin/bao", Dialect::Bao),
            ("vault/holdfast", Dialect::Holdfast),
            ("my-vault", Dialect::Holdfast),
            ("", Dialect::Holdfast),
        ] {
            assert_eq!(Dialect::of(called.as_ref()), expected, "{called}");
        }
    }

    #[test]
    fn only_bao_reads_openbaos_variables() {
        let env = |name: &str| (name != "HOLDFAST_ADDR").then(|| name.to_owned());
        let found = [Dialect::Holdfast, Dialect::Vault, Dialect::Bao]
            .map(|dialect| dialect.variable_in(&env, "ADDR").unwrap());
        assert_eq!(found, ["VAULT_ADDR", "VAULT_ADDR", "BAO_ADDR"]);
    }
}
