//! For tests only: access to the keys, so that tests can search for leaked keys.

use crate::Barrier;
use crate::restore_effects::Restored;
use crate::rotate::open_keyring;
use crate::seal::{SealConfig, ShareSeal};
use crate::snapshot::SnapshotReader;
use holdfast_crypto::Share;
use holdfast_machine::SystemKey;
use holdfast_memory::SecretKey;
use holdfast_types::RecordHeader;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// Bytes of a key.
pub type KeyBytes = Zeroizing<Vec<u8>>;

/// Whether the keys that shares open in an older snapshot decrypt the keyring or a record of a newer one. `None` if the shares
/// do not open the older one.
#[must_use]
pub fn opens_newer_snapshot(shares: &[String], older: &[u8], newer: &[u8]) -> Option<bool> {
    let keys_of = |file| {
        let mut reader = SnapshotReader::open(file).ok()?;
        let parts = std::iter::from_fn(|| reader.next_rows().ok().filter(|rows| !rows.is_empty()));
        let mut rows: BTreeMap<_, _> = parts.flatten().collect();
        let config = SealConfig::decode(&rows.remove(&SystemKey::SealConfig.to_bytes())?.value)?;
        Some((config, rows.remove(&SystemKey::Keyring.to_bytes())?.value, rows))
    };
    let (config, ring, _) = keys_of(older)?;
    let (_, root) = root_key_behind(&config, shares)?;
    let known = open_keyring(&root, &config, &ring)?.active_term();
    let (config, ring, rows) = keys_of(newer)?;
    let is_readable = |value| !RecordHeader::parse(value).is_ok_and(|header| header.term > known);
    Some(
        root_key_behind(&config, shares).is_some()
            || open_keyring(&root, &config, &ring).is_some()
            || rows.values().any(|row| is_readable(&row.value)),
    )
}

/// The seal key and the root key.
fn root_key_behind(config: &SealConfig, shares: &[String]) -> Option<(SecretKey, SecretKey)> {
    let shares: Option<Vec<Share>> = shares.iter().map(|text| Share::parse(text).ok()).collect();
    let seal_key = holdfast_crypto::combine(&shares?).ok()?;
    let unwrap = |seal: &ShareSeal| {
        holdfast_crypto::unwrap_key(&seal_key, &config.root_context(), &seal.wrapped_root).ok()
    };
    let root = config.seals().find_map(unwrap)?;
    Some((seal_key, root))
}

impl Barrier {
    /// Decrypts the stored keys with unseal shares of one set: seal key, root key, batch key and name key. Does not
    /// unseal the node. Returns `None` if the cluster is not initialised or the shares are wrong.
    #[must_use]
    pub fn keys_behind(&self, shares: &[String]) -> Option<Vec<KeyBytes>> {
        let view = self.replica().view().ok()?;
        let config = SealConfig::of(&*view).ok()??;
        let wrapped = view.get(&SystemKey::Keyring.to_bytes()).ok()??.value;
        let (seal_key, root) = root_key_behind(&config, shares)?;
        let ring = open_keyring(&root, &config, &wrapped)?;
        let (_, batch) = ring.batch_key();
        let keys = [&seal_key, &root, batch, ring.name_key()].into_iter();
        Some(keys.map(|key| Zeroizing::new(key.expose().to_vec())).collect())
    }

    /// The log index at which the seal configuration or the key ring was last written. `None` if there are none, because
    /// the cluster is not initialised or a snapshot is being restored.
    #[must_use]
    pub fn keys_written_at(&self) -> Option<u64> {
        let view = self.replica().view().ok()?;
        let row = |key: SystemKey| Some(view.get(&key.to_bytes()).ok()??.written_at);
        Some(row(SystemKey::SealConfig)?.max(row(SystemKey::Keyring)?))
    }

    /// The last restored snapshot, and the log index at which its restore was completed.
    #[must_use]
    pub fn last_restore(&self) -> Option<(Restored, u64)> {
        Restored::of(&*self.replica().view().ok()?).ok()?
    }
}
