//! Tests of policy evaluation: examples, and a comparison with a simple second implementation.

use super::*;
use crate::policy::parse;
use holdfast_contract::{Fields, Route};
use proptest::prelude::*;

fn acl(texts: &[&str]) -> Acl {
    caller_acl(texts, None)
}

fn caller_acl(texts: &[&str], identity: Option<&Identity>) -> Acl {
    let named = (0..).zip(texts);
    let parsed = named.map(|(i, text)| (format!("p{i}").into(), Arc::new(parse(text).unwrap())));
    Acl::of_caller(parsed.collect(), identity, 0)
}

fn rule(path: &str, capabilities: &str) -> String {
    let quoted: Vec<String> = capabilities.split_whitespace().map(|c| format!("{c:?}")).collect();
    format!("path {path:?} {{ capabilities = [{}] }}\n", quoted.join(", "))
}

fn path(text: &str) -> CanonPath {
    CanonPath::parse(text).unwrap()
}

/// Checks a write with this body on a route that accepts any payload.
fn check(acl: &Acl, at: &str, requested: Capability, body: Map<String, Json>) -> bool {
    let fields = Fields::new(Vec::new(), body);
    let inputs = Inputs { route: &Route::new("", "", &[], &[]), fields: &fields, wrap_ttl: None };
    acl.check(&path(at), requested, &inputs).allowed
}

fn allowed(acl: &Acl, at: &str, requested: Capability) -> bool {
    check(acl, at, requested, Map::new())
}

fn one(rules: &[(&str, &str)]) -> Acl {
    let text: String = rules.iter().map(|(path, capabilities)| rule(path, capabilities)).collect();
    acl(&[&text])
}

#[test]
fn most_specific_pattern_overrides_others() {
    let acl = one(&[
        ("secret/*", "read list"),
        ("secret/a/*", "read update"),
        ("secret/a/b", "deny"),
        ("secret/+/c", "delete"),
    ]);
    assert_eq!(acl.capabilities(&path("secret/x")), ["list", "read"]);
    assert_eq!(acl.capabilities(&path("secret/a/x")), ["read", "update"]);
    assert_eq!(acl.capabilities(&path("secret/a/b")), ["deny"]);
    assert_eq!(acl.capabilities(&path("secret/z/c")), ["delete"]);
    assert_eq!(acl.capabilities(&path("other")), ["deny"]);
    assert!(!allowed(&acl, "secret/a/x", Capability::List));
}

#[test]
fn rules_with_same_pattern_combine_and_deny_wins() {
    let united =
        acl(&[&rule("a/*", "read"), &rule("a/*", "update sudo"), &rule("a/b/*", "delete")]);
    assert_eq!(united.capabilities(&path("a/x")), ["read", "sudo", "update"]);
    assert_eq!(united.capabilities(&path("a/b/x")), ["delete"]);
    assert!(united.has_sudo("a/x") && !united.has_sudo("a/b/x"));
    let denied = acl(&[&rule("a/*", "read sudo"), &rule("a/*", "deny")]);
    assert_eq!(denied.capabilities(&path("a/x")), ["deny"]);
    assert!(!allowed(&denied, "a/x", Capability::Read) && !denied.has_sudo("a/x"));
}

#[test]
fn rules_without_trailing_slash_apply_to_directories() {
    let list = |rules: &[(&str, &str)]| allowed(&one(rules), "a/b/", Capability::List);
    assert!(list(&[("a/b", "list")]));
    assert!(list(&[("a/b/", "list")]));
    assert!(list(&[("a/b/*", "list")]));
    // A trailing slash does not bypass a more specific denial.
    assert!(!list(&[("a/*", "list"), ("a/b", "deny")]));
    assert!(!list(&[("a/b/*", "list"), ("a/b", "deny")]));
    assert!(!list(&[("a/b/", "list"), ("a/b", "deny")]));
    assert!(!list(&[("a/b/", "deny"), ("a/b", "list")]));
    assert!(!list(&[("a/+", "deny"), ("a/+/", "list")]));
    assert!(!list(&[("a/*", "list"), ("a/b", "read")]));
    // A grant is effective inside a wider denial.
    assert!(list(&[("*", "deny"), ("a/b/*", "list")]));
    assert!(list(&[("a/*", "deny"), ("a/b", "list")]));
    // Listing without the trailing slash gives the same result.
    assert!(!allowed(&one(&[("a/*", "list"), ("a/b", "deny")]), "a/b", Capability::List));
}

