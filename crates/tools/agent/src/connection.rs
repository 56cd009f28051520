//! How the agent reaches the cluster.

use crate::config::Server;
use crate::device::Device;
use crate::error::Error;
use holdfast_client::{Client, ClientBuilder, HttpProxy, Token, ca_files};
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeroize::Zeroizing;

/// Address that is used if there is no other.
const DEFAULT_ADDRESS: &str = "https://127.0.0.1:8200";

/// The agent notices within this time that a token or a cached lease is revoked.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(7);

/// Where the cluster is and how to recognise it. Its clients follow changes of the files.
#[derive(Clone, Default)]
pub struct Connection {
    /// Addresses of nodes.
    pub addresses: Vec<String>,
    /// Namespace.
    pub namespace: Option<String>,
    /// Certificates of authorities to trust (PEM): a file, or a directory.
    pub authority: Option<PathBuf>,
    /// Certificate of the agent (PEM).
    pub certificate: Option<PathBuf>,
    /// Its key, unless the same file contains it.
    pub key: Option<PathBuf>,
    /// Does not verify the certificate of the cluster.
    pub skip_verify: bool,
    /// The name that the certificate of the cluster has, if not the host of the address.
    pub server_name: Option<String>,
    /// Further headers of the requests that the agent makes for itself.
    pub headers: Vec<(String, String)>,
    /// Token to use if the configuration does not say how to log in.
    pub token: Option<Token>,
    /// Timeout of one attempt of the agent's own requests.
    pub timeout: Option<Duration>,
    /// How often such a request is repeated.
    pub retries: Option<u32>,
    /// The proxy, if not that of `HOLDFAST_PROXY_ADDR` or Vault's own variables.
    pub proxy: Option<HttpProxy>,
}

impl Connection {
    /// Adds what only the configuration says, or else the identity of this machine.
    pub(crate) fn or(mut self, server: &Server, device: Option<&Device>) -> Self {
        let device = device.map(Device::connection).unwrap_or_default();
        if self.addresses.is_empty() {
            self.addresses.clone_from(&server.addresses);
        }
        if self.addresses.is_empty() {
            self.addresses = device.addresses;
        }
        if self.addresses.is_empty() {
            self.addresses.push(DEFAULT_ADDRESS.to_owned());
        }
        self.namespace = self.namespace.or_else(|| server.namespace.clone());
        self.namespace = self.namespace.or(device.namespace);
        self.server_name = self.server_name.or_else(|| server.name.clone());
        self.authority = self.authority.or_else(|| server.authority.clone());
        self.authority = self.authority.or(device.authority);
        if self.certificate.is_none() {
            self.certificate.clone_from(&server.certificate);
            self.key = self.key.or_else(|| server.key.clone());
        }
        self.skip_verify |= server.skip_verify.unwrap_or(false);
        self
    }

    /// A client without a token.
    pub(crate) fn client(&self, wrap_ttl: Option<Duration>) -> Result<Client, Error> {
        Ok(self.builder(wrap_ttl)?.build()?)
    }

    pub(crate) fn builder(&self, wrap_ttl: Option<Duration>) -> Result<ClientBuilder, Error> {
        let mut builder = Client::builder()
            .proxy(self.proxy.clone().map_or_else(default_proxy, Ok)?)
            .addrs(self.addresses.iter().cloned())
            .namespace(self.namespace.clone().unwrap_or_default())
            .token_check_interval(CHECK_INTERVAL)
            .skip_verify(self.skip_verify);
        for (name, value) in &self.headers {
            builder = builder.header(name, value);
        }
        if let Some(name) = &self.server_name {
            builder = builder.tls_server_name(name);
        }
        if let Some(timeout) = self.timeout.filter(|timeout| !timeout.is_zero()) {
            builder = builder.timeout(timeout);
        }
        if let Some(retries) = self.retries {
            builder = builder.attempts(retries.saturating_add(1));
        }
        if let Some(ttl) = wrap_ttl {
            builder = builder.wrap_ttl(format!("{}s", ttl.as_secs().max(1)));
        }
        if let Some((pem, path)) = self.authority_pem()?.zip(self.authority.as_ref()) {
            builder = builder.ca_cert(pem).reload_ca_from(path);
        }
        if let Some(pem) = self.certificate_pem()? {
            builder = builder
                .client_cert(pem.to_vec())
                .reload_client_cert_from(self.certificate.iter().chain(&self.key));
        }
        Ok(builder.reload_with(holdfast_text::read_pem))
    }

    pub(crate) fn authority_pem(&self) -> Result<Option<Vec<u8>>, Error> {
        let Some(path) = &self.authority else {
            return Ok(None);
        };
        if !path.is_dir() {
            return read_pem(path).map(|pem| Some(pem.to_vec()));
        }
        let mut all = Vec::new();
        for file in ca_files(path).map_err(Error::io(format!("read {}", path.display())))? {
            match read_pem(&file) {
                // Directories of certificates also contain binary key stores.
                Err(Error::Io { source, .. })
                    if source.kind() == std::io::ErrorKind::InvalidData => {}
                pem => all.extend(pem?.iter()),
            }
            all.push(b'\n');
        }
        Ok(Some(all))
    }

    fn certificate_pem(&self) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
        let Some(path) = &self.certificate else {
            return Ok(None);
        };
        let mut pem = read_pem(path)?;
        if let Some(key) = &self.key {
            pem.push(b'\n');
            pem.extend(read_pem(key)?.iter());
        }
        Ok(Some(pem))
    }
}

pub(crate) fn default_proxy() -> Result<HttpProxy, Error> {
    let proxy =
        HttpProxy::from_variables(&|name| std::env::var(name).ok(), &["HOLDFAST_", "VAULT_"]);
    Ok(proxy.map_err(Error::sdk("use the proxy"))?.unwrap_or_default())
}

/// Advice for a failed connection, if the user may expect a proxy that is not used.
#[must_use]
pub fn proxy_hint() -> Option<&'static str> {
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_chosen =
        ["HOLDFAST_PROXY_ADDR", "VAULT_PROXY_ADDR", "VAULT_HTTP_PROXY"].iter().any(is_set);
    (["HTTPS_PROXY", "https_proxy"].iter().any(is_set) && !is_chosen).then_some("`holdfast` does not follow HTTPS_PROXY: to connect through a proxy, set HOLDFAST_PROXY_ADDR or VAULT_PROXY_ADDR.")
}

pub(crate) fn read_pem(path: &Path) -> Result<Zeroizing<Vec<u8>>, Error> {
    holdfast_text::read_pem(path).map_err(Error::io(format!("read {}", path.display())))
}
