//! Quotas. Each namespace has one record with those that were set in it. They limit the namespace
//! and those below it.
//!
//! - **Rate limits** apply before anything else, on each node by itself. Of the quotas that were
//!   set in one namespace, the most specific one applies: for a login role, then for a path, a
//!   mount, and a namespace. A request must be within the limits of each namespace, so a tenant
//!   cannot raise the operator's. Each node reads the quotas once per second.
//! - **Lease counts** are limited by the transaction that creates a lease
//!   ([`holdfast_lease::limits`]).
//!
//! Operators must be able to end an overload. Requests that show a node's state or unseal it have
//! no limit, and neither have callers with `sudo` on the path whose token belongs to the quota's
//! namespace or one above it.

mod grouping;
pub(crate) mod mount_quotas;
pub(crate) mod rate_limit;
pub(crate) mod routes;

pub(crate) use grouping::Grouping;
pub use rate_limit::RateState;

use crate::features::quotas::rate_limit::{Counters, Rate};
use holdfast_access::acl_of_caller;
use holdfast_barrier::{Appended, Barrier, FormatGate, Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_ceremonies::holders::OPEN_PATHS;
use holdfast_contract::{MountTxn, Namespace, Refusal, namespaces, normal_name};
use holdfast_core::request::{Request, authenticate};
use holdfast_core::{Core, own_token};
use holdfast_lease::limits::{self, Scope};
use holdfast_types::{Class, MountId, NamespaceId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// Maximum age of the quotas that a node applies, for each thousand namespaces with quotas.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of challenges, encrypted requests and proofs of key holders from one source in five seconds.
const KEY_HOLDER_REQUESTS_MAX: u64 = 200;
/// Paths without a limit: health checks, and all that key holders need to regain access.
const UNLIMITED: [&str; 14] = [
    "sys/share-set",
    "sys/decode-token",
    "sys/recover",
    "sys/ceremonies",
    "sys/generate-root",
    "sys/health",
    "sys/seal-status",
    "sys/unseal",
    "sys/init",
    "sys/leader",
    "sys/generate-root/attempt",
    "sys/generate-root/update",
    "sys/generate-root-token/attempt",
    "sys/generate-root-token/update",
];

/// The quotas that were set in a namespace.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Quotas {
    pub(crate) rates: Vec<RateQuota>,
    pub(crate) leases: Vec<LeaseQuota>,
    /// Paths without a rate limit, in the form of [`RateQuota::path`].
    pub(crate) exempt: Vec<String>,
    /// Whether all responses have headers with the limit.
    pub(crate) headers: bool,
    /// Whether refused requests are audited.
    pub(crate) audit: bool,
    /// The groupings of the rate limits that do not have the default one, by name.
    pub(crate) group_by: BTreeMap<Arc<str>, Grouping>,
    /// More paths like [`Quotas::exempt`], from a field of their own.
    pub(crate) absolute_exempt: Vec<String>,
    /// Whether an empty [`Quotas::exempt`] is read back as such, and not as Vault's default.
    pub(crate) exempt_written: bool,
}

impl Stored for Quotas {
    const VERSION: u8 = 4;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::QUOTA_GROUPING, members: &["group_by", "absolute_exempt"] },
        Appended { format: FormatGate::WRITTEN_FORMS, members: &["exempt_written"] },
    ];

    fn decode(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 => postcard::from_bytes(bytes).ok().map(First::upgrade),
            Self::VERSION => postcard::from_bytes(bytes).ok(),
            _ => None,
        }
    }
}

/// A rate limit in the first format: name, path, role, rate, interval, block, inheritable.
type FirstRate = (Arc<str>, String, String, f64, u64, u64, bool);

/// The first format, which only the root namespace had.
#[derive(Serialize, Deserialize)]
struct First {
    rates: Vec<FirstRate>,
    leases: Vec<(String, Option<MountId>)>,
    exempt: Vec<String>,
    headers: bool,
    audit: bool,
}

