//! Processes a request.
//!
//! ```text
//! snapshot → route → authenticate → authorise → handler → audit → commit → next step (leases, node actions) → audit
//!    ↑                                             │ lookup: do the work, then evaluate again
//!    └─────────────────────────────────────────────┴ conflict: evaluate again, a limited number of times
//! ```
//! - Writes are first evaluated on the local state if it is at most two seconds old. The commit verifies everything
//!   that was read, except the clock.
//! - Errors that depend on stored state are sent only after a linearizable read. If the first evaluation used the local
//!   state, the request is evaluated again.
//! - So are lookups that change another system, and all requests to other systems for a write: they take effect before a
//!   commit could show that the token was revoked. It can also be revoked while the node connects. So the request is
//!   evaluated once more just before each change there.
//! - Actions of the node itself are authorised on linearizable state, because no commit verifies what was read. Actions
//!   that only show the node's state also work without a leader, so that operators can investigate an outage. The token is
//!   then judged by the local state, which is at most an hour old.
//! - The use of a token with limited uses is committed before the response is sent, even if the request fails.

pub(crate) mod actions;
pub(crate) mod answer;
pub(crate) mod audit;
pub(crate) mod evaluate;
pub(crate) mod idempotency;

use crate::core::Core;
use crate::features::lockout;
use crate::pipeline::answer::{Answer, RateState};
use crate::pipeline::audit::{Seen, Trail};
use crate::pipeline::evaluate::{
    Evaluated, Evaluation, Next, Request, Stop, charge, first_freshness,
};
use crate::pipeline::idempotency;
use crate::sys;
use crate::telemetry::{self, Counted};
use holdfast_audit::Settings;
use holdfast_barrier::snapshot::Restorer;
use holdfast_barrier::{BeginError, CommitError, Freshness, Txn};
use holdfast_contract::{
    Effect, Guard, Incoming, Kind, Lookups, Matched, MountEntry, Namespace, NodeAction, Refusal,
    Reply, Run, Work, mounts, route_call,
};
use holdfast_machine::Unavailable;
use holdfast_types::limits::TXN_ATTEMPTS_MAX;
use holdfast_types::{MountId, NamespaceId};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::field::Empty;
use tracing::{Instrument as _, Span};

/// Deadline for reads and commits. After it, the client receives an error and should retry.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);
/// Maximum delay after a conflict in milliseconds, multiplied by the number of attempts.
const BACKOFF_MS_MAX: u64 = 4;
/// Maximum number of lookups of a request. One can sign the revocation lists of all issuers of a mount.
const LOOKUPS_MAX: usize = 80;
/// Maximum age in milliseconds of the state for any read. It also limits how long a revoked token can read from a node
/// that is disconnected from the cluster.
const STALE_MS_MAX: u64 = 60 * 60 * 1000;

impl Core {
    /// Processes a request.
    pub fn handle(&self, incoming: Incoming) -> impl Future<Output = Answer> {
        // Log messages of the request have its id, as the audit records do. A span of this level exists at every log level.
        let logged = tracing::error_span!("request", id = incoming.request_id);
        let traced = logged.in_scope(|| self.trace(&incoming));
        let answer = self.handle_traced(incoming).instrument(traced);
        answer.instrument(logged)
    }

    /// The span of a request, for traces. It says nothing about what the request is about.
    fn trace(&self, incoming: &Incoming) -> Span {
        let span = tracing::info_span!(
            target: "trace",
            "request",
            otel.kind = "server",
            operation = telemetry::operation(incoming.operation),
            mount_type = Empty,
            outcome = Empty,
        );
        let parent = incoming.client.headers.get("traceparent");
        if let Some(parent) = parent.and_then(|parent| parent.to_str().ok()) {
            self.set_trace_parent(&span, parent);
        }
        span
    }

