//! How the agent reaches the cluster.

use crate::config::Server;
use crate::device::Device;
use crate::error::Error;
use holdfast_client::{Client, ServerName, Token, ca_files, unix_socket};
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeroize::Zeroizing;

/// Address that is used if there is no other.
const DEFAULT_ADDRESS: &str = "https://127.0.0.1:8200";

/// Where the cluster is and how to recognise it. Files are read again for each client, because certificates are renewed.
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
        let mut builder = Client::builder()
            .addrs(self.addresses.iter().cloned())
            .namespace(self.namespace.clone().unwrap_or_default())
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
        if let Some(pem) = self.authority_pem()? {
            builder = builder.ca_cert(pem);
        }
        if let Some(pem) = self.certificate_pem()? {
            builder = builder.client_cert(pem.to_vec());
        }
        Ok(builder.build()?)
    }

    /// The address to use with [`Self::http`], if it is not the configured one.
    pub(crate) fn named(&self) -> Result<Option<ServerName>, Error> {
        let name = self.server_name.as_deref();
        Ok(name.map_or(Ok(None), |name| ServerName::new(name, &self.addresses))?)
    }

    /// A client for requests that are only passed on. WebSockets need HTTP/1.1.
    pub(crate) fn http(&self, http1_only: bool) -> Result<reqwest::Client, Error> {
        // Fails only when a provider is already installed, which is then used.
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        let mut builder = reqwest::Client::builder()
            .tls_backend_rustls()
            .tls_version_min(reqwest::tls::Version::TLS_1_2)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .connect_timeout(Duration::from_secs(5))
            .pool_idle_timeout(Duration::from_secs(60))
            .tls_danger_accept_invalid_certs(self.skip_verify);
        let invalid =
            |what: &'static str| move |_| Error::invalid(format!("{what} is not valid PEM"));
        if http1_only {
            builder = builder.http1_only();
        }
        if let Some(name) = self.named()? {
            builder = builder.dns_resolver(name);
        }
        if let Some(socket) = self.addresses.iter().find_map(|text| unix_socket(text)) {
            builder = builder.unix_socket(socket);
        }
        if let Some(pem) = self.authority_pem()? {
            let authorities = reqwest::Certificate::from_pem_bundle(&pem);
            let authorities = authorities.map_err(invalid("the CA certificate"))?;
            builder = builder.tls_certs_only(authorities);
        }
        if let Some(pem) = self.certificate_pem()? {
            let identity = reqwest::Identity::from_pem(&pem);
            builder = builder.identity(identity.map_err(invalid("the client certificate"))?);
        }
        builder
            .build()
            .map_err(|_| Error::invalid("cannot set up HTTP and TLS"))
    }

    fn authority_pem(&self) -> Result<Option<Vec<u8>>, Error> {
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

pub(crate) fn read_pem(path: &Path) -> Result<Zeroizing<Vec<u8>>, Error> {
    holdfast_text::read_pem(path).map_err(Error::io(format!("read {}", path.display())))
}
