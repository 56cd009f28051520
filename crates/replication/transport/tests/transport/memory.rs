//! Tests of what only the in-memory network offers: links that are cut, delayed or lossy.

use bytes::Bytes;
use holdfast_transport::testing::Echo;
use holdfast_transport::{
    CallError, Channel, MemoryNetwork, MemoryTransport, OpenError, PeerState, Transport, Verdict,
};
use holdfast_types::NodeId;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

fn two(network: &MemoryNetwork) -> (Arc<MemoryTransport>, Arc<MemoryTransport>, Arc<Echo>) {
    let (a, b) = (network.join(A), network.join(B));
    let anywhere = SocketAddr::from(([127, 0, 0, 1], 1));
    let handler = Arc::new(Echo::default());
    for node in [&a, &b] {
        node.set_peers([(A, vec![anywhere]), (B, vec![anywhere])].into());
        node.serve(handler.clone());
    }
    (a, b, handler)
}

async fn call(from: &MemoryTransport, to: NodeId) -> Result<Bytes, CallError> {
    let second = Duration::from_secs(1);
    from.call(to, Channel::Log, "x".into(), second).await
}

#[tokio::test(start_paused = true)]
async fn cut_links_lose_messages_or_answers() {
    let network = MemoryNetwork::default();
    let (a, b, handler) = two(&network);
    network.cut(A, B);
    let begun = Instant::now();
    assert_eq!(call(&a, B).await, Err(CallError::Timeout(B)));
    assert_eq!(begun.elapsed().as_millis() / 10, 100);
    assert_eq!(handler.handled.load(Ordering::SeqCst), 0);
    // In the other direction messages arrive, but their answers are lost.
    assert_eq!(call(&b, A).await, Err(CallError::Timeout(A)));
    assert_eq!(handler.handled.load(Ordering::SeqCst), 1);
    assert_eq!(a.peer_state(B), Some(PeerState::Unreachable));
    assert_eq!(a.open_stream(B).await.err(), Some(OpenError::Unreachable(B)));
    network.heal_between(A, B);
    assert!(call(&a, B).await.is_ok());
    assert_eq!(a.peer_state(B), Some(PeerState::Connected));
    network.isolate(A);
    assert!(call(&b, A).await.is_err());
    network.heal();
    assert!(call(&b, A).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn round_trip_includes_both_delays() {
    let network = MemoryNetwork::default();
    let (a, _b, _) = two(&network);
    network.delay(A, B, Duration::from_millis(80));
    network.delay(B, A, Duration::from_millis(120));
    let begun = Instant::now();
    assert!(call(&a, B).await.is_ok());
    assert_eq!(begun.elapsed().as_millis() / 10, 20);
    assert_eq!(a.rtt(B), Some(Duration::from_millis(200)));
}

#[tokio::test(start_paused = true)]
async fn counter_and_filter_decide_losses() {
    let network = MemoryNetwork::default();
    let (a, _b, handler) = two(&network);
    network.lose_every(A, B, 3);
    let mut lost = Vec::new();
    for i in 1..=9 {
        if call(&a, B).await.is_err() {
            lost.push(i);
        }
    }
    assert_eq!(lost, [3, 6, 9]);
    network.heal();
    handler.handled.store(0, Ordering::SeqCst);
    network.filter(|packet| match packet.answer {
        true => Verdict::Lose,
        false => Verdict::Delay(Duration::from_millis(1)),
    });
    assert_eq!(call(&a, B).await, Err(CallError::Timeout(B)));
    assert_eq!(handler.handled.load(Ordering::SeqCst), 1);
}
