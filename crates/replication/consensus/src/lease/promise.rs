//! The voters' promise: after acknowledging a leader, a node votes for no one, itself included, for the time that the
//! leader has asked for.
//!
//! openraft's own lease does not suffice. Each voter chooses its length, and it does not hold back a restarted leader.
//!
//! A promise and a vote are both checked after Raft has processed them, just before they leave this node. So whichever
//! is second is withheld.

use super::PROMISE_MAX;
use crate::format;
use crate::inner::Inner;
use crate::inspect::{EntryPayload, read_entry};
use crate::raft_types::LeaderId;
use crate::records;
use holdfast_machine::{Command, FormatGate, StorageFault, SystemKey, View as _, Write};
use holdfast_types::limits::APPEND_BYTES_MAX;
use std::time::Duration;

/// What this process has promised, and whom it has voted for.
#[derive(Debug, Default)]
pub(super) struct Promise {
    until: Duration,
    voted: Option<LeaderId>,
}

impl Promise {
    /// Promises not to vote before `until`. Returns false if this node has voted for a later leader.
    pub(super) fn make(&mut self, leader: LeaderId, until: Duration) -> bool {
        let is_possible = self.voted <= Some(leader);
        if is_possible {
            self.until = self.until.max(until);
        }
        is_possible
    }

    /// Keeps the promise that the previous process may have made just before it ended.
    fn restart(&mut self, now: Duration, length: Duration) {
        self.until = self.until.max(now + length);
    }

    pub(super) const fn left(&self, now: Duration) -> Duration {
        self.until.saturating_sub(now)
    }

    /// Records a vote, unless the promise forbids it. A leader transfers its leadership only after all leases have ended.
    pub(super) fn vote(&mut self, candidate: LeaderId, is_transfer: bool, now: Duration) -> bool {
        let is_free = is_transfer || self.until <= now;
        if is_free {
            self.voted = self.voted.max(Some(candidate));
        }
        is_free
    }
}

fn decode(value: &[u8]) -> Duration {
    <[u8; 4]>::try_from(value).map_or(PROMISE_MAX, |bytes| {
        Duration::from_millis(u64::from(u32::from_be_bytes(bytes))).min(PROMISE_MAX)
    })
}

/// The index at which the row [`SystemKey::Promise`] was written, and its value. Both are zero if there is none.
pub(super) fn stored(inner: &Inner) -> Result<(u64, Duration), StorageFault> {
    let row = inner.state.view().get(&SystemKey::Promise.to_bytes())?;
    Ok(row.map_or((0, Duration::ZERO), |row| (row.written_at, decode(&row.value))))
}

/// Makes the stored promise as long as the one that this leader asks for. It relies only on voters that have this row.
pub(crate) async fn store(inner: &Inner) {
    let leases = &inner.link.leases;
    let has_leases = |format| FormatGate::READ_LEASES.is_open_at(format);
    if !leases.is_on() || !format::of_cluster(inner).is_some_and(has_leases) {
        return;
    }
    let Ok((replaces, length)) = stored(inner) else {
        return;
    };
    if length < leases.length {
        let value = leases.length_ms().to_be_bytes().to_vec();
        records::put_row(inner, SystemKey::Promise, replaces, value).await;
    }
}

/// Call it when Raft has replayed the log, before it gets any message.
pub(crate) fn resume(inner: &Inner) {
    // After a fault the node stops anyway.
    let length = longest(inner).unwrap_or(PROMISE_MAX);
    let leases = &inner.link.leases;
    leases.promise.lock().restart(leases.now(), length);
    leases.note_truncation(inner.log.bounds().last.unwrap_or(0));
}

/// The longest promise that a leader may rely on. This node may have acknowledged the row without having applied it.
fn longest(inner: &Inner) -> Result<Duration, StorageFault> {
    let mut from = inner.state.applied().position.index + 1;
    let (_, mut longest) = stored(inner)?;
    let end = inner.log.bounds().last.unwrap_or(0) + 1;
    let key = SystemKey::Promise.to_bytes();
    while from < end {
        let entries = inner.log.read(from, end, APPEND_BYTES_MAX)?;
        from = entries.last().map_or(end, |(index, _)| index + 1);
        for (_, entry) in entries {
            let payload = read_entry(entry).map(|entry| entry.payload);
            let Ok(EntryPayload::Command(Command::Transaction(transaction))) = payload else {
                continue;
            };
            for write in transaction.writes {
                if let Write::Put(put) = write
                    && put.key == key
                {
                    longest = longest.max(decode(&put.value));
                }
            }
        }
    }
    Ok(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    const fn leader(term: u64) -> LeaderId {
        LeaderId { term, node_id: 1 }
    }

    #[test]
    fn vote_waits_for_the_promise_except_in_a_transfer() {
        let mut promise = Promise::default();
        assert!(promise.make(leader(1), ms(300)) && promise.make(leader(1), ms(200)));
        assert!(!promise.vote(leader(2), false, ms(299)));
        assert!(promise.make(leader(1), ms(400)), "that vote was withheld");
        assert!(promise.vote(leader(2), true, ms(300)));
        assert!(promise.vote(leader(3), false, ms(400)));
    }

    #[test]
    fn no_promise_is_made_to_a_leader_before_the_last_vote() {
        let mut promise = Promise::default();
        assert!(promise.vote(leader(2), false, ms(0)));
        assert!(!promise.make(leader(1), ms(300)));
        assert_eq!(promise.left(ms(0)), Duration::ZERO);
        assert!(promise.make(leader(2), ms(300)));
    }
}
