//! Every request field that Vault has on one of our routes is declared: as enforced, inert or refused.
//!
//! The files in `vault_fields/` list them, from Vault's OpenAPI document: a path and its fields on each line.

use holdfast_contract::{
    Class, Field, Kind, Kinds, Operation, Place, Support, route_call, value_of,
};
use holdfast_fixture::{TestCluster, expect_text};
use holdfast_types::CanonPath;
use serde_json::json;

/// The kind that serves a path of Vault's document, and the path below its mount.
fn kind_of<'a>(kinds: &Kinds, path: &'a str) -> Option<(&'static Kind, &'a str)> {
    let (mount, rest) = path.strip_prefix('/')?.split_once('/')?;
    let (class, name, version, rest) = match (mount, rest.split_once('/')) {
        ("auth", Some(("token", rest))) => (Class::Builtin, "token", "", rest),
        ("auth", Some((name, rest))) => (Class::Auth, name, "", rest),
        ("sys", _) => (Class::Builtin, "system", "", rest),
        ("identity" | "cubbyhole", _) => (Class::Builtin, mount, "", rest),
        ("secret", _) => (Class::Secret, "kv", "2", rest),
        _ => (Class::Secret, mount, "", rest),
    };
    Some((kinds.find(class, name, version)?, rest))
}

/// The fields of the routes that serve a path with any operation; `None` if there is no route.
fn declared(kinds: &Kinds, path: &str) -> Option<Vec<&'static Field>> {
    use Operation::{Delete, List, Patch, Read, Write};
    let (kind, rest) = kind_of(kinds, path)?;
    let path = CanonPath::parse(&rest.replace(['{', '}'], "_")).ok()?;
    let routes: Vec<_> = [Read, List, Write, Patch, Delete]
        .into_iter()
        .filter_map(|operation| route_call(kind.routes, operation, &path).ok())
        .collect();
    let fields = routes.iter().flat_map(|matched| matched.route.fields);
    (!routes.is_empty()).then(|| fields.collect())
}

#[tokio::test]
async fn routes_declare_all_fields_of_vault() {
    let cluster = TestCluster::open().await;
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/request/vault_fields");
    let (mut checked, mut missing) = (0, Vec::new());
    for file in std::fs::read_dir(folder).unwrap() {
        let file = file.unwrap().path();
        if file.extension().is_none_or(|extension| extension != "txt") {
            continue;
        }
        for line in std::fs::read_to_string(file).unwrap().lines() {
            let mut words = line.split_whitespace();
            let Some(path) = words.next().filter(|path| !path.starts_with('#')) else {
                continue;
            };
            let Some(fields) = declared(cluster.node.0.kinds(), path) else {
                missing.push(format!("{path}: no route"));
                continue;
            };
            for name in words {
                checked += 1;
                let is_it = |field: &&Field| field.place != Place::Path && field.is_called(name);
                if !fields.iter().any(is_it) {
                    missing.push(format!("{path}: {name}"));
                }
            }
        }
    }
    assert!(checked > 0, "{folder} lists no fields");
    assert!(missing.is_empty(), "not declared:\n{}", missing.join("\n"));
}

#[tokio::test]
async fn inert_and_refused_fields_have_a_reason_and_a_default_of_their_kind() {
    let cluster = TestCluster::open().await;
    let tables = cluster.node.0.kinds().iter().flat_map(|kind| kind.routes);
    for route in tables.copied().flatten() {
        let fields = route.fields.iter();
        for field in fields.filter(|field| field.support != Support::Enforced) {
            let default = field.default().and_then(|raw| value_of(field.kind, raw));
            let is_complete = default.is_some() && !field.help.is_empty();
            assert!(is_complete, "{}: {}", route.pattern, field.name);
        }
    }
}

#[tokio::test]
async fn sync_destination_refuses_restrictions_that_it_would_not_enforce() {
    let cluster = TestCluster::open().await;
    let body = json!({ "region": "eu-west-1", "allowed_ports": [443] });
    expect_text(cluster.write("sys/sync/destinations/aws-sm/a", body).await, "allowed_ports");
}

#[tokio::test]
async fn openapi_document_shows_the_support_of_fields() {
    let cluster = TestCluster::open().await;
    let document = cluster.data("sys/internal/specs/openapi?generic_mount_paths=true").await;
    let write = &document["paths"]["/auth/{ldap_mount_path}/config"]["post"];
    let fields = &write["requestBody"]["content"]["application/json"]["schema"]["properties"];
    for (name, support) in
        [("url", "enforced"), ("deny_null_bind", "inert"), ("rotation_period", "refused")]
    {
        assert_eq!(fields[name]["x-holdfast-support"], support, "{name}");
    }
    assert_eq!(fields["deny_null_bind"]["default"], true);
    assert_eq!(fields["token_ttl"]["x-holdfast-older-names"], json!(["ttl"]));
}
