//! Tests of constraints.

use super::*;
use holdfast_contract::fields::secret;
use holdfast_contract::{Body, FieldKind, Identity, decode};
use serde_json::json;

static DECLARED: Route = Route::new(
    "",
    "",
    &[
        Field::new("policies", FieldKind::NameList, ""),
        Field::new("no_parent", FieldKind::Boolean, ""),
        Field::new("ttl", FieldKind::Duration, ""),
        secret("role", "").formerly(&["group"]),
        Field::new("limit", FieldKind::Integer, "").in_query(),
    ],
    &[],
);
static PAYLOAD: Route = Route { body: Body::Payload, ..Route::new("", "", &[], &[]) };

fn judge(
    route: &'static Route,
    query: &[(&str, &str)],
    body: Json,
    check: impl FnOnce(&Inputs<'_>) -> bool,
) -> bool {
    let Json::Object(body) = body else { panic!("an object") };
    let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    let query: Vec<(String, String)> = query.iter().map(pair).collect();
    let (fields, _) = decode(route, &[], &query, body).unwrap_or_else(|why| panic!("{why}"));
    check(&Inputs { route, fields: &fields, wrap_ttl: None })
}

fn admits(route: &'static Route, constraints: &Constraints, body: Json) -> bool {
    judge(route, &[], body, |inputs| constraints.check_parameters(inputs).is_ok())
}

fn parameters(value: Json) -> Parameters {
    let Json::Object(members) = value else { panic!("an object") };
    let list = |value: Json| match value.as_array().unwrap() {
        values if values.is_empty() => Values::Any,
        values => Values::OneOf(values.clone()),
    };
    members.into_iter().map(|(name, values)| (name, list(values))).collect()
}

fn denied(value: Json) -> Constraints {
    Constraints { denied: parameters(value), ..Default::default() }
}

fn allowed(value: Json) -> Constraints {
    Constraints { allowed: parameters(value), ..Default::default() }
}

#[test]
fn older_names_of_fields_are_the_same_field() {
    for name in ["role", "group"] {
        let some = denied(json!({ name: ["admin"] }));
        assert!(!admits(&DECLARED, &some, json!({"group": "admin"})));
        assert!(!admits(&DECLARED, &some, json!({"role": "admin"})));
        assert!(admits(&DECLARED, &some, json!({"group": "dev"})));
    }
}

#[test]
fn denied_values_are_denied_in_every_notation() {
    let some = denied(json!({"policies": ["admin"], "no_parent": [true], "ttl": ["1h"]}));
    for body in [
        json!({"policies": ["Admin"]}),
        json!({"policies": " ADMIN , dev"}),
        json!({"policies": ["dev", "admin"]}),
        json!({"no_parent": "1"}),
        json!({"no_parent": 1}),
        json!({"no_parent": "T"}),
        json!({"ttl": 3600}),
        json!({"ttl": "60m"}),
    ] {
        assert!(!admits(&DECLARED, &some, body.clone()), "{body}");
    }
    assert!(admits(&DECLARED, &some, json!({"policies": ["dev"], "no_parent": 0, "ttl": "2h"})));
    let by_query = [("no_parent", "true")];
    let check = |inputs: &Inputs<'_>| some.check_parameters(inputs).is_ok();
    assert!(!judge(&DECLARED, &by_query, json!({}), check));
    let all = denied(json!({"*": []}));
    assert!(!admits(&DECLARED, &all, json!({"role": 1})));
    assert!(admits(&DECLARED, &all, json!({})));
}

#[test]
fn denied_payload_values_are_denied_in_every_notation() {
    let some = denied(json!({"role": ["admin*"], "flag": [true]}));
    for body in [
        json!({"role": "admin"}),
        json!({"Role": "admins"}),
        json!({"role": ["dev", "admin"]}),
        json!({"role": "dev, admin"}),
        json!({"role": ["dev,admin"]}),
        json!({"flag": "T"}),
        json!({"flag": true}),
    ] {
        assert!(!admits(&PAYLOAD, &some, body.clone()), "{body}");
    }
    assert!(admits(&PAYLOAD, &some, json!({"role": "dev", "other": 1})));
}

#[test]
fn every_part_of_a_list_must_be_allowed() {
    let some = allowed(json!({"role": ["dev*", "ops"], "ttl": []}));
    assert!(admits(&PAYLOAD, &some, json!({"role": "dev-1", "ttl": 5})));
    assert!(admits(&PAYLOAD, &some, json!({"role": ["dev", "ops"]})));
    for body in [
        json!({"role": "dev,admin"}),
        json!({"role": ["dev", "admin"]}),
        json!({"role": {"dev": 1}}),
        json!({"Role": "dev"}),
        json!({"other": 1}),
    ] {
        assert!(!admits(&PAYLOAD, &some, body.clone()), "{body}");
    }
    let rest = allowed(json!({"role": ["dev"], "*": []}));
    assert!(admits(&PAYLOAD, &rest, json!({"other": 1, "role": "dev"})));
    assert!(!admits(&PAYLOAD, &rest, json!({"role": "ops"})));
}

#[test]
fn allowed_values_are_decoded_like_field_input() {
    let some = allowed(json!({"Policies": ["Dev"], "ttl": ["1h"], "no_parent": ["false"]}));
    assert!(admits(&DECLARED, &some, json!({"policies": "dev", "ttl": 3600, "no_parent": 0})));
    assert!(!admits(&DECLARED, &some, json!({"policies": "dev,ops"})));
    assert!(!admits(&DECLARED, &some, json!({"ttl": 3601})));
}

#[test]
fn missing_required_parameters_are_rejected() {
    let some = Constraints { required: vec!["ttl".to_owned()], ..Default::default() };
    assert!(!admits(&DECLARED, &some, json!({"role": 1})));
    assert!(admits(&DECLARED, &some, json!({"ttl": 1})));
    assert!(!admits(&PAYLOAD, &some, json!({"TTL": 1})));
}

#[test]
fn pagination_limit_requires_a_small_enough_page() {
    let some = Constraints { pagination_limit: Some(10), ..Default::default() };
    let check = |inputs: &Inputs<'_>| some.check_page(inputs).is_ok();
    let page = |limit: &str| judge(&DECLARED, &[("limit", limit)], json!({}), check);
    assert!(page("10") && page("1"));
    assert!(!page("11") && !page("0") && !page("-1"));
    assert!(!judge(&DECLARED, &[], json!({}), check));
}

#[test]
fn wrapping_ttl_limits_are_enforced() {
    let seconds = |count| Some(Duration::from_secs(count));
    let some =
        Constraints { min_wrap_ttl: seconds(5), max_wrap_ttl: seconds(9), ..Default::default() };
    for (wrap_ttl, admitted) in [
        (seconds(5), true),
        (seconds(9), true),
        (None, false),
        (seconds(4), false),
        (seconds(10), false),
    ] {
        assert_eq!(some.check_wrapping(wrap_ttl).is_ok(), admitted, "{wrap_ttl:?}");
    }
    assert!(Constraints::default().check_wrapping(None).is_ok());
}

#[test]
fn merging_joins_values_and_keeps_stricter_limits() {
    let mut one = Constraints {
        allowed: parameters(json!({"a": [1], "b": [1]})),
        pagination_limit: Some(5),
        ..Default::default()
    };
    one.merge(&Constraints {
        allowed: parameters(json!({"a": [2], "b": []})),
        pagination_limit: Some(9),
        ..Default::default()
    });
    assert_eq!(one.allowed, parameters(json!({"a": [1, 2], "b": []})));
    assert_eq!(one.pagination_limit, Some(5));
    assert!(!one.is_empty());
}

#[test]
fn values_with_templates_are_literals() {
    let rule = json!({"owner": ["{{identity.entity.name}}", "all"]});
    let resolved = |constraints: &Constraints, name: &str| {
        let mut constraints = constraints.clone();
        assert!(constraints.has_templates());
        let identity = Identity { name: name.to_owned(), ..Identity::default() };
        constraints.resolve(&Substitution::for_policies(Some(&identity)));
        constraints
    };
    let (some, none) = (allowed(rule.clone()), denied(rule));
    let owner = |owner: &str| json!({ "owner": owner });
    assert!(admits(&PAYLOAD, &resolved(&some, "ann"), owner("ann")));
    assert!(!admits(&PAYLOAD, &resolved(&some, "ann"), owner("bob")));
    assert!(!admits(&PAYLOAD, &resolved(&none, "ann"), owner("ann")));
    assert!(admits(&PAYLOAD, &resolved(&none, "ann"), owner("bob")));
    for name in ["", "*", "a*"] {
        assert!(!admits(&PAYLOAD, &resolved(&some, name), owner("ann")));
        assert!(admits(&PAYLOAD, &resolved(&some, name), owner("all")));
        assert!(!admits(&PAYLOAD, &resolved(&none, name), owner("bob")));
    }
}

#[test]
fn globs_match_a_duration_as_it_was_written() {
    let (hours, minutes) = (json!({"ttl": "2h"}), json!({"ttl": "30m"}));
    assert!(!admits(&DECLARED, &denied(json!({"ttl": ["*h"]})), hours));
    assert!(admits(&DECLARED, &allowed(json!({"ttl": ["*m"]})), minutes.clone()));
    assert!(!admits(&DECLARED, &allowed(json!({"ttl": ["1*"]})), minutes));
}

#[test]
fn another_case_of_a_name_bypasses_no_constraint() {
    let rest = allowed(json!({"role": ["dev"], "*": []}));
    assert!(!admits(&PAYLOAD, &rest, json!({"Role": "ops"})));
    let required = Constraints { required: vec!["TTL".to_owned()], ..Default::default() };
    assert!(!admits(&DECLARED, &required, json!({"TTL": 1})));
    assert!(admits(&DECLARED, &required, json!({"ttl": 1})));
}
