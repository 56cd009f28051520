//! Tests of the policy routes.

use crate::fixture::{NS, ROOT, TestNode};
use holdfast_contract::Form;
use holdfast_contract::Operation::{Delete, List, Patch};
use holdfast_lease::{Expiring, due};
use holdfast_types::Class;
use serde_json::{Value as Json, json};

fn none() -> Json {
    json!({})
}

#[test]
fn policies_are_written_read_listed_and_deleted() {
    let node = TestNode::new();
    let text = "path \"secret/*\" { capabilities = [\"read\"] }";
    assert_eq!(
        node.write(ROOT, "sys/policies/acl/Team", json!({"policy": text})).reply.warnings,
        ["policy name was converted to team"]
    );
    let read = node.read(ROOT, "sys/policies/acl/team").data();
    assert_eq!((read["name"].as_str(), read["policy"].as_str()), (Some("team"), Some(text)));
    assert_eq!((&read["version"], &read["cas_required"]), (&json!(1), &json!(false)));
    assert_eq!(read["modified"], "2023-11-14T22:13:20Z");

    let keys = json!(["default", "default-ceiling", "team", "root"]);
    for path in ["sys/policies/acl", "sys/policies/acl/", "sys/policy"] {
        assert_eq!(
            node.call(ROOT, List, path, none()).data(),
            json!({"keys": keys, "policies": keys}),
            "{path}"
        );
    }
    let page = node
        .call(ROOT, List, "sys/policies/acl/", json!({"after": "default-ceiling", "limit": 1}))
        .data();
    assert_eq!(page["keys"], json!(["root"]));

    assert_eq!(node.call(ROOT, Delete, "sys/policies/acl/team", none()).status, 204);
    assert_eq!(node.call(ROOT, Delete, "sys/policies/acl/team", none()).status, 204);
    assert_eq!(node.read(ROOT, "sys/policies/acl/team").status, 404);
}

#[test]
fn older_clients_read_rules_and_send_base64() {
    let node = TestNode::new();
    let text = "path \"a\" { policy = \"read\" }\n";
    let base64 = "cGF0aCAiYSIgeyBwb2xpY3kgPSAicmVhZCIgfQo=";
    assert_eq!(
        node.write(ROOT, "sys/policy/old", json!({"rules": base64})).reply.warnings,
        ["'rules' is deprecated, please use 'policy' instead"]
    );
    let answer = node.read(ROOT, "sys/policy/old");
    assert_eq!(answer.data(), json!({"name": "old", "rules": text}));
    assert!(answer.reply.form == Form::Doubled);
    assert_eq!(node.call(ROOT, Delete, "sys/policy/old", none()).status, 204);
}

#[test]
fn root_and_default_policies_cannot_be_deleted() {
    let node = TestNode::new();
    let body = || json!({"policy": "path \"*\" { policy = \"sudo\" }"});
    for name in ["root", "ROOT", "Root", "response-wrapping"] {
        let answer = node.write(ROOT, &format!("sys/policies/acl/{name}"), body());
        assert_eq!(answer.status, 400, "{name}");
        assert!(answer.error.starts_with("cannot update"), "{}", answer.error);
        assert_eq!(
            node.call(ROOT, Delete, &format!("sys/policies/acl/{name}"), none()).status,
            400
        );
    }
    assert_eq!(
        node.call(ROOT, Delete, "sys/policies/acl/Default", none()).error,
        "cannot delete \"default\" policy"
    );
    assert_eq!(node.write(ROOT, "sys/policies/acl/default", body()).status, 204);
    assert_eq!(
        node.read(ROOT, "sys/policies/acl/root").data(),
        json!({"name": "root", "policy": ""})
    );
}

