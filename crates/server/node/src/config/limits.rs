//! The section `[limits]`.

use holdfast_api::Limits;
use holdfast_core::wait_lanes::WaitLimits;
use holdfast_types::parse_duration;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Largest value of a number in `[limits]`.
const COUNT_MAX: usize = 1_000_000;
/// Largest `limits.wait_time`. It leaves time for the work itself before the request times out.
const WAIT_TIME_MAX: Duration = Duration::from_secs(60);
/// Connections and open requests that busy clients must leave to health checks and unsealing.
const SPARE: usize = 256;

/// How much work a node accepts at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitSection {
    /// Number of connections that can wait in the kernel to be accepted. Linux caps it at the sysctl
    /// `net.core.somaxconn`.
    pub listen_backlog: usize,
    /// Maximum number of client connections. At the limit, a new one replaces the longest idle one.
    pub connections: usize,
    /// Maximum number of connections from one IPv4 address or IPv6 /64 network, except a trusted proxy.
    pub connections_per_source: usize,
    /// Maximum number of request slots. Writes can take three quarters of them, and revocations have another
    /// quarter of their own.
    pub requests: usize,
    /// Maximum number of requests that wait for a slot, each for up to five seconds.
    pub queued_requests: usize,
    /// Maximum number of requests that need a slow computation, an external system or a contended
    /// key. They hold no slot.
    pub waiting_requests: usize,
    /// How long such a request waits for its turn, from `1s` to `60s`.
    pub wait_time: String,
    /// Number of slow computations, such as password hashes and RSA keys, that run at once. Defaults
    /// to half the processors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub computations: Option<usize>,
    /// Number of concurrent calls from a mount to an external system that change nothing there, such
    /// as token reviews. One client address can have half of them.
    pub external_calls: usize,
    /// Number of concurrent calls from a mount that change an external system, such as creating
    /// database accounts.
    pub external_changes: usize,
}

impl Default for LimitSection {
    fn default() -> Self {
        let (listener, waiting) = (Limits::default(), WaitLimits::default());
        Self {
            listen_backlog: listener.backlog as usize,
            connections: listener.connections,
            connections_per_source: listener.connections_per_source,
            requests: listener.requests,
            queued_requests: listener.queued_requests,
            waiting_requests: waiting.requests,
            wait_time: format!("{}s", waiting.time.as_secs()),
            computations: None,
            external_calls: waiting.external_calls,
            external_changes: waiting.external_changes,
        }
    }
}

impl LimitSection {
    pub(super) fn check(&self) -> Result<(), (&'static str, &'static str)> {
        let counts = [
            ("limits.listen_backlog", self.listen_backlog),
            ("limits.connections", self.connections),
            ("limits.connections_per_source", self.connections_per_source),
            ("limits.requests", self.requests),
            ("limits.queued_requests", self.queued_requests),
            ("limits.waiting_requests", self.waiting_requests),
            ("limits.computations", self.computations.unwrap_or(1)),
            ("limits.external_calls", self.external_calls),
            ("limits.external_changes", self.external_changes),
        ];
        if let Some((key, _)) = counts.iter().find(|(_, count)| !(1..=COUNT_MAX).contains(count)) {
            return Err((key, "must be 1 to 1000000"));
        }
        if self.wait_time().is_none() {
            return Err(("limits.wait_time", "must be a time from 1s to 60s"));
        }
        if self.connections < self.busy_requests() + SPARE {
            let text = "must be at least 1.25 × limits.requests + limits.waiting_requests + 256, so that health checks get through";
            return Err(("limits.connections", text));
        }
        Ok(())
    }

    fn wait_time(&self) -> Option<Duration> {
        let allowed = Duration::from_secs(1)..=WAIT_TIME_MAX;
        parse_duration(&self.wait_time).ok().filter(|time| allowed.contains(time))
    }

    /// The most requests that no other can displace.
    const fn busy_requests(&self) -> usize {
        self.requests + self.requests.div_ceil(4) + self.waiting_requests
    }

    pub(crate) fn of_listener(&self) -> Limits {
        let usual = Limits::default();
        // One source can have half of the open requests.
        let open_requests =
            2 * (self.busy_requests().max(self.requests + self.queued_requests) + SPARE);
        Limits {
            backlog: u32::try_from(self.listen_backlog).unwrap_or(usual.backlog),
            connections: self.connections,
            connections_per_source: self.connections_per_source,
            requests: self.requests,
            queued_requests: self.queued_requests,
            open_requests: open_requests.max(usual.open_requests),
            small_bodies: (open_requests / 3).max(usual.small_bodies),
            ..usual
        }
    }

    pub(crate) fn of_waiting(&self) -> WaitLimits {
        let usual = WaitLimits::default();
        WaitLimits {
            requests: self.waiting_requests,
            time: self.wait_time().unwrap_or(usual.time),
            computations: self.computations.unwrap_or(usual.computations),
            external_calls: self.external_calls,
            external_changes: self.external_changes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_limit_is_refused_by_name() {
        let refused =
            |text| toml::from_str::<LimitSection>(text).unwrap().check().err().map(|(key, _)| key);
        assert_eq!(refused(""), None);
        assert_eq!(refused("computations = 0"), Some("limits.computations"));
        assert_eq!(refused("wait_time = '2m'"), Some("limits.wait_time"));
        assert_eq!(refused("waiting_requests = 8000"), Some("limits.connections"));
        assert_eq!(refused("waiting_requests = 8000\nconnections = 9536"), None);
    }
}
