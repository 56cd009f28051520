//! Tokens, cubbyholes and leases that clients hold.

use super::source::Move;
use holdfast_tests::{Http, eventually};
use serde_json::{Value as Json, json};

const CREATE: &str = "auth/token/create";
const LOOKUP: &str = "auth/token/lookup-self";
const RENEW: &str = "auth/token/renew-self";

/// Starts both servers. Vault has the policy `app`, which allows everything, and an engine that issues leases.
async fn start() -> Option<Move> {
    let both = Move::start().await?;
    let rules = r#"path "*" { capabilities = ["create", "read", "update", "list", "sudo"] }"#;
    both.write("sys/policy/app", json!({ "policy": rules })).await;
    both.write("sys/mounts/ssh", json!({ "type": "ssh" })).await;
    let role = json!({ "key_type": "otp", "default_user": "u", "cidr_list": "10.0.0.0/8" });
    both.write("ssh/roles/otp", role).await;
    Some(both)
}

async fn text(http: &Http, path: &str, body: Json, pointer: &str) -> String {
    let body = http.post(path, body).await.expect(200).body;
    body.pointer(pointer).and_then(Json::as_str).expect(pointer).to_owned()
}

async fn issue(http: &Http, path: &str, body: Json) -> String {
    text(http, path, body, "/auth/client_token").await
}

/// A token with the policy `app`.
async fn child(http: &Http, mut body: Json) -> String {
    body["policies"] = json!(["app"]);
    issue(http, CREATE, body).await
}

async fn lease(http: &Http) -> String {
    text(http, "ssh/creds/otp", json!({ "ip": "10.0.0.1" }), "/lease_id").await
}

/// What an operator sees of a token; null if it is not valid. Takes none of its uses.
async fn lookup(http: &Http, token: &str) -> Json {
    let body = json!({ "token": token });
    let mut found = http.post("auth/token/lookup", body).await.body;
    found["data"].take()
}

async fn lease_lookup(http: &Http, id: &str) -> Json {
    let body = json!({ "lease_id": id });
    let mut found = http.post("sys/leases/lookup", body).await.body;
    found["data"].take()
}

async fn assert_same(both: &Move, token: &str) {
    let (old, new) = (lookup(&both.old, token).await, lookup(&both.new, token).await);
    let fields = "accessor bound_cidrs creation_ttl display_name entity_id meta num_uses path policies renewable role type";
    assert!(old.is_object());
    for name in fields.split(' ') {
        assert_eq!(old[name], new[name], "{name} of {}", old["path"]);
    }
    let ttl = |data: &Json| data["ttl"].as_u64().expect("a TTL");
    assert!(ttl(&old).abs_diff(ttl(&new)) < 30);
}

