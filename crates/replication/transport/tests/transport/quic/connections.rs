//! Certificate checks, malformed input, and release of the port.

use holdfast_transport::testing::{
    ANY_PORT, DEADLINE, Echo, eventually, identity, start, start_with,
};
use holdfast_transport::{
    CallError, Channel, ClusterAuthority, IssuedCertificate, PeerState, QuicTransport, Settings,
    Transport,
};
use holdfast_types::NodeId;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

pub(crate) fn introduce(one: &QuicTransport, other: NodeId, address: SocketAddr) {
    one.set_peers([(other, vec![address])].into());
}

/// Waits for the first failed dial and returns its reason.
async fn refusal(transport: &QuicTransport, peer: u64) -> String {
    let last = || transport.status().into_iter().find(|p| p.id.0 == peer)?.last_error;
    eventually("a dial fails", || last().is_some()).await;
    assert_ne!(transport.peer_state(NodeId(peer)), Some(PeerState::Connected));
    let short = Duration::from_secs(5);
    let error = transport.call(NodeId(peer), Channel::Log, "x".into(), short).await;
    assert_eq!(error.unwrap_err(), CallError::Unreachable(NodeId(peer)));
    last().unwrap()
}

pub(crate) async fn ping(from: &QuicTransport, to: u64) {
    eventually("the peer is connected", || {
        from.peer_state(NodeId(to)) == Some(PeerState::Connected)
    })
    .await;
    let answer = from.call(NodeId(to), Channel::Heartbeat, "ping".into(), DEADLINE).await;
    assert_eq!(answer.unwrap(), "ping");
}

#[tokio::test]
async fn working_address_is_found_and_kept() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let [one, two] = [1, 2].map(|id| start(&identity(&authority, id, "prod")));
    let sockets = [(); 2].map(|()| std::net::UdpSocket::bind(ANY_PORT).unwrap());
    introduce(&two, NodeId(1), one.local_address());
    for (silent, is_connected) in sockets.iter().zip([false, true]) {
        let addresses = vec![silent.local_addr().unwrap(), two.local_address()];
        one.set_peers([(NodeId(2), addresses)].into());
        let is_kept = one.peer_state(NodeId(2)) == Some(PeerState::Connected);
        assert_eq!(is_kept, is_connected);
        ping(&one, 2).await;
        assert_eq!(one.status()[0].address, two.local_address());
    }
}

#[tokio::test]
async fn certificate_of_another_authority_is_refused() {
    let ours = start(&identity(&ClusterAuthority::generate("prod").unwrap(), 1, "prod"));
    let theirs = start(&identity(&ClusterAuthority::generate("prod").unwrap(), 2, "prod"));
    introduce(&ours, NodeId(2), theirs.local_address());
    introduce(&theirs, NodeId(1), ours.local_address());
    for (from, to) in [(&ours, 2), (&theirs, 1)] {
        let why = refusal(from, to).await;
        assert!(why.contains("certificate"), "{why}");
    }
}

#[tokio::test]
async fn certificate_of_another_cluster_is_refused() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let test = ClusterAuthority::load("test", authority.cert_pem(), &authority.key_pem()).unwrap();
    let one = start(&identity(&authority, 1, "prod"));
    let two = start(&identity(&test, 2, "test"));
    introduce(&one, NodeId(2), two.local_address());
    introduce(&two, NodeId(1), one.local_address());
    for (from, to) in [(&one, 2), (&two, 1)] {
        let why = refusal(from, to).await;
        assert!(why.contains("certificate"), "{why}");
    }
}

#[tokio::test]
async fn node_answering_at_wrong_address_is_refused() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let one = start(&identity(&authority, 1, "prod"));
    let three = start(&identity(&authority, 3, "prod"));
    introduce(&three, NodeId(1), one.local_address());
    introduce(&one, NodeId(2), three.local_address());
    let why = refusal(&one, 2).await;
    assert!(why.contains("certificate"), "{why}");
}

