//! Handlers of `create`, `create-orphan` and `create/{role}`.

use super::token_roles::Role;
use super::{own_token, response};
use crate::policy::{self, PolicyName};
use crate::token::stranded_cubbyholes::delete_former_cubbyholes;
use crate::token::{
    Bounds, ChildPolicies, Expiry, Lifetime, LifetimeRequest, NewToken, PREFIX, State, Valid,
    child_policies, create,
};
use holdfast_barrier::Txn;
use holdfast_contract::{
    Call, Fields, FollowUp, Refusal, Reply, SysContext, TokenSettings, TokenType, check_length,
};
use holdfast_types::limits::{TOKEN_META_BYTES_MAX, TOKEN_META_MAX};
use std::time::Duration;
use zeroize::Zeroizing;

/// Maximum length of a token's display name in bytes.
const DISPLAY_NAME_BYTES_MAX: usize = 256;
/// Maximum length of a new token's `entity_alias` in bytes.
const ALIAS_BYTES_MAX: usize = 512;

pub(super) fn child(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let orphan = call.fields.boolean("no_parent").unwrap_or(false);
    without_role(ctx, &call.fields, "auth/token/create", orphan)
}

pub(super) fn orphan(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    without_role(ctx, &call.fields, "auth/token/create-orphan", true)
}

/// What a token role and the request's path determine.
struct Preset {
    path: String,
    role: String,
    orphan: bool,
    policies: Vec<String>,
    lifetime: LifetimeRequest,
    renewable: bool,
    batch: bool,
    num_uses: u64,
    bound_cidrs: Vec<String>,
    /// Alias of the token's entity, empty if it has the entity of its parent.
    alias: String,
}

fn without_role(
    ctx: &mut SysContext<'_>,
    fields: &Fields,
    path: &str,
    orphan: bool,
) -> Result<Reply, Refusal> {
    if alias(fields)?.is_some() {
        let text = "is only allowed in combination with a token role";
        return Err(Refusal::field("entity_alias", text));
    }
    let parent = creator(ctx)?;
    let sudo = super::caller_acl(ctx)?.has_sudo(path);
    let lifetime = requested_lifetime(fields);
    check_privileges(fields, sudo, orphan, lifetime)?;
    let policies = child_policies(&ChildPolicies {
        parent: &held_policies(ctx, &parent),
        requested: &requested_policies(fields),
        no_default: fields.boolean("no_default_policy").unwrap_or(false),
        sudo,
    })?;
    let preset = Preset {
        path: path.to_owned(),
        role: String::new(),
        orphan,
        policies,
        lifetime,
        renewable: fields.boolean("renewable").unwrap_or(true),
        batch: requested_type(fields)? == TokenType::Batch,
        num_uses: num_uses(fields)?,
        bound_cidrs: parent.record.bound_cidrs.clone(),
        alias: String::new(),
    };
    make(ctx, fields, &parent, preset)
}

/// Creates a token with a role. The role's settings apply; the request can only be stricter.
pub(super) fn with_role(
    ctx: &mut SysContext<'_>,
    fields: &Fields,
    name: &str,
    role: &Role,
) -> Result<Reply, Refusal> {
    let parent = creator(ctx)?;
    let no_default = fields.boolean("no_default_policy").unwrap_or(false);
    let requested = requested_policies(fields);
    let policies = role.policies(&requested, &held_policies(ctx, &parent), no_default)?;
    let alias = alias(fields)?.unwrap_or_default();
    if !alias.is_empty() && !role.allows_alias(alias) {
        let text = "is not allowed by the role: invalid 'entity_alias' value";
        return Err(Refusal::field("entity_alias", text));
    }
    let settings = &role.settings;
    let lifetime = requested_lifetime(fields);
    if has_id(fields) || !lifetime.period.is_zero() && settings.period_s == 0 {
        // The fourth component is the role's name.
        let acl = super::caller_acl(ctx)?.with_names(&[3]);
        let sudo = acl.has_sudo(&role.path(name));
        check_privileges(fields, sudo, false, lifetime)?;
    }
    let preset = Preset {
        path: role.path(name),
        role: name.to_owned(),
        orphan: role.orphan,
        policies,
        lifetime: within_role(lifetime, settings, ctx.mount.default_ttl_s()),
        renewable: role.renewable && fields.boolean("renewable").unwrap_or(true),
        batch: match settings.token_type {
            TokenType::Default => match requested_type(fields)? {
                TokenType::Default => role.default_batch,
                requested => requested == TokenType::Batch,
            },
            set => set == TokenType::Batch,
        },
        num_uses: stricter(settings.num_uses, num_uses(fields)?),
        bound_cidrs: if settings.bound_cidrs.is_empty() {
            parent.record.bound_cidrs.clone()
        } else {
            settings.bound_cidrs.clone()
        },
        alias: alias.to_owned(),
    };
    make(ctx, fields, &parent, preset)
}

