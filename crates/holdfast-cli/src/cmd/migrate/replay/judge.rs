//! Decides what Holdfast would do with a request, with the server's own routing and policy evaluation.

use super::Outcome::{self, NewlyAllowed, Refused, Unjudged, Unsupported};
use super::entities::Entities;
use crate::cmd::migrate::verify::kind_of;
use crate::cmd::policy::log::{Auth, Requested};
use crate::cmd::policy::{now_ms, stored};
use crate::failure::Failure;
use crate::response::{elements, without_nulls};
use crate::session::Session;
use holdfast_access::{Acl, Capability, Policy, parse_policy};
use holdfast_contract::{Effect, Field, FieldKind, Guard, Identity, Matched, Method};
use holdfast_contract::{Operation, Refusal, Route, route_call};
use holdfast_types::CanonPath;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Prefixes of paths that are also denied if a policy denies their other spelling.
const SPELLINGS: [(&str, &str); 3] = [
    ("sys/renew", "sys/leases/renew"),
    ("sys/revoke", "sys/leases/revoke"),
    ("sys/mounts/auth/", "sys/auth/"),
];

/// With its reason.
pub(super) type Verdict = (Outcome, &'static str);

pub(super) struct Judge {
    /// By path, without the trailing slash.
    mounts: BTreeMap<String, &'static [&'static [Route]]>,
    /// `None` for the stand-in of a policy that has not moved.
    policies: BTreeMap<String, Option<Arc<Policy>>>,
    pub(super) entities: Entities,
}

/// Reads a line of `x-holdfast-routing`. Routing takes static tables, and the command builds them once.
fn route(line: &Json) -> Option<Route> {
    let mut words = line.as_str()?.to_owned().leak().split(' ');
    let pattern = words.next()?;
    let guard = match words.next()? {
        "Token" => Guard::Token,
        "Sudo" | "KeyHolder" => Guard::Sudo,
        _ => Guard::Open,
    };
    let (mut names, mut methods) = (Vec::new(), Vec::new());
    for word in words {
        match serde_json::from_value(word.into()) {
            Ok(it) => methods.push(Method::new(it, Effect::Read, |_, _| Err(Refusal::Denied))),
            Err(_) => names.push(Field::new(word, FieldKind::Name, "").in_path()),
        }
    }
    Some(Route::new(pattern, "", names.leak(), methods.leak()).guard(guard))
}

impl Judge {
    pub(super) async fn load(session: &Session) -> Result<Self, Failure> {
        let api = session.get("sys/internal/specs/openapi").await?;
        let (mut kinds, mut mounts) = (BTreeMap::new(), BTreeMap::new());
        for (kind, lines) in without_nulls(&api["x-holdfast-routing"]) {
            let routes: Vec<Route> = elements(&lines).iter().filter_map(route).collect();
            kinds.insert(kind, &*vec![&*routes.leak()].leak());
        }
        let too_old =
            || Failure::local("the server must be Holdfast, and not older than this command");
        for (class, table) in [("", "sys/mounts"), ("auth/", "sys/auth")] {
            for (path, entry) in without_nulls(&session.get(table).await?["data"]) {
                let routes = kinds.get(&kind_of(class, &entry)).ok_or_else(too_old)?;
                mounts.insert(format!("{class}{}", path.trim_end_matches('/')), *routes);
            }
        }
        let texts = stored(session).await?.into_iter();
        let parsed = texts.map(|(name, (text, _))| (name, parse_policy(&text).ok().map(Arc::new)));
        Ok(Self {
            mounts,
            policies: parsed.collect(),
            entities: Entities::list(session).await?,
        })
    }

    /// `None` if both servers decide alike. `error` is that of Vault's request record, which precedes the handler.
    pub(super) fn compare(&self, auth: &Auth, request: &Requested, error: &str) -> Option<Verdict> {
        let was_allowed = error.is_empty();
        if !was_allowed && (auth.policies.is_none() || !error.contains("permission denied")) {
            return Some((Unjudged, "Vault refused it before it checked policies"));
        }
        match self.decide(auth, request, was_allowed) {
            Ok(()) => (!was_allowed).then_some((NewlyAllowed, "Vault denied it")),
            Err(verdict) => (was_allowed || verdict.0 == Unjudged).then_some(verdict),
        }
    }

