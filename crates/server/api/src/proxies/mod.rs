//! Trusted proxies: the client's address behind a load balancer.
//!
//! A PROXY header replaces the address of a connection. `X-Forwarded-For` then replaces the address of one request, if
//! the connection's address is trusted for it. So a client behind a TCP proxy cannot send `X-Forwarded-For` in the proxy's
//! name. All other code sees only the result, in `Origin::remote`.

mod forwarded_for;
mod protocol;

use crate::slots::Source;
use holdfast_contract::Refusal;
use holdfast_membership::settings::ClusterSettings;
use holdfast_request::ProxyTrial;
use http::{HeaderValue, Request};
use ipnet::IpNet;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Minimum time between two equal warnings about proxies, which any client can cause.
const WARNING_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// The paths of health checks, which a balancer sends in its own name.
const HEALTH_CHECKS: [&str; 2] = ["/v1/sys/health", "/holdfast.v1.Health/Check"];
const PROTOCOL_ADDRS: &str = "api.proxy_protocol_authorized_addrs";

/// The proxies that may name the client's address. By default, there are none.
#[derive(Clone, Debug, Default)]
pub struct TrustedProxies {
    /// Proxies that terminate TLS.
    pub forwarded_for: ForwardedFor,
    /// Proxies that pass TCP through.
    pub protocol: ProxyProtocol,
}

impl TrustedProxies {
    /// The rules in these settings.
    pub fn of(settings: &ClusterSettings) -> Result<Self, String> {
        let networks = |list: &[String]| -> Result<Vec<_>, String> {
            let parse = |text: &String| {
                holdfast_types::normal_cidr(text).parse::<IpNet>().map_err(|why| why.to_string())
            };
            list.iter().map(parse).collect()
        };
        let hop_skips = settings.x_forwarded_for_hop_skips.unwrap_or(0);
        let behavior = settings.proxy_protocol_behavior.as_deref();
        Ok(Self {
            forwarded_for: ForwardedFor {
                authorized: networks(&settings.x_forwarded_for_authorized_addrs)?,
                hop_skips: usize::try_from(hop_skips).unwrap_or(usize::MAX),
                reject_not_authorized: settings.x_forwarded_for_reject_not_authorized == Some(true),
                reject_not_present: settings.x_forwarded_for_reject_not_present == Some(true),
            },
            protocol: ProxyProtocol {
                authorized: networks(&settings.proxy_protocol_authorized_addrs)?,
                deny_unauthorized: behavior == Some(ClusterSettings::DENY_UNAUTHORIZED),
            },
        })
    }
}

/// The rules for the `X-Forwarded-For` header.
#[derive(Clone, Debug, Default)]
pub struct ForwardedFor {
    /// The addresses whose header is used. Without any, the other rules do not apply.
    pub authorized: Vec<IpNet>,
    /// Number of entries at the end of the header that are proxies.
    pub hop_skips: usize,
    /// Whether a header from another address is rejected instead of ignored.
    pub reject_not_authorized: bool,
    /// Whether requests without the header are rejected, except health checks.
    pub reject_not_present: bool,
}

/// The rules for the PROXY protocol.
#[derive(Clone, Debug, Default)]
pub struct ProxyProtocol {
    /// The addresses whose connections may begin with a PROXY header.
    pub authorized: Vec<IpNet>,
    /// Whether connections from other addresses are closed.
    pub deny_unauthorized: bool,
}

/// The other end of a connection.
#[derive(Clone, Copy)]
pub(crate) struct Peer {
    /// Never an IPv4-mapped address, so that a client has one address on every kind of socket.
    pub(crate) address: SocketAddr,
    /// It is trusted for the PROXY protocol, but sent no header.
    lacks_header: bool,
    /// The proxy whose PROXY header named it.
    named_by: Option<SocketAddr>,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address: canonical(address), lacks_header: false, named_by: None }
    }

    fn is_in(self, networks: &[IpNet]) -> bool {
        let address = self.address.ip();
        networks.iter().any(|network| network.contains(&address))
    }
}

