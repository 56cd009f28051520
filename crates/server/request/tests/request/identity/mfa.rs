//! Tests of multi-factor login on two nodes.

use holdfast_contract::{AuthReply, Client, Incoming, Operation, Refusal, Reply};
use holdfast_fixture::{
    Node, Read, TestCluster, Write, expect_denied, expect_not_found, expect_ok, expect_refusal,
    expect_text,
};
use serde_json::{Value as Json, json};
use std::sync::Arc;

const LOGIN: &str = "auth/userpass/login/alice";
const START_MS: u64 = 1_000_000;
const PERIOD_MS: u64 = 30_000;

/// A cluster where logins of the user `alice` need a code.
struct Fixture {
    cluster: TestCluster,
    method: String,
    entity: String,
}

impl Fixture {
    async fn open() -> Self {
        let cluster = TestCluster::open_at(START_MS).await;
        for (path, kind) in [("sys/auth/userpass", "userpass"), ("sys/mounts/totp", "totp")] {
            cluster.post(path, json!({ "type": kind })).await;
        }
        let user = json!({ "password": "correct", "token_policies": "dev", "token_ttl": "1h" });
        cluster.post("auth/userpass/users/alice", user).await;
        let text = "path \"identity/mfa/method/totp/generate\" { policy = \"write\" }
            path \"kv/open\" { policy = \"write\" }
            path \"kv/guarded\" { policy = \"write\" mfa_methods = [\"phone\"] }";
        cluster.policy("dev", text).await;
        let method = json!({ "issuer": "Acme", "method_name": "phone" });
        let made = cluster.post("identity/mfa/method/totp", method).await;
        let method = made.data.unwrap()["method_id"].as_str().unwrap().to_owned();

        // The user enrols with a token from a login that needs no code yet.
        let auth = expect_ok(login(&cluster.node, "alice", &[]).await).auth.unwrap();
        let body = json!({ "method_id": method });
        let path = "identity/mfa/method/totp/generate";
        let key = cluster.node.post_data(&auth.client_token, path, body.clone()).await;
        assert!(key["barcode"].as_str().unwrap().starts_with("iVBOR"));
        let again = cluster.node.post(&auth.client_token, path, body).await;
        assert!(again.data.is_none() && again.warnings.len() == 1);
        // A phone that knows the key.
        cluster.post("totp/keys/phone", json!({ "url": key["url"] })).await;
        let rule = json!({ "mfa_method_ids": [method], "auth_method_types": ["userpass"] });
        cluster.post("identity/mfa/login-enforcement/all", rule).await;
        Self { cluster, method, entity: auth.entity_id }
    }

    async fn code(&self) -> String {
        let shown = self.cluster.data("totp/code/phone").await;
        shown["code"].as_str().unwrap().to_owned()
    }

    /// Sets the clock to a time step after the start.
    async fn wait_until(&self, period: u64) {
        self.cluster.set_time_ms(START_MS + period * PERIOD_MS).await;
    }

    /// Logs in without a code and returns the id of the pending login.
    async fn pending(&self, node: &Node) -> String {
        let auth = expect_ok(login(node, "alice", &[]).await).auth.unwrap();
        assert!(auth.client_token.is_empty() && auth.accessor.is_empty());
        auth.mfa.unwrap().request_id
    }

    async fn validate(&self, node: &Node, id: &str, code: &str) -> Result<Reply, Refusal> {
        let body = json!({ "mfa_request_id": id, "mfa_payload": { &self.method: [code] } });
        node.write("", "sys/mfa/validate", body).await
    }
}

/// Sends a request with codes in its headers.
async fn send(
    node: &Node,
    token: &str,
    (operation, path): (Operation, &str),
    body: Json,
    codes: &[&str],
) -> Result<Reply, Refusal> {
    let mut client = Client::default();
    for code in codes {
        client.headers.append("x-vault-mfa", code.parse().unwrap());
    }
    let adjust = |incoming: &mut Incoming| incoming.client = client;
    node.adjusted(token, operation, path, body, adjust).await.result
}

