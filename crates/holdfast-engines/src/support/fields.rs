//! Declarations of fields, and settings whose members are named like the fields.

use holdfast_contract::{Field, FieldKind, Fields, InertFields, Refusal, Reply, Value};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// Maximum number of entries in a list.
const LIST_MAX: usize = 256;
/// Maximum length of a text in bytes.
const TEXT_BYTES_MAX: usize = 2048;
/// Maximum length of a list in bytes, so that a role fits in a record many times.
const LIST_BYTES_MAX: usize = 32 * 1024;

pub(crate) const fn public(name: &'static str, kind: FieldKind, help: &'static str) -> Field {
    Field::new(name, kind, help).public()
}

/// Name of a role, issuer or key.
pub(crate) const fn in_path(name: &'static str, help: &'static str) -> Field {
    public(name, FieldKind::Text, help).in_path()
}

/// Go's zero value of a type, as JSON. It is Vault's default of most fields.
const fn zero(kind: FieldKind) -> &'static str {
    match kind {
        FieldKind::Text | FieldKind::Name => "\"\"",
        FieldKind::Integer | FieldKind::Duration => "0",
        FieldKind::Boolean => "false",
        FieldKind::TextList
        | FieldKind::StatementList
        | FieldKind::NameList
        | FieldKind::IntegerList => "[]",
        FieldKind::TextMap | FieldKind::Object => "{}",
        FieldKind::Any => "null",
    }
}

/// [`Field::inert`] with the zero value as default.
pub(crate) const fn inert(name: &'static str, kind: FieldKind, why: &'static str) -> Field {
    Field::inert(name, kind, zero(kind), why)
}

/// [`Field::refused`] with the zero value as default.
pub(crate) const fn refused(name: &'static str, kind: FieldKind, why: &'static str) -> Field {
    Field::refused(name, kind, zero(kind), why)
}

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
macro_rules! joined {
    ($($list:expr),+ $(,)?) => {{
        const ALL: [holdfast_contract::Field; $($list.len() +)+ 0] = $crate::support::fields::concat(&[$(&$list),+]);
        &ALL
    }};
}
pub(crate) use joined;

/// See [`joined`], which computes `N`.
pub(crate) const fn concat<const N: usize>(lists: &[&[Field]]) -> [Field; N] {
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

pub(crate) const NO_FEDERATION: &str =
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
    public(
        "read_snapshot_id",
        FieldKind::Text,
        "Read from this loaded snapshot; only for key-value secrets.",
    )
    .in_query(),
    refused(
        "recover_snapshot_id",
        FieldKind::Text,
        "Read the value with `read_snapshot_id` and write it again.",
    )
    .in_query(),
];

/// A response with settings, and with the inert and refused fields among `declared`.
pub(crate) fn shown_with(
    settings: &impl Serialize,
    inert: &InertFields,
    declared: &[Field],
) -> Result<Reply, Refusal> {
    let mut data = serde_json::to_value(settings)
        .map_err(|_| Refusal::Internal("settings have no JSON form"))?;
    inert.show(declared, &mut data);
    Ok(Reply::json(data))
}

/// Replaces the members that a request contains. The members of `settings` must have the types of the fields. Fields with
/// any JSON are left to the caller.
pub(crate) fn updated<T: Serialize + DeserializeOwned>(
    settings: &T,
    fields: &Fields,
) -> Result<T, Refusal> {
    let broken = |_| Refusal::Internal("settings differ from their fields");
    let mut json = serde_json::to_value(settings).map_err(broken)?;
    for (name, value) in fields.iter() {
        let member = json.get_mut(name);
        if let Some(member) = member.filter(|_| !matches!(value, Value::Json(_))) {
            check_size(name, value)?;
            *member = to_json(name, value)?;
        }
    }
    serde_json::from_value(json).map_err(broken)
}

fn check_size(name: &str, value: &Value) -> Result<(), Refusal> {
    let (longest, total, count) = match value {
        Value::Text(text) => (text.len(), text.len(), 1),
        Value::TextList(list) => {
            let longest = list.iter().map(String::len).max().unwrap_or_default();
            (longest, list.iter().map(String::len).sum(), list.len())
        }
        Value::TextMap(map) => {
            let sizes = map.iter().map(|(key, value)| key.len() + value.len());
            (
                sizes.clone().max().unwrap_or_default(),
                sizes.sum(),
                map.len(),
            )
        }
        _ => return Ok(()),
    };
    if count > LIST_MAX || longest > TEXT_BYTES_MAX || total > LIST_BYTES_MAX {
        let text = format!(
            "has more than {LIST_MAX} entries, {TEXT_BYTES_MAX} bytes in one, or {LIST_BYTES_MAX} in all"
        );
        return Err(Refusal::field(name, &text));
    }
    Ok(())
}

fn to_json(name: &str, value: &Value) -> Result<Json, Refusal> {
    Ok(match value {
        Value::Text(text) => Json::from(text.as_str()),
        Value::Integer(number) => {
            let number = u64::try_from(*number);
            Json::from(number.map_err(|_| Refusal::field(name, "must not be negative"))?)
        }
        Value::Boolean(flag) => Json::from(*flag),
        Value::Duration(duration) => Json::from(duration.as_secs()),
        Value::TextList(list) => Json::from(list.clone()),
        Value::IntegerList(list) => Json::from(list.clone()),
        Value::TextMap(map) => {
            let members = map
                .iter()
                .map(|(key, value)| (key.clone(), value.as_str().into()));
            Json::Object(members.collect())
        }
        Value::Json(json) => json.clone(),
    })
}

/// A list in a request, within the limits of settings.
pub(crate) fn texts<'a>(fields: &'a Fields, name: &str) -> Result<&'a [String], Refusal> {
    if let Some(value) = fields.get(name) {
        check_size(name, value)?;
    }
    Ok(fields.texts(name).unwrap_or_default())
}

/// An object with texts in a request, within the limits of settings.
pub(crate) fn text_map(fields: &Fields, name: &str) -> Result<BTreeMap<String, String>, Refusal> {
    if let Some(value) = fields.get(name) {
        check_size(name, value)?;
    }
    let given = fields.text_map(name).unwrap_or_default();
    Ok(given.iter().cloned().collect())
}
