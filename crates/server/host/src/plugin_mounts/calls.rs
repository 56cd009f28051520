//! Sends the calls of plugins to the leader.
//!
//! - A call carries the index that its node has applied, after a linearizable read. The leader waits for that index, and then
//!   checks that its process owns the mount. So even an answer from the plugin's cache is linearizable.
//! - A call is sent again only if it certainly did not run.
//! - Once the leader has begun a call, it finishes it, also if nobody waits for the answer.

use super::PluginMounts;
use super::fence::{self, PluginInstance};
use super::probe::BackendProbe;
use holdfast_barrier::{CommitError, PeerCallError};
use holdfast_connectors::plugin::backend::{BackendDescription, CALL_TIME_MAX};
use holdfast_contract::{BoxFuture, Context, Lookup, LookupError, PluginGuard, Refusal, Work};
use holdfast_types::{MountId, NodeId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

/// Maximum time that a call of a plugin waits for a leader.
const LEADER_WAIT: Duration = Duration::from_secs(5);
/// Maximum time that a call waits for the process of its plugin to start.
pub(super) const START_WAIT: Duration = Duration::from_secs(15);
const RESEND_PAUSE: Duration = Duration::from_millis(20);
/// Interval at which a node that waits for an answer checks whether another one has taken over the mount.
const TAKEOVER_INTERVAL: Duration = Duration::from_millis(200);

/// A call of the plugin of a mount. Has no `Debug`, because the request contains secrets.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct PluginCall {
    pub mount: MountId,
    pub purpose: CallPurpose,
    /// An encoded `BackendRequest`.
    pub request: Vec<u8>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub enum CallPurpose {
    /// A client's request.
    Request {
        /// The guard under which it was admitted.
        guard: PluginGuard,
        /// Whether the client may also write a target that exists.
        may_update: bool,
    },
    /// Whether the target of a write exists.
    Existence,
    /// The revocation of the lease with this path.
    Revocation(String),
    /// Help, a renewal, or periodic work.
    Other,
}

/// Has no `Debug`, because the reply contains secrets.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct CallAnswer {
    /// The index that the leader had applied after the call.
    pub index: u64,
    /// An encoded `RequestReply` or `ExistenceReply`.
    pub reply: Vec<u8>,
    /// The path of the pending lease of the secret in the reply.
    pub lease: Option<String>,
    /// Whether that lease exceeds a quota.
    pub exceeds_quota: bool,
}

/// Why a call has no answer. It has not run, except with [`CallFault::Unknown`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CallFault {
    #[error("the leader, which runs the mount's plugin, cannot be reached: {0}")]
    NoLeader(String),
    /// A retry can help.
    #[error("{0}")]
    Busy(String),
    /// The mount is paused or disabled.
    #[error("{0}")]
    Refused(String),
    /// The process cannot start.
    #[error("{0}")]
    NotStarted(String),
    #[error("{0}")]
    Unknown(String),
}

impl CallFault {
    pub(super) fn unexpected() -> Self {
        Self::Unknown("the leader sent an unexpected answer".to_owned())
    }

    pub(super) fn busy(why: impl ToString) -> Self {
        Self::Busy(why.to_string())
    }

    /// For a call that a client can repeat, whether it has run or not.
    #[must_use]
    pub fn without_effect(self) -> Self {
        match self {
            Self::Unknown(why) => Self::Busy(why),
            other => other,
        }
    }

    /// For a client without a token, who must not learn the node's paths or the plugin's output.
    #[must_use]
    pub fn without_details(self) -> Self {
        match self {
            Self::NotStarted(_) => Self::NotStarted(
                "the mount's plugin cannot start; the leader's log and sys/jobs say why".to_owned(),
            ),
            other => other,
        }
    }
}

impl From<CallFault> for Refusal {
    fn from(fault: CallFault) -> Self {
        match fault {
            CallFault::NoLeader(_) | CallFault::Busy(_) => Self::Unavailable(fault.to_string()),
            CallFault::Refused(why) => Self::Invalid(why),
            CallFault::NotStarted(why) => Self::Upstream(why),
            CallFault::Unknown(why) => CommitError::Unknown(why).into(),
        }
    }
}

/// A message between nodes. Encoded with `postcard`: append new variants and never change old ones.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum PeerQuestion {
    /// With the index that the sender has applied.
    Call(u64, PluginCall),
    Probe(BackendProbe),
    /// A new leader asks the node of a process to end it.
    Release(MountId, PluginInstance),
}

/// The answer to a [`PeerQuestion`], with the same rule.
#[derive(Serialize, Deserialize)]
pub(super) enum PeerAnswer {
    Called(CallAnswer),
    Described(BackendDescription),
    Released,
    /// The process still finishes its calls.
    Draining,
}

impl PluginMounts {
    /// Calls the plugin of a mount. This node must have read the state linearizably since the request began.
    pub async fn call(self: &Arc<Self>, call: PluginCall) -> Result<CallAnswer, CallFault> {
        match self.ask_leader(PeerQuestion::Call(self.applied()?, call)).await? {
            PeerAnswer::Called(answer) => Ok(answer),
            _ => Err(CallFault::unexpected()),
        }
    }

    pub(super) fn applied(&self) -> Result<u64, CallFault> {
        Ok(self.barrier.replica().view().map_err(CallFault::busy)?.position().index)
    }

