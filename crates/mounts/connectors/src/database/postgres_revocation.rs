//! Revokes an account in PostgreSQL: ends its access first, then drops the role.
//!
//! - Each step is its own transaction, so a role that cannot be dropped has still lost its access.
//! - The operator's statements run even if no role has the account's name, because they may keep it elsewhere.
//! - The role's objects are never dropped, and get another owner only if the connection names one. A `SECURITY DEFINER`
//!   function or a view runs with its owner's privileges.

use super::postgres::{limit, reason};
use super::statement::{Dialect, Values, render, split};
use super::{Error, STILL_LOGS_IN, Server, Task, Warning};
use crate::gate;
use std::time::Duration;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, SimpleQueryMessage};

/// The account may have created functions and operators that other schemas would offer in place of the built-in ones.
/// The timeouts are short, so that a step that waits leaves time for the others.
const SETUP: &str = "SET LOCAL search_path = pg_catalog, pg_temp;
    SET LOCAL statement_timeout = '8s'; SET LOCAL lock_timeout = '2s'";
const FIND: &str = "SELECT oid FROM pg_roles WHERE rolname = '{{name}}'";
/// Maximum length of a PostgreSQL identifier in bytes, set by PostgreSQL, which truncates longer ones.
const IDENTIFIER_BYTES_MAX: usize = 63;
/// The errors that say that something does not exist.
const GONE: [SqlState; 4] = [
    SqlState::UNDEFINED_OBJECT,
    SqlState::UNDEFINED_TABLE,
    SqlState::UNDEFINED_SCHEMA,
    SqlState::UNDEFINED_DATABASE,
];
/// A terminated session takes a moment to exit and to drop its temporary tables.
const EXIT_POLLS: u32 = 40;
const EXIT_POLL: Duration = Duration::from_millis(50);

// In the following statements, `{oid}` stands for the role's OID.

/// Has no row if the role was dropped.
const CAN_LOG_IN: &str =
    "SELECT rolcanlogin AND coalesce(rolvaliduntil > now(), true) FROM pg_roles WHERE oid = {oid}";
const SESSIONS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE usesysid = {oid} AND pid <> pg_backend_pid()";
/// An account that is no superuser needs the role's privileges to end its sessions and to revoke its grants. Membership
/// cannot be circular, so the role first leaves the roles through which it is a member of this account (`IN ROLE`).
const JOIN: &str = "DO $$ DECLARE parent regrole; BEGIN
    IF pg_has_role({oid}::oid, 'USAGE') THEN RETURN; END IF;
    FOR parent IN SELECT roleid FROM pg_auth_members
        WHERE member = {oid} AND pg_has_role(roleid, current_user, 'MEMBER')
    LOOP EXECUTE format('REVOKE %s FROM %s', parent, {oid}::oid::regrole); END LOOP;
    EXECUTE format('GRANT %s TO CURRENT_USER %s', {oid}::oid::regrole,
        CASE WHEN current_setting('server_version_num')::int >= 160000 THEN 'WITH INHERIT TRUE' END);
END $$";
/// What `DROP OWNED` would destroy. Default privileges and user mappings are only the role's settings.
const OWNED: &str = "SELECT 1 FROM pg_shdepend
    WHERE refclassid = 'pg_authid'::regclass AND refobjid = {oid} AND deptype = 'o'
        AND dbid IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
        AND classid NOT IN ('pg_default_acl'::regclass, 'pg_user_mapping'::regclass)
    LIMIT 1";
const OTHER_DATABASES: &str = "SELECT DISTINCT quote_ident(datname)
    FROM pg_shdepend JOIN pg_database ON pg_database.oid = dbid
    WHERE refclassid = 'pg_authid'::regclass AND refobjid = {oid} AND datname <> current_database()
    ORDER BY 1 LIMIT 5";
