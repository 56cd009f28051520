//! `library/{name}`: sets of existing accounts that are lent to one client at a time.
//!
//! A check-out is a lease. Its end, by a check-in or because its time is over, changes the password. The account is
//! available again only after that. The next password is stored before it is needed, so that the change can be repeated.

use super::config::{self, Config};
use super::directory::{Account as Entry, Failure, Find, set_passwords};
use super::static_role::StaticRole;
use super::{JOB, RETRY_MS, name};
use crate::rotation;
use crate::support::input;
use crate::support::listing;
use holdfast_barrier::{Name, Stored};
use holdfast_contract::{Call, Context, Field, FieldKind, Refusal, Reply, normal_name};
use holdfast_lease::jobs;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum number of accounts in a set.
const ACCOUNTS_MAX: usize = 100;
/// Maximum number of sets of a mount.
const SETS_MAX: usize = 1_000;
/// Maximum number of passwords that one run of the job sets.
const PASSWORDS_AT_ONCE: usize = 16;
const DAY_S: u64 = 24 * 60 * 60;

pub(super) static FIELDS: [Field; 5] = [
    name("Name of the set."),
    Field::new(
        "service_account_names",
        FieldKind::TextList,
        "Names of the accounts. They must exist, and belong to no other set.",
    )
    .public(),
    Field::new(
        "ttl",
        FieldKind::Duration,
        "Maximum time of a check-out without renewal; 24 hours by default, 0 for that of the mount.",
    )
    .public(),
    Field::new(
        "max_ttl",
        FieldKind::Duration,
        "Maximum time of a check-out; 24 hours by default, 0 for that of the mount.",
    )
    .public(),
    Field::new(
        "disable_check_in_enforcement",
        FieldKind::Boolean,
        "Allow clients to check in accounts that others have checked out.",
    )
    .public(),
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

/// When all accounts were last given other passwords because of a restore, milliseconds since the Unix epoch.
#[derive(Serialize, Deserialize)]
struct Renewed {
    at_ms: u64,
}

impl Stored for Renewed {
    const VERSION: u8 = 1;
}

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

fn sets(ctx: &Context<'_>) -> Name {
    ctx.root().with("library")
}

fn accounts(ctx: &Context<'_>) -> Name {
    ctx.root().with("library-account")
}

fn find(ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<Set>>, Refusal> {
    let name = sets(ctx).with(name);
    Ok(ctx.txn.load(&name)?)
}

pub(super) fn load(ctx: &mut Context<'_>, name: &str) -> Result<Arc<Set>, Refusal> {
    find(ctx, name)?.ok_or_else(|| Refusal::Invalid("unknown library set".to_owned()))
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
    let name = accounts(ctx).with(key(name));
    let found = ctx.txn.load::<Account>(&name)?;
    Ok(found.map(|account| (*account).clone()))
}

pub(super) fn store_account(
    ctx: &mut Context<'_>,
    name: &str,
    account: &Account,
) -> Result<(), Refusal> {
    let name = accounts(ctx).with(key(name));
    Ok(ctx.txn.store(&name, account)?)
}

/// Whether an account belongs to a set.
pub(super) fn contains(ctx: &mut Context<'_>, account: &str) -> Result<bool, Refusal> {
    Ok(load_account(ctx, account)?.is_some())
}

pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    let Some(set) = find(ctx, call.param("name"))? else {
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

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let sets = sets(ctx);
    listing::list(ctx, call, &sets)
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let set = find(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({
        "service_account_names": set.accounts,
        "ttl": set.ttl_s,
        "max_ttl": set.max_ttl_s,
        "disable_check_in_enforcement": set.anyone_checks_in,
    })))
}

pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let Some(set) = find(ctx, name)? else {
        return Ok(Reply::none());
    };
    for account in &set.accounts {
        remove(ctx, account)?;
    }
    let name = sets(ctx).with(name);
    ctx.txn.delete(&name)?;
    Ok(Reply::none())
}

