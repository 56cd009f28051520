//! Questions to identity providers.

use holdfast_connectors::http::{Error, Request};
use holdfast_connectors::jwt::{self, Claims, Keys};
use holdfast_connectors::oidc::{Device, Grant, Granted, Metadata, Provider};
use holdfast_contract::{BoxFuture, Lookup, LookupError, Work};
use serde::Deserialize;
use serde_json::json;
use std::fmt::Display;
use zeroize::Zeroizing;

/// Where the keys for tokens come from.
#[derive(Clone, PartialEq)]
pub(super) enum Source {
    Keys(Keys),
    /// The keys of a provider, found by its metadata.
    Provider(Provider),
}

impl Source {
    async fn keys(&self) -> Result<Keys, Error> {
        match self {
            Self::Keys(keys) => Ok(keys.clone()),
            Self::Provider(provider) => provider.keys().await,
        }
    }
}

/// Logs a failed request, and returns an error without its reason. Only the log says why: anyone
/// can ask for a login.
pub(super) fn unavailable(error: impl Display) -> LookupError {
    tracing::warn!(%error, "request to the identity provider failed");
    LookupError::Failed("the identity provider does not answer as expected".to_owned())
}

/// The claims of a token, if one of the keys has signed it.
#[derive(Clone, PartialEq)]
pub(super) struct Verify {
    pub(super) token: Zeroizing<String>,
    pub(super) sources: Vec<Source>,
    pub(super) algorithms: Vec<String>,
}

impl Lookup for Verify {
    type Answer = Option<Claims>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            // A key set that is unavailable must not keep the users of the others out.
            let mut result = Ok(None);
            for source in &self.sources {
                let verified = async {
                    jwt::verify(&self.token, &source.keys().await?, &self.algorithms).await
                };
                match verified.await {
                    Ok(Some(claims)) => return Ok(Some(claims)),
                    Ok(None) => {}
                    Err(why) => result = Err(unavailable(why)),
                }
            }
            result
        })
    }
}

/// Whether the keys can be fetched; otherwise the reason, for the operator who configures them.
#[derive(Clone, PartialEq)]
pub(super) struct Check(pub(super) Vec<Source>);

impl Lookup for Check {
    type Answer = Option<String>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            for source in &self.0 {
                let found = match source.keys().await {
                    Ok(Keys::Set(document)) => document.find(|_| Some(())).await.map(drop),
                    found => found.map(drop),
                };
                if let Err(why) = found {
                    return Ok(Some(why.to_string()));
                }
            }
            Ok(None)
        })
    }
}

/// The provider's metadata.
#[derive(Clone, PartialEq)]
pub(super) struct Discover(pub(super) Provider);

impl Lookup for Discover {
    type Answer = Metadata;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async { self.0.metadata().await.map_err(unavailable) })
    }
}

/// Exchanges what a user brought from the provider for claims.
#[derive(Clone, PartialEq)]
pub(super) struct Exchange(pub(super) Provider, pub(super) Grant);

impl Lookup for Exchange {
    type Answer = Granted;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async { self.0.exchange(&self.1).await.map_err(unavailable) })
    }
}

/// Starts a device flow with these scopes.
#[derive(Clone, PartialEq)]
pub(super) struct StartDevice(pub(super) Provider, pub(super) String);

impl Lookup for StartDevice {
    type Answer = Option<Device>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async { self.0.device(&self.1).await.map_err(unavailable) })
    }
}

/// The IDs of a user's groups, from Microsoft Graph.
#[derive(Clone, PartialEq)]
pub(super) struct MemberObjects {
    pub(super) url: String,
    pub(super) access_token: Zeroizing<String>,
    pub(super) ca_pem: String,
}

impl Lookup for MemberObjects {
    type Answer = Vec<String>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        #[derive(Deserialize)]
        struct Groups {
            value: Vec<String>,
        }
        Box::pin(async {
            let request = Request::post(&self.url)
                .trust(&self.ca_pem)
                .bearer(&self.access_token)
                .idempotent()
                .json(&json!({ "securityEnabledOnly": false }));
            let answer = request.send().await;
            let groups = answer.and_then(|answer| answer.successful()?.json::<Groups>());
            Ok(groups.map_err(unavailable)?.value)
        })
    }
}
