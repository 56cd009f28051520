//! Configuration keys from environment variables: `HOLDFAST_LOG_LEVEL` overrides `log.level`.
//!
//! Errors name the variable and never contain its value, which can be a credential.

mod keys;
#[cfg(test)]
mod tests;

use super::{Config, ConfigError};
use keys::{Key, Meaning, Shape};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::path::PathBuf;
use toml::{Table, Value};

/// Vault's variables. Each applies unless the one with `HOLDFAST_` in its place is set.
const OF_VAULT: [&str; 2] = ["VAULT_LOG_FORMAT", "VAULT_LOG_LEVEL"];
/// Vault's log formats and levels that have another name here.
const WORDS_OF_VAULT: [(&str, &str); 4] =
    [("standard", "text"), ("notice", "info"), ("warning", "warn"), ("err", "error")];
/// Variables of other commands that begin as those of a section do.
const OF_OTHER_COMMANDS: [&str; 1] = ["HOLDFAST_LOG_FILE"];

/// The key, with dots, that an environment variable sets; `None` for other variables.
#[must_use]
pub fn key_of_variable(name: &str) -> Option<String> {
    match keys::meaning(name) {
        Meaning::Key(key) => Some(key.path.join(".")),
        Meaning::Misspelled(_) | Meaning::Unrelated => None,
    }
}

/// The names of this process's environment variables that set configuration keys.
#[must_use]
pub fn variables_in_use() -> Vec<String> {
    Environment::of_process().settings.into_iter().map(|setting| setting.name).collect()
}

/// The value of `node.data_dir` in this process's environment. It can be relative.
pub(crate) fn data_dir_from_environment() -> Option<PathBuf> {
    from_environment(&["node", "data_dir"]).map(PathBuf::from)
}

/// The text of the variable that sets a key in this process's environment.
pub(crate) fn from_environment(key: &[&str]) -> Option<String> {
    let mut settings = Environment::of_process().settings.into_iter();
    Some(settings.find(|setting| setting.key.path == key)?.text)
}

/// A variable that sets a key. It has no `Debug`, because of its value.
struct Setting {
    name: String,
    key: Key,
    text: String,
}

/// The variables that concern the configuration.
#[derive(Default)]
pub(super) struct Environment {
    /// A table comes before the keys within it.
    settings: Vec<Setting>,
    /// Names that begin as those of a section do but set no key, each with advice.
    ignored: Vec<(String, String)>,
}

impl Environment {
    pub(super) fn of_process() -> Self {
        Self::new(std::env::vars_os().filter_map(|(name, text)| {
            Some((name.into_string().ok()?, text.to_string_lossy().into_owned()))
        }))
    }

    fn new(variables: impl Iterator<Item = (String, String)>) -> Self {
        // Templates set variables that may be empty, and files in Secrets end with a line break.
        let variables: BTreeMap<String, String> = variables
            .map(|(name, text)| (name, text.trim().to_owned()))
            .filter(|(name, text)| !text.is_empty() && !is_service_link(name, text))
            .filter(|(name, _)| !OF_OTHER_COMMANDS.contains(&name.as_str()))
            .collect();
        let mut environment = Self::default();
        for (name, text) in &variables {
            let own_name = if OF_VAULT.contains(&name.as_str()) {
                name.replacen("VAULT", "HOLDFAST", 1)
            } else {
                name.clone()
            };
            if own_name != *name && variables.contains_key(&own_name) {
                continue;
            }
            match keys::meaning(&own_name) {
                // Start scripts that are older than these variables keep a node's name in it, as Vault's IDs are names.
                Meaning::Key(key) if key.path == ["node", "id"] && text.parse::<i64>().is_err() => {
                    let advice = "must be an integer to set node.id".to_owned();
                    environment.ignored.push((name.clone(), advice));
                }
                Meaning::Key(key) => environment.settings.push(Setting {
                    name: name.clone(),
                    key,
                    text: text.clone(),
                }),
                Meaning::Misspelled(advice) => environment.ignored.push((name.clone(), advice)),
                Meaning::Unrelated => {}
            }
        }
        environment
    }

