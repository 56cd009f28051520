//! Databases: accounts that exist only for a lease, and regular changes of the passwords of existing accounts.
//!
//! ```text
//! config/{name}         Connection    address and account of a database
//! root-rotation/{name}  RootRotation  state of the scheduled rotation of that account's password
//! role/{name}           Role          statements that create accounts
//! static-role/{name}    StaticRole    existing accounts with their passwords
//! ```
//! Names and passwords are committed before they are used in a database. So after a crash, an account is removed with its
//! lease, and a password that may already be set is known.

mod connection;
mod credential;
mod fields;
mod role;
mod root_rotation;
mod settings;
mod static_role;
mod upstream;

use crate::rotation;
use crate::support::listing::{AFTER, LIMIT};
use holdfast_contract::{
    Class, Context, Field, FieldKind, Job, Kind, Method, Refusal, RotationStatus, Route,
};
use std::time::Duration;

/// The engine.
pub(crate) static DATABASE: Kind = Kind::new(
    "database",
    Class::Secret,
    "Accounts of PostgreSQL, MySQL and Redis with a lease, and rotation of passwords.",
    &[ROUTES],
)
.leases(&role::LEASES)
.jobs(&[Job {
    name: ROTATE,
    every: Duration::from_secs(24 * 60 * 60),
    run: run_job,
}])
.rotations(list_rotations);

/// The name of the job.
const ROTATE: &str = "rotate";

const fn name(help: &'static str) -> Field {
    Field::new("name", FieldKind::Text, help).public().in_path()
}

static CONNECTION: [Field; 1] = [name("Name of the connection.")];
static ROLE: [Field; 1] = [name("Name of the role.")];

static ROUTES: &[Route] = &[
    Route::new(
        "config",
        "Lists the connections.",
        &[AFTER, LIMIT],
        &[Method::list(connection::list)],
    ),
    Route::new(
        "config/{name}",
        "Address and account of a database.",
        &fields::FIELDS,
        &[
            Method::read(connection::read),
            Method::write(connection::write),
            Method::delete(connection::delete),
        ],
    )
    .exists(connection::exists),
    Route::new(
        "reset/{name}",
        "Does nothing. Connections are closed after each use.",
        &CONNECTION,
        &[Method::write(connection::reset)],
    ),
    Route::new(
        "rotate-root/{name}",
        "Changes the password of the account that a connection uses. Nobody can read the new one.",
        &CONNECTION,
        &[Method::write(root_rotation::rotate)],
    ),
    Route::new(
        "roles",
        "Lists the roles.",
        &[AFTER, LIMIT],
        &[Method::list(role::list)],
    ),
    Route::new(
        "roles/{name}",
        "How accounts are created.",
        &role::FIELDS,
        &[
            Method::read(role::read),
            Method::write(role::write),
            Method::delete(role::delete),
        ],
    )
    .exists(role::exists),
    Route::new(
        "creds/{name}",
        "Creates an account with a lease.",
        &ROLE,
        &[Method::generate(role::credentials)],
    ),
    Route::new(
        "static-roles",
        "Lists the static roles.",
        &[AFTER, LIMIT],
        &[Method::list(static_role::list)],
    ),
    Route::new(
        "static-roles/{name}",
        "An existing account whose password is changed regularly, also when the role is created.",
        &static_role::FIELDS,
        &[
            Method::read(static_role::read),
            Method::write(static_role::write),
            Method::delete(static_role::delete),
        ],
    )
    .exists(static_role::exists),
    Route::new(
        "static-creds/{name}",
        "Shows the password of a static role's account.",
        &ROLE,
        &[Method::read(static_role::credentials)],
    ),
    Route::new(
        "rotate-role/{name}",
        "Changes the password of a static role's account now.",
        &ROLE,
        &[Method::write(static_role::rotate)],
    ),
];

/// The job: changes passwords that are due, and erases deleted connections. Returns the time until the next run.
fn run_job(ctx: &mut Context<'_>) -> Result<Option<Duration>, Refusal> {
    let erase_ms = connection::erase_deleted(ctx)?;
    let static_ms = rotation::run_due::<static_role::StaticRole>(ctx)?;
    // Last: it stores a random password in the connection, so later lookups would differ in each evaluation.
    let root_ms = rotation::run_due::<root_rotation::RootRotation>(ctx)?;
    let next_ms = [erase_ms, static_ms, root_ms].into_iter().flatten().min();
    Ok(rotation::wait(ctx, next_ms))
}

fn list_rotations(ctx: &mut Context<'_>) -> Result<Vec<RotationStatus>, Refusal> {
    let mut all = rotation::list::<static_role::StaticRole>(ctx)?;
    all.extend(rotation::list::<root_rotation::RootRotation>(ctx)?);
    Ok(all)
}
