//! A bounded queue for permits that is fair between sources.
//!
//! Each lane has its own permits, and serves its sources in rounds: one request of each per round. All lanes share one
//! capacity. When it is exceeded, the last request of the longest lane is refused, which is the newest one of the source
//! that has queued most. So a flood displaces only itself.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::oneshot;

/// A client's network; `None` for the node's own work.
type Source = Option<IpAddr>;
/// A place in a lane: the round, and the number of the arrival.
type LanePosition = (u64, u64);

/// The permits of a lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LanePermits {
    /// How many requests run at once.
    pub total: usize,
    /// How many of them can be from one source.
    pub per_source: usize,
}

impl LanePermits {
    /// Permits that one source can take all of while nobody else wants them.
    #[must_use]
    pub const fn shared(total: usize) -> Self {
        Self {
            total,
            per_source: total,
        }
    }
}

/// The queue, with lanes that are named by `L`. Only lanes in use are stored.
pub struct FairQueue<L>(Arc<Mutex<LaneTable<L>>>);

struct LaneTable<L> {
    capacity: usize,
    /// The weight of waiting requests and of seats.
    used: usize,
    arrivals: u64,
    lanes: BTreeMap<L, LaneState>,
}

#[derive(Default)]
struct LaneState {
    permits: LanePermits,
    running: usize,
    /// Only in lanes with a limit per source.
    running_by_source: BTreeMap<Source, usize>,
    round: u64,
    /// Set from a timeout until nobody waits; see [`LaneTicket::time_out`].
    length_max: Option<usize>,
    waiting: BTreeMap<LanePosition, LaneWaiter>,
    rounds_by_source: BTreeSet<(Source, u64)>,
}

struct LaneWaiter {
    source: Source,
    weight: usize,
    granted: oneshot::Sender<()>,
}

impl LaneState {
    fn may_run(&self, source: Source) -> bool {
        let own = self.running_by_source.get(&source);
        self.running < self.permits.total && own.is_none_or(|own| *own < self.permits.per_source)
    }

    fn start(&mut self, source: Source) {
        self.running += 1;
        if self.permits.per_source < self.permits.total {
            *self.running_by_source.entry(source).or_default() += 1;
        }
    }

    /// Passes a permit on; see [`Self::serve`].
    fn finish(&mut self, source: Source) -> usize {
        self.running -= 1;
        if let Some(own @ 2..) = self.running_by_source.remove(&source) {
            self.running_by_source.insert(source, own - 1);
        }
        self.serve()
    }

    /// Grants the free permits. Returns the weight of the requests that get them.
    fn serve(&mut self) -> usize {
        let mut weight = 0;
        while self.running < self.permits.total
            && let Some((&position, _)) = self
                .waiting
                .iter()
                .find(|(_, next)| self.may_run(next.source))
            && let Some(next) = self.remove(position)
        {
            self.round = self.round.max(position.0);
            self.start(next.source);
            next.granted
                .send(())
                .expect("a ticket leaves its lane before it is dropped");
            weight += next.weight;
        }
        weight
    }

    fn add(&mut self, waiter: LaneWaiter, arrival: u64) -> LanePosition {
        let source = waiter.source;
        let mut own = self
            .rounds_by_source
            .range((source, 0)..=(source, u64::MAX));
        let round = own.next_back().map_or(0, |own| own.1).max(self.round) + 1;
        self.rounds_by_source.insert((source, round));
        self.waiting.insert((round, arrival), waiter);
        (round, arrival)
    }

    fn remove(&mut self, position: LanePosition) -> Option<LaneWaiter> {
        let waiter = self.waiting.remove(&position)?;
        self.rounds_by_source.remove(&(waiter.source, position.0));
        self.length_max.take_if(|_| self.waiting.is_empty());
        Some(waiter)
    }

    fn remove_last(&mut self) -> Option<LaneWaiter> {
        self.remove(*self.waiting.last_key_value()?.0)
    }
}

