//! What the imports of engines share. A description has the fields of a route, so the route's code validates it.

use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Call, Context, Handler, Kind, Object, Operation, Refusal, RouteFn, Run, Stored, decode,
    described, route_call,
};
use holdfast_types::CanonPath;
use serde::Serialize;
use serde_json::Value as Json;
use std::sync::Arc;

/// The write of `settings` to `{prefix}{name}`. Unlike in a request, an unknown field is refused.
pub(crate) fn call(
    kind: &Kind,
    prefix: &str,
    name: &str,
    settings: Object,
) -> Result<Call, Refusal> {
    routed(kind, prefix, name, settings).map(|(_, call)| call)
}

fn routed(
    kind: &Kind,
    prefix: &str,
    name: &str,
    settings: Object,
) -> Result<(Handler, Call), Refusal> {
    let wrong = || Refusal::field("name", "is not a valid name for this engine");
    let path = CanonPath::parse(&format!("{prefix}{name}")).map_err(|_| wrong())?;
    let matched = route_call(kind.routes, Operation::Write, &path).map_err(|_| wrong())?;
    let (fields, unknown) = decode(matched.route, &matched.params, &[], settings)?;
    let call =
        Call { operation: Operation::Write, path: matched.path, params: matched.params, fields };
    // A name with a slash can match another route.
    if call.param("name") != name {
        return Err(wrong());
    }
    if !unknown.is_empty() {
        return Err(Refusal::field("settings", "has an unknown field"));
    }
    let Run::InTransaction(RouteFn::Confined(handler)) = matched.method.run else {
        return Err(Refusal::Internal("the route has no handler"));
    };
    Ok((handler, call))
}

/// Runs the write handler of a path, which must call no other system.
pub(crate) fn write(
    ctx: &mut Context<'_>,
    kind: &Kind,
    path: &str,
    data: &Json,
) -> Result<(), Refusal> {
    let (handler, call) = routed(kind, path, "", described(data)?)?;
    handler(ctx, &call).map(drop)
}

/// A whole record as the state of an import. A read would not show that a secret was rotated.
pub(crate) fn state<T: Serialize>(record: Option<Arc<T>>) -> Result<Option<Json>, Refusal> {
    let json = record.map(|record| serde_json::to_value(&*record));
    json.transpose().map_err(|_| Refusal::Internal("the record has no JSON form"))
}

/// The import of a `Singleton` whose description is the body of a write to `$path`. `$may_remove`
/// can refuse its removal.
macro_rules! settings {
    ($name:literal, $kind:expr, $path:literal, $record:expr) => {
        $crate::support::import::settings!($name, $kind, $path, $record, |_| Ok(()))
    };
    ($name:literal, $kind:expr, $path:literal, $record:expr, $may_remove:expr) => {
        holdfast_contract::Import {
            name: $name,
            state: |ctx, _| $crate::support::import::state($record.load(ctx)?),
            put: |ctx, _, data| $crate::support::import::write(ctx, &$kind, $path, data),
            remove: |ctx, _| $crate::support::import::remove(ctx, &$record, $may_remove),
        }
    };
}
pub(crate) use settings;

/// See [`settings`].
pub(crate) fn remove<T: Stored>(
    ctx: &mut Context<'_>,
    record: &Singleton<T>,
    may_remove: fn(&mut Context<'_>) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    if record.exists(ctx)? {
        may_remove(ctx)?;
    }
    record.delete(ctx)
}
