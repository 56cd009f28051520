//! Makes the database drivers connect to the addresses that [`outbound`] has permitted, without resolving a name again.
//! TLS still verifies the name.

use super::{CONNECT_TIMEOUT, Error};
use crate::outbound::{self, Target};
use mysql_async::{Conn, Opts, OptsBuilder};
use redis::aio::MultiplexedConnection;
use redis::io::AsyncDNSResolver;
use redis::{AsyncConnectionConfig, ConnectionAddr, RedisFuture, RedisResult};
use rustls::ClientConfig;
use std::net::{IpAddr, SocketAddr};
use tokio::time::timeout;
use tokio_postgres::config::{Host, LoadBalanceHosts};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Config, Connection, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;

const POSTGRES_PORT: u16 = 5432;

type PostgresStream = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;
type Postgres = (tokio_postgres::Client, Connection<Socket, PostgresStream>);

/// Connects to the first host that accepts. The inner error is the driver's.
pub(super) async fn postgres(
    config: &Config,
    tls: &ClientConfig,
) -> Result<Result<Postgres, tokio_postgres::Error>, Error> {
    let (hosts, given, ports) = (
        config.get_hosts(),
        config.get_hostaddrs(),
        config.get_ports(),
    );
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
        let port = ports.get(at).or(ports.first());
        let port = port.copied().unwrap_or(POSTGRES_PORT);
        let address = given.get(at).map(IpAddr::to_string);
        let mut one = without_hosts(config);
        one.port(port);
        let (target, name) = match (hosts.get(at), address.as_deref()) {
            (Some(Host::Tcp(name)), address) => {
                (Target::Tcp(address.unwrap_or(name), port), name.as_str())
            }
            (_, Some(address)) => (Target::Tcp(address, port), address),
            (Some(Host::Unix(path)), None) => {
                one.host_path(path);
                (Target::Socket, "")
            }
            (None, None) => continue,
        };
        let opened = outbound::connect(target, |addresses| async move {
            for address in addresses {
                one.host(name).hostaddr(address.ip());
            }
            one.connect(MakeRustlsConnect::new(tls.clone())).await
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

/// The driver cannot remove hosts from its settings, so this copies all others.
fn without_hosts(config: &Config) -> Config {
    let mut copy = Config::new();
    copy.ssl_mode(config.get_ssl_mode())
        .ssl_negotiation(config.get_ssl_negotiation())
        .channel_binding(config.get_channel_binding())
        .target_session_attrs(config.get_target_session_attrs())
        .keepalives(config.get_keepalives())
        .keepalives_idle(config.get_keepalives_idle());
    if let Some(user) = config.get_user() {
        copy.user(user);
    }
    if let Some(password) = config.get_password() {
        copy.password(password);
    }
    if let Some(name) = config.get_dbname() {
        copy.dbname(name);
    }
    if let Some(options) = config.get_options() {
        copy.options(options);
    }
    if let Some(name) = config.get_application_name() {
        copy.application_name(name);
    }
    if let Some(time) = config.get_connect_timeout() {
        copy.connect_timeout(*time);
    }
    if let Some(time) = config.get_tcp_user_timeout() {
        copy.tcp_user_timeout(*time);
    }
    if let Some(time) = config.get_keepalives_interval() {
        copy.keepalives_interval(time);
    }
    if let Some(count) = config.get_keepalives_retries() {
        copy.keepalives_retries(count);
    }
    copy
}

/// Connects and logs in. The inner error is the driver's.
pub(super) async fn mysql(options: OptsBuilder) -> Result<mysql_async::Result<Conn>, Error> {
    let given = Opts::from(options.clone());
    let target = match given.socket() {
        Some(_) => Target::Socket,
        None => Target::Tcp(given.ip_or_hostname(), given.tcp_port()),
    };
    let opened = outbound::connect(target, |addresses| async move {
        let addresses: Vec<IpAddr> = addresses.iter().map(SocketAddr::ip).collect();
        let opened = Conn::new(options.resolved_ips(Some(addresses)));
        match timeout(CONNECT_TIMEOUT, opened).await {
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
    client: &redis::Client,
    config: AsyncConnectionConfig,
) -> Result<RedisResult<MultiplexedConnection>, Error> {
    let target = match client.get_connection_info().addr() {
        ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
            Target::Tcp(host, *port)
        }
        _ => Target::Socket,
    };
    let opened = outbound::connect(target, |addresses| async move {
        let config = config.set_dns_resolver(Resolved(addresses));
        let opened = client.get_multiplexed_async_connection_with_config(&config);
        opened.await
    });
    Ok(opened.await?)
}

/// Answers every name with these addresses.
struct Resolved(Vec<SocketAddr>);

impl AsyncDNSResolver for Resolved {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        _: &'b str,
        _: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        let addresses: Box<dyn Iterator<Item = SocketAddr> + Send + 'a> =
            Box::new(self.0.iter().copied());
        Box::pin(async { Ok(addresses) })
    }
}
