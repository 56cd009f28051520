//! Key holders: unseal sealed nodes, and seal the cluster periodically.

use crate::exchange::{Kind, Nodes, Request, Response, Secret, Verb};
use crate::plan::Sealing;
use crate::recorder::Recorder;
use crate::rng::Rng;
use crate::session::Session;
use futures::StreamExt as _;
use holdfast_check::{Action, Outcome, Seen};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;

/// Minimum interval between two checks of a node.
const LOOK_MS: u64 = 100;

/// The key holders of a cluster.
pub(crate) struct KeyHolders {
    pub(crate) session: Arc<Session>,
    shares: Vec<Secret>,
    /// Number of shares that unseal a node.
    threshold: usize,
    /// Whether the nodes must stay sealed for now.
    keep_sealed: AtomicBool,
    /// Acknowledged seals and unseals.
    pub(crate) seals: AtomicU64,
    pub(crate) unseals: AtomicU64,
}

impl KeyHolders {
    pub(crate) fn new(session: Arc<Session>, (shares, threshold): (Vec<Secret>, usize)) -> Self {
        Self {
            session,
            shares,
            threshold,
            keep_sealed: AtomicBool::new(false),
            seals: AtomicU64::new(0),
            unseals: AtomicU64::new(0),
        }
    }

    pub(crate) const fn exist(&self) -> bool {
        !self.shares.is_empty()
    }

    /// See [`Workload::canaries`](crate::Workload::canaries).
    pub(crate) fn canaries(&self) -> Vec<Vec<u8>> {
        let mut canaries = self.session.canaries();
        canaries.extend(self.shares.iter().map(Secret::canary));
        canaries
    }

    /// Unseals a node whenever it is sealed. Each node has its own task, so that a failed node does not delay the
    /// others. Random pauses make the order of unseals random.
    pub(crate) async fn keep_unsealed(self: Arc<Self>, node: u64) {
        let Session { nodes, recorder, plan, .. } = &*self.session;
        let rng = Rng::new(plan.seed, &format!("key holders of node {node}"));
        loop {
            let pause_ms = rng.number(LOOK_MS..3 * LOOK_MS);
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            if self.keep_sealed.load(Ordering::SeqCst) || !is_sealed(&**nodes, recorder, node).await
            {
                continue;
            }
            let mut shares = self.shares.clone();
            rng.shuffle(&mut shares);
            shares.truncate(self.threshold);
            let unsealed = unseal(&**nodes, recorder, node, &shares, rng.percent(50)).await;
            self.unseals.fetch_add(unsealed.into(), Ordering::Relaxed);
        }
    }

    /// Seals the cluster periodically until the sender is dropped.
    pub(crate) async fn seal_periodically(
        self: Arc<Self>,
        Sealing { every_ms, closed_ms }: Sealing,
        mut stopped: oneshot::Receiver<()>,
    ) {
        let Session { nodes, recorder, plan, .. } = &*self.session;
        let rng = Rng::new(plan.seed, "seals");
        loop {
            let pause_ms = every_ms / 2 + rng.number(0..every_ms.max(1));
            tokio::select! {
                () = tokio::time::sleep(Duration::from_millis(pause_ms)) => {}
                _dropped = &mut stopped => return,
            }
            let Some(node) = rng.pick(&nodes.ids()) else {
                return;
            };
            self.keep_sealed.store(true, Ordering::SeqCst);
            let outcome = seal(&**nodes, recorder, node).await;
            if outcome != Outcome::Unavailable {
                tokio::time::sleep(Duration::from_millis(closed_ms)).await;
            }
            self.keep_sealed.store(false, Ordering::SeqCst);
            let sealed = matches!(outcome, Outcome::Ok(_));
            self.seals.fetch_add(sealed.into(), Ordering::Relaxed);
        }
    }
}

async fn is_sealed(nodes: &dyn Nodes, recorder: &Recorder, node: u64) -> bool {
    let mut sealed = false;
    let request = Request::new(Verb::Read, "sys/seal-status", None);
    let asked = recorder.send(nodes, node, Kind::Read, request, None, |response| {
        sealed = response.body["initialized"].as_bool()? && response.body["sealed"].as_bool()?;
        Some(Seen::default())
    });
    asked.await;
    sealed
}

/// Seals the cluster through a node and records it.
pub async fn seal(nodes: &dyn Nodes, recorder: &Recorder, node: u64) -> Outcome {
    let Some(id) = recorder.invoke(recorder.client(), node, Action::Seal) else {
        return Outcome::Unavailable;
    };
    let request = Request::write("sys/seal", Some(&nodes.root_token()), json!({}));
    let sent =
        recorder.send(nodes, node, Kind::Seal, request, Some(id), |response| Some(response.seen()));
    let (outcome, returned_ns) = sent.await;
    recorder.complete(id, returned_ns, outcome.clone());
    outcome
}

/// Submits shares to a node, all at once or in sequence, and records this as one operation. Returns whether the node is
/// unsealed.
pub async fn unseal(
    nodes: &dyn Nodes,
    recorder: &Recorder,
    node: u64,
    shares: &[Secret],
    at_once: bool,
) -> bool {
    let Some(id) = recorder.invoke(recorder.client(), node, Action::Unseal) else {
        return false;
    };
    let request = |share: &Secret| {
        let body = json!({ "key": share.expose() });
        Request::write("sys/unseal", None, body)
    };
    let requests: Vec<Request> = shares.iter().map(request).collect();
    let limit = if at_once { shares.len().max(1) } else { 1 };
    let submitted: Vec<(Outcome, bool)> = futures::stream::iter(requests)
        .map(|request| async move {
            let mut is_open = false;
            let read = |response: &Response| {
                is_open = !response.body["sealed"].as_bool()?;
                Some(Seen::default())
            };
            let sent = recorder.send(nodes, node, Kind::Credential, request, Some(id), read);
            (sent.await.0, is_open)
        })
        .buffered(limit)
        .collect()
        .await;
    let is_open = submitted.iter().any(|(_, is_open)| *is_open);
    let outcome = if is_open {
        Outcome::Ok(Seen::default())
    } else if submitted.iter().any(|(outcome, _)| *outcome == Outcome::Unknown) {
        Outcome::Unknown
    } else {
        // The node may keep an accepted share, but needs another request to be unsealed.
        Outcome::Unavailable
    };
    let returned_ns = (outcome != Outcome::Unknown).then(|| recorder.now_ns());
    recorder.complete(id, returned_ns, outcome);
    is_open
}
