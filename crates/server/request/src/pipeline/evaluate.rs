//! Evaluates a request in a transaction: route, authenticate, authorize, run the handler.

use super::authorize::{authorize, capabilities};
use super::steps::{self, Access, AdmittedCall};
use crate::service::NodeService;
use crate::sys;
use holdfast_access::{Acl, TokenRecord, acl_of_caller, tokens};
use holdfast_audit::{PolicyResult, Settings};
use holdfast_barrier::{Freshness, Txn};
use holdfast_contract::{
    Call, Caller, Class, Effect, Fields, Guard, Kind, Lookups, Matched, MountEntry, Namespace,
    NodeAction, Operation, Refusal, Reply, Route, Run, SharedStep, Subscription, SysContext, Work,
    mounts, namespaces, route_call,
};
use holdfast_core::request::{Request, authenticate_token};
use holdfast_core::transactions::WRITE_AGE_MS_MAX;
use holdfast_core::{migration, outbound, own_token};
use holdfast_lease::LeaseId;
use holdfast_types::{CanonPath, MountId, NamespaceId};
use std::sync::Arc;

const WRONG_MOUNT_TYPE: Refusal = Refusal::Precondition {
    reason: "WRONG_MOUNT_TYPE",
    text: "field \"mount\": is not a KV version 2 mount; use Api.Call for other mounts",
};

const WIDER_DENIAL: &str = "unlike in Vault, a rule that denies ignores case, and applies to every value of a template for which the token has none; set that value, or narrow the rule";
const DROPPED_GRANT: &str = "unlike in Vault, a rule grants nothing if the value of its template contains `/`, `*` or `+`; change that value, or use metadata with `| segments N`";
const UNKNOWN_NAMESPACE: &str = "the namespace in X-Vault-Namespace does not exist; unlike Vault's community edition, Holdfast does not ignore that header: create the namespace, or unset VAULT_NAMESPACE";

/// The result of an evaluation.
pub(super) struct Evaluated {
    pub(super) reply: Reply,
    pub(super) namespace: Arc<Namespace>,
    /// Who reads which secrets with the request.
    pub(super) accesses: Vec<Access>,
    pub(super) next: Next,
    pub(super) mount_type: &'static str,
}

impl Evaluated {
    /// Whether nothing but the response follows the commit. A token or a lease would be revoked if
    /// the response were withheld.
    pub(super) fn only_responds(&self) -> bool {
        let reply = &self.reply;
        let has_lease = (reply.lease.as_ref()).is_some_and(|lease| !lease.lease_id.is_empty());
        let has_credential = has_lease || reply.auth.is_some() || reply.wrap.is_some();
        matches!(self.next, Next::Nothing) && !reply.again && !has_credential
    }
}

/// The step after the commit.
pub(super) enum Next {
    Nothing,
    /// Run an action of the node itself.
    Act(NodeAction, Fields),
    /// Create the credentials of a pending lease.
    CreateLease(LeaseId),
    /// Revoke the credentials of ended leases.
    RevokeLeases(Vec<(MountId, String)>),
    /// Call the external plugin of the mount.
    CallPlugin(Box<AdmittedCall>),
    /// Wait for a second transaction on this mount.
    Share(MountId, Box<SharedStep>),
    /// Send events.
    Subscribe(Subscription),
    /// Process an approved request in place of this one.
    CarryOut(Box<Request>),
}

/// Why an evaluation ended without a result.
pub(super) enum Stop {
    Refused(Refusal),
    /// The route requires another freshness than the transaction has.
    Freshness(Freshness),
}

impl<T: Into<Refusal>> From<T> for Stop {
    fn from(refusal: T) -> Self {
        Self::Refused(refusal.into())
    }
}

/// What an evaluation found out about a request, also if it was refused.
pub(super) struct Seen<'a> {
    pub(super) request: &'a Request,
    /// The audit settings before the evaluation, which may change them.
    pub(super) audit: Arc<Settings>,
    /// Whether the request may write. A guess until the route is found.
    pub(super) effect: Effect,
    pub(super) namespace: Arc<Namespace>,
    /// The path within the namespace.
    pub(super) path: CanonPath,
    pub(super) mount: Option<Arc<MountEntry>>,
    pub(super) kind: Option<&'static Kind>,
    pub(super) route: Option<&'static Route>,
    /// Whether the route accepts logins.
    pub(super) is_login: bool,
    pub(super) caller: Option<Arc<Caller>>,
    pub(super) token: Option<Arc<TokenRecord>>,
    pub(super) policy_result: PolicyResult,
}

