//! LDAP directories: accounts that exist only for a lease, regular changes of the passwords of existing accounts, and a
//! library of accounts that are lent to one client at a time.
//!
//! ```text
//! config                    Config        address of the directory, and the engine's own account
//! role/{name}               Role          LDIF that creates and removes accounts
//! static-role/{name}        StaticRole    existing accounts with their passwords
//! library/{name}            Set           accounts that can be checked out
//! library-account/{name}    Account       the passwords and the borrower of each
//! ```
//! Names and passwords are committed before they are used in the directory. So after a crash, an account is removed with
//! its lease, and a password that may already be set is known.

mod checkout;
mod config;
mod directory;
mod import;
pub(crate) mod ldif;
mod library;
mod names;
mod role;
mod routes;
mod static_role;

use crate::rotation;
use holdfast_contract::{
    Class, Context, Job, JobFn, Kind, Lease, LeaseHandlers, Object, RecordTopic, Refusal,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The engine.
pub(crate) static LDAP: Kind = Kind::new(
    "ldap",
    Class::Secret,
    "Dynamic credentials, static roles and service account check-out for LDAP.",
    &[routes::ROUTES],
)
.held(&[config::HELD, config::HELD_KEY, library::HELD, rotation::held::<static_role::StaticRole>])
.topics(&[
    ("config", RecordTopic::Connections),
    ("library-account", RecordTopic::StaticRoles),
    ("library-renewed", RecordTopic::Bookkeeping),
    ("static-role", RecordTopic::StaticRoles),
    ("static-role-read", RecordTopic::Bookkeeping),
])
.leases(&LEASES)
.jobs(&[Job { name: JOB, every: Duration::from_secs(24 * 60 * 60), run: JobFn::Confined(run_job) }])
.rotations(rotation::list::<static_role::StaticRole>)
.imports(&[import::IMPORTS]);

/// The name of the job.
const JOB: &str = "rotate";
/// Delay until the job continues what a request has started.
const RETRY_MS: u64 = 60 * 1000;

static LEASES: LeaseHandlers = LeaseHandlers { create: Some(create), renew, revoke };

/// The data of a lease.
#[derive(Serialize, Deserialize)]
enum LeaseData {
    Account(role::Account),
    CheckOut(checkout::CheckOut),
}

fn create(ctx: &mut Context<'_>, lease: &Lease) -> Result<Object, Refusal> {
    match lease.data()? {
        LeaseData::Account(account) => role::create(ctx, lease, &account),
        LeaseData::CheckOut(out) => checkout::create(ctx, lease, &out),
    }
}

/// Accounts have no expiration of their own.
const fn renew(_: &mut Context<'_>, _: &Lease, _: u64) -> Result<(), Refusal> {
    Ok(())
}

fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    match lease.data()? {
        LeaseData::Account(account) => role::revoke(ctx, lease, &account),
        LeaseData::CheckOut(out) => checkout::revoke(ctx, &out),
    }
}

/// The job: changes passwords that are due, and continues what was interrupted. Returns the time until the next run.
fn run_job(ctx: &mut Context<'_>) -> Result<Option<Duration>, Refusal> {
    let retry_ms = ctx.now_ms().saturating_add(RETRY_MS);
    let unfinished = [config::finish_rotation(ctx).map(|_refused| None), library::finish_sets(ctx)];
    let mut next_ms = rotation::run_due::<static_role::StaticRole>(ctx)?;
    for result in unfinished {
        let at_ms = match result {
            Ok(at_ms) => at_ms,
            Err(why @ (Refusal::Upstream(_) | Refusal::Unavailable(_) | Refusal::Invalid(_))) => {
                tracing::warn!(mount = %ctx.mount.path, error = %why, "ldap password rotation failed, will retry");
                Some(retry_ms)
            }
            Err(other) => return Err(other),
        };
        next_ms = next_ms.into_iter().chain(at_ms).min();
    }
    Ok(rotation::wait(ctx, next_ms))
}
