//! `incident/reach` and `incident/stored`.

use super::credential::{Credential, Engine, Selected};
use crate::features::capabilities;
use holdfast_barrier::{Bounded, TxnError};
use holdfast_contract::{
    Call, Refusal, Replacement, Reply, RotationStatus, StoredSecret, SysContext, mounts, namespaces,
};
use holdfast_lease::leases;
use holdfast_types::rfc3339;
use holdfast_types::{CanonPath, Date, MountId, NamespaceId};
use holdfast_wire::{
    IncidentReach, Leak, LeakedCredential, LeakedLease, LeakedToken, LeakedTokens, ReadableSecret,
    RotatedSecret, StoredSecretsPage, response,
};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

/// Maximum number of leases per incident. A longer list is truncated.
pub(super) const LEASES_MAX: usize = 1_000;
/// Maximum number of secrets to rotate automatically per incident. A longer list is truncated.
pub(super) const SECRETS_MAX: usize = 10_000;
/// Number of stored secrets after which a page ends. It contains the whole list of its last mount.
const STORED_PAGE: usize = 10_000;

pub(super) fn reach(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    match Selected::find(ctx, &call.fields)? {
        Selected::Open { id, tokens } => {
            let tokens = tokens
                .into_iter()
                .map(|accessor| LeakedToken { accessor, child: None, path: None })
                .collect();
            let open = Some(true);
            Ok(Reply::json(json!(LeakedTokens { id, open, tokens })))
        }
        Selected::Searching(again) => Ok(*again),
        Selected::Path(path) => of_path(ctx, &path),
        Selected::Credential(credential) => of_credential(ctx, &credential),
    }
}

fn of_credential(ctx: &mut SysContext<'_>, credential: &Credential) -> Result<Reply, Refusal> {
    let mut complete = credential.complete;
    let engines = credential.engines(ctx)?.reported(&mut complete);
    let mut secrets = Vec::new();
    for engine in &engines {
        for status in rotations(ctx, engine)? {
            let path = format!("{}{}", engine.path, status.read_path);
            if credential.may_read(&path) {
                secrets.push(planned(ctx, engine, &status));
            }
        }
    }
    let secrets = Bounded::first(secrets, SECRETS_MAX).reported(&mut complete);
    let leases = leases_of(ctx, credential)?.reported(&mut complete);
    let calls = ctx.caller.is_some_and(|caller| {
        credential.tokens.contains_key(&caller.lease_owner)
            || credential.kind == "entity" && caller.entity_id == credential.id
    });
    // The descendants end with the tokens that created them.
    let is_child = |parent: &Option<String>| {
        let parent = parent.as_ref();
        parent.is_some_and(|parent| credential.tokens.contains_key(parent))
    };
    let tokens = credential.tokens.values().map(|record| {
        let token = LeakedToken {
            accessor: record.accessor.clone(),
            child: Some(is_child(&record.parent)),
            path: Some(record.path.clone()),
        };
        let displayed = json!({
            "display_name": record.display_name,
            "policies": record.policies,
            "creation_time": rfc3339(ctx.txn.date(record.created_ms)),
        });
        response(&token, displayed)
    });
    let leaked = LeakedCredential {
        logins: credential.logins.clone(),
        unknown_logins: Some(credential.unknown_logins.clone()),
        calls,
        unlimited: credential.unlimited,
    };
    let reach = IncidentReach {
        name: credential.name.clone(),
        leak: match credential.kind {
            "entity" => Leak::Entity(leaked),
            _ => Leak::Token(leaked),
        },
        leases,
        secrets,
        complete,
    };
    let more = json!({ "id": credential.id, "disabled": credential.disabled, "tokens": tokens.collect::<Json>() });
    Ok(Reply::json(response(&reach, more)))
}

fn planned(ctx: &SysContext<'_>, engine: &Engine, status: &RotationStatus) -> RotatedSecret {
    let kind = engine.mount.kind(ctx.kinds);
    RotatedSecret {
        partly: Some(kind.is_some_and(|kind| kind.stored.is_some())),
        ..show_rotation(&engine.path, status)
    }
}

