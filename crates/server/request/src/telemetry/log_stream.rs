//! The streams of `sys/monitor`. Each lasts as long as its token may read the log.

use bytes::Bytes;
use holdfast_access::acl_of_caller;
use holdfast_barrier::{Barrier, BeginError, Freshness};
use holdfast_contract::{BoxFuture, Parts, Refusal};
use holdfast_core::request::{Request, authenticate_token};
use holdfast_core::transactions::STALE_MS_MAX;
use holdfast_types::CanonPath;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use zeroize::Zeroizing;

/// How often the token of a stream is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum staleness in milliseconds of a node that streams its log, unless the client accepts
/// stale reads. Beyond it, the node could miss the revocation of the token.
const BEHIND_MS_MAX: u64 = 15_000;
/// Lines that wait for the connection.
const LINES_WAITING: usize = 16;
/// How long a client may take to receive the end of its stream.
const END_TIME: Duration = Duration::from_secs(2);
const STOPPING: &str = "this node is stopping";

/// The log of a process from some moment on, in the level and format of one client.
pub trait LogReader: Send {
    /// The next line, with its line break.
    fn next_line(&mut self) -> BoxFuture<'_, String>;

    /// The line that tells the client why its stream ends.
    fn last_line(&self, reason: &str) -> String;
}

/// What the streams of a node share.
pub(crate) struct LogStreams {
    barrier: Arc<Barrier>,
    is_stopping: AtomicBool,
}

impl LogStreams {
    pub(crate) fn new(barrier: Arc<Barrier>) -> Arc<Self> {
        Arc::new(Self { barrier, is_stopping: AtomicBool::new(false) })
    }

    /// Ends all streams, and refuses new ones.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Begins to send the log. The caller has checked the route's guard.
    pub(crate) fn open(
        self: &Arc<Self>,
        reader: Box<dyn LogReader>,
        request: &Request,
    ) -> Result<Parts, Refusal> {
        if self.is_stopping.load(Ordering::Relaxed) {
            return Err(Refusal::Unavailable(STOPPING.to_owned()));
        }
        let stream = Stream {
            streams: Arc::clone(self),
            token: Zeroizing::new(request.token.clone().ok_or(Refusal::Denied)?),
            address: request.client.ip(),
            behind_ms_max: match request.freshness {
                Freshness::Stale => STALE_MS_MAX,
                _ => BEHIND_MS_MAX,
            },
        };
        let (sender, parts) = mpsc::channel(LINES_WAITING);
        tokio::spawn(stream.send(reader, sender));
        tracing::info!("log stream opened");
        Ok(parts)
    }
}

struct Stream {
    streams: Arc<LogStreams>,
    token: Zeroizing<String>,
    address: Option<IpAddr>,
    behind_ms_max: u64,
}

impl Stream {
    async fn send(self, mut reader: Box<dyn LogReader>, sender: mpsc::Sender<Bytes>) {
        let forward = async {
            loop {
                let line = reader.next_line().await;
                if sender.send(Bytes::from(line)).await.is_err() {
                    break;
                }
            }
        };
        let reason = tokio::select! {
            () = forward => return,
            () = sender.closed() => return,
            reason = self.ended() => reason,
        };
        let last = Bytes::from(reader.last_line(reason));
        drop(reader);
        let end = async {
            sender.send(last).await?;
            // An empty part completes the body.
            sender.send(Bytes::new()).await
        };
        let _client_may_be_gone = timeout(END_TIME, end).await;
    }

    /// Resolves with the reason when the stream must end.
    async fn ended(&self) -> &'static str {
        loop {
            sleep(CHECK_INTERVAL).await;
            if let Err(reason) = self.check() {
                return reason;
            }
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        const UNCHECKED: &str = "this node cannot check the token";
        if self.streams.is_stopping.load(Ordering::Relaxed) {
            return Err(STOPPING);
        }
        let begun = self.streams.barrier.begin_local();
        let mut txn = begun.map_err(|why| match why {
            BeginError::Sealed | BeginError::Uninitialized => "this node is sealed",
            BeginError::Unavailable(_) | BeginError::Storage(_) => UNCHECKED,
        })?;
        if txn.estimated_age_ms() > self.behind_ms_max {
            return Err("this node has no contact to the cluster");
        }
        let caller = authenticate_token(&mut txn, &self.token, self.address).map(|it| it.0);
        let acl =
            caller.and_then(|caller| acl_of_caller(&mut txn, &caller, "")).map_err(|refusal| {
                match refusal {
                    Refusal::Denied => "the token has expired or was revoked",
                    _ => UNCHECKED,
                }
            })?;
        // MFA codes and approvals were checked when the stream began.
        let path = CanonPath::parse("sys/monitor").map_err(|_| UNCHECKED)?;
        let granted = acl.capabilities(&path);
        if granted.iter().any(|name| matches!(*name, "read" | "root")) {
            Ok(())
        } else {
            Err("the token may no longer read sys/monitor")
        }
    }
}
