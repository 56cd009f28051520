//! Temporary credentials, cached until shortly before they expire.
//!
//! Concurrent callers share one request. If a refresh fails, the old ones are used until they expire.

use parking_lot::Mutex;
use std::fmt::Display;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

/// How long before their expiry credentials are refreshed. Metadata services have new ones by then.
const REFRESH_AHEAD: Duration = Duration::from_secs(5 * 60);
/// Maximum number of cloud access tokens that a node caches for each of Google service account keys,
/// Azure client secrets and its own Azure identity. The least recently used one is evicted.
const TOKENS_MAX: usize = 256;

/// Credentials, and when they expire.
pub struct Expiring<T> {
    value: T,
    expires: Option<SystemTime>,
    is_discarded: AtomicBool,
}

impl<T> Expiring<T> {
    /// Credentials without an expiry are reused only during the pause of a cache.
    #[must_use]
    pub const fn new(value: T, expires: Option<SystemTime>) -> Self {
        Self { value, expires, is_discarded: AtomicBool::new(false) }
    }

    /// Makes the cache ask for new credentials, because an API has refused these.
    pub fn discard(&self) {
        self.is_discarded.store(true, Ordering::Relaxed);
    }

    fn is_fresh(&self) -> bool {
        self.lasts(REFRESH_AHEAD) && !self.is_discarded.load(Ordering::Relaxed)
    }

    /// Whether they are valid for longer than this.
    fn lasts(&self, time: Duration) -> bool {
        self.expires.is_some_and(|expires| expires > SystemTime::now() + time)
    }
}

impl<T> Deref for Expiring<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// Locked while credentials are requested.
type Slot<T, E> = Arc<tokio::sync::Mutex<Option<Known<T, E>>>>;

struct Known<T, E> {
    result: Result<Arc<Expiring<T>>, E>,
    at: Instant,
}

/// Credentials by a key, which must contain everything that they depend on.
pub struct Cache<K, T, E> {
    pause: Duration,
    /// The last one was used most recently.
    slots: Mutex<Vec<(K, Slot<T, E>)>>,
}

impl<K: PartialEq, T, E: Clone + Display> Cache<K, T, E> {
    /// An empty cache. Any result, also a failure, is reused for `pause`.
    #[must_use]
    pub const fn new(pause: Duration) -> Self {
        Self { pause, slots: Mutex::new(Vec::new()) }
    }

    /// The cached credentials, or else those of `fetch`.
    ///
    /// # Errors
    /// When `fetch` fails, and no earlier credentials are still valid.
    pub async fn get(
        &self,
        key: K,
        fetch: impl Future<Output = Result<Expiring<T>, E>>,
    ) -> Result<Arc<Expiring<T>>, E> {
        let started = Instant::now();
        let slot = self.slot(key);
        let mut slot = slot.lock().await;
        let mut old = None;
        if let Some(known) = slot.as_ref() {
            old = known.result.as_ref().ok().cloned();
            let is_fresh = old.as_ref().is_some_and(|old| old.is_fresh());
            if is_fresh || known.at + self.pause > started {
                return known.result.clone();
            }
        }
        let result = match (fetch.await, old) {
            (Err(error), Some(old)) if old.lasts(Duration::ZERO) => {
                tracing::warn!(%error, "cannot refresh cloud credentials, will retry");
                Ok(old)
            }
            (fetched, _) => fetched.map(Arc::new),
        };
        *slot = Some(Known { result: result.clone(), at: Instant::now() });
        result
    }

    fn slot(&self, key: K) -> Slot<T, E> {
        let mut slots = self.slots.lock();
        let slot = match slots.iter().position(|(other, _)| *other == key) {
            Some(at) => slots.remove(at).1,
            None => Arc::default(),
        };
        if slots.len() == TOKENS_MAX {
            slots.remove(0);
        }
        slots.push((key, Arc::clone(&slot)));
        slot
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Tokens = Cache<usize, String, &'static str>;

    /// Asks for a key. If the source is asked, it gives a token that lasts for `seconds`, or fails.
    async fn get(cache: &Tokens, key: usize, offered: Option<(&str, u64)>) -> String {
        let fetch = async {
            tokio::task::yield_now().await;
            let (text, seconds) = offered.ok_or("down")?;
            let expires = SystemTime::now() + Duration::from_secs(seconds);
            Ok::<_, &'static str>(Expiring::new(text.to_owned(), Some(expires)))
        };
        match cache.get(key, fetch).await {
            Ok(token) => String::clone(&token),
            Err(why) => why.to_owned(),
        }
    }

    #[tokio::test]
    async fn token_is_refreshed_before_it_expires_and_used_while_that_fails() {
        let cache = Tokens::new(Duration::ZERO);
        for (offered, expected) in [
            (Some(("expired", 0)), "expired"),
            (None, "down"),
            (Some(("short", 200)), "short"),
            (None, "short"),
            (Some(("long", 3600)), "long"),
            (Some(("unused", 3600)), "long"),
        ] {
            assert_eq!(get(&cache, 0, offered).await, expected);
        }
        cache.get(0, async { Err("down") }).await.unwrap().discard();
        assert_eq!(get(&cache, 0, Some(("new", 3600))).await, "new");
    }

    #[tokio::test]
    async fn failure_is_shared_with_concurrent_callers_and_during_the_pause() {
        let cache = Tokens::new(Duration::ZERO);
        let (first, second) = tokio::join!(get(&cache, 0, None), get(&cache, 0, Some(("a", 0))));
        assert_eq!([first, second], ["down", "down"]);
        let cache = Tokens::new(Duration::from_secs(3600));
        assert_eq!(get(&cache, 0, None).await, "down");
        assert_eq!(get(&cache, 0, Some(("a", 3600))).await, "down");
    }

    #[tokio::test]
    async fn least_recently_used_token_is_evicted() {
        let cache = Tokens::new(Duration::ZERO);
        for key in 0..=TOKENS_MAX {
            get(&cache, key, Some(("old", 3600))).await;
        }
        assert_eq!(get(&cache, 1, None).await, "old");
        assert_eq!(get(&cache, 0, None).await, "down");
    }
}
