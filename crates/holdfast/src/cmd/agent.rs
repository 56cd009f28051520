//! `holdfast agent`: brings secrets to programs on this machine.

use crate::cli::Global;
use crate::failure::Failure;
use crate::output::Output;
use clap::Args;
use holdfast_agent::{Config, Connection};
use holdfast_client::Token;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

/// Run the agent: auto-auth, templates and a local API proxy.
///
/// Accepts Vault Agent and OpenBao Agent configuration files; see docs/guides/agent.md. Connection
/// flags and environment variables override the `vault` block.
#[derive(Args)]
pub(crate) struct Agent {
    /// Configuration file, in HCL or JSON.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Exit after the first login, once all templates are rendered.
    #[arg(long)]
    exit_after_auth: bool,
    /// Log level: error, warn, info, debug or trace.
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Validate the configuration and the syntax of its templates, then exit.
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
    let mut global = global.with_environment(&|name| std::env::var(name).ok());
    global.addr.retain(|address| !address.is_empty());
    Connection {
        addresses: global.addr,
        namespace: global.namespace,
        authority: global.ca_cert,
        key: global.client_key,
        certificate: global.client_cert,
        skip_verify: global.skip_verify,
        token: global.token.map(Token::new),
    }
}
