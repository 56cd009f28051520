//! One connection: PROXY header, TLS handshake, HTTP/1.1 or HTTP/2, requests until either side ends it or it has been idle
//! too long.

use crate::dispatch::{Origin, Pipeline, too_many};
use crate::events::Afterwards;
use crate::limits::Limits;
use crate::proxies::{Peer, Proxies};
use crate::render;
use crate::router::Router;
use crate::slots::{Slot, SlotPool};
use crate::tls::LiveTls;
use crate::unread_bodies::BodyFate;
use crate::unsent_responses::{Receiver, Unsent};
use axum::body::Body;
use holdfast_contract::Refusal;
use holdfast_core::load::Load;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Version};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, copy, sink};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;

/// Interval of the pings on an HTTP/2 connection, and how long the client may take to answer one.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of pending stream resets per HTTP/2 connection, against rapid reset attacks.
const RESETS_MAX: usize = 20;
/// How long an idle connection may take to close after the server asked for it.
const CLOSE_TIME: Duration = Duration::from_secs(1);
/// A listener logs at most one refused client certificate in this time.
const REFUSAL_LOG_PAUSE: Duration = Duration::from_secs(1);

/// What all connections of a listener share.
pub(crate) struct Shared {
    pub(crate) tls: Option<Arc<LiveTls>>,
    pub(crate) router: Router,
    pub(crate) unsent: Arc<Unsent>,
    /// Places of the requests in memory.
    pub(crate) requests: Arc<SlotPool>,
    pub(crate) connections: Arc<SlotPool>,
    pub(crate) proxies: Arc<Proxies>,
    pub(crate) isolation: watch::Receiver<bool>,
    pub(crate) load: Load,
    pub(crate) limits: Limits,
    next_refusal_log: Mutex<Instant>,
}

impl Shared {
    pub(crate) fn new(
        pipeline: Arc<dyn Pipeline>,
        tls: Option<Arc<LiveTls>>,
        limits: Limits,
        proxies: Arc<Proxies>,
    ) -> Self {
        let load = pipeline.load();
        Self {
            tls,
            isolation: pipeline.isolation(),
            router: Router::new(pipeline, &limits),
            unsent: Arc::new(Unsent::new(&limits)),
            requests: SlotPool::shared(limits.open_requests),
            connections: SlotPool::new(limits.connections, limits.connections_per_source),
            proxies,
            load,
            limits,
            next_refusal_log: Mutex::new(Instant::now()),
        }
    }

    /// Takes the slot of a connection. `None` when all that the peer may have are in use.
    pub(crate) fn connection_slot(&self, peer: Peer) -> Option<Arc<Slot>> {
        let slot = self.connections.take(self.proxies.source(peer));
        if slot.is_none() {
            self.load.turn_away();
        }
        slot
    }

    fn log_refusal(&self, peer: Peer, error: &std::io::Error) {
        let (mut next, now) = (self.next_refusal_log.lock(), Instant::now());
        if *next <= now {
            *next = now + REFUSAL_LOG_PAUSE;
            tracing::warn!(remote = %peer.address, %error, "TLS handshake refused");
        }
    }

    /// An isolated node takes only the request that ends its fault.
    fn drops(&self, request: &Request<Incoming>) -> bool {
        *self.isolation.borrow()
            && (request.method() != Method::DELETE
                || request.uri().path() != "/v1/sys/gameday/faults")
    }

    /// Decides by its head whether a request is kept: a client can send thousands of heads at once, and each takes far more
    /// memory than its bytes on the way. Sets the origin to the client that a trusted proxy names.
    fn admit(
        &self,
        request: &Request<Incoming>,
        peer: Peer,
        origin: &mut Origin,
    ) -> Result<Arc<Slot>, Refusal> {
        // For HTTP/1, this limit holds while they are read.
        if request.headers().len() > self.limits.headers {
            let text = format!("the request has more than {} headers", self.limits.headers);
            return Err(Refusal::Invalid(text));
        }
        origin.forwarded_for = crate::proxies::forwarded_for(request);
        if let Some(client) = self.proxies.forwarded_client(request, peer)? {
            origin.remote = client;
            // These are the proxy's. With them, each of its clients could log in as the proxy.
            origin.certificates = Arc::default();
        }
        // Requests that lost their places are in memory until their tasks run.
        if self.requests.holders() > self.limits.open_requests * 3 / 2 {
            return Err(too_many());
        }
        self.requests.take(origin.source()).ok_or_else(too_many)
    }
}

