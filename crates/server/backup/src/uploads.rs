//! Slots for unauthenticated snapshot uploads. That is possible only while nobody has a token:
//! before a cluster is initialized, and after an interrupted restore.

use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use tokio::sync::oneshot;

/// Maximum number of uploads at once.
const PLACES: usize = 8;
/// Maximum number of clients that have sent only the beginning of a snapshot, or nothing.
const BEGINNINGS: usize = 256;

#[derive(Default)]
pub(crate) struct Uploads {
    /// The networks whose clients are sending. Each has one place, so that a slow client does not keep others out.
    taken: Mutex<BTreeSet<Option<IpAddr>>>,
    /// The last clients that have begun. Dropping one displaces it.
    begun: Mutex<VecDeque<oneshot::Sender<()>>>,
}

/// A place, until it is dropped.
pub(crate) struct Place<'a> {
    uploads: &'a Uploads,
    network: Option<IpAddr>,
}

impl Uploads {
    /// For a client that has begun to send: waits until too many others did so after it.
    pub(crate) async fn displaced(&self) {
        let (place, displaced) = oneshot::channel();
        {
            let mut begun = self.begun.lock();
            if begun.len() == BEGINNINGS {
                begun.pop_front();
            }
            begun.push_back(place);
        }
        drop(displaced.await);
    }

    /// Takes the place of a client's network. `None` if it is taken, or all are.
    pub(crate) fn take(&self, client: Option<IpAddr>) -> Option<Place<'_>> {
        let network = client.map(network_of);
        let mut taken = self.taken.lock();
        if taken.len() >= PLACES || !taken.insert(network) {
            return None;
        }
        Some(Place { uploads: self, network })
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.uploads.taken.lock().remove(&self.network);
    }
}

/// The address, or for IPv6 the /64 network, all of which one host can use.
const fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
        address @ IpAddr::V4(_) => address,
    }
}
