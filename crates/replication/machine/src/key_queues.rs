//! Queues for contended keys. A node queues its requests in them, and the leader queues the nodes.
//!
//! They only spare conflicts: validation at apply decides alone whether a transaction takes effect.
//!
//! Invariants:
//! - a key has at most one holder;
//! - a ticket gets all its keys at once, and all queues have the same order, so tickets cannot deadlock.

use holdfast_types::limits::{TXN_ASSERTS_MAX, TXN_WRITES_MAX};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

/// Maximum number of keys of a ticket: those of the largest transaction.
pub const TICKET_KEYS_MAX: usize = 2 * (TXN_ASSERTS_MAX + TXN_WRITES_MAX);

/// Stands for a stored key in the queues. Keys with the same hash share a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHash(pub u64);

impl KeyHash {
    /// The hash of a stored key. It is the same on all nodes.
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        let mut first = [0; 8];
        first.copy_from_slice(&blake3::hash(key).as_bytes()[..8]);
        Self(u64::from_be_bytes(first))
    }

    /// What must be free for a write of a stored key. Blind writes have a second hash, which only a request that has
    /// conflicted on the key queues for. So they wait for that request, but never for each other.
    #[must_use]
    pub fn of_write(key: &[u8], is_blind: bool) -> Self {
        let hash = Self::of(key);
        if is_blind { Self(!hash.0) } else { hash }
    }

    /// What keeps all writes away from a stored key.
    #[must_use]
    pub fn exclusive(key: &[u8]) -> [Self; 2] {
        [false, true].map(|is_blind| Self::of_write(key, is_blind))
    }
}

/// Keys that the leader has reserved for this node. Dropping it passes them to the next node.
pub trait Reservation: Send + Sync {
    /// Whether this node has had its share of time, and should begin no further transaction under it.
    fn is_over(&self) -> bool;
}

/// Which tickets go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Goes before all others, so that the holder of a credential cannot delay its revocation.
    Revocation,
    /// In the order of arrival.
    Normal,
}

type TicketId = (Priority, u64);

/// The queues of all keys that have one. Clones share them.
#[derive(Clone, Default)]
pub struct KeyQueues(Arc<Mutex<QueueTable>>);

#[derive(Default)]
struct QueueTable {
    issued: u64,
    tickets: BTreeMap<TicketId, TicketState>,
    holders: BTreeMap<KeyHash, TicketId>,
    waiting: BTreeSet<(KeyHash, TicketId)>,
}

#[derive(Default)]
struct TicketState {
    node: Option<u64>,
    keys: BTreeSet<KeyHash>,
    is_waiting: bool,
    waker: Option<Waker>,
    reservation: Option<Arc<dyn Reservation>>,
}

impl KeyQueues {
    /// A ticket without keys. It keeps its place in the order for as long as it exists. The leader names the node that it
    /// is for.
    #[must_use]
    pub fn ticket(&self, priority: Priority, node: Option<u64>) -> KeyTicket {
        let mut table = self.0.lock();
        table.issued += 1;
        let id = (priority, table.issued);
        table.tickets.entry(id).or_default().node = node;
        let queues = self.clone();
        KeyTicket { queues, id }
    }

    /// Whether a ticket other than `own` holds one of these keys.
    pub fn is_held(&self, keys: impl Iterator<Item = KeyHash>, own: Option<&KeyTicket>) -> bool {
        self.has_holder(keys, |id, _| own.is_none_or(|own| own.id != id))
    }

    /// Whether the ticket of another node holds one of these keys.
    pub fn is_held_against(&self, keys: impl Iterator<Item = KeyHash>, node: u64) -> bool {
        self.has_holder(keys, |_, holder| holder.node != Some(node))
    }

    fn has_holder(
        &self,
        mut keys: impl Iterator<Item = KeyHash>,
        counts: impl Fn(TicketId, &TicketState) -> bool,
    ) -> bool {
        let table = self.0.lock();
        !table.holders.is_empty()
            && keys.any(|key| {
                table.holders.get(&key).is_some_and(|id| counts(*id, &table.tickets[id]))
            })
    }
}

impl QueueTable {
    fn ticket(&mut self, id: TicketId) -> &mut TicketState {
        self.tickets.get_mut(&id).expect("a ticket is listed until it is dropped")
    }

    /// Takes from a ticket the keys that it holds or waits for, except `kept`, and returns them.
    fn withdraw(&mut self, id: TicketId, kept: &BTreeSet<KeyHash>) -> BTreeSet<KeyHash> {
        let keys = &mut self.ticket(id).keys;
        let freed = &*keys - kept;
        keys.retain(|key| kept.contains(key));
        for key in &freed {
            if !self.waiting.remove(&(*key, id)) {
                assert_eq!(self.holders.remove(key), Some(id), "it held the key");
            }
        }
        freed
    }

    /// The ticket that may have a key next, if the key is free.
    fn next_for(&self, key: KeyHash) -> Option<TicketId> {
        let first = self.waiting.range((key, (Priority::Revocation, 0))..).next()?;
        (first.0 == key && !self.holders.contains_key(&key)).then_some(first.1)
    }

