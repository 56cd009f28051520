//! What the process of a mount can read and change.
//!
//! ```text
//! backend uuid       the ID that the plugin gets for its mount; a restored copy keeps it, because plugins name keys after it
//! data/<components>  the plugin's value for the key with these components, verbatim
//! ```
//!
//! Reads use the local state, which has all writes of the process. A process whose storage has failed is killed, and the
//! replies that it still sends are discarded: its caches may be wrong, and it may take an error for a missing key.

use super::fence::{self, PluginInstance};
use holdfast_access::passwords;
use holdfast_barrier::{Barrier, CommitError, Depth, Freshness, ScanGuard, Txn, TxnError};
use holdfast_connectors::plugin::BackendHost;
use holdfast_contract::{BoxFuture, Identity, MountEntry, MountName, MountTxn, Refusal, mounts};
use holdfast_proto::backendplugin::{ClusterReply, EntityAlias, EntityInfo, GroupInfo};
use holdfast_types::limits::RECORD_PLAINTEXT_BYTES_MAX;
use holdfast_types::{MountId, NamespaceId};
use std::sync::Arc;
use tokio::sync::watch;
use zeroize::Zeroizing;

pub(super) const DATA: &str = "data";
const BACKEND_UUID: &str = "backend uuid";
const ROOT: NamespaceId = NamespaceId::ROOT;

/// Writes the first records of a new mount.
pub fn create(txn: &mut Txn, mount: MountId, backend_uuid: &str) -> Result<(), Refusal> {
    fence::claim(txn, mount, PluginInstance::default())?;
    let mut txn = MountTxn::new(txn, ROOT, mount);
    Ok(txn.put(&txn.root().with(BACKEND_UUID), backend_uuid.as_bytes().to_vec().into())?)
}

pub fn backend_uuid(txn: &mut Txn, mount: MountId) -> Result<String, TxnError> {
    let mut txn = MountTxn::new(txn, ROOT, mount);
    let stored = txn.get(&txn.root().with(BACKEND_UUID))?;
    let uuid = stored.and_then(|bytes| String::from_utf8(bytes.to_vec()).ok());
    uuid.ok_or(TxnError::Corrupt(BACKEND_UUID))
}

pub(super) fn name_of(txn: &MountTxn<'_>, key: &str) -> MountName {
    txn.root().with(DATA).with_all(key.split('/'))
}

/// The node as one process sees it.
pub(super) struct FencedHost {
    pub(super) barrier: Arc<Barrier>,
    pub(super) mount: MountId,
    pub(super) is_auth: bool,
    pub(super) instance: PluginInstance,
    /// The number of the unseal. A restore can bring back a record that names this process, but it always seals.
    pub(super) unseal: u64,
    pub(super) is_broken: watch::Sender<bool>,
}

impl FencedHost {
    /// Whether the process still owns the mount. The commit verifies this.
    pub(super) fn owns(&self, txn: &mut Txn) -> Result<bool, TxnError> {
        Ok(!*self.is_broken.borrow()
            && txn.unseal().number() == self.unseal
            && fence::load(txn, self.mount)? == Some(self.instance))
    }

    pub(super) fn check(&self, txn: &mut Txn) -> Result<(), Refusal> {
        let text = "another process has taken over the mount";
        self.owns(txn)?.then_some(()).ok_or_else(|| Refusal::Unavailable(text.to_owned()))
    }

    fn read<T>(&self, read: impl FnOnce(&mut Txn) -> Result<T, Refusal>) -> Result<T, String> {
        let begun = self.barrier.begin_local().map_err(|why| Refusal::Unavailable(why.to_string()));
        let result = begun.and_then(|mut txn| self.check(&mut txn).and_then(|()| read(&mut txn)));
        result.map_err(|refusal| self.failed(&refusal))
    }

    /// Only an error that the call itself has caused leaves the process running.
    fn failed(&self, refusal: &Refusal) -> String {
        let is_own = matches!(
            refusal,
            Refusal::Invalid(_)
                | Refusal::Txn(TxnError::TooLarge(_))
                | Refusal::Commit(CommitError::Txn(TxnError::TooLarge(_)))
        );
        if !is_own && !self.is_broken.send_replace(true) {
            tracing::warn!(mount = %self.mount, error = %refusal, "plugin has lost its storage");
        }
        refusal.to_string()
    }

