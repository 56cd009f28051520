//! Renders an answer as an HTTP response: envelope, errors, headers.

use crate::grpc::CallFailure;
use crate::status;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use holdfast_contract::{AuthReply, Form, MfaFactor, MfaRequirement, Refusal, Reply, WrapReply};
use holdfast_core::index;
use holdfast_request::Answer;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, RETRY_AFTER, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use serde::Serialize;
use serde::ser::{SerializeMap, Serializer};
use serde_json::{Map, Value as Json, json};
use std::borrow::Cow;

const USUAL_BODY_BYTES: usize = 1024;
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const CONTENT_POLICY: HeaderValue =
    HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'; sandbox");

/// Vault's text, with both of its errors in one string.
const INVALID_TOKEN: &str = "2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n";

/// The response to an answer.
pub fn response(answer: Answer) -> Response<Bytes> {
    let rendered = match &answer.result {
        Ok(reply) if reply.is_nested => {
            // A string cannot hold a binary body, so that stays in its envelope.
            let body = String::from_utf8(success(reply, &answer).body)
                .unwrap_or_else(|_| json!(Envelope::of(reply, &answer, false)).to_string());
            success(&Reply::json(json!({ "response": body })), &answer)
        }
        Ok(reply) => success(reply, &answer),
        Err(refusal) => {
            status::log(refusal, &answer.request_id);
            refused(refusal, &answer)
        }
    };
    let mut response = finish(rendered);
    if let Err(refusal) = &answer.result {
        let failure = CallFailure::new(refusal, answer.index);
        response.extensions_mut().insert(failure);
    }
    if answer.is_local {
        let local = HeaderValue::from_static("local");
        response.headers_mut().insert("x-holdfast-read", local);
    }
    if let Some(rate) = answer.rate {
        let headers = response.headers_mut();
        headers.insert("x-ratelimit-limit", rate.limit.into());
        headers.insert("x-ratelimit-remaining", rate.remaining.into());
        headers.insert("x-ratelimit-reset", rate.reset_s.into());
        if response.status() == StatusCode::TOO_MANY_REQUESTS {
            let wait = rate.reset_s.max(1).into();
            response.headers_mut().insert(RETRY_AFTER, wait);
        }
    }
    response
}

/// The response to a request that was refused before it got an id.
pub(crate) fn refusal(refusal: Refusal) -> Response<Bytes> {
    response(Answer {
        result: Err(refusal),
        request_id: String::new(),
        mount_type: String::new(),
        index: None,
        age_ms: None,
        is_local: false,
        rate: None,
    })
}

