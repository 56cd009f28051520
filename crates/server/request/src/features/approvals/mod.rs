//! Control groups: requests that wait for approval, because a policy has a `control_group` for
//! their path.
//!
//! ```text
//! system mount, "approval", accessor       → Waiting   what approvers see, and who has approved
//! content of the wrapping token, "request" → Held      the request itself
//! ```
//! - The request is stored, not its response: nothing is carried out before the approvals. The
//!   requester gets a wrapping token, as for a wrapped response.
//! - The wrapping token is a child of the requester's token and ends with it.
//! - Unwrapping sends the request through the whole pipeline again, as the requester, with the
//!   rights of that moment. The approvals are checked and used up in the transaction that carries
//!   the request out.
//! - An approval counts for each factor that names a group of the approver, as in Vault.
//! - All of this belongs to the namespace of the requester's token, because its policies name
//!   groups of that namespace.

mod notify;
pub(crate) mod routes;
mod summary;

pub(crate) use notify::{JOBS, Settings, Trouble};

use holdfast_access::{
    ControlGroup, Factor, TokenRecord, create_wrapping_token, find_wrapping_token,
    policies_of_role, revoke_token, tokens, wrapped_name,
};
use holdfast_barrier::{Calendar, Freshness, Name, ScanGuard, Stored, Txn};
use holdfast_connectors::http;
use holdfast_contract::{
    Call, Caller, Client, FieldKind, Guard, Identity, InlineAuth, Matched, Object, Operation,
    Place, Refusal, Reply, Sensitivity, SysContext, WrapReply, mounts, namespaces,
};
use holdfast_core::request::{Approved, Request};
use holdfast_lease::{Expiring, schedule, unschedule};
use holdfast_types::rfc3339;
use holdfast_types::{CanonPath, NamespaceId};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

/// How long a request waits if neither the policy nor the settings say so.
const TTL: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of pending control group requests per namespace.
const WAITING_MAX: usize = 1_000;
/// Maximum number of pending control group requests per requester.
const WAITING_PER_REQUESTER_MAX: usize = 50;
/// Maximum size in bytes of the parameters of a control group request, as shown to approvers.
const SHOWN_BYTES_MAX: usize = 16 * 1024;

/// What is known about a waiting request. Contains no secret.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Waiting {
    /// Keyed hash of the requester's token.
    token_key: String,
    pub(crate) entity_id: String,
    entity_name: String,
    display_name: String,
    operation: Operation,
    /// The path as policies see it.
    path: String,
    /// The parameters as JSON, with the values of those that are declared as public.
    data: String,
    pub(crate) factors: Vec<Factor>,
    /// Ids of the entities that have approved.
    pub(crate) approved_by: Vec<String>,
    created_ms: u64,
    ends_ms: u64,
    /// The webhook knows about the request.
    is_announced: bool,
}

impl Stored for Waiting {
    const VERSION: u8 = 1;
}

/// The stored request: a serialized [`Content`], as JSON because it contains JSON.
#[derive(Serialize, Deserialize)]
struct Held {
    content: String,
}

impl Stored for Held {
    const VERSION: u8 = 1;
}

#[derive(PartialEq, Serialize, Deserialize)]
struct Content {
    operation: Operation,
    path: String,
    is_directory: bool,
    namespace: String,
    body: Object,
    query: Vec<(String, String)>,
    wrap_ttl: Option<Duration>,
    /// The wrapping token, to answer the same request again. It is worthless without the requester's token.
    #[serde(default)]
    wrapping_token: String,
}

fn names(home: NamespaceId) -> Name {
    mounts::prefix(home, mounts::SYSTEM).with("approval")
}

pub(crate) fn name(home: NamespaceId, accessor: &str) -> Name {
    names(home).with(accessor)
}

/// The entry in the expiry index, which makes the leader delete what was not carried out.
fn entry(accessor: &str) -> Expiring {
    Expiring::Records { id: format!("{}/approval/{accessor}", mounts::SYSTEM) }
}

fn invalid_token() -> Refusal {
    Refusal::Invalid("wrapping token is not valid or does not exist".to_owned())
}

