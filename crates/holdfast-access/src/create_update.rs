//! Finds the policy rules whose meaning depends on the cluster setting `vault_create_update`.
//!
//! Each rule is examined alone, because a token can have any combination of policies. A rule is therefore also listed if
//! another one overrides or completes it.

use crate::policy::{Capability, Pattern, Policy, Rule};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `create_update` in the response of `sys/migration`. While the setting is on, its lists are empty.
#[derive(Debug, Serialize, Deserialize)]
pub struct CreateUpdateStatus {
    /// The value of the setting.
    pub as_vault: bool,
    /// Whether all nodes support the setting.
    pub can_switch: bool,
    /// The routes on which the cluster differs from Vault.
    pub routes: Vec<SwitchedRoute>,
    /// The rules of all namespaces that turning the setting on affects.
    pub affected: Vec<AffectedRule>,
    /// False if there may be more such rules.
    pub complete: bool,
}

/// A route on which the setting decides the capability of a first write.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SwitchedRoute {
    /// The type of its mount, after `auth/` for an auth method.
    pub kind: String,
    /// Its pattern within the mount.
    pub pattern: String,
    /// Whether Vault requires `create` for a first write, or else `update`.
    pub vault_requires_create: bool,
}

/// What turning the setting on does to the first writes of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwitchEffect {
    /// The rule begins to allow them.
    Wider,
    /// The rule no longer allows them.
    Narrower,
    /// They no longer need one of the factors of its control group.
    ApprovalBypassed,
    /// They need a further factor.
    ApprovalAdded,
}

/// One effect of the setting on one rule.
#[derive(Debug, Serialize, Deserialize)]
pub struct AffectedRule {
    /// The namespace of the policy, with a trailing slash; empty for the root namespace.
    pub namespace: String,
    /// The name of the policy.
    pub policy: String,
    /// The pattern of the rule.
    pub path: String,
    /// The effect.
    pub effect: SwitchEffect,
    /// The first route with this effect, relative to the namespace.
    pub route: String,
}

/// The switched routes of some mounts by their full patterns, each with `vault_requires_create`.
#[derive(Default)]
pub struct MountedRoutes(BTreeMap<String, bool>);

impl MountedRoutes {
    /// Adds those of a mount. Both paths are empty or end with a slash.
    pub fn add(&mut self, routes: &[SwitchedRoute], namespace: &str, mount: &str, kind: &str) {
        let class = if mount.starts_with("auth/") {
            "auth/"
        } else {
            ""
        };
        for route in routes {
            if route.kind.strip_prefix(class) == Some(kind) {
                let full = format!("{namespace}{mount}{}", route.pattern);
                self.0.insert(full, route.vault_requires_create);
            }
        }
    }

    /// The effects on the rules of a policy, in its namespace and in those below.
    #[must_use]
    pub fn affecting(&self, namespace: &str, name: &str, policy: &Policy) -> Vec<AffectedRule> {
        let mut found = Vec::new();
        let variable = policy.variable_rules().iter().map(|rule| &rule.outline);
        for rule in policy.rules().iter().chain(variable) {
            for to_create in [false, true] {
                found.extend(effects(rule, to_create).filter_map(|effect| {
                    Some(AffectedRule {
                        route: self.first(namespace, &rule.pattern, to_create)?.to_owned(),
                        namespace: namespace.to_owned(),
                        policy: name.to_owned(),
                        path: rule.pattern.as_str().to_owned(),
                        effect,
                    })
                }));
            }
        }
        found
    }

    fn first(&self, namespace: &str, pattern: &Pattern, to_create: bool) -> Option<&str> {
        // Of a route, only the first segment is never a parameter.
        let segment = pattern.start().split_inclusive('/').next();
        let start = format!("{namespace}{}", segment.unwrap_or_default());
        (self.0.range(start.clone()..))
            .take_while(|(route, _)| route.starts_with(&start))
            .filter(|(_, creates)| **creates == to_create)
            .filter_map(|(route, _)| route.strip_prefix(namespace))
            .find(|route| overlaps(pattern, route))
    }
}

/// What changes for a rule if a request needs `create` instead of `update`, or the reverse.
fn effects(rule: &Rule, to_create: bool) -> impl Iterator<Item = SwitchEffect> {
    let both = match to_create {
        true => [Capability::Update, Capability::Create],
        false => [Capability::Create, Capability::Update],
    };
    let [had, has] = both.map(|used| !rule.capabilities.denies() && rule.capabilities.has(used));
    let [old, new] = both.map(|used| match &rule.constraints {
        Some(constraints) => constraints.control.of(&[used]).factors,
        None => Vec::new(),
    });
    [
        (has && !had).then_some(SwitchEffect::Wider),
        (had && !has).then_some(SwitchEffect::Narrower),
        (old.iter().any(|it| !new.contains(it))).then_some(SwitchEffect::ApprovalBypassed),
        (new.iter().any(|it| !old.contains(it))).then_some(SwitchEffect::ApprovalAdded),
    ]
    .into_iter()
    .flatten()
}

/// Whether a rule matches a path of a route. Each parameter gets the value that the rule has in its place.
fn overlaps(pattern: &Pattern, route: &str) -> bool {
    let (mut parts, mut path) = (pattern.body().split('/'), Vec::new());
    for segment in route.split('/') {
        let part = parts.next().filter(|part| !part.is_empty());
        path.push(part.filter(|_| segment.starts_with('{')).unwrap_or(segment));
    }
    path.extend(parts.filter(|_| route.ends_with("*}")));
    pattern.matches(&path.join("/"))
}
