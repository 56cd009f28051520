//! `sys/unusual-access`: who has read secrets in an unusual way.

use crate::features::anomalies::{
    ENTITY_FINDINGS_MAX, FINDINGS_MAX, Finding, Secret, Settings, findings,
};
use holdfast_access::{Capability, acl_of_caller};
use holdfast_barrier::{Calendar, Name, ScanGuard, Txn};
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Refusal, Reply, Route, SysContext, SysMethod, namespaces,
};
use holdfast_types::rfc3339;
use holdfast_types::{CanonPath, NamespaceId};
use serde_json::{Value as Json, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of findings per listing of unusual access. A longer list is truncated.
const SHOWN_MAX: usize = 1_000;
/// Maximum learning period in seconds for the detection of unusual access. Without a limit, a
/// mistake could turn off all findings.
const LEARNING_S_MAX: u64 = 90 * 24 * 60 * 60;

const ID: Field = Field::new("id", FieldKind::Text, "ID of the anomaly.").public().in_path();

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "unusual-access",
        "Lists anomalies in this namespace and its descendants: reads by a caller, from a network or at an hour that is new for the secret, and bulk reads.",
        &[],
        &[SysMethod::read(list)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "unusual-access/config",
        "Configures anomaly detection.",
        &[Field::new(
            "learning_time",
            FieldKind::Duration,
            "Learning period of a new secret, in which no anomalies are reported; 14 days by default.",
        )
        .public()],
        &[SysMethod::read(read_config), SysMethod::write(write_config)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "unusual-access/{id}",
        "Deletes an anomaly. The same access is reported again if it recurs.",
        &[ID],
        &[SysMethod::delete(remove)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "unusual-access/{id}/expect",
        "Marks an anomaly as expected, so that such access to its secrets is no longer reported.",
        &[ID],
        &[SysMethod::write(expect)],
    )
    .guard(Guard::Sudo),
];

/// The request's namespace and those below it whose findings the caller may see, each with its path relative to the request's.
fn visible(
    ctx: &mut SysContext<'_>,
    call: &Call,
    capability: Capability,
) -> Result<Vec<(NamespaceId, String)>, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let acl = acl_of_caller(ctx.txn, caller, ctx.namespace_path)?;
    let mut visible = vec![(ctx.namespace, String::new())];
    for id in namespaces::all_below(ctx.txn, ctx.namespace)? {
        let below = ctx.unverified(|ctx| {
            let Some(namespace) = namespaces::by_id(ctx.txn, id)? else {
                return Ok(None);
            };
            let below = namespace.below(ctx.namespace_path).unwrap_or_default();
            let path = format!("{below}{}{}", ctx.mount.path, call.path);
            let is_visible = CanonPath::parse(&path)
                .is_ok_and(|path| acl.allows(&path, capability))
                && acl.has_sudo(&path)
                && !namespaces::is_locked(ctx.txn, &namespace)?;
            Ok(is_visible.then(|| below.to_owned()))
        })?;
        visible.extend(below.map(|below| (id, below)));
    }
    Ok(visible)
}

/// The secrets of a finding that the caller may know.
fn known<'a>(ctx: &SysContext<'_>, below: &str, finding: &'a Finding) -> Vec<&'a Secret> {
    let secrets = finding.secrets.iter();
    let is_known = |secret: &&Secret| !(ctx.denies)(&format!("{below}{}", secret.read_path));
    secrets.filter(is_known).collect()
}

fn list(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let now_ms = ctx.now_ms();
    let mut shown = Vec::new();
    let mut is_complete = true;
    for (namespace, below) in visible(ctx, call, Capability::Read)? {
        let all = findings(namespace);
        let found = Txn::unverified(ctx.txn, |txn| {
            txn.read_all_below::<Finding>(&all, ScanGuard::PointInTime)
        })?;
        let mut entities: BTreeMap<&str, usize> = BTreeMap::new();
        for (_, finding) in found.iter().filter(|(_, one)| one.is_open(now_ms)) {
            *entities.entry(&finding.entity_id).or_default() += 1;
        }
        is_complete &= entities.values().sum::<usize>() < FINDINGS_MAX
            && entities.values().all(|count| *count < ENTITY_FINDINGS_MAX);
        for (id, finding) in found {
            let secrets = known(ctx, &below, &finding);
            if finding.is_open(now_ms) && !secrets.is_empty() {
                shown.push((
                    finding.last_ms,
                    show(ctx.txn.calendar(), &id, &below, &finding, &secrets),
                ));
            }
        }
        if shown.len() > SHOWN_MAX {
            shown.sort_by_key(|(last_ms, _)| Reverse(*last_ms));
            shown.truncate(SHOWN_MAX);
            is_complete = false;
        }
    }
    shown.sort_by_key(|(last_ms, _)| Reverse(*last_ms));
    let shown: Vec<Json> = shown.into_iter().map(|(_, finding)| finding).collect();
    let reply = Reply::json(json!({ "findings": shown, "complete": is_complete }));
    if is_complete {
        return Ok(reply);
    }
    let text = "there may be more findings than are listed; mark them as expected or remove them";
    Ok(reply.warn(text))
}

fn show(
    calendar: &Calendar,
    id: &str,
    below: &str,
    finding: &Finding,
    secrets: &[&Secret],
) -> Json {
    let paths: Vec<String> =
        secrets.iter().map(|secret| format!("{below}{}", secret.path)).collect();
    json!({
        "id": id,
        "namespace": below,
        "reason": finding.reason.as_str(),
        "text": finding.text(&paths),
        "secrets": paths,
        "more_secrets": finding.more && paths.len() == finding.secrets.len(),
        "caller": finding.caller,
        "entity_id": finding.entity_id,
        "accessor": finding.accessor,
        "network": finding.network,
        "first_time": rfc3339(calendar.date(finding.first_ms)),
        "last_time": rfc3339(calendar.date(finding.last_ms)),
    })
}

/// An open finding that the caller may know, with its name.
fn find(
    ctx: &mut SysContext<'_>,
    call: &Call,
    capability: Capability,
) -> Result<(Name, Arc<Finding>), Refusal> {
    let now_ms = ctx.now_ms();
    for (namespace, below) in visible(ctx, call, capability)? {
        let name = findings(namespace).with(call.param("id"));
        if let Some(finding) = Txn::unverified(ctx.txn, |txn| txn.load::<Finding>(&name))?
            && finding.is_open(now_ms)
            && !known(ctx, &below, &finding).is_empty()
        {
            return Ok((name, finding));
        }
    }
    Err(Refusal::NotFound)
}

fn expect(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (name, finding) = find(ctx, call, Capability::Update)?;
    let mut finding = Finding::clone(&finding);
    finding.expect(ctx.now_ms());
    ctx.txn.store(&name, &finding)?;
    Ok(Reply::none())
}

fn remove(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (name, _) = find(ctx, call, Capability::Delete)?;
    ctx.txn.delete(&name)?;
    Ok(Reply::none())
}

fn read_config(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let settings = Settings::load(ctx.txn)?;
    Ok(Reply::json(json!({ "learning_time": settings.learning_s })))
}

fn write_config(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let given = call
        .fields
        .duration("learning_time")
        .ok_or_else(|| Refusal::field("learning_time", "is required"))?;
    let learning_s = given.as_secs();
    if learning_s > LEARNING_S_MAX {
        return Err(Refusal::field("learning_time", "must be at most 90 days"));
    }
    Settings { learning_s }.store(ctx.txn)?;
    Ok(Reply::none())
}
