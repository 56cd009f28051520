//! The functions that read from the cluster, and the Go types of their results.

use super::host::Host;
use super::library::{Hosted, done};
use super::pki::Bundle;
use super::{json, sprig};
use crate::sources::{Query, clean_path};
use holdfast_template::{Call, ListKind, Map, MapKind, Outcome, Value};
use serde_json::Value as Json;

const SECRET: &str = "*dependency.Secret";
const AUTH: &str = "*dependency.SecretAuth";
const WRAP_INFO: &str = "*dependency.SecretWrapInfo";

pub(super) const ALL: &[Hosted] = &[
    ("secret", "s*", secret),
    ("secrets", "s", secrets),
    ("pkiCert", "s*", certificate),
    ("dependency.PemEncoded.Data", "a", |_, c| Ok(c.value(0))),
    ("json.Number.String", "a", |_, c| done(c.bytes(0))),
    ("json.Number.Int64", "a", |_, c| {
        let number = c.text(0)?.parse();
        Ok(Value::Int64(number.map_err(|_| "the number is not an integer")?))
    }),
    ("json.Number.Float64", "a", |_, c| {
        done(super::text::float(c.text(0)?).ok_or("the number is too large")?)
    }),
];

type Pairs = Vec<(String, String)>;

impl Host {
    fn get(&self, query: Query, convert: fn(&Json) -> Outcome) -> Outcome {
        if let Some(known) = self.secrets.borrow().get(&query) {
            return Ok(known.clone());
        }
        let body = self
            .runtime
            .block_on(self.sources.get(&query))
            .map_err(|error| self.failure(crate::error::chain(&error)))?;
        let value = convert(&body)?;
        self.secrets.borrow_mut().insert(query, value.clone());
        Ok(value)
    }
}

/// A path without white space around it, and without empty or `.` components.
fn path(text: &str) -> Result<String, &'static str> {
    let path = clean_path(&format!("/{}", text.trim()));
    let path = Some(&path[1..]).filter(|path| !path.is_empty());
    Ok(path.ok_or("the path is empty")?.to_owned())
}

/// The path and the query of a relative URL.
fn url(text: &str) -> Result<(String, Pairs), &'static str> {
    let text = text.trim().split('#').next().unwrap_or_default();
    let (start, query) = text.split_once('?').unwrap_or((text, ""));
    let mut pairs = Vec::new();
    for pair in query.replace('+', " ").split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        pairs.push((sprig::unescaped(name)?, sprig::unescaped(value)?));
    }
    Ok((path(&sprig::unescaped(start)?)?, pairs))
}

