//! Generates the OpenAPI 3 document from the route declarations.

mod responses;

use holdfast_contract::{
    Body, Class, Field, FieldKind, Fields, Guard, Kind, Kinds, Operation, Place, Route,
    Sensitivity, Support,
};
use responses::{ComponentSchemas, DeclaredOperation};
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeSet;

/// The OpenAPI document.
pub(crate) fn document(kinds: &Kinds, fields: &Fields) -> Json {
    let generic = fields.boolean("generic_mount_paths") == Some(true);
    let (mut paths, mut routing) = (Map::new(), Map::new());
    let mut schemas = ComponentSchemas::default();
    for kind in kinds.iter() {
        let (mount, tag) = match (kind.class, kind.name) {
            (Class::Builtin, "system") => ("/sys".to_owned(), "system"),
            (Class::Builtin, "token") => ("/auth/token".to_owned(), "auth"),
            (Class::Auth, name) if generic => (format!("/auth/{{{name}_mount_path}}"), "auth"),
            (Class::Secret, name) if generic && kind.version.is_empty() => {
                (format!("/{{{name}_mount_path}}"), "secrets")
            }
            (Class::Auth, name) => (format!("/auth/{name}"), "auth"),
            (_, name) if kind.version.is_empty() => (format!("/{name}"), "secrets"),
            (_, name) => (format!("/{{{name}_v{}_mount_path}}", kind.version), "secrets"),
        };
        add(&mut paths, &mut schemas, &mount, tag, kind);
        let class = if tag == "auth" { "auth/" } else { "" };
        let name = format!("{class}{}{}", kind.name, kind.version.trim_matches('1'));
        let routes = kind.routes.iter().copied().flatten();
        routing.insert(name, routes.map(routing_line).collect());
    }
    json!({
        "openapi": "3.0.2",
        "info": {
            "title": "Holdfast API",
            "description": "Secrets manager for fleets of services, compatible with the Vault HTTP API.",
            "version": env!("CARGO_PKG_VERSION"),
            "license": { "name": "Apache-2.0", "url": "https://www.apache.org/licenses/LICENSE-2.0" },
        },
        "servers": [{ "url": "/v1" }],
        "security": [{ "token": [] }],
        "paths": paths,
        "x-holdfast-routing": routing,
        "components": {
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            "schemas": schemas.0,
        },
    })
}

/// What `holdfast migrate replay` needs to route a request: the pattern, the guard, the operations, the parameters that
/// ignore case, and after `!` the refused fields.
fn routing_line(route: &Route) -> String {
    let is_name = |field: &&Field| field.place == Place::Path && field.kind == FieldKind::Name;
    let mut words = vec![route.pattern.to_owned(), format!("{:?}", route.guard)];
    words.extend(route.methods.iter().map(|it| format!("{:?}", it.operation)));
    let names = route.fields.iter().filter(is_name);
    words.extend(names.map(|field| field.name.to_owned()));
    let is_refused = |field: &&Field| matches!(field.support, Support::Refused { .. });
    let refused = route.fields.iter().filter(is_refused);
    words.extend(refused.map(|field| format!("!{}", field.name)));
    words.join(" ")
}

fn add(
    paths: &mut Map<String, Json>,
    schemas: &mut ComponentSchemas,
    mount: &str,
    tag: &str,
    kind: &Kind,
) {
    let routes = || kind.routes.iter().copied().flatten();
    let path = |route: &Route| format!("{mount}/{}", route.pattern.replace("*}", "}"));
    let has_read =
        |route: &&Route| route.methods.iter().any(|method| method.operation == Operation::Read);
    let readable: BTreeSet<String> = routes().filter(has_read).map(path).collect();
    for route in routes() {
        for method in route.methods {
            let mut path = path(route);
            let verb = match method.operation {
                Operation::Read => "get",
                Operation::List | Operation::Scan => {
                    // A path has one `get`. Vault describes the list at the path with a slash.
                    if readable.contains(&path) {
                        path.push('/');
                    }
                    "get"
                }
                Operation::Write => "post",
                Operation::Patch => "patch",
                Operation::Delete => "delete",
            };
            let described = describe(&path, route);
            // Routes can share a path. The first one decides, as in routing.
            let item = paths.entry(path).or_insert_with(|| json!({}));
            let mut operation = operation(route, tag, method.operation);
            let (id, declared) = identify(kind, route, method.operation);
            operation["operationId"] = Json::from(id);
            if let Some(content) = schemas.content(declared) {
                operation["responses"]["200"]["content"] = content;
            }
            for (key, value) in described.into_iter().chain([(verb.to_owned(), operation)]) {
                if item.get(&key).is_none() {
                    item[key] = value;
                }
            }
        }
    }
}

