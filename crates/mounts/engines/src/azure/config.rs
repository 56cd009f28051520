//! `config`: the application that manages the others.

use super::upstream::{Accepted, AddOwn, RemoveOwn};
use crate::pki;
use crate::support::cloud::{self, ask};
use crate::support::fields::{
    FEDERATION, ROOT_ROTATION, duration, inert, joined, secret, shown_with, text,
};
use crate::support::{incomplete, input};
use holdfast_connectors::azure::{Cloud, Tenant};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, FormatGate, InertFields, Refusal, Reply, Stored,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Validity of a new own secret in seconds, if none is configured: half a year.
const ROOT_S: u64 = 4380 * 60 * 60;

pub(super) const FIELDS: &[Field] = joined![OWN_FIELDS, OTHER_FIELDS];
/// The fields that are members of [`Config`].
const OWN_FIELDS: [Field; 8] = [
    inert("subscription_id", FieldKind::Text, "The scopes of a role name their subscriptions."),
    text("tenant_id", "ID of the tenant."),
    text("client_id", "Client ID of the application, or of one of the node's managed identities."),
    secret(
        "client_secret",
        "Client secret. It is never returned. Without one, a mount in the root namespace uses the node's Azure identity.",
    ),
    text(
        "environment",
        "`AzurePublicCloud` (default), `AzureUSGovernmentCloud` or `AzureChinaCloud`.",
    )
    .one_of(&["AzurePublicCloud", "AzureUSGovernmentCloud", "AzureChinaCloud"]),
    duration(
        "root_password_ttl",
        "Validity of the secret that `rotate-root` creates; 4380 hours by default.",
    ),
    secret("endpoint", "Base URL of all APIs in place of the cloud's, for a proxy."),
    text("ca_cert", "Trusted CA certificates (PEM); by default those of the operating system."),
];
const OBSOLETE: [Field; 2] = [
    inert("password_policy", FieldKind::Text, "Microsoft generates the secrets."),
    inert("use_microsoft_graph_api", FieldKind::Boolean, "Microsoft Graph is always used."),
];
const OTHER_FIELDS: &[Field] = joined![OBSOLETE, FEDERATION, ROOT_ROTATION];

/// The application with which the mount calls Azure. Has no `Debug`, because it contains a secret.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Config {
    subscription_id: String,
    tenant_id: String,
    client_id: String,
    client_secret: String,
    environment: String,
    root_ttl_s: u64,
    endpoint: String,
    ca_pem: String,
    /// The name of the secret that a rotation is creating, and its end.
    next: Option<(String, u64)>,
    /// The id of the secret that a rotation has replaced and must still remove.
    old_key_id: String,
    inert: InertFields,
    /// There is no secret, and the node's identity was asked for.
    uses_identity: bool,
}

impl Stored for Config {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::INERT_FIELDS, members: &["inert"] },
        Appended { format: FormatGate::CLOUD_IDENTITY, members: &["uses_identity"] },
    ];
}

pub(super) const CONFIG: Singleton<Config> = Singleton::new("config");

/// The client for Microsoft's APIs.
pub(super) fn tenant(ctx: &mut Context<'_>) -> Result<Arc<Tenant>, Refusal> {
    let config = CONFIG.load(ctx)?.unwrap_or_default();
    if !cloud::has_identity(ctx, config.uses_identity) {
        config.check_complete()?;
    }
    config.tenant()
}

pub(super) fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    // As in Vault, absent settings are shown with zero values.
    let config = CONFIG.load(ctx)?;
    let root_ttl_s = config.as_ref().map_or(0, |config| config.root_ttl_s());
    let config = config.unwrap_or_default();
    let data = json!({
        "subscription_id": config.subscription_id,
        "tenant_id": config.tenant_id,
        "client_id": config.client_id,
        "environment": config.environment,
        "root_password_ttl": root_ttl_s,
        "endpoint": config.endpoint,
        "ca_cert": config.ca_pem,
    });
    shown_with(&data, &config.inert, OTHER_FIELDS)
}

