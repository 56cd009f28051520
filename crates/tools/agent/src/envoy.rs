//! Envoy's secret discovery service (SDS): certificates with SPIFFE IDs, and the authorities that issue them.
//!
//! Envoy names what it wants: `spiffe://example.com/app` is a certificate with its key, `spiffe://example.com` are the authorities
//! of this trust domain. [`Sources`] keeps both up to date, and each open stream gets what has changed.

use crate::config::{Certificate, Envoy};
use crate::error::{Error, chain};
use crate::socket::{Socket, Stream};
use crate::sources::{FetchError, Query, Sources};
use futures::stream::{self, BoxStream};
use holdfast_proto::envoy::secret::Type;
use holdfast_proto::envoy::secret_discovery_service_server::{
    SecretDiscoveryService, SecretDiscoveryServiceServer,
};
use holdfast_proto::envoy::{
    CertificateValidationContext, DataSource, DiscoveryRequest, DiscoveryResponse, Resource,
    Secret, TlsCertificate,
};
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use prost::Message as _;
use serde_json::Value as Json;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tonic::{Request, Response, Status, Streaming};

/// Maximum number of open Envoy SDS streams. Envoy opens one per secret.
const STREAMS_MAX: u32 = 1000;
/// Maximum number of resource names per Envoy SDS request.
const NAMES_MAX: usize = 100;
/// Maximum size of an Envoy SDS request in bytes. A stream's first one lists Envoy's extensions.
const REQUEST_BYTES_MAX: usize = 1024 * 1024;
const SECRET_TYPE: &str = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret";

/// Serves Envoy until this is cancelled.
pub(crate) async fn serve(config: Envoy, sources: Arc<Sources>) -> Result<u8, Error> {
    let socket = Socket::open(config.address, "the service for Envoy").await?;
    let service = SecretDiscoveryServiceServer::new(Service {
        secrets: Arc::new(Secrets { certificates: config.certificates, sources }),
        places: Arc::new(Semaphore::new(STREAMS_MAX as usize)),
    });
    let service = service.max_decoding_message_size(REQUEST_BYTES_MAX);
    let serve = move |stream: Stream| {
        let connection = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            .serve_connection(TokioIo::new(stream), TowerToHyperService::new(service.clone()));
        async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "envoy connection failed");
            }
        }
    };
    socket.serve(serve).await;
    Ok(0)
}

struct Service {
    secrets: Arc<Secrets>,
    places: Arc<Semaphore>,
}

#[tonic::async_trait]
impl SecretDiscoveryService for Service {
    type StreamSecretsStream = BoxStream<'static, Result<DiscoveryResponse, Status>>;

