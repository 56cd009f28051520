//! `sys/control-group`: shows and approves requests that wait for approval.

use crate::features::approvals::{self, Settings, Trouble, Waiting};
use holdfast_access::tokens;
use holdfast_connectors::http;
use holdfast_contract::{
    Call, Caller, Field, FieldKind, Guard, Identity, Object, Refusal, Reply, Route, SysContext,
    SysMethod,
};
use holdfast_types::rfc3339;
use serde_json::json;
use std::sync::Arc;

/// Maximum number of pending control group requests per listing. The oldest are shown.
const LISTED_MAX: usize = 100;
/// Minimum size in bytes of the signing key of the control group webhook.
const KEY_BYTES_MIN: usize = 16;

const ACCESSOR: &[Field] =
    &[Field::new("accessor", FieldKind::Text, "The accessor of the wrapping token.").required()];

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "control-group/request",
        "Shows the status of a control group request. LIST shows those that the caller can authorize.",
        &[Field::new(
            "accessor",
            FieldKind::Text,
            "The accessor of the wrapping token.",
        )],
        &[SysMethod::query(status), SysMethod::list(list)],
    )
    .guard(Guard::AnyToken),
    Route::new(
        "control-group/authorize",
        "Authorizes a control group request. The caller must be in a group that the policy names.",
        ACCESSOR,
        &[SysMethod::write(authorize)],
    )
    .guard(Guard::AnyToken),
    Route::new(
        "control-group/reject",
        "Rejects a pending control group request. The caller must be an approver or the requester.",
        ACCESSOR,
        &[SysMethod::write(reject)],
    )
    .guard(Guard::AnyToken),
    Route::new(
        "config/control-group",
        "Configures control groups.",
        SETTINGS,
        &[
            SysMethod::read(read_settings),
            SysMethod::write(write_settings),
            SysMethod::delete(delete_settings),
        ],
    ),
];

const SETTINGS: &[Field] = &[
    Field::new("max_ttl", FieldKind::Duration, "Maximum TTL of a control group request.").public(),
    Field::new(
        "webhook_url",
        FieldKind::Text,
        "Webhook URL that receives a POST for each new control group request. The body contains no secret.",
    ),
    Field::new(
        "webhook_key",
        FieldKind::Text,
        "HMAC key for the X-Holdfast-Signature header, which is `sha256=` and the HMAC of the body.",
    ),
    Field::new(
        "webhook_ca",
        FieldKind::Text,
        "CA certificates of the webhook, in PEM; the system trust store by default.",
    )
    .public(),
];

/// Who asks.
struct Viewer {
    /// May see and end all requests, but not approve any.
    is_root: bool,
    /// The identity, if it belongs to this namespace. Groups of other namespaces only share their names.
    identity: Option<Arc<Identity>>,
}

impl Viewer {
    /// Whether the request is the viewer's own one, or one that the viewer can approve.
    fn may_see(&self, waiting: &Waiting) -> bool {
        let is_for = |identity: &Arc<Identity>| {
            identity.id == waiting.entity_id
                || waiting.factors.iter().any(|factor| factor.admits(identity))
        };
        self.is_root || self.identity.as_ref().is_some_and(is_for)
    }
}

fn viewer(ctx: &SysContext<'_>, path: &str) -> Result<Viewer, Refusal> {
    let caller: &Caller = ctx.caller.ok_or(Refusal::Denied)?;
    if (ctx.denies)(path) {
        return Err(Refusal::Denied);
    }
    let is_home = caller.home.id == ctx.namespace;
    // These routes accept tokens of any namespace.
    let has_rights = ctx.namespace_path.starts_with(&caller.home.path);
    Ok(Viewer {
        is_root: has_rights && caller.policies.iter().any(|name| name == "root"),
        identity: caller.identity.clone().filter(|_| is_home),
    })
}

/// The waiting request with this accessor.
fn find(ctx: &mut SysContext<'_>, call: &Call) -> Result<(String, Arc<Waiting>), Refusal> {
    let unknown = || Refusal::Invalid("invalid accessor: no such request waits".to_owned());
    let accessor = call.fields.text("accessor").unwrap_or_default();
    if tokens::key_of_accessor(ctx.txn, ctx.namespace, accessor)?.is_none() {
        return Err(unknown());
    }
    let waiting = ctx.txn.load(&approvals::name(ctx.namespace, accessor))?;
    Ok((accessor.to_owned(), waiting.ok_or_else(unknown)?))
}

fn show(ctx: &mut SysContext<'_>, waiting: &Waiting) -> Result<Object, Refusal> {
    let missing = waiting.missing(ctx.txn, ctx.namespace)?;
    let mut authorizations = Vec::new();
    for id in &waiting.approved_by {
        let found = holdfast_identity::find(ctx.txn, ctx.namespace, id)?;
        let identity = found.as_ref().map(|(identity, _)| identity);
        authorizations.push(json!({
            "entity_id": id,
            "entity_name": identity.map(|identity| &identity.name),
            "approver_name": identity.map(|identity| identity.shown_name()),
        }));
    }
    let mut shown = waiting.show(ctx.txn, ctx.namespace)?;
    shown.insert("approved".to_owned(), missing.is_empty().into());
    shown.insert("authorizations".to_owned(), authorizations.into());
    shown.insert("missing".to_owned(), approvals::list(&missing).into());
    Ok(shown)
}

