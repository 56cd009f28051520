//! Turns the reply of a plugin into a response, as Vault does, and refuses what a plugin must not do.
//!
//! Clients take some statuses, headers and words for statements of the server, such as "nothing was written, so try again".
//! A plugin can use none of them, and its errors begin with its name.

use super::calls::decode;
use super::logins;
use data_encoding::BASE64;
use holdfast_connectors::plugin::redaction;
use holdfast_contract::{
    LeaseReply, Login, MountEntry, Object, Operation, PluginGuard, PluginRefusal, Refusal, Reply,
};
use holdfast_proto::backendplugin::{BackendError, BackendResponse, LeaseOptions, RequestReply};
use serde_json::Value as Json;
use std::borrow::Cow;
use std::time::Duration;

/// Maximum length in characters of an error or a warning of a secrets or auth plugin. Longer ones are truncated.
const TEXT_CHARS_MAX: usize = 4096;
/// The statuses by which clients decide to repeat a request, or to use another node. A plugin's become 502.
const OWN_STATUSES: [u16; 8] = [412, 429, 472, 473, 474, 501, 503, 504];
const OWN_WORDS: [&str; 4] = [
    "Idempotency-Key",
    "cannot be repeated",
    "outcome of the write",
    "active cluster node not found",
];
/// The starts of the names of headers that a plugin cannot set, whatever its mount allows.
const OWN_HEADERS: &str = "access-control- cache-control connection content-encoding content-length content-security-policy \
    content-type keep-alive retry-after set-cookie strict-transport-security trailer transfer-encoding upgrade \
    x-content-type-options x-holdfast- x-ratelimit- x-vault-";

const CODED: u32 = 3;
const BAD_REQUEST: u32 = 4;
const UNSUPPORTED_OPERATION: u32 = 5;
const UNSUPPORTED_PATH: u32 = 6;
const INVALID_REQUEST: u32 = 7;
const PERMISSION_DENIED: u32 = 8;

/// The request that a reply answers.
#[derive(Clone, Copy)]
pub struct AnsweredRequest<'a> {
    pub mount: &'a MountEntry,
    pub operation: Operation,
    pub guard: PluginGuard,
    pub has_token: bool,
    /// The path within the mount.
    pub path: &'a str,
    /// Seconds since the Unix epoch.
    pub date_s: i64,
}

/// A reply that has passed all checks.
pub struct PluginResponse {
    pub reply: Reply,
    /// What the plugin wants for the lease of its secret.
    pub lease: LeaseTerms,
    pub login: Option<Login>,
    /// The plugin wants the response wrapped.
    pub wrap_ttl: Option<Duration>,
}

/// Times are in seconds; 0 = the mount's.
#[derive(Clone, Copy, Default)]
pub struct LeaseTerms {
    pub ttl_s: u64,
    pub max_ttl_s: u64,
    pub renewable: bool,
}

impl LeaseTerms {
    pub(super) fn of(options: Option<&LeaseOptions>) -> Self {
        options.map_or_else(Self::default, |options| Self {
            ttl_s: seconds(options.ttl),
            max_ttl_s: seconds(options.max_ttl),
            renewable: options.renewable,
        })
    }
}

/// Rounds up, because 0 stands for a default.
pub(super) fn seconds(nanoseconds: i64) -> u64 {
    u64::try_from(nanoseconds).unwrap_or(0).div_ceil(1_000_000_000)
}

pub(super) const fn is_unsupported(error: &BackendError) -> bool {
    matches!(error.err_type, UNSUPPORTED_OPERATION | UNSUPPORTED_PATH)
}

fn imitates(text: &str, status: u16) -> bool {
    OWN_WORDS.iter().any(|words| text.contains(words))
        || status == 403 && text.contains("invalid token")
}

/// A plugin's text as one line, unless a client would take it for one of ours.
pub(super) fn without_forgery(text: &str, status: u16) -> String {
    let line: String =
        text.trim().replace(char::is_control, " ").chars().take(TEXT_CHARS_MAX).collect();
    match imitates(&line, status) {
        true => "its text is not shown, because it resembles an error of the server".to_owned(),
        false => line,
    }
}

