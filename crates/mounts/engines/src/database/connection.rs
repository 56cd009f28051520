//! `config/{name}`: connections to databases.

use super::settings::{Connection, check_supported};
use super::{ROTATE, database_plugins, root_rotation, upstream};
use crate::support::{incomplete, password};
use holdfast_connectors::database::Server;
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Call, Context, Fields, FormatGate, Refusal, Reply, ScanGuard, ignored_warning,
};
use holdfast_types::NamespaceId;
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The job checks this often whether a deleted connection is still needed.
const DELETED_CHECK_MS: u64 = 60 * 60 * 1000;

/// Includes deleted connections that leases still need.
pub(super) const ALL: Collection<Connection> = Collection::new("config");

pub(super) fn load(ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<Connection>>, Refusal> {
    let found = ALL.load(ctx, name)?;
    Ok(found.filter(|connection| !connection.deleted))
}

/// The connection of a role.
pub(super) fn of_role(
    ctx: &mut Context<'_>,
    connection: &str,
    role: &str,
) -> Result<Arc<Connection>, Refusal> {
    let found = load(ctx, connection)?
        .ok_or_else(|| Refusal::field("db_name", "is not a configured connection"))?;
    let admits = |pattern: &String| match pattern.split_once('*') {
        None => pattern == role,
        Some((start, end)) => {
            role.len() >= start.len() + end.len() && role.starts_with(start) && role.ends_with(end)
        }
    };
    if !found.allowed_roles.iter().any(admits) {
        return Err(Refusal::Invalid(format!(
            "the role is not in the allowed_roles of its connection: {role:?} is not an allowed role"
        )));
    }
    Ok(found)
}

pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    Ok(load(ctx, call.param("name"))?.is_some())
}

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    ALL.list_visible(ctx, call, |connection| !connection.deleted)
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let found = load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(found.show()))
}

/// `reset/{name}`. Connections are closed after each use, so there is nothing to reset.
pub(super) fn reset(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    Ok(Reply::none())
}