    async fn stream_secrets(
        &self,
        request: Request<Streaming<DiscoveryRequest>>,
    ) -> Result<Response<Self::StreamSecretsStream>, Status> {
        let place = Arc::clone(&self.places).try_acquire_owned();
        let subscription = Subscription {
            _place: place.map_err(|_| Status::resource_exhausted("too many open streams"))?,
            requests: request.into_inner(),
            changes: self.secrets.sources.changes(),
            secrets: Arc::clone(&self.secrets),
            names: Vec::new(),
            sent: Vec::new(),
            number: 0,
        };
        let responses = stream::try_unfold(subscription, |mut subscription| async move {
            let response = subscription.next().await?;
            Ok(response.map(|response| (response, subscription)))
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn fetch_secrets(
        &self,
        request: Request<DiscoveryRequest>,
    ) -> Result<Response<DiscoveryResponse>, Status> {
        let names = request.into_inner().resource_names;
        if names.is_empty() {
            return Err(Status::invalid_argument("resource_names is empty"));
        }
        let resources = self.secrets.resources(&names).await?;
        Ok(Response::new(response(resources, 1)))
    }
}

fn response(resources: Vec<Resource>, number: u64) -> DiscoveryResponse {
    DiscoveryResponse {
        version_info: number.to_string(),
        resources,
        type_url: SECRET_TYPE.to_owned(),
        nonce: number.to_string(),
    }
}

/// An open stream.
struct Subscription {
    _place: OwnedSemaphorePermit,
    requests: Streaming<DiscoveryRequest>,
    changes: watch::Receiver<u64>,
    secrets: Arc<Secrets>,
    names: Vec<String>,
    /// The content of the last response, and its number.
    sent: Vec<Resource>,
    number: u64,
}

impl Subscription {
    /// The next response: when Envoy wants other secrets, and when one has changed. `None` when Envoy has ended the stream.
    async fn next(&mut self) -> Result<Option<DiscoveryResponse>, Status> {
        loop {
            tokio::select! {
                request = self.requests.message() => match request? {
                    Some(request) if self.wants_others(&request) => self.names = request.resource_names,
                    Some(_) => continue,
                    None => return Ok(None),
                },
                Ok(()) = self.changes.changed() => {}
            }
            let resources = self.secrets.resources(&self.names).await?;
            if resources != self.sent {
                self.number += 1;
                self.sent.clone_from(&resources);
                return Ok(Some(response(resources, self.number)));
            }
        }
    }

    /// Whether a request changes what Envoy wants. Others confirm a response.
    fn wants_others(&self, request: &DiscoveryRequest) -> bool {
        let nonce = &request.response_nonce;
        // Envoy sent it before it saw the last response, and will send another one.
        if !nonce.is_empty() && *nonce != self.number.to_string() {
            return false;
        }
        if request.error_detail.is_some() {
            tracing::warn!("envoy rejected a certificate or trust bundle, see its log");
        }
        request.resource_names != self.names
    }
}

/// What Envoy can get.
struct Secrets {
    certificates: Vec<Certificate>,
    sources: Arc<Sources>,
}

impl Secrets {
    async fn resources(&self, names: &[String]) -> Result<Vec<Resource>, Status> {
        if names.len() > NAMES_MAX {
            let text = format!("resource_names has more than {NAMES_MAX} names");
            return Err(Status::invalid_argument(text));
        }
        let mut resources = Vec::new();
        for name in names {
            let secret = Secret { name: name.clone(), r#type: Some(self.find(name).await?) };
            resources
                .push(Resource { type_url: SECRET_TYPE.to_owned(), value: secret.encode_to_vec() });
        }
        Ok(resources)
    }

    async fn find(&self, name: &str) -> Result<Type, Status> {
        let mut certificates = self.certificates.iter();
        let found = match certificates.find(|certificate| certificate.id == name) {
            Some(certificate) => self.certificate(certificate).await.map(Some),
            None => self.authorities(name).await,
        };
        match found {
            Ok(Some(secret)) => Ok(secret),
            Ok(None) => Err(Status::not_found(
                "resource_names has a name that is not in the agent's configuration",
            )),
            // Envoy asks again.
            Err(error) => {
                let text = chain(&error);
                tracing::warn!(error = text, "cannot serve a certificate to envoy yet");
                Err(Status::unavailable(text))
            }
        }
    }

    async fn certificate(&self, wanted: &Certificate) -> Result<Type, FetchError> {
        let mut fields = vec![
            ("uri_sans".to_owned(), wanted.id.clone()),
            ("remove_roots_from_chain".to_owned(), "true".to_owned()),
        ];
        if let Some(ttl) = wanted.ttl {
            fields.push(("ttl".to_owned(), format!("{}s", ttl.as_secs())));
        }
        let path = format!("{}/issue/{}", wanted.mount, wanted.role);
        let issued = self.sources.get(&Query::Write(path, fields)).await?;
        let data = &issued["data"];
        let others = data["ca_chain"].as_array().into_iter().flatten();
        let certificates = std::iter::once(&data["certificate"]).chain(others);
        Ok(Type::TlsCertificate(TlsCertificate {
            certificate_chain: Some(pem(certificates)),
            private_key: Some(pem(std::iter::once(&data["private_key"]))),
        }))
    }

    /// All issuers that can sign certificates of a trust domain, also those that will replace the present one. Revoked ones are
    /// left out.
    async fn authorities(&self, trust_domain: &str) -> Result<Option<Type>, FetchError> {
        let certificates = self.certificates.iter();
        let mut mounts: Vec<&str> = certificates
            .filter(|certificate| certificate.trust_domain == trust_domain)
            .map(|certificate| certificate.mount.as_str())
            .collect();
        mounts.sort_unstable();
        mounts.dedup();
        let Some(first) = mounts.first() else {
            return Ok(None);
        };
        let mut issuers = Vec::new();
        for mount in &mounts {
            let path = format!("{mount}/issuers");
            let list = self.sources.get(&Query::List(path)).await?;
            let known = list["data"]["key_info"].as_object().into_iter().flatten();
            // Those without a key only complete chains.
            for (id, _) in known.filter(|(_, issuer)| issuer["key_id"] != "") {
                let path = format!("{mount}/issuer/{id}/json");
                let issuer = self.sources.get(&Query::Read(path)).await?;
                if issuer["data"]["revocation_time"].as_u64().unwrap_or(0) == 0 {
                    issuers.push(issuer);
                }
            }
        }
        let trusted = pem(issuers.iter().map(|issuer| &issuer["data"]["certificate"]));
        // Without authorities, Envoy would accept every certificate.
        if trusted.inline_bytes.is_empty() {
            return Err(FetchError::Missing(format!("{first}/issuers")));
        }
        Ok(Some(Type::ValidationContext(CertificateValidationContext {
            trusted_ca: Some(trusted),
        })))
    }
}

fn pem<'a>(parts: impl Iterator<Item = &'a Json>) -> DataSource {
    let mut text = String::new();
    for part in parts.filter_map(Json::as_str) {
        text.push_str(part.trim_end());
        text.push('\n');
    }
    DataSource { inline_bytes: text.into_bytes() }
}
