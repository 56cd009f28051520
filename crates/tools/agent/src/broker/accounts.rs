//! The account for new connections, and the end of former ones.
//!
//! When a lease comes to its end, new connections get another account. Connections of the former one end as soon as they
//! are idle, at the latest with the lease. Then it is revoked.

use super::LOGIN_TIME;
use super::upstream::Upstream;
use crate::error::{Error, chain};
use crate::sources::{Lease, Query, Sources, fields};
use serde_json::Value as Json;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use zeroize::Zeroizing;

/// How long connections may go on with their work when the proxy ends.
const STOP_TIME: Duration = Duration::from_secs(10);
/// How long the revocation of former leases may take.
const REVOKE_TIME: Duration = Duration::from_secs(5);
/// Connections end so long before their account does.
const MARGIN: Duration = Duration::from_secs(1);
/// How often a connection that has to end is checked for being idle.
const IDLE_PERIOD: Duration = Duration::from_millis(50);

/// What all connections to a database use.
pub(super) struct Gateway {
    pub(super) upstream: Upstream,
    pub(super) accounts: Accounts,
    /// Password that applications need.
    pub(super) password: Option<Zeroizing<String>>,
    /// Places for connections to MySQL whose application has not logged in yet.
    pub(super) logins: Semaphore,
}

/// Why an application gets no connection.
pub(super) enum Refusal {
    /// The database's own message.
    Database(Vec<u8>),
    /// The text is for the application.
    Failed(String),
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Self::Failed(format!("cannot log in to the database: {error}"))
    }
}

/// Limits the time of a login to the database.
pub(super) async fn in_time<T>(
    login: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    let done = timeout(LOGIN_TIME, login).await;
    done.unwrap_or_else(|_| {
        let text = "the login to the database took too long";
        Err(Refusal::Failed(text.to_owned()))
    })
}

impl Gateway {
    /// The account for a new connection.
    pub(super) async fn account(&self) -> Result<Arc<Account>, Refusal> {
        self.accounts.current().await.map_err(|error| {
            tracing::warn!(error = chain(&error), "cannot get database credentials");
            let text = "there is no account for the database: see the log of the proxy";
            Refusal::Failed(text.to_owned())
        })
    }
}

/// An account of the database. It has no `Debug`, because it has a password.
pub(super) struct Account {
    pub(super) name: String,
    pub(super) password: Zeroizing<String>,
    /// Whether the name was generated, so that it occurs in no other text.
    pub(super) is_generated: bool,
    body: Arc<Json>,
    end: watch::Receiver<Option<Instant>>,
}

#[cfg(feature = "fuzzing")]
impl Account {
    /// A generated account without a lease.
    pub(super) fn example(name: &str, password: &str) -> Self {
        Self {
            name: name.to_owned(),
            password: password.to_owned().into(),
            is_generated: true,
            body: Arc::default(),
            end: watch::channel(None).1,
        }
    }
}

struct InUse {
    account: Arc<Account>,
    lease: Option<Lease>,
    end: watch::Sender<Option<Instant>>,
}

#[derive(Default)]
struct State {
    in_use: Option<InUse>,
    former: JoinSet<()>,
}

/// Gives out the account in use.
pub(super) struct Accounts {
    sources: Arc<Sources>,
    query: Query,
    state: Mutex<State>,
    stop: watch::Sender<Option<Instant>>,
}

/// Tells a connection when it has to end.
pub(super) struct End {
    account: watch::Receiver<Option<Instant>>,
    stop: watch::Receiver<Option<Instant>>,
}

impl Accounts {
    pub(super) fn new(sources: Arc<Sources>, path: &str) -> Self {
        Self {
            sources,
            query: Query::Read(path.to_owned()),
            state: Mutex::default(),
            stop: watch::Sender::new(None),
        }
    }