impl<'a> Seen<'a> {
    pub(super) fn new(request: &'a Request, audit: Arc<Settings>) -> Self {
        Self {
            request,
            audit,
            effect: request.operation.usual_effect(),
            namespace: Arc::new(Namespace::root()),
            path: request.path.clone(),
            mount: None,
            kind: None,
            route: None,
            is_login: false,
            caller: None,
            token: None,
            policy_result: PolicyResult::default(),
        }
    }

    /// The `mount_type` of the envelope. Vault leaves it empty on routes that need no policy.
    pub(super) fn mount_type(&self) -> &'static str {
        match (self.kind, self.route.map(|route| route.guard)) {
            (None, _) | (_, Some(Guard::Open | Guard::OptionalToken | Guard::AnyToken)) => "",
            (Some(kind), _) => kind.name,
        }
    }

    /// A result with nothing to do after the commit.
    pub(super) fn result(&self, reply: Reply) -> Evaluated {
        Evaluated {
            reply,
            namespace: Arc::clone(&self.namespace),
            accesses: Vec::new(),
            next: Next::Nothing,
            mount_type: self.mount_type(),
        }
    }
}

/// One evaluation.
pub(super) struct Evaluation<'a, 'r> {
    pub(super) service: &'a NodeService,
    pub(super) txn: &'a mut Txn,
    pub(super) lookups: &'a mut Lookups,
    /// The requested freshness of the transaction.
    pub(super) begun: Freshness,
    pub(super) seen: &'a mut Seen<'r>,
}

impl Evaluation<'_, '_> {
    /// Evaluates the request. The caller commits the transaction.
    pub(super) fn run(&mut self) -> Result<Evaluated, Stop> {
        let evaluated = self.evaluate();
        if let Err(Stop::Refused(refusal)) = &evaluated
            && reveals_namespace(refusal, self.seen.route)
            && !self.knows_namespace()?
        {
            tracing::debug!(error = %refusal, "error hidden from an unauthorized caller");
            return Err(self.denial().into());
        }
        match evaluated {
            Err(Stop::Refused(Refusal::Denied)) => Err(self.denial().into()),
            evaluated => evaluated,
        }
    }

    /// A denial, which names a rule that Vault would not apply. That depends only on the caller's policies and on the text
    /// of the request, so it does not tell which namespaces and mounts exist.
    fn denial(&mut self) -> Refusal {
        let is_open = self.seen.route.is_some_and(|route| route.guard == Guard::Open);
        if is_open && self.seen.namespace.id == NamespaceId::ROOT {
            return Refusal::Denied;
        }
        let request = self.seen.request;
        let namespace = match request.given_namespace() {
            "" => String::new(),
            given => format!("{given}/"),
        };
        let full = format!("{namespace}{}", request.path.as_str());
        let reason = self.authenticate().ok().and_then(|caller| {
            let acl = acl_of_caller(self.txn, &caller, &caller.home.path).ok()?;
            let path = full.strip_prefix(caller.home.path.as_str())?;
            if acl.denies_unlike_vault(path) {
                return Some(WIDER_DENIAL);
            }
            acl.drops_grant(caller.identity.as_deref(), path).then_some(DROPPED_GRANT)
        });
        reason.map_or(Refusal::Denied, Refusal::DeniedWith)
    }

