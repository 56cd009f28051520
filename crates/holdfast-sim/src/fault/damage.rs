//! Failed reads and damaged rows.

use super::Faults;
use holdfast_machine::{Replica as _, Space};
use std::sync::atomic::Ordering;

/// Time after a bit flip has ended in which a snapshot can carry the damage unnoticed, in nanoseconds.
const LATENT_NS: u64 = 1_500_000_000;

impl Faults {
    pub(super) async fn fail_read(&self, id: u64, at: usize) {
        let nth = self.rng.number(0..50);
        self.with_node(id, |node| _ = node.disk.fail_read(Some(nth)));
        if self.cluster.handle(id).is_some() && self.rng.percent(50) {
            self.cluster.kill(id);
            let has_failed = self.cluster.start(id).await.is_err();
            self.cluster.mark_effective(at, has_failed);
        }
    }

    pub(super) async fn flip_bit(&mut self, absent: u64, at: usize) {
        let id = self.cluster.leader().unwrap_or(absent);
        self.records[at].nodes = vec![id];
        self.with_node(id, |node| {
            let mut rows = node.disk.state_rows();
            rows.retain(|(key, _)| key.first() == Some(&(Space::Record as u8)));
            self.rng.shuffle(&mut rows);
            if rows
                .first()
                .is_some_and(|(key, _)| node.disk.damage_row(key))
            {
                node.disk_unreliable.store(true, Ordering::Relaxed);
            }
        });
        self.restart(absent).await;
    }

    /// Reads the damaged row on every node that has it, as a retrying client would. Each of them exits, and only the
    /// exit of the first has an explanation.
    pub(crate) fn read_damaged_rows(&self) {
        let flip = self.records.iter().find(|it| it.kind == "bit-flip");
        let ended_ns = flip.and_then(|flip| flip.until_ns);
        if ended_ns.is_none_or(|at| self.cluster.trace.now_ns() < at + LATENT_NS) {
            return;
        }
        for node in self.cluster.nodes.lock().values() {
            if let Some(running) = node
                .running
                .as_ref()
                .filter(|_| node.disk.has_damaged_row())
                && let Ok(view) = running.consensus().view()
            {
                let _fails = view.scan_keys(&[], &[], usize::MAX);
            }
        }
    }
}
