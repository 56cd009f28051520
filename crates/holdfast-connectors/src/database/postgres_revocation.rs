//! Revokes an account in PostgreSQL: ends its access first, then drops the role.
//!
//! - Each step is its own transaction, so a role that cannot be dropped has still lost its access.
//! - The role's objects are never dropped, and get another owner only if the connection names one. A `SECURITY DEFINER`
//!   function or a view runs with its owner's privileges.

use super::postgres::{reason, work};
use super::statement::{Dialect, Values, render};
use super::{Error, Server, Task, Warning};
use crate::gate;
use std::time::Duration;
use tokio_postgres::{Client, SimpleQueryMessage};

/// The account may have created functions and operators that other schemas would offer in place of the built-in ones.
/// The timeouts are short, so that a step that waits leaves time for the others.
const SETUP: &str = "SET LOCAL search_path = pg_catalog, pg_temp;
    SET LOCAL statement_timeout = '8s'; SET LOCAL lock_timeout = '2s'";
const FIND: &str = "SELECT oid FROM pg_roles WHERE rolname = '{{name}}'";
/// A terminated session takes a moment to exit and to drop its temporary tables.
const EXIT_POLLS: u32 = 40;
const EXIT_POLL: Duration = Duration::from_millis(50);

// In the following statements, `{oid}` stands for the role's OID.

const SESSIONS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE usesysid = {oid} AND pid <> pg_backend_pid()";
/// An account that is no superuser needs the role's privileges to end its sessions and to revoke its grants. Membership
/// cannot be circular, so the role first leaves the roles through which it is a member of this account (`IN ROLE`).
const JOIN: &str = "DO $$ DECLARE parent regrole; BEGIN
    IF pg_has_role({oid}::oid, 'USAGE') THEN RETURN; END IF;
    FOR parent IN SELECT roleid FROM pg_auth_members
        WHERE member = {oid} AND pg_has_role(roleid, current_user, 'MEMBER')
    LOOP EXECUTE format('REVOKE %s FROM %s', parent, {oid}::oid::regrole); END LOOP;
    EXECUTE format('GRANT %s TO CURRENT_USER', {oid}::oid::regrole);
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
    let find = render(FIND, Dialect::PostgreSql, Values::of_name(&task.name))?;
    let found = step(client, &find).await.map_err(Error::Refused)?;
    let Some(oid) = found.first() else {
        return Ok(None);
    };
    let role = Role {
        oid: oid
            .parse()
            .map_err(|_| Error::Refused("the role has no valid OID".to_owned()))?,
        quoted: identifier(&task.name),
    };
    gate::pass().await;
    // The operator's statements may work with privileges that do not suffice for these steps.
    let _best_effort = role.step(client, JOIN).await;
    // A session can block the next statement with an uncommitted change of its own password.
    let _repeated_below = role.step(client, SESSIONS).await;
    let lock = format!("ALTER ROLE {} NOLOGIN", role.quoted);
    let is_locked = step(client, &lock).await.is_ok();
    let has_sessions = !role.end_sessions(client).await;
    let removed = if !task.statements.is_empty() {
        match work(server, task, client).await {
            Ok(()) | Err(Error::NoAccount) => Ok(()),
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

impl Role {
    async fn step(&self, client: &Client, statement: &str) -> Result<Vec<String>, String> {
        step(client, &statement.replace("{oid}", &self.oid.to_string())).await
    }

    /// Returns whether none is left.
    async fn end_sessions(&self, client: &Client) -> bool {
        for _ in 0..EXIT_POLLS {
            match self.step(client, SESSIONS).await {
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