    fn decide(&self, auth: &Auth, request: &Requested, was_allowed: bool) -> Result<(), Verdict> {
        if request.namespace.get("id").is_some_and(|id| id != "root") {
            return Err((Unjudged, "it is outside the root namespace"));
        }
        let (capability, operation) = match request.operation.as_str() {
            "read" | "header" => (Capability::Read, Operation::Read),
            "create" => (Capability::Create, Operation::Write),
            "update" => (Capability::Update, Operation::Write),
            "patch" => (Capability::Patch, Operation::Patch),
            "delete" => (Capability::Delete, Operation::Delete),
            "list" => (Capability::List, Operation::List),
            "scan" => (Capability::Scan, Operation::Scan),
            _ => return Err((Unjudged, "the operation is unknown")),
        };
        let (mount, matched) = self.find(&request.path, operation)?;
        if !matched.route.guard.needs_policy() {
            return match was_allowed && !mount.starts_with("auth/") {
                true => Ok(()),
                false => Err((Unjudged, "it depends on credentials, which the log hashes")),
            };
        }
        let full = format!("{mount}{}", matched.path.as_str());
        let mut path = canonical(full.trim_end_matches('/'))?;
        let keeps_slash = request.path.ends_with('/') && matched.route.pattern.ends_with("{path*}");
        if keeps_slash || matches!(operation, Operation::List | Operation::Scan) {
            path = path.into_directory();
        }
        let acl = self.acl(auth, self.entities.get(&auth.entity_id)?)?;
        let acl = acl.with_names(&matched.names(&mount));
        let granted = acl.capabilities(&path);
        let is_denied =
            |(one, other)| full.starts_with(one) && acl.denies(&full.replacen(one, other, 1));
        if acl.is_root() {
            Ok(())
        } else if !granted.contains(&capability.as_str()) || SPELLINGS.into_iter().any(is_denied) {
            Err((Refused, "the policies do not allow it"))
        } else if matched.route.guard == Guard::Sudo && !granted.contains(&"sudo") {
            Err((Refused, "the route requires sudo"))
        } else if acl.rules_on(&path).iter().any(|it| it.1.is_constrained()) {
            Err((
                Unjudged,
                "the rule has constraints, and the log hashes parameters",
            ))
        } else {
            Ok(())
        }
    }

    /// The path of the mount with a trailing slash, and the route.
    fn find(&self, path: &str, operation: Operation) -> Result<(String, Matched), Verdict> {
        let path = format!("{}/", canonical(path)?.as_str());
        let mut ends = path.match_indices('/');
        let mount = ends.find_map(|(at, _)| Some((at, self.mounts.get(&path[..at])?)));
        let (at, routes) = mount.ok_or((Unsupported, "Holdfast has no such mount"))?;
        let (mount, rest) = path.split_at(at + 1);
        let matched = route_call(routes, operation, &canonical(rest.trim_end_matches('/'))?);
        let matched = matched.map_err(|_| (Unsupported, "Holdfast has no such route"))?;
        Ok((mount.to_owned(), matched))
    }

    /// The token's policies come from the log, and those of its entity from Holdfast.
    fn acl(&self, auth: &Auth, identity: Option<&Identity>) -> Result<Acl, Verdict> {
        let of_token = auth.token_policies.as_ref().or(auth.policies.as_ref());
        let lists = of_token.into_iter().chain(identity.map(|it| &it.policies));
        let mut policies = Vec::new();
        for name in lists.flatten().map(|name| name.trim().to_lowercase()) {
            match self.policies.get(&name) {
                _ if name == "root" => return Ok(Acl::root()),
                Some(Some(policy)) => policies.push((name.into(), Arc::clone(policy))),
                Some(None) => return Err((Refused, "one of its policies has not moved")),
                None => {}
            }
        }
        Ok(Acl::of_caller(policies, identity, now_ms()))
    }
}

fn canonical(path: &str) -> Result<CanonPath, Verdict> {
    CanonPath::parse(path).map_err(|_| (Unsupported, "Holdfast does not accept the path"))
}
