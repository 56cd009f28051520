//! Tests with Vault's Go client, unmodified and against a follower. The checks are in `clients/go/main.go`.

use holdfast_tests::{Cluster, client_program, must_succeed};
use std::path::Path;
use tokio::process::Command;

#[tokio::test]
async fn vault_go_client_works_unmodified() {
    let Some(go) = client_program("HOLDFAST_GO") else {
        return;
    };
    let cluster = Cluster::uninitialized(3).await;
    let addresses: Vec<&str> = cluster.nodes.iter().map(|node| node.api.as_str()).collect();
    let built = cluster.build_go(&go, Path::new(".")).await.unwrap();
    let mut run = Command::new(built);
    run.env("VAULT_ADDRS", addresses.join(","))
        .env_remove("VAULT_ADDR")
        .env_remove("VAULT_TOKEN")
        .env_remove("VAULT_NAMESPACE")
        .env("NO_PROXY", "127.0.0.1");
    must_succeed(run).await;
}

#[tokio::test]
async fn go_recipe_outlives_the_agents_token() {
    let Some(go) = client_program("HOLDFAST_GO") else {
        return;
    };
    let cluster = Cluster::ready_with_tls(1).await;
    let source = cluster.save_recipe("go");
    let program = cluster.build_go(&go, &source).await.unwrap();
    cluster.check_recipe(&program, &[]).await.unwrap();
}
