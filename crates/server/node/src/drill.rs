//! The throwaway node of the game day plan `restore`.
//!
//! It has no background work, audit devices, seals or peers, and serves only key holders. Independently of that, the kernel
//! denies it new sockets and programs. Its only sockets are the two that it listens on.

use crate::config::Config;
use crate::start::{listener_options, start_consensus};
use holdfast_api::Listener;
use holdfast_barrier::{Barrier, SystemEnvironment};
use holdfast_core::NodeInfo;
use holdfast_request::NodeService;
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};
use std::error::Error;
use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

/// Serves until the process ends. Once it is unsealed, it decrypts every record, and writes the counts to `decrypted.json` in its
/// data directory.
///
/// # Errors
/// When it cannot start or be confined, or the disk fails.
pub async fn run_restore_drill(config: Config) -> Result<(), Box<dyn Error + Send + Sync>> {
    let listener = Listener::bind(listener_options(&config)).await?;
    let port = UdpSocket::bind(config.peer_listen())?;
    let (consensus, _transport, _) = start_consensus(config.clone(), port).await?;
    confine()?;
    let barrier = Barrier::new(Arc::new(consensus), Arc::new(SystemEnvironment));
    let info = NodeInfo {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_name: config.cluster.name.clone(),
        audit_directory: None,
        snapshot_directory: Some(config.snapshot_directory()),
    };
    let service = Arc::new(NodeService::new(Arc::new(barrier), info).for_restore_drill());
    let serving = tokio::spawn(listener.serve(Arc::clone(&service), std::future::pending()));
    let watched = Arc::clone(&service);
    tokio::spawn(async move { watched.barrier().watch().await });
    while service.barrier().is_sealed() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let txn = service.barrier().begin_local()?;
    let counts = tokio::task::spawn_blocking(|| txn.decrypt_all()).await??;
    let file = config.node.data_dir.join("decrypted.json");
    holdfast_transport::replace_secret_file(&file, &serde_json::to_vec(&counts)?)?;
    Ok(serving.await?)
}

/// A seccomp filter needs neither root nor user namespaces.
fn confine() -> Result<(), Box<dyn Error + Send + Sync>> {
    use libc::{EPERM, SYS_connect, SYS_execve, SYS_execveat, SYS_socket};
    let calls = [SYS_socket, SYS_connect, SYS_execve, SYS_execveat].map(|call| (call, Vec::new()));
    let denied = SeccompAction::Errno(EPERM.unsigned_abs());
    let architecture = std::env::consts::ARCH.try_into()?;
    let filter = SeccompFilter::new(calls.into(), SeccompAction::Allow, denied, architecture)?;
    seccompiler::apply_filter_all_threads(&BpfProgram::try_from(filter)?)?;
    match UdpSocket::bind("127.0.0.1:0") {
        Ok(_) => Err("the kernel does not enforce the seccomp filter".into()),
        Err(_) => Ok(()),
    }
}
