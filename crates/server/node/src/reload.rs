//! Applies the settings of the configuration file that can change while a node runs.

use crate::config::Config;
use crate::telemetry::{log_variables, set_log_level};
use std::path::Path;

/// The keys that need no restart: their section, and how they begin.
const LIVE_KEYS: [(&str, &str); 6] = [
    ("api", "ignore_cluster_proxies"),
    ("log", "level"),
    ("peer", "tls_names"),
    ("api", "x_forwarded_for_"),
    ("api", "proxy_protocol_"),
    ("cluster", "read_lease"),
];

/// Reads the configuration file again and applies its log level. An invalid file changes nothing.
/// Logs the sections that differ from `started`, because they need a restart.
pub fn reload_config(file: &Path, started: &Config) {
    let config = match Config::load(file) {
        Ok(config) => config,
        Err(error) => {
            let error = without_excerpt(&error.to_string());
            tracing::error!(error, "configuration not reloaded, nothing changed");
            return;
        }
    };
    set_log_level(config.log.level);
    tracing::info!(log_level = ?config.log.level, "configuration reloaded");
    log_variables(&config);
    let sections = changed_sections(started, config).join(", ");
    if !sections.is_empty() {
        tracing::warn!(sections, "changed settings need a restart");
    }
}

/// A syntax error quotes its line, which can contain the credentials of a seal.
pub(crate) fn without_excerpt(error: &str) -> String {
    let is_excerpt = |line: &&str| {
        line.trim_start_matches(|c: char| c == ' ' || c.is_ascii_digit()).starts_with('|')
    };
    let lines: Vec<&str> = error.lines().filter(|line| !is_excerpt(line)).collect();
    lines.join(": ")
}

/// The sections with changes that need a restart.
pub(crate) fn changed_sections(started: &Config, mut config: Config) -> Vec<String> {
    if config.cluster.members_file.is_some() {
        // The node itself keeps that file up to date.
        config.cluster.members.clone_from(&started.cluster.members);
    }
    // It needs no restart, and the section is absent while it has its default.
    config.gameday.allow_faults = started.gameday.allow_faults;
    let sections = |config: &Config| {
        let mut all = toml::Table::try_from(config).unwrap_or_default();
        for (section, prefix) in LIVE_KEYS {
            if let Some(toml::Value::Table(keys)) = all.get_mut(section) {
                keys.retain(|key, _| !key.starts_with(prefix));
            }
        }
        all
    };
    let (old, new) = (sections(started), sections(&config));
    let added = new.keys().filter(|name| !old.contains_key(*name));
    old.keys().filter(|name| old.get(*name) != new.get(*name)).chain(added).cloned().collect()
}
