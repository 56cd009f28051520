//! Copies a secrets engine from a snapshot, with one transaction per request.
//!
//! The copy is a retained mount until its last transaction puts it at its path. Its position is part of the state, so any
//! request can be repeated, on any node that has loaded the same file. If none comes, the copy is purged.

use super::{check_denial, is_dry_run, missing, split, split_target};
use crate::background::removal;
use crate::background::retained_mounts::{self, CopyPosition, RetainedMount};
use crate::sys::deleted_mounts::check_target;
use crate::sys::remount;
use holdfast_backup::restore::loaded_snapshots;
use holdfast_barrier::snapshot::OpenSnapshot;
use holdfast_barrier::{FormatGate, Txn};
use holdfast_contract::{Call, Kind, MountEntry, Refusal, Reply, SysContext, mounts};
use holdfast_core::{mount_copies, outbound};
use holdfast_types::{MountId, NamespaceId};
use holdfast_wire::undo::MountRestore;
use serde_json::json;
use std::sync::Arc;

/// Maximum time in milliseconds between two requests of a mount's restore. The unfinished copy is then purged.
const IDLE_MS_MAX: u64 = 30 * 60 * 1000;

/// A mount in a snapshot.
struct SavedMount {
    file: OpenSnapshot,
    txn: Txn,
    namespace: NamespaceId,
    entry: Arc<MountEntry>,
    kind: &'static Kind,
}

impl SavedMount {
    fn find(ctx: &mut SysContext<'_>, call: &Call) -> Result<Self, Refusal> {
        let (file, mut txn) = loaded_snapshots::take_source(ctx)?;
        ctx.require_root_namespace()?;
        if !ctx.txn.supports(FormatGate::UNDO)? || file.header().format > ctx.txn.format()? {
            return Err(Refusal::Invalid("restoring this mount needs a newer data format: upgrade all nodes of the cluster, then try again".to_owned()));
        }
        let full = remount::path(call, "mount")?;
        let (namespace, path) = split(&mut txn, &full)?;

        let entry = match mounts::at(&mut txn, namespace.id, path)? {
            Some(entry) => entry,
            None => retained_mounts::deleted(&mut txn, namespace.id)?
                .into_iter()
                .map(|(entry, _)| entry)
                .find(|entry| {
                    entry.path.trim_end_matches('/') == path || entry.id.to_string() == path
                })
                .ok_or_else(|| missing("mount"))?,
        };
        check_denial(ctx, &namespace, &entry.path)?;
        if entry.is_auth() || entry.is_builtin() {
            return Err(Refusal::field(
                "mount",
                "must be a secrets engine that is not built in; for an auth method, see `holdfast auth undelete`",
            ));
        }
        let kind = entry
            .kind(ctx.kinds)
            .ok_or_else(|| Refusal::field("mount", "has a type that this version does not know"))?;
        Ok(Self { file, txn, namespace: namespace.id, entry, kind })
    }

    /// The entry of a copy, and its position.
    fn begin(&self, txn: &Txn, path: &str) -> (MountEntry, CopyPosition) {
        let new = MountEntry::new(txn, path, self.kind);
        let entry = MountEntry {
            id: new.id,
            path: new.path,
            accessor: new.accessor,
            moved_from: String::new(),
            original: self.entry.original.or(Some((self.namespace, self.entry.id))),
            is_paused: true,
            ..(*self.entry).clone()
        };
        (
            entry,
            CopyPosition {
                source: (self.file.end().digest, self.entry.id),
                cursor: Vec::new(),
                records: 0,
            },
        )
    }