#[tokio::test]
async fn refused_node_learns_that_it_is_not_a_member() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let one = start(&identity(&authority, 1, "prod"));
    let unknown = start(&identity(&authority, 4, "prod"));
    introduce(&unknown, NodeId(1), one.local_address());
    let why = refusal(&unknown, 1).await;
    assert!(why.contains("not a member"), "{why}");
}

#[tokio::test]
async fn peer_with_new_address_is_dialled_again() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let one = start(&identity(&authority, 1, "prod"));
    let two = identity(&authority, 2, "prod");
    let (old, new) = (start(&two), start(&two));
    introduce(&old, NodeId(1), one.local_address());
    introduce(&new, NodeId(1), one.local_address());
    introduce(&one, NodeId(2), old.local_address());
    ping(&one, 2).await;
    introduce(&one, NodeId(2), new.local_address());
    ping(&one, 2).await;
    assert_eq!(one.status()[0].address, new.local_address());
    old.close().await;
    ping(&one, 2).await;
}

/// Starts node 2 at a new address, from which it calls node 1.
async fn call_from_elsewhere(
    two: &holdfast_transport::Identity,
    one: &QuicTransport,
) -> Arc<QuicTransport> {
    let moved = start(two);
    introduce(&moved, NodeId(1), one.local_address());
    ping(&moved, 1).await;
    moved
}

#[tokio::test]
async fn moved_peer_is_dialled_at_its_source_until_its_listed_address_answers() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let (one, two) = (start(&identity(&authority, 1, "prod")), identity(&authority, 2, "prod"));
    let old = start(&two);
    let listed = old.local_address();
    introduce(&old, NodeId(1), one.local_address());
    introduce(&one, NodeId(2), listed);
    ping(&one, 2).await;
    old.close().await;
    let moved = call_from_elsewhere(&two, &one).await;
    ping(&one, 2).await;

    let socket = std::net::UdpSocket::bind(listed).unwrap();
    let back = QuicTransport::over(&two, socket, Settings::default()).unwrap();
    let echo = Arc::new(Echo::default());
    back.serve(echo.clone());
    introduce(&back, NodeId(1), one.local_address());
    ping(&back, 1).await;
    let reaches_listed = async {
        while echo.handled.load(Ordering::SeqCst) == 0 {
            drop(one.call(NodeId(2), Channel::Heartbeat, "ping".into(), DEADLINE).await);
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, reaches_listed).await.unwrap();
    drop(moved);
}

#[tokio::test]
async fn peer_that_never_answered_at_its_address_is_not_dialled_at_its_source() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let one = start(&identity(&authority, 1, "prod"));
    let claimed = std::net::UdpSocket::bind(ANY_PORT).unwrap();
    introduce(&one, NodeId(2), claimed.local_addr().unwrap());
    let _moved = call_from_elsewhere(&identity(&authority, 2, "prod"), &one).await;
    // This outlasts a dial that begins after the call.
    let deadline = Instant::now() + Settings::default().dial_timeout * 2;
    while Instant::now() < deadline {
        assert_ne!(one.peer_state(NodeId(2)), Some(PeerState::Connected));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A thief has copied the certificate and key of node 2.
#[tokio::test]
async fn copied_certificate_is_refused_while_the_node_runs() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let one = start(&identity(&authority, 1, "prod"));
    let two = identity(&authority, 2, "prod");
    let (genuine, copy) = (start(&two), start(&two));
    introduce(&one, NodeId(2), genuine.local_address());
    introduce(&genuine, NodeId(1), one.local_address());
    ping(&genuine, 1).await;
    ping(&one, 2).await;
    introduce(&copy, NodeId(1), one.local_address());
    eventually("the copy is refused", || {
        let error = copy.status()[0].last_error.clone();
        error.is_some_and(|error| error.contains("another process"))
    })
    .await;
    ping(&genuine, 1).await;

    // The node may have moved, so its certificate counts when nobody answers at its address.
    genuine.close().await;
    let begun = Instant::now();
    let call = || copy.call(NodeId(1), Channel::Heartbeat, "ping".into(), DEADLINE);
    while call().await.is_err() {
        assert!(begun.elapsed() < DEADLINE);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn close_releases_the_port() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let one = start(&identity(&authority, 1, "prod"));
    let two = start(&identity(&authority, 2, "prod"));
    introduce(&one, NodeId(2), two.local_address());
    introduce(&two, NodeId(1), one.local_address());
    ping(&one, 2).await;
    let _stream = one.open_stream(NodeId(2)).await.ok().unwrap();
    let begun = Instant::now();
    one.close().await;
    let taken = std::net::UdpSocket::bind(one.local_address());
    assert!(taken.is_ok(), "the port is free when close returns");
    assert!(begun.elapsed() < Duration::from_secs(3), "{:?}", begun.elapsed());
}

/// Configures a plain QUIC client, to send what a peer never sends.
pub(crate) fn client_config(
    authority: &ClusterAuthority,
    issued: Option<&IssuedCertificate>,
    alpn: &str,
) -> quinn::ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    let ca = CertificateDer::from_pem_slice(authority.cert_pem().as_bytes()).unwrap();
    roots.add(ca).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots);
    let mut tls = match issued {
        Some(issued) => {
            let chain = CertificateDer::from_pem_slice(issued.cert_pem.as_bytes()).unwrap();
            let key = PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes()).unwrap();
            builder.with_client_auth_cert(vec![chain], key).unwrap()
        }
        None => builder.with_no_client_auth(),
    };
    tls.alpn_protocols = vec![alpn.as_bytes().to_vec()];
    let crypto = quinn::crypto::rustls::QuicClientConfig::try_from(tls).unwrap();
    quinn::ClientConfig::new(Arc::new(crypto))
}

