//! Logs in with an identity of Google Cloud: the cluster gets a JWT that Google has signed.

use crate::config::duration;
use crate::error::Error;
use holdfast_cloud::google::Chain;
use serde_json::{Map, Value as Json, json};
use std::time::{Duration, SystemTime};
use zeroize::Zeroizing;

/// The default of a role's `max_jwt_exp`.
const LIFETIME: Duration = Duration::from_mins(15);

/// How a JWT is obtained. Has no `Debug`, because it can contain a key.
pub(crate) struct Settings {
    pub(crate) role: String,
    /// An identity token from the metadata server, instead of a JWT that is signed as the service account.
    pub(crate) is_gce: bool,
    /// The content of a credentials file, in place of the environment's.
    pub(crate) credentials: Option<Zeroizing<String>>,
    pub(crate) service_account: Option<String>,
    pub(crate) lifetime: Option<Duration>,
}

/// The fields of a login with the identity in the environment, from the arguments of `holdfast login`.
///
/// # Errors
/// When an argument is wrong, there are no credentials, or Google refuses.
pub async fn gcp_login(given: &Map<String, Json>) -> Result<Json, Error> {
    let known = ["role", "service_account", "credentials", "jwt_exp"];
    let is_known =
        |(key, value): (&String, &Json)| known.contains(&key.as_str()) && value.is_string();
    let [role, account, credentials, lifetime] =
        known.map(|name| given.get(name).and_then(Json::as_str));
    let Some(role) = role.filter(|_| given.iter().all(is_known)) else {
        return Err(Error::invalid(
            "gcp needs role=, and takes either jwt=, or service_account=, credentials= and jwt_exp= once each",
        ));
    };
    let wrong = || Error::invalid("jwt_exp must be a duration such as 15m");
    let lifetime = lifetime.map(|text| duration(text).ok_or_else(wrong));
    let chain = Chain::of_process();
    let settings = Settings {
        role: role.to_owned(),
        // As in Vault's CLI, a machine logs in with its identity token unless it is told otherwise.
        is_gce: account.is_none() && credentials.is_none() && !chain.has_file(),
        credentials: credentials.map(|text| Zeroizing::new(text.to_owned())),
        service_account: account.map(str::to_owned),
        lifetime: lifetime.transpose()?,
    };
    Box::pin(login(chain, &settings)).await
}

/// The fields of a login.
pub(super) async fn login(chain: Chain, settings: &Settings) -> Result<Json, Error> {
    let failed = |why: holdfast_cloud::Error| Error::invalid(why.to_string());
    let chain = match &settings.credentials {
        Some(text) => chain.with_credentials(text.clone()),
        None => chain,
    };
    let audience = format!("http://vault/{}", settings.role);
    let jwt = if settings.is_gce {
        let account = settings.service_account.as_deref().unwrap_or("default");
        chain.identity_token(account, &audience).await
    } else {
        let account = match &settings.service_account {
            Some(account) => Some(account.clone()),
            None => chain.email().await.map_err(failed)?,
        };
        let account = account.ok_or_else(|| {
            Error::invalid("the Google credentials name no service account; set service_account")
        })?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let expires = now.saturating_add(settings.lifetime.unwrap_or(LIFETIME));
        let claims = json!({ "aud": audience, "sub": account, "exp": expires.as_secs() });
        chain.sign_jwt(&account, &claims).await
    };
    let jwt = jwt.map_err(failed)?;
    Ok(json!({ "role": settings.role, "jwt": jwt.as_str() }))
}