    /// Serves the queues of these keys. New holders share the reservation.
    fn serve(&mut self, keys: &BTreeSet<KeyHash>, reservation: Option<&Arc<dyn Reservation>>) {
        let next: BTreeSet<_> = keys.iter().filter_map(|key| self.next_for(*key)).collect();
        for id in next {
            let wanted = &self.tickets[&id].keys;
            if wanted.iter().any(|key| self.next_for(*key) != Some(id)) {
                continue;
            }
            for key in wanted {
                self.waiting.remove(&(*key, id));
                self.holders.insert(*key, id);
            }
            let ticket = self.ticket(id);
            ticket.is_waiting = false;
            ticket.reservation = reservation.filter(|shared| !shared.is_over()).cloned();
            if let Some(waker) = ticket.waker.take() {
                waker.wake();
            }
        }
    }
}

/// A place in the queues. Dropping it frees its keys.
pub struct KeyTicket {
    queues: KeyQueues,
    id: TicketId,
}

impl KeyTicket {
    /// Gives up its keys and its reservation, and waits for these keys instead.
    pub fn queue_for(&self, keys: &BTreeSet<KeyHash>) {
        let mut table = self.queues.0.lock();
        let freed = table.withdraw(self.id, &BTreeSet::new());
        table.waiting.extend(keys.iter().map(|key| (*key, self.id)));
        let ticket = table.ticket(self.id);
        ticket.keys.clone_from(keys);
        ticket.is_waiting = !keys.is_empty();
        ticket.reservation = None;
        table.serve(&(&freed | keys), None);
    }

    /// Completes when it holds its keys.
    pub async fn turn(&self) {
        poll_fn(|context| {
            let mut table = self.queues.0.lock();
            let ticket = table.ticket(self.id);
            if !ticket.is_waiting {
                return Poll::Ready(());
            }
            ticket.waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Frees all its keys but these.
    pub fn keep_only(&self, kept: &BTreeSet<KeyHash>) {
        let mut table = self.queues.0.lock();
        let freed = table.withdraw(self.id, kept);
        let reservation = table.ticket(self.id).reservation.clone();
        table.serve(&freed, reservation.as_ref());
    }

    /// Passes its keys and its reservation to the next tickets.
    pub fn pass_on(&self) {
        self.keep_only(&BTreeSet::new());
        self.queues.0.lock().ticket(self.id).reservation = None;
    }

    /// Whether it has a reservation, which it may have inherited from the holder before it.
    #[must_use]
    pub fn has_reservation(&self) -> bool {
        self.queues.0.lock().ticket(self.id).reservation.is_some()
    }

    /// Keeps a reservation, also for the next holders of its keys.
    pub fn set_reservation(&self, reservation: Arc<dyn Reservation>) {
        self.queues.0.lock().ticket(self.id).reservation = Some(reservation);
    }
}

impl Drop for KeyTicket {
    fn drop(&mut self) {
        self.keep_only(&BTreeSet::new());
        self.queues.0.lock().tickets.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn queued(queues: &KeyQueues, priority: Priority, keys: &[u64]) -> KeyTicket {
        let ticket = queues.ticket(priority, None);
        ticket.queue_for(&keys.iter().copied().map(KeyHash).collect());
        ticket
    }

    impl Reservation for bool {
        fn is_over(&self) -> bool {
            *self
        }
    }

    fn holds(ticket: &KeyTicket) -> bool {
        !ticket.queues.0.lock().ticket(ticket.id).is_waiting
    }

    #[test]
    fn revocation_follows_the_holder_and_others_keep_their_order() {
        let queues = KeyQueues::default();
        let [first, second, third] = [(); 3].map(|()| queued(&queues, Priority::Normal, &[1]));
        let revocation = queued(&queues, Priority::Revocation, &[1]);
        assert!(holds(&first) && !holds(&revocation));
        first.queue_for(&[KeyHash(1), KeyHash(2)].into());
        let mut expected = vec![third, second, first, revocation];
        while let Some(next) = expected.pop() {
            assert!(holds(&next) && !expected.iter().any(holds));
        }
    }

    #[test]
    fn next_holder_inherits_a_reservation_until_it_is_over() {
        for is_over in [false, true] {
            let queues = KeyQueues::default();
            let [first, second] = [(); 2].map(|()| queued(&queues, Priority::Normal, &[1]));
            first.set_reservation(Arc::new(is_over));
            drop(first);
            assert_eq!(second.has_reservation(), !is_over);
        }
    }

    proptest! {
        #[test]
        fn tickets_with_overlapping_keys_never_deadlock(
            wanted in prop::collection::vec((any::<[bool; 2]>(), prop::collection::vec(0..5_u64, 1..4)), 1..20),
        ) {
            let queues = KeyQueues::default();
            let mut tickets = Vec::new();
            for ([revokes, one_leaves], keys) in &wanted {
                let priority = if *revokes { Priority::Revocation } else { Priority::Normal };
                tickets.push(queued(&queues, priority, keys));
                if *one_leaves {
                    tickets.remove(tickets.len() / 2);
                }
            }
            while !tickets.is_empty() {
                tickets.remove(tickets.iter().position(holds).expect("one has its turn"));
            }
            let table = queues.0.lock();
            prop_assert!(table.tickets.is_empty() && table.holders.is_empty() && table.waiting.is_empty());
        }
    }
}
