//! Records in Vault's JSON format.
//!
//! A value is readable only if its route declares it as public and it has the declared type. Everything else, also parts
//! of paths that match no route and names of unknown parameters, is replaced by a hash.

use crate::hasher::{Hasher, is_large, leaves_max};
use crate::members::Members;
use crate::settings::Entry;
use holdfast_contract::{
    AuthReply, Body, Caller, Client, Field, Matched, Namespace, Operation, Place, Refusal, Reply,
    Route, Sensitivity, route_call, value_of,
};
use holdfast_types::CanonPath;
use holdfast_types::rfc3339;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value as Json, json};

/// Maximum size in bytes of a value that is audited in plaintext. Larger values are hashed.
const PLAIN_BYTES_MAX: usize = 16 * 1024;

/// The members that describe the mount.
const MOUNT: [&str; 3] = ["mount_point", "mount_type", "mount_accessor"];
/// Room for a usual part of a record, in bytes.
const PART_BYTES: usize = 768;

/// What is known about a request.
///
/// Has no `Debug`, because it contains the token and the body.
pub struct Subject<'a> {
    /// The request's id.
    pub id: &'a str,
    /// The operation.
    pub operation: Operation,
    /// The namespace.
    pub namespace: &'a Namespace,
    /// The path within the namespace.
    pub path: &'a CanonPath,
    /// The mount, if one was found.
    pub mount: Option<Mount<'a>>,
    /// The client's token.
    pub token: Option<&'a str>,
    /// The body.
    pub body: &'a Map<String, Json>,
    /// The query.
    pub query: &'a [(String, String)],
    /// The client.
    pub client: &'a Client,
    /// The caller, if the token is valid.
    pub caller: Option<&'a Caller>,
    /// Headers to record, in lower case, and whether to hash their values.
    pub headers: &'a [(String, bool)],
    /// Ids of the entities that have approved the request.
    pub approved_by: &'a [String],
}

/// The mount of a request.
#[derive(Clone, Default)]
pub struct Mount<'a> {
    /// Its path with a trailing slash.
    pub path: &'a str,
    /// Its type.
    pub kind: &'a str,
    /// Its accessor.
    pub accessor: &'a str,
    /// Its routes.
    pub routes: &'static [&'static [Route]],
    /// Request parameters that are not hashed, from the mount setting `audit_non_hmac_request_keys`.
    pub plain_request: &'a [String],
    /// Response data that is not hashed, from the mount setting `audit_non_hmac_response_keys`.
    pub plain_response: &'a [String],
}

/// The record of a request for one device. The record of the response repeats it.
pub struct Record {
    auth: Option<Members>,
    request: Members,
    /// The values of [`MOUNT`].
    mount: [String; 3],
    plain_response: Vec<String>,
    elide_lists: bool,
    leaves_max: usize,
    ecs: bool,
}

impl Record {
    /// Describes a request as the device's options require.
    #[must_use]
    pub fn new(subject: &Subject<'_>, hasher: &Hasher, device: &Entry) -> Self {
        let mount = subject.mount.clone().unwrap_or_default();
        let rest = subject.path.strip_prefix(mount.path.trim_end_matches('/'));
        let matched = rest
            .as_ref()
            .and_then(|rest| route_call(mount.routes, subject.operation, rest).ok());
        let shown_mount = [mount.path, mount.kind, mount.accessor];
        let mut request = Members::with_capacity(PART_BYTES);
        request.add_present("id", subject.id);
        request.add("operation", operation(subject.operation));
        for (name, value) in MOUNT.iter().zip(shown_mount) {
            request.add_present(name, value);
        }
        let token = subject.token.map(|token| hasher.text(token));
        let token = token.unwrap_or_default();
        request.add_present("client_token", &token);
        let auth = subject.caller.map(|caller| {
            let accessor = hasher.text(&caller.accessor);
            request.add_present("client_token_accessor", &accessor);
            let mut auth = Members::with_capacity(PART_BYTES);
            match subject.token == Some(&caller.token) {
                true => auth.add("client_token", &token),
                false => auth.add("client_token", &hasher.text(&caller.token)),
            }
            let has_accessor = !caller.accessor.is_empty();
            auth.add(
                "accessor",
                if has_accessor { accessor.as_str() } else { "" },
            );
            auth.add("display_name", &caller.display_name);
            auth.add("policies", &caller.policies);
            auth.add("entity_id", &caller.entity_id);
            auth
        });
        request.add_object("namespace", &namespace(subject.namespace));
        request.add_present("path", &path(subject, matched.as_ref(), hasher));
        add_value(
            &mut request,
            "data",
            &data(subject, matched.as_ref(), &mount, hasher),
        );
        add_value(&mut request, "headers", &object(headers(subject, hasher)));
        if !subject.approved_by.is_empty() {
            request.add("approved_by", subject.approved_by);
        }
        if let Some(address) = subject.client.address {
            request.add("remote_address", &address.ip());
            request.add("remote_port", &address.port());
        }
        Self {
            auth,
            request,
            mount: shown_mount.map(str::to_owned),
            plain_response: mount.plain_response.to_vec(),
            elide_lists: device.is_set("elide_list_responses"),
            leaves_max: leaves_max(subject.caller.is_some()),
            ecs: device.option("format") == Some("ecs"),
        }
    }

