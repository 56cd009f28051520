//! Sends one message to a peer and waits for its answer; adds and checks the header.
//!
//! Both sides check protocol version, cluster name, sender and receiver, and that the sender's data directory is the
//! one that its node id is bound to. Only pings and join requests are accepted from another data directory.

use crate::acknowledgments::Acknowledged;
use crate::clock::WallClock;
use crate::codec::Malformed;
use crate::durability_reports::DurabilityReports;
use crate::lease::Leases;
use crate::panic_alarm::PanicAlarm;
use crate::quorum_gate::QuorumGate;
use bytes::Bytes;
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::{CallError, Channel, Transport};
use holdfast_types::{NodeId, StoreId};
use parking_lot::{Mutex, RwLock};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Version of `peer.proto`.
const VERSION: u32 = 1;
/// Terms up to this one are possible whatever the clock says: one election per second for 136 years.
const TERM_ALWAYS_POSSIBLE: u64 = 1 << 32;

/// Why there is no usable answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LinkError {
    /// The peer did not process the message.
    #[error("{0}")]
    NotDone(String),
    /// The peer refused the message without acting on it.
    #[error("refused: {0}")]
    Refused(String),
    /// The same, and it will refuse it again.
    #[error("refused: {0}")]
    Forbidden(String),
    /// The peer may have acted on the message.
    #[error("{0}")]
    Unknown(String),
}

impl From<CallError> for LinkError {
    fn from(error: CallError) -> Self {
        if error.outcome_unknown() {
            Self::Unknown(error.to_string())
        } else {
            Self::NotDone(error.to_string())
        }
    }
}

/// The data directory of each node id: by the node records that this node has applied, or, while there is none, by the
/// first Raft message from that node.
#[derive(Default)]
pub(crate) struct KnownStores {
    recorded: RwLock<BTreeMap<u64, StoreId>>,
    observed: Mutex<BTreeMap<u64, Bytes>>,
}

impl KnownStores {
    pub(crate) fn replace(&self, stores: BTreeMap<u64, StoreId>) {
        *self.recorded.write() = stores;
    }

    pub(crate) fn get(&self, node: u64) -> Option<StoreId> {
        self.recorded.read().get(&node).copied()
    }

    /// Forgets the first messages of nodes that are no longer peers.
    pub(crate) fn retain(&self, keep: impl Fn(u64) -> bool) {
        self.observed.lock().retain(|node, _| keep(*node));
    }

    fn contradicts(&self, node: u64, claimed: &Bytes) -> bool {
        if let Some(known) = self.get(node) {
            return known.0[..] != claimed[..];
        }
        let mut observed = self.observed.lock();
        observed.entry(node).or_insert_with(|| claimed.clone()) != claimed
    }
}

/// This node's connections to its peers.
pub(crate) struct Link {
    pub(crate) node: u64,
    pub(crate) cluster: String,
    pub(crate) store_id: StoreId,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) clock: Arc<dyn WallClock>,
    pub(crate) known: KnownStores,
    pub(crate) acknowledged: Acknowledged,
    pub(crate) durability: DurabilityReports,
    pub(crate) gate: QuorumGate,
    pub(crate) leases: Arc<Leases>,
    /// Notified when this node cannot read its snapshot, or a peer refuses it after the transfer.
    pub(crate) snapshot_doubted: tokio::sync::Notify,
    pub(crate) panic_alarm: PanicAlarm,
}

impl Link {
    pub(crate) fn header(&self, to: u64) -> pb::Header {
        pb::Header {
            version: VERSION,
            cluster: self.cluster.clone(),
            from: self.node,
            to,
            store_id: Bytes::copy_from_slice(&self.store_id.0),
        }
    }

    /// Checks the header of a message from `from`, which the transport has authenticated.
    pub(crate) fn check(
        &self,
        header: Option<&pb::Header>,
        from: u64,
        any_store: bool,
    ) -> Result<(), pb::Refusal> {
        use pb::refusal::Reason;
        let refuse = |text: &str| Err(refusal(Reason::Foreign, text));
        let Some(header) = header else {
            return refuse("the message has no header");
        };
        if header.version != VERSION {
            return refuse("unknown version of the peer protocol");
        }
        if header.cluster != self.cluster {
            return refuse("the message is from another cluster");
        }
        if header.from != from || header.to != self.node {
            return refuse("the message has another sender or receiver");
        }
        if !any_store && self.known.contradicts(from, &header.store_id) {
            return Err(refusal(
                Reason::WrongStore,
                "the node id belongs to another data directory",
            ));
        }
        Ok(())
    }

    /// Refuses a term that no elections can have led to. Every node stores the highest term that it is told, and after one
    /// near 2^64 there could never be another election.
    ///
    /// The limit allows one election for each millisecond since 1970. It rises faster than terms do, so a forged term below
    /// it prevents no later election.
    pub(crate) fn check_term(&self, term: u64) -> Result<(), Malformed> {
        match term.checked_sub(TERM_ALWAYS_POSSIBLE) {
            Some(over) if over > self.clock.now_ms() => Err(Malformed("term")),
            _ => Ok(()),
        }
    }

