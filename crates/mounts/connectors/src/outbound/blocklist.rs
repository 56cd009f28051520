//! Addresses that a game day makes unreachable for the whole process.

use super::{Error, RESOLVE_TIMEOUT, resolve};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use url::Url;

static BLOCKED: Mutex<Vec<HostPort>> = Mutex::new(Vec::new());
static ATTEMPTS: AtomicU64 = AtomicU64::new(0);

/// A host name or IP address, and a port.
#[derive(Clone, Debug)]
pub struct HostPort(pub(super) String, pub(super) u16);

impl HostPort {
    /// Parses `HOST:PORT`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let port = port.parse().ok().filter(|port| *port != 0)?;
        Some(Self(url::Host::parse(host).ok()?.to_string(), port))
    }

    /// Where a URL or a `HOST:PORT` leads.
    #[must_use]
    pub fn of(address: &str) -> Option<Self> {
        Self::parse(address).or_else(|| {
            let url = Url::parse(address).ok()?;
            Some(Self(url.host_str()?.into(), url.port_or_known_default()?))
        })
    }

    /// Whether both have the same port, and the same name or a common IP address.
    pub async fn overlaps(&self, other: &Self) -> bool {
        if self.1 != other.1 || self.0.eq_ignore_ascii_case(&other.0) {
            return self.1 == other.1;
        }
        let hosts = [self, other].map(|one| one.0.trim_matches(['[', ']']));
        let [own, others] = hosts.map(|host| resolve(host, self.1, RESOLVE_TIMEOUT));
        let (own, others) = tokio::join!(own, others);
        own.iter().any(|address| others.contains(address))
    }
}

/// Replaces the blocked addresses.
pub fn set_blocked(addresses: Vec<HostPort>) {
    *BLOCKED.lock() = addresses;
    ATTEMPTS.store(0, Ordering::Relaxed);
}

/// How often a blocked address was refused since [`set_blocked`].
#[must_use]
pub fn blocked_attempts() -> u64 {
    ATTEMPTS.load(Ordering::Relaxed)
}

/// Call it before each use of a connection. `target` runs only while something is blocked.
///
/// # Errors
/// If the target is blocked.
pub async fn check_blocked(target: impl Fn() -> Option<HostPort>) -> Result<(), Error> {
    let all = BLOCKED.lock().clone();
    for blocked in all {
        if let Some(target) = target()
            && Box::pin(blocked.overlaps(&target)).await
        {
            ATTEMPTS.fetch_add(1, Ordering::Relaxed);
            return Err(Error::Blocked);
        }
    }
    Ok(())
}
