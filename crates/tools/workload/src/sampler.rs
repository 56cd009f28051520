//! Polls the state of every node.
//!
//! A sample must show a single moment. Term and leader come from one response (`sys/leader`), so that no sample mixes
//! two terms. Only the seal state and the role of a non-leader come from a second one (`sys/health`). A sample during
//! which the node was restarted is discarded.

use crate::exchange::{Exchange, Nodes, Request, Response, Verb};
use crate::http::{HttpNodes, Target};
use crate::recorder::Recorder;
use crate::workload::SetupError;
use holdfast_check::{NodeSample, NodeState};
use parking_lot::Mutex;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// Timeout after which a node counts as down.
const PATIENCE: Duration = Duration::from_millis(500);
/// Maximum number of samples.
const SAMPLES_MAX: usize = 1_000_000;

/// The number of starts of each node, shared by all clones. Starts at 1.
///
/// Call [`increment`](Self::increment) after the old process has ended and before the next one starts. Otherwise
/// samples are assigned to the wrong process.
#[derive(Clone, Debug)]
pub struct StartCounts(Arc<BTreeMap<u64, AtomicU64>>);

impl StartCounts {
    /// Creates the counters.
    #[must_use]
    pub fn new(nodes: impl IntoIterator<Item = u64>) -> Self {
        let counts = nodes.into_iter().map(|id| (id, AtomicU64::new(1)));
        Self(Arc::new(counts.collect()))
    }

