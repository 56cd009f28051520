//! Lists secrets, optionally with their metadata.

use super::record::SecretRecord;
use super::{leaks, metadata, names, subkeys, v1_secrets};
use holdfast_contract::{
    Call, Context, LastRead, MountName, Object, Refusal, Reply, ScanGuard, SecretAge, StoredSecret,
    StoredSecrets, listing,
};
use holdfast_types::limits::LIST_KEYS_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of secrets per page of a KV v2 list with metadata. Each costs two reads.
const DETAILED_KEYS_MAX: usize = 1_024;

const _: () = assert!(
    2 * DETAILED_KEYS_MAX <= holdfast_types::limits::TXN_ASSERTS_MAX / 2,
    "a list with metadata must fit into a transaction"
);

/// Number of secrets whose metadata a filtered list holds in memory.
const RECORDS_AT_ONCE: usize = 1_000;

/// The route on which clients read secrets.
pub(super) const READ: &str = "data/";

pub(super) static STORED: StoredSecrets =
    StoredSecrets { list: stored, replacement: leaks::replacement, inventory: Some(inventory) };

fn walk(ctx: &mut Context<'_>, name: &MountName) -> Result<Vec<String>, Refusal> {
    Ok(ctx.txn.walk(name, LIST_KEYS_MAX, ScanGuard::PointInTime)?)
}

fn stored(ctx: &mut Context<'_>) -> Result<Vec<StoredSecret>, Refusal> {
    let paths = v1_secrets::keys(ctx, "", walk)?;
    let reads = ctx.root().with(names::LAST_READ);
    let reads: BTreeMap<String, LastRead> =
        ctx.txn.read_all_below::<LastRead>(&reads, ScanGuard::PointInTime)?.into_iter().collect();
    let secret = |path: String| StoredSecret {
        read_ms: Some(reads.get(&path).map_or(0, |read| read.at_ms)),
        read_path: format!("{READ}{path}"),
    };
    Ok(paths.into_iter().map(secret).collect())
}

/// The custom metadata that names the class of a secret.
const CLASS: &str = "class";

/// The next secrets with the components of their paths, the inherited ones last. The last byte of the
/// cursor tells whether it has reached those.
fn next_secrets(
    ctx: &mut Context<'_>,
    cursor: &mut Vec<u8>,
    limit: usize,
) -> Result<Vec<(Vec<String>, SecretRecord)>, Refusal> {
    if cursor.pop() != Some(1) {
        let all = names::record(ctx, "");
        let found = ctx.txn.read_paths_below(&all, cursor, limit, ScanGuard::PointInTime)?;
        if !found.is_empty() {
            cursor.push(0);
            return Ok(found);
        }
        cursor.clear();
    }
    let found = match v1_secrets::name(ctx, "") {
        Some(all) => ctx.txn.next_below(&all, cursor, limit, ScanGuard::PointInTime)?,
        None => Vec::new(),
    };
    cursor.push(1);
    let with_record = |components| (components, v1_secrets::record(ctx));
    Ok(found.into_iter().map(with_record).collect())
}

fn inventory(
    ctx: &mut Context<'_>,
    cursor: &mut Vec<u8>,
    limit: usize,
) -> Result<Option<Vec<SecretAge>>, Refusal> {
    let found = next_secrets(ctx, cursor, limit)?;
    if found.is_empty() {
        return Ok(None);
    }
    let now_ms = ctx.now_ms();
    let mut ages = Vec::new();
    for (components, secret) in found {
        let current = secret.version(secret.current);
        let Some(current) = current.filter(|current| current.is_readable(now_ms)) else {
            continue;
        };
        let name = names::last_read(ctx, &components.join("/"));
        let read = ctx.txn.load::<LastRead>(&name)?;
        let class = secret.custom_metadata.iter().find(|(key, _)| key == CLASS);
        ages.push(SecretAge {
            class: class.map_or_else(String::new, |(_, class)| class.clone()),
            used_ms: read.map_or(0, |read| read.at_ms).max(current.created_ms),
            change_by_ms: metadata::change_by_ms(&secret),
            ends_ms: current.deletion.shown_ms(),
        });
    }
    Ok(Some(ages))
}

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let keys = if excludes_deleted(call) {
        let keys = v1_secrets::keys(ctx, call.param("path"), listing::all_children)?;
        without_deleted(ctx, call, keys)?
    } else {
        children(ctx, call)?
    };
    listed(ctx, call, keys)
}

