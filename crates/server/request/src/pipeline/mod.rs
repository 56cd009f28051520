//! Processes a request.
//!
//! ```text
//! run    before_routing → step → after_commit → audit the response → after_audit
//!                          ↑ │
//!                          └─┘ Retry: needs fresher state, needs a lookup, or waits for contended keys
//!
//! step   begin → evaluate → before_lookup or before_commit → audit the request → (after_refusal) → commit
//!                └ route → authenticate → authorize → after_authorization → handler → after_handler
//! ```
//!
//! The names with `before_` and `after_` are the functions of [`steps`], which call the features.
//!
//! - Writes are first evaluated on the local state if it is at most two seconds old. The commit
//!   verifies everything that was read, except the clock.
//! - Linearizable reads are first evaluated on the local state if the node has a read lease. See
//!   [`freshness`].
//! - Errors that depend on stored state are sent only after a linearizable read. If the first
//!   evaluation used the local state, the request is evaluated again.
//! - So are lookups that change another system, and all requests to other systems for a write: they
//!   take effect before a commit could show that the token was revoked. It can also be revoked
//!   while the node connects, so the request is evaluated once more just before each change there.
//! - The use of a token with limited uses is committed before the response is sent, even if the
//!   request fails.
//!
//! The future of a request is as large as its largest branch, and is moved and wiped for every
//! request. So rare branches are boxed.

mod actions;
mod audit;
mod authorize;
mod evaluate;
mod freshness;
mod steps;

use crate::service::NodeService;
use actions::NodeRoute;
use audit::{Recorded, Trail};
use evaluate::{Evaluated, Evaluation, Next, Seen, Stop, first_freshness};
use freshness::{lookup_needs_linearizable, may_send};
use holdfast_audit::Settings;
use holdfast_barrier::{Contended, Freshness, Txn, Unseal};
use holdfast_contract::{
    Effect, Incoming, Kind, Lookups, MountEntry, NodeAction, Refusal, Reply, Work, is_revocation,
};
use holdfast_core::metrics::{self, Counted};
use holdfast_core::request::Request;
use holdfast_core::restore_gate;
use holdfast_core::transactions::Attempts;
use holdfast_machine::{AttemptMark, Priority};
use holdfast_types::{NamespaceId, TxnId, hyphenated};
use std::sync::Arc;
use std::time::Duration;
use steps::{Disclosed, Effects, KeyedCommit, RateState, Stopped, Then, Totals};
use tokio::sync::OwnedRwLockReadGuard;
use tokio::time::Instant;
use tracing::field::Empty;
use tracing::{Instrument as _, Span};

/// Maximum time that a request for a node's own state, such as its metrics, waits for a leader before it uses the local state.
const LEADERLESS_WAIT: Duration = Duration::from_secs(1);

/// The response to a request, before it is serialized.
pub struct Answer {
    /// The content, or an error.
    pub result: Result<Reply, Refusal>,
    /// The request's id.
    pub request_id: String,
    /// Kind of the request's mount; empty if no mount was found.
    pub mount_type: String,
    /// The index of the state that the response was read from, for `X-Vault-Index`; `None` if it
    /// was not read from stored state.
    pub index: Option<u64>,
    /// Maximum age of that state in milliseconds. `None` for linearizable reads, or if the age is
    /// unknown.
    pub age_ms: Option<u64>,
    /// Whether a read lease confirmed the response. Its index can then be lower than that of an
    /// acknowledged write to other records.
    pub is_local: bool,
    /// What a rate limit quota allows the client, if the response shows it.
    pub rate: Option<RateState>,
}

