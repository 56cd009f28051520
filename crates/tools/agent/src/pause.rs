//! Pauses with a random part, so that many agents do not act at the same moment.

use std::time::Duration;

/// Pause after a number of failures in a row: doubled each time, up to a limit. Half of it is random.
pub(crate) fn after_failures(failures: u32, min: Duration, max: Duration) -> Duration {
    let ceiling = min.saturating_mul(2u32.saturating_pow(failures.min(20))).min(max);
    half_random(ceiling)
}

/// At least half of this time.
pub(crate) fn half_random(time: Duration) -> Duration {
    time.mul_f64(0.5 + fastrand::f64() / 2.0)
}

/// Up to a tenth earlier.
pub(crate) fn spread(time: Duration) -> Duration {
    time.mul_f64(1.0 - fastrand::f64() / 10.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_up_to_the_limit() {
        let (min, max) = (Duration::from_secs(1), Duration::from_secs(60));
        for failures in 0..100 {
            let pause = after_failures(failures, min, max);
            assert!(pause >= min / 2 && pause <= max, "{pause:?}");
        }
        assert!(after_failures(50, min, max) >= max / 2);
        assert!(spread(max) <= max && spread(max) >= max * 9 / 10);
    }
}
