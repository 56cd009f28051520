//! The fields of a connection: those of Vault's database engine, and of its PostgreSQL, MySQL and Redis plugins.

use super::name;
use crate::rotation;
use holdfast_contract::{Field, FieldKind, join};

const fn text(name: &'static str, help: &'static str) -> Field {
    Field::new(name, FieldKind::Text, help).public()
}

const fn flag(name: &'static str, help: &'static str) -> Field {
    Field::new(name, FieldKind::Boolean, help).public()
}

/// The inert fields that a read shows in `connection_details`.
pub(super) const INERT_DETAILS: [Field; 3] = [
    Field::inert(
        "max_idle_connections",
        FieldKind::Integer,
        "0",
        "Connections are closed after each use.",
    ),
    Field::inert(
        "max_connection_lifetime",
        FieldKind::Text,
        "\"\"",
        "Connections are closed after each use.",
    ),
    Field::inert(
        "disable_escaping",
        FieldKind::Boolean,
        "false",
        "Name and password are never inserted into the URL.",
    ),
];

const NO_CLOUD_LOGIN: &str =
    "Cloud SQL's IAM authentication is not available; use `username` and `password`.";

const REFUSED: [Field; 8] = [
    Field::refused("auth_type", FieldKind::Text, "\"\"", NO_CLOUD_LOGIN).public(),
    Field::refused(
        "service_account_json",
        FieldKind::Text,
        "\"\"",
        NO_CLOUD_LOGIN,
    ),
    Field::refused(
        "use_private_ip",
        FieldKind::Boolean,
        "false",
        NO_CLOUD_LOGIN,
    )
    .public(),
    Field::refused("use_psc", FieldKind::Boolean, "false", NO_CLOUD_LOGIN).public(),
    Field::refused(
        "tls_server_name",
        FieldKind::Text,
        "\"\"",
        "The host name in the address is verified.",
    )
    .public(),
    Field::refused(
        "self_managed",
        FieldKind::Boolean,
        "false",
        "The connection's own account changes all passwords.",
    )
    .public(),
    Field::refused(
        "skip_static_role_import_rotation",
        FieldKind::Boolean,
        "false",
        "A static role's password is always changed when the role is created.",
    )
    .public(),
    Field::refused(
        "rotation_policy",
        FieldKind::Text,
        "\"\"",
        "Failed rotations are always retried, with exponential backoff.",
    )
    .public(),
];

pub(super) static FIELDS: [Field; 38] = join::<24, 14, 38>(
    OWN,
    join::<3, 11, 14>(rotation::SCHEDULE, join::<3, 8, 11>(INERT_DETAILS, REFUSED)),
);

const OWN: [Field; 24] = [
    name("Name of the connection."),
    text(
        "plugin_name",
        "The system, such as `postgresql-database-plugin`, `mysql-database-plugin` or `redis-database-plugin`.",
    ),
    Field::inert(
        "plugin_version",
        FieldKind::Text,
        "\"\"",
        "The plugins are built in, in one version.",
    ),
    flag(
        "verify_connection",
        "Connect before the settings are stored; true by default.",
    ),
    Field::new(
        "connection_url",
        FieldKind::Text,
        "Address of the database with `{{username}}` and `{{password}}`, such as `postgresql://{{username}}:{{password}}@db.example/postgres?sslmode=verify-full`.",
    ),
    text("host", "Address of the database, for Redis."),
    Field::new(
        "port",
        FieldKind::Integer,
        "Port of the database, for Redis.",
    )
    .public(),
    text("username", "Account that manages the others."),
    Field::new(
        "password",
        FieldKind::Text,
        "Password of that account. It is never shown.",
    ),
    Field::new(
        "allowed_roles",
        FieldKind::TextList,
        "Roles that can use the connection; `*` matches any characters.",
    )
    .public(),
    Field::new(
        "root_rotation_statements",
        FieldKind::StatementList,
        "Statements that change the account's own password.",
    )
    .public(),
    text("password_policy", "Password policy for new passwords."),
    text("username_template", "Template for names of new accounts."),
    text(
        "password_authentication",
        "For PostgreSQL: `scram-sha-256` (default) sends only hashes of new passwords, `password` the passwords.",
    ),
    Field::new(
        "max_open_connections",
        FieldKind::Integer,
        "Maximum number of connections of each node; 4 by default.",
    )
    .public(),
    flag("tls", "Use TLS, for Redis."),
    text(
        "tls_ca",
        "Trusted CA certificates (PEM); by default those of the operating system.",
    )
    .formerly(&["ca_cert"]),
    text("tls_certificate", "Certificate of this client (PEM)."),
    Field::new(
        "private_key",
        FieldKind::Text,
        "Key of that certificate. It is never shown.",
    ),
    Field::new(
        "tls_certificate_key",
        FieldKind::Text,
        "Certificate of this client with its key (PEM). It is never shown.",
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
        "Suspends the rotation of the account's own password by `rotation_period` or `rotation_schedule`.",
    ),
];
