//! An admission webhook that adds `holdfast agent` to pods which ask for it with annotations. The agent writes secrets to files
//! in memory.
//!
//! - `annotations`: what a pod asks for. The names are those of Vault's injector.
//! - `files`, `agent`: the agent's templates, and the rest of its configuration.
//! - `container`: the agent's containers and their volumes.
//! - `patch`: the change of the pod.
//! - `certificate`: the webhook's own certificate authority.
//!
//! It sees no secret. Whether pods start while it is down is the `failurePolicy` of its configuration in Kubernetes. A pod
//! whose annotations are not valid is always refused.
//!
//! Each part takes the annotations that it implements, and those that are left are refused. So none is ignored in silence.

mod agent;
mod annotations;
mod certificate;
mod container;
mod files;
mod patch;
mod review;
mod server;

use crate::api::{ApiError, ApiServer};
use crate::connection::Connection;
pub use certificate::CertificateError;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

/// What is the same for all pods.
#[derive(Clone, Debug)]
pub struct Defaults {
    /// How agents reach Holdfast.
    pub connection: Connection,
    /// Image of the containers.
    pub image: String,
    /// Auth method of the type `kubernetes`.
    pub auth_mount: String,
    /// Audience of the service accounts' tokens; that of the API server if empty.
    pub audience: String,
    /// Whether unknown and unsupported annotations cause a warning instead of a refusal.
    pub ignores_unsupported: bool,
    /// Whether Kubernetes runs an init container with `restartPolicy: Always` as a sidecar.
    pub has_native_sidecars: bool,
}

/// Where the certificate comes from.
pub enum Certificate {
    /// PEM files, which are read again when they change.
    Files {
        /// The certificate with its intermediates.
        certificate: PathBuf,
        /// Its private key.
        key: PathBuf,
    },
    /// The webhook's own authority, which it also enters into its configuration in Kubernetes.
    Own {
        /// The API server.
        api: ApiServer,
        /// Name of the Service, of the Secret for the authority, and of the `MutatingWebhookConfiguration`.
        name: String,
    },
}

/// Why the webhook cannot run.
#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    /// The port cannot be opened.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// There is no certificate.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// The API server refused something.
    #[error(transparent)]
    Api(#[from] ApiError),
}

/// Answers the API server until `stop` resolves, and then finishes the requests in flight.
pub async fn serve(
    address: SocketAddr,
    defaults: Defaults,
    certificate: Certificate,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), WebhookError> {
    let mut keeper = certificate::Keeper::start(certificate).await?;
    let tls = keeper.tls();
    let serving = server::serve(address, tls, Arc::new(defaults), stop);
    tokio::select! {
        served = serving => served,
        never = keeper.run() => match never {},
    }
}

#[cfg(test)]
mod tests;
