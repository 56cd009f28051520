//! Closed-loop load: each client has one request in progress.

use crate::report::Latency;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How many times as long as planned a phase may take.
const SPANS_MAX: u32 = 12;

/// Runs `clients` concurrent loops for the given time. The operation receives the client's number and a counter that
/// never repeats, and returns whether it succeeded.
pub(crate) async fn run<F, Fut>(clients: usize, span: Duration, operation: F) -> Latency
where
    F: Fn(usize, u64) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = bool> + Send,
{
    run_at_least(clients, span, 0, operation).await
}

/// Like [`run`], but goes on until it has begun this many requests, for at most [`SPANS_MAX`] times as long.
pub(crate) async fn run_at_least<F, Fut>(
    clients: usize,
    span: Duration,
    requests: u64,
    operation: F,
) -> Latency
where
    F: Fn(usize, u64) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = bool> + Send,
{
    let operation = Arc::new(operation);
    let counter = Arc::new(AtomicU64::new(0));
    let started = Instant::now();
    let loops: Vec<_> = (0..clients)
        .map(|client| {
            let (operation, counter) = (Arc::clone(&operation), Arc::clone(&counter));
            tokio::spawn(async move {
                let (mut took, mut failed) = (Vec::new(), 0u64);
                while started.elapsed()
                    < span * if counter.load(Ordering::Relaxed) < requests { SPANS_MAX } else { 1 }
                {
                    let began = Instant::now();
                    if operation(client, counter.fetch_add(1, Ordering::Relaxed)).await {
                        took.push(began.elapsed());
                    } else {
                        failed += 1;
                    }
                }
                (took, failed)
            })
        })
        .collect();
    let (mut took, mut failed) = (Vec::new(), 0);
    for handle in loops {
        if let Ok((more, errors)) = handle.await {
            took.extend(more);
            failed += errors;
        }
    }
    Latency::of(took, started.elapsed(), failed)
}
