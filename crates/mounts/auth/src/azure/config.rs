//! `config`: the tenant and the audience of tokens, and the credentials with which resources are read.

use crate::fields::ROTATION_FIELDS;
use crate::requests::invalid;
use crate::short;
use holdfast_connectors::azure::{Cloud, Tenant};
use holdfast_connectors::http::{is_ca_pem, is_protected};
use holdfast_contract::fields::{duration, inert, refused, secret, text};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Call, Context, Field, FieldKind, InertFields, Method, Refusal, Reply, Route, Stored, join,
};
use holdfast_types::Date;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Validity of a new client secret in seconds, if none is configured: half a year.
const ROOT_S: u64 = 4380 * 60 * 60;
const NANOSECONDS: u64 = 1_000_000_000;

const RETRIES: &str = "All outbound requests have the same retry rule.";
const UNUSED: [Field; 5 + ROTATION_FIELDS.len()] = join(
    [
        Field::inert("max_retries", FieldKind::Integer, "3", RETRIES),
        Field::inert("max_retry_delay", FieldKind::Duration, "60", RETRIES),
        Field::inert("retry_delay", FieldKind::Duration, "4", RETRIES),
        refused("identity_token_audience", FieldKind::Text, "Plugin identity tokens are not available; use the node's Azure identity or a client secret.")
        .public(),
        inert("identity_token_ttl", FieldKind::Duration, "No identity tokens are issued for this mount."),
    ],
    ROTATION_FIELDS,
);

static FIELDS: [Field; 8 + UNUSED.len()] = join(
    [
        text("tenant_id", "ID of the tenant whose tokens are accepted."),
        text("resource", "Audience of the tokens, such as `https://management.azure.com/`."),
        text(
            "environment",
            "`AzurePublicCloud` (default), `AzureUSGovernmentCloud` or `AzureChinaCloud`.",
        )
        .one_of(&["AzurePublicCloud", "AzureUSGovernmentCloud", "AzureChinaCloud"]),
        text(
            "client_id",
            "Client ID of the application that reads resources, or of one of the node's managed identities.",
        ),
        secret(
            "client_secret",
            "Client secret. It is never returned. Without one, a mount in the root namespace uses the node's Azure identity.",
        ),
        duration(
            "root_password_ttl",
            "Validity of the secret that `rotate-root` creates; 4380 hours by default.",
        ),
        secret("endpoint", "Base URL of all APIs in place of the cloud's, for a gateway."),
        text("ca_cert", "Trusted CA certificates (PEM); by default those of the operating system."),
    ],
    UNUSED,
);

pub(super) static ROUTES: &[Route] = &[Route::new(
    "config",
    "The tenant, the audience of tokens, and the credentials for Azure.",
    &FIELDS,
    &[Method::read(read), Method::write(write), Method::delete(delete)],
)
.exists(|ctx, _| CONFIG.exists(ctx))];

/// The method's settings. Has no `Debug`, because it contains a secret.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Config {
    tenant_id: String,
    pub(super) resource: String,
    environment: String,
    client_id: String,
    pub(super) client_secret: String,
    root_ttl_s: u64,
    endpoint: String,
    ca_pem: String,
    pub(super) rotation: Rotation,
    inert: InertFields,
}

impl Stored for Config {
    const VERSION: u8 = 1;
}

/// What `rotate-root` has done.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Rotation {
    /// The name of the secret that it is creating, and its expiry in seconds.
    pub(super) next: Option<(String, u64)>,
    /// The ID of the secret that it has replaced and must still remove.
    pub(super) old_key_id: String,
    /// The expiry of the current secret, if it has created that.
    pub(super) ends_s: Option<u64>,
}

pub(super) const CONFIG: Singleton<Config> = Singleton::new("config");

impl Config {
    pub(super) fn require(ctx: &mut Context<'_>) -> Result<Arc<Self>, Refusal> {
        CONFIG.require(ctx, "the method is not configured; write config first")
    }

    pub(super) const fn root_ttl_s(&self) -> u64 {
        match self.root_ttl_s {
            0 => ROOT_S,
            own => own,
        }
    }