/// The `key=value` arguments after the path. Their order does not matter, and the last value wins.
fn fields(call: &Call<'_>) -> Result<Pairs, &'static str> {
    let mut fields = std::collections::BTreeMap::new();
    for at in (1..call.rest(0).len()).filter(|at| !call.bytes(*at).is_empty()) {
        let pair = call.text(at)?.split_once('=');
        let (key, value) = pair.ok_or("an argument after the path is not key=value")?;
        fields.insert(key.trim().to_owned(), value.trim().to_owned());
    }
    Ok(fields.into_iter().collect())
}

fn secret(host: &Host, call: &Call<'_>) -> Outcome {
    let query = match call.rest(0).len() {
        0 => return Ok(Value::Nil),
        1 => url(call.text(0)?).map(|(path, query)| Query::Get(path, query))?,
        _ => Query::Write(path(call.text(0)?)?, fields(call)?),
    };
    host.get(query, response)
}

fn secrets(host: &Host, call: &Call<'_>) -> Outcome {
    if call.bytes(0).is_empty() {
        return Ok(texts(&Json::Null));
    }
    host.get(Query::List(path(call.text(0)?)?), |body| {
        let mut keys: Vec<&str> = body["data"]["keys"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Json::as_str)
            .collect();
        keys.sort_unstable();
        Ok(Value::list(ListKind::Texts, keys).nil_if_empty())
    })
}

fn certificate(host: &Host, call: &Call<'_>) -> Outcome {
    if call.rest(0).is_empty() {
        return Ok(Value::Nil);
    }
    let (source, fields) = (&host.source, fields(call)?);
    let name = fields.iter().find(|(key, _)| key == "common_name");
    let name = name.map(|(_, name)| name.clone());
    let query = Query::Certificate {
        path: url(call.text(0)?)?.0,
        fields,
        file: source.destination.clone().filter(|_| !source.shares_certificate),
    };
    let written = source.destination.as_deref().and_then(Bundle::of_file).filter(|bundle| {
        (!bundle.key.is_empty() || !source.needs(".Key"))
            && (!bundle.chain.is_empty() || !source.needs(".CA"))
            && bundle.is_for(name.as_deref())
            && bundle.time_left(host.sources.threshold()).is_some_and(|left| !left.is_zero())
    });
    if let Some(written) = written {
        let offer = host.sources.offer(&query, written.to_response());
        host.runtime.block_on(offer).map_err(|error| host.failure(crate::error::chain(&error)))?;
    }
    host.get(query, |body| {
        let bundle = Bundle::of_response(body)
            .filter(|bundle| !bundle.certificate.is_empty() || !bundle.chain.is_empty())
            .ok_or("the response has no valid certificate in PEM")?;
        let chain = || bundle.chain.iter().map(String::as_str);
        let fields = [
            ("Cert", bundle.certificate.as_str().into()),
            ("Key", bundle.key.as_str().into()),
            ("CA", chain().next().unwrap_or_default().into()),
            ("CAChain", Value::list(ListKind::Texts, chain()).nil_if_empty()),
        ];
        Ok(Value::structure("dependency.PemEncoded", fields))
    })
}

fn text(json: &Json) -> Value {
    json.as_str().unwrap_or_default().into()
}

fn int(json: &Json) -> Value {
    Value::Int(json.as_i64().unwrap_or_default())
}

fn texts(json: &Json) -> Value {
    let items = json.as_array().into_iter().flatten();
    Value::list(ListKind::Texts, items.map(text)).nil_if_empty()
}

fn response(body: &Json) -> Outcome {
    if body.is_null() {
        return Ok(Value::NilPointer(SECRET));
    }
    let data = match json::of_secret(&body["data"])? {
        Value::Map(data) => data,
        _ => Map::new(MapKind::Any, []),
    };
    let fields = [
        ("RequestID", text(&body["request_id"])),
        ("LeaseID", text(&body["lease_id"])),
        ("LeaseDuration", int(&body["lease_duration"])),
        ("Renewable", (body["renewable"] == true).into()),
        ("Data", Value::Map(data).nil_if_empty()),
        ("Warnings", texts(&body["warnings"])),
        ("Auth", auth(&body["auth"])),
        ("WrapInfo", wrap_info(&body["wrap_info"])),
    ];
    Ok(Value::structure(SECRET, fields))
}

fn auth(auth: &Json) -> Value {
    if auth.is_null() {
        return Value::NilPointer(AUTH);
    }
    let metadata = auth["metadata"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| (key.as_bytes().into(), text(value)));
    let fields = [
        ("ClientToken", text(&auth["client_token"])),
        ("Accessor", text(&auth["accessor"])),
        ("Policies", texts(&auth["policies"])),
        ("Metadata", Value::Map(Map::new(MapKind::Texts, metadata)).nil_if_empty()),
        ("LeaseDuration", int(&auth["lease_duration"])),
        ("Renewable", (auth["renewable"] == true).into()),
    ];
    Value::structure(AUTH, fields)
}

fn wrap_info(info: &Json) -> Value {
    if info.is_null() {
        return Value::NilPointer(WRAP_INFO);
    }
    let fields = [
        ("Token", text(&info["token"])),
        ("TTL", int(&info["ttl"])),
        ("CreationTime", Value::Opaque("time.Time")),
        ("WrappedAccessor", text(&info["wrapped_accessor"])),
    ];
    Value::structure(WRAP_INFO, fields)
}
