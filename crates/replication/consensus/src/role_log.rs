//! Logs the changes of this node's Raft role, of the leader and of the quorum.
//!
//! openraft reports states, not their causes, so the reasons are derived from two consecutive states. The task only
//! reads. It wakes when the role, the vote or the membership changes, and on a follower for each message of the leader.

use crate::inner::{Inner, Phase};
use crate::panic_alarm::watched;
use crate::raft_types::{Metrics, TypeConfig};
use crate::unknown_peers::has_no_leader_for;
use holdfast_proto::peer::v1 as pb;
use openraft::ServerState;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tracing::level_filters::LevelFilter;

/// Interval at which the quorum is checked. Raft's state does not change when it is lost.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of log messages about roles and leaders in 30 seconds. Further ones have the level
/// `debug`, and a warning counts them.
const MESSAGES_MAX: u32 = 20;
const PERIOD: Duration = Duration::from_secs(30);

const ROLE_CHANGED: &str = "raft role changed";
const NEW_LEADER: &str = "new leader elected";
const NO_QUORUM: &str = "no quorum";
const QUORUM_RESTORED: &str = "quorum restored";

/// The term of the last leader that began a leadership transfer, as far as this node knows, or 0.
#[derive(Default)]
pub(crate) struct LastTransfer(AtomicU64);

impl LastTransfer {
    pub(crate) fn note(&self, term: u64) {
        self.0.store(term, Ordering::Relaxed);
    }

    pub(crate) fn note_request(&self, request: &pb::TransferRequest) {
        if let Some(leader) = request.from_leader.and_then(|vote| vote.leader) {
            self.note(leader.term);
        }
    }

    /// Whether the election of this term is that of a transfer.
    fn began(&self, term: u64) -> bool {
        term > 1 && self.0.load(Ordering::Relaxed) == term - 1
    }
}

/// Starts the task, unless the process has no log. So the schedules of simulations do not depend on it.
pub(crate) fn start(inner: &Arc<Inner>, tasks: &mut JoinSet<()>) {
    if LevelFilter::current() != LevelFilter::OFF {
        tasks.spawn(watched(inner, run(Arc::clone(inner))));
    }
}

async fn run(inner: Arc<Inner>) {
    let mut phase = inner.phase.subscribe();
    let mut first_reason = "start";
    loop {
        let running = match &*phase.borrow_and_update() {
            Phase::Running(raft) => Some((raft.metrics(), raft.server_metrics())),
            _ => None,
        };
        if let Some((metrics, changes)) = running {
            follow(&inner, metrics, changes, first_reason).await;
            // Nothing else starts Raft again.
            first_reason = "quorum recovery";
        }
        if phase.changed().await.is_err() {
            return;
        }
    }
}

/// Returns when Raft has stopped.
async fn follow(
    inner: &Inner,
    metrics: WatchReceiverOf<TypeConfig, Metrics>,
    mut changes: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    first_reason: &'static str,
) {
    let mut history = History::new(first_reason, inner.timing.failover());
    let mut budget = Budget::new(Instant::now());
    loop {
        let observed = Observed::of(inner, &metrics.borrow_watched());
        if let Some(observed) = observed {
            let (state, now) = (observed.state, Instant::now());
            let (role, term, leader) = (name(state.role), state.term, state.leader);
            if let Some(messages) = budget.renew(now) {
                tracing::warn!(
                    messages,
                    role,
                    term,
                    leader,
                    "frequent elections, messages omitted"
                );
            }
            for (text, reason) in history.add(observed, now) {
                if !budget.take() {
                    tracing::debug!(role, term, leader, reason, "{text}");
                } else if text == NO_QUORUM {
                    tracing::warn!(role, term, leader, reason, "{text}");
                } else {
                    tracing::info!(role, term, leader, reason, "{text}");
                }
            }
        }
        if let Ok(Err(_)) = timeout(CHECK_INTERVAL, changes.changed()).await {
            return;
        }
    }
}

