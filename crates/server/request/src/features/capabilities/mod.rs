//! Who may do what: `capabilities*`, `policies/test`, `policies/preview`, `access/` and `internal/ui/resultant-acl`.
//!
//! All answers come from the evaluation that also decides about requests.

mod access;
mod changes;
pub(crate) mod logins;
mod preview;

pub(crate) use access::who;

use holdfast_access::{
    Acl, Capability, Inputs, Policy, PolicyName, Rule, TokenRecord, acl_with, parse_policy,
    policies, tokens,
};
use holdfast_contract::namespaces::Namespace;
use holdfast_contract::{
    Call, Field, FieldKind, Fields, Guard, Identity, Matched, MountEntry, Object, Operation, Place,
    Refusal, Reply, Route, SysContext, SysMethod, decode, namespaces, route_call,
};
use holdfast_core::kv_path::kv_api_path;
use holdfast_core::request::{add_policies, takes_directory};
use holdfast_types::CanonPath;
use holdfast_types::limits::CAPABILITY_PATHS_MAX;
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// Maximum number of policies that `sys/access` examines. The transaction reads each.
const POLICIES_MAX: usize = 2_000;
/// Maximum number of entities, and of groups, that `sys/access` examines.
const EXAMINED_MAX: usize = 10_000;

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "capabilities",
        "Shows the capabilities of a token on the given paths.",
        TOKEN_PATHS,
        &[SysMethod::query(of_token)],
    ),
    Route::new(
        "capabilities-self",
        "Shows the capabilities of the calling token on the given paths.",
        PATHS,
        &[SysMethod::query(of_caller)],
    ).follows_token(),
    Route::new(
        "capabilities-accessor",
        "Shows the capabilities of the token with the given accessor on the given paths.",
        ACCESSOR_PATHS,
        &[SysMethod::query(of_accessor)],
    ),
    Route::new(
        "internal/ui/resultant-acl",
        "Shows the resultant ACL of the calling token.",
        &[],
        &[SysMethod::read(resultant)],
    ).follows_token(),
    Route::new(
        TEST,
        "Shows whether policies allow a request, and which rule decides. If the path lacks the `data/` of KV version 2, \
         `api_path` has the one to test. Testing anything but the calling token requires `sudo`, \
         or the right to read the policies, the entity and its groups, and to look up the accessor.",
        TEST_FIELDS,
        &[SysMethod::query(test)],
    ).follows_token(),
    preview::ROUTE,
    access::ROUTE,
];

const TEST: &str = "policies/test";

const PATH_LIST: Field =
    Field::new("paths", FieldKind::TextList, "Full paths, including the mount path.")
        .formerly(&["path"])
        .public();
const PATHS: &[Field] = &[
    PATH_LIST,
    holdfast_access::OWN_TOKEN,
    Field::refused(
        "namespace",
        FieldKind::Text,
        "\"\"",
        "Send the header X-Vault-Namespace, or begin the paths with the namespace.",
    )
    .public(),
];
const TOKEN_PATHS: &[Field] =
    &[PATH_LIST, Field::new("token", FieldKind::Text, "The token.").required()];
const ACCESSOR_PATHS: &[Field] =
    &[PATH_LIST, Field::new("accessor", FieldKind::Text, "The token's accessor.").required()];
const TEST_FIELDS: &[Field] = &[
    Field::new("path", FieldKind::Text, "The full path, including the mount path.")
        .public()
        .required(),
    Field::new(
        "operation",
        FieldKind::Text,
        "create, read (default), update, patch, delete, list or scan.",
    )
    .public(),
    Field::new("parameters", FieldKind::Object, "The parameters of the request."),
    Field::new("wrap_ttl", FieldKind::Duration, "Response wrapping TTL of the request, if any.")
        .public(),
    Field::new("accessor", FieldKind::Text, "Test the token with this accessor."),
    Field::new("entity", FieldKind::Text, "Test the entity with this ID.").public(),
    Field::new("policies", FieldKind::NameList, "Test a token with these policies.").public(),
    Field::new(
        "policy",
        FieldKind::Text,
        "A policy to add, in HCL or JSON. It does not have to be stored.",
    ),
    Field::new(
        "policy_name",
        FieldKind::Name,
        "The name of the added policy. It replaces a stored one.",
    )
    .public(),
];

