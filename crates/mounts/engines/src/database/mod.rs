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
mod import;
mod plugin_settings;
mod role;
mod root_rotation;
mod settings;
mod static_role;
mod upstream;

pub use settings::{check_supported, database_plugins};
pub use upstream::plugin_program;

use crate::rotation;
use crate::rotation::static_role::{credentials, rotate};
use crate::support::fields::{ROLE, in_path};
use crate::support::{input, named_records};
use holdfast_contract::listing::{AFTER, LIMIT};
use holdfast_contract::{
    Class, Context, Field, Fields, Job, JobFn, Kind, Method, RecordTopic, Refusal, RotationStatus,
    Route,
};
use static_role::StaticRole;
use std::time::Duration;

/// The engine.
pub(crate) static DATABASE: Kind = Kind::new(
    "database",
    Class::Secret,
    "Dynamic credentials and static roles for PostgreSQL, MySQL, Redis and external database plugins.",
    &[ROUTES],
)
.held(&[settings::HELD, rotation::held::<StaticRole>]).topics(&[("config", RecordTopic::Connections), ("static-role", RecordTopic::StaticRoles), ("static-role-read", RecordTopic::Bookkeeping)])
.leases(&role::LEASES)
.jobs(&[Job {
    name: ROTATE,
    every: Duration::from_secs(24 * 60 * 60),
    run: JobFn::Confined(run_job),
}])
.rotations(list_rotations)
.imports(&[import::IMPORTS]);

/// The name of the job.
const ROTATE: &str = "rotate";

static CONNECTION: [Field; 1] = [in_path("name", "Name of the connection.")];

static ROUTES: &[Route] = &[
    Route::new(
        "config",
        "Lists the connections.",
        &[AFTER, LIMIT],
        &[Method::list(connection::list)],
    ),
    Route::new(
        "config/{name}",
        "A database connection and its root credentials. An external plugin also gets the fields that are not listed here.",
        fields::FIELDS,
        &[
            Method::read(connection::read),
            Method::write(connection::write),
            Method::delete(connection::delete),
        ],
    ).merges()
    .exists(connection::exists)
    .payload(),
    Route::new(
        "reset/{name}",
        "Does nothing. Connections are closed after each use.",
        &CONNECTION,
        &[Method::write(connection::reset)],
    ),
    Route::new(
        "reload/{plugin_name}",
        "Lists the connections of a plugin. Nothing is reloaded: connections are closed after each use.",
        &[in_path("plugin_name", "Name of the plugin.")],
        &[Method::write(connection::reload)],
    ),
    Route::new(
        "rotate-root/{name}",
        "Rotates the root password of a connection. The new one cannot be read.",
        &CONNECTION,
        &[Method::write(root_rotation::rotate)],
    ),
    named_records::list::<role::Role>("roles", "Lists the roles."),
    named_records::route::<role::Role>(
        "roles/{name}",
        "A role for dynamic credentials.",
        &role::FIELDS,
    ).merges(),
    Route::new(
        "creds/{name}",
        "Generates dynamic credentials.",
        &[ROLE],
        &[Method::generate(role::credentials)],
    ).repeatable(),
    named_records::list::<StaticRole>("static-roles", "Lists the static roles."),
    named_records::route::<StaticRole>(
        "static-roles/{name}",
        "A static role: an existing account whose password is rotated on creation and on a schedule.",
        static_role::FIELDS,
    ),
    Route::new(
        "static-creds/{name}",
        "Reads the current credentials of a static role.",
        &[ROLE],
        &[Method::read(credentials::<StaticRole>)],
    ),
    Route::new(
        "rotate-role/{name}",
        "Rotates the password of a static role now.",
        &[ROLE],
        &[Method::write(rotate::<StaticRole>)],
    ),
];

/// Replaces a list of statements if the field is given. Vault trims them.
fn statements(fields: &Fields, field: &str, target: &mut Vec<String>) -> Result<(), Refusal> {
    input::list(fields, field, target)?;
    for statement in target {
        *statement = statement.trim().to_owned();
    }
    Ok(())
}

/// The job: changes passwords that are due, and erases deleted connections. Returns the time until the next run.
fn run_job(ctx: &mut Context<'_>) -> Result<Option<Duration>, Refusal> {
    let erase_ms = connection::erase_deleted(ctx)?;
    let static_ms = rotation::run_due::<StaticRole>(ctx)?;
    // Last: it stores a random password in the connection, so later lookups would differ in each evaluation.
    let root_ms = rotation::run_due::<root_rotation::RootRotation>(ctx)?;
    let next_ms = [erase_ms, static_ms, root_ms].into_iter().flatten().min();
    Ok(rotation::wait(ctx, next_ms))
}

fn list_rotations(ctx: &mut Context<'_>) -> Result<Vec<RotationStatus>, Refusal> {
    let mut all = rotation::list::<StaticRole>(ctx)?;
    all.extend(rotation::list::<root_rotation::RootRotation>(ctx)?);
    Ok(all)
}
