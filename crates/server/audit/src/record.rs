//! Records in Vault's JSON format.
//!
//! A value is readable only if its route declares it as public and it has the declared type. Everything else, also parts
//! of paths that match no route and names of unknown parameters, is replaced by a hash.

use crate::auth::{PolicyResult, TokenDetails, client_id, namespace_id, new_token};
use crate::hasher::{Hasher, Shown, is_large, is_short, leaves_max};
use crate::members::{Members, PART_BYTES};
use crate::settings::Entry;
use holdfast_contract::{
    Body, Caller, Client, Field, Matched, Namespace, Operation, Place, Refusal, Reply, Route,
    Sensitivity, route_call, value_of,
};
use holdfast_types::rfc3339;
use holdfast_types::{CanonPath, Date};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use std::borrow::Cow;

/// The version of every mount.
const VERSION: &str = concat!("v", env!("CARGO_PKG_VERSION"), "+builtin.holdfast");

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
    /// More about the caller's token.
    pub token_details: Option<TokenDetails<'a>>,
    /// `None` if the node serves the request without reading its state.
    pub policy_result: Option<&'a PolicyResult>,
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
    /// Its external plugin.
    pub plugin: Option<&'a holdfast_contract::MountPlugin>,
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
    /// The members that describe the mount in the response.
    mount: Members,
    path: String,
    has_caller: bool,
    plain_response: Vec<String>,
    elide_lists: bool,
    ecs: bool,
}