/// Revokes memberships, attributes, and privileges in this database. One that cannot be revoked does not stop the others.
const REVOKE_ALL: &str = "DO $$ DECLARE who regrole := {oid}::oid; command text; BEGIN
    FOR command IN
        SELECT format('REVOKE %s FROM %s', roleid::regrole, who) FROM pg_auth_members WHERE member = who
        UNION ALL
        SELECT format('ALTER ROLE %s NO%s', who, attribute)
        FROM unnest(ARRAY['SUPERUSER', 'CREATEROLE', 'CREATEDB', 'REPLICATION', 'BYPASSRLS']) attribute
        UNION ALL
        SELECT DISTINCT format('REVOKE ALL ON %s %s FROM %s CASCADE', kind,
            (pg_identify_object(classid, objid, 0)).identity, who)
        FROM pg_shdepend JOIN (VALUES
            ('pg_class', 'TABLE'), ('pg_namespace', 'SCHEMA'), ('pg_proc', 'ROUTINE'), ('pg_type', 'TYPE'),
            ('pg_database', 'DATABASE'), ('pg_tablespace', 'TABLESPACE'), ('pg_language', 'LANGUAGE'),
            ('pg_largeobject', 'LARGE OBJECT'), ('pg_foreign_server', 'FOREIGN SERVER'),
            ('pg_foreign_data_wrapper', 'FOREIGN DATA WRAPPER'), ('pg_parameter_acl', 'PARAMETER')
        ) kinds (catalog, kind) ON classid::regclass::text = catalog
        WHERE refclassid = 'pg_authid'::regclass AND refobjid = who AND deptype = 'a'
            AND dbid IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
    LOOP
        BEGIN EXECUTE command; EXCEPTION WHEN OTHERS THEN NULL; END;
    END LOOP;
END $$";

const OWNS_OBJECTS: &str = "the account owns objects. Drop them or give them another owner, or set \
    reassign_owned_to in the connection to a role that may own them; their functions and views then run with its privileges";
const HAS_SESSIONS: &str = "the account has sessions that could not be ended. End them, or grant \
    pg_signal_backend to the connection's account";

/// The role to revoke.
struct Role {
    oid: u32,
    /// Its name as an SQL identifier.
    quoted: String,
}

pub(super) async fn revoke(
    server: &Server,
    task: &Task,
    client: &mut Client,
) -> Result<Warning, Error> {
    let Some(role) = Role::find(task, client).await? else {
        return match run_statements(server, task, client).await {
            // A name that fits into no statement has created nothing.
            Err(Error::Insert { .. }) if task.is_rollback => Ok(None),
            done => done.map(|_| None),
        };
    };
    gate::pass().await;
    // The operator's statements may work with privileges that do not suffice for these steps.
    let _best_effort = role.step(client, JOIN).await;
    // A session can block the next statement with an uncommitted change of its own password.
    let _repeated_below = role.terminate(client).await;
    let lock = format!("ALTER ROLE {} NOLOGIN", role.quoted);
    let mut is_locked = step(client, &lock).await.is_ok();
    let has_sessions = !role.end_sessions(client).await;
    let removed = if !task.statements.is_empty() {
        let done = run_statements(server, task, client).await;
        // The statements may have unlocked it.
        if role.step(client, CAN_LOG_IN).await.is_ok_and(|rows| rows == ["t"]) {
            is_locked = step(client, &lock).await.is_ok();
        }
        match done {
            Ok(forgiven) => role.check_revoked(client, forgiven).await,
            Err(why) => Err(why.to_string()),
        }
    } else if has_sessions {
        // The sessions of a dropped role go on, and keep a role that they have set.
        Err(HAS_SESSIONS.to_owned())
    } else {
        role.remove(client, &server.reassign_owned_to).await
    };
    let Err(why) = removed else {
        return Ok(has_sessions.then(|| HAS_SESSIONS.to_owned()));
    };
    let _best_effort = role.step(client, REVOKE_ALL).await;
    Err(Error::NotRemoved { why, is_locked })
}

/// Runs the operator's statements in one transaction. A revocation can be repeated, so a statement may fail because
/// something with the account's name does not exist. Returns the last such error.
async fn run_statements(
    server: &Server,
    task: &Task,
    client: &mut Client,
) -> Result<Option<Error>, Error> {
    let refused = |error: tokio_postgres::Error| Error::Refused(reason(&error, &[]));
    let expiration = task.expiration();
    let values = Values { expiration: &expiration, ..Values::of_name(&task.name) };
    let name =
        task.name[..task.name.floor_char_boundary(IDENTIFIER_BYTES_MAX)].to_ascii_lowercase();
    let begun = client.transaction().await.map_err(refused)?;
    begun.batch_execute(limit(server)).await.map_err(refused)?;
    gate::pass().await;
    let mut forgiven = None;
    for statement in split(&task.statements, Dialect::PostgreSql) {
        let text = render(&statement.text, Dialect::PostgreSql, values)?;
        // After a `COMMIT` among the statements, a savepoint is neither possible nor needed.
        let has_savepoint = begun.batch_execute("SAVEPOINT holdfast").await.is_ok();
        let Err(error) = begun.batch_execute(&text).await else {
            continue;
        };
        let is_gone = error.as_db_error().is_some_and(|error| {
            let has_skipped_others = statement.is_compound || error.where_().is_some();
            GONE.contains(error.code())
                && error.message().to_ascii_lowercase().contains(&name)
                && (task.is_rollback || !has_skipped_others)
        });
        if !is_gone {
            return Err(refused(error));
        }
        if has_savepoint {
            begun.batch_execute("ROLLBACK TO holdfast").await.map_err(refused)?;
        }
        forgiven = Some(refused(error));
    }
    // The statements may have waited for locks.
    gate::pass().await;
    begun.commit().await.map_err(refused)?;
    Ok(forgiven)
}

