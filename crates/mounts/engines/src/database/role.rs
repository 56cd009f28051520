//! `roles/{name}` and `creds/{name}`: accounts that are created for a lease and removed when it ends.

use super::settings::{Connection, check_supported};
use super::{connection, credential, upstream};
use crate::support::fields::{ROLE, duration, statements, text};
use crate::support::named_records::Named;
use crate::support::{incomplete, input, object, template};
use holdfast_connectors::database::plugin::NewAccount;
use holdfast_connectors::database::{Action, System, Task, named_hosts};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Call, Context, Field, FormatGate, Lease, LeaseHandlers, LeaseState, NewLease, Object,
    Refusal, Reply, Stored,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

pub(super) static LEASES: LeaseHandlers = LeaseHandlers { create: Some(create), renew, revoke };

/// The statements are secret, because they may contain a fixed password.
pub(super) static FIELDS: [Field; 10] = [
    ROLE,
    text("db_name", "Name of the connection."),
    statements(
        "creation_statements",
        "Statements that create an account, with `{{name}}`, `{{password}}` and `{{expiration}}`.",
    ),
    statements(
        "revocation_statements",
        "SQL statements that revoke an account after it was locked; usually not needed.",
    ),
    statements(
        "rollback_statements",
        "Statements that undo a failed creation, before the account is revoked.",
    ),
    statements(
        "renew_statements",
        "Statements that run when a lease is renewed; usually not needed.",
    ),
    duration("default_ttl", "Lease TTL; the mount's by default."),
    duration("max_ttl", "Maximum lease TTL, including renewals."),
    credential::TYPE,
    credential::CONFIG,
];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Role {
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
        format: FormatGate::DATABASE_PASSWORD_POLICIES,
        members: &["password_policy"],
    }];
}

/// The data of a lease.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Account {
    connection: String,
    role: String,
    name: String,
    /// The role's revocation statements, in case the role is deleted first.
    revocation: Vec<String>,
    /// The name has too few random characters to be unique. An account with it belongs to this
    /// lease only if the creation has succeeded.
    #[serde(default)]
    may_be_taken: bool,
    /// That of the client's token, for an external plugin that chooses the name itself.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    display_name: String,
    /// The MySQL hosts other than `%`. The role may change, and the connection may be unable to list them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    hosts: Vec<String>,
}

impl Account {
    /// The data of the lease if an external plugin has given the account another name.
    pub(super) fn renamed(&self, name: &str) -> Option<String> {
        let account = Self { name: name.to_owned(), ..self.clone() };
        (account != *self).then(|| NewLease::new(&account).into_data())
    }
}

impl Named for Role {
    const ALL: Collection<Self> = Collection::new("role");

    fn show(&self, _: &Context<'_>, _: &str) -> Result<Reply, Refusal> {
        let mut reply = Reply::json(json!({
            "db_name": self.connection,
            "creation_statements": self.creation,
            "revocation_statements": self.revocation,
            "rollback_statements": self.rollback,
            "renew_statements": self.renewal,
            "default_ttl": self.ttl_s,
            "max_ttl": self.max_ttl_s,
        }));
        credential::show(&self.password_policy, reply.data.get_or_insert_default());
        Ok(reply)
    }

    fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        let fields = &call.fields;
        let mut role = Self::ALL.draft(ctx, call.param("name"))?;
        input::text(fields, "db_name", &mut role.connection)?;
        if role.connection.is_empty() {
            return Err(Refusal::field("db_name", "is required (database name is required)"));
        }
        for (field, target) in [
            ("creation_statements", &mut role.creation),
            ("revocation_statements", &mut role.revocation),
            ("rollback_statements", &mut role.rollback),
            ("renew_statements", &mut role.renewal),
        ] {
            super::statements(fields, field, target)?;
        }
        input::seconds(fields, "default_ttl", &mut role.ttl_s);
        input::seconds(fields, "max_ttl", &mut role.max_ttl_s);
        let warning = credential::update(fields, &mut role.password_policy);
        Self::ALL.store(ctx, call.param("name"), &role)?;
        let mut reply = upstream::with_warning(Reply::none(), warning);
        if let Some(connection) = connection::load(ctx, &role.connection)? {
            let lists = [&role.revocation, &role.rollback, &role.renewal];
            reply.warnings.extend(connection.unused_statements(&lists));
        }
        Ok(reply)
    }
}

fn is_sql(connection: &Connection) -> bool {
    matches!(connection.system(), Some(System::PostgreSql | System::MySql))
}

