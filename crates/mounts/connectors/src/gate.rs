//! Stops work just before it changes another system.
//!
//! Connecting and logging in can take many seconds, during which the client's token may be revoked.
//! So `outbound::connect` returns a connection only after [`pass`], and every HTTP request with an
//! unsafe method calls it too, before each attempt. The task that runs the work can then authorize
//! the change again: see [`until_change`]. A connector that waits a long time between connecting and
//! making a change passes the gate again.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Gate {
    Open,
    Closed,
    /// Closed, and the work waits there.
    Reached,
}

tokio::task_local! {
    static GATE: Cell<Gate>;
}

/// Waits until the change that follows is allowed. Outside of [`until_change`], all are.
pub async fn pass() {
    poll_fn(|context| {
        let is_open = GATE.try_with(|gate| {
            let is_open = gate.get() == Gate::Open;
            if !is_open {
                gate.set(Gate::Reached);
            }
            is_open
        });
        if is_open.unwrap_or(true) {
            return Poll::Ready(());
        }
        // Futures that contain several others poll only those that were woken.
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Runs work until it has a result, or until it is about to change something: then returns `None`. Another call with
/// `is_allowed` lets it do this and go on; dropping the work prevents the change.
pub async fn until_change<F: Future + Unpin>(
    work: &mut F,
    mut is_allowed: bool,
) -> Option<F::Output> {
    poll_fn(|context| {
        // Later changes need another check.
        let gate = if std::mem::take(&mut is_allowed) { Gate::Open } else { Gate::Closed };
        GATE.sync_scope(Cell::new(gate), || match Pin::new(&mut *work).poll(context) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending if GATE.with(Cell::get) == Gate::Reached => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        })
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_change_waits_until_it_is_allowed() {
        let changes = Cell::new(0);
        let mut work = Box::pin(async {
            for _ in 0..2 {
                tokio::task::yield_now().await;
                pass().await;
                changes.set(changes.get() + 1);
            }
            "done"
        });
        assert_eq!(until_change(&mut work, false).await, None);
        assert_eq!(until_change(&mut work, false).await, None);
        assert_eq!(changes.get(), 0);
        assert_eq!(until_change(&mut work, true).await, None);
        assert_eq!(changes.get(), 1);
        assert_eq!(until_change(&mut work, true).await, Some("done"));
        assert_eq!(changes.get(), 2);
    }
}
