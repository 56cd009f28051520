//! The ways to log in.

use crate::client::Client;
use crate::envelope::Auth;
use crate::request::Request;
use crate::sdk_error::{ErrorKind, SdkError};
use crate::text_file::{read_identity, read_text};
use crate::token::Token;
use serde_json::{Value as Json, json};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use zeroize::Zeroizing;

/// A way to get a token, for [`Client::login`].
pub trait LoginMethod: Send + 'static {
    /// Logs in, usually with [`Client::authenticate`]. It is called again whenever the token has to be replaced.
    ///
    /// The client has no token. A method can replace it with one that has other TLS settings, which then also renews.
    fn log_in(
        &mut self,
        client: &mut Client,
    ) -> impl Future<Output = Result<Auth, SdkError>> + Send;
}

impl Client {
    /// Sends one login to a path such as `auth/github/login`, and returns the token without using it.
    pub async fn authenticate(&self, path: &str, body: Json) -> Result<Auth, SdkError> {
        // If the answer is lost, nobody has that token, and it expires.
        let login = self.typed::<Json>(Request::post(path, body.clone()).repeatable(), "/auth");
        let auth = match &self.refused_login {
            Some(refused) => refused.guard(path, &body, login).await,
            None => login.await,
        };
        match auth.inspect(|auth| note_uses(self, auth)) {
            Ok(auth) if auth["mfa_requirement"].is_object() => {
                Err(SdkError::new(ErrorKind::LoginFailed, "the login needs an MFA code")
                    .about(path))
            }
            Ok(auth) => crate::conversions::decode(&auth),
            Err(mut error) => {
                if matches!(
                    error.kind,
                    ErrorKind::InvalidRequest
                        | ErrorKind::PermissionDenied
                        | ErrorKind::InvalidToken
                ) {
                    error.kind = ErrorKind::LoginFailed;
                }
                Err(error)
            }
        }
    }
}

fn note_uses(client: &Client, token: &Json) {
    if token["num_uses"].as_i64().is_some_and(|uses| uses != 0) {
        client.shared.has_limited_token.store(true, Ordering::Relaxed);
    }
}

/// What the client's token is good for.
pub(crate) async fn look_up(client: &Client) -> Result<Auth, SdkError> {
    let data: Json = client.typed(Request::get("auth/token/lookup-self"), "/data").await?;
    note_uses(client, &data);
    let ttl = data["ttl"].as_u64().unwrap_or(0);
    Ok(Auth {
        client_token: client.current_token().unwrap_or_else(|| Token::new("")),
        accessor: data["accessor"].as_str().unwrap_or_default().to_owned(),
        policies: crate::conversions::decode(&data["policies"]).unwrap_or_default(),
        // In its last second, a token has the TTL of one that never expires.
        lease_duration: ttl.max(data["expire_time"].is_string().into()),
        renewable: data["renewable"] == true,
    })
}

/// Part of a login: a text, or a file that is read for each login.
pub struct Credential(CredentialSource);

enum CredentialSource {
    Text(Zeroizing<String>),
    File(PathBuf),
}

impl Credential {
    /// The content of a file, without white space around it.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self(CredentialSource::File(path.into()))
    }

    fn read(&self) -> Result<Json, SdkError> {
        Ok(match &self.0 {
            CredentialSource::Text(text) => text.as_str().into(),
            CredentialSource::File(path) => read_text(path)?.as_str().into(),
        })
    }
}

impl<S: Into<String>> From<S> for Credential {
    fn from(text: S) -> Self {
        Self(CredentialSource::Text(Zeroizing::new(text.into())))
    }
}

