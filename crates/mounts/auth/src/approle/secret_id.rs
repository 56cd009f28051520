//! Secret IDs: create, show and destroy them.

use super::import;
use super::role::{self, Role};
use crate::requests::{names_below, random_id};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_contract::held_secrets::{HeldScan, HeldSecret, PAGE, StolenKind};
use holdfast_contract::{
    Appended, Calendar, Call, Context, FormatGate, MountHmac, MountName, Refusal, Reply, RestoreId,
    ScanGuard, Stored, TxnError, check_networks, contains_networks, value_of,
};
use holdfast_contract::{FieldKind, Value};
use holdfast_types::limits::{TOKEN_META_BYTES_MAX, TOKEN_META_MAX};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum size of an AppRole secret ID in bytes.
pub(super) const SECRET_ID_BYTES_MAX: usize = 4096;
pub(super) const FOLDER: &str = "secret";

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SecretId {
    pub(super) created_ms: u64,
    pub(super) updated_ms: u64,
    /// 0 = does not expire.
    pub(super) expires_ms: u64,
    pub(super) ttl_s: u64,
    /// Remaining logins, 0 = unlimited.
    pub(super) uses: u64,
    pub(super) metadata: Vec<(String, String)>,
    /// Networks from which it can be used; empty means any.
    pub(super) cidrs: Vec<String>,
    /// Networks of issued tokens; empty means those of the role.
    pub(super) token_cidrs: Vec<String>,
    /// 0 = not imported.
    pub(super) imported_ms: u64,
    pub(super) after_restore: RestoreId,
}

impl Stored for SecretId {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::VAULT_MIGRATION, members: &["imported_ms"] },
        Appended { format: FormatGate::RESTORE_IDS, members: &["after_restore"] },
    ];
}

impl SecretId {
    /// Since when this cluster has it. Earlier restores do not concern it.
    fn known_since_ms(&self) -> u64 {
        self.created_ms.max(self.imported_ms)
    }
}

/// The accessor under which a secret ID is stored, or would be.
pub(super) fn accessor(
    ctx: &mut Context<'_>,
    role: &Role,
    secret_id: &str,
) -> Result<String, Refusal> {
    let imported = import::accessor(ctx, role, secret_id)?;
    Ok(imported.unwrap_or_else(|| own_accessor(ctx, &role.key, secret_id)))
}

/// The accessor of a secret ID that was not imported: a keyed hash, in the form of a UUID.
pub(super) fn own_accessor(ctx: &Context<'_>, role_key: &str, secret_id: &str) -> String {
    let parts = [role_key.as_bytes(), b"\0", secret_id.as_bytes()];
    let digest = ctx.txn.hmac(MountHmac::AppRoleSecretId, &parts);
    let mut start = [0; 16];
    start.copy_from_slice(&digest[..16]);
    holdfast_types::hyphenated(start)
}

fn names(ctx: &Context<'_>, role_key: &str) -> MountName {
    ctx.root().with(FOLDER).with(role_key)
}

/// Makes the leader delete the secret IDs of a deleted role.
pub(super) fn delete_all(ctx: &mut Context<'_>, role_key: &str) -> Result<(), TxnError> {
    let path = format!("{FOLDER}/{role_key}");
    let now_ms = ctx.now_ms();
    ctx.host().expire(&path, None, Some(now_ms))
}

/// The secret ID with this accessor, if it has not expired. One that was destroyed can come back with a snapshot, but not be
/// used.
pub(super) fn load(
    ctx: &mut Context<'_>,
    role_key: &str,
    accessor: &str,
) -> Result<Option<Arc<SecretId>>, TxnError> {
    let now_ms = ctx.now_ms();
    let name = names(ctx, role_key).with(accessor);
    let found = ctx.txn.load::<SecretId>(&name)?;
    let found = found.filter(|found| found.expires_ms == 0 || found.expires_ms > now_ms);
    let Some(found) = found else {
        return Ok(None);
    };
    let credential = credential(ctx, role_key, accessor);
    let ended = ctx.txn.has_ended(&credential, found.after_restore, found.known_since_ms())?;
    Ok((!ended).then_some(found))
}