#[test]
fn trailing_plus_matches_its_directory_unless_a_rule_matches_the_plain_path() {
    let list = |rules: &[(&str, &str)]| allowed(&one(rules), "a/b/", Capability::List);
    assert!(list(&[("a/b/+", "list")]));
    assert!(!list(&[("a/b/+/+", "list")]));
    assert!(!list(&[("a/b/*", "list"), ("a/b/+", "deny")]));
    assert!(!list(&[("a/b/*", "list"), ("a/b/+", "read")]));
    assert!(list(&[("a/b/", "list"), ("a/b/+", "deny")]));
    assert!(list(&[("a/*", "list"), ("a/b/+", "read")]));
    assert!(!list(&[("a/*", "deny"), ("a/b/+", "list")]));
    assert!(!list(&[("*", "deny"), ("a/b/*", "list"), ("a/b/+", "deny")]));
}

#[test]
fn denials_ignore_case() {
    let acl = one(&[
        ("secret/*", "read"),
        ("secret/foo*", "deny"),
        ("secret/Foobar", "read"),
        ("secret/é", "deny"),
        ("secret/ΑΣ*", "deny"),
    ]);
    for denied in
        ["secret/foo", "secret/FOO", "secret/Foobaz", "secret/fOO/x", "secret/É", "secret/ασα"]
    {
        assert!(!allowed(&acl, denied, Capability::Read), "{denied}");
    }
    assert!(allowed(&acl, "secret/Foobar", Capability::Read));
    assert!(allowed(&acl, "secret/other", Capability::Read));
    // Of two equally specific rules, the one that matches the exact case applies.
    let two = one(&[("s/Foo", "read"), ("s/foo", "deny")]);
    assert!(allowed(&two, "s/Foo", Capability::Read) && !allowed(&two, "s/FOO", Capability::Read));
}

#[test]
fn names_in_rules_ignore_case() {
    let acl = one(&[
        ("auth/App/role/*", "read update"),
        ("auth/App/role/Ci*", "read"),
        ("auth/App/role/Ops", "deny"),
        ("auth/App/role/ops", "update"),
    ])
    .with_names(&[3]);
    for (at, expected) in [
        ("auth/App/role/other", vec!["read", "update"]),
        ("auth/App/role/ci", vec!["read"]),
        ("auth/App/role/ops", vec!["deny"]),
        ("auth/app/role/ci", vec!["deny"]),
    ] {
        assert_eq!(acl.capabilities(&path(at)), expected, "{at}");
    }
    let below = one(&[("team/auth/App/role/Ci", "read")]).below("team/").with_names(&[3]);
    assert!(allowed(&below, "auth/App/role/ci", Capability::Read));
}

#[test]
fn constraints_of_rules_with_same_pattern_combine() {
    let with =
        |more: &str| format!("path \"a\" {{ capabilities = [\"update\", \"read\"] {more} }}");
    let acl =
        acl(&[&with("denied_parameters = { x = [] }"), &with("required_parameters = [\"y\"]")]);
    let ask = |body: Json, requested| {
        let Json::Object(body) = body else { panic!("an object") };
        check(&acl, "a", requested, body)
    };
    assert!(ask(json!({"y": 1}), Capability::Update));
    assert!(!ask(json!({"y": 1, "x": 1}), Capability::Update));
    assert!(!ask(json!({}), Capability::Update));
    assert!(ask(json!({"y": 1}), Capability::Read));
    assert!(!ask(json!({"y": 1, "x": 1}), Capability::Read));
    assert!(!ask(json!({}), Capability::Read));
}

#[test]
fn grants_below_a_mount_are_detected() {
    assert!(Acl::root().grants_below("secret/"));
    for (rules, seen) in [
        (vec![("secret/data/a", "read")], true),
        (vec![("*", "read")], true),
        (vec![("*", "read"), ("secret/*", "deny")], false),
        (vec![("*", "read"), ("secret/*", "deny"), ("secret/a", "read")], true),
        (vec![("secret/a", "deny")], false),
        (vec![("secret", "read"), ("other/*", "read")], false),
        (vec![("+/data/*", "read")], true),
        (vec![], false),
    ] {
        assert_eq!(one(&rules).grants_below("secret/"), seen, "{rules:?}");
    }
}