fn refusal(
    mount: &MountEntry,
    status: u16,
    text: &str,
    response: Option<&BackendResponse>,
) -> Refusal {
    let status = if OWN_STATUSES.contains(&status) { 502 } else { status };
    Refusal::Plugin(Box::new(PluginRefusal {
        status,
        text: format!("plugin {}: {}", mount.kind, without_forgery(text, status)),
        headers: response.map(|response| headers(mount, response)).unwrap_or_default(),
    }))
}

pub(super) fn failed_check(mount: &MountEntry, error: &BackendError) -> Refusal {
    refusal(mount, status_of(error, true), &error.err_msg, None)
}

pub(super) fn forbidden(mount: &MountEntry, what: &str) -> Refusal {
    Refusal::Upstream(format!("the reply of the plugin {} is refused: it {what}", mount.kind))
}

/// A plugin's error in the form that is stored and logged.
pub(super) fn for_operators(refusal: Refusal, secrets: &[&str]) -> Refusal {
    match refusal {
        Refusal::Plugin(refused) => Refusal::Upstream(redaction::apply(&refused.text, secrets)),
        other => other,
    }
}

fn status_of(error: &BackendError, has_response: bool) -> u16 {
    match error.err_type {
        CODED => u16::try_from(error.err_code)
            .ok()
            .filter(|code| (400..600).contains(code))
            .unwrap_or(500),
        BAD_REQUEST | INVALID_REQUEST => 400,
        UNSUPPORTED_OPERATION => 405,
        UNSUPPORTED_PATH => 404,
        PERMISSION_DENIED => 403,
        _ if has_response || error.err_msg == "invalid credentials" => 400,
        _ => 500,
    }
}

fn headers(mount: &MountEntry, response: &BackendResponse) -> Vec<(Cow<'static, str>, String)> {
    let allowed = response.headers.iter().filter_map(|(name, values)| {
        let name = name.to_ascii_lowercase();
        let is_allowed =
            mount.allowed_response_headers.iter().any(|known| known.eq_ignore_ascii_case(&name));
        let is_own = OWN_HEADERS.split_whitespace().any(|own| name.starts_with(own));
        (is_allowed && !is_own).then(|| (name.into(), values.texts.join(", ")))
    });
    allowed.collect()
}

/// The response in a reply with its data, unless it is an error. An error issues nothing, whatever else the reply has.
pub(super) fn check(
    mount: &MountEntry,
    reply: RequestReply,
) -> Result<Option<(BackendResponse, Option<Object>)>, Refusal> {
    let data = match reply.response.as_ref().map(|response| response.data.as_str()) {
        None | Some("") => None,
        Some(text) => serde_json::from_str::<Option<Object>>(text)
            .map_err(|_| forbidden(mount, "has data that is not a JSON object"))?,
    };
    let response = reply.response.as_ref();
    match (&reply.err, data.as_ref().and_then(error_in)) {
        (None, None) => Ok(reply.response.map(|response| (response, data))),
        (None, Some(text)) => Err(refusal(mount, 400, text, response)),
        (Some(error), text) => {
            let status = status_of(error, response.is_some());
            Err(refusal(mount, status, text.unwrap_or(&error.err_msg), response))
        }
    }
}

pub(super) fn error_in(data: &Object) -> Option<&str> {
    let is_error =
        data.len() == 1 || data.len() == 2 && data.get("data").is_some_and(|more| !more.is_null());
    let error = data.get("error").filter(|error| is_error && !error.is_null())?;
    Some(error.as_str().unwrap_or("an error without a text"))
}

