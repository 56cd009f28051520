//! `sys/quotas`: limits on the rate of requests and on the number of leases. Each namespace has its
//! own quotas, for itself and those below it.

use crate::features::quotas::{self, Grouping, LeaseQuota, Quotas, RateQuota};
use holdfast_access::tokens;
use holdfast_barrier::{FormatGate, Txn, TxnError};
use holdfast_contract::fields::public;
use holdfast_contract::{
    Call, Field, FieldKind, MountEntry, Namespace, Refusal, Reply, Route, SysContext, SysMethod,
    mounts, namespaces, normal_name,
};
use holdfast_lease::limits::{self, Scope};
use holdfast_types::{CanonPath, NamespaceId};
use serde_json::json;
use std::sync::Arc;

/// Maximum number of quotas of each kind, and of exempt paths, in the root namespace.
const QUOTAS_MAX: usize = 1_000;
/// Maximum number of quotas of each kind per child namespace. Every node keeps them in memory.
const NAMESPACE_QUOTAS_MAX: usize = 100;
/// Maximum length of a quota's name in bytes.
const NAME_BYTES_MAX: usize = 256;

/// What Vault shows as exempt until the list is written. Those that exist here never have a limit.
const VAULT_EXEMPT: [&str; 7] = [
    "sys/generate-recovery-token/attempt",
    "sys/generate-recovery-token/update",
    "sys/generate-root/attempt",
    "sys/generate-root/update",
    "sys/health",
    "sys/seal-status",
    "sys/unseal",
];

const TOKENS_UNCOUNTED: &str = "unlike in Vault, a global or namespace quota counts only the leases of secrets engines, and no tokens; to limit logins, add a lease count quota for each auth method, such as path=auth/approle/";

const NAME: Field = public("name", FieldKind::Text, "Name of the quota.").in_path();
const INHERITABLE: Field = public(
    "inheritable",
    FieldKind::Boolean,
    "Apply a namespace quota to its descendants too. By default, only a global quota is inherited.",
);
const RATE: [Field; 10] = [
    NAME,
    public(
        "path",
        FieldKind::Text,
        "Scope of the quota: a namespace, a mount, a path in a mount, or this namespace if empty. A trailing `*` is a wildcard.",
    ),
    public(
        "rate",
        FieldKind::Any,
        "Maximum number of requests per client, node and interval.",
    ),
    public(
        "interval",
        FieldKind::Duration,
        "Interval to which the rate applies; 1 second by default.",
    ),
    public(
        "block_interval",
        FieldKind::Duration,
        "How long a client that exceeds the rate is blocked; until the interval ends by default.",
    ),
    public(
        "role",
        FieldKind::Text,
        "Limit only logins with this role. The path must be an auth method.",
    ),
    INHERITABLE,
    public(
        "group_by",
        FieldKind::Text,
        "How requests are grouped: by `ip` (default), `none` for one group, or `entity_then_ip` and `entity_then_none` by entity with a fallback for requests without one.",
    ).one_of(&["ip", "none", "entity_then_ip", "entity_then_none"]),
    public(
        "secondary_rate",
        FieldKind::Any,
        "If `group_by` begins with `entity`: the rate of requests without an entity; `rate` by default.",
    ),
    Field::inert(
        "type",
        FieldKind::Text,
        "\"rate-limit\"",
        "The path determines the type.",
    ),
];
const LEASES: [Field; 5] = [
    NAME,
    public(
        "path",
        FieldKind::Text,
        "Scope of the quota: the leases of a namespace, a secrets engine or a path in one, the tokens of an auth method, or the leases of this namespace if empty. A trailing `*` is a wildcard.",
    ),
    public(
        "role",
        FieldKind::Text,
        "Limit only tokens of logins with this role. The path must be an auth method.",
    ),
    public("max_leases", FieldKind::Integer, "Maximum number of leases."),
    INHERITABLE,
];
const CONFIG: [Field; 4] = [
    public(
        "rate_limit_exempt_paths",
        FieldKind::TextList,
        "Paths exempt from rate limit quotas, in addition to those that operators need in an emergency.",
    ),
    public(
        "absolute_rate_limit_exempt_paths",
        FieldKind::TextList,
        "More paths exempt from rate limit quotas. Both lists are relative to the root namespace.",
    ),
    public(
        "enable_rate_limit_response_headers",
        FieldKind::Boolean,
        "Add rate limit headers to all responses, not only to those of rejected requests.",
    ),
    public(
        "enable_rate_limit_audit_logging",
        FieldKind::Boolean,
        "Audit requests that exceed a rate limit.",
    ),
];

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "quotas/config",
        "Configures the settings that apply to all quotas. A write replaces all of them.",
        &CONFIG,
        &[SysMethod::read(read_config), SysMethod::write(write_config)],
    ),
    Route::new(
        "quotas/rate-limit",
        "Lists the rate limit quotas.",
        &[],
        &[SysMethod::list(list_rates)],
    ),
    Route::new(
        "quotas/rate-limit/{name}",
        "Manages a rate limit quota.",
        &RATE,
        &[SysMethod::read(read_rate), SysMethod::write(write_rate), SysMethod::delete(delete_rate)],
    )
    .merges(),
    Route::new(
        "quotas/lease-count",
        "Lists the lease count quotas.",
        &[],
        &[SysMethod::list(list_leases)],
    ),
    Route::new(
        "quotas/lease-count/{name}",
        "Manages a lease count quota.",
        &LEASES,
        &[
            SysMethod::read(read_leases),
            SysMethod::write(write_leases),
            SysMethod::delete(delete_leases),
        ],
    ),
];

