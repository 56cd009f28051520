//! The nodes that a client knows, and which of them it uses.
//!
//! A slow answer may be a queue, so a request's own delay only starts a health check. The client leaves a node if that
//! check fails while another node passes it.

use crate::client::Client;
use crate::lock;
use crate::send::{own_headers, url};
use futures::future::{BoxFuture, Shared};
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use url::Url;

/// Interval between the health checks of a node for which requests are waiting.
const CHECK_INTERVAL: Duration = Duration::from_millis(400);
/// How long a node may take to answer a health check or a ping.
pub(crate) const PROBE_TIME: Duration = Duration::from_secs(2);
/// How long retries skip a node that hangs.
const AVOIDED_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeHealth {
    Serving,
    /// It takes no new requests, but may still answer those that it has.
    Unfit,
    Hung,
}

/// Addresses, sorted by preference.
pub(crate) struct Nodes {
    pub(crate) addresses: Vec<Url>,
    states: Vec<Mutex<NodeState>>,
    preferred: AtomicUsize,
}

#[derive(Default)]
struct NodeState {
    last: Option<(Instant, NodeHealth)>,
    /// The check in progress, which all requests share.
    check: Option<Shared<BoxFuture<'static, NodeHealth>>>,
}

impl NodeState {
    fn within(&self, age: Duration) -> Option<NodeHealth> {
        self.last.filter(|(at, _)| at.elapsed() < age).map(|(_, health)| health)
    }
}

impl Nodes {
    pub(crate) fn new(addresses: Vec<Url>) -> Arc<Self> {
        assert!(!addresses.is_empty(), "a client has an address");
        Arc::new(Self {
            states: addresses.iter().map(|_| Mutex::default()).collect(),
            addresses,
            preferred: AtomicUsize::new(0),
        })
    }

    pub(crate) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    pub(crate) fn answered(&self, at: usize) {
        self.preferred.store(at, Ordering::Relaxed);
        lock(&self.states[at]).last = Some((Instant::now(), NodeHealth::Serving));
    }

    /// Leaves a node after a failed attempt, and returns the one to try next.
    pub(crate) fn leave(&self, at: usize) -> usize {
        let hangs =
            |at: usize| lock(&self.states[at]).within(AVOIDED_TIME) == Some(NodeHealth::Hung);
        let count = self.addresses.len();
        let first = if hangs(at) { self.preferred() } else { at + 1 };
        let mut order = (first..first + count).map(|next| next % count);
        let next = order.find(|next| !hangs(*next)).unwrap_or((at + 1) % count);
        let _has_moved =
            self.preferred.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
        next
    }

    /// This node, or a better one if it is in one of these states. For a request that cannot be sent a second time.
    pub(crate) async fn checked(
        self: &Arc<Self>,
        client: &Client,
        at: usize,
        avoided: &[NodeHealth],
    ) -> usize {
        match avoided.contains(&self.health(client, at).await) {
            true => self.preferred(),
            false => at,
        }
    }

    /// Waits for an attempt, unless its node gets into one of these states.
    pub(crate) async fn guard<T>(
        self: &Arc<Self>,
        client: &Client,
        at: usize,
        gives_up: &[NodeHealth],
        attempt: impl Future<Output = reqwest::Result<T>>,
    ) -> reqwest::Result<T> {
        let failed = async {
            loop {
                sleep(CHECK_INTERVAL).await;
                if gives_up.contains(&self.health(client, at).await) {
                    return timed_out("the node fails its health check").await;
                }
            }
        };
        tokio::select! {
            biased;
            result = attempt => result,
            error = failed, if self.addresses.len() > 1 => Err(error),
        }
    }

    /// A node counts as serving if no other is better.
    async fn health(self: &Arc<Self>, client: &Client, at: usize) -> NodeHealth {
        if self.addresses.len() == 1 {
            return NodeHealth::Serving;
        }
        let check = {
            let mut state = lock(&self.states[at]);
            if let Some(health) = state.within(CHECK_INTERVAL) {
                return health;
            }
            // Its runtime has ended.
            state.check.take_if(|check| check.peek().is_some());
            let start = || {
                // A task, so that it also ends if every caller has a shorter timeout.
                let task = tokio::spawn(Arc::clone(self).check(client.clone(), at));
                task.map(|health| health.unwrap_or(NodeHealth::Serving)).boxed().shared()
            };
            state.check.get_or_insert_with(start).clone()
        };
        check.await
    }

    async fn check(self: Arc<Self>, client: Client, at: usize) -> NodeHealth {
        let mut health = probe(&client, &self.addresses[at]).await;
        if health != NodeHealth::Serving {
            match self.other_serving(&client, at).await {
                Some(other) => self.answered(other),
                None => health = NodeHealth::Serving,
            }
        }
        *lock(&self.states[at]) = NodeState { last: Some((Instant::now(), health)), check: None };
        health
    }

    async fn other_serving(&self, client: &Client, at: usize) -> Option<usize> {
        let mut probes: FuturesUnordered<_> = (0..self.addresses.len())
            .filter(|other| *other != at)
            .map(|other| async move { (other, probe(client, &self.addresses[other]).await) })
            .collect();
        loop {
            if let (other, NodeHealth::Serving) = probes.next().await? {
                return Some(other);
            }
        }
    }
}

/// Uses a connection of its own, because all streams of the usual one may be waiting.
pub(crate) async fn probe(client: &Client, address: &Url) -> NodeHealth {
    let (Ok(http), Ok(headers)) = (client.pools.http1(), own_headers(client)) else {
        return NodeHealth::Unfit;
    };
    let mut url = url(address, "/v1/sys/health");
    url.set_query(Some("standbyok=true"));
    match http.get(url).headers(headers).timeout(PROBE_TIME).send().await {
        Ok(answer) if !matches!(answer.status().as_u16(), 472 | 474 | 500..) => NodeHealth::Serving,
        Err(error) if error.is_timeout() => NodeHealth::Hung,
        _ => NodeHealth::Unfit,
    }
}

/// The cause for a [`crate::CallError::NoAnswer`]. The type has no constructor, but wraps the errors of bodies.
pub(crate) async fn timed_out(why: &'static str) -> reqwest::Error {
    let part = Err::<Frame<bytes::Bytes>, _>(io::Error::new(io::ErrorKind::TimedOut, why));
    let body = reqwest::Body::wrap(StreamBody::new(stream::iter([part])));
    body.collect().await.expect_err("its only part is an error")
}