#[tokio::test]
async fn service_and_batch_tokens_work_as_clients_hold_them() {
    let Some(both) = start().await else { return };
    let (old, new) = (&both.old, &both.new);
    let role = json!({
        "allowed_policies": "app", "allowed_policies_glob": "a*", "disallowed_policies": "x",
        "disallowed_policies_glob": "y*", "orphan": true, "path_suffix": "v-1", "token_period": 600,
        "token_explicit_max_ttl": 9000, "token_bound_cidrs": "127.0.0.1", "token_num_uses": 9,
        "allowed_entity_aliases": "job", "token_no_default_policy": true,
    });
    both.write("auth/token/roles/ci", role).await;
    let older = json!({ "period": 60, "explicit_max_ttl": 90, "bound_cidrs": "10.0.0.0/8" });
    both.write("auth/token/roles/far", older).await;
    both.write("sys/auth/userpass", json!({ "type": "userpass" })).await;
    let user = json!({ "password": "canary", "token_policies": "app", "token_period": 500 });
    both.write("auth/userpass/users/ann", user).await;
    let login = issue(old, "auth/userpass/login/ann", json!({ "password": "canary" })).await;
    let of_role = issue(old, "auth/token/create/ci", json!({ "entity_alias": "job" })).await;
    let far = issue(old, "auth/token/create/far", json!({ "policies": ["app"] })).await;
    let custom = child(old, json!({ "id": "canary-id" })).await;
    let body = json!({ "ttl": "1h", "meta": { "a": "b", "c": "" }, "display_name": "n" });
    let parent = child(old, body.clone()).await;
    let below = child(&old.with_token(&parent), body).await;
    let body = json!({ "type": "batch", "ttl": "1h", "meta": { "a": "" } });
    let batch = child(&old.with_token(&parent), body.clone()).await;
    let of_root = child(old, body.clone()).await;
    both.write("sys/rotate", json!({})).await;
    both.migrate(&[], 0);

    both.same("auth/token/roles/ci", &[]).await;
    both.same("auth/token/roles/far", &[]).await;
    let later = child(old, body).await;
    for token in [&login, &of_role, &far, &custom, &parent, &below, &batch, &of_root, &later] {
        assert_same(&both, token).await;
    }
    for (token, ttl) in [(&login, 500), (&of_role, 600), (&below, 3600)] {
        let renewed = new.with_token(token).post(RENEW, json!({})).await;
        let auth = renewed.expect(200).body["auth"].take();
        assert_eq!(auth["client_token"], json!(token));
        assert_eq!(auth["lease_duration"], ttl);
    }
    for token in [&far, &both.root_token] {
        new.with_token(token).get(LOOKUP).await.expect(403);
    }
    new.post("auth/token/revoke", json!({ "token": parent })).await.expect(204);
    for token in [&parent, &below, &batch] {
        new.with_token(token).get(LOOKUP).await.expect(403);
    }

    both.migrate(&["--root-tokens"], 0);
    new.with_token(&both.root_token).get("sys/mounts").await.expect(200);
    finish_ends_batch_keys(&both, &of_root).await;
}

async fn finish_ends_batch_keys(both: &Move, batch: &str) {
    let (old, new) = (&both.old, &both.new);
    assert_eq!(both.run(&["finish"], "").code, 0);
    let keys = "auth/token/imported-batch-keys";
    let until = new.get(keys).await.expect(200).body["data"]["issued_until"].take();
    let second = |time: &Json| time.as_str().expect("a time")[..19].to_owned();
    eventually("Vault to issue a batch token after the finish", || async {
        let late = child(old, json!({ "type": "batch" })).await;
        second(&lookup(old, &late).await["issue_time"]) > second(&until)
            && lookup(new, &late).await.is_null()
    })
    .await;
    new.with_token(batch).get(LOOKUP).await.expect(200);
    new.delete(keys).await.expect(204);
    new.with_token(batch).get(LOOKUP).await.expect(403);
}

#[tokio::test]
async fn cubbyholes_wrapped_responses_and_leases_move_with_their_tokens() {
    let Some(both) = start().await else { return };
    let (old, new) = (&both.old, &both.new);
    let secret = json!({ "value": "canary" });
    let owners = [child(old, json!({})).await, child(old, json!({ "id": "canary-id" })).await];
    for token in &owners {
        old.with_token(token).post("cubbyhole/a/b", secret.clone()).await.expect(204);
    }
    let owner = old.with_token(&owners[0]);
    let batch = child(&owner, json!({ "type": "batch" })).await;
    let leases = [lease(&owner).await, lease(&old.with_token(&batch)).await];
    let of_root = lease(old).await;
    let (wrap, at) = (old.with_header("X-Vault-Wrap-TTL", "1h"), "/wrap_info/token");
    let wrapped = text(&wrap, "sys/wrapping/wrap", secret.clone(), at).await;
    let wrap = wrap.with_header("X-Vault-Wrap-Format", "jwt");
    let jwt = text(&wrap, CREATE, json!({ "policies": ["app"] }), at).await;
    both.migrate(&[], 0);

    for token in &owners {
        let own = new.with_token(token);
        assert_eq!(own.get("cubbyhole/a/b").await.body["data"], secret);
        assert_eq!(own.list("cubbyhole").await.body["data"]["keys"], json!(["a/"]));
    }
    let unwrap = "sys/wrapping/unwrap";
    let holder = new.with_token(&wrapped);
    assert_eq!(holder.post(unwrap, json!({})).await.body["data"], secret);
    holder.post(unwrap, json!({})).await.expect(400);
    let inner = issue(new, unwrap, json!({ "token": jwt })).await;
    new.with_token(&inner).get(LOOKUP).await.expect(200);
    let listed = new.list("sys/leases/lookup/ssh/creds/otp").await;
    assert_eq!(listed.body["data"]["keys"].as_array().map(Vec::len), Some(3));
    for id in &leases {
        assert!(lease_lookup(new, id).await["ttl"].as_u64() > Some(3600));
    }

    assert_eq!(both.run(&["finish"], "").code, 0);
    new.post("auth/token/revoke", json!({ "token": owners[0] })).await.expect(204);
    for id in &leases {
        eventually("the lease to end with its token", || async {
            lease_lookup(new, id).await.is_null()
        })
        .await;
    }
    assert!(lease_lookup(new, &of_root).await["ttl"].as_u64() > Some(3600));
}

