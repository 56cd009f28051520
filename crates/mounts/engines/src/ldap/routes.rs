//! The routes of the engine.

use super::static_role::{self, StaticRole};
use super::{checkout, config, library, names, role};
use crate::rotation::static_role::{credentials, rotate};
use crate::support::fields::{ROLE, in_path, inert, joined};
use crate::support::named_records::{self, Named};
use holdfast_contract::listing::{AFTER, LIMIT};
use holdfast_contract::{Field, FieldKind, Method, Route};

const OF_ROLE: &str = "The role names the account.";
static ROTATE_FIELDS: [Field; 3] =
    [ROLE, inert("dn", FieldKind::Text, OF_ROLE), inert("username", FieldKind::Text, OF_ROLE)];
static SET: [Field; 1] = [in_path("name", "Name of the set.")];
const PAGE: [Field; 2] = [AFTER, LIMIT];

/// The route of a role or set whose name can contain slashes. It also lists the names below a path.
const fn nested<R: Named>(
    pattern: &'static str,
    summary: &'static str,
    fields: &'static [Field],
) -> Route {
    let methods = const {
        &[
            Method::read(named_records::read::<R>),
            Method::write(R::write),
            Method::delete(R::delete),
            Method::list(names::list::<R>),
        ]
    };
    Route::new(pattern, summary, fields, methods).exists(R::exists)
}

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "config",
        "The LDAP connection and its bind account.",
        config::FIELDS,
        &[Method::read(config::read), Method::write(config::write), Method::delete(config::delete)],
    )
    .merges()
    .exists(|ctx, _| config::CONFIG.exists(ctx)),
    Route::new(
        "rotate-root",
        "Rotates the password of the bind account. The new one cannot be read.",
        &[],
        &[Method::write(config::rotate)],
    ),
    nested::<role::Role>(
        "role/{name*}",
        "A role for dynamic credentials. Names can contain slashes.",
        joined![role::FIELDS, PAGE],
    ),
    Route::new(
        "creds/{name*}",
        "Generates dynamic credentials.",
        &[ROLE],
        &[Method::generate(role::credentials)],
    )
    .repeatable(),
    nested::<StaticRole>(
        "static-role/{name*}",
        "A static role: an existing account whose password is rotated on a schedule, and by default on creation.",
        joined![static_role::FIELDS, PAGE],
    ),
    Route::new(
        "static-cred/{name*}",
        "Reads the current credentials of a static role.",
        &[ROLE],
        &[Method::read(credentials::<StaticRole>)],
    ),
    Route::new(
        "rotate-role/{name*}",
        "Rotates the password of a static role now.",
        &ROTATE_FIELDS,
        &[Method::write(rotate::<StaticRole>)],
    ),
    Route::new(
        "library/manage/{name*}/check-in",
        "Checks in any client's service accounts and rotates their passwords.",
        &checkout::IN_FIELDS,
        &[Method::write(checkout::force_check_in)],
    ),
    Route::new(
        "library/{name*}/status",
        "Shows which accounts of a set are checked out.",
        &SET,
        &[Method::read(checkout::status)],
    ),
    Route::new(
        "library/{name*}/check-out",
        "Checks out a service account with a lease.",
        &checkout::OUT_FIELDS,
        &[Method::write(checkout::check_out)],
    ),
    Route::new(
        "library/{name*}/check-in",
        "Checks in the caller's service accounts and rotates their passwords.",
        &checkout::IN_FIELDS,
        &[Method::write(checkout::check_in)],
    ),
    nested::<library::Set>(
        "library/{name*}",
        "A library set: service accounts that can be checked out. Their passwords are rotated when they are added.",
        joined![library::FIELDS, PAGE],
    ),
];
