//! Open incidents: what is left to do about a leaked credential.

use super::reach::{LEASES_MAX, SECRETS_MAX, find_engine, rotations, show_lease, show_rotation};
use crate::features::leases::ids;
use holdfast_barrier::{Name, ScanGuard, Stored};
use holdfast_contract::mount_walk::CHILD_NAMESPACES;
use holdfast_contract::{
    Call, Refusal, Replacement, Reply, RotationStatus, SysContext, namespaces,
};
use holdfast_types::limits::{PATH_BYTES_MAX, RECORD_PLAINTEXT_BYTES_MAX};
use holdfast_types::rfc3339;
use holdfast_types::{CanonPath, Class, NamespaceId};
use holdfast_wire::{INCIDENT_MANUAL_SECRETS_MAX, LeakedLease, ManualRotation, OpenIncident};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of open incidents per namespace.
const OPEN_MAX: usize = 1_000;
/// Maximum total size in bytes of the paths and lease IDs of an incident. Further ones are left
/// out, and the incident is marked as truncated.
const PATHS_BYTES_MAX: usize = RECORD_PLAINTEXT_BYTES_MAX / 2;

/// An open incident. All paths are within its namespace.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Incident {
    /// Keyed hash of the token, if the incident was opened with its text.
    token_key: String,
    /// When the plan was made, and when the credential was revoked; 0 = not yet. Milliseconds since the Unix epoch.
    opened_ms: u64,
    contained_ms: u64,
    /// When the newest value appeared that the credential could read. A secret has changed if its oldest valid value is
    /// younger.
    known_ms: u64,
    /// The secrets to change automatically.
    secrets: Vec<String>,
    leases: Vec<String>,
    by_hand: Vec<String>,
    /// The plan was incomplete, or more than fits.
    truncated: bool,
}

impl Stored for Incident {
    const VERSION: u8 = 1;
}

fn all(ctx: &SysContext<'_>) -> Name {
    of_namespace(ctx.namespace)
}

fn of_namespace(namespace: NamespaceId) -> Name {
    Name::new(namespace, Class::Config).with("incident")
}

pub(super) fn load(ctx: &mut SysContext<'_>, id: &str) -> Result<Option<Arc<Incident>>, Refusal> {
    let name = all(ctx).with(id);
    Ok(ctx.txn.load(&name)?)
}

/// The id of the incident that was opened with a token's text.
pub(super) fn of_token(ctx: &mut SysContext<'_>, key: &str) -> Result<Option<String>, Refusal> {
    let all = all(ctx);
    let found = ctx
        .txn
        .read_all_below::<Incident>(&all, ScanGuard::PointInTime)?
        .into_iter()
        .find(|(_, incident)| incident.token_key == key);
    Ok(found.map(|(id, _)| id))
}

/// Those of child namespaces begin with the namespace.
pub(super) fn list(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut all = vec![ctx.namespace];
    if call.fields.boolean(CHILD_NAMESPACES.name) == Some(true) {
        all.extend(namespaces::all_below(ctx.txn, ctx.namespace)?);
    }
    let mut keys = Vec::new();
    for id in all {
        ctx.unverified(|ctx| {
            let Some(namespace) = namespaces::by_id(ctx.txn, id)? else {
                return Ok(());
            };
            let below = namespace.below(ctx.namespace_path).unwrap_or_default();
            let found = ctx.txn.list(&of_namespace(id), ScanGuard::PointInTime)?;
            keys.extend(found.iter().map(|child| format!("{below}{}", child.component)));
            Ok(())
        })?;
    }
    Reply::keys(keys)
}

pub(super) fn close(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = all(ctx).with(id(call)?);
    ctx.txn.delete(&name)?;
    Ok(Reply::none())
}

fn id(call: &Call) -> Result<&str, Refusal> {
    let id = call.param("id").trim_matches('/');
    if id.is_empty() || id.len() > PATH_BYTES_MAX {
        return Err(Refusal::field("id", "is empty or too long"));
    }
    Ok(id)
}

pub(super) fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (id, fields) = (id(call)?, &call.fields);
    let known = load(ctx, id)?;
    let incident = if fields.boolean("contained") == Some(true) {
        let mut incident = (*known.ok_or(Refusal::NotFound)?).clone();
        incident.contained_ms = ctx.stamp_ms();
        let statuses = statuses(ctx, &incident.secrets)?;
        let now_ms = ctx.now_ms();
        // The canary may already have the next value.
        let known_ms = |(_, status): &(String, RotationStatus)| match status.state {
            "canary" => now_ms,
            _ => status.changed_ms,
        };
        incident.known_ms = statuses.values().map(known_ms).max().unwrap_or_default();
        incident
    } else {
        let all = all(ctx);
        if known.is_none() && ctx.txn.has_at_least(&all, OPEN_MAX, ScanGuard::SoftLimit)? {
            let text = format!("there are {OPEN_MAX} open incidents; close some first");
            return Err(Refusal::Invalid(text));
        }
        // The earlier plan may have what the credential no longer reaches.
        let earlier = known.unwrap_or_default();
        let token = fields.text("token").filter(|token| !token.is_empty());
        let mut incident = Incident {
            token_key: token
                .map_or_else(String::new, |token| holdfast_access::tokens::key(ctx.txn, token)),
            opened_ms: ctx.stamp_ms(),
            truncated: fields.boolean("complete") == Some(false) || earlier.truncated,
            ..Incident::default()
        };
        let mut left = PATHS_BYTES_MAX;
        let mut take = |field: &str, earlier: &[String], limit: usize| {
            let mut seen = BTreeSet::new();
            let given: Vec<&String> = earlier
                .iter()
                .chain(fields.texts(field).unwrap_or_default())
                .filter(|path| seen.insert(*path))
                .collect();
            let fits = |path: &&String| {
                left = left.saturating_sub(path.len());
                left > 0
            };
            let taken: Vec<String> =
                given.iter().copied().take(limit).take_while(fits).cloned().collect();
            incident.truncated |= taken.len() < given.len();
            taken
        };
        let secrets = take("secrets", &earlier.secrets, SECRETS_MAX);
        let leases = take("leases", &earlier.leases, LEASES_MAX);
        let by_hand = take("by_hand", &earlier.by_hand, INCIDENT_MANUAL_SECRETS_MAX);
        Incident { secrets, leases, by_hand, ..incident }
    };
    let name = all(ctx).with(id);
    ctx.txn.store(&name, &incident)?;
    Ok(Reply::none())
}

