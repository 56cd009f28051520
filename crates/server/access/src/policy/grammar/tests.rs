//! Tests of the policy parser.

use super::*;
use serde_json::json;

#[test]
fn hcl_and_json_parse_to_the_same_rules() {
    let hcl = r#"
        name = "ignored"
        path "secret/data/*" {
          capabilities = ["create", "read"]
          allowed_parameters = { "Role" = ["a", 1, true], "*" = [] }
          denied_parameters { zone = [] }
          required_parameters = ["TTL"]
          min_wrapping_ttl = "1m"
          max_wrapping_ttl = 90
          pagination_limit = 10
          mfa_methods = ["phone"]
          comment = "for the team"
        }
        path "secret/data/x" { policy = "deny" }
    "#;
    let json = r#"{"name": "ignored", "path": [{"secret/data/*": {"capabilities": ["create", "read"],
        "allowed_parameters": {"Role": ["a", 1, true], "*": []}, "denied_parameters": {"zone": []},
        "required_parameters": ["TTL"], "min_wrapping_ttl": "1m", "max_wrapping_ttl": 90,
        "pagination_limit": 10, "mfa_methods": ["phone"], "comment": "for the team"}}, {"secret/data/x": {"policy": "deny"}}]}"#;
    let policy = parse(hcl).unwrap();
    let without_lines = |policy: &Policy| {
        let mut rules = policy.rules.clone();
        rules.iter_mut().for_each(|rule| rule.line = 0);
        rules
    };
    assert_eq!(without_lines(&policy), without_lines(&parse(json).unwrap()));
    let [deny, data] = policy.rules() else { panic!("two rules") };
    assert_eq!(deny.pattern.as_str(), "secret/data/x");
    assert!(deny.capabilities.denies() && deny.constraints.is_none());
    assert_eq!((data.line, deny.line), (3, 14));
    assert_eq!(data.capabilities.names(), ["create", "read"]);
    let constraints = data.constraints.as_deref().unwrap();
    assert_eq!(
        constraints.allowed[0],
        ("Role".to_owned(), Values::OneOf(vec![json!("a"), json!(1), json!(true)]))
    );
    assert_eq!(constraints.required, ["TTL"]);
    assert_eq!(constraints.min_wrap_ttl, Some(Duration::from_secs(60)));
    assert_eq!(constraints.max_wrap_ttl, Some(Duration::from_secs(90)));
    assert_eq!(constraints.pagination_limit, Some(10));
    assert_eq!(constraints.mfa_methods, ["phone"]);
}

#[test]
fn repeated_paths_are_all_kept() {
    let policy = parse(r#"{"path": {"a": {"policy": "deny"}, "a": {"policy": "read"}}}"#).unwrap();
    assert_eq!(policy.rules().len(), 2);
    assert!(parse("").unwrap().rules().is_empty());
}

#[test]
fn errors_name_block_and_key_but_no_values() {
    for (text, shown) in [
        ("path \"a\" {}\npaths \"b\" {}", "line 2: unknown key \"paths\""),
        (
            "path \"a\" {}\npath \"b\" { capability = [\"read\"] }",
            "line 2: unknown key \"capability\"",
        ),
        ("path \"a\" { policy = \"read\" policy = \"read\" }", "line 1: \"policy\" is given twice"),
        (
            "path \"a\" { policy = \"canary\" }",
            "line 1: \"policy\" must be one of read, write, sudo or deny",
        ),
        (
            "path \"a\" { capabilities = \"canary\" }",
            "line 1: \"capabilities\" must be a list of strings",
        ),
        (
            "path \"a\" { pagination_limit = 0 }",
            "line 1: \"pagination_limit\" must be a whole number of at least 1",
        ),
        (
            "path \"a\" { allowed_parameters = { a = \"canary\" } }",
            "line 1: \"allowed_parameters\" must be an object whose values are lists",
        ),
        (
            "path \"a\" { min_wrapping_ttl = 9 max_wrapping_ttl = 1 }",
            "line 1: \"max_wrapping_ttl\" must be at least \"min_wrapping_ttl\"",
        ),
        ("path \"canary/+*\" {}", "line 1: \"+*\" is not a wildcard"),
        (
            "path \"a\" {\n expiration = \"canary\" }",
            "line 2: \"expiration\" must be a time such as 2030-12-31T23:59:59Z",
        ),
        (
            "path \"{{canary}}\" {}",
            "line 1: unlike Vault, Holdfast refuses unknown templates: a template must be {{identity.entity.…}} or {{identity.groups.…}}, ending in id, name or metadata.<key>; only metadata can be followed by `| segments N`, with N from 1 to 32",
        ),
        ("path = \"canary\"", "line 1: \"path\" must be an object with a block for each path"),
        ("path \"canary\" = 1", "line 1: \"path\" must be a block"),
        ("canary canary", "line 1, column 8: expected \"=\", \":\" or \"{\""),
    ] {
        let error = parse(text).unwrap_err().to_string();
        assert_eq!(error, shown);
    }
    let error = parse("path \"a\" { capabilities = [\"canary\"] }").unwrap_err().to_string();
    assert!(error.starts_with("line 1: a capability must be one of") && !error.contains("canary"));
}

#[test]
fn too_large_policies_are_rejected() {
    let large = "#".repeat(POLICY_TEXT_BYTES_MAX + 1);
    assert_eq!(parse(&large), Err(PolicyError::TooLarge));
    let many = (0..=POLICY_PATHS_MAX)
        .fold(String::new(), |text, i| text + &format!("path \"{i}\" {{}}\n"));
    assert_eq!(parse(&many), Err(PolicyError::TooManyPaths));
}

#[test]
fn rules_end_at_their_expiration() {
    let text = "path \"a\" { policy = \"read\" expiration = \"1970-01-01T00:00:05+00:00\" }";
    let policy = parse(text).unwrap();
    assert!(policy.rules().is_empty() && policy.variable_rules().len() == 1);
    let nobody = Substitution::for_policies(None);
    let count = |now_ms| Some(policy.resolve(&nobody, now_ms)?.rules().len());
    assert_eq!((count(4_999), count(5_000)), (Some(1), None));
    assert!(parse("path \"a\" {}").unwrap().resolve(&nobody, 0).is_none());
}

#[test]
fn incomplete_control_groups_are_rejected() {
    for (text, shown) in [
        (
            "path \"a\" { policy = \"read\"\ncontrol_group = { factor \"f\" { controlled_capabilities = [\"update\"]
                identity { group_names = [\"canary\"] approvals = 1 } } } }",
            "line 2: \"controlled_capabilities\" must be capabilities that the path block grants",
        ),
        (
            "path \"a\" { control_group = { factor \"canary\" { identity { approvals = 1 } } } }",
            "line 1: \"factor\" must be a named block with \"identity\", which has \"group_names\" and \"approvals\"",
        ),
    ] {
        assert_eq!(parse(text).unwrap_err().to_string(), shown);
    }
}

#[test]
fn unusual_notations_that_vault_accepts_are_accepted() {
    for text in [
        r#"path a { capabilities = ["read"] }"#,
        r#"path "" { capabilities = ["read"] }"#,
        r#"path "a/${b}" { policy = "" min_wrapping_ttl = "" }"#,
        "path \"a\" {\n  comment = <<END\nany \"text\nEND\n}",
        r#"{"path": {"a": {"allowed_parameters": [{"b": []}]}}}"#,
    ] {
        assert_eq!(parse(text).map(|policy| policy.rules().len()), Ok(1), "{text}");
        assert!(crate::policy::format(text).is_ok(), "{text}");
    }
}
