//! Records in Vault's JSON format.
//!
//! A value is readable only if its route declares it as public and it has the declared type. Everything else, also parts
//! of paths that match no route and names of unknown parameters, is replaced by a hash.

use crate::hasher::{Hasher, is_large, leaves_max};
use crate::settings::Entry;
use holdfast_contract::{
    AuthReply, Body, Caller, Client, Field, Matched, Namespace, Operation, Place, Refusal, Reply,
    Route, Sensitivity, route_call, value_of,
};
use holdfast_types::CanonPath;
use holdfast_types::rfc3339;
use serde_json::{Map, Value as Json, json};

/// Maximum size in bytes of a value that is audited in plaintext. Larger values are hashed.
const PLAIN_BYTES_MAX: usize = 16 * 1024;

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
    auth: Json,
    request: Json,
    mount: Json,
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
        let shown_mount = json!({
            "mount_point": mount.path, "mount_type": mount.kind, "mount_accessor": mount.accessor,
        });
        let mut request = Map::new();
        let mut add = |name: &str, value: Json| {
            if !value.is_null() && value != "" {
                request.insert(name.to_owned(), value);
            }
        };
        add("id", Json::from(subject.id));
        add("operation", Json::from(operation(subject.operation)));
        for (name, value) in shown_mount.as_object().into_iter().flatten() {
            add(name, value.clone());
        }
        let token = subject.token.map(|token| hasher.text(token));
        add("client_token", Json::from(token.unwrap_or_default()));
        if let Some(caller) = subject.caller {
            let accessor = hasher.text(&caller.accessor);
            add("client_token_accessor", Json::from(accessor));
        }
        let namespace = match subject.namespace.path.as_str() {
            "" => json!({ "id": "root" }),
            path => json!({ "id": subject.namespace.id.to_string(), "path": path }),
        };
        add("namespace", namespace);
        add("path", Json::from(path(subject, matched.as_ref(), hasher)));
        add("data", data(subject, matched.as_ref(), &mount, hasher));
        add("headers", object(headers(subject, hasher)));
        if !subject.approved_by.is_empty() {
            add("approved_by", subject.approved_by.into());
        }
        if let Some(address) = subject.client.address {
            add("remote_address", Json::from(address.ip().to_string()));
            add("remote_port", Json::from(address.port()));
        }
        Self {
            auth: subject
                .caller
                .map_or(Json::Null, |caller| auth(caller, hasher)),
            request: Json::Object(request),
            mount: shown_mount,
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
            let mut shown = response(reply, hasher, self.response_data(reply, hasher));
            if let Some(mount) = self.mount.as_object() {
                shown.extend(mount.clone());
            }
            Json::Object(shown)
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
        response: Option<Json>,
        refusal: Option<&Refusal>,
        now_ms: u64,
    ) -> String {
        let mut record = json!({ "time": rfc3339(now_ms), "type": kind });
        if !self.auth.is_null() {
            record["auth"] = self.auth.clone();
        }
        record["request"] = self.request.clone();
        if let Some(response) = response {
            record["response"] = response;
        }
        if let Some(refusal) = refusal {
            record["error"] = Json::from(refusal.to_string());
        }
        if self.ecs { ecs(record) } else { record }.to_string()
    }

    /// Whether the request contained this value, in readable or hashed form.
    #[must_use]
    pub fn mentions(&self, value: &str, hasher: &Hasher) -> bool {
        let request = self.request.to_string();
        request.contains(value) || request.contains(&hasher.text(value))
    }
}

/// Converts a record to the Elastic Common Schema. The member `holdfast` contains what the schema has no place for.
fn ecs(record: Json) -> Json {
    let at = |pointer: &str| record.pointer(pointer).cloned().unwrap_or_default();
    let failed = record.get("error").is_some();
    let changes = !matches!(
        at("/request/operation").as_str(),
        Some("read" | "list" | "scan")
    );
    let mut shown = json!({
        "time": at("/time"),
        "@timestamp": at("/time"),
        "ecs": { "version": "8.11" },
        "event": {
            "id": at("/request/id"),
            "kind": "event",
            "category": ["iam"],
            "type": [if changes { "change" } else { "access" }],
            "action": at("/request/operation"),
            "dataset": "holdfast.audit",
            "outcome": match (failed, at("/type") == "response") {
                (true, _) => "failure",
                (false, true) => "success",
                (false, false) => "unknown",
            },
        },
        "user": { "id": at("/auth/entity_id"), "name": at("/auth/display_name") },
        "source": { "ip": at("/request/remote_address"), "port": at("/request/remote_port") },
        "url": { "path": at("/request/path") },
    });
    if failed {
        shown["error"] = json!({ "message": at("/error") });
    }
    shown["holdfast"] = record;
    shown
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
    let query = subject
        .query
        .iter()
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

fn auth(caller: &Caller, hasher: &Hasher) -> Json {
    json!({
        "client_token": hasher.text(&caller.token),
        "accessor": hasher.present(&caller.accessor),
        "display_name": caller.display_name,
        "policies": caller.policies,
        "entity_id": caller.entity_id,
    })
}

/// A response with this data.
fn response(reply: &Reply, hasher: &Hasher, data: Json) -> Map<String, Json> {
    let mut shown_reply = Map::new();
    let mut add = |name: &str, value: Json| {
        if !value.is_null() {
            shown_reply.insert(name.to_owned(), value);
        }
    };
    add(
        "auth",
        reply
            .auth
            .as_ref()
            .map_or(Json::Null, |auth| new_token(auth, hasher)),
    );
    if let Some(lease) = reply
        .lease
        .as_ref()
        .filter(|lease| !lease.lease_id.is_empty())
    {
        add("secret", json!({ "lease_id": lease.lease_id }));
    }
    if let Some(wrap) = &reply.wrap {
        let info = json!({
            "token": hasher.text(&wrap.token),
            "accessor": hasher.text(&wrap.accessor),
            "ttl": wrap.ttl_s,
            "wrapped_accessor": hasher.present(&wrap.wrapped_accessor),
        });
        add("wrap_info", info);
    }
    add("data", data);
    if !reply.warnings.is_empty() {
        // They can contain names of unknown parameters.
        let warnings = reply.warnings.iter().map(|text| hasher.text(text));
        add("warnings", warnings.collect());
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
        let shown = ecs(record.clone());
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
