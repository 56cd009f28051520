//! Parses policies into rules.

use super::capability::{Capability, CapabilitySet};
use super::constraints::{Constraints, Parameters, Values};
use super::control_group;
use super::index::RuleIndex;
use super::key_filter::KeyFilter;
use super::pattern::{Pattern, PatternError, PatternTemplate};
use holdfast_contract::identity_template::Substitution;
use holdfast_hcl::{self as syntax, Member, Node, SyntaxError};
use holdfast_types::limits::{POLICY_PATHS_MAX, POLICY_TEXT_BYTES_MAX};
use holdfast_types::parse_duration;
use serde_json::Value as Json;
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// A parsed policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    rules: Vec<Rule>,
    variable: Vec<VariableRule>,
    index: Option<RuleIndex>,
    /// Whether one of `rules` denies.
    has_denials: bool,
    /// Whether a pattern of `rules` may change in lower case.
    has_capitals: bool,
}

impl Policy {
    /// The rules that are the same for all callers and at all times, most specific first. Several may have the same
    /// pattern.
    #[must_use]
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// At least those of [`Self::rules`] that match a path, in their order. `None` if the policy
    /// has no index.
    pub(crate) fn candidates(&self, path: &str) -> Option<Vec<&Rule>> {
        let positions = self.index.as_ref()?.candidates(path);
        Some(positions.into_iter().map(|at| &self.rules[at]).collect())
    }

    /// Whether one of [`Self::rules`] denies.
    pub(crate) const fn has_denials(&self) -> bool {
        self.has_denials
    }

    /// The other rules: those with templates or an expiration.
    #[must_use]
    pub fn variable_rules(&self) -> &[VariableRule] {
        &self.variable
    }

    /// All rules, with patterns that match at least every path that a rule can apply to. To show and compare policies.
    #[must_use]
    pub fn outline(&self) -> Self {
        let variable = self.variable.iter().map(|rule| &rule.outline);
        Self::new(self.rules.iter().chain(variable).cloned().collect(), Vec::new())
    }

    /// The rules for one caller and one moment that are not in [`Self::rules`]. `None` if there are none.
    pub(crate) fn resolve(&self, values: &Substitution<'_>, now_ms: u64) -> Option<Self> {
        let variable = self.variable.iter();
        let resolved: Vec<Rule> =
            variable.filter_map(|rule| rule.resolve(values, now_ms)).collect();
        (!resolved.is_empty()).then(|| Self::new(resolved, Vec::new()))
    }

    /// [`Self::rules`] with these components of their patterns in lower case, counted from 0. `None` if they are the same.
    pub(crate) fn with_names(&self, names: &[usize]) -> Option<Self> {
        let changed = |rule: &Rule| rule.pattern.with_names(names);
        if !self.has_capitals || !self.rules.iter().any(|rule| changed(rule).is_some()) {
            return None;
        }
        let rules = self.rules.iter().map(|rule| match changed(rule) {
            Some(pattern) => rule.clone().with_pattern(pattern),
            None => rule.clone(),
        });
        Some(Self::new(rules.collect(), Vec::new()))
    }

    fn new(mut rules: Vec<Rule>, variable: Vec<VariableRule>) -> Self {
        rules.sort_by(|one, other| other.pattern.cmp(&one.pattern));
        let may_change = |byte: u8| !byte.is_ascii() || byte.is_ascii_uppercase();
        Self {
            index: None,
            has_denials: rules.iter().any(|rule| rule.folded.is_some()),
            has_capitals: rules.iter().any(|rule| rule.pattern.body().bytes().any(may_change)),
            rules,
            variable,
        }
    }
}

/// A rule that depends on the caller or on the time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VariableRule {
    /// The rule. Its pattern matches at least every path that the rule can apply to.
    pub outline: Rule,
    /// When the rule ends, milliseconds since the Unix epoch.
    pub ends_ms: Option<u64>,
    path: Option<PatternTemplate>,
}

