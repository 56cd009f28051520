//! Finds rules that are valid but probably not meant as written.

use super::capability::{Capability, CapabilitySet};
use super::grammar::{Policy, PolicyError, Rule, parse};
use holdfast_types::CanonPath;

/// A doubtful rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// The line of the rule, from 1.
    pub line: usize,
    /// What is wrong with it, and what to do.
    pub text: String,
}

/// Examines a policy. `now_ms` is in milliseconds since the Unix epoch.
pub fn lint(text: &str, now_ms: u64) -> Result<Vec<Finding>, PolicyError> {
    let policy = parse(text)?;
    let mut findings = lint_literals(&policy);
    for rule in policy.variable_rules() {
        if rule.ends_ms.is_some_and(|end_ms| end_ms <= now_ms) {
            add(&mut findings, &rule.outline, "the rule has expired: remove it");
        }
    }
    let all = policy.outline();
    for rule in all.rules() {
        check_path(rule, &mut findings);
        check_capabilities(rule, &mut findings);
        compare(rule, &all, &mut findings);
    }
    findings.sort();
    findings.dedup();
    Ok(findings)
}

/// Finds rules whose path looks like a pattern, but is matched as it is written.
pub(crate) fn lint_literals(policy: &Policy) -> Vec<Finding> {
    let mut findings = Vec::new();
    let variable = policy.variable_rules().iter().map(|rule| &rule.outline);
    for rule in policy.rules().iter().chain(variable) {
        let body = rule.pattern.body();
        if body.contains('*') {
            let text = "\"*\" is a wildcard only at the end of a path, and a literal here: write \"+\" to match one segment";
            add(&mut findings, rule, text);
        } else if body.contains("${") {
            let text = "\"${\" is a literal: policies have only identity templates, in {{ }}";
            add(&mut findings, rule, text);
        } else if rule.pattern.as_str().is_empty() {
            let text = "no request matches the rule: write \"*\" to match every path";
            add(&mut findings, rule, text);
        }
    }
    findings.sort();
    findings
}

/// What KV version 2 has after the mount in the API.
pub const KV2_ROUTES: [&str; 10] = [
    "config",
    "data",
    "delete",
    "destroy",
    "detailed-metadata",
    "metadata",
    "rotate",
    "rotation",
    "subkeys",
    "undelete",
];

/// Finds rules that lack the `data/` of KV version 2. `mounts` are the paths of such engines, each with a slash at the end.
#[must_use]
pub fn lint_kv2(policy: &Policy, mounts: &[String]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for rule in policy.outline().rules() {
        let body = rule.pattern.body();
        let within = |mount: &String| Some((mount.clone(), body.strip_prefix(mount.as_str())?));
        let Some((mount, path)) = mounts.iter().find_map(within) else {
            continue;
        };
        let first = path.split('/').next().unwrap_or_default();
        let is_open = rule.pattern.is_glob() && first == path;
        let is_route = |route: &&str| *route == first || (is_open && route.starts_with(first));
        if first.is_empty() || first == "+" || KV2_ROUTES.iter().any(is_route) {
            continue;
        }
        let end = if rule.pattern.is_glob() { "*" } else { "" };
        let text = format!(
            "no request matches the rule, because {mount} is KV version 2: write \"{mount}data/{path}{end}\", and \"{mount}metadata/{path}{end}\" to list"
        );
        add(&mut findings, rule, text);
    }
    findings.sort();
    findings
}

fn add(findings: &mut Vec<Finding>, rule: &Rule, text: impl Into<String>) {
    findings.push(Finding { line: rule.line, text: text.into() });
}

fn check_path(rule: &Rule, findings: &mut Vec<Finding>) {
    let body = rule.pattern.body();
    let end = if rule.pattern.is_glob() { "x" } else { "" };
    let sample: Vec<&str> =
        body.split('/').map(|part| if part == "+" { "x" } else { part }).collect();
    if let Err(why) = CanonPath::parse(&format!("{}{end}", sample.join("/"))) {
        add(findings, rule, format!("no request matches the rule: the {why}"));
    }
    if body.starts_with("v1/") {
        add(findings, rule, "no request matches the rule: omit \"v1/\" from the path");
    }
}

fn check_capabilities(rule: &Rule, findings: &mut Vec<Finding>) {
    let granted = rule.capabilities;
    if granted == CapabilitySet::default() {
        let text = "the rule grants nothing and overrides less specific rules: write \"deny\" if this is meant";
        return add(findings, rule, text);
    }
    if granted.has(Capability::Deny) {
        if granted != CapabilitySet::of(&[Capability::Deny]) {
            let text = "\"deny\" overrides the other capabilities of the rule: remove them";
            add(findings, rule, text);
        }
        return;
    }
    let covers = |directory| rule.pattern.covers(directory);
    let changes = [Capability::Create, Capability::Update, Capability::Patch, Capability::Delete];
    let can_change = changes.iter().any(|capability| granted.has(*capability));
    if granted.has(Capability::Sudo) && (covers("sys/") || covers("auth/")) {
        let text = "\"sudo\" applies to all administrative routes: name the paths that need it";
        add(findings, rule, text);
    } else if can_change && (covers("sys/") || covers("auth/")) {
        let text = "the rule can change policies, mounts or users, and so grant itself everything: name the paths";
        add(findings, rule, text);
    }
    let constraints = rule.constraints.as_deref();
    let has_parameters = constraints.is_some_and(|constraints| {
        !(constraints.allowed.is_empty()
            && constraints.denied.is_empty()
            && constraints.required.is_empty())
    });
    let can_read = granted.has(Capability::Read);
    let writes = [Capability::Create, Capability::Update, Capability::Patch];
    let can_write = writes.iter().any(|capability| granted.has(*capability));
    if has_parameters && !can_read && !can_write {
        let text = "limits on parameters have no effect: they apply only to read, create, update and patch";
        add(findings, rule, text);
    } else if can_read && can_write && constraints.is_some_and(|found| !found.required.is_empty()) {
        let text = "required_parameters also applies to reads, which must have the parameters in their query";
        add(findings, rule, text);
    }
}