impl<L> LaneTable<L> {
    /// Refuses waiting requests until there is room for this weight. False if seats leave none.
    fn make_room(&mut self, weight: usize) -> bool {
        while self.used + weight > self.capacity {
            let longest = self
                .lanes
                .values_mut()
                .max_by_key(|lane| lane.waiting.len());
            let Some(last) = longest.and_then(LaneState::remove_last) else {
                return false;
            };
            self.used -= last.weight;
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
            used: 0,
            arrivals: 0,
            lanes: BTreeMap::new(),
        })))
    }

    /// Changes the capacity, from the next request on.
    pub fn set_capacity(&self, capacity: usize) {
        self.0.lock().capacity = capacity;
    }

    /// Asks for a permit. From now on, the lane has these `permits`.
    pub fn join(
        &self,
        name: L,
        permits: LanePermits,
        source: Source,
        weight: usize,
    ) -> LaneTicket<L> {
        let table = &mut *self.0.lock();
        let lane = table.lanes.entry(name).or_default();
        if std::mem::replace(&mut lane.permits, permits) != permits {
            table.used -= lane.serve();
        }
        let state = if lane.may_run(source) {
            lane.start(source);
            LaneTicketState::Running
        } else {
            let (granted, grant) = oneshot::channel();
            table.arrivals += 1;
            let position = lane.add(
                LaneWaiter {
                    source,
                    weight,
                    granted,
                },
                table.arrivals,
            );
            table.used += weight;
            if lane.length_max.is_some_and(|max| lane.waiting.len() > max) {
                table.used -= lane.remove_last().map_or(0, |last| last.weight);
            }
            table.make_room(0);
            LaneTicketState::Waiting(position, grant)
        };
        LaneTicket {
            table: Arc::clone(&self.0),
            name,
            source,
            state,
        }
    }

    /// Takes capacity for a request that can no longer be displaced. `None` if such requests have all of it.
    pub(crate) fn seat(&self, weight: usize) -> Option<QueueSeat<L>> {
        let mut table = self.0.lock();
        table.make_room(weight).then(|| {
            table.used += weight;
            QueueSeat(Arc::clone(&self.0), weight)
        })
    }
}

/// Capacity that is given back when this is dropped.
pub(crate) struct QueueSeat<L>(Arc<Mutex<LaneTable<L>>>, usize);

impl<L> Drop for QueueSeat<L> {
    fn drop(&mut self) {
        self.0.lock().used -= self.1;
    }
}

/// A place in a lane, and then a permit, until it is dropped.
#[must_use]
pub struct LaneTicket<L: Ord> {
    table: Arc<Mutex<LaneTable<L>>>,
    name: L,
    source: Source,
    state: LaneTicketState,
}

enum LaneTicketState {
    Waiting(LanePosition, oneshot::Receiver<()>),
    Running,
    Refused,
}

impl<L: Ord> LaneTicket<L> {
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

    /// Gives up after waiting too long. The lane is thus longer than it can serve in time. Until it is empty, it holds a
    /// quarter as many requests, so that the others are refused at once instead of after the same wait.
    pub fn time_out(self) {
        if let Some(lane) = self.table.lock().lanes.get_mut(&self.name)
            && !lane.waiting.is_empty()
        {
            lane.length_max
                .get_or_insert((lane.waiting.len() / 4).max(lane.permits.total));
        }
    }
}