/// The smaller of two limits, of which 0 means none.
pub(super) fn stricter(own: u64, requested: u64) -> u64 {
    match (own, requested) {
        (0, other) | (other, 0) => other,
        (own, requested) => own.min(requested),
    }
}

/// A requested lifetime with a token role's default and limits. `default_s` is the mount's default TTL.
fn within_role(
    requested: LifetimeRequest,
    role: &TokenSettings,
    default_s: u64,
) -> LifetimeRequest {
    let limited = |limit_s: u64, time: Duration| match Duration::from_secs(limit_s) {
        limit if limit_s > 0 && (time.is_zero() || limit < time) => limit,
        _ => time,
    };
    let ttl = match (requested.ttl.is_zero(), role.ttl_s) {
        (false, _) => requested.ttl,
        (true, 0) if role.max_ttl_s > 0 => Duration::from_secs(default_s),
        (true, own_s) => Duration::from_secs(own_s),
    };
    LifetimeRequest {
        ttl: limited(role.max_ttl_s, ttl),
        explicit_max_ttl: limited(role.explicit_max_ttl_s, requested.explicit_max_ttl),
        period: limited(role.period_s, requested.period),
    }
}

/// The calling token, if it may create tokens.
fn creator(ctx: &mut SysContext<'_>) -> Result<Valid, Refusal> {
    let parent = own_token(ctx)?;
    if parent.record.is_batch() {
        return Err(invalid("batch tokens cannot create more tokens"));
    }
    if parent.record.num_uses > 0 || parent.record.state != State::Live {
        return Err(invalid("restricted use token cannot generate child tokens"));
    }
    Ok(parent)
}

/// The policies that the caller holds in this namespace. Policies of another namespace only share their names.
fn held_policies(ctx: &SysContext<'_>, parent: &Valid) -> Vec<String> {
    if parent.record.namespace == ctx.namespace {
        return parent.record.policies.clone();
    }
    parent.record.policies.iter().filter(|name| *name == "root").cloned().collect()
}

fn make(
    ctx: &mut SysContext<'_>,
    fields: &Fields,
    parent: &Valid,
    preset: Preset,
) -> Result<Reply, Refusal> {
    if preset.batch {
        check_batch(fields, &preset)?;
    }
    let created_ms = ctx.stamp_ms();
    let is_root = !preset.batch && preset.policies.iter().any(|name| name == "root");
    let bounds = Bounds::of(ctx.mount);
    let mut lifetime = Lifetime::plan(preset.lifetime, is_root, bounds, created_ms);
    if let (Expiry::Never, Expiry::At(end_ms)) = (lifetime.expiry, parent.record.expiry) {
        lifetime = Lifetime::until(end_ms, created_ms);
    }
    let mut warnings = std::mem::take(&mut lifetime.warnings);
    warnings.extend(unknown_policies(ctx, &preset.policies)?);
    let renewable = preset.renewable && !preset.batch && lifetime.expiry != Expiry::Never;
    let same_home = parent.record.namespace == ctx.namespace;
    let entity_id =
        if same_home && !preset.orphan { parent.record.entity_id.clone() } else { String::new() };
    let new = NewToken {
        id: given_id(ctx, fields)?,
        batch: preset.batch,
        namespace: ctx.namespace,
        role: preset.role,
        parent: (!preset.orphan).then(|| parent.key.clone()),
        policies: preset.policies,
        meta: meta(fields)?,
        display_name: display_name(fields)?,
        path: preset.path,
        lifetime,
        created_ms,
        num_uses: preset.num_uses,
        renewable,
        entity_id,
        bound_cidrs: preset.bound_cidrs,
        issuer: None,
    };
    if preset.alias.is_empty() {
        return store(ctx.txn, new, warnings);
    }
    let then = Box::new(move |txn: &mut Txn, entity_id| {
        let new = NewToken { entity_id, ..new };
        store(txn, new, warnings)
    });
    Ok(Reply { follow_up: Some(FollowUp::Identify { alias: preset.alias, then }), ..Reply::none() })
}

fn store(txn: &mut Txn, new: NewToken, warnings: Vec<String>) -> Result<Reply, Refusal> {
    let created_ms = new.created_ms;
    let created = create(txn, new)?;
    let auth = response::auth(&created.token, &created.record, created_ms);
    Ok(Reply { auth: Some(Box::new(auth)), warnings, ..Reply::none() })
}

fn invalid(text: &str) -> Refusal {
    Refusal::Invalid(text.to_owned())
}

fn has_id(fields: &Fields) -> bool {
    fields.text("id").is_some_and(|id| !id.is_empty())
}

/// Empty names are left out. If that leaves none, the token must not get those of its parent.
fn requested_policies(fields: &Fields) -> Vec<String> {
    let mut names = fields.texts("policies").unwrap_or_default().to_vec();
    if names.iter().any(|name| !name.is_empty()) {
        names.retain(|name| !name.is_empty());
    }
    names
}

fn requested_lifetime(fields: &Fields) -> LifetimeRequest {
    let duration = |name| fields.duration(name).unwrap_or_default();
    LifetimeRequest {
        ttl: duration("ttl"),
        explicit_max_ttl: duration("explicit_max_ttl"),
        period: duration("period"),
    }
}

