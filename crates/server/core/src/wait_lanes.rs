//! Where requests wait for slow work and for contended keys.
//!
//! A request that comes here gives up its slot in the listener, so that it delays no quick request. It counts toward
//! [`WaitLimits::requests`] instead, until it is answered.

use crate::Core;
use crate::fair_queue::{LanePermits, LaneTicket, QueueShare};
use crate::transactions::Attempts;
use holdfast_contract::{Client, Purpose, Refusal, network};
use holdfast_machine::Priority;
use holdfast_types::{MountId, NamespaceId};
use std::num::NonZero;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Interval at which a waiting request checks whether it should go on waiting.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Limits of a node's slow work, and of waiting for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitLimits {
    /// Maximum number of requests that need slow work or a contended key.
    pub requests: usize,
    /// Maximum time that a request waits for them.
    pub time: Duration,
    /// Maximum number of concurrent slow computations, such as password hashes.
    pub computations: usize,
    /// Maximum number of concurrent calls from a mount to an external system that change nothing
    /// there. One client can have half of them.
    pub external_calls: usize,
    /// Maximum number of concurrent calls from a mount that change an external system.
    pub external_changes: usize,
}

impl Default for WaitLimits {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self {
            requests: 2560,
            time: Duration::from_secs(30),
            // The other half of the cores remains for other requests.
            computations: (cores / 2).max(1),
            external_calls: 128,
            external_changes: 32,
        }
    }
}

/// What a request waits for. Namespaces have built-in mounts with the same ids, such as that of `sys/`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitLane {
    Computation,
    ExternalCall(NamespaceId, MountId, u64),
    ExternalChange(NamespaceId, MountId, u64),
    /// See [`holdfast_contract::Lookup::sole_use`].
    Sole(NamespaceId, MountId, u64),
    /// It has no permits, and only bounds the requests in the queues of keys.
    Key,
}

impl WaitLane {
    pub(crate) fn share(self, attempts: &Attempts) -> QueueShare {
        match self {
            Self::Computation | Self::Sole(..) => QueueShare::Computation(attempts.tenant),
            _ if attempts.lookups.purpose != Purpose::Other => {
                QueueShare::Revocation(attempts.tenant)
            }
            _ => QueueShare::General(attempts.tenant),
        }
    }

    const fn permits(self, limits: &WaitLimits) -> LanePermits {
        match self {
            Self::Computation => LanePermits::shared(limits.computations),
            // They need no token, and a client can choose a slow system, as in ACME.
            Self::ExternalCall(..) => LanePermits {
                total: limits.external_calls,
                per_source: limits.external_calls.div_ceil(2),
                has_reserve: false,
            },
            Self::ExternalChange(..) => {
                LanePermits { has_reserve: false, ..LanePermits::shared(limits.external_changes) }
            }
            Self::Sole(..) => LanePermits { has_reserve: false, ..LanePermits::shared(1) },
            Self::Key => LanePermits::shared(0),
        }
    }
}

/// Why a request stops waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum GaveUp {
    #[error("this node is busy: its queue is full (`limits.waiting_requests`); try again")]
    QueueFull,
    #[error("too many conflicts with concurrent writes within `limits.wait_time`; try again")]
    TooLong,
    #[error("too many conflicts with concurrent writes; try again with a new Idempotency-Key")]
    KeyTooOld,
    #[error("the client has left")]
    ClientLeft,
    #[error("no quorum responded in time")]
    NoQuorum,
}

impl From<GaveUp> for Refusal {
    fn from(why: GaveUp) -> Self {
        Self::Unavailable(why.to_string())
    }
}

impl Core {
    /// Takes a place in a lane, in exchange for the client's slot.
    pub(crate) fn join_lane(
        &self,
        lane: WaitLane,
        share: QueueShare,
        client: &Client,
    ) -> LaneTicket<WaitLane> {
        client.slot.release();
        let (permits, source) = (lane.permits(&self.wait_limits), client.ip().map(network));
        self.waiting.join(lane, permits, share, source, client.slot.weight())
    }

    /// Lets a request whose turn has come count until it is answered. Otherwise stalled commits would collect requests
    /// without limit.
    pub(crate) fn take_seat(&self, share: QueueShare, client: &Client) -> Result<(), GaveUp> {
        let seat = self.waiting.seat(share, client.slot.weight());
        client.slot.hold(seat.ok_or_else(|| self.queue_full())?);
        Ok(())
    }

    pub(crate) fn queue_full(&self) -> GaveUp {
        self.metrics.load.turn_away();
        GaveUp::QueueFull
    }

    /// When a request must stop waiting. The time begins with the first call.
    pub(crate) fn wait_until(&self, attempts: &mut Attempts) -> Instant {
        *attempts.wait_until.get_or_insert_with(|| Instant::now() + self.wait_limits.time)
    }

    /// Waits for `turn`, as long as the request may wait and `check` passes.
    pub(crate) async fn wait<T>(
        &self,
        attempts: &mut Attempts,
        client: &Client,
        turn: impl Future<Output = Result<T, GaveUp>>,
        mut check: impl FnMut(&mut Attempts) -> Result<(), GaveUp>,
    ) -> Result<T, GaveUp> {
        let _counted = self.metrics.load.waiting();
        let until = self.wait_until(attempts);
        let may_leave = !attempts.has_effect && attempts.priority != Priority::Revocation;
        let mut turn = pin!(turn);
        loop {
            let done = timeout(CHECK_INTERVAL, turn.as_mut()).await;
            check(attempts)?;
            if may_leave && client.has_left() {
                return Err(GaveUp::ClientLeft);
            }
            if Instant::now() >= until {
                self.metrics.load.turn_away();
                return Err(GaveUp::TooLong);
            }
            if let Ok(done) = done {
                return done;
            }
        }
    }
}