fn load(ctx: &mut SysContext<'_>) -> Result<Quotas, Refusal> {
    Ok((*quotas::load(ctx.txn, ctx.namespace)?).clone())
}

pub(super) fn quotas_max(namespace: NamespaceId) -> usize {
    if namespace == NamespaceId::ROOT { QUOTAS_MAX } else { NAMESPACE_QUOTAS_MAX }
}

fn store(ctx: &mut SysContext<'_>, quotas: &Quotas) -> Result<Reply, Refusal> {
    let lengths = [
        quotas.rates.len(),
        quotas.leases.len(),
        quotas.exempt.len() + quotas.absolute_exempt.len(),
    ];
    let max = quotas_max(ctx.namespace);
    if lengths.into_iter().any(|length| length > max) {
        let text = format!("there can be at most {max} quotas");
        return Err(Refusal::Invalid(text));
    }
    quotas::store(ctx.txn, ctx.namespace, quotas)?;
    Ok(Reply::none())
}

fn name(call: &Call) -> Result<&str, Refusal> {
    let name = call.param("name");
    if name.len() > NAME_BYTES_MAX {
        let text = format!("is longer than {NAME_BYTES_MAX} bytes");
        return Err(Refusal::field("name", &text));
    }
    Ok(name)
}

/// What a quota limits.
struct Target {
    /// See [`RateQuota::path`].
    path: String,
    namespace: Arc<Namespace>,
    /// `None` for a whole namespace.
    mount: Option<Arc<MountEntry>>,
}

impl Target {
    /// The namespace, if the quota limits a whole one.
    fn whole(&self) -> Option<NamespaceId> {
        self.mount.is_none().then_some(self.namespace.id)
    }
}

/// Finds what a path stands for. It must exist, because a mistyped path would limit nothing.
fn target(ctx: &mut SysContext<'_>, given: &str) -> Result<Target, Refusal> {
    let own = namespaces::at(ctx.txn, ctx.namespace_path)?.ok_or(Refusal::NotFound)?;
    let path = given.trim().trim_start_matches('/');
    if path.is_empty() {
        return Ok(Target { path: String::new(), namespace: own, mount: None });
    }
    let fixed = path.trim_end_matches('*').trim_end_matches('/');
    let canon = CanonPath::parse(fixed).map_err(|why| Refusal::field("path", &why.to_string()))?;
    let (namespace, mount, rest) = match namespaces::find_mount(ctx.txn, own, &canon)? {
        Ok((namespace, mount, rest)) => (namespace, Some(mount), rest.as_str().to_owned()),
        Err(namespace) => (namespace, None, String::new()),
    };
    let within = namespace.below(ctx.namespace_path).unwrap_or_default();
    let whole = match &mount {
        Some(mount) => format!("{within}{}", mount.path),
        None if within.trim_end_matches('/') == canon.as_str() && !path.ends_with('*') => {
            within.to_owned()
        }
        None => {
            let text = format!("is not in any mount or namespace: invalid mount path \"{path}\"");
            return Err(Refusal::field("path", &text));
        }
    };
    let path = match (path.ends_with('*'), rest.is_empty()) {
        (true, _) => path.to_owned(),
        (false, true) => whole,
        (false, false) => canon.as_str().to_owned(),
    };
    Ok(Target { path, namespace, mount })
}