    /// The line to write before the request has any effect.
    #[must_use]
    pub fn request_line(&self, refusal: Option<&Refusal>, now_ms: u64) -> String {
        self.line("request", None, refusal, now_ms)
    }

    /// The line to write before the response is sent.
    #[must_use]
    pub fn response_line(
        &self,
        result: &Result<Reply, Refusal>,
        hasher: &Hasher,
        now_ms: u64,
    ) -> String {
        let shown = result.as_ref().ok().map(|reply| {
            let mut shown = response(reply, hasher, &self.response_data(reply, hasher));
            for (name, value) in MOUNT.iter().zip(&self.mount) {
                shown.add(name, value);
            }
            shown
        });
        self.line("response", shown, result.as_ref().err(), now_ms)
    }

    fn response_data(&self, reply: &Reply, hasher: &Hasher) -> Json {
        let mut data = Map::new();
        for (name, value) in reply.data.iter().flatten() {
            let value = match value {
                Json::Array(keys) if self.elide_lists && name == "keys" => Json::from(keys.len()),
                value => shown(value, self.plain_response.contains(name), hasher),
            };
            if !value.is_null() {
                data.insert(name.clone(), value);
            }
        }
        if is_large(data.iter(), self.leaves_max) {
            return Json::from(hasher.text(&Json::Object(data).to_string()));
        }
        object(data)
    }

    fn line(
        &self,
        kind: &str,
        response: Option<Members>,
        refusal: Option<&Refusal>,
        now_ms: u64,
    ) -> String {
        let parts = [
            ("auth", self.auth.as_ref()),
            ("request", Some(&self.request)),
            ("response", response.as_ref()),
        ];
        let parts = parts
            .iter()
            .filter_map(|(name, part)| Some((name, (*part)?)));
        let bytes: usize = parts.clone().map(|(_, part)| part.bytes()).sum();
        let mut record = Members::with_capacity(bytes + 128);
        record.add("time", &rfc3339(now_ms));
        record.add("type", kind);
        for (name, part) in parts {
            record.add_object(name, part);
        }
        if let Some(refusal) = refusal {
            record.add("error", &refusal.to_string());
        }
        let record = record.into_text();
        if self.ecs { ecs(&record) } else { record }
    }

    /// Whether the request contained this value, in readable or hashed form.
    #[must_use]
    pub fn mentions(&self, value: &str, hasher: &Hasher) -> bool {
        let request = self.request.clone().into_text();
        request.contains(value) || request.contains(&hasher.text(value))
    }
}

/// Converts a record to the Elastic Common Schema. The member `holdfast` contains what the schema has no place for.
fn ecs(text: &str) -> String {
    let record: Described = serde_json::from_str(text).expect("the record was just printed");
    let (request, failed) = (&record.request, record.error.is_some());
    let changes = !matches!(request.operation.as_str(), "read" | "list" | "scan");
    let event = json!({
        "id": request.id,
        "kind": "event",
        "category": ["iam"],
        "type": [if changes { "change" } else { "access" }],
        "action": request.operation,
        "dataset": "holdfast.audit",
        "outcome": match (failed, record.kind == "response") {
            (true, _) => "failure",
            (false, true) => "success",
            (false, false) => "unknown",
        },
    });
    let mut shown = Members::with_capacity(text.len() + PART_BYTES);
    shown.add("time", &record.time);
    shown.add("@timestamp", &record.time);
    shown.add("ecs", &json!({ "version": "8.11" }));
    shown.add("event", &event);
    shown.add(
        "user",
        &json!({ "id": record.auth["entity_id"], "name": record.auth["display_name"] }),
    );
    shown.add(
        "source",
        &json!({ "ip": request.remote_address, "port": request.remote_port }),
    );
    shown.add("url", &json!({ "path": request.path }));
    if let Some(message) = &record.error {
        shown.add("error", &json!({ "message": message }));
    }
    let whole: &RawValue = serde_json::from_str(text).expect("the record was just printed");
    shown.add("holdfast", whole);
    shown.into_text()
}

