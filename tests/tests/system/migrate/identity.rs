//! Entities, groups, OIDC and login MFA.

use super::source::Move;
use holdfast_tests::Http;
use serde_json::{Value as Json, json};

/// Writes to Vault's identity store, and returns the ID of the record.
async fn create(it: &Move, path: &str, body: Json) -> String {
    let answer = it.write(&format!("identity/{path}"), body).await;
    let id = answer["data"]["id"].as_str();
    id.or(answer["data"]["method_id"].as_str()).expect("an ID").to_owned()
}

async fn alias(it: &Move, kind: &str, owner: &str, accessor: &str, name: &str) -> String {
    let body = json!({ "name": name, "canonical_id": owner, "mount_accessor": accessor });
    create(it, &format!("{kind}-alias"), body).await
}

/// Enables userpass with the users ann and bob, and returns its accessor.
async fn userpass(it: &Move, path: &str, local: bool) -> String {
    it.write(&format!("sys/auth/{path}"), json!({ "type": "userpass", "local": local })).await;
    for user in ["ann", "bob"] {
        it.write(&format!("auth/{path}/users/{user}"), json!({ "password": "canary" })).await;
    }
    let mount = it.old.data(&format!("sys/auth/{path}")).await;
    mount["accessor"].as_str().expect("an accessor").to_owned()
}

async fn login(server: &Http, mount: &str, user: &str) -> Json {
    let path = format!("auth/{mount}/login/{user}");
    server.post(&path, json!({ "password": "canary" })).await.expect(200).body["auth"].take()
}

fn verify(it: &Move) {
    let ran = it.run(&["verify", "--against", &it.address], "");
    assert_eq!(ran.code, 0, "{}", ran.text);
}

#[tokio::test]
async fn entities_and_groups_keep_their_ids_through_renames_and_merges() {
    let Some(it) = Move::start().await else {
        return;
    };
    let (people, local) =
        (userpass(&it, "people", false).await, userpass(&it, "local", true).await);
    let more = userpass(&it, "more", false).await;
    let gone = userpass(&it, "gone", false).await;
    let body = json!({ "name": "Ann", "policies": ["Own"], "metadata": { "team": "a" } });
    let ann = create(&it, "entity", body).await;
    let other = create(&it, "entity", json!({ "name": "other" })).await;
    let twin = create(&it, "entity", json!({ "name": "twin" })).await;
    let off = create(&it, "entity", json!({ "name": "off", "disabled": true })).await;
    let body = json!({ "name": "ann", "canonical_id": ann, "mount_accessor": people, "custom_metadata": { "a": "b" } });
    create(&it, "entity-alias", body).await;
    alias(&it, "entity", &twin, &local, "ann").await;
    alias(&it, "entity", &ann, &gone, "ann").await;
    let moving = alias(&it, "entity", &off, &more, "bob").await;
    it.old.delete("sys/auth/gone").await.expect(204);
    let body = json!({ "name": "team", "policies": ["team"], "member_entity_ids": [ann, other] });
    let team = create(&it, "group", body).await;
    let body = json!({ "name": "all", "policies": ["all"], "member_group_ids": [team], "metadata": { "m": "n" } });
    let all = create(&it, "group", body).await;
    let external = create(&it, "group", json!({ "name": "staff", "type": "external" })).await;
    alias(&it, "group", &external, &people, "staff").await;

    let report = it.migrate(&[], 0);
    assert!(report["notes"].to_string().contains(&gone), "{report}");
    verify(&it);
    let auth = login(&it.new, "people", "ann").await;
    assert_eq!(auth["entity_id"], ann);
    assert_eq!(auth["identity_policies"], json!(["all", "own", "team"]));
    assert_eq!(login(&it.new, "local", "ann").await["entity_id"], twin);
    it.new.post("auth/more/login/bob", json!({ "password": "canary" })).await.expect(403);
    change_entities(&it, [ann, other, twin, moving, team, all]).await;
}

