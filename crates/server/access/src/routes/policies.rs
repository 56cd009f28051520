//! Policy routes, and the table of all routes of this crate below `sys/`.

use super::passwords;
use crate::policy::{
    self, Capability, Policy, PolicyName, PolicyVersion, StoredPolicy, parse_moment_ms,
};
use crate::token::WRAPPING_POLICY;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_barrier::{Calendar, FormatGate, Txn, TxnError};
use holdfast_contract::fields::{self, duration, flag, number};
use holdfast_contract::{
    Call, Field, FieldKind, Fields, Object, Refusal, Reply, Route, SysContext, SysMethod, mounts,
};
use holdfast_types::limits::POLICY_TEXT_BYTES_MAX;
use holdfast_types::{Date, rfc3339};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// Routes below `sys/`.
pub static POLICY_ROUTES: &[Route] = &[
    Route::new(
        "policies/acl",
        "Lists the ACL policies.",
        LIST,
        &[SysMethod::read(list), SysMethod::list(list)],
    ),
    Route::new(
        "policies/acl/{name*}",
        "Reads, writes and deletes an ACL policy.",
        POLICY,
        &[
            SysMethod::read(read),
            SysMethod::write(write),
            SysMethod::patch(patch),
            SysMethod::delete(delete),
        ],
    ),
    Route::new(
        "policies/detailed/acl",
        "Lists the ACL policies with their versions and contents.",
        LIST,
        &[SysMethod::read(list_detailed), SysMethod::list(list_detailed)],
    ),
    Route::new(
        "policies/password",
        "Lists the password policies.",
        &[],
        &[SysMethod::list(passwords::list)],
    ),
    Route::new(
        "policies/password/{name*}/generate",
        "Generates a password from a password policy.",
        &[PASSWORD_NAME],
        &[SysMethod::read(passwords::generate)],
    ),
    Route::new(
        "policies/password/{name*}",
        "Reads, writes and deletes a password policy.",
        PASSWORD_POLICY,
        &[
            SysMethod::read(passwords::read),
            SysMethod::write(passwords::write),
            SysMethod::delete(passwords::delete),
        ],
    ),
    Route::new(
        "policy",
        "Lists the ACL policies. For older clients; use \"policies/acl\" instead.",
        LIST,
        &[SysMethod::read(list_old), SysMethod::list(list_old)],
    ),
    Route::new(
        "policy/{name*}",
        "Reads, writes and deletes an ACL policy. For older clients; use \"policies/acl/{name}\" instead.",
        OLD_POLICY,
        &[SysMethod::read(read_old), SysMethod::write(write), SysMethod::delete(delete)],
    ),
];

const NAME: Field = Field::new("name", FieldKind::Name, "The policy's name.").public().in_path();
const TEXT: Field = fields::text("policy", "The policy in HCL or JSON, optionally base64-encoded.");
const CAS: Field =
    number("cas", "Check-and-set: the policy's current version; 0 or -1 if it must not exist.");
const CAS_REQUIRED: Field = flag("cas_required", "Require \"cas\" in this write and the next one.");
const TTL: Field = duration("ttl", "TTL, after which the policy is deleted.");
const EXPIRATION: Field =
    fields::text("expiration", "Expiration time in RFC 3339, at which the policy is deleted.");
const PASSWORD_NAME: Field = fields::text("name", "The password policy's name.").in_path();
const PASSWORD_POLICY: &[Field] = &[
    PASSWORD_NAME,
    fields::text("policy", "The length and the rules in HCL or JSON, optionally base64-encoded."),
    fields::text(
        "entropy_source",
        "Empty or `platform`: random bytes always come from the operating system.",
    ),
];
const POLICY: &[Field] = &[NAME, TEXT, CAS, TTL, EXPIRATION, CAS_REQUIRED];
const OLD_POLICY: &[Field] = &[NAME, TEXT.formerly(&["rules"]), CAS, TTL, EXPIRATION, CAS_REQUIRED];
const LIST: &[Field] = &[
    fields::text("after", "List only names after this one."),
    number("limit", "Maximum number of names to list."),
];

fn name(call: &Call) -> Result<PolicyName, Refusal> {
    PolicyName::parse(call.param("name")).map_err(|why| Refusal::field("name", &why.to_string()))
}

fn page(ctx: &mut SysContext<'_>, fields: &Fields) -> Result<Vec<String>, Refusal> {
    let mut names = policy::list(ctx.txn, ctx.namespace)?;
    if !fields.has("after") && !fields.has("limit") {
        // Vault's order. Pages need the sorted one.
        names.sort_by_key(|name| name == "root");
    }
    if let Some(after) = fields.text("after") {
        names.retain(|name| name.as_str() > after);
    }
    if let Some(limit) = fields
        .integer("limit")
        .and_then(|limit| usize::try_from(limit).ok())
        .filter(|limit| *limit > 0)
    {
        names.truncate(limit);
    }
    Ok(names)
}

