//! The configuration: whose tokens are accepted, and this server's registration at the identity provider.

use super::lookups::{Check, Discover, Source};
use crate::fields::{flag, list, public, text};
use crate::requests::texts;
use holdfast_barrier::{Name, Stored};
use holdfast_connectors::documents::Document;
use holdfast_connectors::jwt::{ALGORITHMS, Keys, check_public_keys};
use holdfast_connectors::oidc::Provider;
use holdfast_contract::{
    Call, Context, Field, FieldKind, InertFields, Method, Refusal, Reply, Route, join,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

static FIELDS: [Field; OWN.len() + REFUSED.len()] = join(OWN, REFUSED);

const REFUSED: [Field; 3] = [
    Field::refused(
        "provider_config",
        FieldKind::TextMap,
        "{}",
        "Groups are read only from the token and the UserInfo endpoint.",
    )
    .public(),
    Field::refused(
        "jwks_pairs",
        FieldKind::Any,
        "[]",
        "Use `jwks_url`, with one mount for each key set.",
    )
    .public(),
    Field::refused(
        "unsupported_critical_cert_extensions",
        FieldKind::TextList,
        "[]",
        "Certificates with unknown critical extensions are always rejected.",
    )
    .public(),
];

const OWN: [Field; 14] = [
    text(
        "oidc_discovery_url",
        "Issuer: the provider's URL without .well-known/openid-configuration.",
    ),
    text(
        "oidc_discovery_ca_pem",
        "CA certificates of the provider (PEM). By default those of the operating system.",
    ),
    text("oidc_client_id", "OAuth client ID for OIDC logins."),
    Field::new(
        "oidc_client_secret",
        FieldKind::Text,
        "OAuth client secret for OIDC logins.",
    ),
    text("oidc_response_mode", "query (default) or form_post."),
    list("oidc_response_types", "Only code is supported."),
    text("jwks_url", "URL of a JSON Web Key Set."),
    text("jwks_ca_pem", "CA certificates for jwks_url (PEM)."),
    list(
        "jwt_validation_pubkeys",
        "Public keys or certificates (PEM).",
    ),
    text(
        "bound_issuer",
        "Required issuer of tokens. By default oidc_discovery_url.",
    ),
    list(
        "jwt_supported_algs",
        "Accepted signature algorithms. By default all that the keys allow.",
    ),
    public(
        "default_role",
        FieldKind::Name,
        "Role for logins that do not specify one.",
    ),
    Field::inert(
        "namespace_in_state",
        FieldKind::Boolean,
        "true",
        "The state always belongs to its namespace.",
    ),
    flag(
        "skip_jwks_validation",
        "Save the configuration even if the provider does not answer.",
    ),
];

pub(super) static ROUTES: &[Route] = &[Route::new(
    "config",
    "The keys that verify JWTs, and the OIDC provider.",
    &FIELDS,
    &[Method::read(read), Method::write(write)],
)];

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Config {
    discovery_url: String,
    discovery_ca_pem: String,
    pub(super) client_id: String,
    client_secret: String,
    pub(super) form_post: bool,
    jwks_url: String,
    jwks_ca_pem: String,
    public_keys: Vec<String>,
    bound_issuer: String,
    pub(super) algorithms: Vec<String>,
    pub(super) default_role: String,
    /// Unused; part of the stored format.
    provider_config: Vec<(String, String)>,
    namespace_in_state: bool,
}

impl Stored for Config {
    const VERSION: u8 = 1;
}

fn stored_name(ctx: &Context<'_>) -> Name {
    ctx.root().with("config")
}

impl Config {
    pub(super) fn load(ctx: &mut Context<'_>) -> Result<Arc<Self>, Refusal> {
        let name = stored_name(ctx);
        let found = ctx.txn.load(&name)?;
        found.ok_or_else(|| Refusal::Invalid("could not load configuration".to_owned()))
    }

    /// The required issuer; empty if any is accepted.
    pub(super) fn issuer(&self) -> &str {
        match self.bound_issuer.as_str() {
            "" => &self.discovery_url,
            issuer => issuer,
        }
    }

    /// The provider for logins with a browser.
    pub(super) fn provider(&self) -> Result<Provider, Refusal> {
        if self.discovery_url.is_empty() || self.client_id.is_empty() {
            let text = "OIDC login is not configured for this mount";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        Ok(self.issuer_as_provider())
    }

    fn issuer_as_provider(&self) -> Provider {
        Provider {
            issuer: self.discovery_url.clone(),
            ca_pem: self.discovery_ca_pem.clone(),
            client_id: self.client_id.clone(),
            client_secret: Zeroizing::new(self.client_secret.clone()),
            algorithms: self.algorithms.clone(),
        }
    }

    /// Where the keys for tokens come from.
    pub(super) fn source(&self) -> Source {
        if !self.discovery_url.is_empty() {
            return Source::Provider(self.issuer_as_provider());
        }
        if self.jwks_url.is_empty() {
            return Source::Keys(Keys::Pem(self.public_keys.clone()));
        }
        Source::Keys(Keys::Set(Document {
            url: self.jwks_url.clone(),
            ca_pem: self.jwks_ca_pem.clone(),
        }))
    }

    fn of(call: &Call) -> Result<Self, Refusal> {
        let text = |name| call.fields.text(name).unwrap_or_default().trim().to_owned();
        let list = |name| Ok::<_, Refusal>(texts(&call.fields, name)?.unwrap_or_default());
        let config = Self {
            discovery_url: text("oidc_discovery_url"),
            discovery_ca_pem: text("oidc_discovery_ca_pem"),
            client_id: text("oidc_client_id"),
            client_secret: text("oidc_client_secret"),
            form_post: match text("oidc_response_mode").as_str() {
                "" | "query" => false,
                "form_post" => true,
                _ => {
                    let what = "must be query or form_post";
                    return Err(Refusal::field("oidc_response_mode", what));
                }
            },
            jwks_url: text("jwks_url"),
            jwks_ca_pem: text("jwks_ca_pem"),
            public_keys: list("jwt_validation_pubkeys")?,
            bound_issuer: text("bound_issuer"),
            algorithms: list("jwt_supported_algs")?,
            default_role: text("default_role"),
            provider_config: Vec::new(),
            namespace_in_state: call.fields.boolean("namespace_in_state").unwrap_or(true),
        };
        let sources = [
            !config.discovery_url.is_empty(),
            !config.jwks_url.is_empty(),
            !config.public_keys.is_empty(),
        ];
        if sources.iter().filter(|given| **given).count() != 1 {
            let text = "exactly one of 'jwt_validation_pubkeys', 'jwks_url' or 'oidc_discovery_url' must be set";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        check_public_keys(&config.public_keys)
            .map_err(|why| Refusal::field("jwt_validation_pubkeys", &why))?;
        for (field, pem) in [
            ("oidc_discovery_ca_pem", &config.discovery_ca_pem),
            ("jwks_ca_pem", &config.jwks_ca_pem),
        ] {
            holdfast_keys::check_ca_pem(pem)
                .map_err(|why| Refusal::field(field, &why.to_string()))?;
        }
        let known = |name: &String| ALGORITHMS.contains(&name.as_str());
        if !config.algorithms.iter().all(known) {
            let what = format!("must be some of {}", ALGORITHMS.join(", "));
            return Err(Refusal::field("jwt_supported_algs", &what));
        }
        if list("oidc_response_types")?
            .iter()
            .any(|kind| kind != "code")
        {
            return Err(Refusal::field("oidc_response_types", "must be code"));
        }
        Ok(config)
    }
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let config = Config::of(call)?;
    let mut reply = Reply::none();
    if let Some(why) = &*ctx.lookup(&Check(config.source()))? {
        let text = if config.jwks_url.is_empty() {
            format!("error checking oidc discovery URL: {why}")
        } else {
            format!("error checking jwks URL: {why}")
        };
        if !call.fields.boolean("skip_jwks_validation").unwrap_or(false) {
            return Err(Refusal::Invalid(text));
        }
        reply = reply.warn(text);
    } else if let Ok(provider) = config.provider()
        && ctx
            .lookup(&Discover(provider))?
            .authorization_endpoint
            .is_empty()
    {
        let text = "The issuer has no login page (authorization_endpoint), so only roles of type jwt will work.";
        reply = reply.warn(text);
    }
    if [&config.discovery_url, &config.jwks_url]
        .iter()
        .any(|url| url.starts_with("http://"))
    {
        reply =
            reply.warn("The URL uses plain HTTP: who controls the network can log in as anyone.");
    }
    let name = stored_name(ctx);
    ctx.txn.store(&name, &config)?;
    Ok(reply)
}

fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let name = stored_name(ctx);
    let config = ctx.txn.load::<Config>(&name)?.ok_or(Refusal::NotFound)?;
    let mut shown = json!({
        "oidc_discovery_url": config.discovery_url,
        "oidc_discovery_ca_pem": config.discovery_ca_pem,
        "oidc_client_id": config.client_id,
        "oidc_response_mode": if config.form_post { "form_post" } else { "" },
        "oidc_response_types": [],
        "jwks_url": config.jwks_url,
        "jwks_ca_pem": config.jwks_ca_pem,
        "jwt_validation_pubkeys": config.public_keys,
        "bound_issuer": config.bound_issuer,
        "jwt_supported_algs": config.algorithms,
        "default_role": config.default_role,
        "namespace_in_state": config.namespace_in_state,
    });
    InertFields::default().show(&REFUSED, &mut shown);
    Ok(Reply::json(shown))
}
