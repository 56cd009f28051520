//! Tests of the token routes.

use crate::fixture::{ROOT, TestNode, expire_due};
use holdfast_contract::Operation::List;
use holdfast_types::Class;
use serde_json::{Value as Json, json};

fn none() -> Json {
    json!({})
}

const CREATOR: &str =
    "path \"auth/token/*\" { capabilities = [\"create\", \"read\", \"update\", \"list\"] }";

/// Creates a token that may create tokens, but has no sudo.
fn creator_without_sudo(node: &TestNode) -> String {
    node.write(ROOT, "sys/policies/acl/creator", json!({"policy": CREATOR}));
    node.child(ROOT, json!({"policies": ["creator"], "ttl": "1h"}))
}

#[test]
fn lookup_returns_all_fields_clients_expect() {
    let node = TestNode::new();
    let body = json!({"policies": ["p"], "meta": {"k": "v"}, "ttl": "90m", "display_name": "a b!", "num_uses": 9,
        "explicit_max_ttl": "2h", "odd": 1});
    let made = node.write(ROOT, "auth/token/create", body);
    let auth = made.reply.auth.as_ref().unwrap();
    assert_eq!(
        (auth.lease_duration_s, auth.renewable, auth.orphan, auth.num_uses),
        (5400, true, false, 9)
    );
    assert_eq!(made.policies(), ["default", "p"]);
    assert_eq!(auth.metadata, Some(vec![("k".to_owned(), "v".to_owned())]));
    let warnings =
        ["Endpoint ignored these unrecognized parameters: [odd]", "Policy \"p\" does not exist"];
    assert_eq!(made.reply.warnings, warnings);

    let mut expected = json!({
        "accessor": made.accessor(), "creation_time": 1_700_000_000, "creation_ttl": 5400, "display_name": "token-a-b",
        "entity_id": "", "expire_time": "2023-11-14T23:43:19.999Z", "explicit_max_ttl": 7200, "id": made.token(),
        "issue_time": "2023-11-14T22:13:20Z", "meta": {"k": "v"}, "num_uses": 9, "orphan": false,
        "path": "auth/token/create", "policies": ["default", "p"], "renewable": true, "ttl": 5400, "type": "service",
    });
    assert_eq!(
        node.write(ROOT, "auth/token/lookup", json!({"token": made.token()})).data(),
        expected
    );
    node.advance_ms(1500);
    expected["ttl"] = json!(5399);
    expected["num_uses"] = json!(8);
    assert_eq!(node.read(&made.token(), "auth/token/lookup-self").data(), expected);
    expected["id"] = json!("");
    let named =
        node.write(ROOT, "auth/token/lookup-accessor", json!({"accessor": made.accessor()}));
    assert_eq!(named.data(), expected);

    let root = node.write(ROOT, "auth/token/lookup", none()).data();
    assert_eq!(
        (&root["expire_time"], &root["ttl"], &root["meta"]),
        (&Json::Null, &json!(0), &Json::Null)
    );
    assert_eq!((&root["path"], &root["id"]), (&json!("auth/token/root"), &json!(ROOT)));
}

#[test]
fn unknown_tokens_and_accessors_are_rejected() {
    let node = TestNode::new();
    for (token, path, body, status) in [
        ("unknown", "auth/token/lookup-self", none(), 403),
        ("", "auth/token/lookup-self", none(), 403),
        (ROOT, "auth/token/lookup", json!({"token": "unknown"}), 403),
        (ROOT, "auth/token/lookup-accessor", json!({"accessor": "unknown"}), 400),
        (ROOT, "auth/token/lookup-accessor", none(), 400),
        (ROOT, "auth/token/renew", json!({"token": "unknown"}), 400),
        (ROOT, "auth/token/renew", none(), 400),
        (ROOT, "auth/token/renew-accessor", json!({"accessor": "unknown"}), 400),
        (ROOT, "auth/token/revoke", json!({"token": "unknown"}), 204),
        (ROOT, "auth/token/revoke", none(), 400),
        (ROOT, "auth/token/revoke-accessor", json!({"accessor": "unknown"}), 200),
        (ROOT, "auth/token/tidy", none(), 202),
    ] {
        let answer = node.write(token, path, body);
        assert_eq!(answer.status, status, "{path}: {}", answer.error);
        assert!(!answer.error.contains("unknown"));
    }
}

