//! The client of a command, configured by flags, then environment variables, then the token file.

use crate::cli::{EXIT_REFUSED, Global};
use crate::dialect::Dialect;
use crate::explain;
use crate::failure::Failure;
use crate::input;
use crate::output::{Output, plain_text, print_stderr, quoted};
use crate::{curl, token_file, vault};
use holdfast_agent::Device;
use holdfast_client::{CallError, Client, ClientBuilder, HttpProxy, Request, Response, Token};
use holdfast_kubernetes::Connection;
use holdfast_types::parse_duration;
use serde_json::{Map, Value as Json};
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use zeroize::Zeroizing;

const DEFAULT_ADDR: &str = "https://127.0.0.1:8200";
const CA_SOURCES: &str = "Check --ca-cert and --ca-path, and the variables HOLDFAST_CACERT and HOLDFAST_CAPATH, or those with VAULT_.";
const CLIENT_SOURCES: &str = "Check --client-cert and --client-key, and the variables HOLDFAST_CLIENT_CERT and HOLDFAST_CLIENT_KEY, or those with VAULT_.";

/// Client and output of one command.
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) out: Output,
    settings: Settings,
}

/// The server's warning, if it has refused a change that would lock its author out.
pub(crate) fn lockout(result: &Result<Response, CallError>) -> Option<String> {
    let Err(CallError::Refused(refusal)) = result else {
        return None;
    };
    let text =
        refusal.errors.first().filter(|text| text.starts_with("this change would lock you out"))?;
    Some(format!("warning: {}", crate::output::one_line(text.split(". To change").next()?)))
}

/// Connection settings.
#[derive(Clone)]
struct Settings {
    addresses: Vec<String>,
    token: Option<Token>,
    namespace: String,
    wrap_ttl: String,
    mfa: Vec<String>,
    ca_pem: Option<Vec<u8>>,
    /// Client certificate with its key.
    client_pem: Option<Zeroizing<Vec<u8>>>,
    /// Where those two came from. Commands that keep running follow their changes.
    ca_file: Option<PathBuf>,
    client_files: Vec<PathBuf>,
    skip_verify: bool,
    server_name: Option<String>,
    headers: Map<String, Json>,
    timeout: Option<Duration>,
    retries: Option<u32>,
    proxy: HttpProxy,
    /// Set if requests are printed instead of being sent.
    dry_run: Option<Arc<DryRun>>,
    /// The identity of this machine, if the command uses it.
    device: Option<Device>,
    /// Where the identity is or would be.
    device_directory: Option<PathBuf>,
}

/// The state of `--output-curl-string`.
struct DryRun {
    dialect: Dialect,
    options: Vec<String>,
    /// The command for the first request.
    command: OnceLock<String>,
}

impl Session {
    /// Reads flags, environment and token file. Does not connect yet.
    pub(crate) fn open(global: Global) -> Result<Self, Failure> {
        Self::open_with(global, &|name| std::env::var(name).ok())
    }

    /// The same, but ignores Vault's variables and token file.
    pub(crate) fn open_without_vault(global: Global) -> Result<Self, Failure> {
        let home = std::env::home_dir();
        Self::open_with(global, &|name| match name {
            "HOLDFAST_TOKEN" => std::env::var(name).ok().or_else(|| {
                let token = token_file::read_own(home.as_deref()?)?;
                Some(token.expose().to_owned())
            }),
            "HOLDFAST_DEVICE" => {
                let directory = Device::directory(&|name| std::env::var(name).ok())?;
                directory.into_os_string().into_string().ok()
            }
            holdfast_os::HOME => None,
            _ if name.starts_with("VAULT_") || name.starts_with("BAO_") => None,
            _ => std::env::var(name).ok(),
        })
    }

    /// For a command that needs no cluster. It ignores the environment, which after a disaster names files that are lost.
    pub(crate) fn open_offline(global: Global) -> Result<Self, Failure> {
        Self::open_with(global, &|_| None)
    }

    /// For a command that needs only the token.
    pub(crate) fn open_without_tls_files(global: Global) -> Result<Self, Failure> {
        let is_file = |name: &str| {
            ["_CACERT", "_CAPATH", "_CLIENT_CERT", "_CLIENT_KEY"]
                .iter()
                .any(|end| name.ends_with(end))
        };
        Self::open_with(global, &|name| std::env::var(name).ok().filter(|_| !is_file(name)))
    }