impl VariableRule {
    fn resolve(&self, values: &Substitution<'_>, now_ms: u64) -> Option<Rule> {
        if self.ends_ms.is_some_and(|end_ms| end_ms <= now_ms) {
            return None;
        }
        let denies = self.outline.capabilities.has(Capability::Deny);
        let mut rule = match &self.path {
            None => self.outline.clone(),
            // Every request of a token without an entity comes here, for the `default` policy.
            Some(_) if values.is_empty() && !denies => return None,
            Some(path) => Rule {
                pattern: path.resolve(values, denies)?,
                folded: None,
                constraints: self.outline.constraints.clone(),
                ..self.outline
            }
            .with_folded(),
        };
        if let Some(constraints) = &mut rule.constraints {
            constraints.resolve(values);
        }
        Some(rule)
    }

    /// Whether Vault would let the rule grant something on this path, although the caller's value is not usable.
    pub(crate) fn is_dropped_grant(&self, values: &Substitution<'_>, path: &str) -> bool {
        let template = self.path.as_ref();
        !self.outline.capabilities.has(Capability::Deny)
            && template.is_some_and(|template| template.matches_only_unchecked(values, path))
    }
}

/// The capabilities that a policy grants for one pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The paths that the rule applies to.
    pub pattern: Pattern,
    /// The capabilities on these paths.
    pub capabilities: CapabilitySet,
    /// The line of the policy on which the rule begins, from 1.
    pub line: usize,
    /// The pattern's body in lower case. Only set for rules that deny, because they ignore case.
    pub(crate) folded: Option<String>,
    pub(crate) constraints: Option<Box<Constraints>>,
}

impl Rule {
    fn new(
        pattern: Pattern,
        capabilities: CapabilitySet,
        constraints: Constraints,
        line: usize,
    ) -> Self {
        let constraints = (!constraints.is_empty()).then(|| Box::new(constraints));
        let rule = Self { pattern, capabilities, line, folded: None, constraints };
        rule.with_folded()
    }

    fn with_pattern(self, pattern: Pattern) -> Self {
        Self { pattern, ..self }.with_folded()
    }

    fn with_folded(mut self) -> Self {
        let denies = self.capabilities.has(Capability::Deny);
        self.folded = denies.then(|| fold(self.pattern.body()));
        self
    }

    /// Whether the rule denies a path, given as [`fold`] returns it. Ignores the pattern's case.
    pub(crate) fn denies_folded(&self, folded_path: &str) -> bool {
        let matches = |body: &String| self.pattern.matches_with(body, folded_path);
        self.folded.as_ref().is_some_and(matches)
    }

    /// Whether the rule limits parameters, wrapping or pages.
    #[must_use]
    pub const fn is_constrained(&self) -> bool {
        self.constraints.is_some()
    }
}

/// In lower case. `to_lowercase` writes Σ in another way at the end of a word, so a rule for all names that begin with it
/// would miss them.
pub(crate) fn fold(text: &str) -> String {
    text.to_lowercase().replace('ς', "σ")
}

/// Why a policy was rejected. Names keys and positions, never values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// The text is too long.
    #[error("policy is larger than {} KiB", POLICY_TEXT_BYTES_MAX / 1024)]
    TooLarge,
    /// There are too many path blocks.
    #[error("policy has more than {POLICY_PATHS_MAX} path blocks")]
    TooManyPaths,
    /// The text is not valid HCL or JSON.
    #[error("line {line}, column {column}: {what}")]
    Syntax {
        /// From 1.
        line: usize,
        /// From 1, in characters.
        column: usize,
        /// What is wrong or was expected.
        what: &'static str,
    },
    /// A key is unknown or not supported.
    #[error("line {line}: unknown key \"{key}\"")]
    UnknownKey {
        /// From 1.
        line: usize,
        /// The key, truncated to 64 characters.
        key: String,
    },
    /// A block contains a key twice.
    #[error("line {line}: \"{key}\" is given twice")]
    DuplicateKey {
        /// From 1.
        line: usize,
        /// The key.
        key: &'static str,
    },
    /// A value has the wrong type.
    #[error("line {line}: \"{key}\" must be {expected}")]
    Type {
        /// From 1.
        line: usize,
        /// The key.
        key: &'static str,
        /// The expected type.
        expected: &'static str,
    },
    /// A path pattern is invalid.
    #[error("line {line}: {why}")]
    Pattern {
        /// From 1.
        line: usize,
        /// What is wrong.
        why: PatternError,
    },
    /// A capability does not exist.
    #[error(
        "line {line}: a capability must be one of create, read, update, patch, delete, list, scan, sudo, subscribe, recover or deny"
    )]
    Capability {
        /// From 1.
        line: usize,
    },
    /// The value of `policy` is invalid.
    #[error("line {line}: \"policy\" must be one of read, write, sudo or deny")]
    Shorthand {
        /// From 1.
        line: usize,
    },
}

