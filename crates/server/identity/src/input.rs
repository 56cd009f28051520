//! Fields that several routes share, and their limits.

use crate::store::{Record, Store, Subject, new_id};
use holdfast_access::PolicyName;
use holdfast_barrier::{Calendar, FormatGate, ScanGuard, Txn};
use holdfast_contract::fields::{self, public, refused};
pub(crate) use holdfast_contract::listing::{AFTER, LIMIT};
use holdfast_contract::{
    Call, Field, FieldKind, InertFields, MountEntry, Object, Refusal, Reply, SysContext,
    check_entries, check_length, listing, mounts, normal_name,
};
use holdfast_types::NamespaceId;
use holdfast_types::limits::TOKEN_POLICIES_MAX;
use holdfast_types::rfc3339;
use serde_json::{Map, Value as Json};
use std::sync::Arc;

/// Maximum size of the name of an entity, group or alias in bytes.
const NAME_BYTES_MAX: usize = 512;
/// Maximum number of key-value pairs in the metadata of an entity, group or alias.
const METADATA_MAX: usize = 64;
/// Maximum size of a metadata key of an entity, group or alias in bytes.
const METADATA_KEY_BYTES_MAX: usize = 128;
/// Maximum size of a metadata value of an entity, group or alias in bytes.
const METADATA_VALUE_BYTES_MAX: usize = 512;

pub(crate) const ID: Field = fields::text("id", "The ID.").in_path();
pub(crate) const NAME: Field = public("name", FieldKind::Name, "The name.").in_path();
pub(crate) const SAME_ID: Field =
    fields::text("id", "If given, must be the ID that belongs to the name.");
pub(crate) const METADATA: Field = fields::map("metadata", "Metadata.");
pub(crate) const POLICIES: Field =
    public("policies", FieldKind::NameList, "Policies that tokens get in addition to their own.");
pub(crate) const SCIM_CLIENT: Field =
    refused("scim_client_id", FieldKind::Text, "Holdfast has no SCIM server.").public();
/// `after` in a list of names, which ignore case.
pub(crate) const AFTER_NAME: Field = Field { kind: FieldKind::Name, ..AFTER };

/// A text that is not empty.
pub(crate) fn text<'a>(call: &'a Call, name: &str) -> Option<&'a str> {
    call.fields.text(name).filter(|text| !text.is_empty())
}

/// A list with at most `limit` entries, if it is given.
pub(crate) fn limited<'a>(
    call: &'a Call,
    field: &str,
    limit: usize,
) -> Result<Option<&'a [String]>, Refusal> {
    let given = call.fields.texts(field);
    check_entries(field, given.unwrap_or_default(), limit)?;
    Ok(given)
}

/// A text map within the limits for metadata, sorted.
pub(crate) fn metadata(call: &Call, field: &str) -> Result<Option<Vec<(String, String)>>, Refusal> {
    let Some(given) = call.fields.text_map(field) else {
        return Ok(None);
    };
    let fits = |(key, value): &(String, String)| {
        key.len() <= METADATA_KEY_BYTES_MAX && value.len() <= METADATA_VALUE_BYTES_MAX
    };
    if given.len() > METADATA_MAX || !given.iter().all(fits) {
        let text = format!(
            "can have {METADATA_MAX} members with keys of {METADATA_KEY_BYTES_MAX} and values of \
             {METADATA_VALUE_BYTES_MAX} bytes"
        );
        return Err(Refusal::field(field, &text));
    }
    let mut pairs = given.to_vec();
    pairs.sort();
    Ok(Some(pairs))
}

/// Takes the inert text fields that a call sets. Their length is limited, because every request reads the caller's entity.
pub(crate) fn update_inert(
    inert: &mut InertFields,
    declared: &[Field],
    call: &Call,
) -> Result<(), Refusal> {
    for field in declared {
        check_length(field.name, text(call, field.name).unwrap_or_default(), NAME_BYTES_MAX)?;
    }
    inert.update(declared, &call.fields);
    Ok(())
}

/// Refuses an `id` in the body that is not that of the record in the path, on which policies were checked.
pub(crate) fn check_same_id<T: Record>(call: &Call, known: Option<&T>) -> Result<(), Refusal> {
    match text(call, "id") {
        Some(id) if known.is_none_or(|known| known.subject().id != id) => {
            let text =
                format!("is not the id of the {0} with this name; rename it at {0}/id/ID", T::KIND);
            Err(Refusal::field("id", &text))
        }
        _ => Ok(()),
    }
}

