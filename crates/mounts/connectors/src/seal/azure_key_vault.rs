//! An RSA key in Azure Key Vault or in a Managed HSM.
//!
//! ```text
//! the key's version ‖ "/" ‖ RSA-OAEP-256(key)
//! ```
//! The version keeps opening the key after a rotation. The address is never stored, so the data cannot decide where the
//! node's token goes.

use super::{Error, read_secret};
use crate::azure::{Client, Cloud, Tenant};
use crate::http::is_protected;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use zeroize::Zeroizing;

/// An RSA key in Azure Key Vault or in a Managed HSM. The type can also be written `azurekeyvault`.
///
/// Credentials come from `client_secret_file`, or else from the node's Azure identity: environment
/// variables, a workload identity or a managed identity.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AzureKeyVault {
    /// Name of the seal.
    pub name: String,
    /// Name of the key vault or Managed HSM.
    pub vault_name: String,
    /// Name of the RSA key.
    pub key_name: String,
    /// ID of the tenant. The default is that of the node's identity.
    #[serde(default)]
    pub tenant_id: String,
    /// Client ID of the application, or of one of the node's managed identities.
    #[serde(default)]
    pub client_id: String,
    /// File that contains the application's client secret, with mode 0600. It is read again on each use.
    pub client_secret_file: Option<PathBuf>,
    /// `AzurePublicCloud` (the default), `AzureUSGovernmentCloud` or `AzureChinaCloud`.
    #[serde(default)]
    pub environment: String,
    /// DNS suffix of the vault, such as `managedhsm.azure.net`. The default is that of Key Vault in the environment.
    #[serde(default)]
    pub resource: String,
    /// URL of a gateway that replaces the vault's address and, with `client_secret_file`, that of Entra ID.
    #[serde(default)]
    pub endpoint: String,
}

/// Whether a text consists of letters, digits and these characters, and is not empty.
fn is_name(text: &str, also: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || also.contains(c);
    !text.is_empty() && text.chars().all(is_allowed)
}

/// The key's version and the ciphertext.
fn split(encrypted: &[u8]) -> Option<(&str, &[u8])> {
    let at = encrypted.iter().position(|byte| *byte == b'/')?;
    let version = std::str::from_utf8(&encrypted[..at]).ok()?;
    is_name(version, "").then_some((version, &encrypted[at + 1..]))
}

impl AzureKeyVault {
    pub(super) fn check(&self) -> Result<(), String> {
        let is_address = is_protected(&self.endpoint) && !self.endpoint.contains(['@', '?', '#']);
        let has_ids = !self.tenant_id.is_empty() && !self.client_id.is_empty();
        let why = if !is_name(&self.vault_name, "-") {
            "vault_name must consist of letters, digits and -, without the domain"
        } else if !is_name(&self.key_name, "-") {
            "key_name must consist of letters, digits and -, without a version"
        } else if !self.resource.is_empty() && !is_name(&self.resource, "-.") {
            "resource must be a DNS suffix such as managedhsm.azure.net"
        } else if !self.endpoint.is_empty() && !is_address {
            "endpoint must be a URL such as https://HOST"
        } else if self.client_secret_file.is_some() && !has_ids {
            "client_secret_file needs tenant_id and client_id"
        } else {
            return self.cloud().map(drop).map_err(|error| error.to_string());
        };
        Err(why.to_owned())
    }

    pub(super) async fn encrypt(&self, key: &[u8; 32]) -> Result<Vec<u8>, Error> {
        let access = self.access()?;
        let (vault, name) = (access.client().await?, self.key_name.as_str());
        let version = vault.key_version(name).await?;
        if !is_name(&version, "") {
            return Err(Error::refused("Key Vault answered with unexpected data"));
        }
        let wrapped = vault.use_key(name, &version, "wrapkey", key).await?;
        Ok([version.as_bytes(), b"/", wrapped.as_slice()].concat())
    }

    pub(super) async fn is_outdated(&self, encrypted: &[u8]) -> Result<bool, Error> {
        let access = self.access()?;
        let current = access.client().await?.key_version(&self.key_name).await?;
        Ok(split(encrypted).is_some_and(|(version, _)| version != current))
    }

