//! `sys/config/ui/headers`: custom response headers of the web UI. The listener sends them.

use holdfast_barrier::{FormatGate, Name, Stored, Txn, TxnError};
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Refusal, Reply, Route, SysContext, SysMethod,
};
use holdfast_types::{Class, NamespaceId};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum size in bytes of all custom headers of the web UI, with a name for each value.
const HEADERS_BYTES_MAX: usize = 32 * 1024;
/// Browsers enforce each policy that they get, so a second one can only restrict a page further.
const CONTENT_POLICY: &str = "content-security-policy";
/// Headers with which the web UI protects its pages. A second value could cancel the first.
const PROTECTIVE: [&str; 6] = [
    "cache-control",
    "cross-origin-opener-policy",
    "cross-origin-resource-policy",
    "referrer-policy",
    "x-content-type-options",
    "x-frame-options",
];
/// Headers that would corrupt a response, redirect the browser or replace its session.
const REFUSED: [&str; 14] = [
    "alt-svc",
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "keep-alive",
    "location",
    "proxy-connection",
    "refresh",
    "set-cookie",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "config/ui/headers",
        "Lists the custom response headers of the web UI.",
        &[],
        &[SysMethod::list(list)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "config/ui/headers/{header}",
        "Reads, writes and deletes a custom response header of the web UI.",
        &[
            Field::new("header", FieldKind::Name, "The header's name.").public().in_path(),
            Field::new("values", FieldKind::StatementList, "The header's values.").public(),
            Field::new("multivalue", FieldKind::Boolean, "Read all values, not only the first.")
                .public(),
        ],
        &[SysMethod::read(read), SysMethod::write(write), SysMethod::delete(delete)],
    )
    .guard(Guard::Sudo),
];

/// The values of the custom headers, by their names in lower case.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UiHeaders(BTreeMap<String, Vec<String>>);

impl Stored for UiHeaders {
    const VERSION: u8 = 1;
}

impl UiHeaders {
    pub(crate) fn load(txn: &mut Txn) -> Result<Option<Arc<Self>>, TxnError> {
        txn.load(&name())
    }

    /// The names and values to append to a response of the web UI.
    pub fn sent(&self) -> impl Iterator<Item = (&str, &str)> {
        self.lines().filter(|(name, _)| !PROTECTIVE.contains(name))
    }

    fn lines(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .flat_map(|(name, values)| values.iter().map(|value| (name.as_str(), value.as_str())))
    }
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("ui headers")
}

fn stored(ctx: &mut SysContext<'_>) -> Result<UiHeaders, Refusal> {
    ctx.require_root_namespace()?;
    Ok(Arc::unwrap_or_clone(UiHeaders::load(ctx.txn)?.unwrap_or_default()))
}

/// A name as Vault lists it: `X-Custom-Header`.
fn canonical(name: &str) -> String {
    let mut starts_word = true;
    let capital = |c: char| match std::mem::replace(&mut starts_word, c == '-') {
        true => c.to_ascii_uppercase(),
        false => c,
    };
    name.chars().map(capital).collect()
}

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    Reply::keys(stored(ctx)?.0.keys().map(|name| canonical(name)).collect())
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let values = stored(ctx)?.0.remove(call.param("header")).ok_or(Refusal::NotFound)?;
    Ok(Reply::json(match call.fields.boolean("multivalue") {
        Some(true) => json!({ "values": values }),
        _ => json!({ "value": values.first() }),
    }))
}

fn check_name(name: &str) -> Result<(), Refusal> {
    let is_token = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    let why = if !name.chars().all(is_token) {
        "is not the name of an HTTP header"
    } else if name.starts_with("x-vault-") || name.starts_with("x-holdfast-") {
        "is reserved: X-Vault headers cannot be set, nor can X-Holdfast headers"
    } else if name.starts_with("access-control-") {
        "would let other sites read the pages; for the API, use sys/config/cors"
    } else if REFUSED.contains(&name) {
        "controls the connection, the body, redirects or cookies, and cannot be set; unlike Vault, Holdfast refuses such headers: set it in a proxy"
    } else {
        return Ok(());
    };
    Err(Refusal::field("header", why))
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut headers = stored(ctx)?;
    let header = call.param("header");
    check_name(header)?;
    let values: Vec<String> = call
        .fields
        .texts("values")
        .unwrap_or_default()
        .iter()
        .map(|value| value.trim().to_owned())
        .collect();
    if values.is_empty() {
        let text = "is missing: header and values must be specified";
        return Err(Refusal::field("values", text));
    }
    if values.iter().any(|value| value.contains(char::is_control)) {
        return Err(Refusal::field("values", "contains a control character"));
    }
    headers.0.insert(header.to_owned(), values);
    // Each line also has a colon, a space and a line break.
    let sizes = headers.lines().map(|line| line.0.len() + line.1.len() + 4);
    if sizes.sum::<usize>() > HEADERS_BYTES_MAX {
        let text = format!("makes the custom headers larger than {HEADERS_BYTES_MAX} bytes");
        return Err(Refusal::field("values", &text));
    }
    if !ctx.txn.supports(FormatGate::UI_HEADERS)? {
        return Err(TxnError::NeedsUpgrade("values").into());
    }
    ctx.txn.store(&name(), &headers)?;
    let reply = Reply { status: Some(200), ..Reply::none() };
    Ok(if header == CONTENT_POLICY {
        reply.warn("this policy is sent in addition to the built-in one, and can only restrict it")
    } else if PROTECTIVE.contains(&header) {
        reply.warn("the web UI sets this header itself, so these values are stored but not sent")
    } else {
        reply
    })
}

fn delete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut headers = stored(ctx)?;
    if headers.0.remove(call.param("header")).is_some() {
        ctx.txn.store(&name(), &headers)?;
    }
    Ok(Reply::none())
}
