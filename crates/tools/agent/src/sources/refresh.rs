//! The task that reads secrets again: when their time has come, the SDK reports that their lease or certificate has
//! ended, the cluster reports a change, or the agent has a new token.

use super::mounts::{common_path, is_below};
use super::{AGE_MIN, Entry, FetchError, IDLE, NEVER, Query, Sources, content};
use crate::pause;
use futures::stream::{self, FuturesUnordered, StreamExt as _};
use holdfast_client::{Change, OUTAGE_PAUSE_MAX, RenewalEnd, Watch};
use serde_json::Value as Json;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// Initial backoff (before jitter) after the agent fails to refresh a secret.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Maximum backoff after the agent fails to refresh a secret.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Secrets that have changed are read within this time. It joins many changes, and not all agents read at once.
const SOON: Duration = Duration::from_millis(500);
/// Maximum number of concurrent requests for the secrets that became due together.
const READS_AT_ONCE: usize = 8;
/// How long a new value waits for the others that became due with it, so that a command restarts once.
const GATHER_TIME: Duration = Duration::from_secs(1);
/// What a policy needs so that the cluster reports changes.
const RULES: &str = r#""subscribe" on the secrets, and path "sys/events/subscribe/kv*" { capabilities = ["read"] }"#;

impl Sources {
    /// Reads again what is due, until this is cancelled.
    pub(crate) async fn keep_fresh(self: Arc<Self>) {
        let mut login = self.login.clone();
        login.wait_for_first().await;
        let (mut watched, mut watch, mut is_told) = (None, None, false);
        // In tasks, so that a database that hangs does not delay a certificate.
        let mut refreshes = JoinSet::new();
        loop {
            let (next, secrets, mut ends) = {
                let entries = self.entries.lock().await;
                let idle = entries.values().filter(|entry| !entry.is_refreshing);
                let secrets = entries.keys().filter_map(|query| self.secret(query));
                let renewals = entries.values().filter_map(|entry| entry.renewal.as_ref());
                let ends: FuturesUnordered<_> = renewals.map(|one| one.end_signal()).collect();
                (idle.map(|entry| entry.due).min(), common_path(secrets), ends)
            };
            if watch.is_none() || watched != secrets {
                let client = self.login.client().await;
                let path = secrets.as_deref().filter(|_| self.interval.is_some());
                watch = path.map(|path| client.watch(path));
                watched = secrets;
            }
            let next = next.unwrap_or_else(|| Instant::now() + IDLE);
            tokio::select! {
                () = sleep_until(next) => {
                    let due = self.take_due().await;
                    refreshes.spawn(Arc::clone(&self).refresh_all(due));
                }
                Some(_) = refreshes.join_next() => {}
                Some(_) = ends.next() => self.on_ended().await,
                () = self.added.notified() => {}
                () = self.files.changed() => self.report_change(),
                change = self.changed(watch.as_mut(), &mut is_told) => self.on_change(change).await,
                () = login.replaced() => {
                    watch = None;
                    self.on_new_token().await;
                }
            }
        }
    }

    /// Waits until the cluster reports a change. Logs once if the token may not subscribe.
    async fn changed(&self, watch: Option<&mut Watch>, is_told: &mut bool) -> Option<Change> {
        let Some(watch) = watch else {
            return std::future::pending().await;
        };
        loop {
            match watch.changed_or_refused().await {
                Ok(change) => return change,
                Err(error) if matches!(error.status(), Some(400 | 403)) && !*is_told => {
                    *is_told = true;
                    let every = self.interval.unwrap_or(IDLE);
                    tracing::info!(
                        ?every,
                        "polling for changes; to subscribe to events, the policy needs {RULES}"
                    );
                }
                Err(_) => {}
            }
        }
    }

    /// Makes the secrets due whose renewals have ended.
    async fn on_ended(&self) {
        let mut entries = self.entries.lock().await;
        for (query, entry) in entries.iter_mut() {
            let Some(end) = entry
                .renewal
                .as_ref()
                .map(|renewal| renewal.end_signal())
                .and_then(futures::FutureExt::now_or_never)
            else {
                continue;
            };
            let path = query.path();
            match end {
                RenewalEnd::Revoked => tracing::warn!(
                    path,
                    "a secret or its issuer was revoked or replaced, requesting another"
                ),
                RenewalEnd::Refused(error) => {
                    tracing::warn!(path, %error, "cannot renew a lease, requesting another")
                }
                _ => {}
            }
            entry.end();
        }
    }

    /// The previous token's leases are revoked with it, and a restore may have changed what it read.
    async fn on_new_token(&self) {
        let mut entries = self.entries.lock().await;
        for (query, entry) in entries.iter_mut() {
            if let Some(lease) = &entry.lease {
                lease.renewal.abandon();
                entry.end();
            } else if entry.is_urgent
                || !matches!(query, Query::Write(..) | Query::Certificate { .. })
            {
                entry.due = Instant::now();
            }
        }
    }

