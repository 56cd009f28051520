//! Waits for conditions, with a time limit. Failures report the last state seen.

use anyhow::bail;
use std::fmt::Debug;
use std::future::Future;
use std::time::{Duration, Instant};

/// Polling interval.
const PERIOD: Duration = Duration::from_millis(20);

/// Repeats the probe until it returns a value.
///
/// # Errors
/// After the time limit: what was waited for, and the last state seen.
pub async fn try_until<T, S, F, Fut>(what: &str, limit: Duration, mut probe: F) -> anyhow::Result<T>
where
    S: Debug,
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, S>>,
{
    let started = Instant::now();
    let mut ticks = tokio::time::interval(PERIOD);
    loop {
        ticks.tick().await;
        match probe().await {
            Ok(value) => return Ok(value),
            Err(state) if started.elapsed() > limit => {
                bail!("waited {limit:?} for {what}; last seen: {state:?}")
            }
            Err(_) => {}
        }
    }
}

/// [`try_until`] for tests: panics after the time limit.
pub async fn until<T, S, F, Fut>(what: &str, limit: Duration, probe: F) -> T
where
    S: Debug,
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, S>>,
{
    try_until(what, limit, probe).await.unwrap_or_else(|error| panic!("{error}"))
}

/// Waits until the probe says yes, and panics after fifteen seconds.
pub async fn eventually<F, Fut>(what: &str, mut probe: F)
where
    F: FnMut() -> Fut,
    Fut: Future<Output = bool>,
{
    until(what, Duration::from_secs(15), || {
        let probed = probe();
        async move { probed.await.then_some(()).ok_or("not yet") }
    })
    .await;
}