pub(super) fn delete_revived(ctx: &mut Context<'_>, path: &[String]) -> Result<(), Refusal> {
    let [role_key, accessor] = path else {
        return Err(TxnError::Corrupt("secret ID").into());
    };
    let name = names(ctx, role_key).with(accessor);
    if let Some(stored) = ctx.txn.load::<SecretId>(&name)?
        && load(ctx, role_key, accessor)?.is_none()
    {
        remove(ctx, role_key, accessor, &stored)?;
    }
    Ok(())
}

/// What identifies a secret ID after its record was deleted.
fn credential(ctx: &Context<'_>, role_key: &str, accessor: &str) -> String {
    format!("{}/{role_key}/{accessor}", ctx.mount.id)
}

fn remove(
    ctx: &mut Context<'_>,
    role_key: &str,
    accessor: &str,
    secret_id: &SecretId,
) -> Result<(), TxnError> {
    if secret_id.expires_ms > 0 {
        let path = format!("{FOLDER}/{role_key}/{accessor}");
        ctx.host().expire(&path, Some(secret_id.expires_ms), None)?;
    }
    ctx.txn.delete(&names(ctx, role_key).with(accessor))
}

/// Destroys a secret ID for good: it stays invalid if an older snapshot is restored.
fn end(
    ctx: &mut Context<'_>,
    role_key: &str,
    accessor: &str,
    secret_id: &SecretId,
) -> Result<(), TxnError> {
    // With limited uses it is invalid after a restore in any case, see `may_be_used_up`.
    if secret_id.uses == 0 {
        let credential = credential(ctx, role_key, accessor);
        ctx.txn.end_credential(&credential, secret_id.known_since_ms(), secret_id.expires_ms)?;
    }
    remove(ctx, role_key, accessor, secret_id)
}

pub(super) fn end_if_valid(
    ctx: &mut Context<'_>,
    role_key: &str,
    accessor: &str,
) -> Result<(), TxnError> {
    match load(ctx, role_key, accessor)? {
        Some(found) => end(ctx, role_key, accessor, &found),
        None => Ok(()),
    }
}

/// Whether history was lost since the secret ID was created, so that its remaining logins are not known.
pub(super) fn may_be_used_up(ctx: &Context<'_>, secret_id: &SecretId) -> bool {
    secret_id.uses > 0
        && ctx.txn.may_have_lost_uses(secret_id.after_restore, secret_id.known_since_ms())
}

/// See [`holdfast_contract::Kind::limited_roles`].
pub(super) fn limited_roles(
    ctx: &mut Context<'_>,
    only_ended: bool,
) -> Result<Vec<String>, Refusal> {
    let (guard, mut found) = (ScanGuard::PointInTime, Vec::new());
    for (_, role) in ctx.txn.read_all_below::<Role>(&ctx.root().with("role"), guard)? {
        let (below, mut cursor) = (names(ctx, &role.key), Vec::new());
        while let page @ [_, ..] =
            &ctx.txn.read_below::<SecretId>(&below, &mut cursor, 100, guard)?[..]
        {
            if page.iter().any(|(_, one)| one.uses > 0 && (!only_ended || may_be_used_up(ctx, one)))
            {
                found.push(role.name);
                break;
            }
        }
    }
    Ok(found)
}

/// The next secret IDs of a role. A role that needs none logs in with its role ID.
pub(super) fn held(ctx: &mut Context<'_>, scan: &mut HeldScan) -> Result<Vec<HeldSecret>, Refusal> {
    let (guard, mut next) = (ScanGuard::PointInTime, scan.cursor.clone());
    let Some((_, role)) =
        ctx.txn.read_below::<Role>(&ctx.root().with("role"), &mut next, 1, guard)?.pop()
    else {
        scan.cursor.clear();
        return Ok(Vec::new());
    };
    let (path, mut found) = (format!("role/{}", role.name), Vec::new());
    let page = ctx.txn.next_below(&names(ctx, &role.key), &mut scan.inner, PAGE, guard)?;
    if page.len() < PAGE {
        (scan.cursor, scan.inner) = (next, Vec::new());
        if !role.bind_secret_id {
            found.push(
                HeldSecret::of(StolenKind::SecretIds, &path, [&role.role_id])
                    .note("needs no secret ID, so change its role ID"),
            );
        }
    }
    for accessor in page.iter().flatten() {
        if let Some(secret_id) = load(ctx, &role.key, accessor)? {
            let body = json!({ "secret_id_accessor": accessor });
            found.push(
                HeldSecret::since(StolenKind::SecretIds, &path, secret_id.created_ms)
                    .note(accessor)
                    .ended_by(format!("{path}/secret-id-accessor/destroy"), body),
            );
        }
    }
    Ok(found)
}