async fn login(node: &Node, user: &str, codes: &[&str]) -> Result<Reply, Refusal> {
    let path = format!("auth/userpass/login/{user}");
    send(node, "", (Write, &path), json!({ "password": "correct" }), codes).await
}

#[track_caller]
fn expect_wrong_code(result: Result<Reply, Refusal>) -> String {
    let refusal = expect_refusal(result);
    assert!(matches!(refusal, Refusal::WrongCode { .. }), "{refusal}");
    refusal.to_string()
}

#[tokio::test]
async fn token_is_created_only_after_the_code() {
    let fixture = Fixture::open().await;
    let (node, other) = (&fixture.cluster.node, &fixture.cluster.other);
    let auth = expect_ok(login(other, "alice", &[]).await).auth.unwrap();
    assert_eq!((auth.client_token.as_str(), &auth.entity_id), ("", &fixture.entity));
    let mfa = auth.mfa.unwrap();
    let (name, factors) = &mfa.constraints[0];
    assert_eq!((name.as_str(), &factors[0].id), ("all", &fixture.method));

    let missing = json!({ "mfa_request_id": mfa.request_id, "mfa_payload": {} });
    let missing = node.write("", "sys/mfa/validate", missing).await;
    assert!(matches!(expect_refusal(missing), Refusal::Invalid(_)));
    let code = fixture.code().await;
    let done = expect_ok(fixture.validate(node, &mfa.request_id, &code).await);
    let AuthReply { client_token, policies, lease_duration_s, entity_id, .. } = *done.auth.unwrap();
    assert_eq!((policies.join(" "), lease_duration_s), ("default dev".to_owned(), 3600));
    assert_eq!(entity_id, fixture.entity);
    assert_eq!(other.data(&client_token, "auth/token/lookup-self").await["path"], json!(LOGIN));

    // A pending login can be completed once.
    fixture.wait_until(1).await;
    let code = fixture.code().await;
    expect_wrong_code(fixture.validate(node, &mfa.request_id, &code).await);
    expect_ok(login(node, "alice", &[&format!("phone:{code}")]).await);
}

#[tokio::test]
async fn code_is_accepted_once_in_any_spelling() {
    let fixture = Fixture::open().await;
    let (node, other) = (&fixture.cluster.node, &fixture.cluster.other);
    let code = fixture.code().await;
    let in_header = format!("{}:{code}", fixture.method);
    assert!(expect_ok(login(node, "alice", &[&in_header]).await).auth.unwrap().mfa.is_none());
    expect_wrong_code(login(other, "ALICE", &[&in_header]).await);
    let spaced = format!("{} {}", &code[..3], &code[3..]);
    for spelling in [format!(" {code}\n"), format!("passcode={code}"), spaced] {
        let id = fixture.pending(other).await;
        expect_wrong_code(fixture.validate(node, &id, &spelling).await);
    }
}

#[tokio::test]
async fn one_of_two_concurrent_logins_gets_the_code() {
    let fixture = Fixture::open().await;
    let cluster = &fixture.cluster;
    let (mine, theirs) =
        (fixture.pending(&cluster.node).await, fixture.pending(&cluster.other).await);
    let code = fixture.code().await;
    let body = json!({ "mfa_request_id": theirs, "mfa_payload": { &fixture.method: [&code] } });
    let other = Arc::clone(&cluster.other);
    cluster.replica.before_next_proposal(async move {
        other.post("", "sys/mfa/validate", body).await;
    });
    expect_wrong_code(fixture.validate(&cluster.node, &mine, &code).await);
}

