//! The connection of a command: from flags, then environment variables, then what `login` has stored.

use crate::cli::Global;
use crate::dialect::Dialect;
use crate::failure::Failure;
use crate::output::plain_text;
use crate::remembered_login::RememberedLogin;
use crate::{curl, input, token_file};
use holdfast_agent::Device;
use holdfast_client::{Client, ClientBuilder, HttpProxy, Token};
use holdfast_types::parse_duration;
use serde_json::{Map, Value as Json};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use zeroize::Zeroizing;

const DEFAULT_ADDR: &str = "https://127.0.0.1:8200";
const CA_SOURCES: &str = "Check --ca-cert and --ca-path, and the variables HOLDFAST_CACERT and HOLDFAST_CAPATH, or those with VAULT_. `holdfast login` remembers this file, and `holdfast logout` forgets it.";
const CLIENT_SOURCES: &str = "Check --client-cert and --client-key, and the variables HOLDFAST_CLIENT_CERT and HOLDFAST_CLIENT_KEY, or those with VAULT_.";

/// Connection settings.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub(crate) addresses: Vec<String>,
    pub(crate) token: Option<Token>,
    pub(crate) namespace: String,
    pub(crate) wrap_ttl: String,
    pub(crate) mfa: Vec<String>,
    pub(crate) ca_pem: Option<Vec<u8>>,
    /// Client certificate with its key.
    pub(crate) client_pem: Option<Zeroizing<Vec<u8>>>,
    /// Where those two came from. Commands that keep running follow their changes.
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) client_files: Vec<PathBuf>,
    pub(crate) skip_verify: bool,
    pub(crate) server_name: Option<String>,
    pub(crate) headers: Map<String, Json>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) retries: Option<u32>,
    pub(crate) proxy: HttpProxy,
    /// Set if requests are printed instead of being sent.
    pub(crate) dry_run: Option<Arc<DryRun>>,
    /// The identity of this machine, if the command uses it.
    pub(crate) device: Option<Device>,
    /// Where the identity is or would be.
    pub(crate) device_directory: Option<PathBuf>,
    /// Set if the command uses the stored login.
    pub(crate) login: Option<StoredLogin>,
    /// The method and the path of the last request that got a 403.
    pub(crate) denied: Arc<Mutex<Option<(String, String)>>>,
}

/// The result of the last `holdfast login`.
#[derive(Clone)]
pub(crate) struct StoredLogin {
    pub(crate) home: PathBuf,
    pub(crate) token: Token,
    pub(crate) remembered: RememberedLogin,
}

/// Which stored tokens a command uses if it is given none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoredTokens {
    All,
    /// Not those of Vault's CLI.
    Own,
    None,
}

/// Finds the token of a command, and fills in what `login` has remembered with it.
fn credentials(
    global: &mut Global,
    home: Option<PathBuf>,
    stored: StoredTokens,
) -> (Option<Token>, Option<StoredLogin>) {
    let given = global.token.take().map(Token::new);
    let Some(home) = home.filter(|_| given.is_none() && stored != StoredTokens::None) else {
        return (given, None);
    };
    let own = (!global.dialect.is_vault() || stored == StoredTokens::Own)
        .then(|| token_file::read_own(&home));
    let Some(token) = own.flatten() else {
        let of_vault =
            (stored == StoredTokens::All).then(|| token_file::read_of_vault(&home, global.dialect));
        return (of_vault.flatten(), None);
    };
    let Some(remembered) =
        RememberedLogin::load(&home, &token).filter(|it| it.is_for(&global.addr))
    else {
        return (Some(token), None);
    };
    if global.addr.is_empty() {
        global.addr.clone_from(&remembered.addresses);
    }
    global.ca_cert = global.ca_cert.take().or_else(|| remembered.ca_cert.clone());
    global.tls_server_name =
        global.tls_server_name.take().or_else(|| remembered.tls_server_name.clone());
    let elevated = remembered.elevated.as_ref().map(|elevated| Token::new(elevated.token.as_str()));
    (elevated.or_else(|| Some(token.clone())), Some(StoredLogin { home, token, remembered }))
}

