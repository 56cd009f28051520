//! Runs a request in the task of its connection, and in a task of its own only if that stops waiting. So a client that
//! leaves cannot stop a change halfway, and the usual request costs no task.

use futures::future::BoxFuture;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::runtime::Handle;

/// A future that is completed even if it is dropped. Its output is `None` if it panics, which ends nothing else.
pub(crate) struct ToItsEnd<T: Send + 'static>(Option<BoxFuture<'static, T>>);

impl<T: Send + 'static> ToItsEnd<T> {
    pub(crate) fn new(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self(Some(Box::pin(future)))
    }
}

impl<T: Send + 'static> Future for ToItsEnd<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let future = self.0.as_mut().expect("a future is not polled after its end");
        let output = match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(output)) => Some(output),
            Err(_) => None,
        };
        self.0 = None;
        Poll::Ready(output)
    }
}

impl<T: Send + 'static> Drop for ToItsEnd<T> {
    fn drop(&mut self) {
        // Without a runtime, the process is ending.
        if let Some(future) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(future);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn dropped_future_runs_to_its_end() {
        let ((go_on, paused), (end, ended)) = (oneshot::channel(), oneshot::channel());
        let begun = ToItsEnd::new(async { end.send(paused.await) });
        assert!(begun.now_or_never().is_none());
        go_on.send(7).unwrap();
        assert_eq!(ended.await, Ok(Ok(7)));
    }

    #[tokio::test]
    async fn panic_ends_only_the_future() {
        assert_eq!(ToItsEnd::<()>::new(async { panic!("in a handler") }).await, None);
    }
}