async fn change_entities(it: &Move, [ann, other, twin, moving, team, all]: [String; 6]) {
    // Each server creates an entity for a new user.
    let bob = login(&it.old, "people", "bob").await["entity_id"].take();
    assert_ne!(login(&it.new, "people", "bob").await["entity_id"], bob);
    for (id, name) in [(&ann, "free"), (&other, "Ann"), (&ann, "other")] {
        it.write(&format!("identity/entity/id/{id}"), json!({ "name": name })).await;
    }
    it.write(&format!("identity/entity/id/{ann}"), json!({ "policies": [] })).await;
    it.write("identity/entity/merge", json!({ "from_entity_ids": [twin], "to_entity_id": ann }))
        .await;
    it.write(&format!("identity/entity-alias/id/{moving}"), json!({ "canonical_id": other })).await;
    it.write(&format!("identity/group/id/{team}"), json!({ "member_entity_ids": [other] })).await;
    it.old.delete(&format!("identity/group/id/{all}")).await.expect(204);
    it.migrate(&[], 0);
    let auth = login(&it.new, "local", "ann").await;
    assert_eq!(auth["entity_id"], ann);
    assert!(auth["identity_policies"][0].is_null(), "{}", auth["identity_policies"]);
    let auth = login(&it.new, "more", "bob").await;
    assert_eq!((&auth["entity_id"], &auth["identity_policies"]), (&json!(other), &json!(["team"])));
    assert_eq!(login(&it.new, "people", "bob").await["entity_id"], bob);
    let renamed = it.new.data("identity/entity/name/other").await;
    assert_eq!((&renamed["id"], &renamed["merged_entity_ids"]), (&json!(ann), &json!([twin])));
    it.new.get(&format!("identity/entity/id/{twin}")).await.expect(404);
    it.new.get("identity/group/name/all").await.expect(404);
}

#[tokio::test]
async fn name_of_another_entity_is_taken_only_with_overwrite() {
    let Some(it) = Move::start().await else {
        return;
    };
    let theirs = create(&it, "entity", json!({ "name": "ann" })).await;
    let own = it.new.post("identity/entity", json!({ "name": "Ann" })).await.expect(200).body;
    let report = it.migrate(&[], 4);
    assert!(report["conflicts"].to_string().contains(&theirs), "{report}");
    assert_eq!(it.new.data("identity/entity/name/ann").await["id"], own["data"]["id"]);
    it.migrate(&["--overwrite"], 0);
    assert_eq!(it.new.data("identity/entity/name/ann").await["id"], theirs);
}

async fn is_active(server: &Http, token: &Json) -> bool {
    let answer = server.post("identity/oidc/introspect", json!({ "token": token })).await;
    answer.body["active"] == true
}

#[tokio::test]
async fn identity_tokens_of_each_server_verify_on_the_other() {
    let Some(it) = Move::start().await else {
        return;
    };
    userpass(&it, "people", false).await;
    let policy = r#"path "identity/oidc/token/*" { capabilities = ["read"] }"#;
    it.write("sys/policies/acl/oidc", json!({ "policy": policy })).await;
    it.write("auth/people/users/ann", json!({ "token_policies": "oidc" })).await;
    let auth = login(&it.old, "people", "ann").await;
    let user = it.old.with_token(auth["client_token"].as_str().expect("a token"));
    let template = r#"{"name":{{identity.entity.name}}}"#;
    let algorithms = ["RS384", "ES256", "ES512", "EdDSA"];
    let mut tokens = Vec::new();
    for name in algorithms {
        let key = format!("identity/oidc/key/{name}");
        it.write(
            &key,
            json!({ "algorithm": name, "allowed_client_ids": "*", "rotation_period": "12h" }),
        )
        .await;
        it.write(
            &format!("identity/oidc/role/{name}"),
            json!({ "key": name, "template": template, "ttl": "1h" }),
        )
        .await;
        tokens.push(user.data(&format!("identity/oidc/token/{name}")).await["token"].take());
        it.write(&format!("{key}/rotate"), json!({})).await;
    }
    fill_provider(&it, template, &auth).await;
    it.migrate(&[], 0);
    verify(&it);
    it.same("identity/oidc/client/web", &[]).await;
    it.same("identity/oidc/provider/default", &[]).await;
    let auth = login(&it.new, "people", "ann").await;
    let user = it.new.with_token(auth["client_token"].as_str().expect("a token"));
    for (name, old) in algorithms.iter().zip(&tokens) {
        assert!(is_active(&it.new, old).await, "{name}");
        let new = user.data(&format!("identity/oidc/token/{name}")).await;
        assert!(is_active(&it.old, &new["token"]).await, "{name}");
    }
    change_oidc(&it).await;
    assert!(!is_active(&it.new, &tokens[3]).await);
}

