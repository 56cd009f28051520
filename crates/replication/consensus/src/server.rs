//! Answers peers' messages.

use crate::codec::{self, Malformed};
use crate::host::hosted;
use crate::inner::{Inner, Phase, leadership, metrics};
use crate::link::refusal;
use crate::raft_types::Raft;
use crate::{
    copied_keys, disk, disk_stall, format, heartbeat, join, lease, members, propose_batch,
    read_index, records, recovery, reservations, snapshot_in, step_down, unknown_peers, vote_guard,
};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_machine::Unavailable;
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::{Channel, FrameSink, FrameSource, Handler, Refused};
use holdfast_types::{NodeId, StoreId};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::TransferLeaderError;
use pb::refusal::Reason;
use pb::request::Body as Ask;
use pb::response::Body as Answer;
use prost::Message;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// Handles incoming messages.
pub(crate) struct Server {
    pub(crate) inner: Arc<Inner>,
}

impl Handler for Server {
    fn handle(
        &self,
        from: NodeId,
        _channel: Channel,
        body: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Refused>> {
        let host = Arc::clone(&self.inner.host);
        Box::pin(hosted(host, async move {
            let request =
                pb::Request::decode(body).map_err(|_| Refused::new("malformed message"))?;
            let answer = match self.answer(from.0, request).await {
                Ok(answer) => answer,
                Err(refusal) => Answer::Refusal(refusal),
            };
            let response =
                pb::Response { header: Some(self.inner.link.header(from.0)), body: Some(answer) };
            Ok(response.encode_to_vec().into())
        }))
    }

    fn accept_stream(
        &self,
        from: NodeId,
        sink: Box<dyn FrameSink>,
        source: Box<dyn FrameSource>,
    ) -> BoxFuture<'_, ()> {
        let host = Arc::clone(&self.inner.host);
        Box::pin(hosted(host, snapshot_in::serve(&self.inner, from.0, sink, source)))
    }

    fn on_unknown_peer(&self, from: NodeId, address: SocketAddr) -> BoxFuture<'_, ()> {
        let host = Arc::clone(&self.inner.host);
        let inner = &self.inner;
        Box::pin(hosted(host, async move {
            unknown_peers::on_unknown_peer(inner, from.0, address);
        }))
    }

    fn on_second_process(&self, from: NodeId, address: SocketAddr) {
        copied_keys::on_second_process(&self.inner, from.0, address);
    }
}

/// The data directory that the sender of a message names.
fn store_of(header: &pb::Header) -> Option<StoreId> {
    <[u8; 16]>::try_from(&*header.store_id).ok().map(StoreId)
}

