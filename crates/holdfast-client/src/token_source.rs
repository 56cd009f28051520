//! The token that all clones, caches, watches and live values of a client share.
//!
//! One task renews it and logs in again. A request that gets 403 reports a doubt, and waits until that task has settled
//! it, so any number of requests cause one lookup and one login.

use crate::client::Client;
use crate::envelope::Auth;
use crate::error::CallError;
use crate::login::{LoginMethod, look_up};
use crate::renew::Lifetime;
use crate::retry::{OUTAGE_PAUSE_MAX, REFUSAL_PAUSE_MAX, backoff};
use crate::sdk_error::{ErrorKind, SdkError};
use crate::task::OwnedTask;
use crate::token::Token;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

/// Minimum interval between the logins of one client.
const LOGIN_INTERVAL_MIN: Duration = Duration::from_secs(1);

pub(crate) struct TokenSource {
    state: watch::Sender<TokenState>,
    task: OwnedTask,
}

struct TokenState {
    token: Token,
    /// The number of doubts, and how many of them are settled.
    doubts: u64,
    settled: u64,
    /// Why the last login failed.
    failure: Option<SdkError>,
}

impl Client {
    /// Logs in, and returns a client that renews its token and logs in again automatically. Its clones, caches, watches and
    /// live values share the token. Renewals end when the last of them is dropped.
    pub async fn login(&self, mut method: impl LoginMethod) -> Result<Self, SdkError> {
        let bare = Self {
            token: None,
            ..self.with_token(Token::new(""))
        };
        let mut client = bare.with_wrap_ttl("");
        let auth = method.log_in(&mut client).await?;
        let state = watch::Sender::new(TokenState {
            token: auth.client_token.clone(),
            doubts: 0,
            settled: 0,
            failure: None,
        });
        let keeper = TokenKeeper {
            client,
            state: state.clone(),
        };
        let task = OwnedTask::spawn(keeper.run(method, auth));
        Ok(Self {
            source: Some(Arc::new(TokenSource { state, task })),
            ..bare
        })
    }

    /// Stops logging in, for all clones, and revokes the token with its leases.
    pub async fn logout(&self) -> Result<(), SdkError> {
        if let Some(source) = &self.source {
            source.task.abort();
            source.state.send_modify(|state| state.settled = u64::MAX);
        }
        Ok(self.token_auth().revoke_self().await?)
    }

    /// The token that the next request uses.
    #[must_use]
    pub fn current_token(&self) -> Option<Token> {
        match &self.source {
            Some(source) => Some(source.state.borrow().token.clone()),
            None => self.token.clone(),
        }
    }

    /// Waits until the client has another token than this one.
    pub(crate) async fn token_replaced(&self, old: Option<&Token>) {
        match self.source.as_ref().zip(old) {
            Some((source, old)) => drop(
                source
                    .state
                    .subscribe()
                    .wait_for(|state| !state.token.is(old))
                    .await,
            ),
            None => std::future::pending().await,
        }
    }

    /// Handles the failure of a request for `path` that had the token `used`. `Ok` if there is another token to try.
    pub(crate) async fn recover(
        &self,
        path: &str,
        used: Option<&Token>,
        mut error: CallError,
    ) -> Result<(), CallError> {
        if error.status() != Some(403) {
            return Err(error);
        }
        let source = self.source.as_ref().zip(used);
        if source.is_some_and(|(source, used)| !source.state.borrow().token.is(used)) {
            return Ok(());
        }
        self.shared.caches.denied(self, path, error.kind());
        let Some((source, used)) = source else {
            return Err(error);
        };
        source.state.send_modify(|state| state.doubts += 1);
        let mut state = source.state.subscribe();
        let doubt = state.borrow().doubts;
        let settled = state.wait_for(|state| state.settled >= doubt || !state.token.is(used));
        drop(timeout(self.wait_time(), settled).await);
        let state = state.borrow();
        if let (Some(failure), CallError::Refused(refusal)) = (&state.failure, &mut error) {
            refusal
                .errors
                .push(format!("cannot log in again: {failure}"));
        }
        if state.token.is(used) {
            Err(error)
        } else {
            Ok(())
        }
    }
}

struct TokenKeeper {
    /// It has no token.
    client: Client,
    state: watch::Sender<TokenState>,
}

impl TokenKeeper {
    async fn run(mut self, mut method: impl LoginMethod, mut auth: Auth) {
        // Without the default policy, even a valid token cannot look itself up.
        let mut may_look_up = true;
        loop {
            let earliest = Instant::now() + LOGIN_INTERVAL_MIN;
            let client = self.client.with_token(auth.client_token);
            let mut lifetime = Lifetime::new(auth.lease_duration, auth.renewable);
            let refusal = tokio::select! {
                _ = lifetime.keep(&client) => None,
                kind = self.invalidated(&client, may_look_up) => Some(kind),
            };
            auth = self.log_in_again(&mut method, earliest).await;
            if refusal == Some(ErrorKind::PermissionDenied) {
                let found = look_up(&self.client.with_token(auth.client_token.clone())).await;
                may_look_up =
                    !found.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
            }
        }
    }

    async fn doubted(&self) {
        drop(
            self.state
                .subscribe()
                .wait_for(|state| state.doubts > state.settled)
                .await,
        );
    }

    fn settle(&self, doubts: u64) {
        self.state
            .send_modify(|state| state.settled = state.settled.max(doubts));
    }

    /// Settles doubts until one is right.
    async fn invalidated(&self, client: &Client, may_look_up: bool) -> ErrorKind {
        loop {
            self.doubted().await;
            let doubts = self.state.borrow().doubts;
            match look_up(client).await.map_err(|error| error.kind()) {
                Err(kind)
                    if kind == ErrorKind::InvalidToken
                        || kind == ErrorKind::PermissionDenied && may_look_up =>
                {
                    tracing::warn!("the token is no longer valid");
                    client
                        .shared
                        .caches
                        .denied(client, "", ErrorKind::InvalidToken);
                    return kind;
                }
                _ => self.settle(doubts),
            }
        }
    }

    async fn log_in_again(&mut self, method: &mut impl LoginMethod, mut earliest: Instant) -> Auth {
        let mut failures = 0_u32;
        loop {
            sleep_until(earliest).await;
            let doubts = self.state.borrow().doubts;
            let error = match method.log_in(&mut self.client).await {
                Ok(auth) => {
                    self.state.send_modify(|state| {
                        (state.token, state.failure) = (auth.client_token.clone(), None);
                        state.settled = state.settled.max(state.doubts);
                    });
                    return auth;
                }
                Err(error) => error,
            };
            tracing::warn!(%error, "login failed, will retry");
            let is_outage = error.kind().is_transient();
            self.state.send_modify(|state| state.failure = Some(error));
            failures = failures.saturating_add(1);
            earliest = Instant::now() + LOGIN_INTERVAL_MIN;
            if is_outage {
                earliest += backoff(failures, OUTAGE_PAUSE_MAX);
            } else {
                self.settle(doubts);
                // The credential may have been replaced by the time of the next request.
                let _either = timeout(backoff(failures, REFUSAL_PAUSE_MAX), self.doubted()).await;
            }
        }
    }
}