/// The current state of the secrets at some paths that are changed regularly, with the path of their mount. Paths that no
/// longer exist are left out.
fn statuses(
    ctx: &mut SysContext<'_>,
    paths: &[String],
) -> Result<BTreeMap<String, (String, RotationStatus)>, Refusal> {
    let mut found = BTreeMap::new();
    let mut listed = BTreeSet::new();
    for path in paths {
        let Ok(canon) = CanonPath::parse(path) else {
            continue;
        };
        let Some((engine, _)) = ctx.unverified(|ctx| find_engine(ctx, &canon))? else {
            continue;
        };
        if !listed.insert(engine.path.clone()) {
            continue;
        }
        for status in rotations(ctx, &engine)? {
            let path = format!("{}{}", engine.path, status.read_path);
            found.insert(path, (engine.path.clone(), status));
        }
    }
    let paths: BTreeSet<&String> = paths.iter().collect();
    found.retain(|path, _| paths.contains(path));
    Ok(found)
}

pub(super) fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let id = id(call)?;
    let incident = load(ctx, id)?.ok_or(Refusal::NotFound)?;
    let secret = |(mount, status): &(String, RotationStatus)| {
        let mut shown = show_rotation(mount, status);
        let changed = incident.contained_ms > 0 && status.valid_since_ms > incident.known_ms;
        shown.changed = Some(changed);
        shown
    };
    let rotated = statuses(ctx, &incident.secrets)?;
    let secrets = rotated.values().map(secret).collect();
    let mut leases = Vec::new();
    for id in &incident.leases {
        leases.extend(ctx.unverified(|ctx| lease(ctx, id))?);
    }
    let mut by_hand = Vec::new();
    let leaked_ms = match incident.contained_ms {
        0 => u64::MAX,
        contained_ms => contained_ms,
    };
    for path in &incident.by_hand {
        by_hand.push(show_stored(path, ctx.unverified(|ctx| replacement(ctx, path, leaked_ms))?));
    }
    // Removing a rotation or moving its mount leaves the leaked value valid.
    let lost = incident.secrets.iter().filter(|path| !rotated.contains_key(*path));
    by_hand.extend(lost.map(|path| show_stored(path, Replacement::Missing)));
    let open = OpenIncident {
        id: id.to_owned(),
        opened: rfc3339(ctx.txn.date(incident.opened_ms)),
        contained: incident.contained_ms > 0,
        secrets,
        leases,
        by_hand,
        complete: !incident.truncated,
    };
    Ok(Reply::json(json!(open)))
}

/// A lease that still exists.
fn lease(ctx: &mut SysContext<'_>, id: &str) -> Result<Option<LeakedLease>, Refusal> {
    let own =
        namespaces::by_id(ctx.txn, ctx.namespace)?.ok_or(Refusal::Internal("unknown namespace"))?;
    let Ok(path) = CanonPath::parse(id) else {
        return Ok(None);
    };
    let namespace = namespaces::find_mount(ctx.txn, own, &path)?
        .map_or_else(|last| last, |(namespace, ..)| namespace);
    let below = namespace.below(ctx.namespace_path).unwrap_or_default();
    let path = path.strip_prefix(below.trim_end_matches('/')).unwrap_or(path);
    Ok(ids::find(ctx.txn, namespace.id, &path)?.map(|(mount, lease)| {
        let mut shown = show_lease(below, &format!("{}{}", mount.path, lease.path));
        shown.error = Some(lease.error.clone());
        shown
    }))
}

fn show_stored(path: &str, replacement: Replacement) -> ManualRotation {
    let (changed, state) = match replacement {
        Replacement::Complete => (Some(true), "replaced"),
        Replacement::Pending => (Some(false), "pending"),
        Replacement::Unknown => (None, "unknown"),
        Replacement::Missing => (None, "missing"),
    };
    ManualRotation { path: path.to_owned(), changed, state: state.to_owned() }
}

fn replacement(
    ctx: &mut SysContext<'_>,
    path: &str,
    leaked_ms: u64,
) -> Result<Replacement, Refusal> {
    let Ok(canon) = CanonPath::parse(path) else {
        return Ok(Replacement::Missing);
    };
    let Some((engine, rest)) = find_engine(ctx, &canon)? else {
        return Ok(Replacement::Missing);
    };
    match engine.mount.kind(ctx.kinds).and_then(|kind| kind.stored) {
        Some(stored) => (stored.replacement)(&mut engine.context(ctx).confined(), &rest, leaked_ms),
        None => Ok(Replacement::Missing),
    }
}
