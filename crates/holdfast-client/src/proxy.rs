//! HTTP proxies between the client and the cluster.

use crate::sdk_error::{ErrorKind, SdkError};
use ipnet::IpNet;
use std::net::IpAddr;
use url::Url;

/// The proxy for each address; by default none. It has no `Debug`, because a URL can contain a password.
#[derive(Clone, Default)]
pub struct HttpProxy {
    for_http: Option<Url>,
    for_https: Option<Url>,
    /// In the syntax of `NO_PROXY`.
    exceptions: String,
}

impl HttpProxy {
    /// One proxy for all addresses: `http://[USER:PASSWORD@]HOST:PORT`, or the same with `https`.
    pub fn new(url: &str) -> Result<Self, SdkError> {
        let url = Some(parse(url)?);
        Ok(Self { for_http: url.clone(), for_https: url, exceptions: String::new() })
    }

    /// The proxy in `PROXY_ADDR` or `HTTP_PROXY` with the first of these prefixes, such as `VAULT_`, that has one.
    pub fn from_variables(
        env: &dyn Fn(&str) -> Option<String>,
        prefixes: &[&str],
    ) -> Result<Option<Self>, SdkError> {
        let mut names = prefixes
            .iter()
            .flat_map(|prefix| ["PROXY_ADDR", "HTTP_PROXY"].map(|name| format!("{prefix}{name}")));
        let found = names.find_map(|name| Some((env(&name).filter(|url| !url.is_empty())?, name)));
        found.map(|(url, name)| Self::new(&url).map_err(|error| error.about(name))).transpose()
    }

    /// Follows `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` as Vault does: loopback addresses are reached directly.
    ///
    /// Other programs share these variables, so a proxy of another kind, such as SOCKS, only causes a warning in the log.
    pub fn ambient(env: &dyn Fn(&str) -> Option<String>) -> Self {
        let variable = |name: &str| {
            [env(name), env(&name.to_lowercase())]
                .into_iter()
                .flatten()
                .find(|text| !text.is_empty())
        };
        let url = |name| {
            parse(&variable(name)?)
                .inspect_err(|error| tracing::warn!(name, %error, "proxy ignored"))
                .ok()
        };
        Self {
            // In a CGI program, a request header sets this variable.
            for_http: url("HTTP_PROXY").filter(|_| env("REQUEST_METHOD").is_none()),
            for_https: url("HTTPS_PROXY"),
            exceptions: format!(
                "localhost,127.0.0.0/8,::1,{}",
                variable("NO_PROXY").unwrap_or_default()
            )
            .to_lowercase(),
        }
    }

    /// `host` replaces that of the address, which can be a TLS server name.
    pub(crate) fn choose(&self, address: &Url, host: Option<&str>) -> Option<Url> {
        let proxy =
            if address.scheme() == "https" { &self.for_https } else { &self.for_http }.as_ref()?;
        let host = host.or(address.host_str())?.trim_matches(['[', ']']);
        let port = format!(":{}", address.port_or_known_default()?);
        let matches = |entry: &str| {
            let entry = entry.strip_suffix(&port).unwrap_or(entry).trim_matches(['[', ']']);
            let domain = entry.trim_start_matches(['*', '.']);
            match host.parse::<IpAddr>() {
                _ if entry == "*" => true,
                Ok(ip) => {
                    entry.parse() == Ok(ip)
                        || entry.parse().is_ok_and(|net: IpNet| net.contains(&ip))
                }
                Err(_) => {
                    host == entry || !domain.is_empty() && host.ends_with(&format!(".{domain}"))
                }
            }
        };
        (!self.exceptions.split([',', ' ']).any(matches)).then(|| proxy.clone())
    }
}

fn parse(text: &str) -> Result<Url, SdkError> {
    let scheme = if text.contains("://") { "" } else { "http://" };
    let url = Url::parse(&format!("{scheme}{}", text.trim())).ok();
    url.filter(|url| matches!(url.scheme(), "http" | "https")).ok_or_else(|| {
        SdkError::new(
            ErrorKind::Config,
            "a proxy must have the form http://HOST:PORT or https://HOST:PORT",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambient_proxy_has_the_exceptions_of_vault() {
        let proxy = HttpProxy::ambient(&|name| match name {
            "https_proxy" => Some("proxy.test:3128".to_owned()),
            "NO_PROXY" => Some("A.test, *.b.test,c.test:8200,10.0.0.0/8,".to_owned()),
            _ => None,
        });
        let is_proxied =
            |host| proxy.choose(&format!("https://{host}").parse().unwrap(), None).is_some();
        for direct in
            ["a.test", "x.a.test", "x.b.test", "c.test:8200", "10.1.1.1", "[::1]", "localhost"]
        {
            assert!(!is_proxied(direct), "{direct}");
        }
        assert!(
            ["xa.test", "b.test", "c.test", "192.0.2.1", "d.test."].into_iter().all(is_proxied)
        );
    }
}
