//! Manages accounts of RabbitMQ through the HTTP API of its management plugin.

use crate::http::{self, Request, Response};
use reqwest::Method;
use serde_json::{Value as Json, json};
use url::Url;
use zeroize::Zeroizing;

/// A server, or a cluster of them. Has no `Debug`, because it contains a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Server {
    /// The address of the management plugin, such as `https://rabbit.example:15671`.
    pub uri: String,
    /// An account with the tag `administrator`.
    pub username: String,
    /// Its password.
    pub password: Zeroizing<String>,
}

/// Regular expressions for the names of queues and exchanges that an account may use in a virtual host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// The virtual host.
    pub vhost: String,
    /// What the account can create and delete; ignored for topics.
    pub configure: String,
    /// What it can publish to.
    pub write: String,
    /// What it can consume from.
    pub read: String,
    /// The exchange whose routing keys these expressions are for; `None` if they are for names.
    pub topics_of: Option<String>,
}

/// An account to create. Has no `Debug`, because it contains a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Account {
    /// Its name.
    pub name: String,
    /// Its password.
    pub password: Zeroizing<String>,
    /// Tags for the management plugin, separated by commas.
    pub tags: String,
    /// What it can use.
    pub permissions: Vec<Permission>,
}

/// Why a request failed. The text contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The address is not valid.
    #[error("connection_uri must be a URL such as https://HOST:15671, without name and password")]
    Uri,
    /// No answer.
    #[error(transparent)]
    Http(#[from] http::Error),
    /// The password is wrong, or the account has too few rights.
    #[error(
        "RabbitMQ does not accept the username and password, or the account is not an administrator"
    )]
    NoAdministrator,
    /// The server does not accept a change.
    #[error("RabbitMQ does not accept {what} (status {status})")]
    Refused {
        /// What was changed.
        what: &'static str,
        /// The HTTP status.
        status: u16,
    },
}

impl Server {
    /// The address of a resource.
    fn url(&self, path: &[&str]) -> Result<Url, Error> {
        let mut url = Url::parse(&self.uri).map_err(|_| Error::Uri)?;
        let is_plain = url.username().is_empty() && url.password().is_none();
        if !matches!(url.scheme(), "https" | "http") || !is_plain || url.query().is_some() {
            return Err(Error::Uri);
        }
        url.path_segments_mut().map_err(|()| Error::Uri)?.pop_if_empty().push("api").extend(path);
        Ok(url)
    }

    /// Whether requests to this server are encrypted.
    pub fn is_encrypted(&self) -> Result<bool, Error> {
        Ok(self.url(&[])?.scheme() == "https")
    }

    async fn send(
        &self,
        method: Method,
        path: &[&str],
        body: Option<&Json>,
    ) -> Result<Response, Error> {
        let mut request =
            Request::new(method, self.url(path)?).basic(&self.username, &self.password);
        if let Some(body) = body {
            request = request.json(body);
        }
        let answer = request.send().await?;
        match answer.status {
            401 | 403 => Err(Error::NoAdministrator),
            _ => Ok(answer),
        }
    }

    async fn put(&self, what: &'static str, path: &[&str], body: &Json) -> Result<(), Error> {
        let status = self.send(Method::PUT, path, Some(body)).await?.status;
        if (200..300).contains(&status) {
            return Ok(());
        }
        Err(Error::Refused { what, status })
    }

    /// Checks address, name and password.
    ///
    /// # Errors
    /// When the server does not answer, or the account is not an administrator.
    pub async fn check(&self) -> Result<(), Error> {
        let answer = self.send(Method::GET, &["whoami"], None).await?;
        let tags = answer.successful()?.json::<Json>()?["tags"].take();
        // Older versions join the tags with commas.
        let is_administrator = match &tags {
            Json::Array(tags) => tags.iter().any(|tag| tag == "administrator"),
            tags => tags
                .as_str()
                .is_some_and(|tags| tags.split(',').any(|tag| tag.trim() == "administrator")),
        };
        if is_administrator { Ok(()) } else { Err(Error::NoAdministrator) }
    }

    /// Creates an account. Can be repeated.
    ///
    /// # Errors
    /// When the server does not answer, or refuses a part of it. The account may then exist with fewer permissions.
    pub async fn create(&self, account: &Account) -> Result<(), Error> {
        let name = account.name.as_str();
        let user = json!({ "password": account.password.as_str(), "tags": account.tags });
        self.put("the account", &["users", name], &user).await?;
        for permission in &account.permissions {
            let mut body = json!({ "write": permission.write, "read": permission.read });
            let kind = if let Some(exchange) = &permission.topics_of {
                body["exchange"] = json!(exchange);
                "topic-permissions"
            } else {
                body["configure"] = json!(permission.configure);
                "permissions"
            };
            let what = "a permission; does the virtual host exist?";
            self.put(what, &[kind, &permission.vhost, name], &body).await?;
        }
        Ok(())
    }

    /// Removes an account and closes its connections. Succeeds if there is none.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        let status = self.send(Method::DELETE, &["users", name], None).await?.status;
        if (200..300).contains(&status) {
            return Ok(());
        }
        if status == 404 {
            // A wrong address gives the same status.
            return self.check().await;
        }
        let what = "the removal of the account";
        Err(Error::Refused { what, status })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(uri: &str) -> Server {
        Server { uri: uri.to_owned(), username: String::new(), password: Zeroizing::default() }
    }

    #[test]
    fn names_are_single_components_of_addresses() {
        let path = ["permissions", "/", "a/b?c"];
        for uri in ["https://h:1/rabbit", "https://h:1/rabbit/"] {
            let url = server(uri).url(&path).unwrap();
            assert_eq!(url.as_str(), "https://h:1/rabbit/api/permissions/%2F/a%2Fb%3Fc");
        }
    }

    #[test]
    fn invalid_addresses_are_refused() {
        for uri in ["", "h:1", "amqp://h", "https://u:canary@h", "https://h/?x"] {
            assert_eq!(server(uri).is_encrypted(), Err(Error::Uri), "{uri}");
        }
    }
}
