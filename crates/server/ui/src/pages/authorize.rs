//! Logins to other applications, which send their users to this page. Holdfast is their identity provider.
//!
//! The parameters of the request stay in the page's address. First of all, the API checks the address of the application:
//! nobody is sent to an unknown one.

use crate::api::{Ask, Client, Failure};
use crate::browser::Browser;
use crate::frame::{Tab, forward};
use crate::reply::{Reply, redirect};
use askama::Template;
use serde_json::{Map, Value as Json, json};
use url::{Url, form_urlencoded};

/// What the API needs of a request.
const PARAMETERS: [&str; 9] = [
    "client_id",
    "redirect_uri",
    "response_type",
    "scope",
    "state",
    "nonce",
    "max_age",
    "code_challenge",
    "code_challenge_method",
];

/// A provider, and its namespace without slashes around it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Provider<'a> {
    namespace: &'a str,
    name: &'a str,
}

/// The provider whose page has this path after `vault/`.
pub(crate) fn provider(path: &str) -> Option<Provider<'_>> {
    let path = path.strip_suffix("/authorize")?;
    let (namespace, name) = path.rsplit_once("identity/oidc/provider/")?;
    let is_whole = namespace.is_empty() || namespace.ends_with('/');
    (is_whole && !name.contains('/'))
        .then(|| Provider { namespace: namespace.trim_matches('/'), name })
}

#[derive(Template)]
#[template(path = "authorize.html")]
struct Authorize<'a> {
    client: &'a str,
    name: &'a str,
    address: &'a str,
    sign_in: String,
    form_token: String,
}

pub(crate) async fn answer(
    browser: &Browser<'_>,
    provider: Provider<'_>,
) -> Result<Reply, Failure> {
    let query = &browser.query;
    // Users of other namespaces are unknown to the provider.
    let session = browser.session.as_ref();
    let session = session.filter(|session| session.namespace == provider.namespace);
    let api = Client {
        api: browser.api,
        token: session.map_or("", |session| session.token.as_str()),
        namespace: provider.namespace,
    };
    let path = format!("identity/oidc/provider/{}", provider.name);
    let check = format!("{path}/client");
    let check = Ask::new("GET", &check)
        .query("client_id", query.get("client_id"))
        .query("redirect_uri", query.get("redirect_uri"));
    let checked = api.send(check).await?;
    let client = checked["data"]["name"].as_str().unwrap_or_default();

    let prompts: Vec<&str> = query.get("prompt").split(' ').collect();
    let needs_login = prompts.contains(&"login") || query.get("max_age") == "0";
    let is_known = checked["data"]["authenticated"] == true && !needs_login;
    let session = session.filter(|_| is_known);
    if prompts.contains(&"none") {
        let error = match session {
            Some(_) => "interaction_required",
            None => "login_required",
        };
        return lead_back(browser, client, &json!({ "error": error }));
    }
    let Some(session) = session else {
        return Ok(redirect(&sign_in(browser, provider)));
    };
    if !browser.is_post {
        let page = Authorize {
            client,
            name: &session.name,
            address: &browser.address,
            sign_in: sign_in(browser, provider),
            form_token: browser.form_token(),
        };
        return browser.page("Log in", Tab::Alone, &page);
    }
    let given: Map<String, Json> =
        PARAMETERS.map(|name| (name.to_owned(), Json::from(query.get(name)))).into_iter().collect();
    let answer = match api.write(&format!("{path}/authorize"), given.into()).await {
        Err(failure) if failure.data["error"].is_string() => failure.data,
        answer => answer?,
    };
    if answer["error"] == "max_age_violation" {
        return Ok(redirect(&sign_in(browser, provider)));
    }
    lead_back(browser, client, &answer)
}

/// The address of the sign-in page, which leads back to this one.
fn sign_in(browser: &Browser<'_>, provider: Provider<'_>) -> String {
    let encode = |fields: Vec<(&str, &str)>| {
        form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
    };
    // Signing in does what `prompt` asks for. The user then needs a minute to confirm, whatever `max_age` is.
    let fields = browser.query.below("").map(|(name, value)| match (name, value.parse::<u8>()) {
        ("max_age", Ok(..60)) => (name, "60"),
        _ => (name, value),
    });
    let fields = encode(fields.filter(|(name, _)| *name != "prompt").collect());
    let page = browser.address.split('?').next().unwrap_or_default();
    let next = format!("{page}?{fields}");
    let fields = encode(vec![("next", next.as_str()), ("namespace", provider.namespace)]);
    format!("/ui/sign-in?{fields}")
}

/// Sends the browser back to the application, with the API's answer.
fn lead_back(browser: &Browser<'_>, client: &str, answer: &Json) -> Result<Reply, Failure> {
    let mut url = Url::parse(browser.query.get("redirect_uri"))
        .map_err(|_| Failure::invalid("redirect_uri is not a URL."))?;
    let names = ["code", "error", "error_description"].into_iter();
    let given = names.filter_map(|name| Some((name, answer[name].as_str()?)));
    let state = Some(("state", browser.query.get("state")));
    let state = state.filter(|(_, state)| !state.is_empty());
    url.query_pairs_mut().extend_pairs(given.chain(state));
    // A page, not a redirect: browsers let forms lead only to this site.
    Ok(forward(url.as_str(), client))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_names_namespace_and_provider() {
        for (namespace, path) in [
            ("", "identity/oidc/provider/main/authorize"),
            ("a/b", "a/b/identity/oidc/provider/main/authorize"),
        ] {
            let name = "main";
            assert_eq!(provider(path), Some(Provider { namespace, name }));
        }
        for other in [
            "auth/oidc/oidc/callback",
            "myidentity/oidc/provider/main/authorize",
            "identity/oidc/provider/a/b/authorize",
        ] {
            assert_eq!(provider(other), None, "{other}");
        }
    }
}
