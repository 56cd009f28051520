//! Re-encryption of the records that were written before a rotation.
//!
//! The records are walked in the order of their stored keys. What lies before the position of a walk uses the active term and
//! stays so, because new records use it too. So a walk can be continued by another node.

use crate::barrier::Barrier;
use crate::key_admin::KeyAdmin;
use crate::name::Name;
use crate::txn::TxnError;
use holdfast_machine::{Key, Row, Space, StorageFault};
use holdfast_types::{Class, NamespaceId, RecordHeader};
use std::time::Duration;

/// Maximum number of records per step of the re-encryption after a keyring rotation.
const ROWS_MAX: usize = 128;
/// Maximum number of bytes after which a step of the re-encryption reads no further record.
const BYTES_MAX: usize = 1024 * 1024;
/// Number of keys that are counted at once.
const COUNT_PAGE: usize = 4096;
const COUNT_PAUSE: Duration = Duration::from_millis(5);

/// What a step of [`KeyAdmin::reencrypt`] did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reencrypted {
    /// Number of records that were read.
    pub checked: u64,
    /// Number of those that get the active term.
    pub changed: u64,
    /// Number of those with an old term that cannot be decrypted, because their namespace is being deleted.
    pub unreadable: u64,
    /// Where the next step begins; `None` after the last record.
    pub next: Option<Key>,
}

impl KeyAdmin<'_> {
    /// Re-encrypts some of the records of old terms, beginning at a stored key. Their content does not change.
    pub fn reencrypt(&mut self, from: &[u8]) -> Result<Reencrypted, TxnError> {
        let prefix = [Space::Record as u8];
        // Any view that has the rotation will do: every write asserts its row, so later ones have the active term.
        let keys = self.view.scan_keys(&prefix, from.max(&prefix), ROWS_MAX)?;
        let active = self.keys.keyring.active_term();
        let mut done = Reencrypted::default();
        let mut bytes = 0;
        let count = keys.len();
        for (at, key) in keys.into_iter().enumerate() {
            let is_last = at + 1 == count && count < ROWS_MAX;
            done.next = (!is_last).then(|| [&key[..], &[0]].concat());
            done.checked += 1;
            let Some(row) = self.view.get(&key)? else {
                continue;
            };
            bytes += row.value.len();
            let term = RecordHeader::parse(&row.value).map(|header| header.term);
            if term != Ok(active) {
                match self.reencrypt_row(key, &row) {
                    Ok(()) => done.changed += 1,
                    Err(TxnError::Storage(fault)) => return Err(fault.into()),
                    Err(_) => done.unreadable += 1,
                }
            }
            if bytes >= BYTES_MAX {
                break;
            }
        }
        Ok(done)
    }

    fn reencrypt_row(&mut self, key: Key, row: &Row) -> Result<(), TxnError> {
        let name = place_of(&key).ok_or(TxnError::Corrupt("key"))?;
        self.namespace_keys(name.namespace)?;
        self.rewrite_row(&name, key, row)
    }
}

/// The namespace and class of a stored key, as a name without components.
pub(crate) fn place_of(key: &[u8]) -> Option<Name> {
    let (namespace, rest) = key.get(1..)?.split_first_chunk()?;
    let (class, _) = rest.split_first_chunk()?;
    let class = Class::from_number(u16::from_be_bytes(*class))?;
    Some(Name::new(NamespaceId(*namespace), class))
}

impl Barrier {
    /// Counts all records, slowly, to not disturb requests.
    pub async fn count_records(&self) -> Result<u64, StorageFault> {
        let prefix = [Space::Record as u8];
        let (mut count, mut from) = (0, prefix.to_vec());
        loop {
            let keys = self.replica().view()?.scan_keys(&prefix, &from, COUNT_PAGE)?;
            count += keys.len() as u64;
            match keys.into_iter().nth(COUNT_PAGE - 1) {
                Some(last) => from = [&last[..], &[0]].concat(),
                None => return Ok(count),
            }
            tokio::time::sleep(COUNT_PAUSE).await;
        }
    }
}