/// Sorted policy names. `root` is refused in any spelling. They keep the client's case, which
/// Terraform compares, once all nodes ignore it.
fn policies(txn: &Txn, call: &Call) -> Result<Option<Vec<String>>, Refusal> {
    let Some(given) = limited(call, "policies", TOKEN_POLICIES_MAX)? else {
        return Ok(None);
    };
    let written: Vec<&str> = match call.fields.written("policies") {
        _ if !txn.supports(FormatGate::IDENTITY_POLICY_CASE)? => Vec::new(),
        Some(Json::String(joined)) => joined.split(',').collect(),
        Some(Json::Array(list)) => list.iter().filter_map(Json::as_str).collect(),
        _ => Vec::new(),
    };
    let mut names = Vec::new();
    for text in given.iter().filter(|text| !text.is_empty()) {
        let name =
            PolicyName::parse(text).map_err(|why| Refusal::field("policies", &why.to_string()))?;
        if name.is_root() || name.is_internal() {
            let text = "must not contain root or internal policies (policies cannot contain root)";
            return Err(Refusal::field("policies", text));
        }
        let mut spellings = written.iter().map(|text| text.trim());
        let spelling = spellings.find(|text| text.eq_ignore_ascii_case(name.as_str()));
        names.push(spelling.unwrap_or(name.as_str()).to_owned());
    }
    names.sort();
    names.dedup();
    Ok(Some(names))
}

/// Checks a new name.
pub(crate) fn check_name(name: &str) -> Result<(), Refusal> {
    let valid = !normal_name(name).is_empty()
        && name.len() <= NAME_BYTES_MAX
        && !name.contains(char::is_control);
    if valid {
        return Ok(());
    }
    let text = format!("must be 1 to {NAME_BYTES_MAX} bytes without control characters");
    Err(Refusal::field("name", &text))
}

/// A new subject. Without a name it gets a random one.
pub(crate) fn new_subject<T: Record>(txn: &Txn, name: Option<&str>) -> Subject {
    let mut tail = [0; 4];
    txn.fill_random(&mut tail);
    let random = || format!("{}_{:08x}", T::KIND, u32::from_be_bytes(tail));
    Subject {
        id: new_id(txn),
        name: name.map_or_else(random, str::to_owned),
        created_ms: txn.stamp_ms(),
        ..Subject::default()
    }
}

/// Changes what entities and groups have in common.
pub(crate) fn update_subject(txn: &Txn, subject: &mut Subject, call: &Call) -> Result<(), Refusal> {
    if call.param("name").is_empty()
        && let Some(name) = text(call, "name")
    {
        name.clone_into(&mut subject.name);
    }
    check_name(&subject.name)?;
    if let Some(metadata) = metadata(call, "metadata")? {
        subject.metadata = metadata;
    }
    if let Some(policies) = policies(txn, call)? {
        subject.policies = policies;
    }
    Ok(())
}

/// The auth mount with this accessor.
pub(crate) fn auth_mount(
    ctx: &mut SysContext<'_>,
    accessor: &str,
) -> Result<Option<Arc<MountEntry>>, Refusal> {
    let mut mounts = mounts::all_within(ctx.txn, ctx.namespace, "auth/")?.into_iter();
    Ok(mounts.find(|mount| mount.accessor == accessor))
}

/// Adds what entities and groups have in common to a response, except aliases.
pub(crate) fn show_subject(
    calendar: &Calendar,
    subject: &Subject,
    namespace: NamespaceId,
    data: &mut Object,
) {
    let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
    put("id", subject.id.as_str().into());
    put("name", subject.name.as_str().into());
    put("metadata", map(&subject.metadata));
    put("policies", subject.policies.clone().into());
    put("creation_time", rfc3339(calendar.date(subject.created_ms)).into());
    put("last_update_time", rfc3339(calendar.date(subject.updated_ms)).into());
    put("namespace_id", namespace_text(namespace).into());
}

/// A namespace's id for responses and tokens.
pub(crate) fn namespace_text(namespace: NamespaceId) -> String {
    if namespace == NamespaceId::ROOT { "root".to_owned() } else { namespace.to_string() }
}

/// A value of a public field for an error that clients match: quoted, and of limited length.
pub(crate) fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(128).collect::<String>())
}

/// A JSON object; null if there are no members.
pub(crate) fn map(pairs: &[(String, String)]) -> Json {
    let pair = |(key, value): &(String, String)| (key.clone(), Json::from(value.as_str()));
    let members: Map<String, Json> = pairs.iter().map(pair).collect();
    if members.is_empty() { Json::Null } else { members.into() }
}

/// A page of the keys directly below a name.
pub(crate) fn page(
    store: &mut Store<'_>,
    call: &Call,
    name: &holdfast_barrier::Name,
) -> Result<Vec<String>, Refusal> {
    let found = store.txn.list(name, ScanGuard::PointInTime)?;
    Ok(listing::page(call, found.into_iter().map(|child| child.component).collect()))
}

/// The response to LIST, with details of each key if there are not too many.
pub(crate) fn keys_with_info(
    keys: Vec<String>,
    info: impl FnMut(&str) -> Result<Option<Json>, Refusal>,
) -> Result<Reply, Refusal> {
    /// Maximum number of keys per identity list response with `key_info`. Longer lists omit it,
    /// because each entry needs up to three reads.
    const DETAILED_MAX: usize = 500;
    listing::keys_with_info(keys, DETAILED_MAX, info)
}

/// The fields of `lookup/entity` and `lookup/group`.
pub(crate) const CRITERIA: &[Field] = &[
    fields::text("id", "The ID."),
    public("name", FieldKind::Name, "The name."),
    fields::text("alias_id", "The ID of an alias."),
    fields::text("alias_name", "The name of an alias, with alias_mount_accessor."),
    fields::text("alias_mount_accessor", "The accessor of the alias's mount."),
];