/// Whether a quota also limits the namespaces below its own. `before` is what an existing quota for a namespace did.
fn inheritable(call: &Call, target: &Target, before: Option<bool>) -> Result<bool, Refusal> {
    let given = call.fields.boolean("inheritable");
    if target.mount.is_some() {
        if given == Some(true) {
            let text = "is possible only for the path of a namespace";
            return Err(Refusal::field("inheritable", text));
        }
        return Ok(false);
    }
    let default = target.namespace.id == NamespaceId::ROOT;
    Ok(given.or(before).unwrap_or(default))
}

fn read_config(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let quotas = load(ctx)?;
    let is_initial = |paths: &[String]| paths.is_empty() && !quotas.exempt_written;
    let exempt = match is_initial(&quotas.exempt) {
        true => json!(VAULT_EXEMPT),
        false => json!(quotas.exempt),
    };
    let absolute = Some(&quotas.absolute_exempt).filter(|paths| !is_initial(paths));
    Ok(Reply::json(json!({
        "rate_limit_exempt_paths": exempt,
        "absolute_rate_limit_exempt_paths": absolute,
        "enable_rate_limit_response_headers": quotas.headers,
        "enable_rate_limit_audit_logging": quotas.audit,
    })))
}

fn write_config(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let mut quotas = load(ctx)?;
    for (name, exempt) in [
        ("rate_limit_exempt_paths", &mut quotas.exempt),
        ("absolute_rate_limit_exempt_paths", &mut quotas.absolute_exempt),
    ] {
        let paths = call.fields.texts(name).unwrap_or_default();
        if paths.iter().any(|path| path.trim_matches('/').is_empty()) {
            let text = "must not contain an empty path, which would turn all limits off";
            return Err(Refusal::field(name, text));
        }
        let path = |path: &String| path.trim_start_matches('/').to_owned();
        *exempt = paths.iter().map(path).collect();
    }
    quotas.exempt_written = ctx.txn.supports(FormatGate::WRITTEN_FORMS)?;
    let flag = |name: &str| call.fields.boolean(name) == Some(true);
    quotas.headers = flag("enable_rate_limit_response_headers");
    quotas.audit = flag("enable_rate_limit_audit_logging");
    store(ctx, &quotas)
}

fn list_rates(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let quotas = load(ctx)?;
    Reply::keys(quotas.rates.iter().map(|quota| quota.name.to_string()).collect())
}

fn read_rate(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let quotas = load(ctx)?;
    let mut rates = quotas.rates.iter();
    let quota = rates.find(|quota| *quota.name == *call.param("name")).ok_or(Refusal::NotFound)?;
    let grouping = quotas.grouping(&quota.name);
    Ok(Reply::json(json!({
        "name": *quota.name,
        "type": "rate-limit",
        "path": quota.path,
        "role": quota.role,
        "rate": quota.rate,
        "interval": quota.interval_s,
        "block_interval": quota.block_s,
        "inheritable": quota.inheritable,
        "group_by": grouping.mode(),
        "secondary_rate": grouping.secondary_rate,
    })))
}

