//! Evaluates a request in a transaction: route, authenticate, authorise, run the handler.

use crate::base::outbound;
use crate::core::Core;
use crate::features::anomalies::Access;
use crate::features::approvals::{self, Approved};
use crate::features::login::{self, add_policies};
use crate::features::wrapping::wrap;
use holdfast_access::{Acl, Capability, ControlGroup, Inputs, acl_of_caller};
use holdfast_barrier::{Freshness, Txn};
use holdfast_contract::{
    AUTHORIZATION, Call, Caller, Class, Client, Compatibility, Context, Effect, Fields, FollowUp,
    Guard, Incoming, Lookups, Matched, MountEntry, Namespace, NodeAction, Operation, Place,
    Refusal, Reply, Run, Subscription, Work, decode, ignore_refused, mounts, namespaces,
    route_call,
};
use holdfast_identity::Codes;
use holdfast_lease::LeaseId;
use holdfast_types::{CanonPath, MountId, NamespaceId};
use serde_json::{Map, Value as Json};
use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

/// A request in the pipeline.
pub(crate) struct Request {
    pub(crate) operation: Operation,
    pub(crate) path: CanonPath,
    /// The value of the namespace header.
    pub(crate) namespace: String,
    pub(crate) token: Option<String>,
    pub(crate) body: Map<String, Json>,
    pub(crate) query: Vec<(String, String)>,
    pub(crate) client: Client,
    /// Requested freshness of reads.
    pub(crate) freshness: Freshness,
    /// The approvals for which the request waited.
    pub(crate) approved: Option<Approved>,
}

impl From<Incoming> for Request {
    fn from(incoming: Incoming) -> Self {
        Self {
            operation: incoming.operation,
            path: incoming.path,
            namespace: incoming.namespace,
            token: incoming.token,
            body: incoming.body,
            query: incoming.query,
            client: incoming.client,
            freshness: incoming.freshness,
            approved: None,
        }
    }
}

impl Request {
    /// The path in the namespace header without slashes around it; empty for the root namespace.
    pub(crate) fn given_namespace(&self) -> &str {
        match self.namespace.trim_matches('/') {
            "root" => "",
            given => given,
        }
    }

    /// Decodes the parameters.
    pub(crate) fn decode(
        &self,
        matched: &Matched,
        compatibility: Compatibility,
    ) -> Result<(Fields, Vec<String>), Refusal> {
        let mut query = Cow::from(&self.query);
        let mut fields = matched.route.fields.iter();
        if fields.any(|field| field.place == Place::Authorization)
            && let Some(token) = &self.token
        {
            let pair = (AUTHORIZATION.to_owned(), format!("Bearer {token}"));
            query.to_mut().push(pair);
        }
        let mut body = self.body.clone();
        let mut ignored = Vec::new();
        if compatibility.ignore_unsupported_fields {
            ignored = ignore_refused(matched.route, query.to_mut(), &mut body);
        }
        let (fields, mut warnings) = decode(matched.route, &matched.params, &query, body)?;
        warnings.append(&mut ignored);
        Ok((fields, warnings))
    }
}

/// The result of an evaluation.
pub(crate) struct Evaluated {
    pub(crate) reply: Reply,
    /// Kind of the mount.
    pub(crate) kind: &'static str,
    pub(crate) namespace: Arc<Namespace>,
    /// Who reads which secrets with the request.
    pub(crate) accesses: Vec<Access>,
    pub(crate) next: Next,
}

/// The step after the commit.
pub(crate) enum Next {
    Nothing,
    /// Run an action of the node itself.
    Act(NodeAction, Fields),
    /// Create the secret of a pending lease.
    CreateLease(LeaseId),
    /// Remove the secrets of revoked leases.
    RevokeLeases(Vec<(MountId, String)>),
    /// Send events.
    Subscribe(Subscription),
    /// Process an approved request in place of this one.
    CarryOut(Box<Request>),
}

/// Why an evaluation ended without a result.
pub(crate) enum Stop {
    Refused(Refusal),
    /// The route requires another freshness than the transaction has.
    Freshness(Freshness),
}

impl<T: Into<Refusal>> From<T> for Stop {
    fn from(refusal: T) -> Self {
        Self::Refused(refusal.into())
    }
}

/// Maximum age in milliseconds of the local state on which writes are first evaluated. The commit verifies all reads
/// except the clock, so an expired token whose records still exist can write for this long.
const WRITE_AGE_MS_MAX: u64 = 2_000;