/// The waiting request of a valid wrapping token.
fn find(txn: &mut Txn, token: &str) -> Result<(TokenRecord, Name, Arc<Waiting>), Refusal> {
    let (record, content) = find_wrapping_token(txn, token)?.ok_or_else(invalid_token)?;
    let waiting = txn.load(&name(record.namespace, &record.accessor))?;
    Ok((record, content, waiting.ok_or_else(invalid_token)?))
}

/// Lets a request go on, or stores it if it needs approvals, and returns the response with the wrapping token.
pub(crate) fn hold(
    ctx: &mut SysContext<'_>,
    request: &Request,
    matched: &Matched,
    call: &Call,
    needed: ControlGroup,
) -> Result<Option<Reply>, Refusal> {
    let Some(approved) = &request.approved else {
        if needed.factors.is_empty() {
            return Ok(None);
        }
        return ask(ctx, request, (matched, call), needed).map(Some);
    };
    let (record, _, waiting) = find(ctx.txn, &approved.token)?;
    if waiting.factors != needed.factors {
        let text = "the policy has changed since this request was made: make the request again";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let missing = waiting.missing(ctx.txn, record.namespace)?;
    if missing.is_empty() {
        return Ok(None);
    }
    let text = format!("the request needs further authorization: {}", list(&missing));
    Err(Refusal::Invalid(text))
}

/// Uses up the approvals of a request that was carried out.
pub(crate) fn end(txn: &mut Txn, approved: &Approved) -> Result<(), Refusal> {
    // The request may have revoked its own token.
    let Some((record, _)) = find_wrapping_token(txn, &approved.token)? else {
        return Ok(());
    };
    let name = name(record.namespace, &record.accessor);
    if let Some(waiting) = txn.load::<Waiting>(&name)? {
        forget(txn, record.namespace, &record.accessor, &waiting)?;
    }
    // Of two concurrent calls, the commit lets only one delete the token.
    Ok(revoke_token(txn, &approved.token)?)
}

/// Ends a request that waits.
pub(crate) fn reject(
    txn: &mut Txn,
    home: NamespaceId,
    accessor: &str,
    waiting: &Waiting,
) -> Result<(), Refusal> {
    if let Some(key) = tokens::key_of_accessor(txn, home, accessor)? {
        let held = txn
            .load::<Held>(&wrapped_name(home, &key).with("request"))?
            .ok_or(Refusal::Internal("waiting request without its content"))?;
        revoke_token(txn, &Content::of(&held)?.wrapping_token)?;
    }
    forget(txn, home, accessor, waiting)
}

fn forget(
    txn: &mut Txn,
    home: NamespaceId,
    accessor: &str,
    waiting: &Waiting,
) -> Result<(), Refusal> {
    unschedule(txn, home, waiting.ends_ms, &entry(accessor))?;
    Ok(txn.delete(&name(home, accessor))?)
}

/// Stores a request until it is approved.
fn ask(
    ctx: &mut SysContext<'_>,
    request: &Request,
    (matched, call): (&Matched, &Call),
    needed: ControlGroup,
) -> Result<Reply, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let identity = requester(caller, request, matched)?;
    let home = caller.home.id;
    let token_key = tokens::key(ctx.txn, caller.token.expose(ctx.txn));
    let mut content = Content::new(request);
    if let Some(reply) = repeat(ctx.txn, home, (&token_key, &needed.factors), &content)? {
        return Ok(reply);
    }
    check_number(ctx.txn, home, &identity.id)?;
    let settings = Settings::load(ctx.txn, home)?;
    let ttl = settings.limit(needed.ttl.unwrap_or(TTL));
    let parent = Some(caller.lease_owner.clone()).filter(|owner| !owner.is_empty());
    let path = content.path.clone();
    let created = create_wrapping_token(ctx.txn, home, None, parent, ttl.as_secs().max(1), path)?;
    let accessor = created.record.accessor;
    let above = ctx.namespace_path.strip_prefix(&*caller.home.path);
    let waiting = Waiting {
        token_key,
        entity_id: identity.id.clone(),
        entity_name: identity.name.clone(),
        display_name: caller.display_name.clone(),
        operation: call.operation,
        path: [above.unwrap_or_default(), &ctx.mount.path, call.path.as_str()].concat(),
        data: shown(matched, call)?,
        factors: needed.factors,
        approved_by: Vec::new(),
        created_ms: created.record.created_ms,
        ends_ms: (created.record.created_ms)
            .saturating_add(created.record.ttl_s.saturating_mul(1000)),
        is_announced: false,
    };
    content.wrapping_token = created.token.to_string();
    let held = wrapped_name(home, &created.key).with("request");
    ctx.txn.store(&held, &content.held()?)?;
    ctx.txn.store(&name(home, &accessor), &waiting)?;
    schedule(ctx.txn, home, waiting.ends_ms, &entry(&accessor))?;
    settings.announce(ctx.txn, home)?;
    Ok(answer(ctx.txn.calendar(), &waiting, accessor, content))
}

