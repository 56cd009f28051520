//! Replaces the state of the cluster with a snapshot.
//!
//! ```text
//! mark      write the row `restore`, seal the cluster, remove seal configuration and key ring
//! keep      write a snapshot of the old state to disk
//! delete    the old records     ┐ in transactions of limited size, which assert the mark
//! write     the new records     ┘
//! finish    write seal configuration and key ring, remove the mark
//! ```
//! From the mark on no node has keys, and nobody can unseal or initialise the cluster. The mark stays if this node
//! crashes; then the same restore on any node completes it. The old seal configuration and key ring are in the mark until
//! the old state is on disk, and no record is deleted before.
//!
//! Node records and the membership are not part of a snapshot and do not change. Cluster time only moves forward. Records of the
//! running cluster are carried over (see `carry_over.rs`). The snapshot of another cluster pauses outgoing work (see `instance.rs`).

use super::carry_over::{self, Carry};
use super::format::{Marks, PART_BYTES, PART_ROWS, SnapshotError, SnapshotHeader, tag, tag_key};
use super::reader::{Snapshot, SnapshotReader};
use super::writer::{RecordSource, SnapshotWriter};
use crate::barrier::Barrier;
use crate::environment::Entropy;
use crate::instance::Instance;
use crate::restore_effects::{RestoreId, Restored};
use crate::seal::{SealConfig, ShareSeal, put_seal};
use crate::txn::TxnError;
use futures::stream::{self, TryStreamExt};
use holdfast_machine::{
    Calendar, Command, Delete, FormatGate, Key, Malformed, Outcome, ProposeError, Put, Row, Space,
    StorageFault, SystemKey, Transaction, Unavailable, View, Write,
};
use holdfast_types::{ClusterId, TxnId};
use serde::{Deserialize, Serialize};
use std::io::Read;
use std::time::Duration;
use subtle::ConstantTimeEq;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Who restores a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restorer {
    /// Anyone, because the cluster is not initialised or its last restore was rejected. It must still be so.
    Anyone,
    /// A caller who may do it.
    Operator {
        /// Also restore snapshots of other clusters, or from before a change of the key shares.
        force: bool,
    },
}

/// Writes the old state to disk and returns the file as it was read back.
pub type Keep = Box<dyn FnOnce(SnapshotWriter) -> Result<Snapshot, String> + Send>;

/// Why a snapshot was not restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The file is not what it should be. The state is unchanged.
    #[error("{0}; to restore it all the same, use --force")]
    NeedsForce(&'static str),
    /// The state is unchanged.
    #[error("the cluster was sealed, initialized or restored in the meantime; nothing was changed")]
    Changed,
    /// Some members may be unable to read the snapshot's records. The state is unchanged.
    #[error(
        "the snapshot has data format {snapshot}, but this cluster has format {cluster}; nothing was changed. Upgrade all nodes, wait until all are reachable, and restore it again"
    )]
    Format {
        /// The format of the snapshot.
        snapshot: u32,
        /// The format of this cluster.
        cluster: u32,
    },
    /// The state is unchanged.
    #[error(
        "the snapshot is from an early release or a sealed node, so its restore would lose the rotated keys of this cluster; restore it into a new cluster"
    )]
    LosesRotation,
    /// Another snapshot is being restored, and its records are partly written.
    #[error("another snapshot was not restored completely; restore that one again first")]
    Other,
    /// Another restore of the same snapshot has begun.
    #[error("the same snapshot is being restored by another request, which goes on")]
    Superseded,
    /// The old state could not be kept. It is unchanged, but sealed.
    #[error("the old state could not be saved, so it was not replaced ({0}); unseal the cluster")]
    NotKept(String),
    /// The file cannot be read any more.
    #[error("{0}; restore the snapshot again to complete it")]
    File(#[from] SnapshotError),
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageFault),
    /// The cluster does not accept writes.
    #[error("{0}; restore the snapshot again to complete it")]
    Unavailable(Unavailable),
    /// The state machine refused a transaction: a bug.
    #[error("the snapshot cannot be restored: {0}")]
    Refused(Malformed),
}

