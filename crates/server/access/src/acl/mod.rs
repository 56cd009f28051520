//! Evaluates policies: which capabilities a set of policies grants on a path.
//!
//! Only the rules with the most specific pattern that matches the path apply. Their capabilities are combined; `deny`
//! in any of them denies everything.
//!
//! - Rules that deny ignore case. An equally specific rule that matches the path's exact case takes precedence over
//!   them.
//! - Names that ignore case, such as those of users, are in lower case in the paths that are checked. In rules they are
//!   compared in the same form ([`Acl::with_names`]).
//! - A directory `a/b/` is also checked as `a/b`, and the more specific result applies. Only a strictly more specific
//!   grant overrides a denial; a trailing slash does not make a pattern more specific.
//! - As in Vault, `a/b/+` also matches the directory `a/b/`, unless a rule matches `a/b`.

mod load;
mod vault_differences;

pub use load::{acl_of, acl_of_caller, acl_with};

use crate::policy::{Capability, CapabilitySet, Inputs, Policy, Rule};
use crate::policy::{Constraints, ControlGroup, Missing, Rank, fold};
use holdfast_contract::identity_template::Substitution;
use holdfast_contract::pattern::matches;
use holdfast_contract::{Fields, Identity, Route};
use holdfast_types::CanonPath;
use serde_json::{Map, Value as Json, json};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Stands for the empty last component of a directory. No pattern contains it, so only wildcards match it.
const EMPTY_COMPONENT: char = '\u{1}';

/// The rights of a caller.
#[derive(Clone)]
pub struct Acl {
    root: bool,
    /// Policies with their names. A policy with variable rules occurs twice.
    policies: Vec<(Arc<str>, Arc<Policy>)>,
    /// Whether any rule denies; only then are paths also compared in lower case.
    denials: bool,
    /// The path of the request's namespace within the namespace of the policies, with a trailing slash; empty if they
    /// are the same.
    prefix: String,
}

/// The result of an access check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// The capability is granted, and the request meets the rules' constraints.
    pub allowed: bool,
    /// `sudo` is granted on the path.
    pub sudo: bool,
}

/// The result of an access check, with its reasons.
pub struct Explanation<'a> {
    /// Why the request is denied; `None` if it is allowed.
    pub missing: Option<Missing>,
    /// `sudo` is granted on the path.
    pub sudo: bool,
    /// The rules that decided, with the names of their policies. Empty for the `root` policy.
    pub rules: Vec<(&'a str, &'a Rule)>,
}

impl Explanation<'_> {
    /// The policies whose deciding rules grant a capability.
    pub fn granting(&self, used: Capability) -> impl Iterator<Item = &str> {
        (self.rules.iter())
            .filter_map(move |(name, rule)| rule.capabilities.has(used).then_some(*name))
    }
}

/// The most specific rules that match a path. All have the same pattern.
struct DecidingRules<'a> {
    rules: Vec<(&'a str, &'a Rule)>,
    /// The pattern matches the path's exact case.
    exact: bool,
}

impl<'a> DecidingRules<'a> {
    fn capabilities(&self) -> CapabilitySet {
        let union = |set: CapabilitySet, (_, rule): &(&str, &Rule)| set.union(rule.capabilities);
        self.rules.iter().fold(CapabilitySet::default(), union)
    }

