//! `sys/namespaces`: manages the namespaces below the request's namespace.

use crate::background::removal;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_barrier::{HmacPurpose, ScanGuard};
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Namespace, Operation, Refusal, Reply, Route, SysContext,
    SysMethod, mounts, namespaces,
};
use holdfast_core::first_records;
use holdfast_types::NamespaceId;
use serde_json::{Map, Value as Json, json};
use std::sync::Arc;

/// Maximum number of keys in the `custom_metadata` of a namespace.
const METADATA_MAX: usize = 64;
/// Maximum size in bytes of the `custom_metadata` of a namespace, keys and values together.
const METADATA_BYTES_MAX: usize = 16 * 1024;

const PATH: Field =
    Field::new("path", FieldKind::Text, "Path of the namespace.").in_path().public();
const FIELDS: &[Field] = &[
    PATH,
    Field::new(
        "custom_metadata",
        FieldKind::TextMap,
        "Custom metadata. With PATCH, a null value removes a key.",
    )
    .public(),
];
const UNLOCK_KEY: Field = Field::new(
    "unlock_key",
    FieldKind::Text,
    "The unlock key that locking returned. Not needed with sudo in the namespace that set the lock, or above it.",
);

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "namespaces/api-lock/lock/{path*}",
        "Locks a namespace: it and its descendants reject requests.",
        &[PATH],
        &[SysMethod::write(lock)],
    ),
    Route::new(
        "namespaces/api-lock/unlock/{path*}",
        "Unlocks a namespace.",
        &[PATH, UNLOCK_KEY],
        &[SysMethod::write(unlock)],
    ),
    Route::new("namespaces", "Lists the child namespaces.", &[], &[SysMethod::list(list)]),
    Route::new(
        "namespaces/{path*}",
        "Creates, reads, updates and deletes a namespace.",
        FIELDS,
        &[
            SysMethod::read(read),
            SysMethod::write(write),
            SysMethod::patch(write),
            SysMethod::delete(delete),
        ],
    )
    .vault_requires_update()
    .sys_exists(exists),
    Route::new(
        "internal/ui/namespaces",
        "Lists the child namespaces in which the caller has permissions.",
        &[],
        &[SysMethod::read(list_names), SysMethod::list(list_names)],
    )
    .guard(Guard::AnyToken),
];

fn full_path(ctx: &SysContext<'_>, call: &Call) -> String {
    format!("{}{}", ctx.namespace_path, call.param("path"))
}

fn target(ctx: &mut SysContext<'_>, call: &Call) -> Result<Option<Arc<Namespace>>, Refusal> {
    if call.param("path").is_empty() {
        return Err(Refusal::field("path", "is required"));
    }
    let path = full_path(ctx, call);
    Ok(namespaces::at(ctx.txn, &path)?)
}

fn exists(ctx: &mut SysContext<'_>, call: &Call) -> Result<bool, Refusal> {
    Ok(target(ctx, call)?.is_some())
}

fn shown(namespace: &Namespace) -> Json {
    let metadata: Map<String, Json> = namespace
        .custom_metadata
        .iter()
        .map(|(key, value)| (key.clone(), value.as_str().into()))
        .collect();
    json!({
        "id": short_id(namespace),
        "uuid": namespace.id.to_string(),
        "path": namespace.path,
        "custom_metadata": metadata,
        "locked": !namespace.lock.is_empty(),
    })
}

fn short_id(namespace: &Namespace) -> String {
    namespace.id.to_string().chars().take(8).collect()
}

fn names(ctx: &mut SysContext<'_>) -> Result<Vec<String>, Refusal> {
    let found = namespaces::children(ctx.txn, ctx.namespace_path, ScanGuard::PointInTime)?;
    Ok(found.into_iter().map(|name| format!("{name}/")).collect())
}

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let keys = names(ctx)?;
    let mut info = Map::new();
    for key in &keys {
        let path = format!("{}{key}", ctx.namespace_path);
        if let Some(namespace) = namespaces::at(ctx.txn, &path)? {
            info.insert(key.clone(), shown(&namespace));
        }
    }
    let mut reply = Reply::keys(keys)?;
    let data = reply.data.get_or_insert_default();
    data.insert("key_info".to_owned(), Json::Object(info));
    Ok(reply)
}

fn list_names(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let acl = holdfast_access::acl_of_caller(ctx.txn, caller, ctx.namespace_path)?;
    let mut names = names(ctx)?;
    names.retain(|name| acl.grants_below(name));
    Reply::keys(names)
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let found = target(ctx, call)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(shown(&found)))
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let known = target(ctx, call)?;
    let patches = call.operation == Operation::Patch;
    if patches && known.is_none() {
        return Err(Refusal::NotFound);
    }
    let mut metadata = match &known {
        Some(known) if patches => known.custom_metadata.clone(),
        _ => Vec::new(),
    };
    if let Some(given) = call.fields.text_map("custom_metadata") {
        for (key, value) in given {
            metadata.retain(|(known, _)| known != key);
            if !(patches && value.is_empty()) {
                metadata.push((key.clone(), value.clone()));
            }
        }
    }
    let bytes: usize = metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
    if metadata.len() > METADATA_MAX || bytes > METADATA_BYTES_MAX {
        let text = format!("has more than {METADATA_MAX} members or {METADATA_BYTES_MAX} bytes");
        return Err(Refusal::field("custom_metadata", &text));
    }
    let namespace = if let Some(known) = known {
        let changed = Namespace { custom_metadata: metadata, ..(*known).clone() };
        namespaces::replace(ctx.txn, &changed)?;
        changed
    } else {
        create(ctx, call, metadata)?
    };
    Ok(Reply::json(shown(&namespace)))
}

