//! Finds the routes and fields that both servers declare, in their OpenAPI documents.

use serde_json::{Map, Value, json};

/// A route of Vault that Holdfast has too.
pub(super) struct Route {
    /// Vault's pattern, such as `pki/roles/{name}`.
    pub(super) pattern: String,
    pub(super) methods: Vec<&'static str>,
    /// The fields of a write that Holdfast accepts, each with a valid value that is not the default.
    pub(super) fields: Vec<(String, Value)>,
}

impl Route {
    pub(super) fn has(&self, method: &str) -> bool {
        self.methods.contains(&method)
    }
}

pub(super) fn shared_routes(vault: &Value, holdfast: &Value) -> Vec<Route> {
    let ours: Vec<(String, &Value)> =
        members(&holdfast["paths"]).map(|(path, item)| (at_default_mount(path), item)).collect();
    let route = |(path, item): (&String, &Value)| {
        let pattern = path.trim_matches('/');
        // Of several patterns that match, the server chooses the most specific one.
        let matching = ours.iter().filter(|(own, _)| serves(own, pattern));
        let rank =
            |(own, item): &&(String, &Value)| (own.matches('{').count(), item["post"].is_null());
        let (_, own) = matching.min_by_key(rank)?;
        Some(Route {
            pattern: pattern.to_owned(),
            methods: methods(item),
            fields: fields(body(vault, item), body(holdfast, own)),
        })
    };
    members(&vault["paths"]).filter_map(route).collect()
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flat_map(Map::iter)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Turns `/{kv_v2_mount_path}/config` into `kv_v2/config`.
fn at_default_mount(path: &str) -> String {
    let path = path.trim_matches('/');
    let mounted = path.strip_prefix('{').and_then(|rest| rest.split_once("_mount_path}"));
    mounted.map_or_else(|| path.to_owned(), |(mount, rest)| format!("{mount}{rest}"))
}

fn serves(own: &str, pattern: &str) -> bool {
    // Holdfast declares tuning with the mount, whose path can have any number of components.
    let pattern = pattern.trim_end_matches("/tune").replace("mounts/auth/", "mounts/");
    let mut components = own.split('/').zip(pattern.split('/'));
    own.matches('/').count() == pattern.matches('/').count()
        && components.all(|(own, other)| own == other || own.starts_with('{'))
}

fn methods(item: &Value) -> Vec<&'static str> {
    let mut parameters = items(&item["get"]["parameters"]);
    let lists = parameters.any(|one| one["name"] == "list" && one["required"] == true);
    let read = if lists { "LIST" } else { "GET" };
    let all = [("get", read), ("post", "POST"), ("patch", "PATCH"), ("delete", "DELETE")];
    all.into_iter().filter(|(key, _)| !item[key].is_null()).map(|(_, method)| method).collect()
}

/// The properties of the body of a write.
fn body<'a>(document: &'a Value, item: &'a Value) -> &'a Value {
    let schema = &item["post"]["requestBody"]["content"]["application/json"]["schema"];
    let reference = schema["$ref"].as_str().and_then(|name| name.strip_prefix('#'));
    &reference.and_then(|at| document.pointer(at)).unwrap_or(schema)["properties"]
}

fn fields(vault: &Value, holdfast: &Value) -> Vec<(String, Value)> {
    let mut shared = Vec::new();
    for (name, own) in members(holdfast) {
        let older = items(&own["x-holdfast-older-names"]).filter_map(Value::as_str);
        for name in older.chain([name.as_str()]) {
            if own["x-holdfast-support"] != "refused" && !vault[name].is_null() {
                shared.push((name.to_owned(), sample(own, &vault[name])));
            }
        }
    }
    shared.sort_by(|(a, _), (b, _)| a.cmp(b));
    shared
}

fn sample(own: &Value, vault: &Value) -> Value {
    let is_new = |choice: &&Value| **choice != vault["default"] && *choice != "";
    if let Some(choice) = items(&vault["enum"]).find(is_new) {
        return choice.clone();
    }
    match own["type"].as_str() {
        _ if own["format"] == "duration" || vault["format"] == "duration" => json!("90m"),
        Some("boolean") => json!(vault["default"] != true),
        Some("integer") => json!(7),
        Some("array") if own["items"]["type"] == "integer" => json!([1]),
        // Neither sorted nor in lower case, so that it shows which of them a server does.
        Some("array") => json!(["second", "First"]),
        Some("object") => json!({ "Key": "value" }),
        _ => json!("Example"),
    }
}
