//! Commits transactions, and finds the keys on which one has conflicted.

use crate::barrier::Barrier;
use crate::txn::conflict_avoidance::OptionalRead;
use crate::txn::derived_values::Reads;
use crate::txn::{CommitError, Committed, Txn, TxnError};
use futures::FutureExt as _;
use holdfast_machine::{AttemptMark, Command, Key, KeyHash, Outcome, ProposeError};
use holdfast_types::TxnId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tracing::Instrument as _;

/// Why a transaction must be evaluated again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Contended {
    /// It conflicted, and this node has applied its log entry. These records have changed since it read them; there are
    /// none if only a system row or the revision has.
    Changed(BTreeSet<KeyHash>),
    /// It was not proposed, because the leader has reserved one of these keys for another node.
    Reserved(BTreeSet<KeyHash>),
    /// It was not proposed, because another request of this node holds one of these keys.
    Held(BTreeSet<KeyHash>),
}

/// The rows of a proposed transaction, with the indexes at which it saw them.
struct RowVersions {
    read: Reads,
    derived: Vec<Arc<Reads>>,
    optional: Vec<Arc<OptionalRead>>,
    /// Without an index for a blind write.
    written: Vec<(Key, Option<u64>)>,
}

impl Txn {
    /// Gives the transaction an id. Of several transactions with one id, only the first one that reaches the log can take
    /// effect, and the others get its outcome. The id must be new after the index that it contains. With a mark,
    /// it is proposed even if it has no writes.
    pub fn identify(&mut self, id: TxnId, mark: Option<AttemptMark>) {
        self.id = Some(Box::new((id, mark)));
    }

    /// The outcome of the transaction with this id, as far as this view shows.
    pub fn outcome_of(&self, id: TxnId) -> Result<Option<Outcome>, TxnError> {
        let found = holdfast_machine::outcome_of(&*self.view, id)?;
        Ok(found.map(|(_, outcome)| outcome))
    }

    /// The stored keys of the rows that it writes, and whether each write is blind.
    pub fn written_keys(&self) -> impl Iterator<Item = (&[u8], bool)> {
        let records = self.writes.iter().map(|(key, pending)| (key.as_slice(), pending.is_blind));
        records.chain(self.system.iter().map(|write| (write.key(), false)))
    }

    /// Releases the plaintext, and the view, which keeps old versions on disk.
    fn into_versions(self) -> RowVersions {
        let records = self
            .writes
            .into_iter()
            .map(|(key, pending)| (key, (!pending.is_blind).then_some(pending.replaces)));
        let system = self.system.iter().map(|write| (write.key().to_vec(), Some(write.replaces())));
        RowVersions {
            read: self.asserts,
            derived: self.derived,
            optional: self.optional,
            written: records.chain(system).collect(),
        }
    }
}

/// A read commits nothing, and a span would be a noticeable part of its cost.
fn commit_span(txn: &Txn) -> tracing::Span {
    if txn.has_writes() {
        tracing::info_span!(target: "trace", "commit")
    } else {
        tracing::Span::none()
    }
}

impl Barrier {
    /// Commits the transaction, if nothing that it read has changed. It ignores reservations.
    ///
    /// # Errors
    /// When the transaction conflicts, cannot be proposed now, or its outcome is unknown.
    pub fn commit(
        &self,
        txn: Txn,
        deadline: Duration,
    ) -> impl Future<Output = Result<Committed, CommitError>> {
        let span = commit_span(&txn);
        let proposed = self.propose(txn, deadline, false);
        proposed.map(|done| done?.or(Err(CommitError::Conflict))).instrument(span)
    }

    /// Like [`Barrier::commit`], for a caller that waits for its turn if keys are contended.
    ///
    /// # Errors
    /// When the transaction cannot be proposed now, or its outcome is unknown.
    pub fn commit_in_turn(
        &self,
        txn: Txn,
        deadline: Duration,
    ) -> impl Future<Output = Result<Result<Committed, Contended>, CommitError>> {
        let span = commit_span(&txn);
        self.propose(txn, deadline, true).instrument(span)
    }

    async fn propose(
        &self,
        mut txn: Txn,
        deadline: Duration,
        takes_turns: bool,
    ) -> Result<Result<Committed, Contended>, CommitError> {
        if txn.writes_on_stale_scan() {
            return Err(TxnError::Invariant("it scanned state that may be stale").into());
        }
        let index = txn.index();
        let tallies = std::mem::take(&mut txn.tallies);
        let Some(command) = txn.encrypt(Vec::new())?.map(Command::Transaction) else {
            self.tallies.add(&tallies);
            return Ok(Ok(Committed { index }));
        };
        let versions = txn.into_versions();
        let outcome = if takes_turns {
            self.replica().propose_in_turn(command, deadline).await
        } else {
            self.replica().propose(command, deadline).await.map(Some)
        };
        match outcome {
            Ok(Some(Outcome::Applied { index })) => {
                self.tallies.add(&tallies);
                Ok(Ok(Committed { index }))
            }
            Ok(Some(Outcome::Conflict { .. } | Outcome::OutsideWindow)) => {
                Ok(Err(Contended::Changed(self.changed(&versions)?)))
            }
            Ok(None) => {
                let keys = versions.written.iter().map(|(key, _)| KeyHash::of(key));
                Ok(Err(Contended::Reserved(keys.collect())))
            }
            Ok(Some(Outcome::Malformed(_))) => Err(TxnError::TooLarge("transaction").into()),
            Err(ProposeError::NotProposed(why)) => Err(CommitError::Unavailable(why.to_string())),
            Err(ProposeError::Unknown(why)) => Err(CommitError::Unknown(why.to_string())),
        }
    }

    /// The outcome has only the first bytes of one key, which all records of a mount share.
    fn changed(&self, versions: &RowVersions) -> Result<BTreeSet<KeyHash>, CommitError> {
        let view = self.replica().view().map_err(|fault| {
            tracing::debug!(error = %fault, "cannot read the rows of a conflict");
            CommitError::Conflict
        })?;
        let derived = versions.derived.iter().flat_map(|reads| reads.iter());
        let written = versions.written.iter().filter_map(|(key, at)| Some((key, at.as_ref()?)));
        let used = versions.optional.iter().filter_map(|read| read.if_used());
        let mut changed = BTreeSet::new();
        for (key, at) in versions.read.iter().chain(derived).chain(used).chain(written) {
            if view.written_at(key).map_err(TxnError::from)? != *at {
                changed.extend(KeyHash::exclusive(key));
            }
        }
        Ok(changed)
    }
}
