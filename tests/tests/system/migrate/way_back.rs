//! The guide's commands that return data to Vault.

use super::source::Move;
use crate::vault::server::program;
use holdfast_tests::binary;
use serde_json::json;

pub(super) const GUIDE: &str = include_str!("../../../../docs/guides/migrate-from-vault.md");

#[tokio::test]
async fn secrets_policies_and_keys_return_to_vault() {
    let Some(both) = Move::start().await else {
        return;
    };
    both.write("sys/mounts/kv", json!({ "type": "kv-v2" })).await;
    both.write("sys/mounts/transit", json!({ "type": "transit" })).await;
    both.write("transit/keys/app", json!({})).await;
    holdfast_tests::eventually("Vault's KV engine", async || {
        both.old.post("kv/data/a", json!({ "data": { "v": "old" } })).await.status == 200
    })
    .await;
    both.migrate(&[], 0);
    let secret = json!({ "data": { "v": "new\n", "n": [1] } });
    let guarded = r#"path "kv/*" { capabilities = ["read"] control_group = { factor "a" { identity { group_names = ["a"] approvals = 1 } } } }"#;
    for (path, body) in [
        ("kv/data/a", secret.clone()),
        ("kv/data/b/c", secret.clone()),
        (
            "sys/policies/acl/app",
            json!({ "policy": "path \"kv/*\" { capabilities = [\"read\"] }\n" }),
        ),
        ("sys/policies/acl/guarded", json!({ "policy": guarded })),
        ("transit/keys/app/rotate", json!({})),
    ] {
        both.new.write(path, body).await;
    }
    let encrypted = both.new.post("transit/encrypt/app", json!({ "plaintext": "YQ==" })).await;

    let script = GUIDE.split_once("## The way back").unwrap().1.split("```").nth(1).unwrap();
    let dirs = [&binary(), &both.program].map(|one| one.parent().unwrap().display().to_string());
    let done = program("sh".as_ref(), both.home.path())
        .args(["-ec", script.trim_start_matches("sh")])
        .env("PATH", format!("{}:{}:/usr/bin:/bin", dirs[1], dirs[0]))
        .env("HOLDFAST_ADDR", &both.cluster.nodes[0].api)
        .env("HOLDFAST_TOKEN", &both.cluster.keys.root_token)
        .env("VAULT_ADDR", &both.address)
        .env("VAULT_TOKEN", &both.root_token)
        .output()
        .unwrap();
    assert!(done.status.success(), "{done:?}");
    for path in ["kv/data/a", "kv/data/b/c"] {
        assert_eq!(both.old.get(path).await.body["data"]["data"], secret["data"]);
    }
    both.same("sys/policies/acl/app", &[]).await;
    both.old.get("sys/policies/acl/guarded").await.expect(404);
    let decrypted = both.write("transit/decrypt/app", encrypted.body["data"].clone()).await;
    assert_eq!(decrypted["data"]["plaintext"], "YQ==");
}
