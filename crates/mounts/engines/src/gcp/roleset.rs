//! `roleset/{name}`: service accounts that are created here, with their roles.
//!
//! A change of the roles replaces the account. Each step has its own transaction:
//! ```text
//! choose the name of the next account │ create it, make it the current one │ delete the old one
//! ```
//! Every account is in the record before it exists. The job deletes those that an interrupted or failed request left.

use super::account::{self, Account, update_secrets};
use super::bindings::{self, Bindings};
use super::upstream::{CreateAccount, DeleteAccount};
use super::{config, key, token_key};
use crate::support::cloud::ask;
use crate::support::fields::{self, in_path, text};
use crate::support::input;
use data_encoding::HEXLOWER;
use holdfast_connectors::google::{Resource, email_of};
use holdfast_contract::storage::Collection;
use holdfast_contract::{Call, Context, Field, Refusal, Reply, ScanGuard, Stored};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Time for a request to create an account, in milliseconds. Longer than its lookups take.
const CREATION_MS: u64 = 5 * 60 * 1000;
/// Time until the job tries again to delete an account, in milliseconds.
const RETRY_MS: u64 = 10 * 60 * 1000;
/// Maximum number of Google Cloud rolesets per mount. The cleanup job reads all of them.
const ROLESETS_MAX: usize = 1_000;
/// Maximum number of service accounts per Google Cloud roleset that await deletion.
const LEFT_MAX: usize = 8;
/// The name of the job.
pub(super) const CLEAN: &str = "clean-rolesets";

pub(super) const NAME: Field = in_path("name", "Name of the roleset.");

pub(super) static FIELDS: [Field; 5] = [
    NAME,
    text("secret_type", "`access_token` (default) or `service_account_key`.")
        .one_of(&["access_token", "service_account_key"]),
    text("project", "Project of the new service account."),
    text(
        "bindings",
        "Roles of the account, as HCL or JSON: `resource \"//cloudresourcemanager.googleapis.com/projects/P\" { roles = [\"roles/viewer\"] }`.",
    ),
    fields::list("token_scopes", "OAuth scopes of access tokens."),
];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Roleset {
    project: String,
    has_keys: bool,
    scopes: Vec<String>,
    /// The account that issues secrets.
    current: Option<Created>,
    /// The account that a request is creating.
    next: Option<Created>,
    /// The account that the same request must still delete.
    old: Option<Created>,
    /// Accounts that the job deletes.
    left: Vec<Created>,
    deleted: bool,
}

impl Stored for Roleset {
    const VERSION: u8 = 1;
}

/// An account, also one that may not exist yet.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Created {
    email: String,
    unique_id: String,
    bindings: Bindings,
    /// When the job may take over, milliseconds since the Unix epoch.
    until_ms: u64,
}

/// Includes deleted rolesets whose accounts may still exist.
pub(super) const ALL: Collection<Roleset> = Collection::new("roleset");

pub(super) fn load(ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<Roleset>>, Refusal> {
    let found = ALL.load(ctx, name)?;
    Ok(found.filter(|roleset| !roleset.deleted))
}

/// Stores a roleset, or deletes it when nothing is left of it. The job runs when it may have something to delete.
fn store(ctx: &mut Context<'_>, name: &str, roleset: &Roleset) -> Result<(), Refusal> {
    if let Some(at_ms) = roleset.due_ms() {
        let at_ms = at_ms.max(ctx.now_ms());
        ctx.host().run_job_by(CLEAN, at_ms)?;
    } else if roleset.current.is_none() {
        return ALL.delete(ctx, name);
    }
    ALL.store(ctx, name, roleset)
}

/// A roleset without an account is still being created: that takes several transactions, with the same policies.
pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    let found = load(ctx, call.param("name"))?;
    Ok(found.is_some_and(|roleset| roleset.current.is_some()))
}

