//! Snapshots from which clients read single secrets. Each is known only to the node that loaded it,
//! for an hour.

use super::files::{self, FileError};
use super::{BEGINNING_TIME, blocking, not_received};
use crate::cluster::snapshots::Snapshots;
use holdfast_barrier::snapshot::{OpenError, OpenSnapshot};
use holdfast_barrier::{Barrier, Txn};
use holdfast_contract::{
    Call, Client, Effect, Fields, Lookups, Method, MountEntry, Refusal, Reply, RouteFn, SysContext,
    Upload, mounts,
};
use holdfast_types::hyphenated;
use holdfast_types::rfc3339;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of loaded snapshots per node.
const LOADED_MAX: usize = 4;
const LOADED_TIME: Duration = Duration::from_hours(1);
/// The parameter with which clients read from a snapshot, as in Vault Enterprise.
const PARAMETER: &str = "read_snapshot_id";
/// The route of `sys/` whose handler sees both the live state and a snapshot.
pub(crate) const RESTORE: &str = "kv/restore";

/// A snapshot that was loaded.
pub(super) struct Loaded {
    id: String,
    until: Instant,
    snapshot: OpenSnapshot,
}

impl Loaded {
    fn show(&self) -> Json {
        let (header, end) = (self.snapshot.header(), self.snapshot.end());
        json!({
            "snapshot_id": self.id,
            "cluster_id": header.cluster.to_string(),
            "index": header.index,
            "time": rfc3339(header.date()),
            "records": end.records,
            "expires_in": (self.until - Instant::now()).as_secs(),
        })
    }
}

impl Snapshots {
    /// Loads the snapshot in the request's body.
    pub(crate) async fn load_snapshot(
        &self,
        barrier: &Barrier,
        client: &Client,
    ) -> Result<Reply, Refusal> {
        let parts = client.upload.as_ref().and_then(Upload::take);
        let mut parts =
            parts.ok_or_else(|| Refusal::Invalid("the body must be a snapshot".to_owned()))?;
        let beginning = files::begin(&mut parts, BEGINNING_TIME, |_| true).await;
        let beginning = beginning.map_err(not_received)?;
        let mut random = [0; 16];
        barrier.environment().fill(&mut random);
        let id = hyphenated(random);
        let path = self.upload_path(barrier)?;
        let work = move || {
            let (_, file) = files::receive(&path, beginning, parts)?;
            Ok::<_, FileError>(OpenSnapshot::new(file)?)
        };
        let snapshot = blocking(work).await?.map_err(not_received)?;
        // Shows whether the keys are right.
        barrier.begin_in(&snapshot).map_err(not_opened)?;
        let loaded = Loaded {
            id: id.clone(),
            until: Instant::now() + LOADED_TIME,
            snapshot,
        };
        let shown = loaded.show();
        let all = Arc::clone(&self.loaded);
        {
            let mut all = all.lock();
            if all.len() >= LOADED_MAX {
                let text = format!("this node has loaded {LOADED_MAX} snapshots; unload one first");
                return Err(Refusal::Unavailable(text));
            }
            all.push(loaded);
        }
        tokio::spawn(async move {
            tokio::time::sleep(LOADED_TIME).await;
            all.lock().retain(|loaded| loaded.id != id);
        });
        Ok(Reply::json(shown))
    }

    /// Lists the loaded snapshots of this node.
    pub(crate) fn loaded_snapshots(&self) -> Reply {
        let all = self.loaded.lock();
        let shown: Vec<Json> = all.iter().map(Loaded::show).collect();
        Reply::json(json!({ "snapshots": shown }))
    }

    /// Forgets a loaded snapshot.
    pub(crate) fn unload_snapshot(&self, fields: &Fields) -> Result<Reply, Refusal> {
        let id = fields.text("id").unwrap_or_default();
        if fields.boolean("must_exist") == Some(true) {
            self.find(id)?;
        }
        self.loaded.lock().retain(|loaded| loaded.id != id);
        Ok(Reply::none())
    }

    fn find(&self, id: &str) -> Result<OpenSnapshot, Refusal> {
        let all = self.loaded.lock();
        let loaded = all.iter().find(|loaded| loaded.id == id);
        // Clients recognize this text, and repeat the request until a load balancer picks the right node.
        loaded
            .map(|loaded| loaded.snapshot.clone())
            .ok_or_else(|| refuse("this node has no such snapshot"))
    }

    /// Runs a handler, on the state in a loaded snapshot if the query names one. Only secrets can be read there. Caller and
    /// policies are those of the live state.
    pub(crate) fn run_handler(
        &self,
        barrier: &Barrier,
        ctx: &mut SysContext<'_>,
        call: &Call,
        method: &Method,
        handler: RouteFn<Reply>,
        query: &[(String, String)],
    ) -> Result<Reply, Refusal> {
        let Some((_, id)) = query.iter().find(|(name, _)| name == PARAMETER) else {
            return handler.handle(ctx, call);
        };
        let begin = || barrier.begin_in(&self.find(id)?).map_err(not_opened);
        if ctx.mount.path == "sys/" && call.path.as_str() == RESTORE {
            *restore_source(ctx).lock() = Some(begin()?);
            return handler.handle(ctx, call);
        }
        let kind = ctx.mount.kind(ctx.kinds);
        if method.effect != Effect::Read || kind.is_none_or(|kind| kind.stored.is_none()) {
            return Err(refuse(
                "is only for reading secrets that clients have stored",
            ));
        }
        let mut txn = begin()?;
        let mount = find_mount(ctx, &mut txn)?;
        let mut old = SysContext {
            txn: &mut txn,
            lookups: &mut Lookups::default(),
            ..ctx.on_mount(&mount)
        };
        let mut reply = handler.handle(&mut old, call)?;
        // Otherwise this would count as a read of the live secret.
        reply.reads.clear();
        Ok(reply)
    }
}

/// Hands the state in the snapshot to the handler of [`RESTORE`]; `None` if the query names no snapshot.
pub(crate) fn restore_source(ctx: &mut SysContext<'_>) -> Arc<Mutex<Option<Txn>>> {
    ctx.confined().once(RESTORE, |_| Mutex::new(None))
}

/// The mount of a live context, as a snapshot has it.
pub(crate) fn find_mount(
    ctx: &mut SysContext<'_>,
    snapshot: &mut Txn,
) -> Result<Arc<MountEntry>, Refusal> {
    // The mount may have been moved or created again since.
    let found = match mounts::by_id(snapshot, ctx.namespace, ctx.mount.id)? {
        Some((mount, false)) => Some(mount),
        _ => mounts::at(snapshot, ctx.namespace, &ctx.mount.path)?,
    };
    let mount = found.ok_or(Refusal::NotFound)?;
    // Policies are those of the path where the mount is now.
    let now = mounts::by_id(ctx.txn, ctx.namespace, mount.id)?;
    if mount.id != ctx.mount.id && now.is_some_and(|(_, removed)| !removed) {
        return Err(refuse("the mount was moved since: read at its new path"));
    }
    if (&mount.kind, &mount.version) != (&ctx.mount.kind, &ctx.mount.version) {
        return Err(refuse("the mount had another type then"));
    }
    Ok(mount)
}

fn refuse(text: &str) -> Refusal {
    Refusal::Invalid(format!("parameter {PARAMETER}: {text}"))
}

fn not_opened(why: OpenError) -> Refusal {
    match why {
        OpenError::Begin(why) => Refusal::Unavailable(why.to_string()),
        OpenError::Txn(why) => why.into(),
        OpenError::Keys | OpenError::Tag => Refusal::Invalid(why.to_string()),
    }
}
