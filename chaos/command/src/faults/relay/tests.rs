//! Tests of the relay with real packets, and with real links between peers.

use super::*;
use crate::faults::until;
use bytes::Bytes;
use holdfast_transport::testing::{identity, start};
use holdfast_transport::{Channel, ClusterAuthority, QuicTransport, Transport};
use holdfast_types::NodeId;
use std::net::UdpSocket as Socket;
use tempfile::NamedTempFile;

const LONG: Duration = Duration::from_secs(20);
const SHORT: Duration = Duration::from_secs(2);

fn relay(listens: [SocketAddr; 2], distance: Rule) -> (Relay, NamedTempFile) {
    let packets = NamedTempFile::new().unwrap();
    let nodes = [(1, listens[0]), (2, listens[1])];
    let relay = Relay::start(&nodes, 7, |_, _| distance, packets.path());
    (relay.unwrap(), packets)
}

/// Two sockets in place of nodes.
fn sockets() -> [Socket; 2] {
    [(); 2].map(|()| {
        let socket = Socket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        socket
    })
}

fn received(socket: &Socket) -> Option<(Vec<u8>, SocketAddr)> {
    let mut buffer = [0; 2_048];
    let (length, source) = socket.recv_from(&mut buffer).ok()?;
    Some((buffer[..length].to_vec(), source))
}

#[test]
fn cut_blocks_one_direction_until_healed() {
    let [one, two] = sockets();
    let (relay, packets) = relay([&one, &two].map(|it| it.local_addr().unwrap()), Rule::default());
    let address = relay.address(2).unwrap();
    one.send_to(b"question", address).unwrap();
    let (question, source) = received(&two).unwrap();
    assert_eq!(question, b"question");
    let answer = || {
        two.send_to(b"answer", source).unwrap();
        received(&one)
    };
    assert_eq!(answer(), Some((b"answer".to_vec(), address)));

    let mut cut = relay.fault(Rule::cut(), |from, _| from == 2);
    cut.install().unwrap();
    assert!(!cut.verify().unwrap().effective, "nothing was sent yet");
    assert_eq!(answer(), None);
    assert!(cut.verify().unwrap().effective);
    one.send_to(b"question", address).unwrap();
    assert!(received(&two).is_some(), "the other direction");
    cut.heal().unwrap();
    assert!(answer().is_some());
    let (path, missed) = relay.recorded().unwrap();
    let recorded = std::fs::read_to_string(path).unwrap();
    assert_eq!((recorded.matches("answer\n--\n").count(), missed), (3, 0));
    drop((relay, cut, packets));
    let closed = || Socket::bind(address).is_ok();
    until("the sockets to be closed", LONG, closed).unwrap();
}

#[test]
fn rules_affect_packets_as_their_counters_say() {
    let share = |loss, duplicate, corrupt, reorder| Rule {
        loss,
        duplicate,
        corrupt,
        reorder,
        ..Rule::default()
    };
    let late = |delay, jitter| Rule {
        delay: Duration::from_millis(delay),
        jitter: Duration::from_millis(jitter),
        ..Rule::default()
    };
    for (rule, is_in_order) in [
        (late(30, 0), true),
        (late(0, 50), false),
        (share(0.0, 0.0, 0.0, 0.3), false),
        (share(0.2, 0.2, 0.2, 0.0), true),
    ] {
        let [one, two] = sockets();
        let (relay, _packets) =
            relay([&one, &two].map(|it| it.local_addr().unwrap()), Rule::default());
        let mut fault = relay.fault(rule, |from, _| from == 1);
        fault.install().unwrap();
        let started = Instant::now();
        for number in 0..100 {
            one.send_to(&[number; 200], relay.address(2).unwrap()).unwrap();
        }
        let got: Vec<Vec<u8>> = std::iter::from_fn(|| Some(received(&two)?.0)).collect();
        assert!(started.elapsed() >= rule.delay);
        let counts = fault.counts(&relay.inner.state.lock());
        assert!(fault.verify().unwrap().effective, "{rule:?}: {counts:?}");
        let expected = counts[RECEIVED] - counts[LOST] + counts[DUPLICATED];
        assert_eq!(got.len() as u64, expected, "{rule:?}");
        // At most three bytes of a corrupted packet differ from its number.
        let number = |packet: &Vec<u8>| {
            let mut bytes = packet.clone();
            bytes.sort_unstable();
            bytes[100]
        };
        assert_eq!(got.is_sorted_by_key(number), is_in_order, "{rule:?}");
        let is_whole = |packet: &&Vec<u8>| packet.iter().all(|byte| *byte == packet[100]);
        let corrupted = got.len() - got.iter().filter(is_whole).count();
        assert!(corrupted as u64 >= counts[CORRUPTED], "{rule:?}");
    }
}