/// Also while it is being created or deleted, so that `create` alone never allows using it.
pub(super) fn is_stored(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    ALL.contains(ctx, call.param("name"))
}

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    ALL.list_visible(ctx, call, |roleset| !roleset.deleted)
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let roleset = load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    let email = roleset.current.as_ref().map(|current| &current.email);
    Ok(Reply::json(json!({
        "secret_type": account::secret_type(roleset.has_keys),
        "service_account_email": email,
        "service_account_project": roleset.project,
        "project": roleset.project,
        "bindings": roleset.bindings(),
        "token_scopes": roleset.scopes,
    })))
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (fields, name) = (&call.fields, call.param("name"));
    let known = ALL.load(ctx, name)?;
    check_number(ctx, known.is_none())?;
    let mut roleset = known.map_or_else(Roleset::default, |known| (*known).clone());
    if std::mem::take(&mut roleset.deleted) {
        roleset = Roleset { left: roleset.left, ..Roleset::default() };
    }
    let before = (roleset.project.clone(), roleset.has_keys);
    input::text(fields, "project", &mut roleset.project)?;
    check_project(&roleset.project)?;
    update_secrets(fields, &mut roleset.has_keys, &mut roleset.scopes)?;
    if roleset.current.is_some() && before != (roleset.project.clone(), roleset.has_keys) {
        let text = "cannot be changed later; delete the roleset first";
        return Err(Refusal::field("project, secret_type", text));
    }
    let wanted = match fields.text("bindings") {
        Some(text) => bindings::parse(ctx, text)?,
        None => roleset.bindings(),
    };
    if wanted.is_empty() {
        return Err(Refusal::field("bindings", "is required"));
    }
    let current = roleset.current.as_ref();
    if roleset.next.is_none() && current.is_some_and(|current| current.bindings == wanted) {
        return finish(ctx, name, roleset);
    }
    replace(ctx, name, roleset, wanted)
}

fn check_number(ctx: &mut Context<'_>, is_new: bool) -> Result<(), Refusal> {
    if is_new && ALL.has_at_least(ctx, ROLESETS_MAX)? {
        let text = format!("a mount can have {ROLESETS_MAX} rolesets; use another mount");
        return Err(Refusal::Invalid(text));
    }
    Ok(())
}

pub(super) fn check_project(project: &str) -> Result<(), Refusal> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-.:".contains(c);
    if project.is_empty() || !project.chars().all(plain) {
        return Err(Refusal::field("project", "is required and must be an id"));
    }
    Ok(())
}

/// Makes an account that exists with its roles the current one of a roleset.
pub(super) fn adopt(ctx: &mut Context<'_>, name: &str, account: Account) -> Result<(), Refusal> {
    if account.bindings.is_empty() {
        return Err(Refusal::field("bindings", "is required"));
    }
    let known = ALL.load(ctx, name)?;
    check_number(ctx, known.is_none())?;
    let mut roleset = known.map(Arc::unwrap_or_clone).unwrap_or_default();
    // The job still deletes the other accounts that await it.
    roleset.left.extend(roleset.next.take());
    roleset.left.extend(roleset.old.take());
    roleset.left.retain(|left| left.email != account.email);
    roleset.project = account.project;
    roleset.has_keys = account.has_keys;
    roleset.scopes = account.scopes;
    roleset.deleted = false;
    roleset.current = Some(Created {
        email: account.email,
        unique_id: account.unique_id,
        bindings: account.bindings,
        until_ms: 0,
    });
    store(ctx, name, &roleset)
}

/// `roleset/{name}/rotate`: replaces the account, which ends all secrets of the old one.
pub(super) fn rotate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let roleset = (*of_call(ctx, call)?).clone();
    if roleset.old.is_some() {
        return finish(ctx, name, roleset);
    }
    let wanted = roleset.bindings();
    replace(ctx, name, roleset, wanted)
}

