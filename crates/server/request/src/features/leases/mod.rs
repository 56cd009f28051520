//! Creates and revokes dynamic credentials. Two transactions ensure that a crash leaves no secret
//! behind:
//!
//! ```text
//! create   1. commit the lease as pending   2. create the secret   3. commit it as active
//! revoke   1. commit the lease as revoked   2. revoke the secret   3. delete the lease
//! ```
//! A pending lease contains all data for its revocation.
//! If the node crashes in between, the lease becomes due in the expiry index and the leader revokes
//! it. If the secret may have been created late, it is removed a second time after an hour. The
//! third step also fails if the client has left.

pub(crate) mod counts;
pub(crate) mod ids;
mod import;
pub(crate) mod issue;
pub(crate) mod prefixes;
pub(crate) mod routes;
mod tokens;

pub(crate) use import::IMPORTS;

use holdfast_access::tokens::{exists, is_valid};
use holdfast_barrier::{Freshness, Tally, Txn};
use holdfast_contract::{
    Client, Lease, LeaseHandlers, LeaseState, Lookups, MountEntry, Namespace, Refusal, Reply,
    SharedStep, mounts, namespaces,
};
use holdfast_core::metrics::Revocation;
use holdfast_core::request::Request;
use holdfast_core::transactions::DEADLINE;
use holdfast_core::{Core, outbound};
use holdfast_lease::{LeaseId, leases};
use holdfast_machine::Priority;
use holdfast_sanitize::shell_word;
use holdfast_types::{CanonPath, MountId, NamespaceId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Delay in milliseconds before the secret of a pending lease is removed a second time.
const REPEAT_MS: u64 = 60 * 60 * 1000;
/// Core delay in milliseconds after a failed revocation. It doubles with each failure.
const RETRY_MS: u64 = 10_000;
/// Maximum backoff in milliseconds after a failed lease revocation.
const RETRY_MS_MAX: u64 = 60 * 60 * 1000;
/// Maximum number of attempts to revoke a lease, which take about half a day. The lease is then
/// irrevocable, and an operator must handle it. Leases of removed mounts are retried without limit,
/// because the list of irrevocable leases does not show them.
const ATTEMPTS_MAX: u32 = 20;
/// Time that a request spends on failing revocations before it leaves the others to the leader.
const FAILURES_TIME_MAX: Duration = Duration::from_secs(2);
/// The error for a request whose token is still valid, but whose pending lease is not.
const INTERRUPTED: &str =
    "the lease was revoked, or its role or mount changed, while the secret was created; try again";

/// Creates the secret of a pending lease and completes the response.
pub(crate) async fn create_lease(
    core: &Core,
    home: &Namespace,
    id: LeaseId,
    request: &Request,
    reply: &mut Reply,
) -> Result<(), Refusal> {
    let namespace = home.id;
    let mut done = Reply::none();
    let (mut answers, mut new_data) = (0, None);
    let client = &request.client;
    let created =
        core.until_committed_for(client, Priority::Normal, namespace, id.mount, |txn, lookups| {
            done = Reply::none();
            answers = lookups.count();
            new_data = lookups.lease_data();
            if request.client.has_left() {
                let text = "the client has left, so it gets no secret with a lease";
                return Err(Refusal::Unavailable(text.to_owned()));
            }
            try_create(core, txn, lookups, namespace, &id, &mut done)
                .map_err(|refusal| for_client(txn, request, refusal))?;
            if lookups.is_waiting() {
                return Ok(());
            }
            let mut data = reply.data.clone().unwrap_or_default();
            data.extend(done.data.take().unwrap_or_default());
            done.data = Some(data);
            done.warnings.clone_from(&reply.warnings);
            done.mount_type.clone_from(&reply.mount_type);
            match request.client.wrap_ttl {
                Some(ttl) => {
                    let path = request.path.as_str();
                    crate::features::wrapping::wrap(txn, home, client, ttl, path, &mut done)
                }
                None => Ok(()),
            }
        });
    let refusal = match created.await {
        Ok(()) => {
            *reply = done;
            return Ok(());
        }
        Err(refusal) => refusal,
    };
    // The secret may exist. If this commit fails too, the pending lease expires.
    let ended = core.until_committed(namespace, id.mount, |txn, _| {
        if let Some(data) = &new_data
            && let Some(lease) = leases::load(txn, namespace, &id)?
        {
            let (due_ms, mut lease) = (lease.due_ms, (*lease).clone());
            lease.set_data(data.clone());
            leases::store(txn, namespace, &mut lease, due_ms)?;
        }
        Ok(leases::end(txn, namespace, &id)?)
    });
    if ended.await.is_err() {
        tracing::warn!("cannot revoke a pending lease, will revoke it on expiry");
    } else if answers > 0 && is_own_failure(&refusal) {
        // The other system has the secret. After its own errors the leader does this, so that the client need not wait.
        let removed = Box::pin(revoke_lease(core, client, namespace, &id)).await;
        if let Err(error) = removed {
            tracing::warn!(%error, "cannot revoke a failed lease, will retry");
        }
    }
    Err(refusal)
}

/// The request was authorized, and clients take 403 as final. So only one whose token is no longer valid gets that.
fn for_client(txn: &mut Txn, request: &Request, refusal: Refusal) -> Refusal {
    let (Refusal::Denied, Some(token)) = (&refusal, &request.token) else {
        return refusal;
    };
    match exists(txn, token) {
        Ok(true) => Refusal::Unavailable(INTERRUPTED.to_owned()),
        Ok(false) => refusal,
        Err(error) => error.into(),
    }
}

/// Whether the creation of a secret failed because of this cluster, and not the other system.
fn is_own_failure(refusal: &Refusal) -> bool {
    match refusal {
        Refusal::Denied | Refusal::Commit(_) => true,
        Refusal::Unavailable(text) => text == INTERRUPTED,
        _ => false,
    }
}

fn try_create(
    core: &Core,
    txn: &mut Txn,
    lookups: &mut Lookups,
    namespace: NamespaceId,
    id: &LeaseId,
    reply: &mut Reply,
) -> Result<(), Refusal> {
    let lease = leases::load(txn, namespace, id)?;
    let now_ms = txn.now_ms();
    let is_pending =
        |lease: &Arc<Lease>| lease.state == LeaseState::Pending && lease.expires_ms > now_ms;
    // Denied if the token or mount was revoked or removed in the meantime. If many tokens were revoked at once, their leases
    // end later.
    let lease = lease.filter(is_pending).ok_or(Refusal::Denied)?;
    if !lease.token_key.is_empty() && !is_valid(txn, &lease.token_key)? {
        return Err(Refusal::Denied);
    }
    let (mount, handlers) = issuer(core, txn, namespace, id.mount)?.ok_or(Refusal::Denied)?;
    let create =
        handlers.create.ok_or(Refusal::Internal("mount kind does not create leased secrets"))?;
    lookups.pauses = true;
    let mut ctx = core.context(txn, lookups, namespace, &mount);
    let created = create(&mut ctx.confined(), &lease);
    let now_ms = ctx.stamp_ms();
    let mut lease = (*lease).clone();
    if let Some(data) = lookups.lease_data() {
        // The lease could not name both secrets.
        if lookups.take_waiting().is_some() {
            let text = "the settings changed while the secret was created; try again";
            return Err(Refusal::Unavailable(text.to_owned()));
        }
        lease.set_data(data);
    }
    let data = created?;
    issue::activate(&mut lease, now_ms);
    let due_ms = Some(lease.expires_ms);
    leases::store(txn, namespace, &mut lease, due_ms)?;
    reply.lease = Some(issue::shown(&mount, &lease, now_ms));
    reply.data = Some(data);
    Ok(())
}

/// Removes the secrets of revoked leases, and returns the first error. Roles can have different connections, so an error
/// skips only the leases of its role. If another system does not answer, the client should not wait for each role. The
/// leader removes what was skipped.
pub(crate) async fn revoke_now(
    core: &Core,
    client: &Client,
    namespace: NamespaceId,
    ended: Vec<(MountId, String)>,
    warnings: &mut BTreeSet<String>,
) -> Result<(), Refusal> {
    let (mut first, mut failed_roles, mut waited) = (None, BTreeSet::new(), Duration::ZERO);
    for (mount, path) in ended {
        let role = (mount, path.rsplit_once('/').map(|(role, _)| role.to_owned()));
        if failed_roles.contains(&role) {
            continue;
        }
        let started = Instant::now();
        match revoke_lease(core, client, namespace, &LeaseId { mount, path }).await {
            Err(Refusal::Upstream(why)) => {
                first.get_or_insert((mount, why));
                failed_roles.insert(role);
                waited += started.elapsed();
            }
            done => warnings.extend(done?),
        }
        if waited > FAILURES_TIME_MAX {
            break;
        }
    }
    match first {
        Some((mount, why)) => Err(not_removed(core, namespace, mount, &why).await),
        None => Ok(()),
    }
}

/// Revokes the lease with an ID as clients know it, and removes its secret.
pub(crate) async fn revoke_by_id(
    core: &Core,
    namespace: NamespaceId,
    lease_id: &str,
) -> Result<(), Refusal> {
    let path = CanonPath::parse(lease_id).map_err(|why| Refusal::Invalid(why.to_string()))?;
    let mut ended = None;
    core.until_committed(namespace, mounts::SYSTEM, |txn, _| {
        ended = mounts::find(txn, namespace, &path)?
            .map(|(mount, rest)| LeaseId { mount: mount.id, path: rest.as_str().to_owned() });
        match &ended {
            Some(id) => Ok(leases::end(txn, namespace, id)?),
            None => Ok(()),
        }
    })
    .await?;
    match ended {
        Some(id) => revoke_lease(core, &core.own_client, namespace, &id).await.map(drop),
        None => Ok(()),
    }
}

/// The error for the client when the secret of a revoked lease could not be removed.
async fn not_removed(core: &Core, namespace: NamespaceId, mount: MountId, why: &str) -> Refusal {
    let text = match left_by_removed(core, namespace, mount).await {
        Ok(Some((path, count, command))) => format!(
            "{path}/ is disabled, but its secrets in another system could not be removed yet ({count} left): {why}. The cluster keeps trying. You can still correct its connection and roles at {path}/, and then disable it again. To give up: `{command}`"
        ),
        _ => format!("lease is revoked, but its secret could not be removed yet: {why}"),
    };
    Refusal::Upstream(text)
}

/// The disabled mount at a path that still has leases, if the path is one of its settings. Its revocations may fail until
/// somebody corrects those.
pub(crate) fn find_correctable(
    txn: &mut Txn,
    namespace: NamespaceId,
    path: &CanonPath,
) -> Result<Option<(Arc<MountEntry>, CanonPath)>, Refusal> {
    const SETTINGS: [&str; 3] = ["config", "role", "roles"];
    if !path.components().any(|component| SETTINGS.contains(&component)) {
        return Ok(None);
    }
    for mount in mounts::removed(txn, namespace)? {
        let Some(rest) = path.strip_prefix(mount.path.trim_end_matches('/')) else {
            continue;
        };
        let is_setting = rest.components().next().is_some_and(|first| SETTINGS.contains(&first))
            && rest.as_str() != "config/rotate-root";
        // The commit verifies that a lease is left, so nothing is written after the deletion of the mount's data has begun.
        if is_setting
            && let Some(id) = leases::first_below(txn, namespace, mount.id, "", 1)?.batch().pop()
            && leases::load(txn, namespace, &id)?.is_some()
        {
            return Ok(mounts::by_id(txn, namespace, mount.id)?.map(|(mount, _)| (mount, rest)));
        }
    }
    Ok(None)
}

/// The command that gives up the leases of a removed mount.
pub(crate) fn give_up_command(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: &MountEntry,
) -> Result<String, Refusal> {
    let word = |path: &str| shell_word(path.trim_end_matches('/'));
    let command = format!("holdfast lease revoke --force --removed --prefix {}", word(&mount.path));
    match namespaces::by_id(txn, namespace)? {
        Some(_) if namespace == NamespaceId::ROOT => Ok(command),
        Some(own) => Ok(format!("{command} --namespace {}", word(&own.path))),
        None => Err(Refusal::Invalid("the namespace was deleted".to_owned())),
    }
}

/// The path of a removed mount, the number of its leases and [`give_up_command`]; `None` if the mount was not removed.
async fn left_by_removed(
    core: &Core,
    namespace: NamespaceId,
    mount: MountId,
) -> Result<Option<(String, usize, String)>, Refusal> {
    let mut txn = core.begin(Freshness::Linearizable, DEADLINE).await?;
    let Some((mount, true)) = mounts::by_id(&mut txn, namespace, mount)? else {
        return Ok(None);
    };
    let count = leases::count(&mut txn, namespace, mount.id)?;
    let path = mount.path.trim_end_matches('/').to_owned();
    Ok(Some((path, count, give_up_command(&mut txn, namespace, &mount)?)))
}

/// Removes the secret of a revoked lease, then deletes the lease. A failure is stored, and the leader retries
/// later. Logs and returns the warnings of the engine.
pub(crate) async fn revoke_lease(
    core: &Core,
    client: &Client,
    namespace: NamespaceId,
    id: &LeaseId,
) -> Result<Vec<String>, Refusal> {
    let (step, mut warnings) = commit_revocation(core, client, namespace, id, true).await?;
    if let Some(step) = step {
        warnings.extend(Box::pin(core.run_shared_step(namespace, id.mount, *step)).await?);
        let (_, more) = commit_revocation(core, client, namespace, id, false).await?;
        warnings.extend(more);
    }
    warnings.dedup();
    for warning in &warnings {
        tracing::warn!(mount = %id.mount, warning, "lease revoked with a warning");
    }
    Ok(warnings)
}

async fn commit_revocation(
    core: &Core,
    client: &Client,
    namespace: NamespaceId,
    id: &LeaseId,
    may_share: bool,
) -> Result<(Option<Box<SharedStep>>, Vec<String>), Refusal> {
    let mut failure = None;
    let mut revocation = None;
    let mut step = None;
    let mut warnings = Vec::new();
    let revoke = |txn: &mut Txn, lookups: &mut Lookups| {
        failure = None;
        revocation = ended_since(txn, namespace, id)?.map(Revocation::Done);
        let revoked = try_revoke(core, txn, lookups, namespace, id);
        step = lookups.shared_step.take();
        warnings = std::mem::take(&mut lookups.warnings);
        // Sharing takes two more commits, so the first evaluation does without.
        lookups.may_share = may_share;
        match revoked {
            Err(
                refusal @ (Refusal::Upstream(_) | Refusal::Unavailable(_) | Refusal::Invalid(_)),
            ) => {
                txn.discard_writes();
                revocation = Some(postpone(txn, namespace, id, &refusal)?);
                failure = Some(refusal);
                Ok(())
            }
            other => other,
        }
    };
    core.until_committed_for(client, Priority::Revocation, namespace, id.mount, revoke).await?;
    if let Some(revocation) = revocation.filter(|_| step.is_none()) {
        core.metrics.revocation(revocation);
    }
    match failure {
        None => Ok((step, warnings)),
        Some(why) => Err(Refusal::Upstream(why.to_string())),
    }
}

fn try_revoke(
    core: &Core,
    txn: &mut Txn,
    lookups: &mut Lookups,
    namespace: NamespaceId,
    id: &LeaseId,
) -> Result<(), Refusal> {
    let now_ms = txn.now_ms();
    let lease = leases::load(txn, namespace, id)?;
    let Some(lease) = lease.filter(|lease| lease.expires_ms <= now_ms) else {
        return Ok(());
    };
    // The secret of a plugin exists before its lease does, so it cannot be created late.
    let mut may_appear_late = lease.state == LeaseState::Pending;
    if let Some((mount, handlers)) = issuer(core, txn, namespace, id.mount)? {
        may_appear_late &= mount.plugin.is_none();
        lookups.purpose = outbound::revocation(txn, namespace, &lease)?;
        let mut ctx = core.context(txn, lookups, namespace, &mount);
        (handlers.revoke)(&mut ctx.confined(), &lease)?;
    }
    if lookups.shared_step.is_some() {
        return Ok(());
    }
    if may_appear_late {
        let mut again = (*lease).clone();
        again.state = LeaseState::Repeating;
        again.attempts = 0;
        again.secret.clear();
        let due_ms = Some(now_ms.saturating_add(REPEAT_MS));
        return Ok(leases::store(txn, namespace, &mut again, due_ms)?);
    }
    if lease.state == LeaseState::Active {
        txn.tally(Tally::LeaseExpired);
    }
    Ok(leases::delete(txn, namespace, &lease)?)
}

/// The mount that issued a lease, even if it was removed.
fn issuer(
    core: &Core,
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
) -> Result<Option<(Arc<MountEntry>, &'static LeaseHandlers)>, Refusal> {
    let Some((mount, _)) = mounts::by_id(txn, namespace, mount)? else {
        return Ok(None);
    };
    let handlers = mount
        .kind(&core.kinds)
        .and_then(|kind| kind.leases)
        .ok_or(Refusal::Internal("mount kind without leases"))?;
    Ok(Some((mount, handlers)))
}

/// The milliseconds since a lease ended. `None` if it has not ended, or if its secret is only removed a second time.
fn ended_since(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: &LeaseId,
) -> Result<Option<u64>, Refusal> {
    let lease = leases::load(txn, namespace, id)?;
    let lease = lease.filter(|lease| lease.state != LeaseState::Repeating);
    Ok(lease.and_then(|lease| txn.now_ms().checked_sub(lease.expires_ms)))
}

/// Stores the error of a failed revocation and schedules the next attempt, unless there were too many.
pub(crate) fn postpone(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: &LeaseId,
    why: &Refusal,
) -> Result<Revocation, Refusal> {
    let Some(lease) = leases::load(txn, namespace, id)? else {
        return Ok(Revocation::Failed);
    };
    let mut lease = (*lease).clone();
    lease.attempts += 1;
    lease.error = why.to_string();
    let wait_ms = RETRY_MS.saturating_mul(1 << lease.attempts.min(16)).min(RETRY_MS_MAX);
    let mount = mounts::by_id(txn, namespace, id.mount)?;
    let is_removed = mount.is_some_and(|(_, removed)| removed);
    let is_repeated = is_removed || lease.attempts < ATTEMPTS_MAX;
    let due_ms = is_repeated.then(|| txn.now_ms().saturating_add(wait_ms));
    if due_ms.is_none() {
        tracing::error!(mount = %lease.mount, "lease revocation failed too often, giving up");
    }
    leases::store(txn, namespace, &mut lease, due_ms)?;
    Ok(match due_ms {
        Some(_) => Revocation::Failed,
        None => Revocation::GivenUp,
    })
}
