//! Keeps the imports within `holdfast-request` pointing one way. Its `lib.rs` explains the layers.

const SOURCE: &str = "crates/server/request/src/";
/// From top to bottom. A module can import only from those after it. Add new features here.
const ORDER: &str = "pipeline service sys background telemetry \
    features::incident features::plugins features::capabilities features::login features::leases features::wrapping \
    features::approvals features::events features::idempotency features::audit_search \
    features::anomalies features::quotas features::lockout features::disk_full \
    features::self_lockout features::migration \
    gameday";
/// The only files of the pipeline that import features.
const STEPS: [&str; 2] = ["pipeline/steps.rs", "pipeline/actions.rs"];

/// What is wrong with the imports of a file. Tests can use the whole crate.
pub(super) fn check(path: &str, text: &str) -> Vec<String> {
    let Some(file) = path.strip_prefix(SOURCE) else {
        return Vec::new();
    };
    if matches!(file, "lib.rs" | "features/mod.rs") || file.ends_with("/tests.rs") {
        return Vec::new();
    }
    let module: Vec<&str> =
        file.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
    let Some(own) = layer(&module) else {
        return vec!["has no layer: add it to xtask/src/tidy/imports.rs".to_owned()];
    };
    let code = text.split("\n#[cfg(test)]\nmod tests {").next();
    let lines = code.unwrap_or_default().lines();
    let code: Vec<&str> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = code.join("\n");
    let mut errors = Vec::new();
    for target in imports(&code, &module) {
        let name = target.join("::");
        // What `lib.rs` exports again has no layer.
        if layer(&target).is_none_or(|layer| layer < own) {
            errors.push(format!("must not import crate::{name}, see the crate's lib.rs"));
        } else if module[0] == "pipeline" && target[0] == "features" && !STEPS.contains(&file) {
            errors.push(format!("must call crate::{name} through pipeline/steps.rs"));
        }
    }
    errors
}

/// The position of a module in [`ORDER`].
fn layer(module: &[&str]) -> Option<usize> {
    let name = format!("{}::", module.join("::"));
    ORDER.split_whitespace().position(|layer| name.starts_with(&format!("{layer}::")))
}

/// The paths that begin with `crate::` or `super::`, from the root of the crate.
fn imports<'a>(code: &'a str, module: &[&'a str]) -> Vec<Vec<&'a str>> {
    let mut found = Vec::new();
    let starts = code.match_indices("crate::").chain(code.match_indices("super::"));
    for (at, _) in starts.filter(|(at, _)| !code[..*at].ends_with("::")) {
        let mut path = module.to_vec();
        // For each open brace, the path before it.
        let mut groups: Vec<Vec<&str>> = Vec::new();
        let is_end = |char: char| !char.is_alphanumeric() && char != '_';
        for token in code[at..].split_inclusive(is_end) {
            match token.trim_end_matches(is_end) {
                "" | "self" => {}
                "crate" => path.clear(),
                "super" => drop(path.pop()),
                name => path.push(name),
            }
            match (token.chars().next_back(), groups.last()) {
                (Some(':'), _) | (Some(' ' | '\n'), Some(_)) => {}
                (Some('{'), _) => groups.push(path.clone()),
                (Some(end @ (',' | '}')), Some(group)) => {
                    let item = std::mem::replace(&mut path, group.clone());
                    found.extend((item != path).then_some(item));
                    if end == '}' {
                        groups.pop();
                        path = groups.last().cloned().unwrap_or_default();
                    }
                }
                _ => break,
            }
        }
        found.extend((!path.is_empty()).then_some(path));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_must_point_down() {
        for (file, code, errors) in [
            ("sys/node.rs", "use crate::background::{Leader, jobs};", 0),
            ("sys/node.rs", "use super::{count, mounts::{self, A}};", 0),
            ("sys/node.rs", "fn a() { crate::service::b() }", 1),
            ("sys/node.rs", "use crate::{\n gameday::A,\n pipeline,\n NodeService,\n};", 2),
            ("sys/node.rs", "use super::super::pipeline::A;", 1),
            ("gameday/mod.rs", "use super::sys;", 1),
            ("features/leases/mod.rs", "use crate::features::{login, wrapping};", 1),
            ("features/new.rs", "", 1),
            ("pipeline/steps.rs", "use crate::features::quotas;", 0),
            ("pipeline/mod.rs", "use crate::features::quotas;", 1),
        ] {
            let found = check(&format!("{SOURCE}{file}"), code);
            assert_eq!(found.len(), errors, "{file}: {code}: {found:?}");
        }
    }
}