/// Whose rights a request is about.
struct Subject {
    /// The namespace of the policies and the identity.
    home: Arc<Namespace>,
    policies: Vec<String>,
    identity: Option<Arc<Identity>>,
}

impl Subject {
    fn caller(ctx: &SysContext<'_>) -> Result<Self, Refusal> {
        let caller = ctx.caller.ok_or(Refusal::Denied)?;
        Ok(Self {
            home: Arc::clone(&caller.home),
            policies: caller.policies.clone(),
            identity: caller.identity.clone(),
        })
    }

    fn token(ctx: &mut SysContext<'_>, record: &TokenRecord) -> Result<Self, Refusal> {
        let home = namespaces::by_id(ctx.txn, record.namespace)?.ok_or(Refusal::Denied)?;
        let nobody = Self { home: Arc::clone(&home), policies: Vec::new(), identity: None };
        let mut subject = match Self::entity(ctx, home, &record.entity_id) {
            // The entity is disabled, so the token cannot be used.
            Err(Refusal::Denied) => return Ok(nobody),
            subject => subject?,
        };
        add_policies(&mut subject.policies, &record.policies);
        Ok(subject)
    }

    fn with_accessor(ctx: &mut SysContext<'_>, accessor: &str) -> Result<Self, Refusal> {
        let found = tokens::find_by_accessor(ctx.txn, ctx.namespace, accessor)?;
        let record = found.ok_or_else(|| Refusal::Invalid("invalid accessor".to_owned()))?;
        Self::token(ctx, &record)
    }

    /// An entity without a token. An empty id stands for no entity.
    fn entity(ctx: &mut SysContext<'_>, home: Arc<Namespace>, id: &str) -> Result<Self, Refusal> {
        let identity =
            if id.is_empty() { None } else { holdfast_identity::load(ctx.txn, home.id, id)? };
        let policies = identity.as_ref().map(|identity| identity.policies.clone());
        Ok(Self { home, policies: policies.unwrap_or_default(), identity })
    }

    /// The namespace to which paths are relative: the request's, or the own one if that is below it.
    fn scope(&self, ctx: &mut SysContext<'_>) -> Result<Arc<Namespace>, Refusal> {
        if ctx.namespace_path.starts_with(&self.home.path) {
            let own = namespaces::by_id(ctx.txn, ctx.namespace)?;
            return own.ok_or(Refusal::Internal("unknown namespace"));
        }
        Ok(Arc::clone(&self.home))
    }

    fn acl(
        &self,
        ctx: &mut SysContext<'_>,
        given: Option<(PolicyName, Arc<Policy>)>,
    ) -> Result<Acl, Refusal> {
        let identity = self.identity.as_deref();
        let acl = acl_with(ctx.txn, self.home.id, &self.policies, identity, given)?;
        let prefix = ctx.namespace_path.strip_prefix(&self.home.path);
        Ok(acl.below(prefix.unwrap_or_default()))
    }
}

fn of_caller(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let subject = Subject::caller(ctx)?;
    capabilities(ctx, call, &subject)
}

fn of_token(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let token = call.fields.text("token").unwrap_or_default();
    // The calling token is not validated again, because this request may be its last allowed use.
    if ctx.caller.is_some_and(|caller| caller.token.expose(ctx.txn) == token) {
        return of_caller(ctx, call);
    }
    let found = tokens::find(ctx, token)?;
    let record = found.ok_or_else(|| Refusal::Invalid("invalid token".to_owned()))?;
    let subject = Subject::token(ctx, &record)?;
    capabilities(ctx, call, &subject)
}

fn of_accessor(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let accessor = call.fields.text("accessor").unwrap_or_default();
    let subject = Subject::with_accessor(ctx, accessor)?;
    capabilities(ctx, call, &subject)
}

fn resultant(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let acl = Subject::caller(ctx)?.acl(ctx, None)?;
    Ok(Reply::json(acl.resultant()))
}

fn parse_path(field: &str, text: &str) -> Result<CanonPath, Refusal> {
    let path = CanonPath::parse(text.strip_prefix('/').unwrap_or(text));
    path.map_err(|why| Refusal::field(field, &why.to_string()))
}

