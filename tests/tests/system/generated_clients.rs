//! Tests with Python clients that are generated from gRPC reflection and from the OpenAPI document. The checks are in
//! `clients/python`.

use holdfast_databases::DatabaseServer;
use holdfast_tests::{Cluster, client_program, must_succeed};
use std::path::Path;
use tokio::process::Command;

fn suite(python: &Path, script: &str, cluster: &Cluster, id: usize) -> Command {
    let node = &cluster.nodes[id - 1];
    let mut command = Command::new(python);
    command
        .arg(Path::new("clients/python").join(script))
        .env("VAULT_ADDR", &node.api)
        .env("VAULT_TOKEN", &cluster.keys.root_token)
        .env("AUDIT_FILE", node.data.join("audit/audit.log"))
        .env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

#[tokio::test]
async fn grpcio_works_with_a_restricted_token() {
    let Some(python) = client_program("HOLDFAST_GENERATED_CLIENTS") else {
        return;
    };
    let cluster = Cluster::ready(3).await;
    let follower = cluster.followers().await[0];
    must_succeed(suite(&python, "grpc_suite.py", &cluster, follower)).await;
}

#[tokio::test]
async fn openapi_document_matches_responses_and_generates_a_client() {
    let Some(python) = client_program("HOLDFAST_GENERATED_CLIENTS") else {
        return;
    };
    let Some(postgres) = DatabaseServer::postgres() else {
        return;
    };
    let cluster = Cluster::ready(1).await;
    let mut command = suite(&python, "openapi_suite.py", &cluster, 1);
    command.env("POSTGRES_PORT", postgres.port.to_string());
    must_succeed(command).await;
}

#[tokio::test]
async fn operation_ids_are_unique_and_each_declared_one_has_a_route() {
    let cluster = Cluster::ready(1).await;
    let document = cluster.root(1).get("sys/internal/specs/openapi").await.body;
    let mut ids = std::collections::BTreeSet::new();
    for (path, item) in document["paths"].as_object().expect("paths") {
        for operation in ["get", "post", "patch", "delete"].iter().filter_map(|verb| item.get(verb))
        {
            let id = operation["operationId"].as_str().expect(path);
            assert!(ids.insert(id), "{id} is not unique");
        }
    }
    let declared = include_str!("../../../crates/server/request/src/sys/openapi/operations.txt");
    let lines = declared.lines().filter(|line| !line.starts_with('#'));
    for id in lines.filter_map(|line| line.split(' ').nth(2)) {
        assert!(id == "-" || ids.contains(id), "{id} has no route");
    }
}
