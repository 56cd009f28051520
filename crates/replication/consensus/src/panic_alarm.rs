//! Makes a panic, such as a failed assertion, stop the node.
//!
//! Raft reports a panic of its core or of its state machine. Any other task would end unnoticed, and the node would look
//! healthy although it no longer writes, reads or replicates. So each lasting task is [`watched`].

use crate::host::on_current_host;
use crate::inner::Inner;
use futures::FutureExt as _;
use holdfast_machine::BoxFuture;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use tokio::sync::Notify;

/// Tells the node that watched work has panicked.
#[derive(Default)]
pub(crate) struct PanicAlarm(Notify);

impl PanicAlarm {
    /// Runs `work`. If it panics, the alarm is raised and the panic continues.
    pub(crate) async fn watch<T>(&self, work: impl Future<Output = T>) -> T {
        AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|panic| {
            self.0.notify_one();
            resume_unwind(panic)
        })
    }

    /// Resolves after a panic, also an earlier one.
    pub(crate) async fn raised(&self) {
        self.0.notified().await;
    }
}

/// Binds a task to the current host and to the node's alarm.
pub(crate) fn watched(
    inner: &Inner,
    task: impl Future<Output = ()> + Send + 'static,
) -> BoxFuture<'static, ()> {
    let (link, task) = (Arc::clone(&inner.link), on_current_host(task));
    Box::pin(async move { link.panic_alarm.watch(task).await })
}