const fn name(role: ServerState) -> &'static str {
    match role {
        ServerState::Leader => "leader",
        ServerState::Candidate => "candidate",
        ServerState::Follower => "follower",
        ServerState::Learner => "non-voter",
        ServerState::Shutdown => "stopped",
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct State {
    role: ServerState,
    term: u64,
    leader: Option<u64>,
}

#[derive(Clone, Copy)]
struct Observed {
    state: State,
    is_only_voter: bool,
    /// A leadership transfer began the term.
    is_transfer: bool,
    /// As far as this node knows, no quorum has acknowledged a leader for the time of a failover.
    is_unconfirmed: bool,
}

impl Observed {
    /// `None` until Raft has a membership, and after it has stopped. A quarantine and a shutdown
    /// have messages of their own.
    fn of(inner: &Inner, metrics: &Metrics) -> Option<Self> {
        let membership = metrics.membership_config.membership();
        if membership.nodes().next().is_none() || metrics.state == ServerState::Shutdown {
            return None;
        }
        Some(Self {
            state: State {
                role: metrics.state,
                term: metrics.current_term,
                leader: metrics.current_leader,
            },
            is_only_voter: membership.voter_ids().all(|voter| voter == metrics.id),
            is_transfer: inner.last_transfer.began(metrics.current_term),
            is_unconfirmed: has_no_leader_for(inner, metrics, inner.timing.failover()),
        })
    }

    /// Why the election of this term began. Only its candidate knows that a timeout did.
    const fn election_reason(&self) -> &'static str {
        match self.state.role {
            _ if self.is_transfer => "leadership transfer",
            _ if self.is_only_voter => "only voter",
            _ if self.state.term <= 1 => "new cluster",
            ServerState::Candidate | ServerState::Leader => "election timeout",
            _ => "election by another node",
        }
    }
}

/// What was logged about one run of Raft.
struct History {
    first_reason: &'static str,
    failover: Duration,
    /// The last state, and when it began.
    last: Option<(State, Instant)>,
    lacks_quorum: bool,
}

impl History {
    const fn new(first_reason: &'static str, failover: Duration) -> Self {
        Self { first_reason, failover, last: None, lacks_quorum: false }
    }

    /// The messages for an observation, each with its reason.
    fn add(&mut self, observed: Observed, now: Instant) -> Vec<(&'static str, &'static str)> {
        let new = observed.state;
        let Some((old, mut since)) = self.last else {
            self.last = Some((new, now));
            return vec![(ROLE_CHANGED, self.first_reason)];
        };
        let mut messages = Vec::new();
        if new != old {
            since = now;
            self.last = Some((new, now));
            let stands_again = new.role == ServerState::Candidate && new.term != old.term;
            if new.role != old.role || stands_again {
                messages.push((ROLE_CHANGED, self.role_reason(old, observed)));
            }
            if new.leader.is_some() && (new.leader, new.term) != (old.leader, old.term) {
                messages.push((NEW_LEADER, observed.election_reason()));
            }
        }
        if self.lacks_quorum && !observed.is_unconfirmed {
            self.lacks_quorum = false;
            messages.push((QUORUM_RESTORED, "a quorum acknowledges the leader"));
        }
        // Right after a change, no node has heard from the new leader yet.
        if !self.lacks_quorum && observed.is_unconfirmed && now - since > self.failover {
            self.lacks_quorum = true;
            let reason = match new.role {
                ServerState::Leader => "too few voters respond to this leader",
                _ => "no leader with a quorum responds",
            };
            messages.push((NO_QUORUM, reason));
        }
        messages
    }

    const fn role_reason(&self, old: State, observed: Observed) -> &'static str {
        let new = observed.state;
        match (old.role, new.role) {
            (_, ServerState::Leader) => "election won",
            (_, ServerState::Candidate) => observed.election_reason(),
            (ServerState::Learner, _) | (_, ServerState::Learner) => "membership change",
            (ServerState::Leader, _) if observed.is_transfer => "leadership transfer",
            (ServerState::Leader, _) if self.lacks_quorum => "lost quorum",
            _ if new.term > old.term => "saw a higher term",
            _ => "election lost",
        }
    }
}

