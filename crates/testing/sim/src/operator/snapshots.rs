//! The operator saves snapshots and restores one of them. A restore that fails on one node is completed on another.

use super::{Operator, PAUSE};
use crate::accounts;
use crate::holders::ShareSet;
use crate::request::run_on;
use bytes::Bytes;
use holdfast_barrier::snapshot::{Keep, RestoreError, Restorer, Snapshot, SnapshotWriter};
use holdfast_barrier::{Freshness, Restored};
use holdfast_check::Restore;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// Deadline of a read.
const READ_TIME: Duration = Duration::from_secs(5);
/// After this time, the operator may try another node although the first one still works.
const IMPATIENCE: Duration = Duration::from_secs(3);

/// A snapshot file, with the shares that opened the cluster when it was saved.
#[derive(Clone)]
pub(super) struct Saved {
    file: Bytes,
    sets: Vec<ShareSet>,
    /// The state that a restore replaced, once a node has saved it.
    old_state: Arc<Mutex<Option<Bytes>>>,
}

/// The state of the cluster after an attempt to restore a snapshot.
enum Progress {
    Unchanged,
    Begun,
    Done(Restored, u64),
}

fn write(parts: SnapshotWriter) -> Result<Bytes, String> {
    let parts: Result<Vec<Vec<u8>>, _> = parts.collect();
    Ok(parts.map_err(|fault| fault.to_string())?.concat().into())
}

impl Operator {
    pub(crate) async fn save(&mut self) -> Result<(), String> {
        let (_, handle) = self.any_node().ok_or("the node is down")?;
        let sets = self.cluster.keys.lock().held().to_vec();
        let service = Arc::clone(&handle.service);
        let saving = run_on(&handle, async move {
            let barrier = service.barrier();
            // The API checks the token on the current state, so the snapshot is not older than the request.
            let begun = barrier.begin(Freshness::Linearizable, READ_TIME).await;
            drop(begun.map_err(|why| why.to_string())?);
            write(barrier.snapshot().map_err(|why| why.to_string())?)
        });
        let file = saving.await.ok_or("the node died")??;
        self.cluster.operator.files.lock().push(file.clone());
        self.cluster.operator.count("snapshot");
        self.saved = Some(Saved { file, sets, old_state: Arc::default() });
        Ok(())
    }

    /// Whether any node knows of a restore that is not complete.
    pub(super) fn is_restoring(&self) -> bool {
        let nodes = self.cluster.nodes.lock();
        let mut running = nodes.values().filter_map(|node| node.running.as_ref());
        running.any(|running| running.barrier().is_restoring() == Ok(true))
    }

    /// Restores the last snapshot. Then the key holders unseal the cluster and create a root token.
    pub(crate) async fn restore(&mut self) {
        let Some(saved) = self.saved.clone() else {
            return;
        };
        let trace = self.cluster.trace.clone();
        let from_ns = trace.now_ns();
        for set in &saved.sets {
            self.cluster.keys.lock().hold(set.clone());
        }
        trace.event("operator: restores a snapshot");
        let Some((restored, index)) = self.replace_state(&saved).await else {
            trace.event("operator: the snapshot was not restored");
            return;
        };
        accounts::on_restore(restored.at_ms);
        for id in self.cluster.ids() {
            let cluster = self.cluster.clone();
            tokio::spawn(async move { cluster.unseal_soon(id).await });
        }
        if !self.nodes_have_upkeep {
            let (upkeep, at_ms) = (Self::new(self.cluster.clone()), restored.at_ms);
            tokio::spawn(async move { upkeep.take_carried(at_ms).await });
        }
        while let Err(why) = self.create_root_token().await {
            trace.event(&format!("operator: no root token: {why}"));
            tokio::time::sleep(PAUSE).await;
            if let Some(id) = self.rng.pick(&self.cluster.ids()) {
                self.cluster.unseal(id).await;
            }
        }
        self.cluster.operator.restores.lock().push(Restore {
            from_ns,
            until_ns: trace.now_ns(),
            index,
            snapshot_index: restored.snapshot_index,
        });
        self.cluster.operator.count("restore");
        trace.event(&format!(
            "operator: restored index {} at index {index}",
            restored.snapshot_index
        ));
        (self.may_restore, self.saved) = (false, None);
    }