/// Does the next step towards a new account.
fn replace(
    ctx: &mut Context<'_>,
    name: &str,
    mut roleset: Roleset,
    wanted: Bindings,
) -> Result<Reply, Refusal> {
    let by = config::load(ctx)?.service_account()?;
    let until_ms = ctx.now_ms().saturating_add(CREATION_MS);
    let Some(mut next) = roleset.next.take_if(|next| next.bindings == wanted) else {
        roleset.left.extend(roleset.next.take());
        if roleset.left.len() >= LEFT_MAX {
            let text = "accounts of earlier attempts must be deleted first; try again later";
            return Err(Refusal::Unavailable(text.to_owned()));
        }
        roleset.next = Some(Created {
            email: email_of(&new_id(ctx, name), &roleset.project),
            unique_id: String::new(),
            bindings: wanted,
            until_ms,
        });
        store(ctx, name, &roleset)?;
        return Ok(Reply::again());
    };
    let create = CreateAccount {
        project: roleset.project.clone(),
        email: next.email.clone(),
        bindings: next.resources().collect(),
        has_tokens: !roleset.has_keys,
    };
    match ask(ctx, &by, create) {
        Ok(made) => next.unique_id.clone_from(&made.unique_id),
        Err(Refusal::Upstream(why)) => {
            next.until_ms = until_ms;
            roleset.left.push(next);
            store(ctx, name, &roleset)?;
            return Ok(Reply::bad_gateway(&why));
        }
        Err(other) => return Err(other),
    }
    roleset.left.extend(roleset.old.take());
    roleset.old = roleset.current.replace(next);
    token_key::store(ctx, ALL.folder, name, None)?;
    if let Some(old) = &mut roleset.old {
        old.until_ms = until_ms;
    }
    store(ctx, name, &roleset)?;
    Ok(Reply { again: roleset.old.is_some(), ..Reply::none() })
}

/// Deletes the old account, if there is one.
fn finish(ctx: &mut Context<'_>, name: &str, mut roleset: Roleset) -> Result<Reply, Refusal> {
    if let Some(old) = roleset.old.take() {
        remove(ctx, &old)?;
    }
    store(ctx, name, &roleset)?;
    Ok(Reply::none())
}

fn remove(ctx: &mut Context<'_>, account: &Created) -> Result<(), Refusal> {
    let by = config::load(ctx)?.service_account()?;
    let delete = DeleteAccount {
        email: account.email.clone(),
        resources: account.resources().map(|(resource, _)| resource).collect(),
    };
    ask(ctx, &by, delete).map(drop)
}

/// The first part of an email address: 6 to 30 lower-case letters, digits and hyphens.
fn new_id(ctx: &Context<'_>, name: &str) -> String {
    let mut random = [0; 6];
    ctx.txn.fill_random(&mut random);
    let letters: String = name
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .take(10)
        .collect::<String>()
        .to_ascii_lowercase();
    format!("vault{letters}-{}", HEXLOWER.encode(&random))
}

/// Deletes the roleset with its account.
pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let Some(known) = ALL.load(ctx, name)? else {
        return Ok(Reply::none());
    };
    let mut roleset = (*known).clone();
    if !roleset.deleted {
        roleset.deleted = true;
        token_key::store(ctx, ALL.folder, name, None)?;
        let accounts = [roleset.current.take(), roleset.next.take(), roleset.old.take()];
        roleset.left.extend(accounts.into_iter().flatten());
    } else if let Some(account) = roleset.left.pop() {
        remove(ctx, &account)?;
    }
    store(ctx, name, &roleset)?;
    Ok(Reply { again: !roleset.left.is_empty(), ..Reply::none() })
}

impl Created {
    fn resources(&self) -> impl Iterator<Item = (Resource, Vec<String>)> {
        let known =
            |(name, roles): (&String, &Vec<String>)| Some((Resource::parse(name)?, roles.clone()));
        self.bindings.iter().filter_map(known)
    }
}

impl Roleset {
    /// The roles of the latest account.
    fn bindings(&self) -> Bindings {
        let latest = self.next.as_ref().or(self.current.as_ref());
        latest.map_or_else(Bindings::new, |latest| latest.bindings.clone())
    }

