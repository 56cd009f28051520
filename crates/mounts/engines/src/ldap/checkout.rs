//! `library/{name}/check-out`, `check-in` and `status`.

use super::library::{self, Account, Borrower, Set, is_same};
use super::{JOB, LeaseData, config};
use crate::support::fields::{duration, in_path, list};
use crate::support::object;
use holdfast_contract::{
    Call, Caller, Context, Field, FollowUp, Lease, NewLease, Object, Refusal, Reply,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;

/// How the ID of an imported check-out starts. Its account does not know the lease.
pub(super) const IMPORTED: &str = "imported-";

pub(super) static OUT_FIELDS: [Field; 2] = [
    in_path("name", "Name of the set."),
    duration("ttl", "TTL; at most the set's, which is the default."),
];

pub(super) static IN_FIELDS: [Field; 2] = [
    in_path("name", "Name of the set."),
    list(
        "service_account_names",
        "Names of the accounts; can be missing if only one is checked out.",
    ),
];

/// What the lease of a check-out contains.
#[derive(Serialize, Deserialize)]
pub(super) struct CheckOut {
    account: String,
    /// See [`Borrower::id`].
    id: String,
}

/// Reserves the first available account. The pipeline commits this, then calls [`create`]. If two requests choose the same
/// account, only one of them can commit.
pub(super) fn check_out(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let set = library::load(ctx, call.param("name"))?;
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    ctx.mount.check_resumed()?;
    if library::is_outdated(ctx)? {
        let text = "the passwords are rotated after a restore or a quorum recovery; try again, and if this lasts, run `holdfast operator check`";
        return Err(Refusal::Unavailable(text.to_owned()));
    }
    for name in &set.accounts {
        let Some(mut account) = library::load_account(ctx, name)?.filter(Account::is_available)
        else {
            continue;
        };
        let mut random = [0; 16];
        ctx.txn.fill_random(&mut random);
        let id = format!("{:032x}", u128::from_be_bytes(random));
        account.borrower = Some(Borrower {
            id: id.clone(),
            entity_id: caller.entity_id.clone(),
            token_key: caller.token_key.clone(),
            lease: String::new(),
        });
        library::store_account(ctx, name, &account)?;
        let account = name.clone();
        let mut lease = NewLease::new(&LeaseData::CheckOut(CheckOut { account, id }));
        let asked_s = call.fields.duration("ttl").map_or(0, |ttl| ttl.as_secs());
        lease.ttl_s = match (asked_s, set.ttl_s) {
            (0, usual_s) => usual_s,
            (asked_s, 0) => asked_s,
            (asked_s, usual_s) => asked_s.min(usual_s),
        };
        lease.max_ttl_s = set.max_ttl_s;
        config::load(ctx)?.limit(&mut lease);
        return Ok(Reply::leased(Object::new(), lease));
    }
    let text = "No service accounts available for check-out.";
    Err(Refusal::Invalid(text.to_owned()))
}

/// The account of a check-out, unless it was taken back.
fn borrowed(ctx: &mut Context<'_>, out: &CheckOut) -> Result<Option<Account>, Refusal> {
    let account = library::load_account(ctx, &out.account)?;
    let is_own = |borrower: &Borrower| borrower.id == out.id;
    Ok(account.filter(|account| account.borrower.as_ref().is_some_and(is_own)))
}

pub(super) fn create(
    ctx: &mut Context<'_>,
    lease: &Lease,
    out: &CheckOut,
) -> Result<Object, Refusal> {
    let mut account = borrowed(ctx, out)?.ok_or(Refusal::Denied)?;
    if let Some(borrower) = &mut account.borrower {
        borrower.lease.clone_from(&lease.path);
    }
    let password = std::mem::take(&mut account.password);
    library::store_account(ctx, &out.account, &account)?;
    Ok(object::of([
        ("service_account_name", out.account.as_str().into()),
        ("password", password.into()),
    ]))
}

/// Changes the password. The account is available afterwards.
pub(super) fn revoke(ctx: &mut Context<'_>, out: &CheckOut) -> Result<(), Refusal> {
    // Another client may have the account by now.
    let Some(account) = borrowed(ctx, out)? else {
        return Ok(());
    };
    let config = config::load(ctx)?;
    let errors = library::take_back(ctx, &config, vec![(&out.account, account)])?;
    errors.into_iter().next().map_or(Ok(()), |why| Err(Refusal::Upstream(why)))
}

/// `library/{name}/check-in`.
pub(super) fn check_in(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    take(ctx, call, false)
}

/// `library/manage/{name}/check-in`: for accounts of any client.
pub(super) fn force_check_in(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    take(ctx, call, true)
}

/// The lease of a check-out. There is none if the check-out has not finished, or an operator has removed the lease by force.
pub(super) fn lease(
    ctx: &mut Context<'_>,
    account: &Account,
) -> Result<Option<Arc<Lease>>, Refusal> {
    let Some(borrower) = &account.borrower else {
        return Ok(None);
    };
    if borrower.lease.is_empty() {
        return Ok(None);
    }
    Ok(ctx.host().lease(&borrower.lease)?)
}

/// Ends the leases of check-outs. The pipeline then calls [`revoke`] for each. The job takes back accounts without a lease.
fn take(ctx: &mut Context<'_>, call: &Call, from_anyone: bool) -> Result<Reply, Refusal> {
    let set = library::load(ctx, call.param("name"))?;
    let config = config::load(ctx)?;
    let (mut names, mut ended) = (Vec::new(), Vec::new());
    for (name, mut account) in chosen(ctx, call, &set, from_anyone)? {
        if let Some(lease) = lease(ctx, &account)? {
            if lease.attempts > 0 && from_anyone {
                // The directory may not accept the last one.
                account.choose_again(ctx, &config)?;
            }
            ctx.host().end_lease(&lease.path)?;
            ended.push((lease.mount, lease.path.clone()));
        } else {
            account.password.clear();
            account.borrower = None;
            let now_ms = ctx.now_ms();
            ctx.host().run_job_by(JOB, now_ms)?;
        }
        library::store_account(ctx, &name, &account)?;
        names.push(name);
    }
    Ok(Reply {
        follow_up: Some(FollowUp::Revoke(ended)),
        ..Reply::json(json!({ "check_ins": names }))
    })
}

/// The accounts that a call checks in. Those that are not checked out are left out.
fn chosen(
    ctx: &mut Context<'_>,
    call: &Call,
    set: &Set,
    from_anyone: bool,
) -> Result<Vec<(String, Account)>, Refusal> {
    let wrong = |text: &str| Err(Refusal::field("service_account_names", text));
    let named = call.fields.texts("service_account_names").unwrap_or(&[]);
    let has = |names: &[String], name: &str| names.iter().any(|other| is_same(other, name));
    if named.iter().any(|name| !has(&set.accounts, name)) {
        return wrong("contains an account that is not in this set");
    }
    let mut chosen = Vec::new();
    for name in &set.accounts {
        if !named.is_empty() && !has(named, name) {
            continue;
        }
        let account = library::load_account(ctx, name)?;
        let Some(mut account) = account.filter(|account| account.borrower.is_some()) else {
            continue;
        };
        if let Some(borrower) = &mut account.borrower {
            find_imported(ctx, call.param("name"), borrower)?;
        }
        let is_own = account.borrower.as_ref().is_some_and(|borrower| is_by(borrower, ctx.caller));
        if from_anyone || set.anyone_checks_in || is_own {
            chosen.push((name.clone(), account));
        } else if !named.is_empty() {
            return wrong("contains an account that another client has checked out");
        }
    }
    if named.is_empty() && chosen.len() > 1 {
        return wrong("is required, because several accounts are checked out");
    }
    Ok(chosen)
}

/// Gives the borrower of an imported check-out its lease and token.
fn find_imported(ctx: &mut Context<'_>, set: &str, borrower: &mut Borrower) -> Result<(), Refusal> {
    if !borrower.id.starts_with(IMPORTED) || !borrower.lease.is_empty() {
        return Ok(());
    }
    let directory = format!("library/{set}/check-out/");
    let names = ctx.host().list_leases(&directory)?;
    for name in names {
        let path = format!("{directory}{name}");
        let load = |ctx: &mut Context<'_>| Ok(ctx.host().lease(&path)?);
        if let Some(lease) = ctx.unverified(load)?
            && let LeaseData::CheckOut(out) = lease.data()?
            && out.id == borrower.id
        {
            // Only this one joins the read set.
            load(ctx)?;
            borrower.lease.clone_from(&lease.path);
            borrower.token_key.clone_from(&lease.token_key);
            break;
        }
    }
    Ok(())
}

/// Whether a client with the same identity or the same token has checked out the account.
fn is_by(borrower: &Borrower, caller: Option<&Caller>) -> bool {
    let same = |own: &str, other: &str| !own.is_empty() && own == other;
    caller.is_some_and(|caller| {
        same(&borrower.entity_id, &caller.entity_id) || same(&borrower.token_key, &caller.token_key)
    })
}

/// `library/{name}/status`.
pub(super) fn status(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let set = library::load(ctx, call.param("name"))?;
    let mut data = Object::new();
    for name in &set.accounts {
        let Some(account) = library::load_account(ctx, name)? else {
            continue;
        };
        let mut status = Object::new();
        status.insert("available".to_owned(), account.is_available().into());
        if let Some(borrower) = account.borrower {
            for (field, text) in [
                ("borrower_entity_id", borrower.entity_id),
                ("borrower_client_token", borrower.token_key),
            ] {
                if !text.is_empty() {
                    status.insert(field.to_owned(), text.into());
                }
            }
        }
        data.insert(name.clone(), status.into());
    }
    Ok(Reply::data(data))
}
