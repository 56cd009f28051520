//! The configuration of the agent: files of Vault Agent and OpenBao Agent, in HCL or JSON.

mod auth;
mod azure;
mod block;
mod envoy;
mod files;
mod http_settings;
mod listener;
mod template;

use crate::error::Error;
use crate::log::{LogSettings, log_level};
use crate::template::Source;
use block::{Block, Report};
use holdfast_hcl::Member;
use std::ffi::OsString;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

pub(crate) use auth::{AutoAuth, Encryption, Method, Sink};
pub(crate) use block::duration;
pub(crate) use envoy::{Certificate, Envoy};
pub(crate) use http_settings::HttpSettings;
pub(crate) use listener::{Address, Cache, Listener, TlsFiles};
pub(crate) use template::{EnvTemplate, Exec, FileTemplate, TemplateText, Wait};

/// How often secrets without a lease are read again.
const INTERVAL: Duration = Duration::from_mins(5);
/// Further attempts to render a template before the agent exits, if it shall.
const RETRIES: u32 = 12;

/// An error in a configuration, with its line. Contains no values.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

/// The configuration.
pub struct Config {
    pub(crate) server: Server,
    pub(crate) auto_auth: Option<AutoAuth>,
    pub(crate) templates: Vec<FileTemplate>,
    pub(crate) env_templates: Vec<EnvTemplate>,
    pub(crate) exec: Option<Exec>,
    pub(crate) interval: Duration,
    /// The part of its lifetime after which a secret that cannot be renewed is replaced.
    pub(crate) threshold: Option<f64>,
    /// Attempts to render a template; `None` for no limit.
    pub(crate) retries: Option<u32>,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) cache: Option<Cache>,
    pub(crate) token_use: TokenUse,
    pub(crate) envoy: Option<Envoy>,
    pub(crate) exits_after_auth: bool,
    pub(crate) pid_file: Option<PathBuf>,
    /// Where it was read from, for a reload.
    pub(crate) paths: Vec<PathBuf>,
    /// The file that the agent creates once it has logged in, listens, and has written all templates.
    pub ready_file: Option<PathBuf>,
    /// What is logged, and where.
    pub log: LogSettings,
    /// Settings that have no effect, and why.
    pub warnings: Vec<String>,
}

/// How to reach the cluster, as far as the configuration says so.
#[derive(Default)]
pub(crate) struct Server {
    pub(crate) addresses: Vec<String>,
    pub(crate) authority: Option<PathBuf>,
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) skip_verify: Option<bool>,
    pub(crate) namespace: Option<String>,
    /// The name in the certificate of the cluster.
    pub(crate) name: Option<String>,
    retries: Option<u32>,
}

/// When the proxy adds the agent's token to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenUse {
    Never,
    /// When the request has none.
    Missing,
    /// Always, also in place of the request's own.
    Always,
}

/// Reads an `auto_auth` block that has only this `method`.
pub(crate) fn method_alone(method: &serde_json::Value) -> Result<Option<AutoAuth>, ConfigError> {
    let text = serde_json::json!({ "auto_auth": { "method": [method] } }).to_string();
    let members =
        holdfast_hcl::read_config(&text).map_err(|error| ConfigError(error.to_string()))?;
    auth::read(&mut Block::root(members, Rc::default()))
}

impl Config {
    /// Reads files, and the files in directories.
    pub fn load(paths: &[PathBuf]) -> Result<Self, Error> {
        let mut report = Report::default();
        let members = files::read(paths, &mut report)?;
        let config = Self::of(members, report).map_err(|error| Error::invalid(error.0))?;
        Ok(Self { paths: paths.to_vec(), ..config })
    }