fn capabilities(
    ctx: &mut SysContext<'_>,
    call: &Call,
    subject: &Subject,
) -> Result<Reply, Refusal> {
    let paths = call.fields.texts("paths").unwrap_or_default();
    if paths.is_empty() {
        return Err(Refusal::field("paths", "is required"));
    }
    if paths.len() > CAPABILITY_PATHS_MAX {
        let text = format!("has more than {CAPABILITY_PATHS_MAX} paths");
        return Err(Refusal::field("paths", &text));
    }
    let acl = subject.acl(ctx, None)?;
    let scope = subject.scope(ctx)?;
    let any = [Operation::Read, Operation::Write, Operation::List, Operation::Delete];
    let mut data = Object::new();
    for text in paths {
        let path = parse_path("paths", text)?;
        let (path, matched) = routed(ctx, &scope, &acl, path, &any)?;
        let acl = acl.clone().with_names(&names(&path, matched.as_ref()));
        let granted = Json::from(acl.capabilities(&path));
        // Older clients request a single path and expect this key.
        data.entry("capabilities").or_insert_with(|| granted.clone());
        data.insert(text.clone(), granted);
    }
    Ok(Reply::doubled(Json::Object(data)))
}

/// Removes the keys that the caller must not see from the response to a listing.
pub(crate) fn filter_keys(acl: &Acl, mount: &MountEntry, call: &Call, data: &mut Object) {
    if matches!(call.operation, Operation::List | Operation::Scan)
        && let Ok(path) = full_path("", mount, &call.path)
    {
        acl.filter_keys(&path, data);
    }
}

/// The full path of a path within a mount. `below` is the path of the mount's namespace with a trailing slash.
pub(super) fn full_path(
    below: &str,
    mount: &MountEntry,
    path: &CanonPath,
) -> Result<CanonPath, Refusal> {
    let full = format!("{below}{}{}", mount.path, path.as_str());
    let full = CanonPath::parse(full.trim_end_matches('/'))
        .map_err(|why| Refusal::field("path", &why.to_string()))?;
    Ok(if path.is_directory() { full.into_directory() } else { full })
}

/// The path on which a request is authorised, with normalised names, and its route for the first supported operation.
/// Namespaces below `scope` in which `acl` grants nothing are treated as missing, so that nobody learns what they contain.
fn routed(
    ctx: &mut SysContext<'_>,
    scope: &Arc<Namespace>,
    acl: &Acl,
    path: CanonPath,
    operations: &[Operation],
) -> Result<(CanonPath, Option<Matched>), Refusal> {
    let found = namespaces::find_mount(ctx.txn, Arc::clone(scope), &path)?;
    let Ok((namespace, mount, rest)) = found else {
        return Ok((path, None));
    };
    let below = namespace.below(&scope.path).unwrap_or_default();
    if !below.is_empty() && !acl.grants_below(below) {
        return Ok((path, None));
    }
    let Some(kind) = mount.kind(ctx.kinds) else {
        return Ok((path, None));
    };
    let mut operations = operations.iter();
    let matched = operations.find_map(|operation| route_call(kind.routes, *operation, &rest).ok());
    let Some(matched) = matched else {
        return Ok((path, None));
    };
    let full = full_path(below, &mount, &matched.path)?;
    // The path of the mount itself has no rest that could be a directory.
    let full = if path.is_directory() { full.into_directory() } else { full };
    Ok((full, Some(matched)))
}

/// Which components of a path that [`routed`] has found are names, see [`Acl::with_names`].
fn names(path: &CanonPath, matched: Option<&Matched>) -> Vec<usize> {
    let names = matched.and_then(|matched| {
        let mount = path.as_str().strip_suffix(matched.path.as_str())?;
        Some(matched.names(mount))
    });
    names.unwrap_or_default()
}