    fn evaluate(&mut self) -> Result<Evaluated, Stop> {
        let Some((mount, rest)) = self.locate()? else {
            // Without the path, which audit records hash because it can contain a secret.
            let text = "no handler for route: route entry not found".to_owned();
            return Err(self.unrouted(Refusal::NoRoute(text))?.into());
        };
        self.seen.mount = Some(Arc::clone(&mount));
        self.seen.kind = mount.kind(self.service.kinds());
        let kind = self.seen.kind.ok_or(Refusal::Internal("unknown mount kind"))?;
        if !fits_mount(self.seen.request, kind, &rest) {
            return Err(self.unrouted(WRONG_MOUNT_TYPE)?.into());
        }
        let routes = steps::routes(self.txn, self.seen.request, (&mount, kind), &rest)?;
        let matched = match route_call(routes, self.seen.request.operation, &rest) {
            Ok(matched) => matched,
            Err(refusal) => {
                let refusal = kind.explain(self.seen.request.operation, refusal);
                return Err(self.unrouted(refusal)?.into());
            }
        };
        self.seen.route = Some(matched.route);
        self.seen.effect = matched.method.effect;
        self.seen.is_login = kind.class == Class::Auth
            && matched.route.guard == Guard::Open
            && self.seen.effect != Effect::Read;
        // No commit verifies what was read before a plugin acts, and any of its operations can change something.
        let needed = match mount.plugin {
            Some(_) => Freshness::Linearizable,
            None => needed_freshness(&matched, self.seen.request.freshness),
        };
        if self.begun != needed && self.begun != Freshness::Linearizable {
            return Err(Stop::Freshness(needed));
        }
        if self.txn.is_leased() && self.seen.effect == Effect::Write {
            return Err(Stop::Freshness(Freshness::Linearizable));
        }
        let caller = match matched.route.guard {
            Guard::Open => None,
            Guard::OptionalToken | Guard::WrappingToken | Guard::KeyHolder => {
                match self.authenticate() {
                    Ok(caller) => Some(caller),
                    Err(Refusal::Denied) => None,
                    Err(other) => return Err(other.into()),
                }
            }
            Guard::Token | Guard::Sudo | Guard::AnyToken => Some(self.authenticate()?),
        };
        let evaluated = self.handle(&mount, &matched, caller.as_deref());
        if self.lookups.is_waiting() {
            // Other lookups go on during a pause, so that operators can log in. Changes need a linearizable evaluation anyway.
            if self.lookups.work() == Some(Work::Change) && self.txn.is_linearizable() {
                outbound::check(self.txn, self.lookups)?;
                migration::check(self.txn, mount.id)?;
                mount.check_resumed()?;
            }
            return Err(Refusal::Waiting.into());
        }
        Ok(evaluated?)
    }

    /// The error of a request without a route. Only callers with rights on the path may learn
    /// whether it has a mount, and which operations it supports.
    fn unrouted(&mut self, refusal: Refusal) -> Result<Refusal, Refusal> {
        let caller = self.authenticate()?;
        let (request, namespace) = (self.seen.request, &self.seen.namespace.path);
        let acl = acl_of_caller(self.txn, &caller, namespace)?;
        let in_path = namespace.strip_prefix(request.given_namespace());
        let path = request.path.strip_prefix(in_path.unwrap_or_default().trim_matches('/'));
        let mut any = capabilities(request.operation).iter();
        let permitted = path.is_some_and(|path| any.any(|requested| acl.allows(&path, *requested)));
        self.seen.policy_result.allowed = permitted;
        Ok(if permitted { refusal } else { Refusal::Denied })
    }

    /// Finds the namespace and the mount of the request. A namespace is given by a header, by the
    /// beginning of the path, or both. Mounts and namespaces cannot have the same path.
    fn locate(&mut self) -> Result<Option<(Arc<MountEntry>, CanonPath)>, Refusal> {
        let mut given = self.seen.request.given_namespace();
        if !given.is_empty() && sys::ignores_namespace(&self.seen.request.path) {
            given = "";
        }
        let given = self.starting_namespace(given)?;
        let (header, header_path) = (given.id, given.path.clone());
        let found = match namespaces::find_mount(self.txn, given, &self.seen.request.path)? {
            Ok((namespace, mount, rest)) => {
                if namespace.id != header {
                    let path = format!("{}{}", mount.path, rest.as_str());
                    let path = CanonPath::parse(path.trim_end_matches('/'))
                        .map_err(|_| Refusal::Internal("path of a mount"))?;
                    self.seen.path = if rest.is_directory() { path.into_directory() } else { path };
                }
                self.seen.namespace = namespace;
                Some((mount, rest))
            }
            Err(namespace) => {
                let in_path = namespace.below(&header_path).unwrap_or_default();
                let path = self.seen.request.path.strip_prefix(in_path.trim_end_matches('/'));
                self.seen.namespace = namespace;
                self.locate_disabled(path)?
            }
        };
        self.check_lock(found.as_ref())?;
        Ok(found)
    }

    /// See [`steps::find_correctable`]. The search reads all mounts, so only a valid token starts it.
    fn locate_disabled(
        &mut self,
        path: Option<CanonPath>,
    ) -> Result<Option<(Arc<MountEntry>, CanonPath)>, Refusal> {
        let request = self.seen.request;
        let (Some(path), Some(token)) = (path, &request.token) else {
            return Ok(None);
        };
        if request.operation == Operation::Delete || !tokens::exists(self.txn, token)? {
            return Ok(None);
        }
        let found = steps::find_correctable(self.txn, self.seen.namespace.id, &path)?;
        if found.is_some() {
            self.seen.path = path;
        }
        Ok(found)
    }