    pub(super) async fn ask_leader(
        self: &Arc<Self>,
        question: PeerQuestion,
    ) -> Result<PeerAnswer, CallFault> {
        let deadline = Instant::now() + LEADER_WAIT;
        loop {
            let answer = match self.barrier.replica().node_and_leader() {
                (own, Some(leader)) if own == leader => self.answer(question.clone()).await,
                (_, Some(leader)) => tokio::select! {
                    biased;
                    answer = self.ask(leader, &question, START_WAIT + CALL_TIME_MAX + LEADER_WAIT) => answer,
                    () = self.until_taken_over(leader, &question) => {
                        Err(CallFault::Unknown("the leader changed during the call of the plugin".to_owned()))
                    }
                },
                (_, None) => Err(CallFault::NoLeader("no leader is known".to_owned())),
            };
            match answer {
                Err(CallFault::NoLeader(_)) if Instant::now() < deadline => {
                    sleep(RESEND_PAUSE).await
                }
                answer => return answer,
            }
        }
    }

    pub(super) async fn ask(
        &self,
        node: NodeId,
        question: &PeerQuestion,
        time: Duration,
    ) -> Result<PeerAnswer, CallFault> {
        let question = postcard::to_vec(question).expect("plain data that postcard can encode");
        match self.barrier.ask_plugin_host(node, &question, time).await {
            Ok(answer) => {
                postcard::from_bytes(&answer).unwrap_or_else(|_| Err(CallFault::unexpected()))
            }
            Err(PeerCallError::NotDone(why)) => Err(CallFault::NoLeader(why)),
            Err(PeerCallError::Unknown(why)) => Err(CallFault::Unknown(why)),
        }
    }

    /// Ends the wait for a node that has died or is paused, sooner than its connection times out.
    async fn until_taken_over(&self, asked: NodeId, question: &PeerQuestion) {
        let PeerQuestion::Call(_, call) = question else {
            return std::future::pending().await;
        };
        let is_taken_over = || {
            let leader = self.barrier.replica().node_and_leader().1.filter(|now| *now != asked);
            let mut txn = self.barrier.begin_local().ok()?;
            Some(fence::load(&mut txn, call.mount).ok()??.node == leader?.0)
        };
        loop {
            sleep(TAKEOVER_INTERVAL).await;
            if is_taken_over() == Some(true) {
                // The answer may be on its way.
                return sleep(TAKEOVER_INTERVAL).await;
            }
        }
    }

    /// Answers the question of another node.
    pub async fn answer_peer(self: &Arc<Self>, from: NodeId, message: &[u8]) -> Vec<u8> {
        let answer = |question: Zeroizing<Vec<u8>>| async move {
            let answer = match postcard::from_bytes(&question) {
                Ok(question) => self.answer(question).await,
                Err(_) => Err(CallFault::busy("the leader does not know the call; upgrade it")),
            };
            postcard::to_vec(&answer).expect("plain data that postcard can encode")
        };
        self.barrier.answer_plugin_call(from, message, answer).await
    }

    async fn answer(self: &Arc<Self>, question: PeerQuestion) -> Result<PeerAnswer, CallFault> {
        let this = Arc::clone(self);
        let answer = tokio::spawn(async move {
            match question {
                PeerQuestion::Call(index, call) => {
                    let applied = this.barrier.replica().wait_applied(index, LEADER_WAIT).await;
                    applied.map_err(|why| CallFault::NoLeader(why.to_string()))?;
                    this.serve(call).await.map(PeerAnswer::Called)
                }
                PeerQuestion::Probe(probe) => this.probe(&probe).await.map(PeerAnswer::Described),
                PeerQuestion::Release(mount, instance) => Ok(this.release(mount, instance)),
            }
        });
        answer
            .await
            .unwrap_or_else(|_| Err(CallFault::Unknown("the call was interrupted".to_owned())))
    }
}

/// A call as a lookup. `CHANGES` says whether it can change another system.
#[derive(Clone, PartialEq)]
struct CallLookup<const CHANGES: bool>(PluginCall);

impl<const CHANGES: bool> Lookup for CallLookup<CHANGES> {
    type Answer = Result<CallAnswer, CallFault>;
    const WORK: Work = if CHANGES { Work::Change } else { Work::Network };

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        let call = async { PluginMounts::current()?.call(self.0.clone()).await };
        Box::pin(async { Ok(call.await) })
    }
}

/// Calls the plugin of the context's mount, and decodes its reply. The question must be the same in each evaluation.
pub(super) fn look_up<const CHANGES: bool, R: prost::Message + Default>(
    ctx: &mut Context<'_>,
    purpose: CallPurpose,
    request: &impl prost::Message,
) -> Result<R, Refusal> {
    let call = PluginCall { mount: ctx.mount.id, purpose, request: request.encode_to_vec() };
    match &*ctx.lookup(&CallLookup::<CHANGES>(call))? {
        Ok(answer) => decode(&answer.reply),
        Err(fault) if CHANGES || ctx.caller.is_some() => Err(fault.clone().without_effect().into()),
        Err(fault) => Err(fault.clone().without_effect().without_details().into()),
    }
}

pub(super) fn decode<R: prost::Message + Default>(bytes: &[u8]) -> Result<R, Refusal> {
    R::decode(bytes).map_err(|_| Refusal::Internal("message of a plugin"))
}
