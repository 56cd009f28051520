//! `holdfast proxy`: connects an application to a database or an API without showing it the credential.
//!
//! | Part | What it does |
//! |---|---|
//! | `listener` | where applications connect, and the variables that tell a command |
//! | `accounts` | the account for new connections; ends connections with the lease of theirs |
//! | `upstream` | connects to the database, with TLS |
//! | `postgres`, `mysql` | log in, then leave the connection to `relay` |
//! | `http` | adds a header to requests |

mod accounts;
#[cfg(feature = "fuzzing")]
pub mod fuzz;
mod http;
mod listener;
mod mysql;
mod postgres;
mod relay;
mod upstream;

use crate::agent::stopped;
use crate::auth::Keeper;
use crate::error::Error;
use crate::login::Login;
use crate::run::{INTERVAL, TOKENS};
use crate::signals::Signals;
use crate::socket::Stream;
use crate::sources::Sources;
use crate::supervise::{OnChange, Supervisor, Variables};
use accounts::{Accounts, Gateway};
use holdfast_client::Client;
use http::Api;
pub use http::Credential;
use listener::Listener;
use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq as _;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use upstream::Upstream;

/// How long a login may take, to the proxy and to the database.
const LOGIN_TIME: Duration = Duration::from_secs(30);
const NO_TLS: &str = "it does not offer TLS: use --no-tls if you trust the network";
const NEEDS_TLS: &str = "it asks for the password, which needs TLS (--to-ca), a socket, or --no-tls if you trust the network";
/// How long requests may take when the proxy ends.
const STOP_TIME: Duration = Duration::from_secs(10);
/// `PGHOSTADDR` and `PGSERVICE` would lead the command past the proxy.
const REMOVED: [&str; 4] = [TOKENS[0], TOKENS[1], "PGHOSTADDR", "PGSERVICE"];

/// What the proxy speaks, with the credential.
pub enum Protocol {
    /// PostgreSQL, with the path that gives name and password.
    Postgres(String),
    /// MySQL and MariaDB, the same.
    Mysql(String),
    /// HTTP.
    Http(Credential),
}

/// What to connect.
pub struct BrokerOptions {
    /// The server: `HOST:PORT`, the path of a socket, or the address of an API.
    pub to: String,
    /// Its certificate authority (PEM) in place of those of the system.
    pub to_ca: Option<PathBuf>,
    /// Whether to trust the server and the network without TLS.
    pub no_tls: bool,
    /// Where applications connect: a local address and port, or the path of a socket.
    pub listen: Option<String>,
    /// Whether only the command can connect, with a generated password.
    pub has_password: bool,
    /// The application to start, if any.
    pub command: Vec<OsString>,
}

/// Serves applications until a signal, or until the command ends. Returns the exit code.
///
/// # Errors
/// When an option is wrong, there is no credential, or the command cannot be started.
pub async fn broker(
    client: Client,
    protocol: Protocol,
    options: BrokerOptions,
) -> Result<u8, Error> {
    let listener = Listener::new(&protocol, &options)?;
    let signals = Signals::listen()?;
    let (sender, login) = Login::channel();
    sender.replace(&client);
    let sources = Sources::new(login, Some(INTERVAL));
    let mut tasks = JoinSet::new();
    tasks.spawn(Arc::clone(&sources).keep_fresh());
    // Without a token, an agent between this process and the cluster adds its own.
    if client.token_in_use().is_some() {
        tasks.spawn(async move { drop(Keeper::of_token(client, sender).keep().await) });
    }
    let (path, port, is_postgres) = match protocol {
        Protocol::Postgres(path) => (path, 5432, true),
        Protocol::Mysql(path) => (path, 3306, false),
        Protocol::Http(credential) => {
            let api = Api::new(&options, credential, Arc::clone(&sources), &listener)?;
            let code = serve_api(listener, &options, signals, Arc::new(api)).await;
            sources.end_leases().await;
            return code;
        }
    };
    let gateway = Arc::new(Gateway {
        upstream: Upstream::new(&options, port)?,
        accounts: Accounts::new(sources, &path),
        password: listener.password.clone(),
        logins: Semaphore::new(mysql::LOGINS_MAX),
    });
    let used = Arc::clone(&gateway);
    let serve = move |stream| serve_database(stream, Arc::clone(&used), is_postgres);
    let served = async {
        // Reports now what would fail at the first connection.
        gateway.accounts.current().await?;
        serve_until_end(listener, &options, signals, serve).await
    };
    let code = tokio::select! {
        code = served => code,
        never = gateway.accounts.follow() => never,
    };
    gateway.accounts.end().await;
    code
}

async fn serve_database(stream: Stream, gateway: Arc<Gateway>, is_postgres: bool) {
    let served = if is_postgres {
        postgres::serve(stream, &gateway).await
    } else {
        mysql::serve(stream, &gateway).await
    };
    if let Err(error) = served {
        tracing::debug!(%error, "connection failed");
    }
}

async fn serve_api(
    listener: Listener,
    options: &BrokerOptions,
    signals: Signals,
    api: Arc<Api>,
) -> Result<u8, Error> {
    api.check().await?;
    let (stop, stops) = watch::channel(false);
    let serve = move |stream| Arc::clone(&api).serve(stream, stops.clone());
    let code = serve_until_end(listener, options, signals, serve).await;
    stop.send_replace(true);
    drop(timeout(STOP_TIME, stop.closed()).await);
    code
}

/// Serves connections until a signal, or until the command ends.
async fn serve_until_end<F: Future<Output = ()> + Send + 'static>(
    listener: Listener,
    options: &BrokerOptions,
    mut signals: Signals,
    serve: impl Fn(Stream) -> F + Clone + Send + 'static,
) -> Result<u8, Error> {
    let (socket, variables, _directory) = listener.open().await?;
    let command = async {
        if options.command.is_empty() {
            return crate::systemd::ready_until(stopped(&mut signals)).await;
        }
        let command = listener::with_address(&options.command, &variables);
        let supervisor = Supervisor {
            command: &command,
            removed: &REMOVED,
            files: None,
            output: [None; 2],
            masks_stdout: false,
            masks_stderr: false,
            on_change: OnChange::Nothing,
        };
        let (_, unchanged) = watch::channel(0);
        let collect = async || Ok(Variables::new());
        supervisor.run(variables, unchanged, &mut signals, collect).await
    };
    tokio::select! {
        code = command => code,
        () = socket.serve(serve) => Err(Error::invalid("the listener failed")),
    }
}

fn invalid(what: &str) -> io::Error {
    io::Error::other(format!("{what} is not supported"))
}

/// Compares passwords in constant time.
fn is_equal(one: &[u8], other: &[u8]) -> bool {
    one.ct_eq(other).into()
}

/// Random bytes in hexadecimal.
fn random_text(bytes: usize) -> io::Result<String> {
    let mut random = vec![0; bytes];
    aws_lc_rs::rand::fill(&mut random).map_err(|_| io::Error::other("no random numbers"))?;
    Ok(hex::encode(random))
}
