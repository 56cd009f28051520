//! Shared by all gRPC methods: builds an [`Incoming`] from metadata and a path, and a message or a status from the
//! answer.

use super::failure::{CallFailure, status_of};
use crate::dispatch::{Dispatch, Origin};
use crate::http_front::request_id;
use crate::{headers, status};
use holdfast_barrier::Freshness;
use holdfast_contract::{Client, Incoming, Operation, Refusal, Reply};
use holdfast_proto::v1::{Consistency, consistency::Want};
use holdfast_types::CanonPath;
use serde_json::{Map, Value as Json};
use tonic::{Request, Status};

/// The parts of a request that are not in its message.
pub(super) struct Caller {
    pub(super) headers: http::HeaderMap,
    pub(super) origin: Origin,
}

/// An operation on a path.
pub(super) struct Call {
    pub(super) operation: Operation,
    pub(super) path: String,
    pub(super) query: Vec<(String, String)>,
    pub(super) body: Map<String, Json>,
    pub(super) consistency: Option<Consistency>,
    /// See [`Client::kv_v2_mount_components`].
    pub(super) kv_v2_mount_components: Option<u16>,
}

impl Call {
    pub(super) fn new(operation: Operation, path: impl Into<String>) -> Self {
        Self {
            operation,
            path: path.into(),
            query: Vec::new(),
            body: Map::new(),
            consistency: None,
            kv_v2_mount_components: None,
        }
    }

    pub(super) fn query(mut self, name: &str, value: impl Into<String>) -> Self {
        self.query.push((name.to_owned(), value.into()));
        self
    }
}

/// The pipeline's answer. The refusal is kept because some methods answer with data from it.
pub(super) struct Outcome {
    pub(super) result: Result<Reply, Refusal>,
    pub(super) index: u64,
    request_id: String,
}

/// Separates a request's message from the rest.
pub(super) fn split<T>(request: Request<T>) -> (Caller, T) {
    let (metadata, mut extensions, message) = request.into_parts();
    let caller = Caller {
        headers: metadata.into_headers(),
        origin: extensions.remove().expect("the gRPC front adds the origin to every request"),
    };
    (caller, message)
}

/// Executes a call in the pipeline.
pub(super) async fn execute(
    dispatch: &Dispatch,
    caller: &Caller,
    call: Call,
) -> Result<Outcome, Status> {
    let incoming = incoming(caller, call).map_err(|refusal| status_of(&refusal))?;
    let request_id = incoming.request_id.clone();
    let answer = dispatch.answer(incoming, &caller.origin).await;
    Ok(Outcome { result: answer.result, index: answer.index.unwrap_or(0), request_id })
}

impl Outcome {
    /// The answer's data, or the status of the refusal.
    pub(super) fn data(self) -> Result<(Map<String, Json>, u64), Status> {
        let index = self.index;
        Ok((self.reply()?.data.unwrap_or_default(), index))
    }

    pub(super) fn reply(self) -> Result<Reply, Status> {
        self.result.map_err(|refusal| {
            status::log(&refusal, &self.request_id);
            CallFailure::new(&refusal, (self.index > 0).then_some(self.index)).into()
        })
    }
}

fn incoming(caller: &Caller, call: Call) -> Result<Incoming, Refusal> {
    let path = CanonPath::parse(&call.path).map_err(|why| Refusal::Invalid(why.to_string()))?;
    if path.is_directory() && call.operation == Operation::Write {
        return Err(Refusal::field("path", "must not end in '/'"));
    }
    if headers::wrap_ttl(&caller.headers)?.is_some() {
        let text = "header X-Vault-Wrap-TTL: is not supported by this gRPC method; use Api.Call";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok(Incoming {
        request_id: request_id(),
        operation: call.operation,
        path,
        namespace: headers::namespace(&caller.headers)?,
        token: headers::token(&caller.headers)?,
        body: call.body,
        query: call.query,
        client: Client {
            has_unnormalized_path: CanonPath::normalise(&call.path) != call.path,
            kv_v2_mount_components: call.kv_v2_mount_components,
            ..headers::client(caller.headers.clone(), &caller.origin)
        },
        freshness: match call.consistency.and_then(|consistency| consistency.want) {
            Some(Want::Stale(true)) => Freshness::Stale,
            Some(Want::BoundedMs(age)) => Freshness::BoundedMs(age),
            Some(Want::AtLeastIndex(index)) => Freshness::AtLeast(index),
            Some(Want::Stale(false)) | None => Freshness::Linearizable,
        },
    })
}

/// The status when the pipeline's answer lacks a member, which is a bug in the server.
pub(super) fn malformed() -> Status {
    status_of(&Refusal::Internal("malformed answer"))
}

/// A member of an answer by name; empty when absent.
pub(super) fn text(data: &Map<String, Json>, name: &str) -> String {
    data.get(name).and_then(Json::as_str).unwrap_or_default().to_owned()
}

pub(super) fn flag(data: &Map<String, Json>, name: &str) -> bool {
    data.get(name).and_then(Json::as_bool).unwrap_or(false)
}

pub(super) fn number(data: &Map<String, Json>, name: &str) -> u64 {
    data.get(name).and_then(Json::as_u64).unwrap_or(0)
}