    /// The namespace to which the path of the request is relative.
    fn starting_namespace(&mut self, given: &str) -> Result<Arc<Namespace>, Refusal> {
        let (request, found) = (self.seen.request, namespaces::at(self.txn, given)?);
        if found.is_none() {
            let caller = self.authenticate()?;
            // Other callers get the answer of a namespace without rights, see `knows_namespace`.
            let acl = acl_of_caller(self.txn, &caller, &format!("{given}/"))?;
            if acl.grants_below("") {
                return Err(Refusal::DeniedWith(UNKNOWN_NAMESPACE));
            }
        }
        if own_token::may_run_at_home(request) {
            let caller = self.authenticate()?;
            if own_token::runs_at_home(self.txn, request, &caller)? {
                return Ok(Arc::clone(&caller.home));
            }
        }
        found.ok_or(Refusal::Denied)
    }

    /// A locked namespace accepts only the request that unlocks it.
    fn check_lock(&mut self, found: Option<&(Arc<MountEntry>, CanonPath)>) -> Result<(), Refusal> {
        let unlocks = found.is_some_and(|(mount, rest)| {
            mount.id == mounts::SYSTEM && rest.as_str().starts_with("namespaces/api-lock/unlock")
        });
        if unlocks {
            return Ok(());
        }
        match namespaces::check_lock(self.txn, &self.seen.namespace) {
            Err(Refusal::Unavailable(_)) if !self.knows_namespace()? => Err(Refusal::Denied),
            checked => checked,
        }
    }

    /// Whether the caller may know that the namespace exists: it has permissions there. Everyone
    /// knows the root namespace. For others, errors must be the same as if the namespace did not
    /// exist.
    fn knows_namespace(&mut self) -> Result<bool, Refusal> {
        if self.seen.namespace.id == NamespaceId::ROOT {
            return Ok(true);
        }
        let acl = self
            .authenticate()
            .and_then(|caller| acl_of_caller(self.txn, &caller, &self.seen.namespace.path));
        match acl {
            Ok(acl) => Ok(acl.grants_below("")),
            Err(Refusal::Denied) => Ok(false),
            Err(other) => Err(other),
        }
    }

    /// Takes one use of a token with limited uses, however often it is called.
    fn authenticate(&mut self) -> Result<Arc<Caller>, Refusal> {
        if let Some(caller) = &self.seen.caller {
            return Ok(Arc::clone(caller));
        }
        let token = self.seen.request.token.as_deref().ok_or(Refusal::Denied)?;
        let (caller, record) = authenticate_token(self.txn, token, self.seen.request.client.ip())?;
        self.seen.token = Some(record);
        Ok(Arc::clone(self.seen.caller.insert(Arc::new(caller))))
    }

    fn rights(
        &mut self,
        caller: Option<&Caller>,
        mount: &MountEntry,
        route: &Route,
    ) -> Result<Acl, Refusal> {
        let none = || Acl::new(Vec::new());
        let Some(caller) = caller else {
            return Ok(none());
        };
        match acl_of_caller(self.txn, caller, &self.seen.namespace.path) {
            // A wrapping token is used in any namespace. The handlers of these routes check the caller's rights themselves.
            Err(Refusal::Denied) if !route.guard.needs_policy() => Ok(none()),
            Ok(acl) if route.follows_token && caller.home.id != self.seen.namespace.id => {
                let path = CanonPath::parse(&format!("{}{}", mount.path, route.pattern))
                    .map_err(|_| Refusal::Internal("path of a route"))?;
                let needed = capabilities(self.seen.request.operation)[0];
                own_token::rights(self.txn, caller, acl, &path, needed)
            }
            acl => acl,
        }
    }