    fn open_with(global: Global, env: &dyn Fn(&str) -> Option<String>) -> Result<Self, Failure> {
        let out = global.output();
        Self::new(Settings::resolve(global, env)?, out)
    }

    fn new(settings: Settings, out: Output) -> Result<Self, Failure> {
        let client = settings.client(&settings.addresses)?;
        Ok(Self { client, out, settings })
    }

    pub(crate) const fn dialect(&self) -> Dialect {
        self.out.dialect()
    }

    /// Whether the command behaves like that of Vault's CLI.
    pub(crate) const fn is_vault(&self) -> bool {
        self.dialect().is_vault()
    }

    /// An error as this command's dialect reports it.
    pub(crate) fn failure(&self, error: impl Into<Failure>) -> Failure {
        error.into().in_dialect(self.dialect())
    }

    /// Asks for confirmation in a command that Vault has too. Vault's CLI never asks.
    pub(crate) fn confirm_unless_vault(&self, question: &str, yes: bool) -> Result<(), Failure> {
        input::confirm(question, yes || self.is_vault())
    }

    /// A path of this session's namespace, as the root namespace names it.
    pub(crate) fn full_path(&self, path: &str) -> String {
        match self.settings.namespace.trim_matches('/') {
            "" | "root" => path.to_owned(),
            namespace => format!("{namespace}/{}", path.trim_start_matches('/')),
        }
    }

    /// The address for links and for the audience of CI tokens.
    pub(crate) fn first_address(&self) -> &str {
        self.settings.addresses.first().map_or("", String::as_str)
    }

    /// For the end of a command that the output suggests. Without it, the command acts on the same path in another namespace.
    pub(crate) fn namespace_flag(&self) -> String {
        match self.settings.namespace.as_str() {
            "" => String::new(),
            namespace => format!(" --namespace {}", quoted(namespace)),
        }
    }

    /// The same user in the root namespace.
    pub(crate) fn in_root_namespace(&self) -> Result<Self, Failure> {
        let settings = Settings { namespace: String::new(), ..self.settings.clone() };
        Self::new(settings, self.out)
    }

    /// The same user, for a response that the command itself needs.
    pub(crate) fn without_wrapping(&self) -> Result<Self, Failure> {
        let settings = Settings { wrap_ttl: String::new(), ..self.settings.clone() };
        Self::new(settings, self.out)
    }

    /// Whether `--output-curl-string` prints the first request instead of sending it.
    pub(crate) fn prints_curl(&self) -> bool {
        self.settings.dry_run.is_some()
    }

    /// With `--output-curl-string`, the request that was not sent.
    pub(crate) fn curl_command(&self) -> Option<&String> {
        self.settings.dry_run.as_ref()?.command.get()
    }

    /// The same user at each address alone.
    pub(crate) fn at_each_address(&self) -> Result<Vec<Self>, Failure> {
        let at = |address: &String| {
            let settings = Settings { addresses: vec![address.clone()], ..self.settings.clone() };
            Self::new(settings, self.out)
        };
        self.settings.addresses.iter().map(at).collect()
    }

    /// The certificates of the authorities that the user trusts (PEM).
    pub(crate) fn authority(&self) -> Option<&[u8]> {
        self.settings.ca_pem.as_deref()
    }

    /// The settings for programs that make clients of their own.
    pub(crate) fn connection(&self) -> Connection {
        Connection {
            addresses: self.settings.addresses.clone(),
            namespace: self.settings.namespace.clone(),
            ca_pem: self.settings.ca_pem.clone(),
            ca_file: self.settings.ca_file.clone(),
            skip_verify: self.settings.skip_verify,
        }
    }

