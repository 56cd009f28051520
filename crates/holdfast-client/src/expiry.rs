//! When a credential stops working.

use crate::lock;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep};

/// How soon a task that waits notices that the machine was suspended.
const WAKE_INTERVAL: Duration = Duration::from_secs(2);

/// A reading of both clocks: the monotonic one stops while the machine is suspended, and the wall clock can be set back.
#[derive(Clone, Copy)]
pub(crate) struct Moment(Instant, SystemTime);

impl Moment {
    pub(crate) fn now() -> Self {
        Self(Instant::now(), SystemTime::now())
    }

    pub(crate) fn elapsed(self) -> Duration {
        self.0.elapsed().max(self.1.elapsed().unwrap_or_default())
    }

    pub(crate) async fn passed_by(self, time: Duration) {
        while self.elapsed() < time {
            sleep(time.saturating_sub(self.elapsed()).min(WAKE_INTERVAL)).await;
        }
    }
}

/// An end that renewals move. Clones share it. By default it never comes.
#[derive(Clone, Default)]
pub(crate) struct Expiry(Arc<Mutex<Option<(Moment, Duration)>>>);

impl Expiry {
    /// A TTL of zero has no end.
    pub(crate) fn set(&self, granted: Moment, ttl: Duration) {
        *lock(&self.0) = (!ttl.is_zero()).then_some((granted, ttl));
    }

    pub(crate) fn end_now(&self) {
        if !self.has_passed() {
            *lock(&self.0) = Some((Moment::now(), Duration::ZERO));
        }
    }

    /// `None` if it has no end.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        lock(&self.0).map(|(granted, ttl)| ttl.saturating_sub(granted.elapsed()))
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.has_passed_by(Duration::ZERO)
    }

    pub(crate) fn has_passed_by(&self, time: Duration) -> bool {
        lock(&self.0).is_some_and(|(granted, ttl)| granted.elapsed() >= ttl.saturating_add(time))
    }
}