impl First {
    fn upgrade(self) -> Quotas {
        let rate = |(name, path, role, rate, interval_s, block_s, _): FirstRate| {
            let whole = path.is_empty();
            RateQuota {
                name,
                path,
                role,
                rate,
                interval_s,
                block_s,
                inheritable: whole,
                namespace: whole.then_some(NamespaceId::ROOT),
            }
        };
        let lease = |(name, mount): (String, Option<MountId>)| LeaseQuota {
            name,
            namespace: NamespaceId::ROOT,
            scope: mount.map_or(Scope::Namespace, Scope::Mount),
        };
        Quotas {
            rates: self.rates.into_iter().map(rate).collect(),
            leases: self.leases.into_iter().map(lease).collect(),
            exempt: self.exempt,
            headers: self.headers,
            audit: self.audit,
            ..Quotas::default()
        }
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct RateQuota {
    pub(crate) name: Arc<str>,
    /// Relative to the namespace that it was set in. Empty for all requests; with `/` at the end for a mount or a
    /// namespace; with `*` at the end for all paths that begin with it; otherwise one path.
    pub(crate) path: String,
    /// Limits only logins with this role; empty for all requests.
    pub(crate) role: String,
    /// Number of requests of a client per interval.
    pub(crate) rate: f64,
    pub(crate) interval_s: u64,
    pub(crate) block_s: u64,
    /// For a namespace: whether it also limits those below it.
    pub(crate) inheritable: bool,
    /// The namespace, if it limits a whole one.
    pub(crate) namespace: Option<NamespaceId>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LeaseQuota {
    pub(crate) name: String,
    /// The namespace whose leases it limits.
    pub(crate) namespace: NamespaceId,
    pub(crate) scope: Scope,
}

fn record_name(namespace: NamespaceId) -> Name {
    Name::new(namespace, Class::Config).with("quotas")
}

/// The list of the namespaces that have rate limits, except the root.
fn limited() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("namespaces with rate limits")
}

pub(crate) fn load(txn: &mut Txn, namespace: NamespaceId) -> Result<Arc<Quotas>, TxnError> {
    Ok(txn.load(&record_name(namespace))?.unwrap_or_default())
}

pub(crate) fn store(
    txn: &mut Txn,
    namespace: NamespaceId,
    quotas: &Quotas,
) -> Result<(), TxnError> {
    if namespace != NamespaceId::ROOT {
        let listed = limited().with(namespace.to_string());
        if quotas.rates.is_empty() {
            txn.delete(&listed)?;
        } else {
            txn.put(&listed, Zeroizing::new(Vec::new()))?;
        }
    }
    txn.store(&record_name(namespace), quotas)
}

/// Deletes the quotas of a namespace that is being removed, except rate limits from above the parent, whose administrators
/// can create it again.
pub(crate) fn forget_namespace(txn: &mut Txn, namespace: &Namespace) -> Result<(), TxnError> {
    limits::leave(txn, namespace)?;
    txn.delete(&limited().with(namespace.id.to_string()))?;
    let above = namespaces::with_above(txn, namespace.id)?;
    for (distance, owner) in above.into_iter().enumerate().skip(1) {
        let path = namespace.below(&owner.path).unwrap_or_default();
        change(txn, owner.id, |quotas| {
            if distance == 1 {
                quotas.rates.retain(|quota| !quota.path.starts_with(path));
            }
            // A new namespace at this path has another id.
            for quota in &mut quotas.rates {
                if quota.namespace == Some(namespace.id) {
                    quota.namespace = None;
                }
            }
            quotas.leases.retain(|quota| quota.namespace != namespace.id);
        })?;
    }
    Ok(())
}

/// Changes the quotas that were set in a namespace. Writes nothing if they stay as they are.
fn change(
    txn: &mut Txn,
    namespace: NamespaceId,
    edit: impl FnOnce(&mut Quotas),
) -> Result<(), TxnError> {
    let known = load(txn, namespace)?;
    let mut quotas = (*known).clone();
    edit(&mut quotas);
    quotas.group_by.retain(|name, _| quotas.rates.iter().any(|quota| quota.name == *name));
    if quotas == *known {
        return Ok(());
    }
    store(txn, namespace, &quotas)
}

/// Whether a pattern, in the form of [`RateQuota::path`], matches a path in lower case. Some names ignore case, so that
/// another spelling must not evade a quota.
fn covers(pattern: &str, path: &str) -> bool {
    let after = |start: &str| {
        let mut rest = path.chars();
        let mut start = start.chars().flat_map(char::to_lowercase);
        start.all(|wanted| rest.next() == Some(wanted)).then_some(rest.as_str())
    };
    match (pattern.strip_suffix('*'), pattern.strip_suffix('/')) {
        (Some(start), _) => after(start).is_some(),
        (None, Some(mount)) => {
            after(mount).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        }
        (None, None) => pattern.is_empty() || matches!(after(pattern), Some("" | "/")),
    }
}

impl Quotas {
    pub(crate) fn grouping(&self, name: &str) -> Grouping {
        self.group_by.get(name).copied().unwrap_or_default()
    }

    /// The most specific rate limits. Several can be equally specific, for example after a remount. `role` finds the role of a login, and `namespace` that of the request, if a quota
    /// needs them.
    fn rates_for(
        &self,
        path: &str,
        role: impl FnOnce() -> Option<String>,
        namespace: impl FnOnce() -> Option<NamespaceId>,
    ) -> Vec<&RateQuota> {
        let covering = || self.rates.iter().filter(|quota| covers(&quota.path, path));
        let needs_role = covering().any(|quota| !quota.role.is_empty());
        let role = if needs_role { role() } else { None };
        let needs_namespace = covering().any(RateQuota::is_for_one_namespace);
        let namespace = if needs_namespace { namespace() } else { None };
        let applies = |quota: &&RateQuota| {
            let by_role =
                quota.role.is_empty() || role.as_ref().is_some_and(|role| *role == quota.role);
            let elsewhere = quota.is_for_one_namespace()
                && namespace.is_some_and(|namespace| quota.namespace != Some(namespace));
            by_role && !elsewhere
        };
        let rank = |quota: &RateQuota| {
            let exact = !quota.path.ends_with(['*', '/']);
            (!quota.role.is_empty(), quota.path.len(), exact)
        };
        let mut found: Vec<&RateQuota> = covering().filter(applies).collect();
        let best = found.iter().map(|quota| rank(quota)).max();
        found.retain(|quota| Some(rank(quota)) == best);
        found
    }

    /// All settings of a rate limit.
    fn rate(&self, name: &str) -> Option<(&RateQuota, Grouping)> {
        let at = self.rates.binary_search_by(|quota| (*quota.name).cmp(name)).ok()?;
        Some((&self.rates[at], self.grouping(name)))
    }
}

impl RateQuota {
    pub(crate) fn has_scope_of(&self, other: &Self) -> bool {
        self.role == other.role && self.path.to_lowercase() == other.path.to_lowercase()
    }

    /// Whether it limits a namespace, but not those below it.
    const fn is_for_one_namespace(&self) -> bool {
        self.namespace.is_some() && !self.inheritable
    }

    fn per_client(&self, rate: f64) -> Rate {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the rate is positive, and larger ones are as good as unlimited"
        )]
        let limit = rate.ceil() as u64;
        Rate {
            limit,
            interval: Duration::from_secs(self.interval_s),
            block: Duration::from_secs(self.block_s),
        }
    }
}

