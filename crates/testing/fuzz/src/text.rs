//! Targets of text formats: HCL, policies, paths and durations.

use holdfast_access::{Acl, Capability, Pattern, Policy, format_policy, lint_policy, parse_policy};
use holdfast_contract::Identity;
use holdfast_hcl::{Member, Node};
use holdfast_types::limits::{PATH_BYTES_MAX, PATH_COMPONENTS_MAX};
use holdfast_types::{CanonPath, format_go_duration, parse_duration};
use serde_json::{Map, Value as Json, json};
use std::sync::Arc;

/// Errors point into the text, every policy is a configuration, and JSON means what it means to `serde_json`.
pub(crate) fn hcl(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (policy, config) = (holdfast_hcl::read(&text), holdfast_hcl::read_config(&text));
    for error in [&policy, &config].into_iter().filter_map(|read| read.as_ref().err()) {
        let line = text.split('\n').nth(error.line - 1).expect("the line exists");
        assert!((1..=line.chars().count() + 1).contains(&error.column));
    }
    assert!(policy.is_err() || policy == config);
    let Ok(members) = config else { return };
    let value = to_json(&Node::Object(members));
    if let Ok(expected @ Json::Object(_)) = serde_json::from_str(&text) {
        assert_eq!(value, expected);
    }
    // Labels take less depth than the objects that they stand for, and JSON leaves some control characters unescaped.
    match holdfast_hcl::read_config(&value.to_string()) {
        Ok(members) => assert_eq!(to_json(&Node::Object(members)), value),
        Err(error) => assert!(
            ["nested too deeply", "string is not closed on its line"].contains(&error.what),
            "{error}"
        ),
    }
}

fn to_json(node: &Node) -> Json {
    match node {
        Node::Text(text) => text.as_str().into(),
        // JSON has no octal numbers.
        Node::Number(text) => serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into()),
        Node::Boolean(flag) => (*flag).into(),
        Node::Null => Json::Null,
        Node::List(items) => items.iter().map(to_json).collect(),
        Node::Object(members) => {
            let pair = |member: &Member| (member.key.clone(), to_json(&member.value));
            Json::Object(members.iter().map(pair).collect())
        }
    }
}

/// Formatting changes no decision, a denial allows nothing, and a filter adds no key.
pub(crate) fn policy(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let formatted = format_policy(&text);
    let Ok(policy) = parse_policy(&text) else {
        return;
    };
    assert!(lint_policy(&text, 0).is_ok());
    let formatted = parse_policy(&formatted.expect("a policy is valid HCL"));
    let identity = Identity {
        id: "id".to_owned(),
        name: "ann".to_owned(),
        metadata: vec![("team".to_owned(), "*".to_owned())],
        ..Identity::default()
    };
    let acl =
        |policy: Policy| Acl::of_caller(vec![("".into(), Arc::new(policy))], Some(&identity), 0);
    let outline = policy.outline();
    let (given, formatted) = (acl(policy), acl(formatted.expect("formatting keeps it valid")));
    for rule in outline.rules().iter().take(8) {
        let Ok(path) = CanonPath::parse(&rule.pattern.body().replace('+', "ann")) else {
            continue;
        };
        let capabilities = given.capabilities(&path);
        assert_eq!(capabilities, formatted.capabilities(&path));
        assert!(
            capabilities != ["deny"]
                || path.is_directory()
                || !given.allows(&path, Capability::Read)
        );
        let mut listing = Map::from_iter([("keys".to_owned(), json!(["a", "b/"]))]);
        given.filter_keys(&path, &mut listing);
        let mut keys = listing["keys"].as_array().into_iter().flatten();
        assert!(keys.all(|key| key == "a" || key == "b/"));
    }
}

/// An accepted path has one spelling, cannot leave its directory, and matches itself as a pattern.
pub(crate) fn path(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    for path in [CanonPath::parse(&text), CanonPath::parse_encoded(&text)].into_iter().flatten() {
        let shown = path.to_string();
        assert_eq!(CanonPath::parse(&shown).as_ref(), Ok(&path));
        let encode = |byte: u8| match byte {
            b'/' => "/".to_owned(),
            byte => format!("%{byte:02X}"),
        };
        let encoded: String = shown.bytes().map(encode).collect();
        assert_eq!(CanonPath::parse_encoded(&encoded).as_ref(), Ok(&path));
        assert!(shown.len() <= PATH_BYTES_MAX && path.components().count() <= PATH_COMPONENTS_MAX);
        assert!(
            !shown.starts_with('/') && !shown.contains("//") && !shown.contains(char::is_control)
        );
        assert!(path.components().all(|component| component != "." && component != ".."));
        if let Ok(pattern) = Pattern::parse(&shown) {
            assert!(pattern.matches(&shown));
        }
    }
    if let Ok(duration) = parse_duration(&text) {
        assert_eq!(parse_duration(&format_go_duration(duration)), Ok(duration));
    }
}
