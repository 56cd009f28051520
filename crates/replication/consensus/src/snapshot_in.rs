//! Receives a snapshot, verifies it and installs it.
//!
//! The store keeps the received part of an interrupted transfer, so that the next one can resume there.

use crate::codec;
use crate::disk;
use crate::host;
use crate::inner::Inner;
use crate::link::refusal;
use crate::raft_types::{Raft, Vote};
use crate::unknown_peers;
use bytes::Bytes;
use holdfast_proto::peer::v1 as pb;
use holdfast_store::{
    ReceiveError, SnapshotChunk, SnapshotCursor, SnapshotHandle, SnapshotHeader, SnapshotWriter,
};
use holdfast_transport::{FrameSink, FrameSource};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::storage::Snapshot;
use pb::refusal::Reason;
use pb::snapshot_frame::Body as Frame;
use pb::snapshot_reply::Body as Reply;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for the next frame.
const FRAME_WAIT: Duration = Duration::from_secs(30);

/// Serves a stream on which a peer sends a snapshot.
pub(crate) async fn serve(
    inner: &Arc<Inner>,
    from: u64,
    mut sink: Box<dyn FrameSink>,
    mut source: Box<dyn FrameSource>,
) {
    let answer = match receive(inner, from, &mut *sink, &mut *source).await {
        Ok(Some(vote)) => Reply::Vote(codec::vote(&vote)),
        // The stream broke, so there is no way to answer.
        Ok(None) => return,
        Err(refused) => Reply::Refusal(refused),
    };
    if send(&mut *sink, answer).await {
        // The snapshot is installed even if the sender is gone by now.
        let _ = sink.finish().await;
    }
}

/// Returns this node's vote once the snapshot is installed or refused as outdated; `None` if the stream broke.
async fn receive(
    inner: &Arc<Inner>,
    from: u64,
    sink: &mut dyn FrameSink,
    source: &mut dyn FrameSource,
) -> Result<Option<Vote>, pb::Refusal> {
    let Some(Frame::Open(open)) = next(source).await? else {
        return Ok(None);
    };
    inner.link.check(open.header.as_ref(), from, false)?;
    if !unknown_peers::may_send_snapshot(inner, from) {
        let text = "this node does not know you as a member or leader";
        return Err(refusal(Reason::NotServing, text));
    }
    let raft = inner.raft().map_err(|why| refusal(Reason::NotServing, why.to_string()))?;
    let vote = codec::to_vote(open.vote.as_ref()).map_err(|_| malformed())?;
    inner.link.check_term(vote.leader_id.term).map_err(|_| malformed())?;
    let own = raft.metrics().borrow_watched().vote;
    if own > vote {
        return Ok(Some(own));
    }
    let header: SnapshotHeader = postcard::from_bytes(&open.manifest).map_err(|_| malformed())?;
    if !disk::fits(inner, header.total_bytes()) {
        let text = "the disk of this node has no room for the snapshot";
        return Err(refusal(Reason::Unavailable, text));
    }
    let state = Arc::clone(&inner.state);
    let mut writer = blocking(move || state.receive(header)).await?;
    if !send(sink, Reply::ResumeAt(to_cursor(writer.cursor()))).await {
        return Ok(None);
    }
    loop {
        match next(source).await? {
            Some(Frame::Chunk(chunk)) => writer = write(writer, chunk).await?,
            Some(Frame::End(_)) => break,
            Some(Frame::Open(_)) => return Err(malformed()),
            None => return Ok(None),
        }
    }
    // Raft stops if an installation fails, so it gets only a snapshot whose rows were read.
    let handle = blocking(move || writer.finish()).await.inspect_err(|refused| {
        tracing::warn!(peer = from, reason = refused.text, "snapshot not installed");
    })?;
    install(&raft, vote, handle).await.map(Some)
}

async fn write(
    writer: SnapshotWriter,
    chunk: pb::SnapshotChunk,
) -> Result<SnapshotWriter, pb::Refusal> {
    let at = chunk.at.ok_or_else(malformed)?;
    let file_hash = match chunk.file_hash.len() {
        0 => None,
        _ => Some(<[u8; 32]>::try_from(&*chunk.file_hash).map_err(|_| malformed())?),
    };
    let chunk = SnapshotChunk {
        at: SnapshotCursor { file: at.file, offset: at.offset },
        bytes: chunk.bytes.into(),
        file_hash,
    };
    let mut writer = writer;
    blocking(move || writer.write(&chunk).map(|()| writer)).await
}

async fn install(raft: &Raft, vote: Vote, handle: SnapshotHandle) -> Result<Vote, pb::Refusal> {
    let meta = codec::snapshot_meta(handle.header()).map_err(|_| malformed())?;
    let snapshot = Snapshot { meta, snapshot: handle };
    match raft.install_full_snapshot(vote, snapshot).await {
        Ok(response) => Ok(response.vote),
        Err(fatal) => Err(refusal(Reason::NotServing, fatal.to_string())),
    }
}

fn to_cursor(cursor: SnapshotCursor) -> pb::SnapshotCursor {
    pb::SnapshotCursor { file: cursor.file, offset: cursor.offset }
}

fn malformed() -> pb::Refusal {
    refusal(Reason::Malformed, "the snapshot frame is malformed")
}

/// The next frame; `None` if the stream broke or ended.
async fn next(source: &mut dyn FrameSource) -> Result<Option<Frame>, pb::Refusal> {
    let Ok(Some(bytes)) = source.recv(FRAME_WAIT).await else {
        return Ok(None);
    };
    let frame = pb::SnapshotFrame::decode(bytes).map_err(|_| malformed())?;
    frame.body.map(Some).ok_or_else(malformed)
}

async fn send(sink: &mut dyn FrameSink, body: Reply) -> bool {
    let reply = pb::SnapshotReply { body: Some(body) };
    sink.send(Bytes::from(reply.encode_to_vec())).await.is_ok()
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ReceiveError> + Send + 'static,
) -> Result<T, pb::Refusal> {
    match host::blocking(work).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(error)) => Err(refusal(Reason::Unavailable, error.to_string())),
        Err(_) => Err(refusal(Reason::Unavailable, "receiving the snapshot failed")),
    }
}