/// The row that exists while a snapshot is restored.
#[derive(Serialize, Deserialize)]
struct Mark {
    /// The hashes of the snapshots that can complete the restore: the given one and that of the old state. Each has
    /// two, its digest and the hash of its beginning.
    snapshots: Vec<[u8; 32]>,
    /// Seal configuration and key ring of the old state, until it was kept.
    old: Option<OldKeys>,
    /// The cluster of the old state. It follows the other members, where earlier releases ignore it.
    #[serde(skip)]
    cluster: Option<ClusterId>,
}

#[derive(Clone, Serialize, Deserialize)]
struct OldKeys {
    #[serde(with = "serde_bytes")]
    config: Vec<u8>,
    #[serde(with = "serde_bytes")]
    keyring: Vec<u8>,
}

const MARK_VERSION: u8 = 1;

impl Mark {
    fn allow(&mut self, snapshot: &Snapshot) {
        self.snapshots.extend([snapshot.end.digest, snapshot.beginning]);
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = postcard::serialize_with_flavor(self, vec![MARK_VERSION])
            .expect("plain data that postcard can encode");
        bytes.extend(self.cluster.iter().flat_map(|cluster| cluster.0));
        bytes
    }

    fn of(view: &dyn View) -> Result<Option<(Self, u64)>, StorageFault> {
        let Some(row) = view.get(&SystemKey::Restore.to_bytes())? else {
            return Ok(None);
        };
        let mark = match row.value.split_first() {
            Some((&MARK_VERSION, rest)) => postcard::take_from_bytes::<Self>(rest).ok(),
            _ => None,
        };
        let (mut mark, rest) =
            mark.ok_or_else(|| StorageFault("the restore row does not decode".to_owned()))?;
        mark.cluster = rest.first_chunk().copied().map(ClusterId);
        Ok(Some((mark, row.written_at)))
    }
}

/// Whether a snapshot is being restored, or a restore was interrupted.
pub(crate) fn is_running(view: &dyn View) -> Result<bool, StorageFault> {
    Ok(view.get(&SystemKey::Restore.to_bytes())?.is_some())
}

/// Longest time for one proposal, and for a transaction until the restore gives up.
const PROPOSAL_TIME: Duration = Duration::from_secs(10);
const DEADLINE: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Number of transactions that are proposed at once.
const IN_FLIGHT: usize = 4;

type Writes = Result<Vec<Write>, RestoreError>;

impl Barrier {
    /// Whether a snapshot is being restored, or a restore was interrupted.
    pub fn is_restoring(&self) -> Result<bool, StorageFault> {
        is_running(&*self.replica().view()?)
    }

    /// Whether an unseal of this node has found that the restored archive was altered. Nobody can have a token then.
    pub fn has_rejected_restore(&self) -> Result<bool, StorageFault> {
        Ok(self.has_rejected(self.replica().view()?.written_at(&SystemKey::Keyring.to_bytes())?))
    }

    fn has_rejected(&self, keyring_at: u64) -> bool {
        *self.rejected_keyring.lock() == Some(keyring_at)
    }

    /// Whether a file that begins so can complete the interrupted restore. True if there is none.
    pub fn accepts_snapshot(&self, beginning: &[u8; 32]) -> Result<bool, StorageFault> {
        let mark = Mark::of(&*self.replica().view()?)?;
        Ok(mark.is_none_or(|(mark, _)| {
            let mut known = mark.snapshots.iter();
            known.any(|known| bool::from(known.ct_eq(beginning)))
        }))
    }

    /// Sets what collects the data that outlives a restore. Only the first call has an effect.
    pub fn carry(&self, carry: Carry) {
        let _already_set = self.carry.set(carry);
    }

    /// Replaces the state with a snapshot that was checked. `source` is the same snapshot, not in an archive. The cluster
    /// is then sealed, and the shares of the snapshot unseal it.
    ///
    /// # Errors
    /// When it is not allowed or was not completed; the error says whether the state changed.
    pub async fn restore(
        &self,
        snapshot: &Snapshot,
        source: impl Read + Send,
        restorer: Restorer,
        keep: Keep,
    ) -> Result<Restored, RestoreError> {
        self.replica().read_index(PROPOSAL_TIME).await.map_err(RestoreError::Unavailable)?;
        // The node forgets its keys when the cluster is sealed.
        let marks = self.begin_local().ok().map(|txn| Marks::of(&txn.keys));
        let (mut mark, mut marked_at) = self.mark(snapshot, restorer).await?;
        self.forget_keys();
        if let Some(old) = mark.old.take() {
            match self.keep(&old, marks, keep).await {
                Ok(kept) => mark.allow(&kept),
                Err(why) => {
                    self.put_back(old, marked_at).await?;
                    return Err(RestoreError::NotKept(why));
                }
            }
            marked_at = self.write_mark(&mark, marked_at).await?;
        }
        self.delete_records(marked_at).await?;
        self.write_records(snapshot, source, marked_at).await?;
        self.finish(snapshot, &mark, marked_at).await
    }

