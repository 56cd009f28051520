//! Decides whether the leaked values of a secret have been replaced, by comparing its versions.

use super::browse::READ;
use super::names;
use super::record::SecretRecord;
use crate::kv_v1;
use holdfast_contract::held_secrets::{HeldScan, HeldSecret, PAGE_VALUES_MAX, StolenKind};
use holdfast_contract::{Context, Refusal, Replacement, ScanGuard};
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// Maximum number of versions from before a leak with which an incident compares a KV secret. With
/// more, it cannot tell that the secret was rotated.
const COMPARED_VERSIONS_MAX: usize = 100;

/// The last words of keys that say where a credential is used, and stay the same when it is rotated.
const ADDRESS_WORDS: [&str; 8] =
    ["database", "dbname", "host", "hostname", "port", "region", "user", "username"];

pub(super) fn replacement(
    ctx: &mut Context<'_>,
    read_path: &str,
    leaked_ms: u64,
) -> Result<Replacement, Refusal> {
    let mut path = read_path.strip_prefix(READ).unwrap_or_default();
    let upgraded_ms = ctx.mount.upgraded_ms;
    // An incident from before the upgrade has the path of version 1.
    if upgraded_ms != 0 && names::load(ctx, path)?.is_none() {
        path = read_path;
    }
    let Some(secret) = names::load(ctx, path)? else {
        return Ok(Replacement::Missing);
    };
    // The upgrade is no write, and version 1 did not record the time.
    let leaked: Vec<_> = secret
        .versions()
        .filter(|(number, version)| {
            version.created_ms <= leaked_ms || *number == 1 && version.created_ms == upgraded_ms
        })
        .collect();
    let Some(&(last, version)) = leaked.last() else {
        return Ok(Replacement::Unknown);
    };
    if version.destroyed || last == secret.current && version.created_ms > leaked_ms {
        return Ok(Replacement::Unknown);
    }
    let current = secret.version(secret.current);
    if last == secret.current || !current.is_some_and(|current| current.is_readable_in(&ctx.txn)) {
        return Ok(Replacement::Pending);
    }
    let now = value(ctx, path, secret.current)?;
    let present: BTreeSet<String> = scalars(&now, &|_| true).into_iter().collect();
    let mut readable = leaked.iter().rev().filter(|(_, version)| !version.destroyed);
    for &(number, _) in readable.by_ref().take(COMPARED_VERSIONS_MAX) {
        let old = value(ctx, path, number)?;
        let mut secrets = scalars(&old, &|key| !is_address(key));
        if secrets.is_empty() && number == last {
            secrets = scalars(&old, &|_| true);
        }
        if secrets.iter().any(|text| present.contains(text))
            || number == last && !has_keys_of(&now, &old)
        {
            return Ok(Replacement::Pending);
        }
    }
    Ok(readable.next().map_or(Replacement::Complete, |_| Replacement::Unknown))
}

/// The secrets from before the cut-off. One counts as new only if its history shows that it has no value of that time.
pub(super) fn held(ctx: &mut Context<'_>, scan: &mut HeldScan) -> Result<Vec<HeldSecret>, Refusal> {
    let mut found = Vec::new();
    for (path, secret) in scan.records::<SecretRecord>(ctx, "meta")? {
        let is_inherited = secret.created_ms == ctx.mount.upgraded_ms;
        if secret.current == 0 || secret.created_ms > scan.cut_off_ms && !is_inherited {
            continue;
        }
        let path = format!("{READ}{path}");
        let (since_ms, note) = match replacement(ctx, &path, scan.cut_off_ms)? {
            Replacement::Complete => (u64::MAX, ""),
            Replacement::Pending => (0, ""),
            Replacement::Unknown | Replacement::Missing => {
                (0, "cannot be compared with the stolen values")
            }
        };
        found.push(HeldSecret::since(StolenKind::Secrets, path, since_ms).note(note));
    }
    Ok(found)
}

/// The secrets of KV version 1, also those of an upgraded mount. They have no history, so they are known by their values.
pub(crate) fn held_unversioned(
    ctx: &mut Context<'_>,
    scan: &mut HeldScan,
) -> Result<Vec<HeldSecret>, Refusal> {
    const PAGE: usize = 4;
    let all = kv_v1::name(ctx.root(), "");
    let page = ctx.txn.next_below(&all, &mut scan.cursor, PAGE, ScanGuard::PointInTime)?;
    if page.len() < PAGE {
        scan.cursor.clear();
    }
    let mut found = Vec::new();
    for path in page.iter().map(|components| components.join("/")) {
        let text = ctx.txn.peek(&kv_v1::name(ctx.root(), &path))?;
        let value = parsed(text.as_deref())?;
        let mut values = scalars(&value, &|key| !is_address(key));
        if values.is_empty() {
            values = scalars(&value, &|_| true);
        }
        let route = if ctx.mount.upgraded_ms == 0 { "" } else { READ };
        let path = format!("{route}{path}");
        found.push(match values.len() <= PAGE_VALUES_MAX / PAGE {
            true => HeldSecret::of(StolenKind::Secrets, path, values),
            false => HeldSecret::since(StolenKind::Secrets, path, 0)
                .note("has too many values to compare"),
        });
    }
    Ok(found)
}

/// An incident can have more versions than a read set holds. They change only with the secret's record.
fn value(ctx: &mut Context<'_>, path: &str, number: u64) -> Result<Json, Refusal> {
    parsed(ctx.txn.peek(&names::value(ctx, path, number))?.as_deref())
}

fn parsed(text: Option<&Vec<u8>>) -> Result<Json, Refusal> {
    // The parser's error is discarded, because it may quote the secret.
    text.and_then(|text| serde_json::from_slice(text).ok())
        .ok_or(Refusal::Internal("version of a secret has no value"))
}

fn is_address(key: &str) -> bool {
    let last = key.rsplit(['_', '-', '.']).next().unwrap_or(key);
    ADDRESS_WORDS.iter().any(|word| word.eq_ignore_ascii_case(last))
}

/// The strings and numbers at any depth, except those directly under a key that does not count.
fn scalars(value: &Json, counts: &dyn Fn(&str) -> bool) -> Vec<String> {
    match value {
        Json::Object(members) => members
            .iter()
            .filter(|(key, member)| member.is_object() || member.is_array() || counts(key))
            .flat_map(|(_, member)| scalars(member, counts))
            .collect(),
        Json::Array(items) => items.iter().flat_map(|item| scalars(item, counts)).collect(),
        Json::String(text) if !text.trim().is_empty() => vec![text.trim().to_owned()],
        Json::Number(number) => vec![number.to_string()],
        _ => Vec::new(),
    }
}

/// Removing or emptying a key does not invalidate its value, so each needs a successor.
fn has_keys_of(new: &Json, old: &Json) -> bool {
    match old {
        Json::Object(members) => members.iter().all(|(key, old)| has_keys_of(&new[key], old)),
        _ => scalars(old, &|_| true).is_empty() || !scalars(new, &|_| true).is_empty(),
    }
}