/// Limits the messages of a period to [`MESSAGES_MAX`].
struct Budget {
    began: Instant,
    messages: u32,
}

impl Budget {
    const fn new(began: Instant) -> Self {
        Self { began, messages: 0 }
    }

    const fn take(&mut self) -> bool {
        self.messages = self.messages.saturating_add(1);
        self.messages <= MESSAGES_MAX
    }

    /// Begins the next period if it is due. Returns by how many messages the last one exceeded the limit.
    fn renew(&mut self, now: Instant) -> Option<u32> {
        if now - self.began < PERIOD {
            return None;
        }
        let ended = std::mem::replace(self, Self::new(now));
        Some(ended.messages.saturating_sub(MESSAGES_MAX)).filter(|omitted| *omitted > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::ServerState::{Candidate, Follower, Leader, Learner};

    const FAILOVER: Duration = Duration::from_secs(2);

    const fn seen(role: ServerState, term: u64, leader: Option<u64>) -> Observed {
        Observed {
            state: State { role, term, leader },
            is_only_voter: false,
            is_transfer: false,
            is_unconfirmed: false,
        }
    }

    #[test]
    fn each_change_has_its_reason() {
        let transfer = |observed| Observed { is_transfer: true, ..observed };
        let timeout = (ROLE_CHANGED, "election timeout");
        let mut history = History::new("start", FAILOVER);
        for (observed, expected) in [
            (seen(Learner, 4, Some(2)), vec![(ROLE_CHANGED, "start")]),
            (seen(Follower, 4, Some(2)), vec![(ROLE_CHANGED, "membership change")]),
            (seen(Follower, 4, Some(2)), vec![]),
            (seen(Candidate, 5, None), vec![timeout]),
            (seen(Candidate, 6, None), vec![timeout]),
            (seen(Follower, 7, None), vec![(ROLE_CHANGED, "saw a higher term")]),
            (seen(Follower, 7, Some(2)), vec![(NEW_LEADER, "election by another node")]),
            (seen(Follower, 8, Some(2)), vec![(NEW_LEADER, "election by another node")]),
            (
                seen(Leader, 9, Some(1)),
                vec![(ROLE_CHANGED, "election won"), (NEW_LEADER, "election timeout")],
            ),
            (transfer(seen(Follower, 10, None)), vec![(ROLE_CHANGED, "leadership transfer")]),
            (transfer(seen(Follower, 10, Some(3))), vec![(NEW_LEADER, "leadership transfer")]),
        ] {
            assert_eq!(history.add(observed, Instant::now()), expected);
        }
    }

    #[test]
    fn lost_quorum_is_logged_once_and_not_for_a_new_leader() {
        let (mut history, start) = (History::new("start", FAILOVER), Instant::now());
        let alone = Observed { is_unconfirmed: true, ..seen(Leader, 2, Some(1)) };
        history.add(alone, start);
        assert!(history.add(alone, start + FAILOVER).is_empty());
        assert_eq!(history.add(alone, start + FAILOVER * 2)[0].0, NO_QUORUM);
        assert!(history.add(alone, start + FAILOVER * 3).is_empty());
        let back = history.add(seen(Follower, 3, Some(2)), start + FAILOVER * 4);
        assert_eq!(back[0], (ROLE_CHANGED, "lost quorum"));
        assert_eq!((back[1].0, back[2].0), (NEW_LEADER, QUORUM_RESTORED));
    }

    #[test]
    fn messages_beyond_the_limit_are_counted() {
        let start = Instant::now();
        let mut budget = Budget::new(start);
        let taken = (0..MESSAGES_MAX + 7).filter(|_| budget.take()).count();
        assert_eq!(u32::try_from(taken), Ok(MESSAGES_MAX));
        assert_eq!(budget.renew(start + PERIOD / 2), None);
        assert_eq!(budget.renew(start + PERIOD), Some(7));
        assert!(budget.take());
        assert_eq!(budget.renew(start + PERIOD * 2), None);
    }
}