/// Compares a rule with the others of the same policy.
fn compare(rule: &Rule, all: &Policy, findings: &mut Vec<Finding>) {
    let granted = rule.capabilities;
    if granted.denies() {
        return;
    }
    let names = |missing: &[Capability]| {
        missing.iter().map(|capability| capability.as_str()).collect::<Vec<_>>().join(", ")
    };
    for other in all.rules().iter().filter(|other| other.line != rule.line) {
        if other.pattern == rule.pattern {
            if other.capabilities.has(Capability::Deny) {
                let text =
                    format!("the rule has no effect: line {} denies the same path", other.line);
                add(findings, rule, text);
            } else if other.line < rule.line {
                let text = format!("line {} has the same path: join the two rules", other.line);
                add(findings, rule, text);
            }
            continue;
        }
        // A wider rule does not apply where a more specific one does. To grant less there is common; to grant
        // something else suggests that both were expected to apply.
        let sample = rule.pattern.body().replace('+', "x");
        let is_wider = other.pattern < rule.pattern && other.pattern.matches(&sample);
        if !is_wider || other.capabilities.denies() {
            continue;
        }
        let only = |one: CapabilitySet, than: CapabilitySet| {
            let only = Capability::ALL.into_iter();
            only.filter(|capability| one.has(*capability) && !than.has(*capability))
                .collect::<Vec<_>>()
        };
        let lost = only(other.capabilities, granted);
        if !lost.is_empty() && !only(granted, other.capabilities).is_empty() {
            let text = format!(
                "the rule does not grant {}, and line {} does not apply here because it is less specific: repeat what is needed",
                names(&lost),
                other.line
            );
            add(findings, rule, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Vec<(usize, String)> {
        let findings = lint(text, 1_000_000).unwrap();
        findings.into_iter().map(|finding| (finding.line, finding.text)).collect()
    }

    #[test]
    fn sound_policies_have_no_findings() {
        let text = r#"
            path "secret/*" { capabilities = ["create", "update", "read", "list"] }
            path "secret/shared/*" { capabilities = ["read", "list"] }
            path "secret/shared/admin" { capabilities = ["deny"] }
            path "secret/{{identity.entity.id}}/*" { policy = "write" }
            path "sys/mounts/*" { policy = "sudo" }
            path "secret/file.*" { capabilities = ["read"] }
        "#;
        assert_eq!(found(text), []);
        assert_eq!(found(crate::policy::builtin::DEFAULT_POLICY), []);
    }

    #[test]
    fn kv2_rules_without_data_are_found() {
        let mounts = ["secret/".to_owned()];
        let checked = |path: &str| {
            let text = format!("path \"{path}\" {{ policy = \"read\" }}");
            lint_kv2(&parse(&text).unwrap(), &mounts)
        };
        for wrong in ["secret/app/*", "secret/app", "secret/app*", "secret/dat/*"] {
            let findings = checked(wrong);
            let expected = wrong.replace("secret/", "\"secret/data/");
            assert!(findings[0].text.contains(&expected), "{findings:?}");
        }
        for right in [
            "secret/*",
            "secret/data/app/*",
            "secret/metadata*",
            "secret/da*",
            "secret/+/app",
            "secrets/app",
            "kv/app/*",
        ] {
            assert_eq!(checked(right), [], "{right}");
        }
    }

    #[test]
    fn each_doubtful_rule_is_found() {
        for (text, expected) in [
            ("path \"*\" { policy = \"sudo\" }", "\"sudo\" applies to all"),
            ("path \"sys/*\" { policy = \"write\" }", "grant itself everything"),
            ("path \"a//b\" { policy = \"read\" }", "no request matches"),
            ("path \"v1/a\" { policy = \"read\" }", "omit \"v1/\""),
            ("path \"a\" {}", "grants nothing"),
            ("path \"a\" { capabilities = [\"deny\", \"read\"] }", "\"deny\" overrides"),
            (
                "path \"a\" { capabilities = [\"delete\"] required_parameters = [\"x\"] }",
                "have no effect",
            ),
            (
                "path \"a\" { policy = \"write\" required_parameters = [\"x\"] }",
                "also applies to reads",
            ),
            (
                "path \"a\" { policy = \"read\" expiration = \"1970-01-01T00:00:01Z\" }",
                "has expired",
            ),
            (
                "path \"a\" { policy = \"deny\" }\npath \"a\" { policy = \"read\" }",
                "line 1 denies the same path",
            ),
            (
                "path \"a\" { policy = \"write\" }\npath \"a\" { policy = \"read\" }",
                "line 1 has the same path",
            ),
            (
                "path \"a/*\" { policy = \"read\" }\npath \"a/b/*\" { capabilities = [\"update\"] }",
                "does not grant list, read, and line 1 does not apply",
            ),
        ] {
            let findings = found(text);
            assert_eq!(findings.len(), 1, "{text}: {findings:?}");
            assert_eq!(findings[0].0, text.lines().count(), "{text}");
            assert!(findings[0].1.contains(expected), "{findings:?}");
        }
    }
}