/// The state of `--output-curl-string`.
pub(crate) struct DryRun {
    pub(crate) dialect: Dialect,
    pub(crate) options: Vec<String>,
    /// The command for the first request.
    pub(crate) command: OnceLock<String>,
}

/// The value of a variable, if it is set. `expected` describes what `parse` accepts.
fn parsed_variable<T, E>(
    dialect: Dialect,
    env: &dyn Fn(&str) -> Option<String>,
    name: &str,
    expected: &str,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<Option<T>, Failure> {
    let value = dialect.variable_in(env, name).map(|text| parse(&text)).transpose();
    value.map_err(|_| Failure::local(format!("HOLDFAST_{name} or VAULT_{name} must be {expected}")))
}

/// The agent through which a client connects. The agent itself must ignore this variable.
fn agent_address(global: &Global, env: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let is_default = global.addr.is_empty() && env("HOLDFAST_ADDR").is_none();
    let default = global.dialect.variable_in(env, "AGENT_ADDR").filter(|_| is_default);
    global.agent_address.clone().or(default)
}

/// A certificate with its key, unless the same file contains it.
fn client_pem(certificate: PathBuf, key: Option<PathBuf>) -> Result<Zeroizing<Vec<u8>>, Failure> {
    let mut pem = input::pem(&certificate)?;
    if let Some(key) = key {
        pem.push(b'\n');
        pem.extend(input::pem(&key)?.iter());
    }
    Ok(pem)
}

impl Settings {
    pub(crate) fn resolve(
        mut global: Global,
        env: &dyn Fn(&str) -> Option<String>,
        stored: StoredTokens,
    ) -> Result<Self, Failure> {
        if let Some(agent) = agent_address(&global, env) {
            global.addr = vec![agent];
        }
        let mut global = global.with_environment(env);
        let (token, login) =
            credentials(&mut global, env(holdfast_os::HOME).map(PathBuf::from), stored);
        let dialect = global.dialect;
        let dry_run = global.output_curl_string.then(|| DryRun {
            dialect,
            options: curl::options(&global),
            command: OnceLock::new(),
        });
        let (mut addresses, ca_file) = (global.addr, global.ca_cert);
        let (mut certificate, mut key) = (global.client_cert, global.client_key);
        let skip_verify = global.skip_verify;
        let uses_device = certificate.is_none() && token.is_none();
        let by_own_authority = uses_device && ca_file.is_none() && !skip_verify;
        let device_directory = Device::directory(env);
        let device = device_directory.as_deref().map(Device::load).transpose()?;
        // Other clusters must not get its token, and need other settings.
        let device = device.flatten().filter(|device| device.is_for(&addresses, by_own_authority));
        let own = device.as_ref().map(Device::connection).unwrap_or_default();
        if addresses.is_empty() {
            addresses = own.addresses;
        }
        if addresses.is_empty() {
            addresses.push(DEFAULT_ADDR.to_owned());
        }
        if uses_device {
            (certificate, key) = (own.certificate, own.key);
        }
        let ca_hint = if ca_file.is_some() { CA_SOURCES } else { "" };
        let ca_file = ca_file.or(own.authority);
        let ca_pem = ca_file
            .as_deref()
            .map(input::authorities)
            .transpose()
            .map_err(|failure| failure.with_hint(ca_hint))?;
        let client_files = certificate.iter().chain(&key).cloned().collect();
        let client_pem = certificate.map(|path| client_pem(path, key)).transpose();
        let client_hint = if uses_device { "" } else { CLIENT_SOURCES };
        let client_pem = client_pem.map_err(|failure| failure.with_hint(client_hint))?;
        Ok(Self {
            addresses,
            token,
            namespace: global.namespace.or(own.namespace).unwrap_or_default(),
            wrap_ttl: global.wrap_ttl.unwrap_or_default(),
            mfa: global.mfa,
            ca_pem,
            client_pem,
            ca_file,
            client_files,
            skip_verify,
            server_name: global.tls_server_name,
            headers: input::text_pairs(&global.request_header, "--request-header")?,
            timeout: parsed_variable(dialect, env, "CLIENT_TIMEOUT", "a duration", parse_duration)?,
            retries: parsed_variable(dialect, env, "MAX_RETRIES", "a number", str::parse)?,
            proxy: dialect.proxy(env)?,
            dry_run: dry_run.map(Arc::new),
            device: device.filter(|_| uses_device),
            device_directory,
            login,
            denied: Arc::default(),
        })
    }

    pub(crate) fn client(&self, addresses: &[String]) -> Result<Client, Failure> {
        Ok(self.builder().addrs(addresses.iter().cloned()).build()?)
    }

    pub(crate) fn builder(&self) -> ClientBuilder {
        let denied = Arc::clone(&self.denied);
        let mut builder = Client::builder()
            .on_denial(move |method, path| {
                if let Ok(mut last) = denied.lock() {
                    *last = Some((method.to_owned(), path.to_owned()));
                }
            })
            .proxy(self.proxy.clone())
            .reload_with(holdfast_text::read_pem)
            .namespace(self.namespace.as_str())
            .wrap_ttl(self.wrap_ttl.as_str())
            .mfa(self.mfa.clone())
            .skip_verify(self.skip_verify);
        if let Some(token) = &self.token {
            builder = builder.token(token.clone());
        }
        if let (Some(pem), Some(file)) = (&self.ca_pem, &self.ca_file) {
            builder = builder.ca_cert(pem.clone()).reload_ca_from(file);
        }
        if let Some(pem) = &self.client_pem {
            builder = builder.client_cert(pem.to_vec()).reload_client_cert_from(&self.client_files);
        }
        if let Some(name) = &self.server_name {
            builder = builder.tls_server_name(name);
        }
        for (name, value) in &self.headers {
            builder = builder.header(name, plain_text(value));
        }
        if let Some(timeout) = self.timeout.filter(|timeout| !timeout.is_zero()) {
            builder = builder.timeout(timeout);
        }
        if let Some(retries) = self.retries {
            builder = builder.attempts(retries.saturating_add(1));
        }
        if let Some(dry_run) = self.dry_run.clone() {
            builder = builder.dry_run(move |request| {
                let command = || curl::command(&dry_run.options, &request, dry_run.dialect);
                dry_run.command.get_or_init(command);
            });
        }
        builder
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::Parser;

    fn resolved(flags: &[&str], env: &[(&str, &str)]) -> Settings {
        let mut line = vec!["holdfast", "status"];
        line.extend(flags);
        let global = Cli::try_parse_from(line).ok().unwrap().global;
        let lookup = |name: &str| {
            env.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        };
        Settings::resolve(global, &lookup, StoredTokens::All).ok().unwrap()
    }

    #[test]
    fn flags_precede_holdfast_then_vault_variables() {
        let env = [
            ("VAULT_ADDR", "http://v"),
            ("HOLDFAST_ADDR", "http://a, http://b"),
            ("VAULT_TOKEN", "vt"),
        ];
        assert_eq!(resolved(&[], &env).addresses, ["http://a", "http://b"]);
        assert_eq!(resolved(&["--addr", "http://f"], &env).addresses, ["http://f"]);
        assert_eq!(resolved(&[], &env[..1]).addresses, ["http://v"]);
        assert_eq!(resolved(&[], &[]).addresses, [DEFAULT_ADDR]);
        assert_eq!(resolved(&[], &env).token.unwrap().expose(), "vt");
        assert_eq!(resolved(&["--token", "ft"], &env).token.unwrap().expose(), "ft");
        assert!(resolved(&[], &[("VAULT_SKIP_VERIFY", "true")]).skip_verify);
        assert!(!resolved(&[], &[("VAULT_SKIP_VERIFY", "0")]).skip_verify);
        assert_eq!(resolved(&[], &[("VAULT_NAMESPACE", "n")]).namespace, "n");
    }

    #[test]
    fn agent_address_replaces_only_vaults_address() {
        let env = [
            ("VAULT_ADDR", "http://v"),
            ("VAULT_AGENT_ADDR", "http://agent"),
            ("HOLDFAST_ADDR", "http://h"),
        ];
        assert_eq!(resolved(&[], &env[..2]).addresses, ["http://agent"]);
        assert_eq!(resolved(&[], &env).addresses, ["http://h"]);
        let flag = ["--addr", "http://f"];
        assert_eq!(resolved(&flag, &env[..2]).addresses, ["http://f"]);
    }

    #[test]
    fn remembered_login_applies_only_with_its_token_and_server() {
        let dir = tempfile::tempdir().unwrap();
        let (home, ca) = (dir.path(), dir.path().join("ca.pem"));
        std::fs::write(&ca, "").unwrap();
        let token = Token::new("own");
        token_file::write(home, &token, Dialect::Holdfast).ok().unwrap();
        let login = RememberedLogin {
            token_sha256: crate::remembered_login::digest(&token),
            addresses: vec!["https://a".to_owned()],
            ca_cert: Some(ca),
            ..RememberedLogin::default()
        };
        login.store(home).ok().unwrap();
        let at_home = (holdfast_os::HOME, home.to_str().unwrap());
        let used = |flags: &[&str], variable| {
            let settings = resolved(flags, &[at_home, variable]);
            (settings.addresses.concat(), settings.ca_file.is_some())
        };
        let (remembered, default) =
            (("https://a".to_owned(), true), (DEFAULT_ADDR.to_owned(), false));
        assert_eq!(used(&[], ("", "")), remembered);
        assert_eq!(used(&["--addr", "https://a"], ("", "")), remembered);
        assert_eq!(used(&[], ("VAULT_ADDR", "https://b")), ("https://b".to_owned(), false));
        assert_eq!(used(&[], ("HOLDFAST_TOKEN", "other")), default);
        token_file::write(home, &Token::new("other"), Dialect::Holdfast).ok().unwrap();
        assert_eq!(used(&[], ("", "")), default);
    }

    #[test]
    fn timeout_and_retries_come_from_the_environment() {
        let env = [("VAULT_CLIENT_TIMEOUT", "90"), ("VAULT_MAX_RETRIES", "0")];
        let settings = resolved(&[], &env);
        assert_eq!(settings.timeout, Some(Duration::from_secs(90)));
        assert_eq!(settings.retries, Some(0));
    }

    #[test]
    fn identity_is_used_only_for_its_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let settings = r#"{ "addresses": ["https://a"], "namespace": "team" }"#;
        for (name, content) in [("device.json", settings), ("certificate.pem", ""), ("key.pem", "")]
        {
            std::fs::write(dir.path().join(name), content).unwrap();
        }
        let env = [("HOLDFAST_DEVICE", dir.path().to_str().unwrap())];
        let own = resolved(&[], &env);
        assert!(own.device.is_some());
        assert_eq!((own.addresses[0].as_str(), own.namespace.as_str()), ("https://a", "team"));
        assert!(resolved(&["--token", "t"], &env).device.is_none());
        let other = resolved(&["--addr", "https://b"], &env);
        assert!(other.device.is_none() && other.client_pem.is_none());
        assert_eq!(other.namespace, "");
        // The authority from the invitation identifies the other nodes of the cluster.
        std::fs::write(dir.path().join("authority.pem"), "").unwrap();
        assert!(resolved(&["--addr", "https://b"], &env).device.is_some());
        assert!(resolved(&["--addr", "http://b"], &env).device.is_none());
        assert!(resolved(&["--addr", "https://b", "--skip-verify"], &env).device.is_none());
    }
}
