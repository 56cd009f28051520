//! Data of the running cluster that outlives a restore, such as what it knows of its members.
//!
//! The snapshot can be of another cluster, and nobody may have its keys before key holders unseal it. So each snapshot
//! contains a [`Recipient`], with which data can be encrypted for its keys. The transaction that begins a restore stores the
//! data in a system row, and an unsealed node takes it from there.

use super::format::SnapshotHeader;
use crate::environment::Entropy;
use crate::open_keys::OpenKeys;
use crate::txn::{Txn, TxnError};
use holdfast_crypto::{Recipient, WrapContext, unwrap_bytes};
use holdfast_machine::{Delete, Key, Row, StorageFault, SystemKey, Write};
use holdfast_memory::SecretKey;
use holdfast_types::ClusterId;
use zeroize::Zeroizing;

/// Collects the data in a transaction of the old state.
pub type Carry = fn(&mut Txn) -> Result<Zeroizing<Vec<u8>>, TxnError>;

/// The private key for carried data. It does not change when the key ring is rotated.
fn key_of(keys: &OpenKeys) -> SecretKey {
    let audit_key = keys.keyring.audit_key().expose();
    let derived = blake3::derive_key("holdfast carried data v1", audit_key);
    SecretKey::from_bytes(&mut Zeroizing::new(derived))
}

/// The stored form of the recipient for the holders of these keys.
pub(super) fn recipient_of(keys: &OpenKeys) -> Vec<u8> {
    Recipient::of(&key_of(keys)).to_bytes().to_vec()
}

const fn context(cluster: ClusterId) -> WrapContext {
    WrapContext { purpose: "carried data", cluster, epoch: 0 }
}

/// Encrypts the data for the keys of a snapshot. `None` if the snapshot was written by an older version or a sealed node.
pub(super) fn wrap(
    header: &SnapshotHeader,
    data: &[u8],
    entropy: &mut Entropy<'_>,
) -> Option<Vec<u8>> {
    Recipient::from_bytes(&header.recipient)?.wrap(&context(header.cluster), data, entropy).ok()
}

impl Txn {
    fn carried_row(&self) -> Result<Option<(Key, Row)>, StorageFault> {
        let key = SystemKey::Carried.to_bytes();
        Ok(self.view.get(&key)?.map(|row| (key, row)))
    }

    /// Whether data from before the last restore waits to be taken.
    pub fn has_carried(&self) -> Result<bool, TxnError> {
        Ok(self.carried_row()?.is_some())
    }

    /// Takes the data from before the last restore: the transaction deletes the row. `None` if there is none, or if the keys do
    /// not open it. Any member can write such a row, so the content must be checked.
    pub fn take_carried(&mut self) -> Result<Option<Zeroizing<Vec<u8>>>, TxnError> {
        let Some((key, row)) = self.carried_row()? else {
            return Ok(None);
        };
        let replaces = row.written_at;
        self.system.push(Write::Delete(Delete { key, replaces }));
        self.peek_carried()
    }

    /// Like [`Self::take_carried`], without deleting the row.
    pub fn peek_carried(&self) -> Result<Option<Zeroizing<Vec<u8>>>, TxnError> {
        let (key, context) = (key_of(&self.keys), context(self.keys.cluster));
        let row = self.carried_row()?;
        Ok(row.and_then(|(_, row)| unwrap_bytes(&key, &context, &row.value).ok()))
    }
}
