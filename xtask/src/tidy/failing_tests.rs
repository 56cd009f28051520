//! Finds verdicts that no test has seen fail.

use std::collections::BTreeMap;

const PLANS: &str = "chaos/gamedays/";
const DRILLS: &str = "crates/tools/gameday/src/drills/";

/// Checks all files, which are given by their paths.
pub(super) fn check(files: &BTreeMap<String, String>) -> Vec<String> {
    let is_test = |path: &str| {
        path.ends_with("/tests.rs") || path.contains("/tests/") && path.ends_with(".rs")
    };
    let tests = files.iter().filter(|(path, _)| is_test(path));
    let lines = tests
        .flat_map(|(_, text)| text.lines())
        .filter(|line| !line.trim_start().starts_with("//"));
    // Without white space, so that the formatting of a call does not matter.
    let code: String = lines.flat_map(str::split_whitespace).collect();
    let mut errors = Vec::new();
    for path in files.keys() {
        let Some(mut calls) = calls_for_steps(files, path) else {
            errors.push(format!("{path}: its drill has no `const STEPS` in {DRILLS}"));
            continue;
        };
        calls.extend(calls_for_rules(path, &files[path]));
        let missing = calls.iter().filter(|call| !code.contains(&call.replace(' ', "")));
        errors.extend(
            missing
                .map(|call| format!("{path}: no test makes the bad state and calls `{call} …)`")),
        );
    }
    errors
}

/// The start of the assertion for each rule of `operator check`, and each alert, in a file.
fn calls_for_rules(path: &str, text: &str) -> Vec<String> {
    if path.starts_with("cluster-config/monitoring/") {
        let alerts = text.lines().filter_map(|line| line.split_once("- alert: "));
        return alerts.map(|(_, name)| format!("assert_fires(\"{name}\",")).collect();
    }
    let table = text
        .split_once("[(&str, Rule);")
        .filter(|_| path.starts_with("crates/libraries/readiness/"))
        .and_then(|(_, rest)| rest.split("];").next());
    let names = table.unwrap_or_default().split('"').skip(1).step_by(2);
    names.map(|name| format!("assert_rule_fails(\"{name}\",")).collect()
}

/// If the file is a built-in plan, the start of the assertion for each step. `None` if the steps cannot be counted.
fn calls_for_steps(files: &BTreeMap<String, String>, path: &str) -> Option<Vec<String>> {
    let Some(plan) = path.strip_prefix(PLANS).and_then(|name| name.strip_suffix(".toml")) else {
        return Some(Vec::new());
    };
    let text = files[path].replace(' ', "");
    let count = if text.contains("\ndrill=") {
        let drill = files.get(&format!("{DRILLS}{}.rs", plan.replace('-', "_")))?;
        let (_, rest) = drill.split_once("const STEPS: [&str; ")?;
        rest.split_once(']')?.0.parse().ok()?
    } else {
        text.matches("what=").count()
    };
    let call = |number| format!("assert_step_fails(\"{plan}\", {number},");
    Some((1..=count).map(call).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shipped_rules_and_alerts_need_their_tests() {
        for (path, call) in [
            ("crates/libraries/readiness/src/report.rs", "assert_rule_fails(\"key shares\","),
            ("cluster-config/monitoring/rules.yml", "assert_fires(\"HoldfastNoLeader\","),
        ] {
            let text = std::fs::read_to_string(format!("{}/../{path}", env!("CARGO_MANIFEST_DIR")));
            let mut files = BTreeMap::from([(path.to_owned(), text.unwrap())]);
            let untested = check(&files).len();
            files.insert("a/tests.rs".to_owned(), call.to_owned());
            assert_eq!(check(&files).len() + 1, untested, "{path}");
        }
    }

    #[test]
    fn step_without_a_failing_test_is_found() {
        let (step, call) = ("[[step]]\nwhat = ''\n", "assert_step_fails(\n\"a\",\n1, b)");
        for (plan, test, found) in [
            (step, call, 0),
            (step, &*format!("// {call}"), 1),
            (&*step.repeat(2), call, 1),
            ("\ndrill = 'a'", call, 2),
        ] {
            let files = [
                (format!("{PLANS}a.toml"), plan),
                (format!("{DRILLS}a.rs"), "const STEPS: [&str; 3]"),
                ("a/tests.rs".to_owned(), test),
            ];
            let files = files.map(|(path, text)| (path, text.to_owned()));
            assert_eq!(check(&files.into()).len(), found, "{plan}{test}");
        }
    }
}
