//! Azure: secrets of applications, and applications with roles that exist only for a lease.
//!
//! ```text
//! config        Config    the application that manages the others
//! role/{name}   Role      an existing application, or the roles and groups of new ones
//! ```
//! Microsoft generates all secrets. So each gets a name that is committed before, and is found by it if a crash interrupts its
//! creation.

mod config;
mod role;
mod secret;
mod upstream;

use crate::support::listing::{AFTER, LIMIT};
use holdfast_contract::{Class, Field, FieldKind, Kind, Method, Route};

/// The engine.
pub(crate) static AZURE: Kind = Kind::new(
    "azure",
    Class::Secret,
    "Secrets of Azure applications, and applications with roles, with a lease.",
    &[ROUTES],
)
.leases(&secret::LEASES);

const fn public(name: &'static str, kind: FieldKind, help: &'static str) -> Field {
    Field::new(name, kind, help).public()
}

const NAME: Field = public("name", FieldKind::Text, "Name of the role.").in_path();

static ROUTES: &[Route] = &[
    Route::new(
        "config",
        "The application that manages the others.",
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
        "Replaces the secret of that application. Nobody can read the new one.",
        &[],
        &[Method::write(config::rotate_root)],
    ),
    Route::new(
        "roles",
        "Lists the roles.",
        &[AFTER, LIMIT],
        &[Method::list(role::list)],
    ),
    Route::new(
        "roles/{name}",
        "An existing application, or the rights of new ones.",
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
        "Creates a secret with a lease.",
        &[NAME],
        &[Method::generate(secret::credentials)],
    ),
];
