//! Settings of a connection. The names are Vault's.

use super::fields::INERT_DETAILS;
use super::plugin_settings::{self, PluginSettings};
use crate::rotation::Schedule;
use crate::support::input;
use holdfast_connectors::database::plugin::Database;
use holdfast_connectors::database::{Server, System};
use holdfast_connectors::plugin::Program;
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::{Appended, Fields, FormatGate, InertFields, Object, Refusal, Stored};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// Maximum number of connections per node and database. A higher `max_open_connections` is capped.
const CONNECTIONS_MAX: i64 = 64;
const CONNECTIONS_USUAL: u32 = 4;
/// Vault's plugins, and the systems that they are for.
const PLUGINS: [(&str, System); 7] = [
    ("postgresql-database-plugin", System::PostgreSql),
    ("mysql-database-plugin", System::MySql),
    ("mysql-aurora-database-plugin", System::MySql),
    ("mysql-rds-database-plugin", System::MySql),
    ("mysql-legacy-database-plugin", System::MySql),
    ("redis-database-plugin", System::Redis),
    ("valkey-database-plugin", System::Redis),
];

/// Stored connections can have this name. They use the PostgreSQL driver, but create no accounts.
const REDSHIFT: &str = "redshift-database-plugin";

/// Refuses Redshift, which lacks the catalogs that revocation needs. `field` has the plugin's name.
pub fn check_supported(field: &str, plugin: &str) -> Result<(), Refusal> {
    if plugin != REDSHIFT {
        return Ok(());
    }
    let text = "redshift-database-plugin is not supported; register a Redshift plugin under another name, or use postgresql-database-plugin if the server is PostgreSQL";
    Err(Refusal::field(field, text))
}

/// Vault shows the details that were written, also with a zero value. The members of a connection
/// do not tell these from absent ones.
const AS_WRITTEN: [&str; 12] = [
    "disable_escaping",
    "max_connection_lifetime",
    "max_idle_connections",
    "max_open_connections",
    "password_authentication",
    "tls",
    "tls_ca",
    "tls_certificate",
    "tls_server_name",
    "tls_skip_verify",
    "username",
    "username_template",
];

/// The names of the built-in plugins.
pub fn database_plugins() -> impl Iterator<Item = &'static str> {
    PLUGINS.iter().map(|(name, _)| *name)
}

/// A connection. Has no `Debug`, because it contains passwords.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Connection {
    pub(super) plugin_name: String,
    pub(super) plugin_version: String,
    pub(super) connection_url: String,
    host: String,
    port: u16,
    pub(super) username: String,
    pub(super) password: String,
    /// The password that a rotation is setting. It may be valid already.
    pub(super) next_password: String,
    pub(super) allowed_roles: Vec<String>,
    pub(super) root_statements: Vec<String>,
    pub(super) password_policy: String,
    username_template: String,
    password_authentication: String,
    max_open_connections: u32,
    tls: bool,
    tls_ca: String,
    tls_certificate: String,
    private_key: String,
    tls_skip_verify: bool,
    /// The connection was deleted. It is kept until the leases of its accounts end.
    pub(super) deleted: bool,
    reassign_owned_to: String,
    /// `none`, or empty.
    persistence_mode: String,
    /// `rotation_period`, or `rotation_schedule` and `rotation_window`.
    pub(super) rotation_schedule: Option<Schedule>,
    disable_automated_rotation: bool,
    /// `verify_connection` is false.
    pub(super) unverified: bool,
    inert_fields: InertFields,
    tls_server_name: String,
    pub(super) skip_import_rotation: bool,
    /// All parameters of a MySQL address apply. Before format 4 only `tls` did, and a stored
    /// address must keep working until it is written again.
    uses_parameters: bool,
    /// Those of [`AS_WRITTEN`] that were written: names, and values as JSON.
    written: Vec<(String, String)>,
    /// For an external plugin: its [`PluginSettings`] as JSON.
    plugin_settings: String,
}

