//! Recognizes the denials of requests that Vault would allow, so that the error can say why.

use super::Acl;
use holdfast_contract::Identity;
use holdfast_contract::identity_template::Substitution;

impl Acl {
    /// Whether the rule that denies a path would not apply in Vault: its case differs, or its template has no value.
    #[must_use]
    pub fn denies_unlike_vault(&self, path: &str) -> bool {
        if !self.denials {
            return false;
        }
        let deciding = self.rules_for_text(&self.full(path));
        let is_unresolved = deciding.first().is_some_and(|rule| rule.pattern.is_unresolved());
        deciding.capabilities().denies()
            && !deciding.rules.is_empty()
            && (is_unresolved || !deciding.exact)
    }

    /// Whether a rule for this path grants nothing because the caller's value for its template has `/`, `*` or `+`.
    #[must_use]
    pub fn drops_grant(&self, identity: Option<&Identity>, path: &str) -> bool {
        let (values, path) = (Substitution::for_policies(identity), self.full(path));
        let mut rules = self.policies.iter().flat_map(|(_, policy)| policy.variable_rules());
        rules.any(|rule| rule.is_dropped_grant(&values, &path))
    }
}
