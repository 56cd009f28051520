//! Decides whether the state on which a request was evaluated is fresh enough for its result.
//!
//! A node with a read lease evaluates a linearizable read on its local state, and then confirms
//! that no pending log entry touches what it has read. The transaction records that, so handlers
//! need not know of leases. Whatever is not confirmed is evaluated again with the read index.

use super::evaluate::{Evaluated, Next, Seen};
use super::steps;
use holdfast_barrier::{Freshness, Txn};
use holdfast_contract::{Effect, Refusal, Work};
use holdfast_core::metrics::Metrics;

/// Whether a lookup must wait until the request was evaluated on linearizable state.
pub(super) fn lookup_needs_linearizable(work: Option<Work>, txn: &Txn, effect: Effect) -> bool {
    !txn.is_linearizable()
        && match work {
            // The request is audited before its lookup, and a lease confirms only results.
            _ if txn.is_leased() => true,
            None | Some(Work::Cpu) => false,
            // For reads, the client chooses the freshness.
            Some(Work::Network) => effect == Effect::Write,
            Some(Work::Change) => true,
        }
}

/// Whether the result may be sent. If not, the request must be evaluated on linearizable state.
pub(super) fn may_send(
    metrics: &Metrics,
    result: &Result<Evaluated, Refusal>,
    txn: &mut Txn,
    seen: &Seen<'_>,
) -> Result<bool, Refusal> {
    if txn.is_leased() {
        return confirm_lease(result, txn, seen);
    }
    let only_reads = seen.effect != Effect::Write && !txn.has_writes();
    if txn.is_linearizable() {
        let acts = |done: &Evaluated| matches!(done.next, Next::Act(..));
        if only_reads && !result.as_ref().is_ok_and(acts) {
            metrics.quorum_reads.inc();
        }
        return Ok(true);
    }
    if txn.writes_on_stale_scan() {
        return Ok(false);
    }
    if seen.request.freshness != Freshness::Linearizable && seen.effect != Effect::Write {
        return Ok(true);
    }
    Ok(match result {
        // The index in an `Idempotency-Key` can be newer than the local state.
        Err(Refusal::Behind) => false,
        Err(refusal) => !refusal.depends_on_state(),
        // The request wrote nothing because of what it read, and no commit verifies these reads.
        Ok(_) => seen.effect != Effect::Write || txn.has_writes(),
    })
}

/// A lease covers the rows that were read. It does not cover the log index, from which
/// subscriptions and idempotent retries start, nor what happens after the transaction.
fn confirm_lease(
    result: &Result<Evaluated, Refusal>,
    txn: &mut Txn,
    seen: &Seen<'_>,
) -> Result<bool, Refusal> {
    if seen.effect == Effect::Write || txn.has_writes() {
        return Ok(false);
    }
    match result {
        Ok(done) if done.only_responds() => {}
        Err(Refusal::Denied | Refusal::NotFound | Refusal::Gone(_)) => {
            // The refusal says whether the token is invalid, so that must be confirmed too.
            steps::has_invalid_token(txn, seen)?;
        }
        // Handlers give some other errors their final form only on linearizable state.
        _ => return Ok(false),
    }
    Ok(txn.confirm_lease())
}
