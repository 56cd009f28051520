//! Azure: secrets of applications, and applications with roles that exist only for a lease.
//!
//! ```text
//! config        Config    the application that manages the others, unless the node's identity does
//! role/{name}   Role      an existing application, or the roles and groups of new ones
//! ```
//! Microsoft generates all secrets. So each gets a name that is committed before, and is found by it if a crash interrupts its
//! creation.

mod config;
mod import;
mod role;
mod secret;
mod upstream;

use crate::support::fields::ROLE;
use crate::support::named_records;
use holdfast_contract::{Class, Kind, Method, RecordTopic, Route};

/// The engine.
pub(crate) static AZURE: Kind = Kind::new(
    "azure",
    Class::Secret,
    "Dynamic service principals and client secrets for Azure.",
    &[ROUTES],
)
.held(&[config::HELD])
.topics(&[("config", RecordTopic::Connections)])
.leases(&secret::LEASES)
.imports(&[import::IMPORTS]);

static ROUTES: &[Route] = &[
    Route::new(
        "config",
        "The root credentials for Azure.",
        config::FIELDS,
        &[Method::read(config::read), Method::write(config::write), Method::delete(config::delete)],
    )
    .exists(|ctx, _| config::CONFIG.exists(ctx)),
    Route::new(
        "rotate-root",
        "Rotates the root client secret. The new one cannot be read.",
        &[],
        &[Method::write(config::rotate_root)],
    ),
    named_records::list::<role::Role>("roles", "Lists the roles."),
    named_records::route::<role::Role>(
        "roles/{name}",
        "A role: an existing application, or the Azure roles and groups of dynamic service principals.",
        &role::FIELDS,
    ),
    Route::new(
        "creds/{name}",
        "Generates dynamic credentials.",
        &[ROLE],
        &[Method::generate(secret::credentials)],
    )
    .repeatable(),
];