    /// Counts a start.
    pub fn increment(&self, node: u64) {
        if let Some(count) = self.0.get(&node) {
            count.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn of(&self, node: u64) -> u64 {
        let count = self.0.get(&node);
        count.map_or(0, |count| count.load(Ordering::SeqCst))
    }
}

/// A running sampler. Dropping it stops it.
pub struct Sampler {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

struct Shared {
    nodes: Arc<dyn Nodes>,
    recorder: Recorder,
    start_counts: StartCounts,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    samples: Vec<NodeSample>,
    latest: BTreeMap<u64, NodeSample>,
}

impl Sampler {
    /// Starts polling every node at this interval. Times are those of the recorder.
    pub fn start(
        target: &Target,
        recorder: &Recorder,
        start_counts: &StartCounts,
        period: Duration,
    ) -> Result<Self, SetupError> {
        let nodes = HttpNodes::new(target, PATIENCE).map_err(SetupError::Http)?;
        Ok(Self::start_on(Arc::new(nodes), recorder, start_counts, period))
    }

    /// Like [`start`](Self::start), by any way to the nodes whose starts are counted.
    #[must_use]
    pub fn start_on(
        nodes: Arc<dyn Nodes>,
        recorder: &Recorder,
        start_counts: &StartCounts,
        period: Duration,
    ) -> Self {
        let shared = Arc::new(Shared {
            nodes,
            recorder: recorder.clone(),
            start_counts: start_counts.clone(),
            state: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        for node in start_counts.0.keys().copied() {
            let shared = Arc::clone(&shared);
            tasks.spawn(async move {
                let mut ticks = tokio::time::interval(period);
                ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
                loop {
                    ticks.tick().await;
                    shared.look(node).await;
                }
            });
        }
        Self { shared, tasks }
    }

    /// The latest sample of each node, in order of ids.
    #[must_use]
    pub fn latest(&self) -> Vec<NodeSample> {
        self.shared.state.lock().latest.values().cloned().collect()
    }

    /// The leader with the highest term among the latest samples.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        let leaders = self.latest().into_iter().filter(|sample| sample.state == NodeState::Leader);
        leaders.max_by_key(|sample| sample.term).map(|sample| sample.node)
    }

    /// Stops polling and returns all samples in order of time.
    pub async fn stop(mut self) -> Vec<NodeSample> {
        self.tasks.shutdown().await;
        let mut samples = std::mem::take(&mut self.shared.state.lock().samples);
        samples.sort_by_key(|sample| sample.at_ns);
        samples
    }
}

impl Shared {
    async fn look(&self, node: u64) {
        let life = self.start_counts.of(node);
        let ask = |path: &str| {
            let request = Request::new(Verb::Read, path, None);
            self.nodes.exchange(node, request)
        };
        let leader = ask("sys/leader").await;
        let at_ns = self.recorder.now_ns();
        let health = match &leader {
            Exchange::Answered(_) => ask("sys/health").await,
            Exchange::NotSent | Exchange::Lost => Exchange::NotSent,
        };
        if self.start_counts.of(node) != life {
            return;
        }
        let sample = NodeSample { node, life, at_ns, ..read(&leader, &health) };
        let mut state = self.state.lock();
        state.latest.insert(node, sample.clone());
        if state.samples.len() < SAMPLES_MAX {
            state.samples.push(sample);
        }
    }
}

/// Combines both responses. A node is down if one is missing, or if it reports that it has stopped.
fn read(leader: &Exchange, health: &Exchange) -> NodeSample {
    let mut sample = NodeSample {
        node: 0,
        life: 0,
        at_ns: 0,
        state: NodeState::Down,
        sealed: false,
        term: 0,
        leader: None,
        committed: 0,
        applied: 0,
        digests: Vec::new(),
    };
    let (Exchange::Answered(leader), Exchange::Answered(health)) = (leader, health) else {
        return sample;
    };
    let leads = leader.body["is_self"] == Json::Bool(true);
    let role = health.body["role"].as_str();
    // A stopped node has ended consensus for good and counts as down, not as quarantined. If it was still leader in the
    // first response, that remains true.
    if leader.status != 200 || !leads && role == Some("stopped") {
        return sample;
    }
    let number = |field: &str| leader.body[field].as_u64();
    sample.state = state(leads, role, health);
    sample.sealed = health.body["sealed"].as_bool().unwrap_or(false);
    sample.term = number("raft_term").unwrap_or(0);
    sample.leader = number("leader_id");
    sample.committed = number("raft_committed_index").unwrap_or(0);
    sample.applied = number("raft_applied_index").unwrap_or(0);
    sample
}

fn state(leads: bool, role: Option<&str>, health: &Response) -> NodeState {
    match role {
        _ if leads => NodeState::Leader,
        Some("candidate") => NodeState::Candidate,
        Some("learner") => NodeState::Learner,
        Some("quarantined") => NodeState::Quarantined,
        // A node that cannot read its own state is quarantined and returns 503 without a role.
        None if health.status == 503 => NodeState::Quarantined,
        // A node with the role "leader" became leader after the first response.
        _ => NodeState::Follower,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqwest::header::HeaderMap;
    use serde_json::json;

    fn answered(status: u16, body: &Json) -> Exchange {
        let body = body.to_string();
        Exchange::Answered(Response::new(status, &HeaderMap::new(), body.as_bytes()))
    }

    #[test]
    fn samples_do_not_mix_two_terms() {
        let sampled = |leads: bool, health: Json| {
            let leader = json!({ "is_self": leads, "raft_term": 5, "leader_id": 2,
                "raft_committed_index": 9, "raft_applied_index": 8 });
            let status = if health["role"].is_null() { 503 } else { 200 };
            read(&answered(200, &leader), &answered(status, &health))
        };
        let found = sampled(false, json!({ "sealed": true, "role": "leader" }));
        assert_eq!((found.state, found.term, found.leader), (NodeState::Follower, 5, Some(2)));
        assert_eq!((found.sealed, found.committed, found.applied), (true, 9, 8));
        let down = read(&answered(200, &Json::Null), &Exchange::Lost);
        assert_eq!(down.state, NodeState::Down);
        assert_eq!(sampled(false, json!({ "role": "stopped" })), down);
        for (leads, role, state) in [
            (true, json!("follower"), NodeState::Leader),
            (true, json!("stopped"), NodeState::Leader),
            (false, json!("candidate"), NodeState::Candidate),
            (false, json!("learner"), NodeState::Learner),
            (false, json!("quarantined"), NodeState::Quarantined),
            (false, Json::Null, NodeState::Quarantined),
        ] {
            assert_eq!(sampled(leads, json!({ "role": role })).state, state);
        }
    }
}