/// `reload/{plugin_name}`. Names the plugin's connections, for which there is nothing to reset.
pub(super) fn reload(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut names = Vec::new();
    for name in ALL.names(ctx, ScanGuard::PointInTime)? {
        if load(ctx, &name)?.is_some_and(|found| found.plugin_name == call.param("plugin_name")) {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(Reply::json(json!({ "connections": names, "count": names.len() })))
}

pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    forget(ctx, call.param("name"))?;
    Ok(Reply::none())
}

/// Deletes a connection, but keeps it for the leases of the mount.
pub(super) fn forget(ctx: &mut Context<'_>, name: &str) -> Result<(), Refusal> {
    let Some(found) = load(ctx, name)? else {
        return Ok(());
    };
    root_rotation::stop(ctx, name)?;
    if !ctx.host().has_leases()? {
        ALL.delete(ctx, name)?;
        return Ok(());
    }
    let mut found = Connection::clone(&found);
    found.deleted = true;
    ALL.store(ctx, name, &found)?;
    let at_ms = ctx.now_ms().saturating_add(DELETED_CHECK_MS);
    ctx.host().run_job_by(ROTATE, at_ms)?;
    Ok(())
}

/// Erases deleted connections that no lease needs. Returns when to do this again.
pub(super) fn erase_deleted(ctx: &mut Context<'_>) -> Result<Option<u64>, Refusal> {
    let mut needed = None;
    for name in ALL.names(ctx, ScanGuard::Repeated)? {
        let found = ALL.load(ctx, &name)?;
        if !found.is_some_and(|connection| connection.deleted) {
            continue;
        }
        if !ctx.host().has_leases()? {
            ALL.delete(ctx, &name)?;
        } else {
            needed = Some(ctx.now_ms().saturating_add(DELETED_CHECK_MS));
        }
    }
    Ok(needed)
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let known = load(ctx, name)?;
    let mut connection = known.as_deref().cloned().unwrap_or_default();
    let reply = update(ctx, &mut connection, &call.fields)?;
    ALL.store(ctx, name, &connection)?;
    let has_new_password = known.is_some_and(|known| known.password != connection.password);
    root_rotation::plan(ctx, name, &connection, has_new_password)?;
    Ok(reply)
}

/// Applies and checks the fields, by default also by connecting. The reply has the warnings.
pub(super) fn update(
    ctx: &mut Context<'_>,
    connection: &mut Connection,
    fields: &Fields,
) -> Result<Reply, Refusal> {
    let version = plugin_version(ctx, fields, connection)?;
    connection.update(fields)?;
    if !connection.is_external() && ctx.txn.supports(FormatGate::DATABASE_PARAMETERS)? {
        connection.remember(fields);
    }
    let mut reply = Reply::none();
    // Names need not be unique for a built-in driver: see `Account::may_be_taken`.
    let not_unique = incomplete::check_template(ctx, connection.template())?;
    if let Some(server) = connection.server() {
        reply.warnings = check_built_in(&server, fields)?;
    } else {
        connection.plugin_version = version;
        reply.warnings.extend(not_unique);
    }
    let verifies = fields.boolean("verify_connection").unwrap_or(!connection.unverified);
    // It is only read back, which is no reason to refuse a write during an upgrade.
    connection.unverified =
        !verifies && ctx.txn.supports(FormatGate::DATABASE_CONNECTION_OPTIONS)?;
    if verifies {
        let verified = upstream::check(ctx, connection).map_err(|why| match why {
            Refusal::Upstream(why) => Refusal::Invalid(format!(
                "error creating database object: error verifying connection: {why}"
            )),
            other => other,
        });
        reply.warnings.extend(verified?);
    }
    reply.warnings.extend(connection.unused_statements(&[&connection.root_statements]));
    if connection.has_password_in_url() {
        reply = reply.warn("Password found in connection_url, use a templated url to enable root rotation and prevent read access to password information.");
    }
    if connection.ignores_tls() {
        reply =
            reply.warn("tls has no effect together with a connection_url; request TLS in the URL");
    }
    Ok(reply)
}

/// Refuses an unknown plugin. Returns the version of an external one, which the connection keeps
/// when a higher one is registered.
fn plugin_version(
    ctx: &mut Context<'_>,
    fields: &Fields,
    stored: &Connection,
) -> Result<String, Refusal> {
    let name = fields.text("plugin_name").unwrap_or(&stored.plugin_name);
    check_supported("plugin_name", name)?;
    if database_plugins().any(|built_in| built_in == name) {
        return Ok(String::new());
    }
    let version = fields.text("plugin_version").unwrap_or(&stored.plugin_version);
    if let Some(found) = ctx.host().plugin_version(name, version)? {
        return Ok(found);
    }
    let why = if name.is_empty() { "empty plugin name" } else { "plugin not found in the catalog" };
    let external = if ctx.namespace == NamespaceId::ROOT {
        ", or a plugin that is registered with this plugin_version"
    } else {
        "; external plugins are available only in the root namespace"
    };
    let names: Vec<&str> = database_plugins().collect();
    let text = format!("must be one of {}{external} ({why})", names.join(", "));
    Err(Refusal::field("plugin_name", &text))
}

/// Checks the settings of a driver without connecting. Returns warnings.
fn check_built_in(server: &Server, fields: &Fields) -> Result<Vec<String>, Refusal> {
    let warning = server.check().map_err(|why| Refusal::Invalid(why.to_string()))?;
    let mut unknown = fields.payload().clone();
    // Clients repeat it in the body.
    unknown.shift_remove("name");
    let warnings = ignored_warning(&unknown).into_iter().chain(warning);
    Ok(warnings.collect())
}

/// Generates a password with a role's policy, or with that of the connection if `role_policy` is empty.
pub(super) fn generate_password(
    ctx: &mut Context<'_>,
    connection: &Connection,
    role_policy: &str,
) -> Result<Zeroizing<String>, Refusal> {
    let policy = match role_policy {
        "" => connection.password_policy.as_str(),
        own => own,
    };
    password::generate(ctx, policy)
}
