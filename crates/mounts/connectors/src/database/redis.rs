//! Redis and Valkey: accounts with access control lists.
//!
//! Statements are lists of rules, either as JSON arrays or separated by spaces. Passwords are sent as SHA-256 hashes, which
//! is also how Redis stores them. Redis keeps accounts in memory, so they are saved after each change. Deleting an account
//! closes its connections.

use super::{Action, Error, Server, Task, Warning, without_secrets};
use crate::gate;
use crate::tls;
use redis::aio::MultiplexedConnection;
use redis::{RedisConnectionInfo, RedisError, Value, cmd};
use rustls::ClientConfig;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use url::Url;

/// The rules of an account without own ones: it can read all keys.
const USUAL: [&str; 2] = ["~*", "+@read"];

/// A part of the error of `ACL SAVE` on a server without `aclfile`.
const NO_ACL_FILE: &str = "not configured to use an ACL file";

pub(super) fn check(server: &Server) -> Result<(), Error> {
    address(server).map(drop)
}

/// The host, the port, and the settings of TLS if it is used.
fn address(server: &Server) -> Result<(String, u16, Option<ClientConfig>), Error> {
    let wrong = || Error::Url("expected a host and a port");
    let url = Url::parse(&server.url).map_err(|_| wrong())?;
    let host = url
        .host_str()
        .filter(|host| !host.is_empty())
        .ok_or_else(wrong)?
        .trim_matches(['[', ']'])
        .to_owned();
    let tls = (url.scheme() == "rediss").then(|| {
        tls::client(&server.ca_pem, "", rustls::DEFAULT_VERSIONS, server.verify()).ok_or(Error::Tls)
    });
    Ok((host, url.port().unwrap_or(6379), tls.transpose()?))
}

pub(super) async fn run(server: &Server, task: &Task) -> Result<Warning, Error> {
    let mut connection = connect(server).await?;
    let name = task.name.as_str();
    // An existing lease must stay revocable.
    let is_cluster = is_cluster(&mut connection).await?;
    if is_cluster && task.action != Action::Remove {
        return Err(Error::ClusterMode);
    }
    let mut acl = cmd("ACL");
    match task.action {
        Action::Renew => return Ok(None),
        Action::Check | Action::SetPassword if !name.is_empty() => {
            if !exists(&mut connection, name).await? {
                return Err(Error::NoAccount);
            }
            if task.action == Action::Check {
                return Ok(check_saving(server, &mut connection).await);
            }
            let password = hash(&task.password);
            acl.arg("SETUSER").arg(name).arg("resetpass").arg(password);
        }
        Action::Check | Action::SetPassword => {
            let answer: Result<Value, _> = cmd("PING").query_async(&mut connection).await;
            answer.map_err(refused)?;
            return Ok(check_saving(server, &mut connection).await);
        }
        Action::Create => {
            if task.may_be_taken && exists(&mut connection, name).await? {
                return Err(Error::Exists);
            }
            acl.arg("SETUSER").arg(name).arg("reset").arg("on");
            acl.arg(hash(&task.password)).arg(rules(&task.statements)?);
        }
        Action::Remove => {
            acl.arg("DELUSER").arg(name);
        }
    }
    gate::pass().await;
    let done: Result<Value, _> = acl.query_async(&mut connection).await;
    if done.map_err(refused)? == Value::Int(0) && is_cluster && !task.is_rollback {
        let why = "this node of a Redis cluster does not have the account. Run ACL DELUSER on every node, and then force the revocation";
        return Err(Error::NotRemoved { why: why.to_owned(), is_locked: false });
    }
    if !server.saves_accounts {
        return Ok(None);
    }
    // The change is in effect, so a failure to save it must not be reported as a failure of the task.
    let saved = save(&mut connection).await;
    Ok(saved.err().map(|error| not_saved(&reason(&error, &[]))))
}

/// Unlike `INFO`, `HELLO` needs no permission.
async fn is_cluster(connection: &mut MultiplexedConnection) -> Result<bool, Error> {
    match cmd("HELLO").arg(2).query_async::<BTreeMap<String, Value>>(connection).await {
        Ok(hello) => {
            Ok(matches!(hello.get("mode"), Some(Value::BulkString(mode)) if mode == b"cluster"))
        }
        // The command is disabled, or unknown to a proxy.
        Err(error) if error.code().is_some() => {
            let info: String =
                cmd("INFO").arg("cluster").query_async(connection).await.map_err(refused)?;
            Ok(info.contains("cluster_enabled:1"))
        }
        Err(error) => Err(refused(error)),
    }
}

async fn exists(connection: &mut MultiplexedConnection, name: &str) -> Result<bool, Error> {
    let found: Result<Value, _> = cmd("ACL").arg("GETUSER").arg(name).query_async(connection).await;
    Ok(found.map_err(refused)? != Value::Nil)
}

async fn save(connection: &mut MultiplexedConnection) -> Result<(), RedisError> {
    let saved: Result<(), _> = cmd("ACL").arg("SAVE").query_async(connection).await;
    match saved {
        // With an ACL file, `CONFIG REWRITE` succeeds without saving the accounts.
        Err(error) if error.to_string().contains(NO_ACL_FILE) => {
            cmd("CONFIG").arg("REWRITE").query_async(connection).await
        }
        saved => saved,
    }
}

/// Warns if the server has no file to save accounts in. Changes nothing.
async fn check_saving(server: &Server, connection: &mut MultiplexedConnection) -> Warning {
    if !server.saves_accounts {
        return None;
    }
    match has_file(connection).await {
        Ok(true) => None,
        Ok(false) => Some(not_saved("it has no aclfile and no configuration file")),
        Err(error) => Some(not_saved(&reason(&error, &[]))),
    }
}

async fn has_file(connection: &mut MultiplexedConnection) -> Result<bool, RedisError> {
    let setting: Vec<String> =
        cmd("CONFIG").arg("GET").arg("aclfile").query_async(connection).await?;
    if setting.get(1).is_some_and(|file| !file.is_empty()) {
        return Ok(true);
    }
    let info: String = cmd("INFO").arg("server").query_async(connection).await?;
    let mut files = info.lines().filter_map(|line| line.strip_prefix("config_file:"));
    Ok(files.any(|file| !file.is_empty()))
}

fn not_saved(why: &str) -> String {
    format!(
        "a restart of Redis may undo password rotations and revocations, because saving its accounts is not \
         confirmed ({why}). Give it a writable aclfile, or set persistence_mode=none to accept this"
    )
}

async fn connect(server: &Server) -> Result<MultiplexedConnection, Error> {
    let (host, port, tls) = address(server)?;
    let mut failed = Error::Connect("no password".to_owned());
    for password in &server.passwords {
        let mut account = RedisConnectionInfo::default();
        if !server.username.is_empty() {
            account = account.set_username(&server.username);
        }
        if !password.is_empty() {
            account = account.set_password(password.as_str());
        }
        match super::pinning::redis(&host, port, tls.clone(), &server.tls_name, &account).await? {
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
    if error.code() == Some("NOPERM") { Error::Denied(why) } else { Error::Refused(why) }
}

fn reason(error: &RedisError, secrets: &[&str]) -> String {
    without_secrets(&error.to_string(), secrets)
}
