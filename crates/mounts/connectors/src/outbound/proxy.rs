//! The outgoing proxy: its settings, and which HTTP requests use it.
//!
//! A proxy resolves names itself, so the node cannot choose the address. An asker that is subject
//! to any rule therefore gets the proxy only in three cases:
//! - The URL has a permitted IP address.
//! - The URL is `https`, and all addresses that the node finds for its name are permitted. If the
//!   name leads the proxy to another service, that one has no certificate for it.
//! - The operator has listed the name in `proxy_resolves`.

use super::rules::{Network, is_node_local};
use super::{Error, Filter, Rules, namespace, resolve};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use url::{Host, Url};
use zeroize::Zeroizing;

/// Maximum time to resolve a name before a request through the outbound proxy. After it, the name
/// counts as one that the node cannot resolve.
const RESOLVE_TIME_MAX: Duration = Duration::from_secs(2);
/// Names of the node itself and of Google's metadata server. Where the node cannot resolve them, a
/// proxy would find its own.
const LOCAL_NAMES: [&str; 4] =
    ["localhost", "metadata", "metadata.goog", "metadata.google.internal"];
const CREDENTIALS_KEY: &str = "outbound.proxy_credentials_file";

/// Belongs to the process, because seals and traces need it too.
static INSTALLED: LazyLock<Mutex<Arc<Proxies>>> = LazyLock::new(Mutex::default);

/// An invalid setting of the proxy. Never quotes a URL or credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {message}")]
pub struct ProxyError {
    /// The configuration key or environment variable.
    pub key: &'static str,
    /// What the value must be.
    pub message: String,
}

fn invalid(key: &'static str, message: &str) -> ProxyError {
    let message = message.to_owned();
    ProxyError { key, message }
}

/// A proxy server. Has no `Debug`, because it contains credentials.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proxy {
    /// `http://HOST[:PORT]`.
    pub(crate) url: String,
    /// The value of `Proxy-Authorization`.
    pub(crate) authorization: Option<Zeroizing<String>>,
}

impl Proxy {
    fn parse(key: &'static str, text: &str) -> Result<Self, ProxyError> {
        let scheme = if text.contains("://") { "" } else { "http://" };
        let text = Zeroizing::new(format!("{scheme}{}", text.trim()));
        let url = Url::parse(&text).ok().filter(|url| {
            let is_bare = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
            is_bare && url.scheme() == "http" && url.domain().is_none_or(is_name)
        });
        let form = "must be http://HOST:PORT; HTTPS and SOCKS connections to the proxy itself are not supported";
        let url = url.ok_or_else(|| invalid(key, form))?;
        let (name, password) = (url.username(), url.password().unwrap_or_default());
        let pair = Zeroizing::new(format!("{name}:{password}"));
        let pair = Zeroizing::new(percent_decode_str(&pair).collect::<Vec<u8>>());
        Ok(Self {
            url: url.origin().ascii_serialization(),
            authorization: (pair.len() > 1).then(|| basic(&pair)),
        })
    }
}

fn basic(pair: &[u8]) -> Zeroizing<String> {
    let encoded = Zeroizing::new(STANDARD.encode(pair));
    Zeroizing::new(format!("Basic {}", *encoded))
}

fn is_name(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    !text.is_empty() && text.chars().all(is_plain)
}

/// An entry of `no_proxy` or `proxy_resolves`.
#[derive(PartialEq, Eq)]
struct Pattern {
    hosts: Hosts,
    port: Option<u16>,
}

#[derive(PartialEq, Eq)]
enum Hosts {
    All,
    Network(Network),
    /// A name and its subdomains.
    Domain(String),
    Subdomains(String),
}

