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
use crate::support::{incomplete, input};
use holdfast_connectors::http::is_ca_pem;
use holdfast_connectors::kubernetes::Cluster;
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Call, Class, Context, Kind, Method, RecordTopic, Refusal, Reply, Route, Stored,
};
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
.held(&[HELD])
.topics(&[("config", RecordTopic::Connections)])
.leases(&credentials::LEASES);

/// The address of the API server for pods.
const LOCAL_HOST: &str = "https://kubernetes.default.svc";

static ROUTES: &[Route] = &[
    Route::new(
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
        &[Method::read(read), Method::write(write), Method::delete(delete)],
    ),
    Route::new(
        "check",
        "Checks that this node has the environment variables of a pod.",
        &[],
        &[Method::read(check)],
    ),
];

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

impl Config {
    fn check_ca(&self) -> Result<(), Refusal> {
        if self.kubernetes_ca_cert.is_empty() || is_ca_pem(&self.kubernetes_ca_cert) {
            return Ok(());
        }
        Err(Refusal::field("kubernetes_ca_cert", "must contain certificates in PEM"))
    }

    fn check_token(&self) -> Result<(), Refusal> {
        if self.disable_local_ca_jwt && self.service_account_jwt.is_empty() {
            let text = "is required when disable_local_ca_jwt is true";
            return Err(Refusal::field("service_account_jwt", text));
        }
        Ok(())
    }
}

const CONFIG: Singleton<Config> = Singleton::new("config");

/// The configured cluster, or else the one in which this server runs.
fn cluster(ctx: &mut Context<'_>) -> Result<Cluster, Refusal> {
    let config = CONFIG.load(ctx)?.unwrap_or_default();
    config.check_ca()?;
    config.check_token()?;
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
    let mut config = Config::clone(&known);
    input::text(&call.fields, "kubernetes_host", &mut config.kubernetes_host)?;
    input::text(&call.fields, "service_account_jwt", &mut config.service_account_jwt)?;
    input::flag(&call.fields, "disable_local_ca_jwt", &mut config.disable_local_ca_jwt);
    let token = config.service_account_jwt.trim().to_owned();
    config.service_account_jwt = token;
    let is_stored = !known.service_account_jwt.is_empty();
    let is_moved = known.kubernetes_host != config.kubernetes_host;
    call.fields.check_moved("service_account_jwt", is_stored, is_moved)?;
    let url = Url::parse(&config.kubernetes_host).ok();
    if !config.kubernetes_host.is_empty() && url.is_none_or(|url| url.scheme() != "https") {
        let text = "must be a URL of the form https://HOST:PORT; unlike Vault, Holdfast refuses plain HTTP";
        return Err(Refusal::field("kubernetes_host", text));
    }
    let ca = input::ca_pem(&call.fields, "kubernetes_ca_cert", &mut config.kubernetes_ca_cert);
    let mut reply = Reply::none();
    // A damaged PEM file is refused, so that no part of it is ignored.
    match call.fields.text("kubernetes_ca_cert") {
        Some(text) if text == config.kubernetes_ca_cert && !text.contains("-----") => {
            reply.warnings.extend(incomplete::allow(ctx, ca)?);
        }
        Some(_) => ca?,
        // The stored text was accepted before, and is refused when it is used.
        None => {}
    }
    incomplete::allow_and_log(ctx, config.check_token())?;
    CONFIG.store(ctx, &config)?;
    Ok(reply)
}

/// Tenants learn nothing about the node's environment, which they cannot use.
fn check(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let mut missing = vec!["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT_HTTPS"];
    missing.retain(|name| ctx.namespace != NamespaceId::ROOT || !is_set(name));
    if missing.is_empty() {
        return Ok(Reply::none());
    }
    Err(Refusal::Invalid(format!("Missing environment variables: {}", missing.join(", "))))
}

/// Refused while there are leases: without the settings, their accounts could not be deleted.
fn delete(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    if ctx.host().has_leases()? {
        let text = "revoke the leases of this mount first; they need the configuration";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    CONFIG.delete(ctx)?;
    Ok(Reply::none())
}

const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "config", |_, config: &Config| {
        HeldSecret::connection("config", [&config.service_account_jwt])
    })
};