/// One evaluation.
pub(crate) struct Evaluation<'a> {
    pub(crate) core: &'a Core,
    pub(crate) txn: &'a mut Txn,
    pub(crate) request: &'a Request,
    pub(crate) lookups: &'a mut Lookups,
    /// The requested freshness of the transaction.
    pub(crate) begun: Freshness,
    /// Whether the request may write. A guess until the route is found.
    pub(crate) effect: Effect,
    /// The namespace of the request.
    pub(crate) namespace: Arc<Namespace>,
    /// The path within the namespace.
    pub(crate) path: CanonPath,
    /// Whether the route accepts logins.
    pub(crate) is_login: bool,
    /// The mount, after it was found.
    pub(crate) mount: Option<Arc<MountEntry>>,
    /// The caller, after it was authenticated.
    pub(crate) caller: Option<Caller>,
}

/// Routes that do the same in all namespaces. They ignore the namespace header: otherwise anyone with a wrapping token could
/// find out which namespaces exist.
const ANYWHERE: [&str; 4] = [
    "sys/wrapping/unwrap",
    "sys/wrapping/lookup",
    "sys/decode-token",
    "sys/cluster/authority",
];

impl Evaluation<'_> {
    /// Evaluates the request. The caller commits the transaction.
    pub(crate) fn run(&mut self) -> Result<Evaluated, Stop> {
        let evaluated = self.evaluate();
        if let Err(Stop::Refused(refusal)) = &evaluated
            && reveals_namespace(refusal)
            && !self.knows_namespace()?
        {
            tracing::debug!(error = %refusal, "error hidden from a caller without rights");
            return Err(Refusal::Denied.into());
        }
        evaluated
    }

    fn evaluate(&mut self) -> Result<Evaluated, Stop> {
        let Some((mount, rest)) = self.locate()? else {
            // Other callers must not learn whether a mount exists.
            let caller = self.authenticate()?;
            let acl = acl_of_caller(self.txn, &caller, &self.namespace.path)?;
            return Err(if acl.is_root() {
                Refusal::NotFound.into()
            } else {
                Refusal::Denied.into()
            });
        };
        self.mount = Some(Arc::clone(&mount));
        let kind = mount.kind(self.core.kinds());
        let kind = kind.ok_or(Refusal::Internal("unknown mount kind"))?;
        let matched = match route_call(kind.routes, self.request.operation, &rest) {
            Ok(matched) => matched,
            Err(refusal) => {
                // Only callers with rights on the path may learn which operations it supports.
                let caller = self.authenticate()?;
                let acl = acl_of_caller(self.txn, &caller, &self.namespace.path)?;
                let any = capabilities(self.request.operation);
                let path = &self.request.path;
                let permitted = any.iter().any(|requested| acl.allows(path, *requested));
                return Err(if permitted { refusal } else { Refusal::Denied }.into());
            }
        };
        self.effect = matched.method.effect;
        self.is_login = kind.class == Class::Auth
            && matched.route.guard == Guard::Open
            && self.effect != Effect::Read;
        let needed = needed_freshness(&matched, self.request.freshness);
        if self.begun != needed && self.begun != Freshness::Linearizable {
            return Err(Stop::Freshness(needed));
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
        let evaluated = self.handle(&mount, &matched, caller.as_ref());
        let mut evaluated = if self.lookups.is_waiting() {
            // Other lookups go on during a pause, so that operators can log in. Changes need a linearizable evaluation anyway.
            if self.lookups.work() == Some(Work::Change) && self.txn.is_linearizable() {
                outbound::check(self.txn, self.lookups)?;
            }
            return Err(Refusal::Waiting.into());
        } else {
            evaluated?
        };
        if let Some(approved) = &self.request.approved
            && !evaluated.reply.again
        {
            approvals::end(self.txn, approved)?;
        }
        evaluated.kind = kind.name;
        Ok(evaluated)
    }

    /// Finds the namespace and the mount of the request. A namespace is given by a header, by the beginning of the path,
    /// or both. Mounts and namespaces cannot have the same path.
    fn locate(&mut self) -> Result<Option<(Arc<MountEntry>, CanonPath)>, Refusal> {
        let path = self.request.path.as_str().trim_end_matches('/');
        let given = if ANYWHERE.contains(&path) {
            ""
        } else {
            self.request.given_namespace()
        };
        let Some(given) = namespaces::at(self.txn, given)? else {
            // As in a namespace without rights, see `knows_namespace`.
            self.authenticate()?;
            return Err(Refusal::Denied);
        };
        let header = given.id;
        let found = match namespaces::find_mount(self.txn, given, &self.request.path)? {
            Ok((namespace, mount, rest)) => {
                if namespace.id != header {
                    let path = format!("{}{}", mount.path, rest.as_str());
                    let path = CanonPath::parse(path.trim_end_matches('/'))
                        .map_err(|_| Refusal::Internal("path of a mount"))?;
                    self.path = if rest.is_directory() {
                        path.into_directory()
                    } else {
                        path
                    };
                }
                self.namespace = namespace;
                Some((mount, rest))
            }
            Err(namespace) => {
                self.namespace = namespace;
                None
            }
        };
        self.check_lock(found.as_ref())?;
        Ok(found)
    }

    /// A locked namespace accepts only the request that unlocks it.
    fn check_lock(&mut self, found: Option<&(Arc<MountEntry>, CanonPath)>) -> Result<(), Refusal> {
        let unlocks = found.is_some_and(|(mount, rest)| {
            mount.id == mounts::SYSTEM && rest.as_str().starts_with("namespaces/api-lock/unlock")
        });
        if unlocks {
            return Ok(());
        }
        match namespaces::check_lock(self.txn, &self.namespace) {
            Err(Refusal::Unavailable(_)) if !self.knows_namespace()? => Err(Refusal::Denied),
            checked => checked,
        }
    }

    /// Whether the caller may know that the namespace exists: it has rights there. Everyone knows the root namespace. For
    /// others, errors must be the same as if the namespace did not exist.
    fn knows_namespace(&mut self) -> Result<bool, Refusal> {
        if self.namespace.id == NamespaceId::ROOT {
            return Ok(true);
        }
        let caller = match self.caller.clone() {
            Some(caller) => Ok(caller),
            None => self.authenticate(),
        };
        let acl = caller.and_then(|caller| acl_of_caller(self.txn, &caller, &self.namespace.path));
        match acl {
            Ok(acl) => Ok(acl.grants_below("")),
            Err(Refusal::Denied) => Ok(false),
            Err(other) => Err(other),
        }
    }

    fn authenticate(&mut self) -> Result<Caller, Refusal> {
        let caller = authenticate(self.txn, self.request)?;
        self.caller = Some(caller.clone());
        Ok(caller)
    }

    fn rights(&mut self, caller: Option<&Caller>, guard: Guard) -> Result<Acl, Refusal> {
        let none = || Acl::new(Vec::new());
        let Some(caller) = caller else {
            return Ok(none());
        };
        match acl_of_caller(self.txn, caller, &self.namespace.path) {
            // A wrapping token is used in any namespace. The handlers of these routes check the caller's rights themselves.
            Err(Refusal::Denied) if !guard.needs_policy() => Ok(none()),
            acl => acl,
        }
    }

    fn handle(
        &mut self,
        mount: &MountEntry,
        matched: &Matched,
        caller: Option<&Caller>,
    ) -> Result<Evaluated, Refusal> {
        let namespace = Arc::clone(&self.namespace);
        let (call, decoded) = self.call(matched);
        let acl = self.rights(caller, matched.route.guard)?;
        let acl = acl.with_names(&matched.names(&mount.path));
        let denies = |path: &str| acl.denies(path);
        let mut ctx = Context {
            txn: self.txn,
            mount,
            namespace: namespace.id,
            namespace_path: &namespace.path,
            caller,
            client: &self.request.client,
            kinds: self.core.kinds(),
            modules: self.core.modules(),
            settings: self.core.settings(),
            lookups: self.lookups,
            denies: &denies,
        };
        let needed = authorise(self.core, &mut ctx, &acl, matched, &call)?;
        let warnings = decoded?;
        let done = |reply, next| Evaluated {
            reply,
            kind: "",
            namespace: Arc::clone(&namespace),
            accesses: Vec::new(),
            next,
        };
        if let Some(reply) = approvals::hold(&mut ctx, self.request, (matched, &call), needed)? {
            return Ok(done(reply, Next::Nothing));
        }
        let handler = match matched.method.run {
            Run::InTransaction(handler) => handler,
            Run::OnNode(action) => {
                if action != NodeAction::OpenApi {
                    ctx.require_root_namespace()?;
                }
                return Ok(done(Reply::none(), Next::Act(action, call.fields)));
            }
        };
        let writes = ctx.txn.write_count();
        let run = (matched.method, handler, &*self.request.query);
        let mut reply = self.core.run_handler(&mut ctx, &call, run)?;
        if self.effect == Effect::Read && ctx.txn.write_count() != writes {
            return Err(Refusal::Internal("handler of a read operation wrote data"));
        }
        reply.warnings.splice(0..0, warnings);
        if let Some(data) = &mut reply.data {
            crate::features::capabilities::filter_keys(&acl, mount, &call, data);
        }
        if let (Some(auth), Some(caller)) = (&mut reply.auth, caller)
            && let Some(identity) = &caller.identity
            && auth.entity_id == caller.entity_id
        {
            login::add_identity(auth, identity);
        }
        let next = complete(&mut ctx, &self.request.path, &call, &mut reply)?;
        outbound::note(&mut ctx, matched.route, call.operation, &reply, &next)?;
        let accesses = self.accesses(caller, &call, &reply, &next);
        if let Some(ttl) = self.request.client.wrap_ttl
            && !matches!(next, Next::CreateLease(_))
        {
            let path = self.request.path.as_str();
            wrap(self.txn, &namespace, ttl, path, &mut reply)?;
        }
        Ok(Evaluated {
            accesses,
            ..done(reply, next)
        })
    }

    /// The call of a handler. Invalid parameters must be reported only after the policy check; otherwise there are warnings.
    fn call(&self, matched: &Matched) -> (Call, Result<Vec<String>, Refusal>) {
        let (fields, decoded) = match self
            .request
            .decode(matched, self.core.settings().compatibility)
        {
            Ok((fields, warnings)) => (fields, Ok(warnings)),
            Err(refusal) => (Fields::default(), Err(refusal)),
        };
        let call = Call {
            operation: self.request.operation,
            path: matched.path.clone(),
            params: matched.params.clone(),
            fields,
        };
        (call, decoded)
    }

    fn accesses(
        &self,
        caller: Option<&Caller>,
        call: &Call,
        reply: &Reply,
        next: &Next,
    ) -> Vec<Access> {
        let Some(caller) = caller else {
            return Vec::new();
        };
        let has_secret = !reply.reads.is_empty()
            || reply.lease.is_some()
            || matches!(next, Next::CreateLease(_));
        let mount = self.mount.as_ref().filter(|_| has_secret);
        let own = mount.filter(|mount| !mount.is_auth() && !mount.is_builtin());
        let elsewhere = reply.reads.iter().filter_map(|read| {
            let (mount, path) = read.place.as_ref()?;
            Some((mount, path))
        });
        let places = own.map(|mount| (mount, &call.path)).into_iter();
        let access = |(mount, path)| {
            let place = (self.namespace.id, mount, path);
            Access::new(place, caller, self.request.client.ip())
        };
        places.chain(elsewhere).map(access).collect()
    }
}

