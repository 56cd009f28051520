//! `sys/config/cors`: the origins whose web pages may call the API. The listener enforces it.

use holdfast_barrier::{FormatGate, Name, Stored, Txn, TxnError};
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Refusal, Reply, Route, SysContext, SysMethod,
};
use holdfast_types::{Class, NamespaceId};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;

/// Maximum size in bytes of the allowed CORS origins, and of the allowed CORS headers.
const LIST_BYTES_MAX: usize = 128 * 1024;
/// The headers that Vault always allows.
const STANDARD_HEADERS: [&str; 10] = [
    "Content-Type",
    "X-Requested-With",
    "X-Vault-AWS-IAM-Server-ID",
    "X-Vault-MFA",
    "X-Vault-No-Request-Forwarding",
    "X-Vault-Wrap-Format",
    "X-Vault-Wrap-TTL",
    "X-Vault-Policy-Override",
    "Authorization",
    "X-Vault-Token",
];

pub(crate) static ROUTES: &[Route] = &[Route::new(
    "config/cors",
    "Reads, enables and disables cross-origin requests (CORS).",
    &[
        Field::new(
            "allowed_origins",
            FieldKind::TextList,
            "Origins such as `https://app.example.com`, or only `*`. Requests from other origins get 403.",
        )
        .public(),
        Field::new(
            "allowed_headers",
            FieldKind::TextList,
            "Request headers to allow in addition to those of Vault's API.",
        )
        .public(),
        Field::inert(
            "enable",
            FieldKind::Boolean,
            "false",
            "As in Vault, a write enables CORS and DELETE disables it.",
        ),
    ],
    &[
        SysMethod::read(read),
        SysMethod::write(write),
        SysMethod::delete(delete),
    ],
)
.guard(Guard::Sudo)];

/// The settings, while CORS is enabled.
#[derive(Debug, Serialize, Deserialize)]
pub struct Cors {
    origins: Vec<String>,
    /// Without the standard ones.
    headers: Vec<String>,
}

impl Stored for Cors {
    const VERSION: u8 = 1;
}

impl Cors {
    pub(crate) fn load(txn: &mut Txn) -> Result<Option<Arc<Self>>, TxnError> {
        txn.load(&name())
    }

    /// Whether pages of an origin may call the API.
    #[must_use]
    pub fn allows(&self, origin: &[u8]) -> bool {
        self.origins.iter().any(|known| known == "*" || known.as_bytes() == origin)
    }

    /// The request headers that they may set.
    #[must_use]
    pub fn headers(&self) -> Vec<&str> {
        let own = self.headers.iter().map(String::as_str);
        STANDARD_HEADERS.into_iter().chain(own).collect()
    }
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("cors")
}

fn read(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    Ok(Reply::doubled(match Cors::load(ctx.txn)? {
        Some(cors) => json!({
            "enabled": true,
            "allowed_origins": cors.origins,
            "allowed_headers": cors.headers(),
        }),
        None => json!({ "enabled": false }),
    }))
}

fn list(call: &Call, field: &str, is_valid: fn(char) -> bool) -> Result<Vec<String>, Refusal> {
    let given = call.fields.texts(field).unwrap_or_default();
    if given.iter().map(String::len).sum::<usize>() > LIST_BYTES_MAX {
        let text = format!("is longer than {LIST_BYTES_MAX} bytes");
        return Err(Refusal::field(field, &text));
    }
    let given: Vec<String> =
        given.iter().map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()).collect();
    if !given.iter().all(|text| text.chars().all(is_valid)) {
        return Err(Refusal::field(field, "contains an invalid character"));
    }
    Ok(given)
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let origins = list(call, "allowed_origins", |c| c.is_ascii_graphic())?;
    let mut headers =
        list(call, "allowed_headers", |c| c.is_ascii_alphanumeric() || "-_.*".contains(c))?;
    // A read adds them, and clients write back what they have read.
    headers.retain(|header| !STANDARD_HEADERS.contains(&header.as_str()));
    if origins.is_empty() {
        let text = "at least one origin or the wildcard must be provided";
        return Err(Refusal::field("allowed_origins", text));
    }
    if origins.len() > 1 && origins.iter().any(|origin| origin == "*") {
        let text = "to allow all origins the '*' must be the only value";
        return Err(Refusal::field("allowed_origins", text));
    }
    if !ctx.txn.supports(FormatGate::CORS)? {
        return Err(TxnError::NeedsUpgrade("allowed_origins").into());
    }
    ctx.txn.store(&name(), &Cors { origins, headers })?;
    Ok(Reply::none())
}

fn delete(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    ctx.txn.delete(&name())?;
    Ok(Reply::none())
}
