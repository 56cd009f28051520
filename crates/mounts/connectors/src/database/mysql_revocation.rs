//! Revokes an account in MySQL and MariaDB: locks it on all its hosts, ends its sessions, then drops it.
//!
//! `DROP USER` alone leaves open sessions with their privileges. Routines, views, triggers and events keep their `DEFINER`
//! and fail once it is dropped, so they never run as another account.

use super::mysql::reason;
use super::statement::{Dialect, Values, decode, render, split};
use super::{Error, STILL_LOGS_IN, Task, Warning};
use crate::gate;
use mysql_async::Conn;
use mysql_async::prelude::{FromRow, Queryable};
use std::collections::BTreeSet;

/// A statement that waits for a lock must leave time for the others.
const LIMIT: &str = "SET SESSION lock_wait_timeout = 3";
/// Only an account with the `PROCESS` privilege can read this table, or see the sessions of others.
const NEEDS_PROCESS: &str = "SELECT 1 FROM information_schema.INNODB_TRX LIMIT 1";
/// Errors of `DROP USER` and `REVOKE` that mean that the account or its rights do not exist.
const GONE: [u16; 6] = [1141, 1147, 1269, 1396, 1403, 3523];
/// Errors of `DROP DATABASE` and `DROP TABLE` that mean the same for an object with the account's name.
const OBJECT_GONE: [u16; 2] = [1008, 1051];
/// Maximum number of sessions or hosts that are read when a MySQL user is revoked. It equals
/// MySQL's own limit of connections.
const ROWS_MAX: usize = 100_000;
/// Maximum length of the host of a MySQL account in bytes, set by MySQL.
const HOST_BYTES_MAX: usize = 255;
const NO_SUCH_SESSION: u16 = 1094;
const NO_RIGHT: u16 = 1227;

const SEES_NO_SESSIONS: &str = "the connection's account lacks the PROCESS privilege, so revocation cannot \
    end open sessions; grant it PROCESS and CONNECTION_ADMIN (MariaDB: CONNECTION ADMIN)";
const UNCONFIRMED: &str = "the connection's account can neither lock nor list accounts, so the effect of \
    the revocation is not confirmed; grant it SELECT on mysql.user";
const HAS_SESSIONS: &str = "the account has sessions that could not be ended. End them, or grant \
    CONNECTION_ADMIN (MariaDB: CONNECTION ADMIN) to the connection's account";

/// Warns if revocation would not find open sessions.
pub(super) async fn check_privileges(connection: &mut Conn) -> Warning {
    let probed = connection.query_drop(NEEDS_PROCESS).await;
    probed.is_err_and(|error| has_code(&error, &[NO_RIGHT])).then(|| SEES_NO_SESSIONS.to_owned())
}

pub(super) async fn revoke(
    task: &Task,
    values: Values<'_>,
    connection: &mut Conn,
) -> Result<Warning, Error> {
    let name = literal(&task.name)?;
    let hosts = match listed_hosts(connection, &name).await {
        Some(hosts) => hosts,
        None => named_hosts(&task.created_by)
            .into_iter()
            .chain(named_hosts(&task.statements))
            .chain(task.hosts.iter().cloned())
            .chain(["%".to_owned()])
            .collect(),
    };
    let mut accounts = Vec::new();
    for host in &hosts {
        accounts.push(format!("{name}@{}", literal(host)?));
    }
    let _best_effort = connection.query_drop(LIMIT).await;
    gate::pass().await;
    let mut is_locked = lock(connection, &accounts).await;
    let _repeated_below = end_sessions(connection, &name).await;
    let removed = if task.statements.is_empty() {
        drop_accounts(connection, &accounts).await
    } else {
        let done = run_statements(connection, task, values).await;
        if done.is_err() {
            // The next statement would commit implicitly.
            let _best_effort = connection.query_drop("ROLLBACK").await;
        }
        // The statements may have locked or unlocked it.
        is_locked = lock(connection, &accounts).await;
        let remains = listed_hosts(connection, &name).await.map(|hosts| !hosts.is_empty());
        done.and_then(|forgiven| match (remains, forgiven) {
            // A statement that names the wrong host gets the same errors.
            (Some(true), Some(why)) => Err(why),
            (None, Some(why)) if !is_locked && !task.is_rollback => Err(why),
            (Some(true), None) if !is_locked => Err(STILL_LOGS_IN.to_owned()),
            _ => Ok(()),
        })
    };
    if removed.is_err() {
        for account in &accounts {
            let revoke = format!("REVOKE ALL PRIVILEGES, GRANT OPTION FROM {account}");
            let _best_effort = connection.query_drop(revoke).await;
        }
    }
    // Older servers cannot lock accounts, so there may be new sessions.
    let ended = end_sessions(connection, &name).await;
    match removed.and(ended) {
        Ok(()) if !is_locked && listed_hosts(connection, &name).await.is_none() => {
            Ok(Some(UNCONFIRMED.to_owned()))
        }
        Ok(()) => Ok(check_privileges(connection).await),
        Err(why) => Err(Error::NotRemoved { why, is_locked }),
    }
}

/// Returns whether all accounts that exist are locked.
async fn lock(connection: &mut Conn, accounts: &[String]) -> bool {
    let mut is_locked = true;
    for account in accounts {
        let lock = format!("ALTER USER IF EXISTS {account} ACCOUNT LOCK");
        if connection.query_drop(lock).await.is_err() {
            // A procedure with more privileges may have locked it.
            let show = format!("SHOW CREATE USER {account}");
            let locks = |text: &Vec<u8>| String::from_utf8_lossy(text).contains(" ACCOUNT LOCK");
            is_locked &=
                connection.query_first(show).await.is_ok_and(|row| row.as_ref().is_some_and(locks));
        }
    }
    is_locked
}