impl Record {
    /// Describes a request as the device's options require.
    #[must_use]
    pub fn new(subject: &Subject<'_>, hasher: &Hasher, device: &Entry) -> Self {
        let mount = subject.mount.clone().unwrap_or_default();
        let rest = subject.path.strip_prefix(mount.path.trim_end_matches('/'));
        let matched =
            rest.as_ref().and_then(|rest| route_call(mount.routes, subject.operation, rest).ok());
        let mut shown_mount = Members::with_capacity(PART_BYTES);
        shown_mount.add_present("mount_point", mount.path);
        shown_mount.add_present("mount_type", mount.kind);
        shown_mount.add_present("mount_accessor", mount.accessor);
        let (class, version) = match mount.path {
            "" => ("", ""),
            path if path.starts_with("auth/") => ("auth", VERSION),
            _ => ("secret", VERSION),
        };
        shown_mount.add_safe("mount_class", class);
        let mut request = shown_mount.clone();
        if let Some(plugin) = mount.plugin {
            request.add_present("mount_running_version", &plugin.version);
            shown_mount.add_present("mount_running_plugin_version", &plugin.version);
            for members in [&mut request, &mut shown_mount] {
                members.add_present("mount_running_sha256", &plugin.sha256);
            }
        } else {
            request.add_safe("mount_running_version", version);
            shown_mount.add_safe("mount_running_plugin_version", version);
        }
        request.add_present("id", subject.id);
        request.add_safe("operation", operation(subject));
        let auth = add_caller(&mut request, subject, hasher);
        let mut namespace = Members::with_capacity(16);
        namespace.add_safe("id", &namespace_id(subject.namespace));
        namespace.add_present("path", &subject.namespace.path);
        request.add_object("namespace", &namespace);
        let path = path(subject, matched.as_ref(), hasher);
        request.add_present("path", &path);
        add_data(&mut request, subject, matched.as_ref(), &mount, hasher);
        add_headers(&mut request, subject, hasher);
        if let Some(ttl) = subject.client.wrap_ttl {
            request.add("wrap_ttl", &ttl.as_secs());
        }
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
            mount: shown_mount,
            path,
            plain_response: mount.plain_response.to_vec(),
            elide_lists: device.is_set("elide_list_responses"),
            has_caller: subject.caller.is_some(),
            ecs: device.option("format") == Some("ecs"),
        }
    }

    /// The line to write before the request has any effect.
    #[must_use]
    pub fn request_line(&self, refusal: Option<&Refusal>, now_ms: u64) -> String {
        self.line(self.auth.as_ref(), None, refusal, now_ms)
    }

    /// The line to write before the response is sent.
    #[must_use]
    pub fn response_line(
        &self,
        result: &Result<Reply, Refusal>,
        hasher: &Hasher,
        now_ms: u64,
    ) -> String {
        let mut response = self.mount.clone();
        let mut login = None;
        match result {
            Ok(reply) => {
                self.add_reply(&mut response, reply, hasher);
                let token = reply.auth.as_deref().or(reply.wrapped_auth.as_deref());
                let issued = token.filter(|new| !self.has_caller && !new.display_name.is_empty());
                login = issued.map(|token| new_token(token, hasher));
            }
            Err(refusal) if is_absence(refusal) => {}
            Err(refusal) => {
                let (name, text) = ("error".to_owned(), refusal.to_string().into());
                let error = hasher.hide(&name, &text, &self.plain_response);
                response.add_pairs("data", error.map(|error| (&name, error)));
            }
        }
        let auth = self.auth.as_ref().filter(|_| self.has_caller).or(login.as_ref());
        self.line(auth, Some(&response), result.as_ref().err(), now_ms)
    }

    fn add_reply(&self, response: &mut Members, reply: &Reply, hasher: &Hasher) {
        if let Some(auth) = &reply.auth {
            response.add_object("auth", &new_token(auth, hasher));
        }
        if let Some(lease) = reply.lease.as_ref().filter(|it| !it.lease_id.is_empty()) {
            response.add_pairs("secret", [("lease_id", &lease.lease_id)]);
        }
        if let Some(wrap) = &reply.wrap {
            let mut info = Members::with_capacity(PART_BYTES);
            info.add("token", &hasher.text(&wrap.token));
            info.add("accessor", &hasher.text(&wrap.accessor));
            info.add("ttl", &wrap.ttl_s);
            info.add("creation_time", &wrap.creation_time);
            // The path in `wrap` can contain a secret.
            info.add("creation_path", &self.path);
            info.add("wrapped_accessor", &hasher.present(&wrap.wrapped_accessor));
            response.add_object("wrap_info", &info);
        }
        let mut data = Vec::new();
        for (name, value) in reply.data.iter().flatten() {
            let shown = match value.as_array().filter(|_| self.elide_lists && name == "keys") {
                Some(keys) => Some(Shown::Summary(keys.len().into())),
                None => hasher.hide(name, value, &self.plain_response),
            };
            data.extend(shown.map(|shown| (name, shown)));
        }
        let printed = data.iter().map(|(name, shown)| match shown {
            Shown::Hashed(hashed) => (*name, hashed.1),
            _ => (*name, &Json::Null),
        });
        if is_large(printed, leaves_max(self.has_caller)) {
            response.add_safe("data", &hasher.text(&json!(reply.data).to_string()));
        } else if !data.is_empty() {
            response.add_pairs("data", data);
        }
        if !reply.warnings.is_empty() {
            // They can contain names of unknown parameters.
            let warnings = reply.warnings.iter().map(|text| hasher.text(text));
            response.add("warnings", &warnings.collect::<Vec<_>>());
        }
    }

    fn line(
        &self,
        auth: Option<&Members>,
        response: Option<&Members>,
        refusal: Option<&Refusal>,
        now_ms: u64,
    ) -> String {
        let parts = [("auth", auth), ("request", Some(&self.request)), ("response", response)];
        let parts = parts.iter().filter_map(|(name, part)| Some((name, (*part)?)));
        let bytes: usize = parts.clone().map(|(_, part)| part.bytes()).sum();
        let mut record = Members::with_capacity(bytes + 128);
        record.add_safe("time", &rfc3339(Date::from_unix_ms(now_ms)));
        record.add_safe("type", response.map_or("request", |_| "response"));
        for (name, part) in parts {
            record.add_object(name, part);
        }
        match refusal {
            Some(refusal) if is_absence(refusal) => record.add_safe("outcome", "not found"),
            Some(refusal) => record.add("error", &refusal.to_string()),
            None => {}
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
    shown.add("source", &json!({ "ip": request.remote_address, "port": request.remote_port }));
    shown.add("url", &json!({ "path": request.path }));
    if let Some(message) = &record.error {
        shown.add("error", &json!({ "message": message }));
    }
    shown.add_printed("holdfast", text);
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

/// Whether the target does not exist, which is not an error in Vault's records.
const fn is_absence(refusal: &Refusal) -> bool {
    use Refusal::{Gone, Misdirected, NotFound};
    matches!(refusal, NotFound | Gone(_) | Misdirected(_))
}

/// Identifies the caller in `request`, and returns the `auth` object.
fn add_caller(request: &mut Members, subject: &Subject<'_>, hasher: &Hasher) -> Option<Members> {
    let token = subject.token.map_or_else(String::new, |it| hasher.text(it));
    request.add_safe("client_token", &token);
    let (mut auth, result) = (Members::with_capacity(PART_BYTES), subject.policy_result?);
    let Some((caller, details)) = subject.caller.zip(subject.token_details.as_ref()) else {
        result.add_to(&mut auth, subject.namespace);
        auth.add_safe("token_type", "default");
        return result.allowed.then_some(auth);
    };
    let accessor = hasher.text(&caller.accessor);
    request.add_safe("client_token_accessor", &accessor);
    request.add("client_id", &client_id(caller));
    auth.add_safe("client_token", &token);
    match &*caller.accessor {
        "" => auth.add("accessor", ""),
        _ => auth.add_safe("accessor", &accessor),
    }
    auth.add("display_name", &caller.display_name);
    auth.add("policies", &caller.policies);
    auth.add("entity_id", &caller.entity_id);
    if let Some(identity) = &caller.identity {
        auth.add("identity_policies", &identity.policies);
    }
    details.add_to(&mut auth, "remaining_uses");
    result.add_to(&mut auth, &caller.home);
    Some(auth)
}

fn operation(subject: &Subject<'_>) -> &'static str {
    match subject.operation {
        Operation::Read => "read",
        Operation::List => "list",
        Operation::Scan => "scan",
        Operation::Write if subject.policy_result.is_some_and(|it| it.creates) => "create",
        Operation::Write => "update",
        Operation::Patch => "patch",
        Operation::Delete => "delete",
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
        let name = part.strip_prefix('{').and_then(|part| part.strip_suffix('}'));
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
    let is_listing = matches!(subject.operation, Operation::List | Operation::Scan);
    if (is_listing || subject.path.is_directory()) && !path.ends_with('/') {
        path.push('/');
    }
    path
}

fn is_public(field: &Field) -> bool {
    field.sensitivity == Sensitivity::Public
}

/// Adds the parameters in body and query.
fn add_data(
    request: &mut Members,
    subject: &Subject<'_>,
    matched: Option<&Matched>,
    mount: &Mount<'_>,
    hasher: &Hasher,
) {
    let leaves_max = leaves_max(subject.caller.is_some());
    if is_large(subject.body.iter(), leaves_max) {
        return request.add_safe("data", &hasher.text(&json!(subject.body).to_string()));
    }
    if subject.query.len() > leaves_max {
        let whole = json!([subject.body, subject.query]);
        return request.add_safe("data", &hasher.text(&whole.to_string()));
    }
    // For a field that can be in both, the handler uses the body.
    let is_overridden = |name: &String| {
        let is_it = |field: &Field| field.place == Place::Input && field.name == name;
        subject.body.contains_key(name)
            && matched.is_some_and(|matched| matched.route.fields.iter().any(is_it))
    };
    let query: Map<String, Json> = (subject.query.iter())
        .filter(|(name, _)| !is_overridden(name))
        .map(|(name, value)| (name.clone(), value.as_str().into()))
        .collect();
    let accepts_payload = matched.is_some_and(|matched| matched.route.body == Body::Payload);
    let body = (subject.body.iter()).filter(|(name, _)| !query.contains_key(*name));
    let mut data = Vec::new();
    for (name, value) in body.chain(&query).filter(|(_, value)| !value.is_null()) {
        let is_payload = accepts_payload && !query.contains_key(name);
        let declared = |field: &&Field| {
            field.place != Place::Path
                && (field.name == name || field.older.contains(&name.as_str()))
        };
        let field = matched.and_then(|matched| matched.route.fields.iter().find(declared));
        let is_plain = |it: &Field| is_public(it) && value_of(it.kind, value.clone()).is_some();
        let shown = match field.is_some_and(is_plain) && is_short(value) {
            true => Some(Shown::Plain(value)),
            false => hasher.hide(name, value, mount.plain_request),
        };
        let name = match field.is_some() || is_payload || mount.plain_request.contains(name) {
            true => Cow::Borrowed(name),
            false => Cow::Owned(hasher.text(name)),
        };
        data.extend(shown.map(|shown| (name, shown)));
    }
    if !data.is_empty() {
        request.add_pairs("data", data);
    }
}

fn add_headers(request: &mut Members, subject: &Subject<'_>, hasher: &Hasher) {
    let mut shown = Vec::new();
    for (name, hash) in crate::settings::audited(subject.headers) {
        let values: Vec<_> = subject
            .client
            .headers
            .get_all(name)
            .iter()
            .map(|value| match String::from_utf8_lossy(value.as_bytes()) {
                value if hash => hasher.text(&value).into(),
                value => value,
            })
            .collect();
        shown.extend((!values.is_empty()).then_some((name, values)));
    }
    if !shown.is_empty() {
        request.add_pairs("headers", shown);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elastic_schema_takes_names_that_the_parser_reserves() {
        let record = r#"{"time":"t","type":"request","request":{"operation":"update","data":{"$serde_json::private::RawValue":"a"}}}"#;
        assert!(ecs(record).contains(record));
    }

    #[test]
    fn elastic_schema_names_outcome_and_caller() {
        let record = json!({
            "time": "t", "type": "response", "auth": { "display_name": "ann" },
            "request": { "operation": "read", "path": "kv/a", "remote_address": "10.0.0.1" },
            "error": "permission denied",
        });
        let shown: Json = serde_json::from_str(&ecs(&record.to_string())).unwrap();
        assert_eq!((&shown["@timestamp"], &shown["url"]["path"]), (&json!("t"), &json!("kv/a")));
        assert_eq!(shown["event"]["outcome"], "failure");
        assert_eq!(shown["event"]["type"], json!(["access"]));
        assert_eq!(shown["user"]["name"], "ann");
        assert_eq!(shown["holdfast"], record);
    }
}
