//! What a node that starts has stored about the members.
//!
//! Neither the configuration nor the committed membership shows who is a member then. The configuration may list nodes that
//! were removed since. After a crash, a node knows its last entries, but not that they are committed. If one of the two
//! counted, the certificate of a removed node would be accepted again whenever another node restarts.

use crate::codec;
use crate::member::{Member, MemberInfo};
use crate::raft_types::{Membership, Payload};
use holdfast_store::Stores;
use holdfast_types::limits::APPEND_BYTES_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// The members by the log, committed or not.
#[derive(Default)]
pub(crate) struct StoredMembers {
    last: Membership,
    /// The members of earlier memberships that are not in the last one.
    pub(crate) removed: BTreeSet<u64>,
}

impl StoredMembers {
    /// Reads them from the state, and from the entries that it has not applied. Ignores what is unreadable, because Raft does
    /// not start then.
    pub(crate) fn read(stores: &Stores) -> Self {
        let mut found = Self::default();
        let applied = stores.state.applied();
        let stored = applied.membership.as_deref();
        if let Some(Ok(stored)) = stored.map(codec::to_stored_membership) {
            found.add(stored.membership().clone());
        }
        let mut next = applied.log_id.map(|_| applied.position.index).map_or(0, |index| index + 1);
        while let Ok(entries) = stores.log.read(next, u64::MAX, APPEND_BYTES_MAX)
            && !entries.is_empty()
        {
            for (index, bytes) in entries {
                next = index + 1;
                if let Ok(entry) = codec::to_entry_bytes(bytes)
                    && let Payload::Membership(membership) = entry.payload
                {
                    found.add(membership);
                }
            }
        }
        found
    }

    pub(crate) fn is_sole_voter(&self, node: u64) -> bool {
        self.last.voter_ids().eq([node])
    }

    fn add(&mut self, next: Membership) {
        let before = std::mem::replace(&mut self.last, next);
        self.removed.extend(before.nodes().map(|(id, _)| *id));
        let last = &self.last;
        self.removed.retain(|id| last.get_node(id).is_none());
    }

    /// The last members; none on a node without a membership. Nodes may have moved while this one was off, so the configured
    /// addresses are used, if there are any.
    pub(crate) fn last(&self, configured: &[Member]) -> BTreeMap<u64, MemberInfo> {
        let members = self.last.nodes().map(|(id, info)| {
            let configured = configured.iter().find(|member| member.id.0 == *id);
            let info = configured.map_or(info, |member| &member.info);
            (*id, info.clone())
        });
        members.collect()
    }
}
