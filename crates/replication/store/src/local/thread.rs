//! Runs the log's committer in a thread.

use crate::disk::CommitterHandle;
use crate::fault::Faults;
use crate::log::{Committer, Op, Queue};
use holdfast_machine::StorageFault;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

/// How long the committed id waits for the next batch. A busy node then neither wakes the thread nor writes for it alone.
const LINGER: Duration = Duration::from_millis(10);

struct CommitterThread(Option<JoinHandle<()>>);

pub(super) fn start(committer: Committer) -> io::Result<Box<dyn CommitterHandle>> {
    let named = std::thread::Builder::new().name("log-committer".to_owned());
    let thread = named.spawn(move || run(committer))?;
    Ok(Box::new(CommitterThread(Some(thread))))
}

impl CommitterHandle for CommitterThread {
    fn close(&mut self) {
        if let Some(thread) = self.0.take() {
            let _panicked = thread.join();
        }
    }
}

fn run(mut committer: Committer) {
    let queue = Arc::clone(committer.queue());
    let _guard = Guard { queue: Arc::clone(&queue), faults: Arc::clone(committer.faults()) };
    while let Some(ops) = queue.take(LINGER) {
        let wait = queue.measure(&ops);
        let written = committer.write(&ops);
        drop(wait);
        committer.answer(ops, &written);
    }
    committer.finish();
}

/// If a callback panics, answers all queued operations with a fault, so that no caller waits forever.
struct Guard {
    queue: Arc<Queue>,
    faults: Arc<Faults>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.queue.close();
        if !std::thread::panicking() {
            return;
        }
        let fault = StorageFault("the log's committer panicked".to_owned());
        let fault = self.faults.raise(fault);
        while let Some(ops) = self.queue.take(LINGER) {
            for op in ops {
                if let Op::Append { done, .. } | Op::Vote { done, .. } | Op::EraseJournal { done } =
                    op
                {
                    done(Err(fault.clone()));
                }
            }
        }
    }
}