/// Whether a role with the name in lower case is this account. PostgreSQL folds a name that has no quotes.
fn may_be_folded(task: &Task) -> bool {
    let creation = split(&task.created_by, Dialect::PostgreSql);
    let is_quoted = creation.iter().any(|one| one.text.contains("}}\""));
    creation.iter().any(|one| one.has_bare_placeholder) || !(is_quoted || task.may_be_taken)
}

impl Role {
    async fn find(task: &Task, client: &Client) -> Result<Option<Self>, Error> {
        let folded = may_be_folded(task).then(|| task.name.to_ascii_lowercase());
        for name in std::iter::once(&task.name).chain(&folded) {
            let find = render(FIND, Dialect::PostgreSql, Values::of_name(name))?;
            if let Some(oid) = step(client, &find).await.map_err(Error::Refused)?.first() {
                let invalid = |why| Error::Refused(format!("the role has no valid OID: {why}"));
                return Ok(Some(Self {
                    oid: oid.parse().map_err(invalid)?,
                    quoted: identifier(name),
                }));
            }
        }
        Ok(None)
    }

    /// Checks the effect of the operator's statements.
    async fn check_revoked(&self, client: &Client, forgiven: Option<Error>) -> Result<(), String> {
        match (self.step(client, CAN_LOG_IN).await?.first(), forgiven) {
            // The statement has spelled the name in another way.
            (Some(_), Some(why)) => Err(why.to_string()),
            (Some(can), None) if can != "f" => Err(STILL_LOGS_IN.to_owned()),
            _ => Ok(()),
        }
    }

    /// Signals the role's sessions, and returns a row for each.
    async fn terminate(&self, client: &Client) -> Result<Vec<String>, String> {
        if let Ok(sessions) = self.step(client, SESSIONS).await {
            return Ok(sessions);
        }
        // Before PostgreSQL 16, a member with `NOINHERIT` gets the role's privileges only in this way.
        self.step(client, &format!("SET LOCAL ROLE {}; {SESSIONS}", self.quoted)).await
    }

    async fn step(&self, client: &Client, statement: &str) -> Result<Vec<String>, String> {
        step(client, &statement.replace("{oid}", &self.oid.to_string())).await
    }

    /// Returns whether none is left.
    async fn end_sessions(&self, client: &Client) -> bool {
        for _ in 0..EXIT_POLLS {
            match self.terminate(client).await {
                Ok(sessions) if sessions.is_empty() => return true,
                Ok(_) => tokio::time::sleep(EXIT_POLL).await,
                Err(_) => return false,
            }
        }
        false
    }

    async fn remove(&self, client: &Client, new_owner: &str) -> Result<(), String> {
        let name = &self.quoted;
        if !new_owner.is_empty() {
            let reassign = format!("REASSIGN OWNED BY {name} TO {}", identifier(new_owner));
            step(client, &reassign)
                .await
                .map_err(|why| format!("reassign_owned_to cannot be applied: {why}. That role must exist, and the connection's account must be a member of it"))?;
        }
        if !self.step(client, OWNED).await?.is_empty() {
            return Err(OWNS_OBJECTS.to_owned());
        }
        // This removes only privileges now. A role that has none can be dropped even if it fails.
        let revoked = step(client, &format!("DROP OWNED BY {name}")).await;
        if revoked.is_err() {
            let _best_effort = self.step(client, REVOKE_ALL).await;
        }
        let Err(why) = step(client, &format!("DROP ROLE IF EXISTS {name}")).await else {
            return Ok(());
        };
        let databases = self.step(client, OTHER_DATABASES).await.unwrap_or_default();
        if databases.is_empty() {
            return Err(revoked.err().unwrap_or(why));
        }
        Err(format!(
            "the account has objects or privileges in other databases ({}). Reassign or revoke them there",
            databases.join(", ")
        ))
    }
}

/// Runs statements as one transaction. Returns the first column of their rows, or the cause of the failure.
async fn step(client: &Client, statements: &str) -> Result<Vec<String>, String> {
    let messages = client
        .simple_query(&format!("{SETUP}; {statements}"))
        .await
        .map_err(|error| reason(&error, &[]))?;
    let first_column = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    Ok(messages.iter().filter_map(first_column).collect())
}

fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