    /// Makes the secrets due that a change concerns; all if it is unknown what has changed.
    async fn on_change(&self, change: Option<Change>) {
        let changed = change.map(|change| self.mounts.kv_path(&change.path));
        if changed == Some(None) {
            // It is in a mount of which nothing is used.
            return;
        }
        let changed = changed.flatten();
        let due = Instant::now() + pause::half_random(SOON);
        let mut entries = self.entries.lock().await;
        for (query, entry) in entries.iter_mut() {
            let is_concerned = |secret: String| {
                let changed = changed.as_deref();
                changed.is_none_or(|changed| is_below(changed, &secret))
            };
            if self.secret(query).is_some_and(is_concerned) {
                entry.due = entry.due.min(due.max(entry.read + AGE_MIN));
            }
        }
    }

    async fn take_due(&self) -> Vec<Query> {
        let (mut entries, mut due) = (self.entries.lock().await, Vec::new());
        let now = Instant::now();
        for (query, entry) in entries.iter_mut() {
            if !entry.is_refreshing && entry.due <= now {
                (entry.is_refreshing, entry.due) = (true, now + NEVER);
                due.push(query.clone());
            }
        }
        due
    }

    async fn refresh_all(self: Arc<Self>, due: Vec<Query>) {
        let refreshes: Vec<_> = due.iter().map(|query| self.refresh(query)).collect();
        let mut refreshes = stream::iter(refreshes).buffer_unordered(READS_AT_ONCE);
        let mut report_at = None;
        loop {
            tokio::select! {
                has_changed = refreshes.next() => match has_changed {
                    Some(true) => report_at = report_at.or(Some(Instant::now() + GATHER_TIME)),
                    Some(false) => {}
                    None => break,
                },
                () = sleep_until(report_at.unwrap_or_else(Instant::now)), if report_at.is_some() => {
                    report_at = None;
                    self.report_change();
                }
            }
        }
        if report_at.is_some() {
            self.report_change();
        }
    }

    /// Reads again. Returns whether there is another value.
    async fn refresh(&self, query: &Query) -> bool {
        let client = self.login.client().await;
        let offered = {
            let entries = self.entries.lock().await;
            let entry = entries.get(query).filter(|entry| entry.is_offered);
            entry.map(|entry| Json::clone(&entry.body))
        };
        let result = match offered {
            Some(body) => self.adopt(&client, query, body).await,
            None => self.fetch(&client, query).await,
        };
        if let (Err(FetchError::Call { source, .. }), Some(token)) =
            (&result, client.token_in_use())
            && source.status() == Some(403)
        {
            self.login.replace_token(token).await;
        }
        let mut entries = self.entries.lock().await;
        // `renew_refused` may have stored a newer value meanwhile.
        let Some(entry) = entries.get_mut(query).filter(|entry| entry.is_refreshing) else {
            return false;
        };
        self.added.notify_one();
        match result {
            Ok(new) => entry.replace(new),
            Err(error) => {
                let (path, cause) = (query.path(), crate::error::chain(&error));
                tracing::warn!(
                    path,
                    error = cause,
                    "cannot refresh a secret, keeping the previous value"
                );
                entry.postpone(&error);
                false
            }
        }
    }
}

impl Entry {
    /// The value does not work any more, or soon will not.
    fn end(&mut self) {
        (self.renewal, self.is_urgent) = (None, true);
        // A request in flight already replaces it.
        if !self.is_refreshing {
            self.due = self.due.min(self.read + AGE_MIN);
        }
    }

    /// Returns whether the content has changed.
    fn replace(&mut self, mut new: Self) -> bool {
        let has_changed = content(&self.body) != content(&new.body);
        // A change or a new token may have come during the request.
        new.due = new.due.min(self.due.max(new.read + AGE_MIN));
        if new.is_urgent && !has_changed {
            // Polling must not delay the read after a database has refused the password.
            new.read = self.read;
        }
        *self = new;
        has_changed
    }

    fn postpone(&mut self, error: &FetchError) {
        let is_outage =
            matches!(error, FetchError::Call { source, .. } if source.kind().is_transient());
        let pause_max = match is_outage || self.is_urgent {
            true => OUTAGE_PAUSE_MAX,
            false => PAUSE_MAX,
        };
        let wait = pause::after_failures(self.failures, PAUSE_MIN, pause_max);
        (self.read, self.is_refreshing) = (Instant::now(), false);
        self.due = self.due.min(self.read + wait);
        self.failures = self.failures.saturating_add(1);
    }
}
