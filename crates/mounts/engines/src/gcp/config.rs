//! `config`: the service account that manages the others. Without its key, the root namespace uses the node's identity.

use super::upstream::{Accepted, RemoveOwn, Upload};
use crate::pki;
use crate::support::cloud::{self, ask};
use crate::support::fields::{
    FEDERATION, FOR_FEDERATION, ROOT_ROTATION, duration, inert, joined, secret, shown_with, text,
};
use crate::support::{incomplete, input, new_key};
use holdfast_connectors::google::{Key, KeyFile, ServiceAccount};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, FormatGate, InertFields, Object, Refusal, Reply,
    Stored,
};
use holdfast_keys::{KeyType, PrivateKey};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;

pub(super) const FIELDS: &[Field] = joined![OWN_FIELDS, FEDERATION, ROOT_ROTATION];
const OWN_FIELDS: [Field; 6] = [
    secret(
        "credentials",
        "The JSON file with a key of the service account. It is never returned. Without a key, a mount in the root namespace uses the node's Google identity.",
    ),
    duration("ttl", "Lease TTL of keys; the mount's by default."),
    duration("max_ttl", "Maximum lease TTL of keys, including renewals."),
    secret(
        "endpoint",
        "Base URL of all Google APIs in place of `https://SERVICE.googleapis.com`, for a proxy.",
    ),
    text("ca_cert", "Trusted CA certificates (PEM); by default those of the operating system."),
    inert("service_account_email", FieldKind::Text, FOR_FEDERATION),
];

/// The service account with which the mount calls Google Cloud. Has no `Debug`, because it contains
/// keys.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Config {
    email: String,
    pub(super) project: String,
    key_id: String,
    key: Option<PrivateKey>,
    /// The key that a rotation is uploading.
    next_key: Option<PrivateKey>,
    /// The key that a rotation has replaced and must still remove.
    old_key_id: String,
    token_uri: String,
    domain: String,
    endpoint: String,
    ca_pem: String,
    pub(super) ttl_s: u64,
    pub(super) max_ttl_s: u64,
    inert: InertFields,
    /// There is no key, and the node's identity was asked for.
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

pub(super) fn load(ctx: &mut Context<'_>) -> Result<Arc<Config>, Refusal> {
    let config = CONFIG.load(ctx)?.unwrap_or_default();
    if !cloud::has_identity(ctx, config.uses_identity) {
        config.key()?;
    }
    Ok(config)
}

pub(super) fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = CONFIG.load(ctx)?.ok_or(Refusal::NotFound)?;
    let mut data = Object::new();
    data.insert("ttl".to_owned(), config.ttl_s.into());
    data.insert("max_ttl".to_owned(), config.max_ttl_s.into());
    for (field, text) in [
        ("client_email", &config.email),
        ("private_key_id", &config.key_id),
        ("endpoint", &config.endpoint),
        ("ca_cert", &config.ca_pem),
    ] {
        if !text.is_empty() {
            data.insert(field.to_owned(), text.as_str().into());
        }
    }
    shown_with(&data, &config.inert, FIELDS)
}

