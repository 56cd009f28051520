//! AWS: users and temporary credentials with a lease, and regular changes of the access keys of existing users.
//!
//! ```text
//! root                  Root          the key with which AWS is managed
//! lease                 Terms         time to live of users
//! role/{name}           Role          what credentials can do
//! static-role/{name}    StaticRole    existing users with their access keys
//! ```
//! AWS generates the secrets, so an answer that is lost loses a key. Each step therefore begins by deleting keys that an
//! interrupted one may have left.

mod names;
mod role;
mod root;
mod secrets;
mod static_role;
mod upstream;

use crate::rotation;
use crate::support::fields::refused;
use crate::support::listing::{AFTER, LIMIT};
use holdfast_contract::{Class, Field, FieldKind, Job, Kind, Method, Route};
use std::time::Duration;

/// The engine.
pub(crate) static AWS: Kind = Kind::new(
    "aws",
    Class::Secret,
    "Users and temporary credentials of AWS with a lease, and rotation of access keys.",
    &[ROUTES],
)
.leases(&secrets::LEASES)
.jobs(&[Job {
    name: ROTATE,
    every: Duration::from_secs(24 * 60 * 60),
    run: static_role::run_job,
}])
.rotations(rotation::list::<static_role::StaticRole>);

/// The name of the job.
const ROTATE: &str = "rotate";

const fn text(name: &'static str, help: &'static str) -> Field {
    Field::new(name, FieldKind::Text, help).public()
}

const fn duration(name: &'static str, help: &'static str) -> Field {
    Field::new(name, FieldKind::Duration, help).public()
}

const NAME: Field = text("name", "Name of the role.").in_path();
static ROLE: [Field; 1] = [NAME];
const NO_MFA: &str =
    "MFA codes are not passed to STS; use a root user without that condition, or `assumed_role`.";
static REQUEST: [Field; 5] = [
    NAME,
    refused("mfa_code", FieldKind::Text, NO_MFA),
    text(
        "role_arn",
        "ARN of the AWS role to assume, if there are several.",
    ),
    text(
        "role_session_name",
        "Name of the session in AWS's logs; by default a random one.",
    ),
    duration(
        "ttl",
        "Validity of temporary credentials; at least 15 minutes.",
    ),
];
static CREDENTIALS: [Method; 2] = [
    Method::generate(secrets::credentials),
    Method::write(secrets::credentials),
];

static ROUTES: &[Route] = &[
    Route::new(
        "config/root",
        "The key with which AWS is managed.",
        root::FIELDS,
        &[Method::read(root::read), Method::write(root::write)],
    ),
    Route::new(
        "config/rotate-root",
        "Replaces that key. Nobody can read the new one. The user must have no other access key.",
        &[],
        &[Method::write(root::rotate)],
    ),
    Route::new(
        "config/lease",
        "Time to live of users.",
        &[
            duration("lease", "Time to live; 0 for that of the mount."),
            duration(
                "lease_max",
                "Maximum time to live, including renewals; 0 for that of the mount.",
            ),
        ],
        &[
            Method::read(root::read_terms),
            Method::write(root::write_terms),
        ],
    ),
    Route::new(
        "roles",
        "Lists the roles.",
        &[AFTER, LIMIT],
        &[Method::list(role::list)],
    ),
    Route::new(
        "roles/{name}",
        "What credentials can do.",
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
        "Creates a user or temporary credentials.",
        &REQUEST,
        &CREDENTIALS,
    ),
    Route::new(
        "sts/{name}",
        "The same, for clients that use this path.",
        &REQUEST,
        &CREDENTIALS,
    ),
    Route::new(
        "static-roles",
        "Lists the static roles.",
        &[AFTER, LIMIT],
        &[Method::list(static_role::list)],
    ),
    Route::new(
        "static-roles/{name}",
        "An existing user whose access key is changed regularly, also when the role is created.",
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
        "Shows the access key of a static role's user.",
        &ROLE,
        &[Method::read(static_role::credentials)],
    ),
    Route::new(
        "rotate-role/{name}",
        "Changes the access key of a static role's user now.",
        &ROLE,
        &[Method::write(static_role::rotate)],
    ),
];