    /// Writes the mark. Returns it with the index at which it was written.
    async fn mark(
        &self,
        snapshot: &Snapshot,
        restorer: Restorer,
    ) -> Result<(Mark, u64), RestoreError> {
        let view = self.replica().view()?;
        let cluster = view.format()?;
        if snapshot.header.format > cluster {
            let snapshot = snapshot.header.format;
            return Err(RestoreError::Format { snapshot, cluster });
        }
        if let Some((mark, marked_at)) = Mark::of(&*view)? {
            if !mark.snapshots.contains(&snapshot.end.digest) {
                return Err(RestoreError::Other);
            }
            // It is written again, so that an earlier restore that still runs ends.
            let marked_at = self.write_mark(&mark, marked_at).await?;
            return Ok((mark, marked_at));
        }
        let rows = [SystemKey::SealConfig, SystemKey::Keyring].map(SystemKey::to_bytes);
        let (config, keyring) = (view.get(&rows[0])?, view.get(&rows[1])?);
        let mut mark = Mark {
            snapshots: Vec::new(),
            old: None,
            cluster: SealConfig::of(&*view)?.map(|config| config.cluster),
        };
        mark.allow(snapshot);
        let mut asserts = Vec::new();
        let mut writes = Vec::new();
        match (restorer, config, keyring) {
            (Restorer::Anyone, None, None) => {
                asserts = rows.into_iter().map(|key| (key, 0)).collect();
            }
            (Restorer::Anyone, Some(config), Some(keyring))
                if self.has_rejected(keyring.written_at) =>
            {
                let removed = rows.into_iter().zip([config, keyring]);
                writes.extend(removed.map(|(key, row)| remove(key, row.written_at)));
            }
            (Restorer::Operator { force }, Some(config), Some(keyring)) => {
                self.check(snapshot, force)?;
                self.carry_over(snapshot, &mut asserts, &mut writes)?;
                let removed = rows.into_iter().zip([&config, &keyring]);
                writes.extend(removed.map(|(key, row)| remove(key, row.written_at)));
                mark.old = Some(OldKeys { config: config.value, keyring: keyring.value });
            }
            _ => return Err(RestoreError::Changed),
        }
        writes.push(put(SystemKey::Restore, 0, mark.encode()));
        writes.push(Write::Put(put_seal(&*view)?));
        match self.apply(asserts, writes).await {
            Err(RestoreError::Superseded) => Err(RestoreError::Changed),
            marked => Ok((mark, marked?)),
        }
    }

    /// Checks that a snapshot belongs to this cluster. This node must be unsealed: the caller had a token.
    fn check(&self, snapshot: &Snapshot, force: bool) -> Result<(), RestoreError> {
        let mut txn = self.begin_local().map_err(|_| RestoreError::Changed)?;
        if force {
            return Ok(());
        }
        let refuse = |why| Err(RestoreError::NeedsForce(why));
        if snapshot.header.cluster != txn.keys.cluster {
            return refuse("the snapshot is of another cluster");
        }
        if snapshot.header.time_ms < txn.key_history().map_err(not_carried)?.rotated_ms {
            return refuse(
                "the snapshot is from before a rotation of the CA or the audit key; if keys were stolen, it can be forged, and its restore exposes the running CA",
            );
        }
        if snapshot.unverified.is_some() {
            return refuse(
                "this cluster lacks the archive's root key, so only the unseal can check its MACs",
            );
        }
        if tag(&tag_key(&txn.keys), &snapshot.end.digest) != snapshot.end.tag {
            return refuse(
                "the snapshot was not written by an unsealed node of this cluster with the present audit key",
            );
        }
        let current = SealConfig::of(&*txn.view)?;
        let is_valid = |seal: &ShareSeal| {
            current.iter().flat_map(SealConfig::seals).any(|valid| valid.shares == seal.shares)
        };
        if !snapshot.seal.seals().all(is_valid) {
            return refuse(
                "the key shares were changed after the snapshot, and the old ones would be valid again",
            );
        }
        Ok(())
    }

