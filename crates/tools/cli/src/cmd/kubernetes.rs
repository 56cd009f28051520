//! `holdfast kubernetes`: the components that run inside a Kubernetes cluster. The chart in `cluster-config/helm` starts them.

use crate::failure::Failure;
use crate::session::Session;
use crate::signals;
use clap::{Args, Subcommand};
use holdfast_kubernetes::controller::{self, Options};
use holdfast_kubernetes::webhook::{self, Certificate, Defaults};
use holdfast_kubernetes::{ApiServer, SERVICE_ACCOUNT, csi};
use std::io::{IsTerminal, stderr};
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Subcommand)]
pub(crate) enum Kubernetes {
    Csi(Csi),
    Webhook(Webhook),
    Controller(Controller),
}

/// Run the provider for the Secrets Store CSI driver, on every Kubernetes node.
///
/// Volumes without `vaultAddress` use this command's address and CA certificate.
#[derive(Args)]
pub(crate) struct Csi {
    /// Provider socket. Its name is the `provider` of a SecretProviderClass. Can be repeated.
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/etc/kubernetes/secrets-store-csi-providers/holdfast.sock"
    )]
    socket: Vec<PathBuf>,
    #[command(flatten)]
    account: Account,
}

/// Run the admission webhook that injects `holdfast agent` into annotated pods.
///
/// The annotation is `holdfast.dev/agent-inject` or `vault.hashicorp.com/agent-inject`. The agents
/// use this command's address and CA certificate.
#[derive(Args)]
pub(crate) struct Webhook {
    /// HTTPS listen address.
    #[arg(long, value_name = "ADDRESS", default_value = "[::]:8443")]
    listen: SocketAddr,
    /// Container image of the injected agents.
    #[arg(long, value_name = "IMAGE")]
    image: String,
    /// Name of the webhook's Service, Secret and MutatingWebhookConfiguration.
    #[arg(long, value_name = "NAME", default_value = "holdfast-webhook")]
    name: String,
    /// TLS certificate (PEM). If omitted, the webhook generates one and makes Kubernetes trust it.
    #[arg(long, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// Private key of the TLS certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    /// Admit pods with unknown or unsupported annotations, with a warning.
    #[arg(long)]
    ignore_unsupported_annotations: bool,
    /// Run the agent as a native sidecar, which needs Kubernetes 1.29 and an --image of this version.
    #[arg(long)]
    native_sidecar: bool,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    account: Account,
}

/// Run the controller that syncs HoldfastSecret resources to Kubernetes Secrets.
#[derive(Args)]
pub(crate) struct Controller {
    /// Watch only this Kubernetes namespace.
    #[arg(long, value_name = "NAME", default_value = "")]
    watch_namespace: String,
    /// Serve /healthz over HTTP at this address. It fails while calls to the Kubernetes API do.
    #[arg(long, value_name = "ADDRESS")]
    health_listen: Option<SocketAddr>,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    account: Account,
}

/// How service accounts log in.
#[derive(Args)]
struct Login {
    /// Mount path of the Kubernetes auth method.
    #[arg(long, value_name = "PATH", default_value = "kubernetes")]
    auth_path: String,
    /// Audience of service account tokens, as in the auth roles. Defaults to the API server's.
    #[arg(long, value_name = "NAME", default_value = "")]
    audience: String,
}

#[derive(Args)]
struct Account {
    /// Directory with the files of this pod's service account.
    #[arg(long, value_name = "DIR", default_value = SERVICE_ACCOUNT, hide = true)]
    service_account: PathBuf,
}

impl Account {
    fn api_server(&self) -> Result<ApiServer, Failure> {
        ApiServer::own(&self.service_account)
            .map_err(|error| Failure::caused_by("cannot use the Kubernetes API", &error))
    }
}

impl Kubernetes {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        start_logging();
        let stop = crate::systemd::ready_until(signals::shutdown()?);
        signals::log_ignored(None)
            .map_err(|error| Failure::caused_by("cannot listen for signals", &error))?;
        let connection = session.connection();
        match self {
            Self::Csi(csi) => {
                // Needed only if the driver passes no tokens.
                let api = csi.account.api_server().ok();
                let served = csi::serve(&csi.socket, connection, api, stop).await;
                served.map_err(|error| Failure::caused_by("cannot use a --socket", &error))
            }
            Self::Webhook(webhook) => {
                let certificate = match (webhook.cert_file, webhook.key_file) {
                    (Some(certificate), Some(key)) => Certificate::Files { certificate, key },
                    _ => {
                        Certificate::Own { api: webhook.account.api_server()?, name: webhook.name }
                    }
                };
                let defaults = Defaults {
                    connection,
                    image: webhook.image,
                    auth_mount: webhook.login.auth_path,
                    audience: webhook.login.audience,
                    ignores_unsupported: webhook.ignore_unsupported_annotations,
                    has_native_sidecars: webhook.native_sidecar,
                };
                let served = webhook::serve(webhook.listen, defaults, certificate, stop).await;
                served.map_err(|error| Failure::caused_by("the webhook has stopped", &error))
            }
            Self::Controller(controller) => {
                let api = controller.account.api_server()?;
                let options = Options {
                    connection,
                    auth_mount: controller.login.auth_path,
                    audience: controller.login.audience,
                    namespace: controller.watch_namespace,
                    identity: identity(),
                    health_address: controller.health_listen,
                };
                let ran = controller::run(api, options, stop).await;
                ran.map_err(|error| Failure::caused_by("the controller has stopped", &error))
            }
        }
    }
}

/// Logs in the format of a node.
fn start_logging() {
    // Libraries log only errors and warnings, because their other messages may contain secrets.
    let _already_set = tracing_subscriber::fmt()
        .with_env_filter("warn,rustls=error,h2=error,hyper=error,holdfast=info")
        // It would report a closed standard error to standard error, and panic.
        .log_internal_errors(false)
        .with_writer(stderr)
        .with_ansi(stderr().is_terminal())
        .try_init();
}

/// Distinguishes this process from other replicas.
fn identity() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{}_{}", host.trim(), std::process::id())
}
