//! The faults of runs with read leases.
//!
//! A lease lasts a fraction of a second, so independent random faults rarely coincide with one. Each schedule here
//! takes a step that could outdate a lease while its holder cannot learn of it.

use super::Faults;
use super::kind::Kind;
use crate::read_leases;
use holdfast_consensus::{CLOCK_DRIFT_PERCENT_MAX, ReadLeases};
use std::time::Duration;

/// The drift at which a fast and a slow clock differ by as much as is allowed, in parts per million.
const DRIFT_PPM_MAX: i32 =
    (CLOCK_DRIFT_PERCENT_MAX * 1_000_000 / (200 + CLOCK_DRIFT_PERCENT_MAX)).cast_signed();
/// The drift of the slow clocks in the control run: their leases last five times as long.
const EXCESS_DRIFT_PPM: i32 = -800_000;

/// Faults that begin together, a pause in milliseconds, and the faults that follow.
type Schedule = (Vec<Kind>, u64, Vec<Kind>);

impl Faults {
    /// Begins a schedule once the previous one is over, and sometimes any other fault.
    pub(super) async fn step_with_leases(&mut self) {
        self.change_drift();
        // The other faults assume that the cluster survives the loss of a voter.
        let is_redundant = self.cluster.setup.layout.voters > 1;
        if is_redundant && self.active.len() < 3 && self.rng.percent(12) {
            let kind = self.draw();
            return self.begin(kind).await;
        }
        let Some(leader) = self.cluster.leader().filter(|_| self.active.is_empty()) else {
            return;
        };
        let mut holders = read_leases::holders(&self.cluster);
        holders.retain(|id| *id != leader);
        let holder = self.rng.pick(&holders);
        // Leases take a moment to return after a schedule.
        if holder.is_none() && self.rng.percent(70) {
            return;
        }
        let Some(holder) = holder.or_else(|| self.rng.pick(&self.all_but(&[leader]))) else {
            return;
        };
        let (first, pause, then) = self.draw_schedule(leader, holder, is_redundant);
        for kind in first {
            self.begin(kind).await;
        }
        tokio::time::sleep(self.cluster.paced(pause)).await;
        for kind in then {
            self.begin(kind).await;
        }
    }

    fn draw_schedule(&self, leader: u64, holder: u64, is_redundant: bool) -> Schedule {
        let cut_off = self.partition(&self.cluster.ids(), holder);
        let lag = |delay: Option<Duration>| {
            let inward = self.all_but(&[holder]).into_iter();
            Kind::Lag(inward.map(|other| (other, holder)).collect(), delay)
        };
        let slow = lag(Some(self.cluster.paced(self.rng.number(20..100))));
        let restart = |id: u64| Kind::Restart(vec![id]);
        // A single voter can only succeed itself.
        let succession = if is_redundant { Kind::StepDown(leader) } else { restart(leader) };
        let (first, then) = match self.rng.number(0..100) {
            // Writes must wait until the holder has them, or its lease has expired.
            0..10 => (cut_off, None),
            10..14 => (lag(None), None),
            14..19 => (Kind::Pause(holder), None),
            19..24 => (Kind::Pause(leader), None),
            // A new process gets a lease while the leader still counts the old one's.
            24..30 => (slow, Some(restart(holder))),
            // A new leader grants a lease to a node that lacks committed entries.
            30..42 => (slow, Some(succession)),
            42..58 => (cut_off, Some(succession)),
            // The leader forgets whom it has granted leases.
            58..64 => (cut_off, Some(restart(leader))),
            64..69 => (cut_off, Some(self.draw_reconfiguration(leader))),
            69..74 => (self.draw_reconfiguration(holder), None),
            _ if !is_redundant => (cut_off, Some(Kind::Restart(self.all_but(&[holder])))),
            74..82 => (cut_off, self.members(holder)),
            _ => return self.draw_election(leader),
        };
        (vec![first], self.rng.number(0..20), Vec::from_iter(then))
    }

    /// Isolates the leader, which holds a lease itself, and restarts voters that have promised to elect no other. Usually
    /// one voter has lost contact earlier and already asks for votes. It can win only if its log is as long as theirs, so
    /// they have received no entries since then.
    fn draw_election(&self, leader: u64) -> Schedule {
        let both_ways = |other: &u64| [(leader, *other), (*other, leader)];
        let others = self.all_but(&[leader]);
        let isolated = Kind::Partition("isolated", others.iter().flat_map(both_ways).collect());
        let mut voters = others.clone();
        voters.retain(|id| !self.cluster.setup.layout.non_voter_ids().contains(id));
        let Some(early) = self.rng.pick(&voters).filter(|_| self.rng.percent(75)) else {
            return (vec![isolated], 0, vec![Kind::Restart(others)]);
        };
        let bridge = Kind::Partition("bridge", both_ways(&early).to_vec());
        let outward = others.iter().map(|other| (leader, *other));
        let first = vec![bridge, Kind::Lag(outward.collect(), None)];
        let restart = Kind::Restart(self.all_but(&[leader, early]));
        (first, self.rng.number(330..520), vec![isolated, restart])
    }

    fn draw_reconfiguration(&self, id: u64) -> Kind {
        let setting = read_leases::draw_holders(&self.rng, &self.cluster.ids());
        Kind::Reconfigure(id, self.rng.percent(50).then_some(setting))
    }

    /// Changes a node's setting, live or with a restart, unless another fault has stopped the node.
    pub(super) async fn reconfigure(&self, id: u64, setting: Option<ReadLeases>, at: usize) {
        let is_live = self.rng.percent(50);
        if let Some(node) = self.cluster.nodes.lock().get_mut(&id) {
            if let Some(running) = node.running.as_ref().filter(|_| is_live) {
                running.consensus().set_read_leases(setting.as_ref());
            }
            node.read_leases = setting;
        }
        if !is_live && self.cluster.handle(id).is_some() {
            self.kill(&[id], at);
            self.restart(id).await;
        }
    }

    fn all_but(&self, these: &[u64]) -> Vec<u64> {
        let mut ids = self.cluster.ids();
        ids.retain(|id| !these.contains(id));
        ids
    }

    /// Gives each monotonic clock a new rate. The extremes are the most dangerous ones.
    fn change_drift(&self) {
        let bound = DRIFT_PPM_MAX;
        let rates = if self.options.excess_drift {
            [EXCESS_DRIFT_PPM, EXCESS_DRIFT_PPM, 0, 0, 0]
        } else {
            [-bound, -bound, 0, bound, bound]
        };
        for node in self.cluster.nodes.lock().values() {
            node.clock.set_drift_ppm(self.rng.pick(&rates).unwrap_or(0));
        }
    }
}
