//! MySQL and MariaDB.

use super::mysql_options::{self, Options};
use super::statement::{Dialect, Values, render, split};
use super::{
    Action, CONNECT_TIMEOUT, Error, Server, Task, Warning, mysql_relay, mysql_revocation,
    without_secrets,
};
use crate::gate;
use crate::tls::{self, Verify};
use mysql_async::prelude::Queryable;
use mysql_async::{ClientIdentity, Conn, DriverError, OptsBuilder, SslOpts};
use rustls::ClientConfig;
use tokio::time::timeout;
use zeroize::Zeroizing;

const SET_PASSWORD: &str = "ALTER USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'";
const EXISTS: &str = "SELECT COUNT(*) FROM mysql.user WHERE User = '{{name}}'";
/// Escaping relies on backslashes.
const MODE: &str = "SET SESSION sql_mode = REPLACE(@@SESSION.sql_mode, 'NO_BACKSLASH_ESCAPES', '')";
const ACCESS_DENIED: u16 = 1045;
const SYNTAX_ERROR: u16 = 1064;
/// The account lacks a right for the whole server.
const NO_RIGHT: u16 = 1227;

/// An address in the form of Go's driver: `NAME:PASSWORD@tcp(HOST:PORT)/DATABASE?tls=true`.
#[derive(Debug, PartialEq, Eq)]
struct Address<'a> {
    /// Name and password. Each can contain its placeholder.
    account: (&'a str, &'a str),
    socket: bool,
    host: &'a str,
    port: u16,
    database: &'a str,
    tls: &'a str,
    query: &'a str,
}

impl<'a> Address<'a> {
    fn parse(url: &'a str) -> Option<Self> {
        let (start, end) = url.rsplit_once('/')?;
        let (database, query) = end.split_once('?').unwrap_or((end, ""));
        let (account, place) = start.rsplit_once('@').unwrap_or(("", start));
        let (protocol, place) = match place.split_once('(') {
            Some((protocol, place)) => (protocol, place.strip_suffix(')')?),
            None => (place, ""),
        };
        let socket = protocol == "unix";
        if !matches!(protocol, "tcp" | "unix" | "") {
            return None;
        }
        let (host, port) = match place.rsplit_once(':') {
            Some((host, port)) if !socket => (host, port.parse().ok()?),
            _ if place.is_empty() => ("127.0.0.1", 3306),
            _ => (place, 3306),
        };
        let tls = query.split('&').find_map(|option| option.strip_prefix("tls="));
        Some(Self {
            account: match account.split_once(':') {
                Some(both) => both,
                None if account.is_empty() => ("{{username}}", "{{password}}"),
                None if account.contains("{{") => (account, "{{password}}"),
                None => (account, ""),
            },
            socket,
            host: host.trim_matches(['[', ']']),
            port,
            database,
            tls: tls.unwrap_or_default(),
            query,
        })
    }
}

pub(super) fn check(server: &Server) -> Result<Warning, Error> {
    options(server).map(|(_, _, given)| given.warning)
}

/// The settings without name and password.
fn options(server: &Server) -> Result<(OptsBuilder, Address<'_>, Options), Error> {
    let wrong = "expected {{username}}:{{password}}@tcp(HOST:3306)/DATABASE";
    let address = Address::parse(&server.url).ok_or(Error::Url(wrong))?;
    let given = mysql_options::parse(if server.uses_parameters { address.query } else { "" })?;
    let setup = given.setup.iter().map(String::as_str).chain([MODE]);
    let mut options = OptsBuilder::default()
        .db_name(Some(address.database).filter(|name| !name.is_empty()))
        .prefer_socket(false)
        .enable_cleartext_plugin(given.allows_cleartext)
        .setup(setup.collect::<Vec<_>>());
    options = if address.socket {
        options.socket(Some(address.host))
    } else {
        options.ip_or_hostname(address.host).tcp_port(address.port)
    };
    tls_config(server, &address)?;
    let insecure = is_insecure(server, &address);
    let is_off = matches!(address.tls, "" | "false")
        || server.uses_parameters && mysql_options::boolean(address.tls) == Some(false);
    let encrypted = !is_off || !server.ca_pem.is_empty() || !server.client_pem.is_empty();
    if encrypted {
        tls::install_provider();
        let mut ssl = SslOpts::default().with_danger_accept_invalid_certs(insecure);
        if !server.ca_pem.is_empty() {
            let ca = holdfast_keys::pem_normalized(&server.ca_pem).as_bytes().to_vec();
            ssl = ssl.with_disable_built_in_roots(true).with_root_certs(vec![ca.into()]);
        }
        if !server.client_pem.is_empty() {
            let client_pem = holdfast_keys::pem_normalized(&server.client_pem);
            let pem = || client_pem.as_bytes().to_vec().into();
            ssl = ssl.with_client_identity(Some(ClientIdentity::new(pem(), pem())));
        }
        let name = Some(server.tls_name.clone()).filter(|name| !name.is_empty());
        options = options.ssl_opts(ssl.with_danger_tls_hostname_override(name));
    }
    Ok((options, address, given))
}