    /// Adds the data that outlives the restore to its first transaction, which fails if the data has changed since.
    fn carry_over(
        &self,
        snapshot: &Snapshot,
        asserts: &mut Vec<(Key, u64)>,
        writes: &mut Vec<Write>,
    ) -> Result<(), RestoreError> {
        let Some(carry) = self.carry.get() else {
            return Ok(());
        };
        let mut txn = self.begin_local().map_err(|_| RestoreError::Changed)?;
        // An earlier restore is not complete before an unsealed node has taken the data.
        if txn.has_carried().map_err(not_carried)? {
            return Err(RestoreError::Changed);
        }
        let data = carry(&mut txn).map_err(not_carried)?;
        let entropy = &mut Entropy(self.environment());
        if let Some(wrapped) = carry_over::wrap(&snapshot.header, &data, entropy) {
            writes.push(put(SystemKey::Carried, 0, wrapped));
            asserts.extend(txn.read_set(|_| true));
        } else if txn.key_history().map_err(not_carried)?.rotated_ms > 0 {
            return Err(RestoreError::LosesRotation);
        } else {
            tracing::warn!(
                "snapshot has no key for carried data; member records are not carried over"
            );
        }
        Ok(())
    }

    async fn write_mark(&self, mark: &Mark, replaces: u64) -> Result<u64, RestoreError> {
        let seal = Write::Put(put_seal(&*self.replica().view()?)?);
        let put = put(SystemKey::Restore, replaces, mark.encode());
        self.apply(Vec::new(), vec![put, seal]).await
    }

    /// Writes the old state to disk. No transaction can change it any more.
    async fn keep(
        &self,
        old: &OldKeys,
        marks: Option<Marks>,
        keep: Keep,
    ) -> Result<Snapshot, String> {
        let row = |value: &Vec<u8>| Row { written_at: 1, value: value.clone() };
        let view = self.replica().view().map_err(|fault| fault.to_string())?;
        let writer = SnapshotWriter::new(
            RecordSource::Stored(view),
            row(&old.config),
            row(&old.keyring),
            marks,
        )
        .map_err(|fault| fault.to_string())?;
        let (done, kept) = oneshot::channel();
        // The receiver is gone if this restore has ended.
        let work = move || drop(done.send(keep(writer)));
        self.environment().run_blocking(Box::new(work));
        kept.await.map_err(|_| "the task ended early".to_owned())?
    }

    /// Undoes the mark.
    async fn put_back(&self, old: OldKeys, marked_at: u64) -> Result<(), RestoreError> {
        let mut writes = vec![
            remove(SystemKey::Restore.to_bytes(), marked_at),
            put(SystemKey::SealConfig, 0, old.config),
            put(SystemKey::Keyring, 0, old.keyring),
        ];
        let carried = SystemKey::Carried.to_bytes();
        if let Some(row) = self.replica().view()?.get(&carried)? {
            writes.push(remove(carried, row.written_at));
        }
        self.apply(Vec::new(), writes).await.map(drop)
    }

    async fn delete_records(&self, marked_at: u64) -> Result<(), RestoreError> {
        let view = self.replica().view()?;
        let mut from = vec![Space::Record as u8];
        let pages = std::iter::from_fn(move || -> Option<Writes> {
            let rows = view.scan_bytes(&[Space::Record as u8], &from, PART_ROWS, PART_BYTES);
            let rows = match rows {
                Ok(rows) => rows,
                Err(fault) => return Some(Err(fault.into())),
            };
            from = [rows.last()?.0.as_slice(), &[0]].concat();
            let removed = rows.into_iter();
            Some(Ok(removed.map(|(key, row)| remove(key, row.written_at)).collect()))
        });
        self.apply_all(pages, marked_at).await
    }

