//! The configuration: whose tokens are accepted, and this server's registration at the identity provider.

use super::lookups::{Check, Discover, Source};
use super::provider::ProviderConfig;
use crate::import::{self, Description};
use crate::requests::{pem_list, texts};
use crate::written_form::Written;
use holdfast_connectors::documents::Document;
use holdfast_connectors::jwt::{ALGORITHMS, Keys, check_public_keys};
use holdfast_connectors::oidc::Provider;
use holdfast_contract::fields::{flag, list, public, refused, secret, text};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, FormatGate, InertFields, Method, Refusal, Reply,
    Route, Stored, described, join,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use zeroize::Zeroizing;

static FIELDS: [Field; OWN.len() + REFUSED.len()] = join(OWN, REFUSED);

/// Maximum number of key sets in `jwks_pairs`. A login may have to try all of them.
const KEY_SETS_MAX: usize = 256;

const REFUSED: [Field; 1] = [refused(
    "unsupported_critical_cert_extensions",
    FieldKind::TextList,
    "Certificates with unknown critical extensions are always rejected.",
)
.public()];

const OWN: [Field; 16] = [
    text(
        "oidc_discovery_url",
        "Issuer: the provider's URL without .well-known/openid-configuration.",
    ),
    text(
        "oidc_discovery_ca_pem",
        "CA certificates of the provider (PEM). By default those of the operating system.",
    ),
    text("oidc_client_id", "OAuth client ID for OIDC logins."),
    secret("oidc_client_secret", "OAuth client secret for OIDC logins.").resent(),
    text("oidc_response_mode", "query (default) or form_post.").one_of(&["query", "form_post"]),
    list("oidc_response_types", "Only code is supported."),
    text("jwks_url", "URL of a JSON Web Key Set."),
    text("jwks_ca_pem", "CA certificates for jwks_url (PEM)."),
    public(
        "jwks_pairs",
        FieldKind::Any,
        "Several key sets: a list of objects with jwks_url and, optionally, jwks_ca_pem.",
    ),
    Field::new(
        "provider_config",
        FieldKind::Any,
        "How the provider sends groups. `provider` is azure, gsuite, ibmisam or secureauth.",
    )
    .resent(),
    list("jwt_validation_pubkeys", "Public keys or certificates (PEM)."),
    text("bound_issuer", "Required issuer of tokens. By default oidc_discovery_url."),
    list(
        "jwt_supported_algs",
        "Accepted signature algorithms. By default all that the keys allow.",
    ),
    public("default_role", FieldKind::Name, "Role for logins that do not specify one."),
    Field::inert(
        "namespace_in_state",
        FieldKind::Boolean,
        "true",
        "The state always belongs to its namespace.",
    ),
    flag("skip_jwks_validation", "Save the configuration even if the provider does not answer."),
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
    pub(super) discovery_ca_pem: String,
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
    jwks_pairs: Vec<KeySet>,
    pub(super) provider: ProviderConfig,
    written: Written,
    /// The key file with which `provider` reads the directory of Google Workspace; empty if it does not.
    pub(super) gsuite_service_account: String,
}

impl Stored for Config {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended {
            format: FormatGate::JWT_PROVIDERS,
            members: &["jwks_pairs", "provider", "written"],
        },
        Appended { format: FormatGate::JWT_GOOGLE_WORKSPACE, members: &["gsuite_service_account"] },
    ];
}

#[derive(Clone, Serialize, Deserialize)]
struct KeySet {
    url: String,
    ca_pem: Option<String>,
}

impl KeySet {
    fn parse_all(given: Option<&Json>) -> Result<Vec<Self>, Refusal> {
        let pairs = match given {
            Some(Json::Array(pairs)) => pairs.as_slice(),
            Some(one) if one != "" => std::slice::from_ref(one),
            _ => &[],
        };
        let parse = |pair: &Json| {
            let ca_pem = match &pair["jwks_ca_pem"] {
                Json::Null => None,
                pem => Some(pem.as_str()?.to_owned()),
            };
            let url = pair["jwks_url"].as_str()?.to_owned();
            Some(Self { url, ca_pem })
        };
        let sets: Option<Vec<Self>> = pairs.iter().map(parse).collect();
        let sets = sets.filter(|sets| sets.len() <= KEY_SETS_MAX);
        sets.ok_or_else(|| {
            let text = format!(
                "invalid jwks_pairs: must be at most {KEY_SETS_MAX} objects with jwks_url and jwks_ca_pem"
            );
            Refusal::field("jwks_pairs", &text)
        })
    }

