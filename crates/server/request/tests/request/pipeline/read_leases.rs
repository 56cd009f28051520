//! Reads under a lease: they are local unless a pending entry changes one of their inputs.

use holdfast_contract::Operation;
use holdfast_fixture::{Data, List, MINUTE_MS, Node, Read, TestCluster, expect_denied, expect_ok};
use holdfast_machine::testing::MemoryReplica;
use holdfast_machine::{
    AppliedLog, BoxFuture, Command, Outcome, ProposeError, ReadSet, Replica, ReplicaStatus,
    StorageFault, Unavailable, View,
};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const READ_ALL: &str = r#"path "*" { capabilities = ["read", "list"] }"#;

/// A lease holder that applies entries only when it must. All others are pending.
struct Holder {
    own: Arc<MemoryReplica>,
    leader: Arc<MemoryReplica>,
}

impl Replica for Holder {
    fn has_read_lease(&self) -> bool {
        true
    }

    /// Compares the two states, so an input that was not recorded gives a stale response.
    fn confirm_read(&self, index: u64, reads: &ReadSet) -> bool {
        let (own, newest) = (self.own.view().unwrap(), self.leader.view().unwrap());
        assert_eq!(own.position().index, index);
        let now = newest.position();
        let rows = |view: &dyn View| {
            let keys = reads.prefixes.iter();
            let scanned = keys.flat_map(|key| view.scan_keys(key, key, usize::MAX).unwrap());
            let keys = scanned.chain(reads.keys.iter().cloned());
            keys.map(|key| (view.written_at(&key).unwrap(), key)).collect::<Vec<_>>()
        };
        (!reads.everything || now.index == index)
            && reads.changes_at_ms.is_none_or(|ms| now.time_ms < ms)
            && rows(&*own) == rows(&*newest)
    }

    fn view(&self) -> Result<Box<dyn View>, StorageFault> {
        self.own.view()
    }

    fn read_index(&self, deadline: Duration) -> BoxFuture<'_, Result<u64, Unavailable>> {
        self.own.read_index(deadline)
    }

    fn wait_applied(
        &self,
        index: u64,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<u64, Unavailable>> {
        self.own.wait_applied(index, deadline)
    }

    fn propose(
        &self,
        command: Command,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        self.own.propose(command, deadline)
    }

    fn status(&self) -> ReplicaStatus {
        self.own.status()
    }

    fn staleness_ms(&self) -> Option<u64> {
        self.own.staleness_ms()
    }

    fn applied_past(&self, seen: u64) -> BoxFuture<'_, u64> {
        self.own.applied_past(seen)
    }

    fn read_log(&self, after: u64, bytes: usize) -> Result<Option<AppliedLog>, StorageFault> {
        self.own.read_log(after, bytes)
    }

    fn step_down(
        &self,
        to: Option<holdfast_types::NodeId>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), Unavailable>> {
        self.own.step_down(to, deadline)
    }
}

/// A cluster with KV v2 at `secret`, a token that reads everything for an hour, and a holder.
struct Leased {
    cluster: TestCluster,
    token: String,
    holder: Node,
    replica: Arc<MemoryReplica>,
    now_ms: AtomicU64,
}

type Response = Result<Option<Data>, String>;

impl Leased {
    async fn open() -> Self {
        let cluster = TestCluster::with_kv2("secret").await;
        cluster.policy("reader", READ_ALL).await;
        let token = cluster.token(json!({ "policies": ["reader"], "ttl": "1h" })).await;
        let replica = cluster.replica.node(1);
        let holder = Node::over(Arc::new(Holder {
            own: Arc::clone(&replica),
            leader: Arc::clone(&cluster.replica),
        }));
        holder.unseal(&cluster.share).await;
        let leased = Self { cluster, token, holder, replica, now_ms: AtomicU64::new(1) };
        leased.put("a", 1).await;
        leased
    }

    async fn put(&self, path: &str, value: u64) {
        let (path, body) = (format!("secret/data/{path}"), json!({ "data": { "v": value } }));
        self.cluster.post(&path, body).await;
    }

    /// Advances the clock with a write to `kv/clock`.
    async fn pass(&self, ms: u64) {
        let now_ms = self.now_ms.fetch_add(ms, Ordering::Relaxed) + ms;
        self.cluster.set_time_ms(now_ms).await;
    }

    /// The holder applies all entries, and none after them.
    fn catch_up(&self) {
        self.replica.set_lagging(false);
        self.replica.set_lagging(true);
    }

    async fn ask(&self, node: &Node, (operation, path): (Operation, &str)) -> Response {
        let result = node.call(&self.token, operation, path, json!({})).await;
        result.map(|reply| reply.data).map_err(|refusal| refusal.to_string())
    }

    /// The request is local while another write and a tick are pending, and sees a pending change.
    async fn check(&self, request: (Operation, &str), change: impl Future<Output = ()>) {
        let path = request.1;
        self.catch_up();
        // Fills the caches.
        let before = self.ask(&self.holder, request).await;
        self.pass(1_000).await;
        let rounds = self.replica.read_rounds();
        assert_eq!(self.ask(&self.holder, request).await, before, "{path}");
        assert_eq!(self.replica.read_rounds(), rounds, "{path} is not local");

        Box::pin(change).await;
        let after = self.ask(&self.cluster.node, request).await;
        assert_ne!(after, before, "{path}");
        assert_eq!(self.ask(&self.holder, request).await, after, "{path}");
    }
}

