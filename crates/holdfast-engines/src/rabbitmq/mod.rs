//! RabbitMQ: accounts that exist only for a lease.
//!
//! ```text
//! connection      Connection    address and account of a server
//! lease           Terms         time to live of accounts
//! role/{name}     Role          tags and permissions of accounts
//! ```

mod connection;
mod role;

use crate::support::listing::{AFTER, LIMIT};
use holdfast_contract::{Class, Field, FieldKind, Kind, Method, Route};

/// The engine.
pub(crate) static RABBITMQ: Kind = Kind::new(
    "rabbitmq",
    Class::Secret,
    "Accounts of RabbitMQ with a lease.",
    &[ROUTES],
)
.leases(&role::LEASES);

const fn text(name: &'static str, help: &'static str) -> Field {
    Field::new(name, FieldKind::Text, help).public()
}

const NAME: Field = text("name", "Name of the role.").in_path();

static ROUTES: &[Route] = &[
    Route::new(
        "config/connection",
        "Address and account of a server.",
        &[
            Field::new(
                "connection_uri",
                FieldKind::Text,
                "Address of the management plugin, such as `https://rabbit.example:15671`.",
            ),
            text("username", "Account with the tag `administrator`."),
            Field::new(
                "password",
                FieldKind::Text,
                "Password of that account. It is never shown.",
            ),
            Field::new(
                "verify_connection",
                FieldKind::Boolean,
                "Connect before the settings are stored; true by default.",
            )
            .public(),
            text("password_policy", "Password policy for new passwords."),
            text(
                "username_template",
                "Template for names of new accounts. Each name must have at least 8 random characters.",
            ),
        ],
        &[
            Method::read(connection::read),
            Method::write(connection::write),
        ],
    ),
    Route::new(
        "config/lease",
        "Time to live of accounts.",
        &[
            Field::new(
                "ttl",
                FieldKind::Duration,
                "Time to live; 0 for that of the mount.",
            )
            .public(),
            Field::new(
                "max_ttl",
                FieldKind::Duration,
                "Maximum time to live, including renewals; 0 for that of the mount.",
            )
            .public(),
        ],
        &[
            Method::read(connection::read_terms),
            Method::write(connection::write_terms),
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
        "What accounts can do.",
        &[
            NAME,
            text(
                "tags",
                "Tags for the management plugin, separated by commas.",
            ),
            Field::new(
                "vhosts",
                FieldKind::Any,
                "Permissions by virtual host, such as `{\"/\": {\"configure\": \"\", \"write\": \".*\", \"read\": \".*\"}}`.",
            )
            .public(),
            Field::new(
                "vhost_topics",
                FieldKind::Any,
                "Permissions for routing keys by virtual host and exchange, such as `{\"/\": {\"amq.topic\": {\"write\": \".*\", \"read\": \".*\"}}}`.",
            )
            .public(),
        ],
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
        &[NAME],
        &[Method::generate(role::credentials)],
    ),
];