/// The client at the other end of a connection.
pub(crate) struct Client {
    pub(crate) peer: Peer,
    pub(crate) slot: Arc<Slot>,
    /// Closed when the listener stops.
    pub(crate) stopping: watch::Receiver<()>,
    /// What happens on the connection when it is not used for requests any more.
    pub(crate) afterwards: Afterwards,
    pub(crate) subscribers: Arc<Semaphore>,
}

impl Client {
    fn origin(&self, certificates: Arc<[Vec<u8>]>, tls: bool) -> Origin {
        Origin {
            remote: self.peer.address,
            peer: Arc::new(self.peer),
            forwarded_for: Vec::new(),
            certificates,
            tls,
            connection: Arc::clone(&self.slot),
            stopping: self.stopping.clone(),
            afterwards: self.afterwards.clone(),
            subscribers: Arc::clone(&self.subscribers),
            place: None,
            running: None,
            body: Arc::default(),
        }
    }
}

type Ended = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Serves a connection until it ends. Most failures are logged at debug level only, since any client can cause them.
pub(crate) async fn serve(mut stream: TcpStream, mut client: Client, shared: Arc<Shared>) {
    let deadline = Instant::now() + shared.limits.first_request_time;
    let identified = identify(&mut stream, &mut client, &shared, deadline).await;
    let remote = client.peer.address;
    if let Err(error) = identified {
        tracing::debug!(%remote, %error, "connection failed");
        return;
    }
    tokio::select! {
        ended = handshake(stream, &client, &shared, deadline) => if let Err(error) = ended {
            tracing::debug!(%remote, %error, "connection failed");
        },
        () = client.slot.revoked() => {
            tracing::debug!(%remote, "connection evicted: too slow, or idle at the connection limit");
        }
    }
    let afterwards = client.afterwards.clone();
    drop(client);
    afterwards.run().await;
}

/// Replaces a trusted proxy with the client that its PROXY header names.
async fn identify(
    stream: &mut TcpStream,
    client: &mut Client,
    shared: &Shared,
    deadline: Instant,
) -> Ended {
    let mut stopping = client.stopping.clone();
    let stopped = async {
        let _closed = stopping.changed().await;
        sleep(shared.limits.last_request_time).await;
    };
    let header = timeout_at(deadline, shared.proxies.read_header(stream, client.peer));
    let peer = tokio::select! {
        peer = header => peer??,
        () = client.slot.revoked() => return Err("idle at the connection limit".into()),
        () = stopped => return Err("the listener is stopping".into()),
    };
    let is_other = peer.address != client.peer.address;
    client.peer = peer;
    if is_other {
        // Released first, so that a full pool need not evict another connection.
        client.slot.revoke();
        client.slot = shared.connection_slot(peer).ok_or("connection limit reached")?;
    }
    Ok(())
}

async fn handshake(
    stream: TcpStream,
    client: &Client,
    shared: &Arc<Shared>,
    deadline: Instant,
) -> Ended {
    stream.set_nodelay(true)?;
    let activity = Arc::new(Activity::new(&shared.limits, deadline));
    let builder = builder(&shared.limits);
    let Some(tls) = &shared.tls else {
        return requests(stream, &builder, client, Arc::default(), shared, &activity).await;
    };
    let handshake = TlsAcceptor::from(tls.current()).accept(stream);
    let stream = match timeout_at(deadline, handshake.into_fallible()).await? {
        Ok(stream) => stream,
        Err((error, mut stream)) => {
            if let Some(
                rustls::Error::NoCertificatesPresented | rustls::Error::InvalidCertificate(_),
            ) = error.get_ref().and_then(|cause| cause.downcast_ref())
            {
                shared.log_refusal(client.peer, &error);
                // A TLS 1.3 client is already sending its request. Closing now would give it a reset in place of the alert.
                drop(timeout(CLOSE_TIME, copy(&mut stream, &mut sink())).await);
            }
            return Err(error.into());
        }
    };
    let session = stream.get_ref().1;
    let builder = match session.alpn_protocol() {
        Some(b"h2") => builder.http2_only(),
        _ => builder.http1_only(),
    };
    let chain = session.peer_certificates().unwrap_or_default();
    let certificates = chain.iter().map(|certificate| certificate.to_vec()).collect();
    requests(stream, &builder, client, certificates, shared, &activity).await
}

