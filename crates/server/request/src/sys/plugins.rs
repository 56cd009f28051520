//! `sys/plugins`: the catalog of what is built in, and of external plugins.

use super::mounts::{OPENLDAP, PLUGIN_VERSION};
use super::plugin_mounts;
use holdfast_contract::fields::public;
use holdfast_contract::{
    Call, Class, Field, FieldKind, Guard, Refusal, Reply, Route, SysContext, SysMethod, mounts,
};
use holdfast_host::plugin_catalog::{self, PluginType, Program};
use holdfast_types::uuid_v4;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

const TYPE: Field = public("type", FieldKind::Text, "`auth`, `database` or `secret`.").in_path();
const NAME: Field = public("name", FieldKind::Text, "Name of the plugin.").in_path();
const SCOPE: Field =
    Field::inert("scope", FieldKind::Text, "\"\"", "A reload always applies to all nodes.");
const NO_CONTAINERS: &str =
    "Plugins do not run in containers; put the binary into the plugin directory.";

static REGISTRATION: [Field; 10] = [
    TYPE,
    NAME,
    public(
        "version",
        FieldKind::Text,
        "Semantic version. A registration without one gets the version that the plugin reports.",
    ),
    public(
        "command",
        FieldKind::Text,
        "Name of the file in `plugins.directory`. Without `args`, arguments can follow after spaces.",
    ),
    public("sha256", FieldKind::Text, "SHA-256 checksum of the file, in hexadecimal.")
        .formerly(&["sha_256"]),
    Field::new("args", FieldKind::StatementList, "Arguments of the plugin.").resent(),
    Field::new(
        "env",
        FieldKind::StatementList,
        "Environment variables of the plugin, as `NAME=value`. They are never returned.",
    )
    .resent(),
    Field::refused("oci_image", FieldKind::Text, "\"\"", NO_CONTAINERS).public(),
    Field::refused("runtime", FieldKind::Text, "\"\"", NO_CONTAINERS).public(),
    Field::refused(
        "download",
        FieldKind::Boolean,
        "false",
        "Plugins are not downloaded; put the binary into the plugin directory.",
    )
    .public(),
];

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "plugins/catalog",
        "Lists the secrets engines, auth methods and database plugins.",
        &[],
        &[SysMethod::read(catalog)],
    ),
    Route::new(
        "plugins/catalog/{type}",
        "Lists the plugins of a type, except those that are registered with a version.",
        &[TYPE],
        &[SysMethod::list(list)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "plugins/catalog/{type}/{name}",
        "A plugin. Plugins are registered in the root namespace. Deleting a built-in plugin changes nothing.",
        &REGISTRATION,
        &[
            SysMethod::read(read),
            SysMethod::write(register),
            SysMethod::delete(deregister),
        ],
    )
    .guard(Guard::Sudo),
    Route::new(
        "plugins/reload/backend",
        "Restarts an external plugin, or the plugins of some mounts. For what is built in, only checks that it exists.",
        &[
            public("plugin", FieldKind::Text, "Name of the plugin."),
            public("mounts", FieldKind::TextList, "Paths of the mounts."),
            SCOPE,
        ],
        &[SysMethod::write(reload_backend)],
    ),
    Route::new(
        "plugins/reload/{type}/{name}",
        "Restarts an external plugin if it starts: a database plugin on this node, and others on the leader. For a built-in plugin, only checks that it exists.",
        &[TYPE, NAME, SCOPE],
        &[SysMethod::write(reload_plugin)],
    ),
];

