//! Moves and copies a secret with its history, within and between KV mounts of both versions.
//!
//! A secret takes one transaction, which reads the source's record and the absence of the
//! destination's. So a concurrent write to either one conflicts, and the request is evaluated again.
//! Clients list a folder and send one request for each secret, which gives each its own policy check
//! and audit record.

mod history;
mod merge;
mod restore;
mod rights;

pub use restore::KvRestore;

use crate::sync;
use history::History;
use holdfast_contract::{
    Context, Kind, MountEntry, Refusal, Reply, SecretRead, SysContext, mounts,
};
use holdfast_engines::kv_v1::{self, KV_V1};
use holdfast_engines::kv_v2::config::MountConfig;
use holdfast_engines::kv_v2::record::{Deletion, SecretRecord};
use holdfast_engines::kv_v2::{KV_V2, data, names, rotation};
use holdfast_types::CanonPath;
pub(crate) use rights::{Rights, allows};
use serde_json::json;
use std::sync::Arc;

const EXISTS: &str =
    "a secret with this path exists, and is never overwritten; choose another path or erase it";
const LOSES_HISTORY: &str =
    "KV version 1 keeps neither versions nor metadata; set without_history to leave them behind";
const SYNCED: &str =
    "the secret is synced by its path; remove its sync associations, move it, and add them again";
const ROTATED: &str = "the secret is rotated by its path; delete its rotation, move it, and create the rotation again";

/// A request to move or copy one secret.
pub struct KvTransfer<'a> {
    /// The path of the secret, with its mount and without `data/`.
    pub from: &'a str,
    /// The new path, in the same form.
    pub to: &'a str,
    /// Whether the source is erased.
    pub moves: bool,
    /// Whether only the current version is taken.
    pub without_history: bool,
    /// Whether to stop before the first write.
    pub dry_run: bool,
}

/// The path of a secret in a KV mount.
struct Place {
    mount: Arc<MountEntry>,
    kind: &'static Kind,
    path: String,
}

impl Place {
    fn find(
        ctx: &mut SysContext<'_>,
        rights: &Rights,
        field: &str,
        given: &str,
    ) -> Result<Self, Refusal> {
        let whole = CanonPath::parse(given.strip_prefix('/').unwrap_or(given))
            .map_err(|why| Refusal::field(field, &why.to_string()))?;
        let found = mounts::find(ctx.txn, ctx.namespace, &whole)?;
        rights.check_visible(&match &found {
            Some((mount, _)) => mount.path.clone(),
            None => format!("{}/", whole.as_str()),
        })?;
        let not_kv = || Refusal::field(field, "is not in a KV engine of this namespace");
        let (mount, rest) = found.ok_or_else(not_kv)?;
        let is_kv = |kind: &&Kind| std::ptr::eq(*kind, &KV_V1) || std::ptr::eq(*kind, &KV_V2);
        let kind = mount.kind(ctx.kinds).filter(is_kv).ok_or_else(not_kv)?;
        if rest.as_str().is_empty() || whole.is_directory() {
            let text = "is a folder; send one request for each of its secrets";
            return Err(Refusal::field(field, text));
        }
        let place = Self { mount, kind, path: rest.as_str().to_owned() };
        // The longest path of a request for this secret.
        CanonPath::parse(&format!("{}{}", place.mount.path, place.route("metadata")))
            .map_err(|why| Refusal::field(field, &why.to_string()))?;
        Ok(place)
    }

    fn is_versioned(&self) -> bool {
        std::ptr::eq(self.kind, &KV_V2)
    }

    /// The path of a request within the mount. Only version 2 has a `part` such as `data`.
    fn route(&self, part: &str) -> String {
        if self.is_versioned() { format!("{part}/{}", self.path) } else { self.path.clone() }
    }

    fn shown(&self) -> String {
        format!("{}{}", self.mount.path, self.path)
    }

    fn exists(&self, ctx: &mut SysContext<'_>) -> Result<bool, Refusal> {
        let ctx = &mut ctx.confined_to(&self.mount);
        if self.is_versioned() {
            return Ok(names::load(ctx, &self.path)?.is_some());
        }
        let name = kv_v1::name(ctx.root(), &self.path);
        Ok(ctx.txn.contains(&name)?)
    }

    /// The caller's read of the secret, for its last read time and for anomaly detection. KV v1 has
    /// no record of the secret under this name, so no time is stored there.
    fn read(&self, ctx: &mut SysContext<'_>) -> Option<SecretRead> {
        let path = CanonPath::parse(&self.route("data")).ok()?;
        Some(SecretRead {
            place: Some((Arc::clone(&self.mount), path)),
            ..data::read_of(&ctx.confined_to(&self.mount), &self.path)
        })
    }
}

