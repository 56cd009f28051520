//! Runs the log's committer as a task. Each batch waits for half of the write's latency before it is written and for the
//! other half before it is answered. So a crash can hit a batch that is durable but not yet acknowledged.

use super::incarnation::Incarnation;
use super::settings::DiskOp;
use crate::disk::CommitterHandle;
use crate::log::{Committer, Op, Queue, Written};
use holdfast_machine::BoxFuture;
use parking_lot::Mutex;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::time::Duration;

/// The committer and its current batch. The task shares it with [`CommitterHandle::close`].
struct CommitterState {
    /// `None` once the log is closed.
    committer: Option<Committer>,
    stage: Stage,
    queue: Arc<Queue>,
    incarnation: Arc<Incarnation>,
}

enum Stage {
    Idle,
    Taken(Vec<Op>),
    Written(Vec<Op>, Written),
}

struct Task(Arc<Mutex<CommitterState>>);

pub(super) fn start(
    committer: Committer,
    incarnation: Arc<Incarnation>,
) -> (Box<dyn CommitterHandle>, BoxFuture<'static, ()>) {
    let queue = Arc::clone(committer.queue());
    let state = Arc::new(Mutex::new(CommitterState {
        committer: Some(committer),
        stage: Stage::Idle,
        queue: Arc::clone(&queue),
        incarnation: Arc::clone(&incarnation),
    }));
    let task = Box::pin(run(Arc::clone(&state), queue, incarnation));
    (Box::new(Task(state)), task)
}

async fn run(state: Arc<Mutex<CommitterState>>, queue: Arc<Queue>, incarnation: Arc<Incarnation>) {
    while let Some(ops) = poll_fn(|context| queue.poll_take(context)).await {
        let durable = ops.iter().any(Op::must_be_durable);
        let ops_count = ops.len();
        let took = incarnation.latency(match durable {
            true => DiskOp::Sync { ops: ops_count },
            false => DiskOp::Write { ops: ops_count },
        });
        let measured = queue.measure(&ops);
        state.lock().stage = Stage::Taken(ops);
        wait(took / 2).await;
        state.lock().write();
        wait(took - took / 2).await;
        drop(measured);
        state.lock().answer();
        if incarnation.is_over() {
            // Operations of an ended incarnation are never answered.
            pending::<()>().await;
        }
    }
}

async fn wait(latency: Duration) {
    if !latency.is_zero() {
        tokio::time::sleep(latency).await;
    }
}

impl CommitterState {
    fn write(&mut self) {
        if self.incarnation.is_over() {
            return;
        }
        let stage = std::mem::replace(&mut self.stage, Stage::Idle);
        if let (Stage::Taken(ops), Some(committer)) = (stage, &mut self.committer) {
            let written = committer.write(&ops);
            self.stage = Stage::Written(ops, written);
        }
    }

    fn answer(&mut self) {
        if self.incarnation.is_over() {
            return;
        }
        let stage = std::mem::replace(&mut self.stage, Stage::Idle);
        if let (Stage::Written(ops, written), Some(committer)) = (stage, &mut self.committer) {
            committer.answer(ops, &written);
        }
    }
}

impl CommitterHandle for Task {
    fn close(&mut self) {
        let mut state = self.0.lock();
        let queue = Arc::clone(&state.queue);
        loop {
            if let Stage::Taken(_) = state.stage {
                state.write();
            }
            state.answer();
            if state.incarnation.is_over() {
                break;
            }
            let Some(ops) = queue.take(Duration::ZERO) else {
                break;
            };
            state.stage = Stage::Taken(ops);
        }
        let is_over = state.incarnation.is_over();
        // The committer holds the lock of the directory.
        if let Some(mut committer) = state.committer.take().filter(|_| !is_over) {
            committer.finish();
        }
    }
}
