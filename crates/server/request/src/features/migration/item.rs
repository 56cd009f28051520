//! Writes or removes one item, unless that would undo what somebody did in this cluster.

use super::ledger::{self, Entry, Migrated};
use super::target::{self, Target};
use super::{Run, operator};
use holdfast_barrier::{HmacPurpose, Name, Txn};
use holdfast_contract::{Refusal, SysContext, mounts, namespaces};
use holdfast_core::{migration, outbound};
use holdfast_types::{Date, MountId};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The import of `sys/` whose key is the path of a mount.
const MOUNT: &str = "mount";
/// The import of service tokens.
const TOKEN: &str = "token";
const OWN_DATA: &str = "the source no longer has it, but it contains what was written only in Holdfast; copy that elsewhere, because --overwrite deletes it";

/// Has no `Debug`, because its data is secret.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Item {
    pub(super) namespace: String,
    pub(super) mount: String,
    /// The name of an import of the mount's kind. If it is empty, the key is the path of a route.
    pub(super) import: String,
    pub(super) key: String,
    label: String,
    /// Changes when the data changes.
    digest: String,
    /// The digest of the mount's own item. Items go only into a mount that has moved as this snapshot describes it.
    mount_digest: String,
    pub(super) data: Json,
    /// The source has deleted it.
    pub(super) remove: bool,
}