/// Counts logins.
pub(super) fn take_uses(
    ctx: &mut Context<'_>,
    role_key: &str,
    accessor: &str,
    secret_id: &SecretId,
    count: u64,
) -> Result<(), TxnError> {
    match secret_id.uses {
        0 => Ok(()),
        uses if uses <= count => remove(ctx, role_key, accessor, secret_id),
        uses => {
            let used =
                SecretId { uses: uses - count, updated_ms: ctx.stamp_ms(), ..secret_id.clone() };
            ctx.txn.store(&names(ctx, role_key).with(accessor), &used)
        }
    }
}

pub(super) fn generate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = role::known(ctx, call)?;
    let secret_id = Zeroizing::new(random_id(ctx));
    add(ctx, call, &role, &secret_id)
}

pub(super) fn add_custom(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = role::known(ctx, call)?;
    let secret_id = call.fields.text("secret_id").unwrap_or_default();
    if secret_id.is_empty() || secret_id.len() > SECRET_ID_BYTES_MAX {
        let missing = if secret_id.is_empty() { " (missing secret_id)" } else { "" };
        let text = format!("must have 1 to {SECRET_ID_BYTES_MAX} bytes{missing}");
        return Err(Refusal::field("secret_id", &text));
    }
    add(ctx, call, &role, secret_id)
}

