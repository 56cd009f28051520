//! The configuration: the organization, the API, and the settings of issued tokens.

use crate::fields::{CustomMetadata, LOGIN_FIELDS, update_settings};
use crate::import::{self, Description};
use crate::short;
use crate::written_form::Written;
use holdfast_connectors::github_users::Api;
use holdfast_connectors::http::is_protected;
use holdfast_contract::fields::{number, text};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    BoxFuture, Call, Context, Field, Fields, Lookup, LookupError, Method, Refusal, Reply, Route,
    Stored, TokenSettings, Work, described, join,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::sync::Arc;

static FIELDS: [Field; 3 + LOGIN_FIELDS.len()] = join(
    [
        text("organization", "The organization whose members can log in."),
        number(
            "organization_id",
            "ID of the organization, which logins compare. GitHub is asked for it if it is not set.",
        ),
        text(
            "base_url",
            "URL of the API of a GitHub Enterprise Server, such as https://github.example.com/api/v3/.",
        ),
    ],
    LOGIN_FIELDS,
);

pub(super) static ROUTES: &[Route] = &[Route::new(
    "config",
    "The GitHub organization, and settings of issued tokens.",
    &FIELDS,
    &[Method::read(read), Method::write(write)],
)
.merges()];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Config {
    pub(super) organization: String,
    /// 0 in an imported configuration without one, until the first login.
    pub(super) organization_id: i64,
    base_url: String,
    pub(super) settings: TokenSettings,
    pub(super) alias_metadata: CustomMetadata,
    written: Written,
}

impl Stored for Config {
    const VERSION: u8 = 1;
}

pub(super) const CONFIG: Singleton<Config> = Singleton::new("config");

impl Config {
    pub(super) fn api(&self) -> Api {
        Api { base_url: self.base_url.clone() }
    }
}

/// The ID of an organization; otherwise the reason, for the operator who configures it.
#[derive(Clone, PartialEq)]
struct FindId(Api, String);

impl Lookup for FindId {
    type Answer = Result<i64, String>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            let found = self.0.organization_id(&self.1).await;
            Ok(found.map_err(|why| why.to_string()))
        })
    }
}

fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = CONFIG.load(ctx)?.ok_or(Refusal::NotFound)?;
    let mut reply = Reply::json(json!({
        "organization": config.organization,
        "organization_id": config.organization_id,
        "base_url": config.base_url,
    }));
    let data = reply.data.get_or_insert_default();
    config.settings.show(data);
    config.alias_metadata.show(data);
    config.written.show(data, &[]);
    Ok(reply)
}

fn base_url(given: &str) -> Result<String, Refusal> {
    if given.is_empty() {
        return Ok(String::new());
    }
    if !is_protected(given) || given.contains(['?', '#']) {
        let text = "must be a URL such as https://github.example.com/api/v3/, because users' tokens are sent there; unlike Vault, Holdfast refuses plain HTTP except on loopback";
        return Err(Refusal::field("base_url", text));
    }
    Ok(format!("{}/", short("base_url", given)?.trim_end_matches('/')))
}

fn updated(ctx: &Context<'_>, mut config: Config, fields: &Fields) -> Result<Config, Refusal> {
    if let Some(name) = fields.text("organization") {
        short("organization", name)?.clone_into(&mut config.organization);
    }
    if config.organization.is_empty() {
        return Err(Refusal::Invalid("organization is a required parameter".to_owned()));
    }
    if let Some(url) = fields.text("base_url") {
        config.base_url = base_url(url)?;
    }
    update_settings(&mut config.settings, fields)?;
    config.alias_metadata.update(fields)?;
    config.written.update(ctx, fields, &config.settings)?;
    match fields.integer("organization_id") {
        Some(..0) => return Err(Refusal::field("organization_id", "must not be negative")),
        Some(id) => config.organization_id = id,
        None => {}
    }
    Ok(config)
}

/// Imports a record. The configuration is stored without asking GitHub.
pub(super) fn put(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    if key != "config" {
        return import::put(ctx, key, data);
    }
    let (_, call) = import::request(ctx, key, described::<Description>(data)?.fields)?;
    let config = updated(ctx, Config::default(), &call.fields)?;
    CONFIG.store(ctx, &config)
}

/// Asks for the organization's ID and stores it, if it is not known yet.
pub(super) fn with_id(ctx: &mut Context<'_>, config: Arc<Config>) -> Result<Arc<Config>, Refusal> {
    if config.organization_id != 0 {
        return Ok(config);
    }
    let mut config = Arc::unwrap_or_clone(config);
    let found = ctx.lookup(&FindId(config.api(), config.organization.clone()))?;
    config.organization_id = (*found).clone().map_err(|why| {
        // Only the log says why: anyone can ask for a login.
        tracing::warn!(%why, "request to GitHub failed");
        Refusal::Upstream("unable to fetch the organization_id; set it in the config".to_owned())
    })?;
    CONFIG.store(ctx, &config)?;
    Ok(Arc::new(config))
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let known = CONFIG.load(ctx)?.unwrap_or_default();
    let mut config = updated(ctx, Config::clone(&known), fields)?;
    if config.organization_id == 0 {
        let found = ctx.lookup(&FindId(config.api(), config.organization.clone()))?;
        config.organization_id = (*found).clone().map_err(|why| {
            Refusal::Invalid(format!(
                "unable to fetch the organization_id, you must manually set it in the config: {why}"
            ))
        })?;
    }
    CONFIG.store(ctx, &config)?;
    if config.organization_id == known.organization_id
        && !config.organization.eq_ignore_ascii_case(&known.organization)
        && !fields.has("organization_id")
    {
        let text = "organization_id is unchanged, so the same members can log in. If this is another organization, write organization_id=0.";
        return Ok(Reply::none().warn(text));
    }
    Ok(Reply::none())
}