fn test(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let subject = test_subject(ctx, fields)?;
    let (capability, operation) = requested(fields.text("operation").unwrap_or("read"))?;
    let path = parse_path("path", fields.text("path").unwrap_or_default())?;
    let scope = subject.scope(ctx)?;
    let acl = subject.acl(ctx, given_policy(fields)?)?;
    let is_listing = matches!(operation, Operation::List | Operation::Scan);
    let part = if is_listing { "metadata" } else { "data" };
    let api_path = kv_api_path(ctx.txn, (&scope, &acl), &path, part)?;
    let (path, matched) = routed(ctx, &scope, &acl, path, &[operation])?;
    let path = match &matched {
        Some(matched) if !takes_directory(matched) => parse_path("path", path.as_str())?,
        _ => path,
    };
    let acl = acl.with_names(&names(&path, matched.as_ref()));
    let (route, parameters) = parameters(fields, matched.as_ref());
    // Like the pipeline, this reports invalid parameters only to callers who may use the route.
    let (parameters, invalid) = match parameters {
        Ok(parameters) => (parameters, None),
        Err(refusal) => (Fields::default(), Some(refusal)),
    };
    let inputs = Inputs { route, fields: &parameters, wrap_ttl: fields.duration("wrap_ttl") };
    let explained = acl.explain(&path, capability, &inputs);
    let needs_sudo = matches!(route.guard, Guard::Sudo | Guard::KeyHolder);
    let needs_policy = route.guard.needs_policy();
    let missing = match &explained.missing {
        _ if !needs_policy => None,
        None if needs_sudo && !explained.sudo => {
            Some("the route also requires \"sudo\"".to_owned())
        }
        missing => missing.as_ref().map(ToString::to_string),
    };
    if let (None, Some(refusal)) = (&missing, invalid) {
        return Err(refusal);
    }
    let overridden = match &missing {
        Some(_) => acl.overridden(&path, capability),
        None => Vec::new(),
    };
    let used = [capability, Capability::Sudo];
    let used = if needs_sudo { &used[..] } else { &used[..1] };
    let (mfa_methods, approvals) = acl.demands(&path, operation == Operation::List, used);
    let shown = |rules: Vec<_>| rules.into_iter().map(shown_rule).collect::<Vec<_>>();
    Ok(Reply::json(json!({
        "allowed": missing.is_none(),
        "path": path.to_string(),
        "api_path": api_path,
        "operation": capability.as_str(),
        "missing": missing,
        "needs_policy": needs_policy,
        "needs_approval": crate::features::approvals::list(&approvals.factors),
        "mfa_methods": mfa_methods,
        "rules": shown(explained.rules),
        "overridden": shown(overridden),
        "policies": subject.policies,
    })))
}

/// The tested route, and the parameters of the tested request in the form that its handler would use.
fn parameters(
    fields: &Fields,
    matched: Option<&Matched>,
) -> (&'static Route, Result<Fields, Refusal>) {
    static UNKNOWN: Route = Route::new("", "", &[], &[]);
    let body = match fields.json("parameters") {
        Some(Json::Object(body)) => Some(body.clone()),
        _ => None,
    };
    match (matched, body) {
        (None, body) => {
            let payload = body.unwrap_or_default();
            (&UNKNOWN, Ok(Fields::new(Vec::new(), payload)))
        }
        (Some(matched), None) => (matched.route, Ok(Fields::default())),
        (Some(matched), Some(mut body)) => {
            let mut query = Vec::new();
            let has_body = matches!(matched.method.operation, Operation::Write | Operation::Patch);
            let fields = matched.route.fields.iter();
            for field in fields.filter(|field| field.place == Place::Query && !has_body) {
                let values = match body.shift_remove(field.name) {
                    Some(Json::Array(values)) => values,
                    value => Vec::from_iter(value),
                };
                query.extend(values.into_iter().map(|value| match value {
                    Json::String(text) => (field.name.to_owned(), text),
                    other => (field.name.to_owned(), other.to_string()),
                }));
            }
            let decoded = decode(matched.route, &matched.params, &query, body);
            (matched.route, decoded.map(|(parameters, _)| parameters))
        }
    }
}

/// What a caller may find out about the rights of others: everything with `sudo` on [`TEST`], and
/// otherwise what follows from records that the caller may read. An administrator's `*` gives no
/// `sudo` there, because the rule of `default` is more specific.
struct Insight {
    acl: Acl,
    /// The same rights on paths that end in a policy's name.
    on_policies: Acl,
    has_sudo: bool,
}

impl Insight {
    fn of(acl: Acl) -> Self {
        Self {
            has_sudo: acl.has_sudo(&format!("sys/{TEST}")),
            on_policies: acl.clone().with_names(&[3]),
            acl,
        }
    }

    fn covers_policies(&self, names: &[String]) -> bool {
        let is_readable = |name: &String| {
            let path = format!("sys/policies/acl/{name}");
            allows(&self.on_policies, &path, Capability::Read)
        };
        self.has_sudo || names.iter().all(is_readable)
    }

    fn covers_record(&self, kind: &str, id: &str) -> bool {
        let path = format!("identity/{kind}/id/{id}");
        self.has_sudo || allows(&self.acl, &path, Capability::Read)
    }

