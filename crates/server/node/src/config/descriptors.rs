//! Fits `[limits]` to the process's open file limit.
//!
//! The kernel assigns the lowest free descriptor, and connections keep only those below a ceiling. Those above it are
//! therefore left for the store, audit devices and snapshots. The lowered limits share the others, so that no kind of
//! connection starves another.

use super::LimitSection;
use holdfast_api::Limits;
use holdfast_core::wait_lanes::WaitLimits;

/// The lowest open file limit with which a node starts.
pub(crate) const OPEN_FILES_MIN: usize = 512;
/// A quarter of the descriptors is reserved, up to this number.
const RESERVE_MAX: usize = 4096;
/// Descriptors that an idle node has open.
const IDLE: usize = 64;
/// Descriptors that outgoing connections leave to incoming ones, such as health checks.
const INCOMING_ONLY: i32 = 32;

/// The limits that a node applies.
pub(crate) struct DescriptorBudget {
    pub(crate) listener: Limits,
    /// For each listener of `api.loopback`.
    pub(crate) loopback: Limits,
    pub(crate) waiting: WaitLimits,
    pub(crate) outgoing_ceiling: i32,
}

impl DescriptorBudget {
    /// Logs what it lowers. `None` below [`OPEN_FILES_MIN`].
    pub(crate) fn new(wanted: &LimitSection, open_files: usize, loopbacks: usize) -> Option<Self> {
        if open_files < OPEN_FILES_MIN {
            return None;
        }
        let ceiling = open_files - (open_files / 4).min(RESERVE_MAX);
        let available = ceiling - IDLE;
        let per_loopback = (available.saturating_sub(demand(wanted)) / 2).max(available / 16);
        let ceiling = i32::try_from(ceiling).unwrap_or(i32::MAX);
        let (listener, waiting) = fit(wanted, available - loopbacks * per_loopback, ceiling);
        let loopback = fit(wanted, per_loopback, ceiling).0;
        let needed = demand(wanted) * if loopbacks == 0 { 1 } else { 3 };
        if available < needed {
            tracing::warn!(
                open_files,
                needed = needed + IDLE + RESERVE_MAX,
                connections = listener.connections,
                connections_per_source = listener.connections_per_source,
                loopback_connections = (loopbacks > 0).then_some(loopback.connections),
                requests = listener.requests,
                waiting_requests = waiting.requests,
                subscribers = listener.subscribers,
                "limits lowered to fit the open file limit; raise RLIMIT_NOFILE (LimitNOFILE= in the systemd unit)"
            );
        }
        Some(Self { listener, loopback, waiting, outgoing_ceiling: ceiling - INCOMING_ONLY })
    }
}

/// Each waiting request can have an outgoing connection.
fn demand(limits: &LimitSection) -> usize {
    limits.connections + limits.waiting_requests + Limits::default().subscribers
}

fn fit(wanted: &LimitSection, available: usize, ceiling: i32) -> (Limits, WaitLimits) {
    let (mut limits, mut waiting) = (wanted.of_listener(), wanted.of_waiting());
    limits.descriptor_ceiling = ceiling;
    if available >= demand(wanted) {
        return (limits, waiting);
    }
    waiting.requests = waiting.requests.min(available / 6);
    let incoming = available - waiting.requests;
    let connections = incoming - limits.subscribers.min(available / 8);
    if connections < limits.connections {
        // Neither one source nor running requests may occupy all connections.
        if limits.connections_per_source < limits.connections {
            limits.connections_per_source = limits.connections_per_source.min(connections / 4 * 3);
        }
        limits.requests = limits.requests.min(connections / 4);
        limits.connections = connections;
    }
    limits.subscribers = limits.subscribers.min(incoming - limits.connections);
    (limits, waiting)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_listeners_fit_below_the_ceiling() {
        let wanted = LimitSection::default();
        for (open_files, loopbacks) in (OPEN_FILES_MIN..60_000).zip((0..3).cycle()) {
            let budget = DescriptorBudget::new(&wanted, open_files, loopbacks).unwrap();
            let (main, waiting) = (&budget.listener, budget.waiting.requests);
            let sockets = |limits: &Limits| limits.connections + limits.subscribers;
            let all = IDLE + sockets(main) + loopbacks * sockets(&budget.loopback) + waiting;
            assert!(i32::try_from(all).unwrap() <= main.descriptor_ceiling);
            assert!(main.requests * 5 / 4 + waiting < main.connections_per_source);
            assert!(budget.loopback.requests > 0 && budget.loopback.subscribers > 0);
            assert!(open_files < 50_000 || budget.loopback.connections == wanted.connections);
        }
    }
}