    async fn write_records(
        &self,
        snapshot: &Snapshot,
        source: impl Read + Send,
        marked_at: u64,
    ) -> Result<(), RestoreError> {
        let mut reader = SnapshotReader::open(source)?;
        let parts = std::iter::from_fn(|| -> Option<Writes> {
            let rows = match reader.next_rows() {
                Ok(rows) => rows,
                Err(error) => return Some(Err(error.into())),
            };
            let is_record = |key: &Key| key.first() == Some(&(Space::Record as u8));
            let records = rows.into_iter().filter(|(key, _)| is_record(key));
            let writes: Vec<Write> = records.map(|(key, row)| add(key, row.value)).collect();
            (!writes.is_empty()).then_some(Ok(writes))
        });
        self.apply_all(parts, marked_at).await?;
        // Reads the rest, which proves that this is the file that was checked.
        while !reader.next_rows()?.is_empty() {}
        if reader.end() != Some(&snapshot.end) {
            return Err(SnapshotError::Damaged("it was changed while it was restored").into());
        }
        Ok(())
    }

    /// Applies transactions with these writes, in any order, while the mark is unchanged.
    async fn apply_all(
        &self,
        writes: impl Iterator<Item = Writes> + Send,
        marked_at: u64,
    ) -> Result<(), RestoreError> {
        let marked = [(SystemKey::Restore.to_bytes(), marked_at)];
        stream::iter(writes)
            .try_for_each_concurrent(IN_FLIGHT, |writes| {
                let applied = self.apply(marked.to_vec(), writes);
                async move { applied.await.map(drop) }
            })
            .await
    }

    async fn finish(
        &self,
        snapshot: &Snapshot,
        mark: &Mark,
        marked_at: u64,
    ) -> Result<Restored, RestoreError> {
        let mut salt = [0; 16];
        self.environment().fill(&mut salt);
        let (restored, writes) = {
            let view = self.replica().view()?;
            let calendar = self.continue_calendar(&*view, &snapshot.header, mark)?;
            let earliest_ms = if calendar.is_some() { snapshot.header.time_ms } else { 0 };
            let mut restored = Restored {
                salt,
                at_ms: view.position().time_ms.max(earliest_ms),
                snapshot_index: snapshot.header.index,
                snapshot_ms: snapshot.header.time_ms,
                id: RestoreId::default(),
                latest_stamp_ms: 0,
            };
            let (previous, before) = Restored::of(&*view)?.unzip();
            if FormatGate::RESTORE_IDS.is_open_at(view.format()?) {
                let random = u64::from_be_bytes(std::array::from_fn(|at| salt[at]));
                restored.identify(previous.as_ref(), random);
            }
            let mut writes = vec![
                remove(SystemKey::Restore.to_bytes(), marked_at),
                put(SystemKey::Restored, before.unwrap_or(0), restored.encode()),
                put(SystemKey::SealConfig, 0, snapshot.config.clone()),
                put(SystemKey::Keyring, 0, snapshot.keyring.clone()),
                Write::Put(put_seal(&*view)?),
            ];
            writes.extend(calendar);
            if let Some(macs) = snapshot.unverified.clone() {
                let replaces = view.written_at(&SystemKey::Unverified.to_bytes())?;
                writes.push(put(SystemKey::Unverified, replaces, macs));
            }
            let (own, header) = (Instance::of(&*view)?, &snapshot.header);
            if mark.cluster != Some(header.cluster) || own.id != header.instance {
                let mut id = [0; 16];
                self.environment().fill(&mut id);
                writes.push(own.replace_with_copy(id));
            }
            // This row leads nodes from older root keys to the newest one, but the snapshot may need an older one.
            let next = SystemKey::NextRootKeys.to_bytes();
            if let Some(row) = view.get(&next)? {
                writes.push(remove(next, row.written_at));
            }
            (restored, writes)
        };
        self.apply(Vec::new(), writes).await?;
        tracing::warn!(
            index = restored.snapshot_index,
            "a snapshot replaced the state; the cluster is sealed"
        );
        Ok(restored)
    }

    /// The write that moves cluster time past the snapshot's, and keeps the dates of its records.
    fn continue_calendar(
        &self,
        view: &dyn View,
        header: &SnapshotHeader,
        mark: &Mark,
    ) -> Result<Option<Write>, StorageFault> {
        if !FormatGate::CALENDAR.is_open_at(view.format()?) {
            return Ok(None);
        }
        let (own, now_ms) = (Calendar::of(view)?, view.position().time_ms);
        let date = self.replica().wall_clock().map_or(own.date(now_ms), |wall| wall.trusted);
        let mut calendar = header.calendar.clone();
        calendar.continue_at(
            header.time_ms,
            now_ms,
            date,
            (mark.cluster == Some(header.cluster)).then(|| own.date(now_ms)),
        );
        calendar.keep_jump_of(&own, now_ms);
        let replaces = view.written_at(&SystemKey::Calendar.to_bytes())?;
        Ok(Some(put(SystemKey::Calendar, replaces, calendar.encode())))
    }

