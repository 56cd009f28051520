//! LIST and SCAN: sorted keys with paging. Directories have a trailing slash.

use crate::fields::{number, text};
use crate::{Call, Context, Depth, Field, MountName, Object, Refusal, Reply, ScanGuard};
use serde_json::Value as Json;

/// The field `after`.
pub const AFTER: Field = text("after", "For lists: return only keys after this one.").in_query();
/// The field `limit`.
pub const LIMIT: Field = number(
    "limit",
    "For lists: maximum number of keys to return; unlimited if missing, zero or negative.",
)
.in_query();

/// A page of the keys directly below a name.
pub fn children(
    ctx: &mut Context<'_>,
    call: &Call,
    name: &MountName,
) -> Result<Vec<String>, Refusal> {
    match limit(call) {
        Some(limit) => Ok(ctx.txn.page(
            name,
            Depth::Children,
            after(call),
            limit,
            |_| true,
            ScanGuard::PointInTime,
        )?),
        None => Ok(page(call, all_children(ctx, name)?)),
    }
}

/// All keys directly below a name, sorted.
pub fn all_children(ctx: &mut Context<'_>, name: &MountName) -> Result<Vec<String>, Refusal> {
    Ok(ctx.txn.names(name, Depth::Children, ScanGuard::PointInTime)?)
}

/// A page of all keys below a name, at any depth, except those that the caller's policies deny. Policies are checked
/// for the path `route` and the key within the mount, from which the key is read.
pub fn descendants(
    ctx: &mut Context<'_>,
    call: &Call,
    name: &MountName,
    route: &str,
) -> Result<Vec<String>, Refusal> {
    if let Some(limit) = limit(call) {
        let (prefix, denies) = (policy_prefix(ctx, call, route), ctx.denies);
        let is_visible = |key: &str| !denies(&format!("{prefix}{key}"));
        return Ok(ctx.txn.page(
            name,
            Depth::Descendants,
            after(call),
            limit,
            is_visible,
            ScanGuard::PointInTime,
        )?);
    }
    let mut keys = ctx.txn.names(name, Depth::Descendants, ScanGuard::PointInTime)?;
    retain_visible(ctx, call, route, &mut keys);
    Ok(page(call, keys))
}

/// Removes the keys that the caller's policies deny. See [`descendants`].
pub fn retain_visible(ctx: &Context<'_>, call: &Call, route: &str, keys: &mut Vec<String>) {
    let prefix = policy_prefix(ctx, call, route);
    keys.retain(|key| !(ctx.denies)(&format!("{prefix}{key}")));
}

fn policy_prefix(ctx: &Context<'_>, call: &Call, route: &str) -> String {
    let mut prefix = format!("{}{route}", ctx.mount.path);
    let directory = call.param("path").trim_matches('/');
    if !directory.is_empty() {
        prefix.push_str(directory);
        prefix.push('/');
    }
    prefix
}

/// The response to LIST.
pub fn list(ctx: &mut Context<'_>, call: &Call, name: &MountName) -> Result<Reply, Refusal> {
    Reply::keys(children(ctx, call, name)?)
}

/// The response to SCAN. See [`descendants`] for `route`.
pub fn scan(
    ctx: &mut Context<'_>,
    call: &Call,
    name: &MountName,
    route: &str,
) -> Result<Reply, Refusal> {
    Reply::keys(descendants(ctx, call, name, route)?)
}

/// The keys after `after`, at most `limit`.
pub fn page(call: &Call, mut keys: Vec<String>) -> Vec<String> {
    if let Some(after) = call.fields.text("after").filter(|after| !after.is_empty()) {
        keys.drain(..keys.partition_point(|key| key.as_str() <= after));
    }
    keys.truncate(limit(call).unwrap_or(usize::MAX));
    keys
}

/// The response to LIST, with the `info` of each key if there are at most `detailed_max` keys.
pub fn keys_with_info(
    keys: Vec<String>,
    detailed_max: usize,
    mut info: impl FnMut(&str) -> Result<Option<Json>, Refusal>,
) -> Result<Reply, Refusal> {
    if keys.len() > detailed_max {
        let text = format!(
            "key_info is omitted; list pages with `limit={detailed_max}` and `after` to get it"
        );
        return Ok(Reply::keys(keys)?.warn(text));
    }
    let mut details = Object::new();
    for key in &keys {
        details.extend(info(key)?.map(|info| (key.clone(), info)));
    }
    let reply = Reply::keys(keys)?;
    Ok(if details.is_empty() { reply } else { reply.with("key_info", details) })
}

fn after(call: &Call) -> &str {
    call.fields.text("after").unwrap_or_default()
}

/// The requested maximum number of keys.
pub fn limit(call: &Call) -> Option<usize> {
    let limit = call.fields.integer("limit").filter(|limit| *limit > 0)?;
    Some(usize::try_from(limit).unwrap_or(usize::MAX))
}
