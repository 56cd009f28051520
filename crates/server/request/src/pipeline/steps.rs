//! The points at which the pipeline calls the features, in the order in which a request passes
//! them.

pub(super) use crate::features::anomalies::Access;
pub(super) use crate::features::idempotency::{KeyedCommit, check_action};
pub(super) use crate::features::leases::find_correctable;
pub(super) use crate::features::leases::ids::follow_move;
pub(super) use crate::features::plugins::AdmittedCall;
pub(super) use crate::features::quotas::RateState;

use super::authorize::full_path;
use super::evaluate::{Evaluated, Next, Seen};
use crate::background::read_times::ReadTimes;
use crate::features::idempotency::{self, KeyedEvaluation, Prepared, Sequel};
use crate::features::{
    approvals, capabilities, disk_full, events, leases, lockout, login, plugins, self_lockout,
    wrapping,
};
use crate::service::NodeService;
use holdfast_access::{Acl, Capability, ControlGroup, tokens};
use holdfast_barrier::{Txn, Unseal};
use holdfast_contract::{
    Call, Effect, Fields, FollowUp, Guard, Kind, Matched, MountEntry, Operation, PluginGuard,
    Progress, Refusal, Reply, Route, SecretRead, SysContext, Work, mounts,
};
use holdfast_core::request::{Request, authenticate};
use holdfast_core::{Core, migration, outbound, suspension};
use holdfast_host::plugin_mounts;
use holdfast_identity::Codes;
use holdfast_types::{CanonPath, NamespaceId, TxnId};
use std::collections::BTreeSet;

/// Applies rate limit quotas and checks headers, before the request costs a transaction.
pub(super) fn before_routing(
    service: &NodeService,
    request: &Request,
    rate: &mut Option<RateState>,
) -> Result<(), Refusal> {
    service.limiter.limit(&service.core, request, rate)?;
    idempotency::check_deadline(request)
}

/// The routes that can serve a path within a mount.
pub(super) fn routes(
    txn: &mut Txn,
    request: &Request,
    (mount, kind): (&MountEntry, &Kind),
    path: &CanonPath,
) -> Result<&'static [&'static [Route]], Refusal> {
    if let Some(plugin) = &mount.plugin {
        return Ok(plugin_mounts::routes(plugin, &request.client, request.operation, path));
    }
    if (request.operation, kind.name, path.as_str()) == (Operation::Read, "cubbyhole", "response")
        && let Some(token) = &request.token
        && holdfast_access::find_wrapping_token(txn, token)?.is_some()
    {
        return Ok(wrapping::routes::CUBBYHOLE_ROUTES);
    }
    Ok(kind.routes)
}

/// Refuses a client that a migration has suspended, and holds back a request that needs approvals.
/// The reply then contains its wrapping token.
pub(super) fn after_authorization(
    ctx: &mut SysContext<'_>,
    seen: &Seen<'_>,
    matched: &Matched,
    call: &Call,
    needed: ControlGroup,
) -> Result<Option<Reply>, Refusal> {
    suspension::check_request(ctx, &call.path)?;
    approvals::hold(ctx, seen.request, matched, call, needed)
}

/// Completes a handler's reply in its transaction: refuses a lockout, filters listings, issues tokens
/// and leases, and wraps the response.
pub(super) fn after_handler(
    service: &NodeService,
    ctx: &mut SysContext<'_>,
    seen: &Seen<'_>,
    acl: &Acl,
    route: &Route,
    call: &Call,
    mut reply: Reply,
) -> Result<Evaluated, Refusal> {
    let request = seen.request;
    self_lockout::check(
        ctx,
        &service.own_state,
        request,
        call,
        seen.token.as_deref(),
        route.guard,
    )?;
    if reply.again {
        migration::check_steps(ctx, route)?;
    }
    migration::note_write(ctx, call.operation)?;
    if let Some(data) = &mut reply.data {
        capabilities::filter_keys(acl, ctx.mount, call, data);
    }
    if let (Some(auth), Some(caller)) = (&mut reply.auth, ctx.caller)
        && let Some(identity) = &caller.identity
        && auth.entity_id == caller.entity_id
    {
        login::add_identity(auth, identity);
    }
    let next = follow_up(ctx, seen, acl, route, call, &mut reply)?;
    let is_pending = matches!(next, Next::CreateLease(_));
    // What a plugin returns is not known yet, and any of its reads can give a secret.
    let reads_plugin = matches!(next, Next::CallPlugin(_)) && call.operation == Operation::Read;
    let issues_lease = is_pending || reads_plugin || reply.lease.is_some();
    outbound::note(ctx, route, call.operation, issues_lease)?;
    let accesses = accesses(ctx, seen, call, &reply, issues_lease);
    if request.client.wrap_ttl.is_some() {
        reply.mount_type.get_or_insert_with(|| seen.mount_type().to_owned());
    }
    // The response with a pending lease is wrapped when its secret exists.
    if let Some(ttl) = request.client.wrap_ttl.filter(|_| !is_pending) {
        let is_listing = matches!(call.operation, Operation::List | Operation::Scan);
        let path = format!("{}{}", request.path.as_str(), if is_listing { "/" } else { "" });
        wrapping::wrap(ctx.txn, &seen.namespace, &request.client, ttl, &path, &mut reply)?;
    }
    Ok(Evaluated { accesses, next, ..seen.result(reply) })
}

