//! Keeps the agent logged in: renews the token, logs in again when it ends, and writes each new one to the sinks.

use super::sinks::Issued;
use super::{Authenticator, LoggedIn, Sinks};
use crate::connection::Connection;
use crate::error::{Error, chain};
use crate::login::LoginSender;
use crate::pause;
use holdfast_client::{Auth, Client};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Minimum interval between the agent's successful token renewals, and its default initial backoff.
const WAIT_MIN: Duration = Duration::from_secs(1);
/// Wait if the token never ends.
const IDLE: Duration = Duration::from_hours(24);

/// Keeps one token valid.
pub(crate) struct Keeper {
    pub(crate) authenticator: Authenticator,
    pub(crate) connection: Connection,
    pub(crate) sinks: Sinks,
    pub(crate) pause_min: Duration,
    pub(crate) pause_max: Duration,
    pub(crate) exits_on_error: bool,
    pub(crate) login: LoginSender,
}

impl Keeper {
    /// Keeps the token that a client has.
    pub(crate) fn of_token(client: Client, login: LoginSender) -> Self {
        Self {
            authenticator: Authenticator::with_token(client),
            connection: Connection::default(),
            sinks: Sinks::new(Vec::new()),
            pause_min: WAIT_MIN,
            pause_max: Duration::from_secs(60),
            exits_on_error: false,
            login,
        }
    }

    /// Logs in and hands out the token. Repeats failed logins, unless the agent shall exit then.
    pub(crate) async fn log_in(&mut self) -> Result<Option<(Client, Auth)>, Error> {
        let mut failures = 0;
        loop {
            match self.log_in_once().await {
                Ok(logged_in) => return Ok(logged_in),
                Err(error) if self.exits_on_error => return Err(error),
                Err(error) => {
                    let wait = pause::after_failures(failures, self.pause_min, self.pause_max);
                    let seconds = wait.as_secs();
                    tracing::warn!(error = chain(&error), seconds, "login failed, will retry");
                    sleep(wait).await;
                    failures = failures.saturating_add(1);
                }
            }
        }
    }

    async fn log_in_once(&mut self) -> Result<Option<(Client, Auth)>, Error> {
        let auth = match self.authenticator.log_in().await? {
            LoggedIn::Token(auth) => auth,
            LoggedIn::Wrapped(info) => {
                self.sinks.write(Issued::Wrapped(info)).await?;
                tracing::info!("logged in, wrapped token written to sinks");
                return Ok(None);
            }
        };
        let client = self
            .authenticator
            .client()
            .with_token(auth.client_token.clone());
        self.sinks.write(Issued::Token(client.clone())).await?;
        tracing::info!(seconds = auth.lease_duration, "logged in");
        // The login may have a namespace of its own.
        self.login.replace(&match &self.connection.namespace {
            Some(namespace) => client.with_namespace(namespace),
            None => client.clone(),
        });
        Ok(Some((client, auth)))
    }

    /// Keeps the agent logged in. Returns only if it shall exit after a failed login.
    pub(crate) async fn keep(mut self) -> Error {
        loop {
            match self.log_in().await {
                Ok(Some((client, auth))) => self.renew(&client, &auth).await,
                // Nobody but the reader of the sink can renew it.
                Ok(None) => std::future::pending().await,
                Err(error) => return error,
            }
        }
    }

    /// Renews the token until it has to be replaced.
    pub(crate) async fn renew(&self, client: &Client, auth: &Auth) {
        let first = Duration::from_secs(auth.lease_duration);
        let (mut ttl, mut granted, mut failures) = (first, Instant::now(), 0);
        loop {
            let wait = match failures {
                _ if first.is_zero() => IDLE,
                0 => pause::spread(ttl * 2 / 3).max(WAIT_MIN),
                _ => pause::after_failures(failures, WAIT_MIN, self.pause_max),
            };
            if !self.stays_valid(client, wait).await {
                return;
            }
            if first.is_zero() {
                continue;
            }
            if !auth.renewable {
                return;
            }
            match client.token_auth().renew_self().await {
                Ok(renewed) => {
                    (ttl, granted, failures) = (
                        Duration::from_secs(renewed.lease_duration),
                        Instant::now(),
                        0,
                    );
                    // It has nearly reached its longest time.
                    if ttl * 2 < first {
                        return;
                    }
                }
                Err(error) if error.status().is_some_and(|status| status < 500) => return,
                Err(error) => {
                    tracing::warn!(error = chain(&error), "cannot renew the token, will retry");
                    if granted.elapsed() >= ttl {
                        return;
                    }
                    failures += 1;
                }
            }
        }
    }

    /// Waits for this time. Returns false as soon as the server no longer accepts the token.
    async fn stays_valid(&self, client: &Client, time: Duration) -> bool {
        let end = Instant::now() + time;
        loop {
            tokio::select! {
                () = sleep_until(end) => return true,
                () = self.login.doubted() => {}
            }
            let found = client.token_auth().lookup_self().await;
            if found.is_err_and(|error| error.status() == Some(403)) {
                tracing::warn!("the token is no longer valid");
                return false;
            }
            sleep(WAIT_MIN).await;
        }
    }
}