    fn show(&self) -> Json {
        let mut shown = json!({ "jwks_url": self.url });
        if let Some(pem) = &self.ca_pem {
            shown["jwks_ca_pem"] = pem.as_str().into();
        }
        shown
    }
}

const CONFIG: Singleton<Config> = Singleton::new("config");

impl Config {
    pub(super) fn load(ctx: &mut Context<'_>) -> Result<Arc<Self>, Refusal> {
        CONFIG.require(ctx, "could not load configuration")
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
    pub(super) fn sources(&self) -> Vec<Source> {
        let set = |url: &str, ca_pem: &str| {
            Source::Keys(Keys::Set(Document { url: url.to_owned(), ca_pem: ca_pem.to_owned() }))
        };
        if !self.discovery_url.is_empty() {
            vec![Source::Provider(self.issuer_as_provider())]
        } else if !self.jwks_url.is_empty() {
            vec![set(&self.jwks_url, &self.jwks_ca_pem)]
        } else if self.jwks_pairs.is_empty() {
            vec![Source::Keys(Keys::Pem(self.public_keys.clone()))]
        } else {
            let pairs = self.jwks_pairs.iter();
            pairs.map(|pair| set(&pair.url, pair.ca_pem.as_deref().unwrap_or_default())).collect()
        }
    }

    /// The configuration in a request. Only `namespace_in_state` outlasts a write.
    fn of(call: &Call, provider: ProviderConfig, known: Option<&Self>) -> Result<Self, Refusal> {
        let exact = |name| call.fields.text(name).unwrap_or_default();
        let text = |name| exact(name).trim().to_owned();
        let list = |name| Ok::<_, Refusal>(texts(&call.fields, name)?.unwrap_or_default());
        let response_types = list("oidc_response_types")?;
        if response_types.iter().any(|kind| kind != "code") {
            return Err(Refusal::field("oidc_response_types", "must be code"));
        }
        let mut written = Written::default();
        if !response_types.is_empty() {
            written.set("oidc_response_types", Some(response_types.into()));
        }
        if text("oidc_response_mode") == "query" {
            written.set("oidc_response_mode", Some("query".into()));
        }
        let namespace_in_state = call.fields.boolean("namespace_in_state");
        let config = Self {
            discovery_url: text("oidc_discovery_url"),
            discovery_ca_pem: exact("oidc_discovery_ca_pem").to_owned(),
            client_id: text("oidc_client_id"),
            client_secret: text("oidc_client_secret"),
            form_post: match text("oidc_response_mode").as_str() {
                "" | "query" => false,
                "form_post" => true,
                _ => {
                    let what = "must be query or form_post (invalid response_mode)";
                    return Err(Refusal::field("oidc_response_mode", what));
                }
            },
            jwks_url: text("jwks_url"),
            jwks_ca_pem: exact("jwks_ca_pem").to_owned(),
            public_keys: pem_list(&call.fields, "jwt_validation_pubkeys")?,
            bound_issuer: text("bound_issuer"),
            algorithms: list("jwt_supported_algs")?,
            default_role: text("default_role"),
            provider_config: Vec::new(),
            namespace_in_state: namespace_in_state
                .unwrap_or_else(|| known.is_none_or(|known| known.namespace_in_state)),
            jwks_pairs: KeySet::parse_all(call.fields.json("jwks_pairs"))?,
            provider,
            written,
            gsuite_service_account: String::new(),
        };
        config.check()?;
        Ok(config)
    }

    fn check(&self) -> Result<(), Refusal> {
        let has_pairs = !self.jwks_pairs.is_empty();
        let sources = [
            !self.discovery_url.is_empty(),
            !self.jwks_url.is_empty(),
            !self.public_keys.is_empty(),
            has_pairs,
        ];
        if sources.iter().filter(|given| **given).count() != 1 {
            let text = "exactly one of 'jwt_validation_pubkeys', 'jwks_url', 'jwks_pairs' or 'oidc_discovery_url' must be set";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        // A public client has an ID but no secret.
        if self.client_id.is_empty() && !self.client_secret.is_empty() {
            let text = "both 'oidc_client_id' and 'oidc_client_secret' must be set for OIDC";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        if !self.client_id.is_empty() && self.discovery_url.is_empty() {
            let text = "'oidc_discovery_url' must be set for OIDC";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        if has_pairs && !self.jwks_ca_pem.is_empty() {
            let text = "CA PEMs must be provided as part of the 'jwks_pairs'";
            return Err(Refusal::field("jwks_ca_pem", text));
        }
        if has_pairs && !self.bound_issuer.is_empty() {
            let text = "is not supported for use with 'jwks_pairs'; bind `iss` in the bound_claims of roles";
            return Err(Refusal::field("bound_issuer", text));
        }
        check_public_keys(&self.public_keys).map_err(|why| {
            Refusal::field("jwt_validation_pubkeys", &format!("{why} (error parsing public key)"))
        })?;
        let of_pairs = self.jwks_pairs.iter().filter_map(|pair| pair.ca_pem.as_ref());
        let own =
            [("oidc_discovery_ca_pem", &self.discovery_ca_pem), ("jwks_ca_pem", &self.jwks_ca_pem)];
        for (field, pem) in own.into_iter().chain(of_pairs.map(|pem| ("jwks_ca_pem", pem))) {
            holdfast_keys::check_ca_pem(pem.trim())
                .map_err(|why| Refusal::field(field, &format!("{why} (error checking {field})")))?;
        }
        let known = |name: &String| ALGORITHMS.contains(&name.as_str());
        if !self.algorithms.iter().all(known) {
            let what =
                format!("must be some of {} (invalid jwt_supported_algs)", ALGORITHMS.join(", "));
            return Err(Refusal::field("jwt_supported_algs", &what));
        }
        Ok(())
    }
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut reply = Reply::none();
    let (provider, key) = match ProviderConfig::parse(call.fields.json("provider_config")) {
        Err(why) if ctx.settings.compatibility.ignore_unsupported_fields => {
            reply = reply.warn(format!("provider_config was ignored: {why}"));
            (ProviderConfig::default(), String::new())
        }
        parsed => parsed?,
    };
    let known = CONFIG.load(ctx)?;
    let mut config = Config::of(call, provider, known.as_deref())?;
    config.gsuite_service_account = key;
    config.written.fit_format(ctx)?;
    if let Some(why) = &*ctx.lookup(&Check(config.sources()))? {
        let text = if config.discovery_url.is_empty() {
            format!("error checking jwks URL: {why}")
        } else {
            format!("error checking oidc discovery URL: {why}")
        };
        if !call.fields.boolean("skip_jwks_validation").unwrap_or(false) {
            return Err(Refusal::Invalid(text));
        }
        reply = reply.warn(text);
    } else if let Ok(provider) = config.provider()
        && ctx.lookup(&Discover(provider))?.authorization_endpoint.is_empty()
    {
        let text = "The issuer has no login page (authorization_endpoint), so only roles of type jwt will work.";
        reply = reply.warn(text);
    }
    if [&config.discovery_url, &config.jwks_url]
        .into_iter()
        .chain(config.jwks_pairs.iter().map(|pair| &pair.url))
        .any(|url| url.starts_with("http://"))
    {
        reply =
            reply.warn("The URL uses plain HTTP: who controls the network can log in as anyone.");
    }
    CONFIG.store(ctx, &config)?;
    Ok(reply)
}

/// Imports a record. The configuration is stored without asking the provider.
pub(super) fn put(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    if key != "config" {
        return import::put(ctx, key, data);
    }
    let (_, call) = import::request(ctx, key, described::<Description>(data)?.fields)?;
    let (provider, account) = ProviderConfig::parse(call.fields.json("provider_config"))?;
    let mut config = Config::of(&call, provider, None)?;
    config.gsuite_service_account = account;
    CONFIG.store(ctx, &config)
}

fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = CONFIG.load(ctx)?.ok_or(Refusal::NotFound)?;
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
        "jwks_pairs": config.jwks_pairs.iter().map(KeySet::show).collect::<Json>(),
        "provider_config": config.provider.show(),
    });
    InertFields::default().show(&REFUSED, &mut shown);
    let mut reply = Reply::json(shown);
    config.written.show(reply.data.get_or_insert_default(), &[]);
    Ok(reply)
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "config", |_, config: &Config| {
        HeldSecret::connection("config", [&config.client_secret, &config.gsuite_service_account])
    })
};
