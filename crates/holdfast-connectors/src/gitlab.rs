//! Masked variables of GitLab CI/CD.

use crate::http::{self, Request, Response};
use crate::not_found;
use crate::secret_store::{Content, Error, Secrets, confirm_deletion};
use reqwest::Method;
use reqwest::header::HeaderName;
use serde_json::{Value as Json, json};
use url::form_urlencoded::byte_serialize;
use zeroize::Zeroizing;

/// Minimum length in bytes of a secret that is synced to GitLab, which masks no shorter value.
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
        let request = Request::new(method, url).trust(&self.ca_pem);
        let request = request.header(token, self.token.as_str());
        request.optional_json(body).send().await
    }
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
        if value.len() < MASKED_MIN || value.contains(char::is_whitespace) {
            let text =
                "GitLab masks only values of at least 8 characters without spaces and line breaks";
            return Err(Error::Value(text));
        }
        let body = json!({
            "key": name, "value": value.as_str(), "masked": true, "raw": true,
            "protected": self.is_protected, "environment_scope": self.scope,
        });
        let (method, path) = if is_new {
            (Method::POST, "")
        } else {
            (Method::PUT, name)
        };
        let answer = self.call(method, path, Some(&body)).await?;
        answer.successful()?;
        Ok(Content::Value(value.clone()))
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        let answer = self.call(Method::DELETE, name, None).await?;
        confirm_deletion(self, name, answer).await
    }
}