    fn first(&self) -> Option<&'a Rule> {
        self.rules.first().map(|(_, rule)| *rule)
    }

    fn rank(&self) -> Option<Rank> {
        self.first().map(|rule| rule.pattern.rank())
    }

    /// Adds those of a policy's rules that match a path. They are sorted, most specific first.
    fn add_matching(
        &mut self,
        policy: &'a str,
        rules: impl IntoIterator<Item = &'a Rule>,
        path: &str,
        folded_path: &str,
    ) {
        for rule in rules {
            if self.rank().is_some_and(|rank| rule.pattern.rank() < rank) {
                break;
            }
            let exact = rule.pattern.matches(path);
            if exact || rule.denies_folded(folded_path) {
                self.add(policy, rule, exact);
            }
        }
    }

    /// Adds a matching rule if it is as specific as the present ones, or replaces them if it is more specific.
    fn add(&mut self, policy: &'a str, rule: &'a Rule, exact: bool) {
        let key = |rule: &'a Rule, exact| (rule.pattern.rank(), exact, rule.pattern.as_str());
        let order = self
            .first()
            .map_or(Ordering::Greater, |first| key(rule, exact).cmp(&key(first, self.exact)));
        match order {
            Ordering::Less => {}
            Ordering::Equal => self.rules.push((policy, rule)),
            Ordering::Greater => *self = Self { rules: vec![(policy, rule)], exact },
        }
    }

    fn constraints(&self) -> Option<Constraints> {
        let mut constraints = self.rules.iter().filter_map(|(_, rule)| rule.constraints.as_deref());
        let mut all = constraints.next()?.clone();
        constraints.for_each(|more| all.merge(more));
        Some(all)
    }

    /// Whether a request that uses a capability needs approvals.
    fn needs_approval(&self, used: Capability) -> bool {
        let needs = |found: Constraints| !found.control.of(&[used]).factors.is_empty();
        self.constraints().is_some_and(needs)
    }

    /// Checks a request whose path these rules match.
    fn check(&self, requested: Capability, inputs: &Inputs<'_>) -> Result<(), Missing> {
        let granted = self.capabilities();
        if self.rules.is_empty() {
            return Err(Missing::Rule);
        }
        if granted.has(Capability::Deny) {
            return Err(Missing::Denied);
        }
        if !granted.has(requested) {
            return Err(Missing::Capability(requested));
        }
        let Some(constraints) = self.constraints() else {
            return Ok(());
        };
        constraints.check_wrapping(inputs.wrap_ttl)?;
        match requested {
            Capability::Read | Capability::Create | Capability::Update | Capability::Patch => {
                constraints.check_parameters(inputs)
            }
            Capability::List | Capability::Scan => constraints.check_page(inputs),
            _ => Ok(()),
        }
    }
}

impl Acl {
    /// The combined rights of some policies, given with their names.
    #[must_use]
    pub fn new(policies: Vec<(Arc<str>, Arc<Policy>)>) -> Self {
        let denials = policies.iter().any(|(_, policy)| policy.has_denials());
        Self { root: false, policies, denials, prefix: String::new() }
    }

