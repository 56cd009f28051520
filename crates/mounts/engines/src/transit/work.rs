//! Runs the cryptographic operations of a request: at once if they are fast, and as a lookup on the pool for
//! computations if they would block other requests.

use holdfast_contract::{BoxFuture, Context, Lookup, LookupError, Refusal, Work};
use std::sync::Arc;

/// The longest time that a request computes without a lookup, in microseconds. One signature with RSA-4096.
const AT_ONCE_US: u64 = 5_000;
/// Maximum estimated CPU time per transit request in microseconds. A larger batch must be split.
const ALL_US_MAX: u64 = 5_000_000;

/// An operation with everything that its result depends on.
pub(super) trait Task: Clone + PartialEq + Send + Sync + 'static {
    type Output: Send + Sync + 'static;

    /// The estimated time in microseconds.
    fn cost_us(&self) -> u64;

    /// Runs the operation. The error is for the client.
    fn run(&self) -> Result<Self::Output, String>;
}

/// One result for each item of a request. An error concerns only this item.
pub(super) type Results<T> = Vec<Result<T, String>>;

struct Question<T>(Arc<Results<T>>);

impl<T> Clone for Question<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: PartialEq> PartialEq for Question<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T: Task> Lookup for Question<T> {
    type Answer = Results<T::Output>;
    const WORK: Work = Work::Cpu;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async { Ok(run_all(&self.0)) })
    }
}

fn run_all<T: Task>(tasks: &Results<T>) -> Results<T::Output> {
    let run = |task: &Result<T, String>| task.as_ref().map_err(Clone::clone)?.run();
    tasks.iter().map(run).collect()
}

/// Runs all operations. Items with errors keep them.
///
/// # Errors
/// [`Refusal::Waiting`], and when the operations would take too long together.
pub(super) fn run<T: Task>(
    ctx: &mut Context<'_>,
    tasks: &Arc<Results<T>>,
) -> Result<Arc<Results<T::Output>>, Refusal> {
    let cost_us: u64 = tasks.iter().flatten().map(Task::cost_us).sum();
    if cost_us <= AT_ONCE_US {
        return Ok(Arc::new(run_all(tasks)));
    }
    if cost_us > ALL_US_MAX {
        let what = "has too many items for this type of key; divide it into several requests";
        return Err(Refusal::field("batch_input", what));
    }
    ctx.lookup(&Question(Arc::clone(tasks)))
}

/// Separates errors that concern one item, [`Refusal::Invalid`], from those that end the request.
pub(super) fn item<T>(result: Result<T, Refusal>) -> Result<Result<T, String>, Refusal> {
    match result {
        Ok(done) => Ok(Ok(done)),
        Err(Refusal::Invalid(text)) => Ok(Err(text)),
        Err(other) => Err(other),
    }
}