    /// When the job may have something to delete.
    fn due_ms(&self) -> Option<u64> {
        self.left.iter().chain(&self.next).chain(&self.old).map(|account| account.until_ms).min()
    }

    /// Takes an account that the job must delete now.
    fn take_due(&mut self, now_ms: u64) -> Option<Created> {
        let is_due = |account: &Created| account.until_ms <= now_ms;
        let next = self.next.take_if(|next| is_due(next));
        let left = next.or_else(|| self.old.take_if(|old| is_due(old)));
        left.or_else(|| Some(self.left.remove(self.left.iter().position(is_due)?)))
    }
}

/// The job: deletes one account that is left. Returns the time until the next run.
pub(super) fn clean(ctx: &mut Context<'_>) -> Result<Option<Duration>, Refusal> {
    let now_ms = ctx.now_ms();
    let mut next_ms: Option<u64> = None;
    let mut is_done = false;
    for name in ALL.names(ctx, ScanGuard::Repeated)? {
        let Some(known) = ALL.load(ctx, &name)? else {
            continue;
        };
        let mut roleset = (*known).clone();
        if !is_done && let Some(mut account) = roleset.take_due(now_ms) {
            match remove(ctx, &account) {
                // One account that cannot be deleted must not delay the others.
                Err(Refusal::Upstream(why) | Refusal::Unavailable(why) | Refusal::Invalid(why)) => {
                    tracing::warn!(mount = %ctx.mount.path, error = why, "failed to delete a roleset service account, will retry");
                    account.until_ms = now_ms.saturating_add(RETRY_MS);
                    roleset.left.push(account);
                }
                done => done?,
            }
            store(ctx, &name, &roleset)?;
            is_done = true;
        }
        next_ms = next_ms.into_iter().chain(roleset.due_ms()).min();
    }
    Ok(next_ms.map(|next_ms| Duration::from_millis(next_ms.saturating_sub(now_ms))))
}

fn of_call(ctx: &mut Context<'_>, call: &Call) -> Result<Arc<Roleset>, Refusal> {
    let name = call.param("name");
    let unknown =
        || Refusal::Invalid(format!("unknown roleset: role set {name:?} does not exists"));
    load(ctx, name)?.ok_or_else(unknown)
}

/// The current account, in the form that issues secrets.
fn current(ctx: &mut Context<'_>, call: &Call) -> Result<Account, Refusal> {
    let roleset = of_call(ctx, call)?;
    let missing = || Refusal::Unavailable("the account is still being created".to_owned());
    let current = roleset.current.as_ref().ok_or_else(missing)?;
    Ok(Account {
        email: current.email.clone(),
        project: roleset.project.clone(),
        unique_id: current.unique_id.clone(),
        has_keys: roleset.has_keys,
        scopes: roleset.scopes.clone(),
        ..Account::default()
    })
}

/// `roleset/{name}/token`.
pub(super) fn token(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (roleset, now_ms) = (of_call(ctx, call)?, ctx.now_ms());
    let created = roleset.current.as_ref();
    let is_new = created.is_some_and(|created| now_ms < created.until_ms);
    current(ctx, call)?.token(ctx, ALL.folder, call.param("name"), is_new)
}

/// `roleset/{name}/key`.
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let account = current(ctx, call)?;
    key::lease(ctx, call, &account, call.param("name"))
}

/// Whether an account of a roleset was deleted. It stays in the record until Google has confirmed that.
pub(super) fn has_deleted(ctx: &mut Context<'_>, name: &str, email: &str) -> Result<bool, Refusal> {
    let Some(roleset) = ALL.load(ctx, name)? else {
        return Ok(true);
    };
    let mut accounts = roleset.left.iter().chain(&roleset.current).chain(&roleset.old);
    let is_kept = accounts.any(|account| account.email == email);
    Ok(!is_kept)
}
