//! Limits on handshakes in progress, one for each source.
//!
//! Anyone who can send UDP to the peer port can start handshakes and never finish them. Each source has its own
//! slots, so that such a flood cannot take those of the members. A source address counts only once it is verified by
//! a QUIC Retry; until then it may be forged.

use holdfast_types::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

/// Maximum number of concurrent peer handshakes from unverified addresses. Further clients must
/// first answer a QUIC Retry, which costs a round trip.
const UNVERIFIED_MAX: usize = 8;
/// Maximum number of concurrent peer handshakes per member address. A member dials for calls and
/// snapshots, and may have abandoned some handshakes in a crash.
const MEMBER_MAX: usize = 8;
/// Maximum number of concurrent peer handshakes per host that is not a member. Several nodes may
/// share a host behind a NAT or a relay.
const HOST_MAX: usize = 32;
/// Maximum number of concurrent peer handshakes from all hosts that are not members.
const HOSTS_MAX: usize = 128;

/// Where a handshake comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// The address is not verified yet.
    Unverified,
    /// The address configured for this member.
    Member(NodeId),
    /// Any other address: one of IPv4, or a /64 network of IPv6, which usually belongs to one host or site.
    Host(IpAddr),
}

impl Source {
    pub(super) fn host(address: IpAddr) -> Self {
        Self::Host(match address.to_canonical() {
            IpAddr::V6(address) => {
                Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into()
            }
            v4 => v4,
        })
    }
}

/// The handshakes in progress.
#[derive(Default)]
pub(super) struct Handshakes {
    /// Sources without a handshake have no entry, so the limits bound this map too.
    pending: Mutex<BTreeMap<Source, usize>>,
}

/// The place of one handshake; free again when dropped.
pub(super) struct Slot {
    handshakes: Arc<Handshakes>,
    source: Source,
}

impl Handshakes {
    /// Takes a slot, if the source has one left.
    pub(super) fn begin(self: &Arc<Self>, source: Source) -> Option<Slot> {
        let mut pending = self.pending.lock();
        let own = pending.get(&source).copied().unwrap_or(0);
        let has_room = match source {
            Source::Unverified => own < UNVERIFIED_MAX,
            Source::Member(_) => own < MEMBER_MAX,
            Source::Host(_) => {
                let hosts = pending.iter().filter(|(source, _)| matches!(source, Source::Host(_)));
                own < HOST_MAX && hosts.map(|(_, count)| count).sum::<usize>() < HOSTS_MAX
            }
        };
        has_room.then(|| {
            pending.insert(source, own + 1);
            Slot { handshakes: self.clone(), source }
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut pending = self.handshakes.pending.lock();
        if let Some(count) = pending.get_mut(&self.source) {
            *count -= 1;
            if *count == 0 {
                pending.remove(&self.source);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes slots until the source has none left.
    fn fill(handshakes: &Arc<Handshakes>, source: Source) -> Vec<Slot> {
        std::iter::from_fn(|| handshakes.begin(source)).collect()
    }

    #[test]
    fn full_sources_leave_slots_to_members() {
        let handshakes = Arc::new(Handshakes::default());
        let mut held = fill(&handshakes, Source::Unverified);
        assert_eq!(held.len(), UNVERIFIED_MAX);
        for host in 1..=100 {
            held.extend(fill(&handshakes, Source::host([10, 0, 0, host].into())));
        }
        assert_eq!(held.len(), UNVERIFIED_MAX + HOSTS_MAX);
        held.extend(fill(&handshakes, Source::Member(NodeId(1))));
        let two = fill(&handshakes, Source::Member(NodeId(2)));
        assert_eq!(two.len(), MEMBER_MAX);

        drop((held, two));
        assert!(handshakes.pending.lock().is_empty());
    }

    #[test]
    fn one_host_cannot_take_all_slots() {
        let handshakes = Arc::new(Handshakes::default());
        let site = |text: &str| Source::host(text.parse().unwrap());
        for (one, same, other) in [
            ("10.0.0.1", "::ffff:10.0.0.1", "10.0.0.2"),
            ("2001:db8::1", "2001:db8::ffff:1", "2001:db8:0:1::1"),
        ] {
            let held = fill(&handshakes, site(one));
            assert_eq!(held.len(), HOST_MAX);
            assert!(handshakes.begin(site(same)).is_none(), "{same}");
            assert!(handshakes.begin(site(other)).is_some(), "{other}");
        }
    }
}