    /// What a server's upkeep does after a restore. Nothing expires before that.
    async fn take_carried(&self, restored_ms: u64) {
        loop {
            tokio::time::sleep(PAUSE).await;
            let Some((_, handle)) = self.any_node() else {
                continue;
            };
            let service = Arc::clone(&handle.service);
            let taken = run_on(&handle, async move {
                service.restore_members("").await.ok()?;
                let txn = service.barrier().begin_local().ok()?;
                Some(txn.was_restored_since(restored_ms) && !txn.has_carried().ok()?)
            });
            if tokio::time::timeout(READ_TIME, taken).await == Ok(Some(Some(true))) {
                return;
            }
        }
    }

    /// Tries until the state is replaced. Returns `None` if it was not changed.
    async fn replace_state(&self, saved: &Saved) -> Option<(Restored, u64)> {
        let mut restorer = Restorer::Operator { force: false };
        let earlier = self.cluster.operator.restores().last().map(|it| it.index);
        loop {
            let attempt = self.try_restore(saved, restorer);
            let result = if restorer == Restorer::Anyone && self.rng.percent(50) {
                // The node continues.
                tokio::time::timeout(IMPATIENCE, attempt).await.ok().flatten()
            } else {
                attempt.await
            };
            let shown = result.map(|result| result.map(|restored| restored.snapshot_index));
            let trace = &self.cluster.trace;
            trace.event(&format!("operator: restore: {shown:?}"));
            if let Some(Err(RestoreError::NeedsForce(_))) = shown {
                restorer = Restorer::Operator { force: true };
                continue;
            }
            tokio::time::sleep(PAUSE).await;
            match self.progress().await {
                Progress::Unchanged => return None,
                // This restore was refused, and the nodes report the previous one.
                Progress::Done(_, index) if Some(index) == earlier => return None,
                Progress::Done(restored, index) => return Some((restored, index)),
                Progress::Begun => {
                    // There are no tokens now, and the snapshot itself is the permission.
                    restorer = Restorer::Anyone;
                    self.cluster.operator.count("restore-resumed");
                }
            }
        }
    }

    /// Sends the snapshot to a random node, or sometimes the old state, if there is a copy of it.
    async fn try_restore(
        &self,
        saved: &Saved,
        restorer: Restorer,
    ) -> Option<Result<Restored, RestoreError>> {
        let old_state = saved.old_state.lock().clone();
        let file = old_state.filter(|_| self.rng.percent(30)).unwrap_or_else(|| saved.file.clone());
        let (_, handle) = self.any_node()?;
        let service = Arc::clone(&handle.service);
        let copy = Arc::clone(&saved.old_state);
        let keep: Keep = Box::new(move |old| {
            let file = write(old)?;
            let snapshot = Snapshot::check(&file[..]).map_err(|why| why.to_string())?;
            *copy.lock() = Some(file);
            Ok(snapshot)
        });
        let restoring = run_on(&handle, async move {
            let snapshot = Snapshot::check(&file[..]).map_err(RestoreError::from)?;
            service.barrier().restore(&snapshot, &file[..], restorer, keep).await
        });
        restoring.await
    }

    /// Asks nodes until one knows the current state.
    async fn progress(&self) -> Progress {
        loop {
            if let Some((_, handle)) = self.any_node() {
                let service = Arc::clone(&handle.service);
                let asked = run_on(&handle, async move {
                    let barrier = service.barrier();
                    barrier.replica().read_index(READ_TIME).await.ok()?;
                    Some((barrier.is_restoring().ok()?, barrier.last_restore()))
                });
                match tokio::time::timeout(READ_TIME, asked).await {
                    Ok(Some(Some((true, _)))) => return Progress::Begun,
                    Ok(Some(Some((false, None)))) => return Progress::Unchanged,
                    Ok(Some(Some((false, Some((restored, index)))))) => {
                        return Progress::Done(restored, index);
                    }
                    _ => {}
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