    /// The rights that policies give to one caller at one moment, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn of_caller(
        mut policies: Vec<(Arc<str>, Arc<Policy>)>,
        identity: Option<&Identity>,
        now_ms: u64,
    ) -> Self {
        let values = Substitution::for_policies(identity);
        let resolved = |(name, policy): &(Arc<str>, Arc<Policy>)| {
            let resolved = policy.resolve(&values, now_ms)?;
            Some((Arc::clone(name), Arc::new(resolved)))
        };
        let more: Vec<_> = policies.iter().filter_map(resolved).collect();
        policies.extend(more);
        Self::new(policies)
    }

    /// The rights of the `root` policy: everything is allowed.
    #[must_use]
    pub const fn root() -> Self {
        Self { root: true, policies: Vec::new(), denials: false, prefix: String::new() }
    }

    /// The same rights for requests to a namespace below the one of the policies, given by its path with a trailing
    /// slash.
    #[must_use]
    pub fn below(self, prefix: &str) -> Self {
        Self { prefix: prefix.to_owned(), ..self }
    }

    /// The same rights for requests in whose paths these components are names that ignore case, counted from 0. See
    /// [`holdfast_contract::Matched::names`].
    ///
    /// Such a path has the names in lower case. A rule with a capital letter there would never apply, but a wider one that
    /// demands less would.
    #[must_use]
    pub fn with_names(mut self, names: &[usize]) -> Self {
        if names.is_empty() {
            return self;
        }
        let before = self.prefix.matches('/').count();
        let names: Vec<usize> = names.iter().map(|at| before + at).collect();
        for (_, policy) in &mut self.policies {
            if let Some(changed) = policy.with_names(&names) {
                *policy = Arc::new(changed);
            }
        }
        self
    }

    /// Whether everything is allowed.
    #[must_use]
    pub const fn is_root(&self) -> bool {
        self.root
    }

    /// Checks a request. For LIST and SCAN the path is taken as a directory.
    #[must_use]
    pub fn check(&self, path: &CanonPath, requested: Capability, inputs: &Inputs<'_>) -> Decision {
        let explained = self.explain(path, requested, inputs);
        Decision { allowed: explained.missing.is_none(), sudo: explained.sudo }
    }

    /// Like [`Self::check`], with the reasons.
    #[must_use]
    pub fn explain(
        &self,
        path: &CanonPath,
        requested: Capability,
        inputs: &Inputs<'_>,
    ) -> Explanation<'_> {
        if self.root {
            return Explanation { missing: None, sudo: true, rules: Vec::new() };
        }
        let listing = matches!(requested, Capability::List | Capability::Scan);
        let deciding = self.deciding(path, listing);
        let granted = deciding.capabilities();
        Explanation {
            missing: deciding.check(requested, inputs).err(),
            sudo: !granted.denies() && granted.has(Capability::Sudo),
            rules: deciding.rules,
        }
    }

    /// The rules that apply to a path, with the names of their policies.
    #[must_use]
    pub fn rules_on(&self, path: &CanonPath) -> Vec<(&str, &Rule)> {
        self.deciding(path, false).rules
    }

    /// The rules that grant a capability on a path but do not apply, because a more specific rule matches it.
    #[must_use]
    pub fn overridden(&self, path: &CanonPath, requested: Capability) -> Vec<(&str, &Rule)> {
        let listing = matches!(requested, Capability::List | Capability::Scan);
        let deciding = self.deciding(path, listing);
        let plain = self.full(path.as_str());
        let directory = format!("{plain}/");
        let matches = |rule: &Rule| {
            rule.pattern.matches(&plain)
                || (listing || path.is_directory()) && rule.pattern.matches(&directory)
        };
        let grants = |rule: &Rule| !rule.capabilities.denies() && rule.capabilities.has(requested);
        let decides =
            |rule: &Rule| deciding.rules.iter().any(|(_, other)| std::ptr::eq(*other, rule));
        self.rules().filter(|(_, rule)| matches(rule) && grants(rule) && !decides(rule)).collect()
    }

    /// Removes the keys that the caller must not see from the response to a listing.
    pub fn filter_keys(&self, path: &CanonPath, data: &mut Map<String, Json>) {
        static ROUTE: Route = Route::new("", "", &[], &[]);
        if self.root {
            return;
        }
        let Some(constraints) = self.deciding(path, true).constraints() else {
            return;
        };
        if constraints.key_filters.is_empty() {
            return;
        }
        let fields = Fields::default();
        let inputs = Inputs { route: &ROUTE, fields: &fields, wrap_ttl: None };
        let listed = match path.as_str() {
            "" => String::new(),
            path => format!("{path}/"),
        };
        let visible = |key: &str| {
            let requested = if key.ends_with('/') { Capability::List } else { Capability::Read };
            constraints.key_filters.iter().all(|filter| {
                let path = filter.path_of(&listed, key);
                path.and_then(|path| CanonPath::parse(&path).ok())
                    .is_some_and(|path| self.check(&path, requested, &inputs).allowed)
            })
        };
        if let Some(Json::Array(keys)) = data.get_mut("keys") {
            keys.retain(|key| key.as_str().is_some_and(visible));
        }
        if let Some(Json::Object(details)) = data.get_mut("key_info") {
            details.retain(|key, _| visible(key));
        }
    }

    /// What a permitted request to a path needs besides rights: a code for each of these MFA methods, and approvals. `used` are
    /// the capabilities that the request uses. For LIST and SCAN the path is taken as a directory.
    #[must_use]
    pub fn demands(
        &self,
        path: &CanonPath,
        listing: bool,
        used: &[Capability],
    ) -> (Vec<String>, ControlGroup) {
        let constraints = self.deciding(path, listing).constraints();
        constraints.map_or_else(Default::default, |found| {
            let approvals = found.control.of(used);
            (found.mfa_methods, approvals)
        })
    }

    /// Whether a plain request is allowed: without parameters, a code, approvals or wrapping. Handlers use it for what they do
    /// on other paths than that of the request. Rights below a path are none on the path itself.
    #[must_use]
    pub fn allows(&self, path: &CanonPath, requested: Capability) -> bool {
        static ROUTE: Route = Route::new("", "", &[], &[]);
        let inputs = Inputs { route: &ROUTE, fields: &Fields::default(), wrap_ttl: None };
        let listing = matches!(requested, Capability::List | Capability::Scan);
        let (mfa_methods, approvals) = self.demands(path, listing, &[requested]);
        self.check(path, requested, &inputs).allowed
            && mfa_methods.is_empty()
            && approvals.factors.is_empty()
    }

    /// Whether a rule explicitly denies a path or one of the directories that contain it.
    #[must_use]
    pub fn denies(&self, path: &str) -> bool {
        if !self.denials {
            return false;
        }
        let path = &*self.full(path);
        let denied = |rules: DecidingRules<'_>| rules.capabilities().has(Capability::Deny);
        let mut directories = path.match_indices('/').filter_map(|(at, _)| path.get(..at));
        directories.any(|directory| denied(self.rules_for_directory(directory)))
            || !path.ends_with('/') && denied(self.rules_for_text(path))
    }

    /// The names of the capabilities on a path, sorted: `["root"]` for everything, `["deny"]` for nothing.
    #[must_use]
    pub fn capabilities(&self, path: &CanonPath) -> Vec<&'static str> {
        if self.root { vec!["root"] } else { self.deciding(path, false).capabilities().names() }
    }

    /// Whether `sudo` is granted on a path. If only `sudo` needs approvals there, it is not: the request did not wait for
    /// them.
    #[must_use]
    pub fn has_sudo(&self, path: &str) -> bool {
        if self.root {
            return true;
        }
        let rules = self.rules_for_text(&self.full(path));
        let granted = rules.capabilities();
        let needs = |found: Constraints| found.control.is_for_sudo_only();
        !granted.denies()
            && granted.has(Capability::Sudo)
            && !rules.constraints().is_some_and(needs)
    }

    /// Whether the caller gets events of a type about a path.
    #[must_use]
    pub fn allows_event(&self, path: &CanonPath, event_type: &str) -> bool {
        static ROUTE: Route = Route::new("", "", &[], &[]);
        if self.root {
            return true;
        }
        let inputs = Inputs { route: &ROUTE, fields: &Fields::default(), wrap_ttl: None };
        let deciding = self.deciding(path, false);
        let types = deciding.constraints().map(|found| found.event_types).unwrap_or_default();
        deciding.check(Capability::Subscribe, &inputs).is_ok()
            && !deciding.needs_approval(Capability::Subscribe)
            && (types.is_empty() || types.iter().any(|known| matches(known, event_type)))
    }

    /// Whether any rule grants a capability.
    #[must_use]
    pub fn grants_anywhere(&self, requested: Capability) -> bool {
        let grants = |rule: &Rule| !rule.capabilities.denies() && rule.capabilities.has(requested);
        self.root || self.rules().any(|(_, rule)| grants(rule))
    }

    /// Whether anything is granted on any path below a directory, given with its trailing slash.
    #[must_use]
    pub fn grants_below(&self, directory: &str) -> bool {
        if self.root {
            return true;
        }
        let directory = &*self.full(directory);
        let rules = || self.rules().map(|(_, rule)| rule);
        let inside =
            |rule: &Rule| !rule.pattern.covers(directory) && rule.pattern.reaches_below(directory);
        if rules().any(|rule| !rule.capabilities.denies() && inside(rule)) {
            return true;
        }
        // Of the rules that match everything below the directory, the most specific ones apply.
        let covering = || rules().filter(|rule| rule.pattern.covers(directory));
        let Some(best) = covering().map(|rule| &rule.pattern).max() else {
            return false;
        };
        let deciding = covering().filter(|rule| rule.pattern == *best);
        let union = |set: CapabilitySet, rule: &Rule| set.union(rule.capabilities);
        !deciding.fold(CapabilitySet::default(), union).denies()
    }

    /// The response of `sys/internal/ui/resultant-acl`: capabilities by path, and by prefix or pattern. `patterns` has
    /// all of them as policies spell them.
    #[must_use]
    pub fn resultant(&self) -> Json {
        let mut exact: BTreeMap<&str, CapabilitySet> = BTreeMap::new();
        let mut glob: BTreeMap<&str, CapabilitySet> = BTreeMap::new();
        let mut patterns: BTreeMap<&str, CapabilitySet> = BTreeMap::new();
        // Clients use the result only to hide what is denied anyway.
        let resolved = |(_, rule): &(&str, &Rule)| !rule.pattern.is_unresolved();
        for (_, rule) in self.rules().filter(resolved) {
            let (map, path) = if rule.pattern.start() != rule.pattern.body() {
                // As in Vault, a pattern with `+` keeps its `*`.
                (&mut glob, rule.pattern.as_str())
            } else if rule.pattern.has_wildcard() {
                (&mut glob, rule.pattern.body())
            } else {
                (&mut exact, rule.pattern.as_str())
            };
            for (map, path) in [(map, path), (&mut patterns, rule.pattern.as_str())] {
                let set = map.entry(path).or_default();
                *set = set.union(rule.capabilities);
            }
        }
        let shown = |map: BTreeMap<&str, CapabilitySet>| -> Map<String, Json> {
            let entry = |(path, set): (&str, CapabilitySet)| {
                (path.to_owned(), json!({ "capabilities": set.names() }))
            };
            map.into_iter().map(entry).collect()
        };
        json!({
            "root": self.root,
            "chroot_namespace": "",
            "exact_paths": shown(exact),
            "glob_paths": shown(glob),
            "patterns": shown(patterns),
        })
    }

    /// All rules, with the names of their policies.
    pub fn rules(&self) -> impl Iterator<Item = (&str, &Rule)> {
        self.policies
            .iter()
            .flat_map(|(name, policy)| policy.rules().iter().map(|rule| (&**name, rule)))
    }

    /// A path as the policies see it.
    fn full<'p>(&self, path: &'p str) -> Cow<'p, str> {
        if self.prefix.is_empty() {
            Cow::Borrowed(path)
        } else {
            Cow::Owned(format!("{}{path}", self.prefix))
        }
    }

    /// The rules that decide about a path. For listings the path is taken as a directory.
    fn deciding(&self, path: &CanonPath, listing: bool) -> DecidingRules<'_> {
        let plain = self.full(path.as_str());
        if plain.is_empty() || !(listing || path.is_directory()) {
            return self.rules_for_text(&plain);
        }
        let found = self.rules_for_directory(&plain);
        let with_plus = self.rules_for_text(&format!("{plain}/{EMPTY_COMPONENT}"));
        let is_more_specific =
            with_plus.first().map(|rule| &rule.pattern) > found.first().map(|rule| &rule.pattern);
        if !is_more_specific {
            return found;
        }
        // Where Vault denies because of the rule for `a/b`, a grant for `a/b/*` must not bypass a denial of `a/b/+`.
        let as_path = self.rules_for_text(&plain);
        let both_deny = as_path.capabilities().denies() && with_plus.capabilities().denies();
        if as_path.rules.is_empty() || both_deny { with_plus } else { found }
    }

    /// The rules that apply to a directory, given without its trailing slash. Rules for the path without the slash are
    /// considered too.
    fn rules_for_directory(&self, plain: &str) -> DecidingRules<'_> {
        let as_directory = self.rules_for_text(&format!("{plain}/"));
        let as_path = self.rules_for_text(plain);
        let one = as_directory.first().map(|rule| rule.pattern.rank_without_slash());
        let other = as_path.first().map(|rule| rule.pattern.rank_without_slash());
        match other.cmp(&one) {
            Ordering::Greater => as_path,
            Ordering::Equal if as_path.capabilities().has(Capability::Deny) => as_path,
            Ordering::Equal | Ordering::Less => as_directory,
        }
    }

    fn rules_for_text(&self, path: &str) -> DecidingRules<'_> {
        let folded_path = if self.denials { fold(path) } else { String::new() };
        let mut best = DecidingRules { rules: Vec::new(), exact: false };
        for (name, policy) in &self.policies {
            match policy.candidates(path) {
                Some(rules) => best.add_matching(name, rules, path, &folded_path),
                None => best.add_matching(name, policy.rules(), path, &folded_path),
            }
        }
        best
    }
}

#[cfg(test)]
mod tests;
