//! Logs in, with credentials that are read from files at each login.

pub(crate) mod aws;
mod azure;
mod envelope;
pub(crate) mod gcp;
mod keeper;
pub(crate) mod once;
mod sinks;

use crate::config::{AutoAuth, Method};
use crate::connection::Connection;
use crate::error::Error;
use holdfast_client::{
    AppRole, Auth, Cert, Client, Jwt, LoginMethod as _, SdkError, Token, Userpass,
};
use holdfast_text::LineEnds;
use serde_json::Value as Json;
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

impl LoggedIn {
    fn despite(error: SdkError) -> Result<Self, Error> {
        match error.wrap_info() {
            Some(info) => Ok(Self::Wrapped(info.expose_json().clone())),
            None => Err(Error::sdk("log in")(error)),
        }
    }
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
        let client = connection.client(auth.wrap_ttl)?.with_lockout_protection();
        if let Method::Certificate { authority, certificate, key, .. } = &auth.method {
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
        if matches!(self.method, Method::Certificate { .. }) {
            // The files may have changed.
            self.client = self.connection.client(self.wrap_ttl)?;
        }
        let (client, mount) = (&mut self.client.clone(), &self.mount.clone());
        let route = &format!("{mount}/login");
        let result = match &self.method {
            Method::Token(token) => token.clone().log_in(client).await,
            Method::TokenFile(path) => Token::new(read(path)?.as_str()).log_in(client).await,
            Method::AppRole { role_id, .. } => {
                let (role_id, secret_id) =
                    (read(role_id)?, self.secret_id().await?.unwrap_or_default());
                AppRole::new(&*role_id, &*secret_id).mount(mount).log_in(client).await
            }
            Method::Jwt { role, path, removes } => {
                let jwt = remembered(path, *removes, &mut self.secret)?;
                Jwt::new(role, &*jwt).mount(mount).log_in(client).await
            }
            Method::Password { username, path, removes } => {
                let password = remembered(path, *removes, &mut self.secret)?;
                Userpass::new(username, &*password).mount(mount).log_in(client).await
            }
            Method::Certificate { name, .. } => {
                let name = name.as_deref().unwrap_or_default();
                Cert::role(name).mount(mount).log_in(client).await
            }
            Method::Gcp(settings) => {
                let chain = holdfast_cloud::google::Chain::of_process();
                let body = Box::pin(gcp::login(chain, settings)).await?;
                client.authenticate(route, body).await
            }
            Method::Azure(role, token) => {
                let body = azure::login(role, token).await?;
                client.authenticate(route, body).await
            }
            Method::Aws { role, region, header_value, keys } => {
                let chain = holdfast_cloud::aws::Chain::of_process();
                let header = header_value.as_deref();
                let body = aws::login(&chain, role, region, header, keys.as_ref()).await?;
                client.authenticate(route, body).await
            }
        };
        result.map(LoggedIn::Token).or_else(LoggedIn::despite)
    }

    /// The secret ID of an AppRole. Its file may contain a token that wraps it.
    async fn secret_id(&mut self) -> Result<Option<Zeroizing<String>>, Error> {
        let Method::AppRole { secret_id: Some(path), removes, wrapped_by, .. } = &self.method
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
        let token = Token::new(wrapping);
        let found = self.client.wrapping().creation_path(&token).await;
        if found.map_err(Error::sdk("look up the token that wraps the secret ID"))? != creator {
            return Err(Error::invalid(
                "the token in secret_id_file_path was not created by secret_id_response_wrapping_path; somebody may have \
                 read the secret ID",
            ));
        }
        let unwrapped = self.client.wrapping().unwrap(&token).await;
        let data = unwrapped.map_err(Error::sdk("unwrap the secret ID"))?.data.unwrap_or_default();
        let secret_id = data.get("secret_id").and_then(Json::as_str);
        Ok(Zeroizing::new(secret_id.unwrap_or_default().to_owned()))
    }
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
        return Err(Error::invalid(format!("{shown} is too large for a credential")));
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