/// Removes an account from its set. It remains in the directory.
fn remove(ctx: &mut Context<'_>, account: &str) -> Result<(), Refusal> {
    if load_account(ctx, account)?.is_some_and(|account| account.borrower.is_some()) {
        let text = "an account of this set is checked out; check it in first";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let name = accounts(ctx).with(key(account));
    Ok(ctx.txn.delete(&name)?)
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let known = find(ctx, name)?;
    if known.is_none() && ctx.txn.count_below(&sets(ctx), SETS_MAX)? == SETS_MAX {
        let text = format!("a mount can have {SETS_MAX} sets; use another mount");
        return Err(Refusal::Invalid(text));
    }
    let before = known
        .as_ref()
        .map_or_else(Vec::new, |set| set.accounts.clone());
    let set = updated(known.as_deref(), call)?;
    let config = config::load(ctx)?;
    let has = |names: &[String], name: &str| names.iter().any(|other| is_same(other, name));
    for old in before.iter().filter(|old| !has(&set.accounts, old)) {
        remove(ctx, old)?;
    }
    let new = set.accounts.iter().filter(|new| !has(&before, new));
    let new: Vec<String> = new.cloned().collect();
    add(ctx, &config, name, &new)?;
    let record = sets(ctx).with(name);
    ctx.txn.store(&record, &set)?;
    if !new.is_empty() {
        // The new passwords are committed first. If this node dies then, the job sets them.
        let at_ms = ctx.now_ms().saturating_add(RETRY_MS);
        jobs::run_by(ctx.txn, ctx.namespace, ctx.mount.id, JOB, at_ms)?;
        return Ok(Reply {
            again: true,
            ..Reply::none()
        });
    }
    let errors = set_first_passwords(ctx, &config, &set.accounts)?;
    let warn = |reply: Reply, why| {
        reply.warn(format!(
            "an account is not available yet, will be retried: {why}"
        ))
    };
    Ok(errors.into_iter().fold(Reply::none(), warn))
}

/// The set with the changes of the call.
fn updated(known: Option<&Set>, call: &Call) -> Result<Set, Refusal> {
    let fields = &call.fields;
    let mut set = known.cloned().unwrap_or(Set {
        accounts: Vec::new(),
        ttl_s: DAY_S,
        max_ttl_s: DAY_S,
        anyone_checks_in: false,
    });
    input::list(fields, "service_account_names", &mut set.accounts)?;
    for (field, target) in [("ttl", &mut set.ttl_s), ("max_ttl", &mut set.max_ttl_s)] {
        *target = fields.duration(field).map_or(*target, |ttl| ttl.as_secs());
    }
    if set.max_ttl_s > 0 && set.ttl_s > set.max_ttl_s {
        return Err(Refusal::field("ttl", "must not exceed max_ttl"));
    }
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
    let wrong = |text: &str| Err(Refusal::field("service_account_names", text));
    for account in names {
        if contains(ctx, account)? {
            return wrong("contains an account of another set");
        }
    }
    for child in ctx.txn.list(&rotation::all::<StaticRole>(ctx))? {
        let role = rotation::load::<StaticRole>(ctx, &child.segment)?;
        if role.is_some_and(|role| names.iter().any(|name| role.uses(name))) {
            return wrong("contains the account of a static role");
        }
    }
    let entries = names.iter().cloned().map(Entry::Name).collect();
    ctx.lookup(&Find {
        config: Arc::clone(config),
        accounts: entries,
    })?;
    for name in names {
        let mut account = Account {
            set: set.to_owned(),
            password: String::new(),
            next_password: String::new(),
            borrower: None,
        };
        account.choose_again(ctx, config)?;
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
        if let Some(Failure {
            why, is_refused, ..
        }) = failure
        {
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

/// Chooses other passwords for all accounts if a snapshot was restored since this was last done. The directory can have newer
/// ones than the snapshot, and former borrowers can know its next ones.
fn renew_restored(ctx: &mut Context<'_>) -> Result<bool, Refusal> {
    let record = ctx.root().with("library-renewed");
    let last = ctx.txn.load::<Renewed>(&record)?;
    let last_ms = last.map_or(0, |last| last.at_ms);
    if !ctx.txn.was_restored_since(last_ms) {
        return Ok(false);
    }
    let all = accounts(ctx);
    for child in ctx.txn.list(&all)? {
        if let Some(mut account) = load_account(ctx, &child.segment)? {
            let config = config::load(ctx)?;
            account.password.clear();
            account.choose_again(ctx, &config)?;
            store_account(ctx, &child.segment, &account)?;
        }
    }
    let at_ms = ctx.now_ms();
    ctx.txn.store(&record, &Renewed { at_ms })?;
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
    let all = accounts(ctx);
    for child in ctx.txn.list(&all)? {
        let account = load_account(ctx, &child.segment)?;
        if account.is_some_and(|account| account.needs_password()) {
            waiting.push(child.segment);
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
        tracing::warn!(mount = %ctx.mount.path, %error, "password of a library account not set, will retry");
    }
    if !errors.is_empty() {
        return Ok(Some(ctx.now_ms().saturating_add(RETRY_MS)));
    }
    Ok((length > waiting.len()).then(|| ctx.now_ms()))
}