/// Connects as a plain QUIC client and returns the server's verdict.
async fn raw(
    to: SocketAddr,
    authority: &ClusterAuthority,
    issued: Option<&IssuedCertificate>,
    alpn: &str,
) -> Result<quinn::Connection, quinn::ConnectionError> {
    let mut endpoint = quinn::Endpoint::client(ANY_PORT).unwrap();
    endpoint.set_default_client_config(client_config(authority, issued, alpn));
    let connection = endpoint.connect(to, "node-1.prod").unwrap().await?;
    // In TLS 1.3 the client's handshake ends before the server has checked its certificate.
    let verdict = tokio::time::timeout(Duration::from_millis(300), connection.closed()).await;
    verdict.map_or(Ok(connection), Err)
}

#[tokio::test]
async fn wrong_certificate_or_protocol_is_refused() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let one = start(&identity(&authority, 1, "prod"));
    introduce(&one, NodeId(2), SocketAddr::from(([127, 0, 0, 1], 9)));
    let to = one.local_address();
    let alpn = "holdfast-peer/1";
    let listener = authority.issue_api(&["localhost".to_owned()]).unwrap();
    let member = authority.issue_node(NodeId(2), &[]).unwrap();
    let anonymous = raw(to, &authority, None, alpn).await.err();
    let api = raw(to, &authority, Some(&listener), alpn).await.err();
    for refused in [anonymous, api] {
        // TLS must refuse the certificate. An application close would mean that only the membership check did.
        let by_tls = matches!(refused, Some(quinn::ConnectionError::ConnectionClosed(_)));
        assert!(by_tls, "{refused:?}");
    }
    let old = raw(to, &authority, Some(&member), "holdfast-peer/0").await;
    assert!(old.is_err(), "another protocol");
    assert!(raw(to, &authority, Some(&member), alpn).await.is_ok());
}