#[test]
fn creating_tokens_with_more_rights_requires_sudo() {
    let node = TestNode::new();
    let creator = creator_without_sudo(&node);
    for (body, error) in [
        (json!({"policies": ["other"]}), "child policies must be subset of parent"),
        (json!({"policies": ["ROOT"]}), "child policies must be subset of parent"),
        (json!({"id": "mine"}), "root or sudo privileges required to specify token id"),
        (json!({"no_parent": true}), "root or sudo privileges required to create orphan token"),
        (json!({"period": "1h"}), "root or sudo privileges required to create periodic token"),
        (
            json!({"type": "batch", "num_uses": 1}),
            "field \"num_uses\": is not possible for batch tokens",
        ),
        (json!({"type": "canary"}), "field \"type\": must be service or batch"),
        (json!({"num_uses": -1}), "field \"num_uses\": must not be negative"),
        (
            json!({"ttl": "-1s"}),
            "field \"ttl\": must be a duration in seconds or with a unit (cannot provide negative value)",
        ),
        (
            json!({"entity_alias": "canary"}),
            "field \"entity_alias\": is only allowed in combination with a token role",
        ),
    ] {
        let answer = node.write(&creator, "auth/token/create", body);
        assert_eq!((answer.status, answer.error.as_str()), (400, error));
    }
    assert_eq!(node.write(&creator, "auth/token/create-orphan", none()).status, 403);
    assert_eq!(node.call(&creator, List, "auth/token/accessors/", none()).status, 403);
    let child = node.write(&creator, "auth/token/create", none());
    assert_eq!(child.policies(), ["creator", "default"]);

    let sudo = "path \"auth/token/*\" { capabilities = [\"update\", \"sudo\"] }";
    node.write(ROOT, "sys/policies/acl/sudo", json!({"policy": sudo}));
    let sudo = node.child(ROOT, json!({"policies": ["sudo"]}));
    let wide = node.write(
        &sudo,
        "auth/token/create",
        json!({"policies": ["other"], "period": "1h", "id": "mine"}),
    );
    assert_eq!(
        (wide.policies(), wide.token()),
        (vec!["default".to_owned(), "other".to_owned()], "mine".to_owned())
    );
    assert_eq!(node.write(&sudo, "auth/token/create", json!({"policies": ["root"]})).status, 400);
    assert_eq!(
        node.write(&sudo, "auth/token/create", json!({"id": "mine"})).error,
        "cannot create a token with a duplicate ID"
    );
    assert_eq!(node.write(&sudo, "auth/token/create", json!({"id": "hfs.x"})).status, 400);
    let orphan = node.write(&sudo, "auth/token/create-orphan", none());
    assert!(orphan.reply.auth.as_ref().unwrap().orphan);
}

#[test]
fn root_token_does_not_outlive_expiring_creator() {
    let node = TestNode::new();
    let endless = node.write(ROOT, "auth/token/create", none());
    let auth = endless.reply.auth.as_ref().unwrap();
    assert_eq!((auth.lease_duration_s, auth.renewable), (0, false));
    assert_eq!(endless.policies(), ["root"]);
    let ending = node.child(ROOT, json!({"ttl": "1h"}));
    for path in ["auth/token/create", "auth/token/create-orphan"] {
        let made = node.write(&ending, path, none());
        let auth = made.reply.auth.as_ref().unwrap();
        assert!((1..=3600).contains(&auth.lease_duration_s), "{path}");
    }
    assert_eq!(node.write(&ending, "auth/token/create", json!({"ttl": "1h"})).status, 200);
    let answer = node.write(ROOT, "auth/token/renew-self", none());
    assert_eq!((answer.status, answer.error.as_str()), (400, "lease is not renewable"));
}