impl Pattern {
    fn parse(text: &str) -> Option<Self> {
        let text = text.trim().to_ascii_lowercase();
        let network = |text: &str| Network::try_from(text.replace(['[', ']'], "")).ok();
        // An IPv6 address needs brackets if a port follows.
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if host.ends_with(']') || !host.contains(':') => {
                (host, Some(port.parse::<u16>().ok()?))
            }
            _ => (text.as_str(), None),
        };
        let name = |text: &str| Some(text.trim_end_matches('.').to_owned()).filter(|n| is_name(n));
        let parent = host.strip_prefix("*.").or_else(|| host.strip_prefix('.'));
        let hosts = match (network(host), parent) {
            _ if host == "*" => Hosts::All,
            (Some(network), _) => Hosts::Network(network),
            (None, Some(parent)) => Hosts::Subdomains(name(parent)?),
            (None, None) => Hosts::Domain(name(host)?),
        };
        Some(Self { hosts, port })
    }

    /// `addresses` are those of the URL's host, as far as they are known.
    fn matches(&self, url: &Url, addresses: &[IpAddr]) -> bool {
        let name = name_of(url);
        let has_host = match &self.hosts {
            Hosts::All => true,
            Hosts::Network(network) => addresses.iter().any(|one| network.contains(*one)),
            Hosts::Domain(domain) => name == domain.as_str() || is_below(name, domain),
            Hosts::Subdomains(domain) => is_below(name, domain),
        };
        has_host && (self.port.is_none() || self.port == url.port_or_known_default())
    }
}

/// Empty for an IP address.
fn name_of(url: &Url) -> &str {
    url.domain().unwrap_or_default().trim_end_matches('.')
}

fn is_below(name: &str, domain: &str) -> bool {
    let start = name.strip_suffix(domain);
    start.is_some_and(|start| start.ends_with('.'))
}

/// The proxies of a process. By default it has none.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Proxies {
    https: Option<Proxy>,
    http: Option<Proxy>,
    no_proxy: Vec<Pattern>,
    resolves: Vec<Pattern>,
}

impl Proxies {
    pub(super) fn installed() -> Arc<Self> {
        Arc::clone(&INSTALLED.lock())
    }

    /// What the settings say, without the environment and the file with credentials.
    fn configured(rules: &Rules) -> Result<Self, ProxyError> {
        let key = "outbound.proxy";
        let text = rules.proxy.as_deref();
        if text.is_some_and(|text| text.contains('@')) {
            let why = "must not contain credentials; put them in outbound.proxy_credentials_file";
            return Err(invalid(key, why));
        }
        if text.is_some() && rules.proxy_from_environment {
            let why = "cannot be combined with outbound.proxy_from_environment";
            return Err(invalid(key, why));
        }
        let has_proxy = text.is_some() || rules.proxy_from_environment;
        if rules.proxy_credentials_file.is_some() && !has_proxy {
            let why = "requires outbound.proxy or outbound.proxy_from_environment";
            return Err(invalid(CREDENTIALS_KEY, why));
        }
        let proxy = text.map(|text| Proxy::parse(key, text)).transpose()?;
        let key = "outbound.proxy_resolves";
        let resolves = patterns(key, &rules.proxy_resolves)?;
        let is_network = |pattern: &Pattern| matches!(pattern.hosts, Hosts::Network(_));
        if resolves.iter().any(is_network) {
            let why = "must contain only names; IP addresses belong in outbound.allow";
            return Err(invalid(key, why));
        }
        Ok(Self {
            https: proxy.clone(),
            http: proxy,
            no_proxy: patterns("outbound.no_proxy", &rules.no_proxy)?,
            resolves,
        })
    }

