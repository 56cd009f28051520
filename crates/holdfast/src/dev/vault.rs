//! The flags, files and output of `vault server -dev`.

use super::files::{Files, State};
use anyhow::Context;
use clap::Args;
use data_encoding::{BASE64, HEXLOWER};
use holdfast_cli::dialect::Dialect;
use holdfast_cli::new_file::{OutputFile, WriteMode, replace};
use holdfast_cli::output::print_stderr;
use holdfast_client::Token;
use holdfast_hcl::Node;
use serde_json::json;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Args, Default)]
pub(super) struct VaultArgs {
    /// Mount KV version 1 at secret/.
    #[arg(long)]
    pub(super) dev_kv_v1: bool,
    /// Mount nothing at secret/.
    #[arg(long)]
    pub(super) dev_no_kv: bool,
    /// As `vault` or `bao`, do not store the root token for the CLI.
    #[arg(long)]
    dev_no_store_token: bool,
    /// Directory of external plugins. They must still be registered.
    #[arg(long, value_name = "DIR")]
    dev_plugin_dir: Option<String>,
    /// With TLS, write vault-ca.pem, vault-cert.pem and vault-key.pem to this directory.
    #[arg(long, value_name = "DIR")]
    dev_tls_cert_dir: Option<PathBuf>,
    /// Further DNS name or IP address for the certificate of a new cluster. Can be repeated.
    #[arg(long, value_name = "NAME")]
    pub(super) dev_tls_san: Vec<String>,
    /// Write the addresses and the root token to this file, in Vault's format.
    #[arg(long, value_name = "FILE")]
    dev_cluster_json: Option<PathBuf>,
    /// Log level: trace, debug, info, warn or error.
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Log format: standard or json.
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// Append the log of all nodes to this file.
    #[arg(long, value_name = "FILE")]
    pub(super) log_file: Option<PathBuf>,
    /// Vault's configuration file or directory, for its log settings and plugin directory. Can be repeated.
    #[arg(long, value_name = "PATH")]
    config: Vec<PathBuf>,
}

impl VaultArgs {
    /// Takes missing settings from the environment, and then from the last file that has them.
    pub(super) fn complete(&mut self, dialect: Dialect) -> anyhow::Result<()> {
        let variable = |name| dialect.variable(name).filter(|_| dialect.is_vault());
        self.log_level = self.log_level.take().or(variable("LOG_LEVEL"));
        self.log_format = self.log_format.take().or(variable("LOG_FORMAT"));
        while let Some(path) = self.config.pop() {
            let attempted = || format!("--config {}", path.display());
            self.read(&path).with_context(attempted)?;
        }
        Ok(())
    }

    fn read(&mut self, path: &Path) -> anyhow::Result<()> {
        if path.is_dir() {
            let mut files = fs::read_dir(path)?
                .map(|entry| entry.map(|entry| entry.path()))
                .collect::<Result<Vec<_>, _>>()?;
            files.retain(|it| it.extension().is_some_and(|it| it == "hcl" || it == "json"));
            files.sort();
            self.config.append(&mut files);
            return Ok(());
        }
        for member in holdfast_hcl::read_config(&holdfast_text::read(path)?)? {
            match (member.key.as_str(), member.value) {
                ("log_level", Node::Text(text)) => _ = self.log_level.get_or_insert(text),
                ("log_format", Node::Text(text)) => _ = self.log_format.get_or_insert(text),
                ("plugin_directory", Node::Text(dir)) => _ = self.dev_plugin_dir.get_or_insert(dir),
                (key, _) => print_stderr(&format!(
                    "warning: {}: a dev server does not apply {key:?}",
                    path.display()
                )),
            }
        }
        Ok(())
    }

    /// Passes the settings to a node, which validates them.
    pub(super) fn configure(&self, node: &mut Command) -> std::io::Result<()> {
        for (key, given) in [("LEVEL", &self.log_level), ("FORMAT", &self.log_format)] {
            let given = given.as_deref().unwrap_or_default().trim().to_lowercase();
            let value = match given.as_str() {
                "" => continue,
                "err" => "error",
                "warning" => "warn",
                "notice" => "info",
                "standard" => "text",
                same => same,
            };
            node.env(format!("HOLDFAST_LOG_{key}"), value);
        }
        if let Some(dir) = self.dev_plugin_dir.as_ref().filter(|dir| !dir.is_empty()) {
            node.env("HOLDFAST_PLUGINS_DIRECTORY", std::path::absolute(dir)?);
        }
        Ok(())
    }

    /// Writes the files that scripts expect of a server that is ready.
    pub(super) fn publish(&self, files: &Files, dialect: Dialect) -> anyhow::Result<()> {
        let (state, certs) = (&files.state, files.dir.join("certs"));
        if let (Some(dir), Some(_)) = (&self.dev_tls_cert_dir, &state.ca_cert) {
            // Other containers read the certificates as other users.
            for (from, to, mode) in [
                ("api.key", "vault-key.pem", 0o600),
                ("api.pem", "vault-cert.pem", 0o644),
                ("ca.pem", "vault-ca.pem", 0o644),
            ] {
                let to = dir.join(to);
                OutputFile::save(&to, WriteMode::Replace, fs::read(certs.join(from))?)
                    .context("--dev-tls-cert-dir")?;
                fs::set_permissions(to, Permissions::from_mode(mode))?;
            }
        }
        if let Some(file) = &self.dev_cluster_json {
            let nodes = state.nodes.iter();
            let cluster = json!({
                "nodes": Vec::from_iter(nodes.map(|node| json!({ "api_address": node.api_addr }))),
                "ca_cert_path": state.ca_cert.as_ref().map(|_| certs.join("ca.pem")).unwrap_or_default(),
                "root_token": state.root_token,
            });
            replace(file, &cluster.to_string()).context("--dev-cluster-json")?;
        }
        let stores = dialect.is_vault() && !self.dev_no_store_token;
        if let (true, Some(token), Some(home)) = (stores, &state.root_token, std::env::home_dir())
            && let Err(why) =
                holdfast_cli::token_file::write(&home, &Token::new(token.as_str()), dialect)
        {
            print_stderr(&format!("warning: the token is not stored: {}", why.text));
        }
        Ok(())
    }
}

/// Prints the lines that scripts wait for and read.
pub(super) fn print_lines(state: &State, dialect: Dialect) -> anyhow::Result<()> {
    let mut out = OutputFile::messages();
    writeln!(out)?;
    if let Some(node) = state.nodes.first() {
        writeln!(out, "Api Address: {}", node.api_addr)?;
    }
    if let (Some(key), Some(token)) = (state.unseal_keys.first(), &state.root_token) {
        let key = BASE64.encode(&HEXLOWER.decode(key.as_bytes())?);
        writeln!(out, "Unseal Key: {key}\nRoot Token: {token}")?;
    }
    let name = match dialect {
        Dialect::Bao => "OpenBao",
        _ => "Vault",
    };
    let started = "server started! Log data will stream in below:";
    let warning = "Development mode should NOT be used in production installations!";
    Ok(writeln!(out, "\n==> {name} {started}\n\n{warning}")?)
}