#[tokio::test]
async fn wrong_codes_lock_the_entity_out() {
    let fixture = Fixture::open().await;
    let (node, other) = (&fixture.cluster.node, &fixture.cluster.other);
    let root = &fixture.cluster.root;
    let unknown = "01234567-89ab-cdef-0001-020304050607";
    let text = expect_wrong_code(fixture.validate(node, unknown, "000").await);
    // Correct passwords, other spellings of the name and other nodes do not reset the count.
    expect_wrong_code(login(node, "alice", &["phone:000"]).await);
    expect_wrong_code(login(other, "ALICE", &["phone:000"]).await);
    expect_wrong_code(login(node, " Alice", &["phone:000"]).await);
    let id = fixture.pending(other).await;
    assert_eq!(expect_wrong_code(fixture.validate(other, &id, "000").await), text);
    assert_eq!(expect_wrong_code(fixture.validate(node, &id, "000").await), text);
    let code = fixture.code().await;
    for node in [node, &**other] {
        expect_denied(fixture.validate(node, &id, &code).await);
        expect_denied(login(node, "aLICE", &[&format!("phone:{code}")]).await);
    }

    let locked = node.data(root, "sys/locked-users").await;
    let locked = &locked["by_namespace"][0]["mount_accessors"][0];
    assert_eq!(locked["alias_identifiers"], json!([fixture.entity]));
    let accessor = locked["mount_accessor"].as_str().unwrap();
    let path = format!("sys/locked-users/{accessor}/unlock/{}", fixture.entity);
    node.post(root, &path, json!({})).await;
    expect_ok(fixture.validate(other, &id, &code).await);
}

#[tokio::test]
async fn pending_login_ends_with_time_and_mount() {
    let fixture = Fixture::open().await;
    let (node, root) = (&fixture.cluster.node, &fixture.cluster.root);
    let before = fixture.cluster.records();
    let id = fixture.pending(node).await;
    assert!(fixture.cluster.records() > before);
    fixture.wait_until(11).await;
    let code = fixture.code().await;
    expect_wrong_code(fixture.validate(node, &id, &code).await);
    node.lead().await;
    assert_eq!(fixture.cluster.records(), before);

    let id = fixture.pending(node).await;
    expect_ok(node.call(root, Operation::Delete, "sys/auth/userpass", json!({})).await);
    expect_denied(fixture.validate(node, &id, &code).await);
}

#[tokio::test]
async fn policy_demands_fresh_code_for_a_path() {
    let fixture = Fixture::open().await;
    let (node, other) = (&fixture.cluster.node, &fixture.cluster.other);
    let header = format!("phone:{}", fixture.code().await);
    let token = expect_ok(login(node, "alice", &[&header]).await).auth.unwrap().client_token;
    let body = json!({ "a": 1 });
    node.post(&token, "kv/open", body.clone()).await;
    expect_text(node.write(&token, "kv/guarded", body.clone()).await, "phone:CODE");
    expect_wrong_code(send(node, &token, (Write, "kv/guarded"), body.clone(), &[&header]).await);
    fixture.wait_until(1).await;
    let header = format!("phone:{}", fixture.code().await);
    expect_ok(send(node, &token, (Write, "kv/guarded"), body, &[&header]).await);
    // Reads consume the code too.
    fixture.wait_until(2).await;
    let header = format!("phone:{}", fixture.code().await);
    let read = (Read, "kv/guarded");
    expect_ok(send(node, &token, read, json!({}), &[&header]).await);
    expect_wrong_code(send(other, &token, read, json!({}), &[&header]).await);
}

#[tokio::test]
async fn keys_and_methods_can_be_removed() {
    let fixture = Fixture::open().await;
    let (node, root) = (&fixture.cluster.node, &fixture.cluster.root);
    let path = format!("identity/mfa/method/totp/{}", fixture.method);
    let delete = async |path: &str| node.call(root, Operation::Delete, path, json!({})).await;
    expect_text(delete(&path).await, "in use");

    let of_alice = json!({ "method_id": "phone", "entity_id": fixture.entity });
    let destroy = "identity/mfa/method/totp/admin-destroy";
    node.post(root, destroy, of_alice.clone()).await;
    let code = fixture.code().await;
    let refusal = expect_refusal(login(node, "alice", &[&format!("phone:{code}")]).await);
    let next = "holdfast mfa enroll phone --for";
    assert!(refusal.to_string().contains(next), "{refusal}");
    let generate = "identity/mfa/method/totp/admin-generate";
    assert!(node.post(root, generate, of_alice).await.data.is_some());

    expect_ok(delete("identity/mfa/login-enforcement/all").await);
    expect_ok(delete(&path).await);
    expect_not_found(node.read(root, &path).await);
    assert!(expect_ok(login(node, "alice", &[]).await).auth.unwrap().mfa.is_none());
}