/// Does what a handler's reply asks for, as far as it belongs to the same transaction.
fn follow_up(
    ctx: &mut SysContext<'_>,
    seen: &Seen<'_>,
    acl: &Acl,
    route: &Route,
    call: &Call,
    reply: &mut Reply,
) -> Result<Next, Refusal> {
    Ok(match reply.follow_up.take() {
        None => Next::Nothing,
        Some(FollowUp::Login(login)) => {
            let codes = Codes::from_headers(ctx.client);
            login::token(ctx, *login, &seen.request.path, &codes, reply)?;
            migration::note_write(ctx, call.operation)?;
            Next::Nothing
        }
        Some(FollowUp::Lease(lease)) => {
            ctx.mount.check_resumed()?;
            leases::issue::lease(ctx, *lease, call, reply)?.map_or(Next::Nothing, Next::CreateLease)
        }
        Some(FollowUp::Revoke(leases)) => Next::RevokeLeases(leases),
        Some(FollowUp::CallPlugin(request)) => Next::CallPlugin(Box::new(AdmittedCall {
            mount: seen.mount.clone().ok_or(Refusal::Internal("call without a mount"))?,
            guard: PluginGuard::of(route.guard),
            may_update: !route.guard.needs_policy()
                || acl.allows(&full_path(&ctx.mount.path, call, false)?, Capability::Update),
            caller: seen.caller.clone(),
            has_limited_uses: ctx.caller.is_some_and(|caller| caller.last_use)
                || seen.token.as_ref().is_some_and(|token| token.num_uses > 0),
            call: Call {
                operation: call.operation,
                path: call.path.clone(),
                params: Vec::new(),
                fields: Fields::default(),
            },
            request,
        })),
        Some(FollowUp::Share(step)) => Next::Share(ctx.mount.id, Box::new(step)),
        Some(FollowUp::Subscribe(subscription)) => Next::Subscribe(subscription),
        Some(FollowUp::CarryOut(token)) => {
            let approved = approvals::resume(ctx, token)?;
            // The approved request takes a use of the token itself.
            ctx.txn.discard_writes();
            Next::CarryOut(Box::new(approved))
        }
        Some(FollowUp::IdentityPolicies(namespace, entity)) => {
            login::add_entity(ctx.txn, namespace, &entity, reply)?;
            Next::Nothing
        }
        Some(FollowUp::Identify { alias, then }) => {
            login::identified(ctx, alias, then, reply)?;
            Next::Nothing
        }
    })
}

/// The secrets that a reply gives to the caller, for anomaly detection.
fn accesses(
    ctx: &SysContext<'_>,
    seen: &Seen<'_>,
    call: &Call,
    reply: &Reply,
    issues_lease: bool,
) -> Vec<Access> {
    let Some(caller) = ctx.caller else {
        return Vec::new();
    };
    let mount = seen.mount.as_ref().filter(|_| issues_lease || !reply.reads.is_empty());
    let own = mount.filter(|mount| !mount.is_auth() && !mount.is_builtin());
    let elsewhere = reply.reads.iter().filter_map(|read| {
        let (mount, path) = read.place.as_ref()?;
        Some((mount, path))
    });
    let places = own.map(|mount| (mount, &call.path)).into_iter();
    let access = |(mount, path)| Access::new((ctx.namespace, mount, path), caller, ctx.client.ip());
    places.chain(elsewhere).map(access).collect()
}

/// What a request has done so far, as far as its `Idempotency-Key` and deadline depend on it.
#[derive(Clone, Copy, Default)]
pub(super) struct Effects {
    /// A transaction with the key or the deadline has taken effect.
    pub(super) has_committed: bool,
    /// It has changed another system.
    pub(super) has_changed: bool,
}