fn add(ctx: &mut Context<'_>, call: &Call, role: &Role, text: &str) -> Result<Reply, Refusal> {
    if !role.bind_secret_id {
        let text = "the role does not use secret IDs (bind_secret_id is false): bind_secret_id is not set on the role";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let mut secret_id = requested(call, role)?;
    let max_s = ctx.mount.max_ttl_s();
    let warning = (secret_id.ttl_s > max_s).then(|| {
        format!("the TTL of the secret ID is reduced to {max_s} seconds, the mount's max_lease_ttl")
    });
    secret_id.ttl_s = secret_id.ttl_s.min(max_s);
    let accessor = accessor(ctx, role, text)?;
    if load(ctx, &role.key, &accessor)?.is_some() {
        let text = "exists already (SecretID is already registered)";
        return Err(Refusal::field("secret_id", text));
    }
    secret_id.after_restore = ctx.txn.restore_id();
    secret_id.created_ms = ctx.stamp_ms();
    secret_id.updated_ms = secret_id.created_ms;
    if secret_id.ttl_s > 0 {
        let ttl_ms = secret_id.ttl_s.saturating_mul(1000);
        secret_id.expires_ms = secret_id.created_ms.saturating_add(ttl_ms);
    }
    insert(ctx, &role.key, &accessor, &secret_id)?;
    let mut reply = Reply::json(json!({
        "secret_id": text,
        "secret_id_accessor": accessor,
        "secret_id_ttl": secret_id.ttl_s,
        "secret_id_num_uses": secret_id.uses,
    }));
    reply.warnings.extend(warning);
    Ok(reply)
}

/// Stores a new secret ID, possibly in place of one that has expired.
pub(super) fn insert(
    ctx: &mut Context<'_>,
    role_key: &str,
    accessor: &str,
    secret_id: &SecretId,
) -> Result<(), TxnError> {
    let name = names(ctx, role_key).with(accessor);
    if let Some(expired) = ctx.txn.load::<SecretId>(&name)? {
        remove(ctx, role_key, accessor, &expired)?;
    }
    if secret_id.expires_ms > 0 {
        let path = format!("{FOLDER}/{role_key}/{accessor}");
        ctx.host().expire(&path, None, Some(secret_id.expires_ms))?;
    }
    ctx.txn.store(&name, secret_id)
}

/// The requested settings, within those of the role.
fn requested(call: &Call, role: &Role) -> Result<SecretId, Refusal> {
    let exceeds = |own: u64, of_role: u64| of_role > 0 && (own == 0 || own > of_role);
    let uses = match call.fields.integer("num_uses") {
        None => role.secret_id_uses,
        Some(uses) => {
            let text = "must not be negative (num_uses cannot be negative)";
            u64::try_from(uses).map_err(|_| Refusal::field("num_uses", text))?
        }
    };
    if exceeds(uses, role.secret_id_uses) {
        let text = "must not exceed the role's secret_id_num_uses (num_uses cannot be higher than the role's secret_id_num_uses)";
        return Err(Refusal::field("num_uses", text));
    }
    let ttl = call.fields.duration("ttl");
    let ttl_s = ttl.map_or(role.secret_id_ttl_s, |ttl| ttl.as_secs());
    if exceeds(ttl_s, role.secret_id_ttl_s) {
        let text = "must not exceed the role's secret_id_ttl (ttl cannot be longer than the role's secret_id_ttl)";
        return Err(Refusal::field("ttl", text));
    }
    let networks = |name: &str, of_role: &[String]| {
        let cidrs = call.fields.texts(name).unwrap_or_default();
        check_networks(name, cidrs)?;
        if !contains_networks(of_role, cidrs) {
            return Err(Refusal::field(name, "must be part of the role's networks"));
        }
        Ok(cidrs.to_vec())
    };
    Ok(SecretId {
        created_ms: 0,
        updated_ms: 0,
        expires_ms: 0,
        ttl_s,
        uses,
        metadata: metadata(call)?,
        cidrs: networks("cidr_list", &role.secret_id_cidrs)?,
        token_cidrs: networks("token_bound_cidrs", &role.settings.bound_cidrs)?,
        imported_ms: 0,
        after_restore: RestoreId::default(),
    })
}

/// Clients send the metadata in a string: as JSON or as pairs, possibly in base64.
fn metadata(call: &Call) -> Result<Vec<(String, String)>, Refusal> {
    let given = match call.fields.json("metadata") {
        None => return Ok(Vec::new()),
        Some(Json::String(text)) if text.trim().is_empty() => return Ok(Vec::new()),
        Some(Json::String(text)) => {
            let decoded = STANDARD
                .decode(text.replace(['\r', '\n'], ""))
                .ok()
                .and_then(|bytes| String::from_utf8(bytes).ok());
            let text = decoded.as_ref().unwrap_or(text).trim();
            if text.starts_with('{') {
                text.into()
            } else {
                // Unlike in other maps, commas separate the pairs here, as in Vault.
                text.split(',').map(str::trim).filter(|pair| !pair.is_empty()).collect()
            }
        }
        Some(object) => object.clone(),
    };
    let Some(Value::TextMap(pairs)) = value_of(FieldKind::TextMap, given) else {
        let text = "must be an object with string values, or its JSON text, or key=value pairs (failed to parse metadata)";
        return Err(Refusal::field("metadata", text));
    };
    limited(pairs)
}

/// The metadata, unless it is too large for a token.
pub(super) fn limited(pairs: Vec<(String, String)>) -> Result<Vec<(String, String)>, Refusal> {
    let bytes: usize = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
    // Tokens also get the role's name.
    if pairs.len() >= TOKEN_META_MAX || bytes > TOKEN_META_BYTES_MAX / 2 {
        return Err(Refusal::field("metadata", "is too large"));
    }
    Ok(pairs)
}

fn shown(calendar: &Calendar, accessor: &str, secret_id: &SecretId) -> Reply {
    let metadata: Map<String, Json> = secret_id
        .metadata
        .iter()
        .map(|(key, value)| (key.clone(), Json::from(value.as_str())))
        .collect();
    Reply::json(json!({
        "secret_id_accessor": accessor,
        "secret_id_num_uses": secret_id.uses,
        "secret_id_ttl": secret_id.ttl_s,
        "creation_time": time_text(calendar, secret_id.created_ms),
        "expiration_time": time_text(calendar, secret_id.expires_ms),
        "last_updated_time": time_text(calendar, secret_id.updated_ms),
        "metadata": metadata,
        "cidr_list": secret_id.cidrs,
        "token_bound_cidrs": secret_id.token_cidrs,
    }))
}

/// Formats a time as RFC 3339. 0 stands for never, which Go's clients know as its zero time.
fn time_text(calendar: &Calendar, ms: u64) -> String {
    if ms == 0 {
        return "0001-01-01T00:00:00Z".to_owned();
    }
    holdfast_types::rfc3339(calendar.date(ms))
}

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = role::find(ctx, call)?.ok_or_else(|| Refusal::Invalid(role::absent(call)))?;
    Reply::keys(names_below(ctx, &names(ctx, &role.key))?)
}

