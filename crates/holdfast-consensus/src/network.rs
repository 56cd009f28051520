//! Sends openraft's messages to peers.
//!
//! If a message was certainly not delivered, the error is `Unreachable`, and openraft waits before it tries again.
//! Otherwise it is a `NetworkError`, and openraft tries again soon. A missing answer to a pre-vote is an error, never a
//! granted vote.

use crate::append_window::AppendWindow;
use crate::codec;
use crate::link::{Link, LinkError, malformed};
use crate::member::MemberInfo;
use crate::raft_types::{Entry, TypeConfig, Vote};
use crate::snapshot_out;
use crate::vote_guard;
use holdfast_proto::peer::v1 as pb;
use holdfast_store::SnapshotHandle;
use holdfast_transport::Channel;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use pb::request::Body as Ask;
use pb::response::Body as Answer;
use prost::Message as _;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;
type SnapshotOf = openraft::alias::SnapshotOf<TypeConfig, SnapshotHandle>;

/// Creates clients for peers.
pub(crate) struct Network {
    pub(crate) link: Arc<Link>,
    /// An append request that is answered within this time is fast. Longer than a heartbeat interval, for slow links.
    pub(crate) fast_append: Duration,
}

/// Sends to one peer on one channel.
pub(crate) struct PeerClient {
    link: Arc<Link>,
    target: u64,
    channel: Channel,
    window: AppendWindow,
}

impl Network {
    fn client(&self, target: u64, channel: Channel, fast: Duration) -> PeerClient {
        PeerClient {
            link: Arc::clone(&self.link),
            target,
            channel,
            window: AppendWindow::new(fast),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _node: &MemberInfo) -> PeerClient {
        self.client(target, Channel::Log, self.fast_append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &MemberInfo) -> PeerClient {
        self.client(target, Channel::Heartbeat, Duration::ZERO)
    }
}

impl PeerClient {
    async fn call(&self, channel: Channel, body: Ask, deadline: Duration) -> RpcResult<Answer> {
        let answer = self.link.call(self.target, channel, body, deadline).await;
        answer.map_err(rpc_error)
    }

    /// The first entries, as many as fit in one append request but at least one, and their size in bytes.
    fn fitting(&self, entries: &[Entry]) -> (Vec<pb::Entry>, usize) {
        let (mut first, mut carried) = (Vec::new(), 0);
        for entry in entries {
            let entry = codec::entry(entry);
            let size = entry.encoded_len();
            if !self.window.has_room(carried, size) {
                break;
            }
            carried += size;
            first.push(entry);
        }
        (first, carried)
    }

    async fn call_append(
        &mut self,
        body: Ask,
        carried: usize,
        deadline: Duration,
    ) -> RpcResult<Answer> {
        let start = Instant::now();
        let answer = self.call(self.channel, body, deadline).await;
        let took = start.elapsed();
        match &answer {
            Ok(_) => self.window.on_response(carried, took),
            Err(_) if took >= deadline => self.window.on_timeout(carried),
            Err(_) => self.window.on_disconnect(),
        }
        answer
    }

    /// Raft stores a higher term from an answer too.
    fn check_term(&self, vote: &Vote) -> RpcResult<()> {
        let possible = self.link.check_term(vote.leader_id.term);
        possible.map_err(|_| malformed_answer())
    }

    async fn call_vote(
        &self,
        body: Ask,
        option: &RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let answer = self
            .call(Channel::Heartbeat, body, option.hard_ttl())
            .await?;
        let Answer::Vote(answer) = answer else {
            return Err(malformed_answer());
        };
        let vote = codec::to_vote(answer.vote.as_ref()).map_err(|_| malformed_answer())?;
        self.check_term(&vote)?;
        let last = codec::to_log_id_opt(answer.last.as_ref()).map_err(|_| malformed_answer())?;
        Ok(VoteResponse::new(vote, last, answer.granted))
    }
}

fn rpc_error(error: LinkError) -> RPCError<TypeConfig> {
    match error {
        LinkError::NotDone(text) | LinkError::Refused(text) | LinkError::Forbidden(text) => {
            Unreachable::from_string(text).into()
        }
        LinkError::Unknown(text) => NetworkError::from_string(text).into(),
    }
}

fn lost_entries() -> RPCError<TypeConfig> {
    Unreachable::from_string("the node has lost entries that it had acknowledged").into()
}

fn malformed_answer() -> RPCError<TypeConfig> {
    rpc_error(malformed())
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotHandle;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<TypeConfig>> {
        if self.link.acknowledged.has_lost(self.target) {
            return Err(lost_entries());
        }
        if self.channel == Channel::Log && !self.link.gate.is_open(Instant::now()) {
            return Err(
                Unreachable::from_string("no quorum answers: replication is paused").into(),
            );
        }
        let (entries, carried) = self.fitting(&rpc.entries);
        let whole = entries.len() == rpc.entries.len();
        let deadline = self.window.deadline(entries.len(), carried);
        let deadline = deadline.max(option.hard_ttl());
        let last = match entries.len().checked_sub(1) {
            Some(last) => Some(rpc.entries[last].log_id),
            None => rpc.prev_log_id,
        };
        let body = Ask::Append(pb::AppendRequest {
            vote: Some(codec::vote(&rpc.vote)),
            prev: rpc.prev_log_id.as_ref().map(codec::log_id),
            entries,
            leader_commit: rpc.leader_commit.as_ref().map(codec::log_id),
        });
        let answer = self.call_append(body, carried, deadline).await?;
        let Answer::Append(answer) = answer else {
            return Err(malformed_answer());
        };
        let response = codec::to_append_response(&answer).map_err(|_| malformed_answer())?;
        if let AppendEntriesResponse::HigherVote(vote) = &response {
            self.check_term(vote)?;
        }
        match (&response, last, rpc.prev_log_id) {
            (AppendEntriesResponse::Success, Some(last), _) => {
                self.link.acknowledged.record(self.target, rpc.vote, last);
                if !whole {
                    return Ok(AppendEntriesResponse::PartialSuccess(Some(last)));
                }
            }
            (AppendEntriesResponse::Conflict, _, Some(prev))
                if self.link.acknowledged.is_lost(self.target, rpc.vote, prev) =>
            {
                return Err(lost_entries());
            }
            _ => {}
        }
        Ok(response)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let body = Ask::Vote(vote_guard::request(&self.link, self.target, &rpc));
        self.call_vote(body, &option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let body = Ask::PreVote(vote_guard::request(&self.link, self.target, &rpc));
        self.call_vote(body, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = snapshot_out::send(&self.link, self.target, &vote, &snapshot.snapshot);
        let sent = tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = sending => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(error) => Err(rpc_error(error).into()),
            },
        };
        // If there is a newer snapshot by now, this removes the files.
        crate::host::drop_blocking(snapshot.snapshot);
        sent
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let body = Ask::Transfer(pb::TransferRequest {
            from_leader: Some(codec::vote(req.from_leader())),
            to_node: *req.to_node_id(),
            last: req.last_log_id().map(codec::log_id),
        });
        let answer = self
            .call(Channel::Heartbeat, body, option.hard_ttl())
            .await?;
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