    async fn handle_traced(&self, incoming: Incoming) -> Answer {
        let started = Instant::now();
        let operation = incoming.operation;
        let is_system = incoming.path.as_str().starts_with("sys/");
        let requested = incoming.freshness;
        let mut answer = Answer {
            result: Err(Refusal::NotFound),
            request_id: incoming.request_id.clone(),
            mount_type: String::new(),
            index: None,
            age_ms: None,
            rate: None,
        };
        let mut basis = Basis::default();
        let mut trail = Trail::new(&answer.request_id);
        let result = self
            .run(
                incoming.into(),
                &mut answer.mount_type,
                &mut basis,
                &mut trail,
            )
            .await;
        answer.result = self.audit_response(trail, result).await;
        answer.index = basis.index;
        answer.rate = basis.rate;
        if requested != Freshness::Linearizable {
            answer.age_ms = basis.age_ms();
        }
        self.metrics().observe(&Counted {
            operation,
            kind: basis.kind,
            is_login: basis.is_login,
            is_system,
            result: &answer.result,
            took: started.elapsed(),
        });
        let span = Span::current();
        span.record("mount_type", basis.kind.map_or("none", |kind| kind.name));
        span.record("outcome", telemetry::outcome(&answer.result));
        answer
    }

    async fn run(
        &self,
        request: Request,
        mount_type: &mut String,
        basis: &mut Basis,
        trail: &mut Trail,
    ) -> Result<Reply, Refusal> {
        self.limit(&request, &mut basis.rate)?;
        let node_route = node_route(&request);
        if let Some((matched, action)) = &node_route {
            let done = self.act_without_token(&request, (matched, *action), mount_type, trail);
            if let Some(reply) = done.await? {
                return Ok(reply);
            }
        }
        let shows_the_node = node_route.is_some_and(|(matched, action)| {
            matched.method.effect == Effect::Read && !shows_more_than_the_node(action)
        });
        let mut flow = Flow::new(&request);
        let (mut sum, mut failure) = (0_usize, None);
        loop {
            if flow.attempts == TXN_ATTEMPTS_MAX || Instant::now() >= flow.deadline {
                return Err(Refusal::Unavailable(
                    "too many conflicts with concurrent writes; try again".to_owned(),
                ));
            }
            let begun = self
                .begin_for(shows_the_node, flow.fresh, flow.left())
                .await?;
            let step = self.step(&request, &mut flow, begun, basis, trail).await?;
            let Some(evaluated) = step else { continue };
            evaluated.kind.clone_into(mount_type);
            let mut reply = evaluated.reply;
            let namespace = evaluated.namespace;
            match evaluated.next {
                Next::RevokeLeases(leases) if failure.is_none() => {
                    failure = self.revoke_now(namespace.id, leases).await.err();
                }
                // After a failure, the leader removes the secrets of the other parts.
                Next::Nothing | Next::RevokeLeases(_) => {}
                Next::Act(action, fields) => {
                    return Box::pin(self.act(action, &fields, &request.client)).await;
                }
                Next::CreateLease(id) => {
                    let created = self.create_lease(&namespace, id, &request, &mut reply);
                    created.await?;
                }
                Next::CarryOut(approved) => {
                    let mut trail = Trail::new(&self.new_request_id());
                    let done = self.run(*approved, mount_type, basis, &mut trail);
                    let done = Box::pin(done).await;
                    return self.audit_response(trail, done).await;
                }
                Next::Subscribe(subscription) => {
                    reply.notices = Some(self.subscribe(subscription, &request, &namespace)?);
                }
            }
            for read in std::mem::take(&mut reply.reads) {
                self.read_times().add(read);
            }
            for access in evaluated.accesses {
                self.accesses().add(access);
            }
            if let Some((name, part)) = reply.sum {
                sum += part;
                let data = reply.data.get_or_insert_default();
                data.insert(name.to_owned(), sum.into());
            }
            if !reply.again {
                return failure.map_or(Ok(reply), Err);
            }
            flow = Flow::new(&request);
        }
    }

