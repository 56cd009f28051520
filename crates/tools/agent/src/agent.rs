//! `holdfast agent`: logs in, writes templates, runs a command, serves the proxy and Envoy.

use crate::auth::{Authenticator, Keeper, Sinks};
use crate::child::STOP_TIME;
use crate::config::{AutoAuth, Config, Exec};
use crate::connection::Connection;
use crate::device::{self, Device};
use crate::envoy;
use crate::error::{Error, chain};
use crate::login::{Login, LoginSender};
use crate::proxy::Proxy;
use crate::reload;
use crate::signals::Signals;
use crate::sources::Sources;
use crate::supervise::{OnChange, Supervisor};
use crate::systemd;
use crate::writer;
use crate::{OutputFile, WriteMode};
use holdfast_os::Signal;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Maximum time that the agent waits for the revocation of its token at shutdown.
const REVOKE_TIME_MAX: Duration = Duration::from_secs(10);

/// Removes the PID file when the agent ends.
struct Removed(PathBuf);

impl Drop for Removed {
    fn drop(&mut self) {
        // Another agent may have replaced it.
        let own = format!("{}\n", std::process::id());
        if self.0.is_file() && std::fs::read(&self.0).is_ok_and(|found| found == own.as_bytes()) {
            drop(OutputFile::remove(&self.0));
        }
    }
}

/// Runs until a signal, the end of the command, or an error. Returns the exit code.
pub async fn agent(mut config: Config, connection: Connection) -> Result<u8, Error> {
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    writer::load(&mut config)?;
    let (connection, device) = identified(&mut config, connection)?;
    let (mut signals, hangups) = (Signals::listen()?, Signals::listen()?);
    let _pid_file = config.pid_file.take().map(pid_file).transpose()?;
    let revoke_grace = config.auto_auth.as_ref().and_then(|auth| auth.revoke_grace);
    reload::check_ready_file(&config)?;
    let (sender, login) = Login::channel();
    let keeper = keeper(&mut config, &connection, sender)?;
    let mut tasks: JoinSet<Result<u8, Error>> = JoinSet::new();
    let proxy = Proxy::open(&mut config, &connection, login.clone()).await?;
    if let Some(proxy) = proxy {
        tasks.spawn(async move { proxy.serve().await.map(|()| 0) });
    }
    let sources = Sources::with_threshold(login.clone(), Some(config.interval), config.threshold);
    let exec = config.exec.take();
    if config.exits_after_auth && exec.is_none() {
        return tokio::select! {
            done = finish_once(&config, keeper, &sources) => done.inspect(|_| systemd::notify("READY=1")),
            _ = stopped(&mut signals) => Err(Error::invalid("stopped before everything was written")),
        };
    }
    let first_login = keeper.is_some().then(|| login.clone());
    if let Some(keeper) = keeper {
        tasks.spawn(async move { Err(keeper.keep().await) });
    }
    tasks.spawn(device::keep_renewed(device));
    let fresh = Arc::clone(&sources).keep_fresh();
    tasks.spawn(async move {
        fresh.await;
        Ok(0)
    });
    if let Some(wanted) = config.envoy.take() {
        tasks.spawn(envoy::serve(wanted, Arc::clone(&sources)));
    }
    let config = Arc::new(config);
    let (own, shared) = (Arc::clone(&config), Arc::clone(&sources));
    tasks.spawn(reload::keep_written(own, shared, first_login, hangups));
    let stop = signals.sender();
    let mut command = pin!(systemd::ready_until(async {
        match &exec {
            Some(exec) => supervise(exec, &config, &sources, &mut signals).await,
            None => stopped(&mut signals).await,
        }
    }));
    let ended = tokio::select! {
        code = &mut command => {
            shut_down(&mut tasks, &login, revoke_grace).await;
            return code;
        }
        Some(ended) = tasks.join_next() => ended,
    };
    // The command can end in its own way.
    if stop.send(Signal::TERM).await.is_ok() {
        drop(timeout(STOP_TIME, command).await);
    }
    ended.unwrap_or_else(|_| Err(Error::invalid("an agent task failed")))
}

/// Stops the tasks, which removes the files of sockets. With a grace period, the application can use
/// its secrets and the proxy for that time, and then the token is revoked with its leases.
async fn shut_down(
    tasks: &mut JoinSet<Result<u8, Error>>,
    login: &Login,
    revoke_grace: Option<Duration>,
) {
    if let Some(grace) = revoke_grace {
        tracing::info!(?grace, "waiting before the token is revoked");
        sleep(grace).await;
    }
    let client = login.kept();
    // Before the revocation, or templates would ask for new leases.
    tasks.shutdown().await;
    let Some(client) = revoke_grace.and(client) else {
        return;
    };
    let revoked = timeout(REVOKE_TIME_MAX, client.logout()).await;
    match revoked {
        Ok(Ok(())) => tracing::info!("token revoked"),
        Ok(Err(error)) => tracing::warn!(error = chain(&error), "cannot revoke the token"),
        Err(_) => tracing::warn!(error = "timeout", "cannot revoke the token"),
    }
}

