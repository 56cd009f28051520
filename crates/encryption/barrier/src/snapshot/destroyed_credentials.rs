//! Destroyed credentials that must not come back with a snapshot.
//!
//! Tokens end with each restore. Credentials that operators manage go on, or a restore would lock out all services. Those that
//! were destroyed after the snapshot was saved would be valid again. So destroying one also writes a system row, which no
//! restore changes:
//!
//! ```text
//! Ended(keyed hash)   when it was destroyed (8) ‖ until when the row is needed (8)    milliseconds since the Unix epoch
//! EndedBefore         a time (8) ‖ the ID of a restore (8): all credentials from before it have ended
//! ```
//! - These rows are read only for credentials that are older than the last restore.
//! - Snapshots omit them. So the records that they deny are deleted before one is saved: see [`Txn::denials_id`].
//! - Writing one deletes some that are not needed any more, so there is no job for that.
//! - A new cluster that is made from a snapshot does not know what was destroyed after it. Operators can then end all
//!   credentials from before the restore.

use crate::hmac::HmacPurpose;
use crate::restore_effects::RestoreId;
use crate::txn::{Txn, TxnError};
use holdfast_machine::{Delete, SystemKey, Write};

/// Longest time for which a row is kept: a snapshot that is older brings the credential back.
const KEPT_MS: u64 = 2 * 365 * 24 * 3600 * 1000;
/// Number of other rows that each new one examines.
const EXAMINED: usize = 4;

/// Two numbers.
fn decode(value: &[u8]) -> Option<(u64, u64)> {
    let (first, rest) = value.split_first_chunk()?;
    Some((u64::from_be_bytes(*first), u64::from_be_bytes(rest.try_into().ok()?)))
}

impl Txn {
    fn ended_key(&self, credential: &str) -> SystemKey {
        let digest = self.hmac(HmacPurpose::ENDED_CREDENTIAL, &[credential.as_bytes()]);
        let mut hash = [0; 16];
        hash.copy_from_slice(&digest[..16]);
        SystemKey::Ended(hash)
    }

    /// Ends a credential for good. `expires_ms` is when it would have ended by itself, 0 = never.
    pub fn end_credential(
        &mut self,
        credential: &str,
        created_ms: u64,
        expires_ms: u64,
    ) -> Result<(), TxnError> {
        let now_ms = self.now_ms();
        let longest_ms = now_ms.saturating_add(KEPT_MS);
        let until_ms = match expires_ms {
            0 => longest_ms,
            expires_ms => expires_ms.min(longest_ms),
        };
        let key = self.ended_key(credential);
        let row = self.view.get(&key.to_bytes())?;
        let earlier = row.and_then(|row| decode(&row.value)).unwrap_or_default();
        // Whatever the clocks say, it ends after it was created, and so did earlier credentials of this name.
        let ended_ms = self.stamp_ms().max(created_ms).max(earlier.0);
        let value = [ended_ms, until_ms.max(earlier.1)].map(u64::to_be_bytes).concat();
        // An earlier call may have deleted the row as expired.
        self.system.retain(|write| write.key() != key.to_bytes());
        self.replace_system_row(key, value)?;
        if self.unconfirmed_jump().is_some() {
            return Ok(());
        }
        // Hashes are random, so in the long run this examines all rows. Missing one now is harmless.
        let from = [key.to_bytes().as_slice(), &[0]].concat();
        let found = self.view.scan(&SystemKey::ended_prefix(), &from, EXAMINED)?;
        for (key, row) in found {
            let is_needed = decode(&row.value).is_none_or(|(_, until_ms)| until_ms > now_ms);
            if !is_needed && self.system.iter().all(|write| write.key() != key) {
                let replaces = row.written_at;
                self.system.push(Write::Delete(Delete { key, replaces }));
            }
        }
        Ok(())
    }

    /// When [`Txn::end_credential`] was last called for a credential; 0 = never. The commit verifies it.
    pub fn credential_ended_ms(&mut self, credential: &str) -> Result<u64, TxnError> {
        let Some(row) = self.read_row(&self.ended_key(credential).to_bytes())? else {
            return Ok(0);
        };
        Ok(decode(&row.value).ok_or(TxnError::Corrupt("destroyed credential"))?.0)
    }

    /// Undoes [`Txn::end_credential`], for a credential that an operator can enable again.
    pub fn reinstate_credential(&mut self, credential: &str) -> Result<(), TxnError> {
        let key = self.ended_key(credential).to_bytes();
        // Not asserted: a transaction cannot both assert and write a row.
        if let Some(row) = self.view.get(&key)?
            && self.system.iter().all(|write| write.key() != key)
        {
            self.system.push(Write::Delete(Delete { key, replaces: row.written_at }));
        }
        Ok(())
    }

    /// Whether a credential with this creation time has ended, although a restore has brought its record back.
    pub fn has_ended(
        &mut self,
        credential: &str,
        after_restore: RestoreId,
        created_ms: u64,
    ) -> Result<bool, TxnError> {
        if !self.predates_restore(after_restore, created_ms) {
            return Ok(false);
        }
        // Asserted, so that nobody can log in after all credentials have ended.
        if let Some(row) = self.read_row(&SystemKey::EndedBefore.to_bytes())? {
            let before = row.value.first_chunk().copied().map(u64::from_be_bytes);
            let is_older = before.is_some_and(|before_ms| created_ms <= before_ms);
            let last = self.restore_id().0;
            let has_ended = match decode(&row.value) {
                None | Some((_, 0)) => is_older,
                // Another restore can bring newer credentials: this cluster's own, or those of another one.
                Some((_, id)) => id == last || (is_older && !(id..last).contains(&after_restore.0)),
            };
            if has_ended {
                return Ok(true);
            }
        }
        let row = self.view.get(&self.ended_key(credential).to_bytes())?;
        let ended = row.and_then(|row| decode(&row.value));
        // It may have been created again since.
        Ok(ended.is_some_and(|(ended_ms, _)| created_ms <= ended_ms))
    }

    /// Changes whenever [`Txn::has_ended`] can become true for a stored record: with each restore, and with
    /// [`Txn::end_restored_credentials`]. `None` if it is true for none.
    pub fn denials_id(&self) -> Result<Option<[u8; 32]>, TxnError> {
        if self.keys.restore_salt().is_empty() {
            return Ok(None);
        }
        let all_ended_at = self.view.written_at(&SystemKey::EndedBefore.to_bytes())?;
        let prefix = SystemKey::ended_prefix();
        let has_any = all_ended_at > 0 || !self.view.scan_keys(&prefix, &prefix, 1)?.is_empty();
        Ok(has_any.then(|| self.hmac(HmacPurpose::DENIALS, &[all_ended_at.to_string().as_bytes()])))
    }

    /// Ends all credentials from before the last restore. Returns false if no snapshot was restored.
    pub fn end_restored_credentials(&mut self) -> Result<bool, TxnError> {
        let last = self.keys.last_restore.get();
        let Some(last) = last.filter(|last| !last.salt.is_empty()) else {
            return Ok(false);
        };
        let value = [last.latest_stamp_ms, last.id.0].map(u64::to_be_bytes);
        self.replace_system_row(SystemKey::EndedBefore, value.concat())?;
        Ok(true)
    }
}
