//! How Holdfast is reached, and logins with the token of a service account.

use holdfast_client::{BuildError, CallError, Client};
use serde_json::json;
use std::time::Duration;

/// Time limit of one attempt. Kubernetes repeats what took too long.
const CALL_TIME: Duration = Duration::from_secs(10);

/// The settings of connections to Holdfast.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connection {
    /// URLs of the nodes.
    pub addresses: Vec<String>,
    /// The namespace in Holdfast.
    pub namespace: String,
    /// The trusted certificate authorities (PEM); those of the operating system if there are none.
    pub ca_pem: Option<Vec<u8>>,
    /// Where they came from. Clients follow its changes.
    pub ca_file: Option<std::path::PathBuf>,
    /// Do not verify certificates.
    pub skip_verify: bool,
}

impl Connection {
    /// What the file has now, or else what it had at the start.
    pub(crate) fn current_ca_pem(&self) -> Option<Vec<u8>> {
        let read = self
            .ca_file
            .as_deref()
            .filter(|file| file.is_file())
            .and_then(|file| holdfast_text::read_pem(file).ok());
        read.filter(|pem| !pem.is_empty()).map(|pem| pem.to_vec()).or_else(|| self.ca_pem.clone())
    }

    /// A client without a token.
    pub(crate) fn client(&self) -> Result<Client, BuildError> {
        let mut builder = Client::builder()
            .addrs(self.addresses.iter().cloned())
            .namespace(&*self.namespace)
            .skip_verify(self.skip_verify)
            .timeout(CALL_TIME);
        if let Some(pem) = &self.ca_pem {
            builder = builder.ca_cert(pem.clone());
        }
        if let Some(file) = &self.ca_file {
            builder = builder.reload_ca_from(file).reload_with(holdfast_text::read_pem);
        }
        builder.build()
    }
}

/// Logs in with the token of a service account. Returns a client with the new token, and how long it is valid; `None` if
/// it does not expire.
pub(crate) async fn log_in(
    client: &Client,
    mount: &str,
    role: &str,
    jwt: &str,
) -> Result<(Client, Option<Duration>), CallError> {
    let mount = mount.trim_matches('/');
    let mount = mount.strip_prefix("auth/").unwrap_or(mount);
    let body = json!({ "role": role, "jwt": jwt });
    let answer = client.write(&format!("auth/{mount}/login"), body).await?;
    let auth = answer
        .and_then(|answer| answer.auth)
        .ok_or(CallError::Malformed("a login without a token"))?;
    let valid = Duration::from_secs(auth.lease_duration);
    let valid = Some(valid).filter(|valid| !valid.is_zero());
    Ok((client.with_token(auth.client_token), valid))
}

/// When something that is valid for this long should be fetched again.
pub(crate) fn refresh_after(valid: Duration) -> Duration {
    // In this order, no value is too large.
    valid / 3 * 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_pods_get_the_changed_ca() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let connection = Connection {
            ca_pem: Some(b"old".into()),
            ca_file: Some(file.path().into()),
            ..Connection::default()
        };
        assert_eq!(connection.current_ca_pem().unwrap(), b"old");
        std::fs::write(&file, "new").unwrap();
        assert_eq!(connection.current_ca_pem().unwrap().trim_ascii(), b"new");
    }
}
