//! `sys/events/subscribe`: what changes, as it happens.

use holdfast_access::{Capability, acl_of_caller};
use holdfast_contract::{
    Call, Field, FieldKind, FollowUp, InlineAuth, Refusal, Reply, Route, Subscription, SysContext,
    SysMethod, pattern,
};
use holdfast_core::index;

/// Maximum total size in bytes of the filters of an event subscription. A node keeps thousands in
/// memory.
const BYTES_MAX: usize = 8192;

pub(crate) static ROUTES: &[Route] = &[Route::new(
    "events/subscribe/{type*}",
    "Streams events about secrets over a WebSocket. Policies must also grant `subscribe` on the paths of the secrets.",
    &[
        Field::new(
            "type",
            FieldKind::Text,
            "Event type, such as `kv-v2/data-write`; `*` is a wildcard.",
        )
        .public()
        .in_path(),
        Field::new(
            "json",
            FieldKind::Boolean,
            "Must be true: events are sent only as JSON.",
        )
        .public()
        .in_query(),
        Field::new(
            "path",
            FieldKind::Text,
            "Send only events of secrets at or below this path, such as `secret/app/`.",
        )
        .public()
        .in_query(),
        Field::new(
            "namespaces",
            FieldKind::TextList,
            "Also send events of these descendant namespaces; `*` is a wildcard.",
        )
        .public()
        .in_query(),
        Field::new(
            "index",
            FieldKind::Text,
            "Resume after this index: that of an earlier event, or the `X-Vault-Index` of a response.",
        )
        .public()
        .in_query(),
        Field::refused("filter", FieldKind::Text, "\"\"", "Use `path` and the event type.").public()
            .in_query(),
    ],
    &[SysMethod::read(subscribe)],
)];

fn subscribe(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let invalid = |text: &str| Err(Refusal::Invalid(text.to_owned()));
    let event_type = call.param("type");
    if event_type.is_empty() {
        return Err(Refusal::field("type", "is required"));
    }
    if call.fields.boolean("json") != Some(true) {
        return Err(Refusal::field("json", "must be true"));
    }
    if ctx.client.wrap_ttl.is_some() {
        return invalid("header X-Vault-Wrap-TTL: is not possible for this path");
    }
    if ctx.client.inline_auth == InlineAuth::Caller {
        return invalid("a subscription is not possible with inline authentication; log in first");
    }
    if caller.last_use {
        return invalid("token has no uses left after this request, so it would get no event");
    }
    let acl = acl_of_caller(ctx.txn, caller, ctx.namespace_path)?;
    if !acl.grants_anywhere(Capability::Subscribe) {
        return invalid(
            "the token would get no event, because its policies do not grant \"subscribe\" on any path of a secret",
        );
    }
    let texts = |name: &str| call.fields.texts(name).unwrap_or_default().to_vec();
    let subscription = Subscription {
        event_type: event_type.to_owned(),
        path: call.fields.text("path").unwrap_or_default().to_owned(),
        namespaces: texts("namespaces"),
        after: after(ctx, call)?,
    };
    let namespaces = subscription.namespaces.iter();
    let bytes: usize = namespaces.map(|name| name.len() + size_of::<String>()).sum();
    if bytes + subscription.event_type.len() + subscription.path.len() > BYTES_MAX {
        return invalid("the type, path and namespaces of a subscription are too long");
    }
    check_type(ctx, event_type)?;
    Ok(Reply { follow_up: Some(FollowUp::Subscribe(subscription)), ..Reply::none() })
}

/// A subscriber would take silence for the absence of changes, and a WebSocket cannot carry a warning.
fn check_type(ctx: &SysContext<'_>, wanted: &str) -> Result<(), Refusal> {
    let sources = || ctx.kinds.iter().filter_map(|kind| kind.events);
    let mut types = sources().flat_map(|events| {
        events.operations.iter().map(move |operation| format!("{}/{operation}", events.prefix))
    });
    if types.any(|sent| pattern::matches(wanted, &sent)) {
        return Ok(());
    }
    let sent: Vec<String> = sources().map(|events| format!("{}/*", events.prefix)).collect();
    let text = format!(
        "matches no event that is ever sent; unlike Vault, Holdfast sends only {}, so poll for other changes",
        sent.join(", ")
    );
    Err(Refusal::field("type", &text))
}

/// The index after which events are sent. `None` if the given one is not from the cluster's present history.
fn after(ctx: &SysContext<'_>, call: &Call) -> Result<Option<u64>, Refusal> {
    let now = ctx.txn.index();
    let header = ctx.client.headers.get("x-vault-index").and_then(|value| value.to_str().ok());
    let Some(given) = call.fields.text("index").or(header) else {
        return Ok(Some(now));
    };
    let unknown = || Refusal::field("index", "is not an index of this cluster");
    let (index, history) = index::decode_in(given).ok_or_else(unknown)?;
    let is_same_history = match history {
        Some(history) => history == ctx.txn.history()?,
        None => true,
    };
    Ok((is_same_history && index <= now).then_some(index))
}