async fn drop_accounts(connection: &mut Conn, accounts: &[String]) -> Result<(), String> {
    for account in accounts {
        connection
            .query_drop(format!("DROP USER IF EXISTS {account}"))
            .await
            .map_err(|error| refused(&error))?;
    }
    Ok(())
}

/// Runs the operator's statements. A revocation can be repeated, so a statement may fail because the account does not
/// exist. Returns the last such error.
async fn run_statements(
    connection: &mut Conn,
    task: &Task,
    values: Values<'_>,
) -> Result<Option<String>, String> {
    let is_gone = |error: &mysql_async::Error| {
        has_code(error, &GONE)
            || (has_code(error, &OBJECT_GONE) && refused(error).contains(&task.name))
    };
    let mut forgiven = None;
    for statement in split(&task.statements, Dialect::MySql) {
        let text =
            render(&statement.text, Dialect::MySql, values).map_err(|why| why.to_string())?;
        let may_fail = task.is_rollback || !statement.is_compound;
        match connection.query_drop(text.as_str()).await {
            Ok(()) => {}
            Err(error) if may_fail && is_gone(&error) => forgiven = Some(refused(&error)),
            Err(error) => return Err(refused(&error)),
        }
    }
    connection.query_drop("COMMIT").await.map_err(|error| refused(&error))?;
    Ok(forgiven)
}

async fn end_sessions(connection: &mut Conn, name: &str) -> Result<(), String> {
    let query = format!(
        "SELECT ID FROM information_schema.PROCESSLIST \
         WHERE CAST(USER AS BINARY) = CAST({name} AS BINARY) AND ID <> CONNECTION_ID()"
    );
    let sessions: Vec<u64> =
        first_rows(connection, query, |_| true).await.map_err(|error| refused(&error))?;
    let mut result = Ok(());
    for id in sessions {
        let killed = connection.query_drop(format!("KILL CONNECTION {id}")).await;
        if killed.is_err_and(|error| !has_code(&error, &[NO_SUCH_SESSION])) {
            // Amazon RDS offers this procedure in place of the privilege.
            let call = format!("CALL mysql.rds_kill({id})");
            if connection.query_drop(call).await.is_err() {
                result = Err(HAS_SESSIONS.to_owned());
            }
        }
    }
    result
}

/// The first valid rows of a query. A tenant's server could send rows without end.
async fn first_rows<T: FromRow + Send + 'static>(
    connection: &mut Conn,
    query: String,
    is_valid: fn(&T) -> bool,
) -> mysql_async::Result<Vec<T>> {
    let keep = |mut rows: Vec<T>, row| {
        if rows.len() < ROWS_MAX && is_valid(&row) {
            rows.push(row);
        }
        rows
    };
    connection.query_fold(query, Vec::new(), keep).await
}

/// The hosts of all accounts with this name; `None` if the connection's account may not read them.
async fn listed_hosts(connection: &mut Conn, name: &str) -> Option<BTreeSet<String>> {
    let query = format!("SELECT Host FROM mysql.user WHERE User = {name}");
    let is_host = |host: &Vec<u8>| host.len() <= HOST_BYTES_MAX;
    let hosts = first_rows(connection, query, is_host).await.ok()?;
    let hosts = hosts.iter().map(|host| String::from_utf8_lossy(host));
    Some(hosts.map(String::from).collect())
}

/// The MySQL hosts other than `%` that statements write after a placeholder, as in `'{{name}}'@'10.%'`.
#[must_use]
pub fn named_hosts(statements: &[String]) -> BTreeSet<String> {
    const QUOTES: [char; 3] = ['\'', '"', '`'];
    let host = |after: &str| {
        let after = after.trim_start_matches(QUOTES).trim_start().strip_prefix('@')?.trim_start();
        let ends = |c: char| QUOTES.contains(&c) || c.is_whitespace() || c == ';' || c == ',';
        let host = after.trim_start_matches(QUOTES).split(ends).next()?;
        (!host.is_empty() && host != "%").then(|| host.to_owned())
    };
    decode(statements).iter().flat_map(|text| text.split("}}").skip(1)).filter_map(host).collect()
}

fn literal(text: &str) -> Result<String, Error> {
    let quoted = render("'{{name}}'", Dialect::MySql, Values::of_name(text))?;
    Ok(quoted.as_str().to_owned())
}

fn has_code(error: &mysql_async::Error, codes: &[u16]) -> bool {
    matches!(error, mysql_async::Error::Server(refused) if codes.contains(&refused.code))
}

fn refused(error: &mysql_async::Error) -> String {
    Error::Refused(reason(error, &[])).to_string()
}

#[cfg(test)]
mod tests {
    use super::named_hosts;

    #[test]
    fn hosts_are_read_from_creation_statements() {
        let statements = [
            "CREATE USER '{{name}}'@'10.%' IDENTIFIED BY '{{password}}'",
            "GRANT SELECT ON *.* TO `{{name}}` @ `db.example`, '{{name}}'@localhost;",
        ];
        let hosts = named_hosts(&statements.map(str::to_owned));
        assert_eq!(Vec::from_iter(hosts), ["10.%", "db.example", "localhost"]);
    }
}
