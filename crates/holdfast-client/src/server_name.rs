//! Connects to one host, but expects the certificate of another name.

use crate::builder::{BuildError, address};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use url::Host;

/// Vault's `tls_server_name`: requests use the name, which resolves to the real host.
#[derive(Clone)]
pub struct ServerName {
    address: String,
    name: String,
    pub(crate) host: String,
}

impl ServerName {
    /// `None` if the address does not use TLS, or already has this name.
    ///
    /// # Errors
    /// When there is not exactly one address, or the name is not a DNS name.
    pub fn new(name: &str, addresses: &[String]) -> Result<Option<Self>, BuildError> {
        let [only] = addresses else {
            return Err(BuildError::ServerName);
        };
        let mut url = address(only).ok_or(BuildError::Address { index: 0 })?;
        let host = url.host_str().unwrap_or_default().to_owned();
        if url.scheme() != "https" || host == name {
            return Ok(None);
        }
        let Ok(Host::Domain(name)) = Host::parse(name) else {
            return Err(BuildError::ServerName);
        };
        url.set_host(Some(&name)).map_err(|_| BuildError::ServerName)?;
        Ok(Some(Self { address: url.into(), name, host: host.trim_matches(['[', ']']).to_owned() }))
    }

    /// The address with the name in place of the host.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }
}

impl Resolve for ServerName {
    fn resolve(&self, name: Name) -> Resolving {
        let host = match name.as_str() {
            name if name == self.name => self.host.clone(),
            other => other.to_owned(),
        };
        Box::pin(async move {
            let found: Addrs = Box::new(tokio::net::lookup_host((host, 0)).await?);
            Ok(found)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn name_resolves_to_the_host_of_the_address() {
        let new = |name, address: &str| ServerName::new(name, &[address.to_owned()]);
        let named = new("vault.test", "https://[::1]:8200").unwrap().unwrap();
        assert_eq!(named.address(), "https://vault.test:8200/");
        let mut found = named.resolve("vault.test".parse().unwrap()).await.unwrap();
        assert_eq!(found.next().unwrap().ip().to_string(), "::1");
        assert!(new("vault.test", "http://127.0.0.1").unwrap().is_none());
        assert!(new("127.0.0.2", "https://127.0.0.1").is_err());
    }
}
