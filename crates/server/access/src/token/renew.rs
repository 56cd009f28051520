//! Renewing tokens.

use super::authenticate::Valid;
use super::keys::token_name;
use super::lifetime::{Bounds, Lifetime};
use super::record::{Expiry, State, TokenRecord};
use holdfast_barrier::Txn;
use holdfast_contract::Refusal;
use holdfast_lease::{Expiring, reschedule};
use holdfast_types::NamespaceId;
use std::time::Duration;

/// Extends a token's lifetime. An `increment` of zero stands for the time to live that the token was created with.
/// Returns the new record, and a warning for each limit that applied.
///
/// # Errors
/// [`Refusal::Invalid`] when the token is not renewable, or has reached its maximum time to live.
pub(crate) fn renew(
    txn: &mut Txn,
    valid: &Valid,
    increment: Duration,
    bounds: Bounds,
) -> Result<(TokenRecord, Vec<String>), Refusal> {
    let mut record = (*valid.record).clone();
    if !record.renewable || record.expiry == Expiry::Never {
        return Err(Refusal::Invalid("lease is not renewable".to_owned()));
    }
    let now_ms = txn.stamp_ms();
    let renewed = Lifetime::renewed(&record, increment, bounds, now_ms);
    let Some((end_ms, warnings)) = renewed else {
        return Err(Refusal::Invalid("past the max TTL, cannot renew".to_owned()));
    };
    record.expiry = Expiry::At(end_ms);
    record.renewed_ms = now_ms;
    // After its last use a token is being revoked, and its index entry must not move.
    if record.state == State::Live {
        let what = Expiring::Token { key: valid.key.clone() };
        reschedule(txn, NamespaceId::ROOT, record.due_ms, Some(end_ms), &what)?;
        record.due_ms = Some(end_ms);
    }
    txn.store(&token_name(&valid.key), &record)?;
    Ok((record, warnings))
}