/// Translates an encoded `RequestReply`.
pub fn translate(request: AnsweredRequest<'_>, reply: &[u8]) -> Result<PluginResponse, Refusal> {
    let (mount, is_listing) = (request.mount, request.operation == Operation::List);
    let mut done = PluginResponse {
        reply: Reply::none(),
        lease: LeaseTerms::default(),
        login: None,
        wrap_ttl: None,
    };
    let Some((response, data)) = check(mount, decode(reply)?)? else {
        let reads = is_listing || request.operation == Operation::Read;
        return if reads { Err(Refusal::NotFound) } else { Ok(done) };
    };
    let is_empty = data.as_ref().is_none_or(Object::is_empty) && response.warnings.is_empty();
    let keys = data.as_ref().and_then(|data| data.get("keys")?.as_array());
    if is_listing && (is_empty || keys.is_some_and(Vec::is_empty)) {
        return Err(Refusal::NotFound);
    }
    done.reply = body(request, &response, data)?;
    done.reply.mount_type =
        Some(if request.guard == PluginGuard::Open { "" } else { &mount.kind }.to_owned());
    done.reply.headers.extend(headers(mount, &response));
    done.reply.warnings = response.warnings.iter().map(|text| without_forgery(text, 200)).collect();
    let wrap_s = response.wrap_ttl.as_ref().map_or(0, |ttl| seconds(ttl.number));
    done.wrap_ttl = (wrap_s > 0).then(|| Duration::from_secs(wrap_s));
    if let Some(secret) = &response.secret {
        done.lease = LeaseTerms::of(secret.lease_options.as_ref());
        // Only a hint, unless the leader has made a lease.
        let duration_s = done.lease.ttl_s;
        done.reply.lease =
            Some(LeaseReply { lease_id: String::new(), duration_s, renewable: false });
    }
    if let Some(auth) = response.auth {
        if !mount.is_auth() || request.guard != PluginGuard::Open || done.reply.status != Some(200)
        {
            return Err(forbidden(
                mount,
                "has a login, which only an unauthenticated path of an auth method can return",
            ));
        }
        done.login = Some(logins::login(request, auth)?);
    }
    Ok(done)
}

fn body(
    request: AnsweredRequest<'_>,
    response: &BackendResponse,
    data: Option<Object>,
) -> Result<Reply, Refusal> {
    let mut reply = match data {
        _ if !response.redirect.is_empty() => Reply {
            status: Some(307),
            headers: vec![("location".into(), response.redirect.clone())],
            ..Reply::none()
        },
        Some(data) if data.contains_key("http_status_code") => raw(request.mount, &data)?,
        data => Reply { data, status: Some(200), ..Reply::none() },
    };
    // Vault's clients would send their token to the new address.
    if request.has_token && matches!(reply.status, Some(300..=303 | 305..400)) {
        return Err(forbidden(request.mount, "redirects a request that has a token"));
    }
    reply.status =
        reply.status.map(|status| if OWN_STATUSES.contains(&status) { 502 } else { status });
    Ok(reply)
}

fn raw(mount: &MountEntry, data: &Object) -> Result<Reply, Refusal> {
    let text = |name: &str| data.get(name).and_then(Json::as_str);
    let status = data["http_status_code"].as_u64().and_then(|status| u16::try_from(status).ok());
    let status = status.filter(|status| (200..600).contains(status));
    let status = status.ok_or_else(|| forbidden(mount, "has an invalid HTTP status"))?;
    let mut reply = Reply::none();
    if let Some(body) = text("http_raw_body").filter(|_| status != 204) {
        let bytes = BASE64.decode(body.as_bytes()).unwrap_or_else(|_| body.into());
        if status >= 400 && imitates(&String::from_utf8_lossy(&bytes), status) {
            return Err(forbidden(mount, "resembles an error of the server"));
        }
        let kind = text("http_content_type")
            .ok_or_else(|| forbidden(mount, "has a body without a content type"))?;
        reply = Reply::binary(kind, BASE64.encode(&bytes));
    }
    reply.form = holdfast_contract::Form::Binary;
    reply.headers.extend(
        text("http_www_authenticate").map(|value| ("www-authenticate".into(), value.to_owned())),
    );
    Ok(Reply { status: Some(status), ..reply })
}