    /// Parses a configuration, with the keys of the variables in place of its own. `in_file` makes
    /// the error for a fault of the text.
    pub(super) fn parse(
        &self,
        text: &str,
        in_file: impl Fn(String) -> ConfigError,
    ) -> Result<Config, ConfigError> {
        let mut table = text
            .parse::<Table>()
            .map_err(|error| in_file(error.to_string().trim_end().to_owned()))?;
        for setting in &self.settings {
            let value = setting.value().map_err(|why| setting.error(why))?;
            insert(&mut table, &setting.key.path, value);
        }
        let merged = Value::Table(table);
        let ignored_variables = (self.ignored.iter())
            .filter(|(name, _)| !names_variable(&merged, name))
            .map(|(name, advice)| format!("{name}: {advice}"))
            .collect();
        let config = serde_path_to_error::deserialize::<_, Config>(merged).map_err(|error| {
            let (key, message) = (error.path().to_string(), error.inner().message());
            for setting in self.settings.iter().rev() {
                let own = setting.key.path.join(".");
                if is_within(&key, &own) {
                    return setting.error(without_value(&own, message));
                }
                // That a table lacks a key is not the fault of its other keys.
                if is_within(&own, &key) && !message.starts_with("missing field") {
                    return setting.error(without_value(&key, message));
                }
            }
            // Only an error in the text itself has a line.
            let with_line = Config::parse(text).err().filter(|found| found.contains(message));
            in_file(with_line.unwrap_or_else(|| format!("{key}: {message}")))
        })?;
        Ok(Config { ignored_variables, ..config })
    }

    /// Adds the name of the variable to the error about a key that it sets.
    pub(super) fn attribute(&self, error: ConfigError) -> ConfigError {
        let ConfigError::Value { key, .. } = &error else {
            return error;
        };
        let sets_key = |setting: &&Setting| is_within(key, &setting.key.path.join("."));
        match self.settings.iter().rfind(sets_key) {
            Some(setting) => setting.error(error.to_string()),
            None => error,
        }
    }
}

impl Setting {
    fn error(&self, message: String) -> ConfigError {
        ConfigError::Variable { name: self.name.clone(), message }
    }

    /// The value in the type of its key, or what it must be.
    fn value(&self) -> Result<Value, String> {
        let text = self.text.as_str();
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return Err("must be UTF-8".to_owned());
        }
        let is_structured = text.starts_with(['[', '{']);
        let boolean = || text.to_ascii_lowercase().parse::<bool>().ok().map(Value::Boolean);
        let integer = || text.parse::<i64>().ok().map(Value::Integer);
        let (value, expected) = match self.key.shape {
            Shape::List | Shape::Any if is_structured => (structured(text), "valid JSON or TOML"),
            Shape::Table => (structured(text), "a table in JSON or TOML"),
            // Errors about files show their paths, so this must not pass for one.
            _ if text.contains(['\n', '\r']) => (None, "one line, not the content of a file"),
            Shape::Text => (Some(Value::from(text)), ""),
            Shape::Any => (boolean().or_else(integer).or(Some(Value::from(text))), ""),
            Shape::Boolean => (boolean(), "true or false"),
            Shape::Integer => (integer(), "an integer"),
            Shape::Number => (text.parse::<f64>().ok().map(Value::Float), "a number"),
            Shape::List => {
                let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
                (Some(Value::Array(items.map(Value::from).collect())), "")
            }
            Shape::Word(words) => {
                let found = word(text, words).map(Value::from);
                return found.ok_or_else(|| format!("must be one of {}", words.join(", ")));
            }
        };
        value.ok_or_else(|| format!("must be {expected}"))
    }
}