pub(super) fn scan(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let keys = if excludes_deleted(call) {
        let mut keys = v1_secrets::keys(ctx, call.param("path"), walk)?;
        listing::retain_visible(ctx, call, "metadata/", &mut keys);
        without_deleted(ctx, call, keys)?
    } else {
        descendants(ctx, call)?
    };
    listed(ctx, call, keys)
}

fn listed(ctx: &mut Context<'_>, call: &Call, keys: Vec<String>) -> Result<Reply, Refusal> {
    let filter = call.fields.text("subkey_filter").unwrap_or_default();
    match call.fields.boolean("include_subkeys") {
        Some(true) => {
            let details = subkeys::of_each(ctx, secrets(call, &keys)?, filter)?;
            Ok(Reply::keys(keys)?.with("key_info", details))
        }
        _ if filter.is_empty() => Reply::keys(keys),
        _ => Err(Refusal::field("subkey_filter", "requires include_subkeys=true")),
    }
}

fn children(ctx: &mut Context<'_>, call: &Call) -> Result<Vec<String>, Refusal> {
    v1_secrets::page(ctx, call, |ctx, name| listing::children(ctx, call, name))
}

fn descendants(ctx: &mut Context<'_>, call: &Call) -> Result<Vec<String>, Refusal> {
    v1_secrets::page(ctx, call, |ctx, name| listing::descendants(ctx, call, name, "metadata/"))
}

fn excludes_deleted(call: &Call) -> bool {
    call.fields.boolean("exclude_deleted") == Some(true)
}

/// Filters before paging, so that a short page still means that the list has ended.
fn without_deleted(
    ctx: &mut Context<'_>,
    call: &Call,
    mut keys: Vec<String>,
) -> Result<Vec<String>, Refusal> {
    let name = names::record(ctx, call.param("path"));
    let deleted = deleted_below(ctx, &name)?;
    keys.retain(|key| !deleted.contains(key));
    Ok(listing::page(call, keys))
}

/// The paths, relative to a directory, of the secrets whose current version is deleted.
fn deleted_below(ctx: &mut Context<'_>, name: &MountName) -> Result<BTreeSet<String>, Refusal> {
    let now_ms = ctx.now_ms();
    let mut deleted = BTreeSet::new();
    let mut cursor = Vec::new();
    for _ in 0..=LIST_KEYS_MAX / RECORDS_AT_ONCE {
        let page = ctx.txn.read_paths_below::<SecretRecord>(
            name,
            &mut cursor,
            RECORDS_AT_ONCE,
            ScanGuard::PointInTime,
        )?;
        for (components, secret) in &page {
            if secret.version(secret.current).is_some_and(|current| current.is_deleted(now_ms)) {
                deleted.insert(components.join("/"));
            }
        }
        if page.len() < RECORDS_AT_ONCE {
            return Ok(deleted);
        }
    }
    let what = format!("works for at most {LIST_KEYS_MAX} secrets below a path; list a deeper one");
    Err(Refusal::field("exclude_deleted", &what))
}

pub(super) fn list_detailed(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut keys = children(ctx, call)?;
    listing::retain_visible(ctx, call, "metadata/", &mut keys);
    detailed(ctx, call, keys)
}

pub(super) fn scan_detailed(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let keys = descendants(ctx, call)?;
    detailed(ctx, call, keys)
}

/// The secrets in a page that is to get details: each key with its path in the mount.
fn secrets<'a>(call: &Call, keys: &'a [String]) -> Result<Vec<(&'a String, String)>, Refusal> {
    // An error, because clients would take a truncated list for a complete one.
    if keys.len() > DETAILED_KEYS_MAX {
        let text =
            format!("must be at most {DETAILED_KEYS_MAX}; use \"after\" to get the next page");
        return Err(Refusal::field("limit", &text));
    }
    let with_path = |key: &'a String| match call.param("path") {
        "" => (key, key.clone()),
        directory => (key, format!("{directory}/{key}")),
    };
    Ok(keys.iter().filter(|key| !key.ends_with('/')).map(with_path).collect())
}

fn detailed(ctx: &mut Context<'_>, call: &Call, keys: Vec<String>) -> Result<Reply, Refusal> {
    let mut details = Object::new();
    for (key, path) in secrets(call, &keys)? {
        if let Some(shown) = metadata::show(ctx, &path)? {
            details.insert(key.clone(), shown);
        }
    }
    Ok(Reply::keys(keys)?.with("key_info", details))
}
