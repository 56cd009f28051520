//! A live value, and the task that updates it from any source.

use crate::client::Client;
use crate::expiry::Expiry;
use crate::retry::{OUTAGE_PAUSE_MAX, backoff};
use crate::revocation::RevocationCheck;
use crate::sdk_error::{ErrorKind, SdkError};
use crate::task::OwnedTask;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Minimum interval between two requests for one live value.
pub(super) const FETCH_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// Maximum interval that the SDK keeps between replacements of accounts or certificates that are still valid.
const REPLACE_PAUSE_MAX: Duration = Duration::from_mins(5);
/// How long a request has to replace an ended value before `next` reports an error.
const GRACE_TIME: Duration = Duration::from_secs(1);

pub(super) trait LiveSource: Send + 'static {
    type Value: Send + Sync + 'static;

    /// `None` if the value is the same as last time.
    fn fetch(&mut self) -> impl Future<Output = Result<Option<Self::Value>, SdkError>> + Send;

    /// Waits until the value should be fetched again.
    fn outdated(&mut self) -> impl Future<Output = ()> + Send;

    /// The last value stops working with the first of these.
    fn ends(&self) -> Vec<Expiry> {
        Vec::new()
    }

    /// `Some` if each fetch issues another credential.
    fn revocation_check(&self) -> Option<RevocationCheck> {
        None
    }
}

struct LiveState<T> {
    result: Result<Arc<T>, SdkError>,
    ends: Vec<Expiry>,
    logout: Expiry,
    /// Counts the changes of `result`.
    version: u64,
    /// The application has asked for a replacement.
    is_wanted: bool,
}

impl<T> LiveState<T> {
    /// Why the value has not worked for this long.
    fn ended(&self, time: Duration) -> Option<SdkError> {
        self.result.as_ref().ok()?;
        if self.logout.has_passed() {
            return Some(SdkError::new(ErrorKind::InvalidToken, "the client has logged out"));
        }
        let text = "the value has expired or was revoked, and the cluster has given no new one yet";
        self.ends
            .iter()
            .any(|end| end.has_passed_by(time))
            .then(|| SdkError::new(ErrorKind::Unavailable, text))
    }

    fn publish(&mut self, result: Result<T, SdkError>) {
        if !matches!((&result, &self.result), (Err(new), Err(old)) if new.kind() == old.kind()) {
            (self.result, self.version) = (result.map(Arc::new), self.version + 1);
        }
    }
}

/// A secret, account or certificate that is kept up to date until the last clone is dropped.
///
/// In an outage it keeps its value until that or its token expires. A refusal, such as 403 or 404, replaces the value with an
/// error. The client keeps trying in both cases, so a value can follow an error.
pub struct Live<T> {
    state: watch::Sender<LiveState<T>>,
    seen: u64,
    wait_time: Duration,
    task: Option<Arc<OwnedTask>>,
}

impl<T> fmt::Debug for Live<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Live").finish_non_exhaustive()
    }
}

impl<T> Clone for Live<T> {
    fn clone(&self) -> Self {
        Self { state: self.state.clone(), task: self.task.clone(), ..*self }
    }
}

