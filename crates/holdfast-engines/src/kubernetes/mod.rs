//! Kubernetes: tokens of service accounts, which exist only for a lease. Compatible with Vault.
//!
//! A role names an existing service account, an existing Kubernetes role, or rules. In the last two cases, the account and
//! its rights are created for each token and deleted with its lease. Their names are committed before they are created,
//! so a crash leaves nothing behind.
//!
//! ```text
//! config         Config    the cluster
//! role/{name}    Role      which tokens may be requested
//! ```

mod credentials;
mod role;

use crate::support::fields::{flag, secret, text};
use crate::support::input::{self, updated};
use crate::support::storage::Singleton;
use holdfast_barrier::Stored;
use holdfast_connectors::kubernetes::Cluster;
use holdfast_contract::{Call, Class, Context, Kind, Method, Refusal, Reply, Route};
use holdfast_lease::leases;
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};
use serde_json::json;
use url::Url;
use zeroize::Zeroizing;

/// The engine.
pub(crate) static KUBERNETES: Kind = Kind::new(
    "kubernetes",
    Class::Secret,
    "Dynamic Kubernetes service account tokens, roles and role bindings.",
    &[ROUTES, role::ROUTES, credentials::ROUTES],
)
.leases(&credentials::LEASES);

/// The address of the API server for pods.
const LOCAL_HOST: &str = "https://kubernetes.default.svc";

static ROUTES: &[Route] = &[Route::new(
    "config",
    "The Kubernetes cluster.",
    &[
        secret(
            "kubernetes_host",
            "URL of the API server; by default that of the cluster in which this server runs.",
        ),
        text(
            "kubernetes_ca_cert",
            "CA certificates of the API server (PEM); by default those of this server's pod.",
        ),
        secret(
            "service_account_jwt",
            "Token that creates accounts and tokens; by default that of this server's pod.",
        ),
        flag(
            "disable_local_ca_jwt",
            "Do not use the CA certificate and token of this server's pod.",
        ),
    ],
    &[
        Method::read(read),
        Method::write(write),
        Method::delete(delete),
    ],
)];

/// The members have the names of the fields.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Config {
    kubernetes_host: String,
    kubernetes_ca_cert: String,
    service_account_jwt: String,
    disable_local_ca_jwt: bool,
}

impl Stored for Config {
    const VERSION: u8 = 1;
}

const CONFIG: Singleton<Config> = Singleton::new("config");

/// The configured cluster, or else the one in which this server runs.
fn cluster(ctx: &mut Context<'_>) -> Result<Cluster, Refusal> {
    let config = CONFIG.load(ctx)?.unwrap_or_default();
    Ok(Cluster {
        host: match config.kubernetes_host.as_str() {
            "" => LOCAL_HOST.to_owned(),
            host => host.to_owned(),
        },
        ca_pem: config.kubernetes_ca_cert.clone(),
        token: Zeroizing::new(config.service_account_jwt.clone()),
        // Other namespaces belong to tenants, who must not act with the rights of this server.
        local: !config.disable_local_ca_jwt && ctx.namespace == NamespaceId::ROOT,
    })
}

fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = CONFIG.load(ctx)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({
        "kubernetes_host": config.kubernetes_host,
        "kubernetes_ca_cert": config.kubernetes_ca_cert,
        "disable_local_ca_jwt": config.disable_local_ca_jwt,
    })))
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let known = CONFIG.load(ctx)?.unwrap_or_default();
    let mut config: Config = updated(&*known, &call.fields)?;
    let token = config.service_account_jwt.trim().to_owned();
    config.service_account_jwt = token;
    let is_stored = !known.service_account_jwt.is_empty();
    let is_moved = known.kubernetes_host != config.kubernetes_host;
    call.fields
        .check_moved("service_account_jwt", is_stored, is_moved)?;
    let url = Url::parse(&config.kubernetes_host).ok();
    if !config.kubernetes_host.is_empty() && url.is_none_or(|url| url.scheme() != "https") {
        let text = "must be a URL of the form https://HOST:PORT";
        return Err(Refusal::field("kubernetes_host", text));
    }
    input::ca_pem(
        &call.fields,
        "kubernetes_ca_cert",
        &mut config.kubernetes_ca_cert,
    )?;
    if config.disable_local_ca_jwt && config.service_account_jwt.is_empty() {
        let text = "is required when disable_local_ca_jwt is true";
        return Err(Refusal::field("service_account_jwt", text));
    }
    CONFIG.store(ctx, &config)?;
    Ok(Reply::none())
}

/// Refused while there are leases: without the settings, their accounts could not be deleted.
fn delete(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    if leases::count(ctx.txn, ctx.namespace, ctx.mount.id, 1)? > 0 {
        let text = "revoke the leases of this mount first; they need the configuration";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    CONFIG.delete(ctx)?;
    Ok(Reply::none())
}