/// The path of a request with its namespace. Empty components are removed, because namespaces are found without them.
fn full_path(request: &Request) -> Cow<'_, str> {
    match request.given_namespace() {
        "" => request.path.as_str().into(),
        namespace => {
            let components: Vec<&str> = namespace
                .split('/')
                .filter(|component| !component.is_empty())
                .chain([request.path.as_str()])
                .collect();
            components.join("/").into()
        }
    }
}

/// The rate limits of a node.
#[derive(Default)]
pub(crate) struct Limiter {
    known: Mutex<Known>,
    counters: Mutex<Counters>,
}

#[derive(Default)]
struct Known {
    /// By the path of the namespace that they were set in.
    quotas: Arc<ByNamespace>,
    read: Option<Instant>,
    /// The number of the unseal that they and the counters belong to.
    unseal: u64,
}

type ByNamespace = BTreeMap<String, (NamespaceId, Arc<Quotas>)>;

impl Limiter {
    /// Applies the rate limit quotas to a request. `shown` is what the response's headers show.
    pub(crate) fn limit(
        &self,
        core: &Core,
        request: &Request,
        shown: &mut Option<RateState>,
    ) -> Result<(), Refusal> {
        if OPEN_PATHS.contains(&request.path.as_str().trim_end_matches('/')) {
            return self.limit_key_holder(request, shown);
        }
        let full = &*full_path(request);
        // Refreshing the quotas can wait for the disk, which a health check must not.
        if UNLIMITED.contains(&full) {
            return Ok(());
        }
        let quotas = self.quotas(&core.barrier);
        if quotas.values().all(|(_, quotas)| quotas.rates.is_empty()) {
            return Ok(());
        }
        let home = home_of(&core.barrier, request);
        let at_home = home.as_ref().map(|home| format!("{}{}", home.path, request.path.as_str()));
        let full = at_home.as_deref().unwrap_or(full);
        let global = quotas.get("").map(|(_, quotas)| quotas);
        if global.is_some_and(|global| {
            let path = normal_path(full);
            let mut exempt = global.exempt.iter().chain(&global.absolute_exempt);
            exempt.any(|pattern| covers(pattern, &path))
        }) {
            return Ok(());
        }
        let headers = global.is_some_and(|global| global.headers);
        let ends = full.match_indices('/').map(|(at, _)| at + 1);
        for end in std::iter::once(0).chain(ends) {
            let (namespace, path) = full.split_at(end);
            let Some((id, set_there)) = quotas.get(namespace) else {
                continue;
            };
            let found = set_there.rates_for(
                &normal_path(path),
                || login_role(core, request),
                || {
                    home.as_ref()
                        .map(|home| home.id)
                        .or_else(|| namespace_of(&core.barrier, request))
                },
            );
            for quota in found {
                let grouping = set_there.grouping(&quota.name);
                let (client, rate) = grouping
                    .client(quota.rate, request.client.ip(), || entity_of(&core.barrier, request));
                let counted = (*id, Arc::clone(&quota.name), client);
                let mut counters = self.counters.lock();
                let (state, allowed) =
                    counters.take(counted, quota.per_client(rate), Instant::now());
                drop(counters);
                let refused = !allowed && !is_operator(&core.barrier, request, namespace, path);
                let is_closest =
                    |known: &RateState| refused || headers && state.remaining < known.remaining;
                if shown.as_ref().map_or(refused || headers, is_closest) {
                    *shown = Some(state);
                }
                if refused {
                    let text = "rate limit quota exceeded".to_owned();
                    return Err(Refusal::RateLimited(text));
                }
            }
        }
        Ok(())
    }