/// What became of an item.
#[derive(Clone, Serialize)]
#[serde(rename_all = "snake_case", tag = "outcome", content = "why")]
pub(super) enum Verdict {
    /// With the warnings of the route.
    Moved(Vec<String>),
    Unchanged,
    Removed,
    Conflict(&'static str),
    /// Its mount has not moved.
    Blocked,
    /// It is refused, whatever the other items are.
    Invalid(String),
    Refused(String),
    /// A dry run cannot evaluate it.
    Unchecked,
}

/// After an error, the transaction can contain a part of the item's writes.
pub(super) fn apply(
    ctx: &mut SysContext<'_>,
    run: &Run,
    item: &Item,
    line: usize,
) -> Result<Verdict, Refusal> {
    let name = ledger::name(ctx.txn, [&item.namespace, &item.mount, &item.import, &item.key]);
    let Some((namespace, mount)) = target::locate(ctx.txn, &item.namespace, &item.mount)? else {
        return match item.remove {
            true => forget(ctx.txn, &name),
            false => Ok(Verdict::Blocked),
        };
    };
    let entry = ctx.txn.load::<Entry>(&name)?;
    let entry = entry.filter(|entry| entry.is_in(namespace.id, &mount));
    let ctx = &mut SysContext {
        namespace: namespace.id,
        namespace_path: &namespace.path,
        denies: &|_| false,
        ..ctx.on_mount(&mount)
    };
    if item.remove {
        return match entry.filter(|entry| entry.version == mount.version) {
            Some(entry) => remove(ctx, run, item, &name, &entry),
            None => forget(ctx.txn, &name),
        };
    }
    let mut is_new_mount = false;
    if !mount.is_builtin() {
        let Some(migrated) = ctx
            .txn
            .load::<Migrated>(&migration::mount_name(mount.id))?
            .filter(|known| known.digest == item.mount_digest && known.version == mount.version)
        else {
            return Ok(Verdict::Blocked);
        };
        is_new_mount = migrated.created_by == Some(run.migration.index);
    }
    let first = (ctx.txn.index(), u32::try_from(line).unwrap_or(u32::MAX));
    let put = Put {
        item,
        name,
        order: entry.as_ref().map_or(first, |entry| entry.order),
        entry,
        is_new_mount,
    };
    put.run(ctx, run)
}

fn forget(txn: &mut Txn, name: &Name) -> Result<Verdict, Refusal> {
    txn.delete(name)?;
    Ok(Verdict::Removed)
}

pub(super) fn hash(txn: &Txn, state: Option<&Json>) -> Option<[u8; 32]> {
    let text = state?.to_string();
    Some(txn.hmac(HmacPurpose::MIGRATION_STATE, &[text.as_bytes()]))
}

fn remove(
    ctx: &mut SysContext<'_>,
    run: &Run,
    item: &Item,
    name: &Name,
    entry: &Entry,
) -> Result<Verdict, Refusal> {
    let target = Target::of(ctx, &item.import, &item.key)?;
    let state = target.state(ctx)?;
    if !run.overwrite && state.is_some() && hash(ctx.txn, state.as_ref()) != entry.state {
        return Ok(Verdict::Conflict("the source has deleted it, but it was changed in Holdfast"));
    }
    if !run.overwrite && deletes_own_data(ctx, item)? {
        return Ok(Verdict::Conflict(OWN_DATA));
    }
    // Some routes refuse to delete what does not exist.
    let is_gone = item.import.is_empty() && state.is_none() && entry.state.is_some();
    if is_gone || target.remove(ctx)? || run.overwrite {
        return forget(ctx.txn, name);
    }
    Ok(Verdict::Invalid(
        "the source has deleted it, but Holdfast cannot; reset it by hand, and --overwrite ends this report".to_owned(),
    ))
}

/// Whether an item removes or replaces a mount, or removes a namespace, with records that the ledger does not know.
fn deletes_own_data(ctx: &mut SysContext<'_>, item: &Item) -> Result<bool, Refusal> {
    if ctx.mount.id != mounts::SYSTEM {
        return Ok(false);
    }
    if item.import == MOUNT {
        let Some(old) = mounts::at(ctx.txn, ctx.namespace, &item.key)? else {
            return Ok(false);
        };
        // An auth method goes in any case, or it would admit users whom the source refuses.
        let stays = old.is_auth() || item.data["accessor"].as_str() == Some(old.accessor.as_str());
        return Ok(!stays && ctx.txn.contains(&migration::own_data_name(old.id))?);
    }
    let Some(name) =
        item.key.strip_prefix("namespaces/").filter(|_| item.remove && item.import.is_empty())
    else {
        return Ok(false);
    };
    let path = format!("{}{name}", ctx.namespace_path);
    let Some(namespace) = namespaces::at(ctx.txn, &path)? else {
        return Ok(false);
    };
    for mount in mounts::committed(ctx.txn, namespace.id)? {
        let is_own = !mount.is_builtin() && !ctx.txn.contains(&migration::mount_name(mount.id))?;
        if is_own || !mount.is_auth() && ctx.txn.contains(&migration::own_data_name(mount.id))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The digest for the ledger. A token that came without its auth method gets another one than the item's, so that each
/// later run sends it again, and makes it renewable once the method has moved.
fn ledger_digest(ctx: &mut SysContext<'_>, item: &Item) -> Result<String, Refusal> {
    let login = &item.data["login"];
    if let Some(path) = login["mount_path"].as_str().filter(|_| item.import == TOKEN) {
        let method = mounts::at(ctx.txn, ctx.namespace, path)?;
        if method.is_none_or(|method| login["mount_accessor"] != method.accessor) {
            return Ok(format!("{} without login", item.digest));
        }
    }
    Ok(item.digest.clone())
}

struct Put<'a> {
    item: &'a Item,
    name: Name,
    /// Its last import into this mount.
    entry: Option<Arc<Entry>>,
    order: (u64, u32),
    /// The mount was created from this snapshot.
    is_new_mount: bool,
}

impl Put<'_> {
    fn run(&self, ctx: &mut SysContext<'_>, run: &Run) -> Result<Verdict, Refusal> {
        let item = self.item;
        let digest = ledger_digest(ctx, item)?;
        let current = (self.entry.as_deref())
            .filter(|entry| entry.digest == digest && entry.version == ctx.mount.version);
        // The removal of a group's alias ends its memberships.
        if current.is_some() && !run.overwrite && item.import != "member" {
            return Ok(Verdict::Unchanged);
        }
        let checked = Target::of(ctx, &item.import, &item.key);
        let target = match checked.and_then(|target| target.check(&item.data).map(|()| target)) {
            Ok(target) => target,
            Err(why) => return Ok(Verdict::Invalid(why.to_string())),
        };
        let before = target.state(ctx)?;
        let shown = hash(ctx.txn, before.as_ref());
        if shown.is_some() && current.is_some_and(|entry| entry.state == shown) {
            return Ok(Verdict::Unchanged);
        }
        if let Some(why) = self.conflict(ctx, run, &target, before.as_ref())? {
            return Ok(Verdict::Conflict(why));
        }
        let is_mount = ctx.mount.id == mounts::SYSTEM && item.import == MOUNT;
        let old_mount = match is_mount {
            true => mounts::at(ctx.txn, ctx.namespace, &item.key)?,
            false => None,
        };
        let existed = self.entry.is_none() && before.is_some();
        if let Some(old) = old_mount.as_ref().filter(|old| existed && !old.is_builtin()) {
            let own = migration::own_data_name(old.id);
            ctx.txn.put(&own, Zeroizing::default())?;
        }
        let warnings = self.write(ctx, &target, before.is_some())?;
        if is_mount {
            mark_mount(ctx, run, item, old_mount.map(|mount| mount.id))?;
        }
        let after = target.state(ctx)?;
        let entry = Entry {
            namespace: item.namespace.clone(),
            mount: item.mount.clone(),
            import: item.import.clone(),
            key: item.key.clone(),
            label: item.label.clone(),
            digest,
            state: hash(ctx.txn, after.as_ref()),
            expires_ms: item.data["expires_ms"]
                .as_u64()
                .map_or(0, |ms| ctx.txn.calendar().time_ms(Date::from_unix_ms(ms))),
            order: self.order,
            namespace_id: ctx.namespace,
            mount_id: ctx.mount.id,
            version: ctx.mount.version.clone(),
        };
        ctx.txn.store(&self.name, &entry)?;
        Ok(Verdict::Moved(warnings))
    }

    /// Returns the warnings.
    fn write(
        &self,
        ctx: &mut SysContext<'_>,
        target: &Target<'_>,
        exists: bool,
    ) -> Result<Vec<String>, Refusal> {
        if let Some(data) = operator::spare_own_logins(ctx, self.item)? {
            target.put(ctx, &data)?;
            let text = "it names Vault's auth methods by accessor instead of by type, so that Holdfast's own users can still log in";
            return Ok(vec![text.to_owned()]);
        }
        // A field that the source has cleared must not keep its value.
        if exists && target.merges() {
            target.remove(ctx)?;
        }
        let warnings = target.put(ctx, &self.item.data)?;
        // Such a setting may be a restriction.
        match warnings.iter().find(|text| text.contains("was ignored")) {
            Some(warning) => Err(Refusal::Invalid(warning.clone())),
            None => Ok(warnings),
        }
    }

    fn conflict(
        &self,
        ctx: &mut SysContext<'_>,
        run: &Run,
        target: &Target<'_>,
        state: Option<&Json>,
    ) -> Result<Option<&'static str>, Refusal> {
        let item = self.item;
        if run.overwrite {
            let is_own = self.entry.is_none() && state.is_some() && item.namespace.is_empty();
            let is_needed =
                is_own && item.import == "policy" && operator::has_policy(ctx, &item.key);
            return Ok(is_needed.then_some("your token has Holdfast's policy of this name"));
        }
        let Some(entry) = &self.entry else {
            let Some(state) = state else {
                return Ok(None);
            };
            // Other items can change a new mount's configuration, such as its default issuer.
            let is_unwritten =
                self.is_new_mount && target.is_single() || target.is_default(ctx, state)?;
            return Ok((!is_unwritten).then_some("it exists in Holdfast already"));
        };
        if deletes_own_data(ctx, self.item)? {
            return Ok(Some(OWN_DATA));
        }
        // The states of two kinds cannot be compared.
        if entry.version != ctx.mount.version || entry.state == hash(ctx.txn, state) {
            return Ok(None);
        }
        if state.is_some() {
            return Ok(Some("it was changed both in Holdfast and in the source"));
        }
        let has_expired = (1..=ctx.now_ms()).contains(&entry.expires_ms);
        // The quotas of a mount that the source has moved were removed with it.
        let is_quota = ctx.mount.id == mounts::SYSTEM && item.key.starts_with("quotas/");
        Ok((!has_expired && !is_quota).then_some("it was deleted or revoked in Holdfast"))
    }
}

/// Lets items into the mount that an item has written, and holds its rotations and revocations.
fn mark_mount(
    ctx: &mut SysContext<'_>,
    run: &Run,
    item: &Item,
    before: Option<MountId>,
) -> Result<(), Refusal> {
    let mount = mounts::at(ctx.txn, ctx.namespace, &item.key)?;
    let Some(mount) = mount.filter(|mount| !mount.is_builtin()) else {
        return Ok(());
    };
    let name = migration::mount_name(mount.id);
    let created_by = match before == Some(mount.id) {
        true => (ctx.txn.load::<Migrated>(&name)?).and_then(|known| known.created_by),
        false => Some(run.migration.index),
    };
    let migrated =
        Migrated { digest: item.digest.clone(), version: mount.version.clone(), created_by };
    outbound::restrict(&mut ctx.on_mount(&mount))?;
    Ok(ctx.txn.store(&name, &migrated)?)
}