#[test]
fn token_is_revoked_after_its_last_use() {
    let node = TestNode::new();
    let creator = creator_without_sudo(&node);
    let token = node.child(&creator, json!({"num_uses": 2}));
    assert_eq!(
        node.write(&token, "auth/token/create", none()).error,
        "restricted use token cannot generate child tokens"
    );
    // Rejected calls are not committed here, so two uses remain.
    assert_eq!(node.read(&token, "auth/token/lookup-self").data()["num_uses"], 1);
    assert_eq!(node.read(&token, "auth/token/lookup-self").data()["num_uses"], -1);
    assert_eq!(node.read(&token, "auth/token/lookup-self").status, 403);
    let left = node.count(Class::Token);
    assert_eq!(node.commit(|txn| expire_due(txn, 10)), Ok(2));
    assert_eq!(node.count(Class::Token), left - 1);
    assert_eq!(node.commit(|txn| expire_due(txn, 10)), Ok(0));
}

#[test]
fn renewal_extends_lifetime_up_to_limits() {
    let node = TestNode::new();
    let made = node.write(
        ROOT,
        "auth/token/create",
        json!({"policies": ["default"], "ttl": "10s", "explicit_max_ttl": "25s"}),
    );
    let token = made.token();
    node.advance_ms(8_000);
    let renewed = node.write(&token, "auth/token/renew-self", none());
    assert_eq!(renewed.token(), token);
    assert_eq!(renewed.reply.auth.as_ref().unwrap().lease_duration_s, 10);
    node.advance_ms(8_000);
    let capped = node.write(ROOT, "auth/token/renew", json!({"token": token, "increment": "1h"}));
    assert_eq!(capped.reply.auth.as_ref().unwrap().lease_duration_s, 9);
    assert_eq!(capped.reply.warnings.len(), 1);
    let lookup = node.read(&token, "auth/token/lookup-self").data();
    assert_eq!(lookup["last_renewal_time"], 1_700_000_016);
    let named = node.write(
        ROOT,
        "auth/token/renew-accessor",
        json!({"accessor": made.accessor(), "increment": 5}),
    );
    assert_eq!(
        (named.token(), named.reply.auth.as_ref().unwrap().lease_duration_s),
        (String::new(), 5)
    );
    node.advance_ms(5_000);
    assert!(!node.is_valid(&token));
    assert_eq!(
        node.write(ROOT, "auth/token/renew", json!({"token": token})).error,
        "token not found"
    );
    let fixed = node.child(ROOT, json!({"policies": ["default"], "renewable": false}));
    assert_eq!(node.write(&fixed, "auth/token/renew-self", none()).status, 400);
    let periodic = node.child(ROOT, json!({"policies": ["default"], "period": "1m"}));
    assert_eq!(node.read(&periodic, "auth/token/lookup-self").data()["period"], 60);
}

#[test]
fn accessors_are_listed_until_their_tokens_are_revoked() {
    let node = TestNode::new();
    let made = node.write(ROOT, "auth/token/create", json!({"policies": ["p"]}));
    let keys = node.call(ROOT, List, "auth/token/accessors/", none()).data()["keys"].clone();
    assert_eq!(keys.as_array().unwrap().len(), 2);
    assert!(keys.as_array().unwrap().contains(&json!(made.accessor())));
    assert_eq!(
        node.write(ROOT, "auth/token/revoke-accessor", json!({"accessor": made.accessor()})).status,
        204
    );
    assert!(!node.is_valid(&made.token()));
    let gone = node.write(ROOT, "auth/token/lookup-accessor", json!({"accessor": made.accessor()}));
    assert_eq!((gone.status, gone.error.as_str()), (400, "invalid accessor"));
}