impl Stored for Connection {
    const VERSION: u8 = 4;
    const APPENDED: &'static [Appended] = &[
        Appended {
            format: FormatGate::DATABASE_CONNECTION_OPTIONS,
            members: &[
                "reassign_owned_to",
                "persistence_mode",
                "rotation_schedule",
                "disable_automated_rotation",
                "unverified",
                "inert_fields",
            ],
        },
        Appended {
            format: FormatGate::DATABASE_PARAMETERS,
            members: &["tls_server_name", "skip_import_rotation", "uses_parameters", "written"],
        },
        Appended { format: FormatGate::DATABASE_PLUGINS, members: &["plugin_settings"] },
    ];
}

impl Connection {
    /// Changes what the fields contain.
    pub(super) fn update(&mut self, fields: &Fields) -> Result<(), Refusal> {
        let before = self.clone();
        for (field, target) in [
            ("plugin_name", &mut self.plugin_name),
            ("plugin_version", &mut self.plugin_version),
            ("connection_url", &mut self.connection_url),
            ("username", &mut self.username),
            ("password_policy", &mut self.password_policy),
            ("username_template", &mut self.username_template),
        ] {
            input::text(fields, field, target)?;
        }
        // If the password is the same, a rotation in progress may still set the next one.
        if fields.text("password").is_some_and(|given| given != self.password) {
            input::text(fields, "password", &mut self.password)?;
            self.next_password.clear();
        }
        input::list(fields, "allowed_roles", &mut self.allowed_roles)?;
        super::statements(fields, "root_rotation_statements", &mut self.root_statements)?;
        for (field, target) in [
            ("skip_static_role_import_rotation", &mut self.skip_import_rotation),
            ("disable_automated_rotation", &mut self.disable_automated_rotation),
        ] {
            input::flag(fields, field, target);
        }
        if let Some(number) = fields.integer("max_open_connections") {
            // Vault's clients send 0 for the default and -1 for no limit.
            let number = if number < 0 { CONNECTIONS_MAX } else { number };
            self.max_open_connections =
                u32::try_from(number.min(CONNECTIONS_MAX)).unwrap_or_default();
        }
        if !before.plugin_name.is_empty() && before.is_external() != self.is_external() {
            let text = "cannot change between a built-in and an external plugin, whose settings differ; delete the connection and write it again";
            return Err(Refusal::field("plugin_name", text));
        }
        let is_moved = if self.is_external() {
            self.update_external(fields, &before)?
        } else {
            self.update_built_in(fields)?;
            self.address() != before.address()
        };
        fields.check_moved("password", !before.password.is_empty(), is_moved)?;
        self.rotation_schedule = Schedule::update_optional(self.rotation_schedule.take(), fields)?;
        self.check()
    }

    fn address(&self) -> (&str, &str, u16) {
        (self.connection_url.as_str(), self.host.as_str(), self.port)
    }

    /// Returns whether the plugin may now connect to another address.
    fn update_external(&mut self, fields: &Fields, before: &Self) -> Result<bool, Refusal> {
        let mut settings = PluginSettings::parse(&self.plugin_settings);
        let is_moved = settings.update(fields)? || self.plugin_name != before.plugin_name;
        settings.check_moved(fields, is_moved)?;
        self.plugin_settings = settings.into_text()?;
        Ok(is_moved)
    }