/// What the schema takes from a record. The data is skipped, because it may be nested more deeply than the parser allows.
#[derive(Deserialize)]
struct Described {
    time: String,
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    auth: Json,
    request: DescribedRequest,
    error: Option<String>,
}

#[derive(Deserialize)]
struct DescribedRequest {
    id: Option<String>,
    operation: String,
    path: Option<String>,
    remote_address: Option<String>,
    remote_port: Option<u16>,
}

fn namespace(namespace: &Namespace) -> Members {
    let mut shown = Members::with_capacity(16);
    if namespace.path.is_empty() {
        shown.add("id", "root");
    } else {
        shown.add("id", &namespace.id.to_string());
        shown.add("path", &namespace.path);
    }
    shown
}

/// Adds a value unless it is null, or a hash that a sealed node left out.
fn add_value(members: &mut Members, name: &str, value: &Json) {
    if !value.is_null() && value != "" {
        members.add(name, value);
    }
}

const fn operation(operation: Operation) -> &'static str {
    match operation {
        Operation::Read => "read",
        Operation::List => "list",
        Operation::Scan => "scan",
        Operation::Write => "update",
        Operation::Patch => "patch",
        Operation::Delete => "delete",
    }
}

/// An object, or null if it is empty.
fn object(members: Map<String, Json>) -> Json {
    if members.is_empty() {
        Json::Null
    } else {
        Json::Object(members)
    }
}

/// The path, with everything that is not declared as public replaced by its hash.
fn path(subject: &Subject<'_>, matched: Option<&Matched>, hasher: &Hasher) -> String {
    let Some(mount) = &subject.mount else {
        return hasher.text(subject.path.as_str());
    };
    let Some(matched) = matched else {
        let rest = subject.path.as_str().strip_prefix(mount.path);
        return match rest.unwrap_or_default() {
            "" => mount.path.to_owned(),
            rest => format!("{}{}", mount.path, hasher.text(rest)),
        };
    };
    let shown = |part: &str| {
        let name = part
            .strip_prefix('{')
            .and_then(|part| part.strip_suffix('}'));
        let Some(name) = name.map(|name| name.trim_end_matches('*')) else {
            return part.to_owned();
        };
        let param = matched.params.iter().find(|(known, _)| *known == name);
        let value = param.map_or("", |(_, value)| value);
        let declared = |field: &&Field| field.name == name && field.place == Place::Path;
        let field = matched.route.fields.iter().find(declared);
        if value.is_empty() || field.is_some_and(is_public) {
            value.to_owned()
        } else {
            hasher.text(value)
        }
    };
    let parts: Vec<String> = matched.route.pattern.split('/').map(shown).collect();
    let mut path = format!("{}{}", mount.path, parts.join("/"));
    if subject.path.is_directory() && !path.ends_with('/') {
        path.push('/');
    }
    path
}

fn is_public(field: &Field) -> bool {
    field.sensitivity == Sensitivity::Public
}

/// The parameters in body and query.
fn data(
    subject: &Subject<'_>,
    matched: Option<&Matched>,
    mount: &Mount<'_>,
    hasher: &Hasher,
) -> Json {
    let leaves_max = leaves_max(subject.caller.is_some());
    if is_large(subject.body.iter(), leaves_max) {
        return Json::from(hasher.text(&Json::Object(subject.body.clone()).to_string()));
    }
    if subject.query.len() > leaves_max {
        let whole = json!([subject.body, subject.query]);
        return Json::from(hasher.text(&whole.to_string()));
    }
    // For a field that can be in both, the handler uses the body.
    let is_overridden = |name: &String| {
        let is_it = |field: &Field| field.place == Place::Input && field.name == name;
        subject.body.contains_key(name)
            && matched.is_some_and(|matched| matched.route.fields.iter().any(is_it))
    };
    let query = subject
        .query
        .iter()
        .filter(|(name, _)| !is_overridden(name))
        .map(|(name, value)| (name, Json::from(value.as_str()), false));
    let accepts_payload = matched.is_some_and(|matched| matched.route.body == Body::Payload);
    let body = subject
        .body
        .iter()
        .map(|(name, value)| (name, value.clone(), accepts_payload));
    let mut data = Map::new();
    for (name, value, is_payload) in body.chain(query) {
        let declared = |field: &&Field| {
            field.place != Place::Path
                && (field.name == name || field.older.contains(&name.as_str()))
        };
        let field = matched.and_then(|matched| matched.route.fields.iter().find(declared));
        let plain = match field {
            _ if (field.is_some() || is_payload) && mount.plain_request.contains(name) => true,
            Some(field) => is_public(field) && value_of(field.kind, value.clone()).is_some(),
            None => false,
        };
        let value = shown(&value, plain, hasher);
        let name = if field.is_some() || is_payload {
            name.clone()
        } else {
            hasher.text(name)
        };
        if !value.is_null() {
            data.insert(name, value);
        }
    }
    object(data)
}

