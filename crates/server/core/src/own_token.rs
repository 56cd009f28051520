//! Requests about the calling token, which a client sends with the namespace in which it works.
//!
//! A token can work in the namespaces below its own, but its policies name these routes only in its own.

use crate::request::Request;
use holdfast_access::{Acl, Capability, TOKENS, acl_of_caller};
use holdfast_barrier::Txn;
use holdfast_contract::{Caller, Refusal};
use holdfast_types::CanonPath;

const CUBBYHOLE: &str = "cubbyhole/";

/// The part of [`runs_at_home`] that needs no token.
pub fn may_run_at_home(request: &Request) -> bool {
    let is_own = |rest: &str| {
        let mut routes = TOKENS.routes.iter().copied().flatten();
        routes.any(|route| route.follows_token && route.pattern == rest)
    };
    let path = request.path.as_str().trim_end_matches('/');
    // A wrapping token reads `response`, and must not be used up before.
    !request.given_namespace().is_empty()
        && (path.strip_prefix("auth/token/").is_some_and(is_own)
            || request.path.components().next() == Some("cubbyhole")
                && path != "cubbyhole/response")
}

/// Whether the request runs in the token's namespace, although its header names one below it. The answer depends only on
/// the caller's policies, so it does not tell which namespaces exist, and a lock there does not prevent a logout.
pub fn runs_at_home(txn: &mut Txn, request: &Request, caller: &Caller) -> Result<bool, Refusal> {
    let given = format!("{}/", request.given_namespace());
    if given == caller.home.path || !given.starts_with(&caller.home.path) {
        return Ok(false);
    }
    let at_home = acl_of_caller(txn, caller, &caller.home.path)?;
    if request.path.components().next() == Some("auth") {
        return Ok(at_home.capabilities(&request.path) != ["deny"]);
    }
    // A token that may use the cubbyhole of that namespace can have secrets in it.
    let there = acl_of_caller(txn, caller, &given)?;
    Ok(there.grants_below("")
        && !there.grants_below(CUBBYHOLE)
        && !there.denies(request.path.as_str()))
}

/// The rights for a route with [`holdfast_contract::Route::follows_token`]. Those in the token's namespace apply if the
/// caller works in the request's namespace, and its rules there neither allow the request nor deny it.
pub fn rights(
    txn: &mut Txn,
    caller: &Caller,
    there: Acl,
    path: &CanonPath,
    needed: Capability,
) -> Result<Acl, Refusal> {
    let is_granted = there.is_root() || there.capabilities(path).contains(&needed.as_str());
    if is_granted || there.denies(path.as_str()) || !there.grants_below("") {
        return Ok(there);
    }
    acl_of_caller(txn, caller, &caller.home.path)
}
