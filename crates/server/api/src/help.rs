//! HELP and `?help=1`: a text about a path or a mount, and its part of the OpenAPI document.

use crate::dispatch::{Dispatch, Origin};
use holdfast_contract::{Incoming, Operation, Refusal, Reply};
use holdfast_request::Answer;
use holdfast_types::CanonPath;
use serde_json::{Map, Value as Json, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Answers a request for help. It needs a token, like the OpenAPI document.
pub(crate) async fn answer(dispatch: &Dispatch, incoming: Incoming, origin: &Origin) -> Answer {
    let path = incoming.path.as_str().to_owned();
    let read = |at: &str| {
        CanonPath::parse(at).ok().map(|path| Incoming {
            request_id: incoming.request_id.clone(),
            operation: Operation::Read,
            path,
            namespace: incoming.namespace.clone(),
            token: incoming.token.clone(),
            body: Map::new(),
            query: Vec::new(),
            client: incoming.client.clone(),
            freshness: incoming.freshness,
        })
    };
    let Some(request) = read("sys/internal/specs/openapi") else {
        return refused(&incoming, Refusal::NotFound);
    };
    let description = dispatch.answer(request, origin).await;
    let Ok(Reply { data: Some(document), .. }) = &description.result else {
        return description;
    };
    let (mut prefix, mut rest) = ("/sys".to_owned(), path.strip_prefix("sys"));
    if path != "sys" && !path.starts_with("sys/") {
        // The document has the mount's type instead of its path.
        let Some(request) = read(&format!("sys/internal/ui/mounts/{path}")) else {
            return refused(&incoming, Refusal::NotFound);
        };
        let mount = dispatch.answer(request, origin).await;
        if is_of_plugin(&mount) {
            let mut request =
                Incoming { operation: Operation::Read, query: Vec::new(), ..incoming };
            request.client.wants_help = true;
            return dispatch.answer(request, origin).await;
        }
        let found =
            mount.result.as_ref().ok().and_then(|reply| below_mount(reply.data.as_ref()?, &path));
        (prefix, rest) = match found {
            Some((prefix, rest)) => (prefix, Some(rest)),
            // Auth methods are also described at the names of their types.
            None if path.starts_with("auth/") => (String::new(), Some(&*path)),
            None if mount.result.is_err() => return mount,
            None => return refused(&incoming, Refusal::NotFound),
        };
    }
    let rest = rest.unwrap_or_default().trim_matches('/');
    match fragment(document, &prefix, rest) {
        Some(help) => Answer { result: Ok(Reply::bare(help)), ..description },
        None => refused(&incoming, Refusal::NoRoute("unsupported path".to_owned())),
    }
}

/// An external plugin has its own help texts.
fn is_of_plugin(mount: &Answer) -> bool {
    let data = mount.result.as_ref().ok().and_then(|reply| reply.data.as_ref());
    data.and_then(|data| data.get("running_sha256")).is_some_and(|checksum| checksum != "")
}

fn refused(incoming: &Incoming, refusal: Refusal) -> Answer {
    Answer {
        result: Err(refusal),
        request_id: incoming.request_id.clone(),
        mount_type: String::new(),
        index: None,
        age_ms: None,
        is_local: false,
        rate: None,
    }
}

/// The mount as in the OpenAPI document, and the rest of the path: `secret/data/a` becomes
/// `/{kv_v2_mount_path}` and `/data/a`.
fn below_mount<'a>(mount: &Map<String, Json>, path: &'a str) -> Option<(String, &'a str)> {
    let at = mount.get("path")?.as_str()?.trim_end_matches('/');
    let kind = mount.get("type")?.as_str()?;
    let is_auth = mount.get("accessor")?.as_str()?.starts_with("auth_");
    let rest = path.strip_prefix("auth/").filter(|_| is_auth).unwrap_or(path).strip_prefix(at)?;
    let prefix = match mount.get("options")?.get("version").and_then(Json::as_str) {
        _ if is_auth => format!("/auth/{kind}"),
        Some(version) => format!("/{{{kind}_v{version}_mount_path}}"),
        None => format!("/{kind}"),
    };
    Some((prefix, rest))
}

/// The help for a path in a mount, or for the whole mount if `rest` is empty.
fn fragment(document: &Map<String, Json>, prefix: &str, rest: &str) -> Option<Json> {
    let start = format!("{prefix}/");
    let all = document
        .get("paths")?
        .as_object()?
        .iter()
        .filter_map(|(template, item)| Some((template.strip_prefix(&start)?, item)));
    let (help, items): (String, Vec<_>) = if rest.is_empty() {
        let items: Vec<_> = all.collect();
        let lines = items.iter().map(|(template, item)| entry(template, item));
        (format!("## PATHS\n{}", lines.collect::<String>()), items)
    } else {
        let fitting = all.filter(|(template, _)| matches(template, rest));
        // The most specific template. A final slash only marks a list.
        let (template, item) = fitting.min_by_key(|(template, _)| {
            let parts = template.trim_end_matches('/').split('/');
            let literals = parts.clone().filter(|part| !part.starts_with('{'));
            Reverse((literals.count(), parts.count(), !template.ends_with('/')))
        })?;
        let help = format!(
            "Request:        {rest}\nMatching Route: {template}\n\n{}\n\n## PARAMETERS\n{}",
            text(&item["description"]),
            parameters(item),
        );
        (help, vec![(template, item)])
    };
    let whole = |(template, item): (&str, &Json)| (format!("{start}{template}"), item.clone());
    let paths = Json::Object(items.into_iter().map(whole).collect());
    let mut schemas = Map::new();
    if let Some(components) = document.get("components") {
        copy_referenced(&paths, &components["schemas"], &mut schemas);
    }
    Some(json!({
        "help": help,
        "see_also": null,
        "openapi": {
            "openapi": document.get("openapi"), "info": document.get("info"), "paths": paths,
            "components": { "schemas": schemas },
        },
    }))
}