fn alias(fields: &Fields) -> Result<Option<&str>, Refusal> {
    let alias = fields.text("entity_alias").filter(|alias| !alias.is_empty());
    if alias.is_some_and(|alias| alias.len() > ALIAS_BYTES_MAX) {
        let text = format!("is longer than {ALIAS_BYTES_MAX} bytes");
        return Err(Refusal::field("entity_alias", &text));
    }
    Ok(alias)
}

fn requested_type(fields: &Fields) -> Result<TokenType, Refusal> {
    TokenType::parse(fields.text("type").unwrap_or_default())
        .map_err(|_| Refusal::field("type", "must be service or batch"))
}

/// Batch tokens have no record that could count uses or be renewed.
fn check_batch(fields: &Fields, preset: &Preset) -> Result<(), Refusal> {
    let lifetime = &preset.lifetime;
    let wrong = [
        ("id", has_id(fields)),
        ("num_uses", preset.num_uses > 0),
        ("period", !lifetime.period.is_zero()),
        ("explicit_max_ttl", !lifetime.explicit_max_ttl.is_zero()),
        ("policies", preset.policies.iter().any(|name| name == "root")),
    ];
    match wrong.into_iter().find(|(_, wrong)| *wrong) {
        Some(("policies", _)) => Err(invalid("batch tokens cannot be root tokens")),
        Some((name, _)) => Err(Refusal::field(name, "is not possible for batch tokens")),
        None => Ok(()),
    }
}

fn check_privileges(
    fields: &Fields,
    sudo: bool,
    orphan: bool,
    requested: LifetimeRequest,
) -> Result<(), Refusal> {
    let needs = [
        (has_id(fields), "root or sudo privileges required to specify token id"),
        (orphan, "root or sudo privileges required to create orphan token"),
        (!requested.period.is_zero(), "root or sudo privileges required to create periodic token"),
    ];
    match needs.into_iter().find(|(needed, _)| *needed && !sudo) {
        Some((_, text)) => Err(invalid(text)),
        None => Ok(()),
    }
}

fn given_id(
    ctx: &mut SysContext<'_>,
    fields: &Fields,
) -> Result<Option<Zeroizing<String>>, Refusal> {
    let Some(id) = fields.text("id").filter(|id| !id.is_empty()) else {
        return Ok(None);
    };
    // IDs are unique in the cluster, so a tenant could find out which are in use.
    if !ctx.namespace_path.is_empty() && !ctx.settings.compatibility.token_ids_in_namespaces {
        return Err(invalid(
            "token IDs can only be manually specified in the root namespace; an operator can allow them with compatibility.token_ids_in_namespaces in the node configuration",
        ));
    }
    if id.starts_with(PREFIX) {
        let text = format!("must not begin with \"{PREFIX}\"");
        return Err(Refusal::field("id", &text));
    }
    delete_former_cubbyholes(ctx.txn, id)?;
    Ok(Some(Zeroizing::new(id.to_owned())))
}

fn num_uses(fields: &Fields) -> Result<u64, Refusal> {
    let requested = fields.integer("num_uses").unwrap_or(0);
    u64::try_from(requested).map_err(|_| Refusal::field("num_uses", "must not be negative"))
}

fn meta(fields: &Fields) -> Result<Vec<(String, String)>, Refusal> {
    let meta = fields.text_map("meta").unwrap_or_default();
    let bytes: usize = meta.iter().map(|(key, value)| key.len() + value.len()).sum();
    if meta.len() > TOKEN_META_MAX || bytes > TOKEN_META_BYTES_MAX {
        let text =
            format!("has more than {TOKEN_META_MAX} members or {TOKEN_META_BYTES_MAX} bytes");
        return Err(Refusal::field("meta", &text));
    }
    Ok(meta.to_vec())
}

/// `token`, or `token-` and the given name with special characters replaced by dashes.
fn display_name(fields: &Fields) -> Result<String, Refusal> {
    let Some(name) = fields.text("display_name").filter(|name| !name.is_empty()) else {
        return Ok("token".to_owned());
    };
    check_length("display_name", name, DISPLAY_NAME_BYTES_MAX)?;
    let plain = |c: char| {
        if c.is_ascii_alphanumeric() || c == '-' { c } else { '-' }
    };
    let name: String = name.chars().map(plain).collect();
    Ok(format!("token-{name}").trim_end_matches('-').to_owned())
}

fn unknown_policies(ctx: &mut SysContext<'_>, names: &[String]) -> Result<Vec<String>, Refusal> {
    let mut warnings = Vec::new();
    for text in names {
        let Ok(name) = PolicyName::parse(text) else {
            continue;
        };
        if !name.is_root() && policy::load(ctx.txn, ctx.namespace, &name)?.is_none() {
            warnings.push(format!("Policy \"{name}\" does not exist"));
        }
    }
    Ok(warnings)
}
