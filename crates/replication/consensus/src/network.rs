//! Sends openraft's messages to peers.
//!
//! If a message was certainly not delivered, the error is `Unreachable`, and openraft waits before it tries again.
//! Otherwise it is a `NetworkError`, and openraft tries again soon. A missing answer to a pre-vote is an error, never a
//! granted vote. openraft waits for every answer, so each request needs a deadline here.

use crate::appender::{Appended, Appender};
use crate::codec;
use crate::disk_stall::{SYNC_TIME_MAX, allowance};
use crate::link::{Link, LinkError, malformed};
use crate::member::MemberInfo;
use crate::peers::Peers;
use crate::raft_types::{TypeConfig, Vote};
use crate::snapshot_out;
use crate::vote_guard;
use futures::Stream;
use holdfast_proto::peer::v1 as pb;
use holdfast_store::{LogStore, SnapshotHandle};
use holdfast_transport::Channel;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use pb::request::Body as Ask;
use pb::response::Body as Answer;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

pub(crate) type RpcResult<T> = Result<T, RPCError<TypeConfig>>;
type SnapshotOf = openraft::alias::SnapshotOf<TypeConfig, SnapshotHandle>;

/// Creates clients for peers.
pub(crate) struct Network {
    pub(crate) link: Arc<Link>,
    pub(crate) log: Arc<LogStore>,
    pub(crate) peers: Arc<Peers>,
    /// An append request that is answered within this time is fast. Longer than a heartbeat interval, for slow links.
    pub(crate) fast_append: Duration,
    /// The interval between heartbeats.
    pub(crate) heartbeat: Duration,
}

/// Sends to one peer on one channel.
pub(crate) struct PeerClient {
    link: Arc<Link>,
    target: u64,
    channel: Channel,
    heartbeat: Duration,
    appender: Appender,
}

/// Releases a snapshot on a thread that may block, also when openraft drops the transfer. If there is a newer snapshot
/// by then, that removes the files.
struct HeldSnapshot(Option<SnapshotHandle>);

impl Drop for HeldSnapshot {
    fn drop(&mut self) {
        crate::host::drop_blocking(self.0.take());
    }
}

impl Network {
    fn client(&self, target: u64, channel: Channel) -> PeerClient {
        let (link, log) = (Arc::clone(&self.link), Arc::clone(&self.log));
        PeerClient {
            link: Arc::clone(&self.link),
            target,
            channel,
            heartbeat: self.heartbeat,
            appender: Appender::new(link, log, Arc::clone(&self.peers), target, self.fast_append),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _node: &MemberInfo) -> PeerClient {
        self.client(target, Channel::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &MemberInfo) -> PeerClient {
        self.client(target, Channel::Heartbeat)
    }
}

impl PeerClient {
    async fn call(&self, channel: Channel, body: Ask, deadline: Duration) -> RpcResult<Answer> {
        self.link.call(self.target, channel, body, deadline).await.map_err(rpc_error)
    }

    async fn call_vote(
        &self,
        body: Ask,
        deadline: Duration,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let answer = self.call(Channel::Heartbeat, body, deadline).await?;
        let Answer::Vote(answer) = answer else {
            return Err(malformed_answer());
        };
        let vote = codec::to_vote(answer.vote.as_ref()).map_err(|_| malformed_answer())?;
        check_term(&self.link, &vote)?;
        let last = codec::to_log_id_opt(answer.last.as_ref()).map_err(|_| malformed_answer())?;
        Ok(VoteResponse::new(vote, last, answer.granted))
    }
}

/// Raft stores a higher term from an answer too.
pub(crate) fn check_term(link: &Link, vote: &Vote) -> RpcResult<()> {
    link.check_term(vote.leader_id.term).map_err(|_| malformed_answer())
}

pub(crate) fn rpc_error(error: LinkError) -> RPCError<TypeConfig> {
    match error {
        LinkError::NotDone(text) | LinkError::Refused(text) | LinkError::Forbidden(text) => {
            Unreachable::from_string(text).into()
        }
        LinkError::Unknown(text) => NetworkError::from_string(text).into(),
    }
}

pub(crate) fn malformed_answer() -> RPCError<TypeConfig> {
    rpc_error(malformed())
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotHandle;

    /// Only for heartbeats, see [`Self::stream_append`].
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Appended {
        self.appender.heartbeat(&rpc, self.heartbeat, option.hard_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, Appended>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.channel == Channel::Heartbeat {
            return stream_append_sequential::<TypeConfig, Self, S>(self, input, option);
        }
        let results: RpcResult<BoxStream<'s, Appended>> = Ok(self.appender.pipeline(input));
        Box::pin(std::future::ready(results))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        // A candidate counts its own vote.
        let leases = &self.link.leases;
        if !leases.may_vote(rpc.vote.leader_id, rpc.leadership_transfer_from.is_some()) {
            return Err(Unreachable::from_string("this node has promised not to vote yet").into());
        }
        let body = Ask::Vote(vote_guard::request(&self.link, self.target, &rpc));
        // The voter syncs its vote before it answers.
        self.call_vote(body, allowance(SYNC_TIME_MAX)).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let body = Ask::PreVote(vote_guard::request(&self.link, self.target, &rpc));
        self.call_vote(body, option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut held = HeldSnapshot(None);
        let handle = held.0.insert(snapshot.snapshot);
        let sending = snapshot_out::send(&self.link, self.target, &vote, handle);
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = sending => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(error) => Err(rpc_error(error).into()),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        if !self.link.leases.end_for_transfer(req.from_leader().leader_id) {
            return Err(Unreachable::from_string("read leases have not ended yet").into());
        }
        let body = Ask::Transfer(pb::TransferRequest {
            from_leader: Some(codec::vote(req.from_leader())),
            to_node: *req.to_node_id(),
            last: req.last_log_id().map(codec::log_id),
        });
        let answer = self.call(Channel::Heartbeat, body, option.hard_ttl()).await?;
        let Answer::Transfer(answer) = answer else {
            return Err(malformed_answer());
        };
        match answer.result.ok_or_else(malformed_answer)? {
            pb::transfer_response::Result::Accepted(_) => Ok(Ok(())),
            pb::transfer_response::Result::VoteChanged(vote) => {
                Ok(Err(TransferLeaderError::VoteChanged {
                    expected: *req.from_leader(),
                    actual: codec::to_vote(Some(&vote)).map_err(|_| malformed_answer())?,
                }))
            }
            pb::transfer_response::Result::NotFlushed(state) => {
                Ok(Err(TransferLeaderError::LogNotFlushed {
                    expected: req.last_log_id().copied(),
                    actual: codec::to_log_id_opt(state.actual.as_ref())
                        .map_err(|_| malformed_answer())?,
                }))
            }
        }
    }
}