#[test]
fn resultant_acl_lists_exact_and_glob_paths() {
    let shown =
        one(&[("a", "read"), ("b/*", "list read"), ("+/c", "deny"), ("a", "update")]).resultant();
    let expected = json!({"root": false,
        "exact_paths": {"a": {"capabilities": ["read", "update"]}},
        "chroot_namespace": "",
        "glob_paths": {"+/c": {"capabilities": ["deny"]}, "b/": {"capabilities": ["list", "read"]}},
        "patterns": {"+/c": {"capabilities": ["deny"]}, "a": {"capabilities": ["read", "update"]},
            "b/*": {"capabilities": ["list", "read"]}}});
    assert_eq!(shown, expected);
    assert_eq!(Acl::root().resultant()["root"], true);
}

/// A second implementation of the evaluation that shares no code with the first.
mod oracle {
    use std::cmp::Ordering;

    /// Stands for the template in patterns.
    pub(super) const NAME: char = '@';

    #[derive(Clone, Debug)]
    pub(super) struct Rule {
        pub(super) pattern: String,
        pub(super) deny: bool,
        pub(super) bits: u8,
    }

    fn fits(pattern: &[u8], path: &[u8], at_component_start: bool) -> bool {
        match pattern {
            [] => path.is_empty(),
            [b'*'] => true,
            [b'+'] if at_component_start => !path.is_empty() && !path.contains(&b'/'),
            [b'+', b'/', rest @ ..] if at_component_start => {
                let Some(slash) = path.iter().position(|byte| *byte == b'/') else {
                    return false;
                };
                slash > 0 && fits(rest, &path[slash + 1..], true)
            }
            [first, rest @ ..] => {
                path.first() == Some(first) && fits(rest, &path[1..], *first == b'/')
            }
        }
    }

    fn pluses(pattern: &str) -> usize {
        pattern.split('/').filter(|part| *part == "+").count()
    }

    fn first_wildcard(pattern: &str) -> usize {
        let with_slashes = format!("/{pattern}/");
        with_slashes.find("/+/").unwrap_or(usize::MAX).min(pattern.find('*').unwrap_or(usize::MAX))
    }

    fn specificity(one: &str, other: &str) -> Ordering {
        first_wildcard(one)
            .cmp(&first_wildcard(other))
            .then(other.ends_with('*').cmp(&one.ends_with('*')))
            .then(pluses(other).cmp(&pluses(one)))
            .then(one.len().cmp(&other.len()))
    }

    /// Like `fits`, but the template and wildcards match any text.
    fn fits_loosely(pattern: &[u8], path: &[u8], at_component_start: bool) -> bool {
        let is_plus = at_component_start && matches!(pattern, [b'+'] | [b'+', b'/', ..]);
        match pattern {
            [] => path.is_empty(),
            [first, rest @ ..] if is_plus || matches!(first, b'@' | b'*') => {
                (0..=path.len()).any(|taken| fits_loosely(rest, &path[taken..], false))
            }
            [first, rest @ ..] => {
                path.first() == Some(first) && fits_loosely(rest, &path[1..], *first == b'/')
            }
        }
    }

    /// The capabilities for a caller with this name; `None` for a caller without an identity.
    pub(super) fn granted_to(name: Option<&str>, rules: &[Rule], path: &str) -> u8 {
        let usable = |name: &&str| !name.is_empty() && !name.contains(['/', '*', '+']);
        let (fixed, varying): (Vec<Rule>, Vec<Rule>) =
            rules.iter().cloned().partition(|rule| !rule.pattern.contains(NAME));
        let Some(name) = name.filter(usable) else {
            let denials = varying.iter().filter(|rule| rule.deny);
            return if denials.into_iter().any(|rule| may_fit(&rule.pattern, path)) {
                0
            } else {
                granted(&fixed, path)
            };
        };
        let resolved = varying
            .into_iter()
            .map(|rule| Rule { pattern: rule.pattern.replace(NAME, name), ..rule });
        granted(&fixed.into_iter().chain(resolved).collect::<Vec<_>>(), path)
    }

