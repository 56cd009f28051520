//! `provider_config`: identity providers that send a user's groups in a way of their own.

use super::claims::find;
use super::lookups::MemberObjects;
use super::role::Role;
use super::workspace;
use holdfast_connectors::http::is_protected;
use holdfast_connectors::jwt::Claims;
use holdfast_contract::{Context, Object, Refusal};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use url::Url;
use zeroize::Zeroizing;

const FIELD: &str = "provider_config";
const OWN_GROUPS: &str = "https://graph.microsoft.com/v1.0/me/getMemberObjects";
/// Tokens still name the retired Azure AD Graph. Microsoft Graph has the same route.
const RETIRED_HOSTS: [(&str, &str); 2] = [
    ("graph.windows.net", "graph.microsoft.com"),
    ("graph.microsoftazure.us", "graph.microsoft.us"),
];

/// The settings as JSON; empty if there are none.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct ProviderConfig(String);

impl ProviderConfig {
    /// Also returns the key for Google Workspace, which is never shown; empty if none is needed.
    pub(super) fn parse(given: Option<&Json>) -> Result<(Self, String), Refusal> {
        let wrong = |text: &str| Refusal::field(FIELD, &format!("invalid {FIELD}: {text}"));
        let mut settings: Object = match given {
            None => Object::new(),
            Some(Json::Object(settings)) => settings.clone(),
            Some(Json::Array(items)) if items.is_empty() => Object::new(),
            Some(Json::String(text)) if text.is_empty() => Object::new(),
            Some(other) => {
                let parsed = serde_json::from_str(other.as_str().unwrap_or_default());
                parsed.map_err(|_| wrong("must be an object"))?
            }
        };
        if settings.is_empty() {
            return Ok((Self::default(), String::new()));
        }
        let key = match settings.get("provider").and_then(Json::as_str) {
            Some("gsuite") => workspace::check(&settings).map_err(|why| wrong(&why))?,
            Some("azure" | "ibmisam" | "secureauth") => String::new(),
            _ => {
                return Err(wrong("'provider' must be azure, gsuite, ibmisam or secureauth"));
            }
        };
        settings.remove(workspace::KEY);
        Ok((Self(Json::Object(settings).to_string()), key))
    }

    pub(super) fn show(&self) -> Object {
        serde_json::from_str(&self.0).unwrap_or_default()
    }

    /// What separates the groups if the provider sends them in one string.
    pub(super) fn separator(&self) -> Option<char> {
        match self.show().get("provider")?.as_str()? {
            "secureauth" => Some(','),
            "ibmisam" => Some(' '),
            _ => None,
        }
    }

    /// Adds the groups from Microsoft Graph to verified claims. Entra ID leaves them out of the
    /// token if a user has more than 200.
    pub(super) fn add_groups(
        &self,
        ctx: &mut Context<'_>,
        claims: &mut Claims,
        role: &Role,
        access_token: &str,
        ca_pem: &str,
    ) -> Result<(), Refusal> {
        let Some(url) = self.groups_url(claims, &role.groups_claim) else {
            return Ok(());
        };
        if access_token.is_empty() {
            let text = "failed to fetch groups: Microsoft Graph requires an access token; send \
                        distributed_claim_access_token";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        let groups = ctx.lookup(&MemberObjects {
            url,
            access_token: Zeroizing::new(access_token.to_owned()),
            ca_pem: ca_pem.to_owned(),
        })?;
        let claim = role.groups_claim.trim_start_matches('/');
        claims.insert(claim.to_owned(), Json::from(groups.as_slice()));
        Ok(())
    }

    fn groups_url(&self, claims: &Claims, claim: &str) -> Option<String> {
        let settings = self.show();
        if claim.is_empty() || settings.get("provider")? != "azure" {
            return None;
        }
        if is_set(&settings, "fetch_groups") {
            return Some(OWN_GROUPS.to_owned());
        }
        if find(claims, claim).is_some_and(|groups| !groups.is_null()) {
            return None;
        }
        // A distributed claim: OpenID Connect Core 1.0, section 5.6.2.
        let source = claims.get("_claim_names")?.get(claim)?.as_str()?;
        let endpoint = claims.get("_claim_sources")?.get(source)?["endpoint"].as_str()?;
        let url = Url::parse(endpoint).ok().filter(|_| is_protected(endpoint))?;
        let mut hosts = RETIRED_HOSTS.iter();
        Some(match hosts.find(|(old, _)| url.host_str() == Some(old)) {
            Some((_, host)) => format!("https://{host}/v1.0{}", url.path()),
            None => url.into(),
        })
    }
}

pub(super) fn is_set(settings: &Object, name: &str) -> bool {
    let value = settings.get(name);
    value.is_some_and(|value| *value == true || *value == "true")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn access_token_goes_only_to_a_protected_source_of_groups() {
        let azure = json!({ "provider": "azure" });
        let always = json!({ "provider": "azure", "fetch_groups": true });
        let retired = "https://graph.windows.net/t/users/u/getMemberObjects";
        let current = "https://graph.microsoft.com/v1.0/t/users/u/getMemberObjects";
        for (settings, endpoint, expected) in [
            (&azure, retired, Some(current)),
            (&azure, "http://graph.example/groups", None),
            (&always, retired, Some(OWN_GROUPS)),
            (&json!({}), retired, None),
        ] {
            let claims = json!({
                "_claim_names": { "groups": "src1" },
                "_claim_sources": { "src1": { "endpoint": endpoint } },
            });
            let (config, _) = ProviderConfig::parse(Some(settings)).unwrap();
            let url = config.groups_url(claims.as_object().unwrap(), "groups");
            assert_eq!(url.as_deref(), expected, "{settings} {endpoint}");
        }
    }
}
