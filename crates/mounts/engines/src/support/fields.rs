//! Declarations of fields. [`super::input`] reads their values.

pub use holdfast_contract::fields::{
    duration, flag, in_path, inert, list, map, number, public, refused, secret, statements, text,
};
use holdfast_contract::{Field, FieldKind, InertFields, Object, Refusal, Reply};
use serde::Serialize;
use serde_json::Value as Json;

/// The path parameter of all routes with a role.
pub(crate) const ROLE: Field = in_path("name", "Name of the role.");

/// The same fields for a route on which they cannot matter.
pub(crate) const fn all_inert<const N: usize>(
    mut fields: [Field; N],
    why: &'static str,
) -> [Field; N] {
    let mut at = 0;
    while at < N {
        fields[at] = inert(fields[at].name, fields[at].kind, why);
        at += 1;
    }
    fields
}

/// Joins constant arrays or slices of fields into one static slice.
#[macro_export]
macro_rules! joined {
    ($($list:expr),+ $(,)?) => {{
        const ALL: [holdfast_contract::Field; $($list.len() +)+ 0] = $crate::support::fields::concat(&[$(&$list),+]);
        &ALL
    }};
}
pub use joined;

/// See [`joined`], which computes `N`.
pub const fn concat<const N: usize>(lists: &[&[Field]]) -> [Field; N] {
    let mut all = [lists[0][0]; N];
    let (mut list, mut filled) = (0, 0);
    while list < lists.len() {
        let mut at = 0;
        while at < lists[list].len() {
            all[filled] = lists[list][at];
            at += 1;
            filled += 1;
        }
        list += 1;
    }
    all
}

const NO_ROOT_SCHEDULE: &str =
    "The root credential is not rotated on a schedule; call `rotate-root` regularly.";

/// Vault Enterprise's scheduled rotation of an engine's own credential.
pub(crate) const ROOT_ROTATION: [Field; 5] = [
    refused("rotation_period", FieldKind::Duration, NO_ROOT_SCHEDULE),
    refused("rotation_schedule", FieldKind::Text, NO_ROOT_SCHEDULE),
    refused("rotation_window", FieldKind::Duration, NO_ROOT_SCHEDULE),
    refused("rotation_policy", FieldKind::Text, NO_ROOT_SCHEDULE),
    inert(
        "disable_automated_rotation",
        FieldKind::Boolean,
        "The root credential is never rotated automatically.",
    ),
];

/// For the fields that name the account of workload identity federation.
pub(crate) const FOR_FEDERATION: &str =
    "As in Vault, it is only used together with `identity_token_audience`.";

const NO_FEDERATION: &str =
    "Workload identity federation is not available; configure a key or secret.";

/// Vault Enterprise's workload identity federation, for cloud engines.
pub(crate) const FEDERATION: [Field; 2] = [
    refused("identity_token_audience", FieldKind::Text, NO_FEDERATION),
    inert(
        "identity_token_ttl",
        FieldKind::Duration,
        "No identity tokens are issued for this mount.",
    ),
];

/// Vault Enterprise's access to a loaded snapshot. The pipeline handles `read_snapshot_id`.
pub(crate) const SNAPSHOT: [Field; 2] = [
    text("read_snapshot_id", "Read from this loaded snapshot; only for key-value secrets.")
        .in_query(),
    refused(
        "recover_snapshot_id",
        FieldKind::Text,
        "Read the value with `read_snapshot_id` and write it again.",
    )
    .in_query(),
];

/// The members of `settings` as a JSON object.
pub(crate) fn to_object(settings: &impl Serialize) -> Result<Object, Refusal> {
    match serde_json::to_value(settings) {
        Ok(Json::Object(data)) => Ok(data),
        _ => Err(Refusal::Internal("settings have no JSON form")),
    }
}

/// Replaces empty lists and maps by null, which is how Vault shows those that were never set.
pub(crate) fn with_nulls(mut reply: Reply, names: &[&str]) -> Reply {
    for (name, value) in reply.data.iter_mut().flatten() {
        let is_empty = value.as_array().is_some_and(Vec::is_empty)
            || value.as_object().is_some_and(Object::is_empty);
        if is_empty && names.contains(&name.as_str()) {
            *value = Json::Null;
        }
    }
    reply
}

/// A response with settings.
pub(crate) fn shown(settings: &impl Serialize) -> Result<Reply, Refusal> {
    to_object(settings).map(Reply::data)
}

/// A response with settings, and with the inert and refused fields among `declared`.
pub(crate) fn shown_with(
    settings: &impl Serialize,
    inert: &InertFields,
    declared: &[Field],
) -> Result<Reply, Refusal> {
    let mut data = Json::Object(to_object(settings)?);
    inert.show(declared, &mut data);
    Ok(Reply::json(data))
}
