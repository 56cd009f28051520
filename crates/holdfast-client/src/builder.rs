//! Builds a client from its settings.

use crate::ca_path::ca_files;
use crate::cache::Caches;
use crate::client::{Client, Shared};
use crate::failover::ATTEMPT_TIME_MIN;
use crate::nodes::Nodes;
use crate::once::LastIndex;
use crate::pools::{ConnectionPools, HttpSettings};
use crate::preview::{Observer, Preview};
use crate::proxy::HttpProxy;
use crate::request::Consistency;
use crate::server_name::ServerName;
use crate::tls_files::{PemReader, TlsFiles};
use crate::token::Token;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde_json::{Value as Json, json};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use url::Url;
use zeroize::Zeroizing;

/// Maximum number of node addresses per client.
pub(crate) const ADDRESSES_MAX: usize = 64;
/// Maximum time that a client waits for a connection to a node.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);

/// Why a client cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// No address was given, or more than 64.
    #[error("a client needs 1 to 64 addresses")]
    Addresses,
    /// Not an `http://` or `https://` URL with a host, or one with a user, query or fragment.
    #[error("address {index} is not of the form https://HOST[:PORT] or unix:///PATH")]
    Address {
        /// Position of the address, from 0.
        index: usize,
    },
    /// A Unix socket was given together with other addresses, or on Windows.
    #[error("the address of a Unix socket must be the only one, and needs Linux or macOS")]
    Socket,
    /// The TLS server name is not a DNS name, or there are several addresses.
    #[error("a TLS server name must be a DNS name, and needs exactly one address")]
    ServerName,
    /// The CA certificate is not PEM.
    #[error("the CA certificate is not a PEM certificate")]
    Authority,
    /// The client certificate is not PEM, or its key is missing.
    #[error("the client certificate is not a PEM certificate with its key")]
    Certificate,
    /// The client's key is in a TPM that cannot be used.
    #[error("cannot use the key in the TPM")]
    Tpm(#[source] std::io::Error),
    /// The path of the inline login has characters that are not allowed.
    #[error("the path of the inline login has characters that are not allowed")]
    Login,
    /// The HTTP library cannot be set up.
    #[error("cannot set up HTTP and TLS")]
    Http(#[source] reqwest::Error),
}

/// Settings of a [`Client`].
pub struct ClientBuilder {
    addresses: Vec<String>,
    token: Option<Token>,
    inline_login: Vec<(String, String)>,
    namespace: String,
    wrap_ttl: String,
    mfa: Vec<String>,
    headers: Vec<(String, String)>,
    dry_run: Option<Observer>,
    on_denial: Option<crate::client::DenialObserver>,
    ca_pem: Option<Vec<u8>>,
    client_pem: Option<Vec<u8>>,
    files: TlsFiles,
    skip_verify: bool,
    server_name: Option<String>,
    timeout: Duration,
    attempts: u32,
    deadline: Option<Duration>,
    region: String,
    proxy: Option<HttpProxy>,
    poll_interval: Duration,
    token_check_interval: Option<Duration>,
    consistency: Consistency,
}

impl Default for ClientBuilder {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            token: None,
            inline_login: Vec::new(),
            namespace: String::new(),
            wrap_ttl: String::new(),
            mfa: Vec::new(),
            headers: Vec::new(),
            dry_run: None,
            on_denial: None,
            ca_pem: None,
            client_pem: None,
            files: TlsFiles::default(),
            skip_verify: false,
            server_name: None,
            timeout: Duration::from_secs(60),
            attempts: 3,
            deadline: None,
            region: String::new(),
            proxy: None,
            poll_interval: Duration::from_secs(10),
            token_check_interval: None,
            consistency: Consistency::default(),
        }
    }
}

impl ClientBuilder {
    /// Adds an address, such as `https://10.0.0.1:8200`. The client keeps using the one that answered last. The only address can
    /// be the socket of an agent, such as `unix:///run/holdfast.sock`.
    #[must_use]
    pub fn addr(mut self, address: impl Into<String>) -> Self {
        self.addresses.push(address.into());
        self
    }