struct Rendered {
    headers: Vec<(Cow<'static, str>, String)>,
    status: u16,
    kind: HeaderValue,
    body: Vec<u8>,
    index: Option<u64>,
    age_ms: Option<u64>,
    retry: bool,
}

fn success(reply: &Reply, answer: &Answer) -> Rendered {
    let empty = reply.data.is_none()
        && reply.auth.is_none()
        && reply.lease.is_none()
        && reply.wrap.is_none()
        && reply.warnings.is_empty()
        // A handler that asks for 200 gets an envelope whose `data` is null.
        && (reply.status != Some(200) || reply.form != Form::Envelope);
    let mut rendered = Rendered {
        headers: reply.headers.clone(),
        status: reply.status.unwrap_or(if empty { 204 } else { 200 }),
        kind: JSON,
        body: Vec::new(),
        index: answer.index,
        age_ms: answer.age_ms,
        retry: false,
    };
    if empty {
        return rendered;
    }
    match reply.form {
        Form::Envelope => rendered.body = bytes(&Envelope::of(reply, answer, false)),
        Form::Doubled => rendered.body = bytes(&Envelope::of(reply, answer, true)),
        Form::Bare => rendered.body = bytes(&reply.data),
        Form::Text | Form::Binary => {
            let text = |name: &str| {
                reply.data.as_ref().and_then(|data| data.get(name)).and_then(Json::as_str)
            };
            rendered.body = if reply.form == Form::Binary {
                let decoded = STANDARD.decode(text("base64").unwrap_or_default());
                decoded.expect("handlers encode the body in base 64")
            } else {
                text("text").unwrap_or_default().as_bytes().to_vec()
            };
            let kind = text("content_type").unwrap_or("text/plain; charset=utf-8");
            rendered.kind = HeaderValue::from_bytes(kind.as_bytes())
                .unwrap_or(HeaderValue::from_static("text/plain"));
        }
    }
    rendered
}

fn refused(refusal: &Refusal, answer: &Answer) -> Rendered {
    let codes = status::of(refusal);
    let body = if let Refusal::Gone(data) = refusal {
        bytes(&Envelope { data: Some(data), ..Envelope::of(&Reply::none(), answer, false) })
    } else if matches!(refusal, Refusal::InvalidToken) {
        bytes(&json!({ "errors": [INVALID_TOKEN] }))
    } else if let Refusal::Misdirected(hint) = refusal {
        let mut body = json!(Envelope::of(&Reply::none().warn(*hint), answer, false));
        body["errors"] = json!([]);
        bytes(&body)
    } else {
        let errors: Vec<String> = status::message(refusal).into_iter().collect();
        bytes(&json!({ "errors": errors }))
    };
    let index = matches!(refusal, Refusal::Gone(_)).then_some(answer.index).flatten();
    Rendered {
        headers: match refusal {
            Refusal::Plugin(refused) => refused.headers.clone(),
            _ => Vec::new(),
        },
        status: codes.http,
        kind: JSON,
        body,
        index,
        age_ms: answer.age_ms,
        retry: codes.retry,
    }
}

fn finish(rendered: Rendered) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(rendered.body));
    *response.status_mut() =
        StatusCode::from_u16(rendered.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // A browser must neither guess another type for an answer nor run anything in it.
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(CONTENT_SECURITY_POLICY, CONTENT_POLICY);
    for (name, value) in rendered.headers {
        if let Ok(name) = HeaderName::from_bytes(name.as_bytes())
            && let Ok(value) = HeaderValue::from_bytes(value.as_bytes())
        {
            headers.insert(name, value);
        }
    }
    if rendered.status != 204 {
        headers.insert(CONTENT_TYPE, rendered.kind);
    }
    if let Some(value) = rendered
        .index
        .and_then(|index| HeaderValue::from_bytes(index::encode(index).as_bytes()).ok())
    {
        headers.insert("x-vault-index", value);
    }
    if let Some(age_ms) = rendered.age_ms {
        headers.insert("x-holdfast-age-ms", HeaderValue::from(age_ms));
    }
    if rendered.retry {
        headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

/// Serializes a value built by the server, which cannot fail.
fn bytes(value: &impl Serialize) -> Vec<u8> {
    // A growing buffer is copied and wiped several times.
    let mut text = Vec::with_capacity(USUAL_BODY_BYTES);
    serde_json::to_writer(&mut text, value).expect("maps with text keys have a JSON form");
    text
}

/// The envelope: Vault's eight keys and `mount_type`.
struct Envelope<'a> {
    request_id: &'a str,
    mount_type: &'a str,
    lease_id: &'a str,
    renewable: bool,
    lease_duration: u64,
    data: Option<&'a Map<String, Json>>,
    warnings: Option<&'a [String]>,
    auth: Option<&'a AuthReply>,
    wrap: Option<&'a WrapReply>,
    doubled: bool,
}

impl<'a> Envelope<'a> {
    fn of(reply: &'a Reply, answer: &'a Answer, doubled: bool) -> Self {
        let lease = reply.lease.as_ref();
        let request_id = match reply.wrap {
            // It would connect the wrapped response with its request.
            Some(_) => "",
            None => &answer.request_id,
        };
        let mount_type = match &reply.mount_type {
            // As in Vault, which makes these envelopes in another place.
            _ if reply.wrap.is_some() || reply.status.is_some_and(|code| code != 200) => "",
            Some(own) => own.as_str(),
            None => answer.mount_type.as_str(),
        };
        Self {
            request_id,
            mount_type,
            lease_id: lease.map_or("", |lease| &lease.lease_id),
            renewable: lease.is_some_and(|lease| lease.renewable),
            lease_duration: lease.map_or(0, |lease| lease.duration_s),
            data: reply.data.as_ref(),
            warnings: (!reply.warnings.is_empty()).then_some(&reply.warnings),
            auth: reply.auth.as_deref(),
            wrap: reply.wrap.as_deref(),
            doubled,
        }
    }
}

const KEYS: [&str; 9] = [
    "request_id",
    "lease_id",
    "renewable",
    "lease_duration",
    "data",
    "wrap_info",
    "warnings",
    "auth",
    "mount_type",
];

impl Serialize for Envelope<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("request_id", self.request_id)?;
        map.serialize_entry("lease_id", self.lease_id)?;
        map.serialize_entry("renewable", &self.renewable)?;
        map.serialize_entry("lease_duration", &self.lease_duration)?;
        map.serialize_entry("data", &self.data)?;
        map.serialize_entry("wrap_info", &self.wrap.map(wrap_info))?;
        map.serialize_entry("warnings", &self.warnings)?;
        map.serialize_entry("auth", &self.auth.map(Auth))?;
        map.serialize_entry("mount_type", self.mount_type)?;
        if self.doubled {
            let members =
                self.data.into_iter().flatten().filter(|(key, _)| !KEYS.contains(&key.as_str()));
            for (key, value) in members {
                map.serialize_entry(key, value)?;
            }
        }
        map.end()
    }
}

