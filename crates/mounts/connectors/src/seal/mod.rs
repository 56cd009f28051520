//! Systems that encrypt a key of a cluster, so that its nodes can unseal themselves.
//!
//! They are described in a node's configuration file. Secrets are read from files or environment variables at each use, so
//! they can be replaced while the node runs. Errors contain no secret.

mod aws_kms;
mod azure_key_vault;
mod child;
mod foreign;
mod gcp_kms;
mod key_file;
mod pkcs11;
mod tpm;
mod transit;

pub use aws_kms::AwsKms;
pub use azure_key_vault::AzureKeyVault;
pub use foreign::{Ciphertext, Given};
pub use gcp_kms::GcpKms;
pub use key_file::KeyFile;
pub use pkcs11::{Modules, Pkcs11, answer_parent};
pub use tpm::Tpm;
pub use transit::Transit;

use crate::outbound::Asker;
use crate::{aws, http};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Maximum length of the name of an auto-unseal seal in bytes.
const NAME_MAX: usize = 64;

/// An automatic seal, as a node's configuration describes it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum Seal {
    /// The transit engine of another cluster: Holdfast, `OpenBao` or Vault.
    #[serde(rename = "transit")]
    Transit(Transit),
    /// A key of AWS KMS.
    #[serde(rename = "awskms")]
    AwsKms(AwsKms),
    /// A key of Google Cloud KMS.
    #[serde(rename = "gcpckms", alias = "gcp-kms")]
    GcpKms(GcpKms),
    /// A key in Azure Key Vault.
    #[serde(rename = "azure-key-vault", alias = "azurekeyvault")]
    AzureKeyVault(AzureKeyVault),
    /// A hardware security module.
    #[serde(rename = "pkcs11")]
    Pkcs11(Pkcs11),
    /// The TPM 2.0 of the node's machine.
    #[serde(rename = "tpm")]
    Tpm(Tpm),
    /// A key in a file.
    #[serde(rename = "key-file")]
    KeyFile(KeyFile),
}

/// A key in clear.
pub type Key = Zeroizing<[u8; 32]>;

/// An encrypted key.
pub struct Encrypted {
    /// What the system needs to decrypt it.
    pub bytes: Vec<u8>,
    /// Id of the cluster that encrypted it; empty if it was no cluster.
    pub by_cluster: String,
}

/// Why a seal failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A file cannot be read, or is not as it must be.
    #[error("{0}: {1}")]
    File(PathBuf, String),
    /// No answer, or an error.
    #[error(transparent)]
    Http(#[from] http::Error),
    /// AWS refused.
    #[error(transparent)]
    Aws(#[from] aws::Error),
    /// Anything else, with what to do.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    fn refused(why: &str) -> Self {
        Self::Refused(why.to_owned())
    }
}