    /// Runs an action of the node if nobody needs a token for it now; otherwise returns `None`.
    async fn act_without_token(
        &self,
        request: &Request,
        (matched, action): (&Matched, NodeAction),
        mount_type: &mut String,
        trail: &mut Trail,
    ) -> Result<Option<Reply>, Refusal> {
        if matches!(action, NodeAction::Init | NodeAction::Ceremony(_))
            && request.client.wrap_ttl.is_some()
        {
            let text = "header X-Vault-Wrap-TTL: is not possible for this path";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        let done = if matched.route.guard == Guard::Open {
            let (fields, _) = request.decode(matched, self.settings().compatibility)?;
            "system".clone_into(mount_type);
            self.audit_action(trail, request, matched).await;
            Box::pin(self.act(action, &fields, &request.client)).await
        } else if matches!(action, NodeAction::RestoreSnapshot { .. })
            && self.has_no_tokens().await?
        {
            self.audit_action(trail, request, matched).await;
            let restorer = Restorer::Anyone;
            Box::pin(self.restore_snapshot(&request.client, restorer)).await
        } else {
            return Ok(None);
        };
        done.map(Some)
    }

    /// Evaluates and commits the request once. Returns `None` if it must be evaluated again.
    async fn step(
        &self,
        request: &Request,
        flow: &mut Flow,
        (mut txn, local_suffices): (Txn, bool),
        basis: &mut Basis,
        trail: &mut Trail,
    ) -> Result<Option<Evaluated>, Refusal> {
        basis.began(&txn);
        let settings = Settings::load(&mut txn)?;
        let begun = flow.begun(local_suffices);
        let mut evaluation = Evaluation {
            core: self,
            txn: &mut txn,
            request,
            lookups: &mut flow.lookups,
            begun,
            effect: request.operation.usual_effect(),
            namespace: Arc::new(Namespace::root()),
            path: request.path.clone(),
            is_login: false,
            mount: None,
            caller: None,
        };
        let evaluated = evaluation.run();
        let effect = evaluation.effect;
        basis.routed(&evaluation);
        let namespace = evaluation.namespace.id;
        let seen = Seen::new(request, &mut evaluation, settings);
        let mut evaluated = match evaluated {
            Ok(evaluated) => {
                let room = self.check_room(&txn, request, seen.mount.as_deref());
                room.map(|()| evaluated)
            }
            Err(Stop::Freshness(needed)) => {
                flow.fresh = needed;
                return Ok(None);
            }
            Err(Stop::Refused(Refusal::Waiting)) => {
                if flow.postpones_lookup(&txn, effect) {
                    return Ok(None);
                }
                self.audit_request(trail, &mut txn, &seen, None).await?;
                drop(txn);
                let place = (namespace, seen.mount.as_deref());
                self.look_up(flow, place, request.client.ip()).await?;
                return Ok(None);
            }
            Err(Stop::Refused(refusal)) => Err(refusal),
        };
        let mount = seen.mount.as_deref();
        let once = idempotency::prepare(self, &mut txn, request, mount, &mut evaluated);
        let once = once.unwrap_or_else(|refusal| {
            evaluated = Err(refusal);
            None
        });
        if !local_suffices && needs_linearizable(&evaluated, &txn, effect, request.freshness) {
            flow.fresh = Freshness::Linearizable;
            return Ok(None);
        }
        let refusal = evaluated.as_ref().err();
        self.audit_request(trail, &mut txn, &seen, refusal).await?;
        if let Err(refusal) = &mut evaluated {
            charge(&mut txn, request);
            count_failed_login(&mut txn, namespace, mount, refusal)?;
        }
        let Some(index) = self.commit(txn, flow).await? else {
            return Ok(None);
        };
        // Errors such as 404 also report the index they were read at. Node actions have none.
        let acts = |done: &Evaluated| matches!(done.next, Next::Act(..));
        basis.index = (!evaluated.as_ref().is_ok_and(acts)).then_some(index);
        if let (Some(once), Ok(evaluated)) = (once, &mut evaluated) {
            evaluated.reply = once.response(self, index)?;
        }
        evaluated.map(Some)
    }

    /// Commits the transaction and returns its index; `None` after a conflict.
    async fn commit(&self, txn: Txn, flow: &mut Flow) -> Result<Option<u64>, Refusal> {
        match self.barrier().commit(txn, flow.left()).await {
            Ok(committed) => Ok(Some(committed.index)),
            Err(CommitError::Conflict) => {
                self.metrics().conflict();
                flow.fresh = Freshness::Linearizable;
                flow.attempts += 1;
                self.back_off(flow.attempts).await;
                Ok(None)
            }
            Err(other) => Err(other.into()),
        }
    }

    /// Runs the lookup that the last evaluation requested, without holding a transaction.
    pub(crate) async fn look_up(
        &self,
        flow: &mut Flow,
        (namespace, mount): (NamespaceId, Option<&MountEntry>),
        client: Option<IpAddr>,
    ) -> Result<(), Refusal> {
        let waiting = flow.lookups.take_waiting();
        let mut waiting = waiting.ok_or(Refusal::Internal(
            "evaluation waits, but there is no lookup",
        ))?;
        let mount = mount.ok_or(Refusal::Internal("lookup without a mount"))?;
        if flow.lookups.count() >= LOOKUPS_MAX {
            return Err(Refusal::Internal("too many lookups"));
        }
        // Work that has begun keeps its scope.
        if waiting.work != Work::Cpu && waiting.begun.is_none() {
            let asker = flow.lookups.asker.unwrap_or(namespace);
            let asker = self.asker(asker, flow.lookups.purpose);
            waiting.run = Box::pin(asker.scope(waiting.run));
        }
        let place = (namespace, mount.id);
        let done = if waiting.work == Work::Change && flow.lookups.pauses {
            self.workers().change(place, waiting).await
        } else {
            Ok(self.workers().answer(place, client, waiting).await)
        };
        match done {
            Ok(answered) => flow.lookups.answer(answered),
            Err(paused) => {
                flow.lookups.pause(paused);
                flow.fresh = Freshness::Linearizable;
            }
        }
        flow.deadline = Instant::now() + PATIENCE;
        Ok(())
    }

    /// Begins a transaction. If there is no leader and the request only shows the node's state, uses the local state;
    /// the flag is then true.
    async fn begin_for(
        &self,
        shows_the_node: bool,
        freshness: Freshness,
        deadline: Duration,
    ) -> Result<(Txn, bool), Refusal> {
        match self.begin(freshness, deadline).await {
            Err(Refusal::Unavailable(_)) if shows_the_node => {
                Ok((self.begin(Freshness::Stale, deadline).await?, true))
            }
            begun => Ok((begun?, false)),
        }
    }

    /// Begins a transaction with the given freshness.
    pub(crate) async fn begin(
        &self,
        freshness: Freshness,
        deadline: Duration,
    ) -> Result<Txn, Refusal> {
        let begun = match freshness {
            Freshness::Stale => self.barrier().begin_local(),
            other => self.barrier().begin(other, deadline).await,
        };
        let txn = begun.map_err(|why| self.not_begun(why, freshness))?;
        let known_age_ms = txn.age_ms().unwrap_or(u64::MAX);
        if known_age_ms.min(txn.clock_lag_ms()) > STALE_MS_MAX {
            return Err(Refusal::Unavailable(
                "the state of this node is more than an hour old; use another node".to_owned(),
            ));
        }
        Ok(txn)
    }

    pub(crate) fn not_begun(&self, why: BeginError, freshness: Freshness) -> Refusal {
        match why {
            BeginError::Uninitialized => {
                let text = match self.barrier().is_restoring() {
                    Ok(true) => "a snapshot is being restored",
                    _ => "Vault is not initialized",
                };
                Refusal::Unavailable(text.to_owned())
            }
            BeginError::Sealed => Refusal::Sealed,
            BeginError::Unavailable(Unavailable::Behind)
                if matches!(freshness, Freshness::AtLeast(_)) =>
            {
                Refusal::Behind
            }
            BeginError::Unavailable(why) => Refusal::Unavailable(why.to_string()),
            BeginError::Storage(fault) => self.fault(&fault),
        }
    }

    /// An id for a request that the pipeline makes itself.
    fn new_request_id(&self) -> String {
        let mut id = [0; 16];
        self.barrier().environment().fill(&mut id);
        MountId(id).to_string()
    }

    pub(crate) async fn back_off(&self, attempt: u32) {
        let mut byte = [0];
        self.barrier().environment().fill(&mut byte);
        let ceiling = BACKOFF_MS_MAX * u64::from(attempt);
        let wait = u64::from(byte[0]) * ceiling / u64::from(u8::MAX);
        tokio::time::sleep(Duration::from_millis(wait)).await;
    }
}

/// State across the evaluations of a request.
pub(crate) struct Flow {
    pub(crate) lookups: Lookups,
    /// Freshness of the next transaction.
    pub(crate) fresh: Freshness,
    pub(crate) attempts: u32,
    pub(crate) deadline: Instant,
}

impl Flow {
    fn new(request: &Request) -> Self {
        let mut flow = Self::with_freshness(first_freshness(request));
        flow.lookups.pauses = true;
        flow
    }

