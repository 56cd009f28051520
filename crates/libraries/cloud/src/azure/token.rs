//! An access token of Microsoft Entra ID, as any of its sources returns it.

use crate::Expiring;
use serde_json::Value as Json;
use std::time::{Duration, SystemTime};
use zeroize::Zeroizing;

/// Where a token comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// An application's client secret.
    Secret,
    /// A federated token in a file, such as that of a pod in AKS.
    Workload,
    /// The managed identity of App Service, Functions or Container Apps.
    AppService,
    /// The managed identity of a virtual machine.
    Machine,
}

impl Source {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Secret => "the client secret (AZURE_CLIENT_SECRET)",
            Self::Workload => "the workload identity (AZURE_FEDERATED_TOKEN_FILE)",
            Self::AppService => "the managed identity endpoint (IDENTITY_ENDPOINT)",
            Self::Machine => "the instance metadata service",
        }
    }
}

/// An access token. Has no `Debug`, because it is a secret.
pub struct Token {
    /// The bearer token.
    pub text: Zeroizing<String>,
    /// Where it comes from.
    pub source: Source,
}

impl Token {
    /// The token in a successful response. One without an expiry is not cached.
    #[must_use]
    pub fn parse(body: &[u8], source: Source) -> Option<Expiring<Self>> {
        let body: Json = serde_json::from_slice(body).ok()?;
        let text = body["access_token"].as_str();
        let text = text.filter(|text| !text.is_empty())?;
        // Managed identity endpoints send numbers as strings.
        let after = |start: SystemTime, name: &str| {
            let number = &body[name];
            let seconds = number.as_u64().or_else(|| number.as_str()?.parse().ok())?;
            start.checked_add(Duration::from_secs(seconds))
        };
        let expires = after(SystemTime::UNIX_EPOCH, "expires_on")
            .or_else(|| after(SystemTime::now(), "expires_in"));
        let text = Zeroizing::new(text.to_owned());
        Some(Expiring::new(Self { text, source }, expires))
    }
}
