//! Snapshots from which clients read single secrets. Each is known only to the node that loaded it,
//! for an hour.

use crate::files::{self, FileError};
use crate::snapshots::{BEGINNING_TIME, Snapshots, blocking, not_received};
use holdfast_barrier::snapshot::{OpenError, OpenSnapshot};
use holdfast_barrier::{Barrier, Txn};
use holdfast_contract::{
    Call, Client, Effect, Fields, Lookups, Method, MountEntry, Refusal, Reply, RouteFn, SysContext,
    Upload, mounts, namespaces,
};
use holdfast_core::Core;
use holdfast_types::hyphenated;
use holdfast_types::{NamespaceId, rfc3339};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of loaded snapshots per node.
const LOADED_MAX: usize = 4;
/// Maximum number of IDs of loaded snapshots per node. A file that is loaded again gets another ID, but is stored once.
const LOADS_MAX: usize = 64;
const LOADED_TIME: Duration = Duration::from_hours(1);
/// The parameter with which clients read from a snapshot, as in Vault Enterprise.
const PARAMETER: &str = "read_snapshot_id";
/// The routes of `sys/` whose handlers see both the live state and a snapshot.
pub const RESTORE: &str = "kv/restore";
pub const RESTORE_MOUNT: &str = "restore/mount";
pub const RESTORE_POLICY: &str = "restore/policy";

/// A snapshot that was loaded.
pub(crate) struct Loaded {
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
    /// Receives and checks the snapshot in the request's body.
    pub async fn receive_open(
        &self,
        barrier: &Arc<Barrier>,
        client: &Client,
    ) -> Result<OpenSnapshot, Refusal> {
        let mut parts = client
            .upload
            .as_ref()
            .and_then(Upload::take)
            .ok_or_else(|| Refusal::Invalid("the body must be a snapshot".to_owned()))?;
        let beginning =
            files::begin(&mut parts, BEGINNING_TIME, |_| true).await.map_err(not_received)?;
        let path = self.upload_path(barrier)?;
        let barrier = Arc::clone(barrier);
        let work = move || {
            let (_, file) = files::receive(&barrier, &path, beginning, parts)?;
            Ok::<_, FileError>(OpenSnapshot::new(file)?)
        };
        blocking(work).await?.map_err(not_received)
    }

