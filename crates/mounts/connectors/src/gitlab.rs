//! Variables of GitLab CI/CD. They are masked in job logs wherever GitLab can mask them.

use crate::http::{self, Request, Response};
use crate::not_found;
use crate::secret_store::{Content, Error, Secrets, confirm_deletion};
use reqwest::Method;
use reqwest::header::HeaderName;
use serde_json::{Value as Json, json};
use url::form_urlencoded::byte_serialize;
use zeroize::Zeroizing;

/// Minimum length in characters of a secret that is synced to GitLab without `allow_unmasked`. GitLab masks no
/// shorter value.
const MASKED_MIN: usize = 8;

/// The variables of a project or group. Has no `Debug`, because it contains a token.
#[derive(Clone, PartialEq, Eq)]
pub struct Variables {
    /// The address of the variables, such as `https://gitlab.com/api/v4/projects/ID/variables`.
    pub url: String,
    /// The token.
    pub token: Zeroizing<String>,
    /// The environments that see them; `*` for all.
    pub scope: String,
    /// Only pipelines of protected branches and tags see them.
    pub is_protected: bool,
    /// Values that GitLab cannot mask are written unmasked. Otherwise they are refused.
    pub allows_unmasked: bool,
    /// `env_var` or `file`. If empty, a variable keeps its type, and a new one gets GitLab's default.
    pub variable_type: String,
    /// Trusted CA certificates; empty for those of the operating system.
    pub ca_pem: String,
}

impl Variables {
    /// Sends a request for the variable with this name, or for all.
    async fn call(
        &self,
        method: Method,
        name: &str,
        body: Option<&Json>,
    ) -> Result<Response, http::Error> {
        let scope: String = byte_serialize(self.scope.as_bytes()).collect();
        let url = match name {
            "" => self.url.clone(),
            name => format!("{}/{name}?filter[environment_scope]={scope}", self.url),
        };
        let token = HeaderName::from_static("private-token");
        let request =
            Request::new(method, url).trust(&self.ca_pem).header(token, self.token.as_str());
        request.optional_json(body).send().await
    }
}

/// GitLab's rule for raw variables is Ruby's `\S{8,}`, in which only ASCII characters are white space.
fn can_be_masked(value: &str) -> bool {
    value.chars().count() >= MASKED_MIN && !value.contains([' ', '\t', '\n', '\x0b', '\x0c', '\r'])
}

impl Secrets for Variables {
    async fn read(&self, name: &str) -> Result<Content, Error> {
        let answer = self.call(Method::GET, name, None).await?;
        if not_found::in_gitlab(&answer) {
            return Ok(Content::Absent);
        }
        if answer.status == 404 {
            // If the variables can be listed, the token reaches them.
            let all = self.call(Method::GET, "", None).await?;
            if all.status == 404 {
                return Err(Error::NoAccess);
            }
            all.successful()?;
            return Ok(Content::Absent);
        }
        let mut found: Json = answer.successful()?.json()?;
        Ok(match found["value"].take() {
            Json::String(value) => Content::Value(Zeroizing::new(value)),
            // Somebody has hidden it.
            _ => Content::Changed("hidden".to_owned()),
        })
    }

    async fn write(
        &self,
        name: &str,
        value: &Zeroizing<String>,
        is_new: bool,
    ) -> Result<Content, Error> {
        let is_masked = can_be_masked(value);
        if !is_masked && !self.allows_unmasked {
            let text = "GitLab masks only values of at least 8 characters without spaces and line breaks; \
                        set allow_unmasked=true on the destination to sync others unmasked";
            return Err(Error::Value(text));
        }
        let mut body = json!({
            "key": name, "value": value.as_str(), "masked": is_masked, "raw": true,
            "protected": self.is_protected, "environment_scope": self.scope,
        });
        if !self.variable_type.is_empty() {
            body["variable_type"] = json!(self.variable_type);
        }
        let (method, path) = if is_new { (Method::POST, "") } else { (Method::PUT, name) };
        let answer = self.call(method, path, Some(&body)).await?;
        answer.successful()?;
        Ok(Content::Value(value.clone()))
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        let answer = self.call(Method::DELETE, name, None).await?;
        confirm_deletion(self, name, answer).await
    }
}
