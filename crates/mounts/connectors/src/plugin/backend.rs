//! The process of a secrets or auth plugin, and the calls of its gRPC service `pb.Backend`.

use super::callbacks::{self, BackendHost};
use super::process::{PluginProtocol, Process};
use super::rpc::{CallLimits, Message};
use super::{Plugins, Program};
use holdfast_proto::backendplugin::{
    BackendRequest, BrokeredAddress, ExistenceReply, InitializeReply, Number, RequestArgs,
    RequestReply, SetupArgs, SpecialPathsReply, Text,
};
use serde::{Deserialize, Serialize};
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// Maximum size in bytes of a request to a secrets or auth plugin, and of its response.
pub const MESSAGE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum time that a secrets or auth plugin may take for a request, or to initialize. After it, the plugin's process is
/// replaced.
pub const CALL_TIME_MAX: Duration = Duration::from_secs(60);
/// Maximum time that a secrets or auth plugin may take for each step of its setup.
const SETUP_TIME_MAX: Duration = Duration::from_secs(10);
const CLEANUP_TIME: Duration = Duration::from_secs(1);
const BROKER_ID: u32 = 1;

/// Why a call has no reply. The plugin may have acted on it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackendFault {
    #[error("it exited before it answered")]
    Lost,
    #[error("it did not answer within {} seconds", .0.as_secs())]
    Timeout(Duration),
    /// The text comes from the plugin, and may contain secrets.
    #[error("it failed, or sent an invalid reply: {0}")]
    Failed(String),
}

impl BackendFault {
    /// The error without the plugin's own text.
    #[must_use]
    pub fn summary(&self) -> String {
        match self {
            Self::Failed(_) => "it failed, or its reply was invalid or too large".to_owned(),
            other => other.to_string(),
        }
    }
}

/// What a plugin says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendDescription {
    pub is_auth: bool,
    /// Empty if it reports none.
    pub version: String,
    pub sudo_paths: Vec<String>,
    pub open_paths: Vec<String>,
}

/// A process that serves one mount. It is killed when this is dropped.
pub struct Backend {
    process: Process,
    /// They serve the plugin's calls to the node.
    tasks: JoinSet<()>,
}

impl Backend {
    /// Starts the process. The error is one line without the program's secrets.
    pub async fn start(plugins: &Arc<Plugins>, program: &Program) -> Result<Self, String> {
        let process = plugins.start(program, PluginProtocol::Backend).await?;
        Ok(Self { process, tasks: JoinSet::new() })
    }

    /// Gives the plugin its mount, whose storage it can use at once. The error may contain secrets.
    pub async fn set_up(
        &mut self,
        options: &[(String, String)],
        backend_uuid: &str,
        host: Arc<dyn BackendHost>,
    ) -> Result<BackendDescription, String> {
        let socket = self.process.home.join("node");
        let listener = UnixListener::bind(&socket)
            .map_err(|error| format!("cannot listen in its directory: {error}"))?;
        self.tasks.spawn(callbacks::serve(listener, self.process.pid, host));
        let address = BrokeredAddress {
            service_id: BROKER_ID,
            network: "unix".to_owned(),
            address: socket.to_string_lossy().into_owned(),
        };
        let announced = self.process.channel.clone().announce(address);
        self.tasks.spawn(async { drop(announced.await) });
        let setup = SetupArgs {
            broker_id: BROKER_ID,
            config: options.iter().cloned().collect(),
            backend_uuid: backend_uuid.to_owned(),
        };
        let failed = |fault: BackendFault| format!("during its setup, {fault}");
        let error: Text =
            self.call("/pb.Backend/Setup", setup, SETUP_TIME_MAX).await.map_err(failed)?;
        if !error.text.is_empty() {
            return Err(format!("its setup failed: {}", error.text));
        }
        self.describe().await.map_err(failed)
    }

    async fn describe(&self) -> Result<BackendDescription, BackendFault> {
        let kind: Number = self.call("/pb.Backend/Type", (), SETUP_TIME_MAX).await?;
        if ![1, 2].contains(&kind.number) {
            return Err(BackendFault::Failed("its type is neither secret nor auth".to_owned()));
        }
        let special: SpecialPathsReply =
            self.call("/pb.Backend/SpecialPaths", (), SETUP_TIME_MAX).await?;
        let paths = special.paths.unwrap_or_default();
        let version = match self.call("/logical.PluginVersion/Version", (), SETUP_TIME_MAX).await {
            Ok(Text { text }) => text,
            // Older plugins lack the method.
            Err(BackendFault::Failed(_)) => String::new(),
            Err(fault) => return Err(fault),
        };
        Ok(BackendDescription {
            is_auth: kind.number == 2,
            version,
            sudo_paths: paths.root,
            open_paths: paths.unauthenticated,
        })
    }

    /// Lets the plugin begin its own work, which can change other systems. Returns whether it reported no error.
    pub async fn initialize(&self) -> Result<bool, BackendFault> {
        let reply: InitializeReply = self.call("/pb.Backend/Initialize", (), CALL_TIME_MAX).await?;
        Ok(reply.err.is_none())
    }

    pub async fn handle(&self, request: BackendRequest) -> Result<RequestReply, BackendFault> {
        let args = RequestArgs { request: Some(request) };
        self.call("/pb.Backend/HandleRequest", args, CALL_TIME_MAX).await
    }

    pub async fn exists(&self, request: BackendRequest) -> Result<ExistenceReply, BackendFault> {
        let args = RequestArgs { request: Some(request) };
        self.call("/pb.Backend/HandleExistenceCheck", args, CALL_TIME_MAX).await
    }

    /// Lets the plugin close its connections.
    pub async fn clean_up(&self) {
        drop(self.call::<(), ()>("/pb.Backend/Cleanup", (), CLEANUP_TIME).await);
    }

    /// Returns when the process has ended.
    pub async fn kill(&self) {
        self.process.kill();
        self.until_ended().await;
    }

    pub async fn until_ended(&self) {
        self.process.until_ended().await;
    }

    #[must_use]
    pub fn runs(&self) -> bool {
        self.process.runs()
    }

    async fn call<Q: Message, A: Message>(
        &self,
        method: &'static str,
        message: Q,
        time: Duration,
    ) -> Result<A, BackendFault> {
        let limits = CallLimits { time, response_bytes: MESSAGE_BYTES_MAX };
        // Plugins that multiplex require a name, although the process has only one mount.
        let call = self.process.channel.clone().unary(method, Some("mount"), message, limits);
        let started = Instant::now();
        match timeout(time, Box::pin(call)).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(status)) if started.elapsed() < time => Err(match status.source() {
                None => BackendFault::Failed(status.message().to_owned()),
                Some(_) => BackendFault::Lost,
            }),
            _ => Err(BackendFault::Timeout(time)),
        }
    }
}
