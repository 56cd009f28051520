//! The ledger: what a migration has imported, and the state in which it left each record.

use super::item::hash;
use super::target::{self, Place, Target};
use holdfast_barrier::{HmacPurpose, Name, ScanGuard, Stored, Txn};
use holdfast_contract::{Call, MountEntry, Refusal, Reply, SysContext, mounts};
use holdfast_core::migration;
use holdfast_types::{CanonPath, MountId, NamespaceId};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Maximum number of entries on a page of a migration's ledger.
const PAGE_ENTRIES_MAX: usize = 1_000;

/// An imported item.
#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) namespace: String,
    pub(super) mount: String,
    pub(super) import: String,
    pub(super) key: String,
    pub(super) label: String,
    /// The client's digest of the item's data.
    pub(super) digest: String,
    /// The hash of the record's state after the import; `None` if it showed none.
    pub(super) state: Option<[u8; 32]>,
    /// When the record expires by itself, milliseconds since the Unix epoch; 0 = never.
    pub(super) expires_ms: u64,
    /// The log index and the line of its first import. Items are removed in the reverse order.
    pub(super) order: (u64, u32),
    pub(super) namespace_id: NamespaceId,
    pub(super) mount_id: MountId,
    /// The version of the mount's kind.
    pub(super) version: String,
}

impl Stored for Entry {
    const VERSION: u8 = 1;
}

impl Entry {
    /// Whether it was written into this mount, and not into an earlier one at the same path.
    pub(super) fn is_in(&self, namespace: NamespaceId, mount: &MountEntry) -> bool {
        self.namespace_id == namespace && self.mount_id == mount.id
    }
}

/// A mount that the migration has created or overwritten.
#[derive(Serialize, Deserialize)]
pub(super) struct Migrated {
    /// The digest of its item.
    pub(super) digest: String,
    /// The version of its kind.
    pub(super) version: String,
    /// The index of the snapshot that created it; `None` if it existed before.
    pub(super) created_by: Option<u64>,
}

impl Stored for Migrated {
    const VERSION: u8 = 1;
}

fn entries() -> Name {
    migration::ledger().with("item")
}

/// The name of an item's entry, by namespace, mount, import and key. It is a hash, because keys can be long.
pub(super) fn name(txn: &Txn, [namespace, mount, import, key]: [&str; 4]) -> Name {
    // A listing of policies has only this form of their names.
    let key = if import == "policy" { CanonPath::normalise(key) } else { key.into() };
    let id = json!([namespace, mount, import, key]);
    let hash = txn.hmac(HmacPurpose::MIGRATION_ITEM, &[id.to_string().as_bytes()]);
    entries().with(hex::encode(&hash[..16]))
}

pub(super) fn page(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let mut cursor = hex::decode(call.fields.text("after").unwrap_or_default())
        .map_err(|_| Refusal::field("after", "is not the `next` of a page"))?;
    let with_changes = call.fields.boolean("changes") == Some(true);
    // The states of the records must fit into the read set.
    let limit = PAGE_ENTRIES_MAX / if with_changes { 2 } else { 1 };
    let found =
        ctx.txn.read_below::<Entry>(&entries(), &mut cursor, limit, ScanGuard::PointInTime)?;
    let mut places = BTreeMap::new();
    let mut lines = String::new();
    for (_, entry) in &found {
        let path = (entry.namespace.as_str(), entry.mount.as_str());
        let place = match places.remove(&path) {
            Some(place) => place,
            None => target::locate(ctx.txn, path.0, path.1)?,
        };
        let is_outdated = place.as_ref().is_some_and(|(namespace, mount)| {
            !entry.is_in(namespace.id, mount) || entry.version != mount.version
        });
        let mut shown = json!({
            "namespace": entry.namespace,
            "mount": entry.mount,
            "import": entry.import,
            "key": entry.key,
            "label": entry.label,
            // No item has an empty digest, so the client sends it again.
            "digest": if is_outdated { "" } else { entry.digest.as_str() },
            "order": entry.order,
        });
        // No route shows MFA enrollments, so `migrate verify` learns about them here.
        let is_compared = with_changes || entry.import == "mfa-key";
        if let Some(place) = place.as_ref().filter(|_| is_compared && !is_outdated) {
            add_changes(ctx, place, entry, &mut shown)?;
        }
        places.insert(path, place);
        lines.push_str(&shown.to_string());
        lines.push('\n');
    }
    let next = (found.len() == limit).then(|| hex::encode(cursor));
    Ok(Reply::json(json!({ "entries": lines, "next": next })))
}

/// Adds what clients of this cluster have done to a record, and the accessor of a mount.
fn add_changes(
    ctx: &mut SysContext<'_>,
    (namespace, mount): &Place,
    entry: &Entry,
    shown: &mut Json,
) -> Result<(), Refusal> {
    let ctx = &mut SysContext {
        namespace: namespace.id,
        namespace_path: &namespace.path,
        denies: &|_| false,
        ..ctx.on_mount(mount)
    };
    if entry.import == "mount"
        && let Some(own) = mounts::at(ctx.txn, namespace.id, &entry.key)?
    {
        shown["accessor"] = own.accessor.as_str().into();
        if ctx.txn.contains(&migration::own_data_name(own.id))? {
            shown["change"] = "clients have used it in Holdfast; their new records and tokens stay, and `holdfast migrate verify` lists them".into();
        }
    }
    if entry.import == "token" && holdfast_access::tokens::was_revoked(ctx.txn, &entry.key)? {
        shown["change"] = "it was revoked in Holdfast and stays so; `finish` revokes its leases, although Vault's client may still use them".into();
    } else if entry.state.is_some() && !(1..=ctx.now_ms()).contains(&entry.expires_ms) {
        match Target::of(ctx, &entry.import, &entry.key).and_then(|target| target.state(ctx)) {
            Ok(state) => shown["differs"] = (hash(ctx.txn, state.as_ref()) != entry.state).into(),
            Err(why) => shown["change"] = format!("it could not be compared: {why}").into(),
        }
    }
    Ok(())
}
