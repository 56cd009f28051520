//! The settings of a connection that an external plugin gets.
//!
//! Their meaning is unknown here. So any of them may be an address, and one is taken for a secret
//! if its name or its value looks like one.

use super::fields::FIELDS;
use super::settings::without_password;
use holdfast_contract::{Field, Fields, Object, Refusal};
use serde_json::Value as Json;

/// Maximum total size of a connection's settings for an external database plugin in bytes.
const SETTINGS_BYTES_MAX: usize = 256 * 1024;

/// The fields of the engine itself, and the password, which rotations replace.
const NOT_PASSED: [&str; 13] = [
    "allowed_roles",
    "disable_automated_rotation",
    "name",
    "password",
    "password_policy",
    "plugin_name",
    "plugin_version",
    "root_rotation_statements",
    "rotation_period",
    "rotation_schedule",
    "rotation_window",
    "skip_static_role_import_rotation",
    "verify_connection",
];

/// The settings that are known to have no effect on where a plugin connects. `username` is not among
/// them: plugins insert it into the address, where `a;server=b` or `a@b/` names another host.
const NO_ADDRESS: [&str; 7] = [
    "backend",
    "connect_timeout",
    "max_connection_lifetime",
    "max_idle_connections",
    "max_open_connections",
    "socket_timeout",
    "username_template",
];

/// Parts of the names of secrets.
const SECRET_WORDS: [&str; 9] = [
    "credential",
    "passphrase",
    "passwd",
    "password",
    "pem_bundle",
    "pem_json",
    "pwd",
    "secret",
    "token",
];

const MASK: &str = "xxxxx";

/// The settings that are passed to an external plugin. Has no `Debug`, because it contains secrets.
pub(super) struct PluginSettings(Object);

impl PluginSettings {
    /// From the result of [`Self::into_text`], or from an empty text.
    pub(super) fn parse(stored: &str) -> Self {
        Self(serde_json::from_str(stored).unwrap_or_default())
    }

    pub(super) fn into_text(self) -> Result<String, Refusal> {
        let text = Json::from(self.0).to_string();
        if text.len() > SETTINGS_BYTES_MAX {
            return Err(Refusal::Invalid(format!(
                "the settings for the plugin have more than {SETTINGS_BYTES_MAX} bytes"
            )));
        }
        Ok(text)
    }

    pub(super) fn into_object(self) -> Object {
        self.0
    }

    /// Takes the settings in a request; `null` removes one that is not a declared field. Returns
    /// whether one has changed that may be an address.
    pub(super) fn update(&mut self, fields: &Fields) -> Result<bool, Refusal> {
        let before = self.0.clone();
        let passed = FIELDS.iter().filter(|one| !NOT_PASSED.contains(&one.name));
        for field in passed {
            if let Some(value) = fields.get(field.name) {
                for name in self.names_of(field, fields) {
                    self.0.insert(name.to_owned(), value.to_json());
                }
            }
        }
        // Clients repeat the connection's name in the body.
        for (name, value) in fields.payload().iter().filter(|(name, _)| *name != "name") {
            // Plugins ignore case, so `Password` would replace what a rotation has set.
            if let Some(field) = FIELDS.iter().find(|field| field.is_called(name)) {
                return Err(Refusal::field(field.name, "must be written in lower case"));
            }
            if value.is_null() {
                self.0.shift_remove(name);
            } else {
                self.0.insert(name.clone(), value.clone());
            }
        }
        let mut names = before.keys().chain(self.0.keys());
        Ok(names.any(|name| {
            !NO_ADDRESS.contains(&name.as_str()) && before.get(name) != self.0.get(name)
        }))
    }

    /// The names under which the plugin gets a field: a plugin knows `ca_cert` or `tls_ca`, not both.
    fn names_of(&self, field: &Field, fields: &Fields) -> Vec<&'static str> {
        let all = || field.older.iter().copied().chain([field.name]);
        let written = all().filter(|name| fields.written(name).is_some());
        let mut names: Vec<&'static str> = written.collect();
        // The name of an empty value is not known.
        if names.is_empty() {
            names.extend(all().filter(|name| self.0.contains_key(*name)));
        }
        if names.is_empty() {
            names.push(field.name);
        }
        names
    }

    /// [`Fields::check_moved`] for all secrets among the settings.
    pub(super) fn check_moved(&self, fields: &Fields, is_moved: bool) -> Result<(), Refusal> {
        for (name, value) in &self.0 {
            let is_stored = !secrets_in(name, value).is_empty();
            let is_given = fields.payload().contains_key(name) || fields.written(name).is_some();
            fields.check_moved(name, is_stored && !is_given, is_moved)?;
        }
        Ok(())
    }

    /// The texts that errors must not contain.
    pub(super) fn secrets(&self) -> Vec<String> {
        self.0.iter().flat_map(|(name, value)| secrets_in(name, value)).collect()
    }

    /// The settings without their secrets.
    pub(super) fn shown(&self) -> Object {
        shown_members(&self.0, &mut Vec::new())
    }
}

fn secrets_in(name: &str, value: &Json) -> Vec<String> {
    let mut secrets = Vec::new();
    drop(shown_value(name, value, &mut secrets));
    secrets.retain(|secret| !secret.is_empty());
    secrets
}

fn shown_members(members: &Object, secrets: &mut Vec<String>) -> Object {
    let shown = members
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), shown_value(name, value, secrets)?)));
    shown.collect()
}