#[test]
fn ceiling_and_wrapping_policies_are_built_in() {
    let node = TestNode::new();
    let at = "sys/policies/acl/default-ceiling";
    let initial = node.read(ROOT, at).data();
    let parsed = crate::parse_policy(initial["policy"].as_str().unwrap()).unwrap();
    assert!(parsed.rules().is_empty() && initial["modified"].is_null());
    let expiring = json!({"policy": "name = 1", "ttl": 60});
    assert_eq!(node.write(ROOT, at, expiring).status, 400);
    let changed = json!({"policy": "name = 1", "cas": initial["version"]});
    assert_eq!(node.write(ROOT, at, changed).status, 204);
    assert_eq!(node.call(ROOT, Delete, at, none()).status, 400);
    assert_eq!(node.read(ROOT, at).data()["policy"], "name = 1");
    let names = node.call(ROOT, List, "sys/policy", none()).data();
    assert_eq!(names["keys"], json!(["default", "default-ceiling", "root"]));
    let wrapping = node.read(ROOT, "sys/policy/response-wrapping").data();
    let rules = wrapping["rules"].as_str().unwrap();
    assert!(rules.contains("sys/wrapping/unwrap"));
}

#[test]
fn invalid_policies_are_rejected_without_echoing_values() {
    let node = TestNode::new();
    for (body, error) in [
        (none(), "'policy' parameter not supplied or empty"),
        (json!({"policy": ""}), "'policy' parameter not supplied or empty"),
        (json!({"policy": {}}), "field \"policy\": must be a string"),
        (
            json!({"policy": "path \"canary\" { canari = 1 }"}),
            "failed to parse policy: line 1: unknown key \"canari\"",
        ),
        (
            json!({"policy": "canary canary"}),
            "failed to parse policy: line 1, column 8: expected \"=\", \":\" or \"{\"",
        ),
        (
            json!({"policy": "name = \"x\"", "ttl": "1h", "expiration": "2030-01-01T00:00:00Z"}),
            "field \"ttl\": excludes \"expiration\"",
        ),
        (
            json!({"policy": "name = \"x\"", "expiration": "2020-01-01T00:00:00Z"}),
            "field \"expiration\": is in the past",
        ),
        (json!({"policy": "name = \"x\"", "cas_required": true}), "field \"cas\": is required"),
        (
            json!({"policy": "name = \"x\"", "cas": 3}),
            "check-and-set parameter did not match the current version",
        ),
    ] {
        let answer = node.write(ROOT, "sys/policies/acl/p", body);
        assert_eq!((answer.status, answer.error.as_str()), (400, error));
    }
    assert_eq!(node.write(ROOT, "sys/policies/acl/ ..", json!({"policy": "name = 1"})).status, 400);
    for cas in [-1, 1, 2] {
        assert_eq!(
            node.write(ROOT, "sys/policies/acl/p", json!({"policy": "name = \"x\"", "cas": cas}))
                .status,
            204
        );
    }
}

#[test]
fn policies_end_at_their_expiration() {
    let node = TestNode::new();
    let write = |body| node.write(ROOT, "sys/policies/acl/p", body).status;
    let text = "path \"auth/token/create\" { policy = \"write\" }";
    assert_eq!(write(json!({"policy": text, "ttl": "1h"})), 204);
    assert_eq!(node.read(ROOT, "sys/policies/acl/p").data()["expiration"], "2023-11-14T23:13:20Z");
    let token = node.child(ROOT, json!({"policies": ["p"], "ttl": "9h"}));
    let create = || node.write(&token, "auth/token/create", none()).status;
    assert_eq!(create(), 200);
    node.advance_ms(3_600_000);
    assert_eq!(create(), 403);
    assert_eq!(node.read(ROOT, "sys/policies/acl/p").status, 404);
    let policies = node.count(Class::Policy);
    node.commit(|txn| {
        let now_ms = txn.now_ms();
        for item in due(txn, now_ms, 10).unwrap() {
            if let Expiring::Policy { name } = &item.what {
                crate::policies::expire(txn, NS, name, item.at_ms).unwrap();
            }
        }
    });
    assert_eq!(node.count(Class::Policy), policies - 1);
    // A new version without an expiration stays.
    assert_eq!(write(json!({"policy": text, "ttl": "1h"})), 204);
    assert_eq!(write(json!({ "policy": text })), 204);
    node.advance_ms(3_600_000);
    assert_eq!(create(), 200);
}

