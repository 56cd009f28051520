//! Looking up the records of tokens, and revoking all of one user.

pub use crate::token::create_user_root;
pub use crate::token::imported::batch::close_batch_keys;
pub use crate::token::imported::no_state;
pub use crate::token::imported::service::{is_imported, was_revoked};

use crate::token::imported::spelling;
use crate::token::{
    TokenRecord, by_accessor, children_name, find as find_anywhere, is_anchor, load, mount_anchor,
    revoke, token_key, tokens_name, user_anchor, validate,
};
use holdfast_barrier::{ScanGuard, Txn, TxnError};
use holdfast_contract::{Context, Refusal};
use holdfast_lease::limits::role_of;
use holdfast_types::limits::TOKEN_DEPTH_MAX;
use holdfast_types::{MountId, NamespaceId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of tokens examined per token search or count; the result is then incomplete.
const EXAMINED_MAX: usize = 100_000;
const PAGE: usize = 1_000;

/// Revokes all tokens of a user for whom [`create_user_root`] was called.
///
/// # Errors
/// When the state cannot be read, or the transaction is too large.
pub fn revoke_user(txn: &mut Txn, mount: MountId, alias: &str) -> Result<(), TxnError> {
    revoke(txn, &user_anchor(mount, alias))
}

/// A keyed hash that identifies a token, in whichever spelling.
#[must_use]
pub fn key(txn: &Txn, token: &str) -> String {
    match spelling::short(token) {
        Some(short) => token_key(txn, &short),
        None => token_key(txn, token),
    }
}

/// The keyed hash under which the records of a token are stored.
///
/// # Errors
/// When the state cannot be read.
pub fn stored_key(txn: &mut Txn, token: &str) -> Result<String, TxnError> {
    crate::token::stored_key(txn, token)
}

/// Whether the token with this keyed hash is valid.
///
/// # Errors
/// When the state cannot be read.
pub fn is_valid(txn: &mut Txn, key: &str) -> Result<bool, TxnError> {
    Ok(validate(txn, key.to_owned())?.is_some())
}

/// Whether the owner of a lease is the keyed hash of a token whose record is gone, or that of an ancestor.
///
/// # Errors
/// When the state cannot be read.
pub fn was_deleted(txn: &mut Txn, owner: &str) -> Result<bool, TxnError> {
    if owner.len() != 64 || !owner.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(false);
    }
    let mut key = owner.to_owned();
    for _ in 0..TOKEN_DEPTH_MAX + 2 {
        let Some(record) = load(txn, &key)? else {
            return Ok(true);
        };
        match &record.parent {
            Some(parent) => key.clone_from(parent),
            None => return Ok(false),
        }
    }
    Err(TxnError::Corrupt("token"))
}

/// Whether a token is valid, in whichever namespace and from whichever address.
///
/// # Errors
/// When the state cannot be read.
pub fn exists(txn: &mut Txn, token: &str) -> Result<bool, TxnError> {
    Ok(find_anywhere(txn, token)?.is_some())
}

/// The keyed hash of the valid token of a namespace with this accessor.
///
/// # Errors
/// When the state cannot be read.
pub fn key_of_accessor(
    txn: &mut Txn,
    namespace: NamespaceId,
    accessor: &str,
) -> Result<Option<String>, TxnError> {
    let accessor = accessor.trim();
    if accessor.is_empty() || accessor.len() > 64 {
        return Ok(None);
    }
    let Some(key) = by_accessor(txn, namespace, accessor)? else {
        return Ok(None);
    };
    Ok(validate(txn, key)?.map(|valid| valid.key))
}