impl KvTransfer<'_> {
    /// Checks the caller's rights on both secrets, and moves or copies. Returns the response and
    /// the mount of the destination.
    ///
    /// # Errors
    /// When a right is missing, the source does not exist, the destination does, or something would
    /// be lost.
    pub fn run(&self, ctx: &mut SysContext<'_>) -> Result<(Reply, Arc<MountEntry>), Refusal> {
        let rights = Rights::of_caller(ctx)?;
        let from = Place::find(ctx, &rights, "from", self.from)?;
        let to = Place::find(ctx, &rights, "to", self.to)?;
        if from.mount.id == to.mount.id && from.path == to.path {
            return Err(Refusal::field("to", "is the path of the secret itself"));
        }
        let mut history = self.source(ctx, &rights, &from)?;
        if from.is_versioned() && !to.is_versioned() {
            if !self.without_history {
                return Err(Refusal::field("to", LOSES_HISTORY));
            }
            history.check_current(ctx.now_ms())?;
        }
        rights.check_create(&to, &history)?;
        let mut warnings = self.check_references(ctx, &from, &to)?;
        let is_done = to.exists(ctx)?;
        if is_done && (self.moves || !is_copy(ctx, &rights, &to, &history)?) {
            return Err(Refusal::field("to", EXISTS));
        }
        if to.is_versioned() && to.mount.id != from.mount.id && !is_done {
            let ctx = &mut ctx.confined_to(&to.mount);
            warnings.extend(apply_settings(ctx, &mut history.record)?);
        }
        let status = match (is_done, self.moves) {
            (true, _) => "unchanged",
            (false, true) => "moved",
            (false, false) => "copied",
        };
        let mut reply = Reply::json(json!({
            "from": from.shown(),
            "to": to.shown(),
            "status": status,
            "versions": history.record.count(),
            "dry_run": self.dry_run,
        }));
        reply.warnings = warnings;
        if !self.dry_run && !is_done {
            history.store(ctx, &to)?;
            if self.moves {
                history::carry_last_read(ctx, &from, &to)?;
                history::erase(ctx, &from)?;
            }
            reply.reads.extend(from.read(ctx));
        }
        Ok((reply, to.mount))
    }

    /// What is taken from the source, if the caller may read all of it, and erase it for a move.
    fn source(
        &self,
        ctx: &mut SysContext<'_>,
        rights: &Rights,
        from: &Place,
    ) -> Result<History, Refusal> {
        rights.check_read(from)?;
        if self.moves {
            rights.check_erase(from)?;
        }
        let mut record = history::record(ctx, from)?.ok_or(Refusal::NotFound)?;
        if self.moves {
            history::check_count(&record)?;
        }
        if self.without_history {
            if self.moves {
                history::check_value_remains(&record, ctx.now_ms())?;
            }
            record.keep_current();
        }
        rights.check_versions(from, &record, ctx.now_ms())?;
        History::load(ctx, from, record, self.from.len() + self.to.len())
    }

    /// Sync and rotation name a secret by its path, and have rights of their own, so they cannot
    /// follow it. Returns warnings.
    fn check_references(
        &self,
        ctx: &mut SysContext<'_>,
        from: &Place,
        to: &Place,
    ) -> Result<Vec<String>, Refusal> {
        let mut warnings = Vec::new();
        if sync::is_synced(&mut ctx.on_mount(&to.mount), &to.path)? {
            let text = "the new path has a sync association, so the secret is synced from there";
            warnings.push(text.to_owned());
        }
        let ctx = &mut ctx.on_mount(&from.mount);
        if self.moves && sync::is_synced(ctx, &from.path)? {
            return Err(Refusal::field("from", SYNCED));
        }
        if from.is_versioned() && rotation::is_rotated(&mut ctx.confined(), &from.path)? {
            if self.moves {
                return Err(Refusal::field("from", ROTATED));
            }
            let text = "the rotation is not copied, so the next rotation outdates the copy";
            warnings.push(text.to_owned());
        }
        Ok(warnings)
    }
}

/// Whether an earlier request made this copy. Only callers who may read it learn that, because the
/// answer would confirm a guessed value.
fn is_copy(
    ctx: &mut SysContext<'_>,
    rights: &Rights,
    to: &Place,
    history: &History,
) -> Result<bool, Refusal> {
    let Some(record) = history::record(ctx, to)? else {
        return Ok(false);
    };
    let now_ms = ctx.now_ms();
    if rights.check_read(to).is_err() || rights.check_versions(to, &record, now_ms).is_err() {
        return Ok(false);
    }
    match History::load(ctx, to, record, 0) {
        Ok(found) => Ok(history.is_same(&found, to.is_versioned())),
        // It is too large to be a copy.
        Err(Refusal::Invalid(_)) => Ok(false),
        Err(other) => Err(other),
    }
}

/// Applies the settings of the mount in which a secret arrives. Returns warnings.
fn apply_settings(
    ctx: &mut Context<'_>,
    record: &mut SecretRecord,
) -> Result<Vec<String>, Refusal> {
    let config = MountConfig::load(ctx)?;
    let mut warnings = Vec::new();
    let keep = config.keep(record);
    if usize::try_from(keep).is_ok_and(|keep| keep < record.count()) {
        warnings.push(format!(
            "max_versions is {keep} at the new path, so the next write removes older versions"
        ));
    }
    // From now and not from the creation of a version, which would delete old secrets on arrival.
    if let Deletion::At(limit_ms) = config.deletion(&SecretRecord::new(0), ctx.stamp_ms())
        && record.delete_by(limit_ms)
    {
        let text = "the new mount has delete_version_after, which applies to all versions from now";
        warnings.push(text.to_owned());
    }
    Ok(warnings)
}