impl From<SyntaxError> for PolicyError {
    fn from(error: SyntaxError) -> Self {
        Self::Syntax { line: error.line, column: error.column, what: error.what }
    }
}

/// Parses a policy in HCL or JSON.
///
/// # Errors
/// When the text is too large or malformed, or contains an unknown key, an unknown capability or an invalid path.
pub fn parse(text: &str) -> Result<Policy, PolicyError> {
    if text.len() > POLICY_TEXT_BYTES_MAX {
        return Err(PolicyError::TooLarge);
    }
    let mut parsed = Parsed::default();
    for Member { key, value, line } in syntax::read(text)? {
        match key.as_str() {
            "path" => parsed.paths(value, line)?,
            // Ignored: the name under which the policy is stored applies.
            "name" => {}
            _ => return Err(unknown(line, &key)),
        }
    }
    let mut policy = Policy::new(parsed.rules, parsed.variable);
    policy.index = RuleIndex::of(&policy.rules);
    Ok(policy)
}

pub(super) fn unknown(line: usize, key: &str) -> PolicyError {
    PolicyError::UnknownKey {
        line,
        key: key.chars().filter(|c| !c.is_control()).take(64).collect(),
    }
}

#[derive(Default)]
struct Parsed {
    rules: Vec<Rule>,
    variable: Vec<VariableRule>,
}

impl Parsed {
    fn paths(&mut self, value: Node, line: usize) -> Result<(), PolicyError> {
        let wrong = PolicyError::Type {
            line,
            key: "path",
            expected: "an object with a block for each path",
        };
        let lists = match value {
            Node::List(lists) => lists,
            one => vec![one],
        };
        for list in lists {
            let Node::Object(blocks) = list else {
                return Err(wrong);
            };
            for block in blocks {
                if self.rules.len() + self.variable.len() == POLICY_PATHS_MAX {
                    return Err(PolicyError::TooManyPaths);
                }
                self.block(block)?;
            }
        }
        Ok(())
    }

    fn block(&mut self, block: Member) -> Result<(), PolicyError> {
        let line = block.line;
        let invalid = |why| PolicyError::Pattern { line, why };
        let template = PatternTemplate::parse(&block.key).map_err(invalid)?;
        let outline = template.as_ref().and_then(PatternTemplate::outline);
        let pattern = outline.map_or_else(|| Pattern::parse(&block.key), Ok).map_err(invalid)?;
        let Node::Object(members) = block.value else {
            return Err(PolicyError::Type { line, key: "path", expected: "a block" });
        };
        let Block { capabilities, constraints, ends_ms } = Block::parse(members)?;
        let varies = template.is_some() || ends_ms.is_some() || constraints.has_templates();
        let rule = Rule::new(pattern, capabilities, constraints, line);
        if varies {
            self.variable.push(VariableRule { outline: rule, ends_ms, path: template });
        } else {
            self.rules.push(rule);
        }
        Ok(())
    }
}