#[test]
fn patch_keeps_fields_and_versions_are_compared() {
    let node = TestNode::new();
    let at = "sys/policies/acl/p";
    let patch = |body| node.call(ROOT, Patch, at, body).status;
    assert_eq!(patch(json!({"policy": "name = 1"})), 404);
    let first = json!({"policy": "name = 1", "cas": -1, "cas_required": true});
    assert_eq!(node.write(ROOT, at, first).status, 204);
    assert_eq!(patch(json!({"policy": "name = 2"})), 400);
    assert_eq!(patch(json!({"policy": "name = 2", "cas": 1})), 204);
    let read = node.read(ROOT, at).data();
    assert_eq!(
        (&read["policy"], &read["version"], &read["cas_required"]),
        (&json!("name = 2"), &json!(2), &json!(true))
    );
    let all = node.call(ROOT, List, "sys/policies/detailed/acl", none()).data();
    assert_eq!(all["keys"], json!(["default", "default-ceiling", "p", "root"]));
    assert_eq!(all["key_info"]["p"], read);
}

#[test]
fn password_policies_generate_passwords() {
    let node = TestNode::new();
    let at = "sys/policies/password/Db";
    let text = "length = 9 rule \"charset\" { charset = \"ab\" }";
    assert_eq!(node.write(ROOT, at, json!({"policy": "length = 9"})).status, 400);
    assert_eq!(node.read(ROOT, at).status, 404);
    assert_eq!(node.write(ROOT, at, json!({ "policy": text })).status, 204);
    assert_eq!(node.read(ROOT, at).data(), json!({ "policy": text }));
    let listed = node.call(ROOT, List, "sys/policies/password", none());
    assert_eq!(listed.data(), json!({"keys": ["Db"]}));
    let made = node.read(ROOT, &format!("{at}/generate")).data();
    let password = made["password"].as_str().unwrap();
    assert!(password.len() == 9 && password.chars().all(|c| "ab".contains(c)));
    assert_eq!(node.call(ROOT, Delete, at, none()).status, 204);
    assert_eq!(node.read(ROOT, &format!("{at}/generate")).status, 404);
}

#[test]
fn default_policy_lets_tokens_manage_themselves() {
    let node = TestNode::new();
    let token = node.child(ROOT, json!({"policies": ["default"]}));
    assert_eq!(node.read(&token, "auth/token/lookup-self").status, 200);
    assert_eq!(node.write(&token, "auth/token/renew-self", none()).status, 200);
    assert_eq!(node.write(&token, "auth/token/create", none()).status, 403);
    assert_eq!(node.read(&token, "sys/policies/acl/default").status, 403);
    assert_eq!(node.write(&token, "auth/token/revoke-self", none()).status, 204);
    assert!(!node.is_valid(&token));
    let bare = node.child(ROOT, json!({"policies": ["p"], "no_default_policy": true}));
    assert_eq!(node.read(&bare, "auth/token/lookup-self").status, 403);
}

#[test]
fn entropy_source_is_read_back_as_it_was_written() {
    let node = TestNode::new();
    let path = "sys/policies/password/p";
    let text = r#"length = 4 rule "charset" { charset = "ab" }"#;
    let write =
        |source: &str| node.write(ROOT, path, json!({"policy": text, "entropy_source": source}));
    for (source, shown) in [("platform", json!("platform")), ("", Json::Null)] {
        assert_eq!(write(source).status, 204);
        assert_eq!(node.read(ROOT, path).data()["entropy_source"], shown);
    }
    assert!(write("seal").error.contains("unsupported entropy source seal"));
}
