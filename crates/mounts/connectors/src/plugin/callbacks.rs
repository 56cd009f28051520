//! Serves what a secrets or auth plugin calls: the gRPC services `pb.Storage` and `pb.SystemView`.

use super::process::is_from;
use super::rpc::Message;
use futures::future::BoxFuture;
use holdfast_proto::backendplugin::{
    ClusterReply, EntityInfo, EntityReply, EnvironmentReply, GroupInfo, GroupsReply, Number,
    StorageEntry, StorageSlot, Text, Texts,
};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::server::{Grpc, UnaryService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

/// Maximum number of connections from a secrets or auth plugin to its node.
const CONNECTIONS_MAX: usize = 4;
/// Maximum number of concurrent calls on a connection from a secrets or auth plugin. Further ones wait.
const CALLS_MAX: u32 = 256;
/// Maximum size in bytes of a call from a secrets or auth plugin to its node.
const CALL_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The flags that say that replication between clusters is disabled.
const REPLICATION_DISABLED: i64 = 12_288;
/// Plugins need a version for their help texts and user agents.
const VAULT_VERSION: &str = "2.0.1";

const UNSUPPORTED: [(&str, &str); 4] = [
    ("RegisterRotationJob", "automated rotation (rotation_period, rotation_schedule)"),
    ("GetRotationInformation", "automated rotation"),
    ("GenerateIdentityToken", "plugin identity tokens (identity_token_audience)"),
    ("ResponseWrapData", "wrapping tokens that a plugin creates"),
];

/// What a node does for the plugin of one mount. The plugin gets the errors.
pub trait BackendHost: Send + Sync + 'static {
    fn get(&self, key: &str) -> Result<Option<Vec<u8>>, String>;
    /// The keys that begin with a prefix, without it, and up to their next slash.
    fn list(&self, prefix: &str) -> Result<Vec<String>, String>;
    /// `None` deletes the key.
    fn write(&self, key: String, value: Option<Vec<u8>>) -> BoxFuture<'_, Result<(), String>>;
    /// The mount's default and maximum TTL in seconds.
    fn lease_ttls(&self) -> Result<[u64; 2], String>;
    fn entity(&self, id: &str) -> Result<Option<(EntityInfo, Vec<GroupInfo>)>, String>;
    fn generate_password(&self, policy: &str) -> Result<String, String>;
    fn cluster(&self) -> Result<ClusterReply, String>;
}

/// Serves the connections of one process. Landlock does not keep other plugins from the socket.
pub(super) async fn serve(listener: UnixListener, pid: Option<u32>, host: Arc<dyn BackendHost>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((stream, _)) if is_from(&stream, pid) && connections.len() < CONNECTIONS_MAX => {
                let host = Arc::clone(&host);
                let service = service_fn(move |request| {
                    let host = Arc::clone(&host);
                    async move { Ok::<_, Infallible>(Box::pin(answer(&*host, request)).await) }
                });
                let mut server = http2::Builder::new(TokioExecutor::new());
                server.max_concurrent_streams(CALLS_MAX);
                connections.spawn(server.serve_connection(TokioIo::new(stream), service));
            }
            _ => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

async fn answer(host: &dyn BackendHost, request: http::Request<Incoming>) -> http::Response<Body> {
    let uri = request.uri().clone();
    match uri.path().split_once("/pb.").and_then(|(_, rest)| rest.split_once('/')) {
        Some(("Storage", "Get")) => {
            let get = |Text { text: key }| {
                let found = host.get(&key);
                ready(found.map(|value| StorageSlot {
                    entry: value.map(|value| StorageEntry { key, value }),
                }))
            };
            unary(request, get).await
        }
        Some(("Storage", "List")) => {
            unary(request, |Text { text }| ready(host.list(&text).map(|texts| Texts { texts })))
                .await
        }
        Some(("Storage", "Put")) => {
            let put = |slot: StorageSlot| async {
                let entry = slot.entry.ok_or("the call has no entry")?;
                host.write(entry.key, Some(entry.value)).await
            };
            unary(request, put).await
        }
        Some(("Storage", "Delete")) => unary(request, |Text { text }| host.write(text, None)).await,
        Some(("SystemView", method)) => system_view(host, method, request).await,
        _ => Status::unimplemented("Holdfast does not have this service").into_http(),
    }
}

async fn system_view(
    host: &dyn BackendHost,
    method: &str,
    request: http::Request<Incoming>,
) -> http::Response<Body> {
    match method {
        // It precedes almost every request, so it reads no state.
        "ReplicationState" => {
            reply(request, |()| Ok(Number { number: REPLICATION_DISABLED })).await
        }
        "DefaultLeaseTTL" | "MaxLeaseTTL" => {
            let ttl = |ttls: [u64; 2]| {
                let nanoseconds = Duration::from_secs(ttls[usize::from(method == "MaxLeaseTTL")]);
                Number { number: i64::try_from(nanoseconds.as_nanos()).unwrap_or(i64::MAX) }
            };
            reply(request, |()| host.lease_ttls().map(ttl)).await
        }
        // The flags are false. Plugins deregister a job that they never registered at each change of their settings.
        "Tainted" | "CachingDisabled" | "MlockEnabled" | "LocalMount" | "DeregisterRotationJob" => {
            reply(request, |()| Ok(())).await
        }
        "PluginEnv" => {
            let vault_version = Some(Text { text: VAULT_VERSION.to_owned() });
            reply(request, |()| Ok(EnvironmentReply { vault_version })).await
        }
        "EntityInfo" => {
            let entity = |id: Text| Ok(EntityReply { entity: host.entity(&id.text)?.unzip().0 });
            reply(request, entity).await
        }
        "GroupsForEntity" => {
            let groups = |id: Text| {
                Ok(GroupsReply { groups: host.entity(&id.text)?.unzip().1.unwrap_or_default() })
            };
            reply(request, groups).await
        }
        "GeneratePasswordFromPolicy" => {
            reply(request, |name: Text| Ok(Text { text: host.generate_password(&name.text)? }))
                .await
        }
        "ClusterInfo" => reply(request, |()| host.cluster()).await,
        _ => {
            let known = UNSUPPORTED.iter().find(|(name, _)| *name == method);
            let feature = known.map_or("this call", |(_, feature)| feature);
            Status::unimplemented(format!("Holdfast does not support {feature} for plugins"))
                .into_http()
        }
    }
}

async fn reply<Q: Message, A: Message>(
    request: http::Request<Incoming>,
    answer: impl FnOnce(Q) -> Result<A, String>,
) -> http::Response<Body> {
    unary(request, |question| ready(answer(question))).await
}

async fn unary<Q: Message, A: Message, F: Future<Output = Result<A, String>>>(
    request: http::Request<Incoming>,
    answer: impl FnOnce(Q) -> F,
) -> http::Response<Body> {
    let mut server = Grpc::new(ProstCodec::<A, Q>::new()).max_decoding_message_size(CALL_BYTES_MAX);
    server.unary(OneCall(Some(answer)), request).await
}

struct OneCall<G>(Option<G>);

impl<Q, A, F: Future<Output = Result<A, String>>, G: FnOnce(Q) -> F> UnaryService<Q>
    for OneCall<G>
{
    type Response = A;
    type Future = futures::future::Map<F, fn(Result<A, String>) -> Result<Response<A>, Status>>;

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        let answer = self.0.take().expect("a unary call has one message");
        let respond =
            |result: Result<A, String>| result.map(Response::new).map_err(Status::unknown);
        futures::FutureExt::map(answer(request.into_inner()), respond)
    }
}
