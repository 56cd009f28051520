//! Decides what Holdfast would do with a request, with the server's own routing and policy evaluation.

use super::Outcome::{self, NewlyAllowed, Refused, Unjudged, Unsupported};
use super::entities::Entities;
use super::handlers;
use crate::cmd::migrate::facts::parse_status;
use crate::cmd::migrate::fallback::EVERYBODY;
use crate::cmd::migrate::verify::kind_of;
use crate::cmd::policy::log::{Auth, Requested};
use crate::cmd::policy::{now_ms, stored};
use crate::failure::Failure;
use crate::response::{elements, without_nulls};
use crate::session::Session;
use holdfast_access::create_update::SwitchedRoute;
use holdfast_access::tokens::is_imported;
use holdfast_access::{Acl, Capability, Policy, parse_policy};
use holdfast_contract::{Field, FieldKind, Guard, Identity, Matched, Method};
use holdfast_contract::{Operation, Refusal, Route, normal_name, route_call};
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

const SUSPENDED: Verdict = (Refused, "the client is suspended; see `holdfast migrate status`");
const FIRST_WRITE: &str =
    "a first write needs another capability until the cluster setting vault_create_update is on";

/// The type of a mount, and its routes.
type MountKind = (String, &'static [&'static [Route]]);

/// By path, with the trailing slash.
pub(super) struct Mounts(BTreeMap<String, MountKind>);

impl Mounts {
    pub(super) fn enclosing<'p>(&self, path: &'p str) -> Option<(&'p str, &MountKind)> {
        let mut starts = path.match_indices('/').map(|(at, _)| &path[..=at]);
        starts.find_map(|start| Some((start, self.0.get(start)?)))
    }
}

pub(super) struct Judge {
    mounts: Mounts,
    /// The paths whose clients are suspended, and the routes that differ in `create` and `update`, if both are known.
    status: Option<(Vec<String>, Vec<SwitchedRoute>)>,
    /// What becomes of a request with one of Vault's root tokens.
    root_tokens: Result<(), Verdict>,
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
        "AnyToken" | "WrappingToken" => Guard::AnyToken,
        _ => Guard::Open,
    };
    let (mut names, mut methods) = (Vec::new(), Vec::new());
    for word in words {
        match serde_json::from_value(word.into()) {
            Ok(operation) => {
                methods.push(Method { operation, ..Method::read(|_, _| Err(Refusal::Denied)) })
            }
            Err(_) => names.push(Field::new(word, FieldKind::Name, "").in_path()),
        }
    }
    Some(Route::new(pattern, "", names.leak(), methods.leak()).guard(guard))
}

async fn status(session: &Session) -> Option<(Vec<String>, Vec<SwitchedRoute>)> {
    let status = parse_status(&session.get("sys/migration").await.ok()?["data"]).ok()?;
    Some((status.suspended.unwrap_or_default(), status.create_update?.routes))
}

