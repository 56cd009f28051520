//! Routes that declare `Rewrite::Merges` keep what a write leaves out. The web UI relies on it.
//!
//! `rewrites.txt` has an object for each: its path, and the body that creates it.

use holdfast_contract::{Class, FieldKind, Place, Rewrite, Route};
use holdfast_fixture::TestCluster;
use serde_json::{Value as Json, json};

#[tokio::test]
async fn merging_routes_keep_the_fields_that_a_write_leaves_out() {
    let cluster = TestCluster::open().await;
    cluster.post("sys/mounts/ca", json!({ "type": "pki" })).await;
    let root = json!({ "common_name": "ca", "key_type": "ec" });
    cluster.post("ca/root/generate/internal", root).await;
    let certificate = cluster.data("ca/cert/ca").await["certificate"].to_string();
    let objects = include_str!("rewrites.txt").replace("CERTIFICATE", &certificate);
    let mut checked = 0;
    // The routes of `oidc` are those of `jwt`, and routes by ID share their handlers with those by name.
    for kind in cluster.node.0.kinds().iter().filter(|kind| kind.name != "oidc") {
        let name = if kind.version == "2" { "kv-v2" } else { kind.name };
        let mount = match (kind.class, name) {
            (Class::Auth, _) | (_, "token") => format!("auth/{name}"),
            _ => name.replace("system", "sys"),
        };
        if kind.class != Class::Builtin && objects.contains(&format!("{mount}/")) {
            let table = if kind.class == Class::Auth { "auth" } else { "mounts" };
            cluster.post(&format!("sys/{table}/{name}"), json!({ "type": name })).await;
        }
        for route in kind.routes.iter().copied().flatten() {
            if route.rewrite != Rewrite::Merges || route.pattern.ends_with("{id}") {
                continue;
            }
            let path = match route.pattern.split_once('{') {
                Some((folder, _)) => format!("{mount}/{folder}x"),
                None => format!("{mount}/{}", route.pattern),
            };
            let body = objects.lines().find_map(|line| line.strip_prefix(&path));
            check(&cluster, route, &path, body.expect(&path).parse().unwrap()).await;
            checked += 1;
        }
    }
    assert_eq!(checked, objects.lines().count());
}

/// Gives each field that accepts it another value than its default, and then writes none.
async fn check(cluster: &TestCluster, route: &Route, path: &str, mut body: Json) {
    cluster.post(path, body.clone()).await;
    let defaults = cluster.data(path).await;
    for field in route.fields.iter().filter(|field| field.place == Place::Input) {
        let Some(default) = defaults.get(field.name).filter(|_| body[field.name].is_null()) else {
            continue;
        };
        let mut next = body.clone();
        next[field.name] = match field.kind {
            // These would make the mount contact other systems, or refuse further writes.
            _ if ["url", "rotation", "metadata_cas"]
                .iter()
                .any(|word| field.name.contains(word)) =>
            {
                continue;
            }
            FieldKind::Boolean => json!(*default != true),
            FieldKind::Integer | FieldKind::Duration => json!(7200),
            FieldKind::TextMap | FieldKind::Object => json!({ "a": "b" }),
            _ => json!(field.choices.last().unwrap_or(&"127.0.0.1")),
        };
        if cluster.write(path, next.clone()).await.is_ok() {
            body = next;
        }
    }
    let before = cluster.data(path).await;
    cluster.post(path, json!({})).await;
    let after = cluster.data(path).await;
    for (name, value) in &before {
        if !["last_update_time", "updated_time", "modify_index"].contains(&name.as_str()) {
            assert_eq!(after.get(name), Some(value), "{path}: {name}");
        }
    }
}