    /// Sends one message and waits for its answer.
    pub(crate) async fn call(
        &self,
        to: u64,
        channel: Channel,
        body: pb::request::Body,
        deadline: Duration,
    ) -> Result<pb::response::Body, LinkError> {
        let any_store = matches!(body, pb::request::Body::Ping(_) | pb::request::Body::Join(_));
        let response = self.exchange(to, channel, body, deadline).await?;
        if let Err(refusal) = self.check(response.header.as_ref(), to, any_store) {
            return Err(LinkError::Unknown(refusal.text));
        }
        match response.body {
            Some(pb::response::Body::Refusal(refusal)) => Err(match refusal.reason() {
                pb::refusal::Reason::Forbidden => LinkError::Forbidden(refusal.text),
                _ => LinkError::Refused(refusal.text),
            }),
            Some(body) => Ok(body),
            None => Err(LinkError::Unknown("the answer is empty".to_owned())),
        }
    }

    /// Pings a peer. Returns its answer and its data directory.
    pub(crate) async fn ping(
        &self,
        to: u64,
        request: pb::PingRequest,
        deadline: Duration,
    ) -> Result<(pb::PingResponse, StoreId), LinkError> {
        let body = pb::request::Body::Ping(request);
        let response = self.exchange(to, Channel::Heartbeat, body, deadline).await?;
        self.check(response.header.as_ref(), to, true)
            .map_err(|refusal| LinkError::Refused(refusal.text))?;
        let store = response.header.and_then(|h| <[u8; 16]>::try_from(&*h.store_id).ok());
        match (response.body, store) {
            (Some(pb::response::Body::Ping(pong)), Some(store)) => Ok((pong, StoreId(store))),
            (Some(pb::response::Body::Refusal(refusal)), _) => {
                Err(LinkError::Refused(refusal.text))
            }
            _ => Err(malformed()),
        }
    }

    async fn exchange(
        &self,
        to: u64,
        channel: Channel,
        body: pb::request::Body,
        deadline: Duration,
    ) -> Result<pb::Response, LinkError> {
        let request = pb::Request { header: Some(self.header(to)), body: Some(body) };
        let bytes = Bytes::from(request.encode_to_vec());
        let answer = self.transport.call(NodeId(to), channel, bytes, deadline).await?;
        pb::Response::decode(answer).map_err(|_| malformed())
    }
}

/// The error for an answer that cannot be decoded. The peer may have acted.
pub(crate) fn malformed() -> LinkError {
    LinkError::Unknown("the answer is malformed".to_owned())
}

pub(crate) fn refusal(reason: pb::refusal::Reason, text: impl Into<String>) -> pb::Refusal {
    pb::Refusal { reason: reason.into(), text: text.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;
    use holdfast_transport::MemoryNetwork;
    use pb::refusal::Reason;

    fn link(node: u64) -> Link {
        Link {
            node,
            cluster: "c".to_owned(),
            store_id: StoreId([u8::try_from(node).unwrap(); 16]),
            transport: MemoryNetwork::default().join(NodeId(node)),
            clock: Arc::new(SystemClock),
            known: KnownStores::default(),
            snapshot_doubted: tokio::sync::Notify::new(),
            panic_alarm: PanicAlarm::default(),
            acknowledged: Acknowledged::default(),
            durability: DurabilityReports::starting_at(1, 0),
            gate: QuorumGate::new(Duration::ZERO, Duration::ZERO),
            leases: Leases::off(),
        }
    }

    fn reason(result: Result<(), pb::Refusal>) -> Option<Reason> {
        result.err().map(|refusal| refusal.reason())
    }

    #[tokio::test]
    async fn message_with_wrong_header_is_refused() {
        let (one, two) = (link(1), link(2));
        let valid = one.header(2);
        assert_eq!(reason(two.check(Some(&valid), 1, false)), None);
        assert_eq!(reason(two.check(None, 1, true)), Some(Reason::Foreign));
        let with = |change: fn(&mut pb::Header)| {
            let mut header = one.header(2);
            change(&mut header);
            reason(two.check(Some(&header), 1, true))
        };
        assert_eq!(with(|h| h.version = 2), Some(Reason::Foreign));
        assert_eq!(with(|h| h.cluster = "d".to_owned()), Some(Reason::Foreign));
        assert_eq!(with(|h| h.to = 3), Some(Reason::Foreign));
        assert_eq!(with(|h| h.from = 3), Some(Reason::Foreign));
    }

    #[tokio::test]
    async fn only_terms_that_elections_reach_are_accepted() {
        let link = link(1);
        let now_ms = link.clock.now_ms();
        for term in [0, 1, TERM_ALWAYS_POSSIBLE, now_ms] {
            assert_eq!(link.check_term(term), Ok(()), "{term}");
        }
        for term in [now_ms * 2, u64::MAX] {
            assert_eq!(link.check_term(term), Err(Malformed("term")), "{term}");
        }
    }

    #[tokio::test]
    async fn other_data_directory_is_refused_except_for_pings() {
        let (one, two) = (link(1), link(2));
        assert_eq!(reason(two.check(Some(&one.header(2)), 1, false)), None);
        let mut wiped = one.header(2);
        wiped.store_id = Bytes::from_static(&[9; 16]);
        // Without a record, the first message counts.
        let refused = two.check(Some(&wiped), 1, false);
        assert_eq!(reason(refused), Some(Reason::WrongStore));
        assert_eq!(reason(two.check(Some(&wiped), 1, true)), None);
        // A record overrides the first message.
        two.known.replace(BTreeMap::from([(1, StoreId([9; 16]))]));
        assert_eq!(reason(two.check(Some(&wiped), 1, false)), None);
        assert_eq!(reason(two.check(Some(&one.header(2)), 1, false)), Some(Reason::WrongStore));
    }
}
