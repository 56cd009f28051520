//! A credentials file: a service account key, a configuration of workload identity federation, or
//! the login of a user.

use super::{ALL_APIS, unavailable};
use crate::Error;
use reqsign_core::{Context, ProvideCredential as _};
use reqsign_google::{Credential, ServiceAccountTokenCredentialProvider, StaticCredentialProvider};
use serde::Deserialize;
use serde::de::IgnoredAny;
use zeroize::Zeroizing;

const TYPES: [&str; 4] =
    ["service_account", "external_account", "impersonated_service_account", "authorized_user"];

/// Has no `Debug`, because it can contain a key.
pub(super) struct File {
    text: Zeroizing<String>,
    /// Names the file in errors and in the log.
    pub(super) source: &'static str,
    pub(super) facts: Facts,
}

/// The members that the library does not return, or ignores.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Facts {
    #[serde(rename = "type")]
    kind: String,
    pub(super) project_id: Option<String>,
    pub(super) universe_domain: Option<String>,
    client_email: Option<String>,
    token_uri: Option<String>,
    service_account_impersonation_url: Option<String>,
    credential_source: Subject,
}

#[derive(Default, Deserialize)]
struct Subject {
    executable: Option<IgnoredAny>,
}

impl File {
    pub(super) fn parse(source: &'static str, text: Zeroizing<String>) -> Result<Self, Error> {
        // The parser's error is discarded, because it may quote the key.
        let facts = serde_json::from_str::<Facts>(&text).ok();
        let Some(facts) = facts.filter(|facts| TYPES.contains(&facts.kind.as_str())) else {
            let why = format!("it must be JSON whose type is one of {}", TYPES.join(", "));
            return Err(unavailable(source, why));
        };
        if facts.credential_source.executable.is_some() {
            let why = "credential_source.executable is not supported; use a file or a URL";
            return Err(unavailable(source, why));
        }
        Ok(Self { text, source, facts })
    }

    /// The service account. Users and federated principals have none, unless they impersonate one.
    pub(super) fn email(&self) -> Option<String> {
        let Some(url) = &self.facts.service_account_impersonation_url else {
            return self.facts.client_email.clone();
        };
        let (_, rest) = url.rsplit_once("/serviceAccounts/")?;
        let email = rest.strip_suffix(":generateAccessToken")?;
        Some(email.replace("%40", "@"))
    }

    /// Exchanges the file for an access token.
    pub(super) async fn exchange(
        &self,
        context: &Context,
    ) -> reqsign_core::Result<Option<Credential>> {
        let provider = StaticCredentialProvider::new(self.text.as_str()).with_scope(ALL_APIS);
        if self.facts.kind != "service_account" {
            return Box::pin(provider.provide_credential(context)).await;
        }
        let mut provider =
            ServiceAccountTokenCredentialProvider::from_provider(provider).with_scope(ALL_APIS);
        if let Some(uri) = &self.facts.token_uri {
            provider = provider.with_token_uri(uri.as_str())?;
        }
        Box::pin(provider.provide_credential(context)).await
    }
}