/// What a read shows of a value. Adds what it hides to `secrets`.
fn shown_value(name: &str, value: &Json, secrets: &mut Vec<String>) -> Option<Json> {
    let is_key = value.as_str().is_some_and(|text| text.contains("PRIVATE KEY"));
    if is_key || (is_secret_name(name) && !value.is_boolean()) {
        add_texts(value, secrets);
        return None;
    }
    Some(match value {
        Json::String(text)
            if name == "connection_url" || text.contains("://") || text.contains('=') =>
        {
            let shown = masked(text);
            secrets.extend(hidden_part(text, &shown).map(str::to_owned));
            shown.into()
        }
        Json::Array(items) => {
            items.iter().filter_map(|item| shown_value(name, item, secrets)).collect()
        }
        Json::Object(members) => shown_members(members, secrets).into(),
        other => other.clone(),
    })
}

fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_secret = name.ends_with("key") || SECRET_WORDS.iter().any(|word| name.contains(*word));
    is_secret && !["password_authentication", "public_key"].contains(&name.as_str())
}

fn add_texts(value: &Json, texts: &mut Vec<String>) {
    match value {
        Json::String(text) => texts.push(text.clone()),
        Json::Number(number) => texts.push(number.to_string()),
        Json::Array(items) => items.iter().for_each(|item| add_texts(item, texts)),
        Json::Object(members) => members.values().for_each(|item| add_texts(item, texts)),
        Json::Null | Json::Bool(_) => {}
    }
}

/// The text from the first to the last password that [`masked`] has replaced.
fn hidden_part<'a>(text: &'a str, shown: &str) -> Option<&'a str> {
    let ((start, _), (_, end)) = (shown.split_once(MASK)?, shown.rsplit_once(MASK)?);
    let part = text.strip_prefix(start)?.strip_suffix(end)?;
    (text != shown).then_some(part)
}

/// Replaces the passwords in an address, which can also have SQL Server's form, `a=b;Password=c`.
pub(super) fn masked(address: &str) -> String {
    let Some((first, _)) = address.split_once(';') else {
        return masked_url(address);
    };
    let address = if first.contains('=') && !first.contains("://") {
        address.to_owned()
    } else {
        masked_url(address)
    };
    let mut shown = Vec::new();
    for pair in address.split(';') {
        let plain = |c: char| c.is_ascii_alphanumeric() || " _".contains(c);
        let is_secret = |name: &str| name.chars().all(plain) && is_secret_name(name.trim());
        match pair.split_once('=').filter(|(name, _)| is_secret(name)) {
            None => shown.push(without_password(pair)),
            Some((_, "{{password}}")) => shown.push(pair.to_owned()),
            Some((name, value)) => {
                shown.push(format!("{name}={MASK}"));
                // A quoted value can contain semicolons.
                if value.trim_start().starts_with(['{', '"', '\'']) {
                    break;
                }
            }
        }
    }
    shown.join(";")
}

/// Also for Oracle's form, `name/password@host`.
fn masked_url(address: &str) -> String {
    if let Some((account, host)) = address.rsplit_once('@')
        && let Some((name, password)) = account.split_once('/')
        && !name.is_empty()
        && !name.contains([':', '='])
        && password != "{{password}}"
    {
        return format!("{name}/{MASK}@{host}");
    }
    masked_query(&without_password(address))
}

/// For parameters such as MongoDB's `tlsCertificateKeyFilePassword`.
fn masked_query(address: &str) -> String {
    let Some((start, query)) = address.split_once('?') else {
        return address.to_owned();
    };
    let pairs = query.split('&').map(|pair| match pair.split_once('=') {
        Some((name, value)) if is_secret_name(name) && !value.starts_with("{{password}}") => {
            format!("{name}={MASK}")
        }
        _ => pair.to_owned(),
    });
    format!("{start}?{}", pairs.collect::<Vec<_>>().join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn passwords_in_addresses_are_masked() {
        for (address, expected) in [
            ("mongodb://u:can;ary@h/d", "mongodb://u:xxxxx@h/d"),
            ("server=tcp:h;PWD=can ary;a=b", "server=tcp:h;PWD=xxxxx;a=b"),
            ("server=h;Password={can;ary}", "server=h;Password=xxxxx"),
            ("a=u@h;password={{password}};b", "a=u@h;password={{password}};b"),
            ("db://h;Password=canary", "db://h;Password=xxxxx"),
            ("db://h?keyPassword=canary&a=b", "db://h?keyPassword=xxxxx&a=b"),
            ("u/canary@h:1521/d", "u/xxxxx@h:1521/d"),
            ("{{username}}/{{password}}@h/d", "{{username}}/{{password}}@h/d"),
        ] {
            assert_eq!(masked(address), expected);
        }
    }

    #[test]
    fn secrets_are_not_shown_and_are_known_for_errors() {
        let stored = json!({
            "url": "https://u:canary1@h", "api_key": "canary2", "use_token": true, "public_key": "p",
            "tls": { "Secret": ["canary3"], "pem": "-----BEGIN PRIVATE KEY-----", "port": 1 },
        });
        let settings = PluginSettings::parse(&stored.to_string());
        let expected = json!({
            "url": "https://u:xxxxx@h", "use_token": true, "public_key": "p", "tls": { "port": 1 },
        });
        assert_eq!(Json::from(settings.shown()), expected);
        let key = "-----BEGIN PRIVATE KEY-----";
        assert_eq!(settings.secrets(), ["canary1", "canary2", "canary3", key]);
    }
}