#[tokio::test]
async fn key_survives_merge_but_not_deletion_of_entity() {
    let fixture = Fixture::open().await;
    let (node, root) = (&fixture.cluster.node, &fixture.cluster.root);
    let other = node.post(root, "identity/entity", json!({ "name": "other" }));
    let other = other.await.data.unwrap()["id"].clone();
    let merge = json!({ "from_entity_ids": [fixture.entity], "to_entity_id": other });
    node.post(root, "identity/entity/merge", merge).await;
    let header = format!("phone:{}", fixture.code().await);
    let auth = expect_ok(login(node, "alice", &[&header]).await).auth;
    assert_eq!(json!(auth.unwrap().entity_id), other);

    fixture.wait_until(1).await;
    expect_ok(node.call(root, Operation::Delete, "identity/entity/name/other", json!({})).await);
    let header = format!("phone:{}", fixture.code().await);
    expect_text(login(node, "alice", &[&header]).await, "no key");
}

#[tokio::test]
async fn merge_keeps_enforcement_for_an_entity() {
    let fixture = Fixture::open().await;
    let (node, root) = (&fixture.cluster.node, &fixture.cluster.root);
    let rule = json!({ "auth_method_types": [], "identity_entity_ids": [fixture.entity] });
    node.post(root, "identity/mfa/login-enforcement/all", rule).await;
    let other = node.post(root, "identity/entity", json!({ "name": "other" }));
    let other = other.await.data.unwrap()["id"].clone();
    let merge = json!({ "from_entity_ids": [fixture.entity], "to_entity_id": other });
    node.post(root, "identity/entity/merge", merge).await;
    fixture.pending(node).await;
}

#[tokio::test]
async fn pending_login_ends_with_its_user() {
    let fixture = Fixture::open().await;
    let (node, root) = (&fixture.cluster.node, &fixture.cluster.root);
    let id = fixture.pending(node).await;
    expect_ok(node.call(root, Operation::Delete, "auth/userpass/users/alice", json!({})).await);
    let code = fixture.code().await;
    expect_denied(fixture.validate(&fixture.cluster.other, &id, &code).await);
}

#[tokio::test]
async fn pending_login_ends_with_its_password() {
    let fixture = Fixture::open().await;
    let (node, root) = (&fixture.cluster.node, &fixture.cluster.root);
    fixture.wait_until(2).await;
    let pending = fixture.pending(node).await;
    node.post(root, "auth/userpass/users/alice/password", json!({ "password": "changed" })).await;
    let code = fixture.code().await;
    expect_denied(fixture.validate(&fixture.cluster.other, &pending, &code).await);
}

#[tokio::test]
async fn max_validation_attempts_decides_when_an_entity_is_locked_out() {
    let fixture = Fixture::open().await;
    let (node, root) = (&fixture.cluster.node, &fixture.cluster.root);
    let path = format!("identity/mfa/method/totp/{}", fixture.method);
    node.post(root, &path, json!({ "issuer": "Acme", "max_validation_attempts": 2 })).await;
    assert_eq!(node.data(root, &path).await["max_validation_attempts"], 2);
    for _ in 0..2 {
        expect_refusal(login(node, "alice", &["phone:wrong"]).await);
    }
    let header = format!("phone:{}", fixture.code().await);
    expect_denied(login(node, "alice", &[&header]).await);
}

#[tokio::test]
async fn merge_drops_a_key_only_with_force() {
    let fixture = Fixture::open().await;
    let (node, root) = (&fixture.cluster.node, &fixture.cluster.root);
    let other = node.post_data(root, "identity/entity", json!({})).await["id"].clone();
    let key = json!({ "method_id": fixture.method, "entity_id": other });
    node.post(root, "identity/mfa/method/totp/admin-generate", key).await;
    let mut merge = json!({ "from_entity_ids": [fixture.entity], "to_entity_id": other });
    let path = "identity/entity/merge";
    expect_text(node.write(root, path, merge.clone()).await, "force=true");
    merge["force"] = json!(true);
    node.post(root, path, merge).await;
}
