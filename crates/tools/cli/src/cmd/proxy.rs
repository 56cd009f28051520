//! `holdfast proxy`: connects an application without showing it the credential.

use super::run::variable;
use crate::failure::Failure;
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_agent::{BrokerOptions, Credential, Protocol, Variable};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

/// Connect an application to a database or an API without exposing credentials.
///
/// The application connects to the proxy with any username and password, or none. The proxy fetches
/// the real credentials, renews them and authenticates upstream. On exit it revokes its leases, if
/// your token has `update` on sys/leases/revoke.
///
/// Given a command, the proxy starts it, passes it the address, and exits with it. Nobody else can
/// connect unless --listen names a TCP port, which every local user can reach; use a socket or
/// --local-password to prevent that. The command does not inherit HOLDFAST_TOKEN or VAULT_TOKEN,
/// but can read your token file if it runs as you.
///
/// A long-running proxy needs a token that does not expire. Alternatively, set HOLDFAST_ADDR to the
/// listener of a `holdfast agent` with `use_auto_auth_token`.
#[derive(Args)]
pub(crate) struct Proxy {
    #[command(subcommand)]
    protocol: ProxyCommand,
}

#[derive(Subcommand)]
enum ProxyCommand {
    /// Proxy connections to PostgreSQL.
    ///
    /// A connection is closed when its lease expires, between transactions if possible, and the
    /// next one uses new credentials. Errors and notices show the application's username, but
    /// queries such as `SELECT current_user` show the real one. The command gets PGHOST and PGPORT.
    Postgres(Database),
    /// Proxy connections to MySQL or MariaDB.
    ///
    /// A connection is closed when its lease expires, and the next one uses new credentials. Errors
    /// show the application's username, but queries such as `SELECT current_user()` show the real
    /// one. The command gets MYSQL_HOST and MYSQL_UNIX_PORT, or MYSQL_TCP_PORT.
    ///
    /// Option files such as ~/.my.cnf can override these variables, so mariadb, mysql, their dump
    /// and admin programs, and mysqlimport also get the address as arguments. Pass it explicitly to
    /// other clients, including those that a script starts.
    Mysql(Database),
    /// Proxy HTTP requests to one API, and add credentials to them.
    ///
    /// The credentials are removed from responses. The command gets the address in
    /// HOLDFAST_PROXY_URL.
    Http(Http),
}

#[derive(Args)]
struct Database {
    /// Source of the credentials: database/creds/ROLE, database/static-creds/ROLE or a KV secret.
    #[arg(long, value_name = "PATH")]
    role: String,
    /// Upstream database: HOST:PORT, or the path of its socket.
    #[arg(long, value_name = "HOST:PORT")]
    to: String,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
struct Http {
    #[command(flatten)]
    credential: HttpCredential,
    /// Upstream URL, such as `https://api.example.com/v1`.
    #[arg(long, value_name = "URL")]
    to: String,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
struct HttpCredential {
    /// Send a field of a secret as `Authorization: Bearer …`.
    #[arg(long, value_name = "PATH#KEY", value_parser = bearer)]
    bearer: Option<Variable>,
    /// Send a field of a secret in this header, such as X-Api-Key=secret/api#key.
    #[arg(long, value_name = "NAME=PATH#KEY", value_parser = variable)]
    header: Option<Variable>,
    /// Send the `username` and `password` fields of a secret as basic authentication.
    #[arg(long, value_name = "PATH")]
    basic: Option<String>,
}

#[derive(Args)]
struct Connection {
    /// CA certificate of the upstream server (PEM), instead of the system trust store.
    #[arg(long, value_name = "FILE")]
    to_ca: Option<PathBuf>,
    /// Connect without TLS, which allows eavesdropping and impersonation. Local databases use TLS
    /// only with --to-ca. APIs require https:// or this flag, even on this machine.
    #[arg(long, conflicts_with = "to_ca")]
    no_tls: bool,
    /// Listen address, such as 127.0.0.1:5433, or a socket path (for PostgreSQL, its directory).
    /// With a command, defaults to a private socket, or for HTTP a password-protected port.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<String>,
    /// Generate a password that only the command gets, in PGPASSWORD, MYSQL_PWD or HOLDFAST_PROXY_URL.
    #[arg(long, requires = "command")]
    local_password: bool,
    /// The application and its arguments.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

fn bearer(text: &str) -> Result<Variable, String> {
    let parsed = variable(&format!("authorization={text}"));
    parsed.map_err(|_| "it must have the form PATH#KEY".to_owned())
}

impl Proxy {
    pub(crate) async fn run(self, session: &Session) -> Result<ExitCode, Failure> {
        let (protocol, to, connection) = match self.protocol {
            ProxyCommand::Postgres(database) => {
                (Protocol::Postgres(database.role), database.to, database.connection)
            }
            ProxyCommand::Mysql(database) => {
                (Protocol::Mysql(database.role), database.to, database.connection)
            }
            ProxyCommand::Http(http) => {
                let HttpCredential { bearer, header, basic } = http.credential;
                let credential = bearer
                    .map(Credential::Bearer)
                    .or_else(|| header.map(Credential::Header))
                    .unwrap_or_else(|| Credential::Basic(basic.unwrap_or_default()));
                (Protocol::Http(credential), http.to, http.connection)
            }
        };
        let is_service = connection.command.is_empty();
        let level = if is_service { "info" } else { "warn" };
        holdfast_agent::start_logging(level, session.out.is_json());
        let options = BrokerOptions {
            to,
            to_ca: connection.to_ca,
            no_tls: connection.no_tls,
            listen: connection.listen,
            has_password: connection.local_password,
            command: connection.command,
        };
        let code = holdfast_agent::broker(session.client.clone(), protocol, options).await;
        Ok(ExitCode::from(code?))
    }
}
