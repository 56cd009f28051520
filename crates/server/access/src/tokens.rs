//! Looking up the records of tokens, and revoking all of one user.

pub use crate::token::create_user_root;
pub use crate::token::stranded_cubbyholes::{delete_stranded_cubbyhole, next_cubbyholes};
pub use crate::token::vault_tokens::batch::{close_batch_keys, has_batch_keys};
pub use crate::token::vault_tokens::no_state;
pub use crate::token::vault_tokens::service::{is_imported, was_revoked};

use crate::token::vault_tokens::spelling;
use crate::token::{
    TokenRecord, by_accessor, children_name, find as find_anywhere, is_anchor, load, mount_anchor,
    revoke, token_key, tokens_name, user_anchor, validate,
};
use holdfast_barrier::{Bounded, ScanGuard, Txn, TxnError};
use holdfast_contract::{MountEntry, Refusal, Reply, SysContext};
use holdfast_lease::limits::role_of;
use holdfast_types::NamespaceId;
use holdfast_types::limits::TOKEN_DEPTH_MAX;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Maximum number of tokens examined by a policy preview; the result is then incomplete.
const EXAMINED_MAX: usize = 100_000;
/// Number of tokens that other searches examine per transaction.
const EXAMINED_AT_ONCE: usize = 10_000;
const PAGE: usize = 1_000;

/// Revokes all tokens of a user for whom [`create_user_root`] was called.
pub fn revoke_user(txn: &mut Txn, mount: &MountEntry, alias: &str) -> Result<(), TxnError> {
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
pub fn stored_key(txn: &mut Txn, token: &str) -> Result<String, TxnError> {
    crate::token::stored_key(txn, token)
}

/// Whether the token with this keyed hash is valid.
pub fn is_valid(txn: &mut Txn, key: &str) -> Result<bool, TxnError> {
    Ok(validate(txn, key.to_owned())?.is_some())
}

/// Whether the owner of a lease is the keyed hash of a token whose record is gone, or that of an ancestor.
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
pub fn exists(txn: &mut Txn, token: &str) -> Result<bool, TxnError> {
    Ok(find_anywhere(txn, token)?.is_some())
}

/// The keyed hash of the valid token of a namespace with this accessor.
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

/// Token records by keyed hash.
pub type TokenRecords = BTreeMap<String, Arc<TokenRecord>>;

#[derive(Clone, Default)]
struct TokenSearch {
    cursor: Vec<u8>,
    found: TokenRecords,
}

impl TokenSearch {
    /// Examines the next tokens. Breaks at the last one, and when more than `limit` are wanted.
    fn examine(
        mut self,
        ctx: &mut SysContext<'_>,
        count: usize,
        limit: usize,
        wanted: impl Fn(&TokenRecord) -> bool,
    ) -> Result<ControlFlow<Bounded<TokenRecords>, Self>, TxnError> {
        for _ in 0..count / PAGE {
            let page = ctx.txn.read_below::<TokenRecord>(
                &tokens_name(),
                &mut self.cursor,
                PAGE,
                ScanGuard::PointInTime,
            )?;
            let is_last = page.len() < PAGE;
            for (key, record) in page {
                if record.namespace != ctx.namespace || record.is_batch() || !wanted(&record) {
                    continue;
                }
                let Some(valid) = Txn::unverified(ctx.txn, |txn| validate(txn, key))? else {
                    continue;
                };
                if self.found.len() == limit {
                    return Ok(ControlFlow::Break(Bounded::Part(self.found)));
                }
                self.found.insert(valid.key, valid.record);
            }
            if is_last {
                return Ok(ControlFlow::Break(Bounded::All(self.found)));
            }
        }
        Ok(ControlFlow::Continue(self))
    }
}

/// Up to `limit` valid tokens of the namespace that are `wanted`. While tokens are left to examine, the handler must
/// return the reply in `Continue`, and is called again.
pub fn search(
    ctx: &mut SysContext<'_>,
    limit: usize,
    wanted: impl Fn(&TokenRecord) -> bool,
) -> Result<ControlFlow<Bounded<TokenRecords>, Reply>, TxnError> {
    let search: TokenSearch = ctx.progress().unwrap_or_default();
    Ok(search.examine(ctx, EXAMINED_AT_ONCE, limit, wanted)?.map_continue(Reply::again_with))
}

/// Like [`search`], within one transaction.
pub fn search_once(
    ctx: &mut SysContext<'_>,
    limit: usize,
    wanted: impl Fn(&TokenRecord) -> bool,
) -> Result<Bounded<TokenRecords>, TxnError> {
    Ok(match TokenSearch::default().examine(ctx, EXAMINED_MAX, limit, wanted)? {
        ControlFlow::Break(found) => found,
        ControlFlow::Continue(search) => Bounded::Part(search.found),
    })
}

/// The number of tokens that an auth method has issued; with a role, in the form of [`role_of`], only those of its logins.
pub fn count_issued(
    txn: &mut Txn,
    mount: &MountEntry,
    role: Option<&str>,
) -> Result<u64, TxnError> {
    let Some(role) = role else {
        let issued = children_name(&mount_anchor(mount));
        let (mut count, mut cursor) = (0, Vec::new());
        while let page @ [_, ..] =
            &txn.next_below(&issued, &mut cursor, PAGE, ScanGuard::SoftLimit)?[..]
        {
            for key in page.iter().flatten() {
                count += match is_anchor(key) {
                    true => txn.count_below(&children_name(key), ScanGuard::SoftLimit)?,
                    false => 1,
                };
            }
        }
        return Ok(u64::try_from(count).unwrap_or(u64::MAX));
    };
    let (mut count, mut cursor) = (0, Vec::new());
    loop {
        let page =
            txn.read_below::<TokenRecord>(&tokens_name(), &mut cursor, PAGE, ScanGuard::SoftLimit)?;
        let issuers = page.iter().filter_map(|(_, record)| record.issuer.as_ref());
        let issued = issuers.filter(|issuer| issuer.mount == mount.id && role_of(issuer) == role);
        count += u64::try_from(issued.count()).unwrap_or(u64::MAX);
        if page.len() < PAGE {
            break;
        }
    }
    Ok(count)
}

/// The records of valid tokens, given by their keyed hashes, and of their descendants, at most `limit`.
pub fn with_descendants(
    txn: &mut Txn,
    keys: Vec<String>,
    limit: usize,
) -> Result<Bounded<TokenRecords>, TxnError> {
    let now_ms = txn.now_ms();
    let mut found = BTreeMap::new();
    let (mut next, mut is_all) = (keys, true);
    while let Some(key) = next.pop() {
        if found.contains_key(&key) {
            continue;
        }
        let record = Txn::unverified(txn, |txn| load(txn, &key))?;
        let Some(record) = record.filter(|record| record.is_valid_at(now_ms)) else {
            continue;
        };
        if found.len() == limit {
            return Ok(Bounded::Part(found));
        }
        next.extend(
            txn.some_below(&children_name(&key), limit, ScanGuard::PointInTime)?
                .reported(&mut is_all),
        );
        found.insert(key, record);
    }
    Ok(Bounded::new(found, is_all))
}

/// The record of a token, if it is valid and belongs to the context's namespace or one below it.
pub fn find(ctx: &mut SysContext<'_>, token: &str) -> Result<Option<Arc<TokenRecord>>, Refusal> {
    Ok(crate::routes::find_token(ctx, token.trim())?.map(|valid| valid.record))
}

/// The record of the token of a namespace with this accessor, if it is valid.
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