#[tokio::test]
async fn malformed_streams_are_rejected() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let one = start(&identity(&authority, 1, "prod"));
    introduce(&one, NodeId(2), SocketAddr::from(([127, 0, 0, 1], 9)));
    let member = authority.issue_node(NodeId(2), &[]).unwrap();
    let connect = || raw(one.local_address(), &authority, Some(&member), "holdfast-peer/1");

    // A message before the greeting ends the connection.
    let without_greeting = connect().await.unwrap();
    let (mut send, _recv) = without_greeting.open_bi().await.unwrap();
    send.write_all(&[2, 0, 0, 1, 0, 0, 0, 0, 0]).await.unwrap();
    let closed = tokio::time::timeout(DEADLINE, without_greeting.closed()).await;
    assert!(closed.is_ok());

    let peer = connect().await.unwrap();
    let exchange = async |bytes: &[u8]| {
        let (mut send, mut recv) = peer.open_bi().await.unwrap();
        send.write_all(bytes).await.unwrap();
        send.finish().unwrap();
        let read = recv.read_to_end(64);
        tokio::time::timeout(DEADLINE, read).await.expect("an end")
    };
    assert_eq!(exchange(&[0; 9]).await.unwrap().len(), 8, "admitted");
    let seconds = [0, 0, 0x27, 0x10];
    let message =
        |kind: u8, size: [u8; 4], body: &[u8]| [&[kind], &seconds[..], &size, body].concat();
    let echoed = exchange(&message(2, [0, 0, 0, 2], b"hi")).await.unwrap();
    assert_eq!(echoed, [0, 0, 0, 0, 2, b'h', b'i']);
    let too_large = exchange(&message(2, [0xff; 4], b"hi")).await.unwrap();
    assert_eq!(too_large[0], 2, "refused because of the stated size");
    for (bytes, what) in [
        (message(2, [0, 0, 0, 9], b"hi"), "too short"),
        (message(2, [0, 0, 0, 1], b"hi"), "too long"),
        (message(9, [0; 4], b""), "unknown kind"),
        (vec![0; 9], "a second greeting"),
    ] {
        let answer = exchange(&bytes).await;
        assert!(answer.is_err(), "{what}: {answer:?}");
    }
    let echoed = exchange(&message(4, [0, 0, 0, 1], b"x")).await.unwrap();
    assert_eq!(echoed[5..], *b"x", "the connection still works");
}

/// Before the first message of a node is handled, a dial checks whether another process runs at the node's address.
#[tokio::test]
async fn message_is_refused_after_removal_during_the_check() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    let settings = Settings { idle_timeout: DEADLINE, ..Settings::default() };
    let one = start_with(&identity(&authority, 1, "prod"), settings);
    let handler = Arc::new(Echo::default());
    one.serve(handler.clone());
    // Nobody answers there, so the check takes until the dial times out.
    let silent = std::net::UdpSocket::bind(ANY_PORT).unwrap();
    introduce(&one, NodeId(2), silent.local_addr().unwrap());
    let member = authority.issue_node(NodeId(2), &[]).unwrap();
    let to = one.local_address();
    let peer = raw(to, &authority, Some(&member), "holdfast-peer/1").await.unwrap();
    let (mut send, mut recv) = peer.open_bi().await.unwrap();
    send.write_all(&[0; 9]).await.unwrap();
    send.finish().unwrap();
    assert_eq!(recv.read_to_end(64).await.unwrap().len(), 8, "admitted");

    let (mut send, _recv) = peer.open_bi().await.unwrap();
    let message = [2, 0, 0, 0x27, 0x10, 0, 0, 0, 0];
    send.write_all(&message).await.unwrap();
    send.finish().unwrap();
    let arrived = tokio::time::timeout(DEADLINE, send.stopped()).await;
    assert!(matches!(arrived, Ok(Ok(None))), "{arrived:?}");
    one.set_peers(BTreeMap::new());
    let why = tokio::time::timeout(DEADLINE, peer.closed()).await.unwrap().to_string();
    assert!(why.contains("removed"), "{why}");
    one.close().await;
    assert_eq!(handler.handled.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn connections_of_a_removed_ca_end_in_both_directions() {
    let [old, new] = [(); 2].map(|()| ClusterAuthority::generate("prod").unwrap());
    let [one, two] = [1, 2].map(|id| start(&identity(&old, id, "prod")));
    introduce(&one, NodeId(2), two.local_address());
    introduce(&two, NodeId(1), one.local_address());
    tokio::join!(ping(&one, 2), ping(&two, 1));
    one.renew(&identity(&new, 1, "prod")).unwrap();
    for (from, to) in [(&one, 2), (&two, 1)] {
        eventually("the connection ends", || {
            from.peer_state(NodeId(to)) == Some(PeerState::Unreachable)
        })
        .await;
    }
}
