//! KV v1: JSON objects without versions. A write replaces the whole object.
//!
//! An object's name consists of `object` and the components of its path, so listing a directory decrypts no object.

use crate::support::fields::{SNAPSHOT, in_path};
use crate::support::object;
use crate::support::secret_path::{components, readable, writable};
use holdfast_contract::listing::{self, AFTER, LIMIT};
use holdfast_contract::{
    Call, Class, Context, Events, Import, Kind, LeaseReply, Method, MountChange, MountEvent,
    MountName, MountTxn, Object, RecordChange, RecordTopic, Refusal, Replacement, Reply, Route,
    ScanGuard, StoredSecret, StoredSecrets, described,
};
use holdfast_types::limits::LIST_KEYS_MAX;
use holdfast_types::{CanonPath, parse_duration};
use serde::Deserialize;
use serde_json::Value as Json;
use zeroize::Zeroizing;

/// The KV v1 engine.
pub static KV_V1: Kind =
    Kind::new("kv", Class::Secret, "Key-value secrets without versions.", &[ROUTES])
        .held(&[crate::kv_v2::leaks::held_unversioned])
        .topics(&[(OBJECTS, RecordTopic::Secrets)])
        .version("1")
        .imports(&[IMPORTS])
        .stored(&StoredSecrets { list: stored, replacement, inventory: None })
        .events(&Events {
            prefix: "kv-v1",
            operations: &["write", "delete"],
            describe,
            response: |_, _| None,
        });

static ROUTES: &[Route] = &[Route::new(
    "{path*}",
    "Reads, writes, deletes and lists secrets. A write replaces the whole secret.",
    &[in_path("path", "Path of the secret."), AFTER, LIMIT, SNAPSHOT[0], SNAPSHOT[1]],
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

static IMPORTS: &[Import] = &[Import {
    name: "object",
    state: |ctx, key| {
        let name = name(ctx.root(), &addressable(ctx, "", key)?);
        Ok(object::read(&mut ctx.txn, &name)?.map(Json::Object))
    },
    put: |ctx, key, data| {
        let name = name(ctx.root(), &addressable(ctx, "", key)?);
        let Described { value } = described(data)?;
        put_text(&mut ctx.txn, &name, &value)
    },
    remove: |ctx, key| {
        let name = name(ctx.root(), &addressable(ctx, "", key)?);
        Ok(ctx.txn.delete(&name)?)
    },
}];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Described {
    /// JSON text, so that the limits of a request on depth and members do not apply to it.
    value: String,
}

/// The path of an imported secret as requests name it. `route` stands between it and the mount.
pub(crate) fn addressable(ctx: &Context<'_>, route: &str, key: &str) -> Result<String, Refusal> {
    let why = match CanonPath::parse(&format!("{}{route}{key}", ctx.mount.path)) {
        Ok(path) if !path.is_directory() => return Ok(CanonPath::normalise(key).into_owned()),
        Ok(_) => "path ends in a slash".to_owned(),
        Err(why) => why.to_string(),
    };
    Err(Refusal::Invalid(format!(
        "no request could name this secret ({why}); rename it in the source"
    )))
}

/// Stores an imported object as it is written.
pub(crate) fn put_text(
    txn: &mut MountTxn<'_>,
    name: &MountName,
    text: &str,
) -> Result<(), Refusal> {
    if serde_json::from_str::<Object>(text).is_err() {
        let text = "the value is not a JSON object, or is nested too deeply";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok(txn.put(name, Zeroizing::new(text.as_bytes().to_vec()))?)
}

/// The component below the mount's name that contains the objects.
pub(crate) const OBJECTS: &str = "object";

/// The name of an object or directory. `root` is the name of the mount.
pub fn name(root: MountName, path: &str) -> MountName {
    root.with(OBJECTS).with_all(components(path))
}

fn stored(ctx: &mut Context<'_>) -> Result<Vec<StoredSecret>, Refusal> {
    let paths = ctx.txn.walk(&name(ctx.root(), ""), LIST_KEYS_MAX, ScanGuard::PointInTime)?;
    let secret = |read_path| StoredSecret { read_path, read_ms: None };
    Ok(paths.into_iter().map(secret).collect())
}

fn replacement(ctx: &mut Context<'_>, path: &str, _: u64) -> Result<Replacement, Refusal> {
    Ok(if ctx.txn.contains(&name(ctx.root(), path))? {
        Replacement::Unknown
    } else {
        Replacement::Missing
    })
}

fn describe(changed: &[MountChange<'_>]) -> Vec<MountEvent> {
    let described = |record: &MountChange<'_>| {
        let path = record.path().get(1..)?.join("/");
        Some(MountEvent {
            operation: match record.change() {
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
    let object = object::read(&mut ctx.txn, &name)?.ok_or(Refusal::NotFound)?;
    let duration_s = shown_lease_s(&object).unwrap_or(ctx.mount.default_ttl_s());
    let lease = LeaseReply { lease_id: String::new(), duration_s, renewable: false };
    Ok(Reply { lease: Some(lease), ..Reply::data(object) })
}

/// The lease duration from the secret's member `ttl` or `lease`, if it contains a valid duration.
fn shown_lease_s(object: &Object) -> Option<u64> {
    let text = match object.get("ttl").or_else(|| object.get("lease"))? {
        Json::String(text) => text.clone(),
        Json::Number(number) => number.to_string(),
        _ => return None,
    };
    parse_duration(&text).ok().map(|duration| duration.as_secs())
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(ctx.root(), writable(call)?);
    object::replace(&mut ctx.txn, &name, call)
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
