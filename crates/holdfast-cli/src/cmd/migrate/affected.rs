//! Finds the records that a deliberate difference from Vault affects. `vault-differences.toml` has the conditions.

use super::send::Id;
use crate::failure::Failure;
use crate::output::plain_text;
use holdfast_access::{Acl, Rule, parse_policy};
use holdfast_contract::pattern::matches;
use holdfast_migrate::{Item, Remark};
use holdfast_types::CanonPath;
use serde::Deserialize;
use serde_json::Value as Json;
use std::collections::BTreeMap;

#[derive(Deserialize)]
pub(super) struct Differences {
    difference: Vec<Difference>,
    /// The types of the mounts so far, by their full paths.
    #[serde(skip)]
    mounts: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Difference {
    vault: String,
    holdfast: String,
    #[serde(default)]
    records: BTreeMap<String, Vec<String>>,
}

impl Differences {
    pub(super) fn load() -> Result<Self, Failure> {
        let text = include_str!("../../../../../docs/reference/vault-differences.toml");
        toml::from_str(text).map_err(|why| Failure::caused_by("invalid list of differences", &why))
    }

    pub(super) fn affecting(&mut self, id: &Id, item: &Item) -> Vec<Remark> {
        if let Some(path) = id.described_mount() {
            self.mounts.insert(path, plain_text(&item.data["type"]));
        }
        let text = item.data["text"].as_str().filter(|_| id.import == "policy");
        let policy = text.and_then(|text| parse_policy(text).ok());
        let acl = Acl::new(Vec::from_iter(
            policy.map(|it| ("".into(), it.outline().into())),
        ));
        let holds = |name: &str, pattern: &str| {
            let has = |rule: &Rule, capability| rule.capabilities.names().contains(&capability);
            match name.split_once(':').unwrap_or((name, "")) {
                ("mount", _) => self.mounts.get(&id.place()).is_some_and(|it| it == pattern),
                ("namespace", _) => !id.namespace.is_empty(),
                ("capitals", _) => id.key.contains(char::is_uppercase),
                ("can", what) => CanonPath::parse(pattern)
                    .is_ok_and(|path| acl.capabilities(&path).contains(&what)),
                ("rule", what) => acl.rules().any(|(_, rule)| {
                    (what.is_empty() || has(rule, what)) && fits(pattern, rule.pattern.as_str())
                }),
                _ => has_field(("", &item.data), name, pattern),
            }
        };
        let is_met = |word: &str| {
            let (name, patterns) = word.split_once('=').unwrap_or((word, "*"));
            let holds = |pattern| holds(name.trim_start_matches('!'), pattern);
            patterns.split('|').any(holds) != name.starts_with('!')
        };
        let remark = |one: &Difference| {
            let mut alternatives = one.records.get(item.label)?.iter();
            alternatives.find(|words| words.split_whitespace().all(is_met))?;
            let why = format!("Vault: {} Holdfast: {}", one.vault, one.holdfast);
            Some(id.remark(item.label, &without_links(why)))
        };
        self.difference.iter().filter_map(remark).collect()
    }
}

/// Replaces each Markdown link with its text.
fn without_links(mut text: String) -> String {
    while let Some((before, after)) = text.split_once("](")
        && let Some(((start, label), (_, rest))) =
            before.rsplit_once('[').zip(after.split_once(')'))
    {
        text = [start, label, rest].concat();
    }
    text
}

/// Ignores spaces, and lets `%` match an asterisk.
fn fits(pattern: &str, text: &str) -> bool {
    matches(pattern, &text.replace(' ', "").replace('*', "%"))
}

/// Whether a field at any depth is set to a matching value, or contains one.
fn has_field((key, value): (&str, &Json), name: &str, pattern: &str) -> bool {
    match value {
        Json::Array(all) => all.iter().any(|one| has_field((key, one), name, pattern)),
        Json::Object(all) => all.iter().any(|(inner, one)| {
            has_field((if key == name { key } else { inner }, one), name, pattern)
        }),
        Json::Null | Json::Bool(false) => false,
        _ => key == name && value != "" && value != 0 && fits(pattern, &plain_text(value)),
    }
}
