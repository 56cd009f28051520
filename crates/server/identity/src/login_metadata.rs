//! The metadata that logins give an alias.
//!
//! Every request of an entity reads its record, and CI systems send other metadata with each login. So a login that changes
//! it overwrites a record of the alias, which takes precedence over [`StoredAlias::metadata`].
//!
//! Invariant: that record is deleted when its alias leaves the entity or gets another name. A login has read the entity, so it
//! cannot write the record afterwards.

use crate::store::{Store, StoredAlias};
use holdfast_barrier::{Name, Stored, TxnError};
use holdfast_contract::Alias;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct LoginMetadata {
    metadata: Vec<(String, String)>,
    updated_ms: u64,
}

impl Stored for LoginMetadata {
    const VERSION: u8 = 1;
}

impl Store<'_> {
    fn login_metadata(&self, alias: &StoredAlias) -> Name {
        self.root().with("login-metadata").with(&alias.id).recurring()
    }

    /// An alias with the metadata of its last login, which the commit does not verify.
    pub(crate) fn with_login_metadata(
        &mut self,
        alias: &StoredAlias,
    ) -> Result<StoredAlias, TxnError> {
        let (name, mut alias) = (self.login_metadata(alias), alias.clone());
        if let Some(last) = self.txn.load_unverified::<LoginMetadata>(&name)? {
            alias.metadata.clone_from(&last.metadata);
            alias.updated_ms = alias.updated_ms.max(last.updated_ms);
        }
        Ok(alias)
    }

    /// An alias as templates see it.
    pub(crate) fn alias_of_identity(&mut self, alias: &StoredAlias) -> Result<Alias, TxnError> {
        let (name, alias) = (self.login_metadata(alias), self.with_login_metadata(alias)?);
        Ok(Alias {
            id: alias.id,
            mount_accessor: alias.accessor,
            name: alias.name,
            metadata: self.txn.assert_on_use(&name, alias.metadata)?,
            custom_metadata: alias.custom_metadata,
        })
    }

    pub(crate) fn set_login_metadata(
        &mut self,
        alias: &StoredAlias,
        metadata: Vec<(String, String)>,
    ) -> Result<(), TxnError> {
        let name = self.login_metadata(alias);
        if self.with_login_metadata(alias)?.metadata != metadata {
            let updated_ms = self.txn.stamp_ms();
            self.txn.overwrite(&name, &LoginMetadata { metadata, updated_ms })?;
        } else if !self.txn.is_linearizable() {
            // The view may lack an earlier login with other metadata.
            self.txn.contains(&name)?;
        }
        Ok(())
    }

    pub(crate) fn delete_login_metadata(&mut self, alias: &StoredAlias) -> Result<(), TxnError> {
        self.txn.delete(&self.login_metadata(alias))
    }
}
