//! The one rule for outgoing connections: every connector gets its addresses here.
//!
//! - Work runs in the scope of an [`Asker`]. Outside of one, nothing connects.
//! - A name is resolved once. The [`Rules`] judge the result, and the connector uses exactly these addresses.
//! - HTTP requests can use a proxy, which resolves names itself: see `proxy.rs`. Other protocols connect directly.
//! - Whatever is shared between askers, such as pooled connections and cached documents, is keyed by their `Filter`.
//! - The error text of another system reaches a tenant only through `quote`.

mod blocklist;
mod descriptors;
mod identity;
mod proxy;
mod rules;

pub use blocklist::{HostPort, blocked_attempts, check_blocked, set_blocked};
pub(crate) use descriptors::check_descriptors;
pub use descriptors::set_descriptor_ceiling;
pub(crate) use identity::{check_identity, send_for_identity};
pub(crate) use proxy::Proxy;
pub use proxy::ProxyError;
pub use rules::{Network, Rules, Trust};

use crate::gate;
use proxy::Proxies;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// Time limit for resolving a name.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

tokio::task_local! {
    static ASKER: Asker;
}

/// Why there is no connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The rules permit no address of the host.
    #[error(
        "this namespace may not connect to {0}, a restriction that Vault lacks; an operator can allow its address with outbound.allow in the node configuration"
    )]
    Address(String),
    /// A tenant named a Unix socket.
    #[error(
        "this namespace may not connect to Unix sockets, a restriction that Vault lacks; an operator can allow them with outbound.tenant_unix_sockets in the node configuration"
    )]
    Socket,
    /// The proxy would resolve the name, so the rules cannot be applied.
    #[error(
        "this namespace may not connect to {0} through the proxy, because the node cannot check its address; an operator can add the name to outbound.proxy_resolves or outbound.no_proxy in the node configuration"
    )]
    Unchecked(String),
    /// The name has no address.
    #[error("cannot resolve the name {0}")]
    Unresolved(String),
    /// A game day has made the address unreachable.
    #[error("a game day fault blocks the address")]
    Blocked,
    /// Only the file descriptors that are reserved for storage are left.
    #[error("this node has too many open connections; try again, or raise its open file limit")]
    Descriptors,
    /// The work runs outside the scope of an [`Asker`]: a bug.
    #[error("connection refused, because it is not known which namespace asks for it")]
    NoAsker,
}

/// For whom connections are made.
#[derive(Clone)]
pub struct Asker {
    /// Identifies the namespace in the log.
    namespace: String,
    filter: Filter,
}

impl Asker {
    /// A mount of a namespace.
    #[must_use]
    pub fn new(namespace: String, trust: Trust, rules: Arc<Rules>) -> Self {
        let filter = Filter { rules, trust, proxies: Proxies::installed() };
        Self { namespace, filter }
    }

    /// The process itself, with addresses from its configuration file or command line. It uses the proxy, but no list applies.
    #[must_use]
    pub fn process() -> Self {
        Self::new(String::new(), Trust::Root, Arc::default())
    }

    /// Runs work that may connect. Tasks that it spawns are outside the scope.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        ASKER.scope(self, work)
    }
}

/// What an asker may reach.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Filter {
    rules: Arc<Rules>,
    trust: Trust,
    proxies: Arc<Proxies>,
}

impl Filter {
    /// That of the current asker.
    pub(crate) fn current() -> Result<Self, Error> {
        ASKER.try_with(|asker| asker.filter.clone()).map_err(|_| Error::NoAsker)
    }

    /// The permitted ones of a host's addresses: at least one.
    pub(crate) fn keep(&self, host: &str, mut found: Vec<IpAddr>) -> Result<Vec<IpAddr>, Error> {
        let Some(address) = found.first().copied() else {
            return Err(Error::Unresolved(host.to_owned()));
        };
        found.retain(|address| self.rules.permits(self.trust, *address));
        if found.is_empty() {
            let (namespace, setting) = (namespace(), "outbound.allow");
            tracing::warn!(namespace, host, %address, setting, "outgoing connection refused");
            return Err(Error::Address(host.to_owned()));
        }
        Ok(found)
    }

    /// Checks an address that needs no resolution.
    pub(crate) fn check(&self, address: IpAddr) -> Result<(), Error> {
        self.keep(&address.to_string(), vec![address]).map(drop)
    }

