//! `library/{name}`: sets of existing accounts that are lent to one client at a time.
//!
//! A check-out is a lease. Its end, by a check-in or because its time is over, changes the password. The account is
//! available again only after that. The next password is stored before it is needed, so that the change can be repeated.

use super::config::{self, Config};
use super::directory::{Account as Entry, Failure, Find, set_passwords};
use super::static_role::StaticRole;
use super::{JOB, RETRY_MS, names};
use crate::rotation::Rotating;
use crate::support::fields::{duration, flag, in_path, list};
use crate::support::input;
use crate::support::named_records::Named;
use holdfast_contract::held_secrets::{HeldSecret, ListHeld, StolenKind};
use holdfast_contract::storage::{Collection, Singleton};
use holdfast_contract::{
    Call, Context, Field, Refusal, Reply, STAMP_AHEAD_MS_MAX, ScanGuard, Stored, normal_name,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum number of service accounts per LDAP library set.
const ACCOUNTS_MAX: usize = 500;
/// Maximum number of LDAP library sets per mount.
const SETS_MAX: usize = 1_000;
/// Maximum number of passwords that one run of the job sets.
const PASSWORDS_AT_ONCE: usize = 16;
const DAY_S: u64 = 24 * 60 * 60;

pub(super) const FIELDS: [Field; 5] = [
    in_path("name", "Name of the set."),
    list(
        "service_account_names",
        "Names of the accounts. They must exist, and belong to no other set.",
    ),
    duration("ttl", "TTL of a check-out; 24 hours by default, 0 for the mount's."),
    duration("max_ttl", "Maximum TTL of a check-out; 24 hours by default, 0 for the mount's."),
    flag(
        "disable_check_in_enforcement",
        "Allow clients to check in accounts that others have checked out.",
    ),
];

/// A set of accounts.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Set {
    pub(super) accounts: Vec<String>,
    pub(super) ttl_s: u64,
    pub(super) max_ttl_s: u64,
    pub(super) anyone_checks_in: bool,
}

impl Stored for Set {
    const VERSION: u8 = 1;
}

/// An account of a set. Has no `Debug`, because it contains passwords.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Account {
    set: String,
    /// The password for the next borrower; empty while the account is lent, and until the first password is set.
    pub(super) password: String,
    /// The password that is set when the account comes back.
    next_password: String,
    pub(super) borrower: Option<Borrower>,
}

impl Stored for Account {
    const VERSION: u8 = 1;
}

/// By [`key`].
const ACCOUNTS: Collection<Account> = Collection::new("library-account");

/// When all accounts were last given other passwords because of a restore, milliseconds since the Unix epoch.
#[derive(Serialize, Deserialize)]
struct Renewed {
    at_ms: u64,
}

impl Stored for Renewed {
    const VERSION: u8 = 1;
}

const RENEWED: Singleton<Renewed> = Singleton::new("library-renewed");

/// Who has checked out an account.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Borrower {
    /// Identifies the check-out.
    pub(super) id: String,
    pub(super) entity_id: String,
    /// Keyed hash of the token.
    pub(super) token_key: String,
    /// The path of the lease; empty until the lease is active.
    pub(super) lease: String,
}

impl Account {
    /// An account that has only its next password.
    pub(super) fn new(ctx: &mut Context<'_>, config: &Config, set: &str) -> Result<Self, Refusal> {
        let mut account = Self {
            set: set.to_owned(),
            password: String::new(),
            next_password: String::new(),
            borrower: None,
        };
        account.choose_again(ctx, config)?;
        Ok(account)
    }

    pub(super) fn is_available(&self) -> bool {
        self.borrower.is_none() && !self.password.is_empty()
    }

    fn needs_password(&self) -> bool {
        self.borrower.is_none() && self.password.is_empty()
    }

    /// Chooses another next password. Must not happen while the last one may still be being set.
    pub(super) fn choose_again(
        &mut self,
        ctx: &mut Context<'_>,
        config: &Config,
    ) -> Result<(), Refusal> {
        self.next_password = String::clone(&*config::new_password(ctx, config)?);
        Ok(())
    }
}

