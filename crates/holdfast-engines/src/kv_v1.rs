//! KV v1: JSON objects without versions. A write replaces the whole object.
//!
//! An object's name consists of `object` and the segments of its path, so listing a directory decrypts no object.

use crate::support::fields::{SNAPSHOT, in_path};
use crate::support::listing::{self, AFTER, LIMIT};
use crate::support::object;
use crate::support::place::{readable, segments, writable};
use holdfast_barrier::{ChangedRecord, Name, RecordChange, Txn};
use holdfast_contract::{
    Call, Class, Context, Events, Kind, LeaseReply, Method, MountEvent, Object, Refusal, Reply,
    Route, StoredSecret, StoredSecrets,
};
use holdfast_types::limits::LIST_KEYS_MAX;
use holdfast_types::parse_duration;
use serde_json::Value as Json;

/// The KV v1 engine.
pub(crate) static KV_V1: Kind = Kind::new(
    "kv",
    Class::Secret,
    "Key-value secrets without versions.",
    &[ROUTES],
)
.version("1")
.stored(&StoredSecrets {
    list: stored,
    written_ms,
    inventory: None,
})
.events(&Events {
    prefix: "kv-v1",
    describe,
    response: |_, _| None,
});

static ROUTES: &[Route] = &[Route::new(
    "{path*}",
    "Reads, writes, deletes and lists secrets. A write replaces the whole secret.",
    &[
        in_path("path", "Path of the secret."),
        AFTER,
        LIMIT,
        SNAPSHOT[0],
        SNAPSHOT[1],
    ],
    &[
        Method::read(read),
        Method::write(write),
        Method::delete(delete),
        Method::list(list),
        Method::scan(scan),
    ],
)
.payload()
.exists(exists)];

/// The segment below the mount's name that contains the objects.
pub(crate) const OBJECTS: &str = "object";

/// The name of an object or directory. `root` is the name of the mount.
pub(crate) fn name(root: Name, path: &str) -> Name {
    root.with(OBJECTS).with_all(segments(path))
}

fn stored(ctx: &mut Context<'_>) -> Result<Vec<StoredSecret>, Refusal> {
    let paths = ctx.txn.walk(&name(ctx.root(), ""), LIST_KEYS_MAX)?;
    let secret = |read_path| StoredSecret {
        read_path,
        read_ms: None,
    };
    Ok(paths.into_iter().map(secret).collect())
}

/// This version does not record when a secret was written.
fn written_ms(ctx: &mut Context<'_>, path: &str) -> Result<Option<u64>, Refusal> {
    let name = name(ctx.root(), path);
    Ok((!ctx.txn.contains(&name)?).then_some(0))
}

fn describe(_: &Txn, changed: &[ChangedRecord]) -> Vec<MountEvent> {
    let described = |record: &ChangedRecord| {
        let path = record.name.segments().get(2..)?.join("/");
        Some(MountEvent {
            operation: match record.change {
                RecordChange::Deleted => "delete",
                RecordChange::Created | RecordChange::Replaced => "write",
            },
            path: path.clone(),
            data_path: path.clone(),
            secret: path,
            metadata: Vec::new(),
        })
    };
    changed.iter().filter_map(described).collect()
}

fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    let name = name(ctx.root(), writable(call)?);
    Ok(ctx.txn.contains(&name)?)
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(ctx.root(), readable(call)?);
    let object = object::read(ctx.txn, &name)?.ok_or(Refusal::NotFound)?;
    let duration_s = shown_lease_s(&object).unwrap_or(ctx.mount.default_ttl_s());
    let lease = LeaseReply {
        lease_id: String::new(),
        duration_s,
        renewable: false,
    };
    Ok(Reply {
        lease: Some(lease),
        ..Reply::data(object)
    })
}

/// The lease duration from the secret's member `ttl` or `lease`, if it contains a valid duration.
fn shown_lease_s(object: &Object) -> Option<u64> {
    let text = match object.get("ttl").or_else(|| object.get("lease"))? {
        Json::String(text) => text.clone(),
        Json::Number(number) => number.to_string(),
        _ => return None,
    };
    parse_duration(&text)
        .ok()
        .map(|duration| duration.as_secs())
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(ctx.root(), writable(call)?);
    object::replace(ctx.txn, &name, call)
}

fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(ctx.root(), writable(call)?);
    ctx.txn.delete(&name)?;
    Ok(Reply::none())
}

fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(ctx.root(), call.param("path"));
    listing::list(ctx, call, &name)
}

fn scan(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(ctx.root(), call.param("path"));
    listing::scan(ctx, call, &name, "")
}