pub(super) fn delete(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    cloud::check_no_leases(ctx)?;
    if super::roleset::ALL.has_at_least(ctx, 1)? {
        let text = "rolesets need these credentials to be deleted; delete the rolesets first";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    CONFIG.delete(ctx)?;
    Ok(Reply::none())
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let mut config = CONFIG.draft(ctx)?;
    let mut reply = Reply::none();
    let offers_identity = cloud::offers_identity(ctx)?;
    let of_new_mount = (!CONFIG.exists(ctx)?).then_some("");
    match fields.text("credentials").or(of_new_mount) {
        None => {}
        Some("") if config.key.is_none() || offers_identity => {
            config.forget_key();
            config.uses_identity = offers_identity;
        }
        Some(text) => {
            let used = config.use_file(text);
            // Vault stores any JSON object. A key that works is never replaced by one that does not.
            if config.key.is_none() && serde_json::from_str::<Object>(text).is_ok() {
                reply.warnings.extend(incomplete::allow(ctx, used)?);
                config.uses_identity = false;
            } else {
                used?;
            }
        }
    }
    if !config.uses_identity {
        incomplete::allow_and_log(ctx, config.key().map(drop))?;
    }
    let endpoint = config.endpoint.clone();
    input::address(fields, "endpoint", &mut config.endpoint)?;
    fields.check_moved("credentials", config.key.is_some(), endpoint != config.endpoint)?;
    input::ca_pem(fields, "ca_cert", &mut config.ca_pem)?;
    input::seconds(fields, "ttl", &mut config.ttl_s);
    input::seconds(fields, "max_ttl", &mut config.max_ttl_s);
    config.inert.update(FIELDS, fields);
    CONFIG.store(ctx, &config)?;
    Ok(reply)
}

impl Config {
    fn use_file(&mut self, text: &str) -> Result<(), Refusal> {
        let file = KeyFile::parse(text).map_err(|what| Refusal::field("credentials", what))?;
        super::account::check_email("credentials", &file.email)?;
        self.forget_key();
        self.email = file.email;
        self.project = file.project;
        self.key_id = file.key_id;
        self.key = Some(file.key);
        self.token_uri = file.token_uri;
        self.domain = file.domain;
        Ok(())
    }

    fn forget_key(&mut self) {
        for text in [
            &mut self.email,
            &mut self.project,
            &mut self.key_id,
            &mut self.old_key_id,
            &mut self.token_uri,
            &mut self.domain,
        ] {
            text.clear();
        }
        self.key = None;
        self.next_key = None;
        self.uses_identity = false;
    }

    fn key(&self) -> Result<&PrivateKey, Refusal> {
        let text = "must be a service account key in config; in the root namespace, write empty credentials to use the node's Google identity";
        self.key.as_ref().ok_or_else(|| Refusal::field("credentials", text))
    }

    /// Where the keys that the mount issues get their tokens, and the domain of their APIs.
    pub(super) fn token_uri_and_domain(&self) -> (&str, &str) {
        match self.key {
            Some(_) => (self.token_uri.as_str(), self.domain.as_str()),
            None => ("https://oauth2.googleapis.com/token", "googleapis.com"),
        }
    }

    /// The client for Google's APIs.
    pub(super) fn service_account(&self) -> Result<Arc<ServiceAccount>, Refusal> {
        let der = self
            .key
            .as_ref()
            .map(PrivateKey::traditional_der)
            .transpose()
            .map_err(|_| Refusal::Internal("the key has no PKCS#1 form"))?;
        Ok(Arc::new(ServiceAccount {
            key: der.map(|der| Key {
                email: self.email.clone(),
                id: self.key_id.clone(),
                der,
                token_uri: self.token_uri.clone(),
                domain: self.domain.clone(),
            }),
            endpoint: self.endpoint.clone(),
            ca_pem: self.ca_pem.clone(),
        }))
    }
}

/// Replaces the key in steps, each in its own transaction: generate, upload and check, remove the old one. After a failure,
/// the next call continues.
pub(super) fn rotate_root(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut config = (*load(ctx)?).clone();
    if config.key.is_none() {
        let text = "config has no credentials to rotate; the mount uses the node's Google identity";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let account = config.service_account()?;
    if !config.old_key_id.is_empty() {
        let remove = RemoveOwn {
            project: config.project.clone(),
            id: std::mem::take(&mut config.old_key_id),
        };
        ask(ctx, &account, remove)?;
        CONFIG.store(ctx, &config)?;
        return Ok(Reply::json(json!({ "private_key_id": config.key_id })));
    }
    if let Some(next) = config.next_key.take() {
        let certificate = pki::envelope(ctx, &next, 0, pki::LAST_S)?;
        let upload = Upload { email: config.email.clone(), certificate };
        let id = ask(ctx, &account, upload)?;
        config.old_key_id = std::mem::replace(&mut config.key_id, String::clone(&id));
        config.key = Some(next);
        ask(ctx, &config.service_account()?, Accepted)?;
    } else {
        config.next_key = Some(new_key::generate(ctx, KeyType::Rsa2048)?);
    }
    CONFIG.store(ctx, &config)?;
    Ok(Reply::again())
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "config", |_, config: &Config| {
        HeldSecret::connection("config", config.key.iter().map(PrivateKey::pkcs8_der))
            .rotated_by("config/rotate-root")
    })
};
