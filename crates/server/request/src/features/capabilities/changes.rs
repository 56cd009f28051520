//! The differences between somebody's rights before and after a change of one policy.
//!
//! Rights are compared on sample paths: those of each changed pattern, and those that it has in
//! common with each other pattern. A rule can take away what a less specific one grants there.

use holdfast_access::{Acl, CapabilitySet, Pattern, Rule};
use holdfast_types::CanonPath;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

/// What changes on the paths of each pattern. `None` if that takes more than `steps_left`
/// comparisons of a pattern with a path.
pub(super) fn between(
    (before, after): (&Acl, &Acl),
    policy: &str,
    steps_left: &mut usize,
) -> Option<Vec<Json>> {
    let rules = || before.rules().chain(after.rules()).map(|(_, rule)| rule);
    let count = rules().count();
    *steps_left = steps_left.checked_sub(count)?;
    let patterns: BTreeSet<&str> = rules().map(|rule| rule.pattern.as_str()).collect();
    let (old, new) = (by_pattern(before, policy), by_pattern(after, policy));
    let mut changed: BTreeSet<&Pattern> = old.keys().chain(new.keys()).copied().collect();
    changed.retain(|pattern| old.get(pattern) != new.get(pattern));
    let mut changes = Vec::new();
    for pattern in changed {
        // Such a rule matches no request. This also limits the recursion of `overlap`.
        if CanonPath::parse(pattern.as_str()).is_err() {
            continue;
        }
        let common: BTreeSet<String> =
            patterns.iter().filter_map(|other| overlap(pattern.as_str(), other)).collect();
        let paths: Vec<CanonPath> = common.iter().flat_map(|text| samples(text)).collect();
        *steps_left = steps_left.checked_sub(count.saturating_mul(paths.len() + 1))?;
        changes.extend(change((before, after), pattern, &paths));
    }
    Some(changes)
}

/// The rules of one policy, without their line numbers.
fn by_pattern<'a>(acl: &'a Acl, policy: &str) -> BTreeMap<&'a Pattern, Vec<Rule>> {
    let mut found: BTreeMap<&Pattern, Vec<Rule>> = BTreeMap::new();
    for (_, rule) in acl.rules().filter(|(name, _)| *name == policy) {
        let mut copy = rule.clone();
        copy.line = 0;
        found.entry(&rule.pattern).or_default().push(copy);
    }
    found
}

/// What changes on those of the paths on which a rule with this pattern decides, before or after.
fn change((before, after): (&Acl, &Acl), pattern: &Pattern, paths: &[CanonPath]) -> Option<Json> {
    let (mut gained, mut lost) = (BTreeSet::new(), BTreeSet::new());
    let mut constraints_differ = false;
    for path in paths {
        let (old_rules, new_rules) = (before.rules_on(path), after.rules_on(path));
        let mut deciding = old_rules.iter().chain(&new_rules);
        if !deciding.any(|(_, rule)| rule.pattern == *pattern) {
            continue;
        }
        let (old, new) = (granted(&old_rules), granted(&new_rules));
        gained.extend(new.difference(&old).copied());
        lost.extend(old.difference(&new).copied());
        constraints_differ |= !old.is_disjoint(&new)
            && constraints(&old_rules, pattern) != constraints(&new_rules, pattern);
    }
    (constraints_differ || !gained.is_empty() || !lost.is_empty()).then(|| {
        json!({
            "path": pattern.as_str(),
            "gained": gained,
            "lost": lost,
            "constraints_changed": constraints_differ,
        })
    })
}

fn granted(rules: &[(&str, &Rule)]) -> BTreeSet<&'static str> {
    let sets = rules.iter().map(|(_, rule)| rule.capabilities);
    let all = sets.fold(CapabilitySet::default(), CapabilitySet::union);
    if all.denies() {
        return BTreeSet::new();
    }
    all.names().into_iter().collect()
}

/// The rules that have constraints, in a form that differs only in those.
fn constraints(rules: &[(&str, &Rule)], pattern: &Pattern) -> Vec<Rule> {
    let constrained = rules.iter().filter(|(_, rule)| rule.is_constrained());
    constrained
        .map(|&(_, rule)| {
            let mut copy = rule.clone();
            copy.line = 0;
            copy.capabilities = CapabilitySet::default();
            copy.pattern = pattern.clone();
            copy
        })
        .collect()
}

/// Paths that match a pattern, and no narrower one. As literals, its wildcards match only wildcards.
fn samples(pattern: &str) -> Vec<CanonPath> {
    let mut texts = vec![pattern.to_owned()];
    if pattern.ends_with('*') {
        texts.push(format!("{pattern}/+/+/+/+/+/+/+/+"));
    }
    texts.iter().filter_map(|text| CanonPath::parse(text).ok()).collect()
}

/// A pattern for paths that match both. `None` if there are none.
fn overlap(one: &str, other: &str) -> Option<String> {
    let ((first, rest), (other_first, other_rest)) = (split(one), split(other));
    let start = first.strip_suffix('*').filter(|_| rest.is_none());
    let other_start = other_first.strip_suffix('*').filter(|_| other_rest.is_none());
    match (start, other_start) {
        (Some(start), Some(other_start)) if start.starts_with(other_start) => Some(one.to_owned()),
        (Some(start), None) if other_first == "+" => Some(format!("{start}{other}")),
        (Some(start), _) => other_first.starts_with(start).then(|| other.to_owned()),
        (None, Some(_)) => overlap(other, one),
        (None, None) => {
            let component = match (first, other_first) {
                ("+", component) | (component, "+") if !component.is_empty() => component,
                _ if first == other_first => first,
                _ => return None,
            };
            match (rest, other_rest) {
                (None, None) => Some(component.to_owned()),
                (Some(rest), Some(other)) => Some(format!("{component}/{}", overlap(rest, other)?)),
                _ => None,
            }
        }
    }
}

fn split(pattern: &str) -> (&str, Option<&str>) {
    pattern.split_once('/').map_or((pattern, None), |(first, rest)| (first, Some(rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlap_matches_both_patterns() {
        for (one, other, expected) in [
            ("a/*", "a/b*", Some("a/b*")),
            ("a/data/*", "a/+/app", Some("a/data/app")),
            ("a/b*", "+/+/c", Some("a/b+/c")),
            ("*", "a/b/", Some("a/b/")),
            ("a/+", "a/", None),
            ("a/*", "a", None),
            ("a/b*", "a/c*", None),
        ] {
            assert_eq!(overlap(one, other).as_deref(), expected, "{one} {other}");
            assert_eq!(overlap(other, one).as_deref(), expected, "{other} {one}");
        }
    }
}
