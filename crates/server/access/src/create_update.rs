//! Finds the policy rules whose meaning depends on the cluster setting `vault_create_update`.
//!
//! Each rule is examined alone, because a token can have any combination of policies. A rule is therefore also listed if
//! another one overrides or completes it.

use crate::policy::{Capability, Pattern, Policy, Rule};
pub use holdfast_wire::{AffectedRule, CreateUpdateStatus, SwitchEffect, SwitchedRoute};
use std::collections::BTreeMap;

/// The switched routes of some mounts by their full patterns, each with `vault_requires_create`.
#[derive(Default)]
pub struct MountedRoutes(BTreeMap<String, bool>);

impl MountedRoutes {
    /// Adds those of a mount. Both paths are empty or end with a slash.
    pub fn add(&mut self, routes: &[SwitchedRoute], namespace: &str, mount: &str, kind: &str) {
        let class = if mount.starts_with("auth/") { "auth/" } else { "" };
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
        // Of a route, only the first component is never a parameter.
        let component = pattern.start().split_inclusive('/').next();
        let start = format!("{namespace}{}", component.unwrap_or_default());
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
    for component in route.split('/') {
        let part = parts.next().filter(|part| !part.is_empty());
        path.push(part.filter(|_| component.starts_with('{')).unwrap_or(component));
    }
    path.extend(parts.filter(|_| route.ends_with("*}")));
    pattern.matches(&path.join("/"))
}