impl Seal {
    /// Its name, which the cluster stores.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Transit(seal) => &seal.name,
            Self::AwsKms(seal) => &seal.name,
            Self::GcpKms(seal) => &seal.name,
            Self::AzureKeyVault(seal) => &seal.name,
            Self::Pkcs11(seal) => &seal.name,
            Self::Tpm(seal) => &seal.name,
            Self::KeyFile(seal) => &seal.name,
        }
    }

    /// The value of `type`.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Transit(_) => "transit",
            Self::AwsKms(_) => "awskms",
            Self::GcpKms(_) => "gcpckms",
            Self::AzureKeyVault(_) => "azure-key-vault",
            Self::Pkcs11(_) => "pkcs11",
            Self::Tpm(_) => "tpm",
            Self::KeyFile(_) => "key-file",
        }
    }

    /// Whether it unseals the cluster. Hardware security modules may have only keys of engines.
    #[must_use]
    pub const fn unseals(&self) -> bool {
        !matches!(self, Self::Pkcs11(module) if module.key_label.is_none())
    }

    /// The paths in the settings.
    pub fn paths(&mut self) -> Vec<&mut PathBuf> {
        match self {
            Self::Transit(seal) => seal.paths(),
            Self::AwsKms(seal) => seal.credentials_file.iter_mut().collect(),
            Self::GcpKms(seal) => seal.credentials.iter_mut().collect(),
            Self::AzureKeyVault(seal) => seal.client_secret_file.iter_mut().collect(),
            Self::Pkcs11(seal) => seal.paths(),
            Self::Tpm(_) => Vec::new(),
            Self::KeyFile(seal) => vec![&mut seal.path],
        }
    }

    /// Checks the settings without using them.
    pub fn check(&self) -> Result<(), String> {
        let name = self.name();
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if name.is_empty() || name.len() > NAME_MAX || !name.bytes().all(is_valid) {
            return Err(format!("name must have 1 to {NAME_MAX} letters, digits, - and _"));
        }
        match self {
            Self::Transit(seal) => seal.check(),
            Self::AwsKms(seal) => seal.check(),
            Self::GcpKms(seal) => seal.check(),
            Self::AzureKeyVault(seal) => seal.check(),
            Self::Pkcs11(seal) => seal.check(),
            Self::Tpm(seal) => seal.check(),
            Self::KeyFile(_) => Ok(()),
        }
    }

    /// Encrypts a key for a cluster.
    pub async fn encrypt(&self, cluster: &str, key: &Key) -> Result<Encrypted, Error> {
        let bytes = match self {
            Self::Transit(seal) => return seal.encrypt(cluster, key).await,
            Self::AwsKms(seal) => Asker::process().scope(seal.encrypt(cluster, key)).await,
            Self::GcpKms(seal) => Asker::process().scope(seal.encrypt(cluster, key)).await,
            Self::AzureKeyVault(seal) => Asker::process().scope(seal.encrypt(key)).await,
            Self::Pkcs11(seal) => {
                seal.wrap(cluster, true, key.as_slice()).await.map(|bytes| bytes.to_vec())
            }
            Self::Tpm(seal) => seal.encrypt(key).await,
            Self::KeyFile(seal) => seal.encrypt(cluster, key),
        };
        Ok(Encrypted { bytes: bytes?, by_cluster: String::new() })
    }

    /// Decrypts a key of a cluster.
    pub async fn decrypt(&self, cluster: &str, encrypted: &[u8]) -> Result<Key, Error> {
        let bytes = match self {
            Self::Transit(seal) => seal.decrypt(encrypted).await,
            Self::AwsKms(seal) => Asker::process().scope(seal.decrypt(cluster, encrypted)).await,
            Self::GcpKms(seal) => Asker::process().scope(seal.decrypt(cluster, encrypted)).await,
            Self::AzureKeyVault(seal) => Asker::process().scope(seal.decrypt(encrypted)).await,
            Self::Pkcs11(seal) => seal.wrap(cluster, false, encrypted).await,
            Self::Tpm(seal) => seal.decrypt(encrypted).await,
            Self::KeyFile(seal) => seal.decrypt(cluster, encrypted),
        }?;
        let key: &[u8; 32] = bytes
            .as_slice()
            .try_into()
            .map_err(|_| Error::refused("it returned something that is no key"))?;
        Ok(Zeroizing::new(*key))
    }

    /// Whether the system now encrypts with another version of its key than it did for this ciphertext. Needs only the
    /// permissions to encrypt and decrypt.
    pub async fn is_outdated(&self, cluster: &str, encrypted: &[u8]) -> Result<bool, Error> {
        let work = Box::pin(async {
            match self {
                Self::Transit(seal) => seal.is_outdated(encrypted).await,
                Self::AwsKms(seal) => seal.is_outdated(cluster, encrypted).await,
                Self::GcpKms(seal) => seal.is_outdated(cluster, encrypted).await,
                Self::AzureKeyVault(seal) => seal.is_outdated(encrypted).await,
                Self::Pkcs11(_) | Self::Tpm(_) | Self::KeyFile(_) => Ok(false),
            }
        });
        Asker::process().scope(work).await
    }

    /// Checks that a ciphertext which decrypts belongs to the configured key.
    ///
    /// # Errors
    /// When it belongs to another key, or the system does not tell.
    pub async fn check_key(&self, cluster: &str, encrypted: &[u8]) -> Result<(), Error> {
        match self {
            Self::AwsKms(_) => match self.is_outdated(cluster, encrypted).await {
                Ok(false) => Ok(()),
                Ok(true) => Err(Error::Refused(format!(
                    "it depends on another key than kms_key_id: keep that key, configure the same key on all nodes, and run `holdfast operator auto-unseal add {}`",
                    self.name()
                ))),
                Err(why) => Err(Error::Refused(format!("cannot use the key in kms_key_id: {why}"))),
            },
            // These decrypt only with the configured key.
            Self::Transit(_)
            | Self::GcpKms(_)
            | Self::AzureKeyVault(_)
            | Self::Pkcs11(_)
            | Self::Tpm(_)
            | Self::KeyFile(_) => Ok(()),
        }
    }

    /// Renews the credentials for the system.
    ///
    /// # Errors
    /// When that fails, or when they will soon end.
    pub async fn renew(&self) -> Result<(), Error> {
        match self {
            Self::Transit(seal) => seal.renew().await,
            _ => Ok(()),
        }
    }
}

/// A file with a secret, without white space around it. It must be private.
fn read_secret(path: &Path) -> Result<Zeroizing<String>, Error> {
    let failed = |why: std::io::Error| Error::File(path.to_owned(), why.to_string());
    #[cfg(unix)]
    if !holdfast_text::is_private(&std::fs::metadata(path).map_err(failed)?) {
        let text = format!("others can read it; run: chmod 600 {}", path.display());
        return Err(Error::File(path.to_owned(), text));
    }
    let text = holdfast_text::read_with(path, holdfast_text::LineEnds::Keep).map_err(failed)?;
    Ok(Zeroizing::new(text.trim().to_owned()))
}

/// Reads a file with a credential as a seal does.
///
/// # Errors
/// When it cannot be read, or others can read it.
pub fn check_secret_file(path: &Path) -> Result<(), Error> {
    read_secret(path).map(drop)
}

/// A secret from a file, or else from an environment variable.
fn secret(file: Option<&PathBuf>, variable: Option<&String>) -> Result<Zeroizing<String>, Error> {
    match (file, variable) {
        (Some(path), _) => read_secret(path),
        (None, Some(name)) => std::env::var(name)
            .map(Zeroizing::new)
            .map_err(|_| Error::Refused(format!("the environment variable {name} is not set"))),
        (None, None) => Err(Error::refused("there is no secret for it")),
    }
}