fn is_insecure(server: &Server, address: &Address<'_>) -> bool {
    server.insecure || matches!(address.tls, "skip-verify" | "preferred")
}

fn tls_config(server: &Server, address: &Address<'_>) -> Result<ClientConfig, Error> {
    let verify = if is_insecure(server, address) { Verify::Nothing } else { Verify::Full };
    let versions = rustls::DEFAULT_VERSIONS;
    tls::client(&server.ca_pem, &server.client_pem, versions, verify).ok_or(Error::Tls)
}

pub(super) async fn run(server: &Server, task: &Task) -> Result<Warning, Error> {
    let mut connection = connect(server).await?;
    let done = work(server, task, &mut connection).await;
    // The server would otherwise log an error.
    let _late = timeout(CONNECT_TIMEOUT, connection.disconnect()).await;
    done
}

/// Replaces the placeholder in the name or the password of an address, if it has one.
fn fill(part: &str, value: &str) -> Zeroizing<String> {
    let filled = part
        .split_once("{{")
        .and_then(|(before, rest)| Some([before, value, rest.split_once("}}")?.1].concat()));
    Zeroizing::new(filled.unwrap_or_else(|| part.to_owned()))
}

async fn connect(server: &Server) -> Result<Conn, Error> {
    let (options, address, given) = options(server)?;
    let name = fill(address.account.0, &server.username);
    let mut failed = Error::Connect("no password".to_owned());
    for password in &server.passwords {
        let password = fill(address.account.1, password);
        let options = options.clone().user(Some(name.as_str())).pass(Some(password.as_str()));
        let mut opened = super::pinning::mysql(options.clone(), given.connect_timeout).await?;
        let lacks_tls = matches!(
            opened,
            Err(mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer))
        );
        // Certificates in the settings always require TLS.
        if lacks_tls
            && given.allows_plaintext
            && server.ca_pem.is_empty()
            && server.client_pem.is_empty()
        {
            opened = super::pinning::mysql(options.ssl_opts(None), given.connect_timeout).await?;
        } else if !address.socket && opened.as_ref().is_err_and(refuses_certificate) {
            let tls = tls_config(server, &address)?;
            let relayed = mysql_relay::open(options, tls, &server.tls_name, given.connect_timeout);
            opened = Box::pin(relayed).await?;
        }
        match opened {
            Ok(connection) => return Ok(connection),
            Err(error) => {
                let denied = matches!(&error, mysql_async::Error::Server(refused) if refused.code == ACCESS_DENIED);
                failed = Error::Connect(reason(&error, &[&password]));
                if !denied {
                    break;
                }
            }
        }
    }
    Err(failed)
}

/// Whether the driver's own verifier has refused a certificate. No credential was sent then.
fn refuses_certificate(error: &mysql_async::Error) -> bool {
    // The driver wraps the error of rustls in several ways, some of which hide its type.
    matches!(error, mysql_async::Error::Io(cause) if cause.to_string().contains("invalid peer certificate"))
}

