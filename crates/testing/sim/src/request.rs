//! Sends requests to simulated nodes in the same way as clients on the network.

use crate::cluster::Cluster;
use crate::node::NodeHandle;
use futures::future::BoxFuture;
use holdfast_barrier::{CommitError, Freshness, TxnError};
use holdfast_check::Consistency;
use holdfast_consensus::{Host, hosted};
use holdfast_contract::{Client, Incoming, Operation, Refusal};
use holdfast_types::CanonPath;
use holdfast_workload::{Exchange, Nodes, Request, Response, Secret, Verb};
use serde_json::{Map, Value as Json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a client waits for a response.
const TIMEOUT: Duration = Duration::from_secs(6);

impl Nodes for Cluster {
    fn ids(&self) -> Vec<u64> {
        self.ids()
    }

    fn root_token(&self) -> Secret {
        self.keys.lock().root()
    }

    fn exchange(&self, node: u64, request: Request) -> BoxFuture<'_, Exchange> {
        Box::pin(self.exchange_within(TIMEOUT, node, request))
    }
}

impl Cluster {
    /// Sends a request for a client that leaves after `time`.
    pub(crate) async fn exchange_within(
        &self,
        time: Duration,
        node: u64,
        request: Request,
    ) -> Exchange {
        let (Some(handle), Some(mut incoming)) = (self.handle(node), incoming(request)) else {
            return Exchange::NotSent;
        };
        let waits = Arc::new(());
        incoming.client.waits = Some(Arc::downgrade(&waits));
        let service = Arc::clone(&handle.service);
        let answer = run_on(&handle, async move { service.handle(incoming).await });
        let Ok(Some(answer)) = tokio::time::timeout(time, answer).await else {
            return Exchange::Lost;
        };
        if let Err(refusal) = &answer.result
            && is_internal_error(refusal)
        {
            self.report("answers", format!("node {node} returned {refusal:?}"));
        }
        let response = holdfast_api::response(answer);
        let status = response.status().as_u16();
        Exchange::Answered(Response::new(status, response.headers(), response.body()))
    }
}

fn incoming(request: Request) -> Option<Incoming> {
    let version = |version: u64| ("version".to_owned(), version.to_string());
    Some(Incoming {
        request_id: "simulated".to_owned(),
        operation: match request.verb {
            Verb::Read => Operation::Read,
            Verb::List => Operation::List,
            Verb::Write => Operation::Write,
            Verb::Delete => Operation::Delete,
        },
        path: CanonPath::parse(&request.path).ok()?,
        namespace: String::new(),
        token: request.token.map(|token| token.expose().to_owned()),
        body: match request.body {
            Json::Object(body) => body,
            _ => Map::new(),
        },
        query: request.version.map(version).into_iter().collect(),
        client: Client { wrap_ttl: request.wrap_ttl, ..Client::default() },
        freshness: match request.consistency {
            Consistency::Linearizable => Freshness::Linearizable,
            Consistency::AtLeast { index } => Freshness::AtLeast(index),
            Consistency::Bounded { millis } => Freshness::BoundedMs(millis),
            Consistency::Stale => Freshness::Stale,
        },
    })
}

/// Runs work on a node. Returns `None` if the node dies first. The work continues if the caller stops waiting.
pub(crate) fn run_on<T: Send + 'static>(
    handle: &NodeHandle,
    work: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = Option<T>> {
    let (done, result) = oneshot::channel();
    let host: Arc<dyn Host> = handle.process.clone();
    let task = tokio::spawn(hosted(Arc::clone(&host), async move {
        // The caller may have stopped waiting.
        let _ = done.send(work.await);
    }));
    host.adopt(task.abort_handle());
    async { result.await.ok() }
}

/// Whether a response reports an internal error that no disk fault explains.
const fn is_internal_error(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::Internal(_)
            | Refusal::Txn(TxnError::Corrupt(_) | TxnError::Invariant(_))
            | Refusal::Commit(CommitError::Txn(TxnError::Corrupt(_) | TxnError::Invariant(_)))
    )
}