/// Why a lookup must not run.
#[expect(
    clippy::large_enum_variant,
    reason = "it is matched at once, and a box would cost an allocation"
)]
pub(super) enum Stopped {
    Result(Result<Evaluated, Refusal>),
    UseUp(TxnId),
}

/// Checks the `Idempotency-Key` and the deadline before a lookup changes another system, which no commit can undo.
pub(super) fn before_lookup(
    service: &NodeService,
    txn: &mut Txn,
    seen: &Seen<'_>,
    work: Option<Work>,
    effects: Effects,
) -> Option<Stopped> {
    if work != Some(Work::Change) || effects.has_changed || !is_keyed(seen, effects) {
        return None;
    }
    let reply = Reply::none();
    let evaluation = keyed(seen, Ok(&reply), Sequel::ExternalChange, effects);
    match evaluation.prepare(service.barrier(), txn) {
        Ok(Prepared::Commit(KeyedCommit::UseUp(id))) => Some(Stopped::UseUp(id)),
        Ok(Prepared::No | Prepared::Commit(_)) => None,
        Ok(Prepared::Repeated(reply)) => Some(Stopped::Result(Ok(seen.result(*reply)))),
        Err(refusal) => Some(Stopped::Result(Err(refusal))),
    }
}

/// Uses up approvals, refuses a write while disks are full, and makes one with an `Idempotency-Key`
/// take effect once. Each can replace the result.
pub(super) fn before_commit(
    service: &NodeService,
    txn: &mut Txn,
    seen: &Seen<'_>,
    result: &mut Result<Evaluated, Refusal>,
    effects: Effects,
) -> Option<KeyedCommit> {
    if let Ok(done) = result {
        let approved = seen.request.approved.as_ref().filter(|_| !done.reply.again);
        let checked = approved
            .map_or(Ok(()), |approved| approvals::end(txn, approved))
            .and_then(|()| disk_full::check_room(service.barrier(), txn, seen.request, seen.kind));
        if let Err(refusal) = checked {
            *result = Err(refusal);
        }
    }
    if !is_keyed(seen, effects) {
        return None;
    }
    let sequel = result.as_ref().map_or(Sequel::Response, |done| match done.next {
        Next::Act(..) | Next::CarryOut(_) => Sequel::Action,
        Next::CallPlugin(_) => Sequel::PluginCall,
        Next::Nothing if !done.reply.again => Sequel::Response,
        _ => Sequel::MoreWork,
    });
    let reply = result.as_ref().map(|done| &done.reply);
    let evaluation = keyed(seen, reply, sequel, effects);
    match evaluation.prepare(service.barrier(), txn) {
        Ok(Prepared::No) => {}
        Ok(Prepared::Commit(commit)) => return Some(commit),
        Ok(Prepared::Repeated(reply)) => *result = Ok(seen.result(*reply)),
        Err(refusal) => *result = Err(refusal),
    }
    None
}

fn is_keyed(seen: &Seen<'_>, effects: Effects) -> bool {
    seen.effect != Effect::Read && !effects.has_committed && idempotency::has_key(seen.request)
}

fn keyed<'a>(
    seen: &'a Seen<'_>,
    result: Result<&'a Reply, &'a Refusal>,
    sequel: Sequel,
    effects: Effects,
) -> KeyedEvaluation<'a> {
    KeyedEvaluation {
        request: seen.request,
        kind: seen.kind,
        is_authenticated: seen.caller.is_some(),
        result,
        sequel,
        is_repeatable: seen.is_login || seen.route.is_some_and(|route| route.is_repeatable),
        has_changed: effects.has_changed,
    }
}

/// Discards the writes of a refused request, except that it consumed a use of a token with limited
/// uses, counts a failed login, and says if the token is invalid.
pub(super) fn after_refusal(
    txn: &mut Txn,
    seen: &Seen<'_>,
    refusal: &mut Refusal,
) -> Result<(), Refusal> {
    let is_invalid = has_invalid_token(txn, seen)?;
    if txn.has_writes() {
        txn.discard_writes();
        if authenticate(txn, seen.request).is_err() {
            txn.discard_writes();
        }
    }
    lockout::count_failed_login(txn, seen.namespace.id, seen.mount.as_deref(), refusal)?;
    if is_invalid && matches!(refusal, Refusal::Denied) {
        *refusal = Refusal::InvalidToken;
    }
    Ok(())
}

