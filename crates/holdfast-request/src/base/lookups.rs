//! Runs lookups with limited concurrency.

use futures::executor::block_on;
use holdfast_connectors::gate;
use holdfast_contract::{Answered, LookupError, Waiting, Work, network};
use holdfast_types::{MountId, NamespaceId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

/// Maximum number of queued or running slow computations, such as password hashes, per node.
/// Further ones fail at once, so that logins cannot occupy all request slots.
const CPU_QUEUE_MAX: usize = 64;
/// Maximum number of queued or running slow computations per client and node.
const PER_CLIENT_MAX: usize = 8;
/// Timeout of a request to another system.
pub(crate) const NETWORK_TIME: Duration = Duration::from_secs(30);
/// Maximum number of concurrent requests from a mount to one external system, per node.
const PER_SYSTEM_MAX: usize = 32;
/// Number of limits of a mount. Systems share them, so that a mount with many systems that hang
/// cannot occupy all request slots.
const LIMITS_PER_MOUNT: u64 = 8;
/// Maximum number of concurrent requests from a mount to external systems per client and node.
/// Requests that change an external system are exempt, because they need a token.
const PER_MOUNT_AND_CLIENT_MAX: usize = PER_SYSTEM_MAX / 2;

/// A mount with its namespace. All namespaces have built-in mounts with the same ids, such as that
/// of `sys/`.
pub(crate) type Place = (NamespaceId, MountId);

/// The limits on a node's lookups.
pub(crate) struct Workers {
    cpu_queue: Semaphore,
    cpu: Arc<Semaphore>,
    clients: KeyedSemaphore<Option<IpAddr>>,
    systems: KeyedSemaphore<(Place, u64)>,
    clients_of_mounts: KeyedSemaphore<(Place, Option<IpAddr>)>,
}

impl Workers {
    pub(crate) fn new() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self {
            cpu_queue: Semaphore::new(CPU_QUEUE_MAX),
            // The other half of the cores remains for other requests.
            cpu: Arc::new(Semaphore::new((cores / 2).max(1))),
            clients: KeyedSemaphore::new(PER_CLIENT_MAX),
            systems: KeyedSemaphore::new(PER_SYSTEM_MAX),
            clients_of_mounts: KeyedSemaphore::new(PER_MOUNT_AND_CLIENT_MAX),
        }
    }

    fn places(&self, mount: Place, system: u64) -> Arc<Semaphore> {
        self.systems.of((mount, system % LIMITS_PER_MOUNT))
    }

    /// Runs a lookup for a client's request to a mount.
    pub(crate) async fn answer(
        &self,
        mount: Place,
        client: Option<IpAddr>,
        waiting: Waiting,
    ) -> Answered {
        let Waiting {
            work,
            system,
            run,
            question,
            begun: _,
        } = waiting;
        let give_up = |why| Answered::failed(question, why);
        match work {
            Work::Cpu => {
                let share = self.clients.of(client.map(network));
                let (Ok(_share), Ok(_place)) = (share.try_acquire(), self.cpu_queue.try_acquire())
                else {
                    return give_up(LookupError::Busy);
                };
                let Ok(permit) = Arc::clone(&self.cpu).acquire_owned().await else {
                    return give_up(LookupError::Busy);
                };
                let computed = tokio::task::spawn_blocking(move || {
                    let answered = block_on(run);
                    drop(permit);
                    answered
                });
                computed
                    .await
                    .unwrap_or_else(|_| give_up(LookupError::Busy))
            }
            Work::Network | Work::Change => {
                let share = self.clients_of_mounts.of((mount, client.map(network)));
                let share = match work {
                    Work::Change => None,
                    Work::Cpu | Work::Network => Some(share.try_acquire()),
                };
                let limit = self.places(mount, system);
                let Ok(_permit) = limit.try_acquire() else {
                    return give_up(LookupError::Busy);
                };
                if matches!(share, Some(Err(_))) {
                    return give_up(LookupError::Busy);
                }
                match timeout(NETWORK_TIME, run).await {
                    Ok(answered) => answered,
                    Err(_) => give_up(late()),
                }
            }
        }
    }

    /// Runs a lookup that changes another system, or continues it. The error is the lookup itself:
    /// it is about to change something and must be confirmed, see
    /// [`Lookups::pause`](holdfast_contract::Lookups::pause).
    pub(crate) async fn change(&self, mount: Place, waiting: Waiting) -> Result<Answered, Waiting> {
        let Waiting {
            work,
            system,
            mut run,
            question,
            begun,
        } = waiting;
        let is_confirmed = begun.is_some();
        let begun = begun.or_else(|| {
            let place = self.places(mount, system).try_acquire_owned().ok()?;
            Some((place, Instant::now() + NETWORK_TIME))
        });
        let Some((place, due)) = begun else {
            return Ok(Answered::failed(question, LookupError::Busy));
        };
        match timeout_at(due, gate::until_change(&mut run, is_confirmed)).await {
            Ok(Some(answered)) => Ok(answered),
            Ok(None) => Err(Waiting {
                work,
                system,
                run,
                question,
                begun: Some((place, due)),
            }),
            Err(_) => Ok(Answered::failed(question, late())),
        }
    }
}