    /// The permitted addresses of a host: at least one.
    pub(crate) async fn addresses(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, Error> {
        let name = host.trim_matches(['[', ']']);
        let mut found = resolve(name, port, RESOLVE_TIMEOUT).await;
        let kept = self.keep(host, found.iter().map(SocketAddr::ip).collect())?;
        found.retain(|address| kept.contains(&address.ip()));
        Ok(found)
    }

    /// Whether the asker may use the token and CA certificate of the node's pod.
    pub(crate) fn permits_pod_token(&self) -> bool {
        self.trust == Trust::Root || self.rules.tenant_pod_token
    }

    fn check_socket(&self) -> Result<(), Error> {
        if self.trust != Trust::Tenant || self.rules.tenant_unix_sockets {
            return Ok(());
        }
        let (namespace, setting) = (namespace(), "outbound.tenant_unix_sockets");
        tracing::warn!(namespace, setting, "outgoing connection refused");
        Err(Error::Socket)
    }
}

/// All addresses of a name; none if it cannot be resolved in time.
async fn resolve(name: &str, port: u16, time: Duration) -> Vec<SocketAddr> {
    match timeout(time, lookup_host((name, port))).await {
        Ok(Ok(found)) => found.collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// Where a connector wants to connect.
#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    /// A host name or IP address, and a port.
    Tcp(&'a str, u16),
    /// A Unix socket.
    Socket,
}

/// Opens a connection: `open` gets the addresses to use (none for a socket), connects and logs in.
///
/// The connection is returned only after the [`gate`], so a connector cannot change another system without passing it.
pub(crate) async fn connect<C, E, F: Future<Output = Result<C, E>>>(
    target: Target<'_>,
    open: impl FnOnce(Vec<SocketAddr>) -> F,
) -> Result<Result<C, E>, Error> {
    let filter = Filter::current()?;
    let addresses = match target {
        Target::Tcp(host, port) => {
            check_blocked(|| Some(HostPort(host.to_owned(), port))).await?;
            filter.addresses(host, port).await?
        }
        Target::Socket => filter.check_socket().map(|()| Vec::new())?,
    };
    check_descriptors()?;
    let opened = Box::pin(open(addresses)).await;
    if opened.is_ok() {
        gate::pass().await;
    }
    Ok(opened)
}

/// The error text of another system, as the asker may see it. A tenant chooses the address, so the text may be that of any
/// internal service.
pub(crate) fn quote(text: String) -> String {
    let is_shown = |filter: Filter| filter.trust == Trust::Root || filter.rules.tenant_error_texts;
    if text.is_empty() || Filter::current().is_ok_and(is_shown) {
        return text;
    }
    let namespace = namespace();
    tracing::info!(namespace, text, "error of another system withheld");
    "the reason is in the node's log (outbound.tenant_error_texts in the node configuration shows it here)".to_owned()
}

/// The error of a TLS handshake. The part that lists the names in the server's certificate is passed through [`quote`].
pub(crate) fn without_certificate_names(error: String) -> String {
    match error.split_once("; ") {
        Some((own, names)) => format!("{own}; {}", quote(names.to_owned())),
        None => error,
    }
}

fn namespace() -> String {
    ASKER.try_with(|asker| asker.namespace.clone()).unwrap_or_default()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A tenant under the rules in a JSON object.
    pub(crate) fn tenant(rules: serde_json::Value) -> Asker {
        let rules = Arc::new(serde_json::from_value(rules).unwrap());
        Asker::new("team".to_owned(), Trust::Tenant, rules)
    }

    async fn open(target: Target<'_>) -> Result<Vec<SocketAddr>, Error> {
        connect(target, |addresses| async { Ok::<_, ()>(addresses) }).await.map(Result::unwrap)
    }

    #[tokio::test]
    async fn nothing_connects_without_an_asker() {
        assert_eq!(open(Target::Socket).await, Err(Error::NoAsker));
        assert_eq!(open(Target::Tcp("127.0.0.1", 1)).await, Err(Error::NoAsker));
    }

    #[tokio::test]
    async fn connector_gets_only_the_permitted_addresses_of_a_name() {
        let name = Target::Tcp("localhost", 5);
        let refused = tenant(serde_json::json!({})).scope(open(name)).await;
        assert_eq!(refused, Err(Error::Address("localhost".to_owned())));
        let asker = tenant(serde_json::json!({ "allow": ["127.0.0.1"] }));
        let expected = SocketAddr::from(([127, 0, 0, 1], 5));
        let found = asker.scope(open(name)).await.unwrap();
        assert!(found.iter().all(|address| *address == expected));
    }

    #[tokio::test]
    async fn connection_is_withheld_until_the_gate_opens() {
        let mut work = Box::pin(Asker::process().scope(open(Target::Socket)));
        assert_eq!(gate::until_change(&mut work, false).await, None);
        assert!(gate::until_change(&mut work, true).await.is_some());
    }
}
