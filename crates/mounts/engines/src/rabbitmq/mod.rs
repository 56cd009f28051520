//! RabbitMQ: accounts that exist only for a lease.
//!
//! ```text
//! connection      Connection    address and account of a server
//! lease           Terms         time to live of accounts
//! role/{name}     Role          tags and permissions of accounts
//! ```

mod connection;
mod import;
mod role;

use crate::support::fields::{ROLE, duration, flag, public, secret, text};
use crate::support::named_records;
use holdfast_contract::{Class, FieldKind, Kind, Method, RecordTopic, Route};

/// The engine.
pub(crate) static RABBITMQ: Kind =
    Kind::new("rabbitmq", Class::Secret, "Dynamic credentials for RabbitMQ.", &[ROUTES])
        .held(&[connection::HELD])
        .topics(&[("connection", RecordTopic::Connections)])
        .leases(&role::LEASES)
        .imports(&[import::IMPORTS]);

static ROUTES: &[Route] = &[
    Route::new(
        "config/connection",
        "The RabbitMQ connection and its root credentials.",
        &[
            secret(
                "connection_uri",
                "Address of the management plugin, such as `https://rabbit.example:15671`.",
            ),
            text("username", "Account with the tag `administrator`."),
            secret("password", "Root password. It is never returned."),
            flag(
                "verify_connection",
                "Connect before the settings are stored; true by default.",
            ),
            text("password_policy", "Policy for generated passwords."),
            text(
                "username_template",
                "Template for dynamic usernames. Each must have at least 8 random characters.",
            ),
        ],
        &[
            Method::read(connection::read),
            Method::write(connection::write),
        ],
    ),
    Route::new(
        "config/lease",
        "Lease TTLs of dynamic credentials.",
        &[
            duration("ttl", "Lease TTL; 0 for the mount's."),
            duration("max_ttl", "Maximum lease TTL; 0 for the mount's."),
        ],
        &[
            Method::read(connection::read_terms),
            Method::write(connection::write_terms),
        ],
    ),
    named_records::list::<role::Role>("roles", "Lists the roles."),
    named_records::route::<role::Role>(
        "roles/{name}",
        "A role for dynamic credentials.",
        &[
            ROLE,
            text(
                "tags",
                "Tags for the management plugin, separated by commas.",
            ),
            public(
                "vhosts",
                FieldKind::Any,
                "Permissions by virtual host, such as `{\"/\": {\"configure\": \"\", \"write\": \".*\", \"read\": \".*\"}}`.",
            ),
            public(
                "vhost_topics",
                FieldKind::Any,
                "Permissions for routing keys by virtual host and exchange, such as `{\"/\": {\"amq.topic\": {\"write\": \".*\", \"read\": \".*\"}}}`.",
            ),
        ],
    )
    .vault_requires_update(),
    Route::new(
        "creds/{name}",
        "Generates dynamic credentials.",
        &[ROLE],
        &[Method::generate(role::credentials)],
    ).repeatable(),
];
