//! Snapshots from which clients read single secrets. Each is known only to the node that loaded it,
//! for an hour.

use super::files::{self, FileError};
use super::{BEGINNING_TIME, blocking, not_received};
use crate::cluster::snapshots::Snapshots;
use holdfast_barrier::Barrier;
use holdfast_barrier::snapshot::{OpenError, OpenSnapshot};
use holdfast_contract::{
    Call, Client, Context, Effect, Handler, Lookups, Method, Refusal, Reply, Upload, mounts,
};
use holdfast_types::hyphenated;
use holdfast_types::rfc3339;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of loaded snapshots per node.
const LOADED_MAX: usize = 4;
const LOADED_TIME: Duration = Duration::from_hours(1);
/// The parameter with which clients read from a snapshot, as in Vault Enterprise.
const PARAMETER: &str = "read_snapshot_id";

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
            "time": rfc3339(header.time_ms),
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
    pub(crate) fn unload_snapshot(&self, id: &str) -> Reply {
        let mut all = self.loaded.lock();
        all.retain(|loaded| loaded.id != id);
        Reply::none()
    }

    /// Runs a handler, on the state in a loaded snapshot if the query names one. Only secrets can be read there. Caller and
    /// policies are those of the live state.
    pub(crate) fn run_handler(
        &self,
        barrier: &Barrier,
        ctx: &mut Context<'_>,
        call: &Call,
        method: &Method,
        handler: Handler,
        query: &[(String, String)],
    ) -> Result<Reply, Refusal> {
        let Some((_, id)) = query.iter().find(|(name, _)| name == PARAMETER) else {
            return handler(ctx, call);
        };
        let refuse = |text: &str| Refusal::Invalid(format!("parameter {PARAMETER}: {text}"));
        let kind = ctx.mount.kind(ctx.kinds);
        if method.effect != Effect::Read || kind.is_none_or(|kind| kind.stored.is_none()) {
            return Err(refuse(
                "is only for reading secrets that clients have stored",
            ));
        }
        let snapshot = {
            let all = self.loaded.lock();
            let loaded = all.iter().find(|loaded| loaded.id == *id);
            loaded.map(|loaded| loaded.snapshot.clone())
        };
        let snapshot = snapshot.ok_or_else(|| refuse("this node has no such snapshot"))?;
        let mut txn = barrier.begin_in(&snapshot).map_err(not_opened)?;
        // The mount may have been moved or created again since.
        let found = match mounts::by_id(&mut txn, ctx.namespace, ctx.mount.id)? {
            Some((mount, false)) => Some(mount),
            _ => mounts::at(&mut txn, ctx.namespace, &ctx.mount.path)?,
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
        let mut old = Context {
            txn: &mut txn,
            mount: &mount,
            namespace: ctx.namespace,
            namespace_path: ctx.namespace_path,
            caller: ctx.caller,
            client: ctx.client,
            kinds: ctx.kinds,
            modules: ctx.modules,
            settings: ctx.settings,
            lookups: &mut Lookups::default(),
            denies: ctx.denies,
        };
        let mut reply = handler(&mut old, call)?;
        // Otherwise this would count as a read of the live secret.
        reply.reads.clear();
        Ok(reply)
    }
}

fn not_opened(why: OpenError) -> Refusal {
    match why {
        OpenError::Begin(why) => Refusal::Unavailable(why.to_string()),
        OpenError::Txn(why) => why.into(),
        OpenError::Keys => Refusal::Invalid(why.to_string()),
    }
}
