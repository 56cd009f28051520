//! A request pipeline in memory, for the pages that are generated from what a node serves.

use holdfast_barrier::{Barrier, Freshness, SystemEnvironment};
use holdfast_contract::{Client, Incoming, Operation};
use holdfast_core::NodeInfo;
use holdfast_machine::testing::MemoryReplica;
use holdfast_request::NodeService;
use holdfast_types::CanonPath;
use serde_json::{Value as Json, json};
use std::sync::Arc;

pub(crate) fn service() -> NodeService {
    let barrier = Barrier::new(Arc::new(MemoryReplica::new()), Arc::new(SystemEnvironment));
    let info = NodeInfo {
        version: "0.0.0".to_owned(),
        cluster_name: "reference".to_owned(),
        audit_directory: None,
        snapshot_directory: None,
    };
    NodeService::new(Arc::new(barrier), info)
}

/// Reads a path of a new cluster with the root token.
pub(crate) async fn read(path: &str) -> Json {
    let service = service();
    let send = async |operation, path: &str, token: Option<&str>, body: Json| {
        let incoming = Incoming {
            request_id: String::new(),
            operation,
            path: CanonPath::parse(path).unwrap(),
            namespace: String::new(),
            token: token.map(str::to_owned),
            body: serde_json::from_value(body).unwrap(),
            query: Vec::new(),
            client: Client::default(),
            freshness: Freshness::Linearizable,
        };
        json!(Box::pin(service.handle(incoming)).await.result.unwrap().data)
    };
    let shares = json!({ "secret_shares": 1, "secret_threshold": 1 });
    let made = send(Operation::Write, "sys/init", None, shares).await;
    let key = json!({ "key": made["keys"][0] });
    send(Operation::Write, "sys/unseal", None, key).await;
    let root = made["root_token"].as_str();
    send(Operation::Read, path, root, json!({})).await
}