pub(super) fn load(ctx: &mut Context<'_>, name: &str) -> Result<Arc<Set>, Refusal> {
    Set::ALL.require(ctx, name, &format!("unknown library set: {name:?} doesn't exist"))
}

/// A name as directories compare it: without regard to case and to repeated spaces.
fn key(name: &str) -> String {
    let words: Vec<&str> = name.split_whitespace().collect();
    normal_name(&words.join(" "))
}

/// Whether two names stand for the same account.
pub(super) fn is_same(name: &str, other: &str) -> bool {
    key(name) == key(other)
}

/// An account of a set. All spellings of its name have one record.
pub(super) fn load_account(ctx: &mut Context<'_>, name: &str) -> Result<Option<Account>, Refusal> {
    Ok(ACCOUNTS.load(ctx, &key(name))?.map(Arc::unwrap_or_clone))
}

pub(super) fn store_account(
    ctx: &mut Context<'_>,
    name: &str,
    account: &Account,
) -> Result<(), Refusal> {
    ACCOUNTS.store(ctx, &key(name), account)
}

/// Whether an account belongs to a set.
pub(super) fn contains(ctx: &mut Context<'_>, account: &str) -> Result<bool, Refusal> {
    ACCOUNTS.contains(ctx, &key(account))
}

/// Removes an account from its set. It remains in the directory.
fn remove(ctx: &mut Context<'_>, account: &str) -> Result<(), Refusal> {
    if load_account(ctx, account)?.is_some_and(|account| account.borrower.is_some()) {
        let text = "an account of this set is checked out; check it in first";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    forget_account(ctx, account)
}

/// Like [`remove`], also for an account that is checked out.
pub(super) fn forget_account(ctx: &mut Context<'_>, account: &str) -> Result<(), Refusal> {
    ACCOUNTS.delete(ctx, &key(account))
}

impl Named for Set {
    const ALL: Collection<Self> = Collection::new("library");

    fn show(&self, _: &Context<'_>, _: &str) -> Result<Reply, Refusal> {
        Ok(Reply::json(json!({
            "service_account_names": self.accounts,
            "ttl": self.ttl_s,
            "max_ttl": self.max_ttl_s,
            "disable_check_in_enforcement": self.anyone_checks_in,
        })))
    }

    fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        let name = call.param("name");
        let known = writable(ctx, call)?;
        let before = known.as_ref().map_or_else(Vec::new, |set| set.accounts.clone());
        let set = updated(known.as_deref(), call)?;
        let config = config::load(ctx)?;
        let has = |names: &[String], name: &str| names.iter().any(|other| is_same(other, name));
        for old in before.iter().filter(|old| !has(&set.accounts, old)) {
            remove(ctx, old)?;
        }
        let new: Vec<String> =
            set.accounts.iter().filter(|new| !has(&before, new)).cloned().collect();
        add(ctx, &config, name, &new)?;
        Self::ALL.store(ctx, name, &set)?;
        if !new.is_empty() {
            // The new passwords are committed first. If this node dies then, the job sets them.
            let at_ms = ctx.now_ms().saturating_add(RETRY_MS);
            ctx.host().run_job_by(JOB, at_ms)?;
            return Ok(Reply::again());
        }
        let errors = set_first_passwords(ctx, &config, &set.accounts)?;
        let warn = |reply: Reply, why| {
            reply.warn(format!("an account is not available yet, will be retried: {why}"))
        };
        Ok(errors.into_iter().fold(Reply::none(), warn))
    }

    fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
        let Some(set) = Self::ALL.load(ctx, call.param("name"))? else {
            return Ok(false);
        };
        // Until the first passwords are set, the set is still being created, with the same policies.
        for account in &set.accounts {
            if load_account(ctx, account)?.is_some_and(|account| !account.needs_password()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        let name = call.param("name");
        let Some(set) = Self::ALL.load(ctx, name)? else {
            return Ok(Reply::none());
        };
        for account in &set.accounts {
            remove(ctx, account)?;
        }
        Self::ALL.delete(ctx, name)?;
        Ok(Reply::none())
    }
}

/// Checks that the set of a call can be written, and loads it.
pub(super) fn writable(ctx: &mut Context<'_>, call: &Call) -> Result<Option<Arc<Set>>, Refusal> {
    let name = names::writable(call)?;
    let actions = ["/status", "/check-out", "/check-in"];
    if name.starts_with("manage/") || actions.iter().any(|action| name.ends_with(action)) {
        let text = "must not start with manage/ or end in /status, /check-out or /check-in";
        return Err(Refusal::field("name", text));
    }
    let known = Set::ALL.load(ctx, name)?;
    if known.is_none() && Set::ALL.has_at_least(ctx, SETS_MAX)? {
        let text = format!("a mount can have {SETS_MAX} sets; use another mount");
        return Err(Refusal::Invalid(text));
    }
    Ok(known)
}

/// The set with the changes of the call.
pub(super) fn updated(known: Option<&Set>, call: &Call) -> Result<Set, Refusal> {
    let fields = &call.fields;
    let mut set = known.cloned().unwrap_or(Set {
        accounts: Vec::new(),
        ttl_s: DAY_S,
        max_ttl_s: DAY_S,
        anyone_checks_in: false,
    });
    input::list(fields, "service_account_names", &mut set.accounts)?;
    input::ttls(fields, input::TTLS, &mut set.ttl_s, &mut set.max_ttl_s)?;
    let enforcement = fields.boolean("disable_check_in_enforcement");
    set.anyone_checks_in = enforcement.unwrap_or(set.anyone_checks_in);
    let mut names: Vec<String> = set.accounts.iter().map(|name| key(name)).collect();
    names.sort_unstable();
    names.dedup();
    let is_valid = (1..=ACCOUNTS_MAX).contains(&set.accounts.len());
    if !is_valid || names.len() != set.accounts.len() || names.iter().any(String::is_empty) {
        let text = format!("must have 1 to {ACCOUNTS_MAX} different names");
        return Err(Refusal::field("service_account_names", &text));
    }
    Ok(set)
}

/// Refuses accounts whose passwords the engine changes already.
pub(super) fn check_unused(ctx: &mut Context<'_>, names: &[String]) -> Result<(), Refusal> {
    let wrong = |text: &str| Err(Refusal::field("service_account_names", text));
    for account in names {
        if contains(ctx, account)? {
            return wrong(
                "contains an account of another set (is already managed by the secrets engine)",
            );
        }
    }
    let uses_one = |role: &StaticRole| names.iter().any(|name| role.uses(name));
    if StaticRole::RECORDS.claim_accounts(ctx, names.iter().map(String::as_str), uses_one)? {
        return wrong(
            "contains the account of a static role (is already managed by the secrets engine)",
        );
    }
    Ok(())
}

/// Adds accounts to a set, with the passwords that they will get.
fn add(
    ctx: &mut Context<'_>,
    config: &Arc<Config>,
    set: &str,
    names: &[String],
) -> Result<(), Refusal> {
    if names.is_empty() {
        return Ok(());
    }
    check_unused(ctx, names)?;
    let entries = names.iter().cloned().map(Entry::Name).collect();
    ctx.lookup(&Find { config: Arc::clone(config), accounts: entries })?;
    for name in names {
        let account = Account::new(ctx, config, set)?;
        store_account(ctx, name, &account)?;
    }
    Ok(())
}

/// Sets the passwords of accounts that have none yet. Returns an error for each one that failed.
fn set_first_passwords(
    ctx: &mut Context<'_>,
    config: &Arc<Config>,
    names: &[String],
) -> Result<Vec<String>, Refusal> {
    let mut waiting = Vec::new();
    for name in names {
        if let Some(account) = load_account(ctx, name)?.filter(Account::needs_password) {
            waiting.push((name.as_str(), account));
        }
    }
    if waiting.is_empty() {
        return Ok(Vec::new());
    }
    take_back(ctx, config, waiting)
}

/// Gives accounts their next passwords, after which they are available. Returns an error for each one that failed.
pub(super) fn take_back(
    ctx: &mut Context<'_>,
    config: &Arc<Config>,
    returned: Vec<(&str, Account)>,
) -> Result<Vec<String>, Refusal> {
    let passwords = returned.iter().map(|(name, account)| {
        let password = Zeroizing::new(account.next_password.clone());
        (Entry::Name((*name).to_owned()), password)
    });
    let results = set_passwords(ctx, config, passwords.collect())?;
    let mut errors = Vec::new();
    for ((name, mut account), failure) in returned.into_iter().zip(&*results) {
        if let Some(Failure { why, is_refused, .. }) = failure {
            errors.push(why.clone());
            if *is_refused {
                account.choose_again(ctx, config)?;
                store_account(ctx, name, &account)?;
            }
            continue;
        }
        account.password = std::mem::take(&mut account.next_password);
        account.choose_again(ctx, config)?;
        account.borrower = None;
        store_account(ctx, name, &account)?;
    }
    Ok(errors)
}

/// Whether the passwords wait for [`renew_restored`].
pub(super) fn is_outdated(ctx: &mut Context<'_>) -> Result<bool, Refusal> {
    let last_ms = RENEWED.load(ctx)?.map_or(0, |last| last.at_ms);
    let created_ms = ctx.mount.created_ms.saturating_sub(STAMP_AHEAD_MS_MAX);
    Ok(ctx.has_lost_history_since(last_ms.max(created_ms)))
}

/// Chooses other passwords for all accounts if history was lost since this was last done. The directory can have newer
/// ones than the snapshot, and former borrowers can know its next ones.
fn renew_restored(ctx: &mut Context<'_>) -> Result<bool, Refusal> {
    if !is_outdated(ctx)? {
        return Ok(false);
    }
    for name in ACCOUNTS.names(ctx, ScanGuard::PointInTime)? {
        if let Some(mut account) = load_account(ctx, &name)? {
            let config = config::load(ctx)?;
            account.password.clear();
            // The copy of a mount has no leases, so nothing would end the check-out.
            if ctx.mount.original.is_some() && super::checkout::lease(ctx, &account)?.is_none() {
                account.borrower = None;
            }
            account.choose_again(ctx, &config)?;
            store_account(ctx, &name, &account)?;
        }
    }
    let at_ms = ctx.now_ms();
    RENEWED.store(ctx, &Renewed { at_ms })?;
    Ok(true)
}

/// For the job: sets the passwords of accounts that have none, because they are new or a snapshot was restored. Returns when to
/// do this again.
pub(super) fn finish_sets(ctx: &mut Context<'_>) -> Result<Option<u64>, Refusal> {
    if renew_restored(ctx)? {
        // The new passwords are committed first.
        return Ok(Some(ctx.now_ms()));
    }
    let mut waiting = Vec::new();
    for name in ACCOUNTS.names(ctx, ScanGuard::Repeated)? {
        let account = load_account(ctx, &name)?;
        if account.is_some_and(|account| account.needs_password()) {
            waiting.push(name);
        }
    }
    if waiting.is_empty() {
        return Ok(None);
    }
    // Accounts that fail must not delay the others.
    let turn = usize::try_from(ctx.now_ms() / RETRY_MS).unwrap_or_default();
    let length = waiting.len();
    waiting.rotate_left(turn.wrapping_mul(PASSWORDS_AT_ONCE) % length);
    waiting.truncate(PASSWORDS_AT_ONCE);
    let config = config::load(ctx)?;
    let errors = set_first_passwords(ctx, &config, &waiting)?;
    for error in &errors {
        tracing::warn!(mount = %ctx.mount.path, %error, "failed to rotate a library account password, will retry");
    }
    if !errors.is_empty() {
        return Ok(Some(ctx.now_ms().saturating_add(RETRY_MS)));
    }
    Ok((length > waiting.len()).then(|| ctx.now_ms()))
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, ACCOUNTS.folder, |name, account: &Account| {
        HeldSecret::of(
            StolenKind::StaticRoles,
            format!("library/{}", account.set),
            [&account.password],
        )
        .note(format!("{name}; a check-in changes its password"))
    })
};
