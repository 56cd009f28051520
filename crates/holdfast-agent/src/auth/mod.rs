//! Logs in, with credentials that are read from files at each login.

pub(crate) mod aws;
mod azure;
mod envelope;
pub(crate) mod gcp;
mod keeper;
mod sinks;

use crate::config::{AutoAuth, Method};
use crate::connection::Connection;
use crate::error::Error;
use holdfast_client::{Auth, Client, Request, Response, Token};
use holdfast_text::LineEnds;
use serde_json::{Value as Json, json};
use std::path::Path;
use std::time::Duration;
use zeroize::Zeroizing;

pub(crate) use keeper::Keeper;
pub(crate) use sinks::Sinks;

/// Maximum size of an auto-auth credential file in bytes.
const BYTES_MAX: u64 = 64 * 1024;

/// The answer to a login.
pub(crate) enum LoggedIn {
    Token(Auth),
    /// The wrapped token, which is only for sinks.
    Wrapped(Json),
}

/// Logs in with one method. Credentials whose files were removed are remembered.
pub(crate) struct Authenticator {
    method: Method,
    mount: String,
    client: Client,
    connection: Connection,
    wrap_ttl: Option<Duration>,
    secret: Option<Zeroizing<String>>,
}

impl Authenticator {
    pub(crate) fn new(auth: AutoAuth, connection: &Connection) -> Result<Self, Error> {
        let mut connection = connection.clone();
        connection.namespace = Some(auth.namespace);
        let client = connection.client(auth.wrap_ttl)?;
        if let Method::Certificate {
            authority,
            certificate,
            key,
            ..
        } = &auth.method
        {
            connection.authority = authority.clone().or(connection.authority);
            if certificate.is_some() {
                connection.certificate.clone_from(certificate);
                connection.key.clone_from(key);
            }
        }
        Ok(Self {
            client,
            method: auth.method,
            mount: auth.mount,
            connection,
            wrap_ttl: auth.wrap_ttl,
            secret: None,
        })
    }

    /// Uses the token that the client has.
    pub(crate) fn with_token(client: Client) -> Self {
        let token = client.token_in_use().cloned();
        Self {
            method: Method::Token(token.unwrap_or_else(|| Token::new(""))),
            mount: String::new(),
            client,
            connection: Connection::default(),
            wrap_ttl: None,
            secret: None,
        }
    }

    /// The client without a token.
    pub(crate) const fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) async fn log_in(&mut self) -> Result<LoggedIn, Error> {
        let (route, body) = match &self.method {
            Method::Token(token) => return found(&self.client, token.clone()).await,
            Method::TokenFile(path) => {
                let token = Token::new(read(path)?.as_str());
                return found(&self.client, token).await;
            }
            Method::AppRole { role_id, .. } => {
                let role_id = read(role_id)?;
                let secret_id = self.secret_id().await?;
                let mut body = json!({ "role_id": role_id.as_str() });
                if let Some(secret_id) = secret_id {
                    body["secret_id"] = Json::from(secret_id.as_str());
                }
                ("login".to_owned(), body)
            }
            Method::Jwt {
                role,
                path,
                removes,
            } => {
                let jwt = remembered(path, *removes, &mut self.secret)?;
                let body = json!({ "role": role, "jwt": jwt.as_str() });
                ("login".to_owned(), body)
            }
            Method::Password {
                username,
                path,
                removes,
            } => {
                let password = remembered(path, *removes, &mut self.secret)?;
                let body = json!({ "password": password.as_str() });
                (format!("login/{username}"), body)
            }
            Method::Certificate { name, .. } => {
                // The files may have changed.
                self.client = self.connection.client(self.wrap_ttl)?;
                let body = name
                    .as_ref()
                    .map_or_else(|| json!({}), |name| json!({ "name": name }));
                ("login".to_owned(), body)
            }
            Method::Gcp(settings) => {
                let chain = holdfast_cloud::google::Chain::of_process();
                let login = Box::pin(gcp::login(chain, settings));
                ("login".to_owned(), login.await?)
            }
            Method::Azure(role, token) => ("login".to_owned(), azure::login(role, token).await?),
            Method::Aws {
                role,
                region,
                header_value,
                keys,
            } => {
                let chain = holdfast_cloud::aws::Chain::of_process();
                let header = header_value.as_deref();
                let body = aws::login(&chain, role, region, header, keys.as_ref()).await?;
                ("login".to_owned(), body)
            }
        };
        let request = Request::post(&format!("{}/{route}", self.mount), body);
        let response = self
            .client
            .call(request)
            .await
            .map_err(Error::call("log in"))?;
        logged_in(response)
    }

    /// The secret ID of an AppRole. Its file may contain a token that wraps it.
    async fn secret_id(&mut self) -> Result<Option<Zeroizing<String>>, Error> {
        let Method::AppRole {
            secret_id: Some(path),
            removes,
            wrapped_by,
            ..
        } = &self.method
        else {
            return Ok(None);
        };
        let Some(creator) = wrapped_by.as_deref().filter(|_| path.exists()) else {
            let remembered = remembered(path, *removes, &mut self.secret);
            return remembered.map(Some).map_err(|error| match error {
                Error::Invalid(text) if !path.exists() => Error::invalid(format!(
                    "{text}: `holdfast write --force --field secret_id {}/role/ROLE/secret-id > {}`",
                    self.mount,
                    path.display()
                )),
                error => error,
            });
        };
        let wrapping = read(path)?;
        let secret_id = self.unwrapped(&wrapping, creator).await;
        // Without an answer, the token can still be used.
        let is_unanswered = matches!(
            &secret_id,
            Err(Error::Call { source, .. }) if source.status().is_none_or(|status| status >= 500)
        );
        if *removes && !is_unanswered {
            remove(path);
        }
        self.secret = Some(secret_id?);
        Ok(self.secret.clone())
    }

    /// The secret ID that a token wraps, if this path has created the token.
    async fn unwrapped(&self, wrapping: &str, creator: &str) -> Result<Zeroizing<String>, Error> {
        let body = json!({ "token": wrapping });
        let found = self.client.write("sys/wrapping/lookup", body).await;
        let found = found.map_err(Error::call("look up the token that wraps the secret ID"))?;
        let data = found.and_then(|secret| secret.data).unwrap_or_default();
        if data.get("creation_path").and_then(Json::as_str) != Some(creator) {
            return Err(Error::invalid(
                "the token in secret_id_file_path was not created by secret_id_response_wrapping_path; somebody may have \
                 read the secret ID",
            ));
        }
        let client = self.client.with_token(Token::new(wrapping));
        let unwrapped = client.write("sys/wrapping/unwrap", json!({})).await;
        let unwrapped = unwrapped.map_err(Error::call("unwrap the secret ID"))?;
        let data = unwrapped.and_then(|secret| secret.data).unwrap_or_default();
        let secret_id = data.get("secret_id").and_then(Json::as_str);
        Ok(Zeroizing::new(secret_id.unwrap_or_default().to_owned()))
    }
}