#[tokio::test]
async fn newer_snapshot_merges_what_happened_on_both_servers() {
    let Some(both) = start().await else { return };
    let (old, new) = (&both.old, &both.new);
    let hour = || json!({ "ttl": "1h" });
    let (there, here) = (child(old, hour()).await, child(old, hour()).await);
    let (extended, parent) = (child(old, hour()).await, child(old, hour()).await);
    let orphan = child(&old.with_token(&parent), hour()).await;
    let limited = child(old, json!({ "num_uses": 9 })).await;
    let forgotten = lease(&old.with_token(&there)).await;
    let brief = child(old, json!({ "ttl": "12s" })).await;
    let owner = old.with_token(&brief);
    let (below, kept) = (child(&owner, hour()).await, lease(&owner).await);
    let secret = json!({ "value": "canary" });
    owner.post("cubbyhole/a", secret.clone()).await.expect(204);
    let first = both.snapshot();
    let renew = |ttl: &str| json!({ "increment": ttl });
    owner.post(RENEW, renew("1h")).await.expect(200);
    let ran = both.run(&[first.as_str()], &both.shares[..2].join("\n"));
    assert_eq!(ran.code, 0, "{}", ran.text);

    let own = child(&new.with_token(&there), hour()).await;
    for (http, path, token) in [
        (old, "auth/token/revoke", &there),
        (old, "auth/token/revoke-orphan", &parent),
        (new, "auth/token/revoke", &here),
    ] {
        http.post(path, json!({ "token": token })).await.expect(204);
    }
    for (http, token, ttl) in [(old, &here, "2h"), (new, &extended, "9h"), (old, &extended, "2h")] {
        http.with_token(token).post(RENEW, renew(ttl)).await.expect(200);
    }
    for http in [old, old, new] {
        http.with_token(&limited).get(LOOKUP).await.expect(200);
    }
    eventually("the token to expire in Holdfast", || async {
        lease_lookup(new, &kept).await.is_null()
    })
    .await;
    eventually("Vault to revoke the lease", || async {
        lease_lookup(old, &forgotten).await.is_null()
    })
    .await;
    both.migrate(&[], 0);

    for token in [&there, &own, &here, &parent] {
        assert!(lookup(new, token).await.is_null());
    }
    assert!(lease_lookup(new, &forgotten).await.is_null());
    assert_eq!(lookup(new, &orphan).await["orphan"], true);
    assert_eq!(lookup(new, &limited).await["num_uses"], 6);
    assert!(lookup(new, &extended).await["ttl"].as_u64() > Some(8 * 3600));
    assert_same(&both, &below).await;
    let read = new.with_token(&brief).get("cubbyhole/a").await;
    assert_eq!(read.body["data"], secret);
    assert!(lease_lookup(new, &kept).await["ttl"].as_u64() > Some(3600));
}