/// What is known about a request while it is processed.
struct State {
    attempts: Attempts,
    /// The unseal of its first transaction. Its audit records, lookups and progress are void in any other.
    unseal: Option<Arc<Unseal>>,
    trail: Trail,
    disclosed: Disclosed,
    local_state: LocalState,
    /// Delays this node's isolation until the request has its response.
    answering: Option<OwnedRwLockReadGuard<()>>,
    /// Whether the next linearizable attempt may use a read lease. A request gets one such attempt.
    may_use_lease: bool,
    /// The kind of the request's mount.
    kind: Option<&'static Kind>,
    is_login: bool,
    effects: Effects,
    /// The maximum age of the state in milliseconds when the transaction began, and that time.
    age: Option<(u64, Instant)>,
    // These four are the members of `Answer`.
    mount_type: &'static str,
    index: Option<u64>,
    is_local: bool,
    rate: Option<RateState>,
}

impl State {
    /// Notes the index for the response. Errors such as 404 also report one. Node actions have none.
    fn note_index(&mut self, result: &Result<Evaluated, Refusal>, index: u64) {
        let acts = |done: &Evaluated| matches!(done.next, Next::Act(..));
        self.index = (!result.as_ref().is_ok_and(acts)).then_some(index);
    }

    fn check_unseal(&mut self, txn: &Txn) -> Result<(), Refusal> {
        let first = self.unseal.get_or_insert_with(|| Arc::clone(txn.unseal()));
        if !Arc::ptr_eq(first, txn.unseal()) {
            return Err(Refusal::Sealed);
        }
        Ok(())
    }
}

/// When the local state suffices for a request.
#[derive(PartialEq, Eq)]
enum LocalState {
    Never,
    /// See [`NodeRoute::shows_the_node`].
    WithoutLeader,
    /// However old it is: the request ends this node's isolation.
    Always,
}

/// How an attempt ended, unless the request was refused.
#[expect(
    clippy::large_enum_variant,
    reason = "it is matched at once, and a box would cost an allocation"
)]
enum Outcome {
    Committed(Evaluated),
    Retry(Retry),
}

/// Why a request must be evaluated again.
enum Retry {
    /// The state was not as fresh as the route, the result or a lookup requires.
    Stale(Freshness),
    /// The handler waits for a lookup, which must not run inside a transaction.
    Lookup(NamespaceId, Option<Arc<MountEntry>>),
    /// Concurrent writes change what the request has read.
    Contended(Contended),
}

impl NodeService {
    /// Processes a request.
    pub fn handle(&self, mut incoming: Incoming) -> impl Future<Output = Answer> {
        // Log messages of the request have its id, as the audit records do. A span of this level exists at every log level.
        let logged = tracing::error_span!("request", id = incoming.request_id);
        let traced = logged.in_scope(|| self.trace(&incoming));
        // Here, or the future would have room for both forms of the request.
        let request_id = std::mem::take(&mut incoming.request_id);
        let answer = self.handle_traced(request_id, Request::from(incoming)).instrument(traced);
        answer.instrument(logged)
    }

    /// The span of a request, for traces. It says nothing about what the request is about.
    fn trace(&self, incoming: &Incoming) -> Span {
        let span = tracing::info_span!(
            target: "trace",
            "request",
            otel.kind = "server",
            operation = metrics::operation(incoming.operation),
            mount_type = Empty,
            outcome = Empty,
        );
        let parent = incoming.client.headers.get("traceparent");
        if let Some(parent) = parent.and_then(|parent| parent.to_str().ok()) {
            (self.set_trace_parent)(&span, parent);
        }
        span
    }

