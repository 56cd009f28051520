//! Server reflection. It needs no token, because it shows only the published definitions.
//!
//! The server of `tonic-reflection` is not used: its streams run in tasks outside the listener's limits.

use super::call::split;
use super::relay::{Messages, relay};
use futures::{StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use prost_types::{
    DescriptorProto, FileDescriptorProto, FileDescriptorSet, ServiceDescriptorProto,
};
use std::sync::LazyLock;
use std::time::Duration;
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{
    ErrorResponse, FileDescriptorResponse, ListServiceResponse, ServerReflectionRequest,
    ServerReflectionResponse, ServiceResponse, server_reflection_server,
};

pub(super) const METHOD: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
/// The earlier name, which many clients still use. The messages are the same.
pub(super) const ALPHA_METHOD: &str =
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo";

static FILES: LazyLock<Vec<FileDescriptorProto>> = LazyLock::new(|| {
    let sets = [
        holdfast_proto::v1::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_types::pb::FILE_DESCRIPTOR_SET,
    ];
    let decode = |set| FileDescriptorSet::decode(set).expect("generated descriptors are valid");
    sets.into_iter().flat_map(|set| decode(set).file).collect()
});

/// The full names of all services.
pub(super) fn services() -> impl Iterator<Item = String> {
    FILES.iter().flat_map(|file| {
        (file.service.iter()).map(|service| format!("{}.{}", file.package(), service.name()))
    })
}

pub(super) struct Reflection {
    /// A stream ends after this time. Clients then open another.
    pub(super) request_time: Duration,
}

#[tonic::async_trait]
impl server_reflection_server::ServerReflection for Reflection {
    type ServerReflectionInfoStream = Messages<ServerReflectionResponse>;

    async fn server_reflection_info(
        &self,
        request: Request<Streaming<ServerReflectionRequest>>,
    ) -> Result<Response<Self::ServerReflectionInfoStream>, Status> {
        let (caller, requests) = split(request);
        let responses =
            requests.take_until(tokio::time::sleep(self.request_time)).map_ok(|request| {
                ServerReflectionResponse {
                    valid_host: request.host.clone(),
                    message_response: Some(answer(request.message_request.as_ref())),
                    original_request: Some(request),
                }
            });
        Ok(Response::new(relay(responses.boxed(), caller.origin)))
    }
}

fn answer(request: Option<&MessageRequest>) -> MessageResponse {
    let mut files = FILES.iter();
    let found = match request {
        Some(MessageRequest::ListServices(_)) => {
            let service = services().map(|name| ServiceResponse { name }).collect();
            return MessageResponse::ListServicesResponse(ListServiceResponse { service });
        }
        Some(MessageRequest::FileByFilename(name)) => files.find(|file| file.name() == name),
        Some(MessageRequest::FileContainingSymbol(name)) => files.find(|file| defines(file, name)),
        // No file has extensions.
        _ => None,
    };
    match found {
        Some(file) => MessageResponse::FileDescriptorResponse(FileDescriptorResponse {
            file_descriptor_proto: vec![file.encode_to_vec()],
        }),
        None => MessageResponse::ErrorResponse(ErrorResponse {
            error_code: Code::NotFound.into(),
            error_message: "not found".to_owned(),
        }),
    }
}

/// Whether a symbol is a service or a message of the file, or is named below one.
fn defines(file: &FileDescriptorProto, symbol: &str) -> bool {
    let outermost = (symbol.strip_prefix(file.package()))
        .and_then(|rest| rest.strip_prefix('.')?.split('.').next());
    (file.service.iter().map(ServiceDescriptorProto::name))
        .chain(file.message_type.iter().map(DescriptorProto::name))
        .any(|name| Some(name) == outermost)
}
