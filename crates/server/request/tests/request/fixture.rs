//! An unsealed cluster of two nodes, and helpers to send requests.

use holdfast_barrier::{Barrier, Freshness, SystemEnvironment};
use holdfast_contract::{Incoming, Operation, Refusal, Reply};
use holdfast_core::NodeInfo;
use holdfast_machine::Replica;
use holdfast_machine::testing::MemoryReplica;
use holdfast_request::{Answer, NodeService};
use holdfast_types::CanonPath;
use holdfast_types::Date;
use serde_json::{Map, Value as Json, json};
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempDir;

pub(crate) use Operation::{Delete, List, Patch, Read, Write};

/// A node.
pub(crate) struct Node(pub(crate) NodeService);

impl Node {
    pub(crate) fn over(replica: Arc<dyn Replica>) -> Self {
        Self::auditing(replica, None)
    }

    /// A node with a directory for audit devices and snapshots.
    pub(crate) fn auditing(replica: Arc<dyn Replica>, audit_directory: Option<PathBuf>) -> Self {
        let barrier = Arc::new(Barrier::new(replica, Arc::new(SystemEnvironment)));
        let info = NodeInfo {
            version: "1.2.3".to_owned(),
            cluster_name: "tests".to_owned(),
            snapshot_directory: audit_directory.as_ref().map(|dir| dir.join("snapshots")),
            audit_directory,
        };
        Self(NodeService::with_kinds(
            barrier,
            info,
            &[
                &crate::doubles::external::ACCOUNTS,
                &crate::auth::identity::DIRECTORY,
                &crate::sys::background::FAULTY,
                &crate::pipeline::confinement::ROGUE,
            ],
        ))
    }

    pub(crate) async fn answer(
        &self,
        token: &str,
        operation: Operation,
        path: &str,
        body: Json,
        freshness: Freshness,
    ) -> Answer {
        let adjust = |incoming: &mut Incoming| incoming.freshness = freshness;
        self.adjusted(token, operation, path, body, adjust).await
    }

    /// Sends a request in a namespace.
    pub(crate) async fn call_in(
        &self,
        namespace: &str,
        token: &str,
        operation: Operation,
        path: &str,
        body: Json,
    ) -> Result<Reply, Refusal> {
        let adjust = |incoming: &mut Incoming| namespace.clone_into(&mut incoming.namespace);
        self.adjusted(token, operation, path, body, adjust).await.result
    }

    /// Sends a request whose response is wrapped for a minute. Returns the wrapping token.
    pub(crate) async fn wrapped(
        &self,
        token: &str,
        operation: Operation,
        path: &str,
        body: Json,
    ) -> String {
        let adjust = |incoming: &mut Incoming| {
            incoming.client.wrap_ttl = Some(std::time::Duration::from_secs(60));
        };
        let answer = self.adjusted(token, operation, path, body, adjust).await;
        let reply = expect_ok(answer.result);
        assert!(reply.data.is_none() && reply.auth.is_none() && reply.lease.is_none());
        reply.wrap.expect("a wrapped response").token
    }

    /// Sends a request after `adjust` has changed it.
    pub(crate) async fn adjusted(
        &self,
        token: &str,
        operation: Operation,
        path: &str,
        body: Json,
        adjust: impl FnOnce(&mut Incoming),
    ) -> Answer {
        let Json::Object(body) = body else { panic!("a body is an object") };
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let query = query.split('&').filter_map(|pair| pair.split_once('='));
        let mut incoming = Incoming {
            request_id: "a-request".to_owned(),
            operation,
            path: CanonPath::parse(path).unwrap(),
            namespace: String::new(),
            token: Some(token.to_owned()).filter(|token| !token.is_empty()),
            body,
            query: query.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            client: holdfast_contract::Client::default(),
            freshness: Freshness::Linearizable,
        };
        adjust(&mut incoming);
        Box::pin(self.0.handle(incoming)).await
    }

    pub(crate) async fn call(
        &self,
        token: &str,
        operation: Operation,
        path: &str,
        body: Json,
    ) -> Result<Reply, Refusal> {
        self.answer(token, operation, path, body, Freshness::Linearizable).await.result
    }

    pub(crate) async fn read(&self, token: &str, path: &str) -> Result<Reply, Refusal> {
        self.call(token, Read, path, json!({})).await
    }

    pub(crate) async fn list(&self, token: &str, path: &str) -> Result<Reply, Refusal> {
        self.call(token, List, path, json!({})).await
    }

    pub(crate) async fn delete(&self, token: &str, path: &str) -> Result<Reply, Refusal> {
        self.call(token, Delete, path, json!({})).await
    }

    pub(crate) async fn write(
        &self,
        token: &str,
        path: &str,
        body: Json,
    ) -> Result<Reply, Refusal> {
        self.call(token, Write, path, body).await
    }

    /// Returns the data of a GET.
    pub(crate) async fn data(&self, token: &str, path: &str) -> Map<String, Json> {
        expect_ok(self.call(token, Read, path, json!({})).await).data.unwrap_or_default()
    }

    /// Sends a POST that must succeed.
    pub(crate) async fn post(&self, token: &str, path: &str, body: Json) -> Reply {
        expect_ok(self.call(token, Write, path, body).await)
    }
}

/// A cluster of two nodes.
pub(crate) struct TestCluster {
    /// The replica of `node`. Its lag and faults do not affect `other`.
    pub(crate) replica: Arc<MemoryReplica>,
    pub(crate) node: Node,
    pub(crate) other: Arc<Node>,
    pub(crate) root: String,
    pub(crate) share: String,
}

