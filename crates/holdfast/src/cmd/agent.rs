//! `holdfast agent`: brings secrets to programs on this machine.

use crate::cli::Global;
use crate::failure::Failure;
use crate::output::Output;
use crate::session;
use clap::Args;
use holdfast_agent::{Config, Connection};
use holdfast_client::Token;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

/// Log in, keep files with secrets up to date, and serve a local proxy for Vault clients.
///
/// Takes configuration files of Vault Agent and OpenBao Agent. `cluster-config/agent/agent.hcl` is a commented example.
/// Flags and environment variables for the connection override the block `vault`.
#[derive(Args)]
pub(crate) struct Agent {
    /// Configuration file, in HCL or JSON.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Exit after the first login, when all templates are written.
    #[arg(long)]
    exit_after_auth: bool,
    /// Level of log messages: error, warn, info, debug or trace.
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Check the configuration and the syntax of its templates, and exit.
    #[arg(long)]
    check: bool,
}

impl Agent {
    pub(crate) fn run(self, global: Global) -> Result<ExitCode, Failure> {
        let mut config = Config::load(&self.config)?;
        if self.exit_after_auth {
            config.exit_after_auth();
        }
        if self.check {
            config.load_templates()?;
            let exposed = config.exposed_credential();
            config.warnings.extend(exposed);
            let out = Output::new(global.wants_json());
            if out.is_json() {
                out.json(&json!({ "warnings": config.warnings }))?;
            } else {
                let warnings = config.warnings.iter();
                let warnings: String = warnings.map(|text| format!("warning: {text}\n")).collect();
                out.line(&format!("{warnings}The configuration is valid."))?;
            }
            return Ok(ExitCode::SUCCESS);
        }
        let level = self.log_level.or_else(|| config.log_level.clone());
        let logs_json = config.logs_json || global.wants_json();
        holdfast_agent::start_logging(level.as_deref().unwrap_or("info"), logs_json);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .map_err(|error| Failure::caused_by("cannot start the async runtime", &error))?;
        let code = runtime.block_on(holdfast_agent::agent(config, connection(global)));
        // A template that waits for a secret must not delay the end.
        runtime.shutdown_background();
        Ok(ExitCode::from(code?))
    }
}

/// What flags and environment variables say about the cluster.
fn connection(global: Global) -> Connection {
    let variable = |name: &str| session::variable(&|name| std::env::var(name).ok(), name);
    let file = |name: &str| variable(name).map(PathBuf::from);
    let addresses = if global.addr.is_empty() {
        let list = variable("ADDR").unwrap_or_default();
        let addresses = list.split(',').map(str::trim);
        addresses
            .filter(|address| !address.is_empty())
            .map(str::to_owned)
            .collect()
    } else {
        global.addr
    };
    let certificate = global.client_cert.or_else(|| file("CLIENT_CERT"));
    Connection {
        addresses,
        namespace: global.namespace.or_else(|| variable("NAMESPACE")),
        authority: global.ca_cert.or_else(|| file("CACERT")),
        key: global.client_key.or_else(|| file("CLIENT_KEY")),
        certificate,
        skip_verify: global.skip_verify
            || variable("SKIP_VERIFY").is_some_and(|value| session::is_true(&value)),
        token: global.token.or_else(|| variable("TOKEN")).map(Token::new),
    }
}
