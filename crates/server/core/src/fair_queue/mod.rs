//! A bounded queue for permits that is fair between tenants, and between the addresses of each.
//!
//! Each lane has its own permits. The next one goes to the [`QueueShare`] that holds the fewest, which serves its sources
//! in rounds: one request of each per round. All lanes share one capacity, with the reserve of [`fits`]. When it is
//! exceeded, the share that uses most loses the newest request of its busiest source. So a flood displaces only itself.

use crate::load_shedding::{BurstAllowance, LoadShedding};
use crate::tenants::{Tenant, fits};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A client's network; `None` for the node's own work.
type Source = Option<IpAddr>;
/// A place in a lane: the round, and the number of the arrival.
type LanePosition = (u64, u64);

/// Whose turn a request takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QueueShare {
    /// Any other request of a tenant.
    General(Tenant),
    /// Its computations, which must not wait for its systems that hang.
    Computation(Tenant),
    /// The revocations of its leases.
    Revocation(Tenant),
}

impl QueueShare {
    fn is_preferred(self) -> bool {
        !matches!(self, Self::General(tenant) if tenant != Tenant::ROOT)
    }

    fn is_root(self) -> bool {
        let (Self::General(tenant) | Self::Computation(tenant) | Self::Revocation(tenant)) = self;
        tenant == Tenant::ROOT
    }
}

/// The permits of a lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LanePermits {
    /// How many requests run at once.
    pub total: usize,
    /// How many of them can be from one source.
    pub per_source: usize,
    /// Whether more can run while other tenants hold the permits.
    pub has_reserve: bool,
}

impl LanePermits {
    /// Permits that one source can take all of while nobody else wants them.
    #[must_use]
    pub const fn shared(total: usize) -> Self {
        Self { total, per_source: total, has_reserve: true }
    }
}

/// The queue, with lanes that are named by `L`. Only lanes in use are stored.
pub struct FairQueue<L>(Arc<Mutex<LaneTable<L>>>);

struct LaneTable<L> {
    capacity: usize,
    used: UsedWeight,
    arrivals: u64,
    lanes: BTreeMap<L, LaneState>,
}

/// The weight of waiting requests and of seats.
#[derive(Default)]
struct UsedWeight {
    total: usize,
    preferred: usize,
    by_share: BTreeMap<QueueShare, usize>,
}

impl UsedWeight {
    fn of(&self, share: QueueShare) -> usize {
        self.by_share.get(&share).copied().unwrap_or(0)
    }

    fn is_within(&self, capacity: usize, share: QueueShare) -> bool {
        // Preferred shares fill their own part of the reserve first.
        let apart = if share.is_preferred() { 0 } else { self.preferred.min(capacity.div_ceil(4)) };
        fits(capacity, self.total - apart, self.of(share), share.is_preferred())
    }

    fn add(&mut self, share: QueueShare, weight: usize) {
        self.total += weight;
        self.preferred += weight * usize::from(share.is_preferred());
        *self.by_share.entry(share).or_default() += weight;
    }

    fn subtract(&mut self, share: QueueShare, weight: usize) {
        self.total -= weight;
        self.preferred -= weight * usize::from(share.is_preferred());
        match self.of(share) - weight {
            0 => self.by_share.remove(&share),
            left => self.by_share.insert(share, left),
        };
    }
}

#[derive(Default)]
struct LaneState {
    permits: LanePermits,
    running: usize,
    grants: u64,
    shares: BTreeMap<QueueShare, ShareLane>,
}

/// The requests of one share in a lane.
#[derive(Default)]
struct ShareLane {
    running: usize,
    /// The lane's number of grants when it arrived or was last served.
    turn: u64,
    /// The permits that each source holds, only in lanes with a limit per source.
    running_by_source: BTreeMap<Source, usize>,
    round: u64,
    shedding: Option<LoadShedding>,
    waiting: BTreeMap<LanePosition, LaneWaiter>,
    rounds_by_source: BTreeSet<(Source, u64)>,
}

struct LaneWaiter {
    source: Source,
    weight: usize,
    granted: oneshot::Sender<()>,
}

impl LaneState {
    fn share(&mut self, share: QueueShare) -> &mut ShareLane {
        self.shares
            .entry(share)
            .or_insert_with(|| ShareLane { turn: self.grants, ..ShareLane::default() })
    }

    fn has_permit(&self, share: QueueShare, own: &ShareLane) -> bool {
        self.running < self.permits.total
            || (self.permits.has_reserve
                && fits(self.permits.total, self.running + 1, own.running + 1, share.is_root()))
    }

