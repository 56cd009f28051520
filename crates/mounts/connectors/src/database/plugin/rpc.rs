//! gRPC calls over a plugin's Unix socket.

use crate::database::TIME_MAX;
use holdfast_proto::dbplugin::value::Kind;
use holdfast_proto::dbplugin::{Empty, ListValue, Struct, Value};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Map, Value as Json};
use std::io;
use std::path::Path;
use std::task::{Context, Poll};
use tokio::net::UnixStream;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

/// Maximum size of a response of a database plugin in bytes.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

pub(super) trait Message: prost::Message + Default + 'static {}
impl<T: prost::Message + Default + 'static> Message for T {}

/// A connection to a plugin.
#[derive(Clone)]
pub(super) struct Channel(SendRequest<Body>);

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
    pub(super) async fn connect(socket: &Path) -> io::Result<Self> {
        let stream = TokioIo::new(UnixStream::connect(socket).await?);
        let opened = http2::handshake::<_, _, Body>(TokioExecutor::new(), stream).await;
        let (sender, connection) = opened.map_err(io::Error::other)?;
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    async fn client(self) -> Result<Grpc<Self>, Status> {
        let client = Grpc::with_origin(self, http::Uri::from_static("http://localhost"));
        let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
        match client.ready().await {
            Ok(()) => Ok(client),
            Err(error) => Err(Status::from_error(Box::new(error))),
        }
    }

    /// Calls a method, of an instance if one is named. Plugins that do not multiplex ignore the
    /// name. A status has a source if the plugin did not send it.
    pub(super) async fn unary<Q: Message, A: Message>(
        self,
        method: &'static str,
        instance: Option<&str>,
        message: Q,
    ) -> Result<A, Status> {
        let mut request = Request::new(message);
        request.set_timeout(TIME_MAX);
        if let Some(id) = instance.and_then(|id| id.parse::<AsciiMetadataValue>().ok()) {
            request.metadata_mut().insert("multiplex_id", id);
        }
        let (path, codec) = (PathAndQuery::from_static(method), ProstCodec::<Q, A>::new());
        let mut client = self.client().await?;
        let response = client.unary(request, path, codec).await?;
        Ok(response.into_inner())
    }

    /// After its handshake, a plugin sends what it prints as a stream, and blocks if nobody reads it.
    pub(super) async fn discard_output(self) -> Result<(), Status> {
        let path = PathAndQuery::from_static("/plugin.GRPCStdio/StreamStdio");
        let (request, codec) = (Request::new(Empty {}), ProstCodec::<Empty, Empty>::new());
        let mut client = self.client().await?;
        let mut stream = client.server_streaming(request, path, codec).await?.into_inner();
        while stream.message().await?.is_some() {}
        Ok(())
    }
}

pub(super) fn to_struct(members: &Map<String, Json>) -> Struct {
    let fields = members.iter().map(|(name, json)| (name.clone(), to_value(json)));
    Struct { fields: fields.collect() }
}

fn to_value(json: &Json) -> Value {
    let kind = match json {
        Json::Null => Kind::NullValue(0),
        Json::Bool(flag) => Kind::BoolValue(*flag),
        Json::Number(number) => match number.as_f64() {
            Some(number) => Kind::NumberValue(number),
            None => Kind::StringValue(number.to_string()),
        },
        Json::String(text) => Kind::StringValue(text.clone()),
        Json::Array(items) => {
            Kind::ListValue(ListValue { values: items.iter().map(to_value).collect() })
        }
        Json::Object(members) => Kind::StructValue(to_struct(members)),
    };
    Value { kind: Some(kind) }
}
