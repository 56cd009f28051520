//! Aliases on auth methods from Vault, which compares their names without regard to case but does not normalize Unicode.
//!
//! `entity-spelling/<accessor>/<digest>` and `group-spelling/…` contain the name of an alias. An empty record stands for an
//! alias that could not move. It refuses logins, which would escape the owner's restrictions, until the alias is created.

use crate::store::{Record, Store, StoredAlias, ignores_case};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_barrier::{Name, TxnError};
use holdfast_contract::{MountEntry, Refusal, SysImport, mounts};
use holdfast_types::CanonPath;
use zeroize::Zeroizing;

/// As Go's `strings.ToLower`.
fn lower(name: &str) -> String {
    name.chars().flat_map(|c| c.to_lowercase().take(1)).collect()
}

/// The import of the empty record. Its key is `<accessor>/<digest>`.
pub(crate) const fn block_import<T: Record>(name: &'static str) -> SysImport {
    SysImport {
        name,
        state: |_, _| Ok(None),
        put: |ctx, key, _| {
            let row = Store::of(ctx).names::<T>("-spelling").with_all(key.split('/'));
            Ok(ctx.txn.put(&row, Zeroizing::default())?)
        },
        remove: |ctx, key| {
            let mut store = Store::of(ctx);
            let row = store.names::<T>("-spelling").with_all(key.split('/'));
            Ok(store.delete_spelling(&row, "")?)
        },
    }
}

impl Store<'_> {
    /// `holdfast-migrate` computes the same digest.
    fn spelling_row<T: Record>(&self, accessor: &str, name: &str) -> Name {
        let hash = digest(&SHA256, CanonPath::normalise(&lower(name)).as_bytes());
        self.names::<T>("-spelling").with(accessor).with(URL_SAFE_NO_PAD.encode(hash))
    }

    fn delete_spelling(&mut self, row: &Name, name: &str) -> Result<(), TxnError> {
        if self.txn.get(row)?.is_some_and(|found| *found == name.as_bytes()) {
            self.txn.delete(row)?;
        }
        Ok(())
    }

    pub(crate) fn spelling<T: Record>(
        &mut self,
        accessor: &str,
        name: &str,
    ) -> Result<Option<String>, TxnError> {
        let found = self.txn.get(&self.spelling_row::<T>(accessor, name))?;
        Ok(found
            .filter(|name| !name.is_empty())
            .map(|name| String::from_utf8_lossy(&name).into_owned()))
    }

    /// Whether a name of a login has a spelling. Refuses one whose alias could not move.
    pub(crate) fn check_spelling<T: Record>(
        &mut self,
        mount: &MountEntry,
        name: &str,
    ) -> Result<bool, Refusal> {
        match self.txn.peek(&self.spelling_row::<T>(&mount.accessor, name))? {
            Some(found) if found.is_empty() => Err(Refusal::DeniedWith(
                "the alias of this user or of one of its groups did not move from Vault; an administrator must create it",
            )),
            found => Ok(found.is_some()),
        }
    }

    pub(crate) fn update_spellings<T: Record>(
        &mut self,
        old: &[StoredAlias],
        new: &[StoredAlias],
    ) -> Result<(), TxnError> {
        for alias in old.iter().filter(|old| !new.iter().any(|new| new.is_same(old))) {
            self.delete_spelling(
                &self.spelling_row::<T>(&alias.accessor, &alias.name),
                &alias.name,
            )?;
        }
        for alias in new.iter().filter(|new| !old.iter().any(|old| old.is_same(new))) {
            if mounts::is_imported(self.txn, self.namespace, &alias.accessor)? {
                let row = self.spelling_row::<T>(&alias.accessor, &alias.name);
                self.txn.put(&row, alias.name.clone().into_bytes().into())?;
            }
        }
        Ok(())
    }
}

/// Whether Vault would not have found the record by this name, because it has another Unicode form.
pub(crate) fn is_other_form<T: Record>(owner: &T, mount: &MountEntry, name: &str) -> bool {
    let differs =
        |alias: &StoredAlias| alias.accessor == mount.accessor && lower(&alias.name) != lower(name);
    !ignores_case(&mount.kind) && owner.subject().aliases.iter().any(differs)
}
