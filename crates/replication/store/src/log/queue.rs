//! The committer's queue, in call order and limited by bytes. One lock protects both the queue and the tail, so
//! readers and the committer see operations in the same order.

use super::tail::Tail;
use super::{DurableCallback, Purged};
use crate::delays::{Delays, DiskWait};
use bytes::Bytes;
use holdfast_machine::StorageFault;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::task::Waker;
#[cfg(feature = "testing")]
use std::task::{Context, Poll};
use std::time::Duration;

/// One operation on the log.
pub(crate) enum Op {
    Append {
        entries: Vec<(u64, Bytes)>,
        /// The tail's epoch when the entries were added to it.
        epoch: u64,
        done: DurableCallback,
    },
    Vote {
        vote: Bytes,
        done: DurableCallback,
    },
    /// Removes `from..end`.
    Truncate {
        from: u64,
    },
    Purge {
        upto: Purged,
    },
    Committed {
        committed: Option<Bytes>,
    },
    /// Syncs the table and empties the journal.
    EraseJournal {
        done: DurableCallback,
    },
}

impl Op {
    /// Whether it must not be lost. That includes deletions: batches that are replayed after a crash must find what was there
    /// before.
    pub(crate) const fn must_be_durable(&self) -> bool {
        !matches!(self, Self::Committed { .. })
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(|(_, e)| e.len() + 32).sum(),
            _ => 64,
        }
    }
}

pub(crate) struct Inner {
    pub(crate) tail: Tail,
    ops: VecDeque<Op>,
    bytes: usize,
    closed: bool,
    /// The committer is in a timed wait, so operations that need no sync do not notify it.
    lingers: bool,
    /// Waker of a committer that runs as a task.
    waiting: Option<Waker>,
}

pub(crate) struct Queue {
    inner: Mutex<Inner>,
    filled: Condvar,
    drained: Condvar,
    bytes_max: usize,
    /// Whether a caller blocks while the queue is full. If not, it gets an error.
    can_block: bool,
    delays: Delays,
}

/// Maximum size in bytes of a group commit to the Raft log. A larger operation is written alone.
const BATCH_BYTES_MAX: usize = 8 << 20;

impl Queue {
    pub(crate) fn new(tail: Tail, bytes_max: usize, can_block: bool) -> Self {
        Self {
            inner: Mutex::new(Inner {
                tail,
                ops: VecDeque::new(),
                bytes: 0,
                closed: false,
                lingers: false,
                waiting: None,
            }),
            filled: Condvar::new(),
            drained: Condvar::new(),
            bytes_max,
            can_block,
            delays: Delays::default(),
        }
    }

    pub(crate) const fn delays(&self) -> &Delays {
        &self.delays
    }

    /// Starts to measure the write of a batch that was taken.
    pub(crate) fn measure(&self, ops: &[Op]) -> DiskWait {
        let mut wait = self.delays.begin();
        wait.is_sync = ops.iter().any(Op::must_be_durable);
        wait
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Waits for room, then updates the tail and queues an operation under one lock. `make` creates the operation or
    /// refuses.
    pub(crate) fn push(
        &self,
        make: impl FnOnce(&mut Tail) -> Result<Op, StorageFault>,
    ) -> Result<(), StorageFault> {
        let mut inner = self.inner.lock();
        while inner.bytes >= self.bytes_max && !inner.closed {
            if !self.can_block {
                return Err(StorageFault("the log's queue is full".to_owned()));
            }
            self.drained.wait(&mut inner);
        }
        if inner.closed {
            return Err(closed());
        }
        let op = make(&mut inner.tail)?;
        inner.bytes += op.bytes();
        let can_wait = inner.lingers && !op.must_be_durable();
        inner.ops.push_back(op);
        if can_wait {
            return Ok(());
        }
        let waiting = inner.waiting.take();
        drop(inner);
        self.filled.notify_one();
        waiting.into_iter().for_each(Waker::wake);
        Ok(())
    }

    /// The next operations, at least one. `None` once the queue is closed and empty. Those that may be lost wait for up
    /// to `linger` from now, to go with one that may not.
    pub(crate) fn take(&self, linger: Duration) -> Option<Vec<Op>> {
        let mut inner = self.inner.lock();
        if !inner.closed && !inner.ops.iter().any(Op::must_be_durable) {
            inner.lingers = true;
            self.filled.wait_for(&mut inner, linger);
            inner.lingers = false;
        }
        while inner.ops.is_empty() {
            if inner.closed {
                return None;
            }
            self.filled.wait(&mut inner);
        }
        Some(self.take_from(inner))
    }

    /// Like [`Queue::take`], for a task.
    #[cfg(feature = "testing")]
    pub(crate) fn poll_take(&self, context: &Context<'_>) -> Poll<Option<Vec<Op>>> {
        let mut inner = self.inner.lock();
        if !inner.ops.is_empty() {
            return Poll::Ready(Some(self.take_from(inner)));
        }
        if inner.closed {
            return Poll::Ready(None);
        }
        inner.waiting = Some(context.waker().clone());
        Poll::Pending
    }

    fn take_from(&self, mut inner: MutexGuard<'_, Inner>) -> Vec<Op> {
        let mut bytes = 0;
        let mut taken = Vec::with_capacity(inner.ops.len().min(1024));
        while let Some(op) = inner.ops.front() {
            if !taken.is_empty() && bytes + op.bytes() > BATCH_BYTES_MAX {
                break;
            }
            bytes += op.bytes();
            taken.extend(inner.ops.pop_front());
        }
        inner.bytes -= bytes;
        drop(inner);
        self.drained.notify_all();
        taken
    }

    /// Refuses new operations. Queued ones can still be taken.
    pub(crate) fn close(&self) {
        let mut inner = self.inner.lock();
        inner.closed = true;
        let waiting = inner.waiting.take();
        drop(inner);
        waiting.into_iter().for_each(Waker::wake);
        self.filled.notify_all();
        self.drained.notify_all();
    }
}

pub(crate) fn closed() -> StorageFault {
    StorageFault("the log is closed".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(queue: &Queue, op: Op) {
        queue.push(|_| Ok(op)).unwrap();
    }

    #[test]
    fn committed_id_waits_for_the_next_batch_but_not_forever() {
        let queue = Queue::new(Tail::new(None, 0, 100), 1000, true);
        let taken = |linger| queue.take(linger).unwrap().len();
        push(&queue, Op::Committed { committed: None });
        assert_eq!(taken(Duration::from_millis(1)), 1);
        std::thread::scope(|scope| {
            let committer = scope.spawn(|| taken(Duration::from_mins(1)));
            while !queue.lock().lingers && !committer.is_finished() {
                std::thread::yield_now();
            }
            push(&queue, Op::Committed { committed: None });
            push(&queue, Op::Truncate { from: 0 });
            assert_eq!(committer.join().unwrap(), 2);
        });
    }
}
