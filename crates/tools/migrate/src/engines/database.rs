//! The database secrets engine.

use super::dynamic::{self, ROLES, STATIC_ROLES, STATIC_WAL, Unfinished, body, each, required};
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Mount;
use serde_json::{Map, Value as Json, json};

const ROOT_WAL: &str = "rotateRootWALKey";

/// The plugins for which Holdfast has a driver, without `-database-plugin`.
const DRIVERS: [&str; 7] =
    ["mysql", "mysql-aurora", "mysql-legacy", "mysql-rds", "postgresql", "redis", "valkey"];

/// Their connection details. The server refuses a connection that needs one that it does not support.
const DETAILS: &[&str] = &[
    "auth_type",
    "ca_cert",
    "connection_url",
    "disable_escaping",
    "host",
    "insecure_tls",
    "max_connection_lifetime",
    "max_idle_connections",
    "max_open_connections",
    "password",
    "password_authentication",
    "port",
    "private_key",
    "self_managed",
    "service_account_json",
    "tls",
    "tls_ca",
    "tls_certificate",
    "tls_certificate_key",
    "tls_server_name",
    "tls_skip_verify",
    "use_private_ip",
    "use_psc",
    "username",
    "username_template",
];

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let wal = dynamic::unfinished(mount, out, &[ROOT_WAL, STATIC_WAL])?;
    each(mount, out, "config/", |name, record, out| connection(name, record, &wal, out))?;
    each(mount, out, "role/", role)?;
    each(mount, out, "static-role/", |name, record, out| static_role(name, record, &wal, out))
}

fn connection(
    name: &str,
    mut record: Record,
    wal: &[Unfinished],
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let what = format!("config/{name}");
    let plugin = required(&mut record, "plugin_name")?;
    let system = plugin.strip_suffix("-database-plugin").unwrap_or_default();
    if system == "redshift" {
        let why = "Holdfast has no driver for Redshift; register a plugin under another name, and write the connection again";
        return Err(Error::Record(why.to_owned()));
    }
    let mut settings = if DRIVERS.contains(&system) {
        let mut details = record.nested("connection_details")?;
        // Clients repeat the first two in the body. Holdfast finds out how Redis saves its accounts.
        details.ignore(&["backend", "name", "persistence_mode"]);
        let settings = body(&mut details, json!({}), DETAILS)?;
        details.report_rest(&what, out);
        settings
    } else {
        out.note(&what, &format!(
            "Holdfast has no driver for {plugin:?}. The connection and its static roles move only if that plugin is registered under this name and version: see the guide \"Database plugins\""
        ));
        Json::Object(record.get::<Map<String, Json>>("connection_details")?)
    };
    settings["plugin_name"] = plugin.into();
    let version = record.text("plugin_version")?;
    if !version.contains("+builtin") {
        settings["plugin_version"] = version.into();
    }
    record.copy(
        &mut settings,
        &[
            "allowed_roles",
            "root_credentials_rotate_statements:root_rotation_statements",
            "password_policy",
            "verify_connection",
            "skip_static_role_import_rotation",
            "rotation_schedule",
            "rotation_window/ns",
            "rotation_period/ns",
            "disable_automated_rotation",
        ],
    )?;
    record.ignore(&["running_plugin_version", "last_vault_rotation", "next_vault_rotation"]);
    record.report_rest(&what, out);
    let next_password = next_password(name, &settings["password"], wal, out);
    let data = json!({ "settings": settings, "next_password": next_password });
    out.import("database connections", "connection", name, data)
}

/// The root password that an unfinished rotation may have set; empty if there is none.
fn next_password<'a>(
    name: &str,
    password: &Json,
    wal: &'a [Unfinished],
    out: &mut Out<'_>,
) -> &'a str {
    let own =
        wal.iter().filter(|entry| entry.kind == ROOT_WAL && entry.data["ConnectionName"] == name);
    // The others were followed by a rotation that has succeeded.
    let open: Vec<&Json> = own
        .filter(|entry| {
            entry.data["OldPassword"].as_str().unwrap_or_default()
                == password.as_str().unwrap_or_default()
        })
        .map(|entry| &entry.data["NewPassword"])
        .collect();
    let next = open.first().and_then(|next| next.as_str()).unwrap_or_default();
    // A rotation of a private key has no password.
    if open.len() > usize::from(!next.is_empty()) {
        out.omit(
            &format!("config/{name}: root rotation"),
            "Vault has unfinished rotations of the root credential, and Holdfast can keep only the password of the first; let Vault roll them back and migrate again",
        );
    }
    next
}

/// Takes what dynamic and static roles share. `lists` are the role's kinds of statements, each with
/// the name of its field.
fn role_fields(record: &mut Record, lists: &[(&str, &str)]) -> Result<Json, Error> {
    if record.get::<u64>("credential_type")? != 0 {
        let text =
            "Holdfast generates only passwords for databases, no keys or client certificates";
        return Err(Error::Record(text.to_owned()));
    }
    record.ignore(&["name"]);
    let defaults = json!({ "credential_config": {} });
    let mut settings = body(record, defaults, &["db_name", "credential_config"])?;
    let mut statements = record.nested("statements")?;
    for (stored, field) in lists {
        let mut list: Vec<String> = statements.get(stored)?;
        // Older versions have one text, in place of the list or beside it.
        let text = statements.text(field)?;
        if list.is_empty() && !text.is_empty() {
            list.push(text);
        }
        settings[*field] = list.into();
    }
    statements.finish()?;
    Ok(settings)
}

fn role(name: &str, mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    let mut settings = role_fields(
        &mut record,
        &[
            ("creation", "creation_statements"),
            ("revocation", "revocation_statements"),
            ("rollback", "rollback_statements"),
            ("renewal", "renew_statements"),
        ],
    )?;
    record.copy(&mut settings, &["default_ttl/ns", "max_ttl/ns"])?;
    record.finish()?;
    out.write(ROLES, &format!("roles/{name}"), settings)
}

fn static_role(
    name: &str,
    mut record: Record,
    wal: &[Unfinished],
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let mut settings = role_fields(&mut record, &[("rotation", "rotation_statements")])?;
    record.copy(&mut settings, &["skip_import_rotation"])?;
    let mut account = record.nested("static_account")?;
    account.copy(&mut settings, &["rotation_schedule", "rotation_window/ns"])?;
    // The parsed form of `rotation_schedule`.
    account.ignore(&["schedule"]);
    let data = dynamic::static_role(name, settings, &mut account, wal, out)?;
    account.finish()?;
    record.finish()?;
    out.import(STATIC_ROLES, "static-role", name, data)
}

pub(super) fn lease(mount: &Mount<'_>, mut internal: Record) -> Result<Json, Error> {
    let role = internal.text("role")?;
    let mut connection = internal.text("db_name")?;
    // Older versions look the connection up in the role.
    if connection.is_empty() {
        let stored = mount.view.record(&format!("role/{role}"))?;
        connection = required(&mut stored.unwrap_or_default(), "db_name")?;
    }
    Ok(json!({
        "connection": connection,
        "role": role,
        "name": required(&mut internal, "username")?,
        "revocation": internal.get::<Vec<String>>("revocation_statements")?,
    }))
}
