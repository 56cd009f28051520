//! Resolves the host names of peers in the background, so that a slow name server delays no other peer.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Interval after which a host name is resolved again.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(10);
/// Pause after the first failed lookup. It doubles with each further one.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Maximum pause after a failed lookup of a peer's host name.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(4);
/// Maximum duration of a lookup of a peer's host name.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(15);

type NameLookup = BoxFuture<'static, io::Result<Vec<SocketAddr>>>;

/// Asks the system's resolver.
pub(crate) fn look_up(name: String) -> NameLookup {
    Box::pin(async {
        let found = tokio::time::timeout(LOOKUP_TIME_MAX, tokio::net::lookup_host(name)).await??;
        Ok(found.collect())
    })
}

/// The addresses of one peer.
#[derive(Default)]
pub(crate) struct Resolver {
    name: String,
    /// The last result, which stays in use while lookups fail.
    addresses: Vec<SocketAddr>,
    lookup: Option<NameLookup>,
    due_at: Option<Instant>,
    /// Zero unless the last lookup has failed.
    retry_pause: Duration,
}

impl Resolver {
    /// Returns the addresses known so far, and advances the lookup. Call it regularly.
    pub(crate) fn poll(
        &mut self,
        name: &str,
        look_up: impl FnOnce(String) -> NameLookup,
    ) -> &[SocketAddr] {
        if self.name != name {
            *self = Self {
                name: name.to_owned(),
                addresses: std::mem::take(&mut self.addresses),
                ..Self::default()
            };
        }
        if let Ok(address) = name.parse() {
            self.addresses = vec![address];
        } else if self.due_at.is_none_or(|at| at <= Instant::now()) {
            let lookup = self.lookup.get_or_insert_with(|| look_up(name.to_owned()));
            if let Some(result) = lookup.now_or_never() {
                self.lookup = None;
                self.due_at = Some(Instant::now() + self.record(result));
            }
        }
        &self.addresses
    }

    /// Returns the time until the next lookup.
    fn record(&mut self, result: io::Result<Vec<SocketAddr>>) -> Duration {
        let (host, has_failed) = (&self.name, !self.retry_pause.is_zero());
        match result {
            Ok(addresses) => {
                if has_failed {
                    tracing::info!(host, "peer host name resolves again");
                }
                (self.addresses, self.retry_pause) = (addresses, Duration::ZERO);
                RESOLVE_INTERVAL
            }
            Err(error) => {
                if !has_failed {
                    tracing::warn!(host, %error, "cannot resolve peer host name");
                }
                self.retry_pause = (self.retry_pause * 2).clamp(RETRY_PAUSE, RETRY_PAUSE_MAX);
                self.retry_pause
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::ready;

    #[tokio::test(start_paused = true)]
    async fn failed_lookups_back_off_and_keep_all_addresses() {
        let both = ["[::1]:1", "127.0.0.1:1"].map(|text| text.parse::<SocketAddr>().unwrap());
        let (mut resolver, mut lookups) = (Resolver::default(), 0);
        resolver.poll("one.test:1", |_| ready(Ok(both.to_vec())).boxed());
        for _ in 0..200 {
            let fail = |_| {
                lookups += 1;
                ready(Err(io::ErrorKind::NotFound.into())).boxed()
            };
            assert_eq!(resolver.poll("one.test:1", fail), both);
            tokio::time::advance(Duration::from_millis(100)).await;
        }
        assert_eq!(lookups, 6);
    }
}
