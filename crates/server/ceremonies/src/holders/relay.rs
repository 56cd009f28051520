//! Passes a key holder's request to the node that can answer it, because a load balancer picks any.
//!
//! A member without keys can send these too. So they carry no token, and reach only routes that anyone may call.

use super::OPEN_PATHS;
use super::webhook::HolderWebhook;
use crate::progress::own_progress;
use futures::future::{BoxFuture, join_all};
use holdfast_barrier::{CommitError, Freshness, challenge_issuer};
use holdfast_contract::{Client, Incoming, Operation, Refusal, Reply};
use holdfast_core::Core;
use holdfast_core::request::Request;
use holdfast_types::{CanonPath, NodeId, hyphenated};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// Maximum time that a node waits for the answer to a key holder's request that it has relayed.
const RELAY_TIME_MAX: Duration = Duration::from_secs(40);
const PROGRESS_WAIT: Duration = Duration::from_secs(1);

/// The node on which a ceremony's request runs.
pub trait CeremonyHost: Sync {
    fn core(&self) -> &Core;
    fn peer_progress(&self) -> &PeerProgress;
    fn webhook(&self) -> &HolderWebhook;
    /// Where links for key holders lead. No host without keys can choose it.
    fn holder_address(&self) -> Option<String>;
    /// Runs a request through the whole pipeline.
    fn process(&self, incoming: Incoming) -> BoxFuture<'_, Result<Reply, Refusal>>;
}

/// What a node asks a peer. It is encoded as JSON.
#[derive(Serialize, Deserialize)]
enum RelayedQuestion {
    Progress,
    Post(String, Map<String, Json>, Option<SocketAddr>),
}

#[derive(Serialize, Deserialize)]
enum RelayedAnswer {
    Done(Json),
    Invalid(String),
    RateLimited(String),
    Unavailable(String),
    Unknown(String),
}

async fn ask(
    core: &Core,
    node: NodeId,
    question: &RelayedQuestion,
    wait: Duration,
) -> Result<Json, Refusal> {
    let question = Zeroizing::new(serde_json::to_vec(question).expect("it is JSON"));
    let answer = core.barrier.relay(node, &question, wait).await.and_then(|bytes| {
        serde_json::from_slice(&bytes).map_err(|_| "its answer is malformed".to_owned())
    });
    let lost = |why| {
        RelayedAnswer::Unknown(format!(
            "node {} did not answer ({why}); check the ceremony, and try again",
            node.0
        ))
    };
    match answer.unwrap_or_else(lost) {
        RelayedAnswer::Done(reply) => Ok(reply),
        RelayedAnswer::Invalid(why) => Err(Refusal::Invalid(why)),
        RelayedAnswer::RateLimited(why) => Err(Refusal::RateLimited(why)),
        RelayedAnswer::Unavailable(why) => Err(Refusal::Unavailable(why)),
        RelayedAnswer::Unknown(why) => Err(CommitError::Unknown(why).into()),
    }
}

/// The reply of the node that `field` names; `None` if that is this one.
pub(crate) async fn to_node(
    core: &Core,
    field: &str,
    node: Option<NodeId>,
    request: &Request,
) -> Result<Option<Reply>, Refusal> {
    let status = core.barrier.replica().status();
    if node == Some(status.node) {
        return Ok(None);
    }
    let node = node
        .filter(|node| status.members.iter().any(|member| member.id == *node))
        .ok_or_else(|| Refusal::field(field, "is not that of a node of this cluster"))?;
    let path = request.path.as_str().trim_end_matches('/').to_owned();
    let question = RelayedQuestion::Post(path, request.body.clone(), request.client.address);
    Ok(Some(Reply::bare(ask(core, node, &question, RELAY_TIME_MAX).await?)))
}

/// The reply of the node that has issued a challenge; `None` if that is this one, and the challenge is valid.
pub(super) async fn to_issuer(
    core: &Core,
    challenge: &str,
    request: &Request,
) -> Result<Option<Reply>, Refusal> {
    let relayed = to_node(core, "challenge", challenge_issuer(challenge), request).await?;
    if relayed.is_none() {
        super::requests::check_challenge(core, challenge, None)?;
    }
    Ok(relayed)
}

/// What the other nodes know of unsealing and recovery. Anyone can ask, so concurrent requests share one round.
#[derive(Default)]
pub struct PeerProgress(tokio::sync::Mutex<(Option<Instant>, Vec<Json>)>);

impl PeerProgress {
    pub(crate) async fn get(&self, core: &Core) -> Vec<Json> {
        let arrived = Some(Instant::now());
        let mut round = self.0.lock().await;
        if round.0 <= arrived {
            let (started, status) = (Instant::now(), core.barrier.replica().status());
            let others = status.members.iter().filter(|one| one.id != status.node);
            let asked =
                others.map(|one| ask(core, one.id, &RelayedQuestion::Progress, PROGRESS_WAIT));
            *round = (Some(started), join_all(asked).await.into_iter().flatten().collect());
        }
        round.1.clone()
    }
}

/// Answers what another node has relayed.
pub async fn answer(host: &dyn CeremonyHost, question: &[u8]) -> Vec<u8> {
    let result = match serde_json::from_slice(question) {
        Ok(RelayedQuestion::Progress) => own_progress(host.core()).map(|mut progress| {
            progress["called"] = host.webhook().ages();
            progress
        }),
        Ok(RelayedQuestion::Post(path, body, from))
            if path == "sys/recover" || OPEN_PATHS.contains(&path.as_str()) =>
        {
            call(host, Operation::Write, &path, body, from).await
        }
        _ => Err(Refusal::Unsupported),
    };
    let answer = match result {
        Ok(reply) => RelayedAnswer::Done(reply),
        Err(Refusal::RateLimited(why)) => RelayedAnswer::RateLimited(why),
        Err(Refusal::Commit(CommitError::Unknown(why))) => RelayedAnswer::Unknown(why),
        Err(why) if why.depends_on_state() => RelayedAnswer::Invalid(why.to_string()),
        Err(why) => RelayedAnswer::Unavailable(why.to_string()),
    };
    serde_json::to_vec(&answer).expect("it is JSON")
}

/// Runs a request without a token through the pipeline, so that guards, limits and audit apply as to any other.
pub(super) async fn call(
    host: &dyn CeremonyHost,
    operation: Operation,
    path: &str,
    body: Map<String, Json>,
    address: Option<SocketAddr>,
) -> Result<Json, Refusal> {
    let mut id = [0; 16];
    host.core().barrier.environment().fill(&mut id);
    let incoming = Incoming {
        request_id: hyphenated(id),
        operation,
        path: CanonPath::parse(path).map_err(|_| Refusal::Internal("path of a ceremony"))?,
        namespace: String::new(),
        token: None,
        body,
        query: Vec::new(),
        client: Client { address, ..Client::default() },
        freshness: Freshness::Linearizable,
    };
    Ok(host.process(incoming).await?.data.into())
}