    /// The same for game days, whose scripts get these variables.
    pub(crate) fn for_gameday(
        &self,
        environment: Vec<(&'static str, std::ffi::OsString)>,
    ) -> holdfast_gameday::Connection {
        let settings = self.settings.clone();
        let headers = settings.headers.iter();
        holdfast_gameday::Connection {
            addresses: settings.addresses.clone(),
            token: settings.token.clone(),
            headers: headers.map(|(name, value)| (name.clone(), plain_text(value))).collect(),
            environment,
            program: std::env::current_exe().unwrap_or_else(|_| "holdfast".into()),
            builder: Arc::new(move || settings.builder().wrap_ttl("").namespace("")),
        }
    }

    /// Where the identity of this machine belongs.
    pub(crate) fn device_directory(&self) -> Result<PathBuf, Failure> {
        let directory = self.settings.device_directory.clone();
        directory.ok_or_else(|| Failure::local("set HOME or HOLDFAST_DEVICE to a directory"))
    }

    /// Logs in with the identity of this machine if there is no token. A failure is only reported, because the command may need
    /// no token.
    pub(crate) async fn log_in_as_device(&mut self) {
        let (Some(device), None) = (&self.settings.device, &self.settings.dry_run) else {
            return;
        };
        let token = match device.stored_token() {
            Some(token) => Ok(token),
            None => self.new_device_token(device).await,
        };
        match token {
            Ok(token) => {
                self.client = self.client.with_token(token.clone());
                self.settings.token = Some(token);
            }
            Err(failure) => print_stderr(&format!("warning: {}", failure.text)),
        }
    }

    /// Logs in where the device was enrolled, whatever namespace the command is for. The answer must not be wrapped.
    async fn new_device_token(&self, device: &Device) -> Result<Token, Failure> {
        let settings = Settings {
            namespace: device.connection().namespace.unwrap_or_default(),
            wrap_ttl: String::new(),
            token: None,
            ..self.settings.clone()
        };
        let client = settings.client(&settings.addresses)?;
        device.log_in(&client).await.map_err(|error| self.failure(error))
    }

    /// Whether the cluster accepts the token of this command; `None` if it does not say.
    pub(crate) async fn has_valid_token(&self) -> Option<bool> {
        let settings =
            Settings { namespace: String::new(), wrap_ttl: String::new(), ..self.settings.clone() };
        let client = settings.client(&settings.addresses).ok()?;
        // Some policies do not allow the first request. The second one needs no policy, but only Holdfast has it.
        for path in ["auth/token/lookup-self", "sys/cluster/nodes"] {
            match client.call(Request::get(path)).await {
                Ok(_) => return Some(true),
                Err(error) if error.status() == Some(403) => {}
                Err(_) => return None,
            }
        }
        Some(false)
    }

    /// Why the cluster does not accept the token of this command, and what to do.
    pub(crate) async fn why_logged_out(&self) -> String {
        let text = match (&self.settings.device, &self.settings.token) {
            // A warning has said why the device cannot log in.
            (Some(_), None) => "",
            (Some(device), Some(_)) => {
                device.forget_token();
                match self.new_device_token(device).await {
                    Ok(_) => {
                        "This device's token had expired or was revoked. It has logged in again: repeat the command."
                    }
                    Err(failure) => return failure.text,
                }
            }
            (None, Some(_)) => "Your token has expired or was revoked: `holdfast login`.",
            (None, None) => "You are not logged in: `holdfast login`.",
        };
        text.to_owned()
    }

    /// One client per address, for requests that every node must receive.
    pub(crate) fn node_clients(&self) -> Result<Vec<(String, Client)>, Failure> {
        let client = |address: &String| {
            Ok((address.clone(), self.settings.client(std::slice::from_ref(address))?))
        };
        self.settings.addresses.iter().map(client).collect()
    }

    /// A client of one node.
    pub(crate) fn client_of(&self, address: &str) -> Result<Client, Failure> {
        self.settings.client(&[address.to_owned()])
    }

    /// Sends a request and prints the warnings of the response. A request that waits for approval is a failure, because nothing
    /// was done yet.
    pub(crate) async fn call(&self, request: Request) -> Result<Response, Failure> {
        let path = request.path().to_owned();
        let can_ask = std::io::stdin().is_terminal() && !self.is_vault() && !self.prints_curl();
        let mut result = self
            .client
            .call(if can_ask { request.clone().refusing_lockout() } else { request.clone() })
            .await;
        // Cluster settings are confirmed with a field.
        if can_ask
            && !path.contains("sys/cluster/settings")
            && let Some(warning) = lockout(&result)
        {
            print_stderr(&warning);
            input::confirm("Change it anyway?", false)?;
            result = self.client.call(request).await;
        }
        self.answered(&path, result).await
    }

    /// What [`Self::call`] makes of the result of a request.
    pub(crate) async fn answered(
        &self,
        path: &str,
        result: Result<Response, CallError>,
    ) -> Result<Response, Failure> {
        match result {
            Ok(response) => self.received(path, response),
            Err(error) => Err(explain::missing(self, self.failure(error), path).await),
        }
    }

    /// Sends a read as Vault's CLI does: status 404 is `None`, unless it has data or warnings.
    pub(crate) async fn find(&self, request: Request) -> Result<Option<Response>, Failure> {
        let path = request.path().to_owned();
        let response = match self.client.call(request).await {
            Err(CallError::Refused(refusal)) if refusal.status == 404 => {
                if refusal.warnings.is_empty() && refusal.data().is_none_or(Map::is_empty) {
                    return Ok(None);
                }
                Response { status: refusal.status, index: None, body: refusal.body, text: None }
            }
            Ok(response) if response.status == 204 => return Ok(None),
            answer => answer.map_err(|error| self.failure(error))?,
        };
        self.received(&path, response).map(Some)
    }

    /// Sends a read that must find something.
    pub(crate) async fn read(&self, request: Request) -> Result<Response, Failure> {
        if !self.is_vault() {
            return self.call(request).await;
        }
        let missing = vault::no_value(request.path());
        self.find(request).await?.ok_or(missing)
    }

    fn received(&self, path: &str, response: Response) -> Result<Response, Failure> {
        let warnings = response
            .body
            .as_ref()
            .and_then(|body| body.get("warnings"))
            .and_then(|list| list.as_array());
        for warning in warnings.into_iter().flatten().filter_map(|warning| warning.as_str()) {
            print_stderr(&format!("warning: {warning}"));
        }
        if path.starts_with("sys/wrapping/") {
            return Ok(response);
        }
        self.accept(response)
    }

    /// Reads a path, and returns the whole body of the response.
    pub(crate) async fn get(&self, path: &str) -> Result<Json, Failure> {
        let response = self.call(Request::get(path)).await?;
        Ok(response.body.unwrap_or_default())
    }

    /// Refuses the response to a request that waits for approval.
    pub(crate) fn accept(&self, response: Response) -> Result<Response, Failure> {
        if response.is_wrapped() && self.settings.wrap_ttl.is_empty() {
            return Err(waiting(response));
        }
        Ok(response)
    }
}

/// Says what to do about a request that waits for approval.
fn waiting(response: Response) -> Failure {
    let body = response.body.unwrap_or_default();
    let info = |name: &str| plain_text(&body["wrap_info"][name]);
    let text = format!(
        "the request needs approval and has not been executed yet\nAn approver runs:  holdfast approve {}\nThen you run:      holdfast unwrap {}",
        info("accessor"),
        info("token")
    );
    Failure::new(EXIT_REFUSED, text).with_body(Some(body))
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
    fn resolve(mut global: Global, env: &dyn Fn(&str) -> Option<String>) -> Result<Self, Failure> {
        if let Some(agent) = agent_address(&global, env) {
            global.addr = vec![agent];
        }
        let global = global.with_environment(env);
        let dialect = global.dialect;
        let dry_run = global.output_curl_string.then(|| DryRun {
            dialect,
            options: curl::options(&global),
            command: OnceLock::new(),
        });
        let (mut addresses, ca_file) = (global.addr, global.ca_cert);
        let stored = || token_file::read(&PathBuf::from(env(holdfast_os::HOME)?), dialect);
        let token = global.token.map(Token::new).or_else(stored);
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
        })
    }

    fn client(&self, addresses: &[String]) -> Result<Client, Failure> {
        Ok(self.builder().addrs(addresses.iter().cloned()).build()?)
    }

    fn builder(&self) -> ClientBuilder {
        let mut builder = Client::builder()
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
        Settings::resolve(global, &lookup).ok().unwrap()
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
