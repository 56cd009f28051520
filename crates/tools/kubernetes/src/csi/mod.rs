//! A provider for the Secrets Store CSI driver.
//!
//! When a pod with such a volume starts, the driver on its node calls the provider over a unix socket. The provider logs in as
//! the pod's service account, reads the secrets and returns the files; the driver writes them. If rotation is enabled, the
//! driver asks again every few minutes.

mod attributes;
mod fetch;

use crate::api::ApiServer;
use crate::connection::Connection;
use attributes::Attributes;
use fetch::{Fetcher, Found};
use holdfast_os::UnixListener;
use holdfast_proto::secrets_store::csi_driver_provider_server::{
    CsiDriverProvider, CsiDriverProviderServer,
};
use holdfast_proto::secrets_store::{
    File, MountRequest, MountResponse, ObjectVersion, VersionRequest, VersionResponse,
};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

/// The driver's protocol.
const PROTOCOL: &str = "v1alpha1";
/// Longest time for one volume. The driver's own limit is two minutes.
const MOUNT_TIME: Duration = Duration::from_secs(60);

/// Answers the driver on these sockets until `stop` resolves.
pub async fn serve(
    sockets: &[PathBuf],
    connection: Connection,
    api: Option<ApiServer>,
    stop: impl Future<Output = ()> + Send,
) -> io::Result<()> {
    let provider = Provider { fetcher: Fetcher::new(api)?, connection };
    let services = Routes::new(CsiDriverProviderServer::new(provider)).prepare();
    let services = services.into_axum_router();
    let (stopper, stopped) = watch::channel(());
    let mut serving = JoinSet::new();
    for socket in sockets {
        let listener = listen(socket).await?;
        tracing::info!(socket = %socket.display(), "csi provider listening");
        let mut stopped = stopped.clone();
        let serve = axum::serve(listener, services.clone())
            .with_graceful_shutdown(async move { drop(stopped.changed().await) });
        serving.spawn(serve.into_future());
    }
    stop.await;
    drop(stopper);
    while let Some(ended) = serving.join_next().await {
        ended.map_err(io::Error::other)??;
    }
    Ok(())
}

/// Only root can use the socket, as the driver does.
async fn listen(socket: &Path) -> io::Result<UnixListener> {
    if holdfast_os::connect_socket(socket).await.is_ok() {
        let text = format!(
            "another provider serves {}: uninstall it, or omit this socket",
            socket.display()
        );
        return Err(io::Error::new(ErrorKind::AddrInUse, text));
    }
    if std::fs::metadata(socket).is_ok_and(|file| !holdfast_os::is_socket(&file)) {
        let text = format!("{} exists and is not a socket", socket.display());
        return Err(io::Error::new(ErrorKind::AlreadyExists, text));
    }
    // The last process has left it there.
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    holdfast_os::bind_socket(socket, 0o600, [None; 2])
}

struct Provider {
    fetcher: Fetcher,
    /// The settings for volumes that have none of their own.
    connection: Connection,
}

#[tonic::async_trait]
impl CsiDriverProvider for Provider {
    async fn version(
        &self,
        _: Request<VersionRequest>,
    ) -> Result<Response<VersionResponse>, Status> {
        Ok(Response::new(VersionResponse {
            version: PROTOCOL.to_owned(),
            runtime_name: "holdfast-csi-provider".to_owned(),
            runtime_version: env!("CARGO_PKG_VERSION").to_owned(),
        }))
    }

    async fn mount(
        &self,
        request: Request<MountRequest>,
    ) -> Result<Response<MountResponse>, Status> {
        let request = request.into_inner();
        let attributes = Attributes::parse(&request, &self.connection)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let (pod, namespace) = (&attributes.pod.name, &attributes.pod.namespace);
        let found = timeout(MOUNT_TIME, self.fetcher.fetch(&attributes))
            .await
            .unwrap_or_else(|_| Err("Holdfast did not answer in time".to_owned()));
        match found {
            Ok(files) => {
                tracing::info!(%namespace, %pod, files = files.len(), "secrets delivered");
                Ok(Response::new(answer(files)))
            }
            Err(error) => {
                tracing::warn!(%namespace, %pod, %error, "cannot deliver secrets");
                Err(Status::unavailable(error))
            }
        }
    }
}

fn answer(found: Vec<Found>) -> MountResponse {
    let mut response = MountResponse::default();
    for one in found {
        response.object_version.push(ObjectVersion { id: one.name.clone(), version: one.version });
        response.files.push(File { path: one.name, mode: one.mode, contents: one.content });
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn socket_is_replaced_only_if_nobody_serves_it() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("vault.sock");
        let other = listen(&socket).await.unwrap();
        assert_eq!(listen(&socket).await.unwrap_err().kind(), ErrorKind::AddrInUse);
        drop(other);
        assert!(socket.exists() && listen(&socket).await.is_ok());
    }
}