    /// Loads the snapshot in the request's body.
    pub async fn load_snapshot(
        &self,
        core: &Core,
        client: &Client,
        force: bool,
    ) -> Result<Reply, Refusal> {
        let barrier = &core.barrier;
        let snapshot = self.receive_open(barrier, client).await?;
        let mut random = [0; 16];
        barrier.environment().fill(&mut random);
        let id = hyphenated(random);
        // Shows whether the keys are right.
        let saved = barrier.begin_in(&snapshot).map_err(not_opened)?;
        if !force && core.begin_local()?.has_other_audit_key(&saved) {
            let text = "only a retired audit key authenticates this snapshot, so a thief of that key could have written it; if you trust its origin, use --force (sys/storage/raft/snapshot-load-force)";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        let mut loaded = Loaded { id: id.clone(), until: Instant::now() + LOADED_TIME, snapshot };
        let shown = loaded.show();
        let all = Arc::clone(&self.loaded);
        {
            let mut all = all.lock();
            // Interrupted commands leave theirs loaded, which must not prevent the next attempt.
            let same = all.iter().find(|other| other.snapshot.end() == loaded.snapshot.end());
            let files: BTreeSet<_> = all.iter().map(|other| other.snapshot.end().digest).collect();
            if let Some(same) = same.filter(|_| all.len() < LOADS_MAX) {
                loaded.snapshot = same.snapshot.clone();
            } else if files.len() >= LOADED_MAX || all.len() >= LOADS_MAX {
                let text = format!(
                    "this node has loaded {} snapshots; unload one first (sys/storage/raft/snapshot-load)",
                    all.len()
                );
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
    pub fn loaded_snapshots(&self) -> Reply {
        let all = self.loaded.lock();
        let shown: Vec<Json> = all.iter().map(Loaded::show).collect();
        Reply::json(json!({ "snapshots": shown }))
    }

    /// Forgets a loaded snapshot.
    pub fn unload_snapshot(&self, fields: &Fields) -> Result<Reply, Refusal> {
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
    pub fn run_handler(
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
        if ctx.mount.path == "sys/"
            && [RESTORE, RESTORE_MOUNT, RESTORE_POLICY].contains(&call.path.as_str())
        {
            let file = self.find(id)?;
            let txn = if call.path.as_str() == RESTORE {
                begin()?
            } else {
                barrier.begin_in_whole(&file).map_err(not_opened)?
            };
            *source_slot(ctx).lock() = Some((file, txn));
            return handler.handle(ctx, call);
        }
        let kind = ctx.mount.kind(ctx.kinds);
        if method.effect != Effect::Read || kind.is_none_or(|kind| kind.stored.is_none()) {
            return Err(refuse("is only for reading secrets that clients have stored"));
        }
        let mut txn = begin()?;
        let (namespace, mount) = find_mount(ctx, &mut txn)?;
        let mut old = SysContext {
            txn: &mut txn,
            namespace,
            lookups: &mut Lookups::default(),
            ..ctx.on_mount(&mount)
        };
        let mut reply = handler.handle(&mut old, call)?;
        // Otherwise this would count as a read of the live secret.
        reply.reads.clear();
        Ok(reply)
    }
}

fn source_slot(ctx: &mut SysContext<'_>) -> Arc<Mutex<Option<(OpenSnapshot, Txn)>>> {
    ctx.confined().once(RESTORE, |_| Mutex::new(None))
}

/// For the handlers of [`RESTORE`] and the like: the snapshot that the query names, and its state.
pub fn take_source(ctx: &mut SysContext<'_>) -> Result<(OpenSnapshot, Txn), Refusal> {
    let source = source_slot(ctx).lock().take();
    source.ok_or_else(|| Refusal::field(PARAMETER, "is required in the query"))
}

/// The namespace of a live context, as a snapshot has it.
fn find_namespace(ctx: &SysContext<'_>, snapshot: &mut Txn) -> Result<NamespaceId, Refusal> {
    if snapshot.has_namespace(ctx.namespace)? {
        return Ok(ctx.namespace);
    }
    // An earlier namespace at this path may have been another tenant's.
    if ctx.caller.is_none_or(|caller| caller.home.id != NamespaceId::ROOT) {
        return Err(refuse(
            "this namespace was created after the snapshot; only a token of the root namespace can read an earlier one with its path",
        ));
    }
    let found = namespaces::at(snapshot, ctx.namespace_path)?;
    Ok(found.ok_or_else(|| refuse("the snapshot has no namespace with this path"))?.id)
}

/// The mount of a live context with its namespace, as a snapshot has them.
pub fn find_mount(
    ctx: &mut SysContext<'_>,
    snapshot: &mut Txn,
) -> Result<(NamespaceId, Arc<MountEntry>), Refusal> {
    let namespace = find_namespace(ctx, snapshot)?;
    // The mount may have been moved or created again since.
    let found = match mounts::by_id(snapshot, namespace, ctx.mount.id)? {
        Some((mount, false)) => Some(mount),
        _ => mounts::at(snapshot, namespace, &ctx.mount.path)?,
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
    Ok((namespace, mount))
}

fn refuse(text: &str) -> Refusal {
    Refusal::Invalid(format!("parameter {PARAMETER}: {text}"))
}

pub fn not_opened(why: OpenError) -> Refusal {
    match why {
        OpenError::Begin(why) => Refusal::Unavailable(why.to_string()),
        OpenError::Txn(why) => why.into(),
        OpenError::Keys | OpenError::Tag => Refusal::Invalid(why.to_string()),
    }
}
