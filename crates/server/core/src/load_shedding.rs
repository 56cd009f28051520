//! Sheds load by the delay that a request would have in a queue, estimated from the queue's recent pace.
//!
//! A long queue absorbs a crowd whose clients wait for their responses, so at first only what would time out is refused. Once
//! that has lasted an interval, the length only adds delay and connections. The queue is then kept short, until it has refused
//! nothing for an interval.

use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum queueing delay that an overloaded node accepts for the addresses with the most requests.
const SHEDDING_DELAY_MAX: Duration = Duration::from_millis(250);
/// The length up to which a queue sheds nothing. It keeps the permits busy when service resumes after a stall.
const SHORTEST: usize = 16;

/// What a queue admits before an overload has lasted.
#[derive(Clone, Copy, Debug)]
pub struct BurstAllowance {
    /// Number of requests that it admits at any pace, because the pace says nothing about the future during an election.
    pub length: usize,
    /// The time within which further requests must probably be served.
    pub delay: Duration,
}

/// The state of a queue that has requests, or has recently refused one.
pub(crate) struct LoadShedding {
    /// The first and the last refusal of the latest series.
    refusals: Option<Range<Instant>>,
    /// The start of this interval, and the requests served since.
    interval: (Instant, u32),
    /// The time between two requests that the last interval served.
    pace: Duration,
}

impl LoadShedding {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { refusals: None, interval: (now, 0), pace: Duration::ZERO }
    }

    pub(crate) fn recent_refusals(&self, now: Instant) -> Option<&Range<Instant>> {
        self.refusals.as_ref().filter(|series| now - series.end < INTERVAL)
    }

    pub(crate) const fn note_served(&mut self) {
        self.interval.1 = self.interval.1.saturating_add(1);
    }

    pub(crate) fn note_refusal(&mut self, now: Instant) {
        self.refusals = Some(self.recent_refusals(now).map_or(now, |series| series.start)..now);
    }

    /// Whether a request would wait too long behind this many. The first one of an address may wait a whole interval.
    pub(crate) fn is_too_long(
        &mut self,
        now: Instant,
        ahead: usize,
        is_first: bool,
        burst: BurstAllowance,
    ) -> bool {
        let (since, served) = self.interval;
        if now - since >= INTERVAL {
            (self.pace, self.interval) = ((now - since) / served.max(1), (now, 0));
        }
        let has_lasted =
            self.recent_refusals(now).is_some_and(|series| series.end - series.start >= INTERVAL);
        let (length, delay) = match (has_lasted, is_first) {
            (false, _) => (burst.length, burst.delay),
            (true, true) => (SHORTEST, INTERVAL),
            (true, false) => (SHORTEST, SHEDDING_DELAY_MAX),
        };
        ahead >= length && self.pace.saturating_mul(ahead.try_into().unwrap_or(u32::MAX)) >= delay
    }
}