/// The response with the wrapping token.
fn answer(calendar: &Calendar, waiting: &Waiting, accessor: String, content: Content) -> Reply {
    let reply = Reply {
        wrap: Some(Box::new(WrapReply {
            token: content.wrapping_token,
            accessor,
            ttl_s: waiting.ends_ms.saturating_sub(waiting.created_ms) / 1000,
            creation_time: rfc3339(calendar.date(waiting.created_ms)),
            creation_path: content.path,
            wrapped_accessor: String::new(),
        })),
        ..Reply::none()
    };
    reply.warn(format!(
        "The request waits for {}. Afterwards, unwrap the wrapping token with the same login: this carries the request out.",
        list(&waiting.factors)
    ))
}

/// The response to the same request before, if that still waits. So a client that repeats it does not use up the places of its
/// user.
fn repeat(
    txn: &mut Txn,
    home: NamespaceId,
    (token_key, factors): (&str, &[Factor]),
    content: &Content,
) -> Result<Option<Reply>, Refusal> {
    for (accessor, waiting) in all(txn, home)? {
        if waiting.token_key != token_key || waiting.factors != factors {
            continue;
        }
        let Some(key) = tokens::key_of_accessor(txn, home, &accessor)? else {
            continue;
        };
        let held = txn.load::<Held>(&wrapped_name(home, &key).with("request"))?;
        let Some(held) = held else { continue };
        let mut known = Content::of(&held)?;
        let token = std::mem::take(&mut known.wrapping_token);
        if known == *content && !token.is_empty() {
            known.wrapping_token = token;
            return Ok(Some(answer(txn.calendar(), &waiting, accessor, known)));
        }
    }
    Ok(None)
}

/// The identity of the caller, if the request can wait.
fn requester<'a>(
    caller: &'a Caller,
    request: &Request,
    matched: &Matched,
) -> Result<&'a Identity, Refusal> {
    let invalid = |why: &str| Refusal::Invalid(format!("the request needs approval, {why}"));
    // Key shares are never stored.
    if matched.route.guard == Guard::KeyHolder || request.client.upload.is_some() {
        return Err(invalid("which is not possible for this path"));
    }
    // The messages of gRPC have no wrapping token, so the client would take the request as done.
    let body_type = request.client.headers.get("content-type");
    if body_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        return Err(invalid("which is not possible with this gRPC method; use Api.Call"));
    }
    if request.client.is_head {
        return Err(invalid("which is not possible with HEAD; use GET"));
    }
    if request.client.inline_auth == InlineAuth::Caller {
        let why = "which is not possible with inline authentication; log in first";
        return Err(invalid(why));
    }
    if caller.last_use {
        return Err(invalid("and the token has no uses left to carry it out"));
    }
    caller.identity.as_deref().ok_or_else(|| {
        invalid(
            "and the token has no identity: log in with an auth method, and not with its orphans",
        )
    })
}

/// Checks the limits. Deletes what is left of the requester's own requests whose wrapping tokens were revoked.
fn check_number(txn: &mut Txn, home: NamespaceId, entity_id: &str) -> Result<(), Refusal> {
    let all = all(txn, home)?;
    let (mut total, mut own) = (all.len(), 0);
    for (accessor, waiting) in all.iter().filter(|(_, other)| other.entity_id == entity_id) {
        if tokens::key_of_accessor(txn, home, accessor)?.is_some() {
            own += 1;
        } else {
            forget(txn, home, accessor, waiting)?;
            total -= 1;
        }
    }
    if total < WAITING_MAX && own < WAITING_PER_REQUESTER_MAX {
        return Ok(());
    }
    let text = "too many requests wait for approval; unwrap or revoke some";
    Err(Refusal::RateLimited(text.to_owned()))
}