fn late() -> LookupError {
    LookupError::Failed("request to the other system timed out".to_owned())
}

/// A limit for each mount, client or other key. Only those in use are stored.
pub struct KeyedSemaphore<K> {
    each: usize,
    known: Mutex<BTreeMap<K, Arc<Semaphore>>>,
}

impl<K: Ord> KeyedSemaphore<K> {
    /// Each key gets this many permits.
    #[must_use]
    pub const fn new(each: usize) -> Self {
        Self {
            each,
            known: Mutex::new(BTreeMap::new()),
        }
    }

    /// The semaphore of a key.
    pub fn of(&self, key: K) -> Arc<Semaphore> {
        let mut known = self.known.lock();
        known.retain(|other, limit| *other == key || Arc::strong_count(limit) > 1);
        let limit = known.entry(key);
        Arc::clone(limit.or_insert_with(|| Arc::new(Semaphore::new(self.each))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::{join_all, pending};
    use futures::poll;
    use holdfast_contract::mounts;
    use std::pin::pin;

    #[tokio::test]
    async fn system_that_hangs_delays_no_other() {
        let workers = Workers::new();
        let hang = |namespace, system| {
            let waiting = Waiting {
                work: Work::Change,
                system,
                run: Box::pin(pending()),
                question: Box::new(()),
                begun: None,
            };
            workers.answer((namespace, mounts::SYSTEM), None, waiting)
        };
        let mut all = pin!(join_all(
            (0..PER_SYSTEM_MAX).map(|_| hang(NamespaceId::ROOT, 1))
        ));
        assert!(poll!(all.as_mut()).is_pending());
        assert!(poll!(pin!(hang(NamespaceId::ROOT, 1))).is_ready());
        assert!(poll!(pin!(hang(NamespaceId::ROOT, 2))).is_pending());
        // Namespaces have built-in mounts with the same ids.
        assert!(poll!(pin!(hang(NamespaceId([1; 16]), 1))).is_pending());
    }

    #[test]
    fn many_systems_share_the_limits_of_a_mount() {
        let workers = Workers::new();
        let mount = (NamespaceId::ROOT, mounts::SYSTEM);
        let limits: Vec<_> = (0..100)
            .map(|system| workers.places(mount, system))
            .collect();
        assert_eq!(workers.systems.known.lock().len(), 8);
        drop(limits);
    }

    #[test]
    fn one_client_cannot_take_all_places() {
        let limits = KeyedSemaphore::new(PER_CLIENT_MAX);
        let at = |text: &str| limits.of(network(text.parse().unwrap()));
        let first = at("2001:db8::1");
        let all = u32::try_from(PER_CLIENT_MAX).unwrap();
        let _taken = first.try_acquire_many(all).unwrap();
        assert!(at("2001:db8::ffff").try_acquire().is_err());
        assert!(at("2001:db8:0:1::1").try_acquire().is_ok());
        assert!(at("10.0.0.1").try_acquire().is_ok());
    }
}
