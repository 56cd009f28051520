//! Questions to AWS.

use holdfast_connectors::aws::{Account, Answer, Key, Task};
use holdfast_contract::{BoxFuture, Context, Lookup, LookupError, Refusal, Work};
use std::sync::Arc;

/// A task for an account. With `CHANGES`, it creates, changes or removes something.
#[derive(Clone, PartialEq)]
struct Question<const CHANGES: bool>(Account, Task);

impl<const CHANGES: bool> Lookup for Question<CHANGES> {
    type Answer = Answer;
    const WORK: Work = if CHANGES { Work::Change } else { Work::Network };

    fn run(&self) -> BoxFuture<'_, Result<Answer, LookupError>> {
        Box::pin(async { self.0.run(&self.1).await.map_err(LookupError::failed) })
    }
}

pub(super) fn ask(
    ctx: &mut Context<'_>,
    account: Account,
    task: Task,
) -> Result<Arc<Answer>, Refusal> {
    ctx.lookup(&Question::<false>(account, task))
}

/// Everything needed to undo or repeat the task must have been committed before.
pub(super) fn change(
    ctx: &mut Context<'_>,
    account: Account,
    task: Task,
) -> Result<Arc<Answer>, Refusal> {
    ctx.allow_changes();
    ctx.lookup(&Question::<true>(account, task))
}

/// Does a task that creates a key.
pub(super) fn new_key(ctx: &mut Context<'_>, account: Account, task: Task) -> Result<Key, Refusal> {
    let made = change(ctx, account, task)?;
    made.keys.first().cloned().ok_or(Refusal::Internal("no key in the answer"))
}