fn wrap_info(wrap: &WrapReply) -> Json {
    let mut info = json!({
        "token": wrap.token,
        "accessor": wrap.accessor,
        "ttl": wrap.ttl_s,
        "creation_time": wrap.creation_time,
        "creation_path": wrap.creation_path,
    });
    if !wrap.wrapped_accessor.is_empty() {
        info["wrapped_accessor"] = wrap.wrapped_accessor.as_str().into();
    }
    info
}

fn mfa(required: &MfaRequirement) -> Json {
    let factor = |factor: &MfaFactor| {
        json!({
            "type": factor.kind, "id": factor.id, "uses_passcode": factor.uses_passcode, "name": factor.name,
        })
    };
    let constraint = |(name, factors): &(String, Vec<MfaFactor>)| {
        let any: Vec<Json> = factors.iter().map(factor).collect();
        (name.clone(), json!({ "any": any }))
    };
    let constraints: Map<String, Json> = required.constraints.iter().map(constraint).collect();
    json!({ "mfa_request_id": required.request_id, "mfa_constraints": constraints })
}

struct Auth<'a>(&'a AuthReply);

impl Serialize for Auth<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let auth = self.0;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("client_token", &auth.client_token)?;
        map.serialize_entry("accessor", &auth.accessor)?;
        map.serialize_entry("policies", &auth.policies)?;
        map.serialize_entry("token_policies", &auth.token_policies)?;
        let identity = Some(&auth.identity_policies).filter(|policies| !policies.is_empty());
        map.serialize_entry("identity_policies", &identity)?;
        let metadata: Option<Map<String, Json>> = auth.metadata.as_ref().map(|pairs| {
            pairs.iter().map(|(key, value)| (key.clone(), Json::from(value.as_str()))).collect()
        });
        map.serialize_entry("metadata", &metadata)?;
        map.serialize_entry("lease_duration", &auth.lease_duration_s)?;
        map.serialize_entry("renewable", &auth.renewable)?;
        // A login that waits for MFA has no token yet, and does not reveal the entity.
        let (entity_id, token_type) = match (auth.mfa.is_none(), auth.is_batch) {
            (false, _) => ("", "default"),
            (true, true) => (auth.entity_id.as_str(), "batch"),
            (true, false) => (auth.entity_id.as_str(), "service"),
        };
        map.serialize_entry("entity_id", entity_id)?;
        map.serialize_entry("token_type", token_type)?;
        map.serialize_entry("orphan", &auth.orphan)?;
        map.serialize_entry("mfa_requirement", &auth.mfa.as_ref().map(mfa))?;
        map.serialize_entry("num_uses", &auth.num_uses)?;
        map.end()
    }
}

#[cfg(test)]
mod tests;
