//! The token that all clones, caches, watches and live values of a client share.
//!
//! One task renews it and logs in again. A request that gets 403 reports a doubt, and waits until that task has settled
//! it, so any number of requests cause one lookup and one login.

use crate::client::Client;
use crate::envelope::Auth;
use crate::error::CallError;
use crate::expiry::Expiry;
use crate::login::{LoginMethod, look_up};
use crate::once::is_unsupported;
use crate::renew::Lifetime;
use crate::request::Request;
use crate::retry::{OUTAGE_PAUSE_MAX, REFUSAL_PAUSE_MAX, backoff, half_random};
use crate::sdk_error::{ErrorKind, SdkError};
use crate::task::OwnedTask;
use crate::token::Token;
use futures::future::join_all;
use serde_json::json;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Minimum interval between the logins of one client.
const LOGIN_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Maximum number of expired tokens that a logout still revokes: a renewal whose answer was lost may have prolonged them.
const EXPIRED_TOKENS_MAX: usize = 2;

pub(crate) struct TokenSource {
    state: watch::Sender<TokenState>,
    task: OwnedTask,
    /// It comes with the logout.
    pub(crate) end: Expiry,
}

struct TokenState {
    token: Token,
    expiry: Expiry,
    /// Replaced tokens, which keep their leases until they expire.
    former: VecDeque<(Token, Expiry)>,
    /// The number of doubts, and how many of them are settled.
    doubts: u64,
    settled: u64,
    /// Why the last login failed.
    failure: Option<SdkError>,
}

impl TokenState {
    fn replace_token(&mut self, new: &Token) {
        if self.token.is(new) {
            return;
        }
        self.former.push_front((
            std::mem::replace(&mut self.token, new.clone()),
            std::mem::take(&mut self.expiry),
        ));
        let mut expired = 0;
        self.former.retain(|(_, expiry)| {
            expired += usize::from(expiry.has_passed());
            !expiry.has_passed() || expired <= EXPIRED_TOKENS_MAX
        });
    }
}

impl Client {
    /// Logs in, and returns a client that renews its token and logs in again automatically. Its clones, caches, watches and
    /// live values share the token. Renewals end when the last of them is dropped.
    pub async fn login(&self, mut method: impl LoginMethod) -> Result<Self, SdkError> {
        let bare = Self { token: None, ..self.with_token(Token::new("")) };
        let mut client = bare.with_wrap_ttl("").with_lockout_protection();
        let auth = method.log_in(&mut client).await?;
        let state = watch::Sender::new(TokenState {
            token: auth.client_token.clone(),
            expiry: Expiry::default(),
            former: VecDeque::new(),
            doubts: 0,
            settled: 0,
            failure: None,
        });
        let keeper = TokenKeeper { client, state: state.clone() };
        let task = OwnedTask::spawn(keeper.run(method, auth));
        Ok(Self {
            source: Some(Arc::new(TokenSource { state, task, end: Expiry::default() })),
            ..bare
        })
    }

    /// Stops logging in, for all clones, and revokes every token that the client has had, with its leases. Live values become
    /// errors, and caches empty. After a failure it can be called again.
    pub async fn logout(&self) -> Result<(), SdkError> {
        let mut former = VecDeque::new();
        if let Some(source) = &self.source {
            source.task.abort();
            source.end.end_now();
            source.state.send_modify(|state| {
                state.settled = u64::MAX;
                former.clone_from(&state.former);
            });
        }
        let current =
            self.current_token().map_or_else(|| self.clone(), |token| self.with_token(token));
        let former =
            former.into_iter().map(|(token, expiry)| revoke_former(self.with_token(token), expiry));
        let (current, former) = tokio::join!(revoke(&current), join_all(former));
        self.shared.caches.denied(self, "", ErrorKind::InvalidToken);
        Ok(current.and(former.into_iter().collect::<Result<(), _>>())?)
    }

    /// The end of a token of [`Self::login`]. That of another token is unknown.
    pub(crate) fn expiry_of(&self, token: &Token) -> Option<Expiry> {
        let state = self.source.as_ref()?.state.borrow();
        let former = state.former.iter().find(|(former, _)| former.is(token));
        state.token.is(token).then_some(&state.expiry).or(former.map(|(_, expiry)| expiry)).cloned()
    }