fn list(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let names = page(ctx, &call.fields)?;
    Ok(Reply::json(json!({ "keys": names, "policies": names })))
}

fn list_old(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let names = page(ctx, &call.fields)?;
    Ok(Reply::doubled(json!({ "keys": names, "policies": names })))
}

fn list_detailed(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let names = page(ctx, &call.fields)?;
    let mut details = Object::new();
    for name in &names {
        let parsed = PolicyName::parse(name)
            .map_err(|_| Refusal::Internal("stored policy has an invalid name"))?;
        let stored = policy::load(ctx.txn, ctx.namespace, &parsed)?;
        details.insert(name.clone(), shown(ctx.txn.calendar(), &parsed, stored.as_deref()));
    }
    Ok(Reply::json(json!({ "keys": names, "key_info": details })))
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(call)?;
    let stored = policy::load(ctx.txn, ctx.namespace, &name)?;
    if stored.is_none() && fixed_text(&name).is_none() {
        return Err(Refusal::NotFound);
    }
    Ok(Reply::json(shown(ctx.txn.calendar(), &name, stored.as_deref())))
}

/// The text of a policy that is not stored and cannot be changed.
fn fixed_text(name: &PolicyName) -> Option<&'static str> {
    match name.as_str() {
        "root" => Some(""),
        WRAPPING_POLICY => Some(policy::WRAPPING_RULES),
        _ => None,
    }
}

/// The fields of a policy.
fn shown(calendar: &Calendar, name: &PolicyName, stored: Option<&StoredPolicy>) -> Json {
    let Some(stored) = stored else {
        return json!({ "name": name.as_str(), "policy": fixed_text(name).unwrap_or_default() });
    };
    let mut data = json!({
        "name": name.as_str(),
        "policy": stored.text,
        "version": stored.version,
        "modified": (stored.modified_ms > 0).then(|| rfc3339(calendar.date(stored.modified_ms))),
        "cas_required": stored.cas_required,
    });
    if let Some(end_ms) = stored.ends_ms {
        data["expiration"] = Json::from(rfc3339(calendar.date(end_ms)));
    }
    data
}

fn read_old(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(call)?;
    if let Some(text) = fixed_text(&name) {
        return Ok(Reply::doubled(json!({ "name": name.as_str(), "rules": text })));
    }
    let stored = policy::load(ctx.txn, ctx.namespace, &name)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::doubled(json!({ "name": name.as_str(), "rules": stored.text })))
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    change(ctx, call, PolicyVersion::default())
}

fn patch(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let stored = policy::load(ctx.txn, ctx.namespace, &name(call)?)?.ok_or(Refusal::NotFound)?;
    let old = PolicyVersion {
        text: stored.text.clone(),
        ends_ms: stored.ends_ms,
        cas_required: stored.cas_required,
    };
    change(ctx, call, old)
}