    fn limit_key_holder(
        &self,
        request: &Request,
        shown: &mut Option<RateState>,
    ) -> Result<(), Refusal> {
        let source = request.client.ip().map(holdfast_contract::network);
        let client = source.map_or(rate_limit::Client::Shared, rate_limit::Client::Address);
        let rate = Rate {
            limit: KEY_HOLDER_REQUESTS_MAX,
            interval: Duration::from_secs(5),
            block: Duration::ZERO,
        };
        // No quota has an empty name.
        let counted = (NamespaceId::ROOT, "".into(), client);
        let (state, allowed) = self.counters.lock().take(counted, rate, Instant::now());
        if allowed {
            return Ok(());
        }
        *shown = Some(state);
        let text =
            "too many requests for key holders from this address; try again in a few seconds";
        Err(Refusal::RateLimited(text.to_owned()))
    }

    fn quotas(&self, barrier: &Barrier) -> Arc<ByNamespace> {
        let unseal = barrier.current_unseal().map_or(0, |unseal| unseal.number());
        let mut known = self.known.lock();
        if unseal > known.unseal {
            *known = Known { unseal, ..Known::default() };
            *self.counters.lock() = Counters::default();
        }
        let thousands = u32::try_from(known.quotas.len() / 1000).unwrap_or(u32::MAX);
        let interval = REFRESH_INTERVAL.saturating_mul(thousands.saturating_add(1));
        let fresh = |read: Instant| read.elapsed() < interval;
        if known.read.is_some_and(fresh) {
            return Arc::clone(&known.quotas);
        }
        known.read = Some(Instant::now());
        // Other requests do not wait for the disk.
        drop(known);
        let found = read_quotas(barrier);
        let mut known = self.known.lock();
        // A sealed node keeps the quotas that it knows.
        if let Some(found) = found.filter(|_| unseal == known.unseal) {
            let changed = changed_rates(&known.quotas, &found);
            if !changed.is_empty() {
                self.counters.lock().forget(&changed);
            }
            known.quotas = Arc::new(found);
        }
        Arc::clone(&known.quotas)
    }
}

