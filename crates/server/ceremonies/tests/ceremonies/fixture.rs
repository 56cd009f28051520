//! A node whose root key is split into several Shamir shares.

use holdfast_fixture::Node;
use holdfast_machine::Replica;
use holdfast_machine::testing::MemoryReplica;
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// An unsealed node with three shares, of which two are needed.
pub(crate) struct Holders {
    pub(crate) replica: Arc<MemoryReplica>,
    pub(crate) node: Node,
    pub(crate) root: String,
    pub(crate) shares: Vec<String>,
}

impl Holders {
    pub(crate) async fn open() -> Self {
        let replica = Arc::new(MemoryReplica::new());
        let node = Node::over(Arc::clone(&replica) as _);
        let request = json!({ "secret_shares": 3, "secret_threshold": 2 });
        let made = Json::Object(node.post_data("", "sys/init", request).await);
        let holders = Self {
            replica,
            node,
            root: made["root_token"].as_str().unwrap().to_owned(),
            shares: texts(&made["keys"]),
        };
        for share in &holders.shares[..2] {
            holders.node.post("", "sys/unseal", json!({ "key": share })).await;
        }
        holders
    }

    pub(crate) async fn put(&self, path: &str, body: Json) -> Json {
        let reply = self.node.post("", path, body).await;
        reply.data.map(Json::Object).unwrap_or_default()
    }

    pub(crate) async fn refusal(&self, path: &str, body: Json) -> String {
        self.node.refusal("", path, body).await
    }

    /// Whether these shares unseal a restarted node, or why not.
    pub(crate) async fn opens(&self, shares: &[String]) -> Result<(), String> {
        let replica: Arc<dyn Replica> = Arc::clone(&self.replica) as _;
        let restarted = Node::over(replica);
        for share in shares {
            let answer = restarted.write("", "sys/unseal", json!({ "key": share })).await;
            if answer.map_err(|why| why.to_string())?.data.unwrap()["sealed"] == json!(false) {
                return Ok(());
            }
        }
        Err("too few".to_owned())
    }

    /// Authorises new shares and returns them.
    pub(crate) async fn rekey(&self, shares: &[String], verify: bool) -> Json {
        let new = json!({
            "secret_shares": 2, "secret_threshold": 2, "require_verification": verify, "key": shares[0],
        });
        self.put("sys/rekey/init", new).await;
        let done = self.put("sys/rekey/update", json!({ "key": shares[1] })).await;
        assert_eq!(done["complete"], json!(true));
        done
    }
}

pub(crate) fn texts(list: &Json) -> Vec<String> {
    list.as_array().unwrap().iter().map(|text| text.as_str().unwrap().to_owned()).collect()
}
