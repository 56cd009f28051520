//! `static-roles/{name}` and `static-creds/{name}`: existing accounts whose passwords are changed regularly.

use super::{ROTATE, connection, credential, name, upstream};
use crate::rotation::{self, Credential, Rotating, Rotation};
use crate::support::input;
use crate::support::listing;
use holdfast_barrier::{Appended, Stored};
use holdfast_connectors::database::{Action, System, Task};
use holdfast_contract::{Call, Context, Field, FieldKind, Object, Refusal, Reply, join};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use zeroize::Zeroizing;

const ALWAYS_ROTATED: &str = "The password is always changed when the role is created.";

const OWN_FIELDS: [Field; 10] = [
    name("Name of the role."),
    Field::new("db_name", FieldKind::Text, "Name of the connection.").public(),
    Field::new(
        "username",
        FieldKind::Text,
        "Name of the account in the database.",
    )
    .public(),
    Field::new(
        "alternate_username",
        FieldKind::Text,
        "Name of a second account with the same rights. Changes then use the two in turn, so that the old password stays valid for the grace_period.",
    )
    .public(),
    Field::new(
        "rotation_statements",
        FieldKind::StatementList,
        "Statements that change the password; usually not needed.",
    )
    .public(),
    credential::TYPE,
    credential::CONFIG,
    Field::refused("self_managed_password", FieldKind::Text, "\"\"", "The connection's own account changes all passwords."),
    Field::refused("password", FieldKind::Text, "\"\"", ALWAYS_ROTATED),
    Field::refused("skip_import_rotation", FieldKind::Boolean, "false", ALWAYS_ROTATED).public(),
];
const ROTATION_FIELDS: [Field; 9] = join::<3, 6, 9>(
    rotation::SCHEDULE,
    join::<3, 3, 6>(rotation::GRACE, rotation::SAFEGUARDS),
);
pub(super) static FIELDS: [Field; 19] = join(OWN_FIELDS, ROTATION_FIELDS);

/// Has no `Debug`, because it contains passwords.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct StaticRole {
    connection: String,
    username: String,
    /// The second account; empty if there is none.
    alternate_username: String,
    statements: Vec<String>,
    rotation: Rotation,
    /// From `credential_config`; empty for that of the connection.
    password_policy: String,
}

impl Stored for StaticRole {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: 3,
        members: &["password_policy"],
    }];
}

impl Rotating for StaticRole {
    const RECORDS: &'static str = "static-role";
    const JOB: &'static str = ROTATE;
    const READ: &'static str = "static-creds/";
    const ROTATE: &'static str = "rotate-role/";
    const CONTINUE_MS: u64 = 1_000;

    fn rotation(&self) -> &Rotation {
        &self.rotation
    }

    fn rotation_mut(&mut self) -> &mut Rotation {
        &mut self.rotation
    }

    /// As soon as another password is chosen, it is not certain that the current one is valid. This must not happen while the
    /// database does not answer.
    fn begin(&mut self, ctx: &mut Context<'_>, name: &str) -> Result<(), Refusal> {
        let connection = connection::of_role(ctx, &self.connection, name)?;
        upstream::check(ctx, connection.server()?, &self.username).map(drop)
    }

    fn choose(&self, ctx: &mut Context<'_>, name: &str) -> Result<Credential, Refusal> {
        let connection = connection::of_role(ctx, &self.connection, name)?;
        let in_turn = !self.alternate_username.is_empty()
            && self.rotation.is_set()
            && self.rotation.current.id == self.username;
        let id = if in_turn {
            &self.alternate_username
        } else {
            &self.username
        };
        Ok(Credential {
            id: id.clone(),
            secret: String::clone(&*connection::generate_password(
                ctx,
                &connection,
                &self.password_policy,
            )?),
        })
    }

    fn set(
        &self,
        ctx: &mut Context<'_>,
        name: &str,
        credential: &Credential,
    ) -> Result<Credential, Refusal> {
        let connection = connection::of_role(ctx, &self.connection, name)?;
        let mut task = Task::new(Action::SetPassword, &credential.id);
        task.password = Zeroizing::new(credential.secret.clone());
        task.statements.clone_from(&self.statements);
        let changed = upstream::try_change(ctx, connection.server()?, task)?;
        changed.map_err(Refusal::Invalid)?;
        Ok(credential.clone())
    }
}

impl StaticRole {
    fn shares_account(&self, other: &Self) -> bool {
        let others = [&other.username, &other.alternate_username];
        let own = [&self.username, &self.alternate_username];
        let mut own = own.into_iter().filter(|name| !name.is_empty());
        self.connection == other.connection && own.any(|name| others.contains(&name))
    }
}