/// The rate limits that were changed or deleted. Their counts and blocks must not outlive them.
fn changed_rates(before: &ByNamespace, now: &ByNamespace) -> BTreeSet<(NamespaceId, Arc<str>)> {
    let mut changed = BTreeSet::new();
    for (path, (id, old)) in before {
        let new = now.get(path).map(|(_, new)| new);
        let names = old
            .rates
            .iter()
            .map(|quota| &quota.name)
            .filter(|name| old.rate(name) != new.and_then(|new| new.rate(name)));
        changed.extend(names.map(|name| (*id, Arc::clone(name))));
    }
    changed
}

/// The token's namespace, if the request runs there in spite of its header, as far as this node knows.
fn home_of(barrier: &Barrier, request: &Request) -> Option<Arc<Namespace>> {
    if !own_token::may_run_at_home(request) {
        return None;
    }
    let mut txn = barrier.begin_local().ok()?;
    let caller = authenticate(&mut txn, request).ok()?;
    own_token::runs_at_home(&mut txn, request, &caller).ok()?.then_some(caller.home)
}

/// Reads the quotas of all namespaces that have rate limits. Uses a transaction for each, because the size of one is
/// limited.
fn read_quotas(barrier: &Barrier) -> Option<ByNamespace> {
    let mut txn = barrier.begin_local().ok()?;
    let global = load(&mut txn, NamespaceId::ROOT).ok()?;
    let mut found = ByNamespace::new();
    found.insert(String::new(), (NamespaceId::ROOT, global));
    for id in txn.list(&limited(), ScanGuard::Repeated).ok()? {
        let id: NamespaceId = id.component.parse().ok()?;
        let mut txn = barrier.begin_local().ok()?;
        if let Some(namespace) = namespaces::by_id(&mut txn, id).ok()? {
            let quotas = load(&mut txn, id).ok()?;
            found.insert(namespace.path.clone(), (id, quotas));
        }
    }
    Some(found)
}

/// The namespace that a request leads to, as far as this node knows.
fn namespace_of(barrier: &Barrier, request: &Request) -> Option<NamespaceId> {
    let mut txn = barrier.begin_local().ok()?;
    let above = namespaces::at(&mut txn, request.given_namespace()).ok()??;
    let found = namespaces::find_mount(&mut txn, above, &request.path).ok()?;
    Some(found.map_or_else(|last| last.id, |(namespace, _, _)| namespace.id))
}

/// The caller's entity, as far as this node knows.
fn entity_of(barrier: &Barrier, request: &Request) -> Option<String> {
    let mut txn = barrier.begin_local().ok()?;
    let identity = authenticate(&mut txn, request).ok()?.identity?;
    Some(identity.id.clone())
}

