//! Fairness, capacity and load shedding.

use super::*;
use futures::FutureExt as _;
use std::time::Duration;

const ONE: LanePermits = LanePermits::shared(1);
const ROOT: QueueShare = QueueShare::General(Tenant::ROOT);

fn join(queue: &FairQueue<char>, lane: char, permits: LanePermits, source: u8) -> LaneTicket<char> {
    queue.join(lane, permits, ROOT, Some([10, 0, 0, source].into()), 1)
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
    assert!(table.used.by_share.is_empty() && table.lanes.is_empty());
}

/// A lane that serves 100 requests a second, and queues ten seconds of them.
struct SteadyLane(FairQueue<char>, Vec<LaneTicket<char>>, BurstAllowance);

impl SteadyLane {
    fn new() -> Self {
        Self(
            FairQueue::new(1000),
            Vec::new(),
            BurstAllowance { length: 200, delay: Duration::from_secs(11) },
        )
    }

    /// Returns how many of these requests are refused.
    fn offer(&mut self, source: u8, count: usize) -> usize {
        let before = self.1.len();
        for _ in 0..count {
            if !self.0.sheds('a', ROOT, Some([10, 0, 0, source].into()), self.2) {
                let mut ticket = join(&self.0, 'a', ONE, source);
                match tokio::task::unconstrained(ticket.is_granted()).now_or_never() {
                    Some(false) => ticket.give_up(),
                    _ => self.1.push(ticket),
                }
            }
        }
        count - (self.1.len() - before)
    }

    async fn run(&mut self, seconds: usize, load: usize) -> usize {
        let mut refused = 0;
        for _ in 0..seconds * 100 {
            tokio::time::advance(Duration::from_millis(10)).await;
            drop(self.1.remove(0));
            refused += self.offer(1, load);
        }
        refused
    }
}

#[tokio::test(start_paused = true)]
async fn lasting_overload_bounds_the_delay_until_it_ends() {
    let mut lane = SteadyLane::new();
    lane.offer(1, 1);
    lane.run(20, 3).await;
    assert_eq!(lane.1.len(), 1 + 25);
    assert_eq!(lane.run(1, 3).await, 200);
    assert!(!lane.0.sheds(
        'a',
        QueueShare::General(Tenant::at("other")),
        Some([10, 0, 0, 1].into()),
        lane.2
    ));
    assert_eq!(lane.offer(2, 10), 0);
    lane.1.truncate(2);
    assert_eq!(lane.run(1, 1).await, 0);
    assert_eq!(lane.offer(1, 900), 0);
}

#[tokio::test(start_paused = true)]
async fn crowd_that_waits_for_its_responses_is_not_shed_after_one_overflow() {
    let mut lane = SteadyLane::new();
    assert_eq!(lane.offer(1, 1010), 9);
    assert_eq!(lane.run(20, 1).await, 0);
}

#[tokio::test(start_paused = true)]
async fn overload_from_many_addresses_queues_one_second() {
    let mut lane = SteadyLane::new();
    lane.offer(1, 1);
    lane.run(20, 3).await;
    lane.1.truncate(1);
    assert_eq!((0..250).map(|source| lane.offer(source, 1)).sum::<usize>(), 150);
}

#[test]
fn source_at_its_limit_leaves_permits_to_others() {
    let queue = FairQueue::new(10);
    let permits = LanePermits { total: 2, per_source: 1, has_reserve: false };
    let mut tickets = Vec::from([1, 1, 2, 3].map(|from| join(&queue, 'a', permits, from)));
    assert_eq!(states(&mut tickets), "gwgw");
    drop(tickets.remove(2));
    assert_eq!(states(&mut tickets), "gwg");
}

#[test]
fn added_permits_go_to_those_that_wait() {
    let queue = FairQueue::new(10);
    let mut tickets = [1, 1, 1, 3].map(|total| join(&queue, 'a', LanePermits::shared(total), 1));
    assert_eq!(states(&mut tickets), "gggw");
}

#[test]
fn tenants_behind_one_address_take_turns_and_share_a_reserve() {
    let queue = FairQueue::new(4);
    let arrive = |path| queue.join('a', ONE, QueueShare::General(Tenant::at(path)), None, 1);
    let mut tickets = Vec::from(["a", "a/1", "a/2", "a/3", "a/4", "b", "c", ""].map(arrive));
    assert_eq!(states(&mut tickets), "gwwwrgwg");
    tickets.pop();
    drop(tickets.remove(5));
    assert_eq!(states(&mut tickets), "gwwwrg");
}

#[test]
fn hung_tenants_leave_seats_to_others() {
    let (queue, mut seats) = (FairQueue::<char>::new(256), Vec::new());
    let mut hang = |share| {
        let before = seats.len();
        seats.extend(std::iter::from_fn(|| queue.seat(share, 1)));
        seats.len() - before
    };
    let taken: Vec<_> =
        (0..100).map(|name| hang(QueueShare::General(Tenant::at(&name.to_string())))).collect();
    assert_eq!(taken[..3], [256, 32, 16]);
    let first = Tenant::at("0");
    assert_eq!(
        [ROOT, QueueShare::Computation(first), QueueShare::Revocation(first)].map(hang),
        [32, 16, 8]
    );
}

#[test]
fn all_shares_of_one_tenant_leave_seats_to_another() {
    let (queue, noisy) = (FairQueue::<char>::new(256), Tenant::at("a"));
    let shares = [QueueShare::General, QueueShare::Revocation, QueueShare::Computation];
    let _seats =
        shares.map(|share| std::iter::from_fn(|| queue.seat(share(noisy), 1)).collect::<Vec<_>>());
    assert!(queue.seat(QueueShare::General(Tenant::at("b")), 16).is_some());
}

#[test]
fn seats_count_toward_the_capacity() {
    let queue = FairQueue::<char>::new(4);
    let seat = queue.seat(ROOT, 4).unwrap();
    assert!(queue.seat(ROOT, 1).is_none());
    drop(seat);
    assert!(queue.seat(ROOT, 1).is_some());
}

#[tokio::test(start_paused = true)]
async fn request_that_would_time_out_is_refused_at_once_beyond_the_promised_length() {
    for (seconds, admitted) in [(5, 500), (1, 200)] {
        let mut lane = SteadyLane::new();
        lane.2.delay = Duration::from_secs(seconds);
        lane.offer(1, 10);
        assert_eq!(lane.run(2, 1).await, 0);
        lane.offer(1, 900);
        assert_eq!(lane.1.len(), 1 + admitted);
    }
}