/// Copies the schemas that a part of the document refers to, directly or through other schemas.
fn copy_referenced(part: &Json, schemas: &Json, copied: &mut Map<String, Json>) {
    if let Some((_, name)) = text(&part["$ref"]).rsplit_once('/')
        && !copied.contains_key(name)
    {
        copied.insert(name.to_owned(), schemas[name].clone());
        copy_referenced(&schemas[name], schemas, copied);
    }
    let members = part.as_object().into_iter().flat_map(Map::values);
    for member in members.chain(part.as_array().into_iter().flatten()) {
        copy_referenced(member, schemas, copied);
    }
}

fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}

fn entry(title: &str, described: &Json) -> String {
    format!("\n    {title}\n        {}\n", text(&described["description"]))
}

/// The parameters in the path, the query and the body, sorted.
fn parameters(item: &Json) -> String {
    let mut found = BTreeMap::new();
    let lists = [&item["parameters"], &item["get"]["parameters"]];
    for named in lists.into_iter().filter_map(Json::as_array).flatten() {
        found.insert(text(&named["name"]), (&named["schema"], named));
    }
    let body = &item["post"]["requestBody"]["content"]["application/json"]["schema"];
    for (name, schema) in body["properties"].as_object().into_iter().flatten() {
        found.insert(name, (schema, schema));
    }
    let shown = found.into_iter().map(|(name, (schema, described))| {
        let kind = schema["format"].as_str().or(schema["type"].as_str());
        entry(&format!("{name} ({})", kind.unwrap_or("any")), described)
    });
    shown.collect()
}

/// Whether a path matches a template. The last parameter matches the rest of the path.
fn matches(template: &str, path: &str) -> bool {
    let mut given = path.trim_end_matches('/').split('/');
    let mut parts = template.trim_end_matches('/').split('/').peekable();
    while let Some(part) = parts.next() {
        let Some(component) = given.next() else {
            return false;
        };
        if part == component {
            continue;
        }
        if !part.starts_with('{') || part.ends_with("_mount_path}") {
            return false;
        }
        if parts.peek().is_none() {
            return true;
        }
    }
    given.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_matches_its_paths() {
        assert!(matches("/sys/health", "/sys/health"));
        assert!(matches("/sys/policies/acl/{name}", "/sys/policies/acl/a"));
        assert!(matches("/{kv_v2_mount_path}/data/{path}", "/{kv_v2_mount_path}/data/a/b"));
        assert!(!matches("/{kv_v2_mount_path}/data/{path}", "/{kv_v1_mount_path}/data/a"));
        assert!(!matches("/sys/health", "/sys/health/x"));
        assert!(!matches("/sys/policies/acl/{name}", "/sys/policies/acl"));
        assert!(!matches("/sys/mounts", "/sys/policies"));
    }

    #[test]
    fn help_describes_the_most_specific_path_or_the_mount() {
        let name =
            json!({ "name": "name", "description": "Name.", "schema": { "type": "string" } });
        let document = json!({ "paths": {
            "/t/keys/{name}": { "description": "Key." },
            "/t/keys/{name}/config": { "description": "Config.", "parameters": [name] },
            "/tt/x": {},
        } });
        let help = |rest| fragment(document.as_object().unwrap(), "/t", rest);
        let found = help("keys/a/config").unwrap();
        let end = "Config.\n\n## PARAMETERS\n\n    name (string)\n        Name.\n";
        assert!(text(&found["help"]).ends_with(end), "{found}");
        assert_eq!(found["openapi"]["paths"].as_object().unwrap().len(), 1);
        let found = help("").unwrap();
        assert!(text(&found["help"]).contains("    keys/{name}\n        Key.\n"));
        assert_eq!(found["openapi"]["paths"].as_object().unwrap().len(), 2);
        assert!(help("y").is_none());
    }

    #[test]
    fn path_below_a_mount_uses_the_type() {
        for (at, kind, accessor, version, path, prefix) in [
            ("t/kv/", "kv", "kv_1", Some("2"), "t/kv/a", "/{kv_v2_mount_path}"),
            ("ca/", "pki", "pki_1", None, "ca/a", "/pki"),
            ("us/", "jwt", "auth_jwt_1", None, "auth/us/a", "/auth/jwt"),
        ] {
            let mount = json!({
                "path": at, "type": kind, "accessor": accessor, "options": { "version": version },
            });
            let found = below_mount(mount.as_object().unwrap(), path);
            assert_eq!(found, Some((prefix.to_owned(), "/a")));
        }
    }
}