    /// Adds several addresses.
    #[must_use]
    pub fn addrs<S: Into<String>>(mut self, addresses: impl IntoIterator<Item = S>) -> Self {
        self.addresses.extend(addresses.into_iter().map(Into::into));
        self
    }

    /// Sets the token.
    #[must_use]
    pub fn token(mut self, token: Token) -> Self {
        self.token = Some(token);
        self
    }

    /// Logs in with each request, in the same round trip, instead of using a token: for functions that make one request.
    /// `path` is that of a login, such as `auth/approle/login`, and `parameters` is an object with its fields.
    #[must_use]
    pub fn inline_login(mut self, path: &str, parameters: &Json) -> Self {
        let mut headers = vec![("x-vault-inline-auth-path".to_owned(), path.to_owned())];
        for (number, (key, value)) in parameters.as_object().into_iter().flatten().enumerate() {
            let parameter = json!({ "key": key, "value": value }).to_string();
            let name = format!("x-vault-inline-auth-parameter-{number}");
            headers.push((name, URL_SAFE_NO_PAD.encode(parameter)));
        }
        self.inline_login = headers;
        self
    }

    /// Sets the namespace.
    #[must_use]
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.namespace = namespace.into();
        self
    }

    /// Lets the server wrap each answer for this time, such as `5m`: the answer is then a token that can be exchanged once
    /// for the content. See [`crate::Secret::wrap_info`].
    #[must_use]
    pub fn wrap_ttl(mut self, ttl: impl Into<String>) -> Self {
        self.wrap_ttl = ttl.into();
        self
    }

    /// Sends MFA codes with each request, in the form `METHOD:CODE`. A code is accepted only once.
    #[must_use]
    pub fn mfa(mut self, codes: Vec<String>) -> Self {
        self.mfa = codes;
        self
    }

    /// Trusts these PEM certificates, and no others.
    #[must_use]
    pub fn ca_cert(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.ca_pem = Some(pem.into());
        self.files.authority = None;
        self
    }

    /// Trusts the PEM certificates in a directory and its subdirectories, and no others, as
    /// `VAULT_CAPATH` does. Files that are not text, such as Java key stores, are left out.
    ///
    /// # Errors
    /// When the directory or a file cannot be read.
    pub fn ca_path(self, directory: impl AsRef<Path>) -> std::io::Result<Self> {
        let mut pem = String::new();
        for file in ca_files(directory.as_ref())? {
            let text = String::from_utf8(std::fs::read(file)?).unwrap_or_default();
            pem.push_str(text.trim_start_matches('\u{feff}'));
            pem.push('\n');
        }
        Ok(self.ca_cert(pem).reload_ca_from(directory))
    }

    /// After [`Self::ca_cert`], names the file or directory that it came from. The client then uses a changed one
    /// within a second, and keeps the previous one while the new one is not valid. [`Self::ca_path`] and the
    /// variables `CACERT`, `CAPATH` and `CLIENT_CERT` imply this.
    #[must_use]
    pub fn reload_ca_from(mut self, path: impl AsRef<Path>) -> Self {
        self.files.authority = Some(absolute(path));
        self
    }

    /// Like [`Self::reload_ca_from`], after [`Self::client_cert`]: the files of the certificate and its key.
    #[must_use]
    pub fn reload_client_cert_from(
        mut self,
        files: impl IntoIterator<Item = impl AsRef<Path>>,
    ) -> Self {
        self.files.identity = files.into_iter().map(absolute).collect();
        self.files.identity.dedup();
        self
    }

    /// Replaces the function that reads those files as PEM.
    #[must_use]
    pub fn reload_with(mut self, reader: PemReader) -> Self {
        self.files.reader = Some(reader);
        self
    }

    /// Adds a header to every request, such as one that a reverse proxy requires.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Passes each request to `observer` instead of sending it; the call then fails with
    /// [`crate::CallError::InvalidRequest`]. Only [`crate::Sys::mount_of`] still reaches the server.
    #[must_use]
    pub fn dry_run(mut self, observer: impl Fn(Preview) + Send + Sync + 'static) -> Self {
        self.dry_run = Some(Box::new(observer));
        self
    }

    /// Calls `observer` with the method and the path of each call that fails with 403, because the server's error names
    /// neither. The method of a listing is `LIST` or `SCAN`.
    #[must_use]
    pub fn on_denial(mut self, observer: impl Fn(&str, &str) + Send + Sync + 'static) -> Self {
        self.on_denial = Some(Box::new(observer));
        self
    }

    /// Presents this certificate to servers. The PEM text contains the certificate, its intermediates and its key. With a key
    /// in a [`crate::TpmKey`], the server's certificate is always verified.
    #[must_use]
    pub fn client_cert(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.client_pem = Some(pem.into());
        self.files.identity.clear();
        self
    }

    /// Does not check the server's certificate. Anyone on the network path can then read every secret: for tests only.
    #[must_use]
    pub const fn skip_verify(mut self, skip: bool) -> Self {
        self.skip_verify = skip;
        self
    }

    /// Sends this name in the TLS handshake and expects it in the server's certificate, instead of
    /// the host of the address.
    #[must_use]
    pub fn tls_server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Timeout of one attempt; 60 s by default.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Most attempts of one call, at least one for each address; 3 by default.
    #[must_use]
    pub const fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts;
        self
    }

    /// Repeats each call for this time instead of a fixed number of attempts, if that is safe. With five seconds, callers do
    /// not notice the loss of a leader. With a single address, which may be a load balancer, one attempt of a call that can be
    /// repeated has a third of the time.
    #[must_use]
    pub const fn patience(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Connects through a proxy. Otherwise there is none, whatever the environment says.
    #[must_use]
    pub fn proxy(mut self, proxy: HttpProxy) -> Self {
        self.proxy = Some(proxy);
        self
    }

    /// How often caches, watches and live values look for changes that no event reports; 10 s by default, and from 100 ms to a day.
    #[must_use]
    pub fn poll_interval(mut self, interval: Duration) -> Self {
        self.poll_interval = interval.clamp(Duration::from_millis(100), Duration::from_hours(24));
        self
    }

    /// After [`Client::login`], looks the token up at least this often, so that even an idle client replaces a revoked one.
    /// From a second to a day. Tokens with a limited number of uses are not checked.
    #[must_use]
    pub fn token_check_interval(mut self, interval: Duration) -> Self {
        self.token_check_interval =
            Some(interval.clamp(Duration::from_secs(1), Duration::from_hours(24)));
        self
    }

    /// Prefers the nodes of this region, after [`Client::discover`].
    #[must_use]
    pub fn region(mut self, region: impl Into<String>) -> Self {
        self.region = region.into();
        self
    }

    /// Default consistency of reads.
    #[must_use]
    pub const fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// Builds the client. It connects with the first request.
    ///
    /// # Errors
    /// When an address or the CA certificate is not valid.
    pub fn build(mut self) -> Result<Client, BuildError> {
        let server_name = self
            .server_name
            .as_deref()
            .map(|name| ServerName::new(name, &self.addresses))
            .transpose()?
            .flatten();
        if let Some(named) = &server_name {
            self.addresses = vec![named.address().to_owned()];
        }
        if self.addresses.is_empty() || self.addresses.len() > ADDRESSES_MAX {
            return Err(BuildError::Addresses);
        }
        let mut addresses = Vec::with_capacity(self.addresses.len());
        for (index, text) in self.addresses.iter().enumerate() {
            addresses.push(address(text).ok_or(BuildError::Address { index })?);
        }
        let socket = self.addresses.iter().find_map(|text| unix_socket(text));
        if socket.is_some() && (addresses.len() > 1 || cfg!(not(unix))) {
            return Err(BuildError::Socket);
        }
        let inline_login = sensitive_headers(self.inline_login).ok_or(BuildError::Login)?;
        let http = HttpSettings {
            socket: socket.map(Path::to_owned),
            ca_pem: self.ca_pem,
            client_pem: self.client_pem.map(Zeroizing::new),
            files: self.files,
            skip_verify: self.skip_verify,
            server_name,
            timeout: self.timeout,
            proxy: self.proxy,
            pings: self.deadline.is_some(),
            connect_timeout: self.deadline.map_or(CONNECT_TIME_MAX, |time| {
                (time / 3).clamp(ATTEMPT_TIME_MIN, CONNECT_TIME_MAX)
            }),
        };
        Ok(Client {
            pools: ConnectionPools::new(http)?,
            shared: Arc::new(Shared {
                nodes: Mutex::new(Nodes::new(addresses)),
                attempts: self.attempts.max(1),
                deadline: self.deadline,
                region: self.region,
                poll_interval: self.poll_interval,
                token_check_interval: self.token_check_interval,
                has_limited_token: false.into(),
                caches: Caches::default(),
                last_index: LastIndex::default(),
                headers: self.headers,
                dry_run: self.dry_run,
                on_denial: self.on_denial,
            }),
            token: self.token,
            source: None,
            inline_login: inline_login.into(),
            namespace: self.namespace,
            wrap_ttl: self.wrap_ttl,
            mfa: self.mfa,
            refused_login: None,
            consistency: self.consistency,
        })
    }
}