/// Whether a request has a token that is not valid anywhere. That does not matter to a login,
/// except in a namespace: the error must be the same as if the namespace did not exist.
pub(super) fn has_invalid_token(txn: &mut Txn, seen: &Seen<'_>) -> Result<bool, Refusal> {
    let is_open = seen.route.is_some_and(|route| route.guard == Guard::Open);
    let is_ignored = is_open && seen.namespace.id == NamespaceId::ROOT;
    match &seen.request.token {
        Some(token) if seen.caller.is_none() && !is_ignored => Ok(!tokens::exists(txn, token)?),
        _ => Ok(false),
    }
}

/// The results so far of a request that takes several transactions.
#[derive(Default)]
pub(super) struct Totals {
    sum: usize,
    warnings: BTreeSet<String>,
    failure: Option<Refusal>,
    /// The index for the response, if it is later than that of the commit.
    pub(super) index: Option<u64>,
}

/// How a request goes on after a commit.
#[expect(
    clippy::large_enum_variant,
    reason = "it is matched at once, and a box would cost an allocation"
)]
pub(super) enum Then {
    Respond(Reply),
    /// The handler has more to do than fits one transaction.
    NextPart(Option<Progress>),
    CarryOut(Box<Request>),
}

/// Does what cannot be part of a transaction: node actions, creating and revoking secrets in other
/// systems, and subscribing to events.
pub(super) async fn after_commit(
    service: &NodeService,
    request: &Request,
    evaluated: Evaluated,
    totals: &mut Totals,
    disclosed: &mut Disclosed,
) -> Result<Then, Refusal> {
    let (mut reply, namespace) = (evaluated.reply, evaluated.namespace);
    match evaluated.next {
        Next::RevokeLeases(revoked) if totals.failure.is_none() => {
            totals.failure = Box::pin(leases::revoke_now(
                &service.core,
                &request.client,
                namespace.id,
                revoked,
                &mut totals.warnings,
            ))
            .await
            .err();
        }
        // After a failure, the leader removes the secrets of the other parts.
        Next::Nothing | Next::RevokeLeases(_) => {}
        Next::Act(action, fields) => {
            let acted = Box::pin(service.act(action, &fields, request));
            return acted.await.map(Then::Respond);
        }
        Next::CreateLease(id) => {
            Box::pin(leases::create_lease(&service.core, &namespace, id, request, &mut reply))
                .await?;
        }
        Next::CallPlugin(admitted) => {
            let (answered, index) =
                Box::pin(plugins::call(&service.core, request, *admitted)).await?;
            (reply, totals.index) = (answered, Some(index));
        }
        Next::Share(mount, step) => {
            let warning =
                Box::pin(service.core.run_shared_step(namespace.id, mount, *step)).await?;
            reply.warnings.extend(warning);
        }
        Next::CarryOut(approved) => return Ok(Then::CarryOut(approved)),
        Next::Subscribe(wanted) => {
            reply.notices = Some(events::subscribe(&service.feed, wanted, request, &namespace)?);
        }
    }
    disclosed.reads.append(&mut reply.reads);
    disclosed.accesses.extend(evaluated.accesses);
    if let Some((name, part)) = reply.sum {
        totals.sum += part;
        let data = reply.data.get_or_insert_default();
        data.insert(name.to_owned(), totals.sum.into());
    }
    if reply.again {
        totals.warnings.extend(reply.warnings);
        return Ok(Then::NextPart(reply.progress));
    }
    totals.warnings.retain(|text| !reply.warnings.contains(text));
    reply.warnings.extend(std::mem::take(&mut totals.warnings));
    totals.failure.take().map_or(Ok(Then::Respond(reply)), Err)
}

/// The secrets that a response gives to the caller.
#[derive(Default)]
pub(super) struct Disclosed {
    reads: Vec<SecretRead>,
    accesses: Vec<Access>,
}

/// Records the reads of a response that was audited and will be sent.
pub(super) fn after_audit(service: &NodeService, unseal: &Unseal, disclosed: Disclosed) {
    for read in disclosed.reads {
        unseal.memory::<ReadTimes>().add(read);
    }
    for access in disclosed.accesses {
        service.accesses.add(unseal, access);
    }
}

/// Revokes the token and the lease of a response that is withheld, because it was not audited.
pub(super) async fn after_withholding(
    core: &Core,
    namespace: NamespaceId,
    token: Option<&str>,
    lease: Option<&str>,
) -> Result<(), Refusal> {
    let mut done = Ok(());
    if let Some(token) = token {
        let revoked = core.until_committed(namespace, mounts::TOKEN, |txn, _| {
            Ok(holdfast_access::revoke_token(txn, token)?)
        });
        done = revoked.await;
    }
    if let Some(lease) = lease {
        done = done.and(leases::revoke_by_id(core, namespace, lease).await);
    }
    done
}