async fn work(server: &Server, task: &Task, connection: &mut Conn) -> Result<Warning, Error> {
    let expiration = task.expiration();
    let values =
        Values { name: &task.name, password: &task.password, hash: "", expiration: &expiration };
    let own = split(&task.statements, Dialect::MySql);
    let is_single = own.len() < 2 && !own.iter().any(|one| one.is_compound);
    let refused = |error: mysql_async::Error| {
        let why = reason(&error, &[task.password.as_str()]);
        match error {
            // Of several statements, the first ones may have changed something.
            mysql_async::Error::Server(refused) if refused.code == NO_RIGHT && is_single => {
                Error::Denied(why)
            }
            _ => Error::Refused(why),
        }
    };
    let own: Vec<&str> = own.iter().map(|one| one.text.as_str()).collect();
    let own_account;
    let usual: &[&str] = match task.action {
        Action::Check => {
            if task.needs_account() && exists(connection, values).await? == Some(false) {
                return Err(Error::NoAccount);
            }
            return Ok(mysql_revocation::check_privileges(connection).await);
        }
        Action::Create if task.may_be_taken && exists(connection, values).await? == Some(true) => {
            return Err(Error::Exists);
        }
        Action::Create | Action::Renew => &[],
        Action::SetPassword if task.name == server.username => {
            // MariaDB accepts `ALTER USER CURRENT_USER()`, but does not change the password.
            let found: Option<String> =
                connection.query_first("SELECT CURRENT_USER()").await.map_err(refused)?;
            let found = found.unwrap_or_default();
            let (_, host) = found.rsplit_once('@').unwrap_or_default();
            own_account = SET_PASSWORD.replace('%', &host.replace(['\'', '\\', '{'], ""));
            &[&own_account]
        }
        Action::SetPassword => &[SET_PASSWORD],
        Action::Remove => return mysql_revocation::revoke(task, values, connection).await,
    };
    gate::pass().await;
    for text in if own.is_empty() { usual } else { &own } {
        let statement = render(text, Dialect::MySql, values)?;
        connection.query_drop(statement.as_str()).await.map_err(refused)?;
    }
    // The server or the address may have turned `autocommit` off.
    connection.query_drop("COMMIT").await.map_err(refused)?;
    Ok(None)
}

/// Whether the account exists; `None` if the connection's account may not see that.
async fn exists(connection: &mut Conn, values: Values<'_>) -> Result<Option<bool>, Error> {
    let query = render(EXISTS, Dialect::MySql, values)?;
    let found: Result<Option<u64>, _> = connection.query_first(query.as_str()).await;
    Ok(found.ok().flatten().map(|count| count > 0))
}

/// The cause of an error. The message of a syntax error is left out: it quotes the statement.
pub(super) fn reason(error: &mysql_async::Error, secrets: &[&str]) -> String {
    match error {
        mysql_async::Error::Server(refused) if refused.code == SYNTAX_ERROR => {
            "syntax error".to_owned()
        }
        mysql_async::Error::Server(refused) => without_secrets(&refused.message, secrets),
        mysql_async::Error::Io(error) => error.to_string(),
        mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer) => {
            "the server does not support TLS".to_owned()
        }
        // MySQL asks for a random plugin if it does not know the user.
        mysql_async::Error::Driver(DriverError::UnknownAuthPlugin { name }) => format!(
            "the user does not exist, or has an unsupported authentication plugin ({}); use caching_sha2_password (Holdfast lacks Vault's sha256_password)",
            without_secrets(name, secrets)
        ),
        mysql_async::Error::Driver(DriverError::CleartextPluginDisabled) => {
            "the server asks for mysql_clear_password; add allowCleartextPasswords=true to the connection_url".to_owned()
        }
        _ => "unexpected answer".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::Address;

    #[test]
    fn addresses_of_gos_driver_are_read() {
        let address = Address::parse("{{username}}:{{password}}@tcp([::1]:3307)/app?x=y&tls=true");
        let expected = Address {
            account: ("{{username}}", "{{password}}"),
            socket: false,
            host: "::1",
            port: 3307,
            database: "app",
            tls: "true",
            query: "x=y&tls=true",
        };
        assert_eq!(address, Some(expected));
        let address = Address::parse("root:p@ss:word@unix(/run/mysqld.sock)/").unwrap();
        assert_eq!(address.account, ("root", "p@ss:word"));
        assert!(address.socket && address.host == "/run/mysqld.sock");
        assert_eq!(Address::parse("u:p@/app").unwrap().host, "127.0.0.1");
        for wrong in ["mysql", "u:p@tcp(host:x)/", "u:p@udp(host)/", "u:p@tcp(host/"] {
            assert_eq!(Address::parse(wrong), None, "{wrong}");
        }
    }
}