/// Completes the connection. Without a login in the configuration, and without a token, the agent logs in as this machine.
fn identified(
    config: &mut Config,
    connection: Connection,
) -> Result<(Connection, Option<Device>), Error> {
    if config.auto_auth.is_none() && connection.token.is_none() {
        config.auto_auth = Device::find()?.map(AutoAuth::by);
    }
    let auth = config.auto_auth.as_ref();
    let device = auth.and_then(|auth| auth.device.clone());
    let mut connection = connection;
    connection.namespace.take_if(|namespace| namespace.is_empty());
    let is_overridden = connection.namespace.is_some();
    let mut connection = connection.or(&config.server, device.as_ref());
    // Flags and variables override both namespaces. Each of the two is the default of the other.
    if let Some(auth) = &mut config.auto_auth {
        let namespace = connection.namespace.get_or_insert_default();
        if namespace.is_empty() {
            namespace.clone_from(&auth.namespace);
        } else if is_overridden || auth.namespace.is_empty() {
            auth.namespace.clone_from(namespace);
        }
    }
    Ok((connection, device))
}

/// What keeps the agent logged in. Without `auto_auth`, it uses the user's token, if there is one.
fn keeper(
    config: &mut Config,
    connection: &Connection,
    login: LoginSender,
) -> Result<Option<Keeper>, Error> {
    let Some(mut auth) = config.auto_auth.take() else {
        let has_templates = !config.templates.is_empty() || !config.env_templates.is_empty();
        let needs_token = has_templates || config.envoy.is_some();
        return match &connection.token {
            Some(token) => {
                let client = connection.client(None)?.with_token(token.clone());
                Ok(Some(Keeper::of_token(client, login)))
            }
            None if needs_token => Err(Error::invalid(
                "templates and certificates need auto_auth, a token in HOLDFAST_TOKEN, or a device identity (`holdfast device enroll`)",
            )),
            None => Ok(None),
        };
    };
    Ok(Some(Keeper {
        sinks: Sinks::new(std::mem::take(&mut auth.sinks)),
        pause_min: auth.pause_min,
        pause_max: auth.pause_max.max(auth.pause_min),
        exits_on_error: auth.exits_on_error,
        authenticator: Authenticator::new(auth, connection)?,
        namespace: connection.namespace.clone(),
        login,
    }))
}

/// Logs in and writes everything once.
async fn finish_once(
    config: &Config,
    keeper: Option<Keeper>,
    sources: &Arc<Sources>,
) -> Result<u8, Error> {
    let Some(mut keeper) = keeper else {
        return Err(Error::invalid("exit_after_auth needs auto_auth"));
    };
    keeper.log_in().await?;
    let written = Notify::new();
    writer::write_templates(config, sources, &written, written.notified()).await?;
    keeper.sinks.written().await;
    Ok(0)
}

async fn supervise(
    exec: &Exec,
    config: &Config,
    sources: &Arc<Sources>,
    signals: &mut Signals,
) -> Result<u8, Error> {
    let changes = sources.changes();
    let templates = &config.env_templates;
    let variables = tokio::select! {
        variables = writer::first_variables(templates, sources, config.retries) => variables?,
        code = stopped(signals) => return code,
    };
    let supervisor = Supervisor {
        command: &exec.command,
        removed: &[systemd::NOTIFY_SOCKET],
        files: None,
        output: exec.output.each_ref().map(Option::as_deref),
        masks_stdout: false,
        masks_stderr: false,
        on_change: if exec.restarts {
            OnChange::Restart(exec.stop_signal)
        } else {
            OnChange::Nothing
        },
    };
    let collect = async || {
        let variables = writer::variables(templates, sources).await;
        variables.map_err(|error| Error::invalid(error.to_string()))
    };
    supervisor.run(variables, changes, signals, collect).await
}

/// Waits for a signal that ends the agent.
pub(crate) async fn stopped(signals: &mut Signals) -> Result<u8, Error> {
    loop {
        let signal = signals.next().await;
        if [Signal::TERM, Signal::INT, Signal::QUIT].contains(&signal) {
            tracing::info!("received signal, shutting down");
            return Ok(0);
        }
        if ![Signal::WINCH, Signal::HUP].contains(&signal) {
            tracing::info!(signal = signal.as_raw(), "signal ignored");
        }
    }
}

fn pid_file(path: PathBuf) -> Result<Removed, Error> {
    let failed = Error::io(format!("write {}", path.display()));
    OutputFile::save(&path, WriteMode::Public, format!("{}\n", std::process::id()))
        .map_err(failed)?;
    Ok(Removed(path))
}