    fn load(
        rules: &Rules,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ProxyError> {
        let mut proxies = Self::configured(rules)?;
        if rules.proxy_from_environment {
            let variable = |name: &str| {
                let set = |name: &str| environment(name).filter(|text| !text.trim().is_empty());
                set(name).or_else(|| set(&name.to_lowercase())).map(Zeroizing::new)
            };
            let proxy = |name: &'static str| variable(name).map(|text| Proxy::parse(name, &text));
            proxies.https = proxy("HTTPS_PROXY").transpose()?;
            proxies.http = proxy("HTTP_PROXY").transpose()?;
            let list = variable("NO_PROXY").unwrap_or_default();
            for entry in list.split([',', ' ']).filter(|entry| !entry.is_empty()) {
                match Pattern::parse(entry) {
                    Some(pattern) => proxies.no_proxy.push(pattern),
                    // Other programs read the same variable, and know other forms.
                    None => tracing::warn!(entry, "invalid entry of NO_PROXY ignored"),
                }
            }
        }
        if let Some(path) = &rules.proxy_credentials_file {
            let text = holdfast_text::read(path).map_err(|why| {
                let why = format!("cannot read {}: {why}", path.display());
                invalid(CREDENTIALS_KEY, &why)
            })?;
            let pair = text.trim_end_matches(['\r', '\n']);
            if !pair.contains(':') || pair.contains('\n') {
                let why = "must contain one line: NAME:PASSWORD";
                return Err(invalid(CREDENTIALS_KEY, why));
            }
            for proxy in proxies.https.iter_mut().chain(&mut proxies.http) {
                proxy.authorization = Some(basic(pair.as_bytes()));
            }
        }
        Ok(proxies)
    }

    /// The proxy for a URL whose host has these addresses, as far as they are known.
    fn of(&self, url: &Url, addresses: &[IpAddr]) -> Option<&Proxy> {
        let name = name_of(url);
        let is_direct = LOCAL_NAMES.contains(&name)
            || is_below(name, "localhost")
            || addresses.iter().copied().any(is_node_local)
            || self.no_proxy.iter().any(|one| one.matches(url, addresses));
        match url.scheme() {
            _ if is_direct => None,
            "https" => self.https.as_ref(),
            _ => self.http.as_ref(),
        }
    }

    fn leaves_to_proxy(&self, url: &Url) -> bool {
        self.resolves.iter().any(|one| one.matches(url, &[]))
    }
}

fn patterns(key: &'static str, texts: &[String]) -> Result<Vec<Pattern>, ProxyError> {
    let forms = "must be NAME, .NAME, an IP address, a CIDR block or *, with an optional :PORT";
    let parse = |(at, text): (usize, &String)| {
        Pattern::parse(text).ok_or_else(|| invalid(key, &format!("entry {} {forms}", at + 1)))
    };
    texts.iter().enumerate().map(parse).collect()
}

impl Rules {
    /// Validates the settings of the proxy. Reads neither files nor the environment.
    pub fn check_proxy(&self) -> Result<(), ProxyError> {
        Proxies::configured(self).map(drop)
    }

    /// Makes all HTTP connectors of this process use the proxy of these settings.
    ///
    /// # Errors
    /// When a setting, an environment variable or the file with credentials is invalid.
    pub fn install_proxy(&self) -> Result<(), ProxyError> {
        let proxies = Proxies::load(self, |name| std::env::var(name).ok())?;
        if self.proxy.is_some() || self.proxy_from_environment {
            let [https, http] = [&proxies.https, &proxies.http]
                .map(|proxy| proxy.as_ref().map_or("none", |proxy| proxy.url.as_str()));
            tracing::info!(https, http, "outbound proxies");
        }
        *INSTALLED.lock() = Arc::new(proxies);
        Ok(())
    }
}

impl Filter {
    /// The proxy for a request. `None` means a direct connection, for which the caller must still
    /// resolve a name with this filter.
    pub(crate) async fn proxy(&self, url: &Url) -> Result<Option<Proxy>, Error> {
        let is_judged = self.proxies.of(url, &[]).is_some() && !self.proxies.leaves_to_proxy(url);
        let found: Vec<IpAddr> = match url.domain() {
            Some(name) if is_judged => {
                resolve(name, 0, RESOLVE_TIME_MAX).await.iter().map(SocketAddr::ip).collect()
            }
            _ => Vec::new(),
        };
        self.choose_proxy(url, &found)
    }

