//! Failed reads and damaged rows.

use super::{Faults, Kind};
use holdfast_machine::{Replica as _, Space};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Time after a bit flip has ended in which a snapshot can carry the damage unnoticed, in nanoseconds.
const LATENT_NS: u64 = 1_500_000_000;
/// One of this many seeds begins with a bit flip.
const FIRST_FLIP_SEEDS: u64 = 8;

impl Faults {
    /// In some runs, flips a bit before any other fault. Among other faults, so few writes succeed that the absent node
    /// rarely needs a snapshot.
    pub(crate) async fn flip_bit_first(&mut self) {
        let is_chosen = self.cluster.setup.seed % FIRST_FLIP_SEEDS == FIRST_FLIP_SEEDS - 1;
        if !is_chosen || self.options.read_leases || self.options.lying_disks {
            return;
        }
        let (ids, leader) = (self.cluster.ids(), self.cluster.leader());
        if let Some(follower) = ids.into_iter().find(|id| Some(*id) != leader) {
            self.begin(Kind::BitFlip(follower)).await;
        }
        if let Some(flip) = self.active.pop() {
            tokio::time::sleep_until(flip.until).await;
            self.end(flip).await;
            tokio::time::sleep(Duration::from_nanos(LATENT_NS)).await;
        }
    }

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
            if rows.first().is_some_and(|(key, _)| node.disk.damage_row(key)) {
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
            if let Some(running) = node.running.as_ref().filter(|_| node.disk.has_damaged_row())
                && let Ok(view) = running.consensus().view()
            {
                let _fails = view.scan_keys(&[], &[], usize::MAX);
            }
        }
    }
}
