//! Prepares the cluster, and starts and stops the clients.

use crate::exchange::{Exchange, Nodes, Request, Response, Secret, Verb};
use crate::generator::Generator;
use crate::http::{HttpNodes, Target};
use crate::keyholders::KeyHolders;
use crate::plan::{Plan, PlanError};
use crate::recorder::{Recorder, UnexpectedResponses};
use crate::rng::Rng;
use crate::session::Session;
use holdfast_check::Outcome;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Minimum pause after a refusal, so that a failed node is not flooded.
const BACKOFF_MS: u64 = 20;
/// Time limit for each step of the preparation.
const PREPARATION: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);

/// Why a workload could not start.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// Invalid plan.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The HTTP client could not be created, for example because of an invalid CA certificate.
    #[error("cannot create the HTTP client")]
    Http(#[source] reqwest::Error),
    /// A step did not succeed in time.
    #[error("preparing the cluster: {step} failed for {seconds} s, last status: {last}")]
    Cluster {
        /// The start of the path.
        step: String,
        /// Status of the last response, or why there was none.
        last: String,
        /// The time limit.
        seconds: u64,
    },
}

/// A running workload. Dropping it stops it without waiting.
pub struct Workload {
    holders: Arc<KeyHolders>,
    clients: JoinSet<()>,
    unsealing: JoinSet<()>,
    /// Sealing ends when the sender is dropped.
    sealing: Option<(oneshot::Sender<()>, JoinSet<()>)>,
}

/// A workload whose clients have stopped. Key holders go on until it is dropped.
pub struct Finished {
    holders: Arc<KeyHolders>,
    _unsealing: JoinSet<()>,
}

/// Statistics of a workload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Keys used.
    pub keys: u64,
    /// Canaries written to cubbyholes and read back.
    pub cubbyholes: u64,
    /// Acknowledged seals.
    pub seals: u64,
    /// Unsealed nodes.
    pub unseals: u64,
    /// Responses that contradict the API documentation.
    pub unexpected: UnexpectedResponses,
}

impl Workload {
    /// Prepares a cluster of real processes, and starts clients and key holders.
    ///
    /// # Errors
    /// If the plan is invalid, or the cluster is not ready in time.
    pub async fn start(target: Target, plan: Plan, recorder: Recorder) -> Result<Self, SetupError> {
        let timeout = Duration::from_millis(plan.timeout_ms);
        let nodes = HttpNodes::new(&target, timeout).map_err(SetupError::Http)?;
        let shares = (target.shares, target.threshold);
        Self::start_on(Arc::new(nodes), shares, plan, recorder).await
    }

    /// Like [`start`](Self::start), for any nodes. `shares` are the shares and how many of them unseal a node; without
    /// any there are no key holders.
    pub async fn start_on(
        nodes: Arc<dyn Nodes>,
        shares: (Vec<Secret>, usize),
        plan: Plan,
        recorder: Recorder,
    ) -> Result<Self, SetupError> {
        plan.validate()?;
        let session = Arc::new(Session::new(nodes, plan, recorder));
        prepare(&session).await?;
        let (mut clients, mut unsealing) = (JoinSet::new(), JoinSet::new());
        for number in 0..session.plan.clients + session.plan.readers {
            clients.spawn(run_client(Arc::clone(&session), number));
        }
        let holders = Arc::new(KeyHolders::new(session, shares));
        if holders.exist() {
            for node in holders.session.nodes.ids() {
                unsealing.spawn(Arc::clone(&holders).keep_unsealed(node));
            }
        }
        Ok(Self { holders, clients, unsealing, sealing: None })
    }

    /// Starts sealing the cluster periodically, if the plan says so. A sealed cluster accepts no writes, so throughput
    /// must be measured outside of this time.
    pub fn begin_sealing(&mut self) {
        let plan = self.holders.session.plan.sealing;
        if let Some(sealing) = plan.filter(|_| self.holders.exist() && self.sealing.is_none()) {
            let (stop, stopped) = oneshot::channel();
            let mut task = JoinSet::new();
            task.spawn(Arc::clone(&self.holders).seal_periodically(sealing, stopped));
            self.sealing = Some((stop, task));
        }
    }

    /// Stops sealing. Waits for a seal in progress.
    pub async fn end_sealing(&mut self) {
        if let Some((stop, task)) = self.sealing.take() {
            drop(stop);
            task.join_all().await;
        }
    }

