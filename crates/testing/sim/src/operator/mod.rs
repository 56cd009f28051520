//! A simulated operator and the key holders. While faults are injected, they replace shares, rotate keys, and save and
//! restore snapshots. `members` does the membership changes.
//!
//! Each operation can fail at any step. The operator then sees what was done and starts again, as people do.

mod ceremonies;
mod snapshots;

use crate::cluster::Cluster;
use crate::node::NodeHandle;
use holdfast_check::Restore;
use holdfast_workload::{Exchange, Nodes as _, Request, Rng};
use parking_lot::Mutex;
use serde_json::Value as Json;
use snapshots::Saved;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Share of the runs in which a snapshot is restored, in percent.
const RESTORES_PERCENT: u64 = 35;
/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(250);
/// Operations that must succeed in some run of a sweep.
const OPERATIONS: [&str; 13] = [
    "rekey",
    "verified-rekey",
    "key-ring-rotation",
    "root-key-rotation",
    "snapshot",
    "restore",
    "retired-shares-check",
    "revocation-with-leases",
    "crl-rotation",
    "relations-check",
    "mount-deletion",
    "mount-undelete",
    "mount-purge",
];

/// What the operator did.
pub(crate) struct OperatorLog {
    /// Set when no new operation may begin.
    stopping: AtomicBool,
    finished: AtomicBool,
    counts: Mutex<BTreeMap<&'static str, u64>>,
    restores: Mutex<Vec<Restore>>,
    /// The contents of all snapshot files.
    files: Mutex<Vec<bytes::Bytes>>,
}

impl Default for OperatorLog {
    fn default() -> Self {
        Self {
            stopping: AtomicBool::new(false),
            finished: AtomicBool::new(false),
            counts: Mutex::new(OPERATIONS.map(|name| (name, 0)).into()),
            restores: Mutex::default(),
            files: Mutex::default(),
        }
    }
}

impl OperatorLog {
    /// Lets the operator finish what it has begun.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Whether nothing is in progress any more, after [`Self::stop`].
    pub(crate) fn has_finished(&self) -> bool {
        self.finished.load(Ordering::Relaxed)
    }

    /// How often each operation succeeded.
    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.counts.lock().clone()
    }

    pub(crate) fn restores(&self) -> Vec<Restore> {
        self.restores.lock().clone()
    }

    /// Calls `see` with the content of each snapshot file.
    pub(crate) fn visit_files(&self, see: impl FnMut(&[u8])) {
        self.files.lock().iter().map(|file| &file[..]).for_each(see);
    }

    pub(crate) fn count(&self, operation: &'static str) {
        *self.counts.lock().entry(operation).or_default() += 1;
    }
}

pub(crate) struct Operator {
    cluster: Cluster,
    rng: Rng,
    /// The last snapshot.
    saved: Option<Saved>,
    /// Whether a snapshot may still be restored in this run.
    may_restore: bool,
    /// Whether the nodes have an upkeep that takes the carried data. Otherwise the operator does that.
    pub(crate) nodes_have_upkeep: bool,
}

/// Runs the operator until it is stopped.
pub(crate) async fn run(cluster: Cluster) {
    let mut operator = Operator::new(cluster);
    // For `unsealing`, which needs a snapshot from before the first rekey. It is not restored.
    drop(operator.save().await);
    operator.saved = None;
    loop {
        let pause_ms = operator.rng.number(300..2500);
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        // The first request of a restore can take effect after it seemed to have failed.
        if operator.saved.is_some() && operator.is_restoring() {
            operator.restore().await;
        } else if operator.cluster.operator.stopping.load(Ordering::Relaxed) {
            operator.cluster.operator.finished.store(true, Ordering::Relaxed);
            return;
        } else {
            operator.step().await;
        }
    }
}

impl Operator {
    pub(crate) fn new(cluster: Cluster) -> Self {
        let rng = Rng::new(cluster.setup.seed, "key holders");
        Self {
            may_restore: rng.percent(RESTORES_PERCENT),
            nodes_have_upkeep: false,
            saved: None,
            cluster,
            rng,
        }
    }

    async fn step(&mut self) {
        let (what, result) = match self.rng.number(0..100) {
            0..40 => ("replace the shares", self.rekey().await),
            40..55 => ("rotate the key ring", self.rotate("keyring").await),
            55..70 => ("rotate the root key", self.rotate("root").await),
            _ if self.may_restore && self.saved.is_some() => return self.restore().await,
            _ => ("save a snapshot", self.save().await),
        };
        let trace = &self.cluster.trace;
        trace.event(&format!("operator: {what}: {result:?}"));
    }

    fn any_node(&self) -> Option<(u64, NodeHandle)> {
        let node = self.rng.pick(&self.cluster.ids())?;
        Some((node, self.cluster.handle(node)?))
    }

    async fn write(&self, path: &str, body: Json) -> Result<Json, String> {
        self.ask(Request::write(path, None, body)).await
    }

    /// Sends a request to a random node. Returns the content of the response, or why there is none.
    pub(crate) async fn ask(&self, request: Request) -> Result<Json, String> {
        let node = self.rng.pick(&self.cluster.ids());
        match self.cluster.exchange(node.unwrap_or(1), request).await {
            Exchange::Answered(response) if response.is_ok() => Ok(response.data().clone()),
            Exchange::Answered(response) => Err(response.body.to_string()),
            Exchange::NotSent => Err("the node is down".to_owned()),
            Exchange::Lost => Err("no response".to_owned()),
        }
    }
}