impl Server {
    async fn answer(&self, from: u64, request: pb::Request) -> Result<Answer, pb::Refusal> {
        let inner = &*self.inner;
        let body = request.body.ok_or_else(|| malformed(Malformed("body")))?;
        let any_store = matches!(body, Ask::Ping(_) | Ask::Join(_));
        inner.link.check(request.header.as_ref(), from, any_store)?;
        if !unknown_peers::is_allowed(inner, from, &body) {
            let text = "this node does not know you as a member";
            return Err(refusal(Reason::NotServing, text));
        }
        inner.link.check_term(term_of(&body)).map_err(malformed)?;
        let store = request.header.as_ref().and_then(store_of);
        match &body {
            Ask::Ping(ping) => return Ok(Answer::Ping(pong(inner, (from, store), ping))),
            Ask::Vote(request) | Ask::PreVote(request) => {
                vote_guard::check(&self.inner, (from, store), request)?;
            }
            _ => {}
        }
        let raft = inner.raft().map_err(|why| not_serving(&why))?;
        match body {
            // Heartbeats have no entries.
            Ask::Append(request) if !request.entries.is_empty() && disk::is_exhausted(inner) => {
                Err(refusal(Reason::Unavailable, "the disk of this node is full"))
            }
            Ask::Append(request) => append(inner, &raft, request).await,
            Ask::Vote(request) => vote(inner, &raft, &request).await,
            Ask::PreVote(request) => pre_vote(inner, &raft, &request).await,
            Ask::Lease(request) => {
                Ok(Answer::Lease(lease::serve_request(inner, &raft, from, request).await))
            }
            Ask::Recall(round) => lease::serve_recall(inner, from, round)
                .map(Answer::Done)
                .ok_or_else(|| malformed(Malformed("recall"))),
            Ask::Transfer(request) => {
                inner.last_transfer.note_request(&request);
                transfer(&raft, &request).await
            }
            Ask::Propose(request) => {
                let results = propose_batch::serve(inner, &raft, from, &[request]).await;
                let result = results.and_then(|mut results| results.pop());
                result.map(Answer::Propose).ok_or_else(malformed_command)
            }
            Ask::ProposeBatch(request) => {
                let results = propose_batch::serve(inner, &raft, from, &request.proposals)
                    .await
                    .ok_or_else(malformed_command)?;
                Ok(Answer::ProposeBatch(pb::ProposeBatchResponse { results }))
            }
            Ask::Reserve(request) => reserve(inner, &raft, from, &request).await,
            Ask::Release(number) => {
                inner.reservations.release(from, number);
                Ok(Answer::Done(pb::Done {}))
            }
            Ask::ReadIndex(request) => match read_index::serve(inner, &raft, from, request).await {
                Ok(answer) => Ok(Answer::ReadIndex(answer)),
                Err(why) => Err(not_serving(&why)),
            },
            Ask::Join(request) => join::serve(inner, &raft, from, &request).await,
            Ask::StepDown(request) => self.step_down(&raft, request).await,
            Ask::Members(request) => self.members(&raft, &request).await,
            Ask::Barrier(request) => self.barrier(from, request).await,
            Ask::Ping(_) => unreachable!("answered above"),
        }
    }

    /// Succeeds without doing anything if this node is not the leader: the request is not forwarded again.
    async fn step_down(
        &self,
        raft: &Raft,
        request: pb::StepDownRequest,
    ) -> Result<Answer, pb::Refusal> {
        let until = Instant::now() + Duration::from_millis(request.deadline_ms);
        let to = Some(request.to).filter(|to| *to != 0);
        if leadership(raft).leads
            && let Err(why) = step_down::hand_over(&self.inner, raft, to, until).await
        {
            return Err(refusal(Reason::Unavailable, why.to_string()));
        }
        Ok(Answer::Done(pb::Done {}))
    }

    async fn barrier(&self, from: u64, request: pb::BarrierMessage) -> Result<Answer, pb::Refusal> {
        let handler = self.inner.peer_handler.lock().clone();
        let Some(handler) = handler.and_then(|handler| handler.upgrade()) else {
            return Err(refusal(Reason::Unavailable, "this node is starting or stopping"));
        };
        let message = handler.handle(NodeId(from), request.message.into()).await.into();
        Ok(Answer::Barrier(pb::BarrierMessage { message }))
    }

    async fn members(
        &self,
        raft: &Raft,
        request: &pb::MembersRequest,
    ) -> Result<Answer, pb::Refusal> {
        let (change, deadline) =
            members::decode(request).ok_or_else(|| malformed(Malformed("membership change")))?;
        if !leadership(raft).leads {
            return Err(refusal(Reason::Unavailable, "this node is not the leader"));
        }
        match members::on_leader(&self.inner, raft, change, deadline).await {
            Ok(()) => Ok(Answer::Done(pb::Done {})),
            Err(members::MembersError::Refused(text)) => Err(refusal(Reason::Forbidden, text)),
            Err(error) => Err(refusal(Reason::Unavailable, error.to_string())),
        }
    }
}

/// The term that a receiver of this request stores, if it is the highest that it knows.
fn term_of(body: &Ask) -> u64 {
    let vote = match body {
        Ask::Append(request) => request.vote,
        Ask::Vote(request) | Ask::PreVote(request) => request.vote,
        _ => None,
    };
    let leader = vote.and_then(|vote| vote.leader);
    leader.map_or(0, |leader| leader.term)
}

