//! Steps 8 and 9 of `docs/operations/compromise.md`.

use super::terminal::Terminal;
use holdfast_tests::Cluster;
use serde_json::json;

#[tokio::test]
async fn stolen_password_leaves_no_token() {
    let cluster = Cluster::ready(1).await;
    let operator = Terminal::new(cluster.dir(), &cluster.nodes[0].api, &cluster.keys.root_token);
    cluster.root(1).write_policy("admin", r#"path "*" { policy = "sudo" }"#).await;
    operator.run("auth enable userpass").await;
    operator.run("write auth/userpass/users/a password=stolen token_policies=admin").await;
    let obtain = async |by: &Terminal, path: &str| Terminal {
        token: by.run(&format!("write --field token {path}")).await.trim().to_owned(),
        ..by.clone()
    };
    let login = obtain(&operator, "auth/userpass/login/a password=stolen").await;
    let batch = obtain(&login, "auth/token/create-orphan type=batch").await;

    operator.run("write auth/userpass/users/a/password password=changed").await;
    login.run("policy list").await;
    operator.run("lease revoke --prefix auth/userpass").await;
    login.fails("policy list", "403").await;
    batch.run("policy list").await;
    let mut made = json!(null);
    for share in &cluster.keys.shares {
        if made["complete"] != true {
            made = operator.json(&format!("operator rekey --shares 1 --threshold 1 {share}")).await;
        }
    }
    let share = made["keys"][0].as_str().unwrap();
    operator.run(&format!("operator rekey --verify {share}")).await;
    operator.run("operator rotate --erase-retired batch-keys").await;
    operator.run("delete auth/token/imported-batch-keys").await;
    batch.fails("policy list", "403").await;
}

#[tokio::test]
async fn two_rotations_retire_both_stolen_oidc_keys() {
    let cluster = Cluster::ready(1).await;
    let operator = Terminal::new(cluster.dir(), &cluster.nodes[0].api, &cluster.keys.root_token);
    operator.run("write identity/oidc/key/k algorithm=ES256").await;
    operator.run("write identity/oidc/role/r key=k").await;
    let published = async || {
        cluster.http(1).get("identity/oidc/.well-known/keys").await.body["keys"]
            .as_array()
            .unwrap()
            .clone()
    };
    let stolen = published().await;
    for left in [1, 0] {
        operator.run("write identity/oidc/key/k/rotate verification_ttl=0").await;
        assert_eq!(published().await.iter().filter(|key| stolen.contains(key)).count(), left);
    }
}
