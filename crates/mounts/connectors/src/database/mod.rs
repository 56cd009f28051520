//! Accounts in database systems.
//!
//! - Every task has a time limit, and every database a limit on connections.
//! - Names and passwords are escaped for the place in the statement where they are inserted.
//! - Errors contain neither passwords nor parts of statements, because clients and administrators can see them.

mod mysql;
mod mysql_options;
mod mysql_relay;
mod mysql_revocation;
mod pinning;
pub mod plugin;
mod postgres;
mod postgres_revocation;
mod postgres_url;
mod redis;
mod response_limit;
mod statement;

pub use mysql_revocation::named_hosts;

use crate::outbound;
use crate::tls::Verify;
use holdfast_types::Date;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use time::OffsetDateTime;
use time::macros::format_description;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use zeroize::Zeroizing;

/// Maximum duration of a database operation, including the wait for a free connection.
const TIME_MAX: Duration = Duration::from_secs(20);
/// Time limit for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Accounts stay valid for this long after their lease. The lease begins when the account exists, and clocks differ.
const SLACK: Duration = Duration::from_secs(60);

/// Why a revocation fails although its statements have succeeded.
const STILL_LOGS_IN: &str = "the revocation_statements neither drop nor lock the account";

/// A database system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum System {
    /// PostgreSQL, and systems with its protocol.
    PostgreSql,
    /// MySQL and MariaDB.
    MySql,
    /// Redis and Valkey.
    Redis,
}

/// How to connect to a database. Has no `Debug`, because it contains passwords.
#[derive(Clone, PartialEq, Eq)]
pub struct Server {
    /// The system.
    pub system: System,
    /// The address, in the form that Vault uses for the system. `{{username}}` and `{{password}}` stand for the fields
    /// below.
    pub url: String,
    /// The name of the account that manages the others.
    pub username: String,
    /// Its password. If there are several, they are tried in order: after a crash during a rotation, the last one may be
    /// valid.
    pub passwords: Vec<Zeroizing<String>>,
    /// Trusted CA certificates (PEM); empty for those of the operating system.
    pub ca_pem: String,
    /// The client's certificate and key (PEM); empty for none.
    pub client_pem: String,
    /// The name in the server's certificate; empty for that of the host.
    pub tls_name: String,
    /// For MySQL: apply all parameters of the address, not only `tls`.
    pub uses_parameters: bool,
    /// Do not verify the server's certificate.
    pub insecure: bool,
    /// Send new passwords as text where PostgreSQL would also accept a hash.
    pub plain_passwords: bool,
    /// Maximum number of connections of this node.
    pub connections_max: usize,
    /// For PostgreSQL: the role that gets the objects of a removed account. If empty, an account with objects is only locked.
    pub reassign_owned_to: String,
    /// For Redis: save the accounts after each change.
    pub saves_accounts: bool,
}

/// What to do with an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Only connects. If a name is given, the account must exist, unless the statements may keep it elsewhere.
    Check,
    /// Creates the account.
    Create,
    /// Extends the validity of the account.
    Renew,
    /// Changes the password of the account.
    SetPassword,
    /// Locks the account, ends its sessions and removes it. The statements run even if it does not exist.
    Remove,
}

/// A task for a database. Has no `Debug`, because it contains a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Task {
    /// What to do.
    pub action: Action,
    /// The name of the account.
    pub name: String,
    /// The new password.
    pub password: Zeroizing<String>,
    /// The cluster's date. This node's clock may be wrong.
    pub now: Date,
    /// How long the account is valid from then on, in seconds.
    pub valid_s: u64,
    /// Statements in the system's language, or the system's usual ones if there are none.
    pub statements: Vec<String>,
    /// For [`Action::Remove`]: the role's creation statements. They tell the account's hosts, and the case of its name.
    pub created_by: Vec<String>,
    /// For [`Action::Remove`] in MySQL: the hosts that the creation statements named when the account was created.
    pub hosts: Vec<String>,
    /// The name is not random, so another account may have it. [`Action::Create`] checks that first.
    pub may_be_taken: bool,
    /// For [`Action::Remove`]: the creation failed, so no client has the password, and the account may never have existed.
    pub is_rollback: bool,
}

/// What the operator should know although a task succeeded.
pub type Warning = Option<String>;

impl Task {
    /// A task without a password and own statements.
    #[must_use]
    pub fn new(action: Action, name: &str) -> Self {
        Self {
            action,
            name: name.to_owned(),
            password: Zeroizing::default(),
            now: Date::from_unix_s(0),
            valid_s: 0,
            statements: Vec::new(),
            created_by: Vec::new(),
            hosts: Vec::new(),
            may_be_taken: false,
            is_rollback: false,
        }
    }

    /// The task with plain SQL statements.
    fn decoded(&self) -> Self {
        Self {
            statements: statement::decode(&self.statements),
            created_by: statement::decode(&self.created_by),
            ..self.clone()
        }
    }

    /// Whether the task is certain to fail unless the system has an account with exactly this name. The operator's
    /// statements may instead keep accounts in a table, or derive another name.
    fn needs_account(&self) -> bool {
        let alters_it = |first: &String| {
            let first = first.to_ascii_lowercase().replace(['\'', '`'], "\"");
            let words: Vec<_> = first.split_whitespace().take(3).collect();
            matches!(words[..], ["alter", "user" | "role", name]
                if name.starts_with("\"{{name}}\"") || name.starts_with("\"{{username}}\""))
        };
        !self.name.is_empty() && self.statements.first().is_none_or(alters_it)
    }