    /// All patterns that must not appear in any file, log or packet: canaries, tokens and shares. New tokens are added
    /// while clients run. Do not print them.
    #[must_use]
    pub fn canaries(&self) -> Vec<Vec<u8>> {
        self.holders.canaries()
    }

    /// The statistics so far.
    #[must_use]
    pub fn stats(&self) -> Stats {
        stats(&self.holders)
    }

    /// Stops all clients after their current operation.
    ///
    /// # Panics
    /// If a client panicked, because its records are not reliable.
    pub async fn stop(mut self) -> Finished {
        self.holders.session.stopping.store(true, Ordering::Relaxed);
        self.end_sealing().await;
        self.clients.join_all().await;
        Finished { holders: self.holders, _unsealing: self.unsealing }
    }
}

impl Finished {
    pub(crate) fn session(&self) -> &Session {
        &self.holders.session
    }

    /// See [`Workload::canaries`].
    #[must_use]
    pub fn canaries(&self) -> Vec<Vec<u8>> {
        self.holders.canaries()
    }

    /// The statistics.
    #[must_use]
    pub fn stats(&self) -> Stats {
        stats(&self.holders)
    }
}

fn stats(holders: &KeyHolders) -> Stats {
    Stats {
        keys: holders.session.keys.count(),
        cubbyholes: holders.session.cubbyholes.load(Ordering::Relaxed),
        seals: holders.seals.load(Ordering::Relaxed),
        unseals: holders.unseals.load(Ordering::Relaxed),
        unexpected: holders.session.recorder.unexpected(),
    }
}

/// Performs generated operations until the workload stops or the recorder is full.
async fn run_client(session: Arc<Session>, number: u32) {
    let rng = Rng::new(session.plan.seed, &format!("pauses of client {number}"));
    let period = session.plan.rate_per_client.map_or(0.0, f64::recip);
    let period_ms = u64::try_from(Duration::from_secs_f64(period).as_millis()).unwrap_or(0);
    let mut client = session.client();
    for step in Generator::new(&session.plan, number) {
        let began = Instant::now();
        let Some(outcome) = client.perform(step).await else {
            return;
        };
        if session.stopping.load(Ordering::Relaxed) {
            return;
        }
        let backoff_ms = match outcome {
            Outcome::Ok(_) | Outcome::CasMismatch | Outcome::Denied => 0,
            _ => rng.number(BACKOFF_MS..3 * BACKOFF_MS),
        };
        let next = Duration::from_millis(rng.number(period_ms / 2..period_ms * 3 / 2 + 1));
        let pause = next.saturating_sub(began.elapsed()).max(Duration::from_millis(backoff_ms));
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}

/// Creates what the clients use, and waits until every node has it.
async fn prepare(session: &Session) -> Result<(), SetupError> {
    let (nodes, root) = (&*session.nodes, session.nodes.root_token());
    for (path, body) in session.preparations() {
        insist(nodes, &nodes.ids(), Request::write(path, Some(&root), body)).await?;
    }
    let (probe, _) = session.probe();
    let read = Request::new(Verb::Read, probe, Some(&root));
    for node in nodes.ids() {
        insist(nodes, &[node], read.clone()).await?;
    }
    Ok(())
}

/// Sends a request to one node after another until it succeeds or what it creates exists.
///
/// # Errors
/// If that takes longer than 30 seconds.
pub async fn insist(
    nodes: &dyn Nodes,
    ids: &[u64],
    request: Request,
) -> Result<Response, SetupError> {
    let ends = Instant::now() + PREPARATION;
    let mut last = String::new();
    for node in ids.iter().cycle().take_while(|_| Instant::now() < ends) {
        last = match nodes.exchange(*node, request.clone()).await {
            Exchange::Answered(response) if response.is_ok() || response.says("in use") => {
                return Ok(response);
            }
            Exchange::Answered(response) => response.status.to_string(),
            Exchange::NotSent => "no connection".to_owned(),
            Exchange::Lost => "no response".to_owned(),
        };
        tokio::time::sleep(PAUSE).await;
    }
    Err(SetupError::Cluster {
        // The rest may be a name.
        step: request.path.split('-').next().unwrap_or_default().to_owned(),
        last,
        seconds: PREPARATION.as_secs(),
    })
}