    pub(super) fn tenant(&self) -> Result<Tenant, Refusal> {
        let text = "must be AzurePublicCloud, AzureUSGovernmentCloud or AzureChinaCloud";
        let cloud = Cloud::named(&self.environment);
        Ok(Tenant {
            id: self.tenant_id.clone(),
            client_id: self.client_id.clone(),
            client_secret: Zeroizing::new(self.client_secret.clone()),
            cloud: cloud.ok_or_else(|| Refusal::field("environment", text))?,
            endpoint: self.endpoint.clone(),
            ca_pem: self.ca_pem.clone(),
        })
    }

    fn check(&self) -> Result<(), Refusal> {
        for (field, value) in [("tenant_id", &self.tenant_id), ("resource", &self.resource)] {
            if value.is_empty() {
                return Err(invalid(&format!("{field} is required")));
            }
        }
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        if !self.tenant_id.chars().all(is_plain) || self.tenant_id.starts_with('.') {
            return Err(Refusal::field("tenant_id", "must be an ID or a domain name"));
        }
        let is_address = is_protected(&self.endpoint) && !self.endpoint.contains(['@', '?', '#']);
        if !self.endpoint.is_empty() && !is_address {
            let text = "must be a URL such as https://HOST; in Holdfast, plain HTTP is allowed only for loopback addresses";
            return Err(Refusal::field("endpoint", text));
        }
        if !self.ca_pem.is_empty() && !is_ca_pem(&self.ca_pem) {
            return Err(Refusal::field("ca_cert", "must contain certificates in PEM"));
        }
        self.tenant().map(drop)
    }
}

fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = CONFIG.load(ctx)?.ok_or(Refusal::NotFound)?;
    let mut shown = json!({
        "tenant_id": config.tenant_id,
        "resource": config.resource,
        "environment": config.environment,
        "client_id": config.client_id,
        "root_password_ttl": config.root_ttl_s(),
        "endpoint": config.endpoint,
        "ca_cert": config.ca_pem,
    });
    config.inert.show(&UNUSED, &mut shown);
    // Vault takes these in seconds and returns them in nanoseconds.
    for name in ["retry_delay", "max_retry_delay"] {
        let seconds = shown[name].as_u64().unwrap_or_default();
        shown[name] = seconds.saturating_mul(NANOSECONDS).into();
    }
    if let Some(ends_s) = config.rotation.ends_s {
        let date = holdfast_types::rfc3339(Date::from_unix_s(ends_s));
        shown["root_password_expiration_date"] = date.into();
    }
    Ok(Reply::json(shown))
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let known = CONFIG.load(ctx)?.unwrap_or_default();
    let mut config = Config::clone(&known);
    for (field, target) in [
        ("tenant_id", &mut config.tenant_id),
        ("resource", &mut config.resource),
        ("environment", &mut config.environment),
        ("client_id", &mut config.client_id),
        ("client_secret", &mut config.client_secret),
        ("endpoint", &mut config.endpoint),
    ] {
        if let Some(given) = fields.text(field) {
            short(field, given)?.clone_into(target);
        }
    }
    if let Some(pem) = fields.text("ca_cert") {
        pem.clone_into(&mut config.ca_pem);
    }
    if fields.has("client_secret") {
        config.rotation = Rotation::default();
    }
    config.root_ttl_s = fields.seconds("root_password_ttl").unwrap_or(known.root_ttl_s);
    config.inert.update(&UNUSED, fields);
    config.check()?;
    let is_moved = config.endpoint != known.endpoint || config.ca_pem != known.ca_pem;
    fields.check_moved("client_secret", !known.client_secret.is_empty(), is_moved)?;
    CONFIG.store(ctx, &config)?;
    Ok(Reply::none())
}

fn delete(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    CONFIG.delete(ctx)?;
    Ok(Reply::none())
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "config", |_, config: &Config| {
        HeldSecret::connection("config", [&config.client_secret]).rotated_by("rotate-root")
    })
};
