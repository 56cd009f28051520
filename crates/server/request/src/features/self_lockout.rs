//! Refuses a change after which its own request would be rejected, until its author confirms it.
//!
//! Cluster settings are always checked, because they can shut out key holders too. Vault's clients cannot confirm, and
//! reduce their own rights on purpose, so policies, auth methods and identities are checked only on request.

use holdfast_access::{Capability, TokenRecord, acl_of_caller};
use holdfast_barrier::Txn;
use holdfast_contract::{Call, Guard, Operation, Refusal, SysContext, mounts};
use holdfast_core::request::{Request, authenticate, authenticate_token};
use holdfast_membership::own_state::OwnState;
use holdfast_membership::settings::{self, ClusterSettings};
use holdfast_types::CanonPath;
use std::net::IpAddr;

type TrialFn = dyn Fn(&ClusterSettings) -> Result<IpAddr, String> + Send + Sync;

/// The client address that the listener would give a request under other settings, or why it would reject it.
pub struct ProxyTrial(pub Box<TrialFn>);

/// Call it after the handler has made the change.
pub(crate) fn check(
    ctx: &mut SysContext<'_>,
    own: &OwnState,
    request: &Request,
    call: &Call,
    token: Option<&TokenRecord>,
    guard: Guard,
) -> Result<(), Refusal> {
    let path = call.path.as_str().trim_end_matches('/');
    let is_system = ctx.mount.id == mounts::SYSTEM;
    if !(is_system || ctx.mount.id == mounts::IDENTITY) || !ctx.txn.has_writes() {
        return Ok(());
    }
    // Authenticating again would take another use of the token.
    let may_repeat =
        token.is_some_and(|token| token.num_uses == 0 && token.is_valid_at(ctx.now_ms()));
    let why = if is_system && path == "cluster/settings" {
        if call.fields.boolean("allow_lockout") == Some(true) {
            return Ok(());
        }
        by_settings(ctx.txn, own, request, may_repeat)?
            .map(|why| format!("{why}. To change it anyway, set allow_lockout"))
    } else if may_repeat
        && request.client.headers.contains_key("x-holdfast-refuse-lockout")
        && (!is_system || path.starts_with("polic") || path.starts_with("auth/"))
    {
        by_rights(ctx, request, path, guard)?.map(str::to_owned)
    } else {
        None
    };
    why.map_or(Ok(()), |why| {
        Err(Refusal::Invalid(format!("this change would lock you out: {why}")))
    })
}

fn by_settings(
    txn: &mut Txn,
    own: &OwnState,
    request: &Request,
    may_repeat: bool,
) -> Result<Option<String>, Refusal> {
    let report = own.report.lock().clone();
    let new = settings::current(txn)?.settings.over(report.of_file);
    let host =
        request.client.headers.get("host").and_then(|host| host.to_str().ok()).unwrap_or_default();
    let host = host
        .rsplit_once(':')
        .filter(|(_, port)| !port.ends_with(']'))
        .map_or(host, |(host, _)| host);
    let covers = |settings: &ClusterSettings| {
        settings
            .tls_names
            .iter()
            .any(|name| name.eq_ignore_ascii_case(host.trim_matches(['[', ']'])))
    };
    if covers(&report.applied) && !covers(&new) {
        return Ok(Some("tls_names would lack the name that you connected to".to_owned()));
    }
    let trial =
        request.client.proxy_trial.as_ref().and_then(|trial| trial.downcast_ref::<ProxyTrial>());
    let address = match trial.map(|trial| trial.0(&new)) {
        Some(Ok(address)) if may_repeat && Some(address) != request.client.ip() => address,
        other => return Ok(other.and_then(Result::err)),
    };
    match authenticate_token(txn, request.token.as_deref().unwrap_or_default(), Some(address)) {
        Err(Refusal::Denied) => {
            Ok(Some(format!("your address would be {address}, from which your token is not valid")))
        }
        other => other.map(|_| None),
    }
}

fn by_rights(
    ctx: &mut SysContext<'_>,
    request: &Request,
    path: &str,
    guard: Guard,
) -> Result<Option<&'static str>, Refusal> {
    let acl = match authenticate(ctx.txn, request)
        .and_then(|caller| acl_of_caller(ctx.txn, &caller, ctx.namespace_path))
    {
        Err(Refusal::Denied) => return Ok(Some("your token would no longer be valid")),
        acl => acl?,
    };
    let path = CanonPath::parse(&format!("{}{path}", ctx.mount.path))
        .map_err(|why| Refusal::Invalid(why.to_string()))?;
    let any: &[Capability] = match request.operation {
        Operation::Delete => &[Capability::Delete],
        Operation::Patch => &[Capability::Patch],
        _ => &[Capability::Create, Capability::Update],
    };
    let is_allowed = any.iter().any(|capability| acl.allows(&path, *capability))
        && (guard != Guard::Sudo || acl.has_sudo(path.as_str()));
    Ok((!is_allowed).then_some("your policies would no longer allow this request"))
}