    fn change(&self, txn: &mut Txn, key: &str, value: Option<&[u8]>) -> Result<(), Refusal> {
        self.check(txn)?;
        let mut own = MountTxn::new(txn, ROOT, self.mount);
        let name = name_of(&own, key);
        match value {
            Some(value) if value.len() > RECORD_PLAINTEXT_BYTES_MAX => {
                let text =
                    format!("a stored value can have at most {RECORD_PLAINTEXT_BYTES_MAX} bytes");
                return Err(Refusal::Invalid(text));
            }
            Some(value) => own.put(&name, Zeroizing::new(value.to_vec()))?,
            None => own.delete(&name)?,
        }
        // Logins go on, as those of built-in methods do.
        if !self.is_auth && !self.barrier.replica().full_disks().is_empty() && txn.stores_more()? {
            let text =
                "disks are full, so nothing new can be stored. Delete secrets or enlarge the disks";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        Ok(())
    }
}

impl BackendHost for FencedHost {
    fn get(&self, key: &str) -> Result<Option<Vec<u8>>, String> {
        self.read(|txn| {
            let mut txn = MountTxn::new(txn, ROOT, self.mount);
            Ok(txn.peek(&name_of(&txn, key))?.map(|mut value| std::mem::take(&mut *value)))
        })
    }

    fn list(&self, prefix: &str) -> Result<Vec<String>, String> {
        self.read(|txn| {
            let mut txn = MountTxn::new(txn, ROOT, self.mount);
            let (folder, start) = match prefix.rsplit_once('/') {
                Some((folder, start)) => (name_of(&txn, folder), start),
                None => (txn.root().with(DATA), prefix),
            };
            let names = txn.names(&folder, Depth::Children, ScanGuard::PointInTime)?;
            Ok(names.iter().filter_map(|name| Some(name.strip_prefix(start)?.to_owned())).collect())
        })
    }

    fn write(&self, key: String, value: Option<Vec<u8>>) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let change = |txn: &mut Txn| self.change(txn, &key, value.as_deref());
            let done = fence::commit(&self.barrier, Freshness::Stale, change).await;
            done.map_err(|refusal| self.failed(&refusal))
        })
    }

    fn lease_ttls(&self) -> Result<[u64; 2], String> {
        self.read(|txn| {
            let (entry, _) = mounts::by_id(txn, ROOT, self.mount)?.ok_or(Refusal::NotFound)?;
            Ok([entry.default_ttl_s(), entry.max_ttl_s()])
        })
    }

    fn entity(&self, id: &str) -> Result<Option<(EntityInfo, Vec<GroupInfo>)>, String> {
        if id.is_empty() {
            return Ok(None);
        }
        self.read(|txn| {
            let Some((identity, is_disabled)) = holdfast_identity::find(txn, ROOT, id)? else {
                return Ok(None);
            };
            let methods = mounts::committed_within(txn, ROOT, "auth/")?;
            Ok(Some(described(&identity, is_disabled, &methods)))
        })
    }

    fn generate_password(&self, policy: &str) -> Result<String, String> {
        self.read(|txn| match passwords::generate(txn, ROOT, policy) {
            Ok(password) => Ok(String::clone(&password)),
            Err(Refusal::NotFound) => Err(Refusal::Invalid("no password policy found".to_owned())),
            Err(Refusal::Internal(why)) => Err(Refusal::Invalid(why.to_owned())),
            Err(other) => Err(other),
        })
    }

    fn cluster(&self) -> Result<ClusterReply, String> {
        self.read(|txn| {
            let config = self.barrier.config().map_err(TxnError::from)?.ok_or(Refusal::Sealed)?;
            let cluster_id = config.cluster.to_string();
            Ok(ClusterReply { cluster_name: txn.display_name()?, cluster_id })
        })
    }
}

fn described(
    identity: &Identity,
    disabled: bool,
    methods: &[MountEntry],
) -> (EntityInfo, Vec<GroupInfo>) {
    let map = |pairs: &[(String, String)]| pairs.iter().cloned().collect();
    let aliases = identity.aliases.iter().filter_map(|alias| {
        let method = methods.iter().find(|method| method.accessor == alias.mount_accessor)?;
        Some(EntityAlias {
            mount_type: method.kind.clone(),
            mount_accessor: alias.mount_accessor.clone(),
            name: alias.name.clone(),
            metadata: map(alias.metadata.unverified()),
            id: alias.id.clone(),
            namespace_id: "root".to_owned(),
            custom_metadata: map(&alias.custom_metadata),
        })
    });
    let entity = EntityInfo {
        id: identity.id.clone(),
        name: identity.name.clone(),
        aliases: aliases.collect(),
        metadata: map(&identity.metadata),
        disabled,
        namespace_id: "root".to_owned(),
    };
    let groups = identity.groups.iter().map(|group| GroupInfo {
        id: group.id.clone(),
        name: group.name.clone(),
        metadata: map(&group.metadata),
        namespace_id: "root".to_owned(),
    });
    (entity, groups.collect())
}
