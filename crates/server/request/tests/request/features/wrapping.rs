//! Tests of response wrapping.

use holdfast_contract::Refusal;
use holdfast_fixture::{
    Read, TestCluster, Write, expect_denied, expect_ok, expect_refusal, with_system,
};
use serde_json::json;

#[tokio::test]
async fn wrapped_response_is_returned_once() {
    let cluster = TestCluster::open().await;
    cluster.post("kv/a", json!({ "password": "canary" })).await;
    let token = cluster.node.wrapped(&cluster.root, Read, "kv/a", json!({})).await;
    let looked = cluster.other.post("", "sys/wrapping/lookup", json!({ "token": token })).await;
    assert_eq!(looked.data.unwrap()["creation_path"], json!("kv/a"));
    // The token can do nothing else.
    expect_denied(cluster.node.read(&token, "kv/a").await);
    expect_denied(cluster.node.read(&token, "cubbyhole/other").await);
    // Both nodes unwrap at the same time: by body and by header.
    let body = json!({ "token": token });
    let (one, two) = tokio::join!(
        cluster.write("sys/wrapping/unwrap", body),
        cluster.other.write(&token, "sys/wrapping/unwrap", json!({}))
    );
    assert_ne!(one.is_ok(), two.is_ok(), "exactly one succeeds");
    let reply = expect_ok(one.or(two));
    assert_eq!(reply.data.unwrap()["password"], json!("canary"));
    let again = cluster.write("sys/wrapping/unwrap", json!({ "token": token })).await;
    let text = expect_refusal(again).to_string();
    assert_eq!(text, "wrapping token is not valid or does not exist");
}

#[tokio::test]
async fn invalid_wrapping_tokens_all_give_the_same_error() {
    let cluster = TestCluster::open().await;
    let (node, root) = (&cluster.node, &cluster.root);
    let path = "sys/wrapping/unwrap";
    let [used, revoked, valid] = [
        node.wrapped(root, Read, "sys/mounts", json!({})).await,
        node.wrapped(root, Read, "sys/mounts", json!({})).await,
        node.wrapped(root, Read, "sys/mounts", json!({})).await,
    ];
    node.post(&used, path, json!({})).await;
    cluster.post("auth/token/revoke", json!({ "token": revoked })).await;
    let other = cluster.token(json!({ "policies": ["default"] })).await;
    let texts = [used.as_str(), revoked.as_str(), other.as_str(), "x", ""];
    for invalid in texts {
        let body = json!({ "token": invalid });
        for (caller, body) in [(invalid, json!({})), (invalid, body.clone()), (root.as_str(), body)]
        {
            let refusal = expect_refusal(node.write(caller, path, body).await);
            assert!(matches!(refusal, Refusal::Invalid(_)), "{refusal}");
            let expected = "wrapping token is not valid or does not exist";
            assert_eq!(refusal.to_string(), expected);
        }
    }
    // The caller needs a valid token all the same. The refusal does not use up the wrapping token.
    expect_denied(node.write("hfs.unknown", path, json!({ "token": valid })).await);
    node.post(&valid, path, json!({})).await;
}

#[tokio::test]
async fn tokens_and_leased_secrets_can_be_wrapped() {
    let cluster = TestCluster::open().await;
    let (node, root) = (&cluster.node, &cluster.root);
    let token = node.wrapped(root, Write, "auth/token/create", json!({})).await;
    let rewrapped = cluster.post("sys/wrapping/rewrap", json!({ "token": token })).await;
    let moved = rewrapped.wrap.unwrap().token;
    let made = node.post_auth(&moved, "sys/wrapping/unwrap", json!({})).await.client_token;
    expect_ok(node.read(&made, "auth/token/lookup-self").await);

    let mount = json!({ "type": "accounts", "options": { "system": "wrapping" } });
    cluster.post("sys/mounts/accounts", mount).await;
    let token = node.wrapped(root, Read, "accounts/creds/a", json!({})).await;
    let unwrapped = cluster.other.post(&token, "sys/wrapping/unwrap", json!({})).await;
    let lease = unwrapped.lease.unwrap().lease_id;
    assert!(lease.starts_with("accounts/creds/a/"), "{lease}");
    let account = unwrapped.data.unwrap()["username"].as_str().unwrap().to_owned();
    assert!(with_system("wrapping", |system| system.accounts.contains(&account)));
}