/// Two peers that are connected only by the relay.
fn peers(distance: Rule) -> ([Arc<QuicTransport>; 2], Relay, NamedTempFile) {
    let authority = ClusterAuthority::generate("relayed").unwrap();
    let peers = [1, 2].map(|id| start(&identity(&authority, id, "relayed")));
    let (relay, packets) = relay(peers.each_ref().map(|peer| peer.local_address()), distance);
    peers[0].set_peers([(NodeId(2), vec![relay.address(2).unwrap()])].into());
    peers[1].set_peers([(NodeId(1), vec![relay.address(1).unwrap()])].into());
    (peers, relay, packets)
}

/// Whether a call returns its body.
async fn calls(peer: &QuicTransport, bytes: usize, timeout: Duration) -> bool {
    let body = Bytes::from(vec![7; bytes]);
    let answer = peer.call(NodeId(2), Channel::Log, body.clone(), timeout).await;
    answer.is_ok_and(|answer| answer == body)
}

/// Repeats a call until it succeeds. Those before the peers are connected fail at once.
async fn reach(peer: &QuicTransport) {
    let started = Instant::now();
    while !calls(peer, 5_000, SHORT).await {
        assert!(started.elapsed() < LONG, "the peer is not reached");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_survive_bad_links_and_cuts() {
    let ([one, _two], relay, _packets) = peers(Rule::default());
    let bad = Rule {
        jitter: Duration::from_millis(3),
        loss: 0.02,
        duplicate: 0.05,
        corrupt: 0.05,
        reorder: 0.05,
        ..Rule::default()
    };
    for rule in [bad, Rule::cut()] {
        let mut fault = relay.fault(rule, |_, _| true);
        fault.install().unwrap();
        let started = Instant::now();
        let mut served = 0;
        while !fault.verify().unwrap().effective || (served < 20 && !rule.cut) {
            assert!(started.elapsed() < LONG, "{}", fault.verify().unwrap().text);
            served += u32::from(calls(&one, 5_000, SHORT).await);
        }
        assert!(served == 0 || !rule.cut);
        fault.heal().unwrap();
        reach(&one).await;
    }
}

/// Packets between regions can be reordered. A sender that treats them as lost keeps its congestion window small.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reordered_packets_are_not_treated_as_lost() {
    let far = Rule {
        delay: Duration::from_millis(50),
        jitter: Duration::from_millis(2),
        ..Rule::default()
    };
    let ([one, _two], relay, _packets) = peers(far);
    reach(&one).await;
    let started = Instant::now();
    let mut in_flight = 0;
    // A busy machine loses packets too, so one transfer proves nothing.
    while in_flight <= 60 {
        assert!(started.elapsed() < LONG, "{in_flight}");
        let call = calls(&one, 500_000, LONG);
        tokio::pin!(call);
        loop {
            tokio::select! {
                done = &mut call => {
                    assert!(done, "the body did not arrive");
                    break;
                }
                () = tokio::time::sleep(Duration::from_millis(1)) => {
                    in_flight = in_flight.max(relay.inner.state.lock().links[1].waiting);
                }
            }
        }
    }
}