/// Up to `limit` valid tokens of a namespace for which `wanted` returns true, by keyed hash. Returns whether these are
/// all.
///
/// # Errors
/// When the state cannot be read.
pub fn search(
    txn: &mut Txn,
    namespace: NamespaceId,
    limit: usize,
    wanted: impl Fn(&TokenRecord) -> bool,
) -> Result<(BTreeMap<String, Arc<TokenRecord>>, bool), TxnError> {
    let mut found = BTreeMap::new();
    let mut cursor = Vec::new();
    for _ in 0..EXAMINED_MAX / PAGE {
        let page = txn.read_below::<TokenRecord>(
            &tokens_name(),
            &mut cursor,
            PAGE,
            ScanGuard::PointInTime,
        )?;
        let is_last = page.len() < PAGE;
        for (key, record) in page {
            if record.namespace != namespace || record.is_batch() || !wanted(&record) {
                continue;
            }
            if found.len() == limit {
                return Ok((found, false));
            }
            found.extend(validate(txn, key)?.map(|valid| (valid.key, valid.record)));
        }
        if is_last {
            return Ok((found, true));
        }
    }
    Ok((found, false))
}

/// The number of tokens that an auth method has issued; with a role, in the form of [`role_of`], only those of its logins. Stops
/// at a limit.
///
/// # Errors
/// When the state cannot be read.
pub fn count_issued(txn: &mut Txn, mount: MountId, role: Option<&str>) -> Result<u64, TxnError> {
    let Some(role) = role else {
        let issued = children_name(&mount_anchor(mount));
        let mut count = 0;
        for key in txn.some_below(&issued, EXAMINED_MAX, ScanGuard::SoftLimit)? {
            count += if is_anchor(&key) {
                txn.count_below(&children_name(&key), EXAMINED_MAX, ScanGuard::SoftLimit)?
            } else {
                1
            };
            if count >= EXAMINED_MAX {
                break;
            }
        }
        return Ok(u64::try_from(count).unwrap_or(u64::MAX));
    };
    let (mut count, mut cursor) = (0, Vec::new());
    for _ in 0..EXAMINED_MAX / PAGE {
        let page =
            txn.read_below::<TokenRecord>(&tokens_name(), &mut cursor, PAGE, ScanGuard::SoftLimit)?;
        let issuers = page.iter().filter_map(|(_, record)| record.issuer.as_ref());
        let issued = issuers.filter(|issuer| issuer.mount == mount && role_of(issuer) == role);
        count += u64::try_from(issued.count()).unwrap_or(u64::MAX);
        if page.len() < PAGE {
            break;
        }
    }
    Ok(count)
}

/// The records of valid tokens, given by their keyed hashes, and of their descendants, at most `limit`. Returns whether
/// these are all.
///
/// # Errors
/// When the state cannot be read.
pub fn with_descendants(
    txn: &mut Txn,
    keys: Vec<String>,
    limit: usize,
) -> Result<(BTreeMap<String, Arc<TokenRecord>>, bool), TxnError> {
    let now_ms = txn.now_ms();
    let mut found = BTreeMap::new();
    let mut next = keys;
    while let Some(key) = next.pop() {
        if found.contains_key(&key) {
            continue;
        }
        let Some(record) = load(txn, &key)?.filter(|record| record.is_valid_at(now_ms)) else {
            continue;
        };
        if found.len() == limit {
            return Ok((found, false));
        }
        next.extend(txn.some_below(&children_name(&key), limit, ScanGuard::PointInTime)?);
        found.insert(key, record);
    }
    Ok((found, true))
}

/// The record of a token, if it is valid and belongs to the context's namespace or one below it.
///
/// # Errors
/// When the state cannot be read.
pub fn find(ctx: &mut Context<'_>, token: &str) -> Result<Option<Arc<TokenRecord>>, Refusal> {
    Ok(crate::routes::find_token(ctx, token.trim())?.map(|valid| valid.record))
}

/// The record of the token of a namespace with this accessor, if it is valid.
///
/// # Errors
/// When the state cannot be read.
pub fn find_by_accessor(
    txn: &mut Txn,
    namespace: NamespaceId,
    accessor: &str,
) -> Result<Option<Arc<TokenRecord>>, TxnError> {
    match key_of_accessor(txn, namespace, accessor)? {
        Some(key) => load(txn, &key),
        None => Ok(None),
    }
}
