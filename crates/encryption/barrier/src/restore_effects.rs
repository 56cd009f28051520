//! What ends when a snapshot is restored, and the signal that history was lost, which a quorum recovery raises too.
//!
//! Tokens, codes and nonces that clients have must not be valid again because of an old state. They are stored as keyed
//! hashes. The last transaction of a restore writes a random salt, and all these hashes depend on it, so nothing that was
//! issued before can be found. It also writes the seal epoch, so the salt does not change while a node has keys.
//!
//! Other credentials store a [`RestoreId`]. Their times do not tell whether they predate a restore, because clocks differ.

use crate::name::Name;
use crate::open_keys::OpenKeys;
use crate::time::STAMP_AHEAD_MS_MAX;
use crate::txn::{Txn, TxnError};
use holdfast_machine::{StorageFault, SystemKey, View};
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;

/// Identifies a restore. IDs are random, but increase within a cluster. The default stands for no restore, and for those
/// before format 10.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreId(pub(crate) u64);

/// The last restored snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    pub(crate) salt: [u8; 16],
    /// When it was restored: the cluster's clock, milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Index of the last log entry that it contains.
    pub snapshot_index: u64,
    /// The cluster's clock at this entry.
    pub snapshot_ms: u64,
    /// This member and the next follow the others, where earlier releases ignore them.
    #[serde(skip)]
    pub(crate) id: RestoreId,
    /// The latest time that this cluster, or one whose snapshot it has restored, can have written before the restore.
    #[serde(skip)]
    pub(crate) latest_stamp_ms: u64,
}

impl Restored {
    /// Gives this restore an ID. Every member must be able to store it.
    pub(crate) fn identify(&mut self, previous: Option<&Self>, random: u64) {
        let (id, stamp_ms) = previous.map_or((0, 0), |last| (last.id.0, last.latest_stamp_ms));
        // Small steps from a random start keep the ranges of different clusters apart.
        self.id = RestoreId(id + 1 + (random >> if id == 0 { 1 } else { 40 }));
        let clock_ms = self.at_ms.max(self.snapshot_ms);
        self.latest_stamp_ms = stamp_ms.max(clock_ms.saturating_add(STAMP_AHEAD_MS_MAX));
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let row = (self, self.id, self.latest_stamp_ms);
        postcard::serialize_with_flavor(&row, vec![VERSION])
            .expect("plain data that postcard can encode")
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut last, rest) =
            postcard::take_from_bytes::<Self>(bytes.strip_prefix(&[VERSION])?).ok()?;
        if !rest.is_empty() {
            (last.id, last.latest_stamp_ms) = postcard::from_bytes(rest).ok()?;
        }
        Some(last)
    }

    /// The last restored snapshot in a view, with the index at which the restore was completed.
    pub(crate) fn of(view: &dyn View) -> Result<Option<(Self, u64)>, StorageFault> {
        let Some(row) = view.get(&SystemKey::Restored.to_bytes())? else {
            return Ok(None);
        };
        let decoded = Self::decode(&row.value)
            .ok_or_else(|| StorageFault("the restored row does not decode".to_owned()))?;
        Ok(Some((decoded, row.written_at)))
    }
}

/// What an unsealed node needs to know of the last restore.
#[derive(Default)]
pub(crate) struct LastRestore {
    /// Begins what is hashed or authenticated for clients; empty if no snapshot was restored.
    pub(crate) salt: Vec<u8>,
    /// When it was completed, milliseconds since the Unix epoch; 0 if there was none.
    pub(crate) at_ms: u64,
    /// The log index of that.
    pub(crate) index: u64,
    pub(crate) snapshot_ms: u64,
    pub(crate) id: RestoreId,
    pub(crate) latest_stamp_ms: u64,
}