    /// The account for a new connection.
    pub(super) async fn current(&self) -> Result<Arc<Account>, Error> {
        let mut state = self.state.lock().await;
        let (body, lease) = self.sources.get_leased(&self.query).await?;
        let known = state.in_use.as_ref();
        if let Some(known) = known.filter(|known| Arc::ptr_eq(&known.account.body, &body)) {
            return Ok(Arc::clone(&known.account));
        }
        let text = |field: &str| {
            let text = fields(&body)?.get(field)?.as_str();
            text.filter(|text| !text.is_empty()).map(str::to_owned)
        };
        let (Some(name), Some(password)) = (text("username"), text("password")) else {
            return Err(Error::invalid("the secret has no username and password"));
        };
        let end = match state.in_use.take() {
            // Connections survive the change of a password.
            Some(InUse { lease: None, end, .. }) if lease.is_none() => end,
            former => {
                if let Some(former) = former {
                    self.retire(former, &mut state.former);
                }
                watch::Sender::new(None)
            }
        };
        let account = Arc::new(Account {
            name,
            password: Zeroizing::new(password),
            is_generated: lease.is_some(),
            body,
            end: end.subscribe(),
        });
        state.in_use = Some(InUse { account: Arc::clone(&account), lease, end });
        Ok(account)
    }

    /// Replaces an account that the database refused, because it was removed or has another password.
    pub(super) async fn replace(&self, refused: &Account) {
        let (sources, query) = (Arc::clone(&self.sources), self.query.clone());
        let body = Arc::clone(&refused.body);
        // A task of its own, so that a new lease is known even if the login takes too long and is given up.
        let renewed = tokio::spawn(async move { sources.renew_refused(&query, &body).await });
        if let Ok(Err(error)) = renewed.await {
            tracing::warn!(error = chain(&error), "cannot replace rejected credentials");
        }
    }

    fn retire(&self, former: InUse, tasks: &mut JoinSet<()>) {
        let InUse { account, lease, end } = former;
        drop(account);
        while tasks.try_join_next().is_some() {}
        let Some(lease) = lease else {
            return;
        };
        let until = lease.ends().checked_sub(MARGIN).unwrap_or_else(Instant::now);
        end.send_replace(Some(until));
        let sources = Arc::clone(&self.sources);
        tasks.spawn(async move {
            drop(timeout_at(until, end.closed()).await);
            sources.end(&lease).await;
        });
    }

    /// Replaces the account when its lease comes to its end, also while nobody connects. Never completes.
    pub(super) async fn follow<T>(&self) -> T {
        let mut changes = self.sources.changes();
        loop {
            if changes.changed().await.is_err() {
                return std::future::pending().await;
            }
            if let Err(error) = self.current().await {
                tracing::warn!(
                    error = chain(&error),
                    "cannot get database credentials for new connections"
                );
            }
        }
    }

    pub(super) fn end_of(&self, account: &Account) -> End {
        End { account: account.end.clone(), stop: self.stop.subscribe() }
    }

    /// Ends all connections, then all leases.
    pub(super) async fn end(&self) {
        self.stop.send_replace(Some(Instant::now() + STOP_TIME));
        drop(timeout(STOP_TIME + MARGIN, self.stop.closed()).await);
        let revoked = async {
            // The sources may have replaced the last account meanwhile, and know only the lease of the new one.
            let has_account = self.state.lock().await.in_use.is_some();
            if has_account {
                drop(self.current().await);
            }
            let mut state = self.state.lock().await;
            while state.former.join_next().await.is_some() {}
        };
        if timeout(REVOKE_TIME, revoked).await.is_err() {
            tracing::warn!("revocation timed out, previous leases will expire");
        }
        self.sources.end_leases().await;
    }
}

impl End {
    /// Completes when the connection has to end: if it is idle, or there is no time left.
    pub(super) async fn reached(&mut self, is_idle: impl Fn() -> bool) {
        loop {
            let ends = [*self.account.borrow(), *self.stop.borrow()];
            match ends.into_iter().flatten().min() {
                Some(end) if is_idle() || Instant::now() >= end => return,
                Some(_) => sleep(IDLE_PERIOD).await,
                None => tokio::select! {
                    Ok(()) = self.account.changed() => {}
                    Ok(()) = self.stop.changed() => {}
                    else => return,
                },
            }
        }
    }
}
