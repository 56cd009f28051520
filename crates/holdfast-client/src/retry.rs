//! Decides whether and when a call is repeated. Pure functions, tested without a server.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// Maximum backoff between two attempts of a client.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Maximum backoff of background work while the cluster is unavailable.
pub const OUTAGE_PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long a cache waits for the cluster before it serves a stale value, and how long the next reads then do not.
pub const OUTAGE_WAIT: Duration = Duration::from_millis(2900);
/// Maximum backoff of logins that the cluster refuses.
pub(crate) const REFUSAL_PAUSE_MAX: Duration = Duration::from_secs(60);
const PAUSE_STEP: Duration = Duration::from_millis(100);

/// Result of one attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tried {
    /// No connection, so nothing was sent.
    NotSent,
    /// The TLS settings do not fit the server, so nothing was sent, and waiting does not help.
    Mismatched,
    /// Sent, but not answered.
    Lost,
    /// Answered with this status and `Retry-After`, which the server sends only when nothing was done.
    Status(u16, Option<Duration>),
    /// The node is sealed or not initialised. Nothing was done, and only another node can help.
    Sealed,
}

impl Tried {
    pub(crate) fn unless_mismatched(self, other: Self) -> Self {
        if self == Self::Mismatched { other } else { self }
    }

    /// Whether the request may or may not have been carried out.
    pub(crate) const fn is_uncertain(self) -> bool {
        matches!(self, Self::Lost | Self::Status(503, None))
    }
}

/// Whether repeating the call is safe and may help. `untried`: there is an address that was not tried yet. `patient`: the
/// call has a retry deadline.
pub(crate) const fn worth_repeating(
    tried: Tried,
    repeatable: bool,
    untried: bool,
    patient: bool,
) -> bool {
    match tried {
        Tried::NotSent | Tried::Status(412, _) => true,
        Tried::Mismatched => untried,
        Tried::Sealed => untried || patient,
        Tried::Status(429, wait) => patient || wait.is_some(),
        Tried::Lost => repeatable,
        Tried::Status(503, wait) => repeatable || wait.is_some(),
        Tried::Status(..) => false,
    }
}

/// Pause before attempt number `next` (from 1). An address that was not tried yet is tried at once.
pub(crate) fn pause(next: u32, untried: bool) -> Duration {
    match untried {
        true => Duration::ZERO,
        false => backoff(next, PAUSE_MAX),
    }
}

/// A pause that doubles with each failure, up to a limit.
pub(crate) fn backoff(failures: u32, max: Duration) -> Duration {
    half_random((PAUSE_STEP * 2u32.pow(failures.min(16))).min(max))
}

/// Half of the time is random, so that clients that failed together do not retry together.
pub(crate) fn half_random(ceiling: Duration) -> Duration {
    let random = u32::try_from(RandomState::new().hash_one(0) % 1000).unwrap_or(0);
    ceiling / 2 + ceiling * random / 2000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_with_unknown_outcome_is_not_repeated() {
        let wait = Some(Duration::ZERO);
        for (tried, repeatable, expected) in [
            (Tried::Lost, false, false),
            (Tried::Status(503, None), false, false),
            (Tried::Status(500, None), true, false),
            (Tried::NotSent, false, true),
            (Tried::Status(503, wait), false, true),
            (Tried::Status(412, None), false, true),
            (Tried::Lost, true, true),
            (Tried::Status(503, None), true, true),
        ] {
            assert_eq!(
                worth_repeating(tried, repeatable, false, false),
                expected,
                "{tried:?} {repeatable}"
            );
        }
    }

    #[test]
    fn sealed_node_is_not_tried_twice() {
        assert!(worth_repeating(Tried::Sealed, false, true, false));
        assert!(!worth_repeating(Tried::Sealed, true, false, false));
    }

    #[test]
    fn pauses_grow_up_to_a_limit() {
        assert_eq!(pause(1, true), Duration::ZERO);
        assert!((1..100).all(|next| pause(next, false) <= PAUSE_MAX));
        assert!(pause(100, false) >= PAUSE_MAX / 2);
    }
}