/// Keys of a path block.
const KEYS: [&str; 14] = [
    "capabilities",
    "policy",
    "allowed_parameters",
    "denied_parameters",
    "required_parameters",
    "min_wrapping_ttl",
    "max_wrapping_ttl",
    "pagination_limit",
    "list_scan_response_keys_filter_path",
    "expiration",
    "mfa_methods",
    "control_group",
    "subscribe_event_types",
    "comment",
];

/// The content of a path block.
#[derive(Default)]
struct Block {
    capabilities: CapabilitySet,
    constraints: Constraints,
    ends_ms: Option<u64>,
}

impl Block {
    fn parse(members: Vec<Member>) -> Result<Self, PolicyError> {
        let mut block = Self::default();
        let mut seen: Vec<&'static str> = Vec::new();
        let mut control_line = 0;
        for Member { key, value, line } in members {
            let known = KEYS.into_iter().find(|known| *known == key);
            let key = known.ok_or_else(|| unknown(line, &key))?;
            if seen.contains(&key) {
                return Err(PolicyError::DuplicateKey { line, key });
            }
            seen.push(key);
            if key == "control_group" {
                control_line = line;
            }
            block.set(At { line, key }, value)?;
        }
        if !block.constraints.control.fits(block.capabilities) {
            return Err(PolicyError::Type {
                line: control_line,
                key: "controlled_capabilities",
                expected: "capabilities that the path block grants",
            });
        }
        Ok(block)
    }

    fn set(&mut self, at: At, value: Node) -> Result<(), PolicyError> {
        let constraints = &mut self.constraints;
        match at.key {
            "capabilities" => {
                self.capabilities = self.capabilities.union(at.capabilities(value)?);
            }
            "policy" => self.capabilities = self.capabilities.union(at.shorthand(value)?),
            "allowed_parameters" => constraints.allowed = at.parameters(value)?,
            "denied_parameters" => constraints.denied = at.parameters(value)?,
            "required_parameters" => constraints.required = at.texts(value)?,
            "min_wrapping_ttl" => constraints.min_wrap_ttl = at.duration(value)?,
            "max_wrapping_ttl" => constraints.max_wrap_ttl = at.duration(value)?,
            "pagination_limit" => constraints.pagination_limit = at.count(value)?,
            "list_scan_response_keys_filter_path" => {
                constraints.key_filters = vec![at.key_filter(value)?];
            }
            "expiration" => self.ends_ms = Some(at.moment_ms(value)?),
            "mfa_methods" => constraints.mfa_methods = at.texts(value)?,
            "control_group" => constraints.control = control_group::parse(at, value)?,
            "subscribe_event_types" => constraints.event_types = at.texts(value)?,
            _ => {}
        }
        let bounds = constraints.min_wrap_ttl.zip(constraints.max_wrap_ttl);
        if bounds.is_some_and(|(least, most)| least > most) {
            return Err(PolicyError::Type {
                line: at.line,
                key: "max_wrapping_ttl",
                expected: "at least \"min_wrapping_ttl\"",
            });
        }
        Ok(())
    }
}

/// The position of a value, for error messages.
#[derive(Clone, Copy)]
pub(super) struct At {
    pub(super) line: usize,
    pub(super) key: &'static str,
}

impl At {
    pub(super) const fn wrong(self, expected: &'static str) -> PolicyError {
        PolicyError::Type { line: self.line, key: self.key, expected }
    }

    pub(super) fn texts(self, value: Node) -> Result<Vec<String>, PolicyError> {
        let Node::List(items) = value else {
            return Err(self.wrong("a list of strings"));
        };
        let text = |item| match item {
            Node::Text(text) => Ok(text),
            _ => Err(self.wrong("a list of strings")),
        };
        items.into_iter().map(text).collect()
    }

    pub(super) fn capabilities(self, value: Node) -> Result<CapabilitySet, PolicyError> {
        let mut set = CapabilitySet::default();
        for name in self.texts(value)? {
            set.insert(
                Capability::parse(&name).ok_or(PolicyError::Capability { line: self.line })?,
            );
        }
        Ok(set)
    }

