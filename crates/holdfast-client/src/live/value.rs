//! A live value, and the task that updates it from any source.

use crate::client::Client;
use crate::retry::{OUTAGE_PAUSE_MAX, backoff};
use crate::sdk_error::{ErrorKind, SdkError};
use crate::task::OwnedTask;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Minimum interval between two requests for one live value.
const FETCH_INTERVAL_MIN: Duration = Duration::from_millis(500);

pub(super) trait LiveSource: Send + 'static {
    type Value: Send + Sync + 'static;

    /// `None` if the value is the same as last time.
    fn fetch(&mut self) -> impl Future<Output = Result<Option<Self::Value>, SdkError>> + Send;

    /// Waits until the value should be fetched again.
    fn outdated(&mut self) -> impl Future<Output = ()> + Send;

    /// When the last value stops working.
    fn end(&self) -> Option<Instant>;
}

struct LiveState<T> {
    result: Result<Arc<T>, SdkError>,
    /// Counts the changes of `result`.
    version: u64,
    /// The application has asked for a replacement.
    is_wanted: bool,
}

/// A secret, account or certificate that is kept up to date until the last clone is dropped.
///
/// In an outage it keeps its value until that expires. A refusal, such as 403 or 404, replaces the value with an error.
/// The client keeps trying in both cases, so a value can follow an error.
pub struct Live<T> {
    state: watch::Sender<LiveState<T>>,
    seen: u64,
    wait_time: Duration,
    task: Arc<OwnedTask>,
}

impl<T> Clone for Live<T> {
    fn clone(&self) -> Self {
        Self {
            state: self.state.clone(),
            task: Arc::clone(&self.task),
            ..*self
        }
    }
}

impl<T: Send + Sync + 'static> Live<T> {
    pub(super) async fn start(
        client: &Client,
        mut source: impl LiveSource<Value = T>,
    ) -> Result<Self, SdkError> {
        let first = source.fetch().await?.expect("the first value is new");
        let state = watch::Sender::new(LiveState {
            result: Ok(Arc::new(first)),
            version: 1,
            is_wanted: false,
        });
        let task = Arc::new(OwnedTask::spawn(follow(
            source,
            state.clone(),
            client.shared.poll_interval,
        )));
        Ok(Self {
            state,
            seen: 0,
            wait_time: client.wait_time(),
            task,
        })
    }

    /// The value now, without a request.
    pub fn current(&self) -> Result<Arc<T>, SdkError> {
        self.state.borrow().result.clone()
    }

    /// The current value at the first call, and then each change; a slow caller gets only the latest. It can be cancelled
    /// without losing one. As with a stream that has no end, the result is never `None`.
    pub async fn next(&mut self) -> Option<Result<Arc<T>, SdkError>> {
        let mut state = self.state.subscribe();
        let state = state
            .wait_for(|state| state.version > self.seen)
            .await
            .ok()?;
        self.seen = state.version;
        Some(state.result.clone())
    }

    /// Fetches another value now, because a system has refused this one. Callers with the same value share one
    /// replacement. If the cluster has no other or is unavailable, the result is the current value.
    pub async fn replace(&self, refused: &Arc<T>) -> Result<Arc<T>, SdkError> {
        self.state.send_modify(|state| {
            state.is_wanted |= state
                .result
                .as_ref()
                .is_ok_and(|value| Arc::ptr_eq(value, refused));
        });
        drop(
            timeout(
                self.wait_time,
                self.state.subscribe().wait_for(|state| !state.is_wanted),
            )
            .await,
        );
        self.current()
    }
}

async fn follow<S: LiveSource>(
    mut source: S,
    state: watch::Sender<LiveState<S::Value>>,
    poll_interval: Duration,
) {
    let publish = |result: Option<Result<S::Value, SdkError>>| {
        state.send_modify(|state| {
            state.is_wanted = false;
            match (result, &state.result) {
                (Some(Err(new)), Err(old)) if new.kind() == old.kind() => {}
                (Some(result), _) => {
                    (state.result, state.version) = (result.map(Arc::new), state.version + 1)
                }
                (None, _) => {}
            }
        });
    };
    let (mut wishes, mut is_refused) = (state.subscribe(), false);
    loop {
        let earliest = Instant::now() + FETCH_INTERVAL_MIN;
        if is_refused {
            sleep(poll_interval).await;
        } else {
            tokio::select! {
                () = source.outdated() => {}
                _ = wishes.wait_for(|state| state.is_wanted) => {}
            }
        }
        sleep_until(earliest).await;
        // After a suspension, the value has expired without an outage, and a request gets a moment to replace it.
        let end = source
            .end()
            .filter(|_| !is_refused)
            .map(|end| end.max(Instant::now() + FETCH_INTERVAL_MIN * 2));
        let mut fetch = pin!(fetch_through_outage(&mut source));
        let result = tokio::select! {
            result = &mut fetch => result,
            () = sleep_until(end.unwrap_or(earliest)), if end.is_some() => {
                publish(Some(Err(SdkError::new(ErrorKind::Unavailable, "the value has expired, and the cluster gives no new one"))));
                fetch.await
            }
        };
        is_refused = result.is_err();
        publish(result.transpose());
    }
}

async fn fetch_through_outage<S: LiveSource>(source: &mut S) -> Result<Option<S::Value>, SdkError> {
    let mut failures = 0_u32;
    loop {
        match source.fetch().await {
            Err(error) if error.kind().is_transient() => {
                tracing::warn!(%error, "cannot update a live value, will retry")
            }
            result => return result,
        }
        failures = failures.saturating_add(1);
        sleep(backoff(failures, OUTAGE_PAUSE_MAX)).await;
    }
}
