//! `holdfast agent`: brings secrets to programs on this machine.

use crate::cli::Global;
use crate::dialect::Dialect;
use crate::failure::Failure;
use crate::output::Output;
use clap::Args;
use holdfast_agent::{Config, Connection, LogSettings, log_duration, log_level};
use holdfast_client::Token;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Run the agent: auto-auth, templates and a local API proxy.
///
/// Accepts Vault Agent and OpenBao Agent configuration files; see docs/guides/agent.md. Connection
/// flags and environment variables override the `vault` block. SIGHUP reloads the templates and
/// certificates.
#[derive(Args)]
pub(crate) struct Agent {
    /// Configuration file in HCL or JSON, or a directory of them. Can be repeated.
    #[arg(long, value_name = "PATH", required = true)]
    config: Vec<PathBuf>,
    /// Exit after the first login, once all templates are rendered.
    #[arg(long)]
    exit_after_auth: bool,
    /// Create this file once the agent has logged in, listens, and has rendered all templates.
    #[arg(long, value_name = "FILE", conflicts_with = "exit_after_auth")]
    ready_file: Option<PathBuf>,
    /// Log level: error, warn, info, debug or trace.
    #[arg(long, value_name = "LEVEL", value_parser = log_level)]
    log_level: Option<&'static str>,
    /// Log format: standard or json.
    #[arg(long, value_name = "FORMAT", value_parser = ["standard", "json"], hide_possible_values = true)]
    log_format: Option<String>,
    /// Write the log to this file too.
    #[arg(long, value_name = "FILE")]
    log_file: Option<PathBuf>,
    /// Start a new log file after this time, by default 24h.
    #[arg(long, value_name = "DURATION", value_parser = log_duration)]
    log_rotate_duration: Option<Duration>,
    /// Start a new log file at this size.
    #[arg(long, value_name = "BYTES")]
    log_rotate_bytes: Option<i64>,
    /// Keep this many older log files: 0 for all, and -1 for none.
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    log_rotate_max_files: Option<i64>,
    /// Validate the configuration and the syntax of its templates, then exit.
    #[arg(long)]
    check: bool,
}

impl Agent {
    pub(crate) fn run(self, global: Global) -> Result<ExitCode, Failure> {
        let mut config = Config::load(&self.config)?;
        config.ready_file.clone_from(&self.ready_file);
        if self.exit_after_auth {
            config.exit_after_auth();
        }
        if self.check {
            config.load_templates()?;
            let exposed = config.exposed_credential();
            config.warnings.extend(exposed);
            let out = Output::new(global.wants_json(), global.dialect);
            if out.is_json() {
                out.json(&json!({ "warnings": config.warnings }))?;
            } else {
                let warnings: String =
                    config.warnings.iter().map(|text| format!("warning: {text}\n")).collect();
                out.line(&format!("{warnings}The configuration is valid."))?;
            }
            return Ok(ExitCode::SUCCESS);
        }
        let mut log = self.log(&config.log, global.dialect)?;
        log.is_json |= global.wants_json();
        log.start()?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .map_err(|error| Failure::caused_by("cannot start the async runtime", &error))?;
        let code = runtime.block_on(holdfast_agent::agent(config, connection(global)?));
        // A template that waits for a secret must not delay the end.
        runtime.shutdown_background();
        Ok(ExitCode::from(code?))
    }

    /// Flags override environment variables, which override the configuration.
    fn log(self, configured: &LogSettings, dialect: Dialect) -> Result<LogSettings, Failure> {
        let level = dialect
            .variable("LOG_LEVEL")
            .map(|name| log_level(&name))
            .transpose()
            .map_err(|why| Failure::local(format!("VAULT_LOG_LEVEL {why}")))?;
        let format = self.log_format.or_else(|| dialect.variable("LOG_FORMAT"));
        let file = self.log_file.or_else(|| dialect.variable("LOG_FILE").map(PathBuf::from));
        Ok(LogSettings {
            level: self.log_level.or(level).or(configured.level),
            is_json: format.map_or(configured.is_json, |name| name.eq_ignore_ascii_case("json")),
            file: file.or_else(|| configured.file.clone()),
            rotate_time: self.log_rotate_duration.or(configured.rotate_time),
            rotate_bytes: self.log_rotate_bytes.or(configured.rotate_bytes),
            kept_files: self.log_rotate_max_files.or(configured.kept_files),
        })
    }
}

/// What flags and environment variables say about the cluster.
fn connection(global: Global) -> Result<Connection, Failure> {
    let dialect = global.dialect;
    let mut global = global.with_environment(&|name| std::env::var(name).ok());
    global.addr.retain(|address| !address.is_empty());
    let headers = crate::input::text_pairs(&global.request_header, "--request-header")?
        .into_iter()
        .filter_map(|(name, value)| Some((name, value.as_str()?.to_owned())));
    let timeout = dialect.variable("CLIENT_TIMEOUT").map(|text| log_duration(&text)).transpose();
    let retries = dialect.variable("MAX_RETRIES").map(|text| text.parse::<u32>()).transpose();
    Ok(Connection {
        timeout: timeout.map_err(|why| Failure::local(format!("VAULT_CLIENT_TIMEOUT {why}")))?,
        retries: retries.map_err(|_| Failure::local("VAULT_MAX_RETRIES must be a number"))?,
        proxy: Some(dialect.proxy(&|name| std::env::var(name).ok())?),
        addresses: global.addr,
        namespace: global.namespace,
        authority: global.ca_cert,
        key: global.client_key,
        certificate: global.client_cert,
        skip_verify: global.skip_verify,
        server_name: global.tls_server_name,
        headers: headers.collect(),
        token: global.token.map(Token::new),
    })
}