/// The state of the secrets of an engine that are changed regularly.
pub(super) fn rotations(
    ctx: &mut SysContext<'_>,
    engine: &Engine,
) -> Result<Vec<RotationStatus>, Refusal> {
    let list = engine.mount.kind(ctx.kinds).and_then(|kind| kind.rotations);
    list.map_or_else(|| Ok(Vec::new()), |list| engine.context(ctx).confined().unverified(list))
}

pub(super) fn show_rotation(mount: &str, status: &RotationStatus) -> RotatedSecret {
    RotatedSecret {
        path: format!("{mount}{}", status.read_path),
        rotate_path: format!("{mount}{}", status.rotate_path),
        state: status.state.to_owned(),
        error: status.error.clone(),
        partly: None,
        changed: None,
    }
}

/// A lease with the path of its namespace within the request's: revoking it needs both.
pub(super) fn show_lease(below: &str, id: &str) -> LeakedLease {
    LeakedLease { namespace: below.to_owned(), lease_id: id.to_owned(), error: None }
}

fn leases_of(
    ctx: &mut SysContext<'_>,
    credential: &Credential,
) -> Result<Bounded<Vec<LeakedLease>>, Refusal> {
    let (mut shown, mut is_all) = (Vec::new(), true);
    let mut known: BTreeMap<(NamespaceId, MountId), Option<(String, String)>> = BTreeMap::new();
    let restored = leases::entity_owner(&credential.id);
    for key in credential.tokens.keys().chain([&restored]) {
        let left = LEASES_MAX - shown.len();
        for (namespace, id) in leases::some_of_token(ctx.txn, key, left)?.reported(&mut is_all) {
            let place = (namespace, id.mount);
            let paths = match known.get(&place) {
                Some(paths) => paths.clone(),
                None => {
                    let paths = ctx.unverified(|ctx| mount_of_lease(ctx, namespace, id.mount))?;
                    known.insert(place, paths.clone());
                    paths
                }
            };
            if let Some((below, mount)) = paths {
                shown.push(show_lease(&below, &format!("{mount}{}", id.path)));
            }
        }
    }
    Ok(Bounded::new(shown, is_all))
}

/// The path of the mount's namespace within the request's, and the mount's path within its namespace.
fn mount_of_lease(
    ctx: &mut SysContext<'_>,
    namespace: NamespaceId,
    mount: MountId,
) -> Result<Option<(String, String)>, Refusal> {
    let Some(found) = namespaces::by_id(ctx.txn, namespace)? else {
        return Ok(None);
    };
    let Some((mount, _)) = mounts::by_id(ctx.txn, namespace, mount)? else {
        return Ok(None);
    };
    let below = found.below(ctx.namespace_path);
    Ok(below.map(|below| (below.to_owned(), mount.path.clone())))
}

/// Who can read the secret at a path, the leases below it, and how it is changed.
fn of_path(ctx: &mut SysContext<'_>, path: &str) -> Result<Reply, Refusal> {
    let canon = CanonPath::parse(path).map_err(|why| Refusal::field("path", &why.to_string()))?;
    let Some((engine, rest)) = find_engine(ctx, &canon)? else {
        return Err(Refusal::field("path", "is not below a secrets engine"));
    };
    let mut data = match capabilities::who(ctx, canon)? {
        ControlFlow::Break(data) => data,
        ControlFlow::Continue(again) => return Ok(again),
    };
    let statuses = rotations(ctx, &engine)?.into_iter();
    let same = |status: &RotationStatus| status.read_path == rest;
    let secrets: Vec<_> =
        statuses.filter(same).map(|status| planned(ctx, &engine, &status)).collect();
    let (namespace, mount) = (engine.namespace.id, engine.mount.id);
    let mut all_leases = true;
    let found = leases::first_below(ctx.txn, namespace, mount, &rest, LEASES_MAX)?
        .reported(&mut all_leases);
    let below = engine.namespace.below(ctx.namespace_path).unwrap_or_default();
    let lease = |id: &leases::LeaseId| {
        let id = format!("{}{}", engine.mount.path, id.path);
        show_lease(below, &id)
    };
    let stored = engine.mount.kind(ctx.kinds).and_then(|kind| kind.stored);
    let is_stored = match stored {
        Some(stored) if secrets.is_empty() => {
            (stored.replacement)(&mut engine.context(ctx).confined(), &rest, u64::MAX)?
                != Replacement::Missing
        }
        // Any path of a plugin may be a secret that nothing rotates.
        _ => engine.mount.plugin.is_some(),
    };
    let reach = IncidentReach {
        name: path.to_owned(),
        leak: Leak::Path {
            by_hand: is_stored.then(|| path.to_owned()).into_iter().collect(),
            leases_complete: Some(all_leases),
        },
        leases: found.iter().map(lease).collect(),
        secrets,
        complete: data["complete"] == true && all_leases,
    };
    data.insert("id".to_owned(), path.into());
    Ok(Reply::json(response(&reach, data.into())))
}

