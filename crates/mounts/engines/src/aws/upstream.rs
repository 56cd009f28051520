//! Questions to AWS.

use holdfast_connectors::aws::{Account, Answer, Key, Task};
use holdfast_contract::{BoxFuture, Context, Lookup, LookupError, Refusal, Work};
use std::sync::Arc;

/// A task that changes nothing.
#[derive(Clone, PartialEq)]
struct Ask(Account, Task);

impl Lookup for Ask {
    type Answer = Answer;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Answer, LookupError>> {
        run(&self.0, &self.1)
    }
}

/// A task that creates, changes or removes something.
#[derive(Clone, PartialEq)]
struct Change(Account, Task);

impl Lookup for Change {
    type Answer = Answer;
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<Answer, LookupError>> {
        run(&self.0, &self.1)
    }
}

fn run<'a>(account: &'a Account, task: &'a Task) -> BoxFuture<'a, Result<Answer, LookupError>> {
    Box::pin(async { account.run(task).await.map_err(LookupError::failed) })
}

pub(super) fn ask(
    ctx: &mut Context<'_>,
    account: Account,
    task: Task,
) -> Result<Arc<Answer>, Refusal> {
    ctx.lookup(&Ask(account, task))
}

/// Everything needed to undo or repeat the task must have been committed before.
pub(super) fn change(
    ctx: &mut Context<'_>,
    account: Account,
    task: Task,
) -> Result<Arc<Answer>, Refusal> {
    ctx.allow_changes();
    ctx.lookup(&Change(account, task))
}

/// Does a task that creates a key.
pub(super) fn new_key(ctx: &mut Context<'_>, account: Account, task: Task) -> Result<Key, Refusal> {
    let made = change(ctx, account, task)?;
    made.keys.first().cloned().ok_or(Refusal::Internal("no key in the answer"))
}