async fn reserve(
    inner: &Inner,
    raft: &Raft,
    from: u64,
    request: &pb::ReserveRequest,
) -> Result<Answer, pb::Refusal> {
    let index = reservations::grant(inner, raft, from, request).await;
    index
        .map(Answer::ReservedAt)
        .ok_or_else(|| refusal(Reason::Unavailable, "the keys are not reserved"))
}

async fn append(
    inner: &Inner,
    raft: &Raft,
    request: pb::AppendRequest,
) -> Result<Answer, pb::Refusal> {
    let promise_ms = request.promise_ms;
    let request = codec::append_request(request).map_err(malformed)?;
    let leader = request.vote.leader_id;
    let response = if request.entries.is_empty() {
        heartbeat::answer(inner, raft, request).await
    } else {
        raft.append_entries(request).await
    }
    .map_err(stopped)?;
    if response.is_ok() && !inner.link.leases.promise(leader, promise_ms) {
        let text = "this node cannot promise not to vote";
        return Err(refusal(Reason::Unavailable, text));
    }
    Ok(Answer::Append(codec::append_response(&response)))
}

async fn vote(
    inner: &Inner,
    raft: &Raft,
    request: &pb::VoteRequest,
) -> Result<Answer, pb::Refusal> {
    let leases = &inner.link.leases;
    let is_transfer = request.leadership_transfer;
    let mut request = codec::vote_request(request).map_err(malformed)?;
    let candidate = request.vote.leader_id;
    if is_transfer {
        // Raft ignores only the lease of the leader that began the transfer, whose term is before the candidate's.
        let own = raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
        request.leadership_transfer_from = (own.leader_id.term < candidate.term).then_some(own);
    } else if !leases.promise_left().is_zero() {
        return Err(promised());
    }
    let voted = raft.vote(request).await.map_err(stopped)?;
    // A leader may have got a promise meanwhile.
    if voted.vote_granted && !leases.may_vote(candidate, is_transfer) {
        return Err(promised());
    }
    Ok(Answer::Vote(codec::vote_response(&voted)))
}

async fn pre_vote(
    inner: &Inner,
    raft: &Raft,
    request: &pb::VoteRequest,
) -> Result<Answer, pb::Refusal> {
    let request = codec::vote_request(request).map_err(malformed)?;
    // Raft would grant it right after the sync, and so restart the election that this node has just voted in.
    if inner.log.is_saving_vote() {
        return Err(refusal(Reason::Unavailable, "this node is saving a vote"));
    }
    let mut voted = raft.pre_vote(request).await.map_err(stopped)?;
    voted.vote_granted &= inner.link.leases.promise_left().is_zero();
    Ok(Answer::Vote(codec::vote_response(&voted)))
}

fn promised() -> pb::Refusal {
    refusal(Reason::Unavailable, "this node has promised not to vote yet")
}

async fn transfer(raft: &Raft, request: &pb::TransferRequest) -> Result<Answer, pb::Refusal> {
    use pb::transfer_response::Result as Transferred;
    let from_leader = codec::to_vote(request.from_leader.as_ref()).map_err(malformed)?;
    let last = codec::to_log_id_opt(request.last.as_ref()).map_err(malformed)?;
    let request = openraft::raft::TransferLeaderRequest::new(from_leader, request.to_node, last);
    let result = match raft.handle_transfer_leader(request).await.map_err(stopped)? {
        Ok(()) => Transferred::Accepted(pb::Done {}),
        Err(TransferLeaderError::VoteChanged { actual, .. }) => {
            Transferred::VoteChanged(codec::vote(&actual))
        }
        Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
            Transferred::NotFlushed(pb::LogNotFlushed {
                actual: actual.as_ref().map(codec::log_id),
            })
        }
    };
    let result = Some(result);
    Ok(Answer::Transfer(pb::TransferResponse { result }))
}

