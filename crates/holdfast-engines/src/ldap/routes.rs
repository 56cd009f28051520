//! The routes of the engine.

use super::{checkout, config, library, name, role, static_role};
use crate::support::fields::inert;
use crate::support::listing::{AFTER, LIMIT};
use holdfast_contract::{Field, FieldKind, Method, Route, join};

static ROLE: [Field; 1] = [name("Name of the role.")];
const OF_ROLE: &str = "The role names the account.";
static ROTATE_FIELDS: [Field; 3] = [
    name("Name of the role."),
    inert("dn", FieldKind::Text, OF_ROLE),
    inert("username", FieldKind::Text, OF_ROLE),
];
static SET: [Field; 1] = [name("Name of the set.")];
const PAGE: [Field; 2] = [AFTER, LIMIT];
static ROLE_FIELDS: [Field; 9] = join(role::FIELDS, PAGE);
static STATIC_FIELDS: [Field; 16] = join(static_role::FIELDS, PAGE);

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "config",
        "Address of the directory, and the engine's own account there.",
        config::FIELDS,
        &[
            Method::read(config::read),
            Method::write(config::write),
            Method::delete(config::delete),
        ],
    )
    .exists(config::exists),
    Route::new(
        "rotate-root",
        "Changes the password of the engine's own account. Nobody can read the new one.",
        &[],
        &[Method::write(config::rotate)],
    ),
    Route::new(
        "role/{name*}",
        "How accounts are created and removed. Names can contain slashes.",
        &ROLE_FIELDS,
        &[
            Method::read(role::read),
            Method::write(role::write),
            Method::delete(role::delete),
            Method::list(role::list),
        ],
    )
    .exists(role::exists),
    Route::new(
        "creds/{name*}",
        "Creates an account with a lease.",
        &ROLE,
        &[Method::generate(role::credentials)],
    ),
    Route::new(
        "static-role/{name*}",
        "An existing account whose password is changed regularly, by default also when the role is created.",
        &STATIC_FIELDS,
        &[
            Method::read(static_role::read),
            Method::write(static_role::write),
            Method::delete(static_role::delete),
            Method::list(static_role::list),
        ],
    )
    .exists(static_role::exists),
    Route::new(
        "static-cred/{name*}",
        "Shows the password of a static role's account.",
        &ROLE,
        &[Method::read(static_role::credentials)],
    ),
    Route::new(
        "rotate-role/{name*}",
        "Changes the password of a static role's account now.",
        &ROTATE_FIELDS,
        &[Method::write(static_role::rotate)],
    ),
    Route::new(
        "library",
        "Lists the sets of accounts that can be checked out.",
        &PAGE,
        &[Method::list(library::list)],
    ),
    Route::new(
        "library/{name}",
        "A set of accounts that can be checked out. Their passwords are changed when they are added.",
        &library::FIELDS,
        &[
            Method::read(library::read),
            Method::write(library::write),
            Method::delete(library::delete),
        ],
    )
    .exists(library::exists),
    Route::new(
        "library/{name}/status",
        "Shows which accounts of a set are checked out.",
        &SET,
        &[Method::read(checkout::status)],
    ),
    Route::new(
        "library/{name}/check-out",
        "Lends an account to the caller, with a lease.",
        &checkout::OUT_FIELDS,
        &[Method::write(checkout::check_out)],
    ),
    Route::new(
        "library/{name}/check-in",
        "Returns accounts that the caller has checked out. Their passwords are changed.",
        &checkout::IN_FIELDS,
        &[Method::write(checkout::check_in)],
    ),
    Route::new(
        "library/manage/{name}/check-in",
        "Returns accounts that any client has checked out. Their passwords are changed.",
        &checkout::IN_FIELDS,
        &[Method::write(checkout::force_check_in)],
    ),
];
