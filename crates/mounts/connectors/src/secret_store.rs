//! Secrets of other systems, one interface for all: read, write, delete by name.
//!
//! Only what changes a secret is idempotent by itself. Whether a secret may be replaced is the caller's decision, and it reads
//! the secret before.

use crate::github::Repository;
use crate::gitlab::Variables;
use crate::google::{Project, SecretOptions, ServiceAccount};
use crate::kubernetes::Namespace;
use crate::{aws, azure, http, kubernetes};
use futures::future::join_all;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Requests at the same time.
const AT_ONCE: usize = 8;

/// Where secrets are stored. Has no `Debug`, because it contains credentials.
#[derive(Clone, PartialEq, Eq)]
pub enum SecretStore {
    /// AWS Secrets Manager.
    Aws(aws::Secrets),
    /// Azure Key Vault.
    Azure {
        /// The application that has access.
        tenant: azure::Tenant,
        /// The address of the vault.
        vault: String,
    },
    /// Google Secret Manager.
    Google {
        /// The account that has access.
        account: Arc<ServiceAccount>,
        /// The id of the project.
        project: String,
        /// How secrets are written.
        options: SecretOptions,
    },
    /// Secrets of GitHub Actions.
    GitHub(Repository),
    /// Variables of GitLab CI/CD.
    GitLab(Variables),
    /// Kubernetes Secrets.
    Kubernetes(Namespace),
}

/// What to do with a secret.
#[derive(Clone, PartialEq, Eq)]
pub enum Action {
    /// Read it.
    Read,
    /// Create or replace it.
    Write {
        /// The value.
        value: Zeroizing<String>,
        /// There was none before. Fails, if the system can tell, when there is one now.
        is_new: bool,
    },
    /// Delete it. Succeeds if there is none.
    Delete,
}

/// What a system has under a name.
#[derive(Clone, PartialEq, Eq)]
pub enum Content {
    /// No value: there is no secret, or one without a version, which a write fills. An empty text is a value.
    Absent,
    /// This value.
    Value(Zeroizing<String>),
    /// A value that cannot be read. It was last changed at this time, RFC 3339.
    Changed(String),
}

/// Why something failed. The text contains no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// AWS.
    #[error(transparent)]
    Aws(#[from] aws::Error),
    /// No answer, or a refusal.
    #[error(transparent)]
    Http(#[from] http::Error),
    /// Kubernetes.
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::ObjectError),
    /// Status 404 for the place of the secrets, or for a secret that exists.
    #[error(
        "the destination answered with status 404: its address is wrong, or its token has no access"
    )]
    NoAccess,
    /// The system does not accept such a value.
    #[error("{0}")]
    Value(&'static str),
}

impl Error {
    /// The error without what the system has written, except for its word for the reason. The address of a destination can be
    /// that of any internal service, whose answers its owner must not read here.
    #[must_use]
    pub fn brief(&self) -> String {
        match self {
            Self::Aws(aws::Error::Refused { action, status, code, .. }) => {
                let is_word = code.len() <= 60 && code.chars().all(char::is_alphabetic);
                let code = if is_word { code.as_str() } else { "unknown reason" };
                format!("AWS refused {action} with status {status}: {code}")
            }
            Self::Http(http::Error::Refused { host, status, .. }) => {
                let (host, status) = (host.clone(), *status);
                http::Error::Status { host, status }.to_string()
            }
            other => other.to_string(),
        }
    }
}

/// A system for which this process is authenticated.
pub(crate) trait Secrets: Sync {
    fn read(&self, name: &str) -> impl Future<Output = Result<Content, Error>> + Send;
    /// Returns the new content.
    fn write(
        &self,
        name: &str,
        value: &Zeroizing<String>,
        is_new: bool,
    ) -> impl Future<Output = Result<Content, Error>> + Send;
    fn delete(&self, name: &str) -> impl Future<Output = Result<(), Error>> + Send;
}

/// Checks the response to a deletion, for systems that also answer 404 when the token has no access.
pub(crate) async fn confirm_deletion(
    secrets: &impl Secrets,
    name: &str,
    response: http::Response,
) -> Result<(), Error> {
    if response.status != 404 {
        response.successful()?;
    } else if secrets.read(name).await? != Content::Absent {
        return Err(Error::NoAccess);
    }
    Ok(())
}

/// A result for each action: what the system has now.
type Results = Vec<Result<Content, Error>>;

async fn act(secrets: &impl Secrets, name: &str, action: &Action) -> Result<Content, Error> {
    match action {
        Action::Read => secrets.read(name).await,
        Action::Write { value, is_new } => secrets.write(name, value, *is_new).await,
        Action::Delete => secrets.delete(name).await.map(|()| Content::Absent),
    }
}

async fn act_all(secrets: &impl Secrets, actions: &[(String, Action)]) -> Results {
    let mut results = Vec::with_capacity(actions.len());
    for some in actions.chunks(AT_ONCE) {
        let some = some.iter().map(|(name, action)| act(secrets, name, action));
        results.extend(join_all(some).await);
    }
    results
}

impl SecretStore {
    /// Does actions, each on the secret with its name. An error of one does not stop the others.
    pub async fn run(&self, actions: &[(String, Action)]) -> Results {
        let refused = |why: http::Error| vec![Err(why.into()); actions.len()];
        match self {
            Self::Aws(secrets) => act_all(secrets, actions).await,
            Self::GitHub(secrets) => act_all(secrets, actions).await,
            Self::GitLab(secrets) => act_all(secrets, actions).await,
            Self::Kubernetes(secrets) => act_all(secrets, actions).await,
            Self::Azure { tenant, vault } => match tenant.key_vault(vault).await {
                Ok(secrets) => act_all(&secrets, actions).await,
                Err(why) => refused(why),
            },
            Self::Google { account, project, options } => match account.client().await {
                Ok(client) => {
                    let secrets = Project::new(client, project).with_options(options);
                    act_all(&secrets, actions).await
                }
                Err(why) => refused(why),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brief_errors_contain_no_message() {
        let host = "10.0.0.1".to_owned();
        let why = "canary".to_owned();
        let http = http::Error::Refused { host, status: 403, why };
        let aws = |code: &str| aws::Error::Refused {
            action: "GetSecretValue",
            status: 400,
            code: code.to_owned(),
            message: "canary".to_owned(),
        };
        let cases: [(Error, &str); 3] = [
            (http.into(), "10.0.0.1 answered with status 403"),
            (
                aws("AccessDeniedException").into(),
                "AWS refused GetSecretValue with status 400: AccessDeniedException",
            ),
            (aws("canary 1").into(), "AWS refused GetSecretValue with status 400: unknown reason"),
        ];
        for (error, expected) in cases {
            assert_eq!(error.brief(), expected);
        }
    }
}