    fn may_fit(pattern: &str, path: &str) -> bool {
        let (pattern, path) = (pattern.to_lowercase(), path.to_lowercase());
        let fits = |path: &str| fits_loosely(pattern.as_bytes(), path.as_bytes(), true);
        fits(&path) || fits(path.trim_end_matches('/'))
    }

    /// The pattern that applies, whether it denies, and the capabilities it grants.
    fn on_text<'a>(rules: &'a [Rule], path: &str) -> Option<(&'a str, bool, u8)> {
        let exact = |rule: &Rule| fits(rule.pattern.as_bytes(), path.as_bytes(), true);
        let folded = |rule: &Rule| {
            let pattern = rule.pattern.to_lowercase();
            rule.deny && fits(pattern.as_bytes(), path.to_lowercase().as_bytes(), true)
        };
        let best =
            rules.iter().filter(|rule| exact(rule) || folded(rule)).max_by(|one, other| {
                specificity(&one.pattern, &other.pattern)
                    .then(exact(one).cmp(&exact(other)))
                    .then(one.pattern.cmp(&other.pattern))
            })?;
        let deciding = || {
            rules.iter().filter(|rule| rule.pattern == best.pattern && exact(rule) == exact(best))
        };
        let bits = deciding().fold(0, |bits, rule| bits | rule.bits);
        Some((&best.pattern, deciding().any(|rule| rule.deny), bits))
    }

    pub(super) fn granted(rules: &[Rule], path: &str) -> u8 {
        let grant = |(_, deny, bits): (&str, bool, u8)| if deny { 0 } else { bits };
        let Some(plain) = path.strip_suffix('/') else {
            return on_text(rules, path).map_or(0, grant);
        };
        let file = on_text(rules, plain);
        let found = match (on_text(rules, path), file) {
            (Some(directory), Some(file)) => {
                let trimmed = directory.0.strip_suffix('/').unwrap_or(directory.0);
                Some(match specificity(file.0, trimmed) {
                    Ordering::Greater => file,
                    Ordering::Equal if file.1 => file,
                    Ordering::Equal | Ordering::Less => directory,
                })
            }
            (directory, file) => directory.or(file),
        };
        let denies = |rule| grant(rule) & !super::NEEDS_KEY == 0;
        let with_plus = on_text(rules, &format!("{path}?")).filter(|plus| {
            found.is_none_or(|found| specificity(plus.0, found.0).then(plus.0.cmp(found.0)).is_gt())
                && file.is_none_or(|file| denies(file) && denies(*plus))
        });
        with_plus.or(found).map_or(0, grant)
    }
}

const BITS: [Capability; 3] = [Capability::Read, Capability::List, Capability::Update];
/// The rule requires the parameter `k`, except for lists.
const NEEDS_KEY: u8 = 8;

fn any_pattern() -> impl Strategy<Value = String> {
    let component = prop::sample::select(vec!["a", "A", "b", "ab", "+", "+", "@", "a@"]);
    let end = prop::sample::select(vec!["", "", "/", "*", "/*", "a*"]);
    (prop::collection::vec(component, 0..4), end)
        .prop_map(|(components, end)| format!("{}{end}", components.join("/")))
        .prop_filter("a pattern", |text| {
            let sample = text.replace(oracle::NAME, "x");
            crate::policy::Pattern::parse(&sample).is_ok() && !text.starts_with('/')
        })
}

fn any_rule() -> impl Strategy<Value = oracle::Rule> {
    (any_pattern(), prop::bool::weighted(0.3), 0..16u8)
        .prop_map(|(pattern, deny, bits)| oracle::Rule { pattern, deny, bits })
}

fn any_path() -> impl Strategy<Value = String> {
    let component = prop::sample::select(vec!["a", "A", "b", "ab", "aB", "+"]);
    (prop::collection::vec(component, 1..5), prop::sample::select(vec!["", "/"]))
        .prop_map(|(parts, end)| parts.join("/") + end)
}