fn word(text: &str, words: &[&'static str]) -> Option<&'static str> {
    let find = |text: &str| words.iter().copied().find(|word| word.eq_ignore_ascii_case(text));
    let renamed =
        WORDS_OF_VAULT.into_iter().find(|(of_vault, _)| of_vault.eq_ignore_ascii_case(text));
    find(text).or_else(|| find(renamed?.1))
}

fn structured(text: &str) -> Option<Value> {
    match serde_json::from_str::<Json>(text) {
        Ok(json) => from_json(json),
        Err(_) => text.parse::<Value>().ok(),
    }
}

/// `None` for `null`, which leaves a key unset.
fn from_json(json: Json) -> Option<Value> {
    Some(match json {
        Json::Null => return None,
        Json::Bool(value) => Value::Boolean(value),
        Json::String(value) => Value::String(value),
        Json::Number(number) => match number.as_i64() {
            Some(integer) => Value::Integer(integer),
            None => Value::Float(number.as_f64().unwrap_or(f64::NAN)),
        },
        Json::Array(items) => {
            Value::Array(items.into_iter().map(from_json).collect::<Option<_>>()?)
        }
        Json::Object(members) => {
            let members =
                members.into_iter().filter_map(|(key, value)| Some((key, from_json(value)?)));
            Value::Table(members.collect())
        }
    })
}

/// Sets a key. A table replaces another value on the way to it, such as the `"off"` of `api.tls`.
fn insert(table: &mut Table, path: &[String], value: Value) {
    match path {
        [] => {}
        [key] => drop(table.insert(key.clone(), value)),
        [key, rest @ ..] => {
            let mut inner = match table.remove(key) {
                Some(Value::Table(inner)) => inner,
                _ => Table::new(),
            };
            insert(&mut inner, rest, value);
            table.insert(key.clone(), Value::Table(inner));
        }
    }
}

/// Whether a key with dots is another one, or a part of its value.
fn is_within(key: &str, outer: &str) -> bool {
    let rest = key.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// Whether a key such as a seal's `token_env` names a variable. Its name is the operator's choice.
fn names_variable(value: &Value, name: &str) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| names_variable(item, name)),
        Value::Table(table) => table.iter().any(|(key, value)| {
            (key.ends_with("_env") && value.as_str() == Some(name)) || names_variable(value, name)
        }),
        _ => false,
    }
}

/// Keeps the part of one of serde's messages that comes from the type. The rest can repeat the value.
fn without_value(key: &str, message: &str) -> String {
    let invalid = format!("is not valid for {key}");
    let expected = message.rsplit_once(", expected ").map(|(_, expected)| expected);
    let is_of_value = ["invalid type:", "invalid value:", "unknown variant `"]
        .iter()
        .any(|start| message.starts_with(start));
    match expected {
        _ if message.starts_with("missing field `") => format!("{invalid}: {message}"),
        Some(expected) if message.starts_with("unknown field `") => {
            format!("{invalid}: unknown key, expected {expected}")
        }
        Some(expected) if is_of_value => format!("{invalid}: expected {expected}"),
        _ => format!("{invalid}; see the configuration reference"),
    }
}

/// Whether Kubernetes has set a variable for a Service, such as `HOLDFAST_API_SERVICE_HOST` and
/// `HOLDFAST_API_PORT_8200_TCP_ADDR` for the Service `holdfast-api`.
fn is_service_link(name: &str, text: &str) -> bool {
    const PROTOCOLS: [&str; 3] = ["tcp", "udp", "sctp"];
    let name = name.to_ascii_lowercase();
    let words: Vec<&str> = name.split('_').collect();
    let scheme = text.split_once("://").map_or("", |(scheme, _)| scheme);
    let names_port = |words: &[&str]| match words {
        ["port", number, protocol] => number.parse::<u16>().is_ok() && PROTOCOLS.contains(protocol),
        _ => false,
    };
    words.ends_with(&["service", "host"])
        || words.windows(2).any(|pair| pair == ["service", "port"])
        || words.windows(3).any(names_port)
        || (words.ends_with(&["port"]) && PROTOCOLS.contains(&scheme))
}
