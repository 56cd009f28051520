//! The configuration of the agent: files of Vault Agent and OpenBao Agent, in HCL or JSON.

mod auth;
mod block;
mod envoy;
mod listener;
mod template;

use crate::error::Error;
use crate::template::Source;
use block::Block;
use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) use auth::{AutoAuth, AwsKeys, Method, Sink};
pub(crate) use envoy::{Certificate, Envoy};
pub(crate) use listener::{Address, Cache, Listener, TlsFiles};
pub(crate) use template::{EnvTemplate, Exec, FileTemplate, TemplateText};

/// Maximum size of the agent's configuration file in bytes.
const BYTES_MAX: u64 = 4 * 1024 * 1024;
/// How often secrets without a lease are read again.
const INTERVAL: Duration = Duration::from_mins(5);
/// Attempts to render a template before the agent exits, if it shall.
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
    /// Attempts to render a template; `None` for no limit.
    pub(crate) retries: Option<u32>,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) cache: Option<Cache>,
    pub(crate) token_use: TokenUse,
    pub(crate) envoy: Option<Envoy>,
    pub(crate) exits_after_auth: bool,
    pub(crate) pid_file: Option<PathBuf>,
    /// `trace`, `debug`, `info`, `warn` or `error`.
    pub log_level: Option<String>,
    /// Whether log lines are JSON.
    pub logs_json: bool,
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

impl Config {
    /// Reads a file.
    ///
    /// # Errors
    /// When it cannot be read or is not valid.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let shown = path.display();
        let failed = Error::io(format!("read {shown}"));
        let size = std::fs::metadata(path).map_err(&failed)?.len();
        if size > BYTES_MAX {
            return Err(Error::invalid(format!("{shown} is larger than 4 MiB")));
        }
        let text = holdfast_text::read(path).map_err(failed)?;
        Self::parse(&text).map_err(|error| Error::invalid(format!("{shown}: {error}")))
    }

    /// Parses a text.
    ///
    /// # Errors
    /// When it is not valid.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let members = holdfast_hcl::read_config(text);
        let members = members.map_err(|error| ConfigError(error.to_string()))?;
        let warnings = block::Warnings::default();
        let mut root = Block::root(members, std::rc::Rc::clone(&warnings));
        let (interval, retries) = template_config(&mut root)?;
        let cache = listener::cache(&mut root)?;
        let token_use = token_use(&mut root, cache.as_ref())?;
        let config = Self {
            server: server(&mut root)?,
            auto_auth: auth::read(&mut root)?,
            templates: template::files(&mut root)?,
            env_templates: template::variables(&mut root)?,
            exec: template::exec(&mut root)?,
            interval,
            retries,
            listeners: listener::read(&mut root)?,
            cache: cache.map(|(cache, _)| cache),
            token_use,
            envoy: envoy::read(&mut root)?,
            exits_after_auth: root.flag("exit_after_auth")?.unwrap_or(false),
            pid_file: root.file("pid_file")?,
            log_level: log_level(&mut root)?,
            logs_json: root.text("log_format")?.as_deref() == Some("json"),
            warnings: Vec::new(),
        };
        root.without_effect(
            &[
                "log_file",
                "log_rotate_duration",
                "log_rotate_bytes",
                "log_rotate_max_files",
            ],
            "the agent logs to standard error",
        );
        let connections = ["disable_idle_connections", "disable_keep_alives"];
        root.without_effect(&connections, "idle connections are closed after a minute");
        root.without_effect(&["telemetry"], "the agent has no metrics");
        root.without_effect(&["disable_mlock"], "the agent does not lock its memory");
        let is_tcp = |listener: &Listener| matches!(listener.address, Address::Tcp { .. });
        if config.token_use != TokenUse::Never && config.listeners.iter().any(is_tcp) {
            let text = "use_auto_auth_token: whoever can connect to a tcp listener can use the agent's token; \
                        access to a unix listener can be limited with socket_mode";
            warnings.borrow_mut().push(text.to_owned());
        }
        config.check(&root)?;
        root.end()?;
        let warnings = warnings.borrow().clone();
        Ok(Self { warnings, ..config })
    }

    /// Reads the files of all templates, and checks the syntax of all templates.
    ///
    /// # Errors
    /// When one cannot be read or is not valid.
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
        let mode = std::fs::metadata(file).ok()?.permissions().mode();
        let file = file.display();
        (mode & 0o004 != 0).then(|| {
            format!("all users of this machine can read the credential in {file}: chmod 600 {file}")
        })
    }

    /// Checks what concerns several blocks.
    fn check(&self, root: &Block) -> Result<(), ConfigError> {
        let refuse = |is_wrong: bool, what: &str| {
            if is_wrong {
                Err(root.invalid(what))
            } else {
                Ok(())
            }
        };
        let has_templates = !self.templates.is_empty() || !self.env_templates.is_empty();
        let wraps = self
            .auto_auth
            .as_ref()
            .is_some_and(|auth| auth.wrap_ttl.is_some());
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
    let addresses = addresses
        .split(',')
        .map(str::trim)
        .filter(|address| !address.is_empty());
    let authority = vault.file("ca_cert")?;
    let server = Server {
        addresses: addresses.map(str::to_owned).collect(),
        authority: authority.or(vault.file("ca_path")?),
        certificate: vault.file("client_cert")?,
        key: vault.file("client_key")?,
        skip_verify: vault.flag("tls_skip_verify")?,
    };
    vault.refuse(
        &["tls_server_name"],
        "is not supported: use the name in the certificate as the address",
    )?;
    vault.refuse(
        &["namespace"],
        "set it in auto_auth.method, or with --namespace",
    )?;
    if let Some(mut retry) = vault.block("retry")? {
        retry.without_effect(
            &["num_retries"],
            "reads are tried on each node, and templates until they succeed",
        );
        retry.end()?;
    }
    vault.end()?;
    Ok(server)
}

fn template_config(root: &mut Block) -> Result<(Duration, Option<u32>), ConfigError> {
    let Some(mut block) = root.block("template_config")? else {
        return Ok((INTERVAL, None));
    };
    let interval = block
        .time("static_secret_render_interval")?
        .filter(|time| !time.is_zero());
    let exits = block.flag("exit_on_retry_failure")?.unwrap_or(false);
    block.without_effect(
        &["max_connections_per_host", "lease_renewal_threshold"],
        "it is not needed",
    );
    block.end()?;
    Ok((interval.unwrap_or(INTERVAL), exits.then_some(RETRIES)))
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

fn log_level(root: &mut Block) -> Result<Option<String>, ConfigError> {
    let Some(level) = root.text("log_level")? else {
        return Ok(None);
    };
    let level = level.to_ascii_lowercase();
    let level = if level == "err" {
        "error".to_owned()
    } else {
        level
    };
    if ["trace", "debug", "info", "warn", "error"].contains(&level.as_str()) {
        return Ok(Some(level));
    }
    Err(root.invalid("log_level is trace, debug, info, warn or error"))
}

/// A program and its arguments.
pub(crate) type Command = Vec<OsString>;

#[cfg(test)]
mod tests;
