//! PostgreSQL.
//!
//! All statements of a task run in one transaction, except in `postgres_revocation.rs`. New passwords are sent as SCRAM
//! verifiers, so that they do not appear in the server's log.

use super::pinning::Postgres;
use super::postgres_url::settings;
use super::statement::{Dialect, Values, render};
use super::{Action, Error, Server, Task, Warning, postgres_revocation, without_secrets};
use crate::gate;
use postgres_protocol::password::scram_sha_256;
use std::error::Error as _;
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, SimpleQueryMessage};

const RENEW: &str = "ALTER ROLE \"{{name}}\" VALID UNTIL '{{expiration}}'";
const SET_PASSWORD: &str = "ALTER ROLE \"{{name}}\" WITH PASSWORD '{{password}}'";
const EXISTS: &str = "SELECT 1 FROM pg_catalog.pg_roles WHERE rolname = '{{name}}'";
/// The server stops statements after this time, so that they cannot take effect long after the task has failed.
const LIMIT: &str = "SET LOCAL statement_timeout = '15s'; SET LOCAL lock_timeout = '10s'";
/// The same, but keeps shorter times. Not all systems with PostgreSQL's protocol can run it.
const LIMIT_UNLESS_SHORTER: &str = "SELECT pg_catalog.set_config(name, longest::text, true)
    FROM pg_catalog.pg_settings
    JOIN (VALUES ('statement_timeout', 15000), ('lock_timeout', 10000)) AS limits (name, longest) USING (name)
    WHERE CASE WHEN vartype = 'integer' THEN setting::int NOT BETWEEN 1 AND longest END";

pub(super) async fn run(server: &Server, task: &Task) -> Result<Warning, Error> {
    let (mut client, mut driver) = connect(server).await?;
    let done = match task.action {
        Action::Remove => postgres_revocation::revoke(server, task, &mut client).await,
        _ => work(server, task, &mut client).await.map(|()| None),
    };
    drop(client);
    // Says goodbye to the server, which would otherwise log an error.
    let ended = timeout(Duration::from_secs(1), driver.join_next()).await;
    match (done, ended) {
        // The client knows only that the connection is closed. The driver knows why.
        (Err(Error::Refused(_)), Ok(Some(Ok(Err(cause))))) if cause.source().is_some() => {
            Err(Error::Refused(reason(&cause, &[task.password.as_str()])))
        }
        (done, _) => done,
    }
}

pub(super) fn check(server: &Server) -> Result<(), Error> {
    settings(server).map(drop)
}

async fn connect(server: &Server) -> Result<Postgres, Error> {
    let mut settings = settings(server)?;
    let in_url = settings.config.get_password().map(<[u8]>::to_vec);
    let passwords = match in_url.filter(|_| !server.url.contains("{{password}}")) {
        Some(password) => vec![password],
        // Without a password, the server may accept the client's certificate.
        None if server.passwords.is_empty() => vec![Vec::new()],
        None => server.passwords.iter().map(|password| password.as_bytes().to_vec()).collect(),
    };
    let mut failed = Error::Timeout;
    for password in passwords {
        settings.config.password(password);
        match super::pinning::postgres(&settings).await? {
            Ok(connected) => return Ok(connected),
            Err(error) => {
                let Some(error) = error.downcast_ref::<tokio_postgres::Error>() else {
                    return Err(Error::Connect(error.to_string()));
                };
                let wrong_password = error.code().is_some_and(|code| {
                    [&SqlState::INVALID_PASSWORD, &SqlState::INVALID_AUTHORIZATION_SPECIFICATION]
                        .contains(&code)
                });
                failed = Error::Connect(reason(error, &[]));
                if !wrong_password {
                    break;
                }
            }
        }
    }
    Err(failed)
}

/// The statement that limits the time of a transaction's other statements.
pub(super) fn limit(server: &Server) -> &'static str {
    if server.url.contains("statement_timeout") || server.url.contains("lock_timeout") {
        LIMIT_UNLESS_SHORTER
    } else {
        LIMIT
    }
}

/// Runs the statements of a task in one transaction.
async fn work(server: &Server, task: &Task, client: &mut Client) -> Result<(), Error> {
    let hash = if server.plain_passwords || task.password.is_empty() {
        String::new()
    } else {
        scram_sha_256(task.password.as_bytes())
    };
    let expiration = task.expiration();
    let values =
        Values { name: &task.name, password: &task.password, hash: &hash, expiration: &expiration };
    let secrets = [task.password.as_str(), &hash];
    let refused = |error: tokio_postgres::Error| {
        let why = reason(&error, &secrets);
        // All statements are undone.
        if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) {
            Error::Denied(why)
        } else {
            Error::Refused(why)
        }
    };
    let begun = client.transaction().await.map_err(refused)?;
    begun.batch_execute(limit(server)).await.map_err(refused)?;
    let creates = task.action == Action::Create;
    if (creates && task.may_be_taken) || (!creates && task.needs_account()) {
        let exists = render(EXISTS, Dialect::PostgreSql, values)?;
        let rows = begun.simple_query(&exists).await.map_err(refused)?;
        let is_row = |message| matches!(message, &SimpleQueryMessage::Row(_));
        match (rows.iter().any(is_row), creates) {
            (true, true) => return Err(Error::Exists),
            (false, false) => return Err(Error::NoAccount),
            _ => {}
        }
    }
    let own: Vec<&str> = task.statements.iter().map(String::as_str).collect();
    let usual: &[&str] = match task.action {
        Action::Check => return Ok(()),
        Action::Create | Action::Remove => &[],
        Action::Renew => &[RENEW],
        Action::SetPassword => &[SET_PASSWORD],
    };
    gate::pass().await;
    for statement in if own.is_empty() { usual } else { &own } {
        let statement = render(statement, Dialect::PostgreSql, values)?;
        begun.batch_execute(&statement).await.map_err(refused)?;
    }
    // The statements may have waited for locks.
    gate::pass().await;
    begun.commit().await.map_err(refused)
}

/// The cause of an error. The message of a syntax error is left out: it quotes the statement.
pub(super) fn reason(error: &tokio_postgres::Error, secrets: &[&str]) -> String {
    if let Some(refused) = error.as_db_error() {
        if *refused.code() == SqlState::SYNTAX_ERROR {
            return "syntax error".to_owned();
        }
        return without_secrets(refused.message(), secrets);
    }
    error.source().map_or_else(|| error.to_string(), ToString::to_string)
}