/// An operation's ID, and its declaration. A derived ID depends only on its own route, so that a new route renames no
/// method of a generated client.
fn identify(kind: &Kind, route: &Route, operation: Operation) -> (String, DeclaredOperation) {
    let mount = match (kind.class, kind.name, kind.version) {
        (Class::Builtin, "system", _) => "sys".to_owned(),
        (Class::Auth, name, _) | (Class::Builtin, name @ "token", _) => format!("auth/{name}"),
        (_, name, "") => name.to_owned(),
        (_, name, version) => format!("{name}-v{version}"),
    };
    let (method, verb) = match operation {
        Operation::Read => ("GET", "read"),
        Operation::List => ("LIST", "list"),
        Operation::Scan => ("SCAN", "scan"),
        Operation::Write => ("POST", "write"),
        Operation::Patch => ("PATCH", "patch"),
        Operation::Delete => ("DELETE", "delete"),
    };
    let pattern = route.pattern.replace("*}", "}");
    let declared = DeclaredOperation::of(method, &format!("{mount}/{pattern}"));
    let derived = || {
        format!("{mount} {verb} {}", pattern.replace('{', "by "))
            .split(|c: char| !c.is_ascii_alphanumeric())
            .filter(|word| !word.is_empty())
            .collect::<Vec<_>>()
            .join("-")
    };
    (declared.id.map_or_else(derived, str::to_owned), declared)
}

fn describe(path: &str, route: &'static Route) -> Map<String, Json> {
    let mut shown = Map::new();
    shown.insert("description".to_owned(), Json::from(route.summary));
    let parameters: Vec<Json> = path
        .split('/')
        .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
        .map(|name| {
            let field = route.fields.iter().find(|field| field.name == name);
            json!({
                "name": name, "in": "path", "required": true,
                "description": field.map_or("Path of the mount.", |field| field.help),
                "schema": { "type": "string" },
            })
        })
        .collect();
    if matches!(route.guard, Guard::Open | Guard::OptionalToken) {
        shown.insert("x-vault-unauthenticated".to_owned(), Json::Bool(true));
    }
    if matches!(route.guard, Guard::Sudo | Guard::KeyHolder) {
        shown.insert("x-vault-sudo".to_owned(), Json::Bool(true));
    }
    shown.insert("parameters".to_owned(), Json::Array(parameters));
    shown
}

fn operation(route: &'static Route, tag: &str, operation: Operation) -> Json {
    let has_body = matches!(operation, Operation::Write | Operation::Patch);
    let inputs: Vec<&Field> = route
        .fields
        .iter()
        .filter(|field| field.place == Place::Input || field.place == Place::Query && !has_body)
        .collect();
    let mut shown = json!({
        "summary": route.summary,
        "tags": [tag],
        "responses": { "200": { "description": "OK" }, "204": { "description": "no content" } },
    });
    if matches!(route.guard, Guard::Open) {
        shown["security"] = json!([]);
    }
    if has_body {
        if !inputs.is_empty() || route.body == Body::Payload {
            let properties: Map<String, Json> =
                inputs.iter().map(|field| (field.name.to_owned(), schema(field))).collect();
            let required: Vec<&str> =
                inputs.iter().filter(|field| field.required).map(|field| field.name).collect();
            let mut body = json!({ "type": "object", "properties": properties });
            if !required.is_empty() {
                body["required"] = Json::from(required);
            }
            if route.body == Body::Payload {
                body["additionalProperties"] = Json::Bool(true);
            }
            let media_type = match operation {
                Operation::Patch => "application/merge-patch+json",
                _ => "application/json",
            };
            shown["requestBody"] = json!({ "content": { media_type: { "schema": body } } });
        }
        return shown;
    }
    let mut parameters: Vec<Json> = inputs
        .iter()
        .map(|field| json!({ "name": field.name, "in": "query", "description": field.help, "schema": schema(field) }))
        .collect();
    if matches!(operation, Operation::List | Operation::Scan) {
        let name = if operation == Operation::List { "list" } else { "scan" };
        parameters.push(json!({ "name": name, "in": "query", "required": true, "schema": { "type": "string", "enum": ["true"] } }));
    }
    if !parameters.is_empty() {
        shown["parameters"] = Json::Array(parameters);
    }
    shown
}

fn schema(field: &Field) -> Json {
    let mut schema = match field.kind {
        FieldKind::Text | FieldKind::Name => json!({ "type": "string" }),
        FieldKind::Integer => json!({ "type": "integer" }),
        FieldKind::Boolean => json!({ "type": "boolean" }),
        FieldKind::Duration => json!({ "type": "string", "format": "duration" }),
        FieldKind::TextList | FieldKind::StatementList | FieldKind::NameList => {
            json!({ "type": "array", "items": { "type": "string" } })
        }
        FieldKind::IntegerList => json!({ "type": "array", "items": { "type": "integer" } }),
        FieldKind::TextMap | FieldKind::Object => json!({ "type": "object" }),
        FieldKind::Any => json!({}),
    };
    schema["description"] = Json::from(field.help);
    schema["x-holdfast-support"] = Json::from(match field.support {
        Support::Enforced => "enforced",
        Support::Inert { .. } => "inert",
        Support::Refused { .. } => "refused",
    });
    if let Some(default) = field.default() {
        schema["default"] = default;
    }
    if !field.older.is_empty() {
        schema["x-holdfast-older-names"] = Json::from(field.older);
    }
    if field.sensitivity == Sensitivity::Sensitive {
        schema["x-vault-displayAttrs"] = json!({ "sensitive": true });
    }
    schema
}
