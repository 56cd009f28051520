//! Where applications connect: only from this machine, and with a command only that command, unless the user names a port.

use super::{BrokerOptions, Protocol, random_text};
use crate::config::Address;
use crate::error::Error;
use crate::file::Owner;
use crate::socket::Socket;
use crate::supervise::Variables;
use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use zeroize::Zeroizing;

/// Clients of PostgreSQL expect this name, which ends with the port.
const POSTGRES_SOCKET: &str = ".s.PGSQL.";
/// Clients of MySQL for which an option file such as `~/.my.cnf` has precedence over variables.
const MYSQL_CLIENTS: [&str; 7] =
    ["mariadb", "mariadb-admin", "mariadb-dump", "mysql", "mysqladmin", "mysqldump", "mysqlimport"];
/// These clients accept such options only before all others.
const MYSQL_FIRST: [&str; 5] =
    ["--defaults-", "--no-defaults", "--print-defaults", "--login-path", "--no-login-paths"];

/// The address for applications.
pub(super) struct Listener {
    address: Address,
    /// Password that applications need.
    pub(super) password: Option<Zeroizing<String>>,
    kind: Kind,
    /// Contains the socket if the user named none.
    directory: Option<TempDir>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Postgres,
    Mysql,
    Http,
}

impl Listener {
    pub(super) fn new(protocol: &Protocol, options: &BrokerOptions) -> Result<Self, Error> {
        let kind = match protocol {
            Protocol::Postgres(_) => Kind::Postgres,
            Protocol::Mysql(_) => Kind::Mysql,
            Protocol::Http(_) => Kind::Http,
        };
        let mut directory = None;
        let mut has_password = options.has_password;
        let address = match options.listen.as_deref() {
            Some(path) if path.contains('/') => socket(kind, Path::new(path)),
            Some(text) => tcp(text)?,
            None if options.command.is_empty() => {
                return Err(Error::invalid(
                    "--listen is needed without a command: try --listen 127.0.0.1:PORT",
                ));
            }
            // Few clients of HTTP know sockets.
            None if kind == Kind::Http => {
                has_password = true;
                tcp("127.0.0.1:0")?
            }
            None => {
                let failed = Error::io("create a directory for the socket");
                let made = directory.insert(tempfile::tempdir().map_err(failed)?);
                let name = if kind == Kind::Mysql { "mysql.sock" } else { "" };
                socket(kind, &made.path().join(name))
            }
        };
        let password = if has_password {
            let text = random_text(16).map_err(Error::io("make a password"))?;
            Some(Zeroizing::new(text))
        } else {
            None
        };
        Ok(Self { address, password, kind, directory })
    }

    /// Whether every user of this machine can connect.
    pub(super) const fn has_port(&self) -> bool {
        matches!(self.address, Address::Tcp { .. })
    }

    /// Opens the socket. Returns it with the variables that lead a command to it, and with the directory that contains it.
    pub(super) async fn open(self) -> Result<(Socket, Variables, Option<TempDir>), Error> {
        let place = match &self.address {
            Address::Tcp { address, .. } => Ok(*address),
            Address::Unix { path, .. } => Err(path.clone()),
        };
        let socket = Socket::open(self.address, "the proxy").await?;
        let place = place
            .map(|address| SocketAddr::new(address.ip(), socket.port().unwrap_or(address.port())));
        let password = self.password.as_ref().map(|password| password.as_str());
        let variables = variables(self.kind, &place, password)
            .into_iter()
            .map(|(name, value)| (name.to_owned(), Zeroizing::new(value)));
        Ok((socket, variables.collect(), self.directory))
    }
}

fn tcp(text: &str) -> Result<Address, Error> {
    let address: Option<SocketAddr> = text.replace("localhost:", "127.0.0.1:").parse().ok();
    let address = address.filter(|address| address.ip().is_loopback()).ok_or_else(|| {
        Error::invalid(
            "--listen is a port of this machine, such as 127.0.0.1:5433, or the path of a socket: others on the network \
             could use the credential",
        )
    })?;
    Ok(Address::Tcp { address, tls: None })
}

/// A socket that only this user can open.
fn socket(kind: Kind, path: &Path) -> Address {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let path = match kind {
        Kind::Postgres if !name.starts_with(POSTGRES_SOCKET) => {
            path.join(format!("{POSTGRES_SOCKET}5432"))
        }
        _ => path.to_owned(),
    };
    Address::Unix { path, mode: 0o600, owner: Owner::default() }
}