/// Headers whose values are never printed. `None` if a name or a value is not valid.
fn sensitive_headers(pairs: Vec<(String, String)>) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        let name = HeaderName::try_from(name).ok()?;
        let mut value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
        value.set_sensitive(true);
        headers.insert(name, value);
    }
    Some(headers)
}

/// The path of the socket in an address of the form `unix:///PATH`.
#[must_use]
pub fn unix_socket(address: &str) -> Option<&Path> {
    let path = Path::new(address.trim().strip_prefix("unix://")?);
    path.has_root().then_some(path)
}

pub(crate) fn address(text: &str) -> Option<Url> {
    let url = Url::parse(text.trim()).ok()?;
    if url.scheme() == "unix" {
        return unix_socket(text).map(|_| url);
    }
    let plain = url.username().is_empty()
        && url.password().is_none()
        && url.query().is_none()
        && url.fragment().is_none()
        && url.path() == "/";
    (matches!(url.scheme(), "http" | "https") && url.has_host() && plain).then_some(url)
}

/// The application may change its working directory later.
fn absolute(path: impl AsRef<Path>) -> PathBuf {
    std::path::absolute(&path).unwrap_or_else(|_| path.as_ref().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_address_is_refused() {
        for bad in [
            "",
            "127.0.0.1:8200",
            "ftp://h",
            "https://user:pw@h",
            "https://h/?q",
            "https://h/path",
            "unix://run/agent.sock",
        ] {
            let built = Client::builder().addr("http://127.0.0.1:8200").addr(bad).build();
            assert!(matches!(built, Err(BuildError::Address { index: 1 })), "{bad}");
        }
        assert!(matches!(Client::builder().build(), Err(BuildError::Addresses)));
        let both = ["http://127.0.0.1:8200", "unix:///run/agent.sock"];
        assert!(matches!(Client::builder().addrs(both).build(), Err(BuildError::Socket)));
    }

    #[test]
    fn ca_path_joins_the_text_files_of_all_subdirectories() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("more")).unwrap();
        for (name, bytes) in [("a", &b"\xef\xbb\xbfA"[..]), ("more/b", b"B"), ("z", b"\xfe")] {
            std::fs::write(dir.path().join(name), bytes).unwrap();
        }
        let builder = Client::builder().ca_path(dir.path()).unwrap();
        assert_eq!(builder.ca_pem.unwrap(), b"A\nB\n\n");
        assert!(Client::builder().ca_path(dir.path().join("none")).is_err());
    }

    #[test]
    fn invalid_ca_certificate_is_refused() {
        let built = Client::builder().addr("https://h").ca_cert("no PEM").build();
        assert!(matches!(built, Err(BuildError::Authority)));
    }
}
