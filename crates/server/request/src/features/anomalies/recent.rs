//! The reads that a node has seen in the current hour.

use holdfast_contract::{Caller, MountEntry};
use holdfast_types::{CanonPath, MountId, NamespaceId};
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

const HOUR_MS: u64 = 60 * 60 * 1000;
/// Maximum memory in bytes per node for one hour of reads in the detection of unusual access.
/// Further reads are skipped, and a metric counts them.
const BYTES_MAX: usize = 8 * 1024 * 1024;
/// Size of an entry without its texts, bytes.
const ENTRY_BYTES: usize = 256;
/// Maximum number of reads per node that await comparison with their access profiles.
const WAITING_MAX: usize = 10_000;
/// A caller that reads more secrets in an hour gets only half of the room, so that it cannot hide what others read.
const MANY_SECRETS: usize = 1_000;
/// Minimum baseline in reads per hour for the detection of unusual read rates. A rate is unusual
/// from ten times the baseline.
pub(super) const RATE_MIN: u64 = 64;
/// Maximum length in characters of a caller's name in the detection of unusual access. Longer names
/// are shortened.
const CALLER_LEN_MAX: usize = 120;

/// A secret was read.
pub(crate) struct Access {
    read: Read,
    mount: Arc<MountEntry>,
    accessor: String,
}

impl Access {
    /// The path is the normalised one within the mount.
    pub(crate) fn new(
        (namespace, mount, path): (NamespaceId, &Arc<MountEntry>, &CanonPath),
        caller: &Caller,
        address: Option<IpAddr>,
    ) -> Self {
        Self {
            read: Read {
                namespace,
                mount: mount.id,
                path: path.as_str().to_owned(),
                caller: Reader { entity_id: caller.entity_id.clone(), name: caller_name(caller) },
                network: address.map(network),
            },
            mount: Arc::clone(mount),
            accessor: caller.accessor.clone(),
        }
    }
}

/// Who has read a secret: an entity, or a name if there is none. Users can choose the names of their tokens, so the name of an
/// entity is only shown.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Reader {
    /// Empty if there is none.
    pub(super) entity_id: String,
    pub(super) name: String,
}

impl Reader {
    /// What tells readers apart: whether it is an entity, and its id or name.
    pub(super) const fn key(&self) -> (bool, &str) {
        if self.entity_id.is_empty() {
            (false, self.name.as_str())
        } else {
            (true, self.entity_id.as_str())
        }
    }
}

impl PartialEq for Reader {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Reader {}

impl Hash for Reader {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

/// Who has read which secret from where.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Read {
    pub(super) namespace: NamespaceId,
    pub(super) mount: MountId,
    pub(super) path: String,
    pub(super) caller: Reader,
    pub(super) network: Option<IpAddr>,
}

/// Reads to compare with what is usual.
#[derive(Clone)]
pub(super) struct Seen {
    pub(super) read: Arc<Read>,
    /// Number of such reads in this hour.
    pub(super) reads: u64,
    pub(super) mount: Arc<MountEntry>,
    /// The accessor of the last token.
    pub(super) accessor: String,
}

struct Count {
    reads: u64,
    /// At this number, the reads are compared again.
    next: u64,
}

/// The reads of the present hour.
#[derive(Default)]
pub(super) struct Recent {
    hour: u64,
    counts: HashMap<Arc<Read>, Count>,
    /// Numbers of entries by caller.
    callers: HashMap<Reader, usize>,
    bytes: usize,
    waiting: VecDeque<Seen>,
}

impl Recent {
    /// Counts a read. Returns false if there is no room.
    pub(super) fn add(&mut self, access: Access, now_ms: u64) -> bool {
        let hour = now_ms / HOUR_MS;
        if hour != self.hour {
            (self.hour, self.bytes) = (hour, 0);
            self.counts.clear();
            self.callers.clear();
        }
        let is_known = self.counts.get_mut(&access.read).map(|count| {
            count.reads += 1;
            count.reads < count.next
        });
        if is_known == Some(true) {
            return true;
        }
        let secrets = self.callers.get(&access.read.caller);
        let has_many = secrets.is_some_and(|secrets| *secrets >= MANY_SECRETS);
        let share = if has_many { 2 } else { 1 };
        if self.waiting.len() >= WAITING_MAX / share {
            return false;
        }
        let read = Arc::new(access.read);
        if is_known.is_none() {
            let caller = read.caller.name.len() + read.caller.entity_id.len();
            let bytes = ENTRY_BYTES + read.path.len() + 2 * caller;
            if self.bytes + bytes > BYTES_MAX / share {
                return false;
            }
            self.bytes += bytes;
            *self.callers.entry(read.caller.clone()).or_default() += 1;
        }
        let count = self.counts.entry(Arc::clone(&read)).or_insert(Count { reads: 1, next: 1 });
        count.next = (count.reads * 2).max(RATE_MIN);
        self.waiting.push_back(Seen {
            read,
            reads: count.reads,
            mount: access.mount,
            accessor: access.accessor,
        });
        true
    }

    /// Numbers of counted and of waiting reads.
    #[cfg(test)]
    pub(super) fn len(&self) -> (usize, usize) {
        (self.counts.len(), self.waiting.len())
    }

    pub(super) fn take(&mut self, limit: usize) -> Vec<Seen> {
        let count = limit.min(self.waiting.len());
        self.waiting.drain(..count).collect()
    }

    /// Takes back what could not be compared.
    pub(super) fn put_back(&mut self, batch: Vec<Seen>) {
        for seen in batch.into_iter().rev() {
            self.waiting.push_front(seen);
        }
    }
}

/// A name for the caller that stays the same when it logs in again.
fn caller_name(caller: &Caller) -> String {
    let mut name = caller.shown_name();
    match &caller.identity {
        // Tokens that were not made by a login often have the same name, but different policies.
        None => {
            let policies = caller.policies.iter().map(String::as_str);
            let mut separator = " (";
            for policy in policies.filter(|policy| !["default", "root"].contains(policy)) {
                // There can be many, and this is done for each read.
                if name.len() > 4 * CALLER_LEN_MAX {
                    break;
                }
                name.push_str(separator);
                name.push_str(policy);
                separator = ", ";
            }
            if separator == ", " {
                name.push(')');
            }
        }
        // Logins create entities with such names.
        Some(identity) if !identity.name.starts_with("entity_") => name.clone_from(&identity.name),
        Some(identity) => {
            // The display name of an AppRole login is only the path of the auth method.
            if let [alias] = &*identity.aliases
                && let Some((_, role)) =
                    alias.metadata.unverified().iter().find(|(key, _)| key == "role_name")
            {
                name.push('/');
                name.push_str(role);
            }
        }
    }
    if let Some((end, _)) = name.char_indices().nth(CALLER_LEN_MAX) {
        name.truncate(end);
    }
    name
}

/// The network of an address: /24 or /48.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits() & !0xff).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (!0 << 80)).into(),
    }
}

pub(super) fn network_text(network: IpAddr) -> String {
    let bits = if network.is_ipv4() { 24 } else { 48 };
    format!("{network}/{bits}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_one_network_are_equal() {
        let text = |address: &str| network_text(network(address.parse().unwrap()));
        assert_eq!(text("10.1.2.3"), "10.1.2.0/24");
        assert_eq!(text("::ffff:10.1.2.3"), "10.1.2.0/24");
        assert_eq!(text("2001:db8:1:2::3"), "2001:db8:1::/48");
    }
}