/// Chooses name and password of a new account. The pipeline commits them, then calls [`create`].
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = Role::ALL.require(ctx, name, &format!("unknown role: {name}"))?;
    let connection = connection::of_role(ctx, &role.connection, name)?;
    check_supported("plugin_name", &connection.plugin_name)?;
    if is_sql(&connection) && role.creation.iter().all(String::is_empty) {
        return Err(Refusal::field(
            "creation_statements",
            "is required (empty creation statements)",
        ));
    }
    let pattern = connection.template();
    // A plugin cannot be asked whether a name is taken.
    let (username, display_name) = if connection.is_external() {
        let display_name = ctx.caller.map(|caller| caller.display_name.clone());
        let username = incomplete::unique_name(ctx, pattern, name)?;
        (username, display_name.unwrap_or_default())
    } else {
        (template::new_name(ctx, pattern, name)?, String::new())
    };
    let mut lease = NewLease::new(&Account {
        connection: role.connection.clone(),
        role: name.to_owned(),
        name: username,
        revocation: role.revocation.clone(),
        may_be_taken: !incomplete::is_unique(ctx, pattern, name)?,
        display_name,
        hosts: match connection.system() {
            Some(System::MySql) => named_hosts(&role.creation).into_iter().collect(),
            _ => Vec::new(),
        },
    });
    lease.secret = connection::generate_password(ctx, &connection, &role.password_policy)?;
    (lease.ttl_s, lease.max_ttl_s) = (role.ttl_s, role.max_ttl_s);
    Ok(Reply::leased(Object::new(), lease))
}

fn create(ctx: &mut Context<'_>, lease: &Lease) -> Result<Object, Refusal> {
    let account: Account = lease.data()?;
    // Role and connection may have been changed since the lease was committed.
    let role = Role::ALL.load(ctx, &account.role)?.ok_or(Refusal::Denied)?;
    let connection = connection::of_role(ctx, &account.connection, &account.role)?;
    let mut task = Task::new(Action::Create, &account.name);
    task.password = Zeroizing::new(lease.secret.clone());
    task.valid_s = lease.ttl_s.min(lease.last_ms.saturating_sub(lease.issued_ms) / 1000);
    task.statements.clone_from(&role.creation);
    task.may_be_taken = account.may_be_taken;
    let new = NewAccount {
        display_name: account.display_name.clone(),
        role_name: account.role.clone(),
        rollback: role.rollback.clone(),
    };
    let name = upstream::create(ctx, &connection, task, new, account)?;
    Ok(object::of([("username", name.into()), ("password", lease.secret.as_str().into())]))
}

/// The connection of a lease, and its role if that still exists.
fn origin(
    ctx: &mut Context<'_>,
    account: &Account,
) -> Result<(Arc<Connection>, Option<Arc<Role>>), Refusal> {
    let gone = "the connection of this lease does not exist";
    let connection = connection::ALL.require(ctx, &account.connection, gone)?;
    Ok((connection, Role::ALL.load(ctx, &account.role)?))
}

fn renew(ctx: &mut Context<'_>, lease: &Lease, valid_s: u64) -> Result<(), Refusal> {
    let account: Account = lease.data()?;
    let (connection, role) = origin(ctx, &account)?;
    let own = role.map_or_else(Vec::new, |role| role.renewal.clone());
    if own.is_empty() && matches!(connection.system(), Some(System::MySql | System::Redis)) {
        // Accounts have no own expiration.
        return Ok(());
    }
    let mut task = Task::new(Action::Renew, &account.name);
    task.valid_s = valid_s;
    task.statements = own;
    upstream::change(ctx, &connection, task).map(drop)
}

fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let account: Account = lease.data()?;
    let is_rollback = matches!(lease.state, LeaseState::Pending | LeaseState::Repeating);
    if account.may_be_taken && is_rollback {
        return Ok(());
    }
    let (connection, role) = origin(ctx, &account)?;
    let mut task = Task::new(Action::Remove, &account.name);
    task.is_rollback = is_rollback;
    task.may_be_taken = account.may_be_taken;
    task.hosts = account.hosts;
    if let Some(role) = &role {
        task.created_by.clone_from(&role.creation);
        // An external plugin runs them itself.
        if is_rollback && is_sql(&connection) && !role.rollback.is_empty() {
            task.statements.clone_from(&role.rollback);
            match upstream::change(ctx, &connection, task.clone()) {
                // Their failure must not keep the account.
                Err(Refusal::Upstream(error)) => {
                    tracing::warn!(error, role = account.role, "rollback statements failed")
                }
                done => drop(done?),
            }
        }
    }
    // The role's current statements, so that a mistake in them can be corrected.
    task.statements = role.map_or(account.revocation, |role| role.revocation.clone());
    upstream::change(ctx, &connection, task).map(drop)
}
