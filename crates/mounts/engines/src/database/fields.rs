//! The fields of a connection: those of Vault's database engine, and of its PostgreSQL, MySQL and Redis plugins.

use crate::rotation;
use crate::support::fields::{
    flag, in_path, inert, joined, list, number, public, refused, secret, text,
};
use holdfast_contract::{Field, FieldKind};

/// The inert fields that a read shows in `connection_details`.
pub(super) const INERT_DETAILS: [Field; 3] = [
    inert("max_idle_connections", FieldKind::Integer, "Connections are closed after each use."),
    inert("max_connection_lifetime", FieldKind::Text, "Connections are closed after each use."),
    inert(
        "disable_escaping",
        FieldKind::Boolean,
        "The built-in plugins never insert name and password into the URL.",
    ),
];

const NO_CLOUD_LOGIN: &str =
    "Cloud SQL's IAM authentication is not available; use `username` and `password`.";

const REFUSED: [Field; 6] = [
    refused("auth_type", FieldKind::Text, NO_CLOUD_LOGIN).public(),
    refused("service_account_json", FieldKind::Text, NO_CLOUD_LOGIN),
    refused("use_private_ip", FieldKind::Boolean, NO_CLOUD_LOGIN).public(),
    refused("use_psc", FieldKind::Boolean, NO_CLOUD_LOGIN).public(),
    refused(
        "self_managed",
        FieldKind::Boolean,
        "The connection's own account changes all passwords.",
    )
    .public(),
    refused(
        "rotation_policy",
        FieldKind::Text,
        "Failed rotations are always retried, with exponential backoff.",
    )
    .public(),
];

pub(super) const FIELDS: &[Field] = joined![OWN, rotation::SCHEDULE, INERT_DETAILS, REFUSED];

const OWN: [Field; 26] = [
    in_path("name", "Name of the connection."),
    text(
        "plugin_name",
        "The system, such as `postgresql-database-plugin`, `mysql-database-plugin` or `redis-database-plugin`, or the name of a registered plugin.",
    ),
    text(
        "plugin_version",
        "Version of a registered plugin; by default the one without a version, or else the highest. Built-in plugins have only one version.",
    ),
    flag(
        "verify_connection",
        "Connect before the settings are stored; true for a new connection, and otherwise as last written.",
    ),
    secret(
        "connection_url",
        "Address of the database with `{{username}}` and `{{password}}`, such as `postgresql://{{username}}:{{password}}@db.example/postgres?sslmode=verify-full`.",
    ),
    text("host", "Address of the database, for Redis."),
    number("port", "Port of the database, for Redis."),
    text("username", "Root user that manages the other accounts."),
    secret("password", "Root password. It is never returned."),
    list(
        "allowed_roles",
        "Roles that can use the connection; `*` matches any characters.",
    ),
    public(
        "root_rotation_statements",
        FieldKind::StatementList,
        "Statements that rotate the root password.",
    ),
    text("password_policy", "Policy for generated passwords."),
    text(
        "username_template",
        "Template for dynamic usernames. A name that is taken is refused.",
    ),
    text(
        "password_authentication",
        "For PostgreSQL: `scram-sha-256` (default) sends only hashes of new passwords, `password` the passwords.",
    ).one_of(&["scram-sha-256", "password"]),
    number(
        "max_open_connections",
        "Maximum number of connections of each node; 4 by default.",
    ),
    flag("tls", "Use TLS, for Redis."),
    text(
        "tls_ca",
        "Trusted CA certificates (PEM); by default those of the operating system.",
    )
    .formerly(&["ca_cert"]),
    text(
        "tls_server_name",
        "Name in the server's certificate; the host by default.",
    ),
    flag(
        "skip_static_role_import_rotation",
        "Default of `skip_import_rotation` for new static roles.",
    ),
    text("tls_certificate", "TLS client certificate (PEM)."),
    secret("private_key", "TLS client key. It is never returned."),
    secret(
        "tls_certificate_key",
        "TLS client certificate and key (PEM). They are never returned.",
    ),
    flag(
        "tls_skip_verify",
        "Do not verify the server's certificate. Do not use this.",
    )
    .formerly(&["insecure_tls"]),
    text(
        "persistence_mode",
        "For Redis: `none` turns off `ACL SAVE` or `CONFIG REWRITE` after each change.",
    ),
    text(
        "reassign_owned_to",
        "For PostgreSQL: the role that gets the objects of a revoked account. Their functions and views then run with its privileges. Without it, an account that owns objects is locked but not dropped.",
    ),
    flag(
        "disable_automated_rotation",
        "Suspends root rotation by `rotation_period` or `rotation_schedule`.",
    ),
];