/// A run moves all root tokens or none. They have access to any path.
async fn root_tokens(session: &Session) -> Result<(), Verdict> {
    let access = session.get("sys/access/holdfast-migrate-replay").await;
    let access = &access.unwrap_or_default()["data"];
    let has_moved = |token: &Json| {
        elements(&token["policies"]).contains(&"root".into())
            && token["accessor"].as_str().is_some_and(is_imported)
    };
    if elements(&access["tokens"]).iter().any(has_moved) {
        return Ok(());
    }
    let outcome = if access["tokens_complete"] == true { Refused } else { Unjudged };
    Err((outcome, "root tokens move only with --root-tokens"))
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
                let kind = kind_of(class, &entry);
                let routes = *kinds.get(&kind).ok_or_else(too_old)?;
                mounts.insert(format!("{class}{path}"), (kind, routes));
            }
        }
        let texts = stored(session).await?.into_iter();
        let parsed = texts.map(|(name, (text, _))| (name, parse_policy(&text).ok().map(Arc::new)));
        Ok(Self {
            mounts: Mounts(mounts),
            status: status(session).await,
            root_tokens: root_tokens(session).await,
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
        let differing = match self.decide(auth, request, was_allowed) {
            Ok(()) => (!was_allowed).then_some((NewlyAllowed, "Vault denied it")),
            Err(verdict) => (was_allowed || verdict.0 == Unjudged).then_some(verdict),
        };
        let unknown =
            "the token may not read sys/migration, or the server is older than this command";
        differing.or_else(|| self.status.is_none().then_some((Unjudged, unknown)))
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
        let (mount, kind, matched) = self.find(&request.path, operation)?;
        let guard = matched.route.guard;
        if was_allowed && (guard != Guard::Open || mount.starts_with("auth/")) {
            self.check_client(auth, &mount)?;
        }
        if !guard.needs_policy() && (!was_allowed || mount.starts_with("auth/")) {
            return Err((Unjudged, "it depends on credentials, which the log hashes"));
        }
        let permits = |used| match guard.needs_policy() {
            true => self.check_policies(auth, request, (&mount, &matched), used),
            false => Ok(()),
        };
        let mut switched = self.status.iter().flat_map(|(_, routes)| routes);
        if operation == Operation::Write
            && let Some(route) =
                switched.find(|it| it.kind == kind && it.pattern == matched.route.pattern)
            && permits(Capability::Create) != permits(Capability::Update)
        {
            // Vault logs `update` on the other routes, whether or not the record exists.
            match (route.vault_requires_create, capability, was_allowed) {
                (false, ..) => return Err((Unjudged, FIRST_WRITE)),
                (true, Capability::Create, true) => return Err((Refused, FIRST_WRITE)),
                _ => permits(Capability::Update)?,
            }
        } else {
            permits(capability)?;
        }
        if !was_allowed {
            return Ok(());
        }
        handlers::check(&self.mounts, kind, &matched, request)?;
        let has = |name: &str| {
            let mut values = elements(&request.headers[name]).iter();
            values.any(|it| !matches!(it.as_str(), Some("" | "/" | "root" | "root/")))
        };
        if has("x-vault-namespace") || has("x-vault-index") {
            return Err((
                Unjudged,
                "it has X-Vault-Namespace or X-Vault-Index, which Holdfast does not ignore",
            ));
        }
        Ok(())
    }

    /// Finds what refuses a client whatever its policies allow.
    fn check_client(&self, auth: &Auth, mount: &str) -> Result<(), Verdict> {
        let suspended = self.status.as_ref().map_or(&[][..], |(paths, _)| paths);
        if suspended.iter().any(|path| path == EVERYBODY) {
            return Err(SUSPENDED);
        }
        let identity = self.entities.get(&auth.entity_id)?;
        let lists = auth.policies.iter().chain(identity.map(|it| &it.policies));
        let has_policy =
            |name| lists.clone().flatten().any(|own| normal_name(own) == normal_name(name));
        let is_in = |id, own: &Identity| own.id == id || own.groups.iter().any(|it| it.id == id);
        for path in suspended {
            match path.split_once('/') {
                Some(("sys", name)) if has_policy(name) => return Err(SUSPENDED),
                Some(("identity", id)) if identity.is_some_and(|own| is_in(id, own)) => {
                    return Err(SUSPENDED);
                }
                Some(("sys" | "identity", _)) => {}
                _ if path.starts_with(mount) => {
                    return Err((Unjudged, "clients of this mount are suspended"));
                }
                _ => {}
            }
        }
        if has_policy("root") { self.root_tokens } else { Ok(()) }
    }

    fn check_policies(
        &self,
        auth: &Auth,
        request: &Requested,
        (mount, matched): (&str, &Matched),
        capability: Capability,
    ) -> Result<(), Verdict> {
        let operation = matched.method.operation;
        let full = format!("{mount}{}", matched.path.as_str());
        let mut path = canonical(full.trim_end_matches('/'))?;
        let keeps_slash = request.path.ends_with('/') && matched.route.pattern.ends_with("{path*}");
        if keeps_slash || matches!(operation, Operation::List | Operation::Scan) {
            path = path.into_directory();
        }
        let acl =
            self.acl(auth, self.entities.get(&auth.entity_id)?)?.with_names(&matched.names(mount));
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
            Err((Unjudged, "the rule has constraints, and the log hashes parameters"))
        } else {
            Ok(())
        }
    }

    /// The path of the mount with a trailing slash, its type, and the route.
    fn find(&self, path: &str, operation: Operation) -> Result<(String, &str, Matched), Verdict> {
        let path = format!("{}/", canonical(path)?.as_str());
        let (mount, (kind, routes)) =
            self.mounts.enclosing(&path).ok_or((Unsupported, "Holdfast has no such mount"))?;
        let rest = &path[mount.len()..];
        let matched = route_call(routes, operation, &canonical(rest.trim_end_matches('/'))?)
            .map_err(|_| (Unsupported, "Holdfast has no such route"))?;
        Ok((mount.to_owned(), kind, matched))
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
