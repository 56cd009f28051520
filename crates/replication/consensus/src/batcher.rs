//! Collects the proposals or the reads that wait, so that they share one message and one call into Raft.
//!
//! The first item of a batch lets the other ready tasks of its thread run, which may add theirs. Then the batch leaves as
//! soon as those in flight have returned, or [`HOLD_MAX`] after the last one left. So a single client never waits, batches
//! grow with the load, and a slow link or a large batch delays the next one only briefly.
//!
//! Invariant: a batch starts after all its items arrived. A read never joins a round in flight, which may have asked the
//! leader before a write that this read must see.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

/// Maximum number of linearizable reads, and of Raft proposals, that are queued for a batch on a
/// node.
const WAITING_MAX: usize = 65_536;
/// Maximum time that a batch of Raft proposals or a ReadIndex round delays the next one.
const HOLD_MAX: Duration = Duration::from_millis(10);
/// Maximum number of concurrent batches of Raft proposals, and of ReadIndex rounds, per node.
const IN_FLIGHT_MAX: usize = 256;
/// Maximum size in bytes at which a batch of Raft proposals accepts no more of them.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Why an item has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unanswered {
    /// It was not queued.
    Full,
    /// It was not queued, because the node has stopped.
    Stopped,
    /// The node is stopping. It may have been sent.
    Stopping,
    /// Its deadline has passed. It may have been sent.
    TimedOut,
}

struct Waiter<T, R> {
    item: T,
    bytes: usize,
    until: Instant,
    done: oneshot::Sender<R>,
}

struct Queue<T, R> {
    /// The items for the next batches; `None` once nothing sends batches any more.
    waiting: Mutex<Option<VecDeque<Waiter<T, R>>>>,
    /// Notified when the waiting items may leave.
    gathered: Arc<Notify>,
}

/// The queue of items `T`, each of which gets a result `R`.
pub(crate) struct Batcher<T, R>(Arc<Queue<T, R>>);

/// The receiving end of the queue; see [`Batches::run`].
pub(crate) struct Batches<T, R>(Arc<Queue<T, R>>);

/// Lets a batch leave when it is dropped, also if its runtime shuts down.
struct Gathering(Arc<Notify>);

impl Drop for Gathering {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl<T, R> Batcher<T, R> {
    pub(crate) fn new() -> (Self, Batches<T, R>) {
        let queue = Arc::new(Queue {
            waiting: Mutex::new(Some(VecDeque::new())),
            gathered: Arc::default(),
        });
        (Self(Arc::clone(&queue)), Batches(queue))
    }

    /// Adds an item of this size to the next batch, and returns its result.
    pub(crate) async fn join(
        &self,
        item: T,
        bytes: usize,
        until: Instant,
    ) -> Result<R, Unanswered> {
        let (done, answer) = oneshot::channel();
        let is_first = {
            let mut waiting = self.0.waiting.lock();
            let waiting = waiting.as_mut().ok_or(Unanswered::Stopped)?;
            if waiting.len() >= WAITING_MAX {
                return Err(Unanswered::Full);
            }
            waiting.push_back(Waiter { item, bytes, until, done });
            waiting.len() == 1
        };
        if is_first {
            // Batches run on other threads, which would take each item as it comes.
            let gathering = Gathering(Arc::clone(&self.0.gathered));
            // In a task, because the caller may stop polling this future while it awaits another item.
            tokio::spawn(async move {
                tokio::task::yield_now().await;
                drop(gathering);
            });
        }
        match timeout_at(until, answer).await {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(_)) => Err(Unanswered::Stopping),
            Err(_) => Err(Unanswered::TimedOut),
        }
    }
}

impl<T, R> Batches<T, R> {
    /// Runs batches until it is dropped. `send` gets the items and the time left for the most patient of them, and
    /// returns their results in order.
    pub(crate) async fn run<F>(self, send: impl Fn(Vec<T>, Duration) -> F)
    where
        F: Future<Output = Vec<R>>,
    {
        let mut in_flight = FuturesUnordered::new();
        let mut held_until = Instant::now();
        loop {
            tokio::select! {
                biased;
                Some(()) = in_flight.next() => continue,
                () = self.0.gathered.notified() => {}
            }
            let mut hold = pin!(sleep_until(held_until));
            while !in_flight.is_empty() {
                let may_leave = in_flight.len() < IN_FLIGHT_MAX;
                if may_leave && held_until <= Instant::now() {
                    break;
                }
                tokio::select! {
                    biased;
                    _ = in_flight.next() => {}
                    () = &mut hold, if may_leave => break,
                }
            }
            assert!(in_flight.len() < IN_FLIGHT_MAX, "a batch leaves only if there is room for it");
            let (waiters, is_full) = self.take();
            let now = Instant::now();
            held_until = if is_full { now } else { now + HOLD_MAX };
            let Some(until) = waiters.iter().map(|waiter| waiter.until).max() else {
                continue;
            };
            let parts = waiters.into_iter().map(|waiter| (waiter.item, waiter.done));
            let (items, done): (Vec<T>, Vec<_>) = parts.unzip();
            let sent = send(items, until.saturating_duration_since(now));
            in_flight.push(async move {
                let results = sent.await;
                assert!(results.len() == done.len(), "each item of a batch gets one result");
                for (done, result) in done.into_iter().zip(results) {
                    // The receiver is gone if the item timed out.
                    let _ = done.send(result);
                }
            });
        }
    }