async fn change_oidc(it: &Move) {
    it.write("identity/oidc/client/web", json!({ "assignments": "allow_all" })).await;
    it.write("identity/oidc/config", json!({ "issuer": "https://vault.example" })).await;
    let deleted = ["assignment/ann", "client/native", "role/EdDSA", "key/EdDSA"]
        .map(|path| format!("identity/oidc/{path}"));
    for path in &deleted {
        it.old.delete(path).await.expect(204);
    }
    it.migrate(&[], 0);
    for path in &deleted {
        it.new.get(path).await.expect(404);
    }
    for path in ["config", "client/web", "provider/default"] {
        it.same(&format!("identity/oidc/{path}"), &[]).await;
    }
}

#[tokio::test]
async fn totp_keys_move_and_other_methods_refuse_logins() {
    let Some(it) = Move::start().await else {
        return;
    };
    let (people, admins) =
        (userpass(&it, "people", false).await, userpass(&it, "admins", false).await);
    let ann = login(&it.old, "people", "ann").await["entity_id"].take();
    let body = json!({ "method_name": "app", "issuer": "Corp", "algorithm": "SHA256", "digits": 8, "period": 60, "max_validation_attempts": 3 });
    let totp = create(&it, "mfa/method/totp", body).await;
    let body =
        json!({ "secret_key": "canary", "integration_key": "i", "api_hostname": "127.0.0.1:1" });
    let duo = create(&it, "mfa/method/duo", body).await;
    let body = json!({ "method_id": totp, "entity_id": ann });
    let key = it.write("identity/mfa/method/totp/admin-generate", body).await;
    for (name, methods, accessor) in
        [("either", json!([duo, totp]), people), ("push", json!([duo]), admins)]
    {
        let body = json!({ "mfa_method_ids": methods, "auth_method_accessors": [accessor] });
        it.write(&format!("identity/mfa/login-enforcement/{name}"), body).await;
    }
    let omitted = it.migrate(&[], 4)["omitted"].take();
    assert_eq!(omitted.as_array().map(Vec::len), Some(2), "{omitted}");
    assert!(omitted.to_string().contains("login-enforcement/push"), "{omitted}");
    it.same("identity/mfa/login-enforcement/either", &[]).await;
    it.same(&format!("identity/mfa/method/{totp}"), &["enable_self_enrollment"]).await;

    let password = json!({ "password": "canary" });
    let refused = it.new.post("auth/admins/login/ann", password.clone()).await.expect(400);
    assert!(refused.text.contains("enforcement push"), "{}", refused.text);
    assert!(login(&it.new, "people", "ann").await["mfa_requirement"].is_object());
    // Vault plays the authenticator app.
    it.write("sys/mounts/totp", json!({ "type": "totp" })).await;
    it.write("totp/keys/phone", json!({ "url": key["data"]["url"] })).await;
    let code = it.old.data("totp/code/phone").await;
    let header = format!("{totp}:{}", code["code"].as_str().expect("a code"));
    let auth = login(&it.new.with_header("X-Vault-MFA", &header), "people", "ann").await;
    assert_eq!(auth["entity_id"], ann);
    assert!(auth["client_token"].as_str().is_some_and(|token| !token.is_empty()));
}

async fn fill_provider(it: &Move, template: &str, auth: &Json) {
    for (path, body) in [
        ("scope/name", json!({ "template": template, "description": "d" })),
        ("assignment/ann", json!({ "entity_ids": [auth["entity_id"]] })),
        (
            "client/web",
            json!({ "key": "ES256", "assignments": "ann", "redirect_uris": "http://127.0.0.1/cb", "id_token_ttl": "1h" }),
        ),
        ("client/native", json!({ "client_type": "public", "assignments": "allow_all" })),
        (
            "provider/own",
            json!({ "issuer": "https://id.example", "allowed_client_ids": "*", "scopes_supported": "name" }),
        ),
        ("provider/default", json!({ "scopes_supported": "name" })),
    ] {
        it.write(&format!("identity/oidc/{path}"), body).await;
    }
}