fn text_of(rule_: &oracle::Rule) -> String {
    let held = BITS.iter().enumerate().filter(|(i, _)| rule_.bits >> i & 1 == 1);
    let mut names: Vec<&str> = held.map(|(_, capability)| capability.as_str()).collect();
    if rule_.deny {
        names.push("deny");
    }
    let path = rule_.pattern.replace(oracle::NAME, "{{identity.entity.name}}");
    let text = rule(&path, &names.join(" "));
    if rule_.bits & NEEDS_KEY == 0 {
        return text;
    }
    text.replace(" }", " required_parameters = [\"k\"] }")
}

fn any_name() -> impl Strategy<Value = Option<&'static str>> {
    prop::sample::select(vec![
        None,
        Some("a"),
        Some("A"),
        Some("b"),
        Some(""),
        Some("*"),
        Some("+"),
        Some("a/b"),
        Some("a*"),
    ])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn evaluation_agrees_with_oracle(
        policies in prop::collection::vec(prop::collection::vec(any_rule(), 0..5), 1..4),
        at in any_path(),
        name in any_name(),
        has_key: bool,
    ) {
        let texts: Vec<String> = policies.iter().map(|rules| rules.iter().map(text_of).collect()).collect();
        let identity = name.map(|name| Identity { name: name.to_owned(), ..Identity::default() });
        let acl = caller_acl(&texts.iter().map(String::as_str).collect::<Vec<_>>(), identity.as_ref());
        let granted = oracle::granted_to(name, &policies.concat(), &at);
        let body: Map<String, Json> = has_key.then(|| ("k".to_owned(), Json::Null)).into_iter().collect();
        for (i, requested) in BITS.into_iter().enumerate() {
            if requested == Capability::List && !at.ends_with('/') {
                continue;
            }
            let complete = requested == Capability::List || granted & NEEDS_KEY == 0 || has_key;
            let expected = granted >> i & 1 == 1 && complete;
            prop_assert_eq!(check(&acl, &at, requested, body.clone()), expected, "{:?}", requested);
            let shown = acl.capabilities(&path(&at));
            prop_assert_eq!(shown.contains(&requested.as_str()), granted >> i & 1 == 1);
        }
    }

    #[test]
    fn grants_below_a_directory_are_always_detected(rules in prop::collection::vec(any_rule(), 0..6), below in any_path()) {
        let text: String = rules.iter().map(text_of).collect();
        let acl = acl(&[&text]);
        let at = format!("a/{below}");
        if acl.capabilities(&path(&at)) != ["deny"] {
            prop_assert!(acl.grants_below("a/"));
        }
    }
}

#[test]
fn explanation_names_rule_and_what_is_missing() {
    let acl = acl(&[
        &rule("a/*", "read update"),
        &("\n".to_owned() + &rule("a/b/*", "list")),
        &rule("a/b/c", "deny"),
    ]);
    let fields = Fields::default();
    let inputs = Inputs { route: &Route::new("", "", &[], &[]), fields: &fields, wrap_ttl: None };
    for (at, missing, rules) in [
        ("a/x", None, vec![("p0", 1)]),
        ("a/b/x", Some(Missing::Capability(Capability::Read)), vec![("p1", 2)]),
        ("a/b/c", Some(Missing::Denied), vec![("p2", 1)]),
        ("b", Some(Missing::Rule), vec![]),
    ] {
        let explained = acl.explain(&path(at), Capability::Read, &inputs);
        let lines = explained.rules.iter().map(|(name, rule)| (*name, rule.line));
        assert_eq!(lines.collect::<Vec<_>>(), rules, "{at}");
        assert_eq!(explained.missing, missing, "{at}");
    }
    let overridden = acl.overridden(&path("a/b/x"), Capability::Read);
    assert_eq!(overridden[0].1.pattern.as_str(), "a/*");
}