/// The role that a login request names: in the path as a user's name, or as a parameter.
fn login_role(core: &Core, request: &Request) -> Option<String> {
    let mut txn = core.barrier.begin_local().ok()?;
    let above = namespaces::at(&mut txn, request.given_namespace()).ok()??;
    let found = namespaces::find_mount(&mut txn, above, &request.path).ok()?;
    let (namespace, mount, rest) = found.ok()?;
    let user = rest.as_str().strip_prefix("login")?;
    let mut given: Map<String, Json> = Map::new();
    for (name, value) in &request.query {
        given.insert(name.clone(), Json::from(value.as_str()));
    }
    given.extend(request.body.clone());
    let role = match mount.kind(&core.kinds)?.login_role {
        Some(find) => find(&mut MountTxn::new(&mut txn, namespace.id, mount.id), &given).ok()??,
        None => match user.trim_matches('/') {
            "" => given.get("role")?.as_str()?.to_owned(),
            user => user.to_owned(),
        },
    };
    Some(normal_name(&role))
}

/// Whether the caller has `sudo` on a path, as far as this node knows. The path is relative to the namespace that a
/// quota was set in. Callers from namespaces below it are limited too.
fn is_operator(barrier: &Barrier, request: &Request, namespace: &str, path: &str) -> bool {
    let Ok(mut txn) = barrier.begin_local() else {
        return false;
    };
    let Ok(caller) = authenticate(&mut txn, request) else {
        return false;
    };
    let acl = acl_of_caller(&mut txn, &caller, namespace);
    acl.is_ok_and(|acl| acl.has_sudo(path))
}

/// A path in the form that [`covers`] expects.
fn normal_path(path: &str) -> String {
    let components: Vec<String> = path.split('/').map(normal_name).collect();
    components.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quotas(paths: &[(&str, &str)]) -> Quotas {
        let quota = |(path, role): &(&str, &str)| RateQuota {
            name: format!("{path}|{role}").into(),
            path: (*path).to_owned(),
            role: (*role).to_owned(),
            rate: 1.0,
            interval_s: 1,
            block_s: 0,
            inheritable: false,
            namespace: None,
        };
        Quotas { rates: paths.iter().map(quota).collect(), ..Quotas::default() }
    }

    #[test]
    fn quotas_of_version_1_apply_as_before() {
        let old = (
            vec![("all", "", "", 1.0, 1_u64, 0_u64, false), ("kv", "kv/", "", 1.0, 1, 0, true)],
            vec![("leases", None::<MountId>)],
            vec!["sys/exempt"],
            true,
            false,
        );
        let bytes = postcard::to_vec(&old).unwrap();
        let quotas = Quotas::decode(1, &bytes).unwrap();
        let known: Vec<_> = quotas.rates.iter().map(|quota| quota.inheritable).collect();
        assert_eq!(known, [true, false]);
        assert!(quotas.leases[0].scope == Scope::Namespace && quotas.headers);
        let again = postcard::to_vec(&quotas).unwrap();
        assert!(Quotas::decode(Quotas::VERSION, &again).unwrap() == quotas);
    }

    #[test]
    fn most_specific_quota_applies() {
        let quotas = quotas(&[
            ("", ""),
            ("kv/", ""),
            ("kv/a/*", ""),
            ("kv/a/b", ""),
            ("two/", ""),
            ("TWO/", ""),
            ("auth/approle/", ""),
            ("auth/approle/", "web"),
        ]);
        let found = |path: &str, role: Option<&str>| {
            let found = quotas.rates_for(path, || role.map(str::to_owned), || None);
            found.iter().map(|quota| &*quota.name).collect::<Vec<_>>().join(" ")
        };
        for (path, role, expected) in [
            ("sys/mounts", None, "|"),
            ("kvx/a", None, "|"),
            ("two/a", None, "two/| TWO/|"),
            ("kv/x", None, "kv/|"),
            ("kv/a/x", None, "kv/a/*|"),
            ("kv/a/b", None, "kv/a/b|"),
            ("kv/a/b/", None, "kv/a/b|"),
            ("auth/approle/login", Some("web"), "auth/approle/|web"),
            ("auth/approle/login", Some("db"), "auth/approle/|"),
            ("auth/approle/role/web", None, "auth/approle/|"),
        ] {
            assert_eq!(found(path, role), expected, "{path}");
        }
    }
}
