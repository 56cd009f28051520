//! Decides whether and when a call is repeated. Pure functions, tested without a server.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// Maximum backoff between two attempts of a client, even if `Retry-After` asks for more.
const PAUSE_MAX: Duration = Duration::from_secs(2);
const PAUSE_STEP: Duration = Duration::from_millis(100);

/// Result of one attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tried {
    /// No connection, so nothing was sent.
    NotSent,
    /// Sent, but not answered.
    Lost,
    /// Answered with this status and `Retry-After`, which the server sends only when nothing was done.
    Status(u16, Option<Duration>),
    /// The node is sealed or not initialised. Nothing was done, and only another node can help.
    Sealed,
}

/// Whether repeating the call is safe and may help. `untried`: there is an address that was not tried yet.
pub(crate) const fn worth_repeating(tried: Tried, repeatable: bool, untried: bool) -> bool {
    match tried {
        Tried::NotSent | Tried::Status(412, _) => true,
        Tried::Sealed => untried,
        Tried::Lost => repeatable,
        Tried::Status(503, wait) => repeatable || wait.is_some(),
        Tried::Status(..) => false,
    }
}

/// Pause before attempt number `next` (from 1). An address that was not tried yet is tried at once.
pub(crate) fn pause(tried: Tried, next: u32, untried: bool) -> Duration {
    if untried {
        return Duration::ZERO;
    }
    let asked = match tried {
        Tried::Status(_, Some(wait)) => wait,
        _ => Duration::ZERO,
    };
    let ceiling = (PAUSE_STEP * 2u32.saturating_pow(next.min(8)))
        .max(asked)
        .min(PAUSE_MAX);
    half_random(ceiling)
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
                worth_repeating(tried, repeatable, false),
                expected,
                "{tried:?} {repeatable}"
            );
        }
    }

    #[test]
    fn sealed_node_is_not_tried_twice() {
        assert!(worth_repeating(Tried::Sealed, false, true));
        assert!(!worth_repeating(Tried::Sealed, true, false));
    }

    #[test]
    fn pauses_grow_up_to_a_limit() {
        assert_eq!(pause(Tried::NotSent, 1, true), Duration::ZERO);
        for next in 1..100 {
            let tried = Tried::Status(503, Some(Duration::from_secs(3600)));
            let wait = pause(tried, next, false);
            assert!(wait >= PAUSE_MAX / 2 && wait <= PAUSE_MAX, "{wait:?}");
            assert!(pause(Tried::NotSent, next, false) <= PAUSE_MAX);
        }
    }
}