    async fn handle_traced(&self, request_id: String, request: Request) -> Answer {
        let started = Instant::now();
        let mut state = State {
            attempts: first_attempt(&request),
            unseal: None,
            trail: Trail::new(&request_id),
            disclosed: Disclosed::default(),
            local_state: LocalState::Never,
            answering: None,
            may_use_lease: false,
            kind: None,
            is_login: false,
            effects: Effects::default(),
            age: None,
            mount_type: "",
            index: None,
            is_local: false,
            rate: None,
        };
        let now_ms = self.barrier().environment().wall_ms();
        let listed = self.in_flight.add(&request_id, &request, now_ms);
        let result = self.run(&request, &mut state).await;
        state.attempts.end();
        let result = self.audit_response(state.trail, result).await;
        if let (Ok(_), Some(unseal)) = (&result, &state.unseal) {
            steps::after_audit(self, unseal, state.disclosed);
        }
        drop(listed);
        self.core.metrics.observe(&Counted {
            operation: request.operation,
            kind: state.kind,
            is_login: state.is_login,
            is_system: request.path.as_str().starts_with("sys/"),
            result: &result,
            took: started.elapsed(),
        });
        let span = Span::current();
        span.record("mount_type", state.kind.map_or("none", |kind| kind.name));
        span.record("outcome", metrics::outcome(&result));
        let age = state.age.filter(|_| request.freshness != Freshness::Linearizable);
        Answer {
            result,
            request_id,
            mount_type: state.mount_type.to_owned(),
            index: state.index,
            age_ms: age.map(|(age_ms, at)| {
                age_ms.saturating_add(u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX))
            }),
            is_local: state.is_local,
            rate: state.rate,
        }
    }

    async fn run(&self, request: &Request, state: &mut State) -> Result<Reply, Refusal> {
        steps::before_routing(self, request, &mut state.rate)?;
        let node_route = NodeRoute::of(request);
        if node_route.as_ref().is_some_and(NodeRoute::may_write) {
            steps::check_action(self.barrier(), request)?;
        }
        if let Some(route) = &node_route
            && let Some(reply) = Box::pin(self.act_without_token(request, route, state)).await?
        {
            return Ok(reply);
        }
        if self.is_drill_copy {
            return Err(Refusal::Sealed);
        }
        state.may_use_lease = node_route.is_none() && request.approved.is_none();
        let action = node_route.map(|route| (route.action, route.shows_the_node()));
        state.local_state = match action {
            Some((NodeAction::EndFaults, _)) if self.faults.is_isolated() => LocalState::Always,
            Some((NodeAction::EndFaults, _) | (_, true)) => LocalState::WithoutLeader,
            _ => LocalState::Never,
        };
        if let Some((NodeAction::BeginFault, _)) = action {
            state.answering = Some(Arc::clone(&self.faults.answering).read_owned().await);
        }
        let mut totals = Totals::default();
        let (mut progress, mut has_effect) = (None, false);
        loop {
            state.attempts = first_attempt(request);
            state.attempts.has_effect = std::mem::replace(&mut has_effect, true);
            if progress.is_some() {
                state.attempts.fresh = Freshness::Linearizable;
                state.attempts.lookups.progress = progress;
            }
            let evaluated = loop {
                match self.step(request, state).await? {
                    Outcome::Committed(evaluated) => break evaluated,
                    Outcome::Retry(why) => Box::pin(self.prepare(why, request, state)).await?,
                }
            };
            state.mount_type = evaluated.mount_type;
            state.trail.policy_result = None;
            state.trail.writes |= matches!(evaluated.next, Next::CallPlugin(_))
                && request.operation.usual_effect() == Effect::Write;
            match steps::after_commit(self, request, evaluated, &mut totals, &mut state.disclosed)
                .await?
            {
                Then::Respond(reply) => {
                    state.index = totals.index.or(state.index);
                    return Ok(reply);
                }
                Then::NextPart(made) => progress = made,
                Then::CarryOut(approved) => {
                    return Box::pin(self.carry_out(&approved, state)).await;
                }
            }
        }
    }

    /// Evaluates and commits the request once.
    async fn step(&self, request: &Request, state: &mut State) -> Result<Outcome, Refusal> {
        let retry = |why| Ok(Outcome::Retry(why));
        let (mut txn, has_leader) = self.begin(state).await?;
        state.check_unseal(&txn)?;
        self.core.forming.admit(&mut txn, request)?;
        let mut seen = Seen::new(request, Settings::load(&mut txn)?);
        let evaluated = self.evaluate_once(&mut txn, &mut seen, state, has_leader);
        let lookups = &mut state.attempts.lookups;
        let mut result = match evaluated {
            Ok(evaluated) => Ok(evaluated),
            Err(Stop::Freshness(needed)) => return retry(Retry::Stale(needed)),
            Err(Stop::Refused(Refusal::Waiting)) => {
                if lookup_needs_linearizable(lookups.work(), &txn, seen.effect) {
                    // Forgotten, because the next evaluation may refuse the request.
                    drop(lookups.take_waiting());
                    return retry(Retry::Stale(Freshness::Linearizable));
                }
                let work = lookups.work();
                let Some(stopped) =
                    steps::before_lookup(self, &mut txn, &seen, work, state.effects)
                else {
                    self.audit_lookup(&mut state.trail, &mut txn, &seen, lookups).await?;
                    return retry(Retry::Lookup(seen.namespace.id, seen.mount));
                };
                drop(lookups.take_waiting());
                match stopped {
                    Stopped::Result(result) => result,
                    Stopped::UseUp(id) => {
                        return Box::pin(self.use_up(txn, id, &mut state.attempts)).await;
                    }
                }
            }
            Err(Stop::Refused(refusal)) => Err(refusal),
        };
        let keyed = steps::before_commit(self, &mut txn, &seen, &mut result, state.effects);
        if has_leader && !may_send(&self.core.metrics, &result, &mut txn, &seen)? {
            return retry(Retry::Stale(Freshness::Linearizable));
        }
        let is_keyed = keyed.is_some();
        let idempotent = match keyed {
            Some(KeyedCommit::UseUp(id)) => {
                return Box::pin(self.use_up(txn, id, &mut state.attempts)).await;
            }
            Some(KeyedCommit::Write(write)) => Some(write),
            Some(KeyedCommit::InTime) | None => None,
        };
        state.is_local = txn.is_leased();
        if !self.audit_result(&mut txn, &seen, &mut result, &mut state.trail).await? {
            return retry(Retry::Stale(Freshness::Linearizable));
        }
        let index = match self.core.commit(txn, &state.attempts).await? {
            Ok(committed) => committed.index,
            Err(contended) => {
                // A client must not avoid the count of its failed logins by leaving.
                state.attempts.has_effect |= result.is_err();
                state.attempts.last_index = idempotent.map_or(u64::MAX, |write| write.last_index());
                return retry(Retry::Contended(contended));
            }
        };
        state.note_index(&result, index);
        let evaluated = result?;
        state.effects.has_committed |= is_keyed;
        let reply = idempotent.map_or(Ok(None), |write| write.response(self.barrier(), index))?;
        Ok(Outcome::Committed(reply.map_or(evaluated, |reply| seen.result(reply))))
    }

    /// Audits the request before a lookup, unless its authorization waits for that.
    async fn audit_lookup(
        &self,
        trail: &mut Trail,
        txn: &mut Txn,
        seen: &Seen<'_>,
        lookups: &mut Lookups,
    ) -> Result<(), Refusal> {
        if lookups.precedes_audit {
            return Ok(());
        }
        self.audit_request(trail, txn, seen, Recorded::First(None)).await
    }

    /// Audits the request, and records a refusal. Returns false if that needs linearizable state.
    async fn audit_result(
        &self,
        txn: &mut Txn,
        seen: &Seen<'_>,
        result: &mut Result<Evaluated, Refusal>,
        trail: &mut Trail,
    ) -> Result<bool, Refusal> {
        let recorded = match &*result {
            Ok(done) if done.only_responds() && !txn.has_writes() => Recorded::WithResponse,
            result => Recorded::First(result.as_ref().err()),
        };
        self.audit_request(trail, txn, seen, recorded).await?;
        let Err(refusal) = result else {
            return Ok(true);
        };
        steps::after_refusal(txn, seen, refusal)?;
        // Counting a failed login can be the first write.
        Ok(!txn.writes_on_stale_scan())
    }

    fn evaluate_once(
        &self,
        txn: &mut Txn,
        seen: &mut Seen<'_>,
        state: &mut State,
        has_leader: bool,
    ) -> Result<Evaluated, Stop> {
        let lookups = &mut state.attempts.lookups;
        let mut evaluation = Evaluation {
            service: self,
            txn,
            lookups,
            // Without a leader, a retry cannot get fresher state.
            begun: if has_leader { state.attempts.fresh } else { Freshness::Linearizable },
            seen,
        };
        let evaluated = evaluation.run();
        state.attempts.tenant = self.core.tenants.learn(&seen.namespace.path);
        (state.kind, state.is_login) = (seen.kind, seen.is_login);
        // A POST learns only from its route that it is a read.
        state.may_use_lease &= matches!(evaluated, Err(Stop::Freshness(_)));
        evaluated
    }

    /// Uses up an `Idempotency-Key`. The next evaluation shows whether another attempt came first.
    async fn use_up(
        &self,
        mut txn: Txn,
        id: TxnId,
        attempts: &mut Attempts,
    ) -> Result<Outcome, Refusal> {
        txn.discard_writes();
        txn.identify(id, Some(AttemptMark::LATE));
        drop(self.core.commit(txn, attempts).await?);
        Ok(Outcome::Retry(Retry::Stale(Freshness::Linearizable)))
    }

    /// Begins the transaction of an attempt. The flag is false if there is no leader, and the local
    /// state stands in.
    async fn begin(&self, state: &mut State) -> Result<(Txn, bool), Refusal> {
        if state.local_state == LocalState::Always {
            return Ok((self.core.begin_local()?, false));
        }
        let attempts = &mut state.attempts;
        if attempts.fresh == Freshness::Linearizable
            && std::mem::take(&mut state.may_use_lease)
            && let Some(txn) = self.core.begin_leased()?
        {
            return Ok((txn, true));
        }
        let left = attempts.left();
        let begun = match state.local_state {
            LocalState::WithoutLeader => {
                Box::pin(self.core.begin(attempts.fresh, left.min(LEADERLESS_WAIT))).await
            }
            _ => self.core.begin_attempt(attempts).await,
        };
        let (txn, has_leader) = match begun {
            Err(Refusal::Unavailable(_)) if state.local_state == LocalState::WithoutLeader => {
                (self.core.begin(Freshness::Stale, left).await?, false)
            }
            Ok(txn) if restore_gate::is_awaited(&txn) => {
                drop(txn);
                Box::pin(restore_gate::wait(&self.core)).await;
                (self.core.begin(attempts.fresh, attempts.left()).await?, true)
            }
            begun => (begun?, true),
        };
        state.age = txn.age_ms().map(|age_ms| (age_ms, Instant::now()));
        Ok((txn, has_leader))
    }

    /// Removes the cause of a retry.
    async fn prepare(
        &self,
        why: Retry,
        request: &Request,
        state: &mut State,
    ) -> Result<(), Refusal> {
        let attempts = &mut state.attempts;
        match why {
            Retry::Stale(needed) => attempts.fresh = needed,
            Retry::Lookup(namespace, mount) => {
                let (work, answers) = (attempts.lookups.work(), attempts.lookups.count());
                self.core.look_up(attempts, namespace, mount.as_deref(), &request.client).await?;
                // Work that has paused before its change has no answer yet.
                state.effects.has_changed |=
                    work == Some(Work::Change) && attempts.lookups.count() > answers;
            }
            Retry::Contended(contended) => {
                self.core.wait_for_keys(contended, attempts, &request.client).await?;
            }
        }
        Ok(())
    }

    /// Processes an approved request in place of the current one, with audit records of its own.
    async fn carry_out(&self, approved: &Request, state: &mut State) -> Result<Reply, Refusal> {
        let mut id = [0; 16];
        self.barrier().environment().fill(&mut id);
        let outer = std::mem::replace(&mut state.trail, Trail::new(&hyphenated(id)));
        let result = Box::pin(self.run(approved, state)).await;
        let inner = std::mem::replace(&mut state.trail, outer);
        self.audit_response(inner, result).await
    }
}

fn first_attempt(request: &Request) -> Attempts {
    let priority = if is_revocation(request.operation, request.path.as_str()) {
        Priority::Revocation
    } else {
        Priority::Normal
    };
    let mut attempts = Attempts::new(first_freshness(request), priority);
    attempts.lookups.pauses = true;
    attempts
}
