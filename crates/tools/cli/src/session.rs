//! The client and the output of a command.

use crate::cli::{EXIT_REFUSED, Global};
use crate::dialect::Dialect;
use crate::failure::Failure;
use crate::output::{Output, plain_text, print_stderr, quoted};
use crate::remembered_login::RememberedLogin;
use crate::settings::{Settings, StoredLogin, StoredTokens};
use crate::{explain, input, vault};
use holdfast_agent::Device;
use holdfast_client::{CallError, Client, Request, Response, Token};
use holdfast_kubernetes::Connection;
use serde_json::{Map, Value as Json};
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::Arc;
use url::Url;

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

impl Session {
    /// Reads flags, environment and token file. Does not connect yet.
    pub(crate) fn open(global: Global) -> Result<Self, Failure> {
        Self::open_with(global, &|name| std::env::var(name).ok())
    }

    /// The same, but ignores Vault's variables and token file.
    pub(crate) fn open_without_vault(global: Global) -> Result<Self, Failure> {
        let is_own = |name: &str| !name.starts_with("VAULT_") && !name.starts_with("BAO_");
        let (out, env) =
            (global.output(), |name: &str| std::env::var(name).ok().filter(|_| is_own(name)));
        Self::new(Settings::resolve(global, &env, StoredTokens::Own)?, out)
    }

    /// For a command that brings its own token, to which the remembered server does not apply.
    pub(crate) fn open_without_login(global: Global) -> Result<Self, Failure> {
        let out = global.output();
        Self::new(
            Settings::resolve(global, &|name| std::env::var(name).ok(), StoredTokens::None)?,
            out,
        )
    }

    /// For a command that opens a link. Unless the user names a server, it goes to that of the link, which somebody else
    /// has chosen. So it sends none of the user's credentials.
    pub(crate) fn open_for_link(mut global: Global, link: &Url) -> Result<Self, Failure> {
        let (out, env) = (global.output(), |name: &str| std::env::var(name).ok());
        if !global.clone().with_environment(&env).addr.is_empty() {
            return Self::open(global);
        }
        global.addr = vec![link.origin().ascii_serialization()];
        let settings = Settings::resolve(global, &env, StoredTokens::Own)?;
        Self::new(Settings { token: None, device: None, login: None, ..settings }, out)
    }

    /// For a command that needs no cluster. It ignores the environment, which after a disaster names files that are lost.
    pub(crate) fn open_offline(global: Global) -> Result<Self, Failure> {
        Self::open_with(global, &|_| None)
    }

    /// For a command that gets the cluster's CA, and so neither has one nor sends a token.
    pub(crate) fn open_unverified(mut global: Global) -> Result<Self, Failure> {
        let is_ca = |name: &str| name.ends_with("_CACERT") || name.ends_with("_CAPATH");
        let (out, env) =
            (global.output(), |name: &str| std::env::var(name).ok().filter(|_| !is_ca(name)));
        (global.skip_verify, global.ca_cert) = (true, None);
        let settings = Settings::resolve(global, &env, StoredTokens::None)?;
        let settings = Settings { token: None, device: None, namespace: String::new(), ..settings };
        Self::new(Settings { retries: Some(0), ..settings }, out)
    }

    /// For a node that calls its own API. It prints nothing to standard output, and ignores the environment.
    pub(crate) fn of_node(address: &str, token: &str) -> Result<Self, Failure> {
        let (addresses, token) = (vec![address.to_owned()], Some(Token::new(token)));
        let out = Output::new(true, Dialect::Holdfast);
        Self::new(Settings { addresses, token, ..Settings::default() }, out)
    }

    /// The same connection with another credential.
    pub(crate) fn with_token(&self, token: Token) -> Result<Self, Failure> {
        Self::new(Settings { token: Some(token), login: None, ..self.settings.clone() }, self.out)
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
        Self::new(Settings::resolve(global, env, StoredTokens::All)?, out)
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

    /// The stored login, if the command uses it.
    pub(crate) const fn login(&self) -> Option<&StoredLogin> {
        self.settings.login.as_ref()
    }

    /// This connection, as `login` remembers it.
    pub(crate) fn to_remember(&self) -> RememberedLogin {
        RememberedLogin {
            addresses: self.settings.addresses.clone(),
            ca_cert: self.settings.ca_file.as_ref().and_then(|file| std::path::absolute(file).ok()),
            tls_server_name: self.settings.server_name.clone(),
            namespace: self.settings.namespace.clone(),
            ..RememberedLogin::default()
        }
    }

    /// The same user with the token of the stored login, in place of an elevated one.
    pub(crate) fn without_elevation(&self) -> Result<Self, Failure> {
        let token =
            self.login().map(|login| login.token.clone()).or_else(|| self.settings.token.clone());
        Self::new(Settings { token, ..self.settings.clone() }, self.out)
    }

    /// The method and the path of the last request that got a 403.
    pub(crate) fn last_denied(&self) -> Option<(String, String)> {
        self.settings.denied.lock().ok()?.clone()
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
        self.in_namespace("")
    }

    pub(crate) fn in_namespace(&self, namespace: &str) -> Result<Self, Failure> {
        Self::new(Settings { namespace: namespace.to_owned(), ..self.settings.clone() }, self.out)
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
        if let Some(login) = self.login().filter(|login| login.remembered.elevated.is_some()) {
            let ended =
                RememberedLogin { elevated: None, ..login.remembered.clone() }.store(&login.home);
            let text =
                "Your elevated token was revoked. Repeat the command to use that of your login.";
            return ended.map_or_else(|failure| failure.text, |()| text.to_owned());
        }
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