fn write_rate(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut quotas = load(ctx)?;
    let name = name(call)?;
    let known = quotas
        .rates
        .iter()
        .position(|quota| *quota.name == *name)
        .map(|at| quotas.rates.remove(at));
    // As in Vault, a write replaces the quota. Without `path` that would apply it to the whole
    // namespace, so such a write changes only the fields that it has.
    let replaces = call.fields.has("path");
    if replaces {
        quotas.group_by.remove(name);
    }
    let mut quota = match known.clone() {
        Some(known) if !replaces => known,
        known => RateQuota {
            name: name.into(),
            path: String::new(),
            role: String::new(),
            rate: known.map_or(0.0, |known| known.rate),
            interval_s: 1,
            block_s: 0,
            inheritable: false,
            namespace: None,
        },
    };
    quota.rate = rate(call, "rate")?.unwrap_or(quota.rate);
    if quota.rate <= 0.0 {
        let text = "must be a positive number: 'rate' is invalid";
        return Err(Refusal::field("rate", text));
    }
    if let Some(interval) = call.fields.duration("interval") {
        quota.interval_s = interval.as_secs().max(1);
    }
    if let Some(block) = call.fields.duration("block_interval") {
        quota.block_s = block.as_secs();
    }
    if let Some(role) = call.fields.text("role") {
        quota.role = normal_name(role);
    }
    let path = call.fields.text("path").unwrap_or(&quota.path).to_owned();
    let target = target(ctx, &path)?;
    let before = quota.namespace.map(|_| quota.inheritable);
    quota.inheritable = inheritable(call, &target, before)?;
    quota.namespace = target.whole();
    if !quota.role.is_empty() && !target.mount.is_some_and(|mount| mount.is_auth()) {
        return Err(Refusal::field("role", "requires the path of an auth method"));
    }
    quota.path = target.path;
    // Pairs that exist are both enforced, and stay writable.
    if !known.is_some_and(|known| known.has_scope_of(&quota))
        && let Some(other) = quotas.rates.iter().find(|other| other.has_scope_of(&quota))
    {
        let text = format!(
            "has a rate limit already (quota rule with similar properties exists under the name {:?}); change or delete that one",
            other.name
        );
        return Err(Refusal::field("path", &text));
    }
    let grouping = grouping(call, quotas.grouping(name))?;
    quotas.group_by.remove(name);
    if grouping != Grouping::default() {
        quotas.group_by.insert(name.into(), grouping);
    }
    quotas.rates.push(quota);
    quotas.rates.sort_by(|a, b| a.name.cmp(&b.name));
    store(ctx, &quotas)
}

/// A number of requests per interval, if the call has it.
fn rate(call: &Call, name: &str) -> Result<Option<f64>, Refusal> {
    let Some(given) = call.fields.json(name) else {
        return Ok(None);
    };
    let text = || given.as_str()?.trim().parse::<f64>().ok();
    match given.as_f64().or_else(text) {
        Some(rate) if rate.is_finite() && rate >= 0.0 => Ok(Some(rate)),
        _ => Err(Refusal::field(name, "must be a positive number")),
    }
}

fn grouping(call: &Call, mut grouping: Grouping) -> Result<Grouping, Refusal> {
    if let Some(mode) = call.fields.text("group_by").filter(|mode| !mode.is_empty()) {
        let text = "must be ip, none, entity_then_ip or entity_then_none";
        grouping = grouping.with_mode(mode).ok_or_else(|| Refusal::field("group_by", text))?;
    }
    grouping.secondary_rate = rate(call, "secondary_rate")?.unwrap_or(grouping.secondary_rate);
    if grouping.secondary_rate > 0.0 && !grouping.by_entity {
        let text = "secondary_rate can only be set if group_by is set to 'entity_then_ip' or 'entity_then_none'";
        return Err(Refusal::field("secondary_rate", text));
    }
    Ok(grouping)
}

fn delete_rate(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut quotas = load(ctx)?;
    quotas.group_by.remove(call.param("name"));
    quotas.rates.retain(|quota| *quota.name != *call.param("name"));
    store(ctx, &quotas)
}

fn list_leases(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let quotas = load(ctx)?;
    Reply::keys(quotas.leases.into_iter().map(|quota| quota.name).collect())
}

fn read_leases(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let quotas = load(ctx)?;
    let mut leases = quotas.leases.iter();
    let quota = leases.find(|quota| quota.name == call.param("name")).ok_or(Refusal::NotFound)?;
    let limit = limits::get(ctx.txn, ctx.namespace, quota.namespace, &quota.scope)?
        .ok_or(Refusal::NotFound)?;
    let namespace = namespaces::by_id(ctx.txn, quota.namespace)?.ok_or(Refusal::NotFound)?;
    let mut path = namespace.below(ctx.namespace_path).unwrap_or_default().to_owned();
    if let Some(id) = quota.scope.mount()
        && let Some((mount, _)) = mounts::by_id(ctx.txn, quota.namespace, id)?
    {
        path.push_str(&mount.path);
    }
    let mut role = "";
    match &quota.scope {
        Scope::Path(_, within) => path.push_str(within),
        Scope::Role(_, name) => role = name,
        Scope::Mount(_) | Scope::Namespace | Scope::Tree => {}
    }
    Ok(Reply::json(json!({
        "name": quota.name,
        "type": "lease-count",
        "path": path,
        "role": role,
        "max_leases": limit.max,
        "counter": limit.used,
        "inheritable": quota.scope == Scope::Tree,
    })))
}

