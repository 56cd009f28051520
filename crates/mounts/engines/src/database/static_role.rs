//! `static-roles/{name}` and `static-creds/{name}`: existing accounts whose passwords are changed regularly.

use super::{ROTATE, connection, credential, upstream};
use crate::rotation::static_role::{self, Accounts, Static};
use crate::rotation::{self, Credential, Rotating, Rotation};
use crate::support::fields::{ROLE, joined, public, refused, text};
use crate::support::input;
use holdfast_connectors::database::{Action, System, Task};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Calendar, Call, Context, Field, FieldKind, FormatGate, Object, Refusal, Reply, Stored,
};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

const OWN_FIELDS: [Field; 10] = [
    ROLE,
    text("db_name", "Name of the connection."),
    text("username", "Name of the account in the database."),
    static_role::ALTERNATE_USERNAME,
    public(
        "rotation_statements",
        FieldKind::StatementList,
        "Statements that rotate the password; usually not needed.",
    ),
    credential::TYPE,
    credential::CONFIG,
    refused(
        "self_managed_password",
        FieldKind::Text,
        "The connection's own account changes all passwords.",
    ),
    refused(
        "password",
        FieldKind::Text,
        "An existing password is not stored; clients get one after the first rotation.",
    ),
    static_role::SKIP_IMPORT_ROTATION,
];
pub(super) const FIELDS: &[Field] = joined![OWN_FIELDS, static_role::FIELDS];

/// A database account whose password is rotated. Has no `Debug`, because it contains passwords.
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
    /// The role was created without a rotation.
    skipped_import: bool,
}

impl Stored for StaticRole {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::DATABASE_PASSWORD_POLICIES, members: &["password_policy"] },
        Appended {
            format: FormatGate::DATABASE_SKIP_IMPORT_ROTATION,
            members: &["skipped_import"],
        },
    ];
}

impl Rotating for StaticRole {
    const RECORDS: Collection<Self> = Collection::new("static-role");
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

    /// Checks that the database answers. As soon as another password is chosen, it is not certain
    /// that the current one is valid. This must not happen while the database does not answer.
    fn begin(&mut self, ctx: &mut Context<'_>, name: &str) -> Result<(), Refusal> {
        let connection = connection::of_role(ctx, &self.connection, name)?;
        upstream::check_account(ctx, &connection, &self.username, &self.statements).map(drop)
    }

    fn choose(&self, ctx: &mut Context<'_>, name: &str) -> Result<Credential, Refusal> {
        let connection = connection::of_role(ctx, &self.connection, name)?;
        let password = connection::generate_password(ctx, &connection, &self.password_policy)?;
        Ok(self.accounts().next(&self.rotation, &password))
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
        upstream::try_change(ctx, &connection, task)?.map_err(Refusal::Invalid)?;
        Ok(credential.clone())
    }
}

impl StaticRole {
    fn accounts(&self) -> Accounts<'_> {
        Accounts { username: &self.username, alternate: &self.alternate_username }
    }

    fn shares_account(&self, other: &Self) -> bool {
        let is_other = |own: &str| other.accounts().names().any(|name| name == own);
        self.connection == other.connection && self.accounts().names().any(is_other)
    }
}

impl Static for StaticRole {
    fn update(&mut self, call: &Call, stored: Option<&Self>) -> Result<Option<String>, Refusal> {
        let fields = &call.fields;
        input::text(fields, "db_name", &mut self.connection)?;
        input::text(fields, "username", &mut self.username)?;
        input::text(fields, "alternate_username", &mut self.alternate_username)?;
        super::statements(fields, "rotation_statements", &mut self.statements)?;
        self.accounts().check_names()?;
        if stored.is_some_and(|old| {
            old.connection != self.connection || old.accounts() != self.accounts()
        }) {
            return Err(static_role::immutable("db_name, username, alternate_username"));
        }
        Ok(credential::update(fields, &mut self.password_policy))
    }

    fn check(&self, ctx: &mut Context<'_>, name: &str) -> Result<(), Refusal> {
        self.accounts().check_canary(&self.rotation)?;
        connection::of_role(ctx, &self.connection, name).map(drop)
    }

    fn onboard(&mut self, ctx: &mut Context<'_>, call: &Call) -> Result<(), Refusal> {
        static_role::check_unused(ctx, self.accounts(), |other: &Self| self.shares_account(other))?;
        let connection = connection::of_role(ctx, &self.connection, call.param("name"))?;
        let skips = call.fields.boolean("skip_import_rotation");
        self.skipped_import = skips.unwrap_or(connection.skip_import_rotation);
        for account in self.accounts().names() {
            upstream::check_account(ctx, &connection, account, &self.statements)?;
        }
        Ok(())
    }

    fn adopt(&mut self, _: &mut Context<'_>, call: &Call, _: &str) -> Result<(), Refusal> {
        let skips = call.fields.boolean("skip_import_rotation");
        self.skipped_import = skips == Some(true) || !self.rotation.is_set();
        Ok(())
    }

    fn skipped_import(&self) -> Option<&str> {
        self.skipped_import.then_some(self.username.as_str())
    }

    /// Warns if a restart of Redis would undo the rotation.
    fn advance(self, ctx: &mut Context<'_>, name: &str) -> Result<Reply, Refusal> {
        let connection = connection::of_role(ctx, &self.connection, name)?;
        let warning = match connection.system() {
            Some(System::Redis) => {
                upstream::check_account(ctx, &connection, &self.username, &self.statements)?
            }
            Some(System::PostgreSql | System::MySql) | None => None,
        };
        let unused = connection.unused_statements(&[&self.statements]);
        let mut reply = rotation::advance(ctx, name, self)?;
        reply.warnings.extend(unused);
        Ok(upstream::with_warning(reply, warning))
    }

    fn settings(&self, calendar: &Calendar, _: &str) -> Object {
        let mut data = self.rotation.show_with(
            calendar,
            &[
                ("db_name", &self.connection),
                ("username", &self.username),
                ("alternate_username", &self.alternate_username),
            ],
        );
        let statements = self.statements.clone();
        data.insert("rotation_statements".to_owned(), statements.into());
        data.insert("skip_import_rotation".to_owned(), self.skipped_import.into());
        credential::show(&self.password_policy, &mut data);
        data
    }

    fn credential(&self, ctx: &Context<'_>, credential: &Credential) -> Object {
        let mut data = self.rotation.show_with(ctx.txn.calendar(), &[]);
        self.rotation.show_password(ctx, credential, &mut data);
        data
    }
}