/// Does the step that a handler's reply asks for, as far as it belongs to the same transaction.
fn complete(
    ctx: &mut Context<'_>,
    path: &CanonPath,
    call: &Call,
    reply: &mut Reply,
) -> Result<Next, Refusal> {
    Ok(match reply.follow_up.take() {
        None => Next::Nothing,
        Some(FollowUp::Login(login)) => {
            let codes = Codes::from_headers(ctx.client);
            login::token(ctx, login, path, &codes, reply)?;
            Next::Nothing
        }
        Some(FollowUp::Lease(lease)) => login::lease(ctx, lease, call, reply)?,
        Some(FollowUp::Revoke(leases)) => Next::RevokeLeases(leases),
        Some(FollowUp::Subscribe(subscription)) => Next::Subscribe(subscription),
        Some(FollowUp::CarryOut(token)) => {
            let approved = approvals::resume(ctx, token)?;
            // The approved request takes a use of the token itself.
            ctx.txn.discard_writes();
            Next::CarryOut(Box::new(approved))
        }
        Some(FollowUp::Identify { alias, then }) => {
            login::identified(ctx, alias, then, reply)?;
            Next::Nothing
        }
    })
}

/// Whether an error shows that the namespace of a request exists.
fn reveals_namespace(refusal: &Refusal) -> bool {
    match refusal {
        // Clients that wait until a user has logged in go on after these. They know the secret of this login.
        Refusal::Invalid(text) => !["authorization_pending", "slow_down"].contains(&text.as_str()),
        Refusal::NotFound | Refusal::Gone(_) | Refusal::Unsupported | Refusal::Upstream(_) => true,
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
pub(crate) const fn first_freshness(request: &Request) -> Freshness {
    match request.operation {
        Operation::Read | Operation::List | Operation::Scan => request.freshness,
        Operation::Write | Operation::Patch | Operation::Delete => {
            Freshness::BoundedMs(WRITE_AGE_MS_MAX)
        }
    }
}

pub(crate) fn authenticate(txn: &mut Txn, request: &Request) -> Result<Caller, Refusal> {
    let token = request.token.as_deref().ok_or(Refusal::Denied)?;
    authenticate_token(txn, token, request.client.ip())
}

pub(crate) fn authenticate_token(
    txn: &mut Txn,
    token: &str,
    address: Option<IpAddr>,
) -> Result<Caller, Refusal> {
    let mut caller = holdfast_access::authenticate(txn, token, address)?;
    if !caller.entity_id.is_empty() {
        caller.identity = holdfast_identity::load(txn, caller.home.id, &caller.entity_id)?;
        if let Some(identity) = &caller.identity {
            add_policies(&mut caller.policies, &identity.policies);
        }
    }
    Ok(caller)
}

/// Checks the caller's policies on the normalised path that the handler uses. Returns the approvals that the request needs.
fn authorise(
    core: &Core,
    ctx: &mut Context<'_>,
    acl: &Acl,
    matched: &Matched,
    call: &Call,
) -> Result<ControlGroup, Refusal> {
    let no_approval = ControlGroup::default();
    // A key holder needs no token.
    if matched.route.guard == Guard::KeyHolder
        && let Some(share) = call.fields.text("key")
        && core.barrier().check_share(share).is_ok()
    {
        return Ok(no_approval);
    }
    if !matched.route.guard.needs_policy() || acl.is_root() {
        return Ok(no_approval);
    }
    let sudo = matched.route.guard != Guard::Token;
    let path = format!("{}{}", ctx.mount.path, call.path);
    let path = CanonPath::parse(path.trim_end_matches('/'))
        .map_err(|why| Refusal::Invalid(why.to_string()))?;
    let listing = matches!(call.operation, Operation::List | Operation::Scan);
    let path = if listing || call.path.is_directory() {
        path.into_directory()
    } else {
        path
    };
    let inputs = Inputs {
        route: matched.route,
        fields: &call.fields,
        wrap_ttl: ctx.client.wrap_ttl,
    };
    let permit = |any: &[Capability]| {
        let permitted = any.iter().find(|capability| {
            let decision = acl.check(&path, **capability, &inputs);
            decision.allowed && (!sudo || decision.sudo)
        });
        permitted.copied().ok_or(Refusal::Denied)
    };
    let exists = match (call.operation, matched.route.exists) {
        (Operation::Write, Some(exists)) => exists(ctx, call),
        _ => Ok(true),
    };
    let used = match exists {
        Ok(true) => permit(&capabilities(call.operation)[..1])?,
        Ok(false) => permit(&[Capability::Create])?,
        Err(Refusal::Txn(fault)) => return Err(fault.into()),
        // The path is invalid. Only callers who may write there learn why.
        Err(refusal) => {
            permit(capabilities(call.operation))?;
            return Err(refusal);
        }
    };
    let used = [used, Capability::Sudo];
    let used = if sudo { &used[..] } else { &used[..1] };
    let (mfa_methods, approvals) = acl.demands(&path, listing, used);
    holdfast_identity::check_request(ctx, &mfa_methods)?;
    Ok(approvals)
}

/// The capabilities that an operation may require. The first one applies if the target exists.
const fn capabilities(operation: Operation) -> &'static [Capability] {
    match operation {
        Operation::Read => &[Capability::Read],
        Operation::List => &[Capability::List],
        Operation::Scan => &[Capability::Scan],
        Operation::Patch => &[Capability::Patch],
        Operation::Delete => &[Capability::Delete],
        Operation::Write => &[Capability::Update, Capability::Create],
    }
}

/// Discards the writes of a failed request, except that it consumed a use of a token with limited uses.
pub(crate) fn charge(txn: &mut Txn, request: &Request) {
    if !txn.has_writes() {
        return;
    }
    txn.discard_writes();
    // There is no valid token.
    if authenticate(txn, request).is_err() {
        txn.discard_writes();
    }
}