    /// The items that have arrived and still wait, and whether they fill a batch.
    fn take(&self) -> (Vec<Waiter<T, R>>, bool) {
        let mut waiting = self.0.waiting.lock();
        let waiting = waiting.get_or_insert_default();
        let (mut waiters, mut bytes) = (Vec::with_capacity(waiting.len()), 0);
        while bytes < BATCH_BYTES_MAX
            && let Some(waiter) = waiting.pop_front()
        {
            if !waiter.done.is_closed() {
                bytes += waiter.bytes;
                waiters.push(waiter);
            }
        }
        if !waiting.is_empty() {
            self.0.gathered.notify_one();
        }
        (waiters, bytes >= BATCH_BYTES_MAX)
    }
}

impl<T, R> Drop for Batches<T, R> {
    fn drop(&mut self) {
        let waiting = self.0.waiting.lock().take();
        drop(waiting);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;
    use tokio::task::JoinHandle;

    const LONG: Duration = Duration::from_secs(5);

    /// A batch that has left. It returns when this is dropped.
    struct Sent {
        items: Vec<u64>,
        at: Instant,
        _gate: oneshot::Sender<()>,
    }

    struct Running {
        batcher: Arc<Batcher<u64, u64>>,
        sent: mpsc::UnboundedReceiver<Sent>,
    }

    impl Running {
        /// The result of each item is its double.
        fn start() -> Self {
            let (batcher, batches) = Batcher::new();
            let (report, sent) = mpsc::unbounded_channel();
            tokio::spawn(batches.run(move |items: Vec<u64>, _| {
                let (_gate, opened) = oneshot::channel();
                let results = items.iter().map(|item| item * 2).collect();
                let at = Instant::now();
                assert!(report.send(Sent { items, at, _gate }).is_ok());
                async move {
                    let _ = opened.await;
                    results
                }
            }));
            let batcher = batcher.into();
            Self { batcher, sent }
        }

        async fn add(&self, item: u64, bytes: usize) -> JoinHandle<Result<u64, Unanswered>> {
            let batcher = Arc::clone(&self.batcher);
            let until = Instant::now() + LONG;
            let task = tokio::spawn(async move { batcher.join(item, bytes, until).await });
            tokio::task::yield_now().await;
            task
        }

        async fn next(&mut self) -> Sent {
            self.sent.recv().await.unwrap()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn items_that_arrive_during_a_batch_share_the_next_one() {
        let (mut queue, start) = (Running::start(), Instant::now());
        let first = queue.add(1, 0).await;
        let alone = queue.next().await;
        assert_eq!((&alone.items[..], alone.at), (&[1][..], start));
        let later = [queue.add(2, 0).await, queue.add(3, 0).await];
        drop(alone);
        let shared = queue.next().await;
        assert_eq!((&shared.items[..], shared.at), (&[2, 3][..], start));
        drop(shared);
        assert_eq!(first.await.unwrap(), Ok(2));
        for (task, result) in later.into_iter().zip([4, 6]) {
            assert_eq!(task.await.unwrap(), Ok(result));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn items_of_tasks_that_are_ready_together_share_a_batch() {
        let mut queue = Running::start();
        for item in 0..20 {
            let batcher = Arc::clone(&queue.batcher);
            tokio::spawn(async move { batcher.join(item, 0, Instant::now() + LONG).await });
        }
        assert_eq!(queue.next().await.items.len(), 20);
    }

    #[tokio::test(start_paused = true)]
    async fn batch_leaves_although_its_first_item_is_cancelled() {
        let mut queue = Running::start();
        let first = queue.batcher.join(1, 0, Instant::now() + LONG);
        assert!(futures::FutureExt::now_or_never(first).is_none());
        queue.add(2, 0).await;
        assert_eq!(queue.next().await.items, [2]);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_batch_delays_the_next_only_briefly() {
        let mut queue = Running::start();
        queue.add(1, 0).await;
        let slow = queue.next().await;
        let second = queue.add(2, 0).await;
        assert_eq!(queue.next().await.at, slow.at + HOLD_MAX);
        assert_eq!(second.await.unwrap(), Ok(4));
    }

    #[tokio::test(start_paused = true)]
    async fn full_batch_ends_and_does_not_delay_the_next() {
        let mut queue = Running::start();
        queue.add(1, 0).await;
        let first = queue.next().await;
        for item in 2..=4 {
            queue.add(item, BATCH_BYTES_MAX / 2).await;
        }
        drop(first);
        let (full, rest) = (queue.next().await, queue.next().await);
        assert_eq!((&full.items[..], &rest.items[..]), (&[2, 3][..], &[4][..]));
        assert_eq!(rest.at, full.at);
    }

    #[tokio::test(start_paused = true)]
    async fn item_that_timed_out_in_the_queue_is_not_sent() {
        let mut queue = Running::start();
        queue.add(1, 0).await;
        let _slow = queue.next().await;
        let late = queue.batcher.join(2, 0, Instant::now() + HOLD_MAX / 2);
        assert_eq!(late.await, Err(Unanswered::TimedOut));
        queue.add(3, 0).await;
        assert_eq!(queue.next().await.items, [3]);
    }

    #[tokio::test(start_paused = true)]
    async fn first_item_that_is_not_polled_delays_no_other() {
        let (batcher, batches) = Batcher::new();
        tokio::spawn(batches.run(|items: Vec<u8>, _| async { items }));
        let until = Instant::now() + Duration::from_secs(5);
        let mut first = pin!(batcher.join(1, 0, until));
        assert!(futures::poll!(&mut first).is_pending());
        assert_eq!(batcher.join(2, 0, until).await, Ok(2));
    }

    #[tokio::test(start_paused = true)]
    #[should_panic = "each item of a batch gets one result"]
    async fn batch_without_results_fails_an_assertion() {
        let (batcher, batches) = Batcher::<u8, u8>::new();
        let joined = batcher.join(1, 0, Instant::now() + LONG);
        let _never = tokio::join!(joined, batches.run(|_, _| async { Vec::new() }));
    }
}