impl Content {
    fn new(request: &Request) -> Self {
        Self {
            operation: request.operation,
            path: request.path.as_str().to_owned(),
            is_directory: request.path.is_directory(),
            namespace: request.given_namespace().to_owned(),
            body: request.body.clone(),
            query: request.query.clone(),
            wrap_ttl: request.client.wrap_ttl,
            wrapping_token: String::new(),
        }
    }

    fn of(held: &Held) -> Result<Self, Refusal> {
        serde_json::from_str(&held.content).map_err(|_| Refusal::Internal("stored request"))
    }

    fn held(&self) -> Result<Held, Refusal> {
        let content = serde_json::to_string(self)
            .map_err(|_| Refusal::Internal("request cannot be stored"))?;
        Ok(Held { content })
    }
}

/// The parameters that approvers see, in the form that the handler uses. Of others they see only that they are given.
fn shown(matched: &Matched, call: &Call) -> Result<String, Refusal> {
    let mut shown = Object::new();
    for (name, value) in call.fields.iter() {
        let mut fields = matched.route.fields.iter();
        let field = fields.find(|field| field.name == name && field.place != Place::Path);
        let Some(field) = field else { continue };
        let value = match field.sensitivity {
            Sensitivity::Public => value.to_json(),
            // These cannot hold a secret, and decide what is granted and for how long.
            Sensitivity::Sensitive
                if matches!(
                    field.kind,
                    FieldKind::Duration | FieldKind::Boolean | FieldKind::NameList
                ) =>
            {
                value.to_json()
            }
            Sensitivity::Sensitive => {
                // Approvers must know where data goes. The path and query of an address often contain a token.
                let is_address = name.ends_with("url");
                let origin = call.fields.text(name).filter(|_| is_address).and_then(http::origin);
                Json::from(origin.unwrap_or_else(|| "(not shown)".to_owned()))
            }
        };
        shown.insert(name.to_owned(), value);
    }
    let shown = Json::Object(shown).to_string();
    if shown.len() > SHOWN_BYTES_MAX {
        let text = "the request needs approval, and its parameters are too long to show them";
        return Err(Refusal::TooLarge(text.to_owned()));
    }
    Ok(shown)
}

/// The request of a wrapping token, for its requester.
pub(crate) fn resume(
    ctx: &mut SysContext<'_>,
    token: Zeroizing<String>,
) -> Result<Request, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let (_, content, waiting) = find(ctx.txn, &token)?;
    if waiting.token_key != tokens::key(ctx.txn, caller.token.expose(ctx.txn)) {
        let text = "the request of this wrapping token needed approval: unwrap it with the token that made the request; if you have logged in again since, ask again";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let held = ctx.txn.load::<Held>(&content.with("request"))?.ok_or_else(invalid_token)?;
    let content = Content::of(&held)?;
    let path = CanonPath::parse(&content.path).map_err(|_| Refusal::Internal("stored request"))?;
    let mut client =
        Client { wrap_ttl: ctx.client.wrap_ttl.or(content.wrap_ttl), ..ctx.client.clone() };
    // It belongs to the request that unwraps.
    client.headers.remove("idempotency-key");
    Ok(Request {
        operation: content.operation,
        path: if content.is_directory { path.into_directory() } else { path },
        namespace: content.namespace,
        token: Some(caller.token.expose(ctx.txn).to_string()),
        body: content.body,
        query: content.query,
        client,
        freshness: Freshness::Linearizable,
        approved: Some(Approved { token, by: waiting.approved_by.clone() }),
    })
}

