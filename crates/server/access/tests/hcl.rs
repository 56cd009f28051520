//! Compares the policy parser with another implementation of HCL.

use hcl::{Attribute, Block, Body, Expression};
use holdfast_access::{Capability, CapabilitySet, parse_policy};
use proptest::prelude::*;

fn any_path() -> impl Strategy<Value = String> {
    let component = "[a-zA-Z0-9 _.#/\"\\\\é-]{1,8}";
    (prop::collection::vec(component, 1..4), prop::sample::select(vec!["", "*"]))
        .prop_map(|(components, end)| format!("p{}{end}", components.join("/+/")))
}

fn any_capabilities() -> impl Strategy<Value = Vec<Capability>> {
    prop::collection::vec(prop::sample::select(Capability::ALL.to_vec()), 0..4)
}

fn block(path: &str, capabilities: &[Capability], more: &[Attribute]) -> Block {
    let names: Vec<Expression> =
        capabilities.iter().map(|c| Expression::from(c.as_str())).collect();
    Block::builder("path")
        .add_label(path)
        .add_attribute(("capabilities", Expression::from(names)))
        .add_attributes(more.to_vec())
        .build()
}

proptest! {
    #[test]
    fn policies_printed_by_hcl_crate_parse_correctly(
        blocks in prop::collection::vec((any_path(), any_capabilities()), 0..6),
    ) {
        let more = [Attribute::new("min_wrapping_ttl", 5), Attribute::new("comment", "a \"b\" \\ # c")];
        let printed = blocks.iter().map(|(path, capabilities)| block(path, capabilities, &more));
        let text = hcl::to_string(&Body::builder().add_blocks(printed).build()).unwrap();
        let policy = parse_policy(&text).map_err(|why| TestCaseError::fail(format!("{why} in {text}")))?;
        prop_assert_eq!(policy.rules().len(), blocks.len());
        for (path, capabilities) in &blocks {
            let wanted = CapabilitySet::of(capabilities);
            let found = policy.rules().iter().any(|rule| rule.pattern.as_str() == path && rule.capabilities == wanted);
            prop_assert!(found, "{}", path);
        }
    }

    #[test]
    fn arbitrary_text_never_panics_and_errors_stay_short(text in "[a-z{}\\[\\]\"=:,#/*\\\\$<\n 0-9é-]{0,80}") {
        if let Err(why) = parse_policy(&text) {
            prop_assert!(why.to_string().len() < 200);
        }
    }
}

#[test]
fn reprinting_by_hcl_crate_keeps_a_policy() {
    let text = r#"path "secret/data/+/x*" {
  capabilities        = ["create", "read"]
  allowed_parameters  = { "a" = ["x", 1], "*" = [] }
  denied_parameters   = { b = [] }
  required_parameters = ["a"]
  max_wrapping_ttl    = "1h"
  pagination_limit    = 7
}
"#;
    let body: Body = hcl::parse(text).unwrap();
    let printed = hcl::to_string(&body).unwrap();
    assert_eq!(parse_policy(text), parse_policy(&printed));
    assert!(parse_policy(text).is_ok());
}
