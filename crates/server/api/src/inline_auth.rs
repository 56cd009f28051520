//! Inline authentication: a request that contains its own login (`X-Vault-Inline-Auth-*`), as OpenBao has it.
//!
//! The login is a request of its own, with all limits, lockouts and audit records of a login. Its token is not stored, and
//! ends after two minutes.

use crate::body::json_object;
use crate::dispatch::{Dispatch, Origin};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_contract::{Incoming, InlineAuth, Operation, Refusal};
use holdfast_types::CanonPath;
use http::HeaderMap;
use serde_json::{Map, Value as Json};

/// The beginning of all these headers. Handlers must not see them.
pub(crate) const PREFIX: &str = "x-vault-inline-auth-";
const PARAMETER: &str = "x-vault-inline-auth-parameter-";

/// A login within another request. Has no `Debug`, because it contains credentials.
pub(crate) struct InlineLogin {
    path: CanonPath,
    operation: Operation,
    /// `None` for that of the request.
    namespace: Option<String>,
    parameters: Map<String, Json>,
}

fn invalid(header: &str, what: &str) -> Refusal {
    Refusal::Invalid(format!("header X-Vault-Inline-Auth-{header}: {what}"))
}

impl InlineLogin {
    /// Reads the headers; `None` if there are none.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Option<Self>, Refusal> {
        if !headers.keys().any(|name| name.as_str().starts_with(PREFIX)) {
            return Ok(None);
        }
        let text = |name: &str, shown: &str| {
            let mut values = headers.get_all(format!("{PREFIX}{name}")).iter();
            match (values.next(), values.next()) {
                (None, _) => Ok(None),
                (Some(value), None) => value
                    .to_str()
                    .map(|text| Some(text.trim().trim_matches('/').to_owned()))
                    .map_err(|_| invalid(shown, "has characters that are not text")),
                _ => Err(invalid(shown, "is repeated")),
            }
        };
        let path = text("path", "Path")?.ok_or_else(|| invalid("Path", "is required"))?;
        let path = if path.split('/').any(|component| component == "auth") {
            path
        } else {
            format!("auth/{path}")
        };
        let path = CanonPath::parse(&path).map_err(|why| invalid("Path", &why.to_string()))?;
        let operation = match text("operation", "Operation")?.as_deref() {
            None | Some("update" | "create") => Operation::Write,
            Some("read") => Operation::Read,
            Some(_) => return Err(invalid("Operation", "must be update, create or read")),
        };
        Ok(Some(Self {
            path,
            operation,
            namespace: text("namespace", "Namespace")?,
            parameters: parameters(headers)?,
        }))
    }
}

/// Each parameter is an object with `key` and `value`, in URL-safe base 64 without padding.
fn parameters(headers: &HeaderMap) -> Result<Map<String, Json>, Refusal> {
    let mut found = Map::new();
    for (name, value) in headers {
        let Some(name) = name.as_str().strip_prefix(PARAMETER) else {
            continue;
        };
        let shown = format!("Parameter-{name}");
        let wrong = || {
            let text =
                "must be an object with \"key\" and \"value\", in URL-safe base 64 without padding";
            invalid(&shown, text)
        };
        let bytes = URL_SAFE_NO_PAD.decode(value.as_bytes());
        let mut object = json_object(&bytes.map_err(|_| wrong())?).map_err(|_| wrong())?;
        let (key, value) = (object.remove("key"), object.remove("value"));
        let (Some(Json::String(key)), Some(value)) = (key, value) else {
            return Err(wrong());
        };
        if found.insert(key, value).is_some() {
            return Err(invalid(&shown, "is repeated"));
        }
    }
    Ok(found)
}

/// Logs in for a request, and gives it the token.
///
/// # Errors
/// When the login fails. The response then needs the header `X-Vault-Inline-Auth-Failed`.
pub(crate) async fn log_in(
    dispatch: &Dispatch,
    login: InlineLogin,
    incoming: &mut Incoming,
    origin: &Origin,
) -> Result<(), Refusal> {
    if incoming.token.is_some() {
        return Err(invalid("Path", "is not possible together with a token"));
    }
    let mut client = incoming.client.clone();
    client.inline_auth = InlineAuth::Login;
    client.wrap_ttl = None;
    let request = Incoming {
        request_id: incoming.request_id.clone(),
        operation: login.operation,
        path: login.path,
        namespace: login.namespace.unwrap_or_else(|| incoming.namespace.clone()),
        token: None,
        body: login.parameters,
        query: Vec::new(),
        client,
        freshness: incoming.freshness,
    };
    let reply = dispatch.answer(request, origin).await.result?;
    let token = reply.auth.map(|auth| auth.client_token);
    let token = token.filter(|token| !token.is_empty());
    incoming.token = Some(token.ok_or_else(|| invalid("Path", "is not that of a login"))?);
    incoming.client.inline_auth = InlineAuth::Caller;
    Ok(())
}