/// All waiting requests with their accessors. Some may have ended.
pub(crate) fn all(txn: &mut Txn, home: NamespaceId) -> Result<Vec<(String, Waiting)>, Refusal> {
    let mut all = txn.read_all_below::<Waiting>(
        &names(home),
        ScanGuard::Tolerated("a request that is repeated meanwhile waits twice"),
    )?;
    all.sort_by_key(|(_, waiting)| waiting.created_ms);
    Ok(all)
}

impl Waiting {
    /// The approvals that are missing. Those of people who have left the groups do not count, nor does that of the
    /// requester, even if two identities were merged since.
    pub(crate) fn missing(&self, txn: &mut Txn, home: NamespaceId) -> Result<Vec<Factor>, Refusal> {
        let mut approvers: BTreeMap<String, Arc<Identity>> = BTreeMap::new();
        for id in &self.approved_by {
            if let Some((identity, false)) = holdfast_identity::find(txn, home, id)? {
                approvers.insert(identity.id.clone(), identity);
            }
        }
        if let Some((requester, _)) = holdfast_identity::find(txn, home, &self.entity_id)? {
            approvers.remove(&requester.id);
        }
        let missing = |factor: &Factor| {
            let given = approvers.values().filter(|approver| factor.admits(approver));
            let given = u64::try_from(given.count()).unwrap_or(u64::MAX);
            (given < factor.approvals)
                .then(|| Factor { approvals: factor.approvals - given, ..factor.clone() })
        };
        Ok(self.factors.iter().filter_map(missing).collect())
    }

    /// The parameters as one line of text. A token role's policies are those that it has now.
    fn parameters(&self, txn: &mut Txn, home: NamespaceId) -> Result<String, Refusal> {
        let data: Object = serde_json::from_str(&self.data).unwrap_or_default();
        let mut of_role = Vec::new();
        if let (Some(home), Ok(path)) =
            (namespaces::by_id(txn, home)?, CanonPath::parse(&self.path))
            && let Ok((namespace, mount, rest)) = namespaces::find_mount(txn, home, &path)?
            && let Some(role) =
                rest.as_str().strip_prefix("create/").filter(|_| mount.id == mounts::TOKEN)
        {
            of_role = policies_of_role(txn, namespace.id, role)?;
        }
        Ok(summary::parameters(&self.path, &data, &of_role))
    }

    /// Describes the request without any secret.
    pub(crate) fn show(&self, txn: &mut Txn, home: NamespaceId) -> Result<Object, Refusal> {
        let parameters = self.parameters(txn, home)?;
        let requester = holdfast_identity::find(txn, home, &self.entity_id)?;
        let requester =
            requester.as_ref().map_or(&*self.entity_name, |(identity, _)| identity.shown_name());
        let (calendar, mut shown) = (txn.calendar(), Object::new());
        let operation = match self.operation {
            Operation::Read => "read",
            Operation::List => "list",
            Operation::Scan => "scan",
            Operation::Write => "update",
            Operation::Patch => "patch",
            Operation::Delete => "delete",
        };
        let data = serde_json::from_str(&self.data).unwrap_or_default();
        let mut put = |name: &str, value: Json| shown.insert(name.to_owned(), value);
        put("request_operation", operation.into());
        put("request_path", self.path.as_str().into());
        put("request_data", data);
        put("request_summary", parameters.into());
        put(
            "request_entity",
            serde_json::json!({ "id": self.entity_id, "name": self.entity_name }),
        );
        put("requested_by", self.display_name.as_str().into());
        put("requester_name", requester.into());
        put("creation_time", rfc3339(calendar.date(self.created_ms)).into());
        put("expire_time", rfc3339(calendar.date(self.ends_ms)).into());
        Ok(shown)
    }
}

/// Factors as a text, such as `1 approval by "leads" or "managers"`.
pub(crate) fn list(factors: &[Factor]) -> String {
    let one = |factor: &Factor| {
        let groups: Vec<String> = factor
            .group_names
            .iter()
            .chain(&factor.group_ids)
            .map(|group| format!("\"{group}\""))
            .collect();
        let approvals = match factor.approvals {
            1 => "1 approval".to_owned(),
            count => format!("{count} approvals"),
        };
        format!("{approvals} by {}", groups.join(" or "))
    };
    factors.iter().map(one).collect::<Vec<_>>().join(", ")
}