    fn start(&mut self, share: QueueShare, source: Source) {
        self.running += 1;
        self.grants += 1;
        let (turn, permits) = (self.grants, self.permits);
        let own = self.share(share);
        (own.running, own.turn) = (own.running + 1, turn);
        if let Some(shedding) = &mut own.shedding {
            shedding.note_served();
        }
        if permits.per_source < permits.total {
            *own.running_by_source.entry(source).or_default() += 1;
        }
    }

    /// Passes a permit on.
    fn finish(&mut self, share: QueueShare, source: Source, used: &mut UsedWeight) {
        self.running -= 1;
        let own = self.share(share);
        own.running -= 1;
        if let Some(count @ 2..) = own.running_by_source.remove(&source) {
            own.running_by_source.insert(source, count - 1);
        }
        self.serve(used);
    }

    fn next(&self) -> Option<(QueueShare, LanePosition)> {
        let able = self.shares.iter().filter(|(share, own)| self.has_permit(**share, own));
        let firsts = able.filter_map(|(share, own)| {
            let (position, _) =
                own.waiting.iter().find(|(_, next)| own.may_run(next.source, self.permits))?;
            // Of two with one turn, the one that got it by being served has waited less.
            Some(((own.running, own.turn, own.round), *share, *position))
        });
        firsts.min().map(|(_, share, position)| (share, position))
    }

    /// Grants the free permits.
    fn serve(&mut self, used: &mut UsedWeight) {
        while let Some((share, position)) = self.next() {
            let own = self.share(share);
            let next = own.remove(position).expect("it was just found");
            own.round = own.round.max(position.0);
            self.start(share, next.source);
            next.granted.send(()).expect("a ticket leaves its lane before it is dropped");
            used.subtract(share, next.weight);
        }
    }
}

impl ShareLane {
    fn may_run(&self, source: Source, permits: LanePermits) -> bool {
        self.running_by_source.get(&source).is_none_or(|own| *own < permits.per_source)
    }

    /// The round of a source's last waiting request.
    fn last_round(&self, source: Source) -> Option<u64> {
        let mut own = self.rounds_by_source.range((source, 0)..=(source, u64::MAX));
        own.next_back().map(|own| own.1)
    }

    fn next_round(&self, source: Source) -> u64 {
        self.last_round(source).unwrap_or(0).max(self.round) + 1
    }

    fn sheds(&mut self, source: Source, burst: BurstAllowance) -> bool {
        let Some((&(last_round, _), _)) = self.waiting.last_key_value() else {
            self.shedding.take_if(|it| it.recent_refusals(Instant::now()).is_none());
            return false;
        };
        // A request that would overtake others is not of the busiest source.
        let is_last = last_round <= self.next_round(source);
        let (now, is_first) = (Instant::now(), self.last_round(source).is_none());
        let shedding = self.shedding.get_or_insert(LoadShedding::new(now));
        let is_shed = is_last && shedding.is_too_long(now, self.waiting.len(), is_first, burst);
        if is_shed {
            shedding.note_refusal(now);
        }
        is_shed
    }

    fn add(&mut self, waiter: LaneWaiter, arrival: u64) -> LanePosition {
        let (source, round) = (waiter.source, self.next_round(waiter.source));
        self.rounds_by_source.insert((source, round));
        self.waiting.insert((round, arrival), waiter);
        (round, arrival)
    }

    fn remove(&mut self, position: LanePosition) -> Option<LaneWaiter> {
        let waiter = self.waiting.remove(&position)?;
        self.rounds_by_source.remove(&(waiter.source, position.0));
        Some(waiter)
    }

    /// Refuses the last request, and returns its weight.
    fn remove_last(&mut self) -> usize {
        let last = self.waiting.last_key_value().map(|(position, _)| *position);
        last.and_then(|last| self.remove(last)).map_or(0, |last| last.weight)
    }
}

impl<L> LaneTable<L> {
    /// After a share has grown, refuses waiting requests of it or of larger ones. False if its seats alone are too many.
    fn make_room(&mut self, grown: QueueShare) -> bool {
        while self.used.total > self.capacity {
            let used = &self.used;
            let is_within = |share| used.is_within(self.capacity, share);
            let largest = self
                .lanes
                .values_mut()
                .flat_map(|lane| &mut lane.shares)
                .filter(|(share, own)| {
                    !own.waiting.is_empty()
                        && used.of(**share) >= used.of(grown)
                        && !is_within(**share)
                })
                .max_by_key(|(share, own)| (used.of(**share), own.waiting.len()));
            let Some((share, own)) = largest else {
                return is_within(grown);
            };
            self.used.subtract(*share, own.remove_last());
        }
        true
    }
}