/// The secret ID in the call.
fn given(call: &Call) -> Result<&str, Refusal> {
    match call.fields.text("secret_id").unwrap_or_default() {
        "" => Err(Refusal::field("secret_id", "is required (missing secret_id)")),
        text => Ok(text),
    }
}

fn looked_up(ctx: &Context<'_>, accessor: &str, secret_id: &SecretId) -> Reply {
    let reply = shown(ctx.txn.calendar(), accessor, secret_id);
    if !may_be_used_up(ctx, secret_id) {
        return reply;
    }
    reply.warn("This secret ID is no longer valid: its remaining uses are unknown after a restore or a quorum recovery. Issue a new one.")
}

pub(super) fn look_up(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = role::known(ctx, call)?;
    let accessor = accessor(ctx, &role, given(call)?)?;
    let found = load(ctx, &role.key, &accessor)?;
    // Vault answers 204 to unknown secret IDs, but 404 to unknown accessors.
    Ok(found.map_or_else(Reply::none, |found| looked_up(ctx, &accessor, &found)))
}

/// The secret ID with the accessor in the call.
fn by_accessor<'a>(
    ctx: &mut Context<'_>,
    call: &'a Call,
    role: &Role,
) -> Result<(&'a str, Arc<SecretId>), Refusal> {
    let accessor = call.fields.text("secret_id_accessor").unwrap_or_default();
    if accessor.is_empty() {
        return Err(Refusal::Invalid("missing secret_id_accessor".to_owned()));
    }
    let found = load(ctx, &role.key, accessor)?.ok_or_else(|| {
        // Vault puts this text into `data`. It repeats the value, which may be a mistaken secret ID.
        let text = "failed to find accessor entry for secret_id_accessor";
        Refusal::Gone(Map::from_iter([("error".to_owned(), text.into())]))
    })?;
    Ok((accessor, found))
}

pub(super) fn look_up_accessor(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = role::known(ctx, call)?;
    let (accessor, found) = by_accessor(ctx, call, &role)?;
    Ok(looked_up(ctx, accessor, &found))
}

pub(super) fn destroy(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = role::known(ctx, call)?;
    let text = given(call)?;
    // A custom secret ID may have been added both here and on the server that the role was imported from.
    let own = own_accessor(ctx, &role.key, text);
    for accessor in import::accessor(ctx, &role, text)?.into_iter().chain([own]) {
        end_if_valid(ctx, &role.key, &accessor)?;
    }
    Ok(Reply::none())
}

pub(super) fn destroy_accessor(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = role::known(ctx, call)?;
    let (accessor, found) = by_accessor(ctx, call, &role)?;
    end(ctx, &role.key, accessor, &found)?;
    Ok(Reply::none())
}

#[expect(clippy::unnecessary_wraps, reason = "the signature of every handler")]
pub(super) fn tidy(_: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let reply = Reply { status: Some(202), ..Reply::none() };
    Ok(reply.warn("Nothing to do: expired secret IDs are deleted automatically."))
}