fn lease_target(
    ctx: &mut SysContext<'_>,
    call: &Call,
    path: &str,
) -> Result<(NamespaceId, Scope), Refusal> {
    let target = target(ctx, path)?;
    let inheritable = inheritable(call, &target, None)?;
    let role = call.fields.text("role").map(normal_name);
    let role = role.filter(|role| !role.is_empty());
    let Some(mount) = &target.mount else {
        if role.is_some() {
            return Err(not_a_role());
        }
        let scope = if inheritable { Scope::Tree } else { Scope::Namespace };
        return Ok((target.namespace.id, scope));
    };
    let below = target.namespace.below(ctx.namespace_path);
    let whole = format!("{}{}", below.unwrap_or_default(), mount.path);
    let within = target.path.strip_prefix(&whole);
    let scope = match (mount.is_auth(), within, role) {
        _ if mount.is_builtin() => None,
        (true, Some(""), Some(role)) => Some(Scope::Role(mount.id, role)),
        (_, _, Some(_)) => return Err(not_a_role()),
        (_, Some(""), None) => Some(Scope::Mount(mount.id)),
        (false, Some(within), None) => Some(Scope::Path(mount.id, within.to_lowercase())),
        _ => None,
    };
    let text = "must be a namespace, an auth method, or a secrets engine or a path in one";
    let scope = scope.ok_or_else(|| Refusal::field("path", text))?;
    Ok((target.namespace.id, scope))
}

fn not_a_role() -> Refusal {
    Refusal::field("role", "requires the path of an auth method")
}

/// The number of existing leases, or tokens of an auth method.
fn count(txn: &mut Txn, (namespace, scope): (NamespaceId, &Scope)) -> Result<u64, TxnError> {
    if let Some(id) = scope.mount()
        && let Some((mount, _)) = mounts::by_id(txn, namespace, id)?
        && mount.is_auth()
    {
        let role = match scope {
            Scope::Role(_, role) => Some(role.as_str()),
            _ => None,
        };
        return tokens::count_issued(txn, &mount, role);
    }
    limits::count(txn, namespace, scope)
}

fn write_leases(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut quotas = load(ctx)?;
    let name = name(call)?;
    let known = quotas
        .leases
        .iter()
        .position(|quota| quota.name == name)
        .map(|at| quotas.leases.remove(at));
    let moves = ["path", "role", "inheritable"];
    let moves = moves.iter().any(|field| call.fields.has(field));
    let (namespace, scope) = match &known {
        Some(known) if !moves => (known.namespace, known.scope.clone()),
        _ => lease_target(ctx, call, call.fields.text("path").unwrap_or_default())?,
    };
    let same = |quota: &LeaseQuota| quota.namespace == namespace && quota.scope == scope;
    if quotas.leases.iter().any(same) {
        return Err(Refusal::field("path", "has a lease count quota already"));
    }
    let max = call.fields.integer("max_leases").and_then(|max| u64::try_from(max).ok());
    let max = max
        .filter(|max| *max > 0)
        .ok_or_else(|| Refusal::field("max_leases", "must be a positive number"))?;
    if let Some(known) = known.filter(|known| !same(known)) {
        limits::remove(ctx.txn, ctx.namespace, known.namespace, &known.scope)?;
    }
    let limited = (namespace, &scope);
    limits::set(ctx.txn, ctx.namespace, limited, max, |txn| count(txn, limited))?;
    let warning = scope.mount().is_none().then(|| TOKENS_UNCOUNTED.to_owned());
    quotas.leases.push(LeaseQuota { name: name.to_owned(), namespace, scope });
    quotas.leases.sort_by(|a, b| a.name.cmp(&b.name));
    let mut reply = store(ctx, &quotas)?;
    reply.warnings.extend(warning);
    Ok(reply)
}

fn delete_leases(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut quotas = load(ctx)?;
    let found = quotas.leases.iter().position(|quota| quota.name == call.param("name"));
    let Some(found) = found else {
        return Ok(Reply::none());
    };
    let quota = quotas.leases.remove(found);
    limits::remove(ctx.txn, ctx.namespace, quota.namespace, &quota.scope)?;
    store(ctx, &quotas)
}