    /// `found` are the addresses that the node has found for the URL's name.
    fn choose_proxy(&self, url: &Url, found: &[IpAddr]) -> Result<Option<Proxy>, Error> {
        let literal: Option<IpAddr> = match url.host() {
            Some(Host::Ipv4(address)) => Some(address.into()),
            Some(Host::Ipv6(address)) => Some(address.into()),
            Some(Host::Domain(_)) | None => None,
        };
        if let Some(address) = literal {
            self.check(address)?;
            return Ok(self.proxies.of(url, &[address]).cloned());
        }
        let Some(proxy) = self.proxies.of(url, found) else {
            return Ok(None);
        };
        let host = url.host_str().unwrap_or_default();
        // The proxy may choose any of them.
        for address in found {
            self.keep(host, vec![*address])?;
        }
        let is_checked = !found.is_empty() && url.scheme() == "https";
        if is_checked || !self.rules.restricts(self.trust) || self.proxies.leaves_to_proxy(url) {
            return Ok(Some(proxy.clone()));
        }
        let (namespace, setting) = (namespace(), "outbound.proxy_resolves");
        tracing::warn!(namespace, host, setting, "outgoing connection refused");
        Err(Error::Unchecked(host.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbound::Trust;
    use serde_json::{Value as Json, json};

    fn load(rules: &Json, environment: &[(&str, &str)]) -> Result<Proxies, ProxyError> {
        let rules: Rules = serde_json::from_value(rules.clone()).unwrap();
        Proxies::load(&rules, |name| {
            let found = environment.iter().find(|(other, _)| *other == name);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    /// What happens to a request if the node finds these addresses. Connects to nothing.
    fn route(mut rules: Json, trust: Trust, url: &str, found: &[&str]) -> &'static str {
        rules["proxy"] = json!("proxy.test:3128");
        let filter = Filter {
            proxies: Arc::new(load(&rules, &[]).unwrap()),
            rules: Arc::new(serde_json::from_value(rules).unwrap()),
            trust,
        };
        let found: Vec<IpAddr> = found.iter().map(|one| one.parse().unwrap()).collect();
        match filter.choose_proxy(&Url::parse(url).unwrap(), &found) {
            Ok(Some(_)) => "proxy",
            Ok(None) => "direct",
            Err(Error::Unchecked(_)) => "unchecked",
            Err(_) => "refused",
        }
    }

    #[test]
    fn local_addresses_and_names_never_use_the_proxy() {
        for url in [
            "http://127.1",
            "http://[::1]:8200",
            "http://[::ffff:169.254.169.254]",
            "http://169.254.170.23",
            "http://[fd00:ec2::23]",
            "https://LOCALHOST.",
            "https://app.localhost",
            "http://metadata.google.internal",
        ] {
            let rules = json!({ "proxy_resolves": ["*"] });
            assert_eq!(route(rules, Trust::Root, url, &[]), "direct", "{url}");
        }
        let found = ["192.0.2.1", "169.254.169.254"];
        let named = route(json!({}), Trust::Root, "https://a.test", &found);
        assert_eq!(named, "direct");
    }

    #[test]
    fn no_proxy_matches_names_networks_and_ports() {
        let list = "Corp.test .svc *.lan a.test:8443 10.0.0.0/8 2001:db8::1 [2001:db8::2]:81";
        let rules = json!({ "no_proxy": list.split(' ').collect::<Vec<_>>() });
        for (url, expected) in [
            ("https://corp.test", "direct"),
            ("https://git.corp.test.", "direct"),
            ("https://notcorp.test", "proxy"),
            ("https://kubernetes.default.svc", "direct"),
            ("https://svc", "proxy"),
            ("https://db.lan", "direct"),
            ("https://a.test:8443", "direct"),
            ("https://a.test", "proxy"),
            ("https://10.1.2.3", "direct"),
            ("https://[2001:db8::1]", "direct"),
            ("https://[2001:db8::2]:81", "direct"),
            ("https://[2001:db8::2]", "proxy"),
        ] {
            let found = route(rules.clone(), Trust::Root, url, &[]);
            assert_eq!(found, expected, "{url}");
        }
        let by_address = route(rules, Trust::Root, "https://b.test", &["10.0.0.1"]);
        assert_eq!(by_address, "direct");
    }

    #[test]
    fn rules_apply_to_requests_through_the_proxy() {
        let rules = json!({ "tenant_deny": ["10.0.0.0/8"], "proxy_resolves": ["listed.test"] });
        for (url, found, expected) in [
            ("https://a.test", &["192.0.2.1"][..], "proxy"),
            ("https://a.test", &["192.0.2.1", "10.0.0.1"], "refused"),
            ("https://a.test", &[], "unchecked"),
            ("http://a.test", &["192.0.2.1"], "unchecked"),
            ("http://192.0.2.1", &[], "proxy"),
            ("https://10.0.0.1", &[], "refused"),
            ("http://169.254.169.254", &[], "refused"),
            ("http://a.listed.test", &[], "proxy"),
        ] {
            let tenant = route(rules.clone(), Trust::Tenant, url, found);
            assert_eq!(tenant, expected, "{url} {found:?}");
        }
        let unknown = |rules: Json, trust: Trust| route(rules, trust, "https://a.test", &[]);
        assert_eq!(unknown(json!({}), Trust::Tenant), "unchecked");
        assert_eq!(unknown(json!({}), Trust::OldLease), "proxy");
        assert_eq!(unknown(rules.clone(), Trust::OldLease), "unchecked");
        assert_eq!(unknown(rules, Trust::Root), "proxy");
        let denying = json!({ "deny": ["10.0.0.0/8"] });
        assert_eq!(unknown(denying, Trust::Root), "unchecked");
    }

    #[test]
    fn environment_is_read_only_with_the_setting() {
        let environment = [
            ("https_proxy", "http://me:p%40ss@proxy.test:3128/"),
            ("HTTP_PROXY", ""),
            ("NO_PROXY", "a.test, <local>,,.b.test"),
        ];
        assert!(load(&json!({}), &environment).unwrap().https.is_none());
        let rules = json!({ "proxy_from_environment": true, "no_proxy": ["c.test"] });
        let proxies = load(&rules, &environment).unwrap();
        assert!(proxies.http.is_none() && proxies.no_proxy.len() == 3);
        let proxy = proxies.https.unwrap();
        assert_eq!(proxy.url, "http://proxy.test:3128");
        assert_eq!(proxy.authorization.unwrap().as_str(), "Basic bWU6cEBzcw==");
    }

    #[test]
    fn errors_name_the_setting_and_quote_nothing() {
        let environment = [("HTTPS_PROXY", "socks5://me:canary@proxy.test")];
        for (rules, key) in [
            (json!({ "proxy": "http://me:canary@h" }), "outbound.proxy"),
            (json!({ "proxy": "https://canary" }), "outbound.proxy"),
            (json!({ "proxy": "http://h/canary" }), "outbound.proxy"),
            (json!({ "proxy": "" }), "outbound.proxy"),
            (json!({ "proxy_from_environment": true }), "HTTPS_PROXY"),
            (json!({ "no_proxy": ["canary.*"] }), "outbound.no_proxy"),
            (json!({ "proxy_credentials_file": "x" }), CREDENTIALS_KEY),
            (json!({ "proxy_resolves": ["10.0.0.1"] }), "outbound.proxy_resolves"),
        ] {
            let error = load(&rules, &environment).err().unwrap();
            assert_eq!(error.key, key, "{rules}");
            assert!(!error.to_string().contains("canary"), "{error}");
        }
    }
}