/// What the answer to a login contains.
fn logged_in(response: Response) -> Result<LoggedIn, Error> {
    if response.is_wrapped() {
        let info = response
            .body
            .and_then(|mut body| body.get_mut("wrap_info").map(Json::take));
        return Ok(LoggedIn::Wrapped(info.unwrap_or_default()));
    }
    let secret = response.secret().map_err(Error::call("log in"))?;
    let auth = secret.and_then(|secret| secret.auth).map(LoggedIn::Token);
    auth.ok_or_else(|| Error::invalid("cannot log in: the response has no token"))
}

/// What a token that exists is good for.
async fn found(client: &Client, token: Token) -> Result<LoggedIn, Error> {
    let found = client
        .with_token(token.clone())
        .token_auth()
        .lookup_self()
        .await;
    let found = found.map_err(Error::call("use the token"))?;
    Ok(LoggedIn::Token(Auth {
        client_token: token,
        accessor: String::new(),
        policies: Vec::new(),
        lease_duration: found.get("ttl").and_then(Json::as_u64).unwrap_or(0),
        renewable: found
            .get("renewable")
            .and_then(Json::as_bool)
            .unwrap_or(false),
    }))
}

/// Reads a credential, and removes its file if asked to. Without a file, the one that was read last is used.
fn remembered(
    path: &Path,
    removes: bool,
    last: &mut Option<Zeroizing<String>>,
) -> Result<Zeroizing<String>, Error> {
    match read(path) {
        Ok(new) => {
            if removes {
                remove(path);
            }
            *last = Some(new.clone());
            Ok(new)
        }
        Err(error) => last.clone().ok_or_else(|| {
            if !removes || path.exists() {
                return error;
            }
            Error::invalid(format!(
                "{} is missing; the agent deletes it after a login. Write a new one",
                path.display()
            ))
        }),
    }
}

fn remove(path: &Path) {
    if let Err(error) = std::fs::remove_file(path) {
        let path = path.display();
        tracing::warn!(%path, %error, "cannot remove the credential file");
    }
}

/// Reads a short text without white space around it.
fn read(path: &Path) -> Result<Zeroizing<String>, Error> {
    let shown = path.display();
    let failed = Error::io(format!("read {shown}"));
    if std::fs::metadata(path).map_err(&failed)?.len() > BYTES_MAX {
        return Err(Error::invalid(format!(
            "{shown} is too large for a credential"
        )));
    }
    let text = holdfast_text::read_with(path, LineEnds::Keep).map_err(failed)?;
    if text.trim().is_empty() {
        return Err(Error::invalid(format!("{shown} is empty")));
    }
    Ok(Zeroizing::new(text.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credential_can_be_saved_on_windows() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [&b"\xef\xbb\xbfid\r\n"[..], b"\xff\xfei\0d\0\r\0\n\0"] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(read(file.path()).unwrap().as_str(), "id");
        }
    }

    #[test]
    fn removed_credential_is_remembered() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret-id");
        let mut last = None;
        let missing = remembered(&path, true, &mut last).unwrap_err();
        assert!(missing.to_string().contains("deletes it after a login"));
        let missing = remembered(&path, false, &mut last).unwrap_err();
        assert!(missing.to_string().contains("cannot read"));
        std::fs::write(&path, "one\n").unwrap();
        assert_eq!(remembered(&path, true, &mut last).unwrap().as_str(), "one");
        assert!(!path.exists());
        assert_eq!(remembered(&path, true, &mut last).unwrap().as_str(), "one");
        std::fs::write(&path, "two").unwrap();
        assert_eq!(remembered(&path, false, &mut last).unwrap().as_str(), "two");
        assert!(path.exists());
    }
}