    /// Ends the pause after a restore while the cluster is still sealed.
    pub async fn resume_outbound(&self) -> Result<(), RestoreError> {
        let write = Instance::of(&*self.replica().view()?)?.resume();
        match write {
            Some(write) => self.apply(Vec::new(), vec![write]).await.map(drop),
            None => Ok(()),
        }
    }

    /// Applies a transaction, and proposes it again until its outcome is known. The state machine recognises it.
    async fn apply(
        &self,
        asserts: Vec<(Key, u64)>,
        writes: Vec<Write>,
    ) -> Result<u64, RestoreError> {
        let mut random = [0; 8];
        self.environment().fill(&mut random);
        let index = self.replica().view()?.position().index;
        let command = Command::Transaction(Transaction {
            txn_id: TxnId::new(index, random),
            proposed_at_ms: 0,
            asserts,
            writes,
        });
        let until = Instant::now() + DEADLINE;
        loop {
            let proposed = self.replica().propose(command.clone(), PROPOSAL_TIME);
            match proposed.await {
                Ok(Outcome::Applied { index }) => return Ok(index),
                Ok(Outcome::Conflict { .. }) => return Err(RestoreError::Superseded),
                Ok(Outcome::Malformed(why)) => return Err(RestoreError::Refused(why)),
                Ok(Outcome::OutsideWindow) => {
                    return Err(RestoreError::Unavailable(Unavailable::Behind));
                }
                Err(error) if Instant::now() >= until => {
                    let (ProposeError::NotProposed(why) | ProposeError::Unknown(why)) = error;
                    return Err(RestoreError::Unavailable(why));
                }
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
}

fn not_carried(why: TxnError) -> RestoreError {
    match why {
        TxnError::Storage(fault) => fault.into(),
        why => StorageFault(why.to_string()).into(),
    }
}

fn put(key: SystemKey, replaces: u64, value: Vec<u8>) -> Write {
    Write::Put(Put { key: key.to_bytes(), replaces, value })
}

const fn add(key: Key, value: Vec<u8>) -> Write {
    Write::Put(Put { key, replaces: 0, value })
}

const fn remove(key: Key, replaces: u64) -> Write {
    Write::Delete(Delete { key, replaces })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn keys_rotate_after_old_root_key_was_restored() {
        let (barrier, share) = Barrier::unsealed_for_test().await;
        let file: Vec<u8> = barrier.snapshot().unwrap().flat_map(Result::unwrap).collect();
        let mut txn = barrier.begin_local().unwrap();
        txn.key_admin().rotate_root_key().unwrap();
        barrier.commit(txn, DEADLINE).await.unwrap();

        let snapshot = Snapshot::check(&*file).unwrap();
        let keep: Keep = Box::new(|old| {
            let old: Vec<u8> = old.flat_map(Result::unwrap).collect();
            Ok(Snapshot::check(&*old).unwrap())
        });
        let operator = Restorer::Operator { force: false };
        barrier.restore(&snapshot, &*file, operator, keep).await.unwrap();
        barrier.submit_share(&share, None).await.unwrap();
        let mut txn = barrier.begin_local().unwrap();
        txn.key_admin().rotate_keyring().unwrap();
        barrier.commit(txn, DEADLINE).await.unwrap();
        assert!(barrier.begin_local().is_ok());
    }

    #[tokio::test]
    async fn snapshot_that_can_carry_nothing_is_refused_after_a_rotation() {
        let (barrier, _) = Barrier::unsealed_for_test().await;
        barrier.carry(|_| Ok(Vec::new().into()));
        let file: Vec<u8> = barrier.snapshot().unwrap().flat_map(Result::unwrap).collect();
        let mut snapshot = Snapshot::check(&*file).unwrap();
        snapshot.header.recipient.clear();
        let mut txn = barrier.begin_local().unwrap();
        txn.key_admin().rotate_audit_key().unwrap();
        barrier.commit(txn, DEADLINE).await.unwrap();
        let marked = barrier.mark(&snapshot, Restorer::Operator { force: true }).await;
        assert_eq!(marked.err(), Some(RestoreError::LosesRotation));
        assert!(barrier.begin_local().is_ok());
    }
}