/// What clients of the protocol read from their environment.
fn variables(
    kind: Kind,
    place: &Result<SocketAddr, PathBuf>,
    password: Option<&str>,
) -> Vec<(&'static str, String)> {
    let shown = |path: &Path| path.display().to_string();
    let password = password.map(str::to_owned);
    let mut all = match (kind, place) {
        (Kind::Postgres, Ok(address)) => {
            vec![("PGHOST", address.ip().to_string()), ("PGPORT", address.port().to_string())]
        }
        (Kind::Postgres, Err(path)) => {
            let name = shown(path);
            let (directory, port) = name.rsplit_once(POSTGRES_SOCKET).unwrap_or((&name, ""));
            vec![
                ("PGHOST", directory.trim_end_matches('/').to_owned()),
                ("PGPORT", port.to_owned()),
            ]
        }
        (Kind::Mysql, Ok(address)) => vec![
            ("MYSQL_HOST", address.ip().to_string()),
            ("MYSQL_TCP_PORT", address.port().to_string()),
        ],
        (Kind::Mysql, Err(path)) => {
            vec![("MYSQL_HOST", "localhost".to_owned()), ("MYSQL_UNIX_PORT", shown(path))]
        }
        (Kind::Http, Ok(address)) => {
            let user = password
                .as_ref()
                .map(|password| format!("holdfast:{password}@"))
                .unwrap_or_default();
            vec![("HOLDFAST_PROXY_URL", format!("http://{user}{address}"))]
        }
        (Kind::Http, Err(_)) => Vec::new(),
    };
    match kind {
        Kind::Postgres => {
            // The connection stays on this machine.
            all.push(("PGSSLMODE", "disable".to_owned()));
            all.extend(password.map(|password| ("PGPASSWORD", password)));
        }
        Kind::Mysql => all.extend(password.map(|password| ("MYSQL_PWD", password))),
        Kind::Http => {}
    }
    all
}

/// Adds the address to the arguments of a MySQL client. Otherwise an option file could lead it to another server.
pub(super) fn with_address(command: &[OsString], variables: &Variables) -> Vec<OsString> {
    let mut command = command.to_vec();
    let program = command
        .first()
        .and_then(|path| Path::new(path).file_name())
        .and_then(OsStr::to_str)
        .unwrap_or_default();
    if !MYSQL_CLIENTS.contains(&program) {
        return command;
    }
    let value = |name: &str| variables.get(name).map(|value| value.as_str());
    let address = match (value("MYSQL_UNIX_PORT"), value("MYSQL_TCP_PORT")) {
        (Some(path), _) => ["--protocol=socket".to_owned(), format!("--socket={path}")],
        (None, Some(port)) => ["--protocol=tcp".to_owned(), format!("--port={port}")],
        (None, None) => return command,
    };
    let host = format!("--host={}", value("MYSQL_HOST").unwrap_or("localhost"));
    let is_first = |argument: &&OsString| {
        let argument = argument.to_string_lossy();
        MYSQL_FIRST.iter().any(|name| argument.starts_with(*name))
    };
    let at = 1 + command.iter().skip(1).take_while(is_first).count();
    let added = address.into_iter().chain([host]).map(OsString::from);
    command.splice(at..at, added);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mysql_clients_get_the_address_as_arguments() {
        let variables = |place: Result<SocketAddr, PathBuf>| -> Variables {
            let all = variables(Kind::Mysql, &place, None).into_iter();
            all.map(|(name, value)| (name.to_owned(), Zeroizing::new(value))).collect()
        };
        let socket = variables(Err("/run/my.sock".into()));
        let port = variables(Ok(([127, 0, 0, 1], 3307).into()));
        for (command, variables, expected) in [
            (
                "/usr/bin/mariadb --no-defaults -N app",
                &socket,
                "/usr/bin/mariadb --no-defaults --protocol=socket --socket=/run/my.sock --host=localhost -N app",
            ),
            ("mysqldump app", &port, "mysqldump --protocol=tcp --port=3307 --host=127.0.0.1 app"),
            ("./server app", &socket, "./server app"),
            ("mariadb app", &Variables::new(), "mariadb app"),
        ] {
            let command: Vec<OsString> = command.split(' ').map(OsString::from).collect();
            let expected: Vec<OsString> = expected.split(' ').map(OsString::from).collect();
            assert_eq!(with_address(&command, variables), expected);
        }
    }

    #[test]
    fn only_this_machine_can_connect() {
        for text in ["127.0.0.1:5433", "localhost:5433", "[::1]:5433"] {
            assert!(tcp(text).is_ok(), "{text}");
        }
        for text in ["0.0.0.0:5433", "10.0.0.1:5433", "[::]:5433", "5433", ""] {
            assert!(tcp(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sockets_have_the_name_that_clients_expect() {
        for given in ["/run/app", "/run/app/.s.PGSQL.5432"] {
            let Address::Unix { path, mode, .. } = socket(Kind::Postgres, Path::new(given)) else {
                panic!("a socket");
            };
            assert_eq!((path.to_str(), mode), (Some("/run/app/.s.PGSQL.5432"), 0o600));
            let variables = variables(Kind::Postgres, &Err(path), None);
            assert_eq!(variables[0], ("PGHOST", "/run/app".to_owned()));
            assert_eq!(variables[1], ("PGPORT", "5432".to_owned()));
        }
    }
}
