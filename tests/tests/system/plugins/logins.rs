//! Logins through an auth plugin.

use super::{PluginBed, assert_says, text};
use holdfast_tests::{Http, Response};
use serde_json::{Value as Json, json};
use std::fs;

/// Mounts the plugin at `auth/corp/door`, and returns a follower without a token.
async fn enable(bed: &PluginBed) -> Http {
    bed.register("auth", "door", &["-auth"]).await.expect(204);
    bed.run("auth enable --path corp/door door");
    bed.follower().await.with_token("")
}

/// A login of Ann, with these members added to the plugin's `auth`.
async fn log_in(node: &Http, more: Json) -> Response {
    let mut auth = json!({
        "policies": ["Readers"], "display_name": "ann", "metadata": { "team": "a" },
        "Renewable": true, "lease": 600_000_000_000_u64, "internal_data": { "renewals": "", "password": "canary" },
        "Alias": { "name": "ann" }, "group_aliases": [{ "name": "ops" }],
    });
    auth.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    node.post("auth/corp/door/login", json!({ "response": { "Auth": auth } })).await
}

#[tokio::test]
async fn login_gets_an_entity_and_is_renewed_by_the_plugin() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let (node, root) = (enable(&bed).await, bed.root());
    root.write_policy("readers", r#"path "p/echo" { capabilities = ["read"] }"#).await;
    let group = root
        .post("identity/group", json!({ "type": "external", "policies": "of-group" }))
        .await
        .body;
    let accessor = root.data("sys/auth/corp/door").await["accessor"].take();
    root.write(
        "identity/group-alias",
        json!({ "name": "ops", "mount_accessor": accessor, "canonical_id": group["data"]["id"] }),
    )
    .await;
    let auth = log_in(&node, json!({})).await.expect(200).body["auth"].take();
    assert_eq!(auth["policies"], json!(["default", "of-group", "readers"]));
    assert_eq!(
        [&auth["lease_duration"], &auth["renewable"], &auth["metadata"]],
        [&json!(600), &json!(true), &json!({ "team": "a" })]
    );
    let ann = node.with_token(text(&auth["client_token"]));
    let entity = root.data(&format!("identity/entity/id/{}", text(&auth["entity_id"]))).await;
    assert_eq!(entity["aliases"][0]["mount_type"], "door");
    assert_eq!(ann.data("p/echo").await["entity"], entity["name"]);
    let token = ann.get("auth/token/lookup-self").await;
    assert_eq!(token.body["data"]["display_name"], "corp-door-ann");
    assert!(token.text.contains("of-group") && !token.text.contains("canary"));

    for seen in ["+[readers]", "++[readers]"] {
        ann.post("auth/token/renew-self", json!({})).await.expect(200);
        assert_eq!(fs::read_to_string(bed.file("renewed")).unwrap(), seen);
        // The plugin's renewal names no groups.
        let token = ann.get("auth/token/lookup-self").await.expect(200);
        assert!(!token.text.contains("of-group"), "{}", token.text);
    }
    bed.touch("refuse");
    assert_says(ann.post("auth/token/renew-self", json!({})).await, 400, "the user is gone");
    let fixed = log_in(&node, json!({ "Renewable": false })).await.expect(200).body;
    assert_eq!(
        [&fixed["auth"]["renewable"], &fixed["auth"]["entity_id"]],
        [&json!(false), &auth["entity_id"]]
    );
    let upper = log_in(&node, json!({ "Alias": { "name": "ANN" } })).await.expect(200).body;
    assert_eq!(upper["auth"]["entity_id"], auth["entity_id"]);
    let wrapped =
        log_in(&node.with_header("X-Vault-Wrap-TTL", "60"), json!({})).await.expect(200).body;
    assert!(wrapped["auth"].is_null() && wrapped["wrap_info"]["wrapped_accessor"].is_string());
    bed.assert_not_logged("canary");
}

#[tokio::test]
async fn login_is_refused_if_it_is_forbidden_and_ends_with_its_mount() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let (node, root) = (enable(&bed).await, bed.root());
    root.write_policy("readers", r#"path "p/echo" { capabilities = ["read"] }"#).await;
    let auth = log_in(&node, json!({})).await.expect(200).body["auth"].take();
    for (more, status, words) in [
        (json!({ "policies": [" ROOT"] }), 502, "policy root"),
        (json!({ "policies": ["response-wrapping"] }), 502, "response-wrapping"),
        (json!({ "entity_id": auth["entity_id"] }), 502, "chooses its entity"),
        (json!({ "Alias": {} }), 502, "no name"),
        (json!({ "bound_cidrs": ["10.0.0.0/8"] }), 403, "permission denied"),
    ] {
        assert_says(log_in(&node, more).await, status, words);
    }
    let login = json!({ "response": { "Auth": { "policies": ["a"] } } });
    assert_says(
        root.post("auth/corp/door/reply", login).await,
        502,
        "only an unauthenticated path",
    );
    root.write(
        &format!("identity/entity/id/{}", text(&auth["entity_id"])),
        json!({ "disabled": true }),
    )
    .await;
    log_in(&node, json!({})).await.expect(403);
    let other = log_in(&node, json!({ "Alias": { "name": "bob" } })).await.expect(200).body;
    let bob = node.with_token(text(&other["auth"]["client_token"]));
    bob.get("p/echo").await.expect(200);
    root.delete("sys/auth/corp/door").await;
    bob.get("p/echo").await.expect(403);
    bed.assert_not_logged("canary");
}

#[tokio::test]
async fn login_needs_its_mfa_code_and_wrong_ones_lock_out() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let (node, root) = (enable(&bed).await, bed.root());
    let entity = log_in(&node, json!({})).await.body["auth"]["entity_id"].take();
    let method = root.post("identity/mfa/method/totp", json!({ "issuer": "a" })).await.body["data"]
        ["method_id"]
        .take();
    let key = root
        .post(
            "identity/mfa/method/totp/admin-generate",
            json!({ "method_id": method, "entity_id": entity }),
        )
        .await;
    root.mount("totp").await;
    root.write("totp/keys/ann", json!({ "url": key.body["data"]["url"] })).await;
    root.write(
        "identity/mfa/login-enforcement/all",
        json!({ "mfa_method_ids": [method], "auth_method_types": ["door"] }),
    )
    .await;

    let pending =
        log_in(&node, json!({ "Renewable": false })).await.expect(200).body["auth"].take();
    assert_eq!(pending["client_token"], "");
    let code = root.data("totp/code/ann").await["code"].take();
    let codes = json!({ "mfa_request_id": pending["mfa_requirement"]["mfa_request_id"], "mfa_payload": { text(&method): [code] } });
    let auth = node.post("sys/mfa/validate", codes).await.expect(200).body["auth"].take();
    assert_eq!([&auth["entity_id"], &auth["renewable"]], [&entity, &json!(false)]);

    let guessing = node.with_header("X-Vault-MFA", &format!("{}:000000", text(&method)));
    for _ in 0..5 {
        log_in(&guessing, json!({})).await.expect(403);
    }
    assert!(root.get("sys/locked-users").await.expect(200).text.contains(text(&entity)));
}