    /// The end of the account's validity in seconds since the Unix epoch.
    const fn end_s(&self) -> u64 {
        self.now.unix_s().saturating_add(SLACK.as_secs()).saturating_add(self.valid_s)
    }

    /// The same in SQL.
    fn expiration(&self) -> String {
        let form = format_description!("[year]-[month]-[day] [hour]:[minute]:[second]+0000");
        i64::try_from(self.end_s())
            .ok()
            .and_then(|end| OffsetDateTime::from_unix_timestamp(end).ok())
            .and_then(|end| end.format(form).ok())
            .unwrap_or_else(|| "9999-12-31 23:59:59+0000".to_owned())
    }
}

/// Why a task failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The address is invalid.
    #[error("invalid connection_url: {0}")]
    Url(&'static str),
    /// An option in the address cannot be used.
    #[error("invalid connection_url: option {0}: {1}")]
    UrlOption(String, &'static str),
    /// The certificates or the key for TLS are invalid.
    #[error("invalid certificate or key for connections to the database")]
    Tls,
    /// The asker may not connect there, or the name has no address.
    #[error("cannot connect to the database: {0}")]
    Outbound(#[from] outbound::Error),
    /// No connection.
    #[error("cannot connect to the database: {0}")]
    Connect(String),
    /// No answer in time.
    #[error("no answer from the database within {} seconds", TIME_MAX.as_secs())]
    Timeout,
    /// A value cannot be inserted into a statement.
    #[error("cannot insert {{{{{placeholder}}}}} into a statement: {why}")]
    Insert {
        /// The name of the placeholder.
        placeholder: String,
        /// What to change.
        why: &'static str,
    },
    /// The account does not exist.
    #[error("the database has no such account")]
    NoAccount,
    /// The name of a new account is taken.
    #[error(
        "the database already has an account with this name; add `random` to the username_template"
    )]
    Exists,
    /// Redis runs in cluster mode.
    #[error(
        "Redis and Valkey in cluster mode are not supported by Holdfast, because each node has its own accounts; use an external plugin that changes all nodes"
    )]
    ClusterMode,
    /// The database refused a statement.
    #[error("the database refused a statement: {0}")]
    Refused(String),
    /// The account has no right to do the task. Nothing was changed.
    #[error("the database refused a statement: {0}")]
    Denied(String),
    /// The account still exists or has sessions. It has lost the privileges that could be revoked.
    #[error("{why} (the account {})", login_state(.is_locked))]
    NotRemoved {
        /// The cause, and what to do.
        why: String,
        /// Whether new logins are refused.
        is_locked: bool,
    },
}

const fn login_state(is_locked: &bool) -> &'static str {
    if *is_locked { "is locked" } else { "could not be locked, and may still log in" }
}

impl Server {
    /// Does a task.
    pub async fn run(&self, task: &Task) -> Result<Warning, Error> {
        let run = async {
            let _slot = slot(self.url.clone(), self.connections_max).await;
            match self.system {
                System::PostgreSql => postgres::run(self, &task.decoded()).await,
                System::MySql => mysql::run(self, &task.decoded()).await,
                System::Redis => redis::run(self, task).await,
            }
        };
        timeout(TIME_MAX, run).await.unwrap_or(Err(Error::Timeout))
    }

    /// Checks the settings without connecting.
    ///
    /// # Errors
    /// [`Error::Url`], [`Error::UrlOption`] and [`Error::Tls`].
    pub fn check(&self) -> Result<Warning, Error> {
        match self.system {
            System::PostgreSql => postgres::check(self).map(|()| None),
            System::MySql => mysql::check(self),
            System::Redis => redis::check(self).map(|()| None),
        }
    }

    /// The part of a server's certificate to verify, unless the address says otherwise.
    const fn verify(&self) -> Verify {
        if self.insecure { Verify::Nothing } else { Verify::Full }
    }
}

/// Waits until a further connection to a database is allowed.
async fn slot(database: String, connections_max: usize) -> Option<OwnedSemaphorePermit> {
    static SLOTS: Mutex<BTreeMap<(String, usize), Arc<Semaphore>>> = Mutex::new(BTreeMap::new());
    let key = (database, connections_max);
    let slots = {
        let mut known = SLOTS.lock();
        // Only databases with open connections are stored.
        known.retain(|other, slots| *other == key || Arc::strong_count(slots) > 1);
        let slots = known.entry(key);
        let new = || Arc::new(Semaphore::new(connections_max.max(1)));
        Arc::clone(slots.or_insert_with(new))
    };
    slots.acquire_owned().await.ok()
}

/// Whether a text can be the name of a session's setting.
fn is_setting_name(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_.".contains(c);
    !name.is_empty() && name.chars().all(plain)
}

/// The text of a database's error, unless it quotes a password.
fn without_secrets(text: &str, passwords: &[&str]) -> String {
    let quotes = |password: &&str| !password.is_empty() && text.contains(*password);
    if passwords.iter().any(quotes) {
        return "its error is not shown, because it contains a password".to_owned();
    }
    outbound::quote(text.chars().take(300).collect())
}
