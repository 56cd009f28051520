//! The listener: binds, accepts connections, stops in order.

use crate::connection::{self, Client, Shared};
use crate::dispatch::Pipeline;
use crate::events::Afterwards;
use crate::limits::Limits;
use crate::proxies::{Peer, Proxies, TrustedProxies};
use crate::tls::{LiveTls, TlsError, TlsFiles};
use std::future::Future;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

/// Pause after the system could not accept a connection, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Interval at which connections are checked for responses that were not received in time.
const UNSENT_INTERVAL: Duration = Duration::from_secs(1);
/// Error numbers for too many open files, in the system and in this process.
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

/// How connections are protected.
#[derive(Clone, Debug)]
pub enum Security {
    /// TLS with this certificate.
    Tls(TlsFiles),
    /// Plain HTTP. Only on loopback addresses.
    PlainLoopback,
}

/// Options of a listener.
#[derive(Clone, Debug)]
pub struct ListenerOptions {
    /// Where to listen; port 0 takes a free one. `[::]` accepts IPv4 too.
    pub addr: SocketAddr,
    /// How connections are protected.
    pub security: Security,
    /// Limits against overload and abuse.
    pub limits: Limits,
    /// The proxies that may name the client's address.
    pub proxies: TrustedProxies,
}

/// Why a listener could not be created.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Plain HTTP on another address would send secrets over the network unencrypted.
    #[error(
        "plain HTTP is allowed only on loopback addresses, not on {0}; configure a certificate and key for the API"
    )]
    PlainOffLoopback(SocketAddr),
    /// Certificate or key cannot be used.
    #[error("cannot set up TLS")]
    Tls(#[from] TlsError),
    /// The address is not available.
    #[error("cannot listen on {addr}")]
    Address {
        /// The address.
        addr: SocketAddr,
        /// The cause.
        source: std::io::Error,
    },
}

/// A bound listener.
pub struct Listener {
    socket: TcpListener,
    local_addr: SocketAddr,
    tls: Option<Arc<LiveTls>>,
    limits: Limits,
    proxies: Arc<Proxies>,
    reports_limits: bool,
}

impl Listener {
    /// Binds. Connections wait in the kernel until [`Listener::serve`].
    ///
    /// # Errors
    /// When plain HTTP is configured for another than a loopback address, TLS cannot be set up, or the address is
    /// taken.
    pub async fn bind(options: ListenerOptions) -> Result<Self, BindError> {
        let addr = options.addr;
        let tls = match &options.security {
            Security::Tls(files) => Some(LiveTls::load(files)?),
            Security::PlainLoopback if !addr.ip().is_loopback() => {
                return Err(BindError::PlainOffLoopback(addr));
            }
            Security::PlainLoopback => None,
        };
        let refused = |source| BindError::Address { addr, source };
        let socket = listen(addr, options.limits.backlog).map_err(refused)?;
        let local_addr = socket.local_addr().map_err(refused)?;
        Ok(Self {
            socket,
            local_addr,
            tls,
            limits: options.limits,
            proxies: Arc::new(Proxies::new(options.proxies)),
            reports_limits: true,
        })
    }

    /// Leaves the metrics of the limits to the node's main listener.
    #[must_use]
    pub const fn secondary(mut self) -> Self {
        self.reports_limits = false;
        self
    }

    /// The address it listens on.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// The TLS configuration, with which its certificate can be replaced; `None` for plain HTTP.
    #[must_use]
    pub fn tls(&self) -> Option<Arc<LiveTls>> {
        self.tls.clone()
    }

    /// The rules for proxies, with which they can be replaced.
    #[must_use]
    pub fn proxies(&self) -> Arc<Proxies> {
        Arc::clone(&self.proxies)
    }