    pub(crate) fn with_freshness(fresh: Freshness) -> Self {
        Self {
            lookups: Lookups::default(),
            fresh,
            attempts: 0,
            deadline: Instant::now() + PATIENCE,
        }
    }

    /// The freshness that a request asks for is not needed if it only shows the state of this node.
    const fn begun(&self, local_suffices: bool) -> Freshness {
        if local_suffices {
            Freshness::Linearizable
        } else {
            self.fresh
        }
    }

    pub(crate) fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Whether the lookup that the last evaluation requested must wait until the request was evaluated on linearizable
    /// state. It is then forgotten, because that evaluation may refuse the request.
    fn postpones_lookup(&mut self, txn: &Txn, effect: Effect) -> bool {
        let needs_linearizable = match self.lookups.work() {
            None | Some(Work::Cpu) => false,
            // For reads, the client chooses the freshness.
            Some(Work::Network) => effect == Effect::Write,
            Some(Work::Change) => true,
        };
        if !needs_linearizable || txn.is_linearizable() {
            return false;
        }
        drop(self.lookups.take_waiting());
        self.fresh = Freshness::Linearizable;
        true
    }
}

/// The state that a response was read from.
#[derive(Default)]
struct Basis {
    /// Its index.
    index: Option<u64>,
    /// Its maximum age in milliseconds when the transaction began, and the time of that.
    age: Option<(u64, Instant)>,
    /// See [`Answer::rate`].
    rate: Option<RateState>,
    /// The kind of the request's mount.
    kind: Option<&'static Kind>,
    /// See [`Evaluation::is_login`].
    is_login: bool,
}

impl Basis {
    fn routed(&mut self, evaluation: &Evaluation<'_>) {
        let mount = evaluation.mount.as_ref();
        self.kind = mount.and_then(|mount| mount.kind(evaluation.core.kinds()));
        self.is_login = evaluation.is_login;
    }