/// The names of the built-in plugins of a type, sorted.
fn names(ctx: &SysContext<'_>, of: PluginType) -> BTreeSet<&'static str> {
    let kinds =
        |class| ctx.kinds.iter().filter(move |kind| kind.class == class).map(|kind| kind.name);
    match of {
        PluginType::Auth => kinds(Class::Auth).collect(),
        PluginType::Database => holdfast_engines::database_plugins().collect(),
        PluginType::Secret => kinds(Class::Secret).chain([OPENLDAP]).collect(),
    }
}

fn type_of(call: &Call) -> Option<PluginType> {
    PluginType::parse(call.param("type"))
}

fn described(of: PluginType, name: &str) -> Json {
    json!({
        "type": of.name(),
        "name": name,
        "version": PLUGIN_VERSION,
        "builtin": true,
        "deprecation_status": "supported",
    })
}

fn described_external(of: PluginType, program: &Program) -> Json {
    json!({
        "type": of.name(),
        "name": program.name,
        "version": program.version,
        "builtin": false,
        "sha256": program.sha256,
    })
}

/// As in Vault, plugins with a version appear only in the detailed list.
fn listed(ctx: &mut SysContext<'_>, of: PluginType) -> Result<Vec<String>, Refusal> {
    let mut listed: Vec<String> = names(ctx, of).into_iter().map(str::to_owned).collect();
    let external = plugin_catalog::all(ctx, of)?.into_iter();
    listed
        .extend(external.filter(|program| program.version.is_empty()).map(|program| program.name));
    listed.sort_unstable();
    Ok(listed)
}

fn catalog(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let (mut reply, mut detailed) = (Reply::none(), Vec::new());
    for of in PluginType::ALL {
        detailed.extend(names(ctx, of).iter().map(|name| described(of, name)));
        let external = plugin_catalog::all(ctx, of)?;
        detailed.extend(external.iter().map(|program| described_external(of, program)));
        reply = reply.with(of.name(), listed(ctx, of)?);
    }
    Ok(reply.with("detailed", detailed))
}

fn list(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    Reply::keys(listed(ctx, type_of(call).ok_or(Refusal::NotFound)?)?)
}

fn version(call: &Call) -> &str {
    call.fields.text("version").unwrap_or_default()
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (of, name) = (type_of(call).ok_or(Refusal::NotFound)?, call.param("name"));
    if let Some(program) = plugin_catalog::find(ctx, of, name, version(call))? {
        let reply = Reply::json(described_external(of, &program));
        return Ok(reply.with("args", program.args).with("command", program.command));
    }
    if !names(ctx, of).contains(name) || !["", PLUGIN_VERSION].contains(&version(call)) {
        return Err(Refusal::NotFound);
    }
    let reply = Reply::json(described(of, name)).with("args", Json::Null);
    Ok(reply.with("command", "").with("sha256", ""))
}

fn register(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let of =
        type_of(call).ok_or_else(|| Refusal::field("type", "must be auth, database or secret"))?;
    let text = |name: &str| call.fields.text(name).unwrap_or_default();
    let texts = |name: &str| call.fields.texts(name).unwrap_or_default().to_vec();
    let mut words = text("command").split_whitespace().map(str::to_owned);
    let (command, mut args) = (words.next().unwrap_or_default(), texts("args"));
    if args.is_empty() {
        args.extend(words);
    } else if words.next().is_some() {
        let why = "must not contain arguments if args is given";
        return Err(Refusal::field("command", why));
    }
    let program = Program {
        name: call.param("name").to_owned(),
        version: version(call).to_owned(),
        command,
        sha256: text("sha256").to_owned(),
        args,
        env: texts("env"),
        ..Program::default()
    };
    plugin_catalog::register(ctx, of, program).map(|()| Reply::none())
}

/// As in Vault, a built-in plugin stays, and one that is in use does not.
fn deregister(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (Some(of), name) = (type_of(call), call.param("name")) else {
        return Ok(Reply::none());
    };
    let Some(program) = plugin_catalog::deregister(ctx, of, name, version(call))? else {
        return Ok(Reply::none());
    };
    let paths = plugin_mounts::users(ctx, of, &program)?.join(", ");
    let warning = format!(
        "These mounts cannot serve or revoke leases until the plugin is registered again, or their plugin_version is tuned: {paths}"
    );
    Ok(if paths.is_empty() { Reply::none() } else { Reply::none().warn(warning) })
}

fn reloaded(ctx: &SysContext<'_>, exists: bool) -> Reply {
    let mut id = [0; 16];
    ctx.txn.fill_random(&mut id);
    let reply = Reply::json(json!({ "reload_id": uuid_v4(id) }));
    if exists { reply } else { reply.warn("no plugins were reloaded") }
}

/// Returns whether the plugin exists.
fn reload(ctx: &mut SysContext<'_>, of: PluginType, name: &str) -> Result<bool, Refusal> {
    Ok(plugin_catalog::reload(ctx, of, name)? || names(ctx, of).contains(name))
}

fn reload_plugin(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let exists = type_of(call).map_or(Ok(false), |of| reload(ctx, of, call.param("name")))?;
    Ok(reloaded(ctx, exists))
}

fn reload_backend(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let plugin = call.fields.text("plugin").unwrap_or_default();
    let paths = call.fields.texts("mounts").unwrap_or_default();
    if plugin.is_empty() == paths.is_empty() {
        let text = "plugin or mounts must be provided, but not both";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    for path in paths {
        let entry = mounts::at(ctx.txn, ctx.namespace, path)?;
        let entry =
            entry.ok_or_else(|| Refusal::field("mounts", "contains a path without a mount"))?;
        plugin_mounts::reload(ctx, &entry)?;
    }
    let mut exists = plugin.is_empty();
    for of in PluginType::ALL {
        exists |= reload(ctx, of, plugin)?;
    }
    Ok(reloaded(ctx, exists))
}