    fn update_built_in(&mut self, fields: &Fields) -> Result<(), Refusal> {
        for (field, target) in [
            ("host", &mut self.host),
            ("password_authentication", &mut self.password_authentication),
            ("tls_certificate", &mut self.tls_certificate),
            ("tls_server_name", &mut self.tls_server_name),
            ("private_key", &mut self.private_key),
            ("reassign_owned_to", &mut self.reassign_owned_to),
            ("persistence_mode", &mut self.persistence_mode),
        ] {
            input::text(fields, field, target)?;
        }
        for field in ["tls_certificate", "private_key", "tls_certificate_key"] {
            holdfast_keys::check_client_pem(fields.text(field).unwrap_or_default())
                .map_err(input::pem_error(field))?;
        }
        if fields.has("tls_certificate_key") {
            input::text(fields, "tls_certificate_key", &mut self.private_key)?;
            self.tls_certificate.clear();
        }
        input::flag(fields, "tls", &mut self.tls);
        input::flag(fields, "tls_skip_verify", &mut self.tls_skip_verify);
        self.update_ca(fields)?;
        if let Some(port) = fields.integer("port") {
            let port = u16::try_from(port).ok().filter(|port| *port > 0);
            self.port = port.ok_or_else(|| Refusal::field("port", "must be 1 to 65535"))?;
        }
        self.inert_fields.update(&INERT_DETAILS, fields);
        Ok(())
    }

    fn update_ca(&mut self, fields: &Fields) -> Result<(), Refusal> {
        if self.may_use_tls() {
            input::ca_pem(fields, "tls_ca", &mut self.tls_ca)
        } else {
            input::text(fields, "tls_ca", &mut self.tls_ca)
        }
    }

    /// Whether the connection may use TLS. Without TLS, Vault does not read the CA, and Terraform
    /// sends `0` for it.
    fn may_use_tls(&self) -> bool {
        self.tls || !self.connection_url.is_empty() || self.system() != Some(System::Redis)
    }

    /// The part of [`Self::update`] that needs format 4, although the request worked before.
    pub(super) fn remember(&mut self, fields: &Fields) {
        self.uses_parameters |=
            fields.has("connection_url") && self.system() == Some(System::MySql);
        for name in AS_WRITTEN {
            let Some(value) = fields.get(name) else {
                continue;
            };
            self.written.retain(|(known, _)| known != name);
            // The members have all other texts.
            if fields.text(name).is_none_or(str::is_empty) {
                self.written.push((name.to_owned(), value.to_json().to_string()));
            }
        }
    }

    /// Whether the address is a URL with a password in place of the placeholder.
    pub(super) fn has_password_in_url(&self) -> bool {
        url::Url::parse(&self.connection_url).is_ok_and(|url| url.password().is_some())
            && !self.connection_url.contains("{{password}}")
    }

    fn check(&self) -> Result<(), Refusal> {
        if !["", "none"].contains(&self.persistence_mode.as_str()) {
            let text =
                "must be none, or empty to use ACL SAVE or CONFIG REWRITE as Redis is configured";
            return Err(Refusal::field("persistence_mode", text));
        }
        let methods = ["", "scram-sha-256", "password"];
        if !methods.contains(&self.password_authentication.as_str()) {
            let text = "must be scram-sha-256 or password";
            return Err(Refusal::field("password_authentication", text));
        }
        if self.system() != Some(System::PostgreSql) && !self.reassign_owned_to.is_empty() {
            return Err(Refusal::field("reassign_owned_to", "is only for PostgreSQL"));
        }
        match self.active_schedule() {
            Some(_) => self.check_can_rotate(),
            None => Ok(()),
        }
    }

    /// When the account's own password is rotated; `None` if only on request.
    pub(super) fn active_schedule(&self) -> Option<&Schedule> {
        self.rotation_schedule.as_ref().filter(|_| !self.disable_automated_rotation)
    }

