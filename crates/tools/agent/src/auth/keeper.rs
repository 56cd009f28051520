//! Keeps the agent logged in. The SDK renews the token and decides when to replace it; this adds the sinks and the
//! configured retries.

use super::sinks::Issued;
use super::{Authenticator, LoggedIn, Sinks};
use crate::error::{Error, chain};
use crate::login::LoginSender;
use crate::pause;
use holdfast_client::{Auth, Client, LoginMethod, OUTAGE_PAUSE_MAX, SdkError};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;

/// The agent's default initial backoff after a failed login.
const WAIT_MIN: Duration = Duration::from_secs(1);

/// Keeps one token valid.
pub(crate) struct Keeper {
    pub(crate) authenticator: Authenticator,
    /// That of requests; the login may have another.
    pub(crate) namespace: Option<String>,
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
            namespace: None,
            sinks: Sinks::new(Vec::new()),
            pause_min: WAIT_MIN,
            pause_max: Duration::from_secs(60),
            exits_on_error: false,
            login,
        }
    }

    /// Logs in and hands out the token. Repeats failed logins, unless the agent shall exit then.
    pub(crate) async fn log_in(&mut self) -> Result<Option<Auth>, Error> {
        let mut failures = 0;
        loop {
            match self.log_in_once().await {
                Ok(logged_in) => return Ok(logged_in),
                Err(error) if self.exits_on_error => return Err(error),
                Err(error) => {
                    let pause_max = match &error {
                        Error::Call { source, .. } if source.kind().is_transient() => {
                            OUTAGE_PAUSE_MAX.clamp(self.pause_min, self.pause_max)
                        }
                        _ => self.pause_max,
                    };
                    let wait = pause::after_failures(failures, self.pause_min, pause_max);
                    let seconds = wait.as_secs();
                    tracing::warn!(error = chain(&error), seconds, "login failed, will retry");
                    sleep(wait).await;
                    failures = failures.saturating_add(1);
                }
            }
        }
    }

    async fn log_in_once(&mut self) -> Result<Option<Auth>, Error> {
        let auth = match self.authenticator.log_in().await? {
            LoggedIn::Token(auth) => auth,
            LoggedIn::Wrapped(info) => {
                self.sinks.write(Issued::Wrapped(info)).await?;
                tracing::info!("logged in, wrapped token written to sinks");
                return Ok(None);
            }
        };
        let client = self.authenticator.client().with_token(auth.client_token.clone());
        self.sinks.write(Issued::Token(client.clone())).await?;
        tracing::info!(seconds = auth.lease_duration, "logged in");
        self.login.replace(&match &self.namespace {
            Some(namespace) => client.with_namespace(namespace),
            None => client.clone(),
        });
        Ok(Some(auth))
    }

    /// Keeps the agent logged in. Returns only if it shall exit after a failed login.
    pub(crate) async fn keep(self) -> Error {
        let (bare, login) = (self.authenticator.client().clone(), self.login.clone());
        let (failed, mut failure) = mpsc::channel(1);
        let check = async {
            let client = bare
                .login(AutoLogin { keeper: self, failed })
                .await
                .expect("it reports failures by the channel");
            let client = Arc::new(client);
            login.set_kept(&client);
            pending().await
        };
        tokio::select! {
            error = failure.recv() => error.unwrap_or_else(|| Error::invalid("the login task failed")),
            never = check => never,
        }
    }
}

struct AutoLogin {
    keeper: Keeper,
    failed: mpsc::Sender<Error>,
}

impl LoginMethod for AutoLogin {
    async fn log_in(&mut self, client: &mut Client) -> Result<Auth, SdkError> {
        match Box::pin(self.keeper.log_in()).await {
            Ok(Some(auth)) => {
                client.clone_from(self.keeper.authenticator.client());
                return Ok(auth);
            }
            // Nobody but the reader of the sink can renew a wrapped token.
            Ok(None) => {}
            Err(error) => drop(self.failed.send(error).await),
        }
        pending().await
    }
}