/// Stores a version of a policy. `new` has the values of fields that the request does not contain.
fn change(ctx: &mut SysContext<'_>, call: &Call, mut new: PolicyVersion) -> Result<Reply, Refusal> {
    let name = name(call)?;
    if name.is_root() || name.is_internal() {
        return Err(Refusal::Invalid(format!("cannot update \"{name}\" policy")));
    }
    if let Some(end_ms) = end_ms(ctx, &call.fields)? {
        if name.is_built_in() {
            return Err(Refusal::Invalid(format!("the {name} policy cannot expire")));
        }
        new.ends_ms = Some(end_ms);
    }
    if let Some(required) = call.fields.boolean("cas_required") {
        new.cas_required = required;
    }
    check_version(ctx, &name, call.fields.integer("cas"), new.cas_required)?;
    if let Some(text) = text(&call.fields)? {
        new.text = text;
    }
    if new.text.is_empty() {
        let text = "'policy' parameter not supplied or empty";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let parsed = policy::parse(&new.text)
        .map_err(|why| Refusal::Invalid(format!("failed to parse policy: {why}")))?;
    policy::check_key_filters(&parsed)?;
    check_format(ctx.txn, &name, &new.text, &parsed)?;
    policy::store(ctx.txn, ctx.namespace, &name, new)?;
    let mut reply = Reply::none();
    if call.written_name("name") != name.as_str() {
        reply = reply.warn(format!("policy name was converted to {name}"));
    }
    if call.fields.written("rules").is_some() && call.fields.written("policy").is_none() {
        reply = reply.warn("'rules' is deprecated, please use 'policy' instead");
    }
    let missing = missing_groups(ctx, &parsed)?;
    if !missing.is_empty() {
        reply = reply.warn(format!(
            "control_group names identity groups that do not exist, so their members cannot approve: {}",
            missing.join(", ")
        ));
    }
    let mut findings = policy::lint_literals(&parsed);
    findings.extend(policy::lint_kv2(&parsed, &versioned_mounts(ctx, &parsed)?));
    for finding in findings {
        reply = reply.warn(format!("line {}: {}", finding.line, finding.text));
    }
    Ok(reply)
}

/// Refuses, during a rolling upgrade, names and sizes that nodes of format 3 do not accept.
fn check_format(txn: &Txn, name: &PolicyName, text: &str, parsed: &Policy) -> Result<(), TxnError> {
    let paths = parsed.rules().len() + parsed.variable_rules().len();
    let field = if !name.is_plain() {
        "name"
    } else if text.len() > 256 * 1024 || paths > 4096 || !policy::lint_literals(parsed).is_empty() {
        "policy"
    } else {
        return Ok(());
    };
    if !txn.supports(FormatGate::POLICY_NAMES_AND_SIZES)? {
        return Err(TxnError::NeedsUpgrade(field));
    }
    Ok(())
}

/// The paths of the engines of KV version 2 in which a policy has rules.
pub fn versioned_mounts(
    ctx: &mut SysContext<'_>,
    policy: &Policy,
) -> Result<Vec<String>, TxnError> {
    let mut paths = BTreeSet::new();
    for rule in policy.outline().rules() {
        let mount = mounts::enclosing(ctx.txn, ctx.namespace, rule.pattern.body())?;
        let versioned = mount.filter(|mount| mount.kind == "kv" && mount.version == "2");
        paths.extend(versioned.map(|mount| mount.path));
    }
    Ok(paths.into_iter().collect())
}

/// The groups that must approve by a policy, but do not exist.
fn missing_groups(ctx: &mut SysContext<'_>, policy: &Policy) -> Result<Vec<String>, Refusal> {
    let all = policy.outline();
    let constraints = all.rules().iter().filter_map(|rule| rule.constraints.as_deref());
    let factors = constraints.flat_map(|found| found.control.of(&Capability::ALL).factors);
    let names: BTreeSet<String> = factors.flat_map(|factor| factor.group_names).collect();
    // `holdfast-identity` stores these records. It depends on this crate.
    let groups = mounts::prefix(ctx.namespace, mounts::IDENTITY).with("group-name");
    let mut missing = Vec::new();
    for name in names {
        // This only warns, so the commit need not verify it.
        if ctx.txn.peek(&groups.clone().with(name.as_str()))?.is_none() {
            missing.push(format!("\"{name}\""));
        }
    }
    Ok(missing)
}

fn end_ms(ctx: &SysContext<'_>, fields: &Fields) -> Result<Option<u64>, Refusal> {
    let now_ms = ctx.stamp_ms();
    let ttl = fields.duration("ttl").filter(|ttl| !ttl.is_zero());
    let expiration = fields.text("expiration").filter(|text| !text.is_empty());
    match (ttl, expiration) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(Refusal::field("ttl", "excludes \"expiration\"")),
        (Some(ttl), None) => {
            let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
            Ok(Some(now_ms.saturating_add(ttl_ms)))
        }
        (None, Some(text)) => match parse_moment_ms(text)
            .map(|ms| ctx.txn.calendar().time_ms(Date::from_unix_ms(ms)))
        {
            Some(end_ms) if end_ms > now_ms => Ok(Some(end_ms)),
            Some(_) => Err(Refusal::field("expiration", "is in the past")),
            None => {
                let text = "must be a time such as 2030-12-31T23:59:59Z";
                Err(Refusal::field("expiration", text))
            }
        },
    }
}

/// Checks the version that the client expects to replace.
fn check_version(
    ctx: &mut SysContext<'_>,
    name: &PolicyName,
    expected: Option<i64>,
    required: bool,
) -> Result<(), Refusal> {
    let stored = policy::load(ctx.txn, ctx.namespace, name)?;
    let (version, also_required) =
        stored.map_or((0, false), |stored| (stored.version, stored.cas_required));
    match expected {
        None if required || also_required => Err(Refusal::field("cas", "is required")),
        Some(expected) if u64::try_from(expected.max(0)) != Ok(version) => {
            let text = "check-and-set parameter did not match the current version";
            Err(Refusal::Invalid(text.to_owned()))
        }
        _ => Ok(()),
    }
}

/// The text of a policy, decoded if it is base64. `None` if the request does not contain one.
pub(super) fn text(fields: &Fields) -> Result<Option<String>, Refusal> {
    let Some(given) = fields.text("policy").filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    if given.len() > POLICY_TEXT_BYTES_MAX * 2 {
        return Err(Refusal::Invalid(policy::PolicyError::TooLarge.to_string()));
    }
    let decoded =
        STANDARD.decode(given.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    Ok(Some(decoded.unwrap_or_else(|| given.to_owned())))
}

fn delete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(call)?;
    if name.is_built_in() || name.is_internal() {
        return Err(Refusal::Invalid(format!("cannot delete \"{name}\" policy")));
    }
    policy::delete(ctx.txn, ctx.namespace, &name)?;
    Ok(Reply::none())
}