    /// Copies the next records. Returns their number so far; `None` when the mount is complete.
    fn advance(
        &mut self,
        ctx: &mut SysContext<'_>,
        namespace: NamespaceId,
        id: MountId,
        path: &str,
    ) -> Result<Option<usize>, Refusal> {
        let found = mounts::by_id(ctx.txn, namespace, id)?;
        let (expected, start) = self.begin(ctx.txn, path);
        let (entry, is_removed) = found
            .filter(|(entry, _)| entry.path == expected.path && entry.original == expected.original)
            .ok_or_else(unknown_copy)?;
        if !is_removed {
            return Ok(None);
        }
        let position = retained_mounts::load(ctx.txn, namespace, id)?
            .and_then(|retained| retained.copy.clone());
        let mut position =
            position.filter(|position| position.source == start.source).ok_or_else(unknown_copy)?;
        check_target(ctx.txn, namespace, path, false)?;
        let from = (&mut self.txn, &mounts::prefix(self.namespace, self.entry.id));
        let count = ctx.txn.copy_from(
            from,
            &mounts::prefix(namespace, id),
            self.kind.leased_folders,
            &mut position.cursor,
        )?;
        if count > 0 {
            position.records += count;
            keep(ctx.txn, namespace, id, &position)?;
            return Ok(Some(position.records));
        }
        if position.records != self.total()? {
            return Err(Refusal::Internal("the copy of a mount lacks records"));
        }
        // A copy that was still paused has learned nothing since its own snapshot.
        let saved_ms = match self.entry.is_paused {
            true => mount_copies::saved_ms(&mut self.txn, &self.entry)?,
            false => self.file.header().time_ms,
        };
        let mut entry = Arc::unwrap_or_clone(entry);
        mount_copies::pause(ctx.txn, namespace, &mut entry, saved_ms)?;
        outbound::restrict(&mut SysContext { namespace, ..ctx.on_mount(&entry) })?;
        removal::undo(ctx, namespace, &entry)?;
        Ok(None)
    }

    fn total(&mut self) -> Result<usize, Refusal> {
        Ok(self.file.count_below(&mut self.txn, &mounts::prefix(self.namespace, self.entry.id))?)
    }
}

fn unknown_copy() -> Refusal {
    Refusal::field(
        "id",
        "is not that of an unfinished copy of this mount from this snapshot; start the restore again",
    )
}

fn keep(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: MountId,
    position: &CopyPosition,
) -> Result<(), Refusal> {
    let retained = RetainedMount {
        purge_ms: txn.stamp_ms() + IDLE_MS_MAX,
        copy: Some(position.clone()),
        ..RetainedMount::default()
    };
    Ok(retained_mounts::set(txn, namespace, id, Some(&retained))?)
}

pub(super) fn step(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut saved = SavedMount::find(ctx, call)?;
    let is_dry_run = is_dry_run(call)?;
    let full = remount::path(call, if call.fields.has("to") { "to" } else { "mount" })?;
    let (namespace, path) = split_target(ctx.txn, &mut saved.txn, &full)?;
    check_denial(ctx, &namespace, path)?;
    if saved.entry.plugin.is_some() && namespace.id != NamespaceId::ROOT {
        let text = "must be in the root namespace, because the mount has an external plugin";
        return Err(Refusal::field("to", text));
    }
    let mut shown = MountRestore {
        id: call.fields.text("id").filter(|_| !is_dry_run).map(str::to_owned),
        namespace: namespace.path.clone(),
        path: format!("{path}/"),
        kind: saved.entry.kind.clone(),
        records: saved.total()?,
        copied: 0,
        complete: false,
    };
    if let Some(id) = &shown.id {
        let copied =
            saved.advance(ctx, namespace.id, id.parse().ok().ok_or_else(unknown_copy)?, path)?;
        (shown.copied, shown.complete) = (copied.unwrap_or(shown.records), copied.is_none());
        return Ok(Reply::json(json!(shown)));
    }
    check_target(ctx.txn, namespace.id, path, false)?;
    if !is_dry_run {
        let (entry, position) = saved.begin(ctx.txn, path);
        mounts::store_removed(ctx.txn, namespace.id, &entry)?;
        keep(ctx.txn, namespace.id, entry.id, &position)?;
        shown.id = Some(entry.id.to_string());
    }
    let mut reply = Reply::json(json!(shown));
    if namespace.id != saved.namespace {
        reply = reply.warn("The mount comes from another namespace, or from a deleted one. Review its connection settings before you resume it: the password policies and managed keys that they name are not copied.");
    }
    if ctx.txn.has_namespace(saved.namespace)?
        && retained_mounts::load(ctx.txn, saved.namespace, saved.entry.id)?.is_some()
    {
        reply = reply.warn("The deleted original is still retained. `holdfast secrets undelete` brings it back with the changes since the snapshot.");
    }
    Ok(reply)
}