    fn covers_accessors(&self) -> bool {
        // A request without parameters would pass a rule that allows only some accessors.
        let allows_all = |path: CanonPath| {
            let rules = self.acl.rules_on(&path);
            self.acl.allows(&path, Capability::Update)
                && !rules.iter().any(|(_, rule)| rule.is_constrained())
        };
        self.has_sudo || CanonPath::parse("auth/token/lookup-accessor").is_ok_and(allows_all)
    }

    fn covers(&self, subject: &Subject) -> bool {
        let is_readable = |identity: &Identity| {
            let mut groups = identity.groups.iter();
            self.covers_record("entity", &identity.id)
                && groups.all(|group| self.covers_record("group", &group.id))
        };
        self.covers_policies(&subject.policies)
            && subject.identity.as_deref().is_none_or(is_readable)
    }
}

fn allows(acl: &Acl, path: &str, capability: Capability) -> bool {
    CanonPath::parse(path).is_ok_and(|path| acl.allows(&path, capability))
}

/// Whose rights to test.
fn test_subject(ctx: &mut SysContext<'_>, fields: &Fields) -> Result<Subject, Refusal> {
    let accessor = fields.text("accessor").unwrap_or_default();
    let entity = fields.text("entity").unwrap_or_default();
    let named = fields.texts("policies").unwrap_or_default();
    let caller = Subject::caller(ctx)?;
    if accessor.is_empty() && entity.is_empty() && named.is_empty() {
        return Ok(caller);
    }
    let insight = Insight::of(caller.acl(ctx, None)?);
    // Before anything is loaded, because the errors tell what exists.
    let may_ask = insight.covers_policies(named)
        && (entity.is_empty() || insight.covers_record("entity", entity))
        && (accessor.is_empty() || insight.covers_accessors());
    if !may_ask {
        return Err(Refusal::Denied);
    }
    let covered =
        |subject: Subject| insight.covers(&subject).then_some(subject).ok_or(Refusal::Denied);
    if !accessor.is_empty() {
        return covered(Subject::with_accessor(ctx, accessor)?);
    }
    let home =
        namespaces::by_id(ctx.txn, ctx.namespace)?.ok_or(Refusal::Internal("unknown namespace"))?;
    let mut subject = match Subject::entity(ctx, home, entity) {
        Err(Refusal::Denied) => return Err(Refusal::field("entity", "is unknown or disabled")),
        subject => subject?,
    };
    for name in named {
        let parsed =
            PolicyName::parse(name).map_err(|why| Refusal::field("policies", &why.to_string()))?;
        let given = fields.text("policy_name") == Some(name);
        if !given && name != "root" && policies::load(ctx.txn, ctx.namespace, &parsed)?.is_none() {
            return Err(Refusal::field("policies", "contains a policy that does not exist"));
        }
    }
    add_policies(&mut subject.policies, named);
    covered(subject)
}

/// The policy in the request.
fn given_policy(fields: &Fields) -> Result<Option<(PolicyName, Arc<Policy>)>, Refusal> {
    let Some(text) = fields.text("policy").filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let policy = parse_policy(text)
        .map_err(|why| Refusal::Invalid(format!("failed to parse policy: {why}")))?;
    let name = PolicyName::parse(fields.text("policy_name").unwrap_or("given"))
        .map_err(|why| Refusal::field("policy_name", &why.to_string()))?;
    Ok(Some((name, Arc::new(policy))))
}

/// The capability that an operation requires.
fn requested(text: &str) -> Result<(Capability, Operation), Refusal> {
    let requested = match text {
        "read" => (Capability::Read, Operation::Read),
        "list" => (Capability::List, Operation::List),
        "scan" => (Capability::Scan, Operation::Scan),
        "create" => (Capability::Create, Operation::Write),
        "update" | "write" => (Capability::Update, Operation::Write),
        "patch" => (Capability::Patch, Operation::Patch),
        "delete" => (Capability::Delete, Operation::Delete),
        _ => {
            let text = "must be create, read, update, patch, delete, list or scan";
            return Err(Refusal::field("operation", text));
        }
    };
    Ok(requested)
}

fn shown_rule((policy, rule): (&str, &Rule)) -> Json {
    json!({
        "policy": policy,
        "path": rule.pattern.as_str(),
        "line": rule.line,
        "capabilities": rule.capabilities.names(),
        "unresolved": rule.pattern.is_unresolved(),
    })
}