/// Answers a ping.
fn pong(
    inner: &Inner,
    (from, store): (u64, Option<StoreId>),
    ping: &pb::PingRequest,
) -> pb::PingResponse {
    use pb::ping_response::Phase as Reported;
    if let Some(member) = &ping.member {
        inner.peers.update_info(from, codec::to_member(member).1);
    }
    let mut pong = pb::PingResponse {
        wall_ms: inner.clock.now_ms(),
        cluster_ms: crate::cluster_time::reported_ms(inner),
        applied: inner.applied.now(),
        software_version: inner.version.clone(),
        software_commit: inner.commit.clone(),
        unsealed: inner.unsealed.load(Ordering::Relaxed),
        you_lost_entries: inner.link.acknowledged.has_lost(from),
        you_are_unknown: !inner.is_known(from),
        promise: Some(inner.link.durability.own(&inner.log)),
        member: Some(codec::member(inner.node(), &inner.own_info)),
        left_behind: recovery::number_for(inner, from),
        accepts_batches: true,
        view: Some(codec::own_view(crate::status::own_view(inner))),
        disk_delay_ms: Some(crate::timing::millis(disk_stall::own_delay(inner))),
        holds_read_lease: inner.has_read_lease(),
        newest_format: inner.formats.newest,
        ..pb::PingResponse::default()
    };
    if let (Some(store), Some(report)) = (store, &ping.promise)
        && !pong.you_are_unknown
    {
        let reports = &inner.link.durability;
        reports.record(from, store, report);
        pong.you_had_promised = reports.of_other_processes(from, store, report.life);
    }
    let phase = inner.phase.borrow().clone();
    pong.set_phase(match &phase {
        Phase::Joining(_) | Phase::Running(_) if inner.is_pristine() => Reported::Pristine,
        Phase::Joining(_) | Phase::Running(_) => Reported::Member,
        Phase::Quarantined(_) => Reported::Quarantined,
        Phase::Stopped(_) => Reported::Stopped,
    });
    if let Phase::Running(raft) = &phase {
        add_raft_state(raft, &mut pong);
    }
    if let Some(space) = inner.disks.lock().own {
        (pong.disk_free, pong.disk_total) = (space.free, space.total);
    }
    // Reading rows could hang, and the answer must report the stall.
    if ping.thorough && !disk_stall::is_stall(inner.state.delay()) {
        add_stored_state(inner, &mut pong);
    }
    pong
}

fn add_stored_state(inner: &Inner, pong: &mut pb::PingResponse) {
    pong.cluster_format = format::of_cluster(inner).unwrap_or(0);
    pong.checkpoints = inner
        .state
        .checkpoints()
        .into_iter()
        .map(|mark| pb::Checkpoint {
            index: mark.index,
            summary: Bytes::copy_from_slice(&mark.summary),
        })
        .collect();
    let applied = records::are_all_applied(inner);
    // Not cached: a joining node must learn of a record that was written a moment ago.
    let (stores, read) = records::stores(inner).unwrap_or_default();
    pong.known_stores_complete = applied && read;
    pong.known_stores = stores
        .into_iter()
        .map(|(node, store)| pb::KnownStore { node, store_id: Bytes::copy_from_slice(&store.0) })
        .collect();
}

/// Adds term, leader and indexes. Only a leader with a committed entry in its own term reports its committed index:
/// before that, acknowledged entries may be missing from it.
fn add_raft_state(raft: &Raft, pong: &mut pb::PingResponse) {
    let metrics = metrics(raft);
    pong.term = metrics.current_term;
    let last = raft.data_metrics().borrow_watched().last_log;
    pong.last = last.as_ref().map(codec::log_id);
    pong.leader = metrics.current_leader.unwrap_or(0);
    pong.last_index = metrics.last_log_index.unwrap_or(0);
    if let Some((committed, age)) = crate::status::leader_freshness(&metrics) {
        pong.leads = true;
        pong.committed = committed;
        pong.quorum_age_ms = crate::timing::millis(age);
    }
}

fn malformed(what: Malformed) -> pb::Refusal {
    refusal(Reason::Malformed, what.to_string())
}

fn malformed_command() -> pb::Refusal {
    malformed(Malformed("command"))
}

fn not_serving(why: &Unavailable) -> pb::Refusal {
    refusal(Reason::NotServing, why.to_string())
}

fn stopped(error: impl std::fmt::Display) -> pb::Refusal {
    refusal(Reason::NotServing, error.to_string())
}
