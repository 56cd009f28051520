//! Shutdowns, crashes and restarts of nodes.

use super::fabric::Fabric;
use super::for_both;
use super::node::{DEADLINE, Node, eventually, set_peers, two};
use holdfast_transport::{CallError, Channel, OpenError, PeerState, Settings};
use holdfast_types::NodeId;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

for_both!(
    peers_reconnect_after_crash,
    peers_reconnect_after_restart,
    calls_to_crashed_peer_fail_within_deadline,
    close_waits_for_handlers_and_drops_them,
    close_cancels_stuck_handlers,
);

async fn crash_and_restart<F: Fabric>(fabric: &F, one: &Node, two: Node) -> Node {
    one.ping(2).await;
    drop(two);
    fabric.crash(2);
    let two = Node::start(fabric, 2);
    set_peers(fabric, &two, &[1, 2]);
    two
}

async fn answered(one: &Node, to: u64) {
    let deadline = Instant::now() + DEADLINE;
    let short = Duration::from_millis(200);
    while let Err(error) = one.call(to, Channel::Heartbeat, "x", short).await {
        assert!(Instant::now() < deadline, "still {error}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn peers_reconnect_after_crash<F: Fabric>() {
    let fabric = F::new(Settings::default());
    let (one, two) = two(&fabric).await;
    let begun = Instant::now();
    let two = crash_and_restart(&fabric, &one, two).await;
    answered(&one, 2).await;
    answered(&two, 1).await;
    // When the restarted node dials, its peer closes the old connection. Otherwise this would take the idle timeout.
    let took = begun.elapsed();
    assert!(took < Settings::default().idle_timeout, "{took:?}");
}

async fn peers_reconnect_after_restart<F: Fabric>() {
    let fabric = F::new(Settings::default());
    let (one, mut two) = two(&fabric).await;
    for _ in 0..3 {
        two.transport.close().await;
        eventually("the other node notices", || one.state(2) != Some(PeerState::Connected)).await;
        // The closed transport still exists, so this also checks that `close` releases the address.
        two = Node::start(&fabric, 2);
        set_peers(&fabric, &two, &[1, 2]);
        answered(&one, 2).await;
        answered(&two, 1).await;
    }
}

async fn calls_to_crashed_peer_fail_within_deadline<F: Fabric>() {
    let fabric = F::new(Settings::default());
    let (one, two) = two(&fabric).await;
    one.ping(2).await;
    drop(two);
    fabric.crash(2);
    let deadline = Duration::from_millis(150);
    let until = Instant::now() + DEADLINE;
    loop {
        let begun = Instant::now();
        let error = one.call(2, Channel::Log, "x", deadline).await.unwrap_err();
        assert!(begun.elapsed() < deadline * 5, "{:?}", begun.elapsed());
        if error == CallError::Unreachable(NodeId(2)) {
            break;
        }
        assert!(Instant::now() < until, "still {error}");
    }
    // From now on, calls fail without waiting for the deadline.
    let begun = Instant::now();
    let error = one.call(2, Channel::Log, "x", DEADLINE).await.unwrap_err();
    assert_eq!(error, CallError::Unreachable(NodeId(2)));
    assert!(begun.elapsed() < Duration::from_secs(1));
}

async fn close_waits_for_handlers_and_drops_them<F: Fabric>() {
    let fabric = F::new(Settings::default());
    let (one, two) = two(&fabric).await;
    let held = one.call(2, Channel::Log, "hold", DEADLINE);
    let closing = async {
        eventually("the handler runs", || two.handler.running.load(Ordering::SeqCst) == 1).await;
        let release = async {
            let error = loop {
                match two.call(1, Channel::Log, "x", DEADLINE).await {
                    Ok(_) => tokio::task::yield_now().await,
                    Err(error) => break error,
                }
            };
            assert_eq!(error, CallError::Closed, "closing has begun");
            // A close that does not wait would end the handler within this time.
            let ends =
                eventually("the handler ends", || two.handler.running.load(Ordering::SeqCst) == 0);
            let ended = tokio::time::timeout(Duration::from_millis(100), ends).await;
            assert!(ended.is_err(), "the handler still runs");
            two.handler.release.notify_waiters();
        };
        tokio::join!(two.transport.close(), release);
    };
    let (answer, ()) = tokio::join!(held, closing);
    assert_eq!(answer.unwrap(), "hold", "close waits for the handler");
    two.transport.close().await;
    assert_eq!(Arc::strong_count(&two.handler), 1, "close drops the handler");
    let error = two.transport.open_stream(NodeId(1)).await.err();
    assert_eq!(error, Some(OpenError::Closed));
    eventually("the other node notices", || one.state(2) != Some(PeerState::Connected)).await;
}

async fn close_cancels_stuck_handlers<F: Fabric>() {
    let fabric = F::new(Settings { drain: Duration::from_millis(100), ..Settings::default() });
    let (one, two) = two(&fabric).await;
    let stuck = one.call(2, Channel::Log, "stuck", DEADLINE);
    let closing = async {
        eventually("the handler runs", || two.handler.running.load(Ordering::SeqCst) == 1).await;
        two.transport.close().await;
        assert_eq!(two.handler.running.load(Ordering::SeqCst), 0);
    };
    let begun = Instant::now();
    let (answer, ()) = tokio::join!(stuck, closing);
    assert_eq!(answer.unwrap_err(), CallError::Lost(NodeId(2)));
    assert!(begun.elapsed() < DEADLINE / 4, "{:?}", begun.elapsed());
    assert_eq!(Arc::strong_count(&two.handler), 1);
}
