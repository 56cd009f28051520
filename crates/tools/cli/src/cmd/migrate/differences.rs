//! Finds the records that a deliberate difference from Vault affects. `vault-differences.toml` has the conditions.

use super::send::Id;
use crate::failure::Failure;
use crate::output::plain_text;
use holdfast_access::create_update::{MountedRoutes, SwitchedRoute};
use holdfast_access::{Acl, Policy, Rule, parse_policy};
use holdfast_connectors::statement_text::has_unknown_placeholder;
use holdfast_contract::pattern::matches;
use holdfast_migrate::{Item, Remark};
use holdfast_types::CanonPath;
use holdfast_wire::MigrationStatus;
use serde::Deserialize;
use serde_json::Value as Json;
use std::collections::BTreeMap;

const FIRST_WRITES: &str = "On some routes, a first write needs `create` in Vault and `update` in this cluster, or the reverse. Upgrade all nodes, review `holdfast operator check`, and run `holdfast cluster settings --vault-create-update true`.";

#[derive(Deserialize)]
pub(super) struct Differences {
    difference: Vec<Difference>,
    /// The types of the mounts so far, by their full paths.
    #[serde(skip)]
    mounts: BTreeMap<String, String>,
    /// Where the cluster requires another capability than Vault; `None` if it is too old to tell.
    #[serde(skip)]
    switched: Option<Vec<SwitchedRoute>>,
    #[serde(skip)]
    mounted: MountedRoutes,
    /// They can name the mounts of namespaces that are converted later.
    #[serde(skip)]
    policies: Vec<(Id, Policy)>,
}

#[derive(Deserialize)]
struct Difference {
    vault: String,
    holdfast: String,
    #[serde(default)]
    records: BTreeMap<String, Vec<String>>,
}

impl Differences {
    pub(super) fn load(status: &MigrationStatus) -> Result<Self, Failure> {
        let text = include_str!("../../../../../../docs/reference/vault-differences.toml");
        let invalid = |why| Failure::caused_by("invalid list of differences", &why);
        Ok(Self {
            switched: status.create_update.as_ref().map(|it| it.routes.clone()),
            ..toml::from_str(text).map_err(invalid)?
        })
    }

    /// The policies that need the cluster setting `vault_create_update`. Call it after the last item.
    pub(super) fn of_first_writes(&self) -> Vec<Remark> {
        let is_affected = |(id, policy): &&(Id, Policy)| {
            self.switched.is_none()
                || !self.mounted.affecting(&id.namespace, &id.key, policy).is_empty()
        };
        let affected = self.policies.iter().filter(is_affected);
        affected.map(|(id, _)| id.remark("policies", FIRST_WRITES)).collect()
    }

    pub(super) fn affecting(&mut self, id: &Id, item: &Item) -> Vec<Remark> {
        if let Some(path) = id.described_mount() {
            let kind = plain_text(&item.data["type"]);
            let routes = self.switched.as_deref().unwrap_or_default();
            let own = (&path[id.namespace.len()..], kind.as_str());
            for (mount, kind) in [own, ("sys/", "system"), ("identity/", "identity")] {
                self.mounted.add(routes, &id.namespace, mount, kind);
            }
            self.mounts.insert(path, kind);
        }
        let text = item.data["text"].as_str().filter(|_| id.import == "policy");
        let policy = text.and_then(|text| parse_policy(text).ok());
        if self.switched.as_ref().is_none_or(|all| !all.is_empty()) {
            self.policies.extend(policy.clone().map(|it| (id.clone(), it)));
        }
        let acl = Acl::new(Vec::from_iter(policy.map(|it| ("".into(), it.outline().into()))));
        let holds = |name: &str, pattern: &str| {
            let has = |rule: &Rule, capability| rule.capabilities.names().contains(&capability);
            match name.split_once(':').unwrap_or((name, "")) {
                ("mount", _) => self.mounts.get(&id.place()).is_some_and(|it| it == pattern),
                ("namespace", _) => !id.namespace.is_empty(),
                ("capitals", _) => id.key.contains(char::is_uppercase),
                ("unknown_placeholder", _) => has_unusable_statement(&item.data),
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
            one.records
                .get(item.label)?
                .iter()
                .find(|words| words.split_whitespace().all(is_met))?;
            let why = format!("Vault: {} Holdfast: {}", one.vault, one.holdfast);
            Some(id.remark(item.label, &without_links(why)))
        };
        self.difference.iter().filter_map(remark).collect()
    }
}

fn has_unusable_statement(data: &Json) -> bool {
    data.as_object().into_iter().flatten().any(|(name, value)| {
        match name.ends_with("_statements") {
            true => Vec::deserialize(value).is_ok_and(|all| has_unknown_placeholder(&all)),
            false => has_unusable_statement(value),
        }
    })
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
