//! Starts a listener with a pipeline, for one test.

use futures::future::BoxFuture;
use holdfast_api::{Limits, Listener, ListenerOptions, Pipeline, Security, TrustedProxies};
use holdfast_barrier::{Barrier, Freshness, SystemEnvironment};
use holdfast_contract::{Incoming, Refusal, Reply};
use holdfast_core::NodeInfo;
use holdfast_machine::testing::MemoryReplica;
use holdfast_request::{Answer, NodeService};
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Last log index that [`Scripted`] has applied. Reads at a later one wait for ever.
pub(crate) const APPLIED: u64 = 7;

/// Answers by path: `panic` panics, `slow` waits for [`Scripted::slow`], `left` notifies it when the client has left, others
/// return the decoded request.
#[derive(Default)]
pub(crate) struct Scripted {
    pub(crate) slow: tokio::sync::Notify,
    pub(crate) slow_started: tokio::sync::Notify,
}

impl Pipeline for Scripted {
    fn handle(&self, incoming: Incoming) -> BoxFuture<'_, Answer> {
        Box::pin(async move {
            let behind = matches!(incoming.freshness, Freshness::AtLeast(index) if index > APPLIED);
            assert!(!behind, "the read had to wait before");
            let result = match incoming.path.as_str() {
                "panic" => panic!("canary-panic"),
                "slow" => {
                    self.slow_started.notify_one();
                    self.slow.notified().await;
                    Ok(Reply::json(json!({ "late": true })))
                }
                "left" => {
                    self.slow_started.notify_one();
                    while !incoming.client.has_left() {
                        tokio::task::yield_now().await;
                    }
                    self.slow.notify_one();
                    Err(Refusal::NotFound)
                }
                "absent" => Err(Refusal::NotFound),
                _ => Ok(Reply::json(json!({
                    "operation": format!("{:?}", incoming.operation),
                    "path": incoming.path.to_string(),
                    "query": incoming.query,
                    "body": incoming.body,
                    "token": incoming.token,
                    "namespace": incoming.namespace,
                    "freshness": format!("{:?}", incoming.freshness),
                    "remote": incoming.client.address.map(|a| a.to_string()),
                }))),
            };
            Answer {
                result,
                request_id: incoming.request_id,
                mount_type: "test".to_owned(),
                index: Some(APPLIED),
                age_ms: None,
                is_local: false,
                rate: None,
            }
        })
    }

    fn committed_index(&self) -> u64 {
        APPLIED
    }

    fn reaches(&self, index: u64, time: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let never = tokio::time::timeout(time, std::future::pending());
            index <= APPLIED || never.await.unwrap_or(false)
        })
    }
}

/// A running listener.
pub(crate) struct Served {
    pub(crate) addr: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
}

impl Served {
    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.addr)
    }

    /// Begins the shutdown.
    pub(crate) fn stop(&mut self) {
        drop(self.stop.take());
    }

    /// Waits until the shutdown is complete.
    pub(crate) async fn stopped(self) {
        self.task.await.unwrap();
    }
}

pub(crate) async fn serve<P: Pipeline>(
    pipeline: Arc<P>,
    security: Security,
    limits: Limits,
) -> Served {
    let options = ListenerOptions {
        addr: "127.0.0.1:0".parse().unwrap(),
        security,
        limits,
        proxies: TrustedProxies::default(),
    };
    serve_with(pipeline, options).await
}

pub(crate) async fn serve_with<P: Pipeline>(pipeline: Arc<P>, options: ListenerOptions) -> Served {
    let listener = Listener::bind(options).await.unwrap();
    let addr = listener.local_addr();
    let (stop, stopping) = oneshot::channel::<()>();
    let task = tokio::spawn(async move {
        listener.serve(pipeline, async { drop(stopping.await) }).await;
    });
    Served { addr, stop: Some(stop), task }
}

pub(crate) async fn scripted(limits: Limits) -> (Served, Arc<Scripted>) {
    let pipeline = Arc::new(Scripted::default());
    (serve(Arc::clone(&pipeline), Security::PlainLoopback, limits).await, pipeline)
}

/// A listener with the real pipeline on a replica in memory.
pub(crate) async fn node() -> Served {
    node_on(Arc::new(MemoryReplica::new())).await
}

/// A listener with the real pipeline on this replica.
pub(crate) async fn node_on(replica: Arc<MemoryReplica>) -> Served {
    let barrier = Barrier::new(replica, Arc::new(SystemEnvironment));
    let info = NodeInfo {
        version: "1.19.0".to_owned(),
        cluster_name: "test".to_owned(),
        audit_directory: None,
        snapshot_directory: None,
    };
    serve(
        Arc::new(NodeService::new(Arc::new(barrier), info)),
        Security::PlainLoopback,
        Limits::default(),
    )
    .await
}

pub(crate) fn client() -> reqwest::Client {
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    reqwest::Client::builder().no_proxy().build().unwrap()
}

/// Sends a request and returns status, headers and body of the answer.
pub(crate) async fn send(request: reqwest::RequestBuilder) -> (u16, http::HeaderMap, Json) {
    let response = request.send().await.unwrap();
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    let text = response.text().await.unwrap();
    (status, headers, serde_json::from_str(&text).unwrap_or(Json::String(text)))
}

/// Initialises and unseals the node and mounts a KV v2 engine. Returns the root token.
pub(crate) async fn unsealed(served: &Served) -> String {
    let client = client();
    let init = client
        .put(served.url("/v1/sys/init"))
        .body(r#"{"secret_shares": 1, "secret_threshold": 1}"#);
    let (_, _, made) = send(init).await;
    let body = json!({ "key": made["keys"][0] }).to_string();
    assert_eq!(send(client.put(served.url("/v1/sys/unseal")).body(body)).await.0, 200);
    let token = made["root_token"].as_str().unwrap().to_owned();
    let mount = client.post(served.url("/v1/sys/mounts/secret")).header("x-vault-token", &token);
    assert_eq!(send(mount.body(r#"{"type": "kv-v2"}"#)).await.0, 204);
    token
}

/// The value of `X-Vault-Index` for a log index.
pub(crate) fn index(index: u64) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(format!("v1:hf:{index}:{index}:"))
}
