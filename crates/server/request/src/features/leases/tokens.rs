//! The leases below `auth/`, which are tokens. Listing and revoking them by prefix reads all
//! tokens, in as many transactions as that takes.

use holdfast_access::token_leases::{PAGE, TokenLease, TokenLeases};
use holdfast_barrier::TxnError;
use holdfast_contract::{Refusal, Reply, SysContext};
use holdfast_types::limits::{LIST_KEYS_MAX, TXN_WRITES_MAX};
use std::collections::BTreeSet;

/// Number of pages of tokens that one transaction examines.
const PAGES_AT_ONCE: usize = 20;
/// Number of revoked tokens after which a transaction takes no further page.
const REVOKED_AT_ONCE: usize = 500;
const _: () = assert!((REVOKED_AT_ONCE + PAGE) * 4 <= TXN_WRITES_MAX);

/// What the earlier parts of a request have found.
#[derive(Clone, Default)]
struct Search {
    cursor: Vec<u8>,
    names: BTreeSet<String>,
}

/// Whether a lease ID or prefix, without slashes around it, belongs to tokens.
pub(super) fn is_of_tokens(path: &str) -> bool {
    path.split('/').next() == Some("auth")
}

pub(super) fn find(ctx: &mut SysContext<'_>, id: &str) -> Result<Option<TokenLease>, Refusal> {
    Ok(TokenLeases::of(ctx.txn, ctx.namespace)?.find(ctx.txn, id)?)
}

/// Lists the names directly below a prefix, together with `others`. The prefix is empty, or ends
/// in a slash.
pub(super) fn list(
    ctx: &mut SysContext<'_>,
    prefix: &str,
    others: Vec<String>,
) -> Result<Reply, Refusal> {
    let mut search = ctx.progress::<Search>().unwrap_or_default();
    let mut leases = TokenLeases::of(ctx.txn, ctx.namespace)?;
    for _ in 0..PAGES_AT_ONCE {
        let wanted = |lease: &TokenLease| lease.id.starts_with(prefix);
        let (found, is_last) = leases.next_page(ctx.txn, &mut search.cursor, wanted)?;
        let names = found.iter().filter_map(|lease| {
            lease.id.strip_prefix(prefix)?.split_inclusive('/').next().map(str::to_owned)
        });
        search.names.extend(names);
        if search.names.len() > LIST_KEYS_MAX {
            return Err(TxnError::TooLarge("directory").into());
        }
        // At the top, all tokens have the same name.
        if is_last || prefix.is_empty() && !found.is_empty() {
            search.names.extend(others);
            return Reply::keys(search.names.into_iter().collect());
        }
    }
    Ok(Reply::again_with(search))
}

/// Revokes the next tokens below a prefix, with their descendants. Also returns their number.
pub(super) fn revoke_below(
    ctx: &mut SysContext<'_>,
    prefix: &str,
) -> Result<(Reply, usize), Refusal> {
    let mut search = ctx.progress::<Search>().unwrap_or_default();
    // The first part may write nothing, and would then move past a token that older state lacks.
    if !ctx.txn.is_linearizable() {
        return Ok((Reply::again_with(search), 0));
    }
    let mut leases = TokenLeases::of(ctx.txn, ctx.namespace)?;
    // The caller's token and its ancestors come last, because each part is authorized again.
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let mut own = leases.lineage(ctx.txn, &caller.lease_owner)?;
    own.retain(|lease| lease.is_below(prefix));
    let wanted =
        |lease: &TokenLease| lease.is_below(prefix) && own.iter().all(|own| own.key != lease.key);
    let mut count = 0;
    for _ in 0..PAGES_AT_ONCE {
        let (found, is_last) = leases.next_page(ctx.txn, &mut search.cursor, wanted)?;
        for lease in found.iter().chain(own.iter().filter(|_| is_last)) {
            lease.revoke_later(ctx.txn)?;
            count += 1;
        }
        if is_last {
            return Ok((Reply::none(), count));
        }
        if count >= REVOKED_AT_ONCE {
            break;
        }
    }
    Ok((Reply::again_with(search), count))
}