    fn handle(
        &mut self,
        mount: &MountEntry,
        matched: &Matched,
        caller: Option<&Caller>,
    ) -> Result<Evaluated, Refusal> {
        let (mut call, decoded) = self.call(matched);
        if mount.id == mounts::SYSTEM {
            steps::follow_move(self.txn, self.seen.namespace.id, matched, &mut call)?;
        }
        let acl =
            self.rights(caller, mount, matched.route)?.with_names(&matched.names(&mount.path));
        let (core, seen) = (&self.service.core, &mut *self.seen);
        let mut ctx = SysContext {
            txn: self.txn,
            mount,
            namespace: seen.namespace.id,
            namespace_path: &seen.namespace.path,
            caller,
            client: &seen.request.client,
            kinds: &core.kinds,
            modules: &core.modules,
            new_host: holdfast_host::of_mount,
            settings: &core.settings,
            lookups: self.lookups,
            denies: &|path| acl.denies(path),
        };
        // A request to `sys/` may enable the first device.
        let is_audited = !seen.audit.devices.is_empty() || mount.id == mounts::SYSTEM;
        let result = is_audited.then_some(&mut seen.policy_result);
        let needed = authorize(&core.barrier, &mut ctx, &acl, matched, &call, result)?;
        seen.policy_result.allowed = true;
        let warnings = decoded?;
        if let Some(held) = steps::after_authorization(&mut ctx, seen, matched, &call, needed)? {
            return Ok(seen.result(held));
        }
        let handler = match matched.method.run {
            Run::InTransaction(handler) => handler,
            Run::OnNode(action) => {
                if action != NodeAction::OpenApi {
                    ctx.require_root_namespace()?;
                }
                return Ok(Evaluated {
                    next: Next::Act(action, call.fields),
                    ..seen.result(Reply::none())
                });
            }
        };
        let writes = ctx.txn.write_count();
        let (snapshots, query) = (&self.service.snapshots, &seen.request.query);
        let mut reply = snapshots.run_handler(
            &core.barrier,
            &mut ctx,
            &call,
            matched.method,
            handler,
            query,
        )?;
        if seen.effect == Effect::Read && ctx.txn.write_count() != writes {
            return Err(Refusal::Internal("handler of a read operation wrote data"));
        }
        reply.warnings.splice(0..0, warnings);
        steps::after_handler(self.service, &mut ctx, seen, &acl, matched.route, &call, reply)
    }

    /// The call of a handler. Invalid parameters must be reported only after the policy check;
    /// otherwise there are warnings.
    fn call(&self, matched: &Matched) -> (Call, Result<Vec<String>, Refusal>) {
        let request = &self.seen.request;
        let decoded = sys::kv::check_query(matched.route, &request.query, &request.body)
            .and_then(|()| request.decode(matched, self.service.core.settings.compatibility));
        let (fields, decoded) = match decoded {
            Ok((fields, warnings)) => (fields, Ok(warnings)),
            Err(refusal) => (Fields::default(), Err(refusal)),
        };
        let call = Call {
            operation: self.seen.request.operation,
            path: matched.path.clone(),
            params: matched.params.clone(),
            fields,
        };
        (call, decoded)
    }
}

/// Whether the request was routed to the mount that its client requires. The transaction has read
/// the mount, so the commit fails if it is replaced meanwhile.
fn fits_mount(request: &Request, kind: &Kind, rest: &CanonPath) -> bool {
    request.client.kv_v2_mount_components.is_none_or(|components| {
        (kind.name, kind.version) == ("kv", "2")
            && usize::from(components) + rest.components().count()
                == request.path.components().count()
    })
}

/// Whether an error shows that the namespace of a request exists.
fn reveals_namespace(refusal: &Refusal, route: Option<&Route>) -> bool {
    match refusal {
        Refusal::Invalid(text) => {
            route.is_none_or(|route| !route.pending_errors.contains(&text.as_str()))
        }
        Refusal::NotFound
        | Refusal::NoRoute(_)
        | Refusal::Misdirected(_)
        | Refusal::DeniedWith(_)
        | Refusal::Gone(_)
        | Refusal::Precondition { .. }
        | Refusal::Unsupported
        | Refusal::Upstream(_) => true,
        _ => false,
    }
}

/// The freshness that a route requires.
const fn needed_freshness(matched: &Matched, requested: Freshness) -> Freshness {
    match (matched.method.effect, matched.method.run) {
        (Effect::Read | Effect::MayWrite, _) => requested,
        (Effect::Write, Run::InTransaction(_)) => Freshness::BoundedMs(WRITE_AGE_MS_MAX),
        // No commit verifies what was read.
        (Effect::Write, Run::OnNode(_)) => Freshness::Linearizable,
    }
}

/// The freshness for the first evaluation, before the route is known.
pub(super) const fn first_freshness(request: &Request) -> Freshness {
    match request.operation {
        Operation::Read | Operation::List | Operation::Scan => request.freshness,
        Operation::Write | Operation::Patch | Operation::Delete => {
            Freshness::BoundedMs(WRITE_AGE_MS_MAX)
        }
    }
}
