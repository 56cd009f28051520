//! Lets transactions that contend for keys take turns.
//!
//! 1. The loser of a conflict queues for the keys that have changed, and holds them through its next evaluation and
//!    commit. A transaction that would write a held key queues before it proposes anything.
//! 2. If it loses although it held its keys, the winner is on another node. It then asks the leader for a reservation,
//!    which the next requests in the queue inherit for a short time.
//!
//! Invariant: a request holds no key during a lookup, and no reservation while it waits.

use crate::Core;
use crate::transactions::{Attempts, DEADLINE};
use crate::wait_lanes::{GaveUp, WaitLane};
use futures::FutureExt as _;
use futures::future::{Either, ready};
use holdfast_barrier::{CommitError, Committed, Contended, Freshness, Txn};
use holdfast_contract::{Client, Refusal};
use holdfast_machine::{KeyHash, KeyTicket, Priority, TICKET_KEYS_MAX};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time that must be left of the timeout of a commit to evaluate a request again. A commit
/// that runs out of time has an unknown outcome, but a refusal can be retried.
const RETRY_TIME_MIN: Duration = Duration::from_secs(1);

/// What a request knows once it has met contention.
pub(crate) struct Contention {
    ticket: KeyTicket,
    /// All keys that it has contended for. With only the latest, it could lose on two keys alternately.
    keys: BTreeSet<KeyHash>,
    holds_keys: bool,
    /// How often it has conflicted although it held its keys.
    lost_turns: u32,
}

impl Attempts {
    /// Lets other requests have the keys. The request keeps its place in the order.
    pub(crate) fn release_keys(&mut self) {
        if let Some(contention) = &mut self.contention {
            contention.ticket.pass_on();
            contention.holds_keys = false;
        }
    }
}

impl Core {
    /// Commits a transaction, unless it is another's turn.
    pub(crate) fn commit_in_turn<'a>(
        &'a self,
        txn: Txn,
        attempts: &'a Attempts,
    ) -> impl Future<Output = Result<Result<Committed, Contended>, CommitError>> {
        let ticket = attempts.contention.as_ref().map(|own| &own.ticket);
        let needed = txn.written_keys().map(|(key, is_blind)| KeyHash::of_write(key, is_blind));
        if txn
            .has_writes()
            .then_some(needed)
            .is_some_and(|keys| self.key_queues.is_held(keys, ticket))
        {
            let keys = txn.written_keys().map(|(key, _)| KeyHash::of(key));
            return Either::Left(ready(Ok(Err(Contended::Held(keys.collect())))));
        }
        // A key that it only reads or overwrites is free as soon as its proposal is ahead of the next one. Otherwise one
        // change of a policy would make all requests in flight commit one after another. But proposals can overtake each other,
        // so a request that keeps losing keeps all its keys.
        let frees_early = attempts.contention.as_ref().is_some_and(|own| own.lost_turns < 2);
        let held = ticket.filter(|_| frees_early).map(|ticket| {
            let replaced = txn.written_keys().filter(|(_, is_blind)| !is_blind);
            (ticket, replaced.flat_map(|(key, _)| KeyHash::exclusive(key)).collect())
        });
        let free_read_keys = futures::future::lazy(move |_| {
            if let Some((ticket, written)) = held {
                ticket.keep_only(&written);
            }
        });
        let commit = self.barrier.commit_in_turn(txn, attempts.left());
        Either::Right(futures::future::join(commit, free_read_keys).map(move |(done, ())| {
            if let (Ok(Ok(_)), Some(ticket)) = (&done, ticket) {
                ticket.pass_on();
            }
            done
        }))
    }

    /// Waits until a transaction that has met contention may be evaluated again.
    pub async fn wait_for_keys(
        &self,
        contended: Contended,
        attempts: &mut Attempts,
        client: &Client,
    ) -> Result<(), Refusal> {
        let mut own = attempts.contention.take().unwrap_or_else(|| {
            Box::new(Contention {
                ticket: self.key_queues.ticket(attempts.priority, None),
                keys: BTreeSet::new(),
                holds_keys: false,
                lost_turns: 0,
            })
        });
        let (keys, needs_reservation) = match contended {
            Contended::Held(keys) => (keys, false),
            Contended::Reserved(keys) => (keys, true),
            Contended::Changed(keys) => {
                self.metrics.conflict();
                attempts.deadline = Instant::now() + DEADLINE;
                // Its entry follows all that were acknowledged before the request.
                attempts.fresh = Freshness::Linearizable;
                own.lost_turns += u32::from(own.holds_keys);
                (keys, own.holds_keys)
            }
        };
        let all = keys.into_iter().chain(std::mem::take(&mut own.keys));
        own.keys = all.take(TICKET_KEYS_MAX).collect();
        own.ticket.queue_for(&own.keys);
        if attempts.fresh != Freshness::Linearizable {
            // Now, so that the queue does not wait for this round trip if the request is refused in its turn.
            self.begin(Freshness::Linearizable, attempts.left()).await?;
        }
        self.take_turn(&own, needs_reservation, attempts, client).await?;
        own.holds_keys = true;
        attempts.contention = Some(own);
        attempts.fresh = Freshness::Linearizable;
        attempts.has_read_index = true;
        Ok(())
    }

    async fn take_turn(
        &self,
        own: &Contention,
        needs_reservation: bool,
        attempts: &mut Attempts,
        client: &Client,
    ) -> Result<(), GaveUp> {
        let (priority, until) = (attempts.priority, self.wait_until(attempts));
        let share = WaitLane::Key.share(attempts);
        // A revocation is next anyway, and must not be displaced. It keeps its slot.
        let place =
            (priority == Priority::Normal).then(|| self.join_lane(WaitLane::Key, share, client));
        let turn = async {
            if let Some(mut place) = place {
                tokio::select! {
                    biased;
                    () = own.ticket.turn() => drop(place),
                    _ = place.is_granted() => return Err(self.queue_full()),
                }
                self.take_seat(share, client)?;
            }
            own.ticket.turn().await;
            if needs_reservation && !own.keys.is_empty() && !own.ticket.has_reservation() {
                let left = until.saturating_duration_since(Instant::now());
                match self.barrier.replica().reserve(&own.keys, priority, left).await {
                    Some(reservation) => own.ticket.set_reservation(reservation),
                    // The leader is changing, or of an older version.
                    None => self.back_off(2).await,
                }
            }
            Ok(())
        };
        let mut checked = (Instant::now(), self.applied_index());
        let check = |attempts: &mut Attempts| {
            let applied = self.applied_index();
            // Entries are committed, so there is a quorum and the queue moves.
            if applied > checked.1 {
                attempts.deadline = checked.0 + DEADLINE;
            }
            checked = (Instant::now(), applied);
            if attempts.left() <= RETRY_TIME_MIN {
                Err(GaveUp::NoQuorum)
            } else if applied > attempts.last_index {
                Err(GaveUp::KeyTooOld)
            } else {
                Ok(())
            }
        };
        self.wait(attempts, client, turn, check).await
    }

    /// The index that this node has applied; 0 if it is out of service.
    fn applied_index(&self) -> u64 {
        let view = self.barrier.replica().view();
        view.map_or(0, |view| view.position().index)
    }
}
