//! Public JSON documents of other systems, such as key sets, cached in memory.
//!
//! A document is fetched again when it is ten minutes old, or when it does not contain what the caller needs, such as a
//! new key. Invariants:
//! - one request at a time for each document;
//! - a pause after each request for something that a fresh copy lacked: strangers cannot cause a request each;
//! - a copy or a failure is shared only between askers with the same filter;
//! - while the other system fails, the last copy is used for up to a day.

use crate::http::{Error, Request};
use crate::outbound::Filter;
use parking_lot::Mutex;
use serde_json::Value as Json;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Age after which a document is fetched again.
const FRESH: Duration = Duration::from_secs(600);
/// Maximum age of a cached JWKS or OIDC discovery document that is used while its server fails.
const STALE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Time between two requests for a document that lacks something.
const PAUSE: Duration = Duration::from_secs(10);
/// The same after a failure, if there is a copy.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(60);
/// Time limit of a request: logins wait for it.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of cached JWKS and OIDC discovery documents per node. The least recently used one
/// is evicted.
const DOCUMENTS_MAX: usize = 256;

/// The cache; the last document was used most recently.
static CACHE: Mutex<Vec<(Document, Filter, Arc<Slot>)>> = Mutex::new(Vec::new());

/// Where a document is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    /// Its address.
    pub url: String,
    /// Trusted CA certificates; empty for those of the operating system.
    pub ca_pem: String,
}

#[derive(Default)]
struct Slot {
    copy: Mutex<Option<Copy>>,
    /// The last request. Locked while one is running.
    last: tokio::sync::Mutex<Option<Attempt>>,
}

#[derive(Clone)]
struct Copy {
    json: Arc<Json>,
    fetched: Instant,
}

struct Attempt {
    at: Instant,
    failure: Option<Error>,
    /// There was a fresh copy, which lacked something.
    for_missing: bool,
}

impl Document {
    /// What `pick` finds in the document. If it finds nothing, the document is fetched again, but not too often.
    ///
    /// # Errors
    /// When there is no usable copy and the document cannot be fetched.
    pub async fn find<T>(&self, pick: impl Fn(&Json) -> Option<T>) -> Result<Option<T>, Error> {
        let slot = self.slot(Filter::current()?);
        let found = slot.read(FRESH, &pick);
        if found.is_some() {
            return Ok(found);
        }
        let mut last = slot.last.lock().await;
        let found = slot.read(FRESH, &pick);
        if found.is_some() {
            return Ok(found);
        }
        let has_copy = slot.read(STALE_MAX, |_| Some(())).is_some();
        if last.as_ref().is_none_or(|last| last.is_over(has_copy)) {
            let for_missing = slot.read(FRESH, |_| Some(())).is_some();
            let fetched = self.fetch(has_copy).await;
            let failure = fetched.as_ref().err().cloned();
            if let Ok(json) = fetched {
                *slot.copy.lock() = Some(Copy { json: Arc::new(json), fetched: Instant::now() });
            }
            *last = Some(Attempt { at: Instant::now(), failure, for_missing });
        }
        match last.as_ref().and_then(|last| last.failure.clone()) {
            Some(failure) if slot.read(STALE_MAX, |_| Some(())).is_none() => Err(failure),
            _ => Ok(slot.read(STALE_MAX, pick)),
        }
    }

    async fn fetch(&self, has_copy: bool) -> Result<Json, Error> {
        let mut request =
            Request::get(&self.url).trust(&self.ca_pem).timeout(TIMEOUT).follow_redirects();
        if has_copy {
            request = request.without_retries();
        }
        request.send().await?.successful()?.json()
    }

    fn slot(&self, filter: Filter) -> Arc<Slot> {
        let mut cache = CACHE.lock();
        let known = cache.iter().position(|(other, by, _)| other == self && *by == filter);
        let found = match known {
            Some(at) => cache.remove(at),
            None => (self.clone(), filter, Arc::default()),
        };
        if cache.len() == DOCUMENTS_MAX {
            cache.remove(0);
        }
        let slot = Arc::clone(&found.2);
        cache.push(found);
        slot
    }
}

