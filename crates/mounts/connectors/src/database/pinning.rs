//! Makes the database drivers connect to the addresses that [`outbound`] has permitted, without resolving a name again.
//! TLS still verifies the name. Responses are limited: see `response_limit.rs`.

use super::postgres_url::{Condition, Settings};
use super::response_limit::{Limited, RESPONSE_BYTES_MAX};
use super::{CONNECT_TIMEOUT, Error};
use crate::outbound::{self, Target};
use mysql_async::{Conn, Opts, OptsBuilder};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisConnectionInfo, RedisResult};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_postgres::config::{Host, LoadBalanceHosts};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::TlsConnector;

const POSTGRES_PORT: u16 = 5432;

/// A client, and the task that reads and writes for it.
pub(super) type Postgres = (Client, JoinSet<Result<(), tokio_postgres::Error>>);
/// The error of a socket or of the driver.
pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Connects to the first host that accepts and meets `target_session_attrs`. The inner error is the
/// driver's.
pub(super) async fn postgres(settings: &Settings) -> Result<Result<Postgres, Failure>, Error> {
    let mut last = Err(Error::Timeout);
    for condition in settings.conditions {
        last = postgres_where(settings, *condition).await;
        if matches!(last, Ok(Ok(_))) {
            break;
        }
    }
    last
}

async fn postgres_where(
    settings: &Settings,
    condition: Option<Condition>,
) -> Result<Result<Postgres, Failure>, Error> {
    let config = &settings.config;
    let (hosts, given, ports) = (config.get_hosts(), config.get_hostaddrs(), config.get_ports());
    let count = hosts.len().max(given.len());
    let fits = |length: usize| length == 0 || length == count;
    let mut last = Err(Error::Url("host, hostaddr and port differ in number"));
    if !fits(hosts.len()) || !fits(given.len()) || !(fits(ports.len()) || ports.len() == 1) {
        return last;
    }
    let first = match config.get_load_balance_hosts() {
        LoadBalanceHosts::Random => getrandom::u32().unwrap_or(0) as usize,
        _ => 0,
    };
    for at in (0..count).map(|step| (first % count + step) % count) {
        let port = ports.get(at).or(ports.first()).copied().unwrap_or(POSTGRES_PORT);
        let address = given.get(at).map(IpAddr::to_string);
        let mut socket = None;
        let (target, name) = match (hosts.get(at), address.as_deref()) {
            (Some(Host::Tcp(name)), address) => {
                (Target::Tcp(address.unwrap_or(name), port), name.as_str())
            }
            (_, Some(address)) => (Target::Tcp(address, port), address),
            (Some(Host::Unix(path)), None) => {
                socket = Some(path.join(format!(".s.PGSQL.{port}")));
                (Target::Socket, "")
            }
            (None, None) => continue,
        };
        let opened = outbound::connect(target, |addresses| async move {
            let login = async {
                let stream = match socket {
                    Some(path) => Limited::unix(&path).await?,
                    None => Limited::tcp(&addresses).await?,
                };
                postgres_login(settings, condition, name, stream).await
            };
            let time = config.get_connect_timeout().copied();
            let late = |_| Err("timed out".into());
            timeout(time.unwrap_or(super::TIME_MAX), login).await.unwrap_or_else(late)
        });
        match opened.await {
            Ok(Ok(connected)) => return Ok(Ok(connected)),
            // The answer of a server says more than a refused address.
            Err(_) if last.is_ok() => {}
            failed => last = failed.map_err(Error::from),
        }
    }
    last
}

async fn postgres_login(
    settings: &Settings,
    condition: Option<Condition>,
    host: &str,
    stream: Limited,
) -> Result<Postgres, Failure> {
    let name = match settings.tls_name.as_str() {
        "" => host,
        name => name,
    };
    let mut tls = MakeRustlsConnect::new(settings.tls.clone());
    let tls = MakeTlsConnect::<Limited>::make_tls_connect(&mut tls, name)?;
    let (client, connection) = settings.config.connect_raw(stream, tls).await?;
    let mut driver = JoinSet::new();
    driver.spawn(connection);
    let Some((query, wanted)) = condition else {
        return Ok((client, driver));
    };
    let rows = client.simple_query(query).await?;
    let answer = rows.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.try_get(0).ok()?,
        _ => None,
    });
    if answer.map(|text| matches!(text, "on" | "t")) == Some(wanted) {
        Ok((client, driver))
    } else {
        Err("the server does not meet target_session_attrs".into())
    }
}

/// Connects and logs in. The inner error is the driver's.
pub(super) async fn mysql(
    options: OptsBuilder,
    time: Duration,
) -> Result<mysql_async::Result<Conn>, Error> {
    let given = Opts::from(options.clone());
    let target = match given.socket() {
        Some(_) => Target::Socket,
        None => Target::Tcp(given.ip_or_hostname(), given.tcp_port()),
    };
    let opened = outbound::connect(target, |addresses| async move {
        let addresses: Vec<IpAddr> = addresses.iter().map(SocketAddr::ip).collect();
        // The driver takes no socket of ours. It buffers one packet at a time.
        let options = options.max_allowed_packet(Some(RESPONSE_BYTES_MAX));
        let opened = Conn::new(options.resolved_ips(Some(addresses)));
        match timeout(time, opened).await {
            Ok(opened) => opened.map_err(Some),
            Err(_) => Err(None),
        }
    });
    match opened.await? {
        Ok(connection) => Ok(Ok(connection)),
        Err(Some(error)) => Ok(Err(error)),
        Err(None) => Err(Error::Connect("timed out".to_owned())),
    }
}

/// Connects and logs in. The inner error is the driver's.
pub(super) async fn redis(
    host: &str,
    port: u16,
    tls: Option<ClientConfig>,
    tls_name: &str,
    account: &RedisConnectionInfo,
) -> Result<RedisResult<MultiplexedConnection>, Error> {
    let opened = outbound::connect(Target::Tcp(host, port), |addresses| async move {
        let stream = Limited::tcp(&addresses).await?;
        let login = async {
            let Some(tls) = tls else {
                return redis_login(account, stream).await;
            };
            let name = if tls_name.is_empty() { host } else { tls_name };
            let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
            let stream = TlsConnector::from(Arc::new(tls)).connect(name, stream);
            redis_login(account, stream.await?).await
        };
        let late = |_| Err(io::Error::from(io::ErrorKind::TimedOut).into());
        timeout(CONNECT_TIMEOUT, login).await.unwrap_or_else(late)
    });
    Ok(opened.await?)
}

async fn redis_login(
    account: &RedisConnectionInfo,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> RedisResult<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new().set_response_timeout(Some(CONNECT_TIMEOUT));
    let (connection, driver) =
        MultiplexedConnection::new_with_config(account, stream, config).await?;
    // It ends when the connection is dropped and no response is pending; the limit covers a server that never responds.
    tokio::spawn(timeout(super::TIME_MAX, driver));
    Ok(connection)
}
