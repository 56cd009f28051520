//! `sys/plugins`: the catalog of what is built in. There are no external plugins.

use super::mounts::{OPENLDAP, PLUGIN_VERSION};
use holdfast_contract::{
    Call, Class, Context, Field, FieldKind, Guard, Method, Refusal, Reply, Route, mounts,
};
use holdfast_types::uuid_v4;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

const TYPES: [&str; 3] = ["auth", "database", "secret"];

const fn field(name: &'static str, kind: FieldKind, help: &'static str) -> Field {
    Field::new(name, kind, help).public()
}

const TYPE: Field = field("type", FieldKind::Text, "`auth`, `database` or `secret`.").in_path();
const NAME: Field = field("name", FieldKind::Text, "Name of the plugin.").in_path();
const SCOPE: Field = Field::inert(
    "scope",
    FieldKind::Text,
    "\"\"",
    "No node keeps a plugin's state in memory.",
);

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "plugins/catalog",
        "Lists the built-in secrets engines, auth methods and database plugins.",
        &[],
        &[Method::read(catalog)],
    ),
    Route::new(
        "plugins/catalog/{type}",
        "Lists the built-in plugins of a type.",
        &[TYPE],
        &[Method::list(list)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "plugins/catalog/{type}/{name}",
        "Shows a built-in plugin. Registering one is refused, and deleting changes nothing.",
        &[
            TYPE,
            NAME,
            field("version", FieldKind::Text, "The version to show."),
        ],
        &[
            Method::read(read),
            Method::write(register),
            Method::delete(deregister),
        ],
    )
    .guard(Guard::Sudo),
    Route::new(
        "plugins/reload/backend",
        "Checks that a plugin or the mounts exist. They have no state in memory to reload.",
        &[
            field("plugin", FieldKind::Text, "Name of the plugin."),
            field("mounts", FieldKind::TextList, "Paths of the mounts."),
            SCOPE,
        ],
        &[Method::query(reload_backend)],
    ),
    Route::new(
        "plugins/reload/{type}/{name}",
        "Checks that a plugin exists. It has no state in memory to reload.",
        &[TYPE, NAME, SCOPE],
        &[Method::query(reload_plugin)],
    ),
];

/// The names of the plugins of a type, sorted.
fn names(ctx: &Context<'_>, of: &str) -> BTreeSet<&'static str> {
    let kinds = |class| {
        let kinds = ctx.kinds.iter().filter(move |kind| kind.class == class);
        kinds.map(|kind| kind.name)
    };
    match of {
        "auth" => kinds(Class::Auth).collect(),
        "database" => holdfast_engines::database_plugins().collect(),
        "secret" => kinds(Class::Secret).chain([OPENLDAP]).collect(),
        _ => BTreeSet::new(),
    }
}

fn described(of: &str, name: &str) -> Json {
    json!({
        "type": of,
        "name": name,
        "version": PLUGIN_VERSION,
        "builtin": true,
        "deprecation_status": "supported",
    })
}

fn catalog(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let (mut reply, mut detailed) = (Reply::none(), Vec::new());
    for of in TYPES {
        let names = names(ctx, of);
        detailed.extend(names.iter().map(|name| described(of, name)));
        reply = reply.with(of, Vec::from_iter(names));
    }
    Ok(reply.with("detailed", detailed))
}

fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let names = names(ctx, call.param("type"));
    Reply::keys(names.into_iter().map(str::to_owned).collect())
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (of, name) = (call.param("type"), call.param("name"));
    let version = call.fields.text("version").unwrap_or_default();
    if !names(ctx, of).contains(name) || !["", PLUGIN_VERSION].contains(&version) {
        return Err(Refusal::NotFound);
    }
    let reply = Reply::json(described(of, name)).with("args", Json::Null);
    Ok(reply.with("command", "").with("sha256", ""))
}

fn register(_: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let text = "Holdfast does not run external plugins; sys/plugins/catalog lists what is built in";
    Err(Refusal::Invalid(text.to_owned()))
}

/// As in Vault, a built-in plugin stays.
fn deregister(_: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    Ok(Reply::none())
}

fn reloaded(ctx: &Context<'_>, exists: bool) -> Reply {
    let mut id = [0; 16];
    ctx.txn.fill_random(&mut id);
    let reply = Reply::json(json!({ "reload_id": uuid_v4(id) }));
    if exists {
        reply
    } else {
        reply.warn("no plugins were reloaded")
    }
}

fn reload_plugin(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let exists = names(ctx, call.param("type")).contains(call.param("name"));
    Ok(reloaded(ctx, exists))
}

fn reload_backend(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let plugin = call.fields.text("plugin").unwrap_or_default();
    let paths = call.fields.texts("mounts").unwrap_or_default();
    if plugin.is_empty() == paths.is_empty() {
        let text = "plugin or mounts must be provided, but not both";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    for path in paths {
        if mounts::at(ctx.txn, ctx.namespace, path)?.is_none() {
            return Err(Refusal::field("mounts", "contains a path without a mount"));
        }
    }
    let is_known = TYPES.iter().any(|of| names(ctx, of).contains(plugin));
    Ok(reloaded(ctx, is_known || plugin.is_empty()))
}