impl TestCluster {
    /// Initialises a cluster, unseals both nodes and mounts KV v1 at `kv`.
    pub(crate) async fn open() -> Self {
        let replica = Arc::new(MemoryReplica::new());
        let other = replica.node(1);
        other.accept_member_changes();
        let node = Node::over(Arc::clone(&replica) as _);
        let other = Arc::new(Node::over(other));
        let request = json!({ "secret_shares": 1, "secret_threshold": 1 });
        let made = node.post("", "sys/init", request).await.data.unwrap();
        let root = made["root_token"].as_str().unwrap().to_owned();
        let share = made["keys"][0].as_str().unwrap().to_owned();
        let cluster = Self { replica, node, other, root, share };
        for node in [&cluster.node, &cluster.other] {
            node.post("", "sys/unseal", json!({ "key": cluster.share })).await;
        }
        cluster.mount("kv", "1").await;
        cluster
    }

    /// Starts and unseals another node, with a directory for audit devices and snapshots.
    pub(crate) async fn node_in(&self, dir: &TempDir) -> Node {
        let node = Node::auditing(self.replica.node(1), Some(dir.path().to_owned()));
        let share = json!({ "key": self.share });
        node.post("", "sys/unseal", share).await;
        node
    }

    pub(crate) async fn mount(&self, path: &str, version: &str) {
        let body = json!({ "type": "kv", "options": { "version": version } });
        self.post(&format!("sys/mounts/{path}"), body).await;
    }

    /// From now on, disabling a mount erases its data.
    pub(crate) async fn retain_no_mounts(&self) {
        self.post("sys/cluster/settings", json!({ "deleted_mount_retention": 0 })).await;
    }

    /// Writes a policy.
    pub(crate) async fn policy(&self, node: &Node, name: &str, text: &str) {
        let path = format!("sys/policies/acl/{name}");
        node.post(&self.root, &path, json!({ "policy": text })).await;
    }

    /// Creates a token.
    pub(crate) async fn token(&self, node: &Node, request: Json) -> String {
        let made = node.post(&self.root, "auth/token/create", request).await;
        made.auth.unwrap().client_token
    }

    /// Creates a token with a policy that has the given text.
    pub(crate) async fn token_with(&self, text: &str) -> String {
        self.policy(&self.node, "only", text).await;
        self.token(&self.node, json!({ "policies": ["only"] })).await
    }

    /// Sets the replicated clock.
    pub(crate) async fn set_time_ms(&self, now_ms: u64) {
        self.replica.set_time_ms(now_ms);
        self.other.post(&self.root, "kv/clock", json!({ "now": now_ms })).await;
    }

    /// The date by the clock of the machine, with which other systems compare the cluster's.
    pub(crate) fn real_ms(&self) -> u64 {
        self.node.0.barrier().environment().wall_ms()
    }

    /// Sets the clocks of all nodes. The cluster's date follows with `correct_offset`.
    pub(crate) fn set_clocks(&self, unix_ms: u64) {
        let status = self.node.0.barrier().clock_status().unwrap();
        self.replica
            .step_clocks(Date::from_unix_ms(unix_ms).ms_after(status.calendar.date(status.now_ms)));
    }

    /// The number of stored records.
    pub(crate) fn records(&self) -> usize {
        let record = holdfast_machine::Space::Record as u8;
        let table = self.replica.table();
        table.rows().filter(|(key, _)| key.first() == Some(&record)).count()
    }
}

/// Requests to `node` with the root token.
impl TestCluster {
    pub(crate) async fn read(&self, path: &str) -> Result<Reply, Refusal> {
        self.node.read(&self.root, path).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<Reply, Refusal> {
        self.node.delete(&self.root, path).await
    }

    pub(crate) async fn write(&self, path: &str, body: Json) -> Result<Reply, Refusal> {
        self.node.write(&self.root, path, body).await
    }

    pub(crate) async fn data(&self, path: &str) -> Map<String, Json> {
        self.node.data(&self.root, path).await
    }

    pub(crate) async fn post(&self, path: &str, body: Json) -> Reply {
        self.node.post(&self.root, path, body).await
    }
}

/// The response. Panics if the request failed.
#[track_caller]
pub(crate) fn expect_ok(result: Result<Reply, Refusal>) -> Reply {
    result.unwrap_or_else(|refusal| panic!("the request failed: {refusal}"))
}

/// The error. Panics if the request succeeded.
#[track_caller]
pub(crate) fn expect_refusal(result: Result<Reply, Refusal>) -> Refusal {
    match result {
        Ok(_) => panic!("the request succeeded"),
        Err(refusal) => refusal,
    }
}

#[track_caller]
pub(crate) fn expect_denied(result: Result<Reply, Refusal>) {
    let refusal = expect_refusal(result);
    assert!(refusal.to_string().starts_with("permission denied"), "{refusal}");
}

#[track_caller]
pub(crate) fn expect_not_found(result: Result<Reply, Refusal>) {
    let refusal = expect_refusal(result);
    let is_404 =
        matches!(refusal, Refusal::NotFound | Refusal::NoRoute(_) | Refusal::Misdirected(_));
    assert!(is_404, "{refusal}");
}

#[track_caller]
pub(crate) fn expect_text<T>(result: Result<T, Refusal>, text: &str) {
    let refusal = result.err().expect("a refusal").to_string();
    assert!(refusal.contains(text), "{refusal}");
}