    pub(super) fn check_can_rotate(&self) -> Result<(), Refusal> {
        let url = self.connection_url.as_str();
        let in_url = !url.contains("{{password}}")
            && match self.system() {
                Some(system) => system != System::Redis,
                None => plugin_settings::masked(url) != url,
            };
        if self.username.is_empty() || self.password.is_empty() || in_url {
            let text = "rotation needs the fields username and password, and {{password}} in the connection_url";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        Ok(())
    }

    /// Warns about statements for anything but the creation of a Redis account. Vault's plugin ignores them too.
    pub(super) fn unused_statements(&self, lists: &[&Vec<String>]) -> Option<String> {
        let text = "Redis takes only creation_statements, which are ACL rules; the other statements have no effect";
        let has_any = lists.iter().copied().flatten().any(|one| !one.is_empty());
        (has_any && self.system() == Some(System::Redis)).then(|| text.to_owned())
    }

    /// Whether `tls` is set where the `connection_url` decides instead.
    pub(super) fn ignores_tls(&self) -> bool {
        self.tls && !self.connection_url.is_empty() && !self.connection_url.starts_with("rediss:")
    }

    /// `None` for an external plugin.
    pub(super) fn system(&self) -> Option<System> {
        if self.plugin_name == REDSHIFT {
            return Some(System::PostgreSql);
        }
        PLUGINS.iter().find(|(name, _)| *name == self.plugin_name).map(|(_, system)| *system)
    }

    pub(super) fn is_external(&self) -> bool {
        self.system().is_none()
    }

    /// The passwords that may be valid: at least one.
    fn passwords(&self) -> Vec<Zeroizing<String>> {
        let passwords = [&self.password, &self.next_password].into_iter();
        let given = passwords.filter(|password| !password.is_empty());
        let mut passwords: Vec<_> = given.cloned().map(Zeroizing::new).collect();
        if passwords.is_empty() {
            passwords.push(Zeroizing::default());
        }
        passwords
    }

    const fn connections_max(&self) -> usize {
        match self.max_open_connections {
            0 => CONNECTIONS_USUAL as usize,
            number => number as usize,
        }
    }

    /// The settings for an external plugin.
    pub(super) fn database(&self, program: Program) -> Database {
        let settings = PluginSettings::parse(&self.plugin_settings);
        Database {
            program,
            secrets: settings.secrets(),
            settings: settings.into_object(),
            passwords: self.passwords(),
            verifies: !self.unverified,
            connections_max: self.connections_max(),
        }
    }

    /// The settings for a built-in driver; `None` for an external plugin.
    pub(super) fn server(&self) -> Option<Server> {
        let system = self.system()?;
        let url = if system == System::Redis && self.connection_url.is_empty() {
            let scheme = if self.tls { "rediss" } else { "redis" };
            let port = if self.port == 0 { 6379 } else { self.port };
            format!("{scheme}://{}:{port}", self.host)
        } else {
            self.connection_url.clone()
        };
        let client_pem = [self.tls_certificate.as_str(), &self.private_key].join("\n");
        Some(Server {
            system,
            url,
            username: self.username.clone(),
            passwords: self.passwords(),
            ca_pem: if self.may_use_tls() { self.tls_ca.clone() } else { String::new() },
            client_pem: client_pem.trim().to_owned(),
            tls_name: self.tls_server_name.clone(),
            uses_parameters: self.uses_parameters,
            insecure: self.tls_skip_verify,
            // Redshift does not know SCRAM.
            plain_passwords: self.password_authentication == "password"
                || self.plugin_name == REDSHIFT,
            connections_max: self.connections_max(),
            reassign_owned_to: self.reassign_owned_to.clone(),
            saves_accounts: self.persistence_mode != "none",
        })
    }

    /// The template for names of new accounts.
    pub(super) fn template(&self) -> &str {
        let usual = match (self.system(), self.plugin_name.as_str()) {
            (Some(System::PostgreSql), _) => {
                "{{ printf \"v-%s-%s-%s-%s\" (.DisplayName | truncate 8) (.RoleName | truncate 8) (random 20) (unix_time) | truncate 63 }}"
            }
            (Some(System::MySql), "mysql-legacy-database-plugin") => {
                "{{ printf \"v-%s-%s\" (.RoleName | truncate 4) (random 20) | truncate 16 }}"
            }
            (Some(System::MySql), _) => {
                "{{ printf \"v-%s-%s-%s-%s\" (.DisplayName | truncate 10) (.RoleName | truncate 10) (random 20) (unix_time) | truncate 32 }}"
            }
            (Some(System::Redis), _) => {
                "{{ printf \"V_%s_%s_%s_%s\" (.DisplayName | uppercase | truncate 64) (.RoleName | uppercase | truncate 64) (random 20 | uppercase) (unix_time) | truncate 200 }}"
            }
            // The system is unknown, so the name needs no quotes and fits Oracle's 30 characters.
            (None, _) => {
                "{{ printf \"v_%s_%s_%s\" (.DisplayName | truncate 6) (.RoleName | truncate 6) (random 14) | replace \"-\" \"_\" | replace \".\" \"_\" | replace \"@\" \"_\" | lowercase }}"
            }
        };
        match self.username_template.as_str() {
            "" => usual,
            own => own,
        }
    }

    fn details(&self) -> Object {
        if self.is_external() {
            return PluginSettings::parse(&self.plugin_settings).shown();
        }
        let mut details = Object::new();
        for (name, text) in [
            ("connection_url", without_password(&self.connection_url)),
            ("host", self.host.clone()),
            ("username", self.username.clone()),
            ("username_template", self.username_template.clone()),
            ("password_authentication", self.password_authentication.clone()),
            ("tls_ca", self.tls_ca.clone()),
            ("tls_server_name", self.tls_server_name.clone()),
            ("tls_certificate", self.tls_certificate.clone()),
            ("reassign_owned_to", self.reassign_owned_to.clone()),
            ("persistence_mode", self.persistence_mode.clone()),
        ] {
            if !text.is_empty() {
                details.insert(name.to_owned(), text.into());
            }
        }
        for (name, number) in
            [("port", u32::from(self.port)), ("max_open_connections", self.max_open_connections)]
        {
            if number > 0 {
                details.insert(name.to_owned(), number.into());
            }
        }
        for (name, flag) in [("tls", self.tls), ("tls_skip_verify", self.tls_skip_verify)] {
            if flag {
                details.insert(name.to_owned(), flag.into());
            }
        }
        // Vault shows only the details that were written.
        let mut inert = json!({});
        self.inert_fields.show(&INERT_DETAILS, &mut inert);
        for field in &INERT_DETAILS {
            let value = inert[field.name].take();
            if field.default().as_ref() != Some(&value) {
                details.insert(field.name.to_owned(), value);
            }
        }
        for (name, json) in &self.written {
            let value = serde_json::from_str(json).unwrap_or_default();
            details.insert(name.clone(), value);
        }
        if self.system() == Some(System::Redis) {
            for (own, of_plugin) in [("tls_ca", "ca_cert"), ("tls_skip_verify", "insecure_tls")] {
                if let Some(value) = details.get(own).cloned() {
                    details.insert(of_plugin.to_owned(), value);
                }
            }
        }
        details
    }

    pub(super) fn show(&self) -> Json {
        let mut shown = json!({
            "allowed_roles": self.allowed_roles,
            "connection_details": self.details(),
            "disable_automated_rotation": self.disable_automated_rotation,
            "password_policy": self.password_policy,
            "plugin_name": self.plugin_name,
            "plugin_version": self.plugin_version,
            "root_credentials_rotate_statements": self.root_statements,
            "rotation_period": 0,
            "rotation_policy": "",
            "rotation_schedule": "",
            "rotation_window": 0,
            "skip_static_role_import_rotation": self.skip_import_rotation,
            "verify_connection": !self.unverified,
        });
        if let (Some(schedule), Some(data)) = (&self.rotation_schedule, shown.as_object_mut()) {
            schedule.show(data);
        }
        if self.is_external() && !self.plugin_version.is_empty() {
            shown["running_plugin_version"] = self.plugin_version.as_str().into();
        }
        shown
    }
}

/// Replaces the passwords in an address by `xxxxx`, as Vault does in URLs.
pub(super) fn without_password(url: &str) -> String {
    let mut shown = String::new();
    let mut rest = url;
    while let Some((start, value)) = rest.split_once("password=") {
        let quoted = value.strip_prefix('\'').and_then(|text| text.find('\''));
        let end = quoted.map_or_else(|| value.find([' ', '&']), |end| Some(end + 2));
        let (value, after) = value.split_at(end.unwrap_or(value.len()));
        let value = if value.trim_matches('\'') == "{{password}}" { value } else { "xxxxx" };
        shown.extend([start, "password=", value]);
        rest = after;
    }
    shown.push_str(rest);
    without_account_password(&shown)
}

fn without_account_password(url: &str) -> String {
    let Some((account, address)) = url.rsplit_once('@') else {
        return url.to_owned();
    };
    let start = account.find("://").map_or(0, |scheme| scheme + 3);
    match account[start..].split_once(':') {
        Some((name, password)) if password != "{{password}}" => {
            format!("{}{name}:xxxxx@{address}", &account[..start])
        }
        _ => url.to_owned(),
    }
}

/// The password in `user:password@host`, with or without a scheme.
fn password_in(url: &str) -> Option<&str> {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    Some(rest.rsplit_once('@')?.0.split_once(':')?.1)
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    let mut found = Vec::new();
    for (name, connection) in scan.records::<Connection>(ctx, "config")? {
        let path = format!("config/{name}");
        let url = connection.connection_url.as_str();
        let has_password = !url.contains("{{password}}") && plugin_settings::masked(url) != url;
        let others = [
            // Only the password, so that a connection that shares it is recognized.
            has_password.then(|| password_in(url).unwrap_or(url)),
            Some(&*connection.private_key),
            connection.password.is_empty().then_some(&*connection.plugin_settings),
        ];
        let password = HeldSecret::connection(&path, [&connection.password]);
        let others = HeldSecret::connection(path, others.into_iter().flatten());
        if connection.deleted {
            found.extend(
                [password, others]
                    .map(|held| held.note("was deleted, which does not end it in its own system")),
            );
            continue;
        }
        found.push(match connection.check_can_rotate() {
            Ok(()) => password.rotated_by(format!("rotate-root/{name}")),
            Err(_) => password,
        });
        found.push(others.note("a credential other than `password`"));
    }
    Ok(found)
};

#[cfg(test)]
mod tests {
    use super::{Connection, database_plugins, without_password};
    use crate::support::template;

