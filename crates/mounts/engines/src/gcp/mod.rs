//! Google Cloud: access tokens and keys of service accounts.
//!
//! ```text
//! config                       Config     the service account that manages the others, unless the node does
//! static-account/{name}        Account    an existing service account
//! impersonated-account/{name}  Account    the same, for access tokens only
//! roleset/{name}               Roleset    a service account that is created here
//! token-key/{folder/name}      TokenKey   the key of an imported account that issues access tokens
//! ```
//! Google never sees a private key. A key is generated and committed here, then its certificate is uploaded. So after a crash
//! it is known, and is removed with its lease. Access tokens cannot be revoked, so they have no lease.

mod account;
mod bindings;
mod config;
mod import;
mod key;
mod labelled_lists;
mod roleset;
mod token_key;
mod upstream;

use crate::support::fields::in_path;
use holdfast_contract::listing::{AFTER, LIMIT};
use holdfast_contract::{Class, Field, Handler, Job, JobFn, Kind, Method, RecordTopic, Route};
use std::time::Duration;

/// The engine.
pub(crate) static GCP: Kind = Kind::new(
    "gcp",
    Class::Secret,
    "Access tokens and keys of Google Cloud service accounts.",
    &[ROUTES],
)
.held(&[config::HELD, token_key::HELD])
.topics(&[
    ("config", RecordTopic::Connections),
    ("roleset", RecordTopic::Connections),
    ("token-key", RecordTopic::Connections),
])
.leases(&key::LEASES)
.jobs(&[Job {
    name: roleset::CLEAN,
    every: Duration::from_secs(24 * 60 * 60),
    run: JobFn::Confined(roleset::clean),
}])
.imports(&[import::IMPORTS]);

const NAME: Field = in_path("name", "Name of the account.");

const fn list(pattern: &'static str) -> Route {
    let methods = const { &[Method::list(account::list)] };
    Route::new(pattern, "Lists the accounts.", &[AFTER, LIMIT], methods)
}

const fn account(pattern: &'static str, summary: &'static str, fields: &'static [Field]) -> Route {
    let methods = const {
        &[
            Method::read(account::read),
            Method::write(account::write),
            Method::delete(account::delete),
        ]
    };
    Route::new(pattern, summary, fields, methods).exists(account::exists)
}

/// Secrets are issued for both GET and POST.
const fn issue(handler: Handler) -> [Method; 2] {
    [Method::generate(handler), Method::write(handler)]
}

const fn token(pattern: &'static str) -> Route {
    let methods = const { &issue(account::token) };
    let summary = "Gets an access token of the account. It cannot be revoked.";
    Route::new(pattern, summary, &[NAME], methods).repeatable()
}

static ROUTES: &[Route] = &[
    Route::new(
        "config",
        "The root credentials for Google Cloud.",
        config::FIELDS,
        &[
            Method::read(config::read),
            Method::write(config::write),
            Method::delete(config::delete),
        ],
    )
    .vault_requires_update()
    .exists(|ctx, _| config::CONFIG.exists(ctx)),
    Route::new(
        "config/rotate-root",
        "Rotates the root service account key. The new one cannot be read.",
        &[],
        &[Method::write(config::rotate_root)],
    ),
    list("static-accounts"),
    list("static-account"),
    account(
        "static-account/{name}",
        "An existing service account that issues access tokens or keys.",
        &account::STATIC_FIELDS,
    ),
    token("static-account/{name}/token"),
    Route::new(
        "static-account/{name}/key",
        "Generates a service account key with a lease. The organization must allow key uploads.",
        &key::FIELDS,
        &issue(key::credentials),
    ).repeatable(),
    Route::new(
        "static-account/{name}/rotate-key",
        "Deletes the key of an account that was migrated from Vault, if the mount can impersonate the account. Other accounts have no such key.",
        &[NAME],
        &[Method::write(token_key::rotate)],
    )
    .vault_requires_create(account::is_stored),
    list("impersonated-accounts"),
    list("impersonated-account"),
    account(
        "impersonated-account/{name}",
        "An existing service account that issues access tokens.",
        &account::IMPERSONATED_FIELDS,
    ),
    token("impersonated-account/{name}/token"),
    Route::new(
        "rolesets",
        "Lists the rolesets.",
        &[AFTER, LIMIT],
        &[Method::list(roleset::list)],
    ),
    Route::new(
        "roleset",
        "Lists the rolesets.",
        &[AFTER, LIMIT],
        &[Method::list(roleset::list)],
    ),
    Route::new(
        "roleset/{name}",
        "A service account that is created with its roles. Delete rolesets before the mount: otherwise their accounts remain.",
        &roleset::FIELDS,
        &[
            Method::read(roleset::read),
            Method::write(roleset::write),
            Method::delete(roleset::delete),
        ],
    )
    .exists(roleset::exists),
    Route::new(
        "roleset/{name}/rotate",
        "Replaces the service account, which revokes all keys and tokens of the old one.",
        &[roleset::NAME],
        &[Method::write(roleset::rotate)],
    )
    .vault_requires_create(roleset::is_stored),
    Route::new(
        "roleset/{name}/rotate-key",
        "Deletes the key of an account that was migrated from Vault, if the mount can impersonate the account. Other accounts have no such key.",
        &[roleset::NAME],
        &[Method::write(token_key::rotate)],
    )
    .vault_requires_create(roleset::is_stored),
    Route::new(
        "roleset/{name}/token",
        "Gets an access token of the account. It cannot be revoked.",
        &[roleset::NAME],
        &issue(roleset::token),
    ).repeatable()
    .vault_requires_create(roleset::is_stored),
    Route::new(
        "roleset/{name}/key",
        "Generates a service account key with a lease. The organization must allow key uploads.",
        &key::FIELDS,
        &issue(roleset::credentials),
    ).repeatable()
    .vault_requires_create(roleset::is_stored),
    Route::new("token/{name}", "Deprecated: the same as `roleset/{name}/token`.", &[roleset::NAME], &issue(roleset::token))
    .vault_requires_create(roleset::is_stored),
    Route::new("key/{name}", "Deprecated: the same as `roleset/{name}/key`.", &key::FIELDS, &issue(roleset::credentials))
    .vault_requires_create(roleset::is_stored),
];