    pub(super) async fn decrypt(&self, encrypted: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
        let (version, wrapped) = split(encrypted)
            .ok_or_else(|| Error::refused("the stored key was not encrypted by Key Vault"))?;
        let access = self.access()?;
        let (vault, name) = (access.client().await?, self.key_name.as_str());
        Ok(vault.use_key(name, version, "unwrapkey", wrapped).await?)
    }

    /// An empty secret stands for the identity of the process.
    pub(super) async fn decrypt_as(
        &self,
        secret: &Zeroizing<String>,
        version: &str,
        wrapped: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        if !is_name(version, "") {
            return Err(Error::refused("the stored key was not encrypted by Key Vault"));
        }
        let mut access = self.access()?;
        access.tenant.client_secret = secret.clone();
        let (vault, name) = (access.client().await?, self.key_name.as_str());
        Ok(vault.use_key(name, version, "unwrapkey", wrapped).await?)
    }

    fn cloud(&self) -> Result<Cloud, Error> {
        let text =
            "environment must be AzurePublicCloud, AzureUSGovernmentCloud or AzureChinaCloud";
        Cloud::named(&self.environment).ok_or_else(|| Error::refused(text))
    }

    /// An empty secret stands for the node's identity.
    fn secret(&self) -> Result<Zeroizing<String>, Error> {
        let Some(path) = &self.client_secret_file else {
            return Ok(Zeroizing::default());
        };
        let secret = read_secret(path)?;
        if secret.is_empty() {
            return Err(Error::File(path.clone(), "it is empty".to_owned()));
        }
        Ok(secret)
    }

    fn access(&self) -> Result<Access, Error> {
        let cloud = self.cloud()?;
        let domain = match self.resource.as_str() {
            "" => cloud.vault_domain(),
            own => own,
        };
        Ok(Access {
            audience: format!("https://{domain}"),
            vault: format!("https://{}.{domain}", self.vault_name),
            tenant: Tenant {
                id: self.tenant_id.clone(),
                client_id: self.client_id.clone(),
                client_secret: self.secret()?,
                cloud,
                endpoint: self.endpoint.clone(),
                ca_pem: String::new(),
            },
        })
    }
}

/// How to reach the vault. Has no `Debug`, because it contains a secret.
struct Access {
    audience: String,
    vault: String,
    tenant: Tenant,
}

impl Access {
    async fn client(&self) -> Result<Client<'_>, Error> {
        let base_url = self.tenant.address_of(&self.vault);
        Ok(self.tenant.client_for(&self.audience, base_url).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn seal(key: &str, value: &str) -> AzureKeyVault {
        let mut settings = json!({ "name": "a", "vault_name": "acme", "key_name": "unseal" });
        settings[key] = json!(value);
        serde_json::from_value(settings).unwrap()
    }

    #[test]
    fn address_and_audience_follow_the_environment_and_the_resource() {
        for (key, value, domain) in [
            ("environment", "", "vault.azure.net"),
            ("environment", "AZURECHINACLOUD", "vault.azure.cn"),
            ("resource", "managedhsm.azure.net", "managedhsm.azure.net"),
        ] {
            let seal = seal(key, value);
            assert_eq!(seal.check(), Ok(()));
            let access = seal.access().unwrap();
            assert_eq!(access.vault, format!("https://acme.{domain}"));
            assert_eq!(access.audience, format!("https://{domain}"));
        }
    }

    #[test]
    fn wrong_settings_are_refused_by_name() {
        for (key, value) in [
            ("vault_name", "acme.vault.azure.net"),
            ("key_name", "unseal/1"),
            ("resource", "https://vault.azure.net"),
            ("endpoint", "http://gateway.example"),
            ("environment", "Mars"),
            ("client_secret_file", "secret"),
        ] {
            let error = seal(key, value).check().unwrap_err();
            assert!(error.starts_with(key), "{error}");
        }
    }

    #[test]
    fn stored_version_cannot_change_the_path() {
        assert_eq!(split(b"0a1/x/y"), Some(("0a1", b"x/y".as_slice())));
        for stored in ["../x", "/x", "a?b/x", "abc"] {
            assert_eq!(split(stored.as_bytes()), None, "{stored}");
        }
    }
}
