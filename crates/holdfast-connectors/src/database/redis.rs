//! Redis and Valkey: accounts with access control lists.
//!
//! Statements are lists of rules, either as JSON arrays or separated by spaces. Passwords are sent as SHA-256 hashes, which
//! is also how Redis stores them.

use super::{Action, CONNECT_TIMEOUT, Error, Server, Task, without_secrets};
use crate::gate;
use crate::tls;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, IntoConnectionInfo, RedisConnectionInfo,
    RedisError, TlsCertificates, Value, cmd,
};
use sha2::{Digest, Sha256};
use std::fmt::Write as _;
use url::Url;

/// The rules of an account without own ones: it can read all keys.
const USUAL: [&str; 2] = ["~*", "+@read"];

pub(super) fn check(server: &Server) -> Result<(), Error> {
    client(server, "").map(drop)
}

fn client(server: &Server, password: &str) -> Result<Client, Error> {
    let wrong = || Error::Url("expected a host and a port");
    let url = Url::parse(&server.url).map_err(|_| wrong())?;
    let host = url.host_str().filter(|host| !host.is_empty());
    let host = host.ok_or_else(wrong)?.trim_matches(['[', ']']).to_owned();
    let port = url.port().unwrap_or(6379);
    let mut account = RedisConnectionInfo::default();
    if !server.username.is_empty() {
        account = account.set_username(&server.username);
    }
    if !password.is_empty() {
        account = account.set_password(password);
    }
    let failed = |_| Error::Tls;
    if url.scheme() != "rediss" {
        let address = ConnectionAddr::Tcp(host, port).into_connection_info();
        let address = address.map_err(|_| wrong())?.set_redis_settings(account);
        return Client::open(address).map_err(|_| wrong());
    }
    tls::install_provider();
    let address = ConnectionAddr::TcpTls {
        host,
        port,
        insecure: server.insecure,
        tls_params: None,
    };
    let address = address.into_connection_info().map_err(|_| wrong())?;
    let ca = server.ca_pem.clone().into_bytes();
    let certificates = TlsCertificates {
        client_tls: None,
        root_cert: Some(ca).filter(|ca| !ca.is_empty()),
    };
    Client::build_with_tls(address.set_redis_settings(account), certificates).map_err(failed)
}

pub(super) async fn run(server: &Server, task: &Task) -> Result<(), Error> {
    let mut connection = connect(server).await?;
    let name = task.name.as_str();
    let mut acl = cmd("ACL");
    match task.action {
        Action::Renew => return Ok(()),
        Action::Check | Action::SetPassword if !name.is_empty() => {
            let found: Result<Value, _> = cmd("ACL")
                .arg("GETUSER")
                .arg(name)
                .query_async(&mut connection)
                .await;
            if found.map_err(refused)? == Value::Nil {
                return Err(Error::NoAccount);
            }
            if task.action == Action::Check {
                return Ok(());
            }
            let password = hash(&task.password);
            acl.arg("SETUSER").arg(name).arg("resetpass").arg(password);
        }
        Action::Check | Action::SetPassword => {
            let answer: Result<Value, _> = cmd("PING").query_async(&mut connection).await;
            return answer.map(drop).map_err(refused);
        }
        Action::Create => {
            acl.arg("SETUSER").arg(name).arg("reset").arg("on");
            acl.arg(hash(&task.password)).arg(rules(&task.statements)?);
        }
        Action::Remove => {
            acl.arg("DELUSER").arg(name);
        }
    }
    gate::pass().await;
    let done: Result<Value, _> = acl.query_async(&mut connection).await;
    done.map(drop).map_err(refused)
}

async fn connect(server: &Server) -> Result<MultiplexedConnection, Error> {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(CONNECT_TIMEOUT))
        .set_response_timeout(Some(CONNECT_TIMEOUT));
    let mut failed = Error::Connect("no password".to_owned());
    for password in &server.passwords {
        let client = client(server, password)?;
        match super::pinned::redis(&client, config.clone()).await? {
            Ok(connection) => return Ok(connection),
            Err(error) => failed = Error::Connect(reason(&error, &[password])),
        }
    }
    Err(failed)
}

fn hash(password: &str) -> String {
    let mut text = "#".to_owned();
    for byte in Sha256::digest(password.as_bytes()) {
        let _never_fails = write!(text, "{byte:02x}");
    }
    text
}

fn rules(statements: &[String]) -> Result<Vec<String>, Error> {
    if statements.is_empty() {
        return Ok(USUAL.map(str::to_owned).to_vec());
    }
    let mut rules = Vec::new();
    for statement in statements {
        if statement.trim_start().starts_with('[') {
            let wrong = |_| Error::Refused("a statement is not a JSON array of rules".to_owned());
            let list: Vec<String> = serde_json::from_str(statement).map_err(wrong)?;
            rules.extend(list);
        } else {
            rules.extend(statement.split_whitespace().map(str::to_owned));
        }
    }
    Ok(rules)
}

fn refused(error: RedisError) -> Error {
    let why = reason(&error, &[]);
    if error.code() == Some("NOPERM") {
        Error::Denied(why)
    } else {
        Error::Refused(why)
    }
}

fn reason(error: &RedisError, secrets: &[&str]) -> String {
    without_secrets(&error.to_string(), secrets)
}
