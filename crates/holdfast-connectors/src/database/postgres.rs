//! PostgreSQL.
//!
//! All statements of a task run in one transaction, except in `postgres_revocation.rs`. New passwords are sent as SCRAM
//! verifiers, so that they do not appear in the server's log.

use super::pinned::Postgres;
use super::statement::{Dialect, Values, render};
use super::{Action, Error, Server, Task, Warning, postgres_revocation, without_secrets};
use crate::gate;
use crate::tls::{self, Verify};
use postgres_protocol::password::scram_sha_256;
use rustls::ClientConfig;
use std::error::Error as _;
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, SimpleQueryMessage};

const RENEW: &str = "ALTER ROLE \"{{name}}\" VALID UNTIL '{{expiration}}'";
const SET_PASSWORD: &str = "ALTER ROLE \"{{name}}\" WITH PASSWORD '{{password}}'";
const EXISTS: &str = "SELECT 1 FROM pg_catalog.pg_roles WHERE rolname = '{{name}}'";
/// The server stops statements after this time, so that they cannot take effect long after the task has failed.
const LIMIT: &str = "SET LOCAL statement_timeout = '15s'; SET LOCAL lock_timeout = '10s'";

pub(super) async fn run(server: &Server, task: &Task) -> Result<Warning, Error> {
    let (config, tls) = settings(server)?;
    let (mut client, mut driver) = connect(server, config, tls).await?;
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

/// Reads the address. The library does not know all values of `sslmode`, so this function handles them.
fn settings(server: &Server) -> Result<(Config, ClientConfig), Error> {
    let mut url = server.url.clone();
    let own_name = url.contains("{{username}}") || url.contains("{{name}}");
    for placeholder in ["{{username}}", "{{name}}", "{{password}}"] {
        url = url.replace(placeholder, "x");
    }
    let mut mode = None;
    while let Some(start) = url.find("sslmode=") {
        let after = &url[start + "sslmode=".len()..];
        let end = after.find(['&', ' ']).unwrap_or(after.len());
        mode = Some(after[..end].trim_matches('\'').to_owned());
        let rest = after[end..].trim_start_matches('&').to_owned();
        url.truncate(start);
        url.push_str(&rest);
    }
    let wrong =
        "expected postgresql://{{username}}:{{password}}@HOST:5432/DATABASE with known options";
    let url = url.trim_end_matches(['?', '&']);
    let mut config: Config = url.parse().map_err(|_| Error::Url(wrong))?;
    if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
        return Err(Error::Url(wrong));
    }
    if own_name || config.get_user().is_none() {
        config.user(server.username.as_str());
    }
    let has_ca = !server.ca_pem.is_empty();
    let (mode, verify) = match mode.as_deref() {
        Some("disable") => (SslMode::Disable, Verify::Nothing),
        Some("verify-full") => (SslMode::Require, Verify::Full),
        Some("verify-ca") => (SslMode::Require, Verify::Issuer),
        // As PostgreSQL's own client: the issuer is verified only if its certificate is known.
        Some("require") if has_ca => (SslMode::Require, Verify::Issuer),
        Some("require") => (SslMode::Require, Verify::Nothing),
        None if has_ca => (SslMode::Require, server.verify()),
        None | Some("prefer" | "allow") => (SslMode::Prefer, Verify::Nothing),
        Some(_) => {
            return Err(Error::Url(
                "sslmode must be disable, prefer, require, verify-ca or verify-full",
            ));
        }
    };
    config.ssl_mode(mode).application_name("holdfast");
    let versions = [&rustls::version::TLS13, &rustls::version::TLS12];
    let tls = tls::client(&server.ca_pem, &server.client_pem, &versions, verify);
    Ok((config, tls.ok_or(Error::Tls)?))
}

async fn connect(
    server: &Server,
    mut config: Config,
    tls: ClientConfig,
) -> Result<Postgres, Error> {
    let in_url = config.get_password().map(<[u8]>::to_vec);
    let passwords = match in_url.filter(|_| !server.url.contains("{{password}}")) {
        Some(password) => vec![password],
        // Without a password, the server may accept the client's certificate.
        None if server.passwords.is_empty() => vec![Vec::new()],
        None => {
            let own = server.passwords.iter();
            own.map(|password| password.as_bytes().to_vec()).collect()
        }
    };
    let mut failed = Error::Timeout;
    for password in passwords {
        config.password(password);
        match super::pinned::postgres(&config, &tls).await? {
            Ok(connected) => return Ok(connected),
            Err(error) => {
                let Some(error) = error.downcast_ref::<tokio_postgres::Error>() else {
                    return Err(Error::Connect(error.to_string()));
                };
                let wrong_password = error.code().is_some_and(|code| {
                    [
                        &SqlState::INVALID_PASSWORD,
                        &SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                    ]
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

/// Runs the statements of a task in one transaction.
pub(super) async fn work(server: &Server, task: &Task, client: &mut Client) -> Result<(), Error> {
    let hash = if server.plain_passwords || task.password.is_empty() {
        String::new()
    } else {
        scram_sha_256(task.password.as_bytes())
    };
    let expiration = task.expiration();
    let values = Values {
        name: &task.name,
        password: &task.password,
        hash: &hash,
        expiration: &expiration,
    };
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
    begun.batch_execute(LIMIT).await.map_err(refused)?;
    // Creation may fail if the account exists. All other tasks need one.
    if !task.name.is_empty() && task.action != Action::Create {
        let exists = render(EXISTS, Dialect::PostgreSql, values)?;
        let rows = begun.simple_query(&exists).await.map_err(refused)?;
        let is_row = |message| matches!(message, &SimpleQueryMessage::Row(_));
        if !rows.iter().any(is_row) {
            return Err(Error::NoAccount);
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
    error
        .source()
        .map_or_else(|| error.to_string(), ToString::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::database::System;

    fn server(url: &str, ca_pem: &str) -> Server {
        Server {
            system: System::PostgreSql,
            url: url.to_owned(),
            username: "admin".to_owned(),
            passwords: vec!["p@ss:/word".to_owned().into()],
            ca_pem: ca_pem.to_owned(),
            client_pem: String::new(),
            insecure: false,
            plain_passwords: false,
            connections_max: 4,
            reassign_owned_to: String::new(),
            saves_accounts: true,
        }
    }

    #[test]
    fn both_forms_of_addresses_are_read() {
        for url in [
            "postgresql://{{username}}:{{password}}@db.example:5433/app?sslmode=verify-full&application_name=x",
            "postgres://{{name}}:{{password}}@db.example:5433/app?application_name=x&sslmode=require",
            "host=db.example port=5433 user={{username}} password={{password}} sslmode='verify-ca' dbname=app",
        ] {
            let (config, _) = settings(&server(url, "")).ok().unwrap();
            assert_eq!(config.get_user(), Some("admin"));
            assert_eq!(config.get_ports(), [5433]);
            assert_eq!(config.get_dbname(), Some("app"));
            assert_eq!(config.get_ssl_mode(), SslMode::Require);
        }
        for url in [
            "",
            "postgresql:///app",
            "http://db.example",
            "postgresql://h/x?sslmode=maybe",
        ] {
            assert!(
                matches!(settings(&server(url, "")), Err(Error::Url(_))),
                "{url}"
            );
        }
    }
}