impl<L: Ord> Drop for LaneTicket<L> {
    fn drop(&mut self) {
        let table = &mut *self.table.lock();
        let Some(lane) = table.lanes.get_mut(&self.name) else {
            return;
        };
        let freed = match &mut self.state {
            LaneTicketState::Running => lane.finish(self.source),
            LaneTicketState::Waiting(position, grant) => match grant.try_recv() {
                Ok(()) => lane.finish(self.source),
                Err(_) => lane.remove(*position).map_or(0, |waiter| waiter.weight),
            },
            LaneTicketState::Refused => 0,
        };
        table.used -= freed;
        if lane.running == 0 && lane.waiting.is_empty() {
            table.lanes.remove(&self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    const ONE: LanePermits = LanePermits::shared(1);

    fn join(
        queue: &FairQueue<char>,
        lane: char,
        permits: LanePermits,
        source: u8,
    ) -> LaneTicket<char> {
        queue.join(lane, permits, Some([10, 0, 0, source].into()), 1)
    }

    /// A letter for each: granted, waiting or refused.
    fn states(tickets: &mut [LaneTicket<char>]) -> String {
        let state = |ticket: &mut LaneTicket<_>| match ticket.is_granted().now_or_never() {
            Some(true) => 'g',
            None => 'w',
            Some(false) => 'r',
        };
        tickets.iter_mut().map(state).collect()
    }

    #[test]
    fn sources_take_turns() {
        let queue = FairQueue::new(10);
        let mut tickets = Vec::from([1, 1, 1, 1, 2, 2].map(|from| join(&queue, 'a', ONE, from)));
        for expected in ["gwwwww", "gwwww", "wwgw", "gww", "wg", "g"] {
            assert_eq!(states(&mut tickets), expected);
            drop(tickets.remove(expected.find('g').unwrap()));
        }
    }

    #[test]
    fn full_queue_refuses_the_flood_and_not_other_sources_or_lanes() {
        let queue = FairQueue::new(4);
        let mut flood = [1; 6].map(|from| join(&queue, 'a', ONE, from));
        assert_eq!(states(&mut flood), "gwwwwr");
        let others = [('a', 2), ('b', 1), ('b', 1)];
        let mut others = others.map(|(lane, from)| join(&queue, lane, ONE, from));
        assert_eq!(states(&mut others), "wgw");
        assert_eq!(states(&mut flood), "gwwrrr");
        // Some are dropped before they notice their permits.
        drop((flood, others));
        let table = queue.0.lock();
        assert!(table.used == 0 && table.lanes.is_empty());
    }

    #[test]
    fn timeout_shortens_a_lane_until_it_is_empty() {
        let queue = FairQueue::new(100);
        let arrive = |from| join(&queue, 'a', ONE, from);
        let mut tickets = Vec::from([1; 9].map(arrive));
        tickets.remove(1).time_out();
        tickets.truncate(2);
        tickets.extend([1, 1].map(arrive));
        assert_eq!(states(&mut tickets), "gwwr");
        tickets.push(arrive(2));
        assert_eq!(states(&mut tickets), "gwrrw");
        tickets.truncate(1);
        tickets.extend([1; 4].map(arrive));
        assert_eq!(states(&mut tickets), "gwwww");
        assert_eq!(queue.0.lock().used, 4);
    }

    #[test]
    fn source_at_its_limit_leaves_permits_to_others() {
        let queue = FairQueue::new(10);
        let permits = LanePermits {
            total: 2,
            per_source: 1,
        };
        let mut tickets = Vec::from([1, 1, 2, 3].map(|from| join(&queue, 'a', permits, from)));
        assert_eq!(states(&mut tickets), "gwgw");
        drop(tickets.remove(2));
        assert_eq!(states(&mut tickets), "gwg");
    }

    #[test]
    fn added_permits_go_to_those_that_wait() {
        let queue = FairQueue::new(10);
        let mut tickets =
            [1, 1, 1, 3].map(|total| join(&queue, 'a', LanePermits::shared(total), 1));
        assert_eq!(states(&mut tickets), "gggw");
    }

    #[test]
    fn seats_count_toward_the_capacity() {
        let queue = FairQueue::<char>::new(4);
        let seat = queue.seat(4).unwrap();
        assert!(queue.seat(1).is_none());
        drop(seat);
        assert!(queue.seat(1).is_some());
    }
}