/// The secrets engine of a path, and the path within it.
pub(super) fn find_engine(
    ctx: &mut SysContext<'_>,
    path: &CanonPath,
) -> Result<Option<(Engine, String)>, Refusal> {
    let own =
        namespaces::by_id(ctx.txn, ctx.namespace)?.ok_or(Refusal::Internal("unknown namespace"))?;
    let Ok((namespace, mount, rest)) = namespaces::find_mount(ctx.txn, own, path)? else {
        return Ok(None);
    };
    if mount.is_auth() || mount.is_builtin() {
        return Ok(None);
    }
    let below = namespace.below(ctx.namespace_path).unwrap_or_default();
    let path = format!("{below}{}", mount.path);
    let mount = Arc::unwrap_or_clone(mount);
    let engine = Engine { namespace, mount, path };
    Ok(Some((engine, rest.as_str().to_owned())))
}

pub(super) fn stored(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let credential = match Selected::find(ctx, &call.fields)? {
        Selected::Credential(credential) => credential,
        Selected::Searching(again) => return Ok(*again),
        _ => return Err(Refusal::Invalid("the credential is not valid".to_owned())),
    };
    let since_s = call.fields.integer("since").unwrap_or_default();
    let since_ms =
        ctx.txn.calendar().time_ms(Date::from_unix_s(since_s.try_into().unwrap_or_default()));
    let after = call.fields.text("after").unwrap_or_default();
    let mut complete = credential.complete;
    let engines = credential.engines(ctx)?.reported(&mut complete);
    let mut page = StoredSecretsPage {
        secrets: Vec::new(),
        unread: 0,
        hidden: 0,
        not_listed: Vec::new(),
        complete,
        next: None,
    };
    let mut left = engines.iter().filter(|engine| engine.path.as_str() > after).peekable();
    while let Some(engine) = left.next() {
        ctx.unverified(|ctx| add_stored(ctx, &mut page, &credential, engine, since_ms))?;
        if page.secrets.len() >= STORED_PAGE {
            page.next = left.peek().map(|_| engine.path.clone());
            break;
        }
    }
    page.complete &= page.not_listed.is_empty() && page.hidden == 0;
    Ok(Reply::json(json!(page)))
}

fn add_stored(
    ctx: &mut SysContext<'_>,
    page: &mut StoredSecretsPage,
    credential: &Credential,
    engine: &Engine,
    since_ms: u64,
) -> Result<(), Refusal> {
    let Some(stored) = engine.mount.kind(ctx.kinds).and_then(|kind| kind.stored) else {
        page.not_listed.extend(engine.mount.plugin.as_ref().map(|_| engine.path.clone()));
        return Ok(());
    };
    let found = match (stored.list)(&mut engine.context(ctx).confined()) {
        Err(Refusal::Txn(TxnError::TooLarge(_))) => {
            page.not_listed.push(engine.path.clone());
            return Ok(());
        }
        found => found?,
    };
    let rotated: BTreeSet<String> =
        rotations(ctx, engine)?.into_iter().map(|status| status.read_path).collect();
    for StoredSecret { read_path, read_ms } in found {
        let path = format!("{}{read_path}", engine.path);
        if rotated.contains(&read_path) || !credential.may_read(&path) {
            continue;
        }
        if (ctx.denies)(&path) {
            page.hidden += 1;
        } else if read_ms.is_some_and(|read_ms| read_ms < since_ms) {
            page.unread += 1;
        } else {
            let last_read =
                read_ms.filter(|read_ms| *read_ms > 0).map(|ms| rfc3339(ctx.txn.date(ms)));
            page.secrets.push(ReadableSecret { path, last_read });
        }
    }
    Ok(())
}
