//! Finds the rules of a large policy that can match a path, without trying all of them.

use super::grammar::{Rule, fold};
use std::collections::{BTreeMap, BTreeSet};

/// Trying this many rules is about as fast as using an index.
const INDEXED_FROM: usize = 64;

/// The positions of rules by the text before their first wildcard. That text is in lower case,
/// because rules that deny ignore case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RuleIndex {
    by_start: BTreeMap<String, Vec<usize>>,
    lengths: BTreeSet<usize>,
}

impl RuleIndex {
    /// `None` if there are too few rules to need one.
    pub(super) fn of(rules: &[Rule]) -> Option<Self> {
        if rules.len() < INDEXED_FROM {
            return None;
        }
        let mut index = Self::default();
        for (at, rule) in rules.iter().enumerate() {
            let start = fold(rule.pattern.start());
            index.lengths.insert(start.len());
            index.by_start.entry(start).or_default().push(at);
        }
        Some(index)
    }

    /// The positions of at least the rules that match a path, ascending.
    pub(super) fn candidates(&self, path: &str) -> Vec<usize> {
        let path = fold(path);
        let lengths = self.lengths.range(..=path.len());
        let mut found: Vec<usize> = lengths
            .filter_map(|length| self.by_start.get(path.get(..*length)?))
            .flatten()
            .copied()
            .collect();
        found.sort_unstable();
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::parse;
    use proptest::prelude::*;
    use std::fmt::Write as _;

    #[test]
    fn few_of_many_rules_are_tried() {
        let mut text = String::new();
        for team in 0..5000 {
            writeln!(text, r#"path "kv/team-{team}/*" {{ policy = "read" }}"#).unwrap();
        }
        let policy = parse(&text).unwrap();
        assert_eq!(policy.candidates("kv/team-7/db").unwrap().len(), 1);
    }

    proptest! {
        #[test]
        fn every_matching_rule_is_a_candidate(
            patterns in prop::collection::vec("(([aAΣ]{1,2}|\\+)/){0,2}[aAΣ]{0,2}\\*?", INDEXED_FROM),
            path in "([aAΣσ]{1,2}/){0,2}[aAΣσ]{0,2}",
        ) {
            let mut text = String::new();
            for pattern in &patterns {
                writeln!(text, r#"path "{pattern}" {{ policy = "deny" }}"#).unwrap();
            }
            let policy = parse(&text).unwrap();
            let candidates = policy.candidates(&path).unwrap();
            for rule in policy.rules() {
                let matches = rule.pattern.matches(&path) || rule.denies_folded(&fold(&path));
                prop_assert!(!matches || candidates.contains(&rule), "{}", rule.pattern.as_str());
            }
        }
    }
}