impl OpenKeys {
    /// Reads the last restore from the first view that these keys are used with.
    pub(crate) fn learn_restore(&self, view: &dyn View) -> Result<(), StorageFault> {
        if self.last_restore.get().is_some() {
            return Ok(());
        }
        let last = match Restored::of(view)? {
            None => LastRestore::default(),
            Some((restored, index)) => LastRestore {
                index,
                snapshot_ms: restored.snapshot_ms,
                salt: [&b"restored\0"[..], &restored.salt].concat(),
                at_ms: restored.at_ms,
                id: restored.id,
                latest_stamp_ms: restored.latest_stamp_ms.max(restored.at_ms),
            },
        };
        // Another transaction may have read the same row.
        let _same = self.last_restore.set(last);
        Ok(())
    }

    pub(crate) fn restore_salt(&self) -> &[u8] {
        let last = self.last_restore.get();
        last.map_or(&[][..], |last| last.salt.as_slice())
    }
}

/// A restore or a quorum recovery. Other systems may have seen changes that the state lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryLoss {
    /// What was written up to this cluster time may be outdated.
    pub at_ms: u64,
    /// Changes after this time are missing.
    pub after_ms: u64,
}

impl Txn {
    /// The last quorum recovery. It begins only after seconds of silence, so no later timestamp is as early as `at_ms`.
    fn last_recovery(&self) -> Option<HistoryLoss> {
        let row = self.view.get(&SystemKey::RecoveredAt.to_bytes()).transpose()?;
        // An unreadable row must not look like no recovery.
        let bytes = row.ok().and_then(|row| row.value.try_into().ok());
        let after_ms = bytes.map_or_else(|| self.now_ms(), u64::from_be_bytes);
        Some(HistoryLoss { at_ms: after_ms.saturating_add(STAMP_AHEAD_MS_MAX), after_ms })
    }

    /// The later of the last restore and the last quorum recovery.
    #[must_use]
    pub fn history_loss(&self) -> Option<HistoryLoss> {
        let restored = self
            .keys
            .last_restore
            .get()
            .filter(|last| last.at_ms > 0)
            .map(|last| HistoryLoss { at_ms: last.at_ms, after_ms: last.snapshot_ms });
        restored.into_iter().chain(self.last_recovery()).max_by_key(|loss| loss.at_ms)
    }

    /// Whether history was lost after this time of [`Txn::now_ms`].
    #[must_use]
    pub fn has_lost_history_since(&self, time_ms: u64) -> bool {
        self.history_loss().is_some_and(|loss| loss.at_ms >= time_ms)
    }

    /// Whether uses of a credential can be among the lost history.
    #[must_use]
    pub fn may_have_lost_uses(&self, after_restore: RestoreId, created_ms: u64) -> bool {
        self.predates_restore(after_restore, created_ms)
            || self.last_recovery().is_some_and(|loss| loss.at_ms >= created_ms)
    }

    /// Whether a record has not been written since the last restore, not even with a new key.
    pub fn is_as_restored(&mut self, name: &Name) -> Result<bool, TxnError> {
        let path = self.encrypt_name(name)?;
        let restored_at = self.keys.last_restore.get().map_or(0, |last| last.index);
        Ok((1..restored_at).contains(&self.view.written_at(&path.key)?))
    }

    /// The ID of the last restore, which a new credential stores as `after_restore`.
    #[must_use]
    pub fn restore_id(&self) -> RestoreId {
        let last = self.keys.last_restore.get();
        last.map(|last| last.id).unwrap_or_default()
    }

    /// Whether a record came from a snapshot. If it can be used only once, it may have been used since. The index at which it
    /// was written does not tell: a rotation of the keys writes all records again.
    #[must_use]
    pub fn predates_restore(&self, after_restore: RestoreId, created_ms: u64) -> bool {
        match self.restore_id() {
            RestoreId(0) => self.was_restored_since(created_ms),
            last => last != after_restore,
        }
    }

    /// Whether a snapshot was restored after this time, in milliseconds since the Unix epoch. It is exact only for
    /// [`Txn::now_ms`] of the same cluster, so credentials use [`Txn::predates_restore`].
    #[must_use]
    pub fn was_restored_since(&self, created_ms: u64) -> bool {
        let last = self.keys.last_restore.get();
        last.is_some_and(|last| last.at_ms > 0 && last.at_ms >= created_ms)
    }
}
