//! `roles/{name}` and `creds/{name}`: accounts that are created for a lease and removed when it ends.

use super::settings::Connection;
use super::{connection, credential, name, upstream};
use crate::support::input;
use crate::support::listing;
use holdfast_barrier::{Appended, Name, Stored};
use holdfast_connectors::database::{Action, System, Task};
use holdfast_contract::{
    Call, Context, Field, FieldKind, Lease, LeaseHandlers, NewLease, Object, Refusal, Reply,
    Sensitivity,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use zeroize::Zeroizing;

pub(super) static LEASES: LeaseHandlers = LeaseHandlers {
    create: Some(create),
    renew,
    revoke,
};

/// Not public, because they may contain a fixed password.
const fn statements(name: &'static str, help: &'static str) -> Field {
    Field::new(name, FieldKind::StatementList, help)
}

pub(super) static FIELDS: [Field; 10] = [
    name("Name of the role."),
    Field::new("db_name", FieldKind::Text, "Name of the connection.").public(),
    statements(
        "creation_statements",
        "Statements that create an account, with `{{name}}`, `{{password}}` and `{{expiration}}`.",
    ),
    statements(
        "revocation_statements",
        "SQL statements that remove an account after it was locked; usually not needed.",
    ),
    Field {
        sensitivity: Sensitivity::Sensitive,
        ..Field::inert(
            "rollback_statements",
            FieldKind::StatementList,
            "[]",
            "A failed creation is revoked like any other lease. Vault's plugins for these systems do not run them either.",
        )
    },
    statements(
        "renew_statements",
        "Statements that extend the validity of an account; usually not needed.",
    ),
    Field::new(
        "default_ttl",
        FieldKind::Duration,
        "Time to live of accounts; by default that of the mount.",
    )
    .public(),
    Field::new(
        "max_ttl",
        FieldKind::Duration,
        "Maximum time to live of accounts, including renewals.",
    )
    .public(),
    credential::TYPE,
    credential::CONFIG,
];

#[derive(Clone, Default, Serialize, Deserialize)]
struct Role {
    connection: String,
    creation: Vec<String>,
    revocation: Vec<String>,
    rollback: Vec<String>,
    renewal: Vec<String>,
    ttl_s: u64,
    max_ttl_s: u64,
    /// From `credential_config`; empty for that of the connection.
    password_policy: String,
}

impl Stored for Role {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: 3,
        members: &["password_policy"],
    }];
}

/// The data of a lease.
#[derive(Serialize, Deserialize)]
struct Account {
    connection: String,
    role: String,
    name: String,
    /// The role's revocation statements, in case the role is deleted first.
    revocation: Vec<String>,
}

fn all(ctx: &Context<'_>) -> Name {
    ctx.root().with("role")
}

fn load(ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<Role>>, Refusal> {
    let name = all(ctx).with(name);
    Ok(ctx.txn.load(&name)?)
}

pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    Ok(load(ctx, call.param("name"))?.is_some())
}

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let all = all(ctx);
    listing::list(ctx, call, &all)
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    let mut reply = Reply::json(json!({
        "db_name": role.connection,
        "creation_statements": role.creation,
        "revocation_statements": role.revocation,
        "rollback_statements": role.rollback,
        "renew_statements": role.renewal,
        "default_ttl": role.ttl_s,
        "max_ttl": role.max_ttl_s,
    }));
    credential::show(&role.password_policy, reply.data.get_or_insert_default());
    Ok(reply)
}

pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = all(ctx).with(call.param("name"));
    ctx.txn.delete(&name)?;
    Ok(Reply::none())
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let known = load(ctx, call.param("name"))?;
    let mut role = known.map_or_else(Role::default, |known| (*known).clone());
    input::text(fields, "db_name", &mut role.connection)?;
    if role.connection.is_empty() {
        return Err(Refusal::field("db_name", "is required"));
    }
    for (field, target) in [
        ("creation_statements", &mut role.creation),
        ("revocation_statements", &mut role.revocation),
        ("rollback_statements", &mut role.rollback),
        ("renew_statements", &mut role.renewal),
    ] {
        input::list(fields, field, target)?;
    }
    for (field, target) in [
        ("default_ttl", &mut role.ttl_s),
        ("max_ttl", &mut role.max_ttl_s),
    ] {
        *target = fields.duration(field).map_or(*target, |ttl| ttl.as_secs());
    }
    if role.max_ttl_s > 0 && role.ttl_s > role.max_ttl_s {
        return Err(Refusal::field("default_ttl", "must not exceed max_ttl"));
    }
    credential::update(fields, &mut role.password_policy);
    // Terraform may create a role before its connection.
    if let Some(connection) = connection::load_any(ctx, &role.connection)?
        && role.creation.is_empty()
        && connection.system()? != System::Redis
    {
        return Err(Refusal::field("creation_statements", "is required"));
    }
    let name = all(ctx).with(call.param("name"));
    ctx.txn.store(&name, &role)?;
    Ok(credential::warn_of_unused(fields, Reply::none()))
}

/// Chooses name and password of a new account. The pipeline commits them, then calls [`create`].
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = load(ctx, name)?;
    let role = role.ok_or_else(|| Refusal::Invalid("unknown role".to_owned()))?;
    let connection = connection::of_role(ctx, &role.connection, name)?;
    let mut lease = NewLease::new(&Account {
        connection: role.connection.clone(),
        role: name.to_owned(),
        name: connection::new_name(ctx, &connection, name)?,
        revocation: role.revocation.clone(),
    });
    lease.secret = connection::generate_password(ctx, &connection, &role.password_policy)?;
    (lease.ttl_s, lease.max_ttl_s) = (role.ttl_s, role.max_ttl_s);
    Ok(Reply::leased(Object::new(), lease))
}

fn create(ctx: &mut Context<'_>, lease: &Lease) -> Result<Object, Refusal> {
    let account: Account = lease.data()?;
    // Role and connection may have been changed since the lease was committed.
    let role = load(ctx, &account.role)?.ok_or(Refusal::Denied)?;
    let connection = connection::of_role(ctx, &account.connection, &account.role)?;
    let mut task = Task::new(Action::Create, &account.name);
    task.password = Zeroizing::new(lease.secret.clone());
    task.valid_s = lease
        .ttl_s
        .min(lease.last_ms.saturating_sub(lease.issued_ms) / 1000);
    task.statements.clone_from(&role.creation);
    upstream::change(ctx, connection.server()?, task)?;
    Ok(Object::from_iter([
        ("username".to_owned(), Json::from(account.name)),
        ("password".to_owned(), Json::from(lease.secret.as_str())),
    ]))
}

/// The connection of a lease, and its role if that still exists.
fn origin(
    ctx: &mut Context<'_>,
    account: &Account,
) -> Result<(Arc<Connection>, Option<Arc<Role>>), Refusal> {
    let connection = connection::load_any(ctx, &account.connection)?;
    let gone = || Refusal::Invalid("the connection of this lease does not exist".to_owned());
    Ok((connection.ok_or_else(gone)?, load(ctx, &account.role)?))
}

fn renew(ctx: &mut Context<'_>, lease: &Lease, valid_s: u64) -> Result<(), Refusal> {
    let account: Account = lease.data()?;
    let (connection, role) = origin(ctx, &account)?;
    let own = role.map_or_else(Vec::new, |role| role.renewal.clone());
    if own.is_empty() && connection.system()? != System::PostgreSql {
        // Accounts have no own expiration.
        return Ok(());
    }
    let mut task = Task::new(Action::Renew, &account.name);
    task.valid_s = valid_s;
    task.statements = own;
    upstream::change(ctx, connection.server()?, task).map(drop)
}

fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let account: Account = lease.data()?;
    let (connection, role) = origin(ctx, &account)?;
    let mut task = Task::new(Action::Remove, &account.name);
    if let Some(role) = &role {
        task.created_by.clone_from(&role.creation);
    }
    // The role's current statements, so that a mistake in them can be corrected.
    task.statements = role.map_or(account.revocation, |role| role.revocation.clone());
    upstream::change(ctx, connection.server()?, task).map(drop)
}