    /// Serves until `shutdown` completes. Then it accepts no more connections, lets requests finish for
    /// [`Limits::drain_time`], and closes the connections that are left.
    pub async fn serve<P: Pipeline>(self, pipeline: Arc<P>, shutdown: impl Future<Output = ()>) {
        let socket = self.socket;
        let shared = Arc::new(Shared::new(pipeline, self.tls, self.limits, self.proxies));
        let limits = &shared.limits;
        if self.reports_limits {
            shared.load.set_limits(limits.connections, limits.requests);
        }
        let subscribers = Arc::new(Semaphore::new(limits.subscribers));
        let (stop, stopping) = watch::channel(());
        let mut connections = JoinSet::new();
        let mut shutdown = pin!(shutdown);
        let mut isolation = shared.isolation.clone();
        let mut checks = interval(UNSENT_INTERVAL);
        loop {
            let accepted = tokio::select! {
                biased;
                () = &mut shutdown => break,
                Ok(()) = isolation.changed() => {
                    if *isolation.borrow_and_update() {
                        connections.abort_all();
                    }
                    continue;
                }
                Some(_) = connections.join_next() => continue,
                _ = checks.tick() => {
                    shared.unsent.end_overdue(Instant::now());
                    continue;
                }
                accepted = accept(&socket, &shared) => accepted,
            };
            let Some((stream, remote)) = accepted else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let peer = Peer::new(remote);
            if !shared.proxies.accepts(peer) {
                continue;
            }
            let Some(stream) = below_ceiling(stream, &shared).await else {
                shared.load.turn_away();
                continue;
            };
            let Some(slot) = shared.connection_slot(peer) else {
                tracing::debug!(%remote, "connection rejected: connection limit reached");
                continue;
            };
            let client = Client {
                peer,
                slot,
                stopping: stopping.clone(),
                afterwards: Afterwards::default(),
                subscribers: Arc::clone(&subscribers),
            };
            let (busy, shared) = (shared.load.connection(), Arc::clone(&shared));
            connections.spawn(async move {
                connection::serve(stream, client, shared).await;
                drop(busy);
            });
        }
        drop((socket, stop));
        drain(connections, shared.limits.drain_time).await;
    }
}

/// Lets the connections finish for this time, and then closes those that are left.
async fn drain(mut connections: JoinSet<()>, time: Duration) {
    let finished = async { while connections.join_next().await.is_some() {} };
    if timeout(time, finished).await.is_err() {
        tracing::warn!(
            connections = connections.len(),
            "drain timed out, closing connections with active requests"
        );
    }
    connections.shutdown().await;
}

async fn accept(socket: &TcpListener, shared: &Shared) -> Option<(TcpStream, SocketAddr)> {
    let accepted = socket.accept().await;
    if let Err(error) = &accepted {
        tracing::warn!(%error, "cannot accept a connection");
        if matches!(error.raw_os_error(), Some(ENFILE | EMFILE)) {
            shared.connections.revoke_longest_idle();
        }
    }
    accepted.ok()
}

/// Moves a connection from a reserved file descriptor to that of an idle connection, if there is one. Slots alone do not
/// bound descriptors: an evicted connection keeps its own until its task runs.
async fn below_ceiling(stream: TcpStream, shared: &Shared) -> Option<TcpStream> {
    let ceiling = shared.limits.descriptor_ceiling;
    if stream.as_raw_fd() < ceiling {
        return Some(stream);
    }
    shared.connections.revoke_longest_idle();
    for _ in 0..10 {
        sleep(ACCEPT_PAUSE / 10).await;
        let lowest = stream.as_fd().try_clone_to_owned().ok()?;
        if lowest.as_raw_fd() < ceiling {
            return TcpStream::from_std(lowest.into()).ok();
        }
    }
    tracing::warn!("connection rejected: the open file limit is too low");
    None
}

fn listen(addr: SocketAddr, backlog: u32) -> std::io::Result<TcpListener> {
    let socket = if addr.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        let socket = TcpSocket::new_v6()?;
        // The default depends on the sysctl `net.ipv6.bindv6only`.
        rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
        socket
    };
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(backlog)
}