impl<T: Send + Sync + 'static> Live<T> {
    pub(super) async fn start(
        client: &Client,
        mut source: impl LiveSource<Value = T>,
    ) -> Result<Self, SdkError> {
        let first = source.fetch().await?.expect("the first value is new");
        let (live, _) = Self::manual(first);
        live.state.send_modify(|state| {
            state.ends = source.ends();
            if let Some(login) = &client.source {
                state.logout = login.end.clone();
            }
        });
        let (state, poll_interval) = (live.state.clone(), client.shared.poll_interval);
        let task = OwnedTask::spawn(async move {
            tokio::join!(follow(source, &state, poll_interval), report_ends(&state));
        });
        Ok(Self { wait_time: client.wait_time(), task: Some(Arc::new(task)), ..live })
    }

    /// A value without a client, for unit tests, and a function that changes it.
    pub fn manual(first: T) -> (Self, impl Fn(Result<T, SdkError>) + Send + Sync) {
        let state = watch::Sender::new(LiveState {
            result: Ok(Arc::new(first)),
            ends: Vec::new(),
            logout: Expiry::default(),
            version: 1,
            is_wanted: false,
        });
        let live = Self { state: state.clone(), seen: 0, wait_time: Duration::ZERO, task: None };
        (live, move |result| state.send_modify(|state| state.publish(result)))
    }

    /// The value now, without a request. It is an error from the moment that the value is known to have ended.
    pub fn current(&self) -> Result<Arc<T>, SdkError> {
        let state = self.state.borrow();
        state.ended(Duration::ZERO).map_or_else(|| state.result.clone(), Err)
    }

    /// Like [`Self::current`], but if the value has ended, waits for the next as long as a call would.
    pub async fn get(&self) -> Result<Arc<T>, SdkError> {
        let (mut changes, began) = (self.state.subscribe(), Instant::now());
        loop {
            let (result, left) = (self.current(), self.wait_time.saturating_sub(began.elapsed()));
            if !result.as_ref().is_err_and(|error| error.kind().is_transient())
                || timeout(left, changes.changed()).await.is_err()
            {
                return result;
            }
        }
    }

    /// The current value at the first call, and then each change; a slow caller gets only the latest. It can be cancelled
    /// without losing one. As with a stream that has no end, the result is never `None`.
    pub async fn next(&mut self) -> Option<Result<Arc<T>, SdkError>> {
        let mut state = self.state.subscribe();
        let state = state
            .wait_for(|state| state.version > self.seen && state.ended(Duration::ZERO).is_none())
            .await
            .ok()?;
        self.seen = state.version;
        Some(state.result.clone())
    }

    /// Fetches another value, because a system has refused this one. Callers with the same value share one
    /// replacement. Credentials that the cluster still considers valid are replaced ever more rarely, down to once in five
    /// minutes. Until then, or if the cluster has no other or is unavailable, the result is the current value.
    pub async fn replace(&self, refused: &Arc<T>) -> Result<Arc<T>, SdkError> {
        let began = Instant::now();
        self.state.send_modify(|state| {
            state.is_wanted |= state.result.as_ref().is_ok_and(|value| Arc::ptr_eq(value, refused));
        });
        drop(
            timeout(self.wait_time, self.state.subscribe().wait_for(|state| !state.is_wanted))
                .await,
        );
        let left = self.wait_time.saturating_sub(began.elapsed());
        timeout(left, self.get()).await.unwrap_or_else(|_| self.current())
    }
}

/// Spaces out the replacements that an application asks for.
struct ReplacementPace {
    last: Instant,
    pause: Duration,
}

impl ReplacementPace {
    /// Waits until the application wants another value, and may have it.
    async fn wanted<T>(
        &mut self,
        state: &watch::Sender<LiveState<T>>,
        check: Option<&RevocationCheck>,
    ) {
        loop {
            drop(state.subscribe().wait_for(|state| state.is_wanted).await);
            let Some(check) = check else { return };
            if self.last.elapsed() >= self.pause {
                let was_calm = self.last.elapsed() >= REPLACE_PAUSE_MAX * 2;
                let pause = if was_calm { Duration::ZERO } else { self.pause * 2 };
                (self.last, self.pause) =
                    (Instant::now(), pause.clamp(FETCH_INTERVAL_MIN * 2, REPLACE_PAUSE_MAX));
                return;
            }
            if check.is_revoked().await {
                return;
            }
            state.send_modify(|state| state.is_wanted = false);
            sleep(FETCH_INTERVAL_MIN).await;
        }
    }
}

async fn follow<S: LiveSource>(
    mut source: S,
    state: &watch::Sender<LiveState<S::Value>>,
    poll_interval: Duration,
) {
    let mut pace = ReplacementPace { last: Instant::now(), pause: Duration::ZERO };
    let mut is_refused = false;
    loop {
        let (earliest, check) = (Instant::now() + FETCH_INTERVAL_MIN, source.revocation_check());
        if is_refused {
            sleep(poll_interval).await;
            if let Some(check) = &check {
                check.is_revoked().await;
            }
        } else {
            tokio::select! {
                () = source.outdated() => {}
                () = pace.wanted(state, check.as_ref()) => {}
            }
        }
        sleep_until(earliest).await;
        if state.borrow().logout.has_passed() {
            return;
        }
        let result = fetch_through_outage(&mut source).await;
        is_refused = result.is_err();
        state.send_modify(|state| {
            state.is_wanted = false;
            let works = check.is_some() && state.result.is_ok() && state.ended(Duration::ZERO).is_none();
            match result {
                // As when the issuer ends before a new certificate would.
                Err(error) if works && error.kind() == ErrorKind::InvalidRequest => {
                    tracing::warn!(%error, "cannot replace a live value, keeping it until it expires");
                }
                Err(error) => state.publish(Err(error)),
                Ok(value) => {
                    state.ends = source.ends();
                    if let Some(value) = value { state.publish(Ok(value)); }
                }
            }
        });
    }
}

async fn report_ends<T>(state: &watch::Sender<LiveState<T>>) {
    loop {
        sleep(GRACE_TIME).await;
        state.send_if_modified(|state| {
            state.ended(GRACE_TIME).map(|error| state.publish(Err(error))).is_some()
        });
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
