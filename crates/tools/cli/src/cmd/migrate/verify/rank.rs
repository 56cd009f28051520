//! Ranks a difference by its effect on access.

use crate::output::plain_text;
use crate::response::elements;
use holdfast_access::{Policy, Rule, parse_policy};
use holdfast_contract::pattern::matches;
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// Several differences have the highest of their ranks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Cosmetic,
    Narrower,
    /// Holdfast allows more, or the effect is unknown.
    #[default]
    Wider,
}

/// The first word of the line of `ranks.txt` that has a name.
pub(super) fn class_of(name: &str) -> Option<&'static str> {
    include_str!("ranks.txt").lines().find_map(|line| {
        let (class, words) = line.split_once(' ').filter(|(class, _)| *class != "#")?;
        words.split(' ').any(|word| matches(word, name)).then_some(class)
    })
}

/// The entries of a list. Names of policies ignore case.
pub(super) fn entries(name: &str, list: &Json) -> BTreeSet<String> {
    let normal = |entry: &Json| match name.ends_with("policies") {
        true => plain_text(entry).trim().to_lowercase(),
        false => entry.to_string(),
    };
    elements(list).iter().map(normal).collect()
}

/// A number, boolean, duration or time, however it is spelled.
fn amount(value: &Json) -> Option<f64> {
    match value.as_str().unwrap_or(&value.to_string()) {
        "true" => Some(1.0),
        "false" | "null" | "" => Some(0.0),
        text => text.parse().ok().or_else(|| {
            let time = super::compare::parse_time(text);
            let time = time.map(|time| (time - time::OffsetDateTime::UNIX_EPOCH).unsigned_abs());
            Some(time.or(holdfast_types::parse_duration(text).ok())?.as_secs_f64())
        }),
    }
}

impl Rank {
    pub(super) const fn name(self) -> &'static str {
        ["cosmetic", "narrower", "wider"][self as usize]
    }

    pub(super) fn of_field(name: &str, source: &Json, target: &Json) -> Self {
        let is_list = |value: &Json| value.is_array() || value.is_null();
        let (is_less, is_more) = match [source, target].map(amount) {
            [Some(old), Some(new)] => (new <= old, new >= old),
            _ if is_list(source) && is_list(target) => {
                let [old, new] = [source, target].map(|list| entries(name, list));
                (new.is_subset(&old), new.is_superset(&old))
            }
            _ => (false, false),
        };
        let is_zero = |value| super::compare::is_zero(value) || amount(value) == Some(0.0);
        let is_respelled = source.is_string() != target.is_string() || name.ends_with("policies");
        let setting = format!("{name}={}", plain_text(target).replace(' ', ""));
        match class_of(name) {
            Some("cosmetic") => Self::Cosmetic,
            Some("caseless") if plain_text(source).to_lowercase() == plain_text(target) => {
                Self::Cosmetic
            }
            _ if is_less && is_more && is_respelled => Self::Cosmetic,
            _ if is_zero(source) && class_of(&setting) == Some("unset") => Self::Cosmetic,
            Some("limit" | "amount") if is_less && !is_zero(target) => Self::Narrower,
            Some("limit") if is_zero(source) => Self::Narrower,
            Some("grant") if is_less => Self::Narrower,
            Some("restriction") if is_more => Self::Narrower,
            _ => Self::Wider,
        }
    }

    /// Narrower only if each changed rule denies, has lost capabilities, or is gone without uncovering another one.
    pub(super) fn of_policy(source: &str, target: &str) -> Self {
        let [Ok(source), Ok(target)] = [source, target].map(parse_policy) else {
            return Self::Wider;
        };
        let without_lines = |policy: &Policy| {
            let mut rules = (policy.rules().to_vec(), policy.variable_rules().to_vec());
            let outlines = rules.1.iter_mut().map(|rule| &mut rule.outline);
            outlines.chain(&mut rules.0).for_each(|rule| rule.line = 0);
            rules
        };
        let [(old, old_variable), (new, variable)] = [&source, &target].map(without_lines);
        let adds_nothing = |rule: &Rule| {
            let had = |was: &Rule| was.capabilities.union(rule.capabilities) == was.capabilities;
            let mut same = old.iter().filter(|was| was.pattern == rule.pattern);
            old.contains(rule)
                || rule.capabilities.denies()
                || !rule.is_constrained() && same.any(had)
        };
        let remaining = target.outline();
        let lifts_nothing = |was: &Rule| {
            let start = |rule: &Rule| rule.pattern.body().split('+').next().map(str::to_owned);
            let overlaps = |rule: &Rule| {
                let [one, other] = [was, rule].map(|rule| start(rule).unwrap_or_default());
                rule.pattern.has_wildcard() && (one.starts_with(&other) || other.starts_with(&one))
            };
            let only_grants = !was.capabilities.denies() && !was.is_constrained();
            let stays = new.iter().any(|rule| rule.pattern == was.pattern);
            new.contains(was) || only_grants && (stays || !remaining.rules().iter().any(overlaps))
        };
        match old_variable == variable {
            true if old == new => Self::Cosmetic,
            true if new.iter().all(adds_nothing) && old.iter().all(lifts_nothing) => Self::Narrower,
            _ => Self::Wider,
        }
    }
}
