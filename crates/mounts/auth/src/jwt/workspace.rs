//! The provider `gsuite`. Google's ID tokens contain no groups, so they are read from the directory
//! of Google Workspace.

use super::claims::User;
use super::config::Config;
use super::lookups::unavailable;
use super::provider::is_set;
use super::role::Role;
use holdfast_connectors::google::KeyFile;
use holdfast_connectors::http::is_protected;
use holdfast_connectors::jwt::Claims;
use holdfast_connectors::workspace::{Directory, Error};
use holdfast_contract::{BoxFuture, Context, Lookup, LookupError, Object, Refusal, Work};
use serde_json::Value as Json;
use zeroize::Zeroizing;

/// The member of `provider_config` with the key file.
pub(super) const KEY: &str = "gsuite_service_account";

fn text<'a>(settings: &'a Object, name: &str) -> &'a str {
    settings.get(name).and_then(Json::as_str).unwrap_or_default()
}

/// Terraform sends the number as a string.
fn depth(settings: &Object) -> Option<u64> {
    match settings.get("groups_recurse_max_depth") {
        None => Some(0),
        Some(Json::String(number)) => number.parse().ok(),
        Some(number) => number.as_u64(),
    }
}

/// Validates the settings. Returns the key file, which is empty if nothing is fetched.
pub(super) fn check(settings: &Object) -> Result<String, String> {
    if !is_set(settings, "fetch_groups") && !is_set(settings, "fetch_user_info") {
        return Ok(String::new());
    }
    let key = text(settings, KEY);
    KeyFile::parse(key).map_err(|why| {
        format!(
            "{KEY}: {why}; a path, impersonate_principal and the node's own credentials are not \
             supported"
        )
    })?;
    if depth(settings).is_none() {
        return Err("groups_recurse_max_depth must be 0 or a positive integer".to_owned());
    }
    let endpoint = text(settings, "gsuite_endpoint");
    if !endpoint.is_empty() && !is_protected(endpoint) {
        return Err("gsuite_endpoint must be a URL such as https://HOST".to_owned());
    }
    Ok(key.to_owned())
}

/// Adds the directory's groups and attributes to claims that are within the role's bounds.
pub(super) fn add_claims(
    ctx: &mut Context<'_>,
    config: &Config,
    role: &Role,
    claims: &mut Claims,
) -> Result<(), Refusal> {
    if config.gsuite_service_account.is_empty() {
        return Ok(());
    }
    // The login is refused later if there is no name.
    let Some(user) = User::name_in(claims, role) else {
        return Ok(());
    };
    let settings = config.provider.show();
    let has_groups = is_set(&settings, "fetch_groups") && !role.groups_claim.is_empty();
    let schemas = if is_set(&settings, "fetch_user_info") {
        text(&settings, "user_custom_schemas")
    } else {
        ""
    };
    if !has_groups && schemas.is_empty() {
        return Ok(());
    }
    let fetch = Fetch {
        directory: Directory {
            key_file: Zeroizing::new(config.gsuite_service_account.clone()),
            administrator: text(&settings, "gsuite_admin_impersonate").to_owned(),
            endpoint: text(&settings, "gsuite_endpoint").to_owned(),
            ca_pem: config.discovery_ca_pem.clone(),
        },
        user: user.to_owned(),
        groups_claim: has_groups.then(|| role.groups_claim.trim_start_matches('/').to_owned()),
        domain: text(&settings, "domain").to_owned(),
        depth: depth(&settings).unwrap_or(0),
        schemas: schemas.to_owned(),
    };
    let fetched = ctx.lookup(&fetch)?;
    claims.extend((*fetched).clone());
    Ok(())
}

/// What the directory knows about a user, as claims.
#[derive(Clone, PartialEq)]
struct Fetch {
    directory: Directory,
    user: String,
    /// The claim that gets the groups; `None` if they are not needed.
    groups_claim: Option<String>,
    domain: String,
    depth: u64,
    /// Empty if no attributes are needed.
    schemas: String,
}

impl Fetch {
    async fn claims(&self) -> Result<Claims, Error> {
        let session = self.directory.open().await?;
        let mut claims = Claims::new();
        if !self.schemas.is_empty() {
            claims = session.attributes(&self.user, &self.schemas).await?;
        }
        if let Some(claim) = &self.groups_claim {
            let groups = session.groups(&self.user, &self.domain, self.depth).await?;
            claims.insert(claim.clone(), Json::from(groups));
        }
        Ok(claims)
    }
}

impl Lookup for Fetch {
    type Answer = Claims;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async { self.claims().await.map_err(unavailable) })
    }
}