fn load(ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<StaticRole>>, Refusal> {
    rotation::load(ctx, name)
}

/// A role without a password is still being created: that takes two transactions, with the same policies.
pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    let found = load(ctx, call.param("name"))?;
    Ok(found.is_some_and(|role| role.rotation.is_set()))
}

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let all = rotation::all::<StaticRole>(ctx);
    listing::list(ctx, call, &all)
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    let mut data = Object::new();
    role.rotation.show(&mut data);
    for (field, text) in [
        ("db_name", &role.connection),
        ("username", &role.username),
        ("alternate_username", &role.alternate_username),
    ] {
        if !text.is_empty() {
            data.insert(field.to_owned(), text.as_str().into());
        }
    }
    data.insert(
        "rotation_statements".to_owned(),
        role.statements.clone().into(),
    );
    credential::show(&role.password_policy, &mut data);
    Ok(Reply::data(data))
}

/// `static-creds/{name}`.
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = load(ctx, name)?;
    let role = role.ok_or_else(|| Refusal::Invalid("unknown role".to_owned()))?;
    let credential = role.rotation.for_caller(ctx)?;
    let mut data = Object::new();
    role.rotation.show(&mut data);
    data.insert("username".to_owned(), credential.id.as_str().into());
    data.insert("password".to_owned(), credential.secret.as_str().into());
    let ttl_s = role.rotation.ttl_s(ctx);
    data.insert("ttl".to_owned(), ttl_s.into());
    Ok(Reply {
        reads: vec![rotation::read_by::<StaticRole>(ctx, name)],
        ..Reply::data(data)
    })
}

/// Deletes the role. The accounts remain in the database.
pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    rotation::delete::<StaticRole>(ctx, call.param("name"))?;
    Ok(Reply::none())
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (fields, name) = (&call.fields, call.param("name"));
    let known = load(ctx, name)?;
    let is_new = known.is_none();
    let mut role = known.map_or_else(StaticRole::default, |known| (*known).clone());
    let accounts = |role: &StaticRole| {
        let (first, second) = (&role.username, &role.alternate_username);
        (role.connection.clone(), first.clone(), second.clone())
    };
    let before = accounts(&role);
    input::text(fields, "db_name", &mut role.connection)?;
    input::text(fields, "username", &mut role.username)?;
    input::text(fields, "alternate_username", &mut role.alternate_username)?;
    input::list(fields, "rotation_statements", &mut role.statements)?;
    if role.username.is_empty() || role.username == role.alternate_username {
        let text = "is required, and must differ from alternate_username";
        return Err(Refusal::field("username", text));
    }
    if !is_new && before != accounts(&role) {
        let text = "cannot be changed later; delete the role first";
        return Err(Refusal::field(
            "db_name, username, alternate_username",
            text,
        ));
    }
    credential::update(fields, &mut role.password_policy);
    role.rotation.update(fields, ctx.now_ms())?;
    if role.rotation.has_canary() && role.alternate_username.is_empty() {
        return Err(Refusal::field("canary", "requires an alternate_username"));
    }
    let connection = connection::of_role(ctx, &role.connection, name)?;
    if is_new {
        rotation::check_number::<StaticRole>(ctx)?;
        for child in ctx.txn.list(&rotation::all::<StaticRole>(ctx))? {
            let other = load(ctx, &child.segment)?;
            if other.is_some_and(|other| role.shares_account(&other)) {
                let text =
                    "is the account of another static role, whose password would no longer work";
                return Err(Refusal::field("username", text));
            }
        }
        // A wrong name or an unreachable database is reported before anything is stored.
        for account in [&role.username, &role.alternate_username] {
            if !account.is_empty() {
                upstream::check(ctx, connection.server()?, account)?;
            }
        }
    }
    if !role.rotation.is_set() {
        return Ok(credential::warn_of_unused(
            fields,
            advance(ctx, name, role)?,
        ));
    }
    rotation::store(ctx, name, &role)?;
    Ok(credential::warn_of_unused(fields, Reply::none()))
}

/// `rotate-role/{name}`: changes the password now.
pub(super) fn rotate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = load(ctx, name)?;
    let role = role.ok_or_else(|| Refusal::Invalid("unknown static role".to_owned()))?;
    advance(ctx, name, (*role).clone())
}

/// Does the next step of a rotation for a client, who is told if a restart of Redis would undo it.
fn advance(ctx: &mut Context<'_>, name: &str, role: StaticRole) -> Result<Reply, Refusal> {
    let connection = connection::of_role(ctx, &role.connection, name)?;
    let warning = match connection.system()? {
        System::Redis => upstream::check(ctx, connection.server()?, &role.username)?,
        System::PostgreSql | System::MySql => None,
    };
    let reply = rotation::advance(ctx, name, role)?;
    Ok(upstream::with_warning(reply, warning))
}
