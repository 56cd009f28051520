//! Determines the policies of a new token.

use crate::policy::PolicyName;
use holdfast_contract::Refusal;
use holdfast_types::limits::TOKEN_POLICIES_MAX;

/// The inputs that determine a child's policies.
pub(crate) struct ChildPolicies<'a> {
    /// Policies of the parent.
    pub parent: &'a [String],
    /// Requested policies; the parent's if empty.
    pub requested: &'a [String],
    /// Do not add `default`.
    pub no_default: bool,
    /// The parent has `sudo` on the path.
    pub sudo: bool,
}

/// The policies of a child, sorted and without duplicates.
///
/// # Errors
/// [`Refusal::Invalid`] when a policy name is invalid or reserved, or the parent may not grant a requested policy.
pub(crate) fn child_policies(request: &ChildPolicies<'_>) -> Result<Vec<String>, Refusal> {
    let parent = names(request.parent)?;
    let parent_is_root = parent.iter().any(PolicyName::is_root);
    let mut given =
        if request.requested.is_empty() { parent.clone() } else { names(request.requested)? };
    if !request.sudo && !parent_is_root && !given.iter().all(|name| parent.contains(name)) {
        return Err(Refusal::Invalid("child policies must be subset of parent".to_owned()));
    }
    if given.iter().any(PolicyName::is_root) {
        if !parent_is_root {
            let text = "root tokens may not be created without parent token being root";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        // Other policies add nothing to `root`.
        return Ok(vec![PolicyName::root().to_string()]);
    }
    let may_add_default =
        request.sudo || parent_is_root || parent.iter().any(PolicyName::is_default);
    if request.no_default {
        given.retain(|name| !name.is_default());
    } else if may_add_default {
        given.push(PolicyName::default_policy());
    }
    given.sort_unstable();
    given.dedup();
    Ok(given.iter().map(PolicyName::to_string).collect())
}

fn names(texts: &[String]) -> Result<Vec<PolicyName>, Refusal> {
    if texts.len() > TOKEN_POLICIES_MAX {
        let text = format!("has more than {TOKEN_POLICIES_MAX} names");
        return Err(Refusal::field("policies", &text));
    }
    let name = |text: &String| {
        let name =
            PolicyName::parse(text).map_err(|why| Refusal::field("policies", &why.to_string()))?;
        if name.is_internal() {
            return Err(Refusal::field("policies", "names a policy that cannot be assigned"));
        }
        Ok(name)
    };
    texts.iter().map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn child(
        parent: &[&str],
        requested: &[&str],
        no_default: bool,
        sudo: bool,
    ) -> Result<Vec<String>, String> {
        let texts =
            |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let (parent, requested) = (texts(parent), texts(requested));
        let request = ChildPolicies { parent: &parent, requested: &requested, no_default, sudo };
        child_policies(&request).map_err(|refusal| refusal.to_string())
    }

    #[test]
    fn child_gets_allowed_policies() {
        assert_eq!(child(&["a", "default"], &[], false, false).unwrap(), ["a", "default"]);
        assert_eq!(child(&["a", "default"], &[], true, false).unwrap(), ["a"]);
        assert_eq!(child(&["a", "default"], &["a"], false, false).unwrap(), ["a", "default"]);
        assert_eq!(child(&["a"], &["A "], false, false).unwrap(), ["a"]);
        assert_eq!(child(&["a"], &["b"], false, true).unwrap(), ["b", "default"]);
        assert_eq!(child(&["a"], &["b"], true, true).unwrap(), ["b"]);
        assert_eq!(child(&["root"], &["b"], false, false).unwrap(), ["b", "default"]);
        assert_eq!(child(&["root"], &[], false, false).unwrap(), ["root"]);
        assert_eq!(child(&["root"], &["b", "ROOT"], false, false).unwrap(), ["root"]);
        assert_eq!(child(&["a"], &["a", "default"], true, true).unwrap(), ["a"]);
    }

    #[test]
    fn policies_that_parent_may_not_grant_are_rejected() {
        assert!(child(&["a"], &["b"], false, false).unwrap_err().contains("subset"));
        assert!(child(&["a"], &["default"], false, false).unwrap_err().contains("subset"));
        assert!(child(&["a"], &["Root"], false, true).unwrap_err().contains("root tokens"));
        assert!(
            child(&["root"], &["response-wrapping"], false, true)
                .unwrap_err()
                .contains("cannot be assigned")
        );
        assert!(child(&["root"], &["../root"], false, true).unwrap_err().contains("policies"));
    }

    fn any_names() -> impl Strategy<Value = Vec<String>> {
        let name = prop::sample::select(vec![
            "a", "A", "b", "c", "default", "Default", "root", " ROOT", "../root", "root/",
        ]);
        prop::collection::vec(name.prop_map(str::to_owned), 0..4)
    }

    proptest! {
        #[test]
        fn child_never_gains_root_or_unheld_policies(
            parent in any_names(), requested in any_names(), no_default: bool, sudo: bool,
        ) {
            let lower = |names: &[String]| names.iter().map(|name| name.trim().to_lowercase()).collect::<Vec<_>>();
            let held = lower(&parent);
            let is_root = held.contains(&"root".to_owned());
            let request = ChildPolicies { parent: &parent, requested: &requested, no_default, sudo };
            if let Ok(given) = child_policies(&request) {
                prop_assert!(is_root || !given.contains(&"root".to_owned()));
                prop_assert!(is_root || sudo || given.iter().all(|name| held.contains(name)));
                prop_assert!(given.is_sorted());
                prop_assert!(given.iter().all(|name| *name == name.trim().to_lowercase() && !name.contains('/')));
            }
        }
    }
}