    /// Parses a text.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let members =
            holdfast_hcl::read_config(text).map_err(|error| ConfigError(error.to_string()))?;
        Self::of(members, Report::default())
    }

    fn of(members: Vec<Member>, report: Report) -> Result<Self, ConfigError> {
        let report = Rc::new(report);
        let mut root = Block::root(members, Rc::clone(&report));
        let cache = listener::cache(&mut root)?;
        let token_use = token_use(&mut root, cache.as_ref())?;
        let mut config = Self {
            server: server(&mut root)?,
            auto_auth: auth::read(&mut root)?,
            templates: template::files(&mut root)?,
            env_templates: template::variables(&mut root)?,
            exec: template::exec(&mut root)?,
            interval: INTERVAL,
            threshold: None,
            retries: None,
            listeners: listener::read(&mut root)?,
            cache: cache.map(|(cache, _)| cache),
            token_use,
            envoy: envoy::read(&mut root)?,
            exits_after_auth: root.flag("exit_after_auth")?.unwrap_or(false),
            pid_file: root.file("pid_file")?,
            paths: Vec::new(),
            ready_file: None,
            log: log(&mut root)?,
            warnings: Vec::new(),
        };
        if let Some(block) = root.block("template_config")? {
            config.read_template_config(block)?;
        }
        let connections = ["disable_idle_connections", "disable_keep_alives"];
        root.without_effect(&connections, "idle connections are closed after a minute");
        root.without_effect(&["telemetry"], "the agent has no metrics");
        root.without_effect(&["disable_mlock"], "the agent does not lock its memory");
        let is_tcp = |listener: &Listener| matches!(listener.address, Address::Tcp { .. });
        if config.token_use != TokenUse::Never && config.listeners.iter().any(is_tcp) {
            let text = "use_auto_auth_token: whoever can connect to a tcp listener can use the agent's token; \
                        access to a unix listener can be limited with socket_mode";
            report.warnings.borrow_mut().push(text.to_owned());
        }
        config.check(&root)?;
        root.end()?;
        config.warnings = report.warnings.take();
        Ok(config)
    }

    fn read_template_config(&mut self, mut block: Block) -> Result<(), ConfigError> {
        let interval = block.time("static_secret_render_interval")?;
        self.interval = interval.filter(|time| !time.is_zero()).unwrap_or(INTERVAL);
        if block.flag("exit_on_retry_failure")? == Some(true) {
            self.retries = Some(self.server.retries.unwrap_or(RETRIES));
        }
        if let Some(text) = block.text("lease_renewal_threshold")? {
            let threshold = text.parse().ok().filter(|part: &f64| *part > 0.0 && *part <= 1.0);
            let wrong = || block.invalid("lease_renewal_threshold is above 0 and at most 1");
            self.threshold = Some(threshold.ok_or_else(wrong)?);
        }
        block.without_effect(
            &["max_connections_per_host"],
            "the agent limits its concurrent requests itself",
        );
        block.end()
    }

    /// Reads the files of all templates, and checks the syntax of all templates.
    pub fn load_templates(&mut self) -> Result<(), Error> {
        crate::writer::load(self)
    }

    /// Lets the agent exit after the first login.
    pub const fn exit_after_auth(&mut self) {
        self.exits_after_auth = true;
    }

    /// A warning if all users of this machine can read the credential with which the agent logs in.
    #[must_use]
    pub fn exposed_credential(&self) -> Option<String> {
        let file = match &self.auto_auth.as_ref()?.method {
            Method::AppRole { secret_id, .. } => secret_id.as_ref()?,
            Method::Password { path, .. } => path,
            _ => return None,
        };
        let mode = holdfast_os::access(&std::fs::metadata(file).ok()?)?.mode;
        let file = file.display();
        (mode & 0o004 != 0).then(|| {
            format!("all users of this machine can read the credential in {file}: chmod 600 {file}")
        })
    }

    /// Checks what concerns several blocks.
    fn check(&self, root: &Block) -> Result<(), ConfigError> {
        let refuse = |is_wrong: bool, what: &str| {
            if is_wrong { Err(root.invalid(what)) } else { Ok(()) }
        };
        let has_templates = !self.templates.is_empty() || !self.env_templates.is_empty();
        let wraps = self.auto_auth.as_ref().is_some_and(|auth| auth.wrap_ttl.is_some());
        refuse(
            self.exec.is_none() && !self.env_templates.is_empty(),
            "env_template needs an exec block with the command that gets the variables",
        )?;
        refuse(
            self.token_use != TokenUse::Never && self.auto_auth.is_none(),
            "use_auto_auth_token needs auto_auth",
        )?;
        refuse(
            wraps && (has_templates || self.envoy.is_some() || self.token_use != TokenUse::Never),
            "with auto_auth.method.wrap_ttl, the agent has no token for templates, Envoy or the proxy",
        )?;
        refuse(
            self.cache.is_some() && self.listeners.is_empty() && !has_templates,
            "cache needs a listener",
        )?;
        refuse(
            self.auto_auth.is_none()
                && self.listeners.is_empty()
                && !has_templates
                && self.envoy.is_none()
                && self.exec.is_none(),
            "there is nothing to do: add auto_auth, template, exec, envoy or listener",
        )
    }
}

fn server(root: &mut Block) -> Result<Server, ConfigError> {
    let Some(mut vault) = root.block("vault")? else {
        return Ok(Server::default());
    };
    let addresses = vault.text("address")?.unwrap_or_default();
    let addresses = addresses.split(',').map(str::trim).filter(|address| !address.is_empty());
    let authority = vault.file("ca_cert")?;
    let mut server = Server {
        addresses: addresses.map(str::to_owned).collect(),
        authority: authority.or(vault.file("ca_path")?),
        certificate: vault.file("client_cert")?,
        key: vault.file("client_key")?,
        skip_verify: vault.flag("tls_skip_verify")?,
        namespace: vault.name("namespace")?,
        name: vault.name("tls_server_name")?,
        retries: None,
    };
    if let Some(mut retry) = vault.block("retry")? {
        // 0 stands for the default, and -1 for none.
        let count = retry.number("num_retries")?.filter(|count| *count != 0);
        server.retries = count.map(|count| u32::try_from(count.max(0)).unwrap_or(u32::MAX));
        retry.end()?;
    }
    vault.end()?;
    Ok(server)
}

fn token_use(
    root: &mut Block,
    cache: Option<&(Cache, Option<TokenUse>)>,
) -> Result<TokenUse, ConfigError> {
    let of_cache = cache.and_then(|(_, token_use)| *token_use);
    let Some(mut block) = root.block("api_proxy")? else {
        return Ok(of_cache.unwrap_or(TokenUse::Never));
    };
    let token_use = listener::token_use(&mut block)?;
    block.without_effect(
        &["enforce_consistency", "when_inconsistent"],
        "reads see all earlier writes",
    );
    block.end()?;
    Ok(token_use.or(of_cache).unwrap_or(TokenUse::Never))
}

fn log(root: &mut Block) -> Result<LogSettings, ConfigError> {
    let level = root.name("log_level")?;
    let level = level
        .as_deref()
        .map(log_level)
        .transpose()
        .map_err(|why| root.invalid(&format!("log_level {why}")))?;
    let format = root.text("log_format")?.unwrap_or_default();
    Ok(LogSettings {
        level,
        is_json: format.eq_ignore_ascii_case("json"),
        file: root.file("log_file")?,
        rotate_time: root.time("log_rotate_duration")?,
        rotate_bytes: root.number("log_rotate_bytes")?,
        kept_files: root.number("log_rotate_max_files")?,
    })
}

/// A program and its arguments.
pub(crate) type Command = Vec<OsString>;

#[cfg(test)]
mod tests;