impl Slot {
    fn read<T>(&self, age_max: Duration, pick: impl Fn(&Json) -> Option<T>) -> Option<T> {
        let copy = self.copy.lock().clone();
        let copy = copy.filter(|copy| copy.fetched.elapsed() < age_max)?;
        pick(&copy.json)
    }
}

impl Attempt {
    /// Whether the next request is allowed.
    fn is_over(&self, has_copy: bool) -> bool {
        let pause = match &self.failure {
            Some(_) if has_copy => PAUSE_AFTER_FAILURE,
            // A key can be newer than a copy that was just made, for example for another mount.
            None if !self.for_missing => Duration::ZERO,
            _ => PAUSE,
        };
        self.at.elapsed() >= pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbound::Asker;
    use crate::outbound::tests::tenant;
    use std::sync::atomic::{AtomicU32, Ordering};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// A server whose document contains the number of requests. It fails after `good` requests.
    async fn counting(good: u32) -> (Document, Arc<AtomicU32>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let count = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&count);
        tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut buffer = [0; 4096];
                let _length = stream.read(&mut buffer).await.unwrap();
                let number = counter.fetch_add(1, Ordering::SeqCst) + 1;
                let status = if number > good { 500 } else { 200 };
                let text = format!(
                    "HTTP/1.1 {status} x\r\nConnection: close\r\nContent-Length: 1\r\n\r\n{number}"
                );
                stream.write_all(text.as_bytes()).await.unwrap();
            }
        });
        let ca_pem = String::new();
        (Document { url, ca_pem }, count)
    }

    async fn find<T>(
        document: &Document,
        pick: impl Fn(&Json) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        Asker::process().scope(document.find(pick)).await
    }

    #[tokio::test]
    async fn tenant_gets_no_copy_that_the_root_namespace_fetched() {
        let (document, _) = counting(u32::MAX).await;
        assert_eq!(find(&document, Json::as_u64).await, Ok(Some(1)));
        let refused = tenant(serde_json::json!({})).scope(document.find(Json::as_u64));
        assert!(matches!(refused.await, Err(Error::Outbound(_))));
    }

    /// Moves the times of a cached document into the past.
    async fn grow_older(document: &Document, by: Duration) {
        let slot =
            document.slot(Asker::process().scope(async { Filter::current() }).await.unwrap());
        if let Some(copy) = slot.copy.lock().as_mut() {
            copy.fetched -= by;
        }
        if let Some(last) = slot.last.lock().await.as_mut() {
            last.at -= by;
        }
    }

    #[tokio::test]
    async fn missing_keys_cause_few_requests() {
        let (document, count) = counting(u32::MAX).await;
        for _ in 0..50 {
            let found = find(&document, |_| None::<()>).await;
            assert_eq!(found, Ok(None));
        }
        assert_eq!(count.load(Ordering::SeqCst), 2);
        grow_older(&document, PAUSE).await;
        let found = find(&document, |json| (json == 3).then_some(())).await;
        assert_eq!(found, Ok(Some(())));
    }

    #[tokio::test]
    async fn new_key_is_found_at_once() {
        let (document, _) = counting(u32::MAX).await;
        for number in [1, 2] {
            let pick = |json: &Json| json.as_u64().filter(|found| *found == number);
            assert_eq!(find(&document, pick).await, Ok(Some(number)));
        }
    }

    #[tokio::test]
    async fn copy_is_used_while_the_server_fails() {
        let (document, count) = counting(1).await;
        let read = || find(&document, |json| json.as_u64());
        assert_eq!(read().await, Ok(Some(1)));
        grow_older(&document, FRESH).await;
        for _ in 0..5 {
            assert_eq!(read().await, Ok(Some(1)));
        }
        assert_eq!(count.load(Ordering::SeqCst), 2);
        grow_older(&document, STALE_MAX).await;
        assert!(read().await.is_err());
    }
}