/// A login request whose fields are all text.
struct LoginForm {
    mount: String,
    route: String,
    fields: Vec<(&'static str, Credential)>,
    /// The files of a client certificate and its key.
    identity: Option<(PathBuf, PathBuf)>,
}

impl LoginForm {
    fn new(mount: &str, fields: Vec<(&'static str, Credential)>) -> Self {
        Self { mount: mount.to_owned(), route: "login".to_owned(), fields, identity: None }
    }

    async fn send(&self, client: &mut Client) -> Result<Auth, SdkError> {
        if let Some((certificate, key)) = &self.identity {
            client.pools = client.pools.with_identity(
                read_identity(certificate, key)?,
                vec![certificate.clone(), key.clone()],
            )?;
        }
        let mut body = json!({});
        for (name, value) in &self.fields {
            body[name] = value.read()?;
        }
        let Self { mount, route, .. } = self;
        let prefix = if format!("/{mount}").contains("/auth/") { "" } else { "auth/" };
        client.authenticate(&format!("{prefix}{mount}/{route}"), body).await
    }
}

macro_rules! form_methods {
    ($($(#[$doc:meta])+ $name:ident,)+) => {$(
        $(#[$doc])+
        pub struct $name(LoginForm);

        impl $name {
            /// Sets the path of the auth method, such as `prod` or `auth/prod`, if it is not the default.
            #[must_use]
            pub fn mount(mut self, mount: &str) -> Self {
                self.0.mount = mount.trim_matches('/').to_owned();
                self
            }
        }

        impl LoginMethod for $name {
            async fn log_in(&mut self, client: &mut Client) -> Result<Auth, SdkError> {
                self.0.send(client).await
            }
        }
    )+};
}

form_methods! {
    /// A login with a role ID and a secret ID.
    AppRole,
    /// A login with the token of a pod's service account.
    Kubernetes,
    /// A login with a JWT, such as that of a CI job.
    Jwt,
    /// A login with a TLS client certificate.
    Cert,
    /// A login with a password. It also fits the LDAP auth method.
    Userpass,
}

impl AppRole {
    /// The secret ID is empty for a role that needs none.
    pub fn new(role_id: impl Into<Credential>, secret_id: impl Into<Credential>) -> Self {
        Self(LoginForm::new(
            "approle",
            vec![("role_id", role_id.into()), ("secret_id", secret_id.into())],
        ))
    }
}

impl Kubernetes {
    /// Uses the token that Kubernetes mounts in each pod.
    #[must_use]
    pub fn role(role: &str) -> Self {
        let token = Credential::file("/var/run/secrets/kubernetes.io/serviceaccount/token");
        Self(Jwt::new(role, token).mount("kubernetes").0)
    }

    /// Uses a projected token instead.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.0.fields.retain(|(name, _)| *name != "jwt");
        self.0.fields.push(("jwt", Credential::file(path)));
        self
    }
}

impl Jwt {
    /// A JWT expires, so a program that runs for long needs a [`Credential::file`].
    pub fn new(role: &str, jwt: impl Into<Credential>) -> Self {
        Self(LoginForm::new("jwt", vec![("role", role.into()), ("jwt", jwt.into())]))
    }
}

impl Cert {
    /// Uses the client's certificate. With an empty name, the server chooses the role.
    #[must_use]
    pub fn role(name: &str) -> Self {
        let fields = (!name.is_empty()).then(|| ("name", name.into()));
        Self(LoginForm::new("cert", fields.into_iter().collect()))
    }

    /// Reads the certificate and its key for each login instead, so that they can be replaced.
    #[must_use]
    pub fn files(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.0.identity = Some((certificate.into(), key.into()));
        self
    }
}

impl Userpass {
    /// A login of this user.
    pub fn new(username: &str, password: impl Into<Credential>) -> Self {
        let form = LoginForm::new("userpass", vec![("password", password.into())]);
        Self(LoginForm { route: format!("login/{username}"), ..form })
    }
}

/// A token in a file, such as an agent's sink. The file is read again when the token expires or is revoked.
pub struct TokenFile(PathBuf);

impl TokenFile {
    /// The token in this file.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }
}

impl LoginMethod for TokenFile {
    async fn log_in(&mut self, client: &mut Client) -> Result<Auth, SdkError> {
        Token::new(read_text(&self.0)?.as_str()).log_in(client).await
    }
}

/// The token is renewed, but nothing replaces it.
impl LoginMethod for Token {
    async fn log_in(&mut self, client: &mut Client) -> Result<Auth, SdkError> {
        look_up(&client.with_token(self.clone())).await
    }
}