    #[test]
    fn stored_redshift_connection_keeps_its_driver_and_settings() {
        let connection = Connection {
            plugin_name: super::REDSHIFT.to_owned(),
            username: "admin".to_owned(),
            ..Connection::default()
        };
        assert!(connection.server().is_some());
        assert_eq!(connection.show()["connection_details"]["username"], "admin");
    }

    #[test]
    fn usual_names_are_unique() {
        for plugin in database_plugins().chain(["external"]) {
            let connection = Connection { plugin_name: plugin.to_owned(), ..Connection::default() };
            let checked = template::check(connection.template());
            assert!(checked.is_ok(), "{plugin}");
        }
    }

    #[test]
    fn passwords_in_addresses_are_hidden() {
        for (url, expected) in [
            (
                "postgresql://{{username}}:{{password}}@h/d",
                "postgresql://{{username}}:{{password}}@h/d",
            ),
            ("postgresql://u:canary@h:5432/d", "postgresql://u:xxxxx@h:5432/d"),
            (
                "postgres://u:canary@h/d?sslpassword=canary&password=canary",
                "postgres://u:xxxxx@h/d?sslpassword=xxxxx&password=xxxxx",
            ),
            ("u:can@ary:x@tcp(h:3306)/", "u:xxxxx@tcp(h:3306)/"),
            ("host=h password=canary dbname=d", "host=h password=xxxxx dbname=d"),
            ("host=h password='can ary' dbname=d", "host=h password=xxxxx dbname=d"),
            ("postgresql://h/d?user=u&password=canary", "postgresql://h/d?user=u&password=xxxxx"),
        ] {
            assert_eq!(without_password(url), expected);
        }
    }
}