const SECRET: (Operation, &str) = (Read, "secret/data/a");

#[tokio::test]
async fn local_read_sees_pending_writes_of_secrets() {
    let leased = Leased::open().await;
    leased.check(SECRET, leased.put("a", 2)).await;
    leased.check((Read, "secret/data/new"), leased.put("new", 1)).await;
    let delete = async { drop(expect_ok(leased.cluster.delete(SECRET.1).await)) };
    leased.check(SECRET, delete).await;
    leased.check(SECRET, leased.put("a", 3)).await;
}

#[tokio::test]
async fn local_listing_sees_pending_names() {
    let leased = Leased::open().await;
    leased.check((List, "secret/metadata"), leased.put("b", 1)).await;
    // So many that the node keeps the sorted directory, and does not scan it again.
    for number in 100..400 {
        leased.put(&format!("many/k{number}"), 1).await;
    }
    let page = (List, "secret/metadata/many?after=k100&limit=2");
    leased.check(page, leased.put("many/k1000", 1)).await;
}

#[tokio::test]
async fn local_read_sees_pending_changes_of_access() {
    let leased = Leased::open().await;
    let cluster = &leased.cluster;
    let other = r#"path "other" { capabilities = ["read"] }"#;
    for text in [other, READ_ALL] {
        let change = cluster.policy("reader", text);
        leased.check(SECRET, change).await;
    }
    let body = json!({ "token": leased.token });
    let revoke = async { drop(cluster.post("auth/token/revoke", body).await) };
    leased.check(SECRET, revoke).await;
}

#[tokio::test]
async fn local_read_sees_pending_unmount_and_seal() {
    for (operation, path) in
        [(Operation::Delete, "sys/mounts/secret"), (Operation::Write, "sys/seal")]
    {
        let leased = Leased::open().await;
        let (node, root) = (&leased.cluster.node, &leased.cluster.root);
        let change = async { drop(expect_ok(node.call(root, operation, path, json!({})).await)) };
        leased.check(SECRET, change).await;
    }
}

#[tokio::test]
async fn local_read_sees_deadlines_that_pending_entries_reach() {
    let leased = Leased::open().await;
    let brief = json!({ "delete_version_after": "10m" });
    leased.cluster.post("secret/metadata/brief", brief).await;
    leased.put("brief", 1).await;
    let version = (Read, "secret/data/brief");
    leased.check(version, leased.pass(20 * MINUTE_MS)).await;
    leased.check(SECRET, leased.pass(60 * MINUTE_MS)).await;
}

#[tokio::test]
async fn local_read_sees_the_end_of_a_policy_and_of_a_rule() {
    let rule = r#"path "*" { capabilities = ["read"] expiration = "1970-01-01T00:10:00Z" }"#;
    for body in [json!({ "policy": READ_ALL, "ttl": "10m" }), json!({ "policy": rule })] {
        let leased = Leased::open().await;
        leased.cluster.post("sys/policies/acl/reader", body).await;
        leased.check(SECRET, leased.pass(20 * MINUTE_MS)).await;
    }
}

#[tokio::test]
async fn local_read_does_not_answer_with_the_time_of_an_old_view() {
    let leased = Leased::open().await;
    let cluster = &leased.cluster;
    let totp = json!({ "type": "totp" });
    cluster.post("sys/mounts/totp", totp).await;
    cluster.post("totp/keys/k", json!({ "key": "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ" })).await;
    for request in [(Read, "totp/code/k"), (Read, "auth/token/lookup-self")] {
        leased.catch_up();
        let before = leased.ask(&leased.holder, request).await;
        leased.pass(10 * MINUTE_MS).await;
        let after = leased.ask(&cluster.node, request).await;
        assert_ne!(after, before, "{}", request.1);
        assert_eq!(leased.ask(&leased.holder, request).await, after);
    }
}

#[tokio::test]
async fn post_that_only_reads_is_local() {
    let leased = Leased::open().await;
    let (cluster, holder) = (&leased.cluster, &leased.holder);
    let transit = json!({ "type": "transit" });
    cluster.post("sys/mounts/transit", transit).await;
    cluster.post("transit/keys/k", json!({})).await;
    leased.catch_up();
    let rounds = leased.replica.read_rounds();
    let hmac = async || {
        holder.post(&cluster.root, "transit/hmac/k", json!({ "input": "YQ==" })).await.data
    };
    let before = hmac().await;
    assert_eq!(leased.replica.read_rounds(), rounds);
    cluster.post("transit/keys/k/rotate", json!({})).await;
    assert_ne!(hmac().await, before);
}

#[tokio::test]
async fn request_with_more_than_a_response_uses_the_read_index() {
    let leased = Leased::open().await;
    let (cluster, holder) = (&leased.cluster, &leased.holder);
    let once = cluster.token(json!({ "policies": ["reader"], "num_uses": 1 })).await;
    leased.catch_up();
    for (token, path) in [
        (&cluster.root, "sys/events/subscribe/kv*?json=true"),
        (&cluster.root, "sys/ha-status"),
        (&once, SECRET.1),
    ] {
        let rounds = leased.replica.read_rounds();
        expect_ok(holder.read(token, path).await);
        assert_eq!(leased.replica.read_rounds(), rounds + 1, "{path}");
    }
    expect_denied(cluster.node.read(&once, SECRET.1).await);
}