    fn began(&mut self, txn: &Txn) {
        self.age = txn.age_ms().map(|age_ms| (age_ms, Instant::now()));
    }

    /// Its maximum age now, in milliseconds.
    fn age_ms(&self) -> Option<u64> {
        let (age_ms, at) = self.age?;
        let since = u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
        Some(age_ms.saturating_add(since))
    }
}

/// The route, if the request is an action of the node itself. Needs no transaction, so it works on a sealed node and
/// without a leader.
fn node_route(request: &Request) -> Option<(Matched, NodeAction)> {
    let rest = request.path.strip_prefix("sys")?;
    let matched = route_call(sys::NODE_ROUTES, request.operation, &rest).ok()?;
    match matched.method.run {
        Run::OnNode(action) => Some((matched, action)),
        Run::InTransaction(_) => None,
    }
}

/// Whether an action returns what clients have stored or done. A token that was revoked must not get that from a node that does
/// not know it yet.
const fn shows_more_than_the_node(action: NodeAction) -> bool {
    matches!(action, NodeAction::SaveSnapshot | NodeAction::SearchAudit)
}

/// Counts a failed login or a wrong MFA code. If the user is locked out, replaces the error, so that it does not reveal whether the
/// password was correct; and in other namespaces than the root, so that it does not reveal that the namespace exists.
fn count_failed_login(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: Option<&MountEntry>,
    refusal: &mut Refusal,
) -> Result<(), Refusal> {
    if let Refusal::WrongCode {
        entity: Some((home, entity)),
    } = &*refusal
    {
        let settings = holdfast_identity::mfa_lockout(txn, *home, entity)?;
        lockout::count_failure(txn, *home, mounts::IDENTITY, &settings, entity)?;
    }
    if let (Refusal::LoginFailed { alias, .. }, Some(mount)) = (&*refusal, mount)
        && lockout::count_failure(txn, namespace, mount.id, &mount.lockout, alias)?
    {
        *refusal = Refusal::Denied;
    }
    let of_nobody = matches!(
        refusal,
        Refusal::LoginFailed { .. } | Refusal::WrongCode { entity: None }
    );
    if of_nobody && namespace != NamespaceId::ROOT {
        *refusal = Refusal::Denied;
    }
    Ok(())
}

/// Whether the request must be evaluated again on linearizable state before the result may be sent.
fn needs_linearizable(
    evaluated: &Result<Evaluated, Refusal>,
    txn: &Txn,
    effect: Effect,
    requested: Freshness,
) -> bool {
    if txn.is_linearizable() || requested != Freshness::Linearizable && effect != Effect::Write {
        return false;
    }
    match evaluated {
        // The index in an `Idempotency-Key` can be newer than the local state.
        Err(Refusal::Behind) => true,
        Err(refusal) => refusal.depends_on_state(),
        // The request wrote nothing because of what it read, and no commit verifies these reads.
        Ok(_) => effect == Effect::Write && !txn.has_writes(),
    }
}