/// Applies the rules for one listener. They can be replaced while it runs.
pub struct Proxies {
    trusted: RwLock<TrustedProxies>,
    /// When each warning was last logged; `None` in a trial, which logs nothing.
    warned: Option<Mutex<BTreeMap<&'static str, Instant>>>,
}

impl Proxies {
    pub(crate) fn new(trusted: TrustedProxies) -> Self {
        Self { trusted: RwLock::new(trusted), warned: Some(Mutex::default()) }
    }

    /// Uses other rules, also for further requests on open connections.
    pub fn replace(&self, trusted: TrustedProxies) {
        *self.trusted.write() = trusted;
    }

    /// Whether a new connection is served.
    pub(crate) fn accepts(&self, peer: Peer) -> bool {
        let rules = &self.trusted.read().protocol;
        let is_denied = rules.deny_unauthorized && !peer.is_in(&rules.authorized);
        if is_denied {
            let message = "connection closed: only trusted proxies may connect";
            self.warn(peer, "api.proxy_protocol_behavior", message);
        }
        !is_denied
    }

    /// The source whose limit a connection counts toward.
    pub(crate) fn source(&self, peer: Peer) -> Source {
        let trusted = self.trusted.read();
        if peer.is_in(&trusted.protocol.authorized) || peer.is_in(&trusted.forwarded_for.authorized)
        {
            Source::PROXY
        } else {
            Source::of(peer.address.ip())
        }
    }