#[test]
fn listings_show_only_keys_that_the_filter_allows() {
    let text = r#"path "kv/metadata/*" { capabilities = ["list"]
            list_scan_response_keys_filter_path = "{{ .path | replace \"metadata\" \"data\" }}{{ .key }}" }
        path "kv/data/a" { capabilities = ["read"] }
        path "kv/data/dir/*" { capabilities = ["list"] }"#;
    let mut data = Map::new();
    data.insert("keys".to_owned(), json!(["a", "b", "dir/", "other/"]));
    data.insert("key_info".to_owned(), json!({"a": 1, "b": 2}));
    acl(&[text]).filter_keys(&path("kv/metadata"), &mut data);
    let expected = json!({"keys": ["a", "dir/"], "key_info": {"a": 1}});
    assert_eq!(Json::Object(data), expected);
}

#[test]
fn control_groups_of_rules_with_same_pattern_add_up() {
    let factor = |name: &str, controlled: &str| {
        format!(
            "factor \"{name}\" {{ {controlled} identity {{ group_names = [\"{name}\"] approvals = 1 }} }}"
        )
    };
    let one = factor("one", "");
    let two = factor("two", "controlled_capabilities = [\"read\"]");
    let rule = |group: &str| format!("path \"a/*\" {{ policy = \"write\" {group} }}");
    let json = r#"{"path": {"a/*": {"policy": "write", "control_group": {"ttl": "1h", "factor": [
        {"one": {"identity": {"group_names": ["one"], "approvals": 1}}}]}}}}"#;
    let acl = acl(&[
        &rule(&format!("control_group = {{ ttl = \"2h\" {one} {two} }}")),
        &rule(""),
        json,
        "path \"a/open\" { policy = \"read\" }",
    ]);
    let needed = |at: &str, capability| {
        let found = acl.demands(&path(at), false, &[capability]).1;
        let names = found.factors.into_iter().map(|factor| factor.name);
        (names.collect::<Vec<_>>().join(" "), found.ttl)
    };
    let hour = Some(std::time::Duration::from_secs(3600));
    assert_eq!(needed("a/b", Capability::Read), ("one two".to_owned(), hour));
    assert_eq!(needed("a/b", Capability::Update), ("one".to_owned(), hour));
    assert_eq!(needed("a/open", Capability::Read), (String::new(), None));
    assert!(allowed(&acl, "a/b", Capability::Read));
    assert!(!acl.allows(&path("a/b"), Capability::Read));
    assert!(acl.allows(&path("a/open"), Capability::Read));
}

#[test]
fn broader_rule_does_not_replace_approvals_or_denial() {
    let group = |controlled: &str| {
        format!(
            "control_group = {{ factor \"one\" {{ {controlled} identity {{ group_names = [\"one\"] approvals = 1 }} }} }}"
        )
    };
    let (all, sudo) = (group(""), group("controlled_capabilities = [\"sudo\"]"));
    let text = format!(
        r#"path "a/*" {{ capabilities = ["read"] }}
        path "a/b" {{ capabilities = ["read", "subscribe"] {all} }}
        path "a/b/*" {{ capabilities = ["read"] }}
        path "a/denied" {{ capabilities = ["deny"] }}
        path "a/other" {{ capabilities = ["update"] }}
        path "b" {{ capabilities = ["update", "sudo"] {sudo} }}
        path "c/*" {{ capabilities = ["update", "sudo"] }}"#
    );
    let acl = acl(&[&text]);
    for at in ["a/b", "a/denied", "a/other"] {
        assert!(!acl.allows(&path(at), Capability::Read), "{at}");
    }
    assert!(acl.allows(&path("a/b/c"), Capability::Read));
    assert!(!acl.allows_event(&path("a/b"), "kv-v2/data-write"));
    assert!(!acl.has_sudo("b") && acl.has_sudo("c/d"));
}

#[test]
fn only_plain_requests_are_allowed_elsewhere() {
    let text = r#"path "below/*" { capabilities = ["update"] }
        path "wrapped" { capabilities = ["update"] min_wrapping_ttl = "1m" }
        path "code" { capabilities = ["update"] mfa_methods = ["phone"] }
        path "plain" { capabilities = ["update"] }"#;
    let acl = acl(&[text]);
    for at in ["below", "wrapped", "code", "other"] {
        assert!(!acl.allows(&path(at), Capability::Update), "{at}");
    }
    assert!(acl.allows(&path("plain"), Capability::Update));
    assert!(acl.allows(&path("below/a"), Capability::Update));
    assert!(!acl.allows(&path("plain"), Capability::Read));
}