impl<L: Ord + Copy> FairQueue<L> {
    /// A queue for requests of this total weight.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self(Arc::new(Mutex::new(LaneTable {
            capacity,
            used: UsedWeight::default(),
            arrivals: 0,
            lanes: BTreeMap::new(),
        })))
    }

    /// Changes the capacity, from the next request on.
    pub fn set_capacity(&self, capacity: usize) {
        self.0.lock().capacity = capacity;
    }

    /// Whether to refuse a request without queueing it, because its share has overloaded the lane.
    pub fn sheds(&self, name: L, share: QueueShare, source: Source, burst: BurstAllowance) -> bool {
        let lanes = &mut self.0.lock().lanes;
        let own = lanes.get_mut(&name).and_then(|lane| lane.shares.get_mut(&share));
        own.is_some_and(|own| own.sheds(source, burst))
    }

    /// Asks for a permit. From now on, the lane has these `permits`.
    pub fn join(
        &self,
        name: L,
        permits: LanePermits,
        share: QueueShare,
        source: Source,
        weight: usize,
    ) -> LaneTicket<L> {
        let table = &mut *self.0.lock();
        let lane = table.lanes.entry(name).or_default();
        if std::mem::replace(&mut lane.permits, permits) != permits {
            lane.serve(&mut table.used);
        }
        let state = if lane.share(share).may_run(source, permits)
            && lane.has_permit(share, &lane.shares[&share])
        {
            lane.start(share, source);
            LaneTicketState::Running
        } else {
            let ((granted, grant), own) = (oneshot::channel(), lane.share(share));
            table.arrivals += 1;
            let position = own.add(LaneWaiter { source, weight, granted }, table.arrivals);
            table.used.add(share, weight);
            table.make_room(share);
            LaneTicketState::Waiting(position, grant)
        };
        LaneTicket { table: Arc::clone(&self.0), name, share, source, state }
    }

    /// Takes capacity for a request that can no longer be displaced. `None` if such requests have all that it could get.
    pub(crate) fn seat(&self, share: QueueShare, weight: usize) -> Option<QueueSeat<L>> {
        let mut table = self.0.lock();
        table.used.add(share, weight);
        if !table.make_room(share) {
            table.used.subtract(share, weight);
            return None;
        }
        Some(QueueSeat(Arc::clone(&self.0), share, weight))
    }
}

/// Capacity that is given back when this is dropped.
pub(crate) struct QueueSeat<L>(Arc<Mutex<LaneTable<L>>>, QueueShare, usize);

impl<L> Drop for QueueSeat<L> {
    fn drop(&mut self) {
        self.0.lock().used.subtract(self.1, self.2);
    }
}

/// A place in a lane, and then a permit, until it is dropped.
#[must_use]
pub struct LaneTicket<L: Ord> {
    table: Arc<Mutex<LaneTable<L>>>,
    name: L,
    share: QueueShare,
    source: Source,
    state: LaneTicketState,
}

enum LaneTicketState {
    Waiting(LanePosition, oneshot::Receiver<()>),
    Running,
    Refused,
}

impl<L: Ord> LaneTicket<L> {
    pub(crate) fn holds(&self, lane: &L) -> bool {
        self.name == *lane && matches!(self.state, LaneTicketState::Running)
    }

    /// Waits for the permit. False if the queue is full.
    pub async fn is_granted(&mut self) -> bool {
        if let LaneTicketState::Waiting(_, grant) = &mut self.state {
            self.state = match grant.await {
                Ok(()) => LaneTicketState::Running,
                Err(_) => LaneTicketState::Refused,
            };
        }
        matches!(self.state, LaneTicketState::Running)
    }

    /// Gives up because the queue is full or too slow. If that goes on, [`FairQueue::sheds`] refuses the share's excess.
    pub fn give_up(self) {
        if let Some(lane) = self.table.lock().lanes.get_mut(&self.name)
            && let Some(own) = lane.shares.get_mut(&self.share)
        {
            let now = Instant::now();
            own.shedding.get_or_insert(LoadShedding::new(now)).note_refusal(now);
        }
    }
}

impl<L: Ord> Drop for LaneTicket<L> {
    fn drop(&mut self) {
        let table = &mut *self.table.lock();
        let Some(lane) = table.lanes.get_mut(&self.name) else {
            return;
        };
        let (share, used) = (self.share, &mut table.used);
        match &mut self.state {
            LaneTicketState::Running => lane.finish(share, self.source, used),
            LaneTicketState::Waiting(position, grant) => {
                if grant.try_recv().is_ok() {
                    lane.finish(share, self.source, used);
                } else if let Some(waiter) = lane.share(share).remove(*position) {
                    used.subtract(share, waiter.weight);
                }
            }
            LaneTicketState::Refused => {}
        }
        if lane.shares.get(&share).is_some_and(|own| own.running == 0 && own.waiting.is_empty()) {
            lane.shares.remove(&share);
        }
        if lane.shares.is_empty() {
            table.lanes.remove(&self.name);
        }
    }
}

#[cfg(test)]
mod tests;
