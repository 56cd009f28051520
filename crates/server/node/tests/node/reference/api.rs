//! `api.md`, `api/`, `openapi.json` and `vault-compatibility.md`, from the route declarations.

use super::node;
use super::page::{self, cell, code_list, table};
use holdfast_contract::{
    Body, Class, Field, FieldKind, Guard, Kind, Operation, Place, Route, Support,
};
use std::collections::BTreeSet;

/// The title of a kind, the name of its page, and its default mount path.
fn names(kind: &Kind) -> (String, String, String) {
    let name = match kind.version {
        "" => kind.name.to_owned(),
        version => format!("{}-v{version}", kind.name),
    };
    let (class, prefix, mount) = match (kind.class, kind.name) {
        (Class::Builtin, "system") => ("backend", "", "sys".to_owned()),
        (Class::Auth, _) | (_, "token") => ("auth method", "auth-", format!("auth/{}", kind.name)),
        _ => ("secrets engine", "secrets-", kind.name.to_owned()),
    };
    (format!("`{name}` {class}"), format!("{prefix}{name}.md"), mount)
}

/// The routes of a kind with their paths.
fn routes(kind: &Kind) -> impl Iterator<Item = (String, &'static Route)> {
    let (_, _, mount) = names(kind);
    let all = kind.routes.iter().copied().flatten();
    all.map(move |route| (format!("{mount}/{}", route.pattern), route))
}

fn describe_route(path: &str, route: &Route) -> String {
    let methods = code_list(route.methods.iter().map(|method| match method.operation {
        Operation::Read => "GET",
        Operation::List => "LIST",
        Operation::Scan => "SCAN",
        Operation::Write => "POST",
        Operation::Patch => "PATCH",
        Operation::Delete => "DELETE",
    }));
    let access = match route.guard {
        Guard::Token => "policy",
        Guard::Sudo => "policy with `sudo`",
        Guard::KeyHolder => "policy with `sudo`, or an unseal key share",
        Guard::Open => "unauthenticated",
        Guard::OptionalToken => "optional token",
        Guard::AnyToken => "any token",
        Guard::WrappingToken => "wrapping token",
    };
    let summary = cell(route.summary);
    let mut text = format!("## `{path}`\n\n{summary}\n\nMethods: {methods}. Access: {access}.");
    if route.exists.is_some() && route.exists_if_as_vault != Some(false) {
        text += " Creating requires the `create` capability.";
    }
    if route.exists_if_as_vault.is_some() {
        text += " The capability of a first write depends on [`vault_create_update`](../../guides/policies.md#create-and-update).";
    }
    if route.body == Body::Payload {
        text += " The body can have arbitrary keys.";
    }
    if route.fields.is_empty() {
        return text + "\n\n";
    }
    let rows = route.fields.iter().map(describe_field);
    format!("{text}\n{}", table("Field | Type | Description", rows))
}

fn describe_field(field: &Field) -> String {
    let kind = match field.kind {
        FieldKind::Text | FieldKind::Name => "string",
        FieldKind::Integer => "integer",
        FieldKind::Boolean => "boolean",
        FieldKind::Duration => "duration",
        FieldKind::TextList | FieldKind::StatementList | FieldKind::NameList => "list",
        FieldKind::IntegerList => "list of integers",
        FieldKind::TextMap => "map",
        FieldKind::Object => "object",
        FieldKind::Any => "any",
    };
    let place = match field.place {
        Place::Path => ", in the path",
        Place::Query => ", in the query",
        Place::Authorization => ", in `Authorization`",
        Place::Input if field.required => ", required",
        Place::Input => "",
    };
    let mut help = match field.support {
        Support::Enforced => String::new(),
        Support::Inert { default } => format!("**Inert**, default `{default}`. "),
        Support::Refused { default } => format!("**Refused** unless `{default}`. "),
    } + &cell(field.help);
    if !field.older.is_empty() {
        help += &format!(" Also accepted as {}.", code_list(field.older));
    }
    format!("`{}` | {kind}{place} | {help}", field.name)
}

#[test]
fn api_reference_is_current() {
    let (mut index, mut files) = (BTreeSet::new(), BTreeSet::new());
    for kind in node::service().kinds().iter() {
        let (title, file, mount) = names(kind);
        let summary = cell(kind.summary);
        let mut text = format!(
            "# API of the {title}\n\n{summary}\n\nPaths are relative to `/v1/`, for a mount at \
             `{mount}/`. This page is generated; [HTTP API](../api.md) explains how to read it.\n\n"
        );
        text.extend(routes(kind).map(|(path, route)| describe_route(&path, route)));
        page::replace(&format!("api/{file}"), &format!("{}\n", text.trim_end()));
        let row = format!("[{title}](api/{file}) | `{mount}/` | {summary}");
        index.insert((kind.name != "system", file.clone(), row));
        files.insert(page::path("api").join(file));
    }
    for entry in std::fs::read_dir(page::path("api")).unwrap() {
        let file = entry.unwrap().path();
        assert!(files.contains(&file), "delete {}", file.display());
    }
    let rows = index.into_iter().map(|(_, _, row)| row);
    let index = table("Page | Default path | Description", rows);
    page::fill("api.md", |_| format!("\n{index}"));
}

#[tokio::test]
async fn openapi_reference_is_current() {
    let mut document = node::read("sys/internal/specs/openapi").await;
    // OpenAPI requires the field, and a release must not make the file stale.
    document["info"]["version"] = "v1".into();
    page::replace("openapi.json", &format!("{document:#}\n"));
}

/// The list that the comparison with Vault uses too, as a table for each area.
fn deliberate_differences() -> String {
    let list: toml::Table = page::read("vault-differences.toml").parse().unwrap();
    let entries = list["difference"].as_array().unwrap();
    let areas = entries.chunk_by(|a, b| a["area"] == b["area"]).map(|entries| {
        let row = |entry: &toml::Value| {
            ["vault", "holdfast", "reason"]
                .map(|key| cell(entry[key].as_str().unwrap()))
                .join(" | ")
        };
        let rows = table("Vault | Holdfast | Reason", entries.iter().map(row));
        format!("### {}\n{rows}", entries[0]["area"].as_str().unwrap())
    });
    format!("\n\n{}", areas.collect::<String>())
}

#[test]
fn compatibility_reference_is_current() {
    let all: Vec<_> = node::service().kinds().iter().flat_map(routes).collect();
    page::fill("vault-compatibility.md", |marker| {
        if marker == "differences" {
            return deliberate_differences();
        }
        // Routes share declarations, so each row collects the paths of one declaration.
        let mut rows: Vec<(String, BTreeSet<&str>)> = Vec::new();
        for (path, route) in &all {
            for field in route.fields {
                let (("inert", Support::Inert { default })
                | ("refused", Support::Refused { default })) = (marker, field.support)
                else {
                    continue;
                };
                let row = format!("`{}` | `{default}` | {}", field.name, cell(field.help));
                match rows.iter_mut().find(|(known, _)| *known == row) {
                    Some((_, paths)) => paths.extend([path.as_str()]),
                    None => rows.push((row, [path.as_str()].into())),
                }
            }
        }
        rows.sort_by(|(_, a), (_, b)| a.cmp(b));
        let row = |(row, paths)| format!("{} | {row}", code_list(paths));
        let head = "Routes | Field | Default | Reason";
        format!("\n{}", table(head, rows.into_iter().map(row)))
    });
}