    /// Waits for the first bytes of a connection, and consumes its PROXY header if it has one. Returns the client that the
    /// header names, and otherwise the peer itself.
    pub(crate) async fn read_header(&self, stream: &mut TcpStream, peer: Peer) -> io::Result<Peer> {
        let is_trusted = peer.is_in(&self.trusted.read().protocol.authorized);
        let Some(version) = protocol::peek(stream, is_trusted).await? else {
            return Ok(Peer { lacks_header: is_trusted, ..peer });
        };
        if !is_trusted {
            let message = "connection closed: PROXY header from an address that is not trusted";
            self.warn(peer, PROTOCOL_ADDRS, message);
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let client = protocol::read(stream, version).await.inspect_err(|error| {
            if error.kind() == io::ErrorKind::InvalidData {
                let message = "connection closed: PROXY header is malformed or too long";
                self.warn(peer, PROTOCOL_ADDRS, message);
            }
        })?;
        Ok(client.map_or(peer, |client| Peer { named_by: Some(peer.address), ..Peer::new(client) }))
    }

    /// The client that a trusted proxy names in `X-Forwarded-For`; `None` if the request is the peer's own.
    pub(crate) fn forwarded_client<B>(
        &self,
        request: &Request<B>,
        peer: Peer,
    ) -> Result<Option<SocketAddr>, Refusal> {
        let trusted = self.trusted.read();
        let (rules, headers) = (&trusted.forwarded_for, request.headers());
        let is_health_check = || HEALTH_CHECKS.contains(&request.uri().path());
        // The texts of the errors begin with Vault's.
        let refuse = |setting: &'static str, text: &'static str| {
            self.warn(peer, setting, text);
            Refusal::Invalid(format!(
                "{text}; see {setting} in the node's configuration or the cluster settings"
            ))
        };
        if peer.named_by.is_some_and(|proxy| !Peer::new(proxy).is_in(&trusted.protocol.authorized))
        {
            return Err(refuse(
                PROTOCOL_ADDRS,
                "the proxy of this connection is no longer trusted",
            ));
        }
        let is_enabled = !rules.authorized.is_empty();
        if is_enabled && headers.contains_key(forwarded_for::HEADER) {
            if peer.is_in(&rules.authorized) {
                let client = forwarded_for::client(headers, rules.hop_skips, peer.address.port())
                    .map_err(|text| refuse("api.x_forwarded_for_hop_skips", text))?;
                return Ok(Some(canonical(client)));
            }
            if rules.reject_not_authorized {
                return Err(refuse(
                    "api.x_forwarded_for_reject_not_authorized",
                    "client address not authorized for x-forwarded-for and configured to reject connection",
                ));
            }
            let message = "x-forwarded-for header ignored: the address is not trusted";
            self.warn(peer, "api.x_forwarded_for_authorized_addrs", message);
        } else if is_enabled && rules.reject_not_present && !is_health_check() {
            return Err(refuse(
                "api.x_forwarded_for_reject_not_present",
                "missing x-forwarded-for header and configured to reject when not present",
            ));
        }
        if peer.lacks_header && !is_health_check() {
            let message = "trusted proxy sent no PROXY header, using its own address";
            self.warn(peer, PROTOCOL_ADDRS, message);
        }
        Ok(None)
    }

    fn warn(&self, peer: Peer, setting: &'static str, message: &'static str) {
        if self.is_due(message, Instant::now()) {
            tracing::warn!(remote = %peer.address, setting, "{message}");
        }
    }

    fn is_due(&self, message: &'static str, now: Instant) -> bool {
        let Some(mut warned) = self.warned.as_ref().map(Mutex::lock) else {
            return false;
        };
        let last = warned.get(message);
        let is_due = last.is_none_or(|last| now >= *last + WARNING_INTERVAL_MIN);
        if is_due {
            warned.insert(message, now);
        }
        is_due
    }
}

/// Repeats a request under other rules, as if on a new connection.
pub(crate) fn trial(peer: Peer, forwarded_for: Vec<HeaderValue>) -> ProxyTrial {
    let mut request = Request::new(());
    for line in forwarded_for {
        request.headers_mut().append(forwarded_for::HEADER, line);
    }
    ProxyTrial(Box::new(move |settings| {
        let proxies = Proxies { trusted: RwLock::new(TrustedProxies::of(settings)?), warned: None };
        let from = peer.named_by.unwrap_or(peer.address);
        if !proxies.accepts(Peer::new(from)) {
            return Err(format!(
                "your connection comes from {}, which is not in proxy_protocol_authorized_addrs",
                from.ip()
            ));
        }
        let client = proxies.forwarded_client(&request, peer).map_err(|why| why.to_string())?;
        Ok(client.unwrap_or(peer.address).ip())
    }))
}

/// The lines of a request's `X-Forwarded-For` header.
pub(crate) fn forwarded_for<B>(request: &Request<B>) -> Vec<HeaderValue> {
    request.headers().get_all(forwarded_for::HEADER).iter().cloned().collect()
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_connection_is_refused_when_its_proxy_is_no_longer_trusted() {
        let mut trusted = TrustedProxies::default();
        trusted.protocol.authorized = vec!["10.0.0.50/32".parse().unwrap()];
        let (proxies, request) = (Proxies::new(trusted), Request::new(()));
        let mut peer = Peer::new("10.1.1.1:1".parse().unwrap());
        peer.named_by = "10.0.0.50:1".parse().ok();
        assert!(proxies.forwarded_client(&request, peer).is_ok());
        proxies.replace(TrustedProxies::default());
        assert!(proxies.forwarded_client(&request, peer).is_err());
    }

    #[test]
    fn each_warning_is_logged_once_per_interval() {
        let (proxies, start) = (Proxies::new(TrustedProxies::default()), Instant::now());
        assert!(proxies.is_due("a", start));
        assert!(!proxies.is_due("a", start + WARNING_INTERVAL_MIN / 2));
        assert!(proxies.is_due("b", start + WARNING_INTERVAL_MIN / 2));
        assert!(proxies.is_due("a", start + WARNING_INTERVAL_MIN));
    }
}