    fn shorthand(self, value: Node) -> Result<CapabilitySet, PolicyError> {
        use Capability::{Create, Delete, Deny, List, Patch, Read, Sudo, Update};
        let Node::Text(text) = value else {
            return Err(self.wrong("a string"));
        };
        let granted: &[Capability] = match text.as_str() {
            "" => &[],
            "deny" => &[Deny],
            "read" => &[Read, List],
            "write" => &[Create, Read, Update, Delete, List, Patch],
            "sudo" => &[Create, Read, Update, Delete, List, Patch, Sudo],
            _ => return Err(PolicyError::Shorthand { line: self.line }),
        };
        Ok(CapabilitySet::of(granted))
    }

    fn parameters(self, value: Node) -> Result<Parameters, PolicyError> {
        let wrong = || self.wrong("an object whose values are lists");
        // Programs that convert HCL to JSON put each block into a list.
        let value = match value {
            Node::List(mut blocks) if blocks.len() == 1 => blocks.remove(0),
            other => other,
        };
        let Node::Object(members) = value else {
            return Err(wrong());
        };
        let mut parameters = Parameters::new();
        for Member { key: name, value: values, .. } in members {
            let Node::List(values) = values else {
                return Err(wrong());
            };
            if parameters.iter().any(|(known, _)| *known == name) {
                return Err(self.wrong("an object that names each parameter once"));
            }
            let values =
                values.into_iter().map(json).collect::<Option<Vec<_>>>().ok_or_else(wrong)?;
            let values = if values.is_empty() { Values::Any } else { Values::OneOf(values) };
            parameters.push((name, values));
        }
        Ok(parameters)
    }

    pub(super) fn duration(self, value: Node) -> Result<Option<Duration>, PolicyError> {
        let (Node::Text(text) | Node::Number(text)) = value else {
            return Err(self.wrong("a duration"));
        };
        if text.is_empty() {
            return Ok(None);
        }
        let duration = parse_duration(&text).map_err(|_| self.wrong("a duration"))?;
        Ok((!duration.is_zero()).then_some(duration))
    }

    fn key_filter(self, value: Node) -> Result<KeyFilter, PolicyError> {
        let wrong = self.wrong("a path with {{ .key }}, such as \"{{ .path }}{{ .key }}\"");
        let Node::Text(text) = value else {
            return Err(wrong);
        };
        KeyFilter::parse(&text).ok_or(wrong)
    }

    /// Milliseconds since the Unix epoch.
    fn moment_ms(self, value: Node) -> Result<u64, PolicyError> {
        let wrong = self.wrong("a time such as 2030-12-31T23:59:59Z");
        let Node::Text(text) = value else {
            return Err(wrong);
        };
        parse_moment_ms(&text).ok_or(wrong)
    }

    pub(super) fn count(self, value: Node) -> Result<Option<u64>, PolicyError> {
        let wrong = self.wrong("a whole number of at least 1");
        let Node::Number(text) = value else {
            return Err(wrong);
        };
        let count = text.parse().ok().filter(|count| *count > 0);
        count.map_or(Err(wrong), |count| Ok(Some(count)))
    }
}

/// Parses a time in RFC 3339. The result is in milliseconds since the Unix epoch.
pub(crate) fn parse_moment_ms(text: &str) -> Option<u64> {
    let moment = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    u64::try_from(moment.unix_timestamp_nanos() / 1_000_000).ok()
}

fn json(node: Node) -> Option<Json> {
    Some(match node {
        Node::Text(text) => Json::from(text),
        Node::Number(text) => Json::Number(text.parse().ok()?),
        Node::Boolean(flag) => Json::from(flag),
        Node::Null => Json::Null,
        Node::List(items) => Json::Array(items.into_iter().map(json).collect::<Option<_>>()?),
        Node::Object(members) => {
            let member = |member: Member| Some((member.key, json(member.value)?));
            Json::Object(members.into_iter().map(member).collect::<Option<_>>()?)
        }
    })
}

#[cfg(test)]
mod tests;
