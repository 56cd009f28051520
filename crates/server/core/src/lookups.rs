//! Runs lookups when it is their turn.

use crate::Core;
use crate::fair_queue::LaneTicket;
use crate::transactions::{Attempts, DEADLINE};
use crate::wait_lanes::{GaveUp, WaitLane};
use futures::executor::block_on;
use holdfast_barrier::Freshness;
use holdfast_connectors::gate;
use holdfast_contract::{Answered, Client, LookupError, MountEntry, Refusal, Waiting, Work};
use holdfast_machine::Priority;
use holdfast_types::{MountId, NamespaceId};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Maximum number of calls to external systems and slow computations per request. One request can
/// sign the CRLs of all issuers of a mount.
const LOOKUPS_MAX: usize = 80;
/// Timeout of a request to another system.
const NETWORK_TIME: Duration = Duration::from_secs(30);
/// Number of lanes of a mount. Systems share them, so that a mount with many systems that hang
/// cannot fill the queue.
const LANES_PER_MOUNT: u64 = 8;
/// Time in the queue after which a request is evaluated again before it calls another system. Its
/// token may have been revoked meanwhile, or its user locked out.
const RECHECK_AFTER: Duration = Duration::from_millis(250);

impl Core {
    /// Runs the lookup that the last evaluation requested, without holding a transaction.
    pub async fn look_up(
        &self,
        attempts: &mut Attempts,
        namespace: NamespaceId,
        mount: Option<&MountEntry>,
        client: &Client,
    ) -> Result<(), Refusal> {
        attempts.release_keys();
        let mut waiting = attempts
            .lookups
            .take_waiting()
            .ok_or(Refusal::Internal("evaluation waits, but there is no lookup"))?;
        let mount = mount.ok_or(Refusal::Internal("lookup without a mount"))?;
        if attempts.lookups.count() >= LOOKUPS_MAX {
            return Err(Refusal::Internal("too many lookups"));
        }
        if waiting.begun.is_some() {
            run(waiting, attempts, true).await;
        } else if let Some(lane) =
            waiting.sole_use.map(|id| WaitLane::Sole(namespace, mount.id, id))
            && !attempts.sole.as_ref().is_some_and(|ticket| ticket.holds(&lane))
        {
            self.become_sole(lane, attempts, client).await?;
        } else {
            if waiting.work != Work::Cpu {
                let asker = attempts.lookups.asker.unwrap_or(namespace);
                waiting.run = self.with_plugins(asker, waiting.run);
                let asker = self.asker(asker, attempts.lookups.purpose);
                waiting.run = Box::pin(asker.scope(waiting.run));
            }
            let system = waiting.system % LANES_PER_MOUNT;
            let mount = attempts.lookups.plugin_mount.unwrap_or(mount.id);
            let lane = match waiting.work {
                Work::Cpu => WaitLane::Computation,
                Work::Network => WaitLane::ExternalCall(namespace, mount, system),
                Work::Change => WaitLane::ExternalChange(namespace, mount, system),
            };
            self.run_in_lane(lane, waiting, attempts, client).await;
        }
        attempts.deadline = Instant::now() + DEADLINE;
        Ok(())
    }

    /// Waits for the turn of a client's call of a plugin, which lasts until the ticket is dropped.
    pub async fn plugin_turn(
        &self,
        mount: MountId,
        client: &Client,
    ) -> Result<LaneTicket<WaitLane>, Refusal> {
        let mut attempts = Attempts::new(Freshness::Linearizable, Priority::Normal);
        // Not one of the lanes of lookups, so that calls leave room for the checks that precede them.
        let lane = WaitLane::ExternalCall(NamespaceId::ROOT, mount, LANES_PER_MOUNT);
        let ticket = self.join_lane(lane, lane.share(&attempts), client);
        Ok(self.wait_in_lane(lane, ticket, &mut attempts, client).await?)
    }

    /// Waits for the request that does the same work. The next evaluation shows whether it is still needed.
    async fn become_sole(
        &self,
        lane: WaitLane,
        attempts: &mut Attempts,
        client: &Client,
    ) -> Result<(), GaveUp> {
        attempts.sole = None;
        let ticket = self.join_lane(lane, lane.share(attempts), client);
        // Those who have waited once probably have nothing left to do, and must not hold up each other.
        let keeps = ticket.holds(&lane) || std::mem::replace(&mut attempts.has_awaited_sole, true);
        let ticket = self.wait_in_lane(lane, ticket, attempts, client).await?;
        attempts.sole = keeps.then(|| Box::new(ticket));
        attempts.has_read_index = true;
        Ok(())
    }

    async fn wait_in_lane(
        &self,
        lane: WaitLane,
        mut ticket: LaneTicket<WaitLane>,
        attempts: &mut Attempts,
        client: &Client,
    ) -> Result<LaneTicket<WaitLane>, GaveUp> {
        let share = lane.share(attempts);
        let turn = async {
            if !ticket.is_granted().await {
                return Err(self.queue_full());
            }
            self.take_seat(share, client).map(|()| ticket)
        };
        self.wait(attempts, client, turn, |_| Ok(())).await
    }

    async fn run_in_lane(
        &self,
        lane: WaitLane,
        mut waiting: Waiting,
        attempts: &mut Attempts,
        client: &Client,
    ) {
        let joined = Instant::now();
        let ticket = self.join_lane(lane, lane.share(attempts), client);
        let granted = self.wait_in_lane(lane, ticket, attempts, client).await;
        let Ok(ticket) = granted.inspect_err(|why| tracing::debug!(?why, "lookup refused")) else {
            // The handler sees the error, because it may have to record or undo something.
            attempts.lookups.answer(Answered::failed(waiting.question, LookupError::Busy));
            attempts.has_read_index = true;
            return;
        };
        waiting.begun = Some((Box::new(ticket), Instant::now() + NETWORK_TIME));
        if waiting.work == Work::Network && joined.elapsed() > RECHECK_AFTER {
            attempts.lookups.pause(waiting);
            attempts.has_read_index = true;
        } else {
            run(waiting, attempts, false).await;
        }
    }
}

/// Runs a lookup that has its permit, until it is answered or its next change must be confirmed; see
/// [`Lookups::pause`](holdfast_contract::Lookups::pause).
async fn run(mut waiting: Waiting, attempts: &mut Attempts, is_confirmed: bool) {
    let started = Instant::now();
    let (permit, due) = waiting.begun.take().expect("the lookup has a permit");
    attempts.has_effect |= waiting.work != Work::Cpu;
    if waiting.work == Work::Cpu {
        let computed = tokio::task::spawn_blocking(move || {
            let answered = block_on(waiting.run);
            drop(permit);
            answered
        });
        let lost = |_| Answered::failed(waiting.question, LookupError::Busy);
        attempts.lookups.answer(computed.await.unwrap_or_else(lost));
    } else {
        let done = if waiting.work == Work::Change && attempts.lookups.pauses {
            timeout_at(due, gate::until_change(&mut waiting.run, is_confirmed)).await
        } else {
            timeout_at(due, &mut waiting.run).await.map(Some)
        };
        match done {
            Ok(Some(answered)) => attempts.lookups.answer(answered),
            Ok(None) => {
                waiting.begun = Some((permit, due));
                attempts.lookups.pause(waiting);
                attempts.fresh = Freshness::Linearizable;
            }
            Err(_) => {
                let late = LookupError::failed("request to the other system timed out");
                attempts.lookups.answer(Answered::failed(waiting.question, late));
            }
        }
    }
    // The work itself is not waiting.
    attempts.wait_until = attempts.wait_until.map(|until| until + started.elapsed());
}
