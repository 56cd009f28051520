//! Caches reads, and forgets them when the secrets change.

use crate::client::Client;
use crate::envelope::Secret;
use crate::error::CallError;
use crate::watch::{Event, Step, Watch};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Maximum number of secrets in a client's cache. A full cache is cleared.
const SECRETS_MAX: usize = 10_000;
/// Maximum time that a client caches a secret without a change notification.
const AGE_MAX: Duration = Duration::from_secs(60);

/// Secrets that were read before. While the connection that reports changes is lost, it reads from the cluster.
///
/// A value is returned for at most a minute, and normally not after it has changed. It can be old if the path is not that of a
/// secret's data below the path of the cache, if the token may not `subscribe` to it, or if a node stops without closing the
/// connection. Secrets with a lease are not cached.
pub struct Cache {
    client: Client,
    state: Arc<Mutex<State>>,
    watcher: JoinHandle<()>,
}

#[derive(Default)]
struct State {
    /// With the time of the read.
    secrets: HashMap<String, (Instant, Arc<Secret>)>,
    /// Changes are reported.
    connected: bool,
    /// Increases when something changes. What was read before is not stored any more.
    changes: u64,
}

impl Drop for Cache {
    fn drop(&mut self) {
        self.watcher.abort();
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Client {
    /// A cache for the secrets at or below a path, spelled as for [`Client::watch`]. It needs the same rights.
    #[must_use]
    pub fn cache(&self, path_prefix: &str) -> Cache {
        let state = Arc::default();
        let watcher = tokio::spawn(follow(self.watch(path_prefix), Arc::clone(&state)));
        Cache {
            client: self.clone(),
            state,
            watcher,
        }
    }
}

impl Cache {
    /// Reads a path such as `secret/data/app/db`; `None` when it does not exist.
    ///
    /// # Errors
    /// When the secret is not in the cache, and the server refuses or cannot be reached.
    pub async fn read(&self, path: &str) -> Result<Option<Arc<Secret>>, CallError> {
        let read_at = Instant::now();
        let changes = {
            let state = lock(&self.state);
            let cached = state.secrets.get(path).filter(|_| state.connected);
            if let Some((_, secret)) = cached.filter(|(at, _)| at.elapsed() < AGE_MAX) {
                return Ok(Some(Arc::clone(secret)));
            }
            state.changes
        };
        let Some(secret) = self.client.read(path).await? else {
            return Ok(None);
        };
        let secret = Arc::new(secret);
        let mut state = lock(&self.state);
        if state.connected && state.changes == changes && secret.lease_id.is_empty() {
            if state.secrets.len() >= SECRETS_MAX {
                state.secrets.clear();
            }
            let cached = (read_at, Arc::clone(&secret));
            state.secrets.insert(path.to_owned(), cached);
        }
        Ok(Some(secret))
    }
}

async fn follow(mut watch: Watch, state: Arc<Mutex<State>>) {
    loop {
        let step = watch.step().await;
        let mut state = lock(&state);
        match step {
            Ok(Step::Nothing) => continue,
            Ok(Step::News(Event::Changed(change))) => {
                state.secrets.remove(&change.path);
            }
            Ok(Step::Connected | Step::News(Event::Missed)) => {
                state.secrets.clear();
                state.connected = true;
            }
            Ok(Step::Lost) => state.connected = false,
            Err(_) => {
                state.connected = false;
                state.secrets.clear();
                return;
            }
        }
        state.changes += 1;
    }
}