fn create(
    ctx: &mut SysContext<'_>,
    call: &Call,
    metadata: Vec<(String, String)>,
) -> Result<Namespace, Refusal> {
    let name = call.param("path");
    let path = full_path(ctx, call);
    if let Some((above, _)) = path.rsplit_once('/')
        && namespaces::at(ctx.txn, above)?.is_none()
    {
        let text = format!("namespace {above}/ does not exist; create it first");
        return Err(Refusal::Invalid(text));
    }
    if name.contains('/') {
        // The mounts to compare with belong to the parent.
        let (above, last) = path.rsplit_once('/').unwrap_or_default();
        let text =
            format!("must be one segment; send the request for {last} to the namespace {above}/");
        return Err(Refusal::field("path", &text));
    }
    guard_parent(ctx)?;
    if mounts::any_within(ctx.txn, ctx.namespace, name)? {
        let text = format!("{path}/ is in use by a mount");
        return Err(Refusal::field("path", &text));
    }
    let namespace = namespaces::create(ctx.txn, &path, metadata, ctx.settings.namespaces)?;
    first_records::write(ctx.txn, namespace.id, ctx.kinds)?;
    holdfast_access::create_namespace_root(ctx.txn, namespace.id)?;
    Ok(namespace)
}

/// Makes the creation of a child conflict with the parent's deletion. Only the first
/// child writes a common row. Later ones assert a sibling, which prevents the deletion, so they do not conflict with each other.
fn guard_parent(ctx: &mut SysContext<'_>) -> Result<(), Refusal> {
    if ctx.namespace != NamespaceId::ROOT {
        match names(ctx)?.first() {
            Some(sibling) => {
                drop(namespaces::at(ctx.txn, &format!("{}{sibling}", ctx.namespace_path))?)
            }
            None => mounts::change_generation(ctx.txn, ctx.namespace)?,
        }
    }
    Ok(())
}

fn delete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let Some(namespace) = target(ctx, call)? else {
        return Ok(Reply::none());
    };
    let generation = mounts::generation_name(namespace.id);
    if !namespaces::children(ctx.txn, &namespace.path, ScanGuard::Row(&generation))?.is_empty() {
        let text =
            format!("namespace {} contains other namespaces; delete them first", namespace.path);
        return Err(Refusal::Invalid(text));
    }
    check_locker(ctx, &namespace)?;
    removal::begin_namespace(ctx.txn, &namespace)?;
    let mut reply = Reply::json(json!({ "status": "in-progress" }));
    reply.status = Some(202);
    Ok(reply)
}

fn locked_target(ctx: &mut SysContext<'_>, call: &Call) -> Result<Arc<Namespace>, Refusal> {
    let path = full_path(ctx, call);
    if path.is_empty() {
        let text = "is required: the root namespace cannot be locked";
        return Err(Refusal::field("path", text));
    }
    namespaces::at(ctx.txn, &path)?.ok_or(Refusal::NotFound)
}

/// The stored form of an unlock key.
fn lock_hash(ctx: &SysContext<'_>, key: &str) -> String {
    URL_SAFE_NO_PAD.encode(ctx.txn.hmac(HmacPurpose::NAMESPACE_UNLOCK, &[key.as_bytes()]))
}

fn lock(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let namespace = locked_target(ctx, call)?;
    let home = ctx.caller.ok_or(Refusal::Denied)?.home.path.as_str();
    // A caller from further up takes the lock over. Otherwise a tenant could lock first and keep the key.
    let is_below = |from: &str| from != home && from.starts_with(home);
    if namespaces::locked_from(ctx.txn, &namespace)?.is_some_and(|from| !is_below(&from)) {
        let text = format!("namespace {} is already locked", namespace.path);
        return Err(Refusal::Invalid(text));
    }
    let mut random = [0; 24];
    ctx.txn.fill_random(&mut random);
    let key = URL_SAFE_NO_PAD.encode(random);
    let lock = lock_hash(ctx, &key);
    namespaces::lock(ctx.txn, &namespace, lock, home)?;
    Ok(Reply::json(json!({ "unlock_key": key })))
}

/// Refuses a caller whose namespace is below the one from which this namespace was locked.
fn check_locker(ctx: &mut SysContext<'_>, namespace: &Namespace) -> Result<(), Refusal> {
    let home = ctx.caller.ok_or(Refusal::Denied)?.home.path.as_str();
    let from = namespaces::locked_from(ctx.txn, namespace)?;
    if from.is_none_or(|from| from.starts_with(home))
        || ctx.settings.compatibility.unlock_from_locked_namespace
    {
        return Ok(());
    }
    Err(Refusal::Invalid(format!(
        "namespace {} was locked from a namespace above yours: unlock it with its unlock_key, or ask an administrator there. An operator can allow this with compatibility.unlock_from_locked_namespace in the node configuration",
        namespace.path
    )))
}

fn unlock(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let namespace = locked_target(ctx, call)?;
    let key = call.fields.text("unlock_key").unwrap_or_default();
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let acl = holdfast_access::acl_of_caller(ctx.txn, caller, ctx.namespace_path)?;
    let has_sudo = acl.has_sudo(&format!("sys/{}", call.path.as_str()));
    if lock_hash(ctx, key) != namespace.lock {
        if !has_sudo {
            return Err(Refusal::field("unlock_key", "is missing or wrong"));
        }
        check_locker(ctx, &namespace)?;
    }
    let open = Namespace { lock: String::new(), ..(*namespace).clone() };
    namespaces::replace(ctx.txn, &open)?;
    Ok(Reply::none())
}
