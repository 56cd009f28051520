//! gRPC calls over a plugin's Unix socket.

use futures::{StreamExt as _, stream};
use holdfast_proto::backendplugin::BrokeredAddress;
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::UnixStream;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

/// The output of a plugin is read in parts of this size, with a pause after each. So a plugin that
/// floods it slows down itself, and not the node.
const OUTPUT_PART_BYTES: usize = 256 * 1024;
const OUTPUT_PAUSE: Duration = Duration::from_millis(50);

/// Counts the output of a plugin.
#[derive(Default)]
pub(crate) struct OutputPace(usize);

impl OutputPace {
    pub(crate) async fn note(&mut self, bytes: usize) {
        // Small writes cost more than their size.
        self.0 += bytes.max(1024);
        if self.0 >= OUTPUT_PART_BYTES {
            self.0 = 0;
            tokio::time::sleep(OUTPUT_PAUSE).await;
        }
    }
}

/// The limits of one call.
#[derive(Clone, Copy)]
pub(crate) struct CallLimits {
    pub(crate) time: Duration,
    pub(crate) response_bytes: usize,
}

pub(crate) trait Message: prost::Message + Default + 'static {}
impl<T: prost::Message + Default + 'static> Message for T {}

/// A connection to a plugin.
#[derive(Clone)]
pub(crate) struct Channel(SendRequest<Body>);

impl Service<http::Request<Body>> for Channel {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let mut sender = self.0.clone();
        Box::pin(async move { sender.send_request(request).await })
    }
}

impl Channel {
    pub(crate) async fn open(stream: UnixStream) -> io::Result<Self> {
        let stream = TokioIo::new(stream);
        let opened = http2::handshake::<_, _, Body>(TokioExecutor::new(), stream).await;
        let (sender, connection) = opened.map_err(io::Error::other)?;
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    async fn client(self, response_bytes: usize) -> Result<Grpc<Self>, Status> {
        let client = Grpc::with_origin(self, http::Uri::from_static("http://localhost"));
        let mut client = client.max_decoding_message_size(response_bytes);
        match client.ready().await {
            Ok(()) => Ok(client),
            Err(error) => Err(Status::from_error(Box::new(error))),
        }
    }

    /// Calls a method, of an instance if one is named. Plugins that do not multiplex ignore the
    /// name. A status has a source if the plugin did not send it.
    pub(crate) async fn unary<Q: Message, A: Message>(
        self,
        method: &'static str,
        instance: Option<&str>,
        message: Q,
        limits: CallLimits,
    ) -> Result<A, Status> {
        let mut request = Request::new(message);
        request.set_timeout(limits.time);
        if let Some(id) = instance.and_then(|id| id.parse::<AsciiMetadataValue>().ok()) {
            request.metadata_mut().insert("multiplex_id", id);
        }
        let (path, codec) = (PathAndQuery::from_static(method), ProstCodec::<Q, A>::new());
        let mut client = self.client(limits.response_bytes).await?;
        let response = client.unary(request, path, codec).await?;
        Ok(response.into_inner())
    }

    /// After its handshake, a plugin sends what it prints as a stream, and blocks if nobody reads it.
    pub(crate) async fn discard_output(self) -> Result<(), Status> {
        let path = PathAndQuery::from_static("/plugin.GRPCStdio/StreamStdio");
        let (request, codec) = (Request::new(()), ProstCodec::<(), ()>::new());
        let mut client = self.client(OUTPUT_PART_BYTES).await?;
        let mut stream = client.server_streaming(request, path, codec).await?.into_inner();
        let mut pace = OutputPace::default();
        while stream.message().await?.is_some() {
            pace.note(0).await;
        }
        Ok(())
    }

    /// Tells the plugin where it reaches the node. Returns when the plugin ends.
    pub(crate) async fn announce(self, address: BrokeredAddress) -> Result<(), Status> {
        let path = PathAndQuery::from_static("/plugin.GRPCBroker/StartStream");
        let request = Request::new(stream::iter([address]).chain(stream::pending()));
        let mut client = self.client(OUTPUT_PART_BYTES).await?;
        let codec = ProstCodec::<BrokeredAddress, ()>::new();
        let mut stream = client.streaming(request, path, codec).await?.into_inner();
        stream.message().await.map(drop)
    }
}