fn status(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let viewer = viewer(ctx, "sys/control-group/request")?;
    let (_, waiting) = find(ctx, call)?;
    if !viewer.may_see(&waiting) {
        return Err(Refusal::Denied);
    }
    show(ctx, &waiting).map(Reply::data)
}

fn reject(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let viewer = viewer(ctx, "sys/control-group/reject")?;
    let (accessor, waiting) = find(ctx, call)?;
    if !viewer.may_see(&waiting) {
        return Err(Refusal::Denied);
    }
    approvals::reject(ctx.txn, ctx.namespace, &accessor, &waiting)?;
    Ok(Reply::none())
}

/// Lists what the caller can approve.
fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let viewer = viewer(ctx, "sys/control-group/request")?;
    let mut keys = Vec::new();
    let mut details = Object::new();
    let mut is_cut = false;
    for (accessor, waiting) in approvals::all(ctx.txn, ctx.namespace)? {
        let is_for = |identity: &Arc<Identity>| {
            identity.id != waiting.entity_id
                && !waiting.approved_by.contains(&identity.id)
                && waiting.factors.iter().any(|factor| factor.admits(identity))
        };
        if !viewer.is_root && !viewer.identity.as_ref().is_some_and(is_for)
            || tokens::key_of_accessor(ctx.txn, ctx.namespace, &accessor)?.is_none()
        {
            continue;
        }
        let shown = show(ctx, &waiting)?;
        if shown["approved"] == true {
            continue;
        }
        if keys.len() == LISTED_MAX {
            is_cut = true;
            break;
        }
        details.insert(accessor.clone(), shown.into());
        keys.push(accessor);
    }
    let mut reply = Reply::keys(keys)?;
    if is_cut {
        reply = reply.warn(format!("More requests wait. These are the oldest {LISTED_MAX}."));
    }
    if let Some(data) = &mut reply.data {
        data.insert("key_info".to_owned(), details.into());
    }
    Ok(reply)
}

fn authorize(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let viewer = viewer(ctx, "sys/control-group/authorize")?;
    let approver = viewer.identity.ok_or(Refusal::Denied)?;
    let (accessor, waiting) = find(ctx, call)?;
    let requester = holdfast_identity::find(ctx.txn, ctx.namespace, &waiting.entity_id)?;
    if requester.is_some_and(|(requester, _)| requester.id == approver.id) {
        let text = "nobody can approve a request of their own";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    if !waiting.factors.iter().any(|factor| factor.admits(&approver)) {
        return Err(Refusal::Denied);
    }
    let mut waiting = (*waiting).clone();
    let missing = waiting.missing(ctx.txn, ctx.namespace)?;
    let counts = missing.iter().any(|factor| factor.admits(&approver));
    if counts && !waiting.approved_by.contains(&approver.id) {
        waiting.approved_by.push(approver.id.clone());
        let name = approvals::name(ctx.namespace, &accessor);
        ctx.txn.store(&name, &waiting)?;
    }
    show(ctx, &waiting).map(Reply::data)
}

fn read_settings(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let trouble = ctx.txn.load::<Trouble>(&Trouble::name(ctx.namespace))?;
    // The path and query of an address often contain a token.
    Ok(Reply::json(json!({
        "max_ttl": settings.max_ttl_s,
        "webhook_url": http::origin(&settings.webhook_url),
        "webhook_ca": settings.webhook_ca,
        "webhook_error": trouble.as_ref().map(|trouble| trouble.error.as_str()),
        "webhook_error_time": trouble.as_ref().map(|trouble| rfc3339(ctx.txn.date(trouble.at_ms))),
    })))
}

fn write_settings(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut settings = Settings::load(ctx.txn, ctx.namespace)?;
    let fields = &call.fields;
    if let Some(time) = fields.duration("max_ttl") {
        settings.max_ttl_s = time.as_secs();
    }
    for (field, target) in [
        ("webhook_url", &mut settings.webhook_url),
        ("webhook_key", &mut settings.webhook_key),
        ("webhook_ca", &mut settings.webhook_ca),
    ] {
        if let Some(text) = fields.text(field) {
            text.clone_into(target);
        }
    }
    if !settings.webhook_url.is_empty() {
        if http::origin(&settings.webhook_url).is_none() {
            let text = "must be a URL such as https://HOST/PATH";
            return Err(Refusal::field("webhook_url", text));
        }
        if settings.webhook_key.len() < KEY_BYTES_MIN {
            let text = format!("must have at least {KEY_BYTES_MIN} bytes");
            return Err(Refusal::field("webhook_key", &text));
        }
    }
    holdfast_keys::check_ca_pem(&settings.webhook_ca)
        .map_err(|why| Refusal::field("webhook_ca", &why.to_string()))?;
    if !settings.webhook_ca.is_empty() && !http::is_ca_pem(&settings.webhook_ca) {
        return Err(Refusal::field("webhook_ca", "is not a PEM certificate"));
    }
    ctx.txn.store(&Settings::name(ctx.namespace), &settings)?;
    ctx.txn.delete(&Trouble::name(ctx.namespace))?;
    Ok(Reply::none())
}

fn delete_settings(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.txn.delete(&Settings::name(ctx.namespace))?;
    ctx.txn.delete(&Trouble::name(ctx.namespace))?;
    Ok(Reply::none())
}
