//! Questions to the directory, and changes there.

use super::config::Config;
use holdfast_connectors::ldap::{Change, Connection, Error, Search, escape_filter};
use holdfast_contract::{BoxFuture, Context, Lookup, LookupError, Refusal, Work};
use std::sync::Arc;
use zeroize::Zeroizing;

const NO_SUCH_ATTRIBUTE: u32 = 16;
const NO_SUCH_ENTRY: u32 = 32;
const INSUFFICIENT_ACCESS: u32 = 50;

/// An existing account.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Account {
    /// The name of its entry.
    Dn(String),
    /// Its user name, which is searched for.
    Name(String),
}

/// Finds accounts.
#[derive(Clone, PartialEq)]
pub(super) struct Find {
    pub(super) config: Arc<Config>,
    pub(super) accounts: Vec<Account>,
}

impl Lookup for Find {
    type Answer = ();
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async {
            let mut directory = open(&self.config).await.map_err(LookupError::failed)?;
            for account in &self.accounts {
                find(&mut directory, &self.config, account).await.map_err(LookupError::Failed)?;
            }
            Ok(())
        })
    }
}

/// Why a password was not set.
#[derive(Clone)]
pub(super) struct Failure {
    pub(super) why: String,
    /// The directory does not accept this password, so it is certainly not set.
    pub(super) is_refused: bool,
    /// The engine's account has no right to set it.
    is_denied: bool,
}

/// Sets the passwords of accounts. The answer contains the failure of each one that was not set.
#[derive(Clone, PartialEq)]
struct SetPasswords {
    config: Arc<Config>,
    accounts: Vec<(Account, Zeroizing<String>)>,
}

impl Lookup for SetPasswords {
    type Answer = Vec<Option<Failure>>;
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            let config = &*self.config;
            let mut directory = open(config).await.map_err(LookupError::failed)?;
            let mut failures = Vec::new();
            for (account, password) in &self.accounts {
                let dn = match find(&mut directory, config, account).await {
                    Ok(dn) => dn,
                    Err(why) => {
                        failures.push(Some(Failure { why, is_refused: false, is_denied: false }));
                        continue;
                    }
                };
                let set = directory.set_password(&dn, password, config.passwords());
                failures.push(set.await.err().map(|why| Failure {
                    is_refused: matches!(why, Error::Refused(_)),
                    is_denied: why == Error::Refused(INSUFFICIENT_ACCESS),
                    why: why.to_string(),
                }));
            }
            Ok(failures)
        })
    }
}

/// Applies changes of entries.
#[derive(Clone, PartialEq)]
struct Apply {
    config: Arc<Config>,
    changes: Vec<Change>,
    /// What the changes remove may be missing already, and one that fails does not prevent the others.
    removes: bool,
}

impl Lookup for Apply {
    type Answer = ();
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async {
            let mut directory = open(&self.config).await.map_err(LookupError::failed)?;
            let mut first_error = Ok(());
            for (number, change) in (1..).zip(&self.changes) {
                match directory.change(change).await {
                    Ok(()) => {}
                    Err(Error::Refused(NO_SUCH_ENTRY | NO_SUCH_ATTRIBUTE)) if self.removes => {}
                    Err(why) => {
                        let error = LookupError::Failed(format!("change {number}: {why}"));
                        first_error = first_error.and(Err(error));
                        if !self.removes {
                            break;
                        }
                    }
                }
            }
            first_error
        })
    }
}

/// Connects with the engine's own account.
async fn open(config: &Config) -> Result<Connection, Error> {
    let mut directory = Connection::open(&config.server()).await?;
    for password in config.own_passwords() {
        if directory.bind(&config.bind_name(), password).await? {
            return Ok(directory);
        }
    }
    Err(Error::Account)
}

/// The name of an account's entry.
async fn find(
    directory: &mut Connection,
    config: &Config,
    account: &Account,
) -> Result<String, String> {
    let filter = match account {
        Account::Dn(_) => "(objectClass=*)".to_owned(),
        Account::Name(name) => {
            let name = config.full_name(name);
            format!("({}={})", config.userattr, escape_filter(&*name))
        }
    };
    let base_dn = match account {
        Account::Dn(dn) => dn,
        Account::Name(_) => &config.userdn,
    };
    let search = Search {
        base_dn,
        only_base: matches!(account, Account::Dn(_)),
        filter: &filter,
        // No attributes.
        attributes: &["1.1"],
        limit: 1,
        ..Search::default()
    };
    match directory.search(&search).await {
        Ok(mut entries) => entries.pop().map(|entry| entry.dn).ok_or_else(|| {
            "no such account in the directory; check its name, userdn and userattr".to_owned()
        }),
        Err(Error::TooMany) => Err("several accounts have this name".to_owned()),
        Err(why) => Err(why.to_string()),
    }
}

/// Sets passwords, which must have been committed before. Returns the failure of each account that has the old one.
pub(super) fn set_passwords(
    ctx: &mut Context<'_>,
    config: &Arc<Config>,
    accounts: Vec<(Account, Zeroizing<String>)>,
) -> Result<Arc<Vec<Option<Failure>>>, Refusal> {
    ctx.allow_changes();
    let config = Arc::clone(config);
    ctx.lookup(&SetPasswords { config, accounts })
}

/// Sets one password, which must have been committed before. Fails with [`Refusal::Invalid`] if the engine's account has no right
/// to do this.
pub(super) fn set_password(
    ctx: &mut Context<'_>,
    config: &Arc<Config>,
    account: Account,
    password: &str,
) -> Result<(), Refusal> {
    let password = Zeroizing::new(password.to_owned());
    let failures = set_passwords(ctx, config, vec![(account, password)])?;
    match failures.first() {
        Some(Some(failure)) if failure.is_denied => Err(Refusal::Invalid(failure.why.clone())),
        Some(Some(failure)) => Err(Refusal::Upstream(failure.why.clone())),
        _ => Ok(()),
    }
}

/// Applies changes. For those that remove something, see [`Apply::removes`].
pub(super) fn apply(
    ctx: &mut Context<'_>,
    config: &Arc<Config>,
    changes: Vec<Change>,
    removes: bool,
) -> Result<(), Refusal> {
    ctx.allow_changes();
    let change = Apply { config: Arc::clone(config), changes, removes };
    ctx.lookup(&change).map(drop)
}
