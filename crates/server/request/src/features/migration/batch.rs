//! Runs the items of a request, in as few transactions as possible.
//!
//! A transaction cannot take back the writes of one item. So when an item fails after others have written, those are
//! evaluated again without it and committed, and the next transaction begins with it. That also gives it a second
//! chance, because listings show only committed records. No item is evaluated more than a few times.

use super::Run;
use super::item::{self, Item, Verdict};
use holdfast_barrier::TxnError;
use holdfast_contract::{Call, Refusal, Reply, SysContext, Work};
use holdfast_core::migration;
use serde_json::json;
use std::sync::Arc;

/// Maximum number of items per request to `sys/migration/import`.
const ITEMS_MAX: usize = 1_000;
/// Numbers of items, of their bytes and of writes, after which a transaction takes no further item.
const PART_ITEMS: usize = 250;
const PART_BYTES: usize = 1024 * 1024;
const PART_WRITES: usize = 3_000;

/// What the transactions of a request have done so far.
#[derive(Clone, Default)]
struct Progress {
    verdicts: Vec<Verdict>,
    /// The number of items for the next transaction, after a failure.
    limit: Option<usize>,
}

pub(super) fn import(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    // These would be discarded with those of a refused item.
    if ctx.txn.has_writes() {
        let text = "a migration needs a token without a limit on its uses, and without step-up MFA";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let run = Run::of(ctx, call)?;
    let items = call.fields.text("items").unwrap_or_default();
    let lines: Vec<&str> = items.lines().take(ITEMS_MAX + 1).collect();
    if lines.len() > ITEMS_MAX {
        let text = format!("must have at most {ITEMS_MAX} lines");
        return Err(Refusal::field("items", &text));
    }
    let progress = ctx.lookups.progress.as_deref();
    let mut progress = progress
        .and_then(|progress| progress.downcast_ref::<Progress>())
        .cloned()
        .unwrap_or_default();
    if run.is_dry {
        progress.verdicts = dry_run(ctx, &run, &lines)?;
        ctx.txn.discard_writes();
    } else {
        part(ctx, &run, &lines, &mut progress)?;
        super::record_run(ctx, call)?;
        if migration::load(ctx.txn)?.as_deref() != Some(&run.migration) {
            ctx.txn.store(&migration::name(), &run.migration)?;
        }
        if progress.verdicts.len() < lines.len() {
            return Ok(Reply { progress: Some(Arc::new(progress)), ..Reply::again() });
        }
    }
    let verdicts: Vec<String> =
        progress.verdicts.iter().map(|one| json!(one).to_string()).collect();
    Ok(Reply::json(json!({ "verdicts": verdicts.join("\n") })))
}

/// Evaluates the items of one transaction.
fn part(
    ctx: &mut SysContext<'_>,
    run: &Run,
    lines: &[&str],
    progress: &mut Progress,
) -> Result<(), Refusal> {
    let start = progress.verdicts.len();
    let limit = progress.limit.take().unwrap_or(PART_ITEMS);
    let mut bytes = 0;
    for (at, line) in lines.iter().enumerate().skip(start).take(limit) {
        let had_writes = ctx.txn.has_writes();
        let result = evaluate(ctx, run, line, at)?;
        let (waits, is_full) = (ctx.lookups.is_waiting(), is_full(&result));
        if at > start && (waits || is_full || result.is_err() && had_writes) {
            drop(ctx.lookups.take_waiting());
            ctx.txn.discard_writes();
            progress.verdicts.truncate(start);
            progress.limit = Some((at - start).div_ceil(if is_full { 2 } else { 1 }));
            return Ok(());
        }
        if waits {
            return Err(Refusal::Waiting);
        }
        if result.is_err() {
            ctx.txn.discard_writes();
        }
        progress.verdicts.push(result.unwrap_or_else(refused));
        bytes += line.len();
        // An item with lookups has its own transaction: equal questions of two items would get the same new key.
        let is_alone = ctx.lookups.count() > 0;
        if is_alone || is_full || bytes >= PART_BYTES || ctx.txn.write_count() >= PART_WRITES {
            break;
        }
    }
    Ok(())
}

/// Evaluates as many items as fit into the transaction.
fn dry_run(ctx: &mut SysContext<'_>, run: &Run, lines: &[&str]) -> Result<Vec<Verdict>, Refusal> {
    let mut verdicts = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let result = evaluate(ctx, run, line, at)?;
        // The first item can be the mount that the second needs, so the answer includes both.
        if at > 1 && is_full(&result) {
            break;
        }
        verdicts.push(match ctx.lookups.take_waiting() {
            Some(_) => Verdict::Unchecked,
            None => result.unwrap_or_else(refused),
        });
    }
    Ok(verdicts)
}

/// The outer error ends the request, and the inner one concerns only the item.
fn evaluate(
    ctx: &mut SysContext<'_>,
    run: &Run,
    line: &str,
    at: usize,
) -> Result<Result<Verdict, Refusal>, Refusal> {
    let item: Item = serde_json::from_str(line)
        .map_err(|_| Refusal::field("items", &format!("line {} is not an item", at + 1)))?;
    let result = item::apply(ctx, run, &item, at)
        .and_then(|verdict| super::operator::check_access(ctx, &item).map(|()| verdict));
    if ctx.lookups.work() == Some(Work::Change) {
        drop(ctx.lookups.take_waiting());
        let text = "it would change another system; make this change by hand after the migration";
        return Ok(Err(Refusal::Invalid(text.to_owned())));
    }
    match result {
        Err(why @ (Refusal::Sealed | Refusal::Txn(TxnError::Sealed | TxnError::Storage(_)))) => {
            Err(why)
        }
        result => Ok(result),
    }
}

fn is_full(result: &Result<Verdict, Refusal>) -> bool {
    matches!(result, Err(Refusal::Txn(TxnError::TooLarge("transaction"))))
}

fn refused(why: Refusal) -> Verdict {
    Verdict::Refused(match why {
        Refusal::Internal(what) => format!("internal error: {what}"),
        other => other.to_string(),
    })
}