fn builder(limits: &Limits) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.idle_time)
        .max_buf_size(limits.head_bytes as usize)
        .max_headers(limits.headers)
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(limits.head_bytes)
        .max_concurrent_streams(limits.streams)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    builder
}

async fn requests<S>(
    stream: S,
    builder: &Builder<TokioExecutor>,
    client: &Client,
    certificates: Arc<[Vec<u8>]>,
    shared: &Arc<Shared>,
    activity: &Arc<Activity>,
) -> Ended
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let origin = client.origin(certificates, shared.tls.is_some());
    let service = service_fn(|request: Request<Incoming>| {
        let mut origin =
            Origin { running: Some(Arc::new(Running::begin(activity))), ..origin.clone() };
        let shared = Arc::clone(shared);
        let receiver = Receiver::of(&origin);
        let stopping = client.stopping.clone();
        let is_http1 = request.version() < Version::HTTP_2;
        let dropped = shared.drops(&request).then(|| Arc::clone(&client.slot));
        let place = shared.admit(&request, client.peer, &mut origin);
        let (request, fate) = BodyFate::track(request);
        // In a box of its own, so that a refused request takes little memory until its answer is sent.
        let answer = place.map(|place| {
            let shared = Arc::clone(&shared);
            let origin = Origin { place: Some(Arc::clone(&place)), ..origin };
            Box::pin(async move {
                tokio::select! {
                    biased; // an answer that is there is given, even if the place was just taken away
                    response = shared.router.answer(request, origin) => response,
                    () = place.revoked() => render::refusal(too_many()).map(Body::from),
                }
            })
        });
        async move {
            if let Some(connection) = dropped {
                connection.revoke();
                return std::future::pending().await;
            }
            let is_refused = answer.is_err();
            let mut response = match answer {
                Ok(answer) => answer.await,
                Err(refusal) => render::refusal(refusal).map(Body::from),
            };
            let is_usable = !is_refused && fate.finish(shared.router.bodies()).await;
            // HTTP/2 has a message of its own for this.
            if is_http1 && (!is_usable || stopping.has_changed().is_err()) {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
            }
            Ok::<_, Infallible>(response.map(|body| shared.unsent.watch(body, receiver)))
        }
    });
    let mut connection =
        pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    let mut stopping = client.stopping.clone();
    tokio::select! {
        ended = connection.as_mut() => return ended,
        () = activity.expired() => {}
        _ = stopping.changed() => {
            tokio::select! {
                ended = connection.as_mut() => return ended,
                () = sleep(shared.limits.last_request_time) => {}
            }
            connection.as_mut().graceful_shutdown();
            return connection.await;
        }
    }
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        ended = connection => ended,
        () = activity.closed() => Ok(()),
    }
}

/// When a connection without a running request expires.
struct Activity {
    idle_time: Duration,
    state: Mutex<ActivityState>,
}

struct ActivityState {
    running: usize,
    due: Instant,
}

impl Activity {
    fn new(limits: &Limits, first_request_due: Instant) -> Self {
        Self {
            idle_time: limits.idle_time,
            state: Mutex::new(ActivityState { running: 0, due: first_request_due }),
        }
    }

    /// Completes when no request runs and the next one has not come in time.
    async fn expired(&self) {
        loop {
            let next = {
                let state = self.state.lock();
                let now = Instant::now();
                if state.running > 0 {
                    now + self.idle_time
                } else if state.due <= now {
                    return;
                } else {
                    state.due
                }
            };
            sleep_until(next).await;
        }
    }

    /// Completes when the client had time to close the connection and no request runs.
    async fn closed(&self) {
        loop {
            sleep(CLOSE_TIME).await;
            if self.state.lock().running == 0 {
                return;
            }
        }
    }
}

/// A request that runs on a connection, until its response was received.
pub(crate) struct Running(Arc<Activity>);

impl Running {
    fn begin(activity: &Arc<Activity>) -> Self {
        activity.state.lock().running += 1;
        Self(Arc::clone(activity))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.running -= 1;
        state.due = Instant::now() + self.0.idle_time;
    }
}