fn shown(value: &Json, plain: bool, hasher: &Hasher) -> Json {
    if plain && value.to_string().len() <= PLAIN_BYTES_MAX {
        value.clone()
    } else {
        hasher.hide(value)
    }
}

/// The audited headers.
fn headers(subject: &Subject<'_>, hasher: &Hasher) -> Map<String, Json> {
    let mut shown = Map::new();
    for (name, hash) in crate::settings::audited(subject.headers) {
        let values = subject.client.headers.get_all(name).iter();
        let values: Vec<String> = values
            .map(|value| {
                let value = String::from_utf8_lossy(value.as_bytes());
                if hash {
                    hasher.text(&value)
                } else {
                    value.into_owned()
                }
            })
            .collect();
        if !values.is_empty() {
            shown.insert(name.to_owned(), Json::from(values));
        }
    }
    shown
}

/// A response with this data.
fn response(reply: &Reply, hasher: &Hasher, data: &Json) -> Members {
    let mut shown_reply = Members::with_capacity(PART_BYTES);
    if let Some(auth) = &reply.auth {
        shown_reply.add("auth", &new_token(auth, hasher));
    }
    if let Some(lease) = reply
        .lease
        .as_ref()
        .filter(|lease| !lease.lease_id.is_empty())
    {
        shown_reply.add("secret", &json!({ "lease_id": lease.lease_id }));
    }
    if let Some(wrap) = &reply.wrap {
        let info = json!({
            "token": hasher.text(&wrap.token),
            "accessor": hasher.text(&wrap.accessor),
            "ttl": wrap.ttl_s,
            "wrapped_accessor": hasher.present(&wrap.wrapped_accessor),
        });
        shown_reply.add("wrap_info", &info);
    }
    if !data.is_null() {
        shown_reply.add("data", data);
    }
    if !reply.warnings.is_empty() {
        // They can contain names of unknown parameters.
        let warnings = reply.warnings.iter().map(|text| hasher.text(text));
        shown_reply.add("warnings", &warnings.collect::<Vec<_>>());
    }
    shown_reply
}

fn new_token(auth: &AuthReply, hasher: &Hasher) -> Json {
    let metadata = auth.metadata.iter().flatten();
    let metadata: Map<String, Json> = metadata
        .map(|(name, value)| (name.clone(), Json::from(hasher.text(value))))
        .collect();
    json!({
        "client_token": hasher.present(&auth.client_token),
        "accessor": hasher.present(&auth.accessor),
        "policies": auth.policies,
        "token_policies": auth.token_policies,
        "identity_policies": auth.identity_policies,
        "metadata": metadata,
        "entity_id": auth.entity_id,
        "token_type": if auth.is_batch { "batch" } else { "service" },
        "token_ttl": auth.lease_duration_s,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elastic_schema_names_outcome_and_caller() {
        let record = json!({
            "time": "t", "type": "response", "auth": { "display_name": "ann" },
            "request": { "operation": "read", "path": "kv/a", "remote_address": "10.0.0.1" },
            "error": "permission denied",
        });
        let shown: Json = serde_json::from_str(&ecs(&record.to_string())).unwrap();
        assert_eq!(
            (&shown["@timestamp"], &shown["url"]["path"]),
            (&json!("t"), &json!("kv/a"))
        );
        assert_eq!(shown["event"]["outcome"], "failure");
        assert_eq!(shown["event"]["type"], json!(["access"]));
        assert_eq!(shown["user"]["name"], "ann");
        assert_eq!(shown["holdfast"], record);
    }
}