pub(super) fn delete(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    cloud::check_no_leases(ctx)?;
    CONFIG.delete(ctx)?;
    Ok(Reply::none())
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let mut config = CONFIG.draft(ctx)?;
    for (field, target) in [
        ("subscription_id", &mut config.subscription_id),
        ("tenant_id", &mut config.tenant_id),
        ("client_id", &mut config.client_id),
    ] {
        input::text(fields, field, target)?;
        let plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        // Only the tenant becomes a part of URLs.
        if field == "tenant_id" && !target.chars().all(plain) {
            return Err(Refusal::field(field, "must be an id"));
        }
    }
    if fields.has("client_secret") {
        input::text(fields, "client_secret", &mut config.client_secret)?;
        config.next = None;
        config.old_key_id.clear();
    }
    if fields.has("client_secret") || !CONFIG.exists(ctx)? {
        config.uses_identity = config.client_secret.is_empty() && cloud::offers_identity(ctx)?;
    }
    if !config.uses_identity {
        incomplete::allow_and_log(ctx, config.check_complete())?;
    }
    input::text(fields, "environment", &mut config.environment)?;
    config.cloud()?;
    input::seconds(fields, "root_password_ttl", &mut config.root_ttl_s);
    let endpoint = config.endpoint.clone();
    input::address(fields, "endpoint", &mut config.endpoint)?;
    fields.check_moved(
        "client_secret",
        !config.client_secret.is_empty(),
        endpoint != config.endpoint,
    )?;
    input::ca_pem(fields, "ca_cert", &mut config.ca_pem)?;
    config.inert.update(OTHER_FIELDS, fields);
    CONFIG.store(ctx, &config)?;
    Ok(Reply::none())
}

impl Config {
    const fn root_ttl_s(&self) -> u64 {
        if self.root_ttl_s == 0 { ROOT_S } else { self.root_ttl_s }
    }

    fn cloud(&self) -> Result<Cloud, Refusal> {
        let text = "must be AzurePublicCloud, AzureUSGovernmentCloud or AzureChinaCloud";
        Cloud::named(&self.environment).ok_or_else(|| Refusal::field("environment", text))
    }

    fn check_complete(&self) -> Result<(), Refusal> {
        for (field, text) in [
            ("tenant_id", &self.tenant_id),
            ("client_id", &self.client_id),
            ("client_secret", &self.client_secret),
        ] {
            if text.is_empty() {
                let text = "is required in config; in the root namespace, write an empty client_secret to use the node's Azure identity";
                return Err(Refusal::field(field, text));
            }
        }
        Ok(())
    }

    fn tenant(&self) -> Result<Arc<Tenant>, Refusal> {
        Ok(Arc::new(Tenant {
            id: self.tenant_id.clone(),
            client_id: self.client_id.clone(),
            client_secret: Zeroizing::new(self.client_secret.clone()),
            cloud: self.cloud()?,
            endpoint: self.endpoint.clone(),
            ca_pem: self.ca_pem.clone(),
        }))
    }
}

/// Replaces the secret in steps, each in its own transaction: choose a name, create and check, remove the old one. After a
/// failure, the next call continues.
pub(super) fn rotate_root(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut config = CONFIG.draft(ctx)?;
    if config.client_secret.is_empty() {
        let text = "config has no client_id and client_secret to rotate";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    config.check_complete()?;
    let tenant = config.tenant()?;
    let mut reply = Reply::none();
    if !config.old_key_id.is_empty() {
        let old = std::mem::take(&mut config.old_key_id);
        ask(ctx, &tenant, RemoveOwn(old))?;
    } else if let Some((name, ends_s)) = config.next.take() {
        let added = ask(ctx, &tenant, AddOwn { name, ends_s })?;
        let (new, old) = &*added;
        config.client_secret = String::clone(&new.text);
        ask(ctx, &config.tenant()?, Accepted)?;
        match old {
            Some(old) => {
                config.old_key_id.clone_from(old);
                reply.again = true;
            }
            None => {
                let text = "the old secret could not be identified; remove it from the application";
                reply = reply.warn(text);
            }
        }
    } else {
        let ends_s =
            ctx.txn.checked_date(ctx.stamp_ms())?.unix_s().saturating_add(config.root_ttl_s());
        config.next = Some((format!("vault-root-{}", pki::new_id(ctx)), ends_s));
        reply.again = true;
    }
    CONFIG.store(ctx, &config)?;
    Ok(reply)
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "config", |_, config: &Config| {
        HeldSecret::connection("config", [&config.client_secret]).rotated_by("rotate-root")
    })
};