    /// Whether a token of [`Self::login`] has expired or was found revoked; `None` for another token.
    #[must_use]
    pub fn token_has_ended(&self, token: &Token) -> Option<bool> {
        self.expiry_of(token).map(|expiry| expiry.has_passed())
    }

    /// Reports that a request with this token of [`Self::login`] got 403, as one of [`Self::forward`] can. If the token is no
    /// longer valid, waits for the next login and returns its token.
    pub async fn replace_token(&self, refused: &Token) -> Option<Token> {
        let source = self.source.as_ref()?;
        let mut state = source.state.subscribe();
        source.state.send_modify(|state| state.doubts += u64::from(state.token.is(refused)));
        let doubt = state.borrow().doubts;
        let settled = state.wait_for(|state| state.settled >= doubt || !state.token.is(refused));
        drop(timeout(self.wait_time(), settled).await);
        self.current_token().filter(|token| !token.is(refused))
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
            Some((source, old)) => {
                drop(source.state.subscribe().wait_for(|state| !state.token.is(old)).await)
            }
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
        if self.replace_token(used).await.is_some() {
            return Ok(());
        }
        let state = source.state.borrow();
        if let (Some(failure), CallError::Refused(refusal)) = (&state.failure, &mut error) {
            refusal.errors.push(format!("cannot log in again: {failure}"));
        }
        Err(error)
    }
}

async fn revoke_former(client: Client, expiry: Expiry) -> Result<(), CallError> {
    match revoke(&client).await {
        Err(error) if expiry.has_passed() && !error.kind().is_transient() => Ok(()),
        // OpenBao does not say that a token is invalid. A missing permission shows with the current token.
        Err(error)
            if error.status() == Some(403) && is_unsupported(&client, error.status()).await =>
        {
            Ok(())
        }
        revoked => revoked,
    }
}

async fn revoke(client: &Client) -> Result<(), CallError> {
    match client.call(Request::post("auth/token/revoke-self", json!({})).repeatable()).await {
        Err(error) if error.kind() == ErrorKind::InvalidToken => Ok(()),
        revoked => revoked.map(drop),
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
            let mut lifetime = Lifetime::of_token(&auth, self.state.borrow().expiry.clone());
            let client = self.client.with_token(auth.client_token);
            let refusal = tokio::select! {
                _ = lifetime.keep(&client) => None,
                kind = self.invalidated(&client, may_look_up) => Some(kind),
            };
            if refusal == Some(ErrorKind::InvalidToken) {
                lifetime.expiry.end_now();
            }
            auth = self.log_in_again(&mut method, earliest).await;
            if refusal == Some(ErrorKind::PermissionDenied) {
                let found = look_up(&self.client.with_token(auth.client_token.clone())).await;
                may_look_up =
                    !found.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
            }
        }
    }

    async fn doubted(&self) {
        drop(self.state.subscribe().wait_for(|state| state.doubts > state.settled).await);
    }

    fn settle(&self, doubts: u64) {
        self.state.send_modify(|state| state.settled = state.settled.max(doubts));
    }

    /// Settles doubts until one is right.
    async fn invalidated(&self, client: &Client, may_look_up: bool) -> ErrorKind {
        loop {
            let interval = client
                .shared
                .token_check_interval
                .filter(|_| !client.shared.has_limited_token.load(Ordering::Relaxed));
            let is_doubted = tokio::select! {
                () = self.doubted() => true,
                () = sleep(half_random(interval.unwrap_or_default())), if interval.is_some() => false,
            };
            let doubts = self.state.borrow().doubts;
            match look_up(client).await.map_err(|error| error.kind()) {
                Err(kind)
                    if kind == ErrorKind::InvalidToken
                        || kind == ErrorKind::PermissionDenied && may_look_up && is_doubted =>
                {
                    tracing::warn!("the token is no longer valid");
                    client.shared.caches.denied(client, "", ErrorKind::InvalidToken);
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
                        state.replace_token(&auth.client_token);
                        state.failure = None;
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
