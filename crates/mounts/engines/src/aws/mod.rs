//! AWS: users and temporary credentials with a lease, and regular changes of the access keys of existing users.
//!
//! ```text
//! root                  Root          the key with which AWS is managed, unless the node's identity is
//! lease                 Terms         time to live of users
//! role/{name}           Role          what credentials can do
//! static-role/{name}    StaticRole    existing users with their access keys
//! ```
//! AWS generates the secrets, so an answer that is lost loses a key. Each step therefore begins by deleting keys that an
//! interrupted one may have left.

mod import;
mod names;
mod role;
mod root;
mod secrets;
mod static_role;
mod upstream;

use crate::rotation;
use crate::rotation::static_role::rotate;
use crate::support::fields::{ROLE, duration, secret, text};
use crate::support::named_records;
use holdfast_contract::{Class, Field, Job, JobFn, Kind, Method, RecordTopic, Route};
use static_role::StaticRole;
use std::time::Duration;

/// The engine.
pub(crate) static AWS: Kind = Kind::new(
    "aws",
    Class::Secret,
    "Dynamic IAM users, STS credentials and static roles for AWS.",
    &[ROUTES],
)
.held(&[root::HELD, rotation::held::<StaticRole>])
.topics(&[
    ("root", RecordTopic::Connections),
    ("static-role", RecordTopic::StaticRoles),
    ("static-role-read", RecordTopic::Bookkeeping),
])
.leases(&secrets::LEASES)
.jobs(&[Job {
    name: ROTATE,
    every: Duration::from_secs(24 * 60 * 60),
    run: JobFn::Confined(rotation::run_job::<StaticRole>),
}])
.rotations(rotation::list::<StaticRole>)
.imports(&[import::IMPORTS]);

/// The name of the job.
const ROTATE: &str = "rotate";

static REQUEST: [Field; 5] = [
    ROLE,
    secret("mfa_code", "Code of the role's MFA device, for `session_token`."),
    text("role_arn", "ARN of the AWS role to assume, if there are several."),
    text(
        "role_session_name",
        "Name of the session in AWS's logs; by default from `username_template`, as for an IAM user.",
    ),
    duration("ttl", "TTL of STS credentials; at least 15 minutes."),
];
static CREDENTIALS: [Method; 2] =
    [Method::generate(secrets::credentials), Method::write(secrets::credentials)];

static ROUTES: &[Route] = &[
    Route::new(
        "config/root",
        "The root credentials for AWS.",
        root::FIELDS,
        &[Method::read(root::read), Method::write(root::write)],
    )
    .vault_requires_create(|ctx, _| root::ROOT.exists(ctx)),
    Route::new(
        "config/rotate-root",
        "Rotates the root access key. The new one cannot be read. The IAM user must have no other access key.",
        &[],
        &[Method::write(root::rotate)],
    ),
    Route::new(
        "config/lease",
        "Lease TTLs of IAM users.",
        &[
            duration("lease", "Lease TTL; 0 for the mount's."),
            duration("lease_max", "Maximum lease TTL; 0 for the mount's."),
        ],
        &[
            Method::read(root::read_terms),
            Method::write(root::write_terms),
        ],
    ),
    named_records::list::<role::Role>("roles", "Lists the roles."),
    named_records::route::<role::Role>(
        "roles/{name}",
        "A role for dynamic credentials.",
        &role::FIELDS,
    )
    .vault_requires_update()
    .merges(),
    Route::new(
        "creds/{name}",
        "Generates an IAM user or STS credentials.",
        &REQUEST,
        &CREDENTIALS,
    ).repeatable(),
    Route::new(
        "sts/{name}",
        "Generates credentials like `creds`; deprecated `policy` roles return a federation token.",
        &REQUEST,
        &CREDENTIALS,
    ).repeatable(),
    named_records::list::<StaticRole>("static-roles", "Lists the static roles."),
    named_records::route::<StaticRole>(
        "static-roles/{name}",
        "A static role: an existing IAM user whose access key is rotated on creation and on a schedule.",
        static_role::FIELDS,
    )
    .vault_requires_update(),
    Route::new(
        "static-creds/{name}",
        "Reads the current access key of a static role.",
        &[ROLE],
        &[Method::read(static_role::credentials)],
    ),
    Route::new(
        "rotate-role/{name}",
        "Rotates the access key of a static role now.",
        &[ROLE],
        &[Method::write(rotate::<StaticRole>)],
    ),
];
